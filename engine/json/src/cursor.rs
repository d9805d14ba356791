//! A position in text that may continue in further pieces, and the searches that move it forward.
//!
//! The *delimiters* of a container are its two brackets and the commas between its children.

use std::borrow::Cow;

use crate::list::{List, ReadAhead, prefetch};
use crate::scan::{Offsets, Scanner};
use crate::string::Escapes;
use crate::tree::{Subtree, Tree};

/// The escapes of a shorter string are counted without the index.
const INDEXED_STRING_BYTES_MIN: usize = if cfg!(test) { 8 } else { 8 << 10 };

/// The position of an existing byte.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a> {
    /// `None` if the text is contiguous.
    list: Option<&'a dyn List>,
    /// From the position to the end of its piece.
    rest: &'a [u8],
    piece: u32,
    offset: u32,
}

/// Selects one of a container's commas.
pub(crate) trait CommaSearch {
    /// Whether a subtree inside the container, with `count` of its commas, need not be seen.
    fn skips_subtree(&mut self, subtree: &Subtree, count: usize) -> bool;

    /// Whether the commas of the piece at `start`, which is inside the container, need not be seen.
    fn skips_piece(&mut self, _start: &Cursor<'_>) -> bool {
        false
    }

    /// Examines the next commas, whose offsets are relative to `start`.
    fn select(&mut self, start: &Cursor<'_>, commas: Offsets) -> Option<usize>;
}

impl<'a> Cursor<'a> {
    pub(crate) const fn at_start_of_text(text: &'a [u8]) -> Self {
        Self { list: None, rest: text, piece: 0, offset: 0 }
    }

    pub(crate) fn at_start_of_list(list: &'a dyn List) -> Self {
        let start = Self::at_start_of_text(prefetch(list.element(0)));
        Self { list: (list.element_count() > 1).then_some(list), ..start }
    }

    /// `text` is that of the piece.
    pub(crate) fn at_start_of_piece(list: &'a dyn List, piece: &Subtree, text: &'a [u8]) -> Self {
        let (piece, offset) = (piece.before.elements(0) as u32, piece.before.bytes(0) as u32);
        Self { list: Some(list), rest: text, piece, offset }
    }

    pub(crate) fn list(&self) -> Option<&'a dyn List> {
        self.list
    }

    /// The index of its piece in the list.
    pub(crate) fn piece(&self) -> usize {
        self.piece as usize
    }

    /// The text from the position to the end of its piece.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn offset(&self) -> usize {
        self.offset as usize
    }

    pub(crate) fn byte(&self) -> u8 {
        self.rest[0]
    }

    /// The length of the whole text.
    pub(crate) fn text_end(&self) -> usize {
        self.list.map_or(self.offset() + self.rest.len(), |list| Tree::new(list).text_bytes())
    }

    #[inline]
    pub(crate) fn advance(mut self, mut bytes: usize) -> Self {
        self.offset += bytes as u32;
        while bytes >= self.rest.len() {
            bytes -= self.rest.len();
            self.piece += 1;
            self.rest = self.list.map_or(&[], |list| list.element(self.piece as usize));
            assert!(!self.rest.is_empty(), "the text ends inside a value");
        }
        Self { rest: &self.rest[bytes..], ..self }
    }

    /// Visits the next `bytes`, a piece at a time.
    pub(crate) fn for_each_part(self, mut bytes: usize, visit: &mut dyn FnMut(&'a [u8])) {
        let mut part = self.rest;
        if let Some(list) = self.list {
            let (mut pieces, mut index) = (ReadAhead::new(list), self.piece as usize);
            while bytes > part.len() {
                visit(part);
                bytes -= part.len();
                index += 1;
                part = pieces.element(index);
            }
        }
        visit(&part[..bytes]);
    }

    /// The next `bytes`, copied only if they span pieces.
    pub(crate) fn read(self, bytes: usize) -> Cow<'a, [u8]> {
        if let Some(text) = self.rest.get(..bytes) {
            return Cow::Borrowed(text);
        }
        let mut text = Vec::with_capacity(bytes);
        self.for_each_part(bytes, &mut |part| text.extend_from_slice(part));
        Cow::Owned(text)
    }

    /// The text must differ from `prefix` before it ends, or be at least as long.
    #[inline]
    pub(crate) fn starts_with(mut self, mut prefix: &[u8]) -> bool {
        while prefix.len() > self.rest.len() {
            let Some(remainder) = prefix.strip_prefix(self.rest) else { return false };
            (self, prefix) = (self.advance(self.rest.len()), remainder);
        }
        // Most names differ within a few bytes, which a loop finds sooner than `memcmp`.
        prefix.iter().zip(self.rest).all(|(expected, byte)| expected == byte)
    }

    /// From the opening quote of a member's name to the member's value.
    pub(crate) fn skip_name(self) -> Self {
        self.skip_string(usize::MAX).advance(1)
    }

    /// From the opening quote of a string in a container to the byte after the string. It may stop
    /// earlier, once it has passed more than `bytes_max`.
    #[inline]
    pub(crate) fn skip_string(self, bytes_max: usize) -> Self {
        let mut cursor = self.advance(1);
        while cursor.offset() - self.offset() <= bytes_max {
            cursor = match memchr::memchr2(b'"', b'\\', cursor.rest) {
                Some(at) if cursor.rest[at] == b'"' => return cursor.advance(at + 1),
                Some(at) => cursor.advance(at + 2),
                None => cursor.advance(cursor.rest.len()),
            };
        }
        cursor
    }

    /// The escapes of the string that starts here and has `bytes`.
    pub(crate) fn escapes(self, bytes: usize) -> Escapes {
        let (mut sum, end) = (Escapes::default(), self.offset() + bytes);
        let list = self.list.filter(|_| bytes > self.rest.len().max(INDEXED_STRING_BYTES_MIN));
        let Some((list, index)) = list.zip(list.and_then(List::document_index)) else {
            self.for_each_part(bytes, &mut |part| sum.append_text(part));
            return sum;
        };
        let last = Tree::new(list).traverse().next(0, |it| it.end(0) < end);
        let last = last.expect("the string ends in a piece").before;
        sum.append_text(self.rest);
        index.add_escapes(list, self.piece() + 1..last.elements(0), &mut sum);
        sum.append_text(&list.element(last.elements(0))[..end - last.bytes(0)]);
        sum
    }

    /// From the start of a child at `depth` to the delimiter after `skipped` more children, or else
    /// to the closing bracket.
    pub(crate) fn nth_delimiter(self, depth: u8, skipped: usize) -> Self {
        if skipped == 0
            && !matches!(self.byte(), b'"' | b'[' | b'{')
            && let Some(at) = self.rest.iter().position(|it| matches!(it, b',' | b']' | b'}'))
        {
            return self.advance(at);
        }
        self.find_delimiter(depth, &mut Nth(skipped))
    }

    /// The number of commas from the start of a child at `depth` to the closing bracket.
    pub(crate) fn count_commas(self, depth: u8) -> usize {
        let mut search = Nth(usize::MAX);
        self.find_delimiter(depth, &mut search);
        usize::MAX - search.0
    }

    /// From the start of a child at `depth` to the selected comma, or else to the closing bracket.
    pub(crate) fn find_delimiter(self, depth: u8, search: &mut impl CommaSearch) -> Self {
        self.find_in_piece(Scanner::at_depth(depth), depth, search)
            .or_else(|| self.find_in_later_pieces(depth, search))
            .expect("each container is closed")
    }

    fn find_in_piece(
        self,
        scanner: Scanner,
        depth: u8,
        search: &mut impl CommaSearch,
    ) -> Option<Self> {
        let at = scanner.find_delimiter(self.rest, depth, |commas| search.select(&self, commas))?;
        Some(self.advance(at))
    }

    #[inline(never)]
    fn find_in_later_pieces(self, depth: u8, search: &mut impl CommaSearch) -> Option<Self> {
        let (list, from) = (self.list?, self.offset() + self.rest.len());
        let (mut traversal, mut pieces) = (Tree::new(list).traverse(), ReadAhead::new(list));
        loop {
            let piece = traversal.next(0, |subtree| {
                if subtree.before.bytes(0) < from {
                    return subtree.end(0) <= from;
                }
                let summary = subtree.summary;
                summary.depth_min >= depth
                    && search.skips_subtree(subtree, summary.commas_at(depth) as usize)
            })?;
            let text = prefetch(pieces.element(piece.pieces().start));
            let (start, summary) = (Self::at_start_of_piece(list, &piece, text), piece.summary);
            if (summary.depth_min < depth || !search.skips_piece(&start))
                && let Some(found) = start.find_in_piece(summary.scanner, depth, search)
            {
                return Some(found);
            }
        }
    }
}

/// Selects the comma after this many others.
struct Nth(usize);

impl Nth {
    fn skips_commas(&mut self, count: usize) -> bool {
        self.0.checked_sub(count).map(|left| self.0 = left).is_some()
    }
}

impl CommaSearch for Nth {
    fn skips_subtree(&mut self, _: &Subtree, count: usize) -> bool {
        self.skips_commas(count)
    }

    fn select(&mut self, _: &Cursor<'_>, commas: Offsets) -> Option<usize> {
        if self.skips_commas(commas.len()) { None } else { commas.iter().nth(self.0) }
    }
}
