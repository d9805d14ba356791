//! What a search must know about a range of text in order to skip it.

use crate::scan::{Mode, Scanner, Token};

/// The maximum level of a tree's root. Pieces are level 0.
pub(crate) const HEIGHT_MAX: usize = 3;
pub(crate) const SUMMARY_BYTES: usize = 16;

/// The stored form of a [`Summary`].
pub(crate) type PackedSummary = [u8; SUMMARY_BYTES];

/// The bytes of text in a part of a tree, then its elements at each level.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Counts(pub(crate) [u32; HEIGHT_MAX + 1]);

/// Describes a piece, or a node with all that is below it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Summary {
    pub(crate) counts: Counts,
    /// The state before the first byte.
    pub(crate) scanner: Scanner,
    /// The lowest depth before or after any byte.
    pub(crate) depth_min: u8,
    /// The number of commas at that depth.
    pub(crate) commas: u32,
}

impl Counts {
    pub(crate) fn elements(self, level: usize) -> usize {
        self.0[level + 1] as usize
    }

    /// The total length of the elements at `level`: text, or summaries of the level below.
    pub(crate) fn bytes(self, level: usize) -> usize {
        self.0[level] as usize * unit_bytes(level)
    }

    pub(crate) fn add_element(&mut self, level: usize) {
        self.0[level + 1] += 1;
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|index| self.0[index] + other.0[index]))
    }
}

impl Summary {
    /// Advances `scanner` past the piece.
    pub(crate) fn of_piece(text: &[u8], scanner: &mut Scanner) -> Self {
        let (start, mut depth_min, mut commas) = (*scanner, scanner.depth, 0);
        scanner.for_each(text, |token, depth| match token {
            Token::Commas(found) if depth == depth_min => commas += found.len() as u32,
            Token::Bracket(_) if depth < depth_min => (depth_min, commas) = (depth, 0),
            _ => {}
        });
        Self { counts: Counts([text.len() as u32, 1, 0, 0]), scanner: start, depth_min, commas }
    }

    /// Combines the summaries in a node. The result does not count that node.
    pub(crate) fn of_children(node: &[u8]) -> Self {
        let children = node.as_chunks().0.iter().map(Self::unpack);
        children.reduce(Self::followed_by).expect("a node has children")
    }

    /// The number of commas at `depth`, which is at most the lowest depth.
    pub(crate) fn commas_at(self, depth: u8) -> u32 {
        if depth == self.depth_min { self.commas } else { 0 }
    }

    pub(crate) fn pack(self) -> PackedSummary {
        let [bytes, pieces, lower_nodes, upper_nodes] = self.counts.0;
        let Scanner { depth, mode } = self.scanner;
        let mut packed = [0; SUMMARY_BYTES];
        packed[..4].copy_from_slice(&bytes.to_le_bytes());
        packed[4..8].copy_from_slice(&self.commas.to_le_bytes());
        packed[8..10].copy_from_slice(&(pieces as u16).to_le_bytes());
        packed[10..12].copy_from_slice(&(lower_nodes as u16).to_le_bytes());
        packed[12..].copy_from_slice(&[upper_nodes as u8, self.depth_min, depth, mode as u8]);
        packed
    }

    #[inline]
    pub(crate) fn unpack(packed: &PackedSummary) -> Self {
        let u32_at = |offset: usize| u32::from_le_bytes(packed.as_chunks().0[offset / 4]);
        let u16_at = |offset: usize| u16::from_le_bytes(packed.as_chunks().0[offset / 2]).into();
        let [.., upper_nodes, depth_min, depth, mode] = *packed;
        let mode = match mode {
            0 => Mode::OutsideString,
            1 => Mode::InString,
            _ => Mode::AfterBackslash,
        };
        let counts = Counts([u32_at(0), u16_at(8), u16_at(10), upper_nodes.into()]);
        Self { counts, scanner: Scanner { depth, mode }, depth_min, commas: u32_at(4) }
    }

    fn followed_by(self, next: Self) -> Self {
        let depth_min = self.depth_min.min(next.depth_min);
        let commas = self.commas_at(depth_min) + next.commas_at(depth_min);
        Self { counts: self.counts.plus(next.counts), scanner: self.scanner, depth_min, commas }
    }
}

/// The length of each element at `level` is a multiple of this.
pub(crate) fn unit_bytes(level: usize) -> usize {
    if level == 0 { 1 } else { SUMMARY_BYTES }
}
