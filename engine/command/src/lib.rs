//! The Redis commands: the command table, lookup by name, and the handlers that run on one slot.
#![forbid(unsafe_code)]

pub mod acl;
pub mod blocking;
pub mod command_names;
pub mod cross_slot;
pub mod docs;
pub mod durability;
pub mod footprint;
pub mod function;
pub mod glob;
pub mod help;
pub mod key_spec;
pub mod lookup;
pub mod migrate;
pub mod modules;
pub mod monitor;
pub mod native;
pub mod number;
pub mod page;
pub mod plain_read;
pub mod pubsub;
pub mod refused;
pub mod secrets;
pub mod sentinel;
pub mod server;
pub mod spec;

mod arguments;
mod bad_argument;
mod bits;
mod bloom;
mod call;
mod collections;
pub mod combine;
mod containers;
pub mod databases;
mod dump;
mod error_kind;
mod events;
mod executor;
mod expiry;
mod geo;
mod group;
mod hyperloglog;
mod in_slot;
mod json;
mod long_double;
mod missing;
mod multi_key;
mod murmur;
mod object;
mod options;
mod order;
mod rename;
mod row;
pub mod run;
pub mod script;
mod streams;
mod strings;
mod swap;
pub mod sweep;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod transaction;

pub use bloom::layout::BloomDecoder;
pub use error_kind::{MEMBER_TOO_OLD_ERROR, REQUEST_TOO_LONG_PREFIX, ReplyErrorKind};
pub use executor::Executor;
pub use hyperloglog::hyperloglog_registers;
pub use lookup::{
    all, check_key_length, find, find_full, find_internal, is_resolved_by_name, resolve,
};
pub use missing::{absent, missing};
pub use order::{OrderClass, Pipelining};
pub use piccolo_script::{luau_extension_line, server_global_line};
pub use spec::{
    Command, Handler, Merge, ResolveError, ScriptCommand, ScriptGivenBy, SessionCommand, Sweep,
};
pub use streams::dump::{StreamElement, stream_state};

use piccolo_resp::Args;
use piccolo_store::keyspace::{Key, Keyspace};

/// The Redis version that Piccolo is compatible with and reports. Clients check it.
pub const REDIS_VERSION: &str = "7.2.4";

/// The argument at `index` as a key of `keyspace`.
#[inline]
fn key_at<'a>(args: &Args<'a>, keyspace: &Keyspace<'_>, index: usize) -> Key<'a> {
    args.key(index, |bytes| keyspace.key(bytes).hash)
}
