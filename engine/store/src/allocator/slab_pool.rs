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

/// The most empty slabs that [`populate_spare_slab`] keeps resident: 2 MiB.
const SPARE_SLABS_MAX: usize = 32;
/// It keeps one for this many slabs in use, so a small node has none.
const USED_SLABS_PER_SPARE: usize = 256;

const _: () = assert!(REGION_BYTES / SLAB_BYTES * HEADER_BYTES <= SLAB_BYTES);

/// The addresses of the empty slabs of the process.
struct Pool {
    resident: Vec<usize>,
    /// Never written, or returned to the kernel.
    released: Vec<usize>,
    used_count: usize,
}

impl Pool {
    const EMPTY: Self = Self { resident: Vec::new(), released: Vec::new(), used_count: 0 };

    /// A slab that is not resident; `None` if the kernel is out of memory.
    fn pop_released(&mut self) -> Option<usize> {
        if self.released.is_empty() {
            let region = map_region()?;
            self.released.extend((region + SLAB_BYTES..region + REGION_BYTES).step_by(SLAB_BYTES));
        }
        self.released.pop()
    }

    /// A slab to make resident, unless there are enough spares.
    fn pop_for_spare(&mut self) -> Option<usize> {
        let wanted = (self.used_count / USED_SLABS_PER_SPARE).min(SPARE_SLABS_MAX);
        if self.resident.len() < wanted { self.pop_released() } else { None }
    }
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
    let resident = pool.resident.pop();
    let start = ptr::with_exposed_provenance_mut(resident.or_else(|| pool.pop_released())?);
    pool.used_count += 1;
    drop(pool);
    if fills_soon && resident.is_none() {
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
    let mut pool = lock_pool();
    pool.used_count -= 1;
    pool.resident.push(slab.addr());
}

/// Makes an empty slab resident, which saves the thread that fills it the page faults. Returns
/// false if there are enough. [`age_spares`](super::age_spares) releases those that stay empty.
pub fn populate_spare_slab() -> bool {
    let Some(address) = lock_pool().pop_for_spare() else { return false };
    // SAFETY: the slab is mapped, and in no list.
    unsafe { memory::populate(ptr::with_exposed_provenance_mut(address), SLAB_BYTES) };
    lock_pool().resident.push(address);
    true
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
    static POOL: Mutex<Pool> = Mutex::new(Pool::EMPTY);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_slabs_are_a_small_and_bounded_share_of_the_used_ones() {
        for (used_mib, spare_kib) in [(0, 0), (15, 0), (64, 256), (100_000, 2048)] {
            let mut pool = Pool { used_count: (used_mib << 20) / SLAB_BYTES, ..Pool::EMPTY };
            while let Some(address) = pool.pop_for_spare() {
                assert!(!pool.released.contains(&address));
                pool.resident.push(address);
            }
            assert_eq!(pool.resident.len() * SLAB_BYTES, spare_kib << 10, "{used_mib} MiB");
        }
    }
}
