//! Private anonymous mappings, without `mremap` and Linux' kinds of advice.
#![expect(unsafe_code, reason = "moves and discards memory")]
#![allow(clippy::missing_safety_doc, reason = "`linux/memory.rs` has the contracts")]

use std::ffi::c_void;
use std::ptr;

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};

/// Shrinks a mapping in place, and copies it to grow it.
pub unsafe fn remap(start: *mut c_void, old_bytes: usize, new_bytes: usize) -> *mut c_void {
    if new_bytes <= old_bytes {
        // SAFETY: the caller gives up these whole pages. If there are none, the call fails.
        unsafe { munmap(start.byte_add(new_bytes), old_bytes - new_bytes) }.unwrap_or_default();
        return start;
    }
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the kernel chooses an unused address.
    let new = unsafe { mmap_anonymous(ptr::null_mut(), new_bytes, protection, MapFlags::PRIVATE) };
    let Ok(new) = new else { return ptr::null_mut() };
    // SAFETY: the new mapping is separate and larger, and the old one is not used again.
    unsafe {
        new.cast::<u8>().copy_from_nonoverlapping(start.cast(), old_bytes);
        munmap(start, old_bytes).unwrap_or_default();
    }
    new
}

/// The kernel takes the pages only when it needs memory. Until then they keep their contents.
pub unsafe fn discard(start: *mut c_void, bytes: usize) {
    // SAFETY: the contents are no longer needed, and a later write cancels the advice for its page.
    unsafe { libc::madvise(start, bytes, libc::MADV_FREE) };
}

/// Leaves it to page faults.
pub unsafe fn populate(_start: *mut c_void, _bytes: usize) {}

/// Leaves the page size to the system.
pub unsafe fn set_huge_pages(_start: *mut c_void, _bytes: usize, _are_wanted: bool) {}
