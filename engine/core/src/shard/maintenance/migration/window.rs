//! Flow control for snapshots: limits the bytes that a receiver has not made durable yet.
//!
//! A learner reports when its snapshot is durable, so its disk sets the pace without any further
//! message. A receiver without a disk reports that at once.

use std::collections::BTreeMap;

use piccolo_ring::group::Group;
use piccolo_schema::ids::{NodeId, Slot};

use super::budget::Priority;
use crate::shard::context::members::Members;
use crate::simulation::{Path, Threshold};

/// The window of a receiver, which the shards of all other members share equally. A disk writes
/// that much in about a second.
const RECEIVER_BYTES: Threshold = Threshold { normal: 128 << 20, low: 0 };

/// The smallest share, since the shards of a large cluster seldom all send to the same receiver.
const SHARE_BYTES_MIN: Threshold = Threshold { normal: 4 << 20, low: 2 << 10 };

/// The snapshots that a shard has begun to send, until they are durable.
#[derive(Debug, Default)]
pub(super) struct SnapshotWindow(BTreeMap<(Slot, NodeId), InFlight>);

/// A snapshot with all entries of a slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlight {
    pub(super) bytes: usize,
    pub(super) priority: Priority,
}

impl SnapshotWindow {
    /// Whether a snapshot is in the window, or has entered it now. The last one that enters may
    /// have any size. None waits for those of a lower priority, which may have a rate limit.
    pub(super) fn admit(
        &mut self,
        (slot, to): (Slot, NodeId),
        snapshot: InFlight,
        share_bytes: impl FnOnce() -> usize,
    ) -> bool {
        let ahead =
            self.0.iter().filter(|((_, node), it)| *node == to && it.priority >= snapshot.priority);
        let is_admitted = self.0.contains_key(&(slot, to))
            || ahead.map(|(_, it)| it.bytes).sum::<usize>() < share_bytes();
        if is_admitted {
            self.0.insert((slot, to), snapshot);
        }
        Path::FullSnapshotWindow.count_if(!is_admitted);
        is_admitted
    }

    /// Removes the snapshots that have ended.
    pub(super) fn retain(&mut self, is_in_flight: impl Fn(Slot, NodeId) -> bool) {
        self.0.retain(|(slot, node), _| is_in_flight(*slot, *node));
    }
}

/// One shard's share of a receiver's window.
pub(super) fn share_bytes(members: &Members, receiver: NodeId) -> usize {
    let senders = members.nodes.iter().filter(|it| it.id != receiver);
    let shards: usize = senders.map(|it| usize::from(it.shards)).sum();
    (RECEIVER_BYTES.get() / shards.max(1)).max(SHARE_BYTES_MIN.get())
}

/// Whether the snapshot for `node` is being sent, or waits for that learner's disk.
pub(super) fn is_in_flight(group: &Group, node: NodeId) -> bool {
    group.snapshots().any(|(to, ..)| to == node)
        || group.config().learners.contains(&node)
            && !group.can_promote(node)
            && !group.followers_needing_snapshot().any(|it| it == node)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admit(window: &mut SnapshotWindow, slot: u16, to: u128, is_urgent: bool) -> bool {
        let priority = if is_urgent { Priority::Repair } else { Priority::Balance };
        window.admit((Slot::new(slot).unwrap(), NodeId(to)), InFlight { bytes: 6, priority }, || 10)
    }

    #[test]
    fn a_snapshot_waits_only_for_those_to_the_same_receiver() {
        let mut window = SnapshotWindow::default();
        assert_eq!(
            [0, 1, 2, 1].map(|slot| admit(&mut window, slot, 1, false)),
            [true, true, false, true]
        );
        assert!(admit(&mut window, 2, 2, false));
        window.retain(|slot, _| slot.number() != 0);
        assert!(admit(&mut window, 2, 1, false));
    }

    #[test]
    fn an_urgent_snapshot_waits_only_for_urgent_ones() {
        let mut window = SnapshotWindow::default();
        let admitted = [0, 1, 2, 3, 4].map(|slot| admit(&mut window, slot, 1, slot >= 2));
        assert_eq!(admitted, [true, true, true, true, false]);
    }
}
