//! The entries of one slot.

mod collections;
mod expiry;
mod strings;
mod uses;
mod walk;

use std::fmt;

use bytes::Bytes;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use super::Entry;
use super::content::{Content, Meta, Value};
use super::directory::Directory;
use super::held::Held;
use super::part::{ENTRIES_MAX, Part, Vacant};
use super::record::Patch;
use crate::long::Long;
use expiry::Round;

pub use walk::WALK_BITS;

/// Bytes from which on a string that grows gets spare capacity; a shorter one is copied.
const GROWING_BYTES_MIN: usize = 4 << 10;

/// The spare capacity of a string that grows: a part of its length, so that an appended byte is
/// copied a constant number of times. A long string gets a smaller part, or one that just fits the
/// memory limit would have every key evicted.
fn spare_bytes(length: usize) -> usize {
    (length / 8).min(128 << 10).max(length / 32)
}

/// The entries of one slot. Every `hash` passed in is that of the key passed with it: of the same
/// [`KeyHasher`] that [`Self::walk`] and [`Self::sweep_expired`] get, which hash keys anew.
///
/// An empty table allocates nothing. A lookup reads the table itself, one bucket (or a few beside
/// it) and one entry; above 3072 entries, the directory of its parts as well. No change takes
/// longer than splitting 3072 entries, whatever the size of the table.
///
/// [`KeyHasher`]: super::KeyHasher
#[derive(Default)]
pub struct SlotTable {
    parts: Parts,
    entry_bytes: usize,
    /// Where a sweep under way goes on.
    sweep: Option<Box<Round>>,
    /// Entries with a time to live.
    expiring: usize,
}

const _: () = assert!(size_of::<SlotTable>() == 48);

enum Parts {
    One(Part),
    Many(Box<Directory>),
}

impl SlotTable {
    /// No entries; allocates nothing.
    pub const fn new() -> Self {
        Self { parts: Parts::One(Part::new(0)), entry_bytes: 0, sweep: None, expiring: 0 }
    }

    /// Number of entries, expired ones included.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.parts {
            Parts::One(part) => part.len(),
            Parts::Many(directory) => directory.len(),
        }
    }

    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes that the entries and the table take from the allocator, as asked for.
    #[inline]
    pub fn bytes(&self) -> usize {
        let table = match &self.parts {
            Parts::One(part) => part.bucket_bytes(),
            Parts::Many(directory) => directory.table_bytes(),
        };
        let sweep = if self.sweep.is_some() { size_of::<Round>() } else { 0 };
        self.entry_bytes + table + sweep
    }

    /// Asks the processor for the bucket that [`Self::prefetch_entry`] will look at.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        self.parts.part(hash).prefetch_bucket(hash);
    }

    /// Asks the processor for the entry that [`Self::get`] will compare.
    #[inline]
    pub fn prefetch_entry(&self, hash: u64) {
        self.parts.part(hash).prefetch_entry(hash);
    }

    /// Bytes that the entry under `key`, expired or not, takes from the allocator, as asked for.
    pub fn entry_bytes_of(&self, hash: u64, key: &[u8]) -> Option<usize> {
        self.parts.part(hash).entry_bytes_of(hash, key)
    }

    /// The entry under `key`, expired or not.
    #[inline]
    pub fn get(&self, hash: u64, key: &[u8]) -> Option<Entry<'_>> {
        self.parts.part(hash).get(hash, key)
    }

    /// Writes a string, in place of the one under the same key if there is one. Returns whether
    /// there was.
    #[inline]
    pub fn put(&mut self, hash: u64, entry: &Entry<'_>) -> bool {
        let Entry { key, value, meta, expires, version, .. } = *entry;
        let value = Value::Copy(value);
        self.write(hash, key, Content { expires, version, meta: Meta::Set(meta), value })
    }

    /// The value of the entry under `key`, if that holds it by reference: always if it has
    /// [`HELD_BYTES_MIN`](super::HELD_BYTES_MIN) or more.
    pub fn held(&self, hash: u64, key: &[u8]) -> Option<&Long> {
        self.parts.part(hash).handle(hash, key)?.held()?.string()
    }

    /// Writes an entry as [`Self::put`] does, whose value is `value`: not copied if it is long.
    pub fn put_shared(&mut self, hash: u64, entry: &Entry<'_>, value: Bytes) -> bool {
        let Entry { key, meta, expires, version, .. } = *entry;
        let value = Value::Share(value.into());
        self.write(hash, key, Content { expires, version, meta: Meta::Set(meta), value })
    }

    /// Writes an entry with the metadata of the one under the same key, if there is one. Returns
    /// whether there was.
    pub fn put_value(
        &mut self,
        hash: u64,
        key: &[u8],
        value: &[u8],
        expires: Option<UnixMillis>,
        version: Version,
    ) -> bool {
        let value = Value::Copy(value);
        self.write(hash, key, Content { expires, version, meta: Meta::Keep, value })
    }

    /// Changes a part of a string, or of an empty one if the key holds nothing. The rest is copied
    /// only if it outgrows its capacity, or a reply still holds it.
    pub fn patch(&mut self, hash: u64, patch: &Patch<'_>) {
        let Patch { key, offset, bytes, expires, version } = *patch;
        let part = offset..offset + bytes.len();
        if let Ok(handle) = self.parts.part_mut(hash).find(hash, key)
            && handle.entry().expires == expires
            && handle.change_string(part.end, |string| string[part.clone()].copy_from_slice(bytes))
        {
            return handle.restamp(expires, version);
        }
        let old = self.get(hash, key).map_or(&b""[..], |entry| entry.value);
        let length = old.len().max(part.end);
        let spare = spare_bytes(length).min(VALUE_BYTES_MAX.saturating_sub(length));
        let mut string = vec![0; length + if length < GROWING_BYTES_MIN { 0 } else { spare }];
        string.truncate(length);
        string[..old.len()].copy_from_slice(old);
        string[part].copy_from_slice(bytes);
        let value = match length {
            ..GROWING_BYTES_MIN => Value::Copy(&string),
            _ => Value::Growing(Box::new(string.into())),
        };
        self.write(hash, key, Content { expires, version, meta: Meta::Keep, value });
    }

    /// Changes only when an entry ends, and its version. Returns whether there is one.
    pub fn set_expires(
        &mut self,
        hash: u64,
        key: &[u8],
        expires: Option<UnixMillis>,
        version: Version,
    ) -> bool {
        if let Some(collection) = self.take_collection(hash, key) {
            self.put_collection(hash, key, collection, expires, version);
            return true;
        }
        let (entry_bytes, expiring) = (&mut self.entry_bytes, &mut self.expiring);
        let there = self.parts.change(hash, |part| {
            let Ok(handle) = part.find(hash, key) else { return false };
            if handle.entry().expires.is_some() == expires.is_some() {
                handle.restamp(expires, version);
                return true;
            }
            let value = match handle.held() {
                Some(Held::String(stored)) => Value::Growing(Box::new(stored.clone())),
                _ => Value::Copy(handle.entry().value),
            };
            let new = handle.replacement(Content { expires, version, meta: Meta::Keep, value });
            *entry_bytes = *entry_bytes - handle.bytes() + new.bytes();
            *expiring += usize::from(new.is_expiring());
            *expiring -= usize::from(handle.is_expiring());
            *handle = new;
            true
        });
        if there {
            self.lower_first_expiry(hash, expires);
        }
        there
    }

    /// Deletes an entry. Returns whether there was one.
    pub fn remove(&mut self, hash: u64, key: &[u8]) -> bool {
        let Some(handle) = self.parts.change(hash, |part| part.remove(hash, key)) else {
            return false;
        };
        self.entry_bytes -= handle.bytes();
        self.expiring -= usize::from(handle.is_expiring());
        if self.is_empty() {
            *self = Self::new();
        }
        true
    }

    /// Drops at most `entries_max` entries and says whether the table is empty now. For a table
    /// that is no longer used: one step of dropping it without a pause. Until it is empty, only
    /// this, [`Self::len`] and [`Self::bytes`] mean anything.
    pub fn drop_step(&mut self, entries_max: usize) -> bool {
        let (_, bytes) = match &mut self.parts {
            Parts::One(part) => part.drop_step(entries_max),
            Parts::Many(directory) => directory.drop_step(entries_max),
        };
        self.entry_bytes -= bytes;
        let empty = self.is_empty();
        if empty {
            *self = Self::new();
        }
        empty
    }

    #[inline]
    fn write(&mut self, hash: u64, key: &[u8], content: Content<'_>) -> bool {
        self.lower_first_expiry(hash, content.expires);
        match self.parts.part_mut(hash).find(hash, key) {
            Ok(handle) if handle.fits(&content) => handle.rewrite(content),
            Ok(handle) => {
                let new = handle.replacement(content);
                self.entry_bytes = self.entry_bytes - handle.bytes() + new.bytes();
                self.expiring += usize::from(new.is_expiring());
                self.expiring -= usize::from(handle.is_expiring());
                *handle = new;
            }
            Err(vacant) => {
                self.add(vacant, hash, key, content);
                return false;
            }
        }
        true
    }

    fn add(&mut self, vacant: Option<Vacant>, hash: u64, key: &[u8], content: Content<'_>) {
        let vacant = vacant.unwrap_or_else(|| {
            self.parts.make_room(hash);
            self.parts.part(hash).vacant(hash)
        });
        self.expiring += usize::from(content.expires.is_some());
        self.entry_bytes += self.parts.change(hash, |part| part.put(vacant, hash, key, content));
    }
}

impl Parts {
    #[inline]
    fn part(&self, hash: u64) -> &Part {
        match self {
            Self::One(part) => part,
            Self::Many(directory) => directory.part(hash),
        }
    }

    #[inline]
    fn change<R>(&mut self, hash: u64, change: impl FnOnce(&mut Part) -> R) -> R {
        match self {
            Self::One(part) => change(part),
            Self::Many(directory) => directory.change(hash, change),
        }
    }

    /// First hash of the part of `hash`, and first hash of the part behind it.
    fn bounds(&self, hash: u64) -> (u64, Option<u64>) {
        match self {
            Self::One(_) => (0, None),
            Self::Many(directory) => directory.bounds(hash),
        }
    }

    #[cold]
    fn make_room(&mut self, hash: u64) {
        match self {
            Self::One(part) if part.len() < usize::from(ENTRIES_MAX) => part.grow(),
            Self::One(part) => {
                let part = std::mem::replace(part, Part::new(0));
                let mut directory = Box::new(Directory::new(part));
                if directory.part(hash).is_full() {
                    directory.change(hash, Part::grow);
                }
                *self = Self::Many(directory);
            }
            Self::Many(directory) => directory.make_room(hash),
        }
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
