//! Routes an answer to the part of messaging that sent the request.

use smallvec::SmallVec;
use std::collections::VecDeque;

use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::transport::ConnectionId;

/// What a request of Pub/Sub, blocking or tracking is for, which decides who handles its answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// One attempt of a blocking command to pop or read.
    Take,
    /// Puts back elements that were popped for a client that has disconnected.
    Return,
    /// Adds subscriptions to the subscription directory.
    Register,
    /// Removes subscriptions from the subscription directory.
    Unregister,
    /// Finds the shards that have subscribers for a channel.
    Lookup,
    /// Frees the reply that a leader has stored in case a take is repeated.
    Forget,
    /// Waits at a leader until a key has elements for a blocked client.
    Wait,
    /// One attempt of a BLMOVE between two slots, as a transaction.
    Move,
    /// Passes a published message to a shard with subscribers.
    Delivery,
    /// Tells a shard that it has missed messages.
    Missed,
    /// Tells a shard that keyspace notifications may be lost.
    MissedEvents,
    /// One shard's part of a command that asks many shards, such as PUBSUB.
    Query,
    /// Waits at a leader for the next change of a key that a client has cached.
    TrackKey,
    /// Asks a shard for the changes of all keys with a prefix (CLIENT TRACKING BCAST).
    TrackPrefix,
    /// Passes an invalidation to the client that CLIENT TRACKING REDIRECT names.
    Redirect,
    /// Spreads the value of `notify-keyspace-events`.
    EventClasses,
    /// Checks that the link to a node still delivers.
    Ping,
    /// Replicates the users. The id is the time at which the request was sent.
    Users,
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

/// The part of messaging that has sent a request, and gets its answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Owner {
    pub(crate) purpose: Purpose,
    /// Tells apart the requests of one purpose, for example by the index of a blocked client.
    pub(crate) id: u64,
}

impl Owner {
    /// Encodes the owner as the reply address that the forwarder stores. Each owner has a
    /// connection id of its own, because the forwarder does not retry a read that a write of the
    /// same connection follows.
    pub(crate) fn reply_to(self) -> ReplyTo {
        let connection_id = ConnectionId::internal((self.id as u32) << 4 | self.purpose as u32);
        ReplyTo { connection_id, reply_seq: self.id, task_part_index: self.purpose as u32 }
    }

    /// The inverse of [`Self::reply_to`]; `None` for the reply to a client.
    pub(crate) fn of_reply(to: ReplyTo) -> Option<Self> {
        let owner = || Purpose::FORWARDED[to.task_part_index as usize].of(to.reply_seq);
        to.connection_id.is_internal().then(owner)
    }
}

/// The answer to one messaging request, with the part of messaging that is to handle it.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) owner: Owner,
    /// The id of a request that was sent directly to a shard; 0 for one forwarded to a slot.
    pub(crate) request: u64,
    /// The answer in RESP; `None` if a direct request was lost.
    pub(crate) answer: Option<SmallVec<[u8; 16]>>,
}

/// The answers that their owners have not handled yet.
pub(crate) type Answers = VecDeque<Answered>;
