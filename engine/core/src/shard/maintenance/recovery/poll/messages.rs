//! A shard's answers to the messages of a recovery poll.

use std::time::Duration;

use piccolo_ring::group::{Group, Lane};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::protocol::replica::{PollMessage, ReplicaStatus, Role};

/// How long the answers to a poll are valid.
pub(super) const ANSWER_VALIDITY: Duration = Duration::from_secs(3);

/// The number of a query that is first sent at this moment. Never zero.
pub(super) fn query_number_at(moment: Moment) -> u32 {
    (moment.0 / 1000) as u32 | 1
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
    let owners = env.context.target.placement.owners(slot).len();
    // No node may have room for the remaining replicas. A stopping node does not wait for room, and
    // may have given up its vote for that reason, so its disk must keep the replica.
    let target_count = if env.context.members.is_stopping(requester) {
        owners
    } else {
        owners.min(slots.target_replica_nodes(env, slot).len())
    };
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
