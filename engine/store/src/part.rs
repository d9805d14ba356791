//! A part of a slot's table: an open-addressing hash table with linear probing, in hash order.
//!
//! A part of depth `d` holds the hashes that share their top `d` bits. A bucket's tag is the next
//! 16 bits, and its *home*, where probing starts, depends on the tag alone: `tag * buckets / 2^16`.
//! So growing, shrinking and backward-shift deletion (there are no tombstones) read only buckets,
//! never entries, and the bucket count need not be a power of two. Only a split reads entries, for
//! one more hash bit of each.

use super::Entry;
use super::buckets::Buckets;
use super::content::Content;
use super::raw::EntryHandle;
use super::use_count::USES_MAX;

/// Bits of a tag: the piece of a key's hash that its bucket stores beside the pointer.
const TAG_BITS: u32 = 16;
/// The bucket count of the smallest non-empty part: 32 bytes.
const BUCKETS_MIN: u32 = 4;
/// The maximum bucket count: one per tag.
const BUCKETS_MAX: u32 = 1 << TAG_BITS;
/// Entries above which a part is split, if it can be: 3/4 of 4096 buckets.
pub(super) const ENTRIES_MAX: u16 = 3072;
/// The maximum depth: 16384 parts, for 25 million or more entries in one slot. Only at this depth
/// do parts grow beyond [`ENTRIES_MAX`]. An entry stores the 14 hash bits after its first tag, so
/// the depth cannot exceed 14.
pub(super) const DEPTH_MAX: u8 = 14;
/// The entries from which a part that is filled in hash order estimates its final size, to about
/// a tenth. They fill 128 buckets.
const SAMPLE_ENTRIES: u16 = 96;
/// A step of lazy freeing stops after this many bytes, even with few entries: a collection consists
/// of many allocations.
pub(super) const LAZY_FREE_STEP_BYTES_TARGET: usize = 8 << 20;

/// One piece of a slot's hash table: the buckets of the entries whose hashes share their top bits.
pub(super) struct Part {
    buckets: Buckets,
    entry_count: u16,
    /// The number of top hash bits that all its entries share.
    local_depth: u8,
    /// A lower bound on the earliest expiry; `u64::MAX` if no entry expires.
    first_expiry: u64,
}

/// The empty bucket into which an absent key can be inserted.
#[derive(Clone, Copy)]
pub(super) struct VacantBucket(usize);

impl Part {
    /// No entries; allocates nothing.
    pub(super) const fn new(local_depth: u8) -> Self {
        Self { buckets: Buckets::EMPTY, entry_count: 0, local_depth, first_expiry: u64::MAX }
    }

    /// Number of entries.
    pub(super) fn len(&self) -> usize {
        usize::from(self.entry_count)
    }

    /// Number of top bits of the hash that its entries share.
    pub(super) fn local_depth(&self) -> u8 {
        self.local_depth
    }

    /// Sets the depth of an empty part.
    pub(super) fn set_local_depth(&mut self, depth: u8) {
        assert!(self.entry_count == 0, "the tags of entries depend on the depth");
        self.local_depth = depth;
    }

    /// Bytes of its buckets.
    pub(super) fn bucket_bytes(&self) -> usize {
        Buckets::allocation_bytes(self.buckets.len())
    }

    /// A lower bound on the earliest expiry; `u64::MAX` if no entry expires.
    pub(super) fn first_expiry(&self) -> u64 {
        self.first_expiry
    }

    /// Sets the bound that [`Self::first_expiry`] returns.
    pub(super) fn set_first_expiry(&mut self, at: u64) {
        self.first_expiry = at;
    }

    /// The entry in a bucket that [`Self::collect_next_bucket_run`] found.
    #[inline]
    pub(super) fn entry(&self, index: usize) -> Option<Entry<'_>> {
        self.buckets[index].as_ref().map(EntryHandle::entry)
    }

    /// Prefetches the bucket where probing starts.
    #[inline]
    pub(super) fn prefetch_bucket(&self, hash: u64) {
        self.buckets.prefetch(self.home_bucket_of_tag(self.tag_of_hash(hash)));
    }

    /// The address of the bucket where probing starts, only for prefetching.
    #[inline]
    pub(super) fn bucket_address(&self, hash: u64) -> *const u8 {
        self.buckets.as_ptr().wrapping_add(self.home_bucket_of_tag(self.tag_of_hash(hash))).cast()
    }

    /// Prefetches the first entry that a probe will compare, with a typical value.
    #[inline]
    pub(super) fn prefetch_entry(&self, hash: u64) {
        if let Ok(at) = self.probe(self.tag_of_hash(hash), |_| true)
            && let Some(handle) = &self.buckets[at]
        {
            handle.prefetch_for_copy();
        }
    }

    /// The first entry that a probe will compare.
    #[inline]
    pub(super) fn likely_handle(&self, hash: u64) -> Option<&EntryHandle> {
        self.buckets[self.probe(self.tag_of_hash(hash), |_| true).ok()?].as_ref()
    }

    /// Prefetches the entries in this range of buckets, clamped to the part.
    pub(super) fn prefetch_entries(&self, buckets: std::ops::Range<usize>) {
        self.buckets
            .iter()
            .take(buckets.end)
            .skip(buckets.start)
            .flatten()
            .for_each(EntryHandle::prefetch);
    }

    /// The entry under `key`.
    #[inline]
    pub(super) fn get(&self, hash: u64, key: &[u8]) -> Option<Entry<'_>> {
        let at = self.probe_key(hash, key).ok()?;
        self.entry(at)
    }

    /// The recent use count of the entry under `key`.
    pub(super) fn use_count(&self, hash: u64, key: &[u8]) -> Option<u8> {
        self.handle(hash, key).map(EntryHandle::use_count)
    }

    /// The handle in a bucket that [`Self::collect_next_bucket_run`] found.
    pub(super) fn handle_mut(&mut self, index: usize) -> Option<&mut EntryHandle> {
        self.buckets[index].as_mut()
    }

    /// The handle of the entry under `key`.
    #[inline]
    pub(super) fn handle(&self, hash: u64, key: &[u8]) -> Option<&EntryHandle> {
        self.buckets[self.probe_key(hash, key).ok()?].as_ref()
    }

    /// Bytes of the entry under `key`.
    pub(super) fn entry_bytes_of(&self, hash: u64, key: &[u8]) -> Option<usize> {
        self.handle(hash, key).map(EntryHandle::bytes_with_out_of_line)
    }

    /// The handle of the entry under `key`, or else the bucket for it, which is valid until the
    /// part changes. There is no bucket if [`Self::is_full`].
    #[expect(
        clippy::inline_always,
        reason = "a call would add a tenth to this step of every write"
    )]
    #[inline(always)]
    pub(super) fn find(
        &mut self,
        hash: u64,
        key: &[u8],
    ) -> Result<&mut EntryHandle, Option<VacantBucket>> {
        match self.probe_key(hash, key) {
            Ok(at) => self.buckets[at].as_mut().ok_or(None),
            Err(vacant) => Err((!self.is_full()).then_some(vacant)),
        }
    }

    /// The bucket for an absent key, valid until the part changes.
    pub(super) fn find_vacant_bucket(&self, hash: u64) -> VacantBucket {
        VacantBucket(self.first_empty_bucket(self.tag_of_hash(hash)))
    }

    /// Whether one more entry needs [`Self::grow`] or [`Self::split`] first.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        (usize::from(self.entry_count) + 1) * 4 > self.buckets.len() * 3
    }

    /// Puts a new entry into the bucket found for it, and returns the entry's size in bytes. The
    /// caller updates `first_expiry`.
    #[inline]
    pub(super) fn put(
        &mut self,
        vacant: VacantBucket,
        hash: u64,
        key: &[u8],
        content: Content<'_>,
    ) -> usize {
        // A new entry has no uses yet.
        let hash_bits = (hash >> 32) as u16 & !u16::from(USES_MAX);
        let handle = EntryHandle::new(self.tag_of_hash(hash), hash_bits, key, content);
        let bytes = handle.bytes_with_out_of_line();
        self.buckets[vacant.0] = Some(handle);
        self.entry_count += 1;
        bytes
    }

    /// Removes an entry and returns it for the caller to drop. Shrinks the part if it is sparse.
    pub(super) fn remove(&mut self, hash: u64, key: &[u8]) -> Option<EntryHandle> {
        let at = self.probe_key(hash, key).ok()?;
        let handle = self.buckets[at].take()?;
        self.backward_shift_into_gap(at);
        self.entry_count -= 1;
        let count = self.buckets.len() as u32;
        if self.entry_count == 0 {
            (self.buckets, self.first_expiry) = (Buckets::EMPTY, u64::MAX);
        } else if u32::from(self.entry_count) * 8 < count && count > 2 * BUCKETS_MIN {
            self.resize(count / 2);
        }
        Some(handle)
    }

    /// One step of lazy freeing: drops at most `entries_max` entries, and returns their number and
    /// size. The part no longer supports lookups afterwards.
    pub(super) fn drop_entries_up_to(&mut self, entries_max: usize) -> (usize, usize) {
        let (mut dropped, mut bytes) = (0, 0);
        let handles = self.buckets.iter_mut().filter_map(Option::take);
        for handle in handles.take(entries_max) {
            dropped += 1;
            bytes += handle.bytes_with_out_of_line();
            if bytes >= LAZY_FREE_STEP_BYTES_TARGET {
                break;
            }
        }
        self.entry_count -= dropped as u16;
        if self.entry_count == 0 {
            (self.buckets, self.first_expiry) = (Buckets::EMPTY, u64::MAX);
        }
        (dropped, bytes)
    }

    /// The final number of entries, if the part is being filled in hash order and `hash` is next.
    ///
    /// Snapshots and checkpoints are in that order. If the part grew step by step, all its entries
    /// would have their homes in the first few buckets, and probing would take quadratic time.
    pub(super) fn estimate_ordered_fill(&self, hash: u64) -> Option<usize> {
        if self.entry_count != SAMPLE_ENTRIES {
            return None;
        }
        let highest = self.handles().map(EntryHandle::tag).fold(self.tag_of_hash(hash), u16::max);
        // Hashes in random order are never all in the lower half.
        (highest >> 15 == 0).then(|| (self.len() << TAG_BITS) / (usize::from(highest) + 1))
    }

    /// Makes room for this many entries, or for [`ENTRIES_MAX`].
    pub(super) fn reserve(&mut self, entries: usize) {
        self.resize(bucket_count_for(entries.min(usize::from(ENTRIES_MAX) - 1)));
    }

    /// Makes room for more entries: 4, 6, 8, 12, 16, 24 .. buckets. Panics at `BUCKETS_MAX`.
    pub(super) fn grow(&mut self) {
        let count = self.buckets.len() as u32;
        assert!(
            count < BUCKETS_MAX,
            "a part has 800 million entries, or the hashes are degenerate"
        );
        self.resize(next_bucket_count(count));
    }

    /// Splits by the next bit of the hash into the lower and the upper half.
    pub(super) fn split(mut self) -> (Self, Self) {
        for handle in self.buckets.iter().flatten() {
            handle.prefetch();
        }
        let upper_count = self.handles().filter(|handle| handle.tag() >> 15 == 1).count();
        let lower_count = usize::from(self.entry_count) - upper_count;
        let mut halves = [lower_count, upper_count].map(|count| Self {
            buckets: Buckets::new(bucket_count_for(count)),
            entry_count: count as u16,
            local_depth: self.local_depth + 1,
            first_expiry: if count == 0 { u64::MAX } else { self.first_expiry },
        });
        let next_bit = 15 - u32::from(self.local_depth);
        for bucket in self.buckets.iter_mut() {
            if let Some(mut handle) = bucket.take() {
                let tag = handle.tag();
                handle.set_tag((tag << 1) | ((handle.stored_hash_bits() >> next_bit) & 1));
                halves[usize::from(tag >> 15)].reinsert(handle);
            }
        }
        let [lower, upper] = halves;
        (lower, upper)
    }

    /// The home bucket of `hash`, from which [`Self::collect_next_bucket_run`] finds this and all
    /// higher hashes.
    pub(super) fn home_bucket_of_hash(&self, hash: u64) -> usize {
        self.home_bucket_of_tag(self.tag_of_hash(hash))
    }

    /// The lowest hash whose home is at `position` or later, without the bits that all entries
    /// share; `None` past the last bucket.
    pub(super) fn first_hash_from_bucket(&self, position: usize) -> Option<u64> {
        let count = self.buckets.len();
        if position >= count {
            return None;
        }
        let tag = (position << TAG_BITS).div_ceil(count) as u64;
        Some(tag << (u64::BITS - TAG_BITS - u32::from(self.local_depth)))
    }

    /// Collects into `group` the buckets of the next run of entries whose home is at or after
    /// `position`. All later entries have higher hashes than these. Returns the position to resume
    /// from; `None` if no entries were left.
    ///
    /// An entry lies between its home and the next empty bucket, so all hashes in one run of full
    /// buckets are lower than those in the next run. The last run wraps around to the start.
    pub(super) fn collect_next_bucket_run(
        &self,
        position: usize,
        group: &mut Vec<usize>,
    ) -> Option<usize> {
        group.clear();
        let count = self.buckets.len();
        let mut index = position;
        while index < count && (group.is_empty() || self.buckets[index].is_some()) {
            self.collect_if_in_run(index, position, false, group);
            index += 1;
        }
        let next_position = index;
        if index == count && count > 0 && self.buckets[count - 1].is_some() {
            index = 0;
            while self.buckets[index].is_some() {
                self.collect_if_in_run(index, position, true, group);
                index += 1;
            }
        }
        if group.is_empty() { None } else { Some(next_position) }
    }

    /// Adds bucket `index` to `group`, and prefetches its entry, if the entry's home is at or after
    /// `position` and `wrapped` says rightly whether it wrapped around the end of the array.
    fn collect_if_in_run(
        &self,
        index: usize,
        position: usize,
        wrapped: bool,
        group: &mut Vec<usize>,
    ) {
        if let Some(handle) = &self.buckets[index] {
            let home = self.home_bucket_of_tag(handle.tag());
            if home >= position && (home > index) == wrapped {
                handle.prefetch();
                group.push(index);
            }
        }
    }

    /// The 16 bits of `hash` after those that all entries of this part share.
    #[inline]
    fn tag_of_hash(&self, hash: u64) -> u16 {
        (hash >> (u64::BITS - TAG_BITS - u32::from(self.local_depth))) as u16
    }

    /// The bucket where probing for `tag` starts. It increases with the tag.
    #[inline]
    fn home_bucket_of_tag(&self, tag: u16) -> usize {
        (usize::from(tag) * self.buckets.len()) >> TAG_BITS
    }

    /// Probes for an entry with this tag that matches. Returns its bucket, or the first empty one.
    #[inline]
    fn probe(
        &self,
        tag: u16,
        is_match: impl Fn(&EntryHandle) -> bool,
    ) -> Result<usize, VacantBucket> {
        let buckets = &*self.buckets;
        let mut index = self.home_bucket_of_tag(tag);
        if buckets.is_empty() {
            return Err(VacantBucket(0));
        }
        loop {
            match &buckets[index] {
                None => return Err(VacantBucket(index)),
                Some(handle) if handle.tag() == tag && is_match(handle) => return Ok(index),
                Some(_) => {}
            }
            index += 1;
            if index == buckets.len() {
                index = 0;
            }
        }
    }

    /// The index of the bucket that holds `key`, or else the empty bucket at which probing ended.
    #[inline]
    fn probe_key(&self, hash: u64, key: &[u8]) -> Result<usize, VacantBucket> {
        self.probe(self.tag_of_hash(hash), |handle| handle.key() == key)
    }

    /// Backward-shift deletion: moves later entries of the run into the gap, but not before their
    /// home.
    fn backward_shift_into_gap(&mut self, mut gap: usize) {
        let count = self.buckets.len();
        let mut index = gap;
        loop {
            index = if index + 1 == count { 0 } else { index + 1 };
            let Some(handle) = &self.buckets[index] else { return };
            let home = self.home_bucket_of_tag(handle.tag());
            let distance =
                |from: usize| if index >= from { index - from } else { index + count - from };
            if distance(home) >= distance(gap) {
                self.buckets.swap(index, gap);
                gap = index;
            }
        }
    }

    /// Moves all entries into a new array of `count` buckets.
    fn resize(&mut self, count: u32) {
        let mut old = std::mem::replace(&mut self.buckets, Buckets::new(count));
        for bucket in old.iter_mut() {
            if let Some(handle) = bucket.take() {
                self.reinsert(handle);
            }
        }
    }

    /// Puts an entry into the first empty bucket from its home. Does not change `entry_count`.
    fn reinsert(&mut self, handle: EntryHandle) {
        let at = self.first_empty_bucket(handle.tag());
        self.buckets[at] = Some(handle);
    }

    /// The index of the first empty bucket from the home of `tag` on.
    fn first_empty_bucket(&self, tag: u16) -> usize {
        match self.probe(tag, |_| false) {
            Ok(at) | Err(VacantBucket(at)) => at,
        }
    }

    /// How many buckets a lookup of `key` skips.
    #[cfg(test)]
    pub(super) fn probe_distance(&self, hash: u64, key: &[u8]) -> usize {
        let (Ok(at) | Err(VacantBucket(at))) = self.probe_key(hash, key);
        (at + self.buckets.len() - self.home_bucket_of_hash(hash)) % self.buckets.len()
    }

    /// The owning pointers of all entries, in bucket order.
    pub(super) fn handles(&self) -> impl Iterator<Item = &EntryHandle> {
        self.buckets.iter().flatten()
    }
}

/// The next bucket count: powers of two and 1.5 times those, since doubling would too often leave
/// half of the buckets empty.
fn next_bucket_count(count: u32) -> u32 {
    match count {
        0 => BUCKETS_MIN,
        _ if count.is_power_of_two() => count / 2 * 3,
        _ => count / 3 * 4,
    }
}

/// The smallest bucket count that holds one more entry than `entries` at 3/4 load; 0 for none.
fn bucket_count_for(entries: usize) -> u32 {
    let mut count = 0;
    while (entries + 1) * 4 > count as usize * 3 {
        count = next_bucket_count(count);
    }
    if entries == 0 { 0 } else { count }
}
