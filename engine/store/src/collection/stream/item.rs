//! One element of a stream, split into what its neighbors may share and the rest:
//!
//! ```text
//! element          shared           own
//! entry            field names      field values, integers as varints
//! pending entry    consumer name    delivery time minus the id's time, delivery count
//! any other                         the whole value
//! ```

use crate::collection::element::{Element, PackedElements};
use crate::collection::operation::STREAM_ENTRY_TAG;

/// The first byte of the names in the pending entries list of a group.
pub const STREAM_PENDING_TAG: u8 = 4;
/// The first byte of the names in the pending entries list of a consumer.
pub const STREAM_CONSUMER_PENDING_TAG: u8 = 5;

pub(super) const ID_BYTES: usize = 16;

/// A longer value is not split: it has a run to itself.
const SPLIT_VALUE_BYTES_MAX: usize = 8 << 10;

/// The low bits of the varint that starts a field's value. An even varint is twice an integer.
const STRING_BITS: u64 = 0b01;
const NEGATIVE_BITS: u64 = 0b11;

/// The milliseconds and the sequence number of an id.
pub(super) type Id = (u64, u64);

/// An element of a stream, which is decoded on demand.
#[derive(Clone, Copy, Debug)]
pub struct StreamItem<'a> {
    /// The name without the id.
    pub(super) prefix: &'a [u8],
    pub(super) id: Option<Id>,
    /// `None` if `own` is the unchanged value.
    pub(super) shared: Option<&'a [u8]>,
    pub(super) own: &'a [u8],
}

impl<'a> From<Element<'a>> for StreamItem<'a> {
    #[inline]
    fn from(Element { name, value }: Element<'a>) -> Self {
        let (prefix, id) = split_id(name).map_or((name, None), |(prefix, id)| (prefix, Some(id)));
        Self { prefix, id, shared: None, own: value }
    }
}

impl<'a> StreamItem<'a> {
    /// Splits the element's value, if that loses nothing. `buffers` must be empty.
    pub(in crate::collection) fn split(
        element: Element<'a>,
        buffers: &'a mut [Vec<u8>; 2],
    ) -> Self {
        let (whole, [names, own]) = (Self::from(element), buffers);
        let shared = match (whole.prefix, whole.id) {
            _ if element.value.len() > SPLIT_VALUE_BYTES_MAX => None,
            ([STREAM_ENTRY_TAG, ..], Some(_)) => split_fields(element.value, names, own),
            ([STREAM_PENDING_TAG, ..], Some(id)) => split_delivery(element.value, id, own),
            _ => None,
        };
        if shared.is_some() { Self { shared, own, ..whole } } else { whole }
    }

    /// The name, without the id of an entry or a pending entry.
    #[inline]
    pub fn prefix(&self) -> &'a [u8] {
        self.prefix
    }

    /// The id that ends the name of an entry or a pending entry.
    #[inline]
    pub fn id(&self) -> Option<u128> {
        self.id.map(|(millis, sequence)| u128::from(millis) << 64 | u128::from(sequence))
    }

    /// The element, unless it has an [id](Self::id).
    #[inline]
    pub fn as_element(&self) -> Option<Element<'a>> {
        self.id.is_none().then_some(Element { name: self.prefix, value: self.own })
    }

    /// The fields of an entry.
    #[inline]
    pub fn fields(&self) -> StreamFields<'a> {
        let names = PackedElements(self.shared.unwrap_or(self.own));
        StreamFields { names, values: self.shared.map(|_| self.own) }
    }

    /// The delivery time, the delivery count and the consumer of a group's pending entry. A
    /// truncated number reads as zero.
    #[inline]
    pub fn delivery(&self) -> (i64, i64, &'a [u8]) {
        let mut rest = self.own;
        if let (Some(consumer), Some((millis, _))) = (self.shared, self.id) {
            let time = add_difference(millis, read_varint(&mut rest));
            return (time as i64, read_varint(&mut rest) as i64, consumer);
        }
        let mut number = || {
            let bytes = rest.split_off(..size_of::<i64>()).and_then(|it| it.try_into().ok());
            bytes.map_or(0, i64::from_be_bytes)
        };
        (number(), number(), rest)
    }

    /// The element as it was stored. Overwrites `buffer`.
    pub fn to_element<'b>(&self, buffer: &'b mut Vec<u8>) -> Element<'b>
    where
        'a: 'b,
    {
        let name_bytes = self.to_name(buffer).len();
        match (self.shared, self.prefix) {
            (None, _) => return Element { name: buffer, value: self.own },
            (_, [STREAM_ENTRY_TAG, ..]) => self.fields().write_packed(buffer),
            _ => {
                let (time, count, consumer) = self.delivery();
                buffer.extend_from_slice([time, count].map(i64::to_be_bytes).as_flattened());
                buffer.extend_from_slice(consumer);
            }
        }
        let (name, value) = buffer.split_at(name_bytes);
        Element { name, value }
    }

    /// The whole name. Overwrites `buffer`.
    pub(in crate::collection) fn to_name(self, buffer: &mut Vec<u8>) -> &[u8] {
        buffer.clear();
        buffer.reserve(self.prefix.len() + ID_BYTES);
        buffer.extend_from_slice(self.prefix);
        if let Some(id) = self.id() {
            buffer.extend_from_slice(&id.to_be_bytes());
        }
        buffer
    }

    pub(in crate::collection) fn has_name(&self, name: &[u8]) -> bool {
        let other = StreamItem::from(Element::without_value(name));
        self.id == other.id && self.prefix == other.prefix
    }

    /// The length of the name and the value of [`Self::to_element`].
    pub(super) fn uncompressed_bytes(&self) -> usize {
        let value_bytes = match (self.shared, self.prefix) {
            (None, _) => self.own.len(),
            (_, [STREAM_ENTRY_TAG, ..]) => self
                .fields()
                .map(|(name, value)| Element::packed_bytes_for(name.len(), value.text_bytes()))
                .sum(),
            (Some(consumer), _) => 2 * size_of::<i64>() + consumer.len(),
        };
        self.prefix.len() + self.id.map_or(0, |_| ID_BYTES) + value_bytes
    }
}

/// Iterates over the names and values of an entry's fields.
#[derive(Clone, Debug)]
pub struct StreamFields<'a> {
    names: PackedElements<'a>,
    /// `None` if each name has its value.
    values: Option<&'a [u8]>,
}

impl StreamFields<'_> {
    /// The size of the remaining fields as they are stored, with their shared names.
    #[inline]
    pub fn encoded_bytes(&self) -> usize {
        self.names.0.len() + self.values.map_or(0, <[u8]>::len)
    }

    /// Appends each field as a packed element.
    pub fn write_packed(self, to: &mut Vec<u8>) {
        self.for_each(|(name, value)| value.with_text(|value| Element { name, value }.write(to)));
    }
}

impl<'a> Iterator for StreamFields<'a> {
    type Item = (&'a [u8], FieldValue<'a>);

    #[expect(clippy::inline_always, reason = "the body of every loop over fields")]
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let Element { name, value } = self.names.next()?;
        let Some(values) = &mut self.values else { return Some((name, FieldValue::String(value))) };
        let head = read_varint(values);
        let value = match head & 0b11 {
            STRING_BITS => FieldValue::String(values.split_off(..(head >> 2) as usize)?),
            NEGATIVE_BITS => FieldValue::Integer(-((head >> 2) as i64)),
            _ => FieldValue::Integer((head >> 1) as i64),
        };
        Some((name, value))
    }

    #[inline]
    fn count(self) -> usize {
        self.names.count()
    }
}

/// The value of an entry's field.
#[derive(Clone, Copy, Debug)]
pub enum FieldValue<'a> {
    /// Any bytes.
    String(&'a [u8]),
    /// The decimal text of this number.
    Integer(i64),
}

impl FieldValue<'_> {
    /// Calls `read` with the value as the client has sent it.
    #[inline]
    pub fn with_text<R>(self, read: impl FnOnce(&[u8]) -> R) -> R {
        let mut digits = itoa::Buffer::new();
        read(match self {
            Self::String(text) => text,
            Self::Integer(number) => digits.format(number).as_bytes(),
        })
    }

    /// The length of that text.
    #[inline]
    pub fn text_bytes(self) -> usize {
        match self {
            Self::String(text) => text.len(),
            Self::Integer(it) => {
                it.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1 + usize::from(it < 0)
            }
        }
    }
}

/// Splits the name of an entry or a pending entry.
#[inline]
pub(super) fn split_id(name: &[u8]) -> Option<(&[u8], Id)> {
    let (prefix, id) = name.split_last_chunk()?;
    matches!(prefix, [STREAM_ENTRY_TAG | STREAM_PENDING_TAG | STREAM_CONSUMER_PENDING_TAG, ..])
        .then(|| (prefix, decode_id(*id)))
}

#[inline]
pub(super) fn decode_id(bytes: [u8; ID_BYTES]) -> Id {
    let id = u128::from_be_bytes(bytes);
    ((id >> 64) as u64, id as u64)
}

/// `number - base` in zigzag encoding, so that it is small whichever is greater.
#[inline]
pub(super) fn difference(base: u64, number: u64) -> u64 {
    let signed = number.wrapping_sub(base) as i64;
    ((signed << 1) ^ (signed >> 63)) as u64
}

#[inline]
pub(super) fn add_difference(base: u64, difference: u64) -> u64 {
    base.wrapping_add((difference >> 1) ^ (difference & 1).wrapping_neg())
}

#[inline]
pub(super) fn write_varint(mut number: u64, to: &mut Vec<u8>) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

#[inline]
pub(super) fn varint_bytes(number: u64) -> usize {
    if number < 0x80 { 1 } else { number.ilog2() as usize / 7 + 1 }
}

/// Unlike the lengths of elements, these varints have up to 64 bits, and never come from outside.
#[inline]
pub(super) fn read_varint(from: &mut &[u8]) -> u64 {
    if let [only @ ..0x80, rest @ ..] = *from {
        *from = rest;
        return u64::from(*only);
    }
    let (mut number, mut shift) = (0, 0_u32);
    while let Some(byte) = from.split_off_first() {
        number |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if *byte < 0x80 {
            break;
        }
        shift = shift.wrapping_add(7);
    }
    number
}

/// Returns the names; `None` unless packing the fields again gives the same bytes.
fn split_fields<'n>(packed: &[u8], names: &'n mut Vec<u8>, to: &mut Vec<u8>) -> Option<&'n [u8]> {
    (*names, *to) = (Vec::with_capacity(packed.len()), Vec::with_capacity(packed.len()));
    let mut rest = PackedElements(packed);
    while let before @ 1.. = rest.0.len() {
        let field @ Element { name, value } = rest.next()?;
        if before - rest.0.len() != field.packed_bytes() {
            return None;
        }
        write_varint(2 * name.len() as u64, names);
        names.extend_from_slice(name);
        if let Some(head) = encode_integer(value) {
            write_varint(head, to);
        } else {
            write_varint((value.len() as u64) << 2 | STRING_BITS, to);
            to.extend_from_slice(value);
        }
    }
    Some(names)
}

/// `None` unless formatting the integer gives the same text.
#[inline]
fn encode_integer(text: &[u8]) -> Option<u64> {
    let parse = |digits: &[u8]| {
        digits.iter().try_fold(0_u64, |number, digit| {
            digit.is_ascii_digit().then(|| 10 * number + u64::from(digit - b'0'))
        })
    };
    match text {
        _ if text.len() > 19 => None,
        b"0" | [b'1'..=b'9', ..] => parse(text)?.checked_mul(2),
        [b'-', b'1'..=b'9', ..] => Some(parse(&text[1..])? << 2 | NEGATIVE_BITS),
        _ => None,
    }
}

/// Returns the consumer's name.
fn split_delivery<'v>(value: &'v [u8], (millis, _): Id, to: &mut Vec<u8>) -> Option<&'v [u8]> {
    let (time, rest) = value.split_first_chunk()?;
    let (count, consumer) = rest.split_first_chunk()?;
    write_varint(difference(millis, u64::from_be_bytes(*time)), to);
    write_varint(u64::from_be_bytes(*count), to);
    Some(consumer)
}
