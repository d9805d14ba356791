//! The hash table that holds a slot's entries of one database.

mod expiry;
mod prefetch;
mod values;
mod walk;

use std::fmt;

use bytes::Bytes;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::long_value::LongValue;
use piccolo_schema::time::UnixMillis;

use super::Entry;
use super::collection::LargeCollection;
use super::content::{Content, Meta, Value};
use super::directory::Directory;
use super::out_of_line::OutOfLine;
use super::part::{DEPTH_MAX, ENTRIES_MAX, Part, VacantBucket};
use super::raw::EntryHandle;
use super::records::Patch;
use super::use_count::USES_MAX;
use expiry::Sweep;

pub(crate) use expiry::SWEEP_FIELDS_MAX;
pub use walk::WALK_BITS;

/// A growing string of at least this size gets spare capacity. A shorter one is copied each time.
const GROWABLE_STRING_BYTES_MIN: usize = 4 << 10;

/// The spare capacity of a growing string: a fraction of its length, so that appends take amortized
/// constant time. A long string gets a smaller fraction, or a string that just fits the memory
/// limit would cause every key to be evicted.
fn spare_capacity_for_appends(length: usize) -> usize {
    (length / 8).min(128 << 10).max(length / 32)
}

/// A hash table of entries. Every `hash` argument must be the hash of the key passed with it, from
/// the same [`KeyHasher`] that is given to [`Self::walk`] and [`Self::sweep_expired`], which rehash
/// keys.
///
/// An empty table allocates nothing. A lookup reads the table itself, one bucket (or a few adjacent
/// ones) and one entry; above 3072 entries, also the directory of parts. No write takes longer than
/// splitting 3072 entries, whatever the size of the table.
///
/// [`KeyHasher`]: super::KeyHasher
#[derive(Default)]
pub struct SlotTable {
    /// The hash buckets, which point to the entries.
    parts: Parts,
    /// Bytes allocated for the entries, including out-of-line values and excluding buckets.
    entry_bytes: usize,
    rare: Option<Box<RareState>>,
    /// The number of entries with a time to live.
    entries_with_ttl: u32,
    /// The number of hashes in which a field has a time to live.
    hashes_with_field_ttl: u32,
}

const _: () = assert!(size_of::<SlotTable>() == 48);

/// What most tables do not have.
#[derive(Default)]
struct RareState {
    /// The state of an expiry sweep in progress.
    expiry_sweep: Option<Sweep>,
    /// How much longer the records of its streams are than their pages.
    bytes_saved_by_compression: usize,
}

impl RareState {
    /// Accounts for an entry that is removed or overwritten.
    #[cold]
    fn uncount(&mut self, handle: &EntryHandle) {
        if let Some(large) = handle.out_of_line().and_then(OutOfLine::as_large_collection) {
            self.uncount_collection(large);
        }
    }

    fn uncount_collection(&mut self, large: &LargeCollection) {
        self.bytes_saved_by_compression -= large.bytes_saved_by_compression();
    }
}

/// The buckets of a table: a single part, or a directory of parts that each hold a hash range.
enum Parts {
    One(Part),
    Many(Box<Directory>),
}

impl SlotTable {
    /// No entries; allocates nothing.
    pub const fn new() -> Self {
        Self {
            parts: Parts::One(Part::new(0)),
            entry_bytes: 0,
            rare: None,
            entries_with_ttl: 0,
            hashes_with_field_ttl: 0,
        }
    }

    /// Number of entries, expired ones included.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.parts {
            Parts::One(part) => part.len(),
            Parts::Many(directory) => directory.entry_count(),
        }
    }

    /// Whether there are no entries.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes requested from the allocator for the entries and the table.
    #[inline]
    pub fn bytes(&self) -> usize {
        let table = match &self.parts {
            Parts::One(part) => part.bucket_bytes(),
            Parts::Many(directory) => directory.table_bytes(),
        };
        let sweep = if self.is_sweeping() { size_of::<Sweep>() } else { 0 };
        self.entry_bytes + table + sweep
    }

    #[inline]
    fn is_sweeping(&self) -> bool {
        self.rare.as_ref().is_some_and(|it| it.expiry_sweep.is_some())
    }

    /// How much longer the records of its streams are than their memory.
    pub(crate) fn bytes_saved_by_compression(&self) -> usize {
        self.rare.as_ref().map_or(0, |it| it.bytes_saved_by_compression)
    }

    /// Prefetches the bucket that [`Self::prefetch_entry`] will read.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        self.parts.part(hash).prefetch_bucket(hash);
    }

    /// Prefetches the entry that [`Self::get`] will compare.
    #[inline]
    pub fn prefetch_entry(&self, hash: u64) {
        self.parts.part(hash).prefetch_entry(hash);
    }

    /// The bytes requested from the allocator for the entry under `key`, expired or not.
    pub fn entry_bytes_of(&self, hash: u64, key: &[u8]) -> Option<usize> {
        self.parts.part(hash).entry_bytes_of(hash, key)
    }

    /// The entry under `key`, expired or not.
    #[inline]
    pub fn get(&self, hash: u64, key: &[u8]) -> Option<Entry<'_>> {
        self.parts.part(hash).get(hash, key)
    }

    /// Writes a string, replacing any entry under its key. Returns whether the key existed.
    #[inline]
    pub fn put(&mut self, hash: u64, entry: &Entry<'_>) -> bool {
        let Entry { key, value, meta, expires, version, .. } = *entry;
        let value = Value::Copy(value);
        self.insert_or_overwrite(
            hash,
            key,
            Content { expires, version, meta: Meta::Set(meta), value },
        )
    }

    /// The string under `key`, if it is stored out of line, as it always is from
    /// [`OUT_OF_LINE_BYTES_MIN`](super::OUT_OF_LINE_BYTES_MIN) on.
    pub fn long_value(&self, hash: u64, key: &[u8]) -> Option<&LongValue> {
        self.parts.part(hash).handle(hash, key)?.out_of_line()?.as_long_string()
    }

    /// Like [`Self::put`], with `value` as the value, which is not copied if it is long.
    pub fn put_shared(&mut self, hash: u64, entry: &Entry<'_>, value: Bytes) -> bool {
        let Entry { key, meta, expires, version, .. } = *entry;
        let value = Value::Share(value.into());
        self.insert_or_overwrite(
            hash,
            key,
            Content { expires, version, meta: Meta::Set(meta), value },
        )
    }

    /// Writes a string, keeping the metadata of any existing entry. Returns whether the key
    /// existed.
    pub fn put_value(
        &mut self,
        hash: u64,
        key: &[u8],
        value: &[u8],
        expires: Option<UnixMillis>,
        version: Version,
    ) -> bool {
        let value = Value::Copy(value);
        self.insert_or_overwrite(hash, key, Content { expires, version, meta: Meta::Keep, value })
    }

    /// Overwrites part of a string, or of an empty string if the key is absent. The rest is copied
    /// only if the string outgrows its capacity, or a reply still references it. Pads with zeros up
    /// to the offset, sets the expiry and version, and keeps the metadata.
    pub fn patch(&mut self, hash: u64, patch: &Patch<'_>) {
        let Patch { key, offset, bytes, expires, version } = *patch;
        let part = offset..offset + bytes.len();
        if let Ok(handle) = self.parts.part_mut(hash).find(hash, key)
            && handle.entry().expires == expires
            && handle.try_modify_string_in_place(part.end, |string| {
                string[part.clone()].copy_from_slice(bytes);
            })
        {
            return handle.set_expiry_and_version(expires, version);
        }
        let old = self.get(hash, key).map_or(&b""[..], |entry| entry.value);
        #[cfg(any(test, feature = "testing"))]
        crate::collection::testing::count_steps(old.len() >> 10);
        let length = old.len().max(part.end);
        let spare = spare_capacity_for_appends(length).min(VALUE_BYTES_MAX.saturating_sub(length));
        let mut string =
            vec![0; length + if length < GROWABLE_STRING_BYTES_MIN { 0 } else { spare }];
        string.truncate(length);
        string[..old.len()].copy_from_slice(old);
        string[part].copy_from_slice(bytes);
        let value = match length {
            ..GROWABLE_STRING_BYTES_MIN => Value::Copy(&string),
            _ => Value::Growing(Box::new(string.into())),
        };
        self.insert_or_overwrite(hash, key, Content { expires, version, meta: Meta::Keep, value });
    }

    /// Changes only the expiry and version of an entry. Returns whether the entry exists.
    pub fn set_expires(
        &mut self,
        hash: u64,
        key: &[u8],
        expires: Option<UnixMillis>,
        version: Version,
    ) -> bool {
        if let Some(collection) = self.take_collection_to_edit(hash, key) {
            self.put_collection(hash, key, collection, expires, version);
            return true;
        }
        let (entry_bytes, entries_with_ttl) = (&mut self.entry_bytes, &mut self.entries_with_ttl);
        let exists = self.parts.modify_part_and_totals(hash, |part| {
            let Ok(handle) = part.find(hash, key) else { return false };
            if handle.entry().expires.is_some() == expires.is_some() {
                handle.set_expiry_and_version(expires, version);
                return true;
            }
            let value = match handle.out_of_line() {
                Some(OutOfLine::String(stored)) => Value::Growing(Box::new(stored.clone())),
                _ => Value::Copy(handle.entry().value),
            };
            let new =
                handle.allocate_replacement(Content { expires, version, meta: Meta::Keep, value });
            *entry_bytes =
                *entry_bytes - handle.bytes_with_out_of_line() + new.bytes_with_out_of_line();
            *entries_with_ttl += u32::from(new.has_ttl());
            *entries_with_ttl -= u32::from(handle.has_ttl());
            *handle = new;
            true
        });
        if exists {
            self.lower_first_expiry(hash, expires);
        }
        exists
    }

    /// Deletes an entry, and frees the table if it was the last. Returns whether there was one.
    pub fn remove(&mut self, hash: u64, key: &[u8]) -> bool {
        let Some(handle) = self.parts.modify_part_and_totals(hash, |part| part.remove(hash, key))
        else {
            return false;
        };
        self.entry_bytes -= handle.bytes_with_out_of_line();
        self.entries_with_ttl -= u32::from(handle.has_ttl());
        self.hashes_with_field_ttl -= u32::from(handle.has_expiring_fields());
        if let Some(rare) = &mut self.rare {
            rare.uncount(&handle);
        }
        if self.is_empty() {
            *self = Self::new();
        }
        true
    }

    /// One step of lazily freeing an unused table: drops at most `entries_max` entries, and returns
    /// whether the table is now empty. Until then only this method, [`Self::len`] and
    /// [`Self::bytes`] are meaningful.
    pub fn drop_step(&mut self, entries_max: usize) -> bool {
        let (_, bytes) = match &mut self.parts {
            Parts::One(part) => part.drop_entries_up_to(entries_max),
            Parts::Many(directory) => directory.drop_entries_up_to(entries_max),
        };
        self.entry_bytes -= bytes;
        let empty = self.is_empty();
        if empty {
            *self = Self::new();
        }
        empty
    }

    /// Writes an entry, in place if it fits, and updates the byte count, TTL count and earliest
    /// expiry. Returns whether the key existed.
    #[inline]
    fn insert_or_overwrite(&mut self, hash: u64, key: &[u8], content: Content<'_>) -> bool {
        self.lower_first_expiry(hash, content.expires);
        match self.parts.part_mut(hash).find(hash, key) {
            Ok(handle) if handle.fits_in_place(&content) => handle.overwrite(content),
            Ok(handle) => {
                let new = handle.allocate_replacement(content);
                self.entry_bytes = self.entry_bytes - handle.bytes_with_out_of_line()
                    + new.bytes_with_out_of_line();
                self.entries_with_ttl += u32::from(new.has_ttl());
                self.entries_with_ttl -= u32::from(handle.has_ttl());
                if self.hashes_with_field_ttl > 0 {
                    uncount_if_expiring_hash(&mut self.hashes_with_field_ttl, handle);
                }
                if let Some(rare) = &mut self.rare {
                    rare.uncount(handle);
                }
                *handle = new;
            }
            Err(vacant) => {
                self.insert_new_entry(vacant, hash, key, content);
                return false;
            }
        }
        true
    }

    /// Inserts an absent key and counts it. If `vacant` is `None`, first grows or splits its part.
    fn insert_new_entry(
        &mut self,
        vacant: Option<VacantBucket>,
        hash: u64,
        key: &[u8],
        content: Content<'_>,
    ) {
        let vacant = vacant.unwrap_or_else(|| {
            self.parts.grow_or_split_part(hash);
            // The entry may go to an empty half, which has not inherited the bound.
            self.lower_first_expiry(hash, content.expires);
            self.parts.part(hash).find_vacant_bucket(hash)
        });
        self.entries_with_ttl += u32::from(content.expires.is_some());
        self.entry_bytes +=
            self.parts.modify_part_and_totals(hash, |part| part.put(vacant, hash, key, content));
    }

    /// Counts one more use of the entry under `key`, if there is one.
    pub fn count_use(&mut self, hash: u64, key: &[u8]) {
        if let Ok(handle) = self.parts.part_mut(hash).find(hash, key) {
            handle.count_use();
        }
    }

    /// Sets the [use count](Self::use_count) of the entry under `key`, if there is one.
    pub fn set_use_count(&mut self, hash: u64, key: &[u8], count: u8) {
        if let Ok(handle) = self.parts.part_mut(hash).find(hash, key) {
            handle.set_use_count(count.min(USES_MAX));
        }
    }

    /// The use count of the entry under `key`, at most 3. The clock hand decrements it.
    pub fn use_count(&self, hash: u64, key: &[u8]) -> Option<u8> {
        self.parts.part(hash).use_count(hash, key)
    }
}

/// Not inlined, to keep it out of the code of SET.
#[cold]
#[inline(never)]
fn uncount_if_expiring_hash(count: &mut u32, replaced: &EntryHandle) {
    *count -= u32::from(replaced.has_expiring_fields());
}

impl Parts {
    #[inline]
    fn part(&self, hash: u64) -> &Part {
        match self {
            Self::One(part) => part,
            Self::Many(directory) => directory.part(hash),
        }
    }

    /// Runs `change` on the part that holds `hash`, and updates the directory's totals, if any.
    #[inline]
    fn modify_part_and_totals<R>(&mut self, hash: u64, change: impl FnOnce(&mut Part) -> R) -> R {
        match self {
            Self::One(part) => change(part),
            Self::Many(directory) => directory.modify_part_and_totals(hash, change),
        }
    }

    /// The part that holds `hash`, without updating the directory's totals.
    /// For changes that leave buckets and number of entries as they are.
    #[inline]
    fn part_mut(&mut self, hash: u64) -> &mut Part {
        match self {
            Self::One(part) => part,
            Self::Many(directory) => directory.part_mut(hash),
        }
    }

    /// The first hash of the part of `hash`, and the first hash of the next part.
    fn hash_range_of_part(&self, hash: u64) -> (u64, Option<u64>) {
        match self {
            Self::One(_) => (0, None),
            Self::Many(directory) => directory.hash_range_of_part(hash),
        }
    }

    /// Makes room for an entry with this hash: enlarges its part, or splits it if at its largest.
    /// Only a small part is split repeatedly, so that colliding hashes cannot make this slow.
    #[cold]
    fn grow_or_split_part(&mut self, hash: u64) {
        while let Some(entries) = self.part(hash).estimate_ordered_fill(hash) {
            if entries <= usize::from(ENTRIES_MAX) || !self.split_part(hash) {
                return self.modify_part_and_totals(hash, |part| part.reserve(entries));
            }
        }
        if self.part(hash).len() >= usize::from(ENTRIES_MAX) {
            self.split_part(hash);
        }
        if self.part(hash).is_full() {
            self.modify_part_and_totals(hash, Part::grow);
        }
    }

    /// Splits the part of `hash`, unless it has the maximum depth. Returns whether it did.
    fn split_part(&mut self, hash: u64) -> bool {
        match self {
            Self::One(part) => {
                let part = std::mem::replace(part, Part::new(0));
                *self = Self::Many(Box::new(Directory::new(part)));
            }
            Self::Many(directory) if directory.part(hash).local_depth() == DEPTH_MAX => {
                return false;
            }
            Self::Many(directory) => directory.split_part(hash),
        }
        true
    }
}

impl Default for Parts {
    fn default() -> Self {
        Self::One(Part::new(0))
    }
}

impl fmt::Debug for SlotTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("SlotTable");
        shown.field("len", &self.len()).field("bytes", &self.bytes());
        shown.field("first_expiry", &self.first_expiry()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
