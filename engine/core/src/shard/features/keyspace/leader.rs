//! Answers the requests about all slots of a shard: their key counts, and which of them are empty.

pub(crate) mod sweeps;

use std::collections::BTreeMap;

use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::time::UnixMillis;
use piccolo_store::slot_set::SlotSet;
use piccolo_store::{KeyHasher, Tables};

use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::protocol::fields::SweepAccess;
use crate::shard::protocol::internal::Internal;

/// Entries of each database that a shard samples to estimate the average TTL.
const TTL_SAMPLE_ENTRY_COUNT: usize = 256;

/// Corrects the counts of these slots for the writes that transactions have not applied yet.
type CountIntents = fn(&mut Replicas, &mut Context, &SlotSet, &mut KeyCounter);

/// Answers a request of the kind `ShardQuery`.
#[inline(never)]
pub(crate) fn answer_shard_query(
    replicas: &mut Replicas,
    context: &mut Context,
    database: Database,
    body: &[u8],
    count_intents: CountIntents,
    reply: &mut Reply<'_>,
) {
    match Internal::decode(body) {
        Some(Internal::CountKeys { slots }) => {
            count_keys(replicas, context, slots, count_intents, reply);
        }
        Some(Internal::FindEmptySlots { access }) => {
            report_empty_slots(replicas, context, access, database, reply);
        }
        _ => reply.raw(MALFORMED_REQUEST),
    }
}

/// Answers with the slots led here, and the empty ones. A slot is empty only if it allows a
/// fast-path read, so it has a lease, no lock, and no change that could still be lost.
fn report_empty_slots(
    replicas: &mut Replicas,
    context: &Context,
    access: SweepAccess,
    database: Database,
    reply: &mut Reply<'_>,
) {
    let Replicas { local_slots, partition, feed, observers, unreplicated, .. } = replicas;
    let led = context.counters.entry_and_byte_totals.led_slots();
    let is_swept = |other| match access {
        SweepAccess::FlushAll => other != Database::SYSTEM,
        SweepAccess::Read | SweepAccess::FlushDatabase => other == database,
    };
    // Even in an empty slot, a flush invalidates clients' caches and can fail with the disk.
    let has_disk_fault = feed.disk.as_ref().is_some_and(|disk| disk.wal.fault().is_some());
    let has_effect = |slot| {
        access != SweepAccess::Read && (has_disk_fault || observers.has_standing_requests_for(slot))
    };
    let mut empty = led.clone();
    empty.retain(|slot| {
        let local_slot = &mut local_slots[partition.slot_index(slot)];
        let is_alone = unreplicated.contains(slot) && local_slot.transition_state.is_none();
        debug_assert!(!is_alone || local_slot.group.as_ref().is_some_and(|it| it.is_alone()));
        !local_slot.table.iter().any(|(other, _)| is_swept(other))
            && (is_alone && feed.allows_fast_path(slot, false)
                || local_slot.allows_fast_path((feed, slot), false, context.now, &context.members))
            && !has_effect(slot)
    });
    reply.array(2);
    reply.bulk(&led.to_bitmap());
    reply.bulk(&empty.to_bitmap());
}

/// Counts the keys in those slots of the bitmap that this shard leads.
fn count_keys(
    replicas: &mut Replicas,
    context: &mut Context,
    bitmap: &[u8],
    count_intents: CountIntents,
    reply: &mut Reply<'_>,
) {
    let leads = context.counters.entry_and_byte_totals.led_slots();
    let mut counted = SlotSet::from_bitmap(bitmap);
    counted.retain(|slot| leads.contains(slot));
    let (hasher, now) = (context.hasher, context.now.wall);
    let mut counter =
        KeyCounter { all: KeyCounts::default(), visits: [0; Database::COUNT], hasher, now };
    for slot in counted.iter() {
        counter.add(&replicas.local_slots[replicas.slot_index(slot)].table);
    }
    count_intents(replicas, context, &counted, &mut counter);
    counter.all.0.retain(|_, counts| counts.keys > 0);
    counter.all.write_answer(&counted, reply);
}

/// Adds up the keys of a shard's tables.
pub(crate) struct KeyCounter {
    pub(crate) all: KeyCounts,
    /// How many entries of each database were sampled for the average TTL.
    visits: [usize; Database::COUNT],
    hasher: KeyHasher,
    now: UnixMillis,
}

impl KeyCounter {
    pub(crate) fn add(&mut self, tables: &Tables) {
        let Self { ref mut all, ref mut visits, hasher, now } = *self;
        for (database, table) in tables.iter().filter(|(database, _)| *database != Database::SYSTEM)
        {
            let counts = all.0.entry(database.number().into()).or_default();
            counts.keys += table.len() as u64;
            counts.keys_with_ttl += table.entries_with_ttl() as u64;
            counts.hashes_with_field_ttl += table.hashes_with_field_ttl() as u64;
            let visits = &mut visits[usize::from(database.number())];
            if table.entries_with_ttl() == 0 || *visits >= TTL_SAMPLE_ENTRY_COUNT {
                continue;
            }
            table.walk(&hasher, 0, |_, entry| {
                if let Some(at) = entry.expires.filter(|at| *at > now) {
                    let millis = at.0 - now.0;
                    counts.ttl_samples += 1;
                    counts.sampled_ttl_sum_millis =
                        counts.sampled_ttl_sum_millis.saturating_add(millis);
                }
                *visits += 1;
                *visits < TTL_SAMPLE_ENTRY_COUNT
            });
        }
    }
}

/// The counts of one database.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DatabaseCounts {
    /// As DBSIZE counts them: with expired keys that are not deleted yet.
    pub(crate) keys: u64,
    /// Keys with a time to live.
    pub(crate) keys_with_ttl: u64,
    pub(crate) hashes_with_field_ttl: u64,
    /// How many keys with a time to live were sampled for the average TTL.
    pub(crate) ttl_samples: u64,
    pub(crate) sampled_ttl_sum_millis: u64,
}

/// The counts of each database that has keys, by its number.
#[derive(Debug, Default)]
pub(crate) struct KeyCounts(pub(crate) BTreeMap<u64, DatabaseCounts>);

impl KeyCounts {
    /// Answers a request: the slots that were `counted`, then six numbers for each database.
    pub(crate) fn write_answer(&self, counted: &SlotSet, reply: &mut Reply<'_>) {
        reply.array(1 + 6 * self.0.len());
        reply.bulk(&counted.to_bitmap());
        for (&number, counts) in &self.0 {
            let DatabaseCounts { keys, keys_with_ttl, ttl_samples, .. } = *counts;
            let (millis, hashes) = (counts.sampled_ttl_sum_millis, counts.hashes_with_field_ttl);
            for field in [number, keys, keys_with_ttl, ttl_samples, millis, hashes] {
                reply.integer(i64::try_from(field).unwrap_or(i64::MAX));
            }
        }
    }

    /// Adds the counts in an answer, and returns the slots that they cover: none for an error.
    pub(super) fn add_answer(&mut self, answer: &[u8]) -> SlotSet {
        let mut items = value::array_items(answer).into_iter().flatten();
        let counted = items.next().and_then(value::bulk).unwrap_or_default();
        let fields: Vec<u64> = items.filter_map(value::integer).map(i64::unsigned_abs).collect();
        for &[number, keys, expiring, samples, millis, hashes] in fields.as_chunks().0 {
            let sum = self.0.entry(number).or_default();
            sum.keys = sum.keys.saturating_add(keys);
            sum.keys_with_ttl = sum.keys_with_ttl.saturating_add(expiring);
            sum.ttl_samples = sum.ttl_samples.saturating_add(samples);
            sum.sampled_ttl_sum_millis = sum.sampled_ttl_sum_millis.saturating_add(millis);
            sum.hashes_with_field_ttl = sum.hashes_with_field_ttl.saturating_add(hashes);
        }
        SlotSet::from_bitmap(counted)
    }
}
