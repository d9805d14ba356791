//! The keyspace methods with which commands read and edit collections.

use piccolo_schema::ids::Version;
use piccolo_schema::limits::CHANGE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use super::{Key, Keyspace};
use crate::Entry;
use crate::collection::{
    Collection, CollectionError, CollectionType, Editor, Kind, OwnedCollection,
};
use crate::records::Record;

#[expect(clippy::missing_errors_doc, reason = "see `CollectionError`; an error changes nothing")]
impl Keyspace<'_> {
    /// Like [`Self::get`], but fails if the key holds a collection.
    #[inline]
    pub fn string(&mut self, key: Key<'_>) -> Result<Option<Entry<'_>>, CollectionError> {
        match self.get(key) {
            Some(entry) if entry.is_collection => Err(CollectionError::WrongType),
            found => Ok(found),
        }
    }

    /// The live collection under `key`, or an empty one if the key is absent. Counts a use. Fails
    /// if the key holds another type.
    #[inline]
    pub fn collection(
        &mut self,
        key: Key<'_>,
        kind: Kind,
    ) -> Result<Collection<'_>, CollectionError> {
        self.collection_of_type(key, kind.into())
    }

    /// As [`Self::collection`], for any type.
    pub fn collection_of_type(
        &mut self,
        key: Key<'_>,
        kind: CollectionType,
    ) -> Result<Collection<'_>, CollectionError> {
        if self.policy.counts_uses() {
            self.count_use(key);
        }
        self.expire(key);
        let found = self.tables.selected.collection(key.hash, key.bytes);
        if let Some(lookups) = &mut self.lookups {
            match found {
                Ok(None) => lookups.misses += 1,
                _ => lookups.hits += 1,
            }
        }
        let found = found?.unwrap_or(Collection::empty_of_type(kind));
        if found.collection_type() == kind {
            Ok(found.live_at(self.now))
        } else {
            Err(CollectionError::WrongType)
        }
    }

    /// The collection of any kind under `key`, after [`Self::get`] has checked its expiry. It takes
    /// `&self`, so that several collections can be read at once. Fails if the key holds a string.
    pub fn peek(&self, key: Key<'_>) -> Result<Option<Collection<'_>>, CollectionError> {
        Ok(self.tables.selected.collection(key.hash, key.bytes)?.map(|it| it.live_at(self.now)))
    }

    /// Like [`Self::peek`], for a string. `None` if the key is absent or holds a collection.
    pub fn peek_string(&self, key: Key<'_>) -> Option<&[u8]> {
        let entry = self.tables.selected.get(key.hash, key.bytes)?;
        (!entry.is_collection).then_some(entry.value)
    }

    /// Runs `edit` on the live collection under `key`, or on an empty one if the key is absent. The
    /// key is deleted if the result is empty. If `edit` changes nothing, the version stays and
    /// nothing is recorded.
    #[inline]
    pub fn alter<R>(
        &mut self,
        key: Key<'_>,
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> Result<R, CollectionError> {
        self.alter_of_type(key, kind.into(), edit)
    }

    /// As [`Self::alter`], for any type.
    pub fn alter_of_type<R>(
        &mut self,
        key: Key<'_>,
        kind: CollectionType,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> Result<R, CollectionError> {
        let (expires, version) = match self.get(key) {
            Some(entry) if entry.collection_type() == Some(kind) => (entry.expires, entry.version),
            Some(_) => return Err(CollectionError::WrongType),
            None => {
                let (collection, result) = self.build_of_type(kind, edit);
                self.store(key, collection);
                return Ok(result);
            }
        };
        self.edit_stored(key, expires, version, edit).ok_or(CollectionError::WrongType)
    }

    /// Runs `edit` on the collection of the entry under `key`, which has this expiry and version.
    #[inline]
    pub(super) fn edit_stored<R>(
        &mut self,
        key: Key<'_>,
        expires: Option<UnixMillis>,
        version: Version,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> Option<R> {
        let step = self.find_or_open_undo_step(key);
        let must_save = self.has_undo_log() && step.is_none() && version != self.version;
        let mut collection = if must_save {
            self.tables.selected.take_collection(key.hash, key.bytes)?
        } else {
            self.tables.selected.take_collection_to_edit(key.hash, key.bytes)?
        };
        let bytes_max = self.changes.as_ref().map_or(CHANGE_BYTES_MAX, |it| it.bytes_max());
        let operations = self.changes.as_mut().map(|changes| &mut changes.collection_operations);
        let inverse = step.and_then(|step| self.undo.as_mut()?.inverse_operations_mut(step));
        let inverse_bytes = inverse.as_ref().map_or(0, |inverse| inverse.bytes());
        let mut editor = Editor::new(&mut collection, &self.hasher, operations)
            .with_recorded_bytes_max(bytes_max)
            .with_time(self.now)
            .with_undo_log(inverse);
        let result = edit(&mut editor);
        let has_changed = editor.has_changed();
        if let Some(step) = step {
            self.account_for_recorded_edit(step, inverse_bytes, collection.read());
        } else if has_changed && must_save {
            // The editor has worked on a copy, so the entry still has the old contents.
            self.save_for_undo(key);
        }
        if has_changed {
            self.put_edited_collection(key, collection, expires);
        } else {
            self.tables.put_collection(key.hash, key.bytes, collection, expires, version);
        }
        Some(result)
    }

    /// Runs `edit` on an empty collection without a key. Other collections can be read meanwhile.
    pub fn build<R>(
        &self,
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> (OwnedCollection, R) {
        self.build_of_type(kind.into(), edit)
    }

    /// As [`Self::build`], for any type.
    pub fn build_of_type<R>(
        &self,
        kind: CollectionType,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> (OwnedCollection, R) {
        let mut collection = OwnedCollection::of_type(kind);
        let result = edit(&mut Editor::new(&mut collection, &self.hasher, None));
        (collection, result)
    }

    /// Replaces any value of `key` with a new collection without a TTL. An empty collection deletes
    /// the key.
    pub fn store(&mut self, key: Key<'_>, collection: OwnedCollection) {
        if collection.read().is_empty() {
            self.remove(key);
        } else {
            self.put_collection(key, collection, None);
        }
    }

    /// The live collection under `key`: a copy if it `stays`, otherwise the collection itself, and
    /// the key is deleted. In that case it must be passed to the next [`Self::put_collection`].
    pub fn take_collection(&mut self, key: Key<'_>, stays: bool) -> Option<OwnedCollection> {
        let Entry { expires, version, .. } =
            self.get_no_touch(key).filter(|entry| entry.is_collection)?;
        if !stays {
            self.save_move_source(key);
        }
        let collection = self.tables.selected.take_collection(key.hash, key.bytes)?;
        if !stays {
            self.remove_without_undo(key);
            return Some(collection);
        }
        let copy = collection.clone();
        self.tables.put_collection(key.hash, key.bytes, collection, expires, version);
        Some(copy)
    }

    /// Replaces any value of `key` with a collection. All its elements are replicated.
    pub fn put_collection(
        &mut self,
        key: Key<'_>,
        collection: OwnedCollection,
        expires: Option<UnixMillis>,
    ) {
        if !self.remove(key) {
            self.save_for_undo(key);
        }
        if let Some(changes) = self.changes.as_mut().filter(|changes| !changes.too_long) {
            collection.read().encode_as_operations(
                0,
                changes.bytes_max() + 1,
                &mut changes.collection_operations,
            );
        }
        self.put_edited_collection(key, collection, expires);
        self.save_move_target(key);
    }

    /// Draws other seeds than the same transaction's earlier steps, which have the same time and
    /// version.
    #[must_use]
    pub fn after_steps(mut self, step_count: u32) -> Self {
        self.seeds_drawn = step_count.reverse_bits();
        self
    }

    /// An unpredictable random seed, which differs after each call, change and counted lookup.
    pub fn seed(&mut self, salt: u64) -> u64 {
        self.seeds_drawn = self.seeds_drawn.wrapping_add(1);
        let hits = self.lookups.as_ref().map_or(0, |lookups| lookups.hits);
        let words = [self.now.0, self.version.packed(), hits, self.seeds_drawn.into(), salt];
        self.hasher.hash(words.map(u64::to_le_bytes).as_flattened())
    }

    /// Stores an edited collection with the new version, invalidates its watches, and records and
    /// clears the buffered operations. An empty collection deletes the key instead.
    fn put_edited_collection(
        &mut self,
        key: Key<'_>,
        collection: OwnedCollection,
        expires: Option<UnixMillis>,
    ) {
        let (kind, is_empty) = (collection.read().collection_type(), collection.read().is_empty());
        self.tables.put_collection(key.hash, key.bytes, collection, expires, self.version);
        self.invalidate_watch(key.hash);
        if is_empty {
            self.record_change(key.hash, &Record::Delete(key.bytes));
        } else {
            self.record_collection_edit(key, kind, expires);
        }
        if let Some(changes) = &mut self.changes {
            changes.clear_operations();
        }
    }
}

#[cfg(test)]
mod in_place_tests;
#[cfg(test)]
mod module_type_tests;
#[cfg(test)]
mod tests;
