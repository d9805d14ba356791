//! The allocation that holds the buckets of a part.
#![expect(unsafe_code, reason = "an owned array with a 12-byte handle")]

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ops::{Deref, DerefMut};
use std::ptr::{self, NonNull};
use std::slice;

use super::prefetch::prefetch_line;
use super::raw::EntryHandle;

/// An owned array of buckets. It takes 12 bytes, which leaves its owner 4 for other fields.
///
/// `first` is the start of a live allocation of `count` initialized buckets, or dangling if that
/// is zero.
#[repr(C, packed(4))]
pub(super) struct Buckets {
    first: NonNull<Option<EntryHandle>>,
    count: u32,
}

// SAFETY: owns its allocation and the entries in it, which are `Send`.
unsafe impl Send for Buckets {}
// SAFETY: as above: they are `Sync`.
unsafe impl Sync for Buckets {}

impl Buckets {
    /// An empty array; allocates nothing.
    pub(super) const EMPTY: Self = Self { first: NonNull::dangling(), count: 0 };

    /// An array of `count` empty buckets.
    pub(super) fn new(count: u32) -> Self {
        if count == 0 {
            return Self::EMPTY;
        }
        let layout = Self::layout(count);
        // SAFETY: the size is not zero. Zeros are `None`, since `EntryHandle` is a transparent
        // `NonNull`, so the array is initialized.
        let first = unsafe { alloc_zeroed(layout) };
        let Some(first) = NonNull::new(first.cast()) else { handle_alloc_error(layout) };
        Self { first, count }
    }

    /// The size of `count` buckets.
    pub(super) const fn allocation_bytes(count: usize) -> usize {
        count * size_of::<Option<EntryHandle>>()
    }

    /// Prefetches the bucket at `index`.
    #[inline]
    pub(super) fn prefetch(&self, index: usize) {
        let first = self.first;
        prefetch_line(first.as_ptr().wrapping_add(index).cast());
    }

    fn layout(count: u32) -> Layout {
        let align = align_of::<Option<EntryHandle>>();
        // SAFETY: the alignment is that of a type, and 8 * 2^32 is below `isize::MAX`.
        unsafe { Layout::from_size_align_unchecked(Self::allocation_bytes(count as usize), align) }
    }
}

impl Deref for Buckets {
    type Target = [Option<EntryHandle>];

    #[inline]
    fn deref(&self) -> &Self::Target {
        let first = self.first;
        // SAFETY: `first` and `count` describe the array that `self` owns.
        unsafe { slice::from_raw_parts(first.as_ptr(), self.count as usize) }
    }
}

impl DerefMut for Buckets {
    #[inline]
    fn deref_mut(&mut self) -> &mut Self::Target {
        let first = self.first;
        // SAFETY: as above, and `self` is borrowed mutably.
        unsafe { slice::from_raw_parts_mut(first.as_ptr(), self.count as usize) }
    }
}

impl Drop for Buckets {
    fn drop(&mut self) {
        let (first, count) = (self.first, self.count);
        if count == 0 {
            return;
        }
        // SAFETY: the array is owned, its buckets are dropped once, and it was allocated by `new`
        // with this layout.
        unsafe {
            ptr::drop_in_place(&raw mut **self);
            dealloc(first.as_ptr().cast(), Self::layout(count));
        }
    }
}
