//! Decodes Redis' compact encodings of small collections: zipmap, ziplist, listpack and intset.

const END_MARKER: u8 = 0xff;
/// In a zipmap or ziplist: marks that a four-byte length follows.
const LONG_LENGTH_MARKER: u8 = 0xfe;

/// The format in which Redis packed a small collection into one string.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CompactEncoding {
    /// Hashes before Redis 2.6.
    Zipmap,
    /// A sequence of strings and integers, for lists, hashes and sorted sets before Redis 7.0.
    Ziplist,
    Listpack,
    Intset,
}

/// The bytes are not valid in their encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Corrupt;

/// Reads the strings of one zipmap, ziplist, listpack or intset.
/// Yields the strings one by one, since all at once could take many times the packed size.
#[derive(Debug)]
pub(super) struct PackedCollectionReader {
    packing: CompactEncoding,
    bytes: Vec<u8>,
    read_offset: usize,
    strings_read: usize,
    /// The number of strings according to the header; `None` if it is too large for the header.
    declared_string_count: Option<usize>,
}

impl PackedCollectionReader {
    pub(super) fn open(packing: CompactEncoding, bytes: Vec<u8>) -> Result<Self, Corrupt> {
        let mut packed =
            Self { packing, bytes, read_offset: 0, strings_read: 0, declared_string_count: None };
        packed.declared_string_count = packed.read_header()?;
        Ok(packed)
    }

    /// The next string, with an integer as decimal text; `None` at the end. Fails there if the
    /// header declared another count.
    pub(super) fn read_next_string(&mut self) -> Result<Option<Vec<u8>>, Corrupt> {
        let end: &[u8] = if self.packing == CompactEncoding::Intset { &[] } else { &[END_MARKER] };
        if self.bytes[self.read_offset..] == *end {
            return ensure(
                self.declared_string_count.is_none_or(|count| count == self.strings_read),
            )
            .map(|()| None);
        }
        self.strings_read += 1;
        Ok(Some(match self.packing {
            CompactEncoding::Zipmap => self.read_zipmap_string()?,
            CompactEncoding::Ziplist => self.read_ziplist_string()?,
            CompactEncoding::Listpack => self.read_listpack_string()?,
            CompactEncoding::Intset => self.read_integer_as_text(self.bytes[0].into())?,
        }))
    }

    /// Validates the header, and returns the number of strings that it declares; `None` if the
    /// count is too large for the header.
    fn read_header(&mut self) -> Result<Option<usize>, Corrupt> {
        match self.packing {
            CompactEncoding::Zipmap => self
                .read_byte()
                .map(|pairs| (pairs < LONG_LENGTH_MARKER).then_some(2 * pairs as usize)),
            CompactEncoding::Intset => {
                ensure(matches!(self.read_unsigned(4)?, 2 | 4 | 8))?;
                self.read_unsigned(4).map(Some)
            }
            CompactEncoding::Ziplist | CompactEncoding::Listpack => {
                ensure(self.read_unsigned(4)? == self.bytes.len())?;
                if self.packing == CompactEncoding::Ziplist {
                    let last_entry_at = self.read_unsigned(4)?;
                    ensure(last_entry_at < self.bytes.len())?;
                }
                self.read_unsigned(2).map(|count| (count < 0xffff).then_some(count))
            }
        }
    }

    fn read_zipmap_string(&mut self) -> Result<Vec<u8>, Corrupt> {
        let (length, is_value) = (self.read_zip_length()?, self.strings_read.is_multiple_of(2));
        let unused = if is_value { self.read_unsigned(1)? } else { 0 };
        Ok(self.take(length + unused)?[..length].to_vec())
    }

    fn read_ziplist_string(&mut self) -> Result<Vec<u8>, Corrupt> {
        let previous_entry_length = self.read_zip_length()?;
        ensure(previous_entry_length < self.read_offset)?;
        let code = self.read_byte()?;
        let length = match code {
            0..0x40 => code.into(),
            0x40..0x80 => usize::from(code & 0x3f) << 8 | self.read_unsigned(1)?,
            0x80 => (self.read_unsigned(4)? as u32).swap_bytes() as usize,
            0xfe => return self.read_integer_as_text(1),
            0xc0 => return self.read_integer_as_text(2),
            0xf0 => return self.read_integer_as_text(3),
            0xd0 => return self.read_integer_as_text(4),
            0xe0 => return self.read_integer_as_text(8),
            0xf1..=0xfd => return Ok(signed_decimal_text((code - 0xf1).into(), 8)),
            _ => return Err(Corrupt),
        };
        self.take(length).map(Vec::from)
    }

    /// Reads a zipmap or ziplist length: one byte, or a marker and four bytes.
    fn read_zip_length(&mut self) -> Result<usize, Corrupt> {
        match self.read_byte()? {
            END_MARKER => Err(Corrupt),
            LONG_LENGTH_MARKER => self.read_unsigned(4),
            short => Ok(short.into()),
        }
    }

    /// Reads the next listpack entry as a string, and checks the length after it.
    /// Each listpack entry is followed by its length (`backlen`), at seven bits per byte.
    fn read_listpack_string(&mut self) -> Result<Vec<u8>, Corrupt> {
        let start = self.read_offset;
        let string = self.read_listpack_entry()?;
        let (length, mut backlen) = (self.read_offset - start, 0);
        while backlen < length {
            backlen = backlen << 7 | usize::from(self.read_byte()? & 0x7f);
        }
        ensure(backlen == length).map(|()| string)
    }

    /// Reads the encoding byte and the contents of a listpack entry, without the length after it.
    fn read_listpack_entry(&mut self) -> Result<Vec<u8>, Corrupt> {
        let code = self.read_byte()?;
        let length = match code {
            0..0x80 => return Ok(signed_decimal_text(code.into(), 8)),
            0x80..0xc0 => usize::from(code & 0x3f),
            0xc0..0xe0 => {
                return Ok(signed_decimal_text(
                    u16::from_be_bytes([code, self.read_byte()?]).into(),
                    13,
                ));
            }
            0xe0..0xf0 => usize::from(code & 0x0f) << 8 | self.read_unsigned(1)?,
            0xf0 => self.read_unsigned(4)?,
            0xf1 => return self.read_integer_as_text(2),
            0xf2 => return self.read_integer_as_text(3),
            0xf3 => return self.read_integer_as_text(4),
            0xf4 => return self.read_integer_as_text(8),
            _ => return Err(Corrupt),
        };
        self.take(length).map(Vec::from)
    }

    /// Reads a signed little-endian integer of `width` bytes, as decimal text.
    fn read_integer_as_text(&mut self, width: usize) -> Result<Vec<u8>, Corrupt> {
        self.take(width).map(|bytes| signed_decimal_text(decode_little_endian(bytes), 8 * width))
    }

    /// Reads a little-endian integer of `width` bytes.
    fn read_unsigned(&mut self, width: usize) -> Result<usize, Corrupt> {
        self.take(width).map(|bytes| decode_little_endian(bytes) as usize)
    }

    fn read_byte(&mut self) -> Result<u8, Corrupt> {
        self.take(1).map(|bytes| bytes[0])
    }

    fn take(&mut self, count: usize) -> Result<&[u8], Corrupt> {
        let taken = self.bytes[self.read_offset..].get(..count).ok_or(Corrupt)?;
        self.read_offset += count;
        Ok(taken)
    }
}

fn ensure(condition: bool) -> Result<(), Corrupt> {
    condition.then_some(()).ok_or(Corrupt)
}

fn decode_little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The decimal text of the signed integer in the lowest `bits` bits of `number`.
fn signed_decimal_text(number: u64, bits: usize) -> Vec<u8> {
    ((number << (64 - bits)) as i64 >> (64 - bits)).to_string().into_bytes()
}
