//! Finds a shard's largest slot while memory is short. `piccolo status` needs it to tell whether
//! more nodes would help.

use piccolo_schema::ids::Slot;

use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;

/// A scan of all slots takes about three seconds.
const SLOTS_PER_TICK: usize = 256;

/// The progress of the scan.
#[derive(Debug, Default)]
pub(super) struct LargestSlot {
    next_slot_index: usize,
    largest_slot_index: usize,
}

impl LargestSlot {
    /// Scans the next slots. Returns the largest so far, with its bytes; `None` while the node has
    /// half of its memory free.
    pub(super) fn scan(&mut self, slots: &Replicas, context: &Context) -> Option<(Slot, u64)> {
        if context.memory.node_bytes_max == 0 || context.node_bytes() < context.memory.limit() / 2 {
            return None;
        }
        let count = slots.local_slots.len();
        let next = self.next_slot_index..count.min(self.next_slot_index + SLOTS_PER_TICK);
        self.next_slot_index = next.end % count;
        let bytes = |index: &usize| slots.local_slots[*index].table.bytes();
        let largest = next.chain([self.largest_slot_index]).max_by_key(bytes)?;
        self.largest_slot_index = largest;
        Some((slots.slot_at(largest), bytes(&largest) as u64))
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::key_slot::slot_of;
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::testing::{connect, leader, send_line};

    #[test]
    fn a_key_group_is_found_once_the_node_is_half_full() {
        let (mut shard, mut search) = (leader(Now::default()), LargestSlot::default());
        let client = connect(&mut shard);
        for (limit, expected) in [("100mb", None), ("3mb", Some(slot_of(b"g")))] {
            send_line(&mut shard, client, &format!("CONFIG SET maxmemory {limit}"));
            for key in ["{g}1", "{g}2", "other"] {
                send_line(&mut shard, client, &format!("SETRANGE {key} 700000 x"));
            }
            let scans = (0..64).map(|_| search.scan(&shard.slots, &shard.env.context));
            let found = scans.fold(None, |_, found| found);
            assert_eq!(found.map(|(slot, _)| slot), expected);
        }
    }
}
