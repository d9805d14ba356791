//! An element of a collection, and its packed encoding, which is the same in memory and in records:
//!
//! ```text
//! 2 * bytes of the name, + 1 if there is a value | bytes of the value, if so | name | value
//! ```
//!
//! Numbers are LEB128 varints.

use std::ops::{Deref, Range};

/// An ordered search compares one in this many elements: about the square root of a page's length.
const COMPARISON_STRIDE: usize = if cfg!(test) { 2 } else { 5 };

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
        f64::from_bits(leading_u64(self.value))
    }

    /// Compares the last bytes first, where names mostly differ, to save the call of `memcmp`.
    #[inline]
    pub(super) fn has_name(self, name: &[u8]) -> bool {
        self.name.last_chunk::<4>() == name.last_chunk() && self.name == name
    }

    /// The packed size.
    pub(super) fn packed_bytes(self) -> usize {
        Self::packed_bytes_for(self.name.len(), self.value.len())
    }

    /// The packed size with a name and a value of these lengths.
    #[inline]
    pub(super) fn packed_bytes_for(name: usize, value: usize) -> usize {
        if name < 0x40 && value < 0x80 {
            return 1 + usize::from(value > 0) + name + value;
        }
        let varint_bytes =
            |number: usize| number.checked_ilog2().map_or(0, |log| log as usize / 7 + 1);
        varint_bytes(2 * name + 1) + varint_bytes(value) + name + value
    }

    /// Appends the packed element.
    pub fn write(self, to: &mut Vec<u8>) {
        self.encode_lengths(|byte| to.push(byte));
        to.extend_from_slice(self.name);
        to.extend_from_slice(self.value);
    }

    /// Splices the packed element over a byte range of a buffer, without overallocating.
    pub(super) fn splice_into(self, replaced: Range<usize>, run: &mut Vec<u8>) {
        let (old_len, end) = (run.len(), replaced.start + self.packed_bytes());
        if end != replaced.end {
            let new_len = end + old_len - replaced.end;
            run.reserve_exact(new_len.saturating_sub(old_len));
            run.resize(new_len.max(old_len), 0);
            run.copy_within(replaced.end..old_len, end);
            run.truncate(new_len);
        }
        self.fill(&mut run[replaced.start..end]);
    }

    /// Writes the packed element over exactly as many bytes.
    #[inline]
    pub(super) fn fill(self, run: &mut [u8]) {
        let mut at = 0;
        self.encode_lengths(|byte| {
            run[at] = byte;
            at += 1;
        });
        let (name, value) = run[at..].split_at_mut(self.name.len());
        name.copy_from_slice(self.name);
        value.copy_from_slice(self.value);
    }

    #[inline]
    fn encode_lengths(self, mut push: impl FnMut(u8)) {
        encode_varint(2 * self.name.len() + usize::from(!self.value.is_empty()), &mut push);
        if !self.value.is_empty() {
            encode_varint(self.value.len(), push);
        }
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

    /// As [`Self::find_with_offset`], for the first element that is not `is_before`. It calls that
    /// for only some of the elements. The cheaper `is_result` may recognize the element earlier.
    #[inline]
    pub(super) fn find_in_order(
        mut self,
        is_result: impl Fn(Element<'a>) -> bool,
        is_before: impl Fn(Element<'a>) -> bool,
    ) -> (usize, Option<Element<'a>>) {
        let (all, mut unchecked, mut count) = (self.0.len(), self.clone(), 0);
        loop {
            let offset = all - self.0.len();
            let Some(element) = self.next() else { break };
            if is_result(element) {
                return (offset, Some(element));
            }
            count += 1;
            if count == COMPARISON_STRIDE {
                if !is_before(element) {
                    break;
                }
                (unchecked, count) = (self.clone(), 0);
            }
        }
        let start = all - unchecked.0.len();
        let (offset, found) = unchecked.find_with_offset(|it| !is_before(it));
        (start + offset, found)
    }

    /// The size of the first `count` elements.
    #[inline]
    pub(super) fn bytes_of_first(mut self, count: usize) -> usize {
        let all = self.0.len();
        for _ in 0..count {
            if self.next().is_none() {
                break;
            }
        }
        all - self.0.len()
    }

    /// Iterates in reverse order.
    pub(super) fn backwards(self) -> impl Iterator<Item = Element<'a>> + Clone {
        self.collect::<Vec<_>>().into_iter().rev()
    }

    /// Consumes a varint from the front; `None` if it is truncated or longer than six bytes.
    #[inline]
    pub(super) fn read_varint(&mut self) -> Option<usize> {
        let (varint, rest) = match self.0 {
            [only @ ..0x80, rest @ ..] => (usize::from(*only), rest),
            [low, high @ ..0x80, rest @ ..] => {
                (usize::from(low & 0x7f) | usize::from(*high) << 7, rest)
            }
            bytes => split_long_varint(bytes)?,
        };
        self.0 = rest;
        Some(varint)
    }
}

impl<'a> Iterator for PackedElements<'a> {
    type Item = Element<'a>;

    #[expect(clippy::inline_always, reason = "the body of every loop over elements")]
    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.0.is_empty() {
            return None;
        }
        let head = self.read_varint()?;
        let value_bytes = if head % 2 == 1 { self.read_varint()? } else { 0 };
        Some(Element {
            name: self.0.split_off(..head / 2)?,
            value: self.0.split_off(..value_bytes)?,
        })
    }
}

#[inline]
pub(super) fn write_varint(number: usize, to: &mut Vec<u8>) {
    encode_varint(number, |byte| to.push(byte));
}

/// The first eight bytes as a big-endian number, padded with zeros.
#[inline]
pub(super) fn leading_u64(bytes: &[u8]) -> u64 {
    if let Some(first) = bytes.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    // Two reads that may overlap cover the bytes. A loop would mispredict its end.
    let shift = 64 - 8 * bytes.len() as u32;
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let [first, last] = [first, last].map(|it| u64::from(u32::from_be_bytes(*it)));
        return first << 32 | last << shift;
    }
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let [first, last] = [first, last].map(|it| u64::from(u16::from_be_bytes(*it)));
        return first << 48 | last << shift;
    }
    bytes.first().map_or(0, |byte| u64::from(*byte) << 56)
}

#[inline]
fn encode_varint(mut number: usize, mut push: impl FnMut(u8)) {
    while number >= 0x80 {
        push(number as u8 | 0x80);
        number >>= 7;
    }
    push(number as u8);
}

#[cold]
fn split_long_varint(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (varint, rest) = bytes.split_at(bytes.iter().take(6).position(|byte| *byte < 0x80)? + 1);
    Some((varint.iter().rfold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)), rest))
}
