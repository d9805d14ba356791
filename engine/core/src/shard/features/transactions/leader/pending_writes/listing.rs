//! Counts and lists a slot's keys as an attempt sees them, without applying its records again.

use piccolo_command::sweep::SlotKeys;
use piccolo_resp::Reply;
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Key;
use piccolo_store::{Entry, KeyHasher, Tables, WALK_BITS};

use super::copies::Copies;
use super::reads::Listing;
use crate::shard::protocol::with_args;

/// The bits of a hash that fit into a cursor.
const CURSOR_MASK: u64 = u64::MAX << (u64::BITS - WALK_BITS);

/// The keys of the database that both sides have selected: the copies, and the slot's other keys.
pub(crate) struct MergedKeys<'a> {
    pub(crate) slot: &'a Tables,
    /// They have all records.
    pub(crate) copies: &'a Copies,
    pub(crate) hasher: KeyHasher,
    pub(crate) now: UnixMillis,
}

impl MergedKeys<'_> {
    pub(crate) fn answer(&self, listing: Listing<'_>, reply: &mut Reply<'_>) {
        let Self { slot, copies, .. } = self;
        match listing {
            Listing::Count => {
                let replaced = copies.replaced(slot.database(), &slot.selected).keys;
                let count = slot.selected.len() + copies.tables.selected.len();
                reply.integer(count.saturating_sub(replaced) as i64);
            }
            Listing::Keys { pattern } => self.write_matching(pattern, reply),
            Listing::RandomKey { seed } => self.write_key_after(seed, reply),
            Listing::Scan { request } => {
                _ = with_args(request, |args| self.write_page(args, reply));
            }
        }
    }

    /// Visits the entries of both sides in hash order, until `visit` returns false. It gets the
    /// tables of each entry.
    fn merge(&self, from: u64, mut visit: impl FnMut(u64, Entry<'_>, &Tables) -> bool) {
        let Self { slot, copies, ref hasher, .. } = *self;
        let (mut next_copy, mut continues) = (Some(from), true);
        let mut advance_to = |end: u64, original: Option<Entry<'_>>| {
            if let Some(start) = next_copy.take_if(|start| continues && *start <= end) {
                copies.tables.selected.walk(hasher, start, |hash, entry| {
                    if hash > end {
                        next_copy = Some(hash);
                        return false;
                    }
                    continues = continues && visit(hash, entry, &copies.tables);
                    continues
                });
            }
            if let Some(entry) = original.filter(|_| continues) {
                continues = visit(end, entry, slot);
            }
            continues
        };
        if !copies.has_cleared(slot.database()) {
            let is_copied = |key: &[u8]| copies.count(&[key]) > 0;
            let mut gaps = copies.gaps.borrow_mut();
            gaps.walk(slot, hasher, from, is_copied, |hash, entry| advance_to(hash, Some(entry)));
        }
        advance_to(u64::MAX, None);
    }
}

impl SlotKeys for MergedKeys<'_> {
    fn walk(
        &self,
        from: u64,
        entries_max: usize,
        mut visit: impl FnMut(Entry<'_>) -> bool,
    ) -> Option<u64> {
        let (mut examined, mut last_cursor, mut next_cursor) = (0, None, None);
        self.merge(from, |hash, entry, tables| {
            let cursor = hash & CURSOR_MASK;
            if last_cursor.is_some_and(|last| cursor > last) {
                next_cursor = Some(cursor);
                return false;
            }
            let key = Key { bytes: entry.key, hash };
            let has_expired =
                matches!(tables.live_collection(tables.database(), key, self.now), Ok(None));
            examined += 1;
            if !(has_expired || visit(entry)) || examined >= entries_max {
                last_cursor = Some(cursor);
            }
            true
        });
        next_cursor
    }
}
