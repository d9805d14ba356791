//! An element of a collection, and its packed encoding, which is the same in memory and in records:
//!
//! ```text
//! 2 * bytes of the name, + 1 if there is a value | bytes of the value, if so | name | value
//! ```
//!
//! Numbers are LEB128 varints.

use std::ops::{Deref, Range};

use smallvec::SmallVec;

/// One element of a collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Element<'a> {
    /// The field of a hash, the member of a set, the string in a list.
    pub name: &'a [u8],
    /// The value of a field, or a packed [score](Self::score); else empty.
    pub value: &'a [u8],
}

impl<'a> Element<'a> {
    /// An element without a value.
    pub(super) fn without_value(name: &'a [u8]) -> Self {
        Self { name, value: b"" }
    }

    /// The score, for an element of a sorted set.
    #[inline]
    pub fn score(self) -> f64 {
        let bytes = self.value.iter().zip((0..8).rev());
        f64::from_bits(bytes.fold(0, |bits, (byte, at)| bits | u64::from(*byte) << (8 * at)))
    }

    /// The packed size.
    pub(super) fn packed_bytes(self) -> usize {
        let varint_bytes =
            |number: usize| number.checked_ilog2().map_or(0, |log| log as usize / 7 + 1);
        let (name, value) = (self.name.len(), self.value.len());
        varint_bytes(2 * name + 1) + varint_bytes(value) + name + value
    }

    /// Appends the packed element.
    pub fn write(self, to: &mut Vec<u8>) {
        write_varint(2 * self.name.len() + usize::from(!self.value.is_empty()), to);
        if !self.value.is_empty() {
            write_varint(self.value.len(), to);
        }
        to.extend_from_slice(self.name);
        to.extend_from_slice(self.value);
    }

    /// Splices the packed element over a byte range of a buffer, without overallocating.
    pub(super) fn splice_into(self, replaced: Range<usize>, run: &mut Vec<u8>) {
        let tail = SmallVec::<[u8; 1024]>::from_slice(&run[replaced.end..]);
        run.truncate(replaced.start);
        run.reserve_exact(self.packed_bytes() + tail.len());
        self.write(run);
        run.extend_from_slice(&tail);
    }
}

/// A score as an element's value: big-endian, without trailing zero bytes, so integers are short.
pub(super) struct PackedScore([u8; 8]);

impl From<f64> for PackedScore {
    fn from(score: f64) -> Self {
        Self(score.to_be_bytes())
    }
}

impl Deref for PackedScore {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0[..8 - u64::from_be_bytes(self.0).trailing_zeros() as usize / 8]
    }
}

/// A sequence of packed elements, and an iterator over them.
#[derive(Clone, Debug, Default)]
pub struct PackedElements<'a>(pub &'a [u8]);

impl<'a> PackedElements<'a> {
    /// The offset of the first element that matches the predicate, and that element; or the end
    /// offset.
    #[inline]
    pub(super) fn find_with_offset(
        mut self,
        mut is_match: impl FnMut(Element<'a>) -> bool,
    ) -> (usize, Option<Element<'a>>) {
        let all = self.0.len();
        loop {
            let (offset, element) = (all - self.0.len(), self.next());
            if element.is_none_or(&mut is_match) {
                return (offset, element);
            }
        }
    }

    /// The size of the first `count` elements.
    pub(super) fn bytes_of_first(mut self, count: usize) -> usize {
        let all = self.0.len();
        self.by_ref().take(count).for_each(drop);
        all - self.0.len()
    }

    /// Iterates in reverse order.
    pub(super) fn backwards(self) -> impl Iterator<Item = Element<'a>> + Clone {
        self.collect::<Vec<_>>().into_iter().rev()
    }

    /// Consumes a varint from the front; `None` if it is truncated or longer than six bytes.
    #[inline]
    pub(super) fn read_varint(&mut self) -> Option<usize> {
        let mut varint = 0;
        for shift in [0, 7, 14, 21, 28, 35] {
            let byte = *self.0.split_off_first()?;
            varint |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(varint);
            }
        }
        None
    }
}

impl<'a> Iterator for PackedElements<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        let head = self.read_varint()?;
        let value_bytes = if head % 2 == 1 { self.read_varint()? } else { 0 };
        Some(Element {
            name: self.0.split_off(..head / 2)?,
            value: self.0.split_off(..value_bytes)?,
        })
    }
}

#[inline]
pub(super) fn write_varint(mut number: usize, to: &mut Vec<u8>) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}
