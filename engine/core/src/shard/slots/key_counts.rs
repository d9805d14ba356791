//! Counts a shard's keys for INFO.

use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_store::slot_set::SlotSet;

use super::Slots;
use crate::shard::context::Context;
use crate::shard::task::KeyCounts;

/// Entries of each database that a shard samples to estimate the average TTL.
const TTL_SAMPLE_ENTRY_COUNT: usize = 256;

impl Slots {
    /// Answers a [request](KeyCounts::is_request) for the slots in it that this shard leads.
    #[cold]
    pub(super) fn count_keys(&self, context: &Context, request: &[u8], reply: &mut Reply<'_>) {
        let leads = context.counters.entry_and_byte_totals.led_slots();
        let counted: SlotSet =
            KeyCounts::requested_slots(request).filter(|slot| leads.contains(*slot)).collect();
        let (mut all, mut visits) = (KeyCounts::default(), [0; Database::COUNT]);
        let tables =
            counted.iter().flat_map(|slot| self.local_slots[self.slot_index(slot)].table.iter());
        for (database, table) in tables.filter(|(database, _)| *database != Database::SYSTEM) {
            let counts = all.0.entry(database.number().into()).or_default();
            counts.keys += table.len() as u64;
            counts.keys_with_ttl += table.entries_with_ttl() as u64;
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
