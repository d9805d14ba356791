//! What intents add to key counts that take no locks.
//!
//! A client has its reply before the intents are applied. Monitoring must not wait for locks, so an
//! intent counts as soon as the leader has stored it, as a SET does before its commit.

use std::collections::BTreeMap;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_store::Tables;
use piccolo_store::slot_set::SlotSet;

use super::locks::Locks;
use super::pending_writes::{Copies, Originals};
use crate::shard::context::Context;
use crate::shard::features::keyspace::leader::KeyCounter;
use crate::shard::features::leader::Replicas;
use crate::shard::replicas::local_slot::LocalSlot;

/// Corrects the counts of these slots for their intents.
pub(crate) fn count_intents(
    replicas: &mut Replicas,
    context: &mut Context,
    slots: &SlotSet,
    counter: &mut KeyCounter,
) {
    for_each_intent(replicas, context, slots, |_, tables, copies| {
        counter.add(&copies.tables);
        for (database, table) in tables.iter() {
            let Some(sum) = counter.all.0.get_mut(&database.number().into()) else { continue };
            let replaced = copies.replaced(database, table);
            for (count, replaced) in [
                (&mut sum.keys, replaced.keys),
                (&mut sum.keys_with_ttl, replaced.keys_with_ttl),
                (&mut sum.hashes_with_field_ttl, replaced.hashes_with_field_ttl),
            ] {
                *count = count.saturating_sub(replaced as u64);
            }
        }
    });
}

/// The number of keys in all databases, for each led slot that has intents.
pub(crate) fn count_keys_with_intents(
    replicas: &mut Replicas,
    context: &mut Context,
) -> BTreeMap<Slot, usize> {
    let led = context.counters.entry_and_byte_totals.led_slots().clone();
    let mut counts = BTreeMap::new();
    for_each_intent(replicas, context, &led, |slot, tables, copies| {
        let of_clients = tables.iter().filter(|(database, _)| *database != Database::SYSTEM);
        let replaced =
            of_clients.map(|(database, keys)| copies.replaced(database, keys).keys).sum();
        let count = counts.entry(slot).or_insert_with(|| tables.len());
        *count = (*count + copies.tables.len()).saturating_sub(replaced);
    });
    counts
}

/// Visits each intent in these slots, with the slot's tables and the keys as it will leave them.
fn for_each_intent(
    replicas: &mut Replicas,
    context: &mut Context,
    slots: &SlotSet,
    mut visit: impl FnMut(Slot, &Tables, &Copies),
) {
    let Replicas { locked_slots, local_slots, partition, .. } = replicas;
    let (hasher, totals) = (context.hasher, &mut context.counters.entry_and_byte_totals);
    for slot in locked_slots.iter().filter(|slot| slots.contains(*slot)) {
        let LocalSlot { table, transition_state, .. } =
            &mut local_slots[partition.slot_index(slot)];
        let holders =
            Locks::of_mut(transition_state).into_iter().flat_map(|locks| &mut locks.holders);
        for holder in holders.filter(|holder| holder.decision_slot.is_some()) {
            table.modify_and_update_totals(totals, slot, |tables| {
                let mut from =
                    Originals { tables, hasher, version: Version::ZERO, applied_bytes: 0 };
                if let Some(copies) = holder.writes.copy_all_writes(&mut from) {
                    visit(slot, tables, copies);
                }
            });
        }
    }
}
