//! The writes of one attempt in one slot. The slot's tables never hold them before the commit.
//!
//! A command has to see the attempt's earlier writes to its keys, so their records are applied
//! again for it. That costs quadratic time if a script writes one key many times. So once it has
//! cost more than copying the key would, the attempt works on a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use piccolo_command::footprint::Footprint;
use piccolo_schema::database::Database;
use piccolo_store::record::Record;
use piccolo_store::{Tables, record};

/// No key is copied before this many bytes of records were applied again.
const REAPPLIED_BYTES_MIN: usize = 4 << 10;

/// The records of a deleted key are dropped if they have this size, and this share of all records,
/// which have to be indexed again.
const SUPERSEDED_BYTES_MIN: usize = 64 << 10;
const SUPERSEDED_SHARE_DIVISOR: usize = 16;

/// The uncommitted writes of one attempt of a transaction in one slot.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites {
    /// The writes, encoded as the records of a change.
    pub(crate) records: Vec<u8>,
    /// Where the records of each key are, among the first `indexed_bytes`.
    ranges_by_key: BTreeMap<Vec<u8>, Vec<Range<usize>>>,
    /// The length of the part of `records` that `ranges_by_key` covers.
    indexed_bytes: usize,
    /// A record renames or clears, and so concerns more than one key.
    has_record_of_several_keys: bool,
    /// The current values of `copied_keys`.
    pub(crate) copies: Tables,
    /// The keys that are written so often that commands run on a copy, each with its database.
    copied_keys: BTreeMap<Vec<u8>, Database>,
    /// Bytes of records that were applied again so that later commands see them.
    reapplied_bytes: usize,
}

impl PendingWrites {
    /// Adds the records of a step.
    pub(crate) fn append(&mut self, records: Vec<u8>) {
        if let Ok(Some((database, Record::Delete(key)))) = record::take_next(&mut &records[..]) {
            self.drop_superseded(database, key);
        }
        if self.records.is_empty() {
            self.records = records;
        } else {
            self.records.extend(records);
        }
    }

    /// Drops the records of a key that is deleted next, so that the commit does not build a large
    /// value once for each time that it was replaced.
    fn drop_superseded(&mut self, database: Database, key: &[u8]) {
        self.index_new_records();
        let bytes_min = SUPERSEDED_BYTES_MIN.max(self.records.len() / SUPERSEDED_SHARE_DIVISOR);
        let Some(ranges) = self.ranges_by_key.get(key) else { return };
        // Only those since the last deletion, or a key that is often deleted costs quadratic time.
        let is_superseded = |range: &&Range<usize>| {
            matches!(record::take_next(&mut &self.records[range.start..]),
                Ok(Some((of, record))) if of == database && !matches!(record, Record::Delete(_)))
        };
        let ranges =
            &ranges[ranges.len() - ranges.iter().rev().take_while(is_superseded).count()..];
        if self.has_record_of_several_keys
            || ranges.iter().map(Range::len).sum::<usize>() < bytes_min
        {
            return;
        }
        let (mut kept, mut start) = (Vec::new(), 0);
        for range in ranges {
            kept.extend_from_slice(&self.records[start..range.start]);
            start = range.end;
        }
        kept.extend_from_slice(&self.records[start..]);
        (self.records, self.ranges_by_key, self.indexed_bytes) = (kept, BTreeMap::new(), 0);
    }

    /// The records that commands with this footprint have to see.
    pub(crate) fn records_for(&mut self, footprint: &Footprint<'_>) -> Vec<u8> {
        self.index_new_records();
        let (Footprint::Keys(keys), false) = (footprint, self.has_record_of_several_keys) else {
            return self.records.clone();
        };
        let keys: BTreeSet<&[u8]> = keys.iter().copied().collect();
        let ranges = keys.into_iter().filter_map(|key| self.ranges_by_key.get(key)).flatten();
        ranges.flat_map(|range| &self.records[range.clone()]).copied().collect()
    }

    fn index_new_records(&mut self) {
        let mut rest = &self.records[self.indexed_bytes..];
        while let Ok(Some((_, record))) = record::take_next(&mut rest) {
            let range = self.indexed_bytes..self.records.len() - rest.len();
            self.indexed_bytes = range.end;
            match record.key().filter(|_| !matches!(record, Record::Rename(_))) {
                Some(key) => self.ranges_by_key.entry(key.to_vec()).or_default().push(range),
                None => self.has_record_of_several_keys = true,
            }
        }
    }

    /// Counts records that are applied again. Each time their total doubles, returns that total:
    /// the size up to which a key is worth copying now.
    pub(crate) fn count_reapplied(&mut self, bytes: usize) -> Option<usize> {
        let before = self.reapplied_bytes.max(REAPPLIED_BYTES_MIN);
        self.reapplied_bytes += bytes;
        (self.reapplied_bytes.checked_ilog2() > before.checked_ilog2())
            .then_some(self.reapplied_bytes)
    }

    /// Whether `copies` has the current value of every one of these keys.
    pub(crate) fn has_copies_of(&self, database: Database, keys: &[&[u8]]) -> bool {
        keys.iter().all(|key| self.copied_keys.get(*key) == Some(&database))
    }

    /// Records that `copies` has the current value of a key.
    pub(crate) fn on_copied(&mut self, database: Database, key: &[u8]) {
        self.copied_keys.insert(key.to_vec(), database);
    }

    /// Drops the copies that commands with this footprint may make stale.
    pub(crate) fn drop_copies_in(&mut self, footprint: &Footprint<'_>) {
        match footprint {
            Footprint::Keys(keys) => keys.iter().for_each(|key| _ = self.copied_keys.remove(*key)),
            Footprint::WholeSlot => self.copied_keys.clear(),
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::Version;
    use piccolo_store::record::Patch;

    use super::*;

    #[test]
    fn a_deletion_drops_the_large_writes_of_its_key_and_database() {
        let (bytes, version) = (&vec![0; SUPERSEDED_BYTES_MIN], Version::ZERO);
        let write = |key| Record::Patch(Patch { key, offset: 0, bytes, expires: None, version });
        let (mut writes, mut expected) = (PendingWrites::default(), Vec::<u8>::new());
        for (database, record, stays) in [
            (1, write(b"k"), true),
            (0, write(b"k"), false),
            (0, write(b"other"), true),
            (0, write(b"k"), false),
            (0, Record::Delete(b"k"), true),
            (0, write(b"k"), false),
            (0, Record::Delete(b"k"), true),
        ] {
            let mut encoded = Vec::new();
            record.write_in(Database::of_node(database).unwrap(), &mut encoded);
            expected.extend(encoded.iter().filter(|_| stays));
            writes.append(encoded);
        }
        assert!(writes.records == expected);
    }
}
