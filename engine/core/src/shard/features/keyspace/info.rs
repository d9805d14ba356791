//! The reply to INFO with its keyspace section, which adds up the key counts of many shards.
//!
//! Many clients send INFO on each connect, so this queries each shard once, and waits for no
//! locked slot. A request goes to the leader of one uncounted slot, and that shard counts all
//! requested slots that it leads. No slot is counted twice, even while leaders change.

use piccolo_schema::database::Database;
use piccolo_store::slot_set::SlotSet;

use super::leader::{DatabaseCounts, KeyCounts};
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::internal::Internal;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::{call, task};

/// INFO, waiting for its last section.
#[derive(Debug)]
pub(crate) struct KeyspaceInfo {
    /// The text that precedes the lines of the databases.
    pub(crate) preceding_text: String,
    /// The slots of each leader that are yet to be counted. Each set has one request in flight.
    pub(crate) uncounted_slot_sets: Vec<SlotSet>,
    /// The number of slots that were given up on, because no leader answered for them.
    pub(crate) uncounted_slot_count: usize,
    /// Whether clients of this node use the expiry of hash fields.
    pub(crate) is_field_expiry_in_use: bool,
}

impl KeyspaceInfo {
    pub(crate) fn into_task(mut self) -> Task {
        Task::new(OnDisconnect::Cancel, async move {
            let counts = self.count_keys().await;
            let lines: String =
                counts.0.iter().map(|(number, it)| self.line(*number, it)).collect();
            let text = self.preceding_text + &lines;
            let text = match self.uncounted_slot_count {
                0 => text,
                slots => format!("{text}piccolo_uncounted_slots:{slots}\r\n"),
            };
            Ok(task::reply(|reply| reply.verbatim(*b"txt", &text)))
        })
    }

    /// Asks one shard after another for each set of slots, and adds up their counts.
    async fn count_keys(&mut self) -> KeyCounts {
        let request = |task_part_id, slots: &SlotSet| {
            let request = Internal::CountKeys { slots: &slots.to_bitmap() }
                .to(slots.first_from(0)?, Database::FIRST);
            Some(SlotRequest { task_part_id, ..request })
        };
        let sets = &mut self.uncounted_slot_sets;
        call::send((0..).zip(&*sets).filter_map(|(part, slots)| request(part, slots)));
        let mut counts = KeyCounts::default();
        while let Some((part, answer)) = call::next_answer().await {
            let slots = &mut sets[part as usize];
            let before = slots.len();
            slots.remove_all(&counts.add_answer(&answer.unwrap_or_default()));
            if slots.len() < before {
                call::send(request(part, slots));
            } else {
                // The leader failed. Trying its other slots would add a timeout for each.
                self.uncounted_slot_count += before;
            }
        }
        counts
    }

    fn line(&self, database: u64, counts: &DatabaseCounts) -> String {
        let DatabaseCounts { keys, keys_with_ttl, hashes_with_field_ttl, .. } = *counts;
        let average = counts.sampled_ttl_sum_millis / counts.ttl_samples.max(1);
        let line = format!("db{database}:keys={keys},expires={keys_with_ttl},avg_ttl={average}");
        // Some monitoring tools reject a fourth count, so it appears only when it is needed.
        if self.is_field_expiry_in_use || hashes_with_field_ttl > 0 {
            format!("{line},keys_with_volatile_items={hashes_with_field_ttl}\r\n")
        } else {
            line + "\r\n"
        }
    }
}
