//! A list as a piece table: its memory grows with the number of edits, not with its length.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use super::spool::{Spool, read_item};

const OFFSET_BYTES: u64 = 8;

pub(super) struct List<'a> {
    /// Every string that was ever inserted, in the order of arrival.
    strings: Spool<'a>,
    /// The offset of each of them.
    offsets: Spool<'a>,
    /// The list, as ranges of the numbers of strings.
    pieces: VecDeque<Range<usize>>,
    len: usize,
}

impl<'a> List<'a> {
    pub(super) fn new(directory: &'a Path) -> Self {
        let [strings, offsets] = [directory; 2].map(Spool::new);
        Self { strings, offsets, pieces: VecDeque::new(), len: 0 }
    }

    /// Replaces up to `count` strings at `index`. As on a replica that is receiving a snapshot, an
    /// index beyond the end does nothing.
    pub(super) fn splice(
        &mut self,
        index: usize,
        count: usize,
        new: Option<&[u8]>,
    ) -> io::Result<()> {
        let Some(count) = self.len.checked_sub(index).map(|rest| rest.min(count)) else {
            return Ok(());
        };
        let (first, end) = (self.split_at(index), self.split_at(index + count));
        self.pieces.drain(first..end);
        self.len -= count;
        let Some(string) = new else { return Ok(()) };
        let number = (self.offsets.len() / OFFSET_BYTES) as usize;
        self.offsets.append(&self.strings.len().to_le_bytes())?;
        self.strings.append_item(string)?;
        match first.checked_sub(1).map(|before| &mut self.pieces[before]) {
            Some(before) if before.end == number => before.end += 1,
            _ => self.pieces.insert(first, number..number + 1),
        }
        self.len += 1;
        Ok(())
    }

    pub(super) fn visit(&self, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let (mut string, mut offset) = (Vec::new(), [0; OFFSET_BYTES as usize]);
        for piece in &self.pieces {
            let at = piece.start as u64 * OFFSET_BYTES;
            self.offsets.reader(at..at + OFFSET_BYTES).read_exact(&mut offset)?;
            let mut strings = self.strings.reader(u64::from_le_bytes(offset)..self.strings.len());
            for _ in piece.clone() {
                read_item(&mut strings, &mut string)?;
                visit(&string)?;
            }
        }
        Ok(())
    }

    /// Makes a piece start at `index`, and returns its position. Searches from the nearer end.
    fn split_at(&mut self, index: usize) -> usize {
        let (mut position, mut start) =
            if index < self.len / 2 { (0, 0) } else { (self.pieces.len(), self.len) };
        while start < index {
            start += self.pieces[position].len();
            position += 1;
        }
        while start > index {
            position -= 1;
            start -= self.pieces[position].len();
        }
        if start < index {
            let piece = &mut self.pieces[position];
            let second = piece.start + (index - start)..piece.end;
            piece.end = second.start;
            position += 1;
            self.pieces.insert(position, second);
        }
        position
    }
}
