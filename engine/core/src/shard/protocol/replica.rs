//! The messages between the replicas of a slot.
//!
//! A recovery poll is encoded as replication messages of term 0, which no replica sends. Nodes that
//! do not support polls read them as a position query and its answer. A comparison is encoded as a
//! chunk of a snapshot that no leader opens.

use piccolo_schema::comparison::{COMPARISON_SNAPSHOT, Comparison};
use piccolo_schema::ids::{Era, Slot, Term, Version};
use piccolo_schema::slot_message::{Body, Changes, SlotMessage};
use piccolo_wal::position::SlotPosition;

/// An answer's `epoch` field holds an index into this array; the next index means
/// [`PollMessage::Durable`].
const ROLES_BY_WIRE_INDEX: [Role; 4] = [Role::Absent, Role::Inactive, Role::Follower, Role::Leader];

/// What a message between the replicas of a slot is.
#[derive(Debug)]
pub(crate) enum ReplicaMessage<'a> {
    /// A message for the slot's consensus group.
    Consensus(&'a Body),
    /// A message of a recovery poll, and the number of its query.
    Poll(PollMessage, u32),
    /// A comparison of entries, and the id of its exchange; `None` if it cannot be decoded.
    Comparison(Option<(u64, Comparison)>),
}

impl<'a> ReplicaMessage<'a> {
    /// While this shard `is_polling`, any acknowledgement is also the status of its sender.
    #[inline]
    pub(crate) fn decode(message: &'a SlotMessage, is_polling: bool) -> Self {
        if let Body::Piece { snapshot: COMPARISON_SNAPSHOT, records } = &message.body {
            return Self::Comparison(Comparison::decode(records));
        }
        let may_be_poll = message.term == Term(0) || is_polling;
        let poll = may_be_poll.then(|| PollMessage::decode(message)).flatten();
        poll.map_or(Self::Consensus(&message.body), |(poll, number)| Self::Poll(poll, number))
    }
}

/// A node's replica of a slot, as reported in a poll. The greatest one recovers the slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct ReplicaStatus {
    /// The era and last version of the replica.
    pub(crate) position: SlotPosition,
    pub(crate) role: Role,
}

/// The role of a node's replica in a recovery poll, in ascending order of preference.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Role {
    /// The node holds nothing of the slot.
    #[default]
    Absent,
    /// The node keeps the slot's data, but is not in its group.
    Inactive,
    Follower,
    Leader,
}

impl ReplicaStatus {
    /// Whether it is an active replica, which may vote or lead.
    pub(crate) fn is_active(self) -> bool {
        self.role > Role::Inactive
    }
}

/// A poll message about one slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PollMessage {
    /// Requests the receiver's replica status. Answered only if its member list has this digest.
    StatusQuery(u32),
    /// The answer to a `StatusQuery`.
    Status(ReplicaStatus),
    /// To the leader: confirm once the sender's inactive replica is no longer needed.
    DurableQuery,
    /// The answer to a `DurableQuery`: the leader has the slot on disk.
    Durable,
}

impl PollMessage {
    /// Encodes it as the query with this number, or as the answer to that query.
    pub(crate) fn message(self, slot: Slot, number: u32) -> SlotMessage {
        let query = |kind, digest: u32| {
            let prev = Version { term: Term(kind), seq: digest.into() };
            let committed = Version { term: Term(0), seq: number.into() };
            (Era(0), Body::Append { prev, committed, changes: Changes::new() })
        };
        let answer = |SlotPosition { era, last }, epoch| {
            (era, Body::Ack { last, member: true, epoch, config: number })
        };
        let (era, body) = match self {
            Self::StatusQuery(digest) => query(0, digest),
            Self::DurableQuery => query(1, 0),
            Self::Status(ReplicaStatus { position, role }) => answer(position, role as u64),
            Self::Durable => answer(SlotPosition::default(), ROLES_BY_WIRE_INDEX.len() as u64),
        };
        SlotMessage { slot, era, term: Term(0), body }
    }

    /// Decodes a message and its query number, which is zero from a node that does not use polls.
    fn decode(message: &SlotMessage) -> Option<(Self, u32)> {
        let held = |last, role| {
            Self::Status(ReplicaStatus { position: SlotPosition { era: message.era, last }, role })
        };
        match (message.term, &message.body) {
            (Term(0), Body::Append { prev, committed, .. }) => {
                let poll_message = if prev.term == Term(0) {
                    Self::StatusQuery(prev.seq as u32)
                } else {
                    Self::DurableQuery
                };
                Some((poll_message, committed.seq as u32))
            }
            (Term(0), &Body::Ack { last, member: true, epoch, config }) => Some((
                ROLES_BY_WIRE_INDEX
                    .get(epoch as usize)
                    .map_or(Self::Durable, |role| held(last, *role)),
                config,
            )),
            (_, Body::Ack { last: Version::ZERO, .. }) => {
                Some((Self::Status(ReplicaStatus::default()), 0))
            }
            (_, &Body::Ack { last, .. }) => Some((held(last, Role::Follower), 0)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_decodes_to_what_was_encoded() {
        let position = SlotPosition { era: Era::FIRST, last: Version { term: Term(3), seq: 4 } };
        let held =
            ROLES_BY_WIRE_INDEX.map(|role| PollMessage::Status(ReplicaStatus { position, role }));
        for poll_message in
            [PollMessage::StatusQuery(u32::MAX), PollMessage::DurableQuery, PollMessage::Durable]
                .into_iter()
                .chain(held)
        {
            assert_eq!(
                PollMessage::decode(&poll_message.message(Slot::default(), 7)),
                Some((poll_message, 7))
            );
        }
    }
}
