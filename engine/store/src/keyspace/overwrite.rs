//! Replaces a value with a computed one, and records only their difference if that is shorter.
//! The key always counts as modified.

use std::ops::Range;

use piccolo_schema::time::UnixMillis;

use super::difference::{Difference, changed_ranges};
use super::{Key, Keyspace};
use crate::collection::{CollectionType, OwnedCollection};

/// A shorter string is written whole.
const COMPARED_STRING_BYTES_MIN: usize = 256;
/// The approximate size of a patch record, without its key and its bytes.
const PATCH_RECORD_BYTES: usize = 32;

impl Keyspace<'_> {
    /// Has the effect of [`Self::put_meta`].
    pub fn overwrite_string(
        &mut self,
        key: Key<'_>,
        value: &[u8],
        meta: &[u8],
        expires: Option<UnixMillis>,
    ) {
        if let Some(ranges) = self.short_patches_to(key, value, meta) {
            self.count_use(key);
            self.patch_ranges(key, 0, value, ranges, expires);
        } else {
            self.put_meta(key, value, meta, expires);
        }
    }

    /// Has the effect of [`Self::store`].
    pub fn overwrite_collection(&mut self, key: Key<'_>, collection: OwnedCollection) {
        if !self.edit_to(key, &collection, None) {
            self.store(key, collection);
        }
    }

    /// The ranges to patch, if they cover at most half of `value`. No record shortens a string, or
    /// changes only its metadata.
    pub(super) fn short_patches_to(
        &mut self,
        key: Key<'_>,
        value: &[u8],
        meta: &[u8],
    ) -> Option<Vec<Range<usize>>> {
        self.changes.as_ref()?;
        let (old, lengths) = (self.inspect(key)?, COMPARED_STRING_BYTES_MIN..=value.len());
        (!old.is_collection && old.meta == meta && lengths.contains(&old.value.len()))
            .then(|| patches(key, old.value, value))
            .filter(|ranges| ranges.iter().map(Range::len).sum::<usize>() <= value.len() / 2)
    }

    /// Writes `bytes` at `offset` of an existing string, and sets its expiry.
    pub(super) fn overwrite_range(
        &mut self,
        key: Key<'_>,
        offset: usize,
        bytes: &[u8],
        expires: Option<UnixMillis>,
    ) {
        let old = self.peek_string(key).and_then(|old| old.get(offset..)).unwrap_or_default();
        let ranges = patches(key, old, bytes);
        self.patch_ranges(key, offset, bytes, ranges, expires);
    }

    /// As [`Self::overwrite_range`], if only these `ranges` of `bytes` differ.
    pub(super) fn patch_ranges(
        &mut self,
        key: Key<'_>,
        offset: usize,
        bytes: &[u8],
        ranges: Vec<Range<usize>>,
        expires: Option<UnixMillis>,
    ) {
        // Backwards, so that the string grows only once.
        for range in ranges.into_iter().rev() {
            self.patch(key, offset + range.start, &bytes[range]);
        }
        self.set_expires(key, expires);
    }

    /// Whether `key` holds a collection that edits may turn into another of this kind. A small one
    /// does not qualify, because edits would not give it the other's order.
    pub(super) fn can_edit_to(&mut self, key: Key<'_>, kind: CollectionType) -> bool {
        self.expire(key);
        let old = self.peek(key).ok().flatten().filter(|_| self.changes.is_some());
        kind != CollectionType::Stream
            && old.is_some_and(|it| {
                it.collection_type() == kind && it.is_large() && !it.has_expiring_fields()
            })
    }

    /// Edits the collection under `key` until it equals `new`. Returns false, and changes nothing,
    /// if that would take many operations.
    pub(super) fn edit_to(
        &mut self,
        key: Key<'_>,
        new: &OwnedCollection,
        expires: Option<UnixMillis>,
    ) -> bool {
        let new = new.read();
        if !new.is_large()
            || new.has_expiring_fields()
            || !self.can_edit_to(key, new.collection_type())
        {
            return false;
        }
        let old = self.peek(key).ok().flatten();
        let Some(old) = old.filter(|it| Difference::is_worthwhile(it.bytes(), new.bytes())) else {
            return false;
        };
        let (mut difference, mut operations) = (Difference::default(), Vec::new());
        while difference.write_page((old, new), usize::MAX, &mut operations)
            && difference.is_short(new)
        {}
        if !difference.is_short(new) {
            return false;
        }
        let edited = self.alter_of_type(key, new.collection_type(), |editor| {
            editor.replay_and_record(&operations)
        });
        self.set_expires_if_different(key, expires);
        matches!(edited, Ok(Some(())))
    }
}

fn patches(key: Key<'_>, old: &[u8], new: &[u8]) -> Vec<Range<usize>> {
    changed_ranges(old, new, PATCH_RECORD_BYTES + key.bytes.len())
}
