//! Splits text into pieces, and summaries into nodes. Readers accept any sizes, so these choices
//! are not part of the stored format.

use crate::scan::Scanner;
use crate::summary::{HEIGHT_MAX, SUMMARY_BYTES, Summary, unit_bytes};
use crate::tree::pack_root;

/// The maximum sizes of elements. Tests lower them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub(crate) piece_bytes: usize,
    pub(crate) node_children: usize,
}

impl Capacity {
    /// With the store's length prefix, a piece fits an allocation of 1 KiB. Three levels of nodes
    /// cover 64 MiB.
    pub(crate) const DEFAULT: Self = Self { piece_bytes: 1020, node_children: 40 };

    /// An element that becomes shorter is merged with the next.
    pub(crate) fn bytes_min(self, level: usize) -> usize {
        self.units_max(level) * unit_bytes(level) / 3
    }

    /// Pushes the elements of `level`, which has `contents`, and those of all levels above.
    pub(crate) fn build(self, level: usize, contents: &[u8], push: &mut dyn FnMut(&[u8])) {
        // A root may be larger than others, so that a document does not alternate between heights.
        let root_bytes_max = self.units_max(level) * unit_bytes(level) * 3 / 2;
        if contents.len() > root_bytes_max && level < HEIGHT_MAX {
            let mut summaries = Vec::new();
            self.split(level, contents, Scanner::default(), &mut summaries, push);
            self.build(level + 1, &summaries, push);
        } else if level == 0 {
            push(contents);
        } else {
            push(&pack_root(level, contents));
        }
    }

    /// Pushes `contents` as elements of similar length, and appends their summaries.
    pub(crate) fn split(
        self,
        level: usize,
        mut contents: &[u8],
        mut scanner: Scanner,
        summaries: &mut Vec<u8>,
        push: &mut dyn FnMut(&[u8]),
    ) {
        while !contents.is_empty() {
            let (element, rest) = contents.split_at(self.first_element_bytes(level, contents));
            let summary = if level == 0 {
                Summary::of_piece(element, &mut scanner)
            } else {
                let mut summary = Summary::of_children(element);
                summary.counts.add_element(level);
                summary
            };
            summaries.extend_from_slice(&summary.pack());
            push(element);
            contents = rest;
        }
    }

    fn first_element_bytes(self, level: usize, contents: &[u8]) -> usize {
        let (units, units_max) = (contents.len() / unit_bytes(level), self.units_max(level));
        if units <= units_max {
            return contents.len();
        }
        // The free space lets a few values grow without a split.
        let share = units.div_ceil(units.div_ceil(units_max - units_max / 40));
        if level > 0 {
            return share * SUMMARY_BYTES;
        }
        // Ending before a comma keeps a short member in one piece, where `memmem` can find it.
        let earliest = share - share / 16;
        memchr::memrchr(b',', &contents[earliest..=share]).map_or(share, |at| earliest + at)
    }

    fn units_max(self, level: usize) -> usize {
        if level == 0 { self.piece_bytes } else { self.node_children }
    }
}
