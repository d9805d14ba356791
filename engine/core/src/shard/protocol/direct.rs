//! Direct requests: requests to one shard of the cluster, not to whichever node leads a slot.
//!
//! The shard that owns the request's slot handles it at once. A direct request is never held,
//! redirected or retried, and its answers are never offered. A *standing* request is a direct
//! request that stays at its shard until something happens, and may be answered several times. The
//! answer `Unknown` means that the shard has dropped it.
//!
//! A *writer* is the id of the request that changed the key, if the same shard sent it, and else 0.
//! A TRACK stays after an answer with a writer other than 0, since the writer may have NOLOOP.

use piccolo_command::blocking::Awaited;
use piccolo_command::pubsub::TopicKind;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_store::keyspace::EventClasses;

use super::announcement::Announcement;
use super::codec::requests;
use super::fields::{Encoded, Leaderships, List, NonEmpty, Word};

/// Set in the id of a direct request.
pub(crate) const DIRECT_REQUEST_BIT: u64 = 1 << 31;

/// The answer to a direct request that has no content: a confirmation, or the notice that an
/// awaited key has elements.
pub(crate) const READY: &[u8] = b"+READY\r\n";
/// Tells a tracking client's shard that a slot's database was flushed.
pub(crate) const FLUSHED: &[u8] = b"+FLUSHED\r\n";

/// What the answer to a standing request reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Notice {
    Ready,
    Flushed,
    Changed,
}

impl Notice {
    pub(crate) fn decode(answer: &[u8]) -> Self {
        match answer {
            READY => Self::Ready,
            FLUSHED => Self::Flushed,
            _ => Self::Changed,
        }
    }
}

requests! {
    /// A request to one particular shard.
    enum Direct<'a> {
        /// Stands until one of the keys has elements. Each key is followed by a stream id or group.
        Wait "WAIT" {
            waited_micros: u64, awaited: Awaited, count: usize, keys: List<(Word<'a>, Word<'a>)>
        } => "client's shard", Direct, Idempotent;
        /// As above, for a command in one slot. Once it is answered, commands on its keys wait.
        WaitAndHold "WAIT" {
            waited_micros: u64, awaited: Awaited, count: usize, destination: Word<'a>,
            keys: NonEmpty<(Word<'a>, Word<'a>)>
        } => "client's shard", Direct, Idempotent;
        /// Stands until the key changes, and answers with the writer or `FLUSHED`.
        Track "TRACK" { key: Word<'a> }
            => "client's shard", Direct, Idempotent;
        /// Stands, and answers each change of a key with the prefix as `TRACK` does, with the key.
        Prefix "PREFIX" { prefix: Word<'a> }
            => "client's shard", Direct, Idempotent;
        /// Drops a standing request. It has no answer.
        Cancel "CANCEL" { id: u64 }
            => "client's shard", Direct, Idempotent;
        /// Checks a link that carries standing requests.
        Ping "PING"
            => "client's shard", Direct, Idempotent;
        /// Answers once the shard's earlier changes are durable.
        Fsync "FSYNC"
            => "client's shard", Direct, Idempotent;
        /// Pushes a message to the shard's subscribers, and counts them.
        Deliver "DELIVER" {
            seq: u64, kind: TopicKind, channel: Word<'a>, payload: Word<'a>,
            leaderships: Leaderships
        } => "publisher", Direct, Idempotent;
        /// Closes the shard's subscribers, which may have missed a message.
        Missed "MISSED"
            => "publisher", Direct, Idempotent;
        /// Asks for `MISSED` to be sent to a shard that the publisher cannot reach.
        RelayMissed "MISSED" { shard: ShardAddress }
            => "publisher", Direct, Idempotent;
        /// Closes the shard's subscribers of keyspace notifications. Only release 0.7.0 sends this.
        MissedEvents "MISSED-EVENTS"
            => "publisher", Direct, Idempotent;
        /// Lists the shard's channels or patterns that match.
        Names "NAMES" { kind: TopicKind, pattern: Word<'a> }
            => "client's shard", Direct, Idempotent;
        /// Counts the shard's subscribers of each channel.
        CountSubscribers "NUMSUB" { kind: TopicKind, channels: List<Word<'a>> }
            => "client's shard", Direct, Idempotent;
        /// Unblocks a client, with an error if there is a reason. Answers 1 if it was blocked.
        Unblock "UNBLOCK" { client: i64, reason: Option<Word<'a>> }
            => "client's shard", Direct, Never;
        /// Answers 1 plus the shard's index if the shard has the client, and else 0.
        Locate "LOCATE" { client: u64 }
            => "client's shard", Direct, Idempotent;
        /// Pushes an invalidation to the target of a REDIRECT. Answers 1 if the shard has it.
        Invalidate "INVALIDATE" { client: u64, keys: Word<'a> }
            => "client's shard", Direct, Idempotent;
        /// Sets `notify-keyspace-events`, if the version of time and node is newer.
        SetEvents "EVENTS" { version: (u64, u64), classes: EventClasses }
            => "any shard", Direct, Idempotent;
        /// Reports a node's version of the users. The answer is the receiver's own report.
        Users "USERS" { report: List<Word<'a>> }
            => "any shard", Direct, Idempotent;
        /// As `USERS`, for the stored settings.
        Settings "SETTINGS" { report: List<Word<'a>> }
            => "any shard", Direct, Idempotent;
        /// Polls for, grants or revokes a lease on the function libraries. It has no answer.
        Libraries "LIBRARIES" { message: Encoded<'a> }
            => "any shard", Direct, Idempotent;
        /// Reports what a node tells its clients, such as the Sentinel master. It has no answer.
        Announce "ANNOUNCE" { announcement: Announcement }
            => "first shard", Direct, Idempotent;
        /// Answers with the lines of CLIENT LIST for the shard's matching clients.
        ListClients "CLIENTS.LIST" { filter: List<Word<'a>> }
            => "client's shard", Direct, Idempotent;
        /// Closes the shard's matching clients, and counts them.
        KillClients "CLIENTS.KILL" { filter: List<Word<'a>> }
            => "client's shard", Direct, Never;
        /// Asks a node to send its activity. It has no answer.
        ActivityQuery "ACTIVITY"
            => "first shard", Direct, Idempotent;
        /// Reports a node's hits, errors and hot keys. It has no answer.
        ActivityReport "ACTIVITY" { report: Encoded<'a> }
            => "first shard", Direct, Idempotent;
    }
}
