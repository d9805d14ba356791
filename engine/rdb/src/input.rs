//! Reads RDB lengths and strings from a byte source, tracking the position and the checksum.

use std::io::BufRead;

use super::error::RdbError;
use super::{crc64, lzf};

/// A reader of RDB data that counts and checksums the bytes that it reads.
#[derive(Debug)]
pub(super) struct Input<R> {
    source: R,
    position: u64,
    /// The CRC-64 of all bytes read so far.
    checksum: u64,
    /// Compressed strings beyond this total length count as too long.
    decompressed_bytes_left: u64,
}

impl<R: BufRead> Input<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, position: 0, checksum: 0, decompressed_bytes_left: u64::MAX }
    }

    pub(super) fn with_decompressed_bytes_max(self, bytes_max: u64) -> Self {
        Self { decompressed_bytes_left: bytes_max, ..self }
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// The CRC-64 of all bytes read so far, not the one stored in the file.
    pub(super) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(super) fn corruption_error(&self, what: &'static str) -> RdbError {
        RdbError::Damaged { at: self.position, what }
    }

    /// Reads `count` bytes, or fewer at the end of the file.
    pub(super) fn read_up_to(&mut self, count: usize) -> Result<Vec<u8>, RdbError> {
        let mut bytes = Vec::new();
        match self.consume_chunks(count as u64, |chunk| bytes.extend_from_slice(chunk)) {
            Ok(()) | Err(RdbError::Truncated(_)) => Ok(bytes),
            Err(error) => Err(error),
        }
    }

    /// Reads exactly `BYTES` raw bytes.
    pub(super) fn read_array<const BYTES: usize>(&mut self) -> Result<[u8; BYTES], RdbError> {
        let (mut array, mut filled) = ([0; BYTES], 0);
        self.consume_chunks(BYTES as u64, |chunk| {
            array[filled..][..chunk.len()].copy_from_slice(chunk);
            filled += chunk.len();
        })?;
        Ok(array)
    }

    pub(super) fn read_byte(&mut self) -> Result<u8, RdbError> {
        self.read_array().map(|[byte]| byte)
    }

    pub(super) fn skip(&mut self, count: u64) -> Result<(), RdbError> {
        self.consume_chunks(count, |_| ())
    }

    /// Reads a number in RDB's length encoding, of 1, 2, 5 or 9 bytes.
    pub(super) fn read_length_encoded(&mut self) -> Result<u64, RdbError> {
        let first = self.read_byte()?;
        self.read_length_with_first_byte(first)
    }

    /// Reads a string in any encoding. Skips it and returns `None` if it exceeds `bytes_max`.
    pub(super) fn read_string(&mut self, bytes_max: usize) -> Result<Option<Vec<u8>>, RdbError> {
        let integer = match self.read_byte()? {
            0xc0 => i8::from_le_bytes(self.read_array()?).into(),
            0xc1 => i16::from_le_bytes(self.read_array()?).into(),
            0xc2 => i32::from_le_bytes(self.read_array()?),
            0xc3 => return self.read_lzf_string(bytes_max),
            first => {
                let count = self.read_length_with_first_byte(first)?;
                return self.read_or_skip(count <= bytes_max as u64, count);
            }
        };
        Ok(Some(integer.to_string().into_bytes()).filter(|text| text.len() <= bytes_max))
    }

    /// Reads and decompresses an LZF string. Skips it and returns `None` if it would exceed
    /// `bytes_max`.
    fn read_lzf_string(&mut self, bytes_max: usize) -> Result<Option<Vec<u8>>, RdbError> {
        let (compressed, uncompressed) = (self.read_length_encoded()?, self.read_length_encoded()?);
        // At worst, LZF adds one control byte for each literal byte.
        if compressed / 2 > uncompressed {
            return Err(self.corruption_error("a compressed string is too long"));
        }
        let fits = uncompressed <= self.decompressed_bytes_left.min(bytes_max as u64);
        let Some(compressed) = self.read_or_skip(fits, compressed)? else {
            return Ok(None);
        };
        self.decompressed_bytes_left -= uncompressed;
        let uncompressed = lzf::decompress(&compressed, uncompressed as usize);
        uncompressed
            .map(Some)
            .ok_or_else(|| self.corruption_error("a string cannot be decompressed"))
    }

    fn read_length_with_first_byte(&mut self, first: u8) -> Result<u64, RdbError> {
        Ok(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.read_byte()?]).into(),
            0x80 => u32::from_be_bytes(self.read_array()?).into(),
            0x81 => u64::from_be_bytes(self.read_array()?),
            _ => return Err(self.corruption_error("expected a length")),
        })
    }

    /// Reads `count` bytes if `wanted`, else skips them. Memory grows with the bytes actually read,
    /// so a corrupt length cannot cause a huge allocation.
    fn read_or_skip(&mut self, wanted: bool, count: u64) -> Result<Option<Vec<u8>>, RdbError> {
        if !wanted {
            return self.skip(count).map(|()| None);
        }
        let mut bytes = Vec::new();
        self.consume_chunks(count, |chunk| bytes.extend_from_slice(chunk))?;
        Ok(Some(bytes))
    }

    /// Passes the next `count` bytes to `visit` in pieces, and updates the position and the
    /// checksum. Fails with `Truncated` if the file ends first.
    fn consume_chunks(
        &mut self,
        mut count: u64,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), RdbError> {
        while count > 0 {
            let buffered = self.source.fill_buf()?;
            let bytes = count.min(buffered.len() as u64);
            if bytes == 0 {
                return Err(RdbError::Truncated(self.position));
            }
            let chunk = &buffered[..bytes as usize];
            visit(chunk);
            self.checksum = crc64::extend(self.checksum, chunk);
            self.source.consume(bytes as usize);
            self.position += bytes;
            count -= bytes;
        }
        Ok(())
    }
}
