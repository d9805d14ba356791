//! The 2-bit use count in each entry, for LRU and LFU eviction.

use super::raw::EntryHandle;

/// The maximum use count. It takes the two lowest stored hash bits, which no split reads.
pub(super) const USES_MAX: u8 = 3;

impl EntryHandle {
    /// The recent use count, up to [`USES_MAX`].
    #[inline]
    pub(super) fn use_count(&self) -> u8 {
        self.stored_hash_bits() as u8 & USES_MAX
    }

    /// Sets the use count.
    #[inline]
    pub(super) fn set_use_count(&mut self, use_count: u8) {
        debug_assert!(use_count <= USES_MAX);
        self.set_hash_bits_low(self.stored_hash_bits() as u8 & !USES_MAX | use_count);
    }

    /// Increments the use count. Writes nothing if it is saturated.
    #[inline]
    pub(super) fn count_use(&mut self) {
        let use_count = self.use_count();
        if use_count < USES_MAX {
            self.set_use_count(use_count + 1);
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
            let mut handle = EntryHandle::new(5, 0xba98, b"key", content(&value));
            let counted = [(); 5].map(|()| {
                handle.count_use();
                handle.use_count()
            });
            assert_eq!((counted, handle.stored_hash_bits()), ([1, 2, 3, 3, 3], 0xba9b));
            assert_eq!(handle.allocate_replacement(content(b"")).use_count(), 3);
            handle.set_use_count(0);
            assert_eq!((handle.stored_hash_bits(), handle.key()), (0xba98, &b"key"[..]));
            assert_eq!(handle.entry().value, value);
        }
    }
}
