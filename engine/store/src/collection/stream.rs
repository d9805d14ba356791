//! Reads streams. A large stream is compressed in memory: adjacent entries share their field names,
//! and pending entries their group and consumer names.
//!
//! Records and checksums have the uncompressed elements. So replicas may compress differently, or
//! not at all, and the encoding can change without a new format.

mod item;
mod large;
pub(super) mod run;
#[cfg(test)]
mod tests;

use std::ops::Range;

pub use self::item::{
    FieldValue, STREAM_CONSUMER_PENDING_TAG, STREAM_PENDING_TAG, StreamFields, StreamItem,
};
pub(super) use self::large::StreamState;
use self::run::{Items, Run};
use super::block::Elements;
use super::element::PackedElements;
use super::sequence::Sequence;

/// The elements of a stream, sorted by name.
#[derive(Clone, Copy, Debug)]
pub struct StreamView<'a> {
    /// The elements of a small stream.
    pub(super) packed: &'a [u8],
    pub(super) large: Option<&'a Sequence>,
}

impl<'a> StreamView<'a> {
    /// The element with this name.
    #[inline]
    pub fn get(self, name: &[u8]) -> Option<StreamItem<'a>> {
        match self.large {
            Some(large) => large.seek_name(name).filter(|(_, exists)| *exists)?.0.item(),
            None => PackedElements(self.packed).find(|it| it.has_name(name)).map(Into::into),
        }
    }

    /// The number of elements whose names are before `name`.
    pub fn count_before(self, name: &[u8]) -> usize {
        match self.large {
            Some(large) => large.count_items_before(name),
            None => PackedElements(self.packed).take_while(|it| it.name < name).count(),
        }
    }

    /// The number of elements whose names are not after `name`.
    pub fn count_through(self, name: &[u8]) -> usize {
        self.count_before(&[name, &[0]].concat())
    }

    /// The elements whose names are not before `name`.
    pub fn items_from(self, name: &[u8]) -> StreamItems<'a> {
        let large = self.large.and_then(|it| Some(it.items_from(it.seek_name(name)?.0)));
        large.unwrap_or_else(|| {
            self.packed_from(PackedElements(self.packed).find_with_offset(|it| it.name >= name).0)
        })
    }

    /// The elements in this index range, clamped to the stream.
    pub fn range(self, indices: Range<usize>) -> impl Iterator<Item = StreamItem<'a>> + Clone {
        let large = self.large.and_then(|it| Some(it.items_from(it.seek_index(indices.start)?)));
        let small = || self.packed_from(PackedElements(self.packed).bytes_of_first(indices.start));
        large.unwrap_or_else(small).take(indices.len())
    }

    /// The elements in this index range, which must be within the stream, in reverse order.
    pub fn range_back(self, indices: Range<usize>) -> impl Iterator<Item = StreamItem<'a>> + Clone {
        let last = indices.end.checked_sub(1);
        let mut large = self.large.and_then(|it| Some(it.items_back_from(it.seek_index(last?)?)));
        let end = PackedElements(self.packed).bytes_of_first(indices.end);
        let mut small = PackedElements(&self.packed[..end]).backwards().map(StreamItem::from);
        std::iter::from_fn(move || large.as_mut().map_or_else(|| small.next(), Iterator::next))
            .take(indices.len())
    }

    fn packed_from(self, offset: usize) -> StreamItems<'a> {
        let rest =
            Elements { packed: PackedElements(&self.packed[offset..]), ..Elements::default() };
        StreamItems { run: Items::default(), rest, has_runs: false }
    }
}

/// Iterates over the elements of a stream.
#[derive(Clone, Debug)]
pub struct StreamItems<'a> {
    run: Items<'a>,
    rest: Elements<'a>,
    has_runs: bool,
}

impl<'a> StreamItems<'a> {
    pub(super) fn of_runs(run: Items<'a>, rest: Elements<'a>) -> Self {
        Self { run, rest, has_runs: true }
    }
}

impl<'a> Iterator for StreamItems<'a> {
    type Item = StreamItem<'a>;

    #[inline]
    fn next(&mut self) -> Option<StreamItem<'a>> {
        loop {
            if let Some(item) = self.run.next() {
                return Some(item);
            }
            let stored = self.rest.next()?;
            match Some(stored).filter(|_| self.has_runs).and_then(Run::of) {
                Some(run) => self.run = run.items_from(0),
                None => return Some(stored.into()),
            }
        }
    }
}
