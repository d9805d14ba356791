#![expect(unsafe_code, reason = "maps memory")]

use std::ffi::c_void;
use std::{ptr, slice};

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};

use super::os::memory;

/// A multiple of every base page size.
const PAGE_BYTES: usize = 64 << 10;

struct Mapping {
    start: *mut c_void,
    bytes: usize,
}

impl Mapping {
    fn of_sevens(pages: usize) -> Self {
        let (bytes, access) = (pages * PAGE_BYTES, ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: the kernel chooses an unused address.
        let start = unsafe { mmap_anonymous(ptr::null_mut(), bytes, access, MapFlags::PRIVATE) };
        let mut mapping = Self { start: start.unwrap(), bytes };
        mapping.contents().fill(7);
        mapping
    }

    fn contents(&mut self) -> &mut [u8] {
        // SAFETY: this value owns the mapping.
        unsafe { slice::from_raw_parts_mut(self.start.cast(), self.bytes) }
    }

    fn resize(&mut self, pages: usize) -> bool {
        // SAFETY: this value owns the mapping, and keeps the old address only after a failure.
        let start = unsafe { memory::remap(self.start, self.bytes, pages * PAGE_BYTES) };
        if !start.is_null() {
            (self.start, self.bytes) = (start, pages * PAGE_BYTES);
        }
        !start.is_null()
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this value owns the mapping.
        unsafe { munmap(self.start, self.bytes) }.unwrap();
    }
}

#[test]
fn a_resized_mapping_keeps_its_contents() {
    for pages in [1, 2, 9] {
        let mut mapping = Mapping::of_sevens(2);
        assert!(mapping.resize(pages));
        let mut expected = vec![7; 2 * PAGE_BYTES];
        expected.resize(pages * PAGE_BYTES, 0);
        assert!(mapping.contents() == expected, "{pages} pages");
    }
}

#[test]
fn a_mapping_that_cannot_grow_is_unchanged() {
    let mut mapping = Mapping::of_sevens(1);
    assert!(!mapping.resize(1 << 44));
    assert!(mapping.contents().iter().all(|byte| *byte == 7));
}

#[test]
fn advice_changes_only_discarded_pages_which_stay_writable() {
    let mut mapping = Mapping::of_sevens(3);
    // SAFETY: the ranges lie in the mapping, and the discarded page is written before it is read.
    unsafe {
        memory::set_huge_pages(mapping.start, mapping.bytes, true);
        memory::populate(mapping.start, mapping.bytes);
        let middle = mapping.start.byte_add(PAGE_BYTES);
        memory::discard(middle, PAGE_BYTES);
        middle.cast::<u8>().write_bytes(7, PAGE_BYTES);
    }
    assert!(mapping.contents().iter().all(|byte| *byte == 7));
}
