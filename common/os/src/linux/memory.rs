//! Private anonymous mappings. Every range consists of whole pages. Nothing here allocates.
#![expect(unsafe_code, reason = "moves and discards memory")]

use std::ffi::c_void;
use std::ptr;

use rustix::mm::{Advice, MremapFlags, madvise, mremap};

/// Resizes a mapping, at another address if necessary. Null if the kernel is out of memory.
///
/// # Safety
///
/// The caller owns this writable mapping, and does not use `start` again unless the result is null.
#[inline]
pub unsafe fn remap(start: *mut c_void, old_bytes: usize, new_bytes: usize) -> *mut c_void {
    // SAFETY: same contract.
    unsafe { mremap(start, old_bytes, new_bytes, MremapFlags::MAYMOVE) }.unwrap_or(ptr::null_mut())
}

/// Returns pages to the kernel, unless they are locked. They stay mapped.
///
/// # Safety
///
/// The caller owns the range, and treats it as uninitialized afterward: it may not be zeroed.
#[inline]
pub unsafe fn discard(start: *mut c_void, bytes: usize) {
    // SAFETY: the contents are no longer needed.
    unsafe { madvise(start, bytes, Advice::LinuxDontNeed) }.unwrap_or_default();
}

/// Asks the kernel to make pages resident now, which Linux can from 5.14 on.
///
/// # Safety
///
/// The caller owns the range.
#[inline]
pub unsafe fn populate(start: *mut c_void, bytes: usize) {
    // SAFETY: this advice changes no contents.
    unsafe { madvise(start, bytes, Advice::LinuxPopulateWrite) }.unwrap_or_default();
}

/// Asks the kernel to use huge pages, or to avoid them.
///
/// # Safety
///
/// The caller owns the range.
#[inline]
pub unsafe fn set_huge_pages(start: *mut c_void, bytes: usize, are_wanted: bool) {
    let advice = if are_wanted { Advice::LinuxHugepage } else { Advice::LinuxNoHugepage };
    // SAFETY: this advice changes no contents.
    unsafe { madvise(start, bytes, advice) }.unwrap_or_default();
}
