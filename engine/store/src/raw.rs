//! The allocation of an entry, and the tagged pointer that owns it.
//!
//! A bucket is a pointer to an entry with a tag, 16 bits of hash, in its upper bits.
#![expect(unsafe_code, reason = "entries of any length, and 8 bytes per bucket")]

use std::alloc::{Layout, handle_alloc_error};
use std::ptr::NonNull;
use std::slice;

use piccolo_schema::ids::Version;
use piccolo_schema::limits::META_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use super::Entry;
use super::content::{Content, Meta, Value};
use super::out_of_line::OutOfLine;
use super::prefetch::prefetch_line;
use super::shape::Shape;
use crate::allocator::EntryLayout;

/// The significant bits of an address. x86-64 and aarch64 give a process more only on request.
const ADDRESS_BITS: u32 = 48;

const _: () = assert!(usize::BITS == 64);

/// An owning pointer to an entry, with the bucket's tag in its upper 16 bits.
///
/// Without the tag, the pointer is the start of a live, fully initialized allocation of
/// [`Self::allocation_bytes`] bytes that nothing else points to. The entry's lengths, including
/// that of the metadata, never change. If its shape says that the value is out of line, a unique
/// pointer from [`Box::into_raw`] is stored in place of the value.
#[repr(transparent)]
pub(super) struct EntryHandle(NonNull<u8>);

// SAFETY: the allocation is owned and has no interior mutability, like a `Box<[u8]>`. An
// out-of-line value is one more `Box`, of an `OutOfLine`, which is `Send` and `Sync`.
unsafe impl Send for EntryHandle {}
// SAFETY: as above.
unsafe impl Sync for EntryHandle {}

impl EntryHandle {
    /// Allocates an entry. `hash_bits` is stored for [`Self::stored_hash_bits`]. Panics if the
    /// metadata exceeds `META_BYTES_MAX`.
    #[inline]
    pub(super) fn new(tag: u16, hash_bits: u16, key: &[u8], content: Content<'_>) -> Self {
        let Content { expires, version, meta, value } = content;
        let meta = if let Meta::Set(bytes) = meta { bytes } else { &[] };
        assert!(meta.len() <= META_BYTES_MAX, "the metadata is too long");
        let shape = Shape::new(key.len(), value.len(), expires.is_some(), !meta.is_empty());
        let shape = if value.is_collection() { shape.for_collection() } else { shape };
        let word =
            shape.to_lengths_word() | (u64::from(hash_bits) << (8 * shape.lengths_word_bytes));
        let (value, out_of_line) = if shape.is_out_of_line() {
            (Value::Copy(&[]), Some(Box::new(value.into_out_of_line())))
        } else {
            (value, None)
        };
        let bytes = shape.value_end() + if shape.has_meta { 1 + meta.len() } else { 0 };
        let layout = layout_of(shape, bytes);
        // SAFETY: the layout is never of size zero: there is a header.
        let start = unsafe { layout.allocate() };
        let Some(start) = NonNull::new(start) else { handle_alloc_error(layout.layout) };
        assert!(start.addr().get() >> ADDRESS_BITS == 0, "an address of more than 48 bits");
        // SAFETY: the allocation is new, so key, value and metadata do not overlap it. It has at
        // least 12 bytes, so a `u64` fits at its start (the version overwrites its spare upper
        // bytes). It has `shape.value_end()` bytes, so the key and the value, or the pointer to the
        // value, fit at their offsets. If there is metadata, exactly its length byte and its bytes
        // follow. Afterwards all of the allocation is initialized.
        unsafe {
            let at = start.as_ptr();
            at.cast::<u64>().write_unaligned(word.to_le());
            at.add(shape.key_offset()).copy_from_nonoverlapping(key.as_ptr(), key.len());
            let bytes = value.bytes();
            at.add(shape.value_offset()).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
            if let Some(out_of_line) = out_of_line {
                let out_of_line = Box::into_raw(out_of_line);
                at.add(shape.value_offset()).cast::<*mut OutOfLine>().write_unaligned(out_of_line);
            }
            at.add(shape.version_offset()).cast::<u64>().write_unaligned(version.packed());
            if let Some(UnixMillis(expiry)) = expires {
                at.add(shape.expiry_offset()).cast::<u64>().write_unaligned(expiry);
            }
            if shape.has_meta {
                let at = at.add(shape.value_end());
                at.write(meta.len() as u8);
                at.add(1).copy_from_nonoverlapping(meta.as_ptr(), meta.len());
            }
        }
        Self(start.map_addr(|address| address | tag_as_pointer_bits(tag)))
    }

    /// Allocates a new entry with the same key, hash bits and use count, to replace this one.
    /// `Meta::Keep` copies this entry's metadata.
    pub(super) fn allocate_replacement(&self, content: Content<'_>) -> Self {
        let Content { expires, version, meta, value } = content;
        let meta = match meta {
            Meta::Keep => Meta::Set(self.meta()),
            Meta::Set(bytes) => Meta::Set(bytes),
        };
        let content = Content { expires, version, meta, value };
        Self::new(self.tag(), self.stored_hash_bits(), self.key(), content)
    }

    /// The 16 hash bits stored in the pointer.
    #[inline]
    pub(super) fn tag(&self) -> u16 {
        (self.0.addr().get() >> ADDRESS_BITS) as u16
    }

    /// Changes the tag.
    pub(super) fn set_tag(&mut self, tag: u16) {
        let start = self.untagged_pointer();
        // SAFETY: the start of an allocation is not null, and setting bits does not make it so.
        self.0 =
            unsafe { NonNull::new_unchecked(start.map_addr(|a| a | tag_as_pointer_bits(tag))) };
    }

    /// The 14 further hash bits stored in the entry, above the 2 bits of the use count.
    pub(super) fn stored_hash_bits(&self) -> u16 {
        let word = self.read_lengths_word();
        (word >> (8 * Shape::from_lengths_word(word).lengths_word_bytes)) as u16
    }

    /// Sets the low byte of [`Self::stored_hash_bits`], which includes the use count.
    pub(super) fn set_hash_bits_low(&mut self, low: u8) {
        // SAFETY: the byte directly follows the lengths, within the allocation, which `self` owns.
        unsafe { self.untagged_pointer().add(self.shape().lengths_word_bytes).write(low) };
    }

    /// The key.
    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        let shape = self.shape();
        // SAFETY: the key lies within the allocation, which lives as long as `self`.
        unsafe {
            slice::from_raw_parts(self.untagged_pointer().add(shape.key_offset()), shape.key_bytes)
        }
    }

    /// A view of the whole entry.
    #[inline]
    pub(super) fn entry(&self) -> Entry<'_> {
        let shape = self.shape();
        let at = self.untagged_pointer().cast_const();
        // SAFETY: fields and slices lie within the allocation, which is initialized, lives as
        // long as `self` and is not written to while `self` is borrowed.
        unsafe {
            let version = at.add(shape.version_offset()).cast::<u64>().read_unaligned();
            Entry {
                key: slice::from_raw_parts(at.add(shape.key_offset()), shape.key_bytes),
                value: if shape.is_out_of_line() {
                    self.out_of_line_at(shape).value()
                } else {
                    slice::from_raw_parts(at.add(shape.value_offset()), shape.value_bytes)
                },
                is_collection: shape.is_collection,
                meta: self.meta(),
                expires: self.read_expiry(shape),
                version: Version::unpacked(version),
            }
        }
    }

    /// The value, if it is stored out of line.
    pub(super) fn out_of_line(&self) -> Option<&OutOfLine> {
        let shape = self.shape();
        // SAFETY: the shape says so.
        shape.is_out_of_line().then(|| unsafe { self.out_of_line_at(shape) })
    }

    /// Follows the pointer that the entry stores in place of its value.
    ///
    /// # Safety
    ///
    /// `shape` is that of this entry, and says that the value is out of line.
    #[cold]
    unsafe fn out_of_line_at(&self, shape: Shape) -> &OutOfLine {
        // SAFETY: `new` stored a pointer here to a value that this entry owns, which is read only
        // while `self` is borrowed.
        unsafe {
            &*self
                .untagged_pointer()
                .add(shape.value_offset())
                .cast::<*mut OutOfLine>()
                .read_unaligned()
        }
    }

    /// The total bytes requested from the allocator, including an out-of-line value.
    #[inline]
    pub(super) fn bytes_with_out_of_line(&self) -> usize {
        self.allocation_bytes() + self.out_of_line().map_or(0, OutOfLine::allocated_bytes)
    }

    /// Whether it has a time to live.
    #[inline]
    pub(super) fn has_ttl(&self) -> bool {
        self.shape().has_expiry
    }

    /// Whether it is a hash in which a field has an expiry time.
    #[inline]
    pub(super) fn has_expiring_fields(&self) -> bool {
        self.shape().is_collection && self.entry().has_expiring_fields()
    }

    /// The size of the entry's own allocation.
    #[inline]
    fn allocation_bytes(&self) -> usize {
        let shape = self.shape();
        shape.value_end() + if shape.has_meta { 1 + self.meta().len() } else { 0 }
    }

    /// Whether [`Self::set_expiry_and_version`] and [`Self::overwrite`] can write this in place.
    #[inline]
    pub(super) fn fits_in_place(&self, content: &Content<'_>) -> bool {
        let shape = self.shape();
        let (bytes, is_collection) = match &content.value {
            Value::Copy(bytes) => (bytes.len(), false),
            // These are equal in shape, but not in size.
            Value::Growing(_) | Value::Large(_) => return false,
            other => (other.len(), other.is_collection()),
        };
        (shape.value_bytes, shape.is_collection) == (bytes, is_collection)
            && shape.has_expiry == content.expires.is_some()
            && match content.meta {
                Meta::Keep => true,
                Meta::Set(meta) => self.meta().len() == meta.len(),
            }
    }

    /// Changes version and expiry in place.
    ///
    /// # Panics
    ///
    /// If an expiry is given and the entry has no field for it, or the reverse.
    #[inline]
    pub(super) fn set_expiry_and_version(&mut self, expires: Option<UnixMillis>, version: Version) {
        let shape = self.shape();
        assert!(shape.has_expiry == expires.is_some(), "room for an expiry");
        let at = self.untagged_pointer();
        // SAFETY: both fields lie within the allocation, which `self` owns: the shape has an
        // expiry if there is one to write.
        unsafe {
            at.add(shape.version_offset()).cast::<u64>().write_unaligned(version.packed());
            if let Some(UnixMillis(expiry)) = expires {
                at.add(shape.expiry_offset()).cast::<u64>().write_unaligned(expiry);
            }
        }
    }

    /// Overwrites the entry in place with content that [fits](Self::fits_in_place).
    #[inline]
    pub(super) fn overwrite(&mut self, content: Content<'_>) {
        let (shape, Content { expires, version, meta, value }) = (self.shape(), content);
        self.set_expiry_and_version(expires, version);
        if let Meta::Set(meta @ [_, ..]) = meta {
            self.meta_mut().copy_from_slice(meta);
        }
        if !shape.is_out_of_line() {
            // SAFETY: the shape says so.
            unsafe { self.value_mut(shape) }.copy_from_slice(value.bytes());
        } else if let Some(out_of_line) = self.out_of_line_mut() {
            *out_of_line = value.into_out_of_line();
        }
    }

    /// Modifies the string in place, at a length of at least `bytes`, unless it is shared or lacks
    /// the capacity. Returns whether it was modified.
    pub(super) fn try_modify_string_in_place(
        &mut self,
        bytes: usize,
        change: impl FnOnce(&mut [u8]),
    ) -> bool {
        let shape = self.shape();
        match self.out_of_line_mut() {
            Some(OutOfLine::String(stored)) => stored.grow_and_change(bytes, change),
            None if bytes <= shape.value_bytes => {
                // SAFETY: the value is not out of line.
                change(unsafe { self.value_mut(shape) });
                true
            }
            _ => false,
        }
    }

    /// The bytes of a value that is stored inside the entry, for writing in place.
    ///
    /// # Safety
    ///
    /// `shape` is that of this entry, and says that the value is not out of line.
    #[inline]
    unsafe fn value_mut(&mut self, shape: Shape) -> &mut [u8] {
        // SAFETY: the value lies within the allocation, which is initialized, and `self` owns.
        unsafe {
            slice::from_raw_parts_mut(
                self.untagged_pointer().add(shape.value_offset()),
                shape.value_bytes,
            )
        }
    }

    /// Reallocates the entry if it is in a sparse allocator page. Returns the bytes moved.
    pub(super) fn reallocate_if_sparse(&mut self) -> usize {
        let (bytes, tag) = (self.allocation_bytes(), tag_as_pointer_bits(self.tag()));
        let layout = layout_of(self.shape(), bytes);
        // SAFETY: the entry was allocated with this layout.
        if !unsafe { layout.is_sparse(self.untagged_pointer()) } {
            return 0;
        }
        // SAFETY: an entry has at least 12 bytes.
        let Some(new) = NonNull::new(unsafe { layout.allocate() }) else { return 0 };
        assert!(new.addr().get() >> ADDRESS_BITS == 0, "an address of more than 48 bits");
        // SAFETY: both allocations have this many bytes, and the new one is not aliased. The old
        // one, which `new` made with this layout, is not used again: the copy now owns any
        // out-of-line value.
        unsafe {
            new.as_ptr().copy_from_nonoverlapping(self.untagged_pointer(), bytes);
            layout.free(self.untagged_pointer());
        }
        self.0 = new.map_addr(|address| address | tag);
        bytes
    }

    /// Prefetches the first two cache lines: the key, and most of a typical value.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_line(self.untagged_pointer());
        prefetch_line(self.untagged_pointer().wrapping_add(64));
    }

    /// Prefetches three cache lines, which an entry with a 100-byte value and its key can span.
    #[inline]
    pub(super) fn prefetch_for_copy(&self) {
        self.prefetch();
        prefetch_line(self.untagged_pointer().wrapping_add(128));
    }

    /// The value, if it is stored out of line. The caller must not change a string's capacity.
    #[inline]
    pub(super) fn out_of_line_mut(&mut self) -> Option<&mut OutOfLine> {
        let (shape, at) = (self.shape(), self.untagged_pointer());
        // SAFETY: the shape says that the value is out of line, so there is a pointer to it. `self`
        // owns the value and is borrowed mutably.
        shape.is_out_of_line().then(|| unsafe {
            &mut *at.add(shape.value_offset()).cast::<*mut OutOfLine>().read_unaligned()
        })
    }

    /// The metadata that clients of the native protocol attach to the entry; empty if none.
    #[inline]
    fn meta(&self) -> &[u8] {
        let shape = self.shape();
        if !shape.has_meta {
            return &[];
        }
        // SAFETY: the shape says that there is metadata, so its length and bytes follow the value,
        // within the allocation, which is initialized and lives as long as `self`.
        unsafe {
            let at = self.untagged_pointer().add(shape.value_end());
            slice::from_raw_parts(at.add(1), usize::from(at.read()))
        }
    }

    /// The bytes of the entry's client metadata, for overwriting in place; empty if none.
    #[inline]
    fn meta_mut(&mut self) -> &mut [u8] {
        let (shape, bytes) = (self.shape(), self.meta().len());
        if bytes == 0 {
            return &mut [];
        }
        // SAFETY: this many bytes of metadata follow their length byte, within the allocation. They
        // are initialized, and borrowed as long as `self`, which owns them.
        unsafe {
            slice::from_raw_parts_mut(self.untagged_pointer().add(shape.value_end() + 1), bytes)
        }
    }

    #[inline]
    fn read_expiry(&self, shape: Shape) -> Option<UnixMillis> {
        if !shape.has_expiry {
            return None;
        }
        // SAFETY: the shape says that there is an expiry, so it lies within the allocation.
        let expiry = unsafe {
            self.untagged_pointer().add(shape.expiry_offset()).cast::<u64>().read_unaligned()
        };
        Some(UnixMillis(expiry))
    }

    /// Decodes the entry's header: its lengths and flags, which give the offsets of its fields.
    #[inline]
    fn shape(&self) -> Shape {
        Shape::from_lengths_word(self.read_lengths_word())
    }

    /// The entry's first 8 bytes, which begin with its lengths and flags, then its hash bits.
    #[inline]
    fn read_lengths_word(&self) -> u64 {
        // SAFETY: an entry has at least 12 bytes, all initialized.
        u64::from_le(unsafe { self.untagged_pointer().cast::<u64>().read_unaligned() })
    }

    #[inline]
    fn untagged_pointer(&self) -> *mut u8 {
        self.0.as_ptr().map_addr(|address| address & ((1 << ADDRESS_BITS) - 1))
    }
}

impl Drop for EntryHandle {
    fn drop(&mut self) {
        let shape = self.shape();
        if shape.is_out_of_line() {
            // SAFETY: the pointer in place of the value is from `Box::into_raw`, and owned.
            drop(unsafe {
                Box::from_raw(
                    self.untagged_pointer()
                        .add(shape.value_offset())
                        .cast::<*mut OutOfLine>()
                        .read_unaligned(),
                )
            });
        }
        // SAFETY: `new` allocated it with the layout of these lengths, which never change. It is
        // uniquely owned, so it is not freed twice.
        unsafe { layout_of(shape, self.allocation_bytes()).free(self.untagged_pointer()) }
    }
}

/// The allocation layout of an entry of this size, with an alignment of 1.
#[inline]
fn layout_of(shape: Shape, entry_bytes: usize) -> EntryLayout {
    // SAFETY: 1 is a power of two, and `Shape::new` bounds the size far below `isize::MAX`: to a
    // header, a key below 2^17, a value below 2^27 and 256 bytes.
    let layout = unsafe { Layout::from_size_align_unchecked(entry_bytes, 1) };
    EntryLayout { layout, is_collection: shape.is_collection }
}

#[inline]
fn tag_as_pointer_bits(tag: u16) -> usize {
    usize::from(tag) << ADDRESS_BITS
}

#[cfg(test)]
mod tests {
    use piccolo_schema::limits::KEY_BYTES_MAX;

    use super::*;
    use crate::allocator;

    fn content<'a>(value: &'a [u8], meta: &'a [u8], expires: Option<UnixMillis>) -> Content<'a> {
        let (version, meta) = (Version::unpacked(7 << 40 | 9), Meta::Set(meta));
        Content { expires, version, meta, value: Value::Copy(value) }
    }

    /// Lengths at and around every boundary of the three widths and of the metadata.
    #[test]
    fn an_entry_reads_as_it_was_written() {
        let version = Version::unpacked(7 << 40 | 9);
        let boundaries = [0, 1, 127, 128, 0x3_ffff, 0x4_0000, 5 << 20];
        for (key_bytes, value_bytes) in [0, 1, 63, 64, 2047, 2048, KEY_BYTES_MAX]
            .into_iter()
            .flat_map(|key_bytes| boundaries.map(|value_bytes| (key_bytes, value_bytes)))
        {
            for expires in [None, Some(UnixMillis(u64::MAX)), Some(UnixMillis(3))] {
                for meta_bytes in [0, 1, 254, 255] {
                    let (key, value) = (vec![b'k'; key_bytes], vec![b'v'; value_bytes]);
                    let meta = vec![b'm'; meta_bytes];
                    let made = content(&value, &meta, expires);
                    let handle = EntryHandle::new(0xfedc, 0xba98, &key, made);
                    let entry = Entry {
                        key: &key,
                        value: &value,
                        is_collection: false,
                        meta: &meta,
                        expires,
                        version,
                    };
                    assert_eq!(handle.entry(), entry);
                    assert_eq!((handle.tag(), handle.stored_hash_bits()), (0xfedc, 0xba98));
                }
            }
        }
    }

    /// Under valgrind every entry is moved.
    #[test]
    fn a_moved_entry_reads_as_before() {
        for (meta, expires) in [(&b""[..], None), (b"text/plain", Some(UnixMillis(3)))] {
            let new = || EntryHandle::new(1, 2, b"key", content(b"value", meta, expires));
            let (mut moved, original) = (new(), new());
            assert!(
                moved.reallocate_if_sparse() == moved.bytes_with_out_of_line()
                    || !allocator::memcheck::is_enabled()
            );
            assert_eq!(
                (moved.entry(), moved.tag(), moved.stored_hash_bits()),
                (original.entry(), 1, 2)
            );
        }
    }

    /// `tests/checks/valgrind/run` requires one error for each of 64 consecutive sizes, which shows
    /// that valgrind sees the entries and that no size is rounded up.
    #[test]
    #[ignore = "needs valgrind: tests/checks/valgrind/run"]
    fn canary_writes_one_byte_past_an_entry() {
        // `--include-ignored` must not corrupt the heap of the other tests.
        if !allocator::memcheck::is_enabled() {
            return;
        }
        for value_bytes in 0..64 {
            let handle =
                EntryHandle::new(1, 2, b"key", content(&[0; 64][..value_bytes], b"", None));
            let end = handle.entry().value.as_ptr_range().end.addr();
            // SAFETY: none, on purpose. The byte lies in valgrind's red zone.
            unsafe { handle.untagged_pointer().with_addr(end).write_volatile(0) };
        }
    }

    #[test]
    fn a_small_entry_has_twelve_bytes_of_header() {
        let handle = EntryHandle::new(1, 2, &[0; 16], content(&[1; 100], b"", None));
        assert_eq!(handle.bytes_with_out_of_line(), 128);
    }

    #[test]
    fn metadata_costs_its_bytes_one_of_length_and_the_widest_lengths() {
        for (meta_bytes, bytes) in [(0, 128), (1, 128 + 4 + 2), (255, 128 + 4 + 256)] {
            let handle =
                EntryHandle::new(1, 2, &[0; 16], content(&[1; 100], &[2; 255][..meta_bytes], None));
            assert_eq!(handle.bytes_with_out_of_line(), bytes);
        }
    }

    #[test]
    #[should_panic(expected = "the metadata is too long")]
    fn longer_metadata_is_refused() {
        EntryHandle::new(1, 2, b"key", content(b"", &[0; META_BYTES_MAX + 1], None));
    }

    #[test]
    fn overwriting_keeps_key_and_address() {
        let mut handle = EntryHandle::new(1, 2, b"key", content(b"old", b"text", None));
        let address = handle.untagged_pointer();
        let fits = |value, meta, expires| handle.fits_in_place(&content(value, meta, expires));
        assert!(fits(b"new", b"html", None) && !fits(b"four", b"html", None));
        assert!(!fits(b"new", b"html", Some(UnixMillis(3))));
        assert!(!fits(b"new", b"", None) && !fits(b"new", b"plain", None));
        handle.overwrite(content(b"new", b"html", None));
        handle.set_expiry_and_version(None, Version::ZERO.next());
        handle.set_tag(0xffff);
        assert_eq!(
            (handle.untagged_pointer(), handle.tag(), handle.stored_hash_bits()),
            (address, 0xffff, 2)
        );
        let version = Version::ZERO.next();
        let entry = Entry {
            key: b"key",
            value: b"new",
            is_collection: false,
            meta: b"html",
            expires: None,
            version,
        };
        assert_eq!(handle.entry(), entry);
        handle.overwrite(Content { meta: Meta::Keep, version, ..content(b"one", b"", None) });
        assert_eq!(handle.entry(), Entry { value: b"one", ..entry });
    }

    #[test]
    fn a_replacement_keeps_metadata_on_request() {
        for meta in [&b""[..], b"m", &[7; META_BYTES_MAX]] {
            let old = EntryHandle::new(1, 2, b"key", content(b"old", meta, None));
            let kept = old.allocate_replacement(Content {
                meta: Meta::Keep,
                ..content(b"longer", b"", None)
            });
            assert_eq!((kept.entry().value, kept.entry().meta), (&b"longer"[..], meta));
            let cleared = kept.allocate_replacement(content(b"new", b"", None));
            assert_eq!(
                (cleared.entry().meta, cleared.bytes_with_out_of_line()),
                (&b""[..], 12 + 6)
            );
        }
    }
}
