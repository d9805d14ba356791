//! A run: adjacent elements of a stream whose names differ only in their ids. A page holds it as
//! one packed element, with the name of the first of them and this value:
//!
//! ```text
//! header | dictionary | items
//!
//! item:  bytes of the rest | dictionary index | milliseconds - base | sequence number | own part
//! ```
//!
//! The dictionary has the [shared parts](super::item) as packed elements. One that no item uses is
//! empty. No item depends on another, so a change encodes only its own item.

use std::borrow::Cow;
use std::ops::Range;

use super::item::{
    ID_BYTES, Id, StreamItem, add_difference, decode_id, difference, read_varint, split_id,
    varint_bytes, write_varint,
};
use crate::collection::element::{Element, PackedElements};

/// A `u64` has a bit for each dictionary index.
const ITEMS_MAX: usize = 64;
/// The limits of a run with several items, which each change copies.
const ITEM_BYTES_MAX: usize = 4096;
const DICTIONARY_BYTES_MAX: usize = 4096;
/// The items exceed this size only to share a long dictionary, by eight times its size.
const ITEM_BYTES_TARGET: usize = 1536;
/// The dictionary index of an item without a shared part.
const NO_INDEX: u8 = u8::MAX;
const HEADER_BYTES: usize = 17;

/// The start of an item in a run, or the run's end.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::collection) struct Position {
    pub index: usize,
    pub offset: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::collection) struct Run<'a> {
    prefix: &'a [u8],
    len: usize,
    /// The offset of the last item, so that an append needs no search.
    last_offset: usize,
    uncompressed_bytes: usize,
    base_millis: u64,
    dictionary: &'a [u8],
    items: &'a [u8],
}

impl<'a> Run<'a> {
    /// Decodes an element of a page; `None` if its name has no id, so that it stands for itself.
    #[inline]
    pub(in crate::collection) fn of(stored: Element<'a>) -> Option<Self> {
        let (prefix, _) = split_id(stored.name)?;
        let (header, rest) = stored.value.split_first_chunk::<HEADER_BYTES>()?;
        let (last_offset, header) = header.split_first_chunk()?;
        let (dictionary_bytes, header) = header.split_first_chunk()?;
        let (uncompressed_bytes, header) = header.split_first_chunk()?;
        let (base_millis, len) = header.split_first_chunk()?;
        let (dictionary, items) = rest.split_at(u16::from_le_bytes(*dictionary_bytes).into());
        Some(Self {
            prefix,
            len: len[0].into(),
            last_offset: u16::from_le_bytes(*last_offset).into(),
            uncompressed_bytes: u32::from_le_bytes(*uncompressed_bytes) as usize,
            base_millis: u64::from_le_bytes(*base_millis),
            dictionary,
            items,
        })
    }

    /// Decodes the result of [`Self::spliced`].
    pub(in crate::collection) fn of_packed(packed: &'a [u8]) -> Option<Self> {
        Self::of(PackedElements(packed).next()?)
    }

    /// An empty run for `item`; `None` if it has no id.
    pub(in crate::collection) fn empty_for(item: &StreamItem<'a>) -> Option<Self> {
        Some(Self { prefix: item.prefix, base_millis: item.id?.0, ..Self::default() })
    }

    /// The number of stream elements in an element of a page.
    #[inline]
    pub(in crate::collection) fn len_of(stored: Element<'_>) -> usize {
        split_id(stored.name).map_or(1, |_| stored.value[HEADER_BYTES - 1].into())
    }

    /// The length of their names and values.
    #[inline]
    pub(in crate::collection) fn uncompressed_bytes_of(stored: Element<'_>) -> usize {
        Run::of(stored).map_or(stored.name.len() + stored.value.len(), |it| it.uncompressed_bytes)
    }

    #[inline]
    pub(in crate::collection) fn end(&self) -> Position {
        Position { index: self.len, offset: self.items.len() }
    }

    /// The position `count` items later, or the end.
    #[inline]
    pub(in crate::collection) fn advance(&self, from: Position, count: usize) -> Position {
        if count >= self.len - from.index {
            return self.end();
        }
        let mut rest = EncodedItems(&self.items[from.offset..]);
        rest.by_ref().take(count).for_each(drop);
        Position { index: from.index + count, offset: self.items.len() - rest.0.len() }
    }

    /// The position of the first item that is not before `name`, and whether it has that name.
    #[inline]
    pub(in crate::collection) fn seek(&self, name: &[u8]) -> (Position, bool) {
        let Some(rest) = name.strip_prefix(self.prefix) else {
            return (if name < self.prefix { Position::default() } else { self.end() }, false);
        };
        let padded = || std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0));
        let id = decode_id(rest.first_chunk().copied().unwrap_or_else(padded));
        match self.seek_id(id) {
            (position, true) if rest.len() > ID_BYTES => (self.advance(position, 1), false),
            (position, has_id) => (position, has_id && rest.len() == ID_BYTES),
        }
    }

    fn seek_id(&self, id: Id) -> (Position, bool) {
        let last = self.id_at(self.last_offset);
        if last < id {
            return (self.end(), false);
        } else if last == id {
            return (Position { index: self.len - 1, offset: self.last_offset }, true);
        }
        // Skipping an item is cheaper than decoding its id, so the first pass takes long steps.
        let mut position = Position::default();
        if self.id_at(0) < id {
            for step in [8, 1] {
                while position.index + step < self.len
                    && let next = self.advance(position, step)
                    && self.id_at(next.offset) < id
                {
                    position = next;
                }
            }
            position = self.advance(position, 1);
        }
        (position, self.id_at(position.offset) == id)
    }

    #[inline]
    fn id_at(&self, offset: usize) -> Id {
        let mut item = &self.items[offset..];
        read_varint(&mut item);
        read_id(self.base_millis, &mut &item[1..])
    }

    #[inline]
    pub(in crate::collection) fn items_from(&self, offset: usize) -> Items<'a> {
        Items {
            prefix: self.prefix,
            base_millis: self.base_millis,
            dictionary: self.dictionary,
            last_lookup: (0, self.dictionary),
            rest: EncodedItems(&self.items[offset..]),
        }
    }

    /// The first `count` items, the last of them first.
    pub(in crate::collection) fn items_reversed(
        self,
        count: usize,
    ) -> impl Iterator<Item = StreamItem<'a>> + Clone {
        let (mut offsets, mut rest) = ([0; ITEMS_MAX], EncodedItems(self.items));
        for offset in &mut offsets[..count] {
            *offset = (self.items.len() - rest.0.len()) as u16;
            rest.next();
        }
        (0..count).rev().filter_map(move |index| self.items_from(offsets[index].into()).next())
    }

    /// Whether `item` belongs in this run, and fits in place of the `removed` items.
    #[inline]
    pub(in crate::collection) fn accepts(
        &self,
        removed: &Range<Position>,
        item: &StreamItem<'_>,
    ) -> bool {
        let has_room_for = |shared: &[u8]| {
            self.dictionary.len() + shared.len() <= DICTIONARY_BYTES_MAX
                || self.index_of(shared).is_some()
        };
        let kept_bytes = self.items.len() - (removed.end.offset - removed.start.offset);
        item.id.is_some()
            && item.prefix == self.prefix
            && self.len - (removed.end.index - removed.start.index) < items_max()
            && kept_bytes + item.own.len()
                <= ITEM_BYTES_MAX.min(ITEM_BYTES_TARGET + 8 * self.dictionary.len())
            && item.shared.is_none_or(has_room_for)
    }

    /// Whether it is worth looking for a neighbor to merge with.
    pub(in crate::collection) fn is_sparse(&self) -> bool {
        self.len <= items_max() / 4
    }

    /// Both runs as one packed run, if they fill at most half of it.
    pub(in crate::collection) fn merged(&self, next: &Run<'_>) -> Option<Vec<u8>> {
        let fits = self.len + next.len <= items_max() / 2
            && self.items.len() + next.items.len() <= ITEM_BYTES_TARGET / 2
            && self.prefix == next.prefix
            && (self.dictionary.len() + next.dictionary.len() <= DICTIONARY_BYTES_MAX / 2
                || self.dictionary == next.dictionary);
        fits.then(|| {
            next.items_from(0).fold(Vec::new(), |packed, item| {
                let run = Run::of_packed(&packed).unwrap_or(*self);
                run.spliced(run.end()..run.end(), Some((&item, item.uncompressed_bytes())))
            })
        })
    }

    /// The packed run with `new` in place of the `removed` items; empty if it has no items. `new`
    /// comes with its uncompressed size.
    pub(in crate::collection) fn spliced(
        &self,
        removed: Range<Position>,
        new: Option<(&StreamItem<'_>, usize)>,
    ) -> Vec<u8> {
        let Range { start, end } = removed;
        let len = self.len - (end.index - start.index) + usize::from(new.is_some());
        if len == 0 {
            return Vec::new();
        }
        let mut uncompressed_bytes = self.uncompressed_bytes + new.map_or(0, |(_, bytes)| bytes);
        for item in self.items_from(start.offset).take(end.index - start.index) {
            uncompressed_bytes -= item.uncompressed_bytes();
        }
        let (dictionary, index) =
            self.spliced_dictionary(start.offset..end.offset, new.and_then(|(it, _)| it.shared));
        let new = new.and_then(|(item, _)| {
            let id @ (millis, sequence) = item.id?;
            let millis = difference(self.base_millis, millis);
            let bytes = 1 + varint_bytes(millis) + varint_bytes(sequence) + item.own.len();
            Some((id, millis, item.own, bytes))
        });
        let new_bytes = new.map_or(0, |(.., bytes)| varint_bytes(bytes as u64) + bytes);
        let (before, after) = (&self.items[..start.offset], &self.items[end.offset..]);
        let first_id = match (before, new) {
            ([], Some((id, ..))) => id,
            ([], None) => self.id_at(end.offset),
            _ => self.id_at(0),
        };
        let last_offset = match (after, new) {
            ([], Some(_)) => before.len(),
            ([], None) => self.advance(Position::default(), len - 1).offset,
            _ => before.len() + new_bytes + self.last_offset - end.offset,
        };

        let name_bytes = self.prefix.len() + ID_BYTES;
        let value_bytes = HEADER_BYTES + dictionary.len() + before.len() + new_bytes + after.len();
        let mut packed = Vec::with_capacity(Element::packed_bytes_for(name_bytes, value_bytes));
        write_varint(2 * name_bytes as u64 + 1, &mut packed);
        write_varint(value_bytes as u64, &mut packed);
        packed.extend_from_slice(self.prefix);
        packed.extend_from_slice([first_id.0, first_id.1].map(u64::to_be_bytes).as_flattened());
        let mut header = [len as u8; HEADER_BYTES];
        header[..2].copy_from_slice(&(last_offset as u16).to_le_bytes());
        header[2..4].copy_from_slice(&(dictionary.len() as u16).to_le_bytes());
        header[4..8].copy_from_slice(&(uncompressed_bytes as u32).to_le_bytes());
        header[8..16].copy_from_slice(&self.base_millis.to_le_bytes());
        packed.extend_from_slice(&header);
        packed.extend_from_slice(&dictionary);
        packed.extend_from_slice(before);
        if let Some(((_, sequence), millis, own, bytes)) = new {
            write_varint(bytes as u64, &mut packed);
            packed.push(index);
            write_varint(millis, &mut packed);
            write_varint(sequence, &mut packed);
            packed.extend_from_slice(own);
        }
        packed.extend_from_slice(after);
        packed
    }

    /// The dictionary without what only the items in the `removed` bytes use, and the index that
    /// `added` has in it.
    #[inline]
    fn spliced_dictionary(
        &self,
        removed: Range<usize>,
        added: Option<&[u8]>,
    ) -> (Cow<'a, [u8]>, u8) {
        let bit_of = |index: u8| 1_u64.checked_shl(index.into()).unwrap_or(0);
        let bits = |items| EncodedItems(items).map(|item| bit_of(item[0]));
        let kept = || bits(&self.items[removed.end..]).chain(bits(&self.items[..removed.start]));
        let mut dictionary = Cow::Borrowed(self.dictionary);
        let index = added.map_or(NO_INDEX, |added| {
            self.index_of(added).unwrap_or_else(|| {
                let index = kept().fold(0, |all, bit| all | bit).trailing_ones();
                set_in_dictionary(dictionary.to_mut(), index, added);
                index as u8
            })
        });
        let mut unused = bits(&self.items[removed.clone()]).fold(0, |all, bit| all | bit);
        unused &= !bit_of(index);
        let mut kept = kept();
        while unused != 0
            && let Some(bit) = kept.next()
        {
            unused &= !bit;
        }
        while unused != 0 {
            set_in_dictionary(dictionary.to_mut(), unused.trailing_zeros(), b"");
            unused &= unused - 1;
        }
        (dictionary, index)
    }

    #[inline]
    fn index_of(&self, shared: &[u8]) -> Option<u8> {
        PackedElements(self.dictionary).position(|it| it.has_name(shared)).map(|index| index as u8)
    }
}

/// Iterates over the items of a run.
#[derive(Clone, Debug, Default)]
pub(in crate::collection) struct Items<'a> {
    prefix: &'a [u8],
    base_millis: u64,
    dictionary: &'a [u8],
    /// An index, and the dictionary from there on. Most items have the same index or the next.
    last_lookup: (u8, &'a [u8]),
    rest: EncodedItems<'a>,
}

impl<'a> Items<'a> {
    #[inline]
    fn look_up(&mut self, index: u8) -> Option<&'a [u8]> {
        if index == NO_INDEX {
            return None;
        } else if index != self.last_lookup.0 {
            let is_later = index > self.last_lookup.0;
            let (from, rest) = if is_later { self.last_lookup } else { (0, self.dictionary) };
            let skipped_bytes = PackedElements(rest).bytes_of_first((index - from).into());
            self.last_lookup = (index, &rest[skipped_bytes..]);
        }
        PackedElements(self.last_lookup.1).next().map(|it| it.name)
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = StreamItem<'a>;

    #[inline]
    fn next(&mut self) -> Option<StreamItem<'a>> {
        let (index, mut own) = self.rest.next()?.split_first()?;
        let id = Some(read_id(self.base_millis, &mut own));
        Some(StreamItem { prefix: self.prefix, id, shared: self.look_up(*index), own })
    }
}

/// Iterates over the bytes of items, without their lengths.
#[derive(Clone, Debug, Default)]
struct EncodedItems<'a>(&'a [u8]);

impl<'a> Iterator for EncodedItems<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        if self.0.is_empty() {
            return None;
        }
        let bytes = read_varint(&mut self.0) as usize;
        self.0.split_off(..bytes)
    }
}

#[inline]
fn items_max() -> usize {
    #[cfg(any(test, feature = "testing"))]
    if let Some(limit) = crate::collection::testing::small_limit() {
        return 2 * limit;
    }
    ITEMS_MAX
}

#[inline]
fn read_id(base_millis: u64, from: &mut &[u8]) -> Id {
    (add_difference(base_millis, read_varint(from)), read_varint(from))
}

/// `index` is at most the dictionary's length.
fn set_in_dictionary(dictionary: &mut Vec<u8>, index: u32, shared: &[u8]) {
    let start = PackedElements(dictionary).bytes_of_first(index as usize);
    let end = start + PackedElements(&dictionary[start..]).bytes_of_first(1);
    Element::without_value(shared).splice_into(start..end, dictionary);
}
