//! Changes with the record of a rename on their way to followers: snapshots in progress need other
//! records, and a node of an earlier version cannot read it.

use piccolo_ring::group::{ANY_RING, Group};
use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::FRAME_BYTES_AIM;
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Records, SlotMessage};

use super::Slots;
use crate::shard::around::Around;
use crate::shard::context::Context;
use crate::store::record;

impl Slots {
    /// Has renames recorded as such only while every live member reads them.
    pub(crate) fn revise_renames(&mut self, context: &Context) {
        self.scratch.changes.avoids_renames = !context.members.have_renames();
    }

    /// Hands a change with a rename to those who follow.
    #[cold]
    pub(super) fn spread_rename(&mut self, around: &mut Around, place: usize, records: &[u8]) {
        let (seat, hasher) = (&self.seats[place], &around.context.hasher);
        let snapshots = seat.group.as_deref().into_iter().flat_map(Group::snapshots);
        let pieces: Vec<_> = snapshots
            .map(|(node, _, at)| (node, at, seat.table.records_behind(hasher, records, at)))
            .collect();
        if pieces.iter().any(|(.., behind)| behind.is_none()) {
            self.marks.wishes.insert(self.slot_at(place));
        }
        let records = Records::copy_from_slice(records);
        self.with_group(around, place, |group, _, out| {
            for (node, cursor, behind) in pieces {
                let Some(mut behind) = behind.map(Records::from) else {
                    group.break_off(node);
                    continue;
                };
                while let Some(bytes) = record::parting(&behind, FRAME_BYTES_AIM) {
                    group.send_piece(node, behind.split_to(bytes), Some(cursor), out);
                }
                group.send_piece(node, behind, Some(cursor), out);
            }
            group.append(records, &mut |_| None, out);
        });
    }

    /// Keeps a message with a rename from a node that cannot read it, which gets a snapshot
    /// instead. Such a node counted as dead when the change was made. Returns whether it does.
    #[cold]
    pub(super) fn withholds_rename(
        &mut self,
        around: &mut Around,
        to: NodeId,
        message: &SlotMessage,
    ) -> bool {
        let renames = |change: &Change| match &change.kind {
            ChangeKind::Data(records) => record::has_rename(records),
            ChangeKind::Empty | ChangeKind::Config(_) => false,
        };
        let withholds = around.peers.without_renames.contains(&to)
            && match &message.body {
                Body::Append { changes, .. } => changes.iter().any(renames),
                Body::Piece { records, .. } => record::has_rename(records),
                _ => false,
            };
        if withholds {
            // A snapshot that is broken off before it is announced leaves the node lacking.
            self.with_group(around, self.place(message.slot), |group, _, _| {
                group.open_snapshot(to, 0, ANY_RING, &mut Vec::new());
                group.break_off(to);
            });
            self.marks.wishes.insert(message.slot);
        }
        withholds
    }
}
