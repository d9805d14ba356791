//! Spare capacity at both ends of a buffer, so that a push or pop moves no other element of a list.

use std::ops::Range;

/// The unused bytes before and after the contents of a buffer. Only a buffer of less than 64 KiB
/// can have any.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Spare {
    front: u16,
    back: u16,
}

/// An end of a list or of a buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    Front,
    Back,
}

impl End {
    /// The end from which fewer of `len` bytes must move when `range` changes its size.
    #[inline]
    pub(super) fn nearest(range: &Range<usize>, len: usize) -> Self {
        if range.start < len - range.end { Self::Front } else { Self::Back }
    }
}

impl Spare {
    /// `bytes` at `end`, and `other_bytes` at the other end.
    pub(super) fn new(end: End, bytes: usize, other_bytes: usize) -> Self {
        match end {
            End::Front => Self { front: bytes as u16, back: other_bytes as u16 },
            End::Back => Self { front: other_bytes as u16, back: bytes as u16 },
        }
    }

    #[inline]
    pub(super) fn at(self, end: End) -> usize {
        usize::from(if end == End::Front { self.front } else { self.back })
    }

    #[inline]
    pub(super) fn bytes(self) -> usize {
        self.at(End::Front) + self.at(End::Back)
    }

    #[inline]
    pub(super) fn contents(self, buffer: &[u8]) -> &[u8] {
        &buffer[self.at(End::Front)..buffer.len() - self.at(End::Back)]
    }

    /// A new buffer with this much spare capacity around `contents`.
    pub(super) fn allocate(self, contents: &[u8]) -> Vec<u8> {
        let mut buffer = Vec::with_capacity(contents.len() + self.bytes());
        buffer.resize(self.at(End::Front), 0);
        buffer.extend_from_slice(contents);
        buffer.resize(contents.len() + self.bytes(), 0);
        buffer
    }

    /// Resizes a range of the contents to `bytes`, and returns it to be filled. Moves what lies
    /// between the range and `end`, which must have the capacity.
    #[inline]
    pub(super) fn resize<'a>(
        &mut self,
        buffer: &'a mut [u8],
        end: End,
        range: Range<usize>,
        bytes: usize,
    ) -> &'a mut [u8] {
        let (front, left) = (self.at(End::Front), self.at(end) + range.len() - bytes);
        let (moved, to) = match end {
            End::Front => (front..front + range.start, left),
            End::Back => {
                (front + range.end..buffer.len() - self.at(end), front + range.start + bytes)
            }
        };
        if !moved.is_empty() {
            buffer.copy_within(moved, to);
        }
        *self = Self::new(end, left, self.bytes() - self.at(end));
        &mut buffer[self.at(End::Front) + range.start..][..bytes]
    }

    /// The bytes that a typical push or pop at `end` touches.
    #[inline]
    pub(super) fn around(self, buffer: &[u8], end: End) -> &[u8] {
        let at = if end == End::Front { self.at(end) } else { buffer.len() - self.at(end) };
        &buffer[at.saturating_sub(128)..buffer.len().min(at + 128)]
    }
}
