//! The memory of slabs: maps it, hands out empty slabs, and returns their pages to the kernel.
//!
//! Slabs are cut from aligned *regions*, which are never unmapped. In place of its first slab, a
//! region has the headers of the others. Side by side they stay in the CPU's cache.
#![expect(unsafe_code, reason = "maps and discards memory")]

use std::ptr::{self, NonNull};
use std::sync::{Mutex, MutexGuard, PoisonError};

use piccolo_os::memory;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};

use super::size_class::SLAB_BYTES;

/// The size and alignment of a slab's header: a cache line, since its neighbors may belong to
/// other threads.
pub(super) const HEADER_BYTES: usize = 64;

/// The size and alignment of a region.
const REGION_BYTES: usize = 32 << 20;

const _: () = assert!(REGION_BYTES / SLAB_BYTES * HEADER_BYTES <= SLAB_BYTES);

/// The addresses of the empty slabs of the process.
struct Pool {
    resident: Vec<usize>,
    /// Never written, or returned to the kernel.
    released: Vec<usize>,
}

/// The header of the slab that contains `block`. It is zero at first, and the pool never writes it.
#[inline]
pub(super) fn header_of(block: *mut u8) -> *mut u8 {
    block.map_addr(|address| {
        let offset = address % REGION_BYTES;
        address - offset + offset / SLAB_BYTES * HEADER_BYTES
    })
}

/// An empty slab, which the caller then owns; `None` if the kernel is out of memory.
/// If the slab `fills_soon`, its pages are mapped in one call, which takes 40% less time than a
/// page fault for each.
pub(super) fn take(fills_soon: bool) -> Option<NonNull<u8>> {
    let mut pool = lock_pool();
    if pool.resident.is_empty() && pool.released.is_empty() {
        let region = map_region()?;
        pool.released.extend((region + SLAB_BYTES..region + REGION_BYTES).step_by(SLAB_BYTES));
    }
    if let Some(address) = pool.resident.pop() {
        return NonNull::new(ptr::with_exposed_provenance_mut(address));
    }
    let start = ptr::with_exposed_provenance_mut(pool.released.pop()?);
    drop(pool);
    if fills_soon {
        // SAFETY: the slab is mapped, and in no list.
        unsafe { memory::populate(start, SLAB_BYTES) };
    }
    NonNull::new(start.cast())
}

/// Takes a slab back. Its pages stay resident until [`release`], because the last few deletions of
/// a flush empty thousands of slabs.
///
/// # Safety
///
/// `slab` came from [`take`], and is not used again.
pub(super) unsafe fn put(slab: *mut u8) {
    lock_pool().resident.push(slab.addr());
}

/// Returns the pages of at most this many empty slabs to the kernel.
pub(super) fn release(slabs_max: usize) {
    let mut slabs = {
        let resident = &mut lock_pool().resident;
        resident.split_off(resident.len().saturating_sub(slabs_max))
    };
    slabs.sort_unstable();
    for adjacent in slabs.chunk_by(|slab, next| slab + SLAB_BYTES == *next) {
        let start = ptr::with_exposed_provenance_mut(adjacent[0]);
        // SAFETY: these slabs are mapped and empty, and cannot be taken while they are in no list.
        unsafe { memory::discard(start, adjacent.len() * SLAB_BYTES) };
    }
    lock_pool().released.append(&mut slabs);
}

fn lock_pool() -> MutexGuard<'static, Pool> {
    static POOL: Mutex<Pool> = Mutex::new(Pool { resident: Vec::new(), released: Vec::new() });
    POOL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Maps twice the size, and trims that to the highest aligned region, which the kernel can merge
/// with the previous one.
fn map_region() -> Option<usize> {
    let (bytes, protection) = (2 * REGION_BYTES, ProtFlags::READ | ProtFlags::WRITE);
    // SAFETY: the kernel chooses an unused address.
    let start =
        unsafe { mmap_anonymous(ptr::null_mut(), bytes, protection, MapFlags::PRIVATE) }.ok()?;
    let tail = start.addr() % REGION_BYTES;
    let head = REGION_BYTES - tail;
    // SAFETY: head, region and tail are whole pages of the new mapping, which nothing uses yet.
    unsafe {
        let region = start.byte_add(head);
        // An error, as for an empty tail, leaves the region usable.
        munmap(start, head).unwrap_or_default();
        munmap(region.byte_add(REGION_BYTES), tail).unwrap_or_default();
        memory::set_huge_pages(region, REGION_BYTES, false);
        Some(region.expose_provenance())
    }
}
