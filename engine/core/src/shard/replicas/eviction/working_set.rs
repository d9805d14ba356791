//! Detects a new working set: new entries are read more often than the older ones.
//!
//! Use counts alone would keep the former working set, and evict the new one before its first
//! reads. A scan is no new working set, since its entries are not read again.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_store::read_sample::{ReadCounts, ReadSample};

use super::clock::decode_slot_index_and_database;
use crate::shard::context::Context;
use crate::shard::replicas::local_slot::LocalSlot;

/// The entries that one sample visits. About a tenth of them are recent.
const SAMPLE_VISITS_MAX: usize = 2048;

/// Samples add up until they have this many reads.
const DECISION_READS_MIN: usize = 4;

/// How often recent entries are read, in percent of older ones, when a change starts and ends. The
/// gap keeps a chance result from ending a change.
const CHANGE_STARTS_ABOVE_PERCENT: usize = 150;
const CHANGE_ENDS_AT_PERCENT: usize = 70;

/// Compares the reads of a shard's recent and older entries.
#[derive(Debug, Default)]
pub(super) struct WorkingSet {
    sample: ReadSample,
    /// The results since the last decision.
    counts: ReadCounts,
    /// The slot, and the lowest database in it, at which the next sample starts.
    slot_index: usize,
    database: u8,
}

impl WorkingSet {
    /// Counts the reads since the last [`Self::take_sample`], and returns whether the working set
    /// is changing. With too few reads, the answer is `was_changing`.
    pub(super) fn is_changing(
        &mut self,
        local_slots: &mut [LocalSlot],
        was_changing: bool,
    ) -> bool {
        for entry in self.sample.drain() {
            let (slot_index, database) = decode_slot_index_and_database(entry.table_number);
            let tables = &mut local_slots[slot_index].table;
            tables.modify_without_totals(database, |it| entry.count_read(it, &mut self.counts));
        }
        let ReadCounts { recent, older } = self.counts;
        if recent.read + older.read < DECISION_READS_MIN {
            return was_changing;
        }
        self.counts = ReadCounts::default();
        let percent =
            if was_changing { CHANGE_ENDS_AT_PERCENT } else { CHANGE_STARTS_ABOVE_PERCENT };
        100 * recent.read * older.entries > percent * older.read * recent.entries
    }

    /// Samples the next led entries. `recent_after` has a packed version for each slot.
    pub(super) fn take_sample(
        &mut self,
        context: &Context,
        local_slots: &mut [LocalSlot],
        recent_after: &[u64],
    ) {
        let led_count = context.counters.entry_and_byte_totals.led();
        let (mut visits, mut slots_left) = (SAMPLE_VISITS_MAX.min(led_count), local_slots.len());
        while visits > 0 && slots_left > 0 {
            let LocalSlot { table, group, .. } = &mut local_slots[self.slot_index];
            let is_led = |_: &Database| group.as_ref().is_some_and(|it| it.serves());
            let next = table.first_database_from(self.database).filter(|it| it.is_cache());
            if let Some(database) = next.filter(is_led) {
                let number = self.slot_index * Database::COUNT + usize::from(database.number());
                let version = Version::unpacked(recent_after[self.slot_index]);
                let passed = table.modify_without_totals(database, |table| {
                    let choice = (context.memory.policy, &context.hasher);
                    self.sample.advance(choice, (number, table), version, &mut visits)
                });
                self.database = database.number() + u8::from(passed);
            } else {
                (self.slot_index, self.database) = ((self.slot_index + 1) % local_slots.len(), 0);
                slots_left -= 1;
            }
        }
    }
}
