//! The CLOCK scan: moves the clock hand through the slots and databases of a shard, and collects
//! victims.

use piccolo_schema::database::Database;
use piccolo_store::{ClockHand, Policy, Victims};

use super::recent::RecentWrites;
use crate::shard::context::Context;
use crate::shard::replicas::local_slot::LocalSlot;

/// Skipping this many slots without candidates costs as much as visiting one entry.
const SKIPPED_SLOTS_PER_VISIT: usize = 8;

/// Rounds of the clock hand without a victim after which one round ignores use counts. An unused
/// entry survives at most four rounds, so by then every remaining entry is still in use.
const ROUNDS_WITHOUT_VICTIM_MAX: usize = 5;

/// The position of a shard's clock hand, and what the hand has passed since its last victim.
#[derive(Debug, Default)]
pub(super) struct ClockScan {
    /// The position within the table that is being scanned, and its current sample.
    hand: ClockHand,
    pub(super) recent: RecentWrites,
    /// The index of the slot that the hand is at.
    slot_index: usize,
    /// The lowest database in that slot that the hand has not passed.
    database: u8,
    /// The number of slots that the hand has passed since it last found an entry to evict.
    slots_since_victim: usize,
    passed_since_victim: ScannedSinceLastVictim,
}

/// What the clock hand has passed since its last victim.
#[derive(Clone, Copy, Debug, Default)]
struct ScannedSinceLastVictim {
    /// Entries whose eviction would free memory on a node that is short of it.
    has_entries: bool,
    /// Entries among them that the policy may evict.
    has_evictable: bool,
}

impl ClockScan {
    /// The slot that the hand is at.
    pub(super) fn slot_index(&self) -> usize {
        self.slot_index
    }

    /// Scans or skips the slot that the hand is at. Returns whether the hand has passed it.
    ///
    /// `frees_needed_memory` is whether evicting in that slot is of any use. The scan stops when
    /// `visits` are used up or the victims have `bytes` bytes. `skipped` counts the skipped slots.
    pub(super) fn advance(
        &mut self,
        context: &Context,
        local_slots: &mut [LocalSlot],
        frees_needed_memory: bool,
        (visits, bytes): (&mut usize, usize),
        skipped: &mut usize,
        victims: &mut Victims,
    ) -> bool {
        let (slot_index, policy) = (self.slot_index, context.memory.policy);
        let candidates = frees_needed_memory && has_candidates(policy, &local_slots[slot_index]);
        self.passed_since_victim.has_entries |= frees_needed_memory;
        self.passed_since_victim.has_evictable |= candidates;
        let passed = if candidates {
            self.hand.spare_written_after(self.recent.start_of(slot_index));
            let ignores_uses =
                self.slots_since_victim >= ROUNDS_WITHOUT_VICTIM_MAX * local_slots.len();
            let policy = if ignores_uses { policy.ignoring_uses() } else { policy };
            self.scan_slot(context, policy, &mut local_slots[slot_index], (visits, bytes), victims)
        } else {
            self.hand.skip();
            *skipped += 1;
            *visits -= usize::from(skipped.is_multiple_of(SKIPPED_SLOTS_PER_VISIT));
            true
        };
        if passed {
            self.slot_index = if slot_index + 1 < local_slots.len() { slot_index + 1 } else { 0 };
            self.database = 0;
            self.slots_since_victim += 1;
            if self.slot_index == 0 {
                self.recent.finish_round(&mut self.hand);
            }
        }
        if passed && self.slots_since_victim.is_multiple_of(local_slots.len()) {
            self.hand.finish_sample(victims);
        }
        passed
    }

    /// Advances the clock hand within its slot. Returns whether it has passed all evictable tables.
    fn scan_slot(
        &mut self,
        context: &Context,
        policy: Policy,
        local_slot: &mut LocalSlot,
        limits: (&mut usize, usize),
        victims: &mut Victims,
    ) -> bool {
        let next = |local_slot: &LocalSlot, from| {
            local_slot.table.first_database_from(from).filter(|next| next.is_cache())
        };
        let Some(database) = next(local_slot, self.database) else { return true };
        let number = self.slot_index * Database::COUNT + usize::from(database.number());
        let passed = local_slot.table.modify_without_totals(database, |table| {
            self.hand.advance(policy, &context.hasher, (number, table), limits, victims)
        });
        self.database = database.number() + u8::from(passed);
        passed && next(local_slot, self.database).is_none()
    }

    /// Whether the search has visited everything without a victim. Each round takes only one use.
    pub(super) fn has_search_failed(&self, slot_count: usize) -> bool {
        let rounds =
            if self.passed_since_victim.has_evictable { ROUNDS_WITHOUT_VICTIM_MAX + 1 } else { 1 };
        self.slots_since_victim >= rounds * slot_count
    }

    /// Whether the search has passed entries whose eviction would free needed memory.
    pub(super) fn has_seen_entries(&self) -> bool {
        self.passed_since_victim.has_entries
    }

    /// Starts a new search at the hand's position.
    pub(super) fn restart(&mut self) {
        (self.slots_since_victim, self.passed_since_victim) =
            (0, ScannedSinceLastVictim::default());
    }

    /// Forgets the rounds without a victim, so that the next rounds respect use counts.
    pub(super) fn reset_rounds_without_victim(&mut self) {
        self.slots_since_victim = 0;
    }
}

/// Decodes the table number of a victim into a slot index and a database.
pub(super) fn decode_slot_index_and_database(number: usize) -> (usize, Database) {
    (number / Database::COUNT, Database::new(number % Database::COUNT).unwrap_or_default())
}

/// Whether a slot may contain entries that the policy can evict.
fn has_candidates(policy: Policy, local_slot: &LocalSlot) -> bool {
    let mut caches = local_slot.table.iter().filter(|(database, _)| database.is_cache());
    caches.any(|(_, table)| !policy.is_volatile() || table.entries_with_ttl() > 0)
}
