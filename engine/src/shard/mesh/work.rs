//! Work for the shard that holds a slot: what it is, who asks, and where the answer goes.

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::link::{Request, RequestKind};
use piccolo_schema::time::Moment;

use crate::command::Command;
use crate::command::run::any_command;
use crate::shard::stream::StreamKey;

/// Time that a client waits for an answer unless set. Longer than a failover or a move takes.
pub const DEADLINE: Duration = Duration::from_secs(5);

/// What may be set at most. Every node keeps its fences for four times [`DEADLINE`], and no request
/// may outlive one, though the longest is given 8 s more.
pub const LEADER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Work for the shard that holds a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Work<'a> {
    pub(crate) head: Head,
    /// Whole commands in RESP.
    pub(crate) body: &'a [u8],
}

/// All that is known of work but its commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Head {
    /// Where the work is.
    pub(crate) slot: Slot,
    /// In which its commands begin.
    pub(crate) database: Database,
    /// What kind it is.
    pub(crate) kind: RequestKind,
    /// How the reply is to be written.
    pub(crate) resp3: bool,
    /// Rounds of bounces that the asker had seen for the slot.
    pub(crate) fence: u32,
    /// Who asked.
    pub(crate) source: Source,
    /// When the asker gives it up, in this node's time: no use in executing it later.
    pub(crate) until: Moment,
}

impl<'a> Work<'a> {
    /// What a request of a peer asks for, which has come just `now`.
    #[inline]
    pub(crate) fn of_request(request: &Request<'a>, source: Source, now: Moment) -> Self {
        let Request { id: _, slot, database, kind, resp3, fence, patience_ms, body } = *request;
        let until = now + Duration::from_millis(u64::from(patience_ms));
        Self { head: Head { slot, database, kind, resp3, fence, source, until }, body }
    }

    /// Whether any of its commands may change something.
    pub(crate) fn writes(&self) -> bool {
        any_command(self.head.kind, self.body, Command::is_write)
    }

    /// Whether any of them may do more than delete.
    pub(crate) fn may_create(&self) -> bool {
        any_command(self.head.kind, self.body, |one| one.is_write() && !one.only_deletes())
    }

    /// The request that asks a peer for it `now`: nodes have no time in common.
    #[inline]
    pub(crate) fn request(&self, id: u64, now: Moment) -> Request<'a> {
        let Head { slot, database, kind, resp3, fence, source: _, until } = self.head;
        let patience_ms = until.since(now).as_millis().min(u16::MAX.into()) as u16;
        Request { id, slot, database, kind, resp3, fence, patience_ms, body: self.body }
    }
}

/// Who asked, for as long as nodes live: bounces are counted apart for each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Source {
    /// Which node.
    pub(crate) node: NodeId,
    /// Which of its shards.
    pub(crate) shard: u16,
}

/// Where an answer goes in the shard that asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Address {
    /// To a request of its own, by its number.
    Own(u64),
    /// Through one of its links, to a request of that peer.
    Link(StreamKey, u64),
}

/// Who waits for an answer in this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Asker {
    /// This shard, or a sibling.
    pub(crate) shard: u16,
    pub(crate) address: Address,
}

impl Asker {
    /// Whether the answer travels on to another node.
    pub(crate) fn is_remote(self) -> bool {
        matches!(self.address, Address::Link(..))
    }
}
