//! Long values, held by their entry and by the replies that tell them.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use bytes::{Buf, Bytes};

/// A long value, of which a clone is no copy.
///
/// `Bytes` cannot tell who else holds them. So each clone holds one more `Arc`, and an entry that
/// stores the value a `Weak` besides: whoever reads it knows how many share it, and whether the
/// store has it anyway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Long {
    bytes: Bytes,
    holders: Arc<()>,
}

impl Long {
    /// The part of its bytes that is in memory for the sake of this holder: none while an entry
    /// stores the value, else as much as for each other holder. So readers of a value that is
    /// stored cost nothing, and one that has been written over counts once, however many have it.
    pub fn own_bytes(&self) -> usize {
        match Arc::weak_count(&self.holders) {
            0 => self.bytes.len().div_ceil(Arc::strong_count(&self.holders)),
            _ => 0,
        }
    }

    /// Forgets so many bytes at its start.
    pub fn advance(&mut self, bytes: usize) {
        self.bytes.advance(bytes);
    }
}

impl From<Bytes> for Long {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, holders: Arc::new(()) }
    }
}

impl From<Long> for Bytes {
    fn from(long: Long) -> Self {
        long.bytes
    }
}

impl Deref for Long {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A long value that an entry stores.
#[derive(Clone, Debug)]
pub struct Stored {
    value: Long,
    /// Bytes that are allocated for it: up to this length it grows in place.
    capacity: usize,
    _mark: Weak<()>,
}

impl Stored {
    /// Bytes that it takes beside those of the value: itself, and what counts the holders.
    pub const EXTRA_BYTES: usize = size_of::<Self>() + 2 * size_of::<usize>();

    /// The value, for those who read it.
    pub fn value(&self) -> &Long {
        &self.value
    }

    /// Bytes that are allocated for the value.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Has the value changed in place, unless anybody else holds it. Returns whether it was.
    pub fn change(&mut self, change: impl FnOnce(&mut [u8])) -> bool {
        self.grow_and_change(0, change)
    }

    /// The same, after zeros have made it at least `bytes` long, unless that exceeds its capacity.
    pub(crate) fn grow_and_change(&mut self, bytes: usize, change: impl FnOnce(&mut [u8])) -> bool {
        if bytes > self.capacity {
            return false;
        }
        let mut taken = std::mem::take(&mut self.value.bytes).try_into_mut();
        if let Ok(value) = &mut taken {
            value.resize(bytes.max(value.len()), 0);
            change(value);
        }
        let is_changed = taken.is_ok();
        self.value.bytes = taken.map_or_else(|shared| shared, Bytes::from);
        is_changed
    }
}

impl From<Long> for Stored {
    fn from(value: Long) -> Self {
        Self { _mark: Arc::downgrade(&value.holders), capacity: value.len(), value }
    }
}

/// A value that may grow into the spare capacity of the vector.
impl From<Vec<u8>> for Stored {
    fn from(value: Vec<u8>) -> Self {
        Self { capacity: value.capacity(), ..Long::from(Bytes::from(value)).into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_counts_once_among_its_readers_when_no_entry_stores_it() {
        let stored = Stored::from(Long::from(Bytes::from(vec![7; 900])));
        let readers = [(); 3].map(|()| stored.value().clone());
        let counted = |readers: &[Long]| readers.iter().map(Long::own_bytes).sum::<usize>();
        assert_eq!(counted(&readers), 0);
        // As an entry does that is written anew for its expiry.
        let again = Stored::from(stored.value().clone());
        drop(stored);
        assert_eq!(counted(&readers), 0);
        drop(again);
        assert_eq!(counted(&readers), 900);
        let [first, others @ ..] = readers;
        drop(others);
        assert_eq!(first.own_bytes(), 900, "the others have read it");
    }
}
