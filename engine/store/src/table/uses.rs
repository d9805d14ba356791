//! Use counts of entries, and the mutable scan on which eviction and defragmentation are built.

use super::{Parts, SlotTable};
use crate::part::Part;
use crate::raw::Handle;

impl SlotTable {
    /// Counts one more use of the entry under `key`, if there is one.
    pub fn count_use(&mut self, hash: u64, key: &[u8]) {
        if let Ok(handle) = self.parts.part_mut(hash).find(hash, key) {
            handle.count_use();
        }
    }

    /// The use count of the entry under `key`, at most 3. The clock hand decrements it.
    pub fn use_count(&self, hash: u64, key: &[u8]) -> Option<u8> {
        self.parts.part(hash).use_count(hash, key)
    }

    /// Visits the entries in hash order, starting at hash `from`, until the callback returns false.
    /// A few more entries may be visited after that. Returns the hash to resume from; `None` at the
    /// end. `group` is a scratch buffer.
    pub(crate) fn scan_mut(
        &mut self,
        from: u64,
        group: &mut Vec<usize>,
        mut visit: impl FnMut(&mut Handle) -> bool,
    ) -> Option<u64> {
        let mut at = from;
        loop {
            let (first, next_part) = self.parts.bounds(at);
            let part = self.parts.part_mut(at);
            let mut position = part.position(at);
            while let Some(next) = part.collect_run(position, group) {
                position = next;
                let mut keep_going = true;
                for index in &*group {
                    keep_going &= part.handle_mut(*index).is_none_or(&mut visit);
                }
                if !keep_going {
                    return part.first_hash(position).map(|hash| first | hash).or(next_part);
                }
            }
            at = next_part?;
        }
    }
}

impl SlotTable {
    /// Resets [`Self::first_expiry`], once it is known that no entry has a TTL.
    pub(crate) fn clear_first_expiry(&mut self) {
        let mut at = Some(0);
        while let Some(hash) = at {
            let (first, next_part) = self.parts.bounds(hash);
            self.parts.change(first, |part| part.set_first_expiry(u64::MAX));
            at = next_part;
        }
        if let Parts::Many(directory) = &mut self.parts {
            directory.recompute_first_expiry();
        }
    }
}

impl Parts {
    /// For changes that leave buckets and number of entries as they are.
    #[inline]
    pub(super) fn part_mut(&mut self, hash: u64) -> &mut Part {
        match self {
            Self::One(part) => part,
            Self::Many(directory) => directory.part_mut(hash),
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::Version;

    use super::*;
    use crate::content::{Content, Meta, Value};

    fn content(value: &[u8]) -> Content<'_> {
        let (version, meta) = (Version::ZERO, Meta::Set(b""));
        Content { expires: None, version, meta, value: Value::Copy(value) }
    }

    #[test]
    fn uses_are_counted_to_three_in_entries_of_any_width_and_change_nothing_else() {
        for value in [9, 900, 300_000].map(|bytes| vec![b'v'; bytes]) {
            let mut handle = Handle::new(5, 0xba98, b"key", content(&value));
            let counted = [(); 5].map(|()| {
                handle.count_use();
                handle.use_count()
            });
            assert_eq!((counted, handle.hash_bits()), ([1, 2, 3, 3, 3], 0xba9b));
            assert_eq!(handle.replacement(content(b"")).use_count(), 3);
            handle.set_use_count(0);
            assert_eq!((handle.hash_bits(), handle.key()), (0xba98, &b"key"[..]));
            assert_eq!(handle.entry().value, value);
        }
    }
}
