//! A bump allocator for short byte strings.
//!
//! Messages between nodes are short and short-lived, and the store is full of long-lived entries of
//! the same sizes. A general allocator would reuse the memory of a freed entry, somewhere in
//! gigabytes of heap, and that cache miss costs more than handling the message.

use bytes::{Bytes, BytesMut};

/// The size of a shared chunk. It is small, because one long-lived slice keeps its whole chunk
/// allocated.
const CHUNK_BYTES: usize = 8 << 10;

/// Longer slices get their own allocation.
const SLICE_BYTES_MAX: usize = 1 << 10;

/// Memory for short byte strings. A chunk is reused once all of its slices are dropped.
#[derive(Debug, Default)]
pub struct Arena {
    /// The unused rest of the current chunk, into which the next short slices are copied.
    chunk: BytesMut,
    /// The buffer that the next slices come from, if it may be retained. A long slice that covers
    /// nearly all of it shares the buffer instead of being copied.
    pub source: Option<Bytes>,
}

impl Arena {
    /// Returns the bytes of `slice` as an owned value. A short slice is copied into the shared
    /// chunk; a long one shares `source` if it covers nearly all of it, or else is copied alone.
    pub fn keep(&mut self, slice: &[u8]) -> Bytes {
        if slice.len() > SLICE_BYTES_MAX {
            return self
                .slice_source_without_copy(slice)
                .unwrap_or_else(|| Bytes::copy_from_slice(slice));
        }
        if self.chunk.capacity() < slice.len() {
            self.start_chunk();
        }
        self.chunk.extend_from_slice(slice);
        self.chunk.split().freeze()
    }

    /// Returns to the start of the chunk, which is in the CPU cache, if all its slices are dropped.
    #[inline]
    pub(crate) fn rewind(&mut self) {
        _ = self.chunk.try_reclaim(CHUNK_BYTES);
    }

    /// Writes to all of the next chunk, so that its cache misses overlap. Each slice would wait for
    /// its own, because counting a reference is an atomic operation.
    #[cold]
    fn start_chunk(&mut self) {
        self.chunk.resize(CHUNK_BYTES, 0);
        self.chunk.clear();
    }

    /// `slice` as a shared part of `source`, if it lies there and `source` is at most 1/16 longer.
    fn slice_source_without_copy(&self, slice: &[u8]) -> Option<Bytes> {
        let source = self.source.as_ref()?;
        let is_in_source = source.as_ptr_range().contains(&slice.as_ptr());
        (is_in_source && source.len() <= slice.len() + slice.len() / 16)
            .then(|| source.slice_ref(slice))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_nearly_all_of_the_source_is_not_copied() {
        let (source, other) = (Bytes::from(vec![1; 9000]), vec![2; 9000]);
        let mut arena = Arena { source: Some(source.clone()), ..Arena::default() };
        let is_shared = |slice: &[u8]| arena.keep(slice).as_ptr() == slice.as_ptr();
        assert_eq!([&source[100..], &source[2000..], &other].map(is_shared), [true, false, false]);
    }

    #[test]
    fn a_chunk_is_rewound_only_when_no_slice_is_left() {
        let mut arena = Arena::default();
        let first = arena.keep(b"first");
        let start = first.as_ptr();
        arena.rewind();
        assert_ne!(arena.keep(b"other").as_ptr(), start);
        assert_eq!(first, b"first"[..]);
        drop(first);
        arena.rewind();
        assert_eq!(arena.keep(b"again").as_ptr(), start);
    }

    #[test]
    fn slices_stay_intact_and_memory_is_reused() {
        let mut arena = Arena::default();
        let slice = |number: usize| vec![number as u8; number % 1500];
        let kept: Vec<Bytes> = (0..3000).map(|number| arena.keep(&slice(number))).collect();
        assert!(kept.iter().enumerate().all(|(number, kept)| *kept == slice(number)));
        drop(kept);
        let addresses = (0..1000).map(|_| arena.keep(&[7; 100]).as_ptr());
        let addresses: std::collections::BTreeSet<_> = addresses.collect();
        assert!(addresses.len() <= 2 * CHUNK_BYTES / 100, "{} places", addresses.len());
    }
}
