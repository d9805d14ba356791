//! Reading a collection in pages.

use super::{CHUNK_BYTES_TARGET, CHUNK_ELEMENTS_TARGET, Kind};

/// The maximum factor by which the element count grows from one page to the next.
const PAGE_GROWTH_FACTOR_MAX: usize = 8;

/// A cursor over one collection of a type in [`Kind::PLAIN`]. Servers count elements, not bytes, so
/// each page is sized from the previous one.
#[derive(Clone, Copy, Debug)]
pub struct PageCursor {
    kind: Kind,
    /// The cursor of a scan, or the index in a list.
    position: u64,
    /// How many elements to request for the next page.
    page_elements: usize,
}

impl PageCursor {
    /// A cursor at the start of a collection of about `bytes` bytes, as reported by `MEMORY USAGE`.
    /// The first page has only one element if the collection exceeds a page's target size.
    pub fn new(kind: Kind, bytes: usize) -> Self {
        let page_elements = if bytes <= CHUNK_BYTES_TARGET { CHUNK_ELEMENTS_TARGET } else { 1 };
        Self { kind, position: 0, page_elements }
    }

    /// Passes the command for the next page to `send`, and returns its result.
    pub fn next_page_command<T>(&self, key: &[u8], send: impl FnOnce(&[&[u8]]) -> T) -> T {
        let position = self.position.to_string();
        let scan = match self.kind {
            Kind::Hash => b"HSCAN",
            Kind::Set => b"SSCAN",
            Kind::SortedSet => b"ZSCAN",
            Kind::Stream => unreachable!("a stream is not in `Kind::PLAIN`"),
            Kind::List => {
                let last = (self.position + self.page_elements as u64 - 1).to_string();
                return send(&[b"LRANGE", key, position.as_bytes(), last.as_bytes()]);
            }
        };
        send(&[scan, key, position.as_bytes(), b"COUNT", self.page_elements.to_string().as_bytes()])
    }

    /// The cursor after a page of `strings`, given the scan's `cursor`. `None` after the last page.
    /// Also resizes the next page toward the target size in bytes. A list passes no `cursor`.
    pub fn advance(self, cursor: Option<u64>, strings: &[&[u8]]) -> Option<Self> {
        let is_last = cursor.map_or(strings.len() < self.page_elements, |cursor| cursor == 0);
        let bytes: usize = strings.iter().map(|string| string.len()).sum();
        let fitting = self.page_elements * CHUNK_BYTES_TARGET / bytes.max(1);
        let page_elements = fitting
            .clamp(1, CHUNK_ELEMENTS_TARGET.min(self.page_elements * PAGE_GROWTH_FACTOR_MAX));
        let position = cursor.unwrap_or_else(|| self.position + strings.len() as u64);
        (!is_last).then_some(Self { position, page_elements, ..self })
    }

    /// The same position with a page of one element. `None` if that is the page size already.
    pub fn with_smallest_page(self) -> Option<Self> {
        (self.page_elements > 1).then_some(Self { page_elements: 1, ..self })
    }
}
