//! Measures whether new entries are read more often than older ones.
//!
//! A use count does not tell when the uses were. So a few entries are recorded with their counts,
//! and looked up again later. Reads do no additional work.

use piccolo_schema::ids::Version;

use super::use_count::USES_MAX;
use super::{KeyHasher, Policy, SlotTable};

/// The most sampled entries of each of the two kinds.
const ENTRIES_PER_KIND_MAX: usize = 256;
/// An entry with a longer key is not sampled, which bounds the sample's memory.
const KEY_BYTES_MAX: usize = 4 << 10;

/// How many entries were sampled, and how many of those were then read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCount {
    /// The sampled entries that still existed later.
    pub entries: usize,
    /// Those whose use count had risen.
    pub read: usize,
}

/// The results of samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCounts {
    /// Recently written entries without a use, which only their age keeps from being evicted.
    pub recent: ReadCount,
    /// The entries that were not written recently.
    pub older: ReadCount,
}

/// An entry of a sample.
#[derive(Debug)]
pub struct SampledEntry {
    /// The caller's number for the table that holds the entry.
    pub table_number: usize,
    hash: u64,
    key: Box<[u8]>,
    use_count: u8,
    is_recent: bool,
}

impl SampledEntry {
    /// Adds to `counts` whether the entry was read since it was sampled.
    pub fn count_read(self, table: &mut SlotTable, counts: &mut ReadCounts) {
        let Some(use_count) = table.use_count(self.hash, &self.key) else { return };
        let left_count = self.use_count.min(USES_MAX - 1);
        let count = if self.is_recent { &mut counts.recent } else { &mut counts.older };
        count.entries += 1;
        count.read += usize::from(use_count > left_count);
        if use_count == left_count {
            table.set_use_count(self.hash, &self.key, self.use_count);
        }
    }
}

/// A sample of recent and of older entries, in hash order.
#[derive(Debug, Default)]
pub struct ReadSample {
    entries: Vec<SampledEntry>,
    recent_count: usize,
    /// The key hash at which the scan of the current table resumes; 0 at its start.
    cursor: u64,
    /// A reused buffer for the bucket indices of one step of the scan.
    bucket_scratch: Vec<usize>,
}

impl ReadSample {
    /// Samples evictable entries of a table until `visits_left` is used up. Those with a version
    /// after `recent_after` are recent. Returns whether it has reached the end of the table.
    ///
    /// The highest use count would hide a read, so it is lowered until the entry is counted.
    pub fn advance(
        &mut self,
        (policy, hasher): (Policy, &KeyHasher),
        (table_number, table): (usize, &mut SlotTable),
        recent_after: Version,
        visits_left: &mut usize,
    ) -> bool {
        let Self { entries, recent_count, cursor, bucket_scratch } = self;
        let next = table.scan_mut(*cursor, bucket_scratch, |handle| {
            *visits_left = visits_left.saturating_sub(1);
            let (entry, use_count) = (handle.entry(), handle.use_count());
            let is_recent = entry.version > recent_after;
            let is_wanted = if is_recent {
                use_count == 0 && *recent_count < ENTRIES_PER_KIND_MAX
            } else {
                entries.len() - *recent_count < ENTRIES_PER_KIND_MAX
            };
            let is_evictable = entry.expires.is_some() || !policy.is_volatile();
            if is_wanted && is_evictable && entry.key.len() <= KEY_BYTES_MAX {
                let (hash, key) = (hasher.hash(entry.key), entry.key.into());
                entries.push(SampledEntry { table_number, hash, key, use_count, is_recent });
                *recent_count += usize::from(is_recent);
                handle.set_use_count(use_count.min(USES_MAX - 1));
            }
            *visits_left > 0
        });
        *cursor = next.unwrap_or(0);
        next.is_none()
    }

    /// Removes the sampled entries.
    pub fn drain(&mut self) -> impl Iterator<Item = SampledEntry> {
        self.recent_count = 0;
        self.entries.drain(..)
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;

    use super::*;

    const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));

    #[test]
    fn a_read_is_seen_at_any_use_count_and_no_count_is_lost() {
        let (mut table, mut sample) = (SlotTable::new(), ReadSample::default());
        let keys = || (0..16_u8).map(|number| (number, HASHER.hash(&[number])));
        for (number, hash) in keys() {
            let version = if number < 8 { Version::ZERO } else { Version::ZERO.next() };
            table.put_value(hash, &[number], b"value", None, version);
            table.set_use_count(hash, &[number], number % 4);
        }
        assert!(sample.advance((Policy::AllLru, &HASHER), (0, &mut table), Version::ZERO, &mut 99));
        let is_read = |number| number % 8 < 4;
        for (number, hash) in keys().filter(|(number, _)| is_read(*number)) {
            table.count_use(hash, &[number]);
        }
        let mut counts = ReadCounts::default();
        sample.drain().for_each(|entry| entry.count_read(&mut table, &mut counts));
        assert_eq!(counts.recent, ReadCount { entries: 2, read: 1 });
        assert_eq!(counts.older, ReadCount { entries: 8, read: 4 });
        for (number, hash) in keys() {
            let expected = (number % 4 + u8::from(is_read(number))).min(USES_MAX);
            assert_eq!(table.use_count(hash, &[number]), Some(expected), "{number}");
        }
    }
}
