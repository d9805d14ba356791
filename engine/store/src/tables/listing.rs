//! Listings: the keys in a range of hashes, each with a fingerprint of its entry.
//!
//! A leader learns a follower's listing in one round trip. It divides its own listing into buckets
//! and sends a digest of each. The follower answers with its keys in the buckets that differ.

use std::ops::RangeInclusive;

use piccolo_schema::database::Database;
use smallvec::SmallVec;

use super::Tables;
use super::checksum::entry_fingerprint;
use super::chunks::collection_of;
use crate::KeyHasher;

/// The average size of a bucket. With 1 % of short keys changed, this minimizes the bytes of
/// digests plus answers.
const BUCKET_ENTRIES: usize = 8;

/// What visiting an entry costs beyond its bytes.
pub(super) const ENTRY_COST_BYTES: usize = 64;

/// All keys of a slot in a range of hashes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listing {
    hashes: RangeInclusive<u64>,
    /// Sorted.
    pub(super) entries: Vec<ListedEntry>,
}

/// A key in a listing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ListedEntry {
    pub(super) hash: u64,
    fingerprint: u64,
    pub(super) database: Database,
    pub(super) key: SmallVec<[u8; 32]>,
}

impl Tables {
    /// Lists the keys in `hashes`. The range ends early after about `bytes_target` bytes of
    /// entries. The version and length of a large collection stand for its elements.
    pub fn list(
        &self,
        hasher: &KeyHasher,
        hashes: RangeInclusive<u64>,
        bytes_target: usize,
    ) -> Listing {
        let (first, mut last) = hashes.into_inner();
        let (mut entries, mut scratch) = (Vec::new(), Vec::new());
        let share = bytes_target / self.iter().count().max(1);
        for (database, table) in self.iter() {
            let mut bytes = 0;
            table.walk(hasher, first, |hash, entry| {
                if hash > last {
                    return false;
                }
                let value = match collection_of(table, hasher, entry) {
                    Some(collection) if collection.is_large() => collection.len() as u64,
                    Some(collection) => collection.digest(hasher),
                    None => hasher.hash(entry.value),
                };
                let fingerprint = entry_fingerprint(hasher, database, entry, value, &mut scratch);
                entries.push(ListedEntry { hash, fingerprint, database, key: entry.key.into() });
                bytes += ENTRY_COST_BYTES + entry.key.len() + entry.value.len();
                if bytes >= share {
                    last = hash;
                }
                true
            });
        }
        Listing::new(first..=last, entries)
    }
}

impl Listing {
    fn new(hashes: RangeInclusive<u64>, mut entries: Vec<ListedEntry>) -> Self {
        entries.retain(|entry| hashes.contains(&entry.hash));
        entries.sort();
        Self { hashes, entries }
    }

    /// The hashes that the listing covers.
    pub fn hashes(&self) -> RangeInclusive<u64> {
        self.hashes.clone()
    }

    /// The digest of each bucket.
    pub fn digests(&self) -> Vec<u64> {
        self.digests_of(self.bucket_count())
    }

    /// Encodes the buckets that differ from another listing's `digests`: a bitmap of them, and then
    /// each of their entries as fingerprint (8 bytes), database (1), key length (4) and key. Empty
    /// if no bucket differs.
    pub fn encode_differences(&self, digests: &[u64]) -> Vec<u8> {
        let buckets = digests.len().max(1);
        let own_digests = self.digests_of(buckets);
        if own_digests == digests {
            return Vec::new();
        }
        let differs = |bucket: usize| digests.get(bucket) != Some(&own_digests[bucket]);
        let mut encoded = vec![0; buckets.div_ceil(8)];
        for bucket in (0..buckets).filter(|bucket| differs(*bucket)) {
            encoded[bucket / 8] |= 1 << (bucket % 8);
        }
        for entry in self.entries.iter().filter(|entry| differs(entry.bucket(buckets))) {
            encoded.extend(entry.fingerprint.to_le_bytes());
            encoded.push(entry.database.number());
            encoded.extend((entry.key.len() as u32).to_le_bytes());
            encoded.extend_from_slice(&entry.key);
        }
        encoded
    }

    /// The other replica's listing up to the hash `last`, given its answer to [`Self::digests`].
    /// `None` if the answer is malformed.
    pub fn with_differences(
        mut self,
        hasher: &KeyHasher,
        last: u64,
        differences: &[u8],
    ) -> Option<Self> {
        if !differences.is_empty() {
            let buckets = self.bucket_count();
            let (bitmap, mut rest) = differences.split_at_checked(buckets.div_ceil(8))?;
            let is_equal = |bucket: usize| bitmap[bucket / 8] & 1 << (bucket % 8) == 0;
            self.entries.retain(|entry| is_equal(entry.bucket(buckets)));
            while !rest.is_empty() {
                self.entries.push(ListedEntry::take(hasher, &mut rest)?);
            }
        }
        self.hashes.contains(&last).then(|| Self::new(*self.hashes.start()..=last, self.entries))
    }

    fn bucket_count(&self) -> usize {
        self.entries.len().div_ceil(BUCKET_ENTRIES).max(1)
    }

    fn digests_of(&self, buckets: usize) -> Vec<u64> {
        let mut digests = vec![0; buckets];
        self.entries.iter().for_each(|entry| digests[entry.bucket(buckets)] ^= entry.fingerprint);
        digests
    }
}

impl ListedEntry {
    fn bucket(&self, buckets: usize) -> usize {
        (self.hash % buckets as u64) as usize
    }

    /// Takes the next encoded entry off `bytes`.
    fn take(hasher: &KeyHasher, bytes: &mut &[u8]) -> Option<Self> {
        let fingerprint = u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?);
        let database = Database::of_node(*bytes.split_off_first()?)?;
        let key_bytes = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
        let key = bytes.split_off(..key_bytes as usize)?;
        Some(Self { hash: hasher.hash(key), fingerprint, database, key: key.into() })
    }
}
