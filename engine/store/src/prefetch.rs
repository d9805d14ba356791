//! CPU cache prefetching.
#![expect(unsafe_code, reason = "there is no safe prefetch function")]

/// Prefetches the first cache line of a value.
#[inline]
pub fn prefetch<T>(value: &T) {
    prefetch_line(std::ptr::from_ref(value).cast());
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
