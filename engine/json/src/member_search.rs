//! Finds a member by its name: in a narrow object by a scan, and in a wide one through the index.

use memchr::memmem::Finder;

use crate::cursor::{CommaSearch, Cursor};
use crate::index::{Candidates, NAME_BYTES_MAX};
use crate::scan::Offsets;
use crate::tree::{Subtree, Tree};

/// An object is wide if its members start in at least this many pieces.
const WIDE_OBJECT_PIECES_MIN: usize = if cfg!(test) { 1 } else { 8 };
const SEARCHED_BYTES_PER_UNIT: usize = 256;
const INDEX_ENTRIES_PER_UNIT: usize = 64;

/// From the start of a member at `depth` to the comma that begins `prefix`, which has the form
/// `,"name":`, or else to the closing bracket. Adds the cost of the inner pieces to `units`.
pub(crate) fn find_member<'a>(
    first: Cursor<'a>,
    depth: u8,
    prefix: &[u8],
    units: &mut usize,
) -> Cursor<'a> {
    first.find_delimiter(depth, &mut Search { prefix, depth, filter: None, units })
}

/// Selects the comma at which the text starts with `prefix`.
struct Search<'a> {
    prefix: &'a [u8],
    depth: u8,
    /// Most searches end before they need it.
    filter: Option<Filter<'a>>,
    units: &'a mut usize,
}

/// Rules out the *inner* pieces of an object: those between its first and its last.
#[expect(clippy::large_enum_variant, reason = "a search allocates nothing")]
enum Filter<'a> {
    Scan(Finder<'a>),
    Index(Candidates),
}

impl Search<'_> {
    /// Asks the index, if the object is wide from `start` on.
    fn candidates(&mut self, start: &Cursor<'_>) -> Option<Candidates> {
        let name = Some(&self.prefix[1..self.prefix.len() - 1]);
        let (list, name) = (start.list()?, name.filter(|it| it.len() <= NAME_BYTES_MAX)?);
        let mut commas = 0;
        let last = Tree::new(list).traverse().next(0, |subtree| {
            if subtree.pieces().start < start.piece() {
                return subtree.pieces().end <= start.piece();
            }
            let is_inside = subtree.summary.depth_min >= self.depth;
            commas += if is_inside { subtree.summary.commas_at(self.depth) as usize } else { 0 };
            is_inside
        })?;
        let inner = start.piece()..last.pieces().start;
        if inner.len().min(commas) < WIDE_OBJECT_PIECES_MIN {
            return None;
        }
        let candidates = list.document_index()?.find_name(list, name, inner)?;
        *self.units += candidates.entry_count / INDEX_ENTRIES_PER_UNIT;
        Some(candidates)
    }
}

impl CommaSearch for Search<'_> {
    fn skips_subtree(&mut self, subtree: &Subtree, count: usize) -> bool {
        let Some(Filter::Index(Candidates { pieces, .. })) = &self.filter else {
            return count == 0;
        };
        let next = pieces.get(pieces.partition_point(|it| *it < subtree.pieces().start));
        count == 0 || next.is_none_or(|it| *it >= subtree.pieces().end)
    }

    fn skips_piece(&mut self, start: &Cursor<'_>) -> bool {
        let (piece, prefix) = (start.rest(), self.prefix);
        if self.filter.is_none() {
            self.filter = self.candidates(start).map(Filter::Index);
        }
        *self.units += piece.len() / SEARCHED_BYTES_PER_UNIT;
        match self.filter.get_or_insert_with(|| Filter::Scan(Finder::new(prefix))) {
            Filter::Index(candidates) => candidates.pieces.binary_search(&start.piece()).is_err(),
            Filter::Scan(finder) => {
                let tail = &piece[piece.len().saturating_sub(prefix.len())..];
                let may_continue = |at| prefix.starts_with(&tail[at..]);
                finder.find(piece).is_none() && !memchr::memchr_iter(b',', tail).any(may_continue)
            }
        }
    }

    fn select(&mut self, start: &Cursor<'_>, commas: Offsets) -> Option<usize> {
        commas.iter().find(|at| start.advance(*at).starts_with(self.prefix))
    }
}
