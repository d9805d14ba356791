//! The memory of the process: mimalloc's, but what is large is mapped on its own, in huge pages.
//!
//! Twenty clients that each send a value of 64 MiB need twenty times the room for it, though most
//! of it is empty yet. mimalloc would give them memory that was used before and that the system
//! still counts: 1.2 GiB more than is needed. A new mapping takes what is written into it, and
//! gives it back within a moment.
#![expect(unsafe_code, reason = "whoever hands out memory speaks of places and lengths")]

mod spares;

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;
use std::ptr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use mimalloc::MiMalloc;
use rustix::mm::{Advice, MapFlags, MremapFlags, ProtFlags};
use rustix::mm::{madvise, mmap_anonymous, mremap, munmap};

use spares::{Mapping, Spares};

/// Bytes from which on memory is mapped on its own: with four huge pages it fills and empties
/// faster than in small ones. 64 MiB take 22 ms in place of 74.
const MAPPED_BYTES_MIN: usize = 8 << 20;

/// Every mapping begins at a page, and no page is smaller.
const ALIGN_MAX: usize = 4096;

/// Bytes of a huge page.
const HUGE_BYTES: usize = 2 << 20;

/// Bytes of which mappings have a multiple: no page is larger.
const PAGE_BYTES_MAX: usize = 64 << 10;

/// What a program puts into its `#[global_allocator]`.
#[derive(Clone, Copy, Default, Debug)]
pub struct Allocator;

unsafe extern "C" {
    /// Of mimalloc, whose crate does not name it.
    safe fn mi_collect(force: bool);

    /// Of mimalloc, too. Reads how many blocks of a page are used, which another thread may change
    /// at that moment; no heap means any.
    fn mi_unsafe_heap_page_is_under_utilized(
        heap: *const c_void,
        start: *const c_void,
        percent: usize,
    ) -> bool;
}

/// Percent of the blocks around a piece of memory below which too few are used.
const USED_PERCENT_MIN: usize = 80;

/// Tells the system what this thread has freed. mimalloc does so with the next pieces that it hands
/// out or takes back, which may be never.
pub fn give_back() {
    mi_collect(true);
}

/// Gives those spare mappings back that nobody has wanted. To be called several times a second.
pub fn age_spares() {
    let old = spares().age();
    for Mapping { address, bytes } in old.into_iter().flatten() {
        // SAFETY: a spare is a mapping of that length, and whoever takes it out has it alone.
        unsafe { unmap(ptr::with_exposed_provenance_mut(address), bytes) };
    }
}

fn spares() -> MutexGuard<'static, Spares> {
    static SPARES: Mutex<Spares> = Mutex::new(Spares::NONE);
    SPARES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether a piece of memory keeps others from being used: few pieces are left around it, and new
/// ones of its size go elsewhere.
pub fn is_sparse(start: *const u8) -> bool {
    // mimalloc knows no block of `malloc`. Moving them all lets valgrind check the move.
    #[cfg(test)]
    if memcheck::is_enabled() {
        return true;
    }
    // SAFETY: mimalloc looks the place up, and finds nothing if it is not its own. If another
    // thread takes memory there meanwhile, the answer may be wrong, which does no harm: whoever
    // asks moves an entry in vain, or not yet.
    unsafe { mi_unsafe_heap_page_is_under_utilized(ptr::null(), start.cast(), USED_PERCENT_MIN) }
}

fn is_mapped(bytes: usize, layout: Layout) -> bool {
    bytes >= MAPPED_BYTES_MIN && layout.align() <= ALIGN_MAX
}

/// Bytes of the mapping for so many.
fn mapped_bytes(bytes: usize) -> usize {
    bytes.next_multiple_of(PAGE_BYTES_MAX)
}

/// A spare mapping with whatever it holds, cut to what [`map`] would give; else a new one.
#[cold]
fn reuse_or_map(bytes: usize) -> *mut u8 {
    let bytes = mapped_bytes(bytes);
    let spare = spares().take(bytes);
    let Some(spare) = spare else { return map(bytes) };
    let start = ptr::with_exposed_provenance_mut::<c_void>(spare.address);
    if spare.bytes > bytes {
        // SAFETY: what lies behind the bytes asked for begins at a page, and is nobody's.
        unsafe { unmap(start.byte_add(bytes), spare.bytes - bytes) };
    }
    start.cast()
}

/// New memory, all zeroes; null if the system has none.
#[cold]
fn map(bytes: usize) -> *mut u8 {
    let bytes = mapped_bytes(bytes);
    // Only what is as long as huge pages begins where one does. Else both of its ends would lie in
    // small ones: up to five hundred faults, which take longer than to copy what is between.
    let whole = bytes.next_multiple_of(HUGE_BYTES);
    let readable = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the system chooses a place where nothing is.
    let mapped = unsafe { mmap_anonymous(ptr::null_mut(), whole, readable, MapFlags::PRIVATE) };
    let Ok(start) = mapped else { return ptr::null_mut() };
    if whole > bytes {
        // SAFETY: what lies behind the bytes asked for begins at a page, and is nobody's.
        unsafe { unmap(start.byte_add(bytes), whole - bytes) };
    }
    // SAFETY: the mapping is new and has so many bytes. What it holds stays as it is.
    let huge = unsafe { madvise(start, bytes, Advice::LinuxHugepage) };
    // Where there are no huge pages, small ones do as well.
    huge.map_or(start, |()| start).cast()
}

// SAFETY: the layout alone decides whose a piece of memory is, so that it goes back to where it
// came from. A mapping has at least the bytes asked for, begins at a page, and belongs to nobody
// else until it is given back; nothing here panics.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout.size(), layout) {
            return reuse_or_map(layout.size());
        }
        // SAFETY: the caller's promise is just what is asked for.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout.size(), layout) {
            return map(layout.size());
        }
        // SAFETY: as above.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        if is_mapped(layout.size(), layout) {
            // SAFETY: it came from `map` with the same layout, and the caller is done with it.
            unsafe { keep_or_unmap(start.cast(), layout.size()) }
        } else {
            // SAFETY: as above; it came from there, with the same layout.
            unsafe { MiMalloc.dealloc(start, layout) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, start: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        match (is_mapped(layout.size(), layout), is_mapped(bytes, layout)) {
            // SAFETY: as above; it came from there, with the same layout.
            (false, false) => unsafe { MiMalloc.realloc(start, layout, bytes) },
            // SAFETY: it came from `map` with the same layout.
            (true, true) => unsafe { remap(start.cast(), layout.size(), bytes) },
            // SAFETY: the caller's promise is just what is asked for.
            _ => unsafe { self.change_place(start, layout, bytes) },
        }
    }
}

impl Allocator {
    /// # Safety
    ///
    /// As for [`GlobalAlloc::realloc`].
    #[cold]
    unsafe fn change_place(&self, start: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller promises that so many bytes fit a layout of this alignment, and that
        // there is at least one.
        let new = unsafe { self.alloc(Layout::from_size_align_unchecked(bytes, layout.align())) };
        if !new.is_null() {
            // SAFETY: both have so many bytes, and the new piece is nobody else's. The old one came
            // from here with this layout, and is not used again.
            unsafe {
                new.copy_from_nonoverlapping(start, layout.size().min(bytes));
                self.dealloc(start, layout);
            }
        }
        new
    }
}

/// Keeps a mapping as a spare, or gives it back.
///
/// # Safety
///
/// As for [`unmap`].
#[cold]
unsafe fn keep_or_unmap(start: *mut c_void, bytes: usize) {
    let mapping = Mapping { address: start.expose_provenance(), bytes: mapped_bytes(bytes) };
    if !spares().keep(mapping) {
        // SAFETY: the caller's promise is just what is asked for.
        unsafe { unmap(start, bytes) };
    }
}

/// Gives a mapping back.
///
/// # Safety
///
/// `start` came from [`map`] with this length, and is not used again.
#[cold]
unsafe fn unmap(start: *mut c_void, bytes: usize) {
    // SAFETY: the mapping is as long, and nobody's.
    let done = unsafe { munmap(start, mapped_bytes(bytes)) };
    // The system refuses only if it cannot note the hole that would be left: then the piece stays.
    done.unwrap_or_default();
}

/// Gives a mapping another length, at another place if need be. Nothing is copied.
///
/// # Safety
///
/// `start` came from [`map`] with a length of `old`, and is not used again unless this is null.
#[cold]
unsafe fn remap(start: *mut c_void, old: usize, new: usize) -> *mut u8 {
    // SAFETY: the mapping is as long, and the caller's.
    let moved =
        unsafe { mremap(start, mapped_bytes(old), mapped_bytes(new), MremapFlags::MAYMOVE) };
    moved.map_or(ptr::null_mut(), <*mut c_void>::cast)
}

/// Valgrind cannot see mimalloc's blocks, so `tests/valgrind/run` switches unit tests to `malloc`.
/// The switch is made at run time, which saves a second build of this crate.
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
    use proptest::prelude::*;

    use super::*;

    /// Bytes between those that are written and looked at: one in each page, at other places.
    const STRIDE: usize = 4099;

    /// A piece of memory that knows what it holds.
    struct Piece {
        start: *mut u8,
        layout: Layout,
        fill: u8,
    }

    impl Piece {
        fn new(bytes: usize, fill: u8, zeroed: bool) -> Self {
            let layout = Layout::from_size_align(bytes, 8).unwrap();
            // SAFETY: there is at least one byte.
            let start = unsafe {
                if zeroed { Allocator.alloc_zeroed(layout) } else { Allocator.alloc(layout) }
            };
            assert!(!start.is_null() && start.addr().is_multiple_of(8));
            let mut piece = Self { start, layout, fill: 0 };
            if zeroed {
                piece.check();
            }
            piece.fill(fill);
            piece
        }

        fn places(&self) -> impl Iterator<Item = usize> + use<> {
            let last = self.layout.size() - 1;
            (0..last).step_by(STRIDE).chain([last])
        }

        fn fill(&mut self, fill: u8) {
            self.fill = fill;
            for place in self.places() {
                // SAFETY: the place lies in the piece.
                unsafe { self.start.add(place).write(fill ^ place as u8) };
            }
        }

        fn check(&self) {
            for place in self.places() {
                // SAFETY: the place lies in the piece, and was written or zeroed.
                let found = unsafe { self.start.add(place).read() };
                let wanted = if self.fill == 0 { 0 } else { self.fill ^ place as u8 };
                assert_eq!(found, wanted, "at {place} of {}", self.layout.size());
            }
        }

        fn resize(&mut self, bytes: usize) {
            let kept = self.layout.size().min(bytes);
            // SAFETY: the piece came from there with this layout.
            self.start = unsafe { Allocator.realloc(self.start, self.layout, bytes) };
            assert!(!self.start.is_null());
            self.layout = Layout::from_size_align(bytes, 8).unwrap();
            for place in (0..kept - 1).step_by(STRIDE) {
                // SAFETY: the place lies in the piece, and was written before it moved.
                let found = unsafe { self.start.add(place).read() };
                assert_eq!(found, self.fill ^ place as u8, "at {place} of {kept}");
            }
            self.fill(self.fill);
        }
    }

    impl Drop for Piece {
        fn drop(&mut self) {
            // SAFETY: the piece came from there with this layout.
            unsafe { Allocator.dealloc(self.start, self.layout) };
        }
    }

    fn bytes() -> impl Strategy<Value = usize> {
        let large = MAPPED_BYTES_MIN;
        prop_oneof![1_usize..10_000, large - 5_000..large + 5_000, large..3 * large]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// Whatever happens to others, each piece holds what was written into it.
        #[test]
        fn pieces_of_all_lengths_keep_what_they_hold(
            steps in prop::collection::vec((0_usize..4, bytes(), 1_u8.., 0_u8..4), 1..30),
        ) {
            let mut pieces: [Option<Piece>; 4] = [const { None }; 4];
            for (place, bytes, fill, kind) in steps {
                match (&mut pieces[place], kind) {
                    (Some(piece), 0 | 1) => piece.resize(bytes),
                    (Some(_), 2) => pieces[place] = None,
                    (piece, _) => *piece = Some(Piece::new(bytes, fill, kind == 3)),
                }
                age_spares();
                for piece in pieces.iter().flatten() {
                    piece.check();
                }
            }
        }
    }
}
