//! Direct requests: requests to one shard of the cluster, not to whichever node leads a slot.
//!
//! The shard that owns the request's slot handles it at once. A direct request is never held,
//! redirected or retried, and its answers are never offered. A *standing* request is a direct
//! request that stays at its shard until something happens, and may be answered several times. The
//! answer `Unknown` means that the shard has dropped it.
//!
//! | request | answers |
//! |---|---|
//! | `WAIT waited_micros awaited count [key operand]...` | [`READY`], when a key has elements |
//! | `TRACK key` | at the key's next change: its writer, or [`FLUSHED`] |
//! | `PREFIX prefix` | [`READY`]; then for each change the writer and the key, or [`FLUSHED`] |
//! | `CANCEL id` | none; drops a standing request |
//! | `PING` | [`READY`] |
//! | `FSYNC` | [`READY`] once the shard's earlier changes are durable, or an error |
//! | `DELIVER seq tag channel payload leadership` | the number of receivers |
//! | `MISSED [shard]` | [`READY`]; the shard closes its subscribers, or tells the named one to |
//! | `MISSED-EVENTS` | [`READY`]; the shard closes its subscribers of keyspace notifications |
//! | `NAMES tag pattern`, `NUMSUB tag [channel]...` | the shard's part of PUBSUB |
//! | `UNBLOCK client [ERROR]` | 1 if the client was unblocked, else 0 |
//! | `LOCATE client` | 1 plus the shard's index if it has the client, else 0 |
//! | `INVALIDATE client keys` | 1 if the shard has the client, else 0 |
//! | `EVENTS time node classes` | [`READY`]; sets `notify-keyspace-events` |
//! | `USERS node promised version durable table ...` | the receiver's own `USERS` message |
//! | `LIBRARIES kind ...` | none; a [message](piccolo_command::function::Message) about a lease |
//! | `ACTIVITY [report]` | none; without a report, asks the node to send its own |
//!
//! A *writer* is the id of the request that changed the key, if the same shard sent it, and else 0.
//! A TRACK stays after an answer with a writer other than 0, since the writer may have NOLOOP.

use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_resp::{Args, number};

/// Set in the id of a direct request.
pub(crate) const DIRECT_REQUEST_BIT: u64 = 1 << 31;

/// The answer to a direct request that has no content: a confirmation, or the notice that an
/// awaited key has elements.
pub(crate) const READY: &[u8] = b"+READY\r\n";
/// Tells a tracking client's shard that a slot's database was flushed.
pub(crate) const FLUSHED: &[u8] = b"+FLUSHED\r\n";

/// Parses the command in `body` and passes on its arguments; `None` if there is none.
pub(crate) fn with_args<R>(body: &[u8], use_args: impl FnOnce(&Args<'_>) -> R) -> Option<R> {
    let mut spans = Vec::with_capacity(16);
    let parsed = Parser::new(Limits::default()).next(body, 0, &mut spans);
    matches!(parsed, Ok(Parsed::Command { .. })).then(|| use_args(&Args::new(body, &spans)))
}

/// The argument at `index` as a number; 0 if it is none.
pub(crate) fn number_at(args: &Args<'_>, index: usize) -> u64 {
    number::parse_u64(args.get(index)).unwrap_or(0)
}
