//! Selects entries for eviction with the CLOCK algorithm, an approximation of LRU.
//!
//! The clock hand passes over the entries in hash order, table after table. It decrements each
//! non-zero use count, and selects the entries whose count is zero, unless they were just written.
//! So eviction needs no list of entries, and a use costs at most one write.

use std::ops::Range;

use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;

use super::raw::EntryHandle;
use super::use_count::USES_MAX;
use super::{KeyHasher, Policy, SlotTable};

/// `volatile-ttl` samples this many entries with a TTL, and evicts the one that expires first.
const TTL_SAMPLE_SIZE: u32 = 16;

/// The position of the clock hand in a table, and its current `volatile-ttl` sample.
#[derive(Debug, Default)]
pub struct ClockHand {
    /// The key hash at which the scan of the current table resumes; 0 at its start.
    cursor: u64,
    /// The entry of the current sample that expires first.
    earliest_expiring: Option<TtlCandidate>,
    /// The number of entries in the current `volatile-ttl` sample.
    sampled_entries: u32,
    /// A reused buffer for the bucket indices of one step of the scan.
    bucket_scratch: Vec<usize>,
    /// Entries with a later version are *recent*.
    recent_after: Option<Version>,
    /// The evictable entries passed in this round: the recent ones, and the others.
    recent_count: usize,
    older_count: usize,
    /// Whether this round leaves the highest use count as it is, as every second round does.
    /// Sparing recent entries speeds the hand up, so a scan would evict popular entries sooner.
    keeps_highest_count: bool,
}

/// A sampled entry with a TTL, which is evicted unless another of the sample expires sooner.
#[derive(Debug)]
struct TtlCandidate {
    /// The caller's number for the table that holds the entry.
    table_number: usize,
    hash: u64,
    expiry: UnixMillis,
    /// The memory that evicting the entry frees.
    bytes: usize,
    key: Vec<u8>,
}

/// Entries to be evicted.
#[derive(Debug, Default)]
pub struct Victims {
    /// The total size of the entries.
    pub bytes: usize,
    concatenated_keys: Vec<u8>,
    /// For each victim: its table, its hash and the range of its key in `concatenated_keys`.
    table_hash_and_key_ranges: Vec<(usize, u64, Range<usize>)>,
}

impl Victims {
    /// Whether there are no victims.
    pub fn is_empty(&self) -> bool {
        self.table_hash_and_key_ranges.is_empty()
    }

    /// The victims grouped by table: the table's number, and the hash and key of each victim.
    pub fn by_table(&self) -> impl Iterator<Item = (usize, impl Iterator<Item = (u64, &[u8])>)> {
        self.table_hash_and_key_ranges.chunk_by(|one, next| one.0 == next.0).map(|found| {
            let victim_keys =
                found.iter().map(|(_, hash, key)| (*hash, &self.concatenated_keys[key.clone()]));
            (found[0].0, victim_keys)
        })
    }

    /// Empties the list for reuse.
    pub fn clear(&mut self) {
        self.bytes = 0;
        self.concatenated_keys.clear();
        self.table_hash_and_key_ranges.clear();
    }

    fn push(&mut self, table: usize, hash: u64, key: &[u8], bytes: usize) {
        let start = self.concatenated_keys.len();
        self.concatenated_keys.extend_from_slice(key);
        self.table_hash_and_key_ranges.push((table, hash, start..self.concatenated_keys.len()));
        self.bytes += bytes;
    }
}

impl ClockHand {
    /// Advances over the table with this number until `victims` holds `bytes_wanted`, or the budget
    /// of entries to examine, which it decrements, is used up. Returns whether it has reached the
    /// end of the table. Under a volatile policy, skips a table without TTLs, and clears the
    /// table's expiry bound if one call sees all of it and finds no TTL.
    pub fn advance(
        &mut self,
        policy: Policy,
        hasher: &KeyHasher,
        (number, table): (usize, &mut SlotTable),
        (visits_left, bytes_wanted): (&mut usize, usize),
        victims: &mut Victims,
    ) -> bool {
        let only_fields_expire = table.entries_with_ttl() == 0 && table.hashes_with_field_ttl() > 0;
        if policy.is_volatile() && (table.first_expiry().is_none() || only_fields_expire) {
            self.cursor = 0;
            return true;
        }
        let mut bucket_scratch = std::mem::take(&mut self.bucket_scratch);
        // Only a single pass over the whole table can show that no entry has a TTL.
        let mut may_expire = !policy.is_volatile() || self.cursor != 0;
        let next = table.scan_mut(self.cursor, &mut bucket_scratch, |handle| {
            *visits_left = visits_left.saturating_sub(1);
            may_expire = may_expire || handle.entry().expires.is_some();
            self.consider_for_eviction(policy, hasher, number, handle, victims);
            *visits_left > 0 && victims.bytes < bytes_wanted
        });
        self.bucket_scratch = bucket_scratch;
        self.cursor = next.unwrap_or(0);
        if next.is_none() && !may_expire {
            table.clear_first_expiry();
        }
        next.is_none()
    }

    /// Makes LRU and LFU spare the entries that were written after this version of their slot.
    pub fn spare_written_after(&mut self, version: Option<Version>) {
        self.recent_after = version;
    }

    /// Ends a round. Returns whether [`Self::spare_written_after`] covered most evictable entries.
    pub fn finish_round(&mut self) -> bool {
        self.finish_round_with_ratio(1)
    }

    /// Ends a round. Returns whether it passed over `ratio` times as many recent entries as others.
    pub fn finish_round_with_ratio(&mut self, ratio: usize) -> bool {
        self.keeps_highest_count = !self.keeps_highest_count;
        std::mem::take(&mut self.recent_count) > ratio * std::mem::take(&mut self.older_count)
    }

    /// Skips the rest of the current table.
    pub fn skip(&mut self) {
        self.cursor = 0;
    }

    /// Ends the `volatile-ttl` sample, even if it is incomplete, and adds its entry that expires
    /// first, if any, to `victims`.
    pub fn finish_sample(&mut self, victims: &mut Victims) {
        self.sampled_entries = 0;
        if let Some(TtlCandidate { table_number, hash, bytes, key, .. }) =
            self.earliest_expiring.take()
        {
            victims.push(table_number, hash, &key, bytes);
        }
    }

    /// Adds the entry to `victims`, or under `volatile-ttl` to the sample. LRU and LFU instead
    /// decrement a non-zero use count, and spare a recent entry. A volatile policy spares entries
    /// without a TTL.
    fn consider_for_eviction(
        &mut self,
        policy: Policy,
        hasher: &KeyHasher,
        table_number: usize,
        handle: &mut EntryHandle,
        victims: &mut Victims,
    ) {
        if policy.counts_uses() {
            let is_recent = self.recent_after.is_some_and(|it| handle.entry().version > it);
            if handle.has_ttl() || !policy.is_volatile() {
                *if is_recent { &mut self.recent_count } else { &mut self.older_count } += 1;
            }
            if self.keeps_highest_count && handle.use_count() == USES_MAX {
                return;
            }
            if is_recent || handle.use_count() > 0 {
                return handle.set_use_count(handle.use_count().saturating_sub(1));
            }
        }
        let (entry, bytes) = (handle.entry(), handle.bytes_with_out_of_line());
        match entry.expires {
            None if policy.is_volatile() => {}
            Some(expiry) if policy == Policy::VolatileTtl => {
                self.sampled_entries += 1;
                if self
                    .earliest_expiring
                    .as_ref()
                    .is_none_or(|earliest_expiring| expiry < earliest_expiring.expiry)
                {
                    let (hash, key) = (hasher.hash(entry.key), entry.key.to_vec());
                    self.earliest_expiring =
                        Some(TtlCandidate { table_number, hash, expiry, bytes, key });
                }
                if self.sampled_entries == TTL_SAMPLE_SIZE {
                    self.finish_sample(victims);
                }
            }
            _ => victims.push(table_number, hasher.hash(entry.key), entry.key, bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;

    use super::*;
    use crate::Entry;

    const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));

    /// Four tables with `keys` keys in total, whose expiry times the closure gives.
    fn tables(keys: u32, expiry: impl Fn(u32) -> Option<u64>) -> [SlotTable; 4] {
        let mut tables = [(); 4].map(|()| SlotTable::new());
        for number in 0..keys {
            let (key, expires) = (number.to_be_bytes(), expiry(number).map(UnixMillis));
            let version = Version::ZERO;
            let entry = Entry {
                key: &key,
                value: b"value",
                is_collection: false,
                meta: b"",
                expires,
                version,
            };
            tables[number as usize % 4].put(HASHER.hash(&key), &entry);
        }
        tables
    }

    fn touch(tables: &mut [SlotTable; 4], number: u32) {
        let key = number.to_be_bytes();
        tables[number as usize % 4].count_use(HASHER.hash(&key), &key);
    }

    /// Makes one round over all tables and returns the numbers of the victims.
    fn round(policy: Policy, clock_hand: &mut ClockHand, tables: &mut [SlotTable; 4]) -> Vec<u32> {
        let mut victims = Victims::default();
        for (number, table) in tables.iter_mut().enumerate() {
            let all = (&mut usize::MAX.clone(), usize::MAX);
            assert!(clock_hand.advance(policy, &HASHER, (number, table), all, &mut victims));
        }
        victim_keys(tables, &victims)
    }

    /// Deletes the victims and returns their numbers.
    fn victim_keys(tables: &mut [SlotTable; 4], victims: &Victims) -> Vec<u32> {
        let mut numbers = Vec::new();
        for (table, found) in victims.by_table() {
            for (hash, key) in found {
                assert!(tables[table].remove(hash, key), "named twice, or of another table");
                numbers.push(u32::from_be_bytes(key.try_into().unwrap()));
            }
        }
        numbers.sort_unstable();
        numbers
    }

    #[test]
    fn an_entry_survives_one_round_per_counted_use() {
        let (mut tables, mut clock_hand) = (tables(20_000, |_| None), ClockHand::default());
        for number in 0..5 {
            (0..number).for_each(|_| touch(&mut tables, number));
        }
        let mut round = || round(Policy::AllLru, &mut clock_hand, &mut tables);
        assert_eq!(round(), [&[0][..], &(5..20_000).collect::<Vec<_>>()].concat());
        assert_eq!([round(), round(), round(), round()], [vec![1], vec![2], vec![3, 4], vec![]]);
    }

    #[test]
    fn every_second_round_keeps_the_highest_use_count() {
        let (mut tables, mut clock_hand) = (tables(4, |_| None), ClockHand::default());
        for number in 0..4 {
            (0..number).for_each(|_| touch(&mut tables, number));
        }
        let victims = [(); 5].map(|()| {
            clock_hand.finish_round();
            round(Policy::AllLru, &mut clock_hand, &mut tables)
        });
        assert_eq!(victims, [vec![0], vec![1], vec![2], vec![], vec![3]]);
    }

    #[test]
    fn a_longer_value_keeps_the_uses_of_its_entry() {
        let (mut tables, mut clock_hand) = (tables(8, |_| None), ClockHand::default());
        let (key, version) = (3_u32.to_be_bytes(), Version::ZERO);
        touch(&mut tables, 3);
        tables[3].put_value(HASHER.hash(&key), &key, b"another length", None, version);
        assert_eq!(round(Policy::AllLfu, &mut clock_hand, &mut tables), [0, 1, 2, 4, 5, 6, 7]);
    }

    #[test]
    fn volatile_policies_spare_entries_without_a_ttl() {
        let expiry = |number: u32| number.is_multiple_of(5).then_some(9);
        for policy in [Policy::VolatileLru, Policy::VolatileLfu, Policy::VolatileRandom] {
            let mut tables = tables(1000, expiry);
            let found = round(policy, &mut ClockHand::default(), &mut tables);
            assert_eq!(found, (0..200).map(|number| number * 5).collect::<Vec<_>>());
        }
    }

    /// Otherwise every round would examine all its entries again.
    #[test]
    fn a_table_is_skipped_once_its_last_entry_with_a_ttl_is_gone() {
        for keys in [400, 40_000] {
            let mut tables = tables(keys, |number| (number < 8).then_some(9));
            let mut clock_hand = ClockHand::default();
            assert_eq!(round(Policy::VolatileLru, &mut clock_hand, &mut tables).len(), 8);
            assert!(tables.iter().all(|table| table.first_expiry().is_some()));
            assert!(round(Policy::VolatileLru, &mut clock_hand, &mut tables).is_empty());
            assert!(tables.iter().all(|table| table.first_expiry().is_none()));
        }
    }

    #[test]
    fn uses_do_not_count_where_the_policy_is_random() {
        let mut tables = tables(100, |_| None);
        touch(&mut tables, 7);
        let found = round(Policy::AllRandom, &mut ClockHand::default(), &mut tables);
        assert_eq!(found.len(), 100);
    }

    #[test]
    fn volatile_ttl_evicts_the_earliest_expiry_of_each_sample() {
        let (mut tables, mut clock_hand) =
            (tables(64, |number| Some(u64::from(number))), ClockHand::default());
        let found = round(Policy::VolatileTtl, &mut clock_hand, &mut tables);
        assert_eq!((found.len(), found[0]), (4, 0));
        assert!(found.iter().all(|number| *number < 40), "{found:?}");
        let mut tables = self::tables(3, |number| Some(u64::from(number)));
        assert!(round(Policy::VolatileTtl, &mut clock_hand, &mut tables).is_empty());
        let mut victims = Victims::default();
        clock_hand.finish_sample(&mut victims);
        assert_eq!(victim_keys(&mut tables, &victims), [0]);
    }

    /// A large table is covered in steps, and no entry is visited twice in one round.
    #[test]
    fn the_hand_stops_at_its_byte_target_or_visit_budget() {
        let (mut tables, mut clock_hand) = (tables(40_000, |_| None), ClockHand::default());
        let (mut victims, mut steps, table) = (Victims::default(), 0, &mut tables[0]);
        loop {
            let (mut visits_left, before) = (100, victims.bytes);
            let wanted = before + 500;
            let passed = clock_hand.advance(
                Policy::AllLru,
                &HASHER,
                (0, table),
                (&mut visits_left, wanted),
                &mut victims,
            );
            assert!(passed || victims.bytes >= wanted, "there is more");
            assert!(victims.bytes < wanted + 2000, "{} bytes", victims.bytes - before);
            steps += 1;
            if passed {
                break;
            }
        }
        assert!(steps > 100 && victim_keys(&mut tables, &victims).len() == 10_000);
    }
}
