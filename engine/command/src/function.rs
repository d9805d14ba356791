//! Function libraries (FUNCTION and FCALL). `docs/internals/cluster-state.md` explains the design.
//!
//! | part | what it does |
//! |---|---|
//! | `library` | checks a library's source, and encodes the library |
//! | `catalog` | a shard's copy of all libraries |
//! | `change` | parses the subcommands that change libraries, and finds their conflicts |
//! | `draft` | combines the changes of a transaction |
//! | `replies` | the subcommands that only read |
//! | [`stored`] | the libraries in their slot |
//! | `lease`, `grantor`, `message` | keep the copies current |
//!
//! A function runs like a [script](crate::script).

mod catalog;
mod change;
mod draft;
mod grantor;
mod lease;
mod library;
mod message;
mod replies;
mod rows;
pub mod stored;

use piccolo_resp::{Args, number};

pub use catalog::Catalog;
pub use change::Change;
pub use draft::Draft;
pub use grantor::Grantor;
pub use lease::{LeasedCatalog, NO_LEASE_ERROR, NoLease, SharedCatalog};
pub use library::{Function, library_name};
pub use message::Message;
pub use replies::write_query;
pub use rows::FunctionCommand;
pub(crate) use rows::ROWS;

/// The reply to FCALL with an unknown name.
pub const FUNCTION_NOT_FOUND_ERROR: &str = "ERR Function not found";

/// Checks that the `numkeys` of FCALL is a number.
///
/// # Errors
///
/// The error reply for the client, which differs from that of EVAL.
pub fn check_key_count(args: &Args<'_>) -> Result<(), &'static str> {
    number::parse_i64(args.get(2)).map(drop).ok_or("ERR Bad number of keys provided")
}

/// The start of a client's text, for an error reply.
fn excerpt(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(128)]).into()
}
