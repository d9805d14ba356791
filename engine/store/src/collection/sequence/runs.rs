//! A sequence that holds a stream. Its pages store entries and pending entries in [`Run`]s, and
//! count the *items* in these, so the sequence's other methods with indices or counts do not apply.

use super::{Location, MERGE_FILL_DIVISOR, Sequence, count_before_part, find_part_and_inner_index};
use crate::collection::block::Block;
use crate::collection::element::{Element, PackedElements, leading_u64};
use crate::collection::page::Page;
use crate::collection::stream::run::{Position, Run};
use crate::collection::stream::{StreamItem, StreamItems};

/// The start or the end of an item.
#[derive(Clone, Copy, Debug)]
pub(in crate::collection) struct ItemLocation<'a> {
    at: Location,
    /// The run at that location, or the item itself.
    stored: Element<'a>,
    position: Position,
}

/// What a change overwrites: one stored element, or nothing.
#[derive(Clone, Copy, Default)]
struct Replaced {
    at: Location,
    bytes: usize,
    item_count: usize,
    uncompressed_bytes: usize,
}

impl<'a> ItemLocation<'a> {
    /// The item that starts here.
    #[inline]
    pub(in crate::collection) fn item(&self) -> Option<StreamItem<'a>> {
        match Run::of(self.stored) {
            Some(run) => run.items_from(self.position.offset).next(),
            None => Some(self.stored.into()),
        }
    }

    #[inline]
    fn after_stored(&self) -> Location {
        Location { offset_in_page: self.at.offset_in_page + self.stored.packed_bytes(), ..self.at }
    }

    #[inline]
    fn replaced(&self) -> Replaced {
        Replaced {
            at: self.at,
            bytes: self.stored.packed_bytes(),
            item_count: Run::len_of(self.stored),
            uncompressed_bytes: Run::uncompressed_bytes_of(self.stored),
        }
    }
}

impl Sequence {
    /// Where `name` belongs, and whether an item has it; `None` if the sequence is empty.
    pub(in crate::collection) fn seek_name(&self, name: &[u8]) -> Option<(ItemLocation<'_>, bool)> {
        #[cfg(any(test, feature = "testing"))]
        crate::collection::testing::count_step();
        let (block_index, page_index) = self.page_of(leading_u64(name), name)?;
        let mut rest = self.blocks[block_index].pages[page_index].elements();
        let (page_bytes, mut offset_in_page) = (rest.0.len(), 0);
        let mut stored = rest.next()?;
        while let (rest_bytes, Some(next)) = (rest.0.len(), rest.next())
            && next.name.first().cmp(&name.first()).then_with(|| next.name.cmp(name)).is_le()
        {
            (stored, offset_in_page) = (next, page_bytes - rest_bytes);
        }
        let (position, is_found) = if let Some(run) = Run::of(stored) {
            run.seek(name)
        } else {
            let order = stored.name.cmp(name);
            (Position { index: order.is_lt().into(), offset: 0 }, order.is_eq())
        };
        let at = Location { block_index, page_index, offset_in_page };
        Some((ItemLocation { at, stored, position }, is_found))
    }

    /// The start of the item at `index`, if there is one.
    pub(in crate::collection) fn seek_index(&self, index: usize) -> Option<ItemLocation<'_>> {
        if index >= self.len {
            return None;
        }
        let (block_index, index) =
            find_part_and_inner_index(&self.blocks, |block| block.element_count, self.len, index);
        let Block { element_count, pages, .. } = &self.blocks[block_index];
        let (page_index, mut index) =
            find_part_and_inner_index(pages, Page::len, *element_count, index);
        let (offset_in_page, stored) = pages[page_index].elements().find_with_offset(|it| {
            index.checked_sub(Run::len_of(it)).map(|rest| index = rest).is_none()
        });
        let position = Run::of(stored?).map(|run| run.advance(Position::default(), index));
        let at = Location { block_index, page_index, offset_in_page };
        Some(ItemLocation { at, stored: stored?, position: position.unwrap_or_default() })
    }

    /// The runs and other stored elements that hold any of the `count` items from `index` on.
    pub(in crate::collection) fn stored_in_range(
        &self,
        index: usize,
        count: usize,
    ) -> impl Iterator<Item = Element<'_>> {
        self.seek_index(index).into_iter().flat_map(move |first| {
            let mut left = first.position.index + count;
            self.elements_from(first.at).take_while(move |stored| {
                let is_in_range = left > 0;
                left = left.saturating_sub(Run::len_of(*stored));
                is_in_range
            })
        })
    }

    /// The number of items whose names are before `name`.
    pub(in crate::collection) fn count_items_before(&self, name: &[u8]) -> usize {
        let Some((ItemLocation { at, position, .. }, _)) = self.seek_name(name) else { return 0 };
        let Block { pages, element_count, .. } = &self.blocks[at.block_index];
        count_before_part(&self.blocks, |block| block.element_count, self.len, at.block_index)
            + count_before_part(pages, Page::len, *element_count, at.page_index)
            + count_items(&pages[at.page_index].packed()[..at.offset_in_page])
            + position.index
    }

    #[inline]
    pub(in crate::collection) fn items_from<'a>(
        &'a self,
        from: ItemLocation<'a>,
    ) -> StreamItems<'a> {
        let first = Run::of(from.stored).map(|run| run.items_from(from.position.offset));
        let mut rest = self.elements_from(from.at);
        if first.is_some() || from.position.index > 0 {
            rest.next();
        }
        StreamItems::of_runs(first.unwrap_or_default(), rest)
    }

    /// The item that starts at `last`, and those before it in reverse order.
    pub(in crate::collection) fn items_back_from<'a>(
        &'a self,
        last: ItemLocation<'a>,
    ) -> impl Iterator<Item = StreamItem<'a>> + Clone {
        let earlier = |it: &ItemLocation<'a>| self.stored_before(it.at);
        let position = Position { index: last.position.index + 1, ..last.position };
        std::iter::successors(Some(ItemLocation { position, ..last }), earlier).flat_map(|it| {
            let run = Run::of(it.stored);
            let items =
                run.unwrap_or_default().items_reversed(run.map_or(0, |_| it.position.index));
            items.chain(run.is_none().then(|| it.stored.into()))
        })
    }

    /// Inserts or replaces an item. Like all changes, it updates `total_bytes`, the uncompressed
    /// size of the items.
    pub(in crate::collection) fn set_item(
        &mut self,
        element: Element<'_>,
        total_bytes: &mut usize,
    ) {
        let mut buffers = Default::default();
        let item = StreamItem::split(element, &mut buffers);
        let new = Some((&item, element.name.len() + element.value.len()));
        let splice = |into: ItemLocation<'_>, removed_count| {
            let run = Run::of(into.stored)?;
            let removed = into.position..run.advance(into.position, removed_count);
            run.accepts(&removed, &item).then(|| (into.replaced(), run.spliced(removed, new)))
        };
        let alone = || {
            let Some(run) = Run::empty_for(&item) else {
                let mut packed = Vec::with_capacity(element.packed_bytes());
                element.write(&mut packed);
                return packed;
            };
            run.spliced(run.end()..run.end(), new)
        };
        let (replaced, packed) = loop {
            let Some((found, exists)) = self.seek_name(element.name) else {
                self.blocks = vec![Block::default()];
                self.add_page(0, 0, Page::default());
                break (Replaced::default(), alone());
            };
            let ItemLocation { at, stored, position } = found;
            if exists && item.id().is_none() && stored.value.len() == element.value.len() {
                return self.value_mut(at).copy_from_slice(element.value);
            } else if let Some(change) = splice(found, exists.into()) {
                break change;
            } else if exists && Run::len_of(stored) == 1 {
                break (found.replaced(), alone());
            } else if !exists && position.index == 0 {
                break (Replaced { at, ..Replaced::default() }, alone());
            }
            let Some(run) = Run::of(stored).filter(|it| position.index < it.end().index) else {
                let at = found.after_stored();
                let change = self.stored_after(at).and_then(|next| splice(next, 0));
                break change.unwrap_or_else(|| (Replaced { at, ..Replaced::default() }, alone()));
            };
            // The run has no room, so it is split next to the item.
            let middle = run.advance(position, (position.index == 0).into());
            let halves = [middle..run.end(), Position::default()..middle];
            let packed = halves.map(|removed| run.spliced(removed, None)).concat();
            self.overwrite(found.replaced(), packed, total_bytes);
        };
        self.overwrite(replaced, packed, total_bytes);
    }

    /// Removes up to `count_max` items of one run, from the one that `seek` finds. Returns their
    /// number, and the first byte of their names. Merges a sparse run with a neighbor.
    pub(in crate::collection) fn remove_items(
        &mut self,
        seek: impl FnOnce(&Self) -> Option<ItemLocation<'_>>,
        count_max: usize,
        total_bytes: &mut usize,
    ) -> Option<(usize, Option<u8>)> {
        let found @ ItemLocation { at, stored, position } = seek(self)?;
        let count = count_max.min(Run::len_of(stored) - position.index);
        let tag = stored.name.first().copied();
        let packed = Run::of(stored)
            .map_or(Vec::new(), |run| run.spliced(position..run.advance(position, count), None));
        let merge = Run::of_packed(&packed).filter(Run::is_sparse).and_then(|run| {
            let with_previous = self.stored_before(at).and_then(|previous| {
                Some((Run::of(previous.stored)?.merged(&run)?, previous, found))
            });
            with_previous.or_else(|| {
                let next = self.stored_after(found.after_stored())?;
                Some((run.merged(&Run::of(next.stored)?)?, found, next))
            })
        });
        if let Some((merged, first, second)) = merge {
            let first_name = first.stored.name.to_vec();
            self.overwrite(second.replaced(), Vec::new(), total_bytes);
            let (first, _) = self.seek_name(&first_name).expect("the first run remains");
            self.overwrite(first.replaced(), merged, total_bytes);
        } else {
            self.overwrite(found.replaced(), packed, total_bytes);
        }
        Some((count, tag))
    }

    /// The start of the first stored element from a location on.
    fn stored_after(&self, at: Location) -> Option<ItemLocation<'_>> {
        let (stored, mut at) = self.element_and_next_location(at)?;
        at.offset_in_page -= stored.packed_bytes();
        Some(ItemLocation { at, stored, position: Position::default() })
    }

    /// The end of the last stored element before a location.
    fn stored_before(&self, mut at: Location) -> Option<ItemLocation<'_>> {
        let page = |at: Location| self.blocks[at.block_index].pages[at.page_index].packed();
        if at.offset_in_page == 0 {
            if at.page_index == 0 {
                at.block_index = at.block_index.checked_sub(1)?;
                at.page_index = self.blocks[at.block_index].pages.len();
            }
            at.page_index -= 1;
            at.offset_in_page = page(at).len();
        }
        let stored = PackedElements(&page(at)[..at.offset_in_page]).last()?;
        at.offset_in_page -= stored.packed_bytes();
        let position = Run::of(stored).map_or(Position { index: 1, offset: 0 }, |run| run.end());
        Some(ItemLocation { at, stored, position })
    }

    /// Writes any number of packed elements. They get their own page if they outgrow a shared one.
    fn overwrite(&mut self, old: Replaced, new: Vec<u8>, total_bytes: &mut usize) {
        #[cfg(any(test, feature = "testing"))]
        crate::collection::testing::count_step();
        let Location { block_index, mut page_index, offset_in_page } = old.at;
        let (mut count, order) = (0, self.order);
        for stored in PackedElements(&new) {
            count += Run::len_of(stored);
            *total_bytes += Run::uncompressed_bytes_of(stored);
        }
        *total_bytes -= old.uncompressed_bytes;
        let block = &mut self.blocks[block_index];
        block.element_count = block.element_count + count - old.item_count;
        self.len = self.len + count - old.item_count;
        self.stored_bytes = self.stored_bytes + new.len() - old.bytes;

        let page = &block.pages[page_index];
        let page_len = page.len() + count - old.item_count;
        let (before, rest) = page.packed().split_at(offset_in_page);
        let after = &rest[old.bytes..];
        let kept_bytes = before.len() + after.len();
        if page_len == 0 {
            self.take_page(block_index, page_index);
            self.merge_blocks(block_index);
        } else if kept_bytes == 0 || count == 0 || Page::can_hold(page_len, kept_bytes + new.len())
        {
            let packed = if kept_bytes == 0 { new } else { [before, &new, after].concat() };
            block.edit_page(page_index, |page| *page = Page::of_packed(&order, packed, page_len));
            if count < old.item_count {
                self.merge_pages(block_index, page_index, MERGE_FILL_DIVISOR);
                self.merge_blocks(block_index);
            }
        } else {
            let is_after_others = !before.is_empty();
            if old.bytes > 0 || is_after_others && !after.is_empty() {
                let parts = [after, before].map(|it| {
                    (!it.is_empty()).then(|| Page::of_packed(&order, it.to_vec(), count_items(it)))
                });
                self.take_page(block_index, page_index);
                for part in parts.into_iter().flatten() {
                    self.add_page(block_index, page_index, part);
                }
            }
            page_index += usize::from(is_after_others);
            self.add_page(block_index, page_index, Page::of_packed(&order, new, count));
            self.merge_pages(block_index, page_index, 1);
            self.split_block_if_overfull(block_index);
        }
    }
}

#[inline]
pub(super) fn count_items(packed: &[u8]) -> usize {
    PackedElements(packed).map(Run::len_of).sum()
}
