//! Replicates changes that contain a rename record. Snapshots in progress need different records,
//! and older nodes cannot decode a rename.

use piccolo_ring::group::{ANY_RING, Group};
use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::FRAME_BYTES_AIM;
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Records, SlotMessage};
use piccolo_store::record;

use super::Slots;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

impl Slots {
    /// Enables rename records only while every live member can decode them.
    pub(crate) fn update_rename_support(&mut self, context: &Context) {
        self.scratch.changes.avoids_renames = !context.members.all_support_renames();
    }

    /// Sends a change with a rename to the followers.
    #[cold]
    pub(super) fn replicate_rename(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        records: &[u8],
    ) {
        let (local_slot, hasher) = (&self.local_slots[slot_index], &env.context.hasher);
        let snapshots = local_slot.group.as_deref().into_iter().flat_map(Group::snapshots);
        let chunks: Vec<_> = snapshots
            .map(|(node, _, at)| (node, at, local_slot.table.records_behind(hasher, records, at)))
            .collect();
        if chunks.iter().any(|(.., passed_records)| passed_records.is_none()) {
            self.marks.may_migrate.insert(self.slot_at(slot_index));
        }
        let records = Records::copy_from_slice(records);
        self.with_group(env, slot_index, |group, _, out| {
            for (node, cursor, passed_records) in chunks {
                let Some(mut passed_records) = passed_records.map(Records::from) else {
                    group.abort_snapshot(node);
                    continue;
                };
                while let Some(bytes) = record::split_offset(&passed_records, FRAME_BYTES_AIM) {
                    group.send_snapshot_chunk(
                        node,
                        passed_records.split_to(bytes),
                        Some(cursor),
                        out,
                    );
                }
                group.send_snapshot_chunk(node, passed_records, Some(cursor), out);
            }
            group.append(records, &mut |_| None, out);
        });
    }

    /// Withholds a message with a rename from a node that cannot decode it, which gets a snapshot
    /// instead. Such a node counted as dead when the change was made. Returns whether it was
    /// withheld.
    #[cold]
    pub(super) fn withhold_rename(
        &mut self,
        env: &mut ShardEnv,
        to: NodeId,
        message: &SlotMessage,
    ) -> bool {
        let renames = |change: &Change| match &change.kind {
            ChangeKind::Data(records) => record::has_rename(records),
            ChangeKind::Empty | ChangeKind::Config(_) => false,
        };
        let withholds = env.peers.without_renames.contains(&to)
            && match &message.body {
                Body::Append { changes, .. } => changes.iter().any(renames),
                Body::Piece { records, .. } => record::has_rename(records),
                _ => false,
            };
        if withholds {
            // Opening a snapshot and aborting it unannounced marks the follower as needing one.
            self.with_group(env, self.slot_index(message.slot), |group, _, _| {
                group.open_snapshot(to, 0, ANY_RING, &mut Vec::new());
                group.abort_snapshot(to);
            });
            self.marks.may_migrate.insert(message.slot);
        }
        withholds
    }
}
