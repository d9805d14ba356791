//! An ordered sequence of elements: a counted tree of fixed height, whose blocks hold pages.
//!
//! Blocks and pages count their elements, which gives each element an index. A change rewrites a
//! page or two and may move the page headers of one block. Nothing is ever rebalanced or rehashed
//! as a whole.

mod runs;

use smallvec::SmallVec;

use super::block::{Block, Elements};
use super::element::{Element, PackedElements};
use super::page::{Order, Page};
use super::spare::End;
use crate::prefetch::{prefetch_slice, prefetch_slices};

/// The maximum number of pages in a block: 8 KiB of page headers.
#[inline]
fn pages_per_block_max() -> usize {
    #[cfg(any(test, feature = "testing"))]
    if let Some(limit) = super::testing::small_limit() {
        return limit;
    }
    256
}

/// After removals, neighbors are merged when together they fill at most 1/this of the maximum, so
/// that the result is far from being split again.
const MERGE_FILL_DIVISOR: usize = 2;

/// An ordered sequence of elements. No block or page is empty.
#[derive(Clone, Debug)]
pub(super) struct Sequence {
    pub(super) order: Order,
    pub(super) blocks: Vec<Block>,
    /// The number of elements in all blocks.
    len: usize,
    /// The size of the pages, with their headers and spare capacity.
    stored_bytes: usize,
}

/// The start of an element, or the end of a page. It is valid until the next change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Location {
    block_index: usize,
    /// The index of the page within its block, not within the sequence.
    page_index: usize,
    /// A byte offset into the page's packed elements.
    offset_in_page: usize,
}

impl Location {
    pub(super) fn is_in_page_of(self, other: Self) -> bool {
        (self.block_index, self.page_index) == (other.block_index, other.page_index)
    }
}

impl Sequence {
    pub(super) fn new(order: Order) -> Self {
        Self { order, blocks: Vec::new(), len: 0, stored_bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The bytes requested from the allocator.
    pub(super) fn stored_bytes(&self) -> usize {
        self.stored_bytes + self.blocks.capacity() * size_of::<Block>()
    }

    pub(super) fn first_sort_key(&self) -> Option<u64> {
        self.blocks.first().map(|block| block.sort_key)
    }

    /// Where an element belongs in the order, and the existing element of that name and sort key.
    #[inline]
    pub(super) fn find(&self, wanted: Element<'_>) -> (Location, Option<Element<'_>>) {
        let (sort_key, name) = (self.order.sort_key(wanted), wanted.name);
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        let Some((block_index, page_index)) = self.page_of(sort_key, name) else {
            return Default::default();
        };
        let is_before = |it: Element<'_>| (self.order.sort_key(it), it.name) < (sort_key, name);
        // If the name decides the sort key, an element of that name is in the right place.
        let is_hashed = matches!(self.order, Order::Hash(_));
        let page = self.blocks[block_index].pages[page_index].elements();
        let (offset_in_page, found) =
            page.find_in_order(|it| is_hashed && it.has_name(name), is_before);
        (Location { block_index, page_index, offset_in_page }, found.filter(|it| it.has_name(name)))
    }

    /// Like [`Self::find`], without the sort keys of the page's elements. The location is valid
    /// only if the element exists.
    #[inline]
    pub(super) fn find_existing(&self, wanted: Element<'_>) -> (Location, Option<Element<'_>>) {
        let page = self.page_of(self.order.sort_key(wanted), wanted.name);
        self.find_in_page(page, |element| element.has_name(wanted.name))
    }

    /// Any element with this sort key for which `is_match` holds.
    #[inline]
    pub(super) fn find_by_sort_key(
        &self,
        sort_key: u64,
        is_match: impl Fn(Element<'_>) -> bool,
    ) -> Option<Element<'_>> {
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        let (block_index, page_index) = self.page_of_sort_key(sort_key, |_| true)?;
        let page = &self.blocks[block_index].pages[page_index];
        let has_sort_key = |element| self.order.sort_key(element) == sort_key;
        // The header has the first sort key, which saves hashing a name that fills its page.
        if page.sort_key != sort_key {
            return page.elements().skip(1).find(|it| is_match(*it) && has_sort_key(*it));
        }
        if is_match(page.first()) {
            return Some(page.first());
        }
        let earlier = self.pages_before(Location { block_index, page_index, offset_in_page: 0 });
        let earlier =
            earlier.flat_map(PackedElements::backwards).take_while(|it| has_sort_key(*it));
        let later = page.elements().skip(1).take_while(|it| has_sort_key(*it));
        later.chain(earlier).find(|it| is_match(*it))
    }

    /// The location of the first element for which `is_before` is false, as in `partition_point`.
    pub(super) fn partition_point(&self, is_before: impl Fn(Element<'_>) -> bool) -> Location {
        self.find_in_page(self.page_of_partition_point(&is_before), |element| !is_before(element)).0
    }

    /// The indices of the block and the page in which the partition point is.
    #[inline]
    pub(super) fn page_of_partition_point(
        &self,
        is_before: impl Fn(Element<'_>) -> bool,
    ) -> Option<(usize, usize)> {
        let begins_before = |page: &Page| is_before(page.first());
        self.page_at_either_end(begins_before).or_else(|| {
            let at = self.blocks.get(1..)?.partition_point(|block| begins_before(&block.pages[0]));
            let pages = &self.blocks[at].pages;
            let page_index = pages[1..].partition_point(begins_before);
            prefetch_slice(pages[page_index].packed());
            Some((at, page_index))
        })
    }

    /// The page headers that a search for `sort_key` will probably read.
    #[inline]
    pub(super) fn likely_pages(&self, sort_key: u64) -> &[Page] {
        let Some(later) = self.blocks.get(1..) else { return &[] };
        let at = later.partition_point(|block| block.sort_key <= sort_key);
        &self.blocks[at].pages[self.blocks[at].likely_pages(sort_key, later.get(at))]
    }

    /// The indices of the block and the page in which an element belongs; `None` if there is none.
    fn page_of(&self, sort_key: u64, name: &[u8]) -> Option<(usize, usize)> {
        self.page_of_sort_key(sort_key, |page| page.begins_at_or_before(name))
    }

    /// The indices of the last page that begins below `sort_key`, or begins with it and satisfies
    /// `break_tie`; or else those of the first page.
    #[inline]
    pub(super) fn page_of_sort_key(
        &self,
        sort_key: u64,
        break_tie: impl Fn(&Page) -> bool,
    ) -> Option<(usize, usize)> {
        // Ties are tested first: that branch is predictable, and the other needs no jump.
        let begins_before = |page: &Page| {
            if page.sort_key == sort_key { break_tie(page) } else { page.sort_key < sort_key }
        };
        self.page_at_either_end(begins_before).or_else(|| {
            let later = self.blocks.get(1..)?;
            let at = later.partition_point(|block| {
                if block.sort_key == sort_key {
                    begins_before(&block.pages[0])
                } else {
                    block.sort_key < sort_key
                }
            });
            let block = &self.blocks[at];
            let page_index =
                block.search(block.likely_pages(sort_key, later.get(at)), begins_before);
            prefetch_slice(block.pages[page_index].packed());
            Some((at, page_index))
        })
    }

    /// A shortcut for streams, which are mostly used at their ends: the indices of the first or the
    /// last page, if a search would end there.
    #[inline]
    fn page_at_either_end(&self, begins_before: impl Fn(&Page) -> bool) -> Option<(usize, usize)> {
        let Order::Name = self.order else { return None };
        let (first, last) = (&self.blocks.first()?.pages, &self.blocks.last()?.pages);
        if first.get(1).is_some_and(|second| !begins_before(second)) {
            return Some((0, 0));
        }
        begins_before(last.last()?).then(|| (self.blocks.len() - 1, last.len() - 1))
    }

    /// The first match in the page with these indices, or else the end of that page.
    #[inline]
    pub(super) fn find_in_page(
        &self,
        page: Option<(usize, usize)>,
        is_match: impl Fn(Element<'_>) -> bool,
    ) -> (Location, Option<Element<'_>>) {
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        let Some((block_index, page_index)) = page else { return Default::default() };
        let (offset_in_page, found) =
            self.blocks[block_index].pages[page_index].elements().find_with_offset(is_match);
        (Location { block_index, page_index, offset_in_page }, found)
    }

    /// The partition point in the page with these indices, with few calls of a costly predicate.
    pub(super) fn bisect_page(
        &self,
        page: Option<(usize, usize)>,
        is_before: impl Fn(Element<'_>) -> bool,
    ) -> Location {
        let Some((block_index, page_index)) = page else { return Location::default() };
        let page = &self.blocks[block_index].pages[page_index];
        let (mut rest, mut count) = (page.elements(), page.len());
        while count > 0 {
            let mut after_middle = rest.clone();
            if after_middle.nth(count / 2).is_some_and(&is_before) {
                (rest, count) = (after_middle, count - count / 2 - 1);
            } else {
                count /= 2;
            }
        }
        Location { block_index, page_index, offset_in_page: page.packed().len() - rest.0.len() }
    }

    /// The location of the element at `index`; the end if the index is out of range.
    pub(super) fn location_of_index(&self, index: usize) -> Location {
        if self.len == 0 || index == 0 {
            return Location::default();
        }
        let (block_index, index) =
            find_part_and_inner_index(&self.blocks, |block| block.element_count, self.len, index);
        let Block { element_count, pages, .. } = &self.blocks[block_index];
        let (page_index, index) =
            find_part_and_inner_index(pages, Page::len, *element_count, index);
        let (len, packed) = (pages[page_index].len(), pages[page_index].packed());
        Location {
            block_index,
            page_index,
            offset_in_page: if index < len {
                PackedElements(packed).bytes_of_first(index)
            } else {
                packed.len()
            },
        }
    }

    /// The number of elements before a location.
    pub(super) fn index_of_location(
        &self,
        Location { block_index, page_index, offset_in_page }: Location,
    ) -> usize {
        let Some(Block { pages, element_count, .. }) = self.blocks.get(block_index) else {
            return 0;
        };
        let (len, packed) = (pages[page_index].len(), pages[page_index].packed());
        let in_page = if offset_in_page == packed.len() {
            len
        } else {
            PackedElements(&packed[..offset_in_page]).count()
        };
        count_before_part(&self.blocks, |block| block.element_count, self.len, block_index)
            + count_before_part(pages, Page::len, *element_count, page_index)
            + in_page
    }

    /// The elements from a location on.
    #[inline]
    pub(super) fn elements_from(
        &self,
        Location { block_index, page_index, offset_in_page }: Location,
    ) -> Elements<'_> {
        let [block, blocks @ ..] = &self.blocks[block_index..] else { return Elements::default() };
        let packed = PackedElements(&block.pages[page_index].packed()[offset_in_page..]);
        Elements { packed, pages: &block.pages[page_index + 1..], blocks, rest: None }
    }

    /// The first element from a location on, and the location after it.
    pub(super) fn element_and_next_location(
        &self,
        mut at: Location,
    ) -> Option<(Element<'_>, Location)> {
        loop {
            let Some(page) = self.blocks.get(at.block_index)?.pages.get(at.page_index) else {
                at = Location { block_index: at.block_index + 1, ..Location::default() };
                continue;
            };
            let mut rest = PackedElements(&page.packed()[at.offset_in_page..]);
            if let Some(element) = rest.next() {
                at.offset_in_page = page.packed().len() - rest.0.len();
                return Some((element, at));
            }
            (at.page_index, at.offset_in_page) = (at.page_index + 1, 0);
        }
    }

    /// The value of the element at a location. The order must not depend on it. Not for lists.
    pub(super) fn value_mut(&mut self, at: Location) -> &mut [u8] {
        let packed = self.blocks[at.block_index].pages[at.page_index].buffer_mut();
        let mut rest = PackedElements(&packed[at.offset_in_page..]);
        let value_bytes = rest.next().map_or(0, |element| element.value.len());
        let end = packed.len() - rest.0.len();
        &mut packed[end - value_bytes..end]
    }

    /// Removes `old`, which must exist, and inserts `new` where it belongs.
    #[inline]
    pub(super) fn remove_and_insert(&mut self, old: Option<Element<'_>>, new: Option<Element<'_>>) {
        if let Some(old) = old {
            self.remove_within_page(self.find_existing(old).0, 1);
        }
        if let Some(new) = new {
            self.insert_or_replace(self.find(new).0, false, new);
        }
    }

    /// The elements before a location, a page at a time, the nearest page first.
    pub(super) fn pages_before(
        &self,
        Location { block_index, page_index, offset_in_page }: Location,
    ) -> impl Iterator<Item = PackedElements<'_>> + Clone {
        let pages = self.blocks.get(block_index).map_or(&[][..], |block| &block.pages);
        let earlier = self.blocks[..block_index]
            .iter()
            .flat_map(|block| &*block.pages)
            .chain(&pages[..page_index]);
        let nearest =
            pages.get(page_index).map(|page| PackedElements(&page.packed()[..offset_in_page]));
        earlier.map(Page::elements).chain(nearest).rev()
    }

    /// Adds an element at an end of a list.
    pub(super) fn push(&mut self, end: End, element: Element<'_>) {
        let Some((block_index, mut page_index)) = self.page_at(end) else {
            return self.insert_or_replace(Location::default(), false, element);
        };
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        if !self.blocks[block_index].pages[page_index].has_room(0, element) {
            self.drop_spare_at(end);
            page_index += usize::from(end == End::Back);
            self.add_page(block_index, page_index, Page::default());
        }
        let block = &mut self.blocks[block_index];
        let page = &mut block.pages[page_index];
        self.stored_bytes -= page.buffer().len();
        page.push(end, element);
        self.stored_bytes += page.buffer().len();
        block.element_count += 1;
        self.len += 1;
        self.split_block_if_overfull(block_index);
    }

    /// Frees the spare capacity of the first or the last page.
    pub(super) fn drop_spare_at(&mut self, end: End) {
        if let Some((block, page)) = self.page_at(end) {
            self.stored_bytes -= self.blocks[block].pages[page].drop_spare();
        }
    }

    /// The indices of the block and the page at an end.
    #[inline]
    fn page_at(&self, end: End) -> Option<(usize, usize)> {
        let last = self.blocks.last()?;
        Some(if end == End::Front { (0, 0) } else { (self.blocks.len() - 1, last.pages.len() - 1) })
    }

    /// Inserts an element at a location, or overwrites the element there if `replaces` is set.
    pub(super) fn insert_or_replace(
        &mut self,
        location: Location,
        replaces: bool,
        element: Element<'_>,
    ) {
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        if self.blocks.is_empty() {
            self.blocks = vec![Block::default()];
            self.add_page(0, 0, Page::default());
        }
        let block = &mut self.blocks[location.block_index];
        let page = &mut block.pages[location.page_index];
        self.stored_bytes -= page.drop_spare();
        let replaced_bytes = PackedElements(&page.packed()[location.offset_in_page..])
            .bytes_of_first(replaces.into());
        let removed = location.offset_in_page..location.offset_in_page + replaced_bytes;
        block.element_count += usize::from(!replaces);
        self.len += usize::from(!replaces);
        self.stored_bytes = self.stored_bytes + element.packed_bytes() - replaced_bytes;
        if page.has_room(replaced_bytes, element) {
            block.edit_page(location.page_index, |page| page.write(&self.order, removed, element));
        } else {
            if replaces {
                block.edit_page(location.page_index, |page| {
                    page.remove_range(&self.order, removed, 1);
                });
            }
            self.split_and_put(location, element);
        }
    }

    /// Splits a full page at the insertion point, so that pages stay full under sequential inserts.
    /// The element gets a new page, which is merged with a neighbor if both fit in one. Also splits
    /// the block if it has too many pages.
    fn split_and_put(
        &mut self,
        Location { block_index, page_index, offset_in_page }: Location,
        element: Element<'_>,
    ) {
        let full = &mut self.blocks[block_index].pages[page_index];
        if (1..full.packed().len()).contains(&offset_in_page) {
            let after = full.split_off(&self.order, offset_in_page);
            self.add_page(block_index, page_index + 1, after);
        }
        let (at, mut new_page) = (page_index + usize::from(offset_in_page > 0), Page::default());
        new_page.write(&self.order, 0..0, element);
        self.add_page(block_index, at, new_page);
        self.merge_pages(block_index, at, 1);
        self.split_block_if_overfull(block_index);
    }

    #[inline]
    fn split_block_if_overfull(&mut self, block_index: usize) {
        let block = &mut self.blocks[block_index];
        if block.pages.len() > pages_per_block_max() {
            let after = block.edit_pages(|pages| pages.split_off(pages.len() / 2));
            let element_count = after.iter().map(Page::len).sum();
            let next = Block { sort_key: after[0].sort_key, element_count, pages: after.into() };
            block.element_count -= element_count;
            self.blocks.insert(block_index + 1, next);
        }
    }

    /// Removes up to `count_max` elements from a location, within its page. Returns the number
    /// removed. Drops or merges the page and its block if they become empty or sparse.
    pub(super) fn remove_within_page(&mut self, location: Location, count_max: usize) -> usize {
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        let is_at = |end| self.page_at(end) == Some((location.block_index, location.page_index));
        let is_end_of_list =
            matches!(self.order, Order::Insertion) && (is_at(End::Front) || is_at(End::Back));
        let block = &mut self.blocks[location.block_index];
        let page = &mut block.pages[location.page_index];
        let mut kept = PackedElements(&page.packed()[location.offset_in_page..]);
        let count = kept.by_ref().take(count_max).count();
        let removed = location.offset_in_page..page.packed().len() - kept.0.len();
        block.element_count -= count;
        self.len -= count;
        if count == page.len() {
            self.stored_bytes -= page.buffer().len();
            self.take_page(location.block_index, location.page_index);
        } else {
            if is_end_of_list {
                page.remove_in_place(removed, count);
            } else {
                self.stored_bytes -= removed.len();
                block.edit_page(location.page_index, |page| {
                    page.remove_range(&self.order, removed, count);
                });
            }
            self.merge_pages(location.block_index, location.page_index, MERGE_FILL_DIVISOR);
        }
        self.merge_blocks(location.block_index);
        count
    }

    /// Removes `count` elements from `index` on, which must exist.
    pub(super) fn remove_range(&mut self, index: usize, mut count: usize) {
        while count > 0 {
            count -= self.remove_within_page(self.location_of_index(index), count);
        }
    }

    /// Merges page `at` with one neighbor, if together they fill at most `1 / parts` of a page.
    fn merge_pages(&mut self, block: usize, at: usize, parts: usize) {
        if let Some(first) = find_mergeable_pair(&self.blocks[block].pages, at, |one, next| {
            one.can_merge_with(next, parts)
        }) {
            let next = self.take_page(block, first + 1);
            let page = &mut self.blocks[block].pages[first];
            self.stored_bytes -= page.drop_spare() + next.spare.bytes();
            page.append(&next);
        }
    }

    /// Removes block `at` if it is empty; otherwise merges it with one neighbor, if together they
    /// are at most half full.
    fn merge_blocks(&mut self, at: usize) {
        let fit = |one: &Block, next: &Block| {
            one.pages.len() + next.pages.len() <= pages_per_block_max() / MERGE_FILL_DIVISOR
        };
        if self.blocks[at].pages.is_empty() {
            self.blocks.remove(at);
        } else if let Some(first) = find_mergeable_pair(&self.blocks, at, fit) {
            let mut next = self.blocks.remove(first + 1);
            self.blocks[first].element_count += next.element_count;
            self.blocks[first].edit_pages(|pages| {
                pages.reserve_exact(next.pages.len());
                pages.extend(std::mem::take(next.pages.make_mut()));
            });
        }
    }

    /// Inserts a page, and counts only its header: the caller accounts for its elements.
    fn add_page(&mut self, block: usize, at: usize, page: Page) {
        self.stored_bytes += size_of::<Page>();
        self.blocks[block].edit_pages(|pages| {
            pages.reserve_exact(1);
            pages.insert(at, page);
        });
    }

    /// Removes a page, and subtracts only its header: the caller accounts for its elements.
    fn take_page(&mut self, block: usize, at: usize) -> Page {
        self.stored_bytes -= size_of::<Page>();
        self.blocks[block].edit_pages(|pages| pages.remove(at))
    }
}

/// Prefetches the pages of several sort keys, given the [likely pages](Sequence::likely_pages) of
/// each, so that the cache misses overlap.
#[inline]
pub(super) fn prefetch_searches(searches: &SmallVec<[(&[Page], u64); 32]>) {
    prefetch_slices(searches.iter().map(|(pages, _)| *pages));
    let found = searches.iter().filter_map(|(pages, sort_key)| {
        pages[..pages.partition_point(|page| page.sort_key <= *sort_key)].last()
    });
    prefetch_slices(found.collect::<SmallVec<[_; 32]>>().iter().map(|page| page.packed()));
}

/// Finds the part that contains element `index` of `all`, and the index within that part. It counts
/// from the nearer end, so that queue operations stay cheap.
fn find_part_and_inner_index<T>(
    parts: &[T],
    len: impl Fn(&T) -> usize,
    all: usize,
    index: usize,
) -> (usize, usize) {
    let (mut at, mut before) = if index < all / 2 {
        (0, 0)
    } else {
        (parts.len() - 1, all - len(&parts[parts.len() - 1]))
    };
    while before > index {
        at -= 1;
        before -= len(&parts[at]);
    }
    while at + 1 < parts.len() && before + len(&parts[at]) <= index {
        before += len(&parts[at]);
        at += 1;
    }
    (at, index - before)
}

/// How many of `all` elements come before part `at`. It counts from the nearer end too.
fn count_before_part<T>(parts: &[T], len: impl Fn(&T) -> usize, all: usize, at: usize) -> usize {
    let count = |parts: &[T]| parts.iter().map(&len).sum::<usize>();
    if at <= parts.len() / 2 { count(&parts[..at]) } else { all - count(&parts[at..]) }
}

/// The index of the first of two adjacent parts that `fit`, one of which is `at`.
fn find_mergeable_pair<T>(parts: &[T], at: usize, fit: impl Fn(&T, &T) -> bool) -> Option<usize> {
    (at.saturating_sub(1)..=at)
        .find(|first| parts.get(first + 1).is_some_and(|next| fit(&parts[*first], next)))
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Sequence {
        /// Asserts that all cached counts match a recount.
        pub(crate) fn check(&self) {
            let has_runs = matches!(self.order, Order::Name);
            let count = |page: &Page| {
                if has_runs { runs::count_items(page.packed()) } else { page.elements().count() }
            };
            let pages = || self.blocks.iter().flat_map(|block| &*block.pages);
            for page in pages() {
                assert_eq!(
                    (page.len(), page.sort_key),
                    (count(page), self.order.sort_key(page.first()))
                );
                // A run that has just been split stays in its page.
                let is_alone = page.elements().count() <= 1 + usize::from(has_runs);
                assert!(is_alone || page.can_merge_with(&Page::default(), 1));
            }
            let mut inner = pages().skip(1).take(pages().count().saturating_sub(2));
            assert!(inner.all(|page| page.spare.bytes() == 0));
            for Block { sort_key, element_count, pages } in &self.blocks {
                assert_eq!(*sort_key, pages[0].sort_key);
                assert!((1..=pages_per_block_max()).contains(&pages.len()));
                assert_eq!(*element_count, pages.iter().map(Page::len).sum::<usize>());
            }
            assert_eq!(self.len, pages().map(Page::len).sum::<usize>());
            assert_eq!(
                self.stored_bytes,
                pages().map(|page| size_of::<Page>() + page.buffer().len()).sum::<usize>()
            );
        }
    }

    #[test]
    fn pages_stay_full_under_sequential_inserts_at_any_index() {
        let indices: [fn(usize) -> usize; 4] =
            [|_| 0, |len| len, |len| len.min(8), |len| len.saturating_sub(8)];
        for index in indices {
            let mut sequence = Sequence::new(Order::Insertion);
            for len in 0..1000 {
                sequence.insert_or_replace(
                    sequence.location_of_index(index(len)),
                    false,
                    Element::without_value(b"a"),
                );
            }
            let pages: usize = sequence.blocks.iter().map(|block| block.pages.len()).sum();
            assert!(pages < 260, "{pages}");
        }
    }
}
