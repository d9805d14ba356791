//! A list as a piece table: its memory grows with the number of scattered edits, not with its
//! length.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use super::spool::Spool;

const OFFSET_BYTES: usize = 8;
/// Bounds the pieces that an edit searches and shifts.
const PAGE_PIECES_MAX: usize = if cfg!(test) { 4 } else { 512 };
/// How many offsets are read at once.
const BATCH_STRINGS_MAX: usize = if cfg!(test) { 2 } else { 1024 };

pub(super) struct List<'a> {
    /// Every string that was ever inserted, in the order of arrival.
    strings: Spool<'a>,
    /// The offset of each of them.
    offsets: Spool<'a>,
    pages: VecDeque<Page>,
    len: usize,
}

#[derive(Default)]
struct Page {
    pieces: Vec<Piece>,
    len: usize,
}

/// Adjacent strings of the list that arrived one after another.
struct Piece {
    numbers: Range<usize>,
    /// Whether each was inserted before the previous one, as by `LPUSH`.
    is_reversed: bool,
}

impl<'a> List<'a> {
    pub(super) fn new(directory: &'a Path) -> Self {
        let [strings, offsets] = [directory; 2].map(Spool::new);
        Self { strings, offsets, pages: VecDeque::new(), len: 0 }
    }

    /// Replaces up to `count` strings at `index`. As on a replica that is receiving a snapshot, an
    /// index beyond the end does nothing.
    pub(super) fn splice(
        &mut self,
        index: usize,
        count: usize,
        new: Option<&[u8]>,
    ) -> io::Result<()> {
        let Some(rest) = self.len.checked_sub(index) else { return Ok(()) };
        let len = self.len - rest.min(count);
        while let excess @ 1.. = self.len - len {
            self.edit_page(index, |page, index| page.remove(index, excess));
        }
        let Some(string) = new else { return Ok(()) };
        let number = self.offsets.len() as usize / OFFSET_BYTES;
        self.edit_page(index, |page, index| page.insert(index, number));
        self.offsets.append(&self.strings.len().to_le_bytes())?;
        self.strings.append(string)
    }

    /// The string at `index`, if there is one.
    pub(super) fn read(&self, index: usize) -> io::Result<Option<Vec<u8>>> {
        if index >= self.len {
            return Ok(None);
        }
        let (position, start) = find(self.pages.iter().map(|it| it.len), self.len, index);
        let (Page { pieces, len }, index) = (&self.pages[position], index - start);
        let (position, start) = find(pieces.iter().map(|it| it.numbers.len()), *len, index);
        let (Piece { numbers, is_reversed }, index) = (&pieces[position], index - start);
        let number = if *is_reversed { numbers.end - 1 - index } else { numbers.start + index };
        let bounds = self.bounds(number..number + 1)?;
        let mut string = vec![0; (bounds[1] - bounds[0]) as usize];
        self.strings.reader(bounds[0]..bounds[1]).read_exact(&mut string)?;
        Ok(Some(string))
    }

    pub(super) fn visit(&self, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut string = Vec::new();
        for Piece { numbers, is_reversed } in self.pages.iter().flat_map(|it| &it.pieces) {
            let mut rest = Piece { numbers: numbers.clone(), is_reversed: *is_reversed };
            while let count @ 1.. = rest.numbers.len().min(BATCH_STRINGS_MAX) {
                let bounds = self.bounds(rest.take_first(count).numbers)?;
                let mut strings = self.strings.reader(bounds[0]..bounds[count]);
                for mut at in 0..count {
                    if *is_reversed {
                        at = count - 1 - at;
                        strings = self.strings.reader(bounds[at]..bounds[at + 1]);
                    }
                    string.resize((bounds[at + 1] - bounds[at]) as usize, 0);
                    strings.read_exact(&mut string)?;
                    visit(&string)?;
                }
            }
        }
        Ok(())
    }

    /// The offsets of these strings, followed by that of their end.
    fn bounds(&self, numbers: Range<usize>) -> io::Result<Vec<u64>> {
        let [start, end] = [numbers.start, numbers.end + 1].map(|it| (it * OFFSET_BYTES) as u64);
        let mut bounds = vec![[0; OFFSET_BYTES]; numbers.len() + 1];
        let stored = self.offsets.reader(start..end.min(self.offsets.len()));
        stored
            .chain(&self.strings.len().to_le_bytes()[..])
            .read_exact(bounds.as_flattened_mut())?;
        Ok(bounds.into_iter().map(u64::from_le_bytes).collect())
    }

    /// Passes the page that has `index`, or else the last, to `edit`, with the index in that page.
    fn edit_page(&mut self, index: usize, edit: impl FnOnce(&mut Page, usize)) {
        if self.pages.is_empty() {
            self.pages.push_back(Page::default());
        }
        let last_index = index.min(self.len.saturating_sub(1));
        let (position, start) = find(self.pages.iter().map(|it| it.len), self.len, last_index);
        let page = &mut self.pages[position];
        self.len -= page.len;
        edit(page, index - start);
        self.len += page.len;
        if page.len == 0 {
            self.pages.remove(position);
        } else if page.pieces.len() > PAGE_PIECES_MAX {
            let pieces = page.pieces.split_off(PAGE_PIECES_MAX / 2);
            page.pieces.shrink_to_fit();
            let len = pieces.iter().map(|it| it.numbers.len()).sum();
            page.len -= len;
            self.pages.insert(position + 1, Page { pieces, len });
        }
    }
}

impl Page {
    fn remove(&mut self, index: usize, count_max: usize) {
        let count = count_max.min(self.len - index);
        let (first, end) = (self.split_at(index), self.split_at(index + count));
        self.pieces.drain(first..end);
        self.len -= count;
    }

    fn insert(&mut self, index: usize, number: usize) {
        let position = self.split_at(index);
        let (before, after) = self.pieces.split_at_mut(position);
        if !before.last_mut().is_some_and(|it| it.extend(number, false))
            && !after.first_mut().is_some_and(|it| it.extend(number, true))
        {
            self.pieces.insert(position, Piece { numbers: number..number + 1, is_reversed: false });
        }
        self.len += 1;
    }

    /// Makes a piece start at `index`, and returns its position.
    fn split_at(&mut self, index: usize) -> usize {
        if index == self.len {
            return self.pieces.len();
        }
        let (position, start) =
            find(self.pieces.iter().map(|it| it.numbers.len()), self.len, index);
        if start == index {
            return position;
        }
        let first = self.pieces[position].take_first(index - start);
        self.pieces.insert(position, first);
        position + 1
    }
}

impl Piece {
    /// Adds a string if it continues the piece in this direction. Returns whether it does.
    fn extend(&mut self, number: usize, is_reversed: bool) -> bool {
        let continues = self.numbers.end == number
            && (self.is_reversed == is_reversed || self.numbers.len() == 1);
        if continues {
            (self.numbers.end, self.is_reversed) = (number + 1, is_reversed);
        }
        continues
    }

    fn take_first(&mut self, count: usize) -> Self {
        let Range { start, end } = self.numbers;
        let numbers;
        (numbers, self.numbers) = if self.is_reversed {
            (end - count..end, start..end - count)
        } else {
            (start..start + count, start + count..end)
        };
        Self { numbers, is_reversed: self.is_reversed }
    }
}

/// The position and first index of the part that has `index`. Searches from the nearer end.
fn find(
    mut lengths: impl DoubleEndedIterator<Item = usize> + ExactSizeIterator,
    total: usize,
    index: usize,
) -> (usize, usize) {
    let mut start = total;
    let position = if index < total / 2 {
        let mut end = 0;
        lengths.position(|len| {
            (start, end) = (end, end + len);
            index < end
        })
    } else {
        lengths.rposition(|len| {
            start -= len;
            start <= index
        })
    };
    (position.expect("the lengths add up to the total"), start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pushes_at_either_end_take_one_piece() {
        let directory = std::env::temp_dir();
        for step in [0, 1] {
            let mut list = List::new(&directory);
            (0..100).for_each(|at| list.splice(at * step, 0, Some(b"job")).unwrap());
            assert_eq!(list.pages.iter().flat_map(|it| &it.pieces).count(), 1);
        }
    }
}
