//! Reads the B-tree that a document's list holds.
//!
//! The list has the pieces of text (level 0), then the nodes of each higher level, and last the
//! root. A node is the summaries of its children. It needs no pointers: the counts of the preceding
//! summaries add up to a child's index. The root of a short document is its text.

use std::ops::Range;

use crate::list::List;
use crate::summary::{Counts, HEIGHT_MAX, PackedSummary, SUMMARY_BYTES, Summary};

/// The height, and the counts of the whole tree.
const ROOT_HEADER_BYTES: usize = 1 + size_of::<Counts>();

#[derive(Clone, Copy)]
pub(crate) struct Tree<'a> {
    pub(crate) list: &'a dyn List,
    /// The level of the root.
    pub(crate) height: usize,
    /// The root does not count as an element.
    pub(crate) totals: Counts,
    /// The root without its header.
    pub(crate) root: &'a [u8],
}

/// A piece, or a node other than the root.
#[derive(Clone, Copy)]
pub(crate) struct Subtree {
    /// What precedes it in the document.
    pub(crate) before: Counts,
    pub(crate) summary: Summary,
}

/// A depth-first traversal in the order of the text.
pub(crate) struct Traversal<'a> {
    tree: Tree<'a>,
    /// The remaining siblings at each level.
    pending: [&'a [PackedSummary]; HEIGHT_MAX],
    /// What has been skipped or returned.
    before: Counts,
}

impl<'a> Tree<'a> {
    pub(crate) fn new(list: &'a dyn List) -> Self {
        let root = list.element(list.element_count().saturating_sub(1));
        match root.split_first_chunk::<ROOT_HEADER_BYTES>() {
            // No text starts with a control character.
            Some(([height, totals @ ..], root)) if height.is_ascii_control() => {
                let totals = totals.as_chunks().0;
                let totals = Counts(std::array::from_fn(|at| u32::from_le_bytes(totals[at])));
                Self { list, height: usize::from(*height), totals, root }
            }
            _ => Self { list, height: 0, totals: Counts([root.len() as u32, 0, 0, 0]), root },
        }
    }

    pub(crate) fn text_bytes(&self) -> usize {
        self.totals.bytes(0)
    }

    /// The list index of the first element at `level`.
    pub(crate) fn level_start(&self, level: usize) -> usize {
        (0..level).map(|lower| self.totals.elements(lower)).sum()
    }

    pub(crate) fn element(&self, level: usize, index: usize) -> &'a [u8] {
        self.list.element(self.level_start(level) + index)
    }

    /// The height must not be 0.
    pub(crate) fn traverse(self) -> Traversal<'a> {
        let mut pending = [&[][..]; HEIGHT_MAX];
        pending[self.height - 1] = self.root.as_chunks().0;
        Traversal { tree: self, pending, before: Counts::default() }
    }
}

impl Subtree {
    /// The list indices of its pieces.
    pub(crate) fn pieces(&self) -> Range<usize> {
        self.before.elements(0)..self.before.elements(0) + self.summary.counts.elements(0)
    }

    /// The offset of its end among the bytes of `level`.
    pub(crate) fn end(&self, level: usize) -> usize {
        self.before.bytes(level) + self.summary.counts.bytes(level)
    }
}

impl Traversal<'_> {
    /// The next subtree at level `wanted` that is not skipped, and is not part of a skipped one.
    #[inline]
    pub(crate) fn next(
        &mut self,
        wanted: usize,
        mut skips: impl FnMut(&Subtree) -> bool,
    ) -> Option<Subtree> {
        let mut level = wanted;
        while level < self.tree.height {
            match self.next_sibling(level, &mut skips) {
                None => level += 1,
                Some(found) if level == wanted => {
                    self.before = self.before.plus(found.summary.counts);
                    return Some(found);
                }
                Some(_) => {
                    let node = self.tree.element(level, self.before.elements(level));
                    self.before.add_element(level);
                    level -= 1;
                    self.pending[level] = node.as_chunks().0;
                }
            }
        }
        None
    }

    #[inline]
    fn next_sibling(
        &mut self,
        level: usize,
        skips: &mut impl FnMut(&Subtree) -> bool,
    ) -> Option<Subtree> {
        let (mut siblings, mut before) = (self.pending[level].iter(), self.before);
        let found = siblings.find(|packed| {
            let summary = Summary::unpack(packed);
            let is_skipped = skips(&Subtree { before, summary });
            if is_skipped {
                before = before.plus(summary.counts);
            }
            !is_skipped
        });
        (self.pending[level], self.before) = (siblings.as_slice(), before);
        found.map(|packed| Subtree { before, summary: Summary::unpack(packed) })
    }
}

/// Whether a list ends with its root. A restore writes a long document in batches of many elements,
/// so it can leave only the first ones, which must not be read.
pub fn is_complete(list: &dyn List) -> bool {
    let count = list.element_count();
    if count <= 1 {
        return true;
    }
    // No piece starts with a height, and no node has the length of a root.
    let last = list.element(count - 1);
    last.first().is_some_and(|height| (1..=HEIGHT_MAX).contains(&usize::from(*height)))
        && last.len() % SUMMARY_BYTES == ROOT_HEADER_BYTES % SUMMARY_BYTES
        && Tree::new(list).level_start(HEIGHT_MAX) == count - 1
}

/// The last element of a tree whose height is not 0.
pub(crate) fn pack_root(height: usize, summaries: &[u8]) -> Vec<u8> {
    let totals = Summary::of_children(summaries).counts.0.map(u32::to_le_bytes);
    [&[height as u8], totals.as_flattened(), summaries].concat()
}
