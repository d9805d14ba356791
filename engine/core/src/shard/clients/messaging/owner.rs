//! Routes an answer to the part of messaging that sent the request.

use smallvec::SmallVec;
use std::collections::VecDeque;

use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::transport::ConnectionId;

/// What a request is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Take,
    Return,
    Register,
    Unregister,
    Lookup,
    Forget,
    Wait,
    Move,
    Delivery,
    Missed,
    MissedEvents,
    Query,
    TrackKey,
    TrackPrefix,
    Redirect,
    EventClasses,
    Ping,
}

impl Purpose {
    /// The purposes of the requests that are forwarded to a leader, at the index of their number.
    const FORWARDED: [Self; 6] =
        [Self::Take, Self::Return, Self::Register, Self::Unregister, Self::Lookup, Self::Forget];

    /// The owner with this purpose and id.
    pub(crate) fn of(self, id: u64) -> Owner {
        Owner { purpose: self, id }
    }
}

/// Who gets the answers to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Owner {
    pub(crate) purpose: Purpose,
    /// Has a meaning only for the part that sent the request.
    pub(crate) id: u64,
}

impl Owner {
    /// The owner as the forwarder stores it. Each has a connection id of its own, because the
    /// forwarder does not retry a read that a write of the same connection follows.
    pub(super) fn reply_to(self) -> ReplyTo {
        let connection_id = ConnectionId::internal((self.id as u32) << 4 | self.purpose as u32);
        ReplyTo { connection_id, reply_seq: self.id, task_part_index: self.purpose as u32 }
    }

    /// The inverse of [`Self::reply_to`]; `None` for the reply to a client.
    pub(crate) fn of_reply(to: ReplyTo) -> Option<Self> {
        let owner = || Purpose::FORWARDED[to.task_part_index as usize].of(to.reply_seq);
        to.connection_id.is_internal().then(owner)
    }
}

/// One answer for an owner.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) owner: Owner,
    /// The id of a direct request; 0 for a forwarded one.
    pub(crate) request: u64,
    /// `None` if a direct request is lost.
    pub(crate) answer: Option<SmallVec<[u8; 16]>>,
}

/// The answers that their owners have not handled yet.
pub(crate) type Answers = VecDeque<Answered>;
