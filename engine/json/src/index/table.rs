//! A multimap from the hashes of names to the ids of pieces, in about five bytes for each entry.
//!
//! Nothing is ever removed, so a lookup returns a superset, and several versions of a document can
//! share one table. It is chained, because many objects of a document may have the same names.

use super::charge::Charge;

/// An entry has the id in these low bits, and a fingerprint of the hash in the others.
const ID_BITS: u32 = 20;
pub(super) const ID_COUNT: usize = 1 << ID_BITS;
/// With fingerprints of 12 bits, a bucket of this length has a false match in 2 % of lookups.
const NEW_BUCKET_ENTRIES: usize = 64;
const MEAN_BUCKET_ENTRIES_MAX: usize = 3 * NEW_BUCKET_ENTRIES;
/// Only equal names make a bucket longer.
const SEARCHED_ENTRIES_MAX: usize = 2 * MEAN_BUCKET_ENTRIES_MAX;

#[derive(Debug)]
pub(super) struct Table {
    buckets: Vec<Vec<u32>>,
    len: usize,
    charge: Charge,
}

/// A name in a piece.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) hash: u32,
    pub(super) id: u32,
}

impl Table {
    /// It is full at about three times `capacity`.
    pub(super) fn new(entries: &[Entry], capacity: usize, mut charge: Charge) -> Self {
        let mut lengths = vec![0; 1 + capacity / NEW_BUCKET_ENTRIES];
        let count = lengths.len();
        for entry in entries {
            lengths[bucket_of(entry.hash, count)] += 1;
        }
        let mut buckets: Vec<Vec<u32>> = lengths.iter().copied().map(Vec::with_capacity).collect();
        for entry in entries {
            buckets[bucket_of(entry.hash, count)].push(entry.pack());
        }
        charge.set(size_of_val(&buckets[..]) + entries.len() * size_of::<u32>());
        Self { buckets, len: entries.len(), charge }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_full(&self) -> bool {
        self.len > self.buckets.len() * MEAN_BUCKET_ENTRIES_MAX
    }

    /// Does nothing if the entry is among the latest of its bucket.
    pub(super) fn insert(&mut self, entry: Entry) {
        let index = bucket_of(entry.hash, self.buckets.len());
        let bucket = &mut self.buckets[index];
        if bucket[bucket.len().saturating_sub(SEARCHED_ENTRIES_MAX)..].contains(&entry.pack()) {
            return;
        }
        if bucket.len() == bucket.capacity() {
            bucket.reserve_exact(4 + bucket.len() / 8);
            self.charge.add((bucket.capacity() - bucket.len()) * size_of::<u32>());
        }
        bucket.push(entry.pack());
        self.len += 1;
    }

    pub(super) fn bucket_len(&self, hash: u32) -> usize {
        self.buckets[bucket_of(hash, self.buckets.len())].len()
    }

    /// The ids that may have this hash.
    pub(super) fn find(&self, hash: u32) -> impl Iterator<Item = usize> {
        let (bucket, wanted) = (&self.buckets[bucket_of(hash, self.buckets.len())], tag(hash));
        bucket.iter().map(move |packed| (packed ^ wanted) as usize).filter(|id| *id < ID_COUNT)
    }
}

impl Entry {
    fn pack(self) -> u32 {
        tag(self.hash) | self.id
    }
}

fn bucket_of(hash: u32, count: usize) -> usize {
    ((u64::from(hash) * count as u64) >> u32::BITS) as usize
}

/// The fingerprint, in its position. It comes from the low bits, since the high ones select the
/// bucket.
fn tag(hash: u32) -> u32 {
    hash << ID_BITS
}
