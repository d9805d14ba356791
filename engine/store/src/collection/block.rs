//! A block: the headers of consecutive pages of a large collection.

use std::ops::Range;

use super::element::{Element, PackedElements};
use super::expiring::LiveCursor;
use super::large::LargeCollection;
use super::page::Page;
use super::sequence::Location;
use super::sharing::Pages;

/// How far from its interpolated index a page is expected. In a full block of hashed names, the
/// error is about three pages.
const INTERPOLATION_ERROR_PAGES: usize = if cfg!(test) { 1 } else { 8 };

/// An inner node of the tree: consecutive pages, and their total number of elements.
#[derive(Clone, Debug, Default)]
pub(super) struct Block {
    /// The sort key of the first page. A search across blocks reads that page only on a tie.
    pub(super) sort_key: u64,
    pub(super) element_count: usize,
    pub(super) pages: Pages,
}

impl Block {
    /// Runs `change` on the pages, and updates the sort key. The caller updates `element_count`.
    pub(super) fn edit_pages<R>(&mut self, change: impl FnOnce(&mut Vec<Page>) -> R) -> R {
        let mut pages = Vec::from(std::mem::take(self.pages.make_mut()));
        let result = change(&mut pages);
        self.pages = pages.into();
        self.sort_key = self.pages.first().map_or(0, |page| page.sort_key);
        result
    }

    /// Runs `change` on one page, and updates the sort key. The caller updates `element_count`.
    #[inline]
    pub(super) fn edit_page(&mut self, index: usize, change: impl FnOnce(&mut Page)) {
        change(&mut self.pages[index]);
        if index == 0 {
            self.sort_key = self.pages[0].sort_key;
        }
    }

    /// The pages around `sort_key`, if the keys from here to the `next` block are evenly spread.
    /// Never empty. Each step of a binary search over all pages would be a cache miss.
    #[inline]
    pub(super) fn likely_pages(&self, sort_key: u64, next: Option<&Self>) -> Range<usize> {
        let count = self.pages.len();
        let Some(next) = next else { return 0..count };
        // Many CPUs divide floats several times faster than 64-bit integers.
        let distance = |to: u64| ((to.saturating_sub(self.sort_key) >> 1) as i64) as f32;
        let share = distance(sort_key) / distance(next.sort_key).max(1.0);
        let index = ((share * count as u32 as f32) as u32 as usize).min(count - 1);
        index.saturating_sub(INTERPOLATION_ERROR_PAGES)
            ..count.min(index + INTERPOLATION_ERROR_PAGES + 1)
    }

    /// The index of the last page for which `begins_before` holds, or else 0. Searches the `likely`
    /// pages first.
    #[inline]
    pub(super) fn search(
        &self,
        likely: Range<usize>,
        begins_before: impl Fn(&Page) -> bool,
    ) -> usize {
        let search =
            |pages: Range<usize>| pages.start + self.pages[pages].partition_point(&begins_before);
        let end = match search(likely.clone()) {
            end if end == likely.start => search(0..end),
            end if end == likely.end => search(end..self.pages.len()),
            end => end,
        };
        end.saturating_sub(1)
    }
}

/// Iterates over the elements of a page, of the pages after it, and of the blocks after those.
#[derive(Clone, Debug, Default)]
pub(super) struct Elements<'a> {
    pub(super) packed: PackedElements<'a>,
    pub(super) pages: &'a [Page],
    pub(super) blocks: &'a [Block],
    /// The elements that come last.
    pub(super) rest: Option<Cursor<'a>>,
}

/// A position among elements that cannot be returned as they are stored.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cursor<'a> {
    ExpiringFields(LiveCursor<'a>),
    /// In a sorted set whose [index](super::secondary) has references.
    ByScore(&'a LargeCollection, Location),
}

impl<'a> Cursor<'a> {
    /// The element at the cursor, and the next cursor. It takes no reference, so that the iterator
    /// of all collections stays in registers.
    #[cold]
    #[inline(never)]
    fn advance(self) -> Option<(Element<'a>, Self)> {
        match self {
            Self::ExpiringFields(cursor) => {
                cursor.advance().map(|(field, next)| (field, Self::ExpiringFields(next)))
            }
            Self::ByScore(set, at) => {
                let (member, next) =
                    set.by_score.as_ref()?.element_and_next_location(&set.elements, at)?;
                Some((member, Self::ByScore(set, next)))
            }
        }
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    #[expect(clippy::inline_always, reason = "the body of every loop over elements")]
    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.packed.0.is_empty() {
            if self.pages.is_empty() {
                let Some(block) = self.blocks.split_off_first() else {
                    let (element, next) = self.rest?.advance()?;
                    self.rest = Some(next);
                    return Some(element);
                };
                self.pages = &block.pages;
            }
            self.packed = self.pages.split_off_first()?.elements();
        }
        self.packed.next()
    }
}
