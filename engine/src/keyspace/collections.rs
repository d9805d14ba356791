//! Collections as commands read and change them.

use piccolo_schema::limits::CHANGE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use super::{Key, Keyspace};
use crate::store::Entry;
use crate::store::collection::{Collection, Editor, Kind, OwnedCollection, Unfit};
use crate::store::record::Record;

#[expect(clippy::missing_errors_doc, reason = "`Unfit` says all, and nothing was changed then")]
impl Keyspace<'_> {
    /// The entry that [`Self::get`] finds, if that is no collection.
    #[inline]
    pub fn string(&mut self, key: Key<'_>) -> Result<Option<Entry<'_>>, Unfit> {
        match self.get(key) {
            Some(entry) if entry.is_collection => Err(Unfit::WrongType),
            found => Ok(found),
        }
    }

    /// The live collection under `key`, of which a use is counted; an empty one if there is none.
    pub fn collection(&mut self, key: Key<'_>, kind: Kind) -> Result<Collection<'_>, Unfit> {
        self.get(key);
        let found = self.peek(key)?.unwrap_or(Collection::empty(kind));
        if found.kind() == kind { Ok(found) } else { Err(Unfit::WrongType) }
    }

    /// The collection of any kind that [`Self::get`] has found: several can be read side by side.
    pub fn peek(&self, key: Key<'_>) -> Result<Option<Collection<'_>>, Unfit> {
        self.tables.open.collection(key.hash, key.bytes)
    }

    /// The same for a string; `None` for a collection, too.
    pub fn peek_string(&self, key: Key<'_>) -> Option<&[u8]> {
        let entry = self.tables.open.get(key.hash, key.bytes)?;
        (!entry.is_collection).then_some(entry.value)
    }

    /// Whether [`Self::alter`] would take new elements.
    pub fn may_alter(&mut self, key: Key<'_>, kind: Kind) -> Result<(), Unfit> {
        if self.collection(key, kind)?.is_empty() { self.may_create() } else { Ok(()) }
    }

    /// Has the live collection under `key` edited, or an empty one if there is none. The key holds
    /// it afterwards unless it is empty then.
    pub fn alter<R>(
        &mut self,
        key: Key<'_>,
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> Result<R, Unfit> {
        let (expires, version) = match self.get(key) {
            Some(entry) if entry.kind() == Some(kind) => (entry.expires, entry.version),
            Some(_) => return Err(Unfit::WrongType),
            None => return self.replace(key, kind, edit),
        };
        let step = self.open_step(key);
        let mut collection =
            self.tables.open.take_collection(key.hash, key.bytes).ok_or(Unfit::WrongType)?;
        let operations = self.changes.as_mut().map(|changes| &mut changes.operations);
        let was_small = !collection.read().is_large();
        let inverse = step.and_then(|step| self.undo.as_mut()?.inverse(step));
        let inverse_bytes = inverse.as_ref().map_or(0, |inverse| inverse.bytes());
        let mut editor =
            Editor::new(&mut collection, &self.hasher, operations).with_inverse(inverse);
        let result = edit(&mut editor);
        let has_changed = editor.has_changed();
        if let Some(step) = step {
            self.end_edit(step, inverse_bytes, collection.read());
        } else if has_changed && was_small {
            // The editor has worked on a copy.
            self.save(key);
        }
        if has_changed {
            self.put_altered(key, collection, expires);
        } else {
            self.tables.put_collection(key.hash, key.bytes, collection, expires, version);
        }
        Ok(result)
    }

    /// Has an empty collection edited, which then takes the place of whatever `key` holds.
    pub fn replace<R>(
        &mut self,
        key: Key<'_>,
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> Result<R, Unfit> {
        let (collection, result) = self.build(kind, edit);
        self.store(key, collection).map(|()| result)
    }

    /// Has an empty collection edited that no key holds, while others may be read.
    pub fn build<R>(
        &self,
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> (OwnedCollection, R) {
        let mut collection = OwnedCollection::new(kind);
        let result = edit(&mut Editor::new(&mut collection, &self.hasher, None));
        (collection, result)
    }

    /// Has a new collection take the place of whatever `key` holds; an empty one deletes that.
    pub fn store(&mut self, key: Key<'_>, collection: OwnedCollection) -> Result<(), Unfit> {
        if collection.read().is_empty() {
            self.remove(key);
        } else {
            self.may_create()?;
            self.put_collection(key, collection, None);
        }
        Ok(())
    }

    /// The live collection under `key`: a copy if it `stays`, else itself, and the key is deleted.
    /// The latter must be the next one that [`Self::put_collection`] gets.
    pub fn take_collection(&mut self, key: Key<'_>, stays: bool) -> Option<OwnedCollection> {
        let Entry { expires, version, .. } = self.look(key).filter(|entry| entry.is_collection)?;
        if !stays {
            self.save_move_source(key);
        }
        let collection = self.tables.open.take_collection(key.hash, key.bytes)?;
        if !stays {
            self.remove_saved(key);
            return Some(collection);
        }
        let copy = collection.clone();
        self.tables.put_collection(key.hash, key.bytes, collection, expires, version);
        Some(copy)
    }

    /// Writes a collection in place of whatever `key` holds. Copies are told all its elements.
    pub fn put_collection(
        &mut self,
        key: Key<'_>,
        collection: OwnedCollection,
        expires: Option<UnixMillis>,
    ) {
        if !self.remove(key) {
            self.save(key);
        }
        if let Some(changes) = self.changes.as_mut().filter(|changes| !changes.too_long) {
            collection.read().write(0, CHANGE_BYTES_MAX + 1, &mut changes.operations);
        }
        self.put_altered(key, collection, expires);
        self.save_move_target(key);
    }

    /// A number that nobody can foresee, and another after each call, change and counted lookup.
    pub fn seed(&mut self, salt: u64) -> u64 {
        self.seeds = self.seeds.wrapping_add(1);
        let hits = self.lookups.as_ref().map_or(0, |lookups| lookups.hits);
        let words = [self.now.0, self.version.packed(), hits, self.seeds.into(), salt];
        self.hasher.hash(words.map(u64::to_le_bytes).as_flattened())
    }

    fn may_create(&self) -> Result<(), Unfit> {
        if self.takes_collections { Ok(()) } else { Err(Unfit::OldMember) }
    }

    /// Writes a collection, to which the operations were done that are noted.
    fn put_altered(
        &mut self,
        key: Key<'_>,
        collection: OwnedCollection,
        expires: Option<UnixMillis>,
    ) {
        let (kind, is_empty) = (collection.read().kind(), collection.read().is_empty());
        self.tables.put_collection(key.hash, key.bytes, collection, expires, self.version);
        self.invalidate_watch(key.hash);
        if is_empty {
            self.changed(key.hash, &Record::Delete(key.bytes));
        } else {
            self.altered(key, kind, expires);
        }
        if let Some(changes) = &mut self.changes {
            changes.forget_operations();
        }
    }
}

#[cfg(test)]
mod tests;
