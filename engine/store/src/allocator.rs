//! The global allocator: mimalloc, except that large allocations get their own `mmap`, in huge
//! pages.
//!
//! Twenty clients that each send a 64 MiB value need twenty buffers of that size, which are mostly
//! still empty. mimalloc would reuse memory that is already resident: 1.2 GiB more than needed. A
//! new mapping costs only the pages written to, and is returned to the kernel soon after it is
//! freed.
//!
//! Entries that would fill a size class of mimalloc badly are in slabs instead. Freed blocks of its
//! largest classes are first kept for reuse, and then returned to the kernel.
#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

mod entries;
mod size_class;
mod slab_pool;
mod slabs;
mod spare_blocks;
mod spares;

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long, c_void};
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicPtr, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use mimalloc::MiMalloc;
use piccolo_os::memory;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};
use rustix::param::page_size;

pub(crate) use entries::EntryLayout;
pub use slab_pool::populate_spare_slab;
use spare_blocks::{SpareBlocks, cached_block_bytes};
use spares::{Mapping, SpareMappings};

/// Allocations of at least this size get their own mapping: from four huge pages on, they are
/// faster to fill and free than small pages. 64 MiB take 22 ms instead of 74 ms.
const MMAP_THRESHOLD_BYTES: usize = 8 << 20;

/// Smaller allocations are left to mimalloc alone.
const LARGE_BYTES_MIN: usize = spare_blocks::BLOCK_BYTES_MIN;

/// The alignment of every mapping: the smallest page size.
const MMAP_ALIGNMENT_BYTES: usize = 4096;

/// The size of a huge page.
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Mappings are rounded up to a multiple of this: the largest base page size.
const OS_PAGE_BYTES_MAX: usize = 64 << 10;

/// Every block of mimalloc has this alignment. Its functions for aligned blocks are slower, and pad
/// the size: they put 768 bytes of buckets into the class of 896.
const MIMALLOC_ALIGNMENT_BYTES: usize = 8;

/// The empty slabs that one call of [`age_spares`] returns to the kernel: 16 MiB.
const RELEASED_SLABS_PER_CALL_MAX: usize = 256;

static IS_MEMORY_SHORT: AtomicBool = AtomicBool::new(false);

/// The allocator that a program declares as its `#[global_allocator]`.
#[derive(Clone, Copy, Default, Debug)]
pub struct Allocator;

unsafe extern "C" {
    // Part of mimalloc, but not exposed by its crate.
    safe fn mi_malloc(bytes: usize) -> *mut c_void;
    safe fn mi_zalloc(bytes: usize) -> *mut c_void;
    fn mi_free(start: *mut c_void);
    fn mi_usable_size(start: *const c_void) -> usize;
    safe fn mi_collect(force: bool);
    safe fn mi_heap_new() -> *mut c_void;
    fn mi_heap_collect(heap: *mut c_void, force: bool);
    safe fn mi_option_set(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
    #[cfg(test)]
    safe fn mi_good_size(bytes: usize) -> usize;

    /// Reads how many blocks of a page are in use, which another thread may be changing. A null
    /// heap means any heap.
    fn mi_unsafe_heap_page_is_under_utilized(
        heap: *const c_void,
        start: *const c_void,
        percent: usize,
    ) -> bool;
}

/// A mimalloc page or a slab is sparse if less than this percentage of its blocks is in use.
const SPARSE_PAGE_USED_PERCENT_LIMIT: usize = 80;

/// mimalloc's `mi_option_purge_delay`: the milliseconds for which freed pages stay resident.
const PURGE_DELAY_OPTION: c_int = 15;

/// Keeps freed pages for reuse for 10 s instead of 1 s, which spares overwrites of large values
/// most page faults. Call it before other threads start.
pub fn extend_purge_delay() {
    mi_option_set(PURGE_DELAY_OPTION, 10_000);
}

/// Returns this thread's freed memory to the kernel. On its own, mimalloc does so only during later
/// allocations and frees, which may never come.
pub fn release_free_memory() {
    slabs::return_empty_slabs();
    slab_pool::release(usize::MAX);
    free_spare_blocks(SpareBlocks::make_all_old);
    // A forced collection would also walk the list of free blocks in each page that is still in
    // use, which takes 30 ms after a shard has dropped 64 MiB of small keys.
    mi_collect(false);
    purge_free_pages();
}

/// Returns mimalloc's free pages to the kernel before their delay ends. A forced collection of any
/// heap does that for the whole process, so this collects an empty heap.
fn purge_free_pages() {
    static EMPTY_HEAP: LazyLock<AtomicPtr<c_void>> = LazyLock::new(|| mi_heap_new().into());
    let heap = EMPTY_HEAP.load(Relaxed);
    if heap.is_null() {
        return mi_collect(true);
    }
    // SAFETY: the heap is never deleted, and any thread may use a heap.
    unsafe { mi_heap_collect(heap, true) };
}

/// While this is set, large allocations are not kept for reuse: a few of them, freed between two
/// calls of [`release_free_memory`], can fill a small container.
pub fn set_memory_short(is_short: bool) {
    IS_MEMORY_SHORT.store(is_short, Relaxed);
    if is_short {
        free_spare_blocks(SpareBlocks::make_all_old);
        for Mapping { address, bytes } in
            std::iter::from_fn(|| lock_spare_mappings().take_best_fit(0))
        {
            // SAFETY: a spare is a mapping of that length, and taking it gives exclusive ownership.
            unsafe { unmap(ptr::with_exposed_provenance_mut(address), bytes) };
        }
    }
}

/// Returns some empty slabs to the kernel, and the spare blocks and mappings that were not reused
/// in time. Call several times a second.
pub fn age_spares() {
    slab_pool::release(RELEASED_SLABS_PER_CALL_MAX);
    free_spare_blocks(SpareBlocks::age);
    let old = lock_spare_mappings().age();
    for Mapping { address, bytes } in old.into_iter().flatten() {
        // SAFETY: a spare is a mapping of that length, and removing it gives exclusive ownership.
        unsafe { unmap(ptr::with_exposed_provenance_mut(address), bytes) };
    }
}

/// Locks the process-wide cache of freed mappings that are kept for reuse.
fn lock_spare_mappings() -> MutexGuard<'static, SpareMappings> {
    static SPARES: Mutex<SpareMappings> = Mutex::new(SpareMappings::NONE);
    SPARES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Locks the process-wide cache of freed blocks that are kept for reuse.
fn lock_spare_blocks() -> MutexGuard<'static, SpareBlocks> {
    static SPARES: Mutex<SpareBlocks> = Mutex::new(SpareBlocks::new());
    SPARES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Frees the spare blocks that `age` makes old. The lock is not held during a system call.
fn free_spare_blocks(age: fn(&mut SpareBlocks)) {
    age(&mut lock_spare_blocks());
    for (address, bytes) in std::iter::from_fn(|| lock_spare_blocks().take_old()) {
        // SAFETY: a spare is a block of that length, and taking it gives exclusive ownership.
        unsafe { discard_and_free(ptr::with_exposed_provenance_mut(address), bytes) };
    }
}

/// Whether an allocation is worth moving for defragmentation: its page is mostly empty, and new
/// allocations of its size go to another page.
pub fn is_sparse(start: *const u8) -> bool {
    // mimalloc knows no block of `malloc`. Moving them all lets valgrind check the move.
    #[cfg(test)]
    if memcheck::is_enabled() {
        return true;
    }
    // SAFETY: mimalloc looks the address up, and finds nothing if it does not own it. If another
    // thread allocates in the page meanwhile, the answer may be wrong. That is harmless: the caller
    // moves an entry needlessly, or later.
    unsafe {
        mi_unsafe_heap_page_is_under_utilized(
            ptr::null(),
            start.cast(),
            SPARSE_PAGE_USED_PERCENT_LIMIT,
        )
    }
}

/// Whether `bytes` reaches the threshold and a mapping is aligned enough. The size in `layout` is
/// ignored.
fn needs_own_mmap(bytes: usize, layout: Layout) -> bool {
    bytes >= MMAP_THRESHOLD_BYTES && layout.align() <= MMAP_ALIGNMENT_BYTES
}

/// The size of the block for `bytes`, if such blocks are cached. The size in `layout` is ignored.
fn spare_block_bytes(bytes: usize, layout: Layout) -> Option<usize> {
    cached_block_bytes(bytes).filter(|_| layout.align() <= MIMALLOC_ALIGNMENT_BYTES)
}

/// The size of the mapping for an allocation of `bytes`.
fn mapped_bytes(bytes: usize) -> usize {
    bytes.next_multiple_of(OS_PAGE_BYTES_MAX)
}

/// A spare mapping, not zeroed, trimmed to the size that [`map`] would give; or else a new one.
#[cold]
fn reuse_or_map(bytes: usize) -> *mut u8 {
    let bytes = mapped_bytes(bytes);
    let spare = lock_spare_mappings().take_best_fit(bytes);
    let Some(spare) = spare else { return map(bytes) };
    let start = ptr::with_exposed_provenance_mut::<c_void>(spare.address);
    if spare.bytes > bytes {
        // SAFETY: the tail after the requested bytes is page-aligned and unused.
        unsafe { unmap(start.byte_add(bytes), spare.bytes - bytes) };
    }
    start.cast()
}

/// A new zeroed mapping; null if the kernel is out of memory.
#[cold]
fn map(bytes: usize) -> *mut u8 {
    let bytes = mapped_bytes(bytes);
    // The kernel aligns a mapping to a huge page only if its length is a multiple of one. Otherwise
    // both ends would use small pages: up to 500 page faults, which cost more than the copy itself.
    let aligned_bytes = bytes.next_multiple_of(HUGE_PAGE_BYTES);
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the kernel chooses an unused address.
    let mapped =
        unsafe { mmap_anonymous(ptr::null_mut(), aligned_bytes, protection, MapFlags::PRIVATE) };
    let Ok(start) = mapped else { return ptr::null_mut() };
    if aligned_bytes > bytes {
        // SAFETY: the tail after the requested bytes is page-aligned and unused.
        unsafe { unmap(start.byte_add(bytes), aligned_bytes - bytes) };
    }
    // SAFETY: the mapping is new and has this length.
    unsafe { memory::set_huge_pages(start, bytes, true) };
    start.cast()
}

// SAFETY: the layout alone decides which allocator owns an allocation, so it is freed where it came
// from. A mapping has at least the requested size, is page-aligned, and is exclusively the caller's
// until it is freed. Nothing here panics.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() >= LARGE_BYTES_MIN {
            // SAFETY: same contract.
            return unsafe { alloc_large(layout) };
        }
        if layout.align() <= MIMALLOC_ALIGNMENT_BYTES {
            return mi_malloc(layout.size()).cast();
        }
        // SAFETY: same contract.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.size() >= LARGE_BYTES_MIN {
            // SAFETY: same contract.
            return unsafe { alloc_large_zeroed(layout) };
        }
        if layout.align() <= MIMALLOC_ALIGNMENT_BYTES {
            return mi_zalloc(layout.size()).cast();
        }
        // SAFETY: as above.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        if layout.size() >= LARGE_BYTES_MIN {
            // SAFETY: same contract.
            unsafe { dealloc_large(start, layout) }
        } else {
            // SAFETY: as above; it came from mimalloc, with the same layout.
            unsafe { MiMalloc.dealloc(start, layout) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, start: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        if layout.size().max(bytes) >= LARGE_BYTES_MIN {
            // SAFETY: same contract.
            return unsafe { self.realloc_large(start, layout, bytes) };
        }
        // SAFETY: as above; it came from mimalloc, with the same layout.
        unsafe { MiMalloc.realloc(start, layout, bytes) }
    }
}

impl Allocator {
    /// Reallocates from or to at least [`LARGE_BYTES_MIN`].
    ///
    /// # Safety
    ///
    /// As for [`GlobalAlloc::realloc`].
    #[cold]
    unsafe fn realloc_large(&self, start: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        let place = |bytes| (needs_own_mmap(bytes, layout), spare_block_bytes(bytes, layout));
        match (place(layout.size()), place(bytes)) {
            // SAFETY: same contract; it came from mimalloc, with the same layout.
            ((false, None), (false, None)) => unsafe { MiMalloc.realloc(start, layout, bytes) },
            // SAFETY: it came from `map` with the same layout.
            ((true, _), (true, _)) => unsafe { remap(start.cast(), layout.size(), bytes) },
            ((_, Some(old_block)), (_, Some(new_block))) if old_block == new_block => start,
            // SAFETY: same contract.
            _ => unsafe { self.realloc_by_copy(start, layout, bytes) },
        }
    }

    /// Reallocates by copying, from or to a cached block or a mapping of its own.
    ///
    /// # Safety
    ///
    /// As for [`GlobalAlloc::realloc`].
    #[cold]
    unsafe fn realloc_by_copy(&self, start: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that `bytes` is not zero and is a valid size for this
        // alignment.
        let new = unsafe { self.alloc(Layout::from_size_align_unchecked(bytes, layout.align())) };
        if !new.is_null() {
            // SAFETY: both allocations have this many bytes, and the new one is not aliased. The
            // old one came from this allocator with this layout, and is not used again.
            unsafe {
                new.copy_from_nonoverlapping(start, layout.size().min(bytes));
                self.dealloc(start, layout);
            }
        }
        new
    }
}

/// Allocates at least [`LARGE_BYTES_MIN`].
///
/// # Safety
///
/// As for [`GlobalAlloc::alloc`].
#[cold]
unsafe fn alloc_large(layout: Layout) -> *mut u8 {
    if let Some(bytes) = spare_block_bytes(layout.size(), layout) {
        let spare = lock_spare_blocks().take(bytes);
        spare.map_or_else(
            || allocate_trimmed(mi_malloc, bytes, layout),
            ptr::with_exposed_provenance_mut,
        )
    } else if needs_own_mmap(layout.size(), layout) {
        reuse_or_map(layout.size())
    } else if layout.align() <= MIMALLOC_ALIGNMENT_BYTES {
        allocate_trimmed(mi_malloc, layout.size(), layout)
    } else {
        // SAFETY: same contract.
        unsafe { MiMalloc.alloc(layout) }
    }
}

/// As [`alloc_large`], with zeroed memory.
///
/// # Safety
///
/// As for [`GlobalAlloc::alloc_zeroed`].
#[cold]
unsafe fn alloc_large_zeroed(layout: Layout) -> *mut u8 {
    if let Some(bytes) = spare_block_bytes(layout.size(), layout) {
        let Some(address) = lock_spare_blocks().take(bytes) else {
            return allocate_trimmed(mi_zalloc, bytes, layout);
        };
        let start = ptr::with_exposed_provenance_mut::<u8>(address);
        // SAFETY: a spare has at least this size, and taking it gives exclusive ownership.
        unsafe { start.write_bytes(0, layout.size()) };
        start
    } else if needs_own_mmap(layout.size(), layout) {
        map(layout.size())
    } else if layout.align() <= MIMALLOC_ALIGNMENT_BYTES {
        allocate_trimmed(mi_zalloc, layout.size(), layout)
    } else {
        // SAFETY: same contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }
}

/// Allocates a block of at least `bytes`, which covers `layout`. A block can be a quarter too long,
/// and resident from an earlier use, so a long unused end is returned to the kernel.
fn allocate_trimmed(
    allocate: extern "C" fn(usize) -> *mut c_void,
    bytes: usize,
    layout: Layout,
) -> *mut u8 {
    let start = allocate(bytes);
    // SAFETY: the block is mimalloc's, or null, whose size is 0.
    let unused = unsafe { mi_usable_size(start) }.saturating_sub(layout.size());
    if unused > layout.size() / 8 {
        // SAFETY: this range is the end of the new block, beyond the layout.
        unsafe { discard_pages(start.cast::<u8>().add(layout.size()), unused) };
    }
    start.cast()
}

/// Frees an allocation of at least [`LARGE_BYTES_MIN`]. While memory is short, it is returned to
/// the kernel at once.
///
/// # Safety
///
/// As for [`GlobalAlloc::dealloc`].
#[cold]
unsafe fn dealloc_large(start: *mut u8, layout: Layout) {
    let is_short = IS_MEMORY_SHORT.load(Relaxed);
    if let Some(bytes) = spare_block_bytes(layout.size(), layout) {
        if is_short || !lock_spare_blocks().try_insert(start.expose_provenance(), bytes) {
            // SAFETY: it is mimalloc's block of this size, and the caller no longer uses it.
            unsafe { discard_and_free(start, bytes) };
        }
    } else if needs_own_mmap(layout.size(), layout) {
        // SAFETY: it came from `map` with the same layout, and the caller no longer uses it.
        unsafe { keep_spare_or_unmap(start.cast(), layout.size()) };
    } else if is_short {
        // SAFETY: it came from mimalloc with this size, and the caller no longer uses it.
        unsafe { discard_and_free(start, layout.size()) };
    } else {
        // SAFETY: it came from mimalloc, with the same layout.
        unsafe { MiMalloc.dealloc(start, layout) };
    }
}

/// Returns a block's pages to the kernel, and the block to mimalloc.
///
/// # Safety
///
/// `start` came from mimalloc with at least this size, and is not used again.
#[cold]
unsafe fn discard_and_free(start: *mut u8, bytes: usize) {
    // SAFETY: same contract.
    unsafe {
        discard_pages(start, bytes);
        mi_free(start.cast());
    }
}

/// Returns the whole pages within a range to the kernel.
///
/// # Safety
///
/// The caller owns the range, and no longer needs its contents.
unsafe fn discard_pages(start: *mut u8, bytes: usize) {
    let skipped = start.addr().next_multiple_of(page_size()) - start.addr();
    let discarded = bytes.saturating_sub(skipped) / page_size() * page_size();
    if discarded > 0 {
        // SAFETY: these pages lie within the range.
        unsafe { memory::discard(start.add(skipped).cast(), discarded) };
    }
}

/// Keeps a freed mapping as a spare, or unmaps it.
///
/// # Safety
///
/// As for [`unmap`].
#[cold]
unsafe fn keep_spare_or_unmap(start: *mut c_void, bytes: usize) {
    let mapping = Mapping { address: start.expose_provenance(), bytes: mapped_bytes(bytes) };
    if IS_MEMORY_SHORT.load(Relaxed) || !lock_spare_mappings().try_insert(mapping) {
        // SAFETY: same contract.
        unsafe { unmap(start, bytes) };
    }
}

/// Returns a mapping to the kernel.
///
/// # Safety
///
/// `start` came from [`map`] with this length, and is not used again.
#[cold]
unsafe fn unmap(start: *mut c_void, bytes: usize) {
    // SAFETY: the mapping has this length and is unused.
    let done = unsafe { munmap(start, mapped_bytes(bytes)) };
    // This fails only if the kernel cannot record the resulting hole. The mapping then leaks.
    done.unwrap_or_default();
}

/// Resizes a mapping, at another address if necessary. Linux does so without copying.
///
/// # Safety
///
/// `start` came from [`map`] with length `old`, and is not used again unless the result is null.
#[cold]
unsafe fn remap(start: *mut c_void, old: usize, new: usize) -> *mut u8 {
    // SAFETY: the mapping has this length, and the caller owns it.
    unsafe { memory::remap(start, mapped_bytes(old), mapped_bytes(new)) }.cast()
}

/// Valgrind cannot see mimalloc's blocks, so `tests/checks/valgrind/run` switches unit tests to
/// `malloc`. The switch is made at run time, which saves a second build of this crate.
#[cfg(test)]
pub(crate) mod memcheck {
    use std::alloc::{GlobalAlloc, Layout, System};
    use std::ffi::c_char;
    use std::sync::LazyLock;

    unsafe extern "C" {
        /// Unlike `std::env::var_os`, it does not allocate.
        fn getenv(name: *const c_char) -> *const c_char;
    }

    /// Whether `PICCOLO_MEMCHECK` was set at the first allocation of the process.
    pub(crate) fn is_enabled() -> bool {
        static IS_ENABLED: LazyLock<bool> = LazyLock::new(|| {
            // SAFETY: the name ends in a zero, and no test changes the environment.
            !unsafe { getenv(c"PICCOLO_MEMCHECK".as_ptr()) }.is_null()
        });
        *IS_ENABLED
    }

    fn chosen() -> &'static dyn GlobalAlloc {
        if is_enabled() { &System } else { &super::Allocator }
    }

    /// [`super::Allocator`], or `malloc` with exact sizes if [`is_enabled`].
    pub(crate) struct TestAllocator;

    // SAFETY: all calls of a process go to the same allocator, with their arguments unchanged.
    unsafe impl GlobalAlloc for TestAllocator {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            // SAFETY: same contract.
            unsafe { chosen().alloc(layout) }
        }

        unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
            // SAFETY: same contract.
            unsafe { chosen().alloc_zeroed(layout) }
        }

        unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
            // SAFETY: same contract.
            unsafe { chosen().dealloc(start, layout) }
        }

        unsafe fn realloc(&self, start: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
            // SAFETY: same contract.
            unsafe { chosen().realloc(start, layout, bytes) }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use proptest::prelude::*;

    use super::*;

    /// Distance between the bytes that are written and checked: one per page, at varying offsets.
    const STRIDE: usize = 4099;

    #[test]
    fn the_number_of_the_purge_delay_names_an_option_with_its_default() {
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 1000);
    }

    /// An allocation and the pattern that it should contain.
    struct Allocation {
        start: *mut u8,
        layout: Layout,
        fill: u8,
    }

    impl Allocation {
        fn new(bytes: usize, fill: u8, zeroed: bool) -> Self {
            let layout = Layout::from_size_align(bytes, 8).unwrap();
            // SAFETY: the size is not zero.
            let start = unsafe {
                if zeroed { Allocator.alloc_zeroed(layout) } else { Allocator.alloc(layout) }
            };
            assert!(!start.is_null() && start.addr().is_multiple_of(8));
            let mut allocation = Self { start, layout, fill: 0 };
            if zeroed {
                allocation.check();
            }
            allocation.fill(fill);
            allocation
        }

        fn offsets(&self) -> impl Iterator<Item = usize> + use<> {
            let last = self.layout.size() - 1;
            (0..last).step_by(STRIDE).chain([last])
        }

        fn fill(&mut self, fill: u8) {
            self.fill = fill;
            for offset in self.offsets() {
                // SAFETY: the offset is within the allocation.
                unsafe { self.start.add(offset).write(fill ^ offset as u8) };
            }
        }

        fn check(&self) {
            for offset in self.offsets() {
                // SAFETY: the offset is within the allocation, and was written or zeroed.
                let found = unsafe { self.start.add(offset).read() };
                let wanted = if self.fill == 0 { 0 } else { self.fill ^ offset as u8 };
                assert_eq!(found, wanted, "at {offset} of {}", self.layout.size());
            }
        }

        fn resize(&mut self, bytes: usize) {
            let kept = self.layout.size().min(bytes);
            // SAFETY: the allocation came from this allocator with this layout.
            self.start = unsafe { Allocator.realloc(self.start, self.layout, bytes) };
            assert!(!self.start.is_null());
            self.layout = Layout::from_size_align(bytes, 8).unwrap();
            for offset in (0..kept - 1).step_by(STRIDE) {
                // SAFETY: the offset is within the allocation, and was written before the move.
                let found = unsafe { self.start.add(offset).read() };
                assert_eq!(found, self.fill ^ offset as u8, "at {offset} of {kept}");
            }
            self.fill(self.fill);
        }
    }

    impl Drop for Allocation {
        fn drop(&mut self) {
            // SAFETY: the allocation came from this allocator with this layout.
            unsafe { Allocator.dealloc(self.start, self.layout) };
        }
    }

    #[test]
    fn an_array_of_words_that_fills_a_size_class_is_not_padded() {
        for (bytes, zeroed) in [(768, true), (1536, false), (32 << 10, true)] {
            let allocation = Allocation::new(bytes, 1, zeroed);
            // SAFETY: the allocation is live, and mimalloc's.
            assert_eq!(unsafe { mi_usable_size(allocation.start.cast()) }, bytes);
        }
    }

    /// Whether the page at this address is resident (source: Linux, `pagemap.rst`).
    #[cfg(target_os = "linux")]
    fn is_resident(address: usize) -> bool {
        use std::os::unix::fs::FileExt;
        let (map, mut entry) = (std::fs::File::open("/proc/self/pagemap").unwrap(), [0; 8]);
        map.read_exact_at(&mut entry, (address / page_size() * 8) as u64).unwrap();
        u64::from_ne_bytes(entry) >> 63 == 1
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn freed_blocks_do_not_stay_resident_beside_a_live_one() {
        // That variant leaves it to the kernel when to take the pages.
        if piccolo_os::IS_PORTABLE {
            return;
        }
        for bytes in [90_000, 200_000, 450_000].into_iter().filter(|it| *it > 2 * page_size()) {
            let mut all: Vec<_> = (0..64).map(|_| Allocation::new(bytes, 1, false)).collect();
            let freed: Vec<_> = (0..8)
                .flat_map(|index| all.drain(index + 1..index + 8).collect::<Vec<_>>())
                .map(|allocation| allocation.start.addr() + bytes / 2)
                .collect();
            release_free_memory();
            // Other tests may reuse a few.
            let resident = freed.iter().filter(|address| is_resident(**address)).count();
            assert!(resident < freed.len() / 2, "{resident} blocks of {bytes} bytes");
            all.iter().for_each(Allocation::check);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn free_pages_of_small_blocks_do_not_stay_resident() {
        let all: Vec<_> = (0..50_000).map(|_| Allocation::new(1000, 1, false)).collect();
        let freed: Vec<_> = all.iter().step_by(100).map(|it| it.start.addr()).collect();
        drop(all);
        release_free_memory();
        // Other tests may reuse some.
        let resident = freed.iter().filter(|address| is_resident(**address)).count();
        assert!(resident < freed.len() / 2, "{resident} of {} blocks", freed.len());
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "it compares two real durations")]
    fn releasing_memory_does_not_visit_the_free_blocks_of_pages_in_use() {
        let share_of_freeing = || {
            let mut all: Vec<_> = (0..1_000_000).map(|_| Allocation::new(64, 1, false)).collect();
            all.sort_by_cached_key(|it| it.start.addr().wrapping_mul(0x9e37_79b9_7f4a_7c15));
            // mimalloc walks a page's list of newly freed blocks only beside older free blocks.
            all.truncate(950_000);
            release_free_memory();
            let start = Instant::now();
            all.truncate(500_000);
            let freed = start.elapsed();
            release_free_memory();
            start.elapsed().div_duration_f64(freed) - 1.0
        };
        // Other tests can delay an attempt.
        assert!((0..5).any(|_| share_of_freeing() < 0.2));
    }

    fn bytes() -> impl Strategy<Value = usize> {
        let large = MMAP_THRESHOLD_BYTES;
        prop_oneof![
            1_usize..10_000,
            LARGE_BYTES_MIN - 5_000..2 * LARGE_BYTES_MIN,
            LARGE_BYTES_MIN..1 << 20,
            large - 5_000..large + 5_000,
            large..3 * large
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// Each allocation keeps its contents, whatever happens to the others.
        #[test]
        fn allocations_of_all_sizes_keep_their_contents(
            steps in prop::collection::vec((0_usize..4, bytes(), 1_u8.., 0_u8..4), 1..30),
        ) {
            let mut allocations: [Option<Allocation>; 4] = [const { None }; 4];
            for (index, bytes, fill, kind) in steps {
                match (&mut allocations[index], kind) {
                    (Some(allocation), 0 | 1) => allocation.resize(bytes),
                    (Some(_), 2) => allocations[index] = None,
                    (allocation, _) => *allocation = Some(Allocation::new(bytes, fill, kind == 3)),
                }
                age_spares();
                set_memory_short(fill.is_multiple_of(3));
                for allocation in allocations.iter().flatten() {
                    allocation.check();
                }
            }
        }
    }
}
