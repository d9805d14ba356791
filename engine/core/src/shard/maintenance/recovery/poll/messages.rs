//! The messages of a recovery poll, and a shard's answers to them. They are encoded as replication
//! messages of term 0, which no replica sends. Nodes that do not support polls read them as a
//! position query and its answer.

use std::time::Duration;

use piccolo_ring::group::{Group, Lane};
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{Body, Changes, SlotMessage};
use piccolo_schema::time::Moment;
use piccolo_wal::position::SlotPosition;

use super::verdict::{ReplicaStatus, Role};
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

/// An answer's `epoch` field holds an index into this array; the next index means
/// [`PollMessage::Durable`].
const ROLES_BY_WIRE_INDEX: [Role; 4] = [Role::Absent, Role::Inactive, Role::Follower, Role::Leader];

/// How long the answers to a poll are valid.
pub(super) const ANSWER_VALIDITY: Duration = Duration::from_secs(3);

/// The number of a query that is first sent at this moment. Never zero.
pub(super) fn query_number_at(moment: Moment) -> u32 {
    (moment.0 / 1000) as u32 | 1
}

/// A poll message about one slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PollMessage {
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
    pub(super) fn message(self, slot: Slot, number: u32) -> SlotMessage {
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
    pub(super) fn decode(message: &SlotMessage) -> Option<(Self, u32)> {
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

/// The position and role of this shard's replica of a slot.
pub(super) fn replica_status(slots: &Replicas, slot: Slot) -> ReplicaStatus {
    let leads = slots.group(slot).is_some_and(Group::is_leader);
    match (slots.local_slots[slots.slot_index(slot)].position(), slots.inactive_replica(slot)) {
        (Some(position), _) => {
            ReplicaStatus { position, role: if leads { Role::Leader } else { Role::Follower } }
        }
        (None, Some(inactive)) => {
            ReplicaStatus { position: inactive.position, role: Role::Inactive }
        }
        (None, None) => ReplicaStatus::default(),
    }
}

/// Confirms that the requester's inactive replica is no longer needed, if so, once the slot is
/// durable here. A leader that may serve has every committed change.
pub(super) fn confirm_unneeded_when_durable(
    slots: &mut Replicas,
    env: &mut ShardEnv,
    requester: NodeId,
    slot: Slot,
    number: u32,
) {
    let target_count = env.context.target.placement.owners(slot).len();
    let has_enough_replicas = slots.group(slot).is_some_and(|group| {
        let replicas = group.config().voters.len() - usize::from(group.placeholder().is_some());
        group.config().has(requester) || replicas >= target_count
    });
    if has_enough_replicas && slots.may_serve(&env.context, slots.slot_index(slot)) {
        let message = PollMessage::Durable.message(slot, number);
        match &mut slots.feed.disk {
            Some(disk) => disk.send_when_durable(&mut env.peers, requester, message),
            None => env.peers.send(requester, Lane::Ordinary, message),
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
