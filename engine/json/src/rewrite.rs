//! Turns splices of a document's text into replacements of list elements.
//!
//! Each level of the tree is a byte string that is split into elements. Splicing it replaces some
//! elements, and so splices their summaries into the level above. One algorithm serves all levels,
//! and writes each element at most once.

use std::ops::Range;

use smallvec::SmallVec;

use crate::list::ListMut;
use crate::scan::Scanner;
use crate::split::Capacity;
use crate::summary::SUMMARY_BYTES;
use crate::tree::{Traversal, Tree};

/// Ascending, disjoint ranges of one level, and the bytes that replace them.
#[derive(Default)]
pub(crate) struct Splices {
    splices: SmallVec<[Splice; 1]>,
    bytes: Vec<u8>,
}

struct Splice {
    old: Range<usize>,
    /// In [`Splices::bytes`].
    new: Range<usize>,
}

/// New elements for a range of list indices.
#[derive(Default, Debug)]
pub(crate) struct Replacement {
    old: Range<usize>,
    /// The new elements, concatenated.
    pub(crate) bytes: Vec<u8>,
    lengths: SmallVec<[usize; 2]>,
}

impl Splices {
    /// `write` appends new bytes, and returns the range that they replace.
    pub(crate) fn push(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Range<usize>) {
        let start = self.bytes.len();
        let old = write(&mut self.bytes);
        self.splices.push(Splice { old, new: start..self.bytes.len() });
    }

    /// The length of the result.
    pub(crate) fn bytes_after(&self, bytes_before: usize) -> usize {
        let removed: usize = self.splices.iter().map(|it| it.old.len()).sum();
        bytes_before - removed + self.bytes.len()
    }

    /// The result for a range of the text that includes all splices.
    pub(crate) fn apply_to_text(&self, tree: Tree<'_>, range: Range<usize>) -> Vec<u8> {
        if tree.height == 0 {
            return self.apply(range, |range, out| out.extend(&tree.root[range]));
        }
        let mut reader = LevelReader::new(tree, 0);
        self.apply(range, |range, out| reader.copy(range, out))
    }

    /// `copy` appends a range of the old bytes.
    fn apply(
        &self,
        all: Range<usize>,
        mut copy: impl FnMut(Range<usize>, &mut Vec<u8>),
    ) -> Vec<u8> {
        let (mut out, mut kept) = (Vec::with_capacity(self.bytes_after(all.len())), all.start);
        for Splice { old, new } in &self.splices {
            copy(kept..old.start, &mut out);
            out.extend_from_slice(&self.bytes[new.clone()]);
            kept = old.end;
        }
        copy(kept..all.end, &mut out);
        out
    }
}

impl Replacement {
    pub(crate) fn of_elements(old: Range<usize>, elements: &[&[u8]]) -> Self {
        let lengths = elements.iter().map(|it| it.len()).collect();
        Self { old, bytes: elements.concat(), lengths }
    }

    /// Replaces `old` by the levels from `level` up.
    fn of_levels(old: Range<usize>, level: usize, contents: &[u8], capacity: Capacity) -> Self {
        let mut replacement = Self { old, ..Self::default() };
        capacity.build(level, contents, &mut |element| {
            replacement.bytes.extend_from_slice(element);
            replacement.lengths.push(element.len());
        });
        replacement
    }

    pub(crate) fn apply(&self, list: &mut dyn ListMut) {
        let (mut index, mut bytes) = (self.old.start, &self.bytes[..]);
        for length in &self.lengths {
            let (element, rest) = bytes.split_at(*length);
            if index < self.old.end {
                list.replace(index, element);
            } else {
                list.insert(index, element);
            }
            (index, bytes) = (index + 1, rest);
        }
        if index < self.old.end {
            list.cut(index..self.old.end);
        }
    }
}

/// Returns ascending replacements. No splice may change the scanner's state after it.
pub(crate) fn rewrite(
    tree: Tree<'_>,
    mut splices: Splices,
    capacity: Capacity,
) -> Vec<Replacement> {
    let root = tree.level_start(tree.height);
    if tree.height > 0 && splices.bytes_after(tree.text_bytes()) <= capacity.piece_bytes {
        let text = splices.apply_to_text(tree, 0..tree.text_bytes());
        return vec![Replacement::of_levels(0..root + 1, 0, &text, capacity)];
    }
    let mut replacements = Vec::new();
    for level in 0..tree.height {
        splices = rewrite_level(tree, level, &splices, capacity, &mut replacements);
    }
    if !splices.splices.is_empty() {
        let new = splices.apply(0..tree.root.len(), |range, out| out.extend(&tree.root[range]));
        replacements.push(Replacement::of_levels(root..root + 1, tree.height, &new, capacity));
    }
    replacements
}

/// Returns the splices of the level above.
fn rewrite_level(
    tree: Tree<'_>,
    level: usize,
    splices: &Splices,
    capacity: Capacity,
    replacements: &mut Vec<Replacement>,
) -> Splices {
    let (mut reader, mut above) = (LevelReader::new(tree, level), Splices::default());
    let (mut pending, level_start) = (&splices.splices[..], tree.level_start(level));
    while let Some(next) = pending.first() {
        reader.seek(next.old.start);
        let first = reader.current;
        let bytes = reader.splice_run(&mut pending, &splices.bytes, capacity.bytes_min(level));
        let (end, mut lengths) = (reader.current.index + 1, SmallVec::new());
        if end == first.index + 1 && bytes == first.bytes {
            continue;
        }
        above.push(|summaries| {
            capacity
                .split(level, &bytes, first.scanner, summaries, &mut |it| lengths.push(it.len()));
            first.index * SUMMARY_BYTES..end * SUMMARY_BYTES
        });
        let old = level_start + first.index..level_start + end;
        replacements.push(Replacement { old, bytes, lengths });
    }
    above
}

/// Reads ascending ranges of one level.
struct LevelReader<'a> {
    tree: Tree<'a>,
    level: usize,
    traversal: Traversal<'a>,
    current: Element<'a>,
}

/// An element, with its index and offset within its level.
#[derive(Clone, Copy, Default)]
struct Element<'a> {
    index: usize,
    start: usize,
    bytes: &'a [u8],
    scanner: Scanner,
}

impl Element<'_> {
    fn end(&self) -> usize {
        self.start + self.bytes.len()
    }
}

impl<'a> LevelReader<'a> {
    fn new(tree: Tree<'a>, level: usize) -> Self {
        Self { tree, level, traversal: tree.traverse(), current: Element::default() }
    }

    /// Moves to the element that has the byte at `offset`.
    fn seek(&mut self, offset: usize) {
        if offset < self.current.end() {
            return;
        }
        let level = self.level;
        let found = self.traversal.next(level, |it| it.end(level) <= offset);
        let found = found.expect("each target is a value of this document");
        let (index, start) = (found.before.elements(level), found.before.bytes(level));
        let bytes = self.tree.element(level, index);
        self.current = Element { index, start, bytes, scanner: found.summary.scanner };
    }

    fn copy(&mut self, mut range: Range<usize>, out: &mut Vec<u8>) {
        while !range.is_empty() {
            self.seek(range.start);
            let rest = &self.current.bytes[range.start - self.current.start..];
            out.extend_from_slice(&rest[..range.len().min(rest.len())]);
            range.start += rest.len();
        }
    }

    /// The new contents of the current element, and of as many more as its splices span or as it
    /// needs for `bytes_min`. Consumes their splices, and stops at the last of these elements.
    fn splice_run(&mut self, pending: &mut &[Splice], new: &[u8], bytes_min: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.current.bytes.len() + pending[0].new.len());
        let mut kept = self.current.start;
        loop {
            while let [splice, later @ ..] = pending
                && splice.old.start < self.current.end()
            {
                self.copy(kept..splice.old.start, &mut out);
                out.extend_from_slice(&new[splice.new.clone()]);
                (kept, *pending) = (splice.old.end, later);
                self.seek(kept - 1);
            }
            self.copy(kept..self.current.end(), &mut out);
            kept = self.current.end();
            if out.len() >= bytes_min || kept == self.tree.totals.bytes(self.level) {
                return out;
            }
            self.seek(kept);
        }
    }
}
