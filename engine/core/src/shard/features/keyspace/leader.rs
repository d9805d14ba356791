//! Answers the requests about all slots of a shard: their key counts, and which of them are empty.

use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_store::slot_set::SlotSet;

use super::empty_slots::EmptySlotSearch;
use super::info::KeyCounts;
use crate::shard::context::Context;
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::protocol::fields::SweepAccess;
use crate::shard::protocol::internal::Internal;
use crate::shard::replicas::Slots;

/// Entries of each database that a shard samples to estimate the average TTL.
const TTL_SAMPLE_ENTRY_COUNT: usize = 256;

impl Slots {
    /// Answers a request of the kind `ShardQuery`.
    #[inline(never)]
    pub(crate) fn answer_shard_query(
        &mut self,
        context: &Context,
        database: Database,
        body: &[u8],
        reply: &mut Reply<'_>,
    ) {
        match Internal::decode(body) {
            Some(Internal::CountKeys { slots }) => self.count_keys(context, slots, reply),
            Some(Internal::FindEmptySlots { access }) => {
                self.report_empty_slots(context, access, database, reply);
            }
            _ => reply.raw(MALFORMED_REQUEST),
        }
    }

    /// Answers a request of an [`EmptySlotSearch`]. A slot counts as empty only if it allows a
    /// fast-path read, so it has a lease, no lock, and no change that could still be lost.
    fn report_empty_slots(
        &mut self,
        context: &Context,
        access: SweepAccess,
        database: Database,
        reply: &mut Reply<'_>,
    ) {
        let Self { local_slots, partition, feed, unreplicated, .. } = self;
        let led = context.counters.entry_and_byte_totals.led_slots();
        let is_swept = |other| match access {
            SweepAccess::FlushAll => other != Database::SYSTEM,
            SweepAccess::Read | SweepAccess::FlushDatabase => other == database,
        };
        // Even in an empty slot, a flush invalidates clients' caches and can fail with the disk.
        let has_disk_fault = feed.disk.as_ref().is_some_and(|disk| disk.wal.fault().is_some());
        let has_effect = |slot| {
            access != SweepAccess::Read && (has_disk_fault || feed.has_standing_requests_for(slot))
        };
        let mut empty = led.clone();
        empty.retain(|slot| {
            let local_slot = &mut local_slots[partition.slot_index(slot)];
            let is_alone = unreplicated.contains(slot) && local_slot.transition_state.is_none();
            debug_assert!(!is_alone || local_slot.group.as_ref().is_some_and(|it| it.is_alone()));
            !local_slot.table.iter().any(|(other, _)| is_swept(other))
                && (is_alone || local_slot.allows_fast_path(false, context.now, &context.members))
                && feed.allows_fast_path(slot, false)
                && !has_effect(slot)
        });
        EmptySlotSearch::write_answer(led, &empty, reply);
    }

    /// Counts the keys in those slots of the bitmap that this shard leads.
    fn count_keys(&self, context: &Context, bitmap: &[u8], reply: &mut Reply<'_>) {
        let leads = context.counters.entry_and_byte_totals.led_slots();
        let mut counted = SlotSet::from_bitmap(bitmap);
        counted.retain(|slot| leads.contains(slot));
        let (mut all, mut visits) = (KeyCounts::default(), [0; Database::COUNT]);
        let tables =
            counted.iter().flat_map(|slot| self.local_slots[self.slot_index(slot)].table.iter());
        for (database, table) in tables.filter(|(database, _)| *database != Database::SYSTEM) {
            let counts = all.0.entry(database.number().into()).or_default();
            counts.keys += table.len() as u64;
            counts.keys_with_ttl += table.entries_with_ttl() as u64;
            counts.hashes_with_field_ttl += table.hashes_with_field_ttl() as u64;
            let visits = &mut visits[usize::from(database.number())];
            if table.entries_with_ttl() == 0 || *visits >= TTL_SAMPLE_ENTRY_COUNT {
                continue;
            }
            table.walk(&context.hasher, 0, |_, entry| {
                if let Some(at) = entry.expires.filter(|at| *at > context.now.wall) {
                    let millis = at.0 - context.now.wall.0;
                    counts.ttl_samples += 1;
                    counts.sampled_ttl_sum_millis =
                        counts.sampled_ttl_sum_millis.saturating_add(millis);
                }
                *visits += 1;
                *visits < TTL_SAMPLE_ENTRY_COUNT
            });
        }
        all.write_answer(&counted, reply);
    }
}
