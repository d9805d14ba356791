//! Prefetches the memory for a batch of commands or messages before the first one runs, because
//! replicas and entries do not fit in any CPU cache.

use piccolo_resp::Args;
use piccolo_resp::parse::{Parsed, Parser};
use piccolo_ring::group::Group;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::{Body, ChangeKind, SlotMessage};
use piccolo_store::record;

use super::Slots;
use super::fast_path::{Sibling, Siblings};
use crate::shard::context::Context;

impl Slots {
    /// Prefetches the buckets and then the entries for pairs of slot index and key hash, so that
    /// the cache misses overlap.
    #[inline]
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = (usize, u64)> + Clone) {
        for (slot_index, hash) in keys.clone() {
            self.local_slots[slot_index].prefetch(hash);
        }
        for (slot_index, hash) in keys {
            self.local_slots[slot_index].table.selected.prefetch_entry(hash);
        }
    }

    /// Prefetches the keys that siblings lead, in each sibling that can be borrowed: first the
    /// slots, then the buckets and replicas, then the entries.
    pub(crate) fn prefetch_at_siblings(
        &self,
        context: &Context,
        keys: &(impl Iterator<Item = (Slot, u64)> + Clone),
        siblings: &mut dyn Siblings,
    ) {
        for index in 0..context.shards {
            let is_led_there = |(slot, _): &(Slot, u64)| {
                self.partition.sibling_shard_of(*slot) == Some(index)
                    && self.routes.get(*slot).leader == context.me
            };
            let mut keys = keys.clone().filter(is_led_there).peekable();
            if keys.peek().is_none() {
                continue;
            }
            let Some(Sibling { slots, .. }) = siblings.take(index) else { continue };
            for (slot, _) in keys.clone() {
                slots.local_slots[slots.slot_index(slot)].prefetch_self();
            }
            slots.prefetch(keys.map(|(slot, hash)| (slots.slot_index(slot), hash)));
        }
        siblings.release();
    }

    /// Prefetches the slot of a request in a batch, and queues its first argument, taken as the
    /// key, for `finish_prefetch`.
    pub(crate) fn start_prefetch_for_request(
        &mut self,
        context: &Context,
        slot: Slot,
        body: &[u8],
    ) {
        let (slot_index, mut spans) =
            (self.slot_index(slot), std::mem::take(&mut self.scratch.argument_spans));
        self.local_slots[slot_index].prefetch_self();
        let parsed = Parser::new(context.settings.limits).next(body, 0, &mut spans);
        if matches!(parsed, Ok(Parsed::Command { .. })) && spans.len() > 1 {
            self.scratch
                .to_prefetch
                .push((slot_index, context.hasher.hash(Args::new(body, &spans).get(1))));
        }
        self.scratch.recycle_spans(spans);
    }

    /// Prefetches a key's slot and queues the key for `finish_prefetch`, if the slot belongs to
    /// this shard.
    #[inline]
    pub(crate) fn start_prefetch_for_key(&mut self, context: &Context, slot: Slot, hash: u64) {
        if self.shard_of(slot) == context.index {
            let slot_index = self.slot_index(slot);
            self.local_slots[slot_index].prefetch_self();
            self.scratch.to_prefetch.push((slot_index, hash));
        }
    }

    /// Prefetches the buckets, replicas and entries of the batch, just before its first request
    /// runs.
    pub(crate) fn finish_prefetch(&mut self) {
        self.prefetch(self.scratch.to_prefetch.iter().copied());
        let groups = self.scratch.to_prefetch.drain(..).filter_map(|(slot_index, _)| {
            // A leader without followers does not need its replication state.
            self.local_slots[slot_index].group.as_ref().filter(|group| !group.is_alone())
        });
        std::hint::black_box(groups.fold(0, |all, group| all ^ group.prefetch()));
    }

    /// Prefetches the replicas that messages are for, and the entries that they will overwrite.
    pub(crate) fn prefetch_messages(&self, context: &Context, messages: &[(NodeId, SlotMessage)]) {
        let groups = messages.iter().filter_map(|(_, message)| self.group(message.slot));
        std::hint::black_box(groups.map(Group::prefetch).fold(0, u64::wrapping_add));
        let key = |message: &SlotMessage| {
            let Body::Append { changes, .. } = &message.body else { return None };
            let ChangeKind::Data(records) = &changes.first()?.kind else { return None };
            let key = record::first_key(records)?;
            Some((self.slot_index(message.slot), context.hasher.hash(key)))
        };
        let keys: Vec<(usize, u64)> = messages.iter().filter_map(|(_, m)| key(m)).collect();
        self.prefetch(keys.iter().copied());
    }
}
