//! Active expiry in a table: a lower bound on the earliest expiry, and the sweep for expired
//! entries.

use piccolo_schema::time::UnixMillis;

use super::{Parts, SlotTable};
use crate::collection::Collection;
use crate::tables::collection_of;
use crate::{Entry, KeyHasher};

/// The most expired fields that a sweep deletes from one hash, unless it deletes the whole hash.
pub(crate) const SWEEP_FIELDS_MAX: usize = 1024;
/// Deleting a field counts as examining this many entries.
const ENTRIES_PER_FIELD: usize = 2;

/// The state of a sweep that has not reached the end of the table.
pub(super) struct Sweep {
    /// Entries with lower hashes have been examined.
    cursor: u64,
    /// The earliest expiry among the examined entries in the part of `cursor`.
    first_expiry: u64,
}

impl SlotTable {
    /// Number of entries with a time to live, expired ones included.
    pub fn entries_with_ttl(&self) -> usize {
        self.entries_with_ttl as usize
    }

    /// Number of hashes in which a field has a time to live, expired ones included.
    pub fn hashes_with_field_ttl(&self) -> usize {
        self.hashes_with_field_ttl as usize
    }

    /// Whether one of its entries has expired by `now`, or is a hash whose fields all have.
    #[inline]
    pub(crate) fn has_expired(&self, hash: u64, entry: &Entry<'_>, now: UnixMillis) -> bool {
        entry.expires.is_some_and(|at| at <= now)
            || self
                .expiring_hash(|| hash, entry)
                .is_some_and(|it| it.overdue_field_count(now) == it.len())
    }

    /// The earliest time at which one of its entries, or a field of that entry, expires.
    #[inline]
    pub fn first_expiry_of(&self, hash: u64, entry: &Entry<'_>) -> Option<UnixMillis> {
        let of_field = self.expiring_hash(|| hash, entry).and_then(Collection::first_field_expiry);
        entry.expires.into_iter().chain(of_field).min()
    }

    /// The fields of one of its entries, if any of them has an expiry time.
    #[inline]
    pub(crate) fn expiring_hash(
        &self,
        hash: impl FnOnce() -> u64,
        entry: &Entry<'_>,
    ) -> Option<Collection<'_>> {
        entry.has_expiring_fields().then(|| self.collection(hash(), entry.key).ok()?)?
    }

    /// A lower bound on the earliest expiry of an entry or a hash field; `None` if none expires.
    #[inline]
    pub fn first_expiry(&self) -> Option<UnixMillis> {
        let first = match &self.parts {
            Parts::One(part) => part.first_expiry(),
            Parts::Many(directory) => directory.first_expiry(),
        };
        if first == u64::MAX { None } else { Some(UnixMillis(first)) }
    }

    /// Whether a key or field has a [deferred](UnixMillis::is_deferred) expiry time, and none has
    /// had an earlier one. Visits no entry if the table has ordinary expiry times, or none.
    pub fn is_expiry_deferred(&self, hasher: &KeyHasher) -> bool {
        let is_deferred = |at: Option<UnixMillis>| at.is_some_and(UnixMillis::is_deferred);
        is_deferred(self.first_expiry())
            && (self.entries_with_ttl > 0 || self.hashes_with_field_ttl > 0)
            && self.any_entry(hasher, |entry| {
                let collection = collection_of(self, hasher, entry);
                is_deferred(entry.expires)
                    || is_deferred(collection.and_then(Collection::first_field_expiry))
            })
    }

    /// Passes the hash and key of each entry that has expired by `now` to `take`. Examines about
    /// `entries_max` entries from where the last call stopped, and stops at the end of the table.
    /// The caller deletes them; otherwise the next round finds them again. Returns the number of
    /// entries examined, where a skipped part counts as one.
    ///
    /// A hash with expired fields is passed too, and they count as examined entries. The sweep
    /// stays at a hash that has more of them than the caller deletes at once.
    ///
    /// After a full round without changes, [`Self::first_expiry`] is exact, with one exception: a
    /// part of a large table is skipped if its own bound is after `now`, so the result may be a
    /// bound between `now` and the earliest expiry. Either way it is after `now` if no expired
    /// entry is left.
    pub fn sweep_expired(
        &mut self,
        hasher: &KeyHasher,
        now: UnixMillis,
        entries_max: usize,
        mut take: impl FnMut(u64, &[u8]),
    ) -> usize {
        let begin = Sweep { cursor: 0, first_expiry: u64::MAX };
        let mut sweep = self.rare.as_mut().and_then(|it| it.expiry_sweep.take()).unwrap_or(begin);
        self.rare.take_if(|it| it.bytes_saved_by_compression == 0);
        let entries_max = entries_max.max(1);
        let mut left = entries_max;
        loop {
            let (first, next_part) = self.parts.hash_range_of_part(sweep.cursor);
            let skip = sweep.cursor == first
                && matches!(self.parts, Parts::Many(_))
                && self.parts.part(first).first_expiry() > now.0;
            if skip {
                left = left.saturating_sub(1);
            } else if let Some(at) = self.sweep_part(hasher, now, &mut sweep, &mut left, &mut take)
            {
                sweep.cursor = at;
                break;
            } else {
                let exact = sweep.first_expiry;
                self.parts.modify_part_and_totals(first, |part| part.set_first_expiry(exact));
            }
            sweep.first_expiry = u64::MAX;
            let Some(next_part) = next_part else {
                if let Parts::Many(directory) = &mut self.parts {
                    directory.recompute_first_expiry();
                }
                return entries_max - left;
            };
            sweep.cursor = next_part;
            if left == 0 {
                break;
            }
        }
        self.rare.get_or_insert_default().expiry_sweep = Some(sweep);
        entries_max - left
    }

    /// Sweeps the rest of one part. Returns the hash to resume from; `None` if the part is
    /// finished.
    fn sweep_part(
        &self,
        hasher: &KeyHasher,
        now: UnixMillis,
        sweep: &mut Sweep,
        left: &mut usize,
        take: &mut impl FnMut(u64, &[u8]),
    ) -> Option<u64> {
        let part = self.parts.part(sweep.cursor);
        let mut position = part.home_bucket_of_hash(sweep.cursor);
        let mut group = Vec::new();
        while let Some(next) = part.collect_next_bucket_run(position, &mut group) {
            let mut is_unfinished = false;
            for entry in group.iter().filter_map(|index| part.entry(*index)) {
                let fields = self.expiring_hash(|| hasher.hash(entry.key), &entry);
                let of_field = fields.and_then(Collection::first_field_expiry);
                let Some(expiry) = entry.expires.into_iter().chain(of_field).min() else {
                    continue;
                };
                sweep.first_expiry = sweep.first_expiry.min(expiry.0);
                if expiry <= now {
                    take(hasher.hash(entry.key), entry.key);
                    let expired = fields.map_or(0, |fields| fields.overdue_field_count(now));
                    *left = left.saturating_sub(ENTRIES_PER_FIELD * expired);
                    is_unfinished |= expired > SWEEP_FIELDS_MAX;
                }
            }
            if !is_unfinished {
                position = next;
            }
            *left = left.saturating_sub(group.len());
            if *left == 0 || is_unfinished {
                let (first, _) = self.parts.hash_range_of_part(sweep.cursor);
                return part.first_hash_from_bucket(position).map(|hash| first | hash);
            }
        }
        None
    }

    /// Lowers the earliest-expiry bound to `expires` in the part of `hash`, the directory and any
    /// sweep in progress. Does nothing for `None`.
    #[inline]
    pub(super) fn lower_first_expiry(&mut self, hash: u64, expires: Option<UnixMillis>) {
        let Some(UnixMillis(at)) = expires else { return };
        self.parts.modify_part_and_totals(hash, |part| {
            part.set_first_expiry(part.first_expiry().min(at));
        });
        if let Parts::Many(directory) = &mut self.parts {
            directory.lower_first_expiry(at);
        }
        if let Some(sweep) = self.rare.as_mut().and_then(|it| it.expiry_sweep.as_mut()) {
            sweep.first_expiry = sweep.first_expiry.min(at);
        }
    }

    /// Resets [`Self::first_expiry`], once it is known that no entry has a TTL.
    pub(crate) fn clear_first_expiry(&mut self) {
        let mut at = Some(0);
        while let Some(hash) = at {
            let (first, next_part) = self.parts.hash_range_of_part(hash);
            self.parts.modify_part_and_totals(first, |part| part.set_first_expiry(u64::MAX));
            at = next_part;
        }
        if let Parts::Many(directory) = &mut self.parts {
            directory.recompute_first_expiry();
        }
    }
}
