//! Chooses between a slab and the global allocator for the memory of an entry.
#![expect(unsafe_code, reason = "frees raw allocations")]

use std::alloc::{Layout, alloc, dealloc};

use super::size_class::SizeClass;
use super::slabs;

/// What decides where an entry is allocated.
#[derive(Clone, Copy)]
pub(crate) struct EntryLayout {
    /// Not empty, and with an alignment of 1.
    pub(crate) layout: Layout,
    pub(crate) is_collection: bool,
}

impl EntryLayout {
    /// Null if there is no memory.
    ///
    /// # Safety
    ///
    /// The size is not zero.
    #[inline]
    pub(crate) unsafe fn allocate(self) -> *mut u8 {
        match self.slab_class() {
            Some(class) => slabs::allocate(class),
            // SAFETY: same contract.
            None => unsafe { alloc(self.layout) },
        }
    }

    /// # Safety
    ///
    /// `start` came from [`Self::allocate`] of an equal layout, and is not used again.
    #[inline]
    pub(crate) unsafe fn free(self, start: *mut u8) {
        // SAFETY: an equal layout chooses the same allocator.
        unsafe {
            match self.slab_class() {
                Some(_) => slabs::free(start),
                None => dealloc(start, self.layout),
            }
        }
    }

    /// As [`super::is_sparse`].
    ///
    /// # Safety
    ///
    /// `start` came from [`Self::allocate`] of an equal layout, and is not freed.
    pub(crate) unsafe fn is_sparse(self, start: *mut u8) -> bool {
        match self.slab_class() {
            // SAFETY: an equal layout chooses the same allocator.
            Some(_) => unsafe { slabs::is_sparse(start) },
            None => super::is_sparse(start),
        }
    }

    /// A collection changes its size with most writes, and would leave a gap in class after class.
    #[inline]
    fn slab_class(self) -> Option<SizeClass> {
        // Valgrind sees no bounds within a slab.
        #[cfg(test)]
        if super::memcheck::is_enabled() {
            return None;
        }
        if self.is_collection { None } else { SizeClass::of(self.layout.size()) }
    }
}
