//! Tells which entries were just written, so that LRU and LFU spare them until their first read.
//!
//! An entry has no time, but the version of its last write. So the shard records the versions of
//! its slots whenever a *generation* of data has been added, and a write does no additional work.
//! While the [working set](super::working_set) changes, recent entries stay recent.

use std::collections::VecDeque;

use piccolo_schema::ids::Version;
use piccolo_store::ClockHand;

use super::working_set::WorkingSet;
use crate::shard::context::Context;
use crate::shard::replicas::local_slot::LocalSlot;

/// A generation is the data that the shard leads, divided by this.
const GENERATION_DIVISOR: usize = 44;

/// With the incomplete one, these are 9 to 11 % of the data. Sparing more lowers the hit rate.
const RECENT_GENERATIONS: usize = 5;

/// While the working set changes, there may be this many recent entries for each older one. With
/// more, the clock hand would visit too many entries for each victim.
const CHANGING_RECENT_RATIO_MAX: usize = 15;

/// Each generation costs a pass over the slots. So in an almost empty cache, it is the shard's
/// share of the memory limit divided by this, within the following bounds.
const SMALLEST_GENERATION_DIVISOR: usize = 512;
const SMALLEST_GENERATION_BYTES_MIN: usize = 8 << 10;
const SMALLEST_GENERATION_BYTES_MAX: usize = 1 << 20;

/// The recent generations of one shard.
#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    /// For each generation, the oldest first: the packed version of each slot at its start.
    generations: VecDeque<Box<[u64]>>,
    /// The tally's wrapping growth counter, at the value that leaves the newest generation empty.
    baseline_bytes: usize,
    working_set: WorkingSet,
    /// While the working set changes: the start of the generation that was then the oldest.
    change_start: Option<Box<[u64]>>,
    /// Whether `change_start` was set at any time in this round of the clock hand.
    has_change_in_round: bool,
}

impl RecentWrites {
    /// The version after which the entries of a slot are recent.
    pub(super) fn start_of(&self, slot_index: usize) -> Option<Version> {
        let start = self.change_start.as_ref().or(self.generations.front())?;
        start.get(slot_index).copied().map(Version::unpacked)
    }

    /// Starts a generation if the newest one is complete.
    pub(super) fn update(&mut self, context: &Context, local_slots: &mut [LocalSlot]) {
        if !context.memory.policy.counts_uses() {
            return;
        }
        let grown = context.counters.entry_and_byte_totals.net_led_growth_bytes();
        let added = grown.wrapping_sub(self.baseline_bytes).cast_signed();
        if self.generations.is_empty() || added >= generation_bytes(context).cast_signed() {
            self.start_generation(context, local_slots);
            self.baseline_bytes = grown;
        } else if added < 0 {
            self.baseline_bytes = grown;
        }
    }

    #[cold]
    fn start_generation(&mut self, context: &Context, local_slots: &mut [LocalSlot]) {
        if !self.working_set.is_changing(local_slots, self.change_start.is_some()) {
            self.change_start = None;
        } else if self.change_start.is_none() {
            (self.change_start, self.has_change_in_round) =
                (self.generations.front().cloned(), true);
        }
        if self.generations.len() == RECENT_GENERATIONS {
            self.generations.pop_front();
        }
        // Below half of the limit, a second working set fits beside the first.
        if context.node_bytes() > context.memory.smallest_node_limit_bytes / 2
            && let Some(start) = self.change_start.as_ref().or(self.generations.front())
        {
            self.working_set.take_sample(context, local_slots, start);
        }
        self.generations.push_back(local_slots.iter().map(packed_version).collect());
    }

    /// Eviction lowers the growth counter, but takes nothing from the newest generation.
    pub(super) fn on_evicted(&mut self, bytes: usize) {
        self.baseline_bytes = self.baseline_bytes.wrapping_sub(bytes);
    }

    /// Ends a round of the clock hand. If too many entries were recent, fewer count as recent.
    pub(super) fn finish_round(&mut self, hand: &mut ClockHand) {
        if self.has_change_in_round {
            if hand.finish_round_with_ratio(CHANGING_RECENT_RATIO_MAX) {
                self.change_start = None;
            }
        } else if hand.finish_round() {
            // Overwrites can make most entries recent. Sparing those would evict the ones in use.
            self.generations.clear();
        }
        self.has_change_in_round = self.change_start.is_some();
    }
}

fn generation_bytes(context: &Context) -> usize {
    let share = context.memory.limit() / usize::from(context.shards);
    (share / SMALLEST_GENERATION_DIVISOR)
        .clamp(SMALLEST_GENERATION_BYTES_MIN, SMALLEST_GENERATION_BYTES_MAX)
        .max(context.counters.entry_and_byte_totals.led_bytes() / GENERATION_DIVISOR)
}

/// Zero for an empty slot, which saves a cache miss: all its future entries are later.
fn packed_version(local_slot: &LocalSlot) -> u64 {
    let group = local_slot.group.as_ref().filter(|_| !local_slot.table.is_empty());
    group.map_or(0, |group| group.last().packed())
}
