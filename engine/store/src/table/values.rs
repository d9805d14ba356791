//! Access to whole values: collections, and strings that move from one key to another.
//!
//! A collection is edited by taking it out and putting it back. Taking copies one that is inside
//! its entry, and otherwise leaves the entry empty. A long string moves without a copy.

use piccolo_schema::ids::Version;
use piccolo_schema::long_value::StoredValue;
use piccolo_schema::time::UnixMillis;

use super::{GROWABLE_STRING_BYTES_MIN, SlotTable};
use crate::collection::{Collection, CollectionError, OwnedCollection, SmallBuffer, SmallOrLarge};
use crate::content::{Content, Meta, Value};
use crate::out_of_line::OutOfLine;
use crate::raw::EntryHandle;
use crate::shape::OUT_OF_LINE_BYTES_MIN;

/// A string's value and metadata, held while it moves to another key. A long value is not copied.
pub(crate) struct SharedString {
    value: StoredValue,
    meta: Vec<u8>,
}

impl SlotTable {
    /// The collection under `key`, expired or not.
    ///
    /// # Errors
    ///
    /// The key holds a string.
    #[inline]
    pub fn collection(
        &self,
        hash: u64,
        key: &[u8],
    ) -> Result<Option<Collection<'_>>, CollectionError> {
        let Some(handle) = self.parts.part(hash).handle(hash, key) else { return Ok(None) };
        match (handle.out_of_line().and_then(OutOfLine::as_large_collection), handle.entry()) {
            (Some(large), _) => Ok(Some(Collection::large(large))),
            (None, entry) if entry.is_collection => Ok(Some(Collection::small(entry.value))),
            (None, _) => Err(CollectionError::WrongType),
        }
    }

    /// The entry that probably has this hash, for prefetching.
    #[inline]
    pub(crate) fn likely_handle(&self, hash: u64) -> Option<&EntryHandle> {
        self.parts.part(hash).likely_handle(hash)
    }

    /// As [`Self::take_collection_to_edit`], but a small collection is always copied, and so
    /// remains readable.
    pub(crate) fn take_collection(&mut self, hash: u64, key: &[u8]) -> Option<OwnedCollection> {
        match self.parts.part(hash).handle(hash, key)?.out_of_line() {
            Some(OutOfLine::Collection(_, Some(small @ SmallOrLarge::Small(_)))) => {
                Some(OwnedCollection(small.clone()))
            }
            _ => self.take_collection_to_edit(hash, key),
        }
    }

    /// A copy of the collection under `key`. A large one shares its pages.
    pub(crate) fn share_collection(&mut self, hash: u64, key: &[u8]) -> Option<OwnedCollection> {
        match self.parts.part_mut(hash).find(hash, key).ok()?.out_of_line_mut() {
            Some(OutOfLine::Collection(_, Some(SmallOrLarge::Large(large)))) => {
                Some(OwnedCollection(SmallOrLarge::Large(Box::new(large.temporary_copy()))))
            }
            _ => self.take_collection(hash, key),
        }
    }

    /// Takes out the collection under `key`, if there is one. Its entry must then be written or
    /// removed before any other access.
    pub(crate) fn take_collection_to_edit(
        &mut self,
        hash: u64,
        key: &[u8],
    ) -> Option<OwnedCollection> {
        let handle = self.parts.part_mut(hash).find(hash, key).ok()?;
        if let Some(rare) = &mut self.rare {
            rare.uncount(handle);
        }
        if let Some(OutOfLine::Collection(_, stored)) = handle.out_of_line_mut() {
            let collection = stored.take()?;
            self.entry_bytes -= collection.allocated_bytes();
            return Some(OwnedCollection(collection));
        }
        let entry = Some(handle.entry()).filter(|entry| entry.is_collection)?;
        Some(OwnedCollection(SmallOrLarge::Small(SmallBuffer::copy_of(entry.value))))
    }

    /// Stores a collection under `key`, or deletes the key if the collection is empty.
    pub(crate) fn put_collection(
        &mut self,
        hash: u64,
        key: &[u8],
        collection: OwnedCollection,
        expires: Option<UnixMillis>,
        version: Version,
    ) {
        let first_field_expiry = collection.read().first_field_expiry();
        let mut others = self.hashes_with_field_ttl;
        if others > 0 && self.get(hash, key).is_some_and(|old| old.has_expiring_fields()) {
            others -= 1;
        }
        self.write_collection(hash, key, collection, expires, version);
        self.hashes_with_field_ttl = others + u32::from(first_field_expiry.is_some());
        self.lower_first_expiry(hash, first_field_expiry);
    }

    /// As [`Self::put_collection`], without accounting for the expiry times of fields.
    #[inline]
    fn write_collection(
        &mut self,
        hash: u64,
        key: &[u8],
        collection: OwnedCollection,
        expires: Option<UnixMillis>,
        version: Version,
    ) {
        if collection.read().is_empty() {
            self.remove(hash, key);
            return;
        }
        let (OwnedCollection(mut collection), meta) = (collection, Meta::Set(b""));
        if let SmallOrLarge::Small(small) = &mut collection {
            if !self.should_keep_buffer(hash, key, small) {
                let value = Value::Small(small.packed());
                self.insert_or_overwrite(hash, key, Content { expires, version, meta, value });
                return;
            }
            small.shrink();
        } else if let SmallOrLarge::Large(large) = &collection
            && let saved @ 1.. = large.bytes_saved_by_compression()
        {
            self.rare.get_or_insert_default().bytes_saved_by_compression += saved;
        }
        // The entry from which it was taken is reused, which saves two allocations.
        if let Ok(handle) = self.parts.part_mut(hash).find(hash, key)
            && handle.entry().expires == expires
            && let Some(OutOfLine::Collection(kind, stored)) = handle.out_of_line_mut()
        {
            if let (Some(SmallOrLarge::Large(old)), Some(rare)) = (&*stored, &mut self.rare) {
                rare.uncount_collection(old);
            }
            self.entry_bytes -= stored.as_ref().map_or(0, SmallOrLarge::allocated_bytes);
            self.entry_bytes += collection.allocated_bytes();
            (*kind, *stored) = ([collection.first_value_byte()], Some(collection));
            return handle.set_expiry_and_version(expires, version);
        }
        let value = Value::Large(Box::new(collection));
        self.insert_or_overwrite(hash, key, Content { expires, version, meta, value });
    }

    /// Whether to store a small collection out of line. One that has kept the size with which it
    /// was created stays inside its entry, where it is smaller and faster to read.
    #[inline]
    fn should_keep_buffer(&self, hash: u64, key: &[u8], small: &SmallBuffer) -> bool {
        if small.packed().len() >= OUT_OF_LINE_BYTES_MIN {
            return true;
        }
        small.is_worth_keeping(true)
            && self.parts.part(hash).handle(hash, key).is_some_and(|old| {
                old.out_of_line().is_some()
                    || small.is_worth_keeping(false)
                        && old.entry().value.len() != small.packed().len()
            })
    }

    /// The string under `key` with its metadata, expired or not. An out-of-line value is shared,
    /// any other is copied. `None` if the key is absent or holds a collection.
    pub(crate) fn share_string(&self, hash: u64, key: &[u8]) -> Option<SharedString> {
        let handle = self.parts.part(hash).handle(hash, key)?;
        let entry = Some(handle.entry()).filter(|entry| !entry.is_collection)?;
        let value = match handle.out_of_line() {
            Some(OutOfLine::String(stored)) => stored.clone(),
            _ => entry.value.to_vec().into(),
        };
        Some(SharedString { value, meta: entry.meta.to_vec() })
    }

    /// Shortens a long string in place, unless that would waste much memory. Returns whether it
    /// has.
    pub(crate) fn try_truncate_string(&mut self, hash: u64, key: &[u8], len: usize) -> bool {
        let Ok(handle) = self.parts.part_mut(hash).find(hash, key) else { return false };
        let Some(OutOfLine::String(stored)) = handle.out_of_line_mut() else { return false };
        len >= crate::LONG_VALUE_BYTES_MIN.max(stored.capacity() / 2) && stored.truncate(len)
    }

    /// Stores a string under `key`, replacing any value.
    pub(crate) fn put_string(
        &mut self,
        hash: u64,
        key: &[u8],
        string: SharedString,
        expires: Option<UnixMillis>,
        version: Version,
    ) {
        let value = match string.value.value().len() {
            ..GROWABLE_STRING_BYTES_MIN => Value::Copy(string.value.value()),
            _ => Value::Growing(Box::new(string.value)),
        };
        self.insert_or_overwrite(
            hash,
            key,
            Content { expires, version, meta: Meta::Set(&string.meta), value },
        );
    }
}
