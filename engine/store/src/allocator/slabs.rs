//! A slab allocator for entries, which mimalloc would round up by as much as a quarter.
//!
//! A slab holds unaligned blocks of one [`SizeClass`], and belongs to an *arena*. A thread
//! allocates in one arena and may free in any. A shard frees its own entries, so the lock of its
//! arena is not contended.
#![expect(unsafe_code, reason = "free blocks hold the links of their list")]

use std::cell::Cell;
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::size_class::{CLASSES_MAX, SLAB_BYTES, SizeClass};
use super::{SPARSE_PAGE_USED_PERCENT_LIMIT, discard_pages, slab_pool};

/// Further threads share the arenas.
const ARENA_COUNT: usize = 256;

/// Ends a free list. No block starts at this offset.
const NO_BLOCK: u16 = u16::MAX;

const _: () = assert!(size_of::<Slab>() <= slab_pool::HEADER_BYTES && SLAB_BYTES <= 1 << 16);

static ARENAS: [Arena; ARENA_COUNT] = [const { Arena::new() }; ARENA_COUNT];

thread_local! {
    static OWN_ARENA: &'static Arena = {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        &ARENAS[THREADS.fetch_add(1, Relaxed) % ARENA_COUNT]
    };
}

/// A block of this class; null if the kernel is out of memory.
pub(super) fn allocate(class: SizeClass) -> *mut u8 {
    OWN_ARENA.with(|arena| *arena).allocate(class)
}

/// Frees a block.
///
/// # Safety
///
/// `block` came from [`allocate`], and is not used again.
pub(super) unsafe fn free(block: *mut u8) {
    // SAFETY: the block is still allocated.
    let (slab, mut lists) = unsafe { lock_slab_of(block) };
    let used = slab.used.replace(slab.used.get() - 1);
    let next = slab.first_free.replace((block.addr() % SLAB_BYTES) as u16);
    // SAFETY: the caller gives up the block, which has at least four bytes.
    unsafe { block.cast::<u16>().write_unaligned(next) };
    if used == slab.capacity.get() {
        lists.insert(slab);
    } else if used == 1 && !slab.is_first() {
        lists.return_to_pool(slab);
    }
}

/// As [`super::is_sparse`], for a block of a slab.
///
/// # Safety
///
/// `block` came from [`allocate`], and is not freed.
pub(super) unsafe fn is_sparse(block: *mut u8) -> bool {
    // SAFETY: same contract.
    let (slab, _lists) = unsafe { lock_slab_of(block) };
    let (used, capacity) = (usize::from(slab.used.get()), usize::from(slab.capacity.get()));
    100 * used < SPARSE_PAGE_USED_PERCENT_LIMIT * capacity && !slab.is_first()
}

/// Gives up the empty slabs that this thread keeps for its next allocations.
pub(super) fn return_empty_slabs() {
    OWN_ARENA.with(|arena| arena.return_empty_slabs());
}

/// Aligned so that two arenas share no cache line.
#[repr(align(64))]
struct Arena {
    lists: Mutex<SlabLists>,
    /// The class index of the newest slab. A class that takes two slabs in a row is growing.
    newest_class: AtomicUsize,
}

impl Arena {
    const fn new() -> Self {
        Self {
            lists: Mutex::new(SlabLists([None; CLASSES_MAX])),
            newest_class: AtomicUsize::new(CLASSES_MAX),
        }
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, SlabLists> {
        self.lists.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn allocate(&'static self, class: SizeClass) -> *mut u8 {
        let mut lists = self.lock();
        let first = &mut lists.0[usize::from(class.index)];
        if first.is_none() {
            *first = self.new_slab(class);
        }
        let Some(slab) = *first else { return ptr::null_mut() };
        let used = slab.used.replace(slab.used.get() + 1);
        if used + 1 == slab.capacity.get() {
            lists.remove(slab);
        }
        let block_at = |offset: u16| slab.start.get().wrapping_add(usize::from(offset));
        if slab.first_free.get() == NO_BLOCK {
            // The used blocks then have no gaps.
            return block_at(used * class.block_bytes.get());
        }
        let block = block_at(slab.first_free.get());
        // SAFETY: the block is in the free list, so `free` has written a link to it.
        slab.first_free.set(unsafe { block.cast::<u16>().read_unaligned() });
        block
    }

    #[cold]
    fn new_slab(&'static self, class: SizeClass) -> Option<&'static Slab> {
        let index = usize::from(class.index);
        let is_growing = self.newest_class.swap(index, Relaxed) == index;
        let unused = class.unused_bytes();
        let has_long_end = unused > SLAB_BYTES / 8;
        let start = slab_pool::take(is_growing && !has_long_end)?.as_ptr();
        if has_long_end {
            // SAFETY: this is the end of a slab that was just taken, and no block reaches it.
            unsafe { discard_pages(start.add(SLAB_BYTES - unused), unused) };
        }
        // SAFETY: the slab is from the pool.
        let slab = unsafe { slab_of(start) };
        slab.arena.set(Some(self));
        slab.start.set(start);
        slab.class_index.set(class.index);
        slab.capacity.set((SLAB_BYTES / usize::from(class.block_bytes.get())) as u16);
        slab.first_free.set(NO_BLOCK);
        Some(slab)
    }

    fn return_empty_slabs(&self) {
        let mut lists = self.lock();
        for slab in lists.0.into_iter().flatten().filter(|slab| slab.used.get() == 0) {
            lists.return_to_pool(slab);
        }
    }
}

/// By class, a doubly linked list of the slabs that are not full. Allocations use the first slab,
/// and only that one may be empty.
struct SlabLists([Option<&'static Slab>; CLASSES_MAX]);

// SAFETY: a slab's header is written only with the lock of its arena, which guards these lists.
unsafe impl Send for SlabLists {}

impl SlabLists {
    /// The first slab stays first until it is full, so that defragmentation moves a block once.
    fn insert(&mut self, slab: &'static Slab) {
        match &mut self.0[usize::from(slab.class_index.get())] {
            Some(first) => {
                slab.previous.set(Some(first));
                slab.next.set(first.next.replace(Some(slab)));
                if let Some(next) = slab.next.get() {
                    next.previous.set(Some(slab));
                }
            }
            none => *none = Some(slab),
        }
    }

    fn remove(&mut self, slab: &Slab) {
        let (previous, next) = (slab.previous.take(), slab.next.take());
        match previous {
            Some(previous) => previous.next.set(next),
            None => self.0[usize::from(slab.class_index.get())] = next,
        }
        if let Some(next) = next {
            next.previous.set(previous);
        }
    }

    #[cold]
    fn return_to_pool(&mut self, slab: &Slab) {
        assert!(slab.used.get() == 0, "the slab is in use");
        self.remove(slab);
        // SAFETY: the slab is from the pool. No block is in use, and no list leads to it.
        unsafe { slab_pool::put(slab.start.get()) };
    }
}

/// The header of a slab. In the pool, it has no links and no used blocks.
struct Slab {
    /// Constant while a block is in use, so the block's owner reads it without a lock.
    arena: Cell<Option<&'static Arena>>,
    start: Cell<*mut u8>,
    previous: Cell<Option<&'static Slab>>,
    next: Cell<Option<&'static Slab>>,
    /// The offset of the last block freed. Each free block starts with the offset of the next.
    first_free: Cell<u16>,
    /// In blocks.
    used: Cell<u16>,
    /// In blocks; at least three.
    capacity: Cell<u16>,
    class_index: Cell<u8>,
}

impl Slab {
    /// Meaningful only if the slab is in a list.
    fn is_first(&self) -> bool {
        self.previous.get().is_none()
    }
}

/// # Safety
///
/// `block` points into a slab that was taken from the pool.
#[inline]
unsafe fn slab_of(block: *mut u8) -> &'static Slab {
    // SAFETY: the header is aligned, large enough and never unmapped. Zeros are a valid `Slab`.
    unsafe { &*slab_pool::header_of(block).cast() }
}

/// # Safety
///
/// `block` came from [`allocate`], and is not freed.
#[inline]
unsafe fn lock_slab_of(block: *mut u8) -> (&'static Slab, MutexGuard<'static, SlabLists>) {
    // SAFETY: the slab of an allocated block is from the pool.
    let slab = unsafe { slab_of(block) };
    (slab, slab.arena.get().expect("a slab in use has an arena").lock())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::{slice, thread};

    use proptest::prelude::*;

    use super::*;

    /// A block that checks its contents when it is dropped.
    struct Block(*mut u8, Vec<u8>);

    // SAFETY: it owns its block.
    unsafe impl Send for Block {}

    impl Block {
        fn new(arena: &'static Arena, bytes: usize, fill: u8) -> Self {
            let class = SizeClass::of(bytes).unwrap();
            let (start, bytes) = (arena.allocate(class), class.block_bytes.get().into());
            assert!(!start.is_null() && start.addr() % SLAB_BYTES + bytes <= SLAB_BYTES);
            // SAFETY: the block has this size.
            unsafe { start.write_bytes(fill, bytes) };
            Self(start, vec![fill; bytes])
        }
    }

    impl Drop for Block {
        fn drop(&mut self) {
            // SAFETY: `new` allocated and filled the block.
            unsafe {
                assert_eq!(slice::from_raw_parts(self.0, self.1.len()), self.1);
                free(self.0);
            }
        }
    }

    fn slab_count(blocks: &[Block]) -> usize {
        blocks.iter().map(|block| block.0.addr() / SLAB_BYTES).collect::<BTreeSet<_>>().len()
    }

    fn holds_no_slab(arena: &Arena) -> bool {
        arena.return_empty_slabs();
        arena.lock().0.iter().all(Option::is_none)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn blocks_keep_their_contents_while_threads_free_each_others(
            steps in prop::collection::vec((0_usize..16, 0_usize..4, 0_u8..40), 1..100),
        ) {
            static PAIR: [Arena; 2] = [const { Arena::new() }; 2];
            let shared: Mutex<[Vec<Block>; 16]> = Mutex::default();
            let run = |arena| {
                for &(at, size, count) in &steps {
                    let bytes = [12, 2600, 8800, 13_000][size];
                    let new = (1..=count).map(|fill| Block::new(arena, bytes, fill)).collect();
                    let old = std::mem::replace(&mut shared.lock().unwrap()[at], new);
                    drop(old);
                    slab_pool::release(size);
                }
            };
            thread::scope(|scope| {
                scope.spawn(|| run(&PAIR[0]));
                run(&PAIR[1]);
            });
            drop(shared);
            prop_assert!(PAIR.iter().all(holds_no_slab));
        }
    }

    #[test]
    fn slabs_of_each_class_are_filled_and_their_freed_blocks_are_reused() {
        static ARENA: Arena = Arena::new();
        let sizes = (1..SLAB_BYTES).filter_map(SizeClass::of).map(|it| it.block_bytes.get().into());
        for bytes in sizes.collect::<BTreeSet<usize>>() {
            let (count, mut blocks) = (2 * (SLAB_BYTES / bytes), Vec::new());
            for _ in 0..2 {
                blocks.extend((blocks.len()..count).map(|at| Block::new(&ARENA, bytes, at as u8)));
                assert_eq!(slab_count(&blocks), 2, "{bytes}");
                blocks = blocks.into_iter().step_by(2).collect();
            }
        }
        assert!(holds_no_slab(&ARENA));
    }

    /// They span two regions.
    #[test]
    fn one_pass_that_moves_sparse_blocks_leaves_full_slabs() {
        static ARENA: Arena = Arena::new();
        let new = |fill| Block::new(&ARENA, SLAB_BYTES / 15 - 16, fill);
        let all: Vec<_> = (0..600 * 15).map(|at| new(at as u8)).collect();
        let mut blocks: Vec<_> = all.into_iter().step_by(5).collect();
        assert_eq!(slab_count(&blocks), 600);
        blocks.sort_by_key(|block| block.1[0]);
        for block in &mut blocks {
            // SAFETY: the block is allocated.
            if unsafe { is_sparse(block.0) } {
                *block = new(1);
            }
        }
        assert_eq!(slab_count(&blocks), 120);
    }
}
