//! Partitions the slots among the shards: shard `i` owns the slots where `slot % shards == i`.

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::ids::{NodeId, Slot};

use crate::shard::context::members::Members;

/// The slots of one shard, and the mapping between a slot and its index within the shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SlotPartition {
    shard_index: u16,
    shards: u16,
    /// The base-2 logarithm of `shards`, if that is a power of two, as it usually is. Every command
    /// needs the mapping, and a division costs 20 cycles.
    shards_log2: Option<u32>,
}

impl SlotPartition {
    /// Panics unless `shard_index` is below `shards`.
    pub(crate) fn new(shard_index: u16, shards: u16) -> Self {
        assert!(shard_index < shards, "shard {shard_index} of {shards}");
        let shards_log2 = shards.is_power_of_two().then_some(shards.trailing_zeros());
        Self { shard_index, shards, shards_log2 }
    }

    /// The number of slots in this shard.
    pub(crate) fn len(self) -> usize {
        (usize::from(Slot::COUNT) - usize::from(self.shard_index))
            .div_ceil(usize::from(self.shards))
    }

    /// This shard's slots, in index order.
    pub(crate) fn slots(self) -> impl Iterator<Item = Slot> {
        (0..self.len()).map(move |slot_index| self.slot_at(slot_index))
    }

    /// The shard that owns a slot.
    #[inline]
    pub(crate) fn shard_of(self, slot: Slot) -> u16 {
        match self.shards_log2 {
            Some(_) => slot.number() & (self.shards - 1),
            None => slot.number() % self.shards,
        }
    }

    /// The shard that owns a slot, unless it is this shard.
    #[inline]
    pub(crate) fn sibling_shard_of(self, slot: Slot) -> Option<u16> {
        Some(self.shard_of(slot)).filter(|shard| *shard != self.shard_index)
    }

    /// The index of one of this shard's slots.
    #[inline]
    pub(crate) fn slot_index(self, slot: Slot) -> usize {
        match self.shards_log2 {
            Some(shards_log2) => slot.index() >> shards_log2,
            None => slot.index() / usize::from(self.shards),
        }
    }

    /// The inverse of [`Self::slot_index`].
    pub(crate) fn slot_at(self, slot_index: usize) -> Slot {
        Slot::of_hash(
            (slot_index * usize::from(self.shards) + usize::from(self.shard_index)) as u16,
        )
    }
}

/// The shard that owns `slot` on `node`; `None` if that node is no member.
pub(crate) fn shard_on(members: &Members, node: NodeId, slot: Slot) -> Option<ShardAddress> {
    let shards = members.node(node)?.shards.max(1);
    Some(ShardAddress { node, shard: SlotPartition::new(0, shards).shard_of(slot) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_has_one_index_in_one_shard() {
        for shards in [1, 2, 3, 4, 7, 64] {
            let mut slots = Vec::new();
            for shard_index in 0..shards {
                let partition = SlotPartition::new(shard_index, shards);
                for slot_index in 0..partition.len() {
                    let slot = partition.slot_at(slot_index);
                    assert_eq!(
                        (partition.shard_of(slot), partition.slot_index(slot)),
                        (shard_index, slot_index)
                    );
                    slots.push(slot.number());
                }
            }
            slots.sort_unstable();
            assert!(slots.into_iter().eq(0..Slot::COUNT), "{shards} shards");
        }
    }
}
