//! An ordered sequence of elements: a counted tree of fixed height, whose blocks hold pages.
//!
//! Blocks and pages count their elements, which gives each element an index. A change rewrites a
//! page or two and may move the page headers of one block. Nothing is ever rebalanced or rehashed
//! as a whole.

use super::element::{Element, PackedElements};
use super::page::{Order, Page};

/// The maximum number of pages in a block: 8 KiB of page headers.
#[inline]
fn pages_max() -> usize {
    #[cfg(any(test, feature = "testing"))]
    if let Some(limit) = super::testing::small_limit() {
        return limit;
    }
    256
}

/// After removals, neighbors are merged when together they fill at most 1/this of the maximum, so
/// that the result is far from being split again.
const MERGE_DIVISOR: usize = 2;

/// An ordered sequence of elements. No block or page is empty.
#[derive(Clone, Debug)]
pub(super) struct Sequence {
    pub(super) order: Order,
    blocks: Vec<Block>,
    len: usize,
    /// The size of the elements and of the page headers.
    bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct Block {
    len: usize,
    pages: Vec<Page>,
}

/// The start of an element, or the end of a page. It is valid until the next change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Location {
    block: usize,
    page: usize,
    offset: usize,
}

impl Sequence {
    pub(super) fn new(order: Order) -> Self {
        Self { order, blocks: Vec::new(), len: 0, bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The bytes requested from the allocator.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.blocks.capacity() * size_of::<Block>()
    }

    /// Where an element belongs in the order, and the existing element of that name and sort key.
    #[inline]
    pub(super) fn find(&self, wanted: Element<'_>) -> (Location, Option<Element<'_>>) {
        let (sort_key, name) = (self.order.sort_key(wanted), wanted.name);
        let (location, found) = self.seek(
            |page| {
                page.sort_key < sort_key || page.sort_key == sort_key && page.first().name <= name
            },
            |element| (self.order.sort_key(element), element.name) < (sort_key, name),
        );
        (location, found.filter(|found| found.name == name))
    }

    /// The location of the first element for which `is_before` is false, as in `partition_point`.
    pub(super) fn partition_point(&self, is_before: impl Fn(Element<'_>) -> bool) -> Location {
        self.seek(|page| is_before(page.first()), &is_before).0
    }

    /// Finds the last page for which `begins_before` holds, and its first element that fails
    /// `is_before`.
    #[inline]
    fn seek(
        &self,
        begins_before: impl Fn(&Page) -> bool,
        is_before: impl Fn(Element<'_>) -> bool,
    ) -> (Location, Option<Element<'_>>) {
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        let Some((_, later)) = self.blocks.split_first() else { return Default::default() };
        let block = later.partition_point(|block| begins_before(&block.pages[0]));
        let pages = &self.blocks[block].pages;
        let page = pages[1..].partition_point(begins_before);
        pages[page].prefetch();
        let (offset, found) =
            pages[page].elements().find_with_offset(|element| !is_before(element));
        (Location { block, page, offset }, found)
    }

    /// The location of the element at `index`; the end if the index is out of range.
    pub(super) fn location(&self, index: usize) -> Location {
        if self.len == 0 {
            return Location::default();
        }
        let (block, index) = locate(&self.blocks, |block| block.len, self.len, index);
        let Block { len, pages } = &self.blocks[block];
        let (page, index) = locate(pages, |page| page.len, *len, index);
        let Page { len, packed, .. } = &pages[page];
        Location {
            block,
            page,
            offset: if index < *len {
                PackedElements(packed).bytes_of_first(index)
            } else {
                packed.len()
            },
        }
    }

    /// The number of elements before a location.
    pub(super) fn index(&self, Location { block, page, offset }: Location) -> usize {
        let Some(Block { pages, .. }) = self.blocks.get(block) else { return 0 };
        let in_blocks: usize = self.blocks[..block].iter().map(|block| block.len).sum();
        let in_pages: usize = pages[..page].iter().map(|page| page.len).sum();
        in_blocks + in_pages + PackedElements(&pages[page].packed[..offset]).count()
    }

    /// The elements from a location on.
    pub(super) fn after(
        &self,
        Location { block, page, mut offset }: Location,
    ) -> impl Iterator<Item = Element<'_>> + Clone {
        let pages = self.blocks[block..].iter().flat_map(|block| &block.pages).skip(page);
        pages.flat_map(move |page| PackedElements(&page.packed[std::mem::take(&mut offset)..]))
    }

    /// The elements before a location, in reverse order.
    pub(super) fn before(
        &self,
        Location { block, page, offset }: Location,
    ) -> impl Iterator<Item = Element<'_>> + Clone {
        let pages = self.blocks.get(block).map_or(&[][..], |block| &block.pages);
        let earlier =
            self.blocks[..block].iter().flat_map(|block| &block.pages).chain(&pages[..page]);
        let nearest = pages.get(page).map(|page| PackedElements(&page.packed[..offset]));
        earlier.map(Page::elements).chain(nearest).rev().flat_map(PackedElements::backwards)
    }

    /// Inserts an element at a location, or overwrites the element there if `replaces` is set.
    pub(super) fn put(&mut self, location: Location, replaces: bool, element: Element<'_>) {
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        if self.blocks.is_empty() {
            self.blocks = vec![Block::default()];
            self.add_page(0, 0, Page::default());
        }
        let block = &mut self.blocks[location.block];
        let page = &mut block.pages[location.page];
        let replaced_bytes =
            PackedElements(&page.packed[location.offset..]).bytes_of_first(replaces.into());
        let removed = location.offset..location.offset + replaced_bytes;
        block.len += usize::from(!replaces);
        self.len += usize::from(!replaces);
        self.bytes = self.bytes + element.bytes() - replaced_bytes;
        if page.has_room(replaced_bytes, element) {
            page.write(&self.order, removed, element);
        } else {
            if replaces {
                page.cut(&self.order, removed, 1);
            }
            self.split_and_put(location, element);
        }
    }

    /// Splits a full page at the insertion point, so that pages stay full under sequential inserts.
    fn split_and_put(&mut self, Location { block, page, offset }: Location, element: Element<'_>) {
        let full = &mut self.blocks[block].pages[page];
        if (1..full.packed.len()).contains(&offset) {
            let after = full.split_off(&self.order, offset);
            self.add_page(block, page + 1, after);
        }
        let (at, mut new_page) = (page + usize::from(offset > 0), Page::default());
        new_page.write(&self.order, 0..0, element);
        self.add_page(block, at, new_page);
        self.merge_pages(block, at, 1);
        let Block { len, pages } = &mut self.blocks[block];
        if pages.len() > pages_max() {
            let after = pages.split_off(pages.len() / 2);
            pages.shrink_to_fit();
            let next = Block { len: after.iter().map(|page| page.len).sum(), pages: after };
            *len -= next.len;
            self.blocks.insert(block + 1, next);
        }
    }

    /// Removes up to `count_max` elements from a location, within its page. Returns the number
    /// removed.
    pub(super) fn cut(&mut self, location: Location, count_max: usize) -> usize {
        #[cfg(any(test, feature = "testing"))]
        super::testing::count_step();
        let block = &mut self.blocks[location.block];
        let page = &mut block.pages[location.page];
        let mut kept = PackedElements(&page.packed[location.offset..]);
        let count = kept.by_ref().take(count_max).count();
        let removed = location.offset..page.packed.len() - kept.0.len();
        block.len -= count;
        self.len -= count;
        self.bytes -= removed.len();
        if count == page.len {
            self.take_page(location.block, location.page);
        } else {
            page.cut(&self.order, removed, count);
            self.merge_pages(location.block, location.page, MERGE_DIVISOR);
        }
        self.merge_blocks(location.block);
        count
    }

    /// Removes `count` elements from `index` on, which must exist.
    pub(super) fn cut_range(&mut self, index: usize, mut count: usize) {
        while count > 0 {
            count -= self.cut(self.location(index), count);
        }
    }

    fn merge_pages(&mut self, block: usize, at: usize, parts: usize) {
        if let Some(first) = find_mergeable_pair(&self.blocks[block].pages, at, |one, next| {
            one.can_merge_with(next, parts)
        }) {
            let next = self.take_page(block, first + 1);
            self.blocks[block].pages[first].append(&next);
        }
    }

    fn merge_blocks(&mut self, at: usize) {
        let fit = |one: &Block, next: &Block| {
            one.pages.len() + next.pages.len() <= pages_max() / MERGE_DIVISOR
        };
        if self.blocks[at].pages.is_empty() {
            self.blocks.remove(at);
        } else if let Some(first) = find_mergeable_pair(&self.blocks, at, fit) {
            let next = self.blocks.remove(first + 1);
            let Block { len, pages } = &mut self.blocks[first];
            *len += next.len;
            pages.reserve_exact(next.pages.len());
            pages.extend(next.pages);
        }
    }

    fn add_page(&mut self, block: usize, at: usize, page: Page) {
        self.bytes += size_of::<Page>();
        self.blocks[block].pages.reserve_exact(1);
        self.blocks[block].pages.insert(at, page);
    }

    fn take_page(&mut self, block: usize, at: usize) -> Page {
        self.bytes -= size_of::<Page>();
        let page = self.blocks[block].pages.remove(at);
        self.blocks[block].pages.shrink_to_fit();
        page
    }
}

/// Finds the part that contains element `index` of `all`, and the index within that part. It counts
/// from the nearer end, so that queue operations stay cheap.
fn locate<T>(parts: &[T], len: impl Fn(&T) -> usize, all: usize, index: usize) -> (usize, usize) {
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
            let pages = || self.blocks.iter().flat_map(|block| &block.pages);
            for page in pages() {
                assert_eq!(
                    (page.len, page.sort_key),
                    (page.elements().count(), self.order.sort_key(page.first()))
                );
                assert!(page.len == 1 || page.can_merge_with(&Page::default(), 1));
            }
            for Block { len, pages } in &self.blocks {
                assert!((1..=pages_max()).contains(&pages.capacity()));
                assert_eq!(*len, pages.iter().map(|page| page.len).sum::<usize>());
            }
            assert_eq!(self.len, pages().map(|page| page.len).sum::<usize>());
            assert_eq!(
                self.bytes,
                pages().map(|page| size_of::<Page>() + page.packed.len()).sum::<usize>()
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
                sequence.put(sequence.location(index(len)), false, Element::named(b"a"));
            }
            let pages: usize = sequence.blocks.iter().map(|block| block.pages.len()).sum();
            assert!(pages < 260, "{pages}");
        }
    }
}
