//! An attempt's writes to parts of one long string. A copy of a string cannot share the unchanged
//! parts, so a command gets the patches that overlap what it reads.

use std::collections::BTreeMap;
use std::ops::Range;

use piccolo_schema::database::Database;
use piccolo_store::records::{self, Patch, Record};

/// Applying and undoing a record costs about as much as copying this many bytes, besides its own.
const RECORD_COST_BYTES: usize = 256;

/// The places of one key's records, as long as all are patches in one database.
#[derive(Debug, Default)]
pub(super) struct Patches {
    /// How many of the key's records are indexed.
    record_count: usize,
    database: Option<Database>,
    /// The latest record for each offset and length.
    by_offset: BTreeMap<(usize, usize), Range<usize>>,
    patch_bytes_max: usize,
    /// The highest end of a patch, and its record, which gives the string its length.
    furthest: (usize, Range<usize>),
    /// The record that gives the string its expiry.
    latest: Range<usize>,
    /// The cost of all selected records so far.
    spent_bytes: usize,
}

impl Patches {
    /// Indexes the key's new records. Returns whether all are patches in `database`.
    pub(super) fn update(
        &mut self,
        records: &[u8],
        of_key: &[Range<usize>],
        database: Database,
    ) -> bool {
        for range in &of_key[self.record_count..] {
            let record = records::take_next(&mut &records[range.clone()]);
            let Ok(Some((of, Record::Patch(Patch { offset, bytes, .. })))) = record else {
                return false;
            };
            if *self.database.get_or_insert(of) != of {
                return false;
            }
            self.by_offset.insert((offset, bytes.len()), range.clone());
            self.patch_bytes_max = self.patch_bytes_max.max(bytes.len());
            if offset + bytes.len() >= self.furthest.0 {
                self.furthest = (offset + bytes.len(), range.clone());
            }
            (self.latest, self.record_count) = (range.clone(), self.record_count + 1);
        }
        self.database == Some(database)
    }

    /// The records after which the string has its current length, expiry and bytes in `read`.
    /// `None` once such records have cost more than a copy of the `stored_bytes`.
    pub(super) fn select(
        &mut self,
        read: Range<usize>,
        stored_bytes: usize,
    ) -> Option<Vec<Range<usize>>> {
        let near = self.by_offset.range((read.start.saturating_sub(self.patch_bytes_max), 0)..);
        let near = near.take_while(|((offset, _), _)| *offset < read.end).map(|(_, range)| range);
        let mut ranges: Vec<_> = near.chain([&self.furthest.1, &self.latest]).cloned().collect();
        ranges.sort_unstable_by_key(|range| range.start);
        ranges.dedup();
        self.spent_bytes +=
            ranges.iter().map(|range| range.len() + RECORD_COST_BYTES).sum::<usize>()
                + self.furthest.0.saturating_sub(stored_bytes);
        (self.spent_bytes < stored_bytes).then_some(ranges)
    }
}
