//! Encoding helpers for the on-disk format: little-endian integers, length prefixes and checksums.

use rapidhash::v3::{RapidSecrets, rapidhash_v3_seeded};

/// The checksum of `bytes`. It is part of the on-disk format and must never change.
pub(super) fn checksum(bytes: &[u8], seed: u64) -> u64 {
    rapidhash_v3_seeded(bytes, &RapidSecrets::seed_cpp(seed))
}

/// Reads fields from the front of a byte slice. Each method returns `None` if too few bytes remain.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldReader<'a>(pub(super) &'a [u8]);

impl<'a> FieldReader<'a> {
    #[inline]
    pub(super) fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    #[inline]
    fn array<const BYTES: usize>(&mut self) -> Option<[u8; BYTES]> {
        self.bytes(BYTES)?.try_into().ok()
    }

    pub(super) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    /// Reads a length-prefixed byte string.
    #[inline]
    pub(super) fn length_prefixed(&mut self) -> Option<&'a [u8]> {
        let count = self.u32()?;
        self.bytes(count as usize)
    }

    /// Reads a length-prefixed UTF-8 string.
    pub(super) fn length_prefixed_str(&mut self) -> Option<&'a str> {
        str::from_utf8(self.length_prefixed()?).ok()
    }
}

/// Appends a length-prefixed byte string.
#[inline]
pub(super) fn write_length_prefixed(bytes: &[u8], to: &mut Vec<u8>) {
    to.extend((bytes.len() as u32).to_le_bytes());
    to.extend_from_slice(bytes);
}
