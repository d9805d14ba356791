//! CPU cache prefetching.
#![expect(unsafe_code, reason = "there is no safe prefetch function")]

const CACHE_LINE_BYTES: usize = 64;

/// The most that is prefetched of a slice. The CPU itself detects a longer sequential read.
const SLICE_BYTES_MAX: usize = 1536;

/// Prefetches the first cache line of a value.
#[inline]
pub fn prefetch<T>(value: &T) {
    prefetch_line(std::ptr::from_ref(value).cast());
}

/// Prefetches a slice, so that a search does not wait for one cache line after another.
#[inline]
pub fn prefetch_slice<T>(values: &[T]) {
    let start = values.as_ptr().cast::<u8>();
    let bytes = start.addr() % CACHE_LINE_BYTES + size_of_val(values).min(SLICE_BYTES_MAX);
    for line in 0..bytes.div_ceil(CACHE_LINE_BYTES) {
        prefetch_line(start.wrapping_add(line * CACHE_LINE_BYTES));
    }
}

/// Prefetches the start of each slice before the rest of any, so that their TLB misses overlap.
#[inline]
pub(super) fn prefetch_slices<'a, T: 'a>(slices: impl Iterator<Item = &'a [T]> + Clone) {
    slices.clone().filter_map(<[T]>::first).for_each(prefetch);
    slices.for_each(prefetch_slice);
}

/// Prefetches the cache line of an address.
#[inline]
#[cfg(target_arch = "x86_64")]
pub(super) fn prefetch_line(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: a prefetch of any address, mapped or not, has no observable effect.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

/// Prefetches the cache line of an address.
#[inline]
#[cfg(target_arch = "aarch64")]
pub(super) fn prefetch_line(address: *const u8) {
    // SAFETY: a prefetch of any address, mapped or not, has no observable effect.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address,
            options(nostack, readonly, preserves_flags));
    }
}

/// Does nothing on this architecture.
#[inline]
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
pub(super) fn prefetch_line(_address: *const u8) {}
