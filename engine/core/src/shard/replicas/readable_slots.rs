//! Finds the led slots whose keys can be counted or listed now, without visiting each slot.
//!
//! A slot that was readable stays so until its replica changes, or a lease grant on which it relied
//! ends. A shard has thousands of slots, but only one grant from each peer.

use std::cell::RefCell;
use std::collections::BTreeMap;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use super::Replicas;
use super::local_slot::LocalSlot;
use super::locks::SlotLocks;
use super::observer::Observer;
use crate::shard::context::Context;

/// What earlier sweeps have found. A shard allocates it for its first sweep.
#[derive(Debug, Default)]
pub(super) struct SweepCache {
    /// The slots that are [settled](is_settled) as long as all `grants` last.
    settled: SlotSet,
    /// The peers and their epochs.
    grants: Vec<(NodeId, u64)>,
    /// The slots in which keys were last seen. Only a hint, since the fast path does not update it.
    occupied: BTreeMap<Database, SlotSet>,
}

impl<O: Observer> Replicas<O> {
    /// Must follow each change of a slot's replica, and each new hold on its keys.
    #[inline]
    pub(crate) fn recheck_before_sweep(&mut self, slot: Slot) {
        if let Some(cache) = &mut self.sweep_cache {
            cache.settled.remove(slot);
        }
    }

    /// The `wanted` slots whose tables here have every acknowledged write, and no change that could
    /// still be lost.
    pub(crate) fn readable_slots(&mut self, context: &Context, wanted: &SlotSet) -> SlotSet {
        if self.feed.lacks_cache_lease {
            return SlotSet::default();
        }
        let Self { sweep_cache, local_slots, partition, feed, locked_slots, .. } = self;
        let SweepCache { settled, grants, occupied } = &mut **sweep_cache.get_or_insert_default();
        let local_slot = |slot| &local_slots[partition.slot_index(slot)];
        let is_valid =
            |(peer, epoch)| context.now.moment < context.members.bonds.valid_until(peer, epoch);
        if !grants.iter().copied().all(is_valid) {
            settled.clear();
            grants.clear();
        }
        debug_assert!(
            settled.iter().all(|slot| is_settled(local_slot(slot), |it| grants.contains(&it))),
            "a slot has changed without `recheck_before_sweep`"
        );
        let grants = RefCell::new(grants);
        let rely_on = |grant| {
            let mut grants = grants.borrow_mut();
            grants.contains(&grant) || is_valid(grant).then(|| grants.push(grant)).is_some()
        };
        let mut readable = wanted.intersection(context.counters.entry_and_byte_totals.led_slots());
        for slot in readable.difference(settled).iter() {
            let has_settled = is_settled(local_slot(slot), rely_on);
            settled.set(slot, has_settled);
            readable.set(slot, has_settled);
            for (database, _) in local_slot(slot).table.iter() {
                occupied.entry(database).or_default().insert(slot);
            }
        }
        let has_intents =
            |slot: &Slot| local_slot(*slot).locks().is_some_and(SlotLocks::has_intents);
        let unsynced = feed.disk.iter().flat_map(|disk| disk.wal.unstored_slots());
        let unsynced = unsynced.filter(|slot| !feed.allows_fast_path(*slot, false));
        for slot in locked_slots.iter().filter(has_intents).chain(unsynced) {
            readable.remove(slot);
        }
        readable
    }

    /// The number of keys in a slot of this shard, with expired keys that are not deleted yet.
    pub(crate) fn key_count(&self, slot: Slot, database: Database) -> usize {
        let mut tables = self.local_slots[self.slot_index(slot)].table.iter();
        tables.find(|(of, _)| *of == database).map_or(0, |(_, table)| table.len())
    }

    /// The sum of [`Self::key_count`] for `slots`, which must be led here.
    pub(crate) fn key_count_in(
        &self,
        context: &Context,
        slots: &SlotSet,
        database: Database,
    ) -> usize {
        let sum = |slots: &SlotSet| slots.iter().map(|it| self.key_count(it, database)).sum();
        let others = context.counters.entry_and_byte_totals.led_slots().difference(slots);
        if slots.len() < others.len() {
            sum(slots)
        } else {
            led_key_count(context, database) - sum(&others)
        }
    }

    /// Those of the led `slots` that have keys.
    pub(crate) fn slots_with_keys(
        &mut self,
        context: &Context,
        slots: &SlotSet,
        database: Database,
    ) -> SlotSet {
        let mut cache = self.sweep_cache.take().unwrap_or_default();
        let hint = cache.occupied.entry(database).or_default();
        let (likely, unlikely) = (slots.intersection(hint), slots.difference(hint));
        let mut missing_keys = self.key_count_in(context, slots, database);
        let mut found = SlotSet::default();
        for slot in likely.iter().chain(unlikely.iter()) {
            if missing_keys == 0 {
                break;
            }
            let count = self.key_count(slot, database);
            found.set(slot, count > 0);
            hint.set(slot, count > 0);
            missing_keys -= count;
        }
        self.sweep_cache = Some(cache);
        found
    }
}

/// Whether the slot is served under a lease, has committed all changes, and owes no element to a
/// woken client.
fn is_settled(local_slot: &LocalSlot, is_granted: impl Fn((NodeId, u64)) -> bool) -> bool {
    let until = |peer, epoch| if is_granted((peer, epoch)) { Moment::NEVER } else { Moment(0) };
    !local_slot.may_have_held_keys()
        && local_slot.group.as_ref().is_some_and(|group| {
            group.is_alone()
                || group.serves()
                    && group.committed() == group.last()
                    && group.leased_until(until) == Moment::NEVER
        })
}

fn led_key_count(context: &Context, database: Database) -> usize {
    let totals = &context.counters.entry_and_byte_totals;
    if database == Database::FIRST {
        totals.led_in_first_database().entries
    } else {
        totals.databases.size_in_led_slots(database).entries
    }
}
