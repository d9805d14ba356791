//! Writes the records that turn another replica's entries into those of this one.
//!
//! The cursor is that of a [snapshot](super::chunks), and the receiver gets the changes behind it
//! in the same way. A cursor cannot separate keys with one hash, so they are replaced together.

use piccolo_ring::group::Cursor;

use super::Tables;
use super::listing::{ListedEntry, Listing};
use crate::KeyHasher;
use crate::records::Record;

impl Tables {
    /// As [`Self::write_chunk`], for a receiver that has the entries in `base`, which must cover
    /// the hash `from`. The chunk ends with `base` at the latest. If the returned cursor is inside
    /// a collection, `write_chunk` continues that collection.
    pub fn write_diff_chunk(
        &self,
        hasher: &KeyHasher,
        base: &Listing,
        from: u64,
        bytes_target: usize,
        output: &mut Vec<u8>,
    ) -> Option<Cursor> {
        debug_assert!(base.hashes().contains(&from));
        let own = self.list(hasher, from..=*base.hashes().end(), bytes_target);
        let last = *own.hashes().end();
        let mut ours = &own.entries[..];
        let mut theirs = &base.entries[base.entries.partition_point(|entry| entry.hash < from)..];
        while let Some(hash) = lowest_hash(ours, theirs).filter(|hash| *hash <= last) {
            let (new, old) = (take_hash(&mut ours, hash), take_hash(&mut theirs, hash));
            if new == old {
                continue;
            }
            for entry in old {
                Record::Delete(&entry.key).write_in(entry.database, output);
            }
            let next = self.write_entries_with_hash(hasher, hash, bytes_target, output);
            if output.len() >= bytes_target || next.is_some_and(|next| next.place > 0) {
                return next;
            }
        }
        last.checked_add(1).map(Cursor::from)
    }
}

fn lowest_hash(ours: &[ListedEntry], theirs: &[ListedEntry]) -> Option<u64> {
    ours.first().into_iter().chain(theirs.first()).map(|entry| entry.hash).min()
}

/// Takes the leading entries with this hash off `entries`.
fn take_hash<'a>(entries: &mut &'a [ListedEntry], hash: u64) -> &'a [ListedEntry] {
    let count = entries.iter().take_while(|entry| entry.hash == hash).count();
    entries.split_off(..count).unwrap_or_default()
}

#[cfg(test)]
mod tests;
