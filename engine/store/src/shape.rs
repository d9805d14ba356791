//! The memory layout of an entry.
//!
//! An entry is one allocation, without alignment:
//!
//! ```text
//! lengths 2, 4 or 6 | hash bits 2 | version 8 | expiry 8, if any | key | value | metadata, if any
//! ```
//!
//! A small entry without expiry has a 12-byte header, so a 16-byte key and a 100-byte value exactly
//! fill mimalloc's 128-byte size class. The lengths are one little-endian word: 2 bits for its
//! width, 1 bit for the expiry, then the lengths of key and value:
//!
//! | width | key below | value below |
//! |---|---|---|
//! | 2 bytes | 64 bytes | 128 bytes |
//! | 4 bytes | 2 KiB | 256 KiB |
//! | 6 bytes | 128 KiB | 128 MiB |
//!
//! The fourth width code also means 6 bytes, and that there is metadata: a length byte, then its
//! bytes. Metadata comes last, so that no other offset depends on it, and reading the key and the
//! value does not need its length.
//!
//! A value of [`OUT_OF_LINE_BYTES_MIN`] or more is stored out of line, with a pointer in its place.
//! So is a string that grows in place, whose length is then stored only with the string.
//!
//! The top bit of the widest lengths marks a collection. A large collection is stored out of line.

use piccolo_schema::limits::{KEY_BYTES_MAX, META_BYTES_MAX, VALUE_BYTES_MAX};

/// A value of at least this size has its own allocation, which replies can share.
pub const OUT_OF_LINE_BYTES_MIN: usize = 32 << 10;

const VERSION_BYTES: usize = 8;
const EXPIRES_BYTES: usize = 8;
/// The size of the field in an entry that holds some bits of its key's hash, and its use count.
const STORED_HASH_BYTES: usize = 2;

const _: () = assert!(KEY_BYTES_MAX < 1 << 17 && VALUE_BYTES_MAX + 1 < 1 << 27);
const _: () = assert!(META_BYTES_MAX == u8::MAX as usize);

/// The width code of an entry with metadata.
const META_WIDTH_CODE: u64 = 3;

/// All of these bits are set in the lengths of a collection, and never all in other lengths.
const COLLECTION_MARKER_BITS: u64 = 1 << 47 | 2;

/// The lengths and flags that determine the offsets of an entry's fields.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    pub(super) has_expiry: bool,
    /// The size of the lengths word: 2, 4 or 6 bytes.
    pub(super) lengths_word_bytes: usize,
    /// Whether metadata follows the value. Its length is stored there.
    pub(super) has_meta: bool,
    pub(super) is_collection: bool,
}

impl Shape {
    /// # Panics
    ///
    /// If the key or value exceeds the protocol limits, which are validated on input.
    pub(super) fn new(
        key_bytes: usize,
        value_bytes: usize,
        has_expiry: bool,
        has_meta: bool,
    ) -> Self {
        assert!(key_bytes < 1 << 17 && value_bytes < 1 << 27, "the key or value is too long");
        let lengths_word_bytes = match (key_bytes, value_bytes) {
            (..0x40, ..0x80) if !has_meta => 2,
            (..0x800, ..0x4_0000) if !has_meta => 4,
            _ => 6,
        };
        Self {
            key_bytes,
            value_bytes,
            has_expiry,
            lengths_word_bytes,
            has_meta,
            is_collection: false,
        }
    }

    /// This shape, marked as a collection's, which always takes the 6-byte lengths word.
    pub(super) fn for_collection(self) -> Self {
        Self { lengths_word_bytes: 6, is_collection: true, ..self }
    }

    /// Packs the width code, the flags and both lengths into the word that starts an entry.
    #[inline]
    pub(super) fn to_lengths_word(self) -> u64 {
        let key_bits = match self.lengths_word_bytes {
            2 => 6,
            4 => 11,
            _ => 17,
        };
        let code =
            if self.has_meta { META_WIDTH_CODE } else { (self.lengths_word_bytes as u64) / 2 - 1 };
        let code = if self.is_collection { code | COLLECTION_MARKER_BITS } else { code };
        code | (u64::from(self.has_expiry) << 2)
            | ((self.key_bytes as u64) << 3)
            | ((self.value_bytes as u64) << (3 + key_bits))
    }

    /// Unpacks the word that starts an entry. Bits beyond the word's own width are ignored.
    #[inline]
    pub(super) fn from_lengths_word(word: u64) -> Self {
        // Most entries are short, and for them each shift and mask is a constant.
        if word.trailing_zeros() >= 2 {
            return Self {
                has_meta: false,
                is_collection: false,
                ..Self::unpack_with_widths(word, (2, 6, 7))
            };
        }
        Self::unpack_with_widths(word, if word & 3 == 1 { (4, 11, 18) } else { (6, 17, 27) })
    }

    /// Unpacks a lengths word, given its size in bytes and the bit widths of its two lengths.
    #[inline]
    fn unpack_with_widths(
        word: u64,
        (lengths_word_bytes, key_bits, value_bits): (usize, u32, u32),
    ) -> Self {
        let field = |at: u32, bits: u32| ((word >> at) & ((1 << bits) - 1)) as usize;
        Self {
            key_bytes: field(3, key_bits),
            value_bytes: field(3 + key_bits, value_bits),
            has_expiry: word & 4 != 0,
            lengths_word_bytes,
            has_meta: word & 3 == META_WIDTH_CODE,
            is_collection: word & COLLECTION_MARKER_BITS == COLLECTION_MARKER_BITS,
        }
    }

    #[inline]
    pub(super) fn version_offset(self) -> usize {
        self.lengths_word_bytes + STORED_HASH_BYTES
    }

    #[inline]
    pub(super) fn expiry_offset(self) -> usize {
        self.version_offset() + VERSION_BYTES
    }

    #[inline]
    pub(super) fn key_offset(self) -> usize {
        self.expiry_offset() + if self.has_expiry { EXPIRES_BYTES } else { 0 }
    }

    #[inline]
    pub(super) fn value_offset(self) -> usize {
        self.key_offset() + self.key_bytes
    }

    /// Whether the value is stored out of line, with a pointer in its place.
    #[inline]
    pub(super) fn is_out_of_line(self) -> bool {
        self.value_bytes >= OUT_OF_LINE_BYTES_MIN
    }

    /// The end of the entry or, if there is metadata, the offset of its length.
    #[inline]
    pub(super) fn value_end(self) -> usize {
        self.value_offset()
            + if self.is_out_of_line() { size_of::<usize>() } else { self.value_bytes }
    }
}
