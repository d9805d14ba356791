//! Converts the CBOR (RFC 8949) in which Redis 8.8 saves a document to JSON.
//!
//! Redis stores numbers in the narrowest type that holds them, so they are widened exactly.

use ciborium_ll::{Decoder, Header, simple};
use half::{bf16, f16};
use piccolo_json::{DEPTH_MAX, Number, write_string};
use piccolo_schema::collection::CollectionType;

use super::Skipped;

const UNKNOWN: Skipped = Skipped::Encoding(CollectionType::Json);

/// Stops soon after the text exceeds `bytes_max`.
pub(super) fn to_json(cbor: &[u8], bytes_max: usize) -> Result<Vec<u8>, Skipped> {
    let mut converter = Converter { rest: cbor, text: Vec::new(), bytes_max };
    converter.value(0)?;
    if converter.rest.is_empty() { Ok(converter.text) } else { Err(UNKNOWN) }
}

struct Converter<'a> {
    rest: &'a [u8],
    text: Vec<u8>,
    bytes_max: usize,
}

impl<'a> Converter<'a> {
    fn value(&mut self, depth: usize) -> Result<(), Skipped> {
        if depth > DEPTH_MAX {
            return Err(Skipped::TooDeep);
        }
        match self.header()? {
            Header::Simple(simple::NULL) => self.text.extend(b"null"),
            Header::Simple(simple::TRUE) => self.text.extend(b"true"),
            Header::Simple(simple::FALSE) => self.text.extend(b"false"),
            Header::Positive(number) => unsigned(number).write(&mut self.text),
            Header::Negative(inverse) => {
                signed(!i64::try_from(inverse).map_err(|_| UNKNOWN)?).write(&mut self.text);
            }
            Header::Float(number) => Number::Float(number).write(&mut self.text),
            Header::Text(Some(bytes)) => self.string(bytes)?,
            Header::Array(Some(count)) => self.list(*b"[]", count, |it, _| it.value(depth + 1))?,
            Header::Map(Some(count)) => self.list(*b"{}", count, |it, _| it.member(depth + 1))?,
            Header::Tag(tag) => self.typed_array(tag)?,
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }

    fn member(&mut self, depth: usize) -> Result<(), Skipped> {
        let Header::Text(Some(bytes)) = self.header()? else { return Err(UNKNOWN) };
        self.string(bytes)?;
        self.text.push(b':');
        self.value(depth)
    }

    fn string(&mut self, bytes: usize) -> Result<(), Skipped> {
        let content = str::from_utf8(self.take(bytes)?).map_err(|_| UNKNOWN)?;
        self.check_room(bytes).map(|()| write_string(content, &mut self.text))
    }

    /// The tags are those of RFC 8746 for little-endian numbers, and Redis' own for bfloat16.
    fn typed_array(&mut self, tag: u64) -> Result<(), Skipped> {
        match tag {
            64 => self.numbers(|it| signed(u8::from_le_bytes(it))),
            69 => self.numbers(|it| signed(u16::from_le_bytes(it))),
            70 => self.numbers(|it| signed(u32::from_le_bytes(it))),
            71 => self.numbers(|it| unsigned(u64::from_le_bytes(it))),
            72 => self.numbers(|it| signed(i8::from_le_bytes(it))),
            77 => self.numbers(|it| signed(i16::from_le_bytes(it))),
            78 => self.numbers(|it| signed(i32::from_le_bytes(it))),
            79 => self.numbers(|it| signed(i64::from_le_bytes(it))),
            84 => self.numbers(|it| float(f16::from_le_bytes(it))),
            85 => self.numbers(|it| float(f32::from_le_bytes(it))),
            86 => self.numbers(|it| float(f64::from_le_bytes(it))),
            0x1_0000 => self.numbers(|it| float(bf16::from_le_bytes(it))),
            _ => Err(UNKNOWN),
        }
    }

    fn numbers<const BYTES: usize>(
        &mut self,
        decode: fn([u8; BYTES]) -> Number,
    ) -> Result<(), Skipped> {
        let Header::Bytes(Some(bytes)) = self.header()? else { return Err(UNKNOWN) };
        let (numbers, []) = self.take(bytes)?.as_chunks() else { return Err(UNKNOWN) };
        self.list(*b"[]", numbers.len(), |it, index| {
            decode(numbers[index]).write(&mut it.text);
            Ok(())
        })
    }

    fn list(
        &mut self,
        [open, close]: [u8; 2],
        count: usize,
        write_item: impl Fn(&mut Self, usize) -> Result<(), Skipped>,
    ) -> Result<(), Skipped> {
        self.text.push(open);
        for index in 0..count {
            self.text.extend((index > 0).then_some(b','));
            write_item(self, index)?;
            self.check_room(1)?;
        }
        self.text.push(close);
        Ok(())
    }

    fn check_room(&self, bytes: usize) -> Result<(), Skipped> {
        if self.text.len() + bytes > self.bytes_max { Err(Skipped::TooLarge) } else { Ok(()) }
    }

    fn header(&mut self) -> Result<Header, Skipped> {
        Decoder::from(&mut self.rest).pull().map_err(|_| UNKNOWN)
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8], Skipped> {
        self.rest.split_off(..bytes).ok_or(UNKNOWN)
    }
}

fn signed(number: impl Into<i64>) -> Number {
    Number::Integer(number.into())
}

fn unsigned(number: u64) -> Number {
    number.try_into().map_or(Number::Unsigned(number), Number::Integer)
}

fn float(number: impl Into<f64>) -> Number {
    Number::Float(number.into())
}
