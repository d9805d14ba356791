//! Keeps a damaged inactive replica from winning a poll, after which it would replace intact ones.

use std::collections::BTreeMap;

use piccolo_ring::group::Lane;
use piccolo_schema::comparison::{ChecksumCursor, Comparison};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::SlotMessage;
use piccolo_wal::position::SlotPosition;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::maintenance::scrub::outvoted;
use crate::shard::protocol::replica::ReplicaStatus;

/// For each inactive replica that was polled: its position then, and the checksum of its first
/// 128 KiB.
#[derive(Debug, Default)]
pub(super) struct InactiveChecksums(BTreeMap<Slot, (SlotPosition, u64)>);

impl InactiveChecksums {
    /// The checksum of a slot's inactive replica, if it has one.
    pub(super) fn of(&mut self, slots: &Replicas, context: &Context, slot: Slot) -> Option<u64> {
        let replica = slots.inactive_replica(slot)?;
        let (position, checksum) = self.0.entry(slot).or_default();
        if std::mem::replace(position, replica.position) != replica.position {
            *checksum = replica.table.checksum(&context.hasher, ChecksumCursor::default()).value;
        }
        Some(*checksum)
    }

    /// Removes from `all` the replicas at the latest position that a majority of those contradicts,
    /// and reports them as damaged. `checksums` are those of the other members.
    pub(super) fn exclude_damaged(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        slot: Slot,
        all: &mut Vec<(NodeId, ReplicaStatus)>,
        mut checksums: Vec<(NodeId, u64)>,
    ) {
        let latest = all.iter().map(|(_, held)| held.position).max().unwrap_or_default();
        if checksums.len() > 1 {
            checksums.extend(self.of(slots, &env.context, slot).map(|own| (env.context.me, own)));
        }
        checksums
            .retain(|(node, _)| all.iter().any(|(it, held)| it == node && held.position == latest));
        let damaged: Vec<NodeId> = outvoted(&checksums).collect();
        if 2 * damaged.len() >= checksums.len() {
            return;
        }
        all.retain(|(node, _)| !damaged.contains(node));
        for node in damaged {
            if node == env.context.me {
                slots.mark_damaged(&mut env.context, slot);
            } else {
                let ((era, term), body) = (latest.era_and_term(), Comparison::Damaged.encode(0));
                env.peers.send(node, Lane::Ordinary, SlotMessage { slot, era, term, body });
            }
        }
    }
}
