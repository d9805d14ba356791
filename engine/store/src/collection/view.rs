//! A read-only view of a collection.

mod fields;

use std::ops::Range;

use piccolo_schema::time::UnixMillis;
use smallvec::SmallVec;

use super::block::{Cursor, Elements};
use super::element::{Element, PackedElements};
use super::kind::{CollectionType, Kind};
use super::large::LargeCollection;
use super::operation::Operation;
use super::secondary::resolve_all;
use super::sequence::prefetch_searches;
use super::small::{self, PackedExpiry};
use super::stream::{StreamState, StreamView};
use crate::hash::KeyHasher;
use crate::prefetch::prefetch_slice;

/// An upper bound on the bytes of an encoded operation besides its element's name and value.
const OPERATION_OVERHEAD_BYTES_MAX: usize = 32;

/// The elements under one key. Each has an index: in a list or sorted set the index that clients
/// see, in a stream its rank by name, and otherwise an arbitrary one that is valid until the next
/// change.
///
/// Read a stream with [`Self::as_stream`]. The other methods that lend elements first decompress
/// all of a large stream.
#[derive(Clone, Copy, Debug)]
pub struct Collection<'a> {
    kind: CollectionType,
    len: usize,
    /// The packed elements; empty if the collection is large.
    packed: &'a [u8],
    /// The expiry time of each packed element; empty if none has one.
    packed_expiries: &'a [PackedExpiry],
    /// The fields of a large hash that have expired by this time are hidden.
    now: UnixMillis,
    /// The paged representation; `None` if the collection is small.
    pub(crate) large: Option<&'a LargeCollection>,
}

impl<'a> Collection<'a> {
    /// The empty collection, which stands for an absent key.
    pub fn empty(kind: Kind) -> Self {
        Self::empty_of_type(kind.into())
    }

    /// As [`Self::empty`], for any type.
    #[inline]
    pub fn empty_of_type(kind: CollectionType) -> Self {
        Self { kind, len: 0, packed: b"", packed_expiries: &[], now: UnixMillis(0), large: None }
    }

    /// A view of a small collection, given its header and packed elements.
    #[inline]
    pub(crate) fn small(packed: &'a [u8]) -> Self {
        let (kind, len, PackedElements(packed), packed_expiries) = small::decode_packed(packed);
        Self { len, packed, packed_expiries, ..Self::empty_of_type(kind) }
    }

    /// A view of a collection that is stored in pages.
    #[inline]
    pub(crate) fn large(large: &'a LargeCollection) -> Self {
        let len = large.elements.len() + large.expiring.as_ref().map_or(0, |fields| fields.len());
        Self { len, large: Some(large), ..Self::empty_of_type(large.kind) }
    }

    /// The type, which decides the commands that accept its key.
    #[inline]
    pub fn collection_type(self) -> CollectionType {
        self.kind
    }

    /// The [data structure](CollectionType::layout) that holds the elements.
    #[inline]
    pub fn layout(self) -> Kind {
        self.kind.layout()
    }

    /// The number of elements.
    pub fn len(self) -> usize {
        self.len
    }

    /// Whether there are no elements, which means that the key is absent.
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// Whether it is stored in pages outside of its entry.
    pub fn is_large(self) -> bool {
        self.large.is_some()
    }

    /// Whether reading a range takes a lookup for some elements: the long members of a sorted set.
    #[inline]
    pub fn has_references(self) -> bool {
        self.large.is_some_and(|it| it.index_with_references().is_some())
    }

    /// The memory that the elements take.
    pub fn bytes(self) -> usize {
        self.large
            .map_or(self.packed.len() + size_of_val(self.packed_expiries), LargeCollection::bytes)
    }

    /// The memory that the elements would take without compression: about their size in records.
    pub fn uncompressed_bytes(self) -> usize {
        self.bytes() + self.large.map_or(0, LargeCollection::bytes_saved_by_compression)
    }

    /// The elements of a stream. Not for other kinds.
    #[inline]
    pub fn as_stream(self) -> StreamView<'a> {
        debug_assert_eq!(self.kind, Kind::Stream);
        StreamView { packed: self.packed, large: self.large.map(|it| &it.elements) }
    }

    /// The value of a field; empty for a member of a set. Not for lists.
    pub fn get(self, name: &[u8]) -> Option<&'a [u8]> {
        self.find(name).map(|element| element.value)
    }

    /// The score of a member of a sorted set.
    pub fn score(self, name: &[u8]) -> Option<f64> {
        self.find(name).map(Element::score)
    }

    fn find(self, name: &[u8]) -> Option<Element<'a>> {
        match self.large {
            Some(large) => {
                large.uncompressed_elements().find_existing(Element::without_value(name)).1.or_else(
                    || {
                        let (element, at) = large.expiring.as_ref()?.get(name)?;
                        (at > self.now).then_some(element)
                    },
                )
            }
            None => PackedElements(self.packed).find(|element| element.has_name(name)),
        }
    }

    /// Prefetches each small collection, and of each large one the page of the named element, so
    /// that the cache misses of several lookups overlap.
    pub fn prefetch_all(lookups: impl Iterator<Item = (Self, Option<&'a [u8]>)>) {
        let mut searches = SmallVec::<[_; 32]>::new();
        for (collection, name) in lookups {
            match (collection.large, name) {
                (None, _) => prefetch_slice(collection.packed),
                (Some(_), None) => {}
                (Some(LargeCollection { elements, expiring, .. }), Some(name)) => {
                    let sort_key = elements.order.sort_key(Element::without_value(name));
                    searches.push((elements.likely_pages(sort_key), sort_key));
                    if let Some(fields) = expiring {
                        searches.push((fields.by_name.likely_pages(sort_key), sort_key));
                    }
                }
            }
        }
        prefetch_searches(&searches);
    }

    /// Prefetches where members of large sorted sets are in the order by score, and where they
    /// would be with a new score. Call [`Self::prefetch_all`] for the members first.
    pub fn prefetch_scores(members: impl Iterator<Item = (Self, &'a [u8], Option<f64>)>) {
        let mut searches = SmallVec::<[_; 32]>::new();
        for (set, name, new) in members {
            let Some(index) = set.large.and_then(|it| it.by_score.as_ref()) else { continue };
            for score in [set.score(name), new].into_iter().flatten() {
                let value = &score.to_be_bytes();
                let sort_key = index.sequence.order.sort_key(Element { name, value });
                searches.push((index.sequence.likely_pages(sort_key), sort_key));
            }
        }
        prefetch_searches(&searches);
    }

    /// The index of a member of a sorted set.
    pub fn rank(self, name: &[u8]) -> Option<usize> {
        match self.large {
            Some(LargeCollection { elements, by_score: Some(index), .. }) => {
                Some(index.rank(elements, self.find(name)?))
            }
            Some(large) => {
                let elements = large.uncompressed_elements();
                Some(elements.index_of_location(elements.find_existing(self.find(name)?).0))
            }
            None => PackedElements(self.packed).position(|element| element.has_name(name)),
        }
    }

    /// The number of leading elements for which `is_before` holds, as for a sorted slice.
    pub fn partition_point(self, is_before: impl Fn(Element<'_>) -> bool) -> usize {
        match self.large {
            Some(large) => {
                large.indexing_sequence().index_of_location(large.partition_point(is_before))
            }
            None => PackedElements(self.packed).take_while(|element| is_before(*element)).count(),
        }
    }

    /// The [partition point](Self::partition_point) of a sorted set's scores. It reads no names.
    pub fn score_partition_point(self, is_before: impl Fn(f64) -> bool) -> usize {
        let is_before = |element: Element<'_>| is_before(element.score());
        match self.large.map(LargeCollection::indexing_sequence) {
            Some(sequence) => sequence.index_of_location(sequence.partition_point(is_before)),
            None => self.partition_point(is_before),
        }
    }

    /// The elements from the [partition point](Self::partition_point) on, without the cost of
    /// computing its index. Not for hashes.
    #[inline]
    pub fn iter_from(
        self,
        is_before: impl Fn(Element<'_>) -> bool,
    ) -> impl Iterator<Item = Element<'a>> {
        if let Some(large) = self.large {
            return large.elements_from(large.partition_point(is_before));
        }
        let (start, _) = PackedElements(self.packed).find_with_offset(|it| !is_before(it));
        Elements { packed: PackedElements(&self.packed[start..]), ..Elements::default() }
    }

    /// The element at `index`.
    pub fn at(self, index: usize) -> Option<Element<'a>> {
        self.range(index..self.len).next()
    }

    /// All elements.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = Element<'a>> + Clone {
        self.range(0..self.len)
    }

    /// The elements in this index range, clamped to the collection.
    #[inline]
    pub fn range(self, indices: Range<usize>) -> impl Iterator<Item = Element<'a>> + Clone {
        let elements = if let Some(large) = self.large {
            let sequence = large.indexing_sequence();
            let mut elements = large.elements_from(sequence.location_of_index(indices.start));
            if let Some(fields) = self.expiring() {
                let index = indices.start.saturating_sub(sequence.len());
                elements.rest = Some(Cursor::ExpiringFields(fields.cursor_at(index, self.now)));
            }
            elements
        } else {
            let start = PackedElements(self.packed).bytes_of_first(indices.start);
            Elements { packed: PackedElements(&self.packed[start..]), ..Elements::default() }
        };
        elements.take(indices.len())
    }

    /// Like [`Self::range`], in reverse order. Not for hashes.
    pub fn range_back(self, indices: Range<usize>) -> impl Iterator<Item = Element<'a>> + Clone {
        let end = indices.end.min(self.len);
        let large = self.large.map(|large| {
            let sequence = large.indexing_sequence();
            let primary = large.index_with_references().map(|_| &large.elements);
            let mut wanted = end.saturating_sub(indices.start);
            sequence.pages_before(sequence.location_of_index(end)).flat_map(move |page| {
                let mut elements: Vec<_> = page.collect();
                if let Some(primary) = primary {
                    let skipped = elements.len().saturating_sub(wanted);
                    wanted -= elements.len() - skipped;
                    resolve_all(primary, &mut elements[skipped..]);
                }
                elements.into_iter().rev()
            })
        });
        let small = PackedElements(self.packed).backwards().skip(self.len - end);
        small.chain(large.into_iter().flatten()).take(end.saturating_sub(indices.start))
    }

    /// Visits about `count` elements from `cursor` on, or all of a small collection. Returns the
    /// next cursor, 0 at the end. It stays valid across changes and on any replica. Not for lists.
    pub fn scan(self, cursor: u64, mut count: usize, mut visit: impl FnMut(Element<'a>)) -> u64 {
        let next = self.walk(cursor, |operation| {
            match operation {
                Operation::Set(element) => visit(element),
                Operation::SetExpiring(element, at) if at > self.now => visit(element),
                _ => {}
            }
            count = count.saturating_sub(1);
            count > 0
        });
        next.unwrap_or(0)
    }

    /// Appends operations that recreate the elements from place `from` on, until `to` holds
    /// `bytes_target` bytes. Returns the next place, never 0; `None` at the end.
    pub(crate) fn encode_as_operations(
        self,
        from: u64,
        bytes_target: usize,
        to: &mut Vec<u8>,
    ) -> Option<u64> {
        self.walk_without_lending(from, |operation| {
            operation.write(to);
            to.len() < bytes_target
        })
    }

    /// Appends operations that recreate all elements but the hidden ones. Returns false if it has
    /// stopped because `to` holds `bytes_max` bytes.
    pub(crate) fn encode_live_elements(self, bytes_max: usize, to: &mut Vec<u8>) -> bool {
        if self.expiring().is_none() {
            return self.encode_as_operations(0, bytes_max, to).is_none();
        }
        self.iter_with_expiry().all(|(element, at)| {
            Operation::to_set(element, at).write(to);
            to.len() <= bytes_max
        })
    }

    /// A digest of the elements that does not depend on their representation.
    pub(crate) fn digest(self, hasher: &KeyHasher) -> u64 {
        let (mut sum, mut bytes) = (0_u64, Vec::new());
        self.walk_without_lending(0, |operation| {
            bytes.clear();
            operation.write(&mut bytes);
            sum = sum.wrapping_add(hasher.hash(&bytes));
            true
        });
        sum
    }

    /// A digest of about `bytes_target` bytes of elements, with their exact size and the next
    /// place. In a list or stream the places are indexes, which are equal in all replicas.
    pub(crate) fn checksum(
        self,
        hasher: &KeyHasher,
        from: u64,
        bytes_target: usize,
    ) -> (u64, usize, Option<u64>) {
        if from > 0 && self.may_be_packed_elsewhere(bytes_target) {
            return self.checksum(hasher, 0, bytes_target);
        }
        let (mut sum, mut bytes, mut encoded) = (self.len as u64, 0, Vec::new());
        let add = |operation: Operation<'_>| {
            encoded.clear();
            operation.write(&mut encoded);
            sum = sum.wrapping_add(hasher.hash(&encoded));
            bytes += encoded.len();
            bytes < bytes_target
        };
        let next = match (self.large, self.layout()) {
            (Some(large), Kind::Stream) => {
                StreamState::walk_from_index(&large.elements, self.len.min(from as usize), add)
                    .map(|(index, _)| index as u64)
            }
            (Some(large), Kind::List) => large
                .walk_from_index(self.len.min(from as usize), add)
                .map(|(index, _)| index as u64),
            (Some(large), _) => large.walk(from, add),
            (None, _) => self.walk(0, add),
        };
        (sum, bytes, next)
    }

    /// Whether another replica may store these elements packed, where places do not apply.
    fn may_be_packed_elsewhere(self, bytes_target: usize) -> bool {
        let bytes = |element: Element<'_>| {
            OPERATION_OVERHEAD_BYTES_MAX + element.name.len() + element.value.len()
        };
        let total_bytes = || match self.large.and_then(|it| it.stream.as_ref()) {
            Some(stream) => self.len * OPERATION_OVERHEAD_BYTES_MAX + stream.uncompressed_bytes,
            None => self.iter().map(bytes).sum(),
        };
        self.len <= small::PACKED_FIELDS_MAX && total_bytes() < bytes_target
    }

    /// Like [`Self::walk`], but decompresses one element of a stream at a time.
    fn walk_without_lending(
        self,
        from: u64,
        visit: impl FnMut(Operation<'_>) -> bool,
    ) -> Option<u64> {
        let Some(LargeCollection { elements, stream: Some(stream), .. }) = self.large else {
            return self.walk(from, visit);
        };
        let first = stream.index_at_cursor(elements, from);
        let (index, next) = StreamState::walk_from_index(elements, first, visit)?;
        Some(stream.cursor_at_index(elements, index, next.prefix()))
    }

    /// Like [`LargeCollection::walk`]; a small collection is visited whole. Includes hidden fields.
    pub(super) fn walk(
        self,
        from: u64,
        mut visit: impl FnMut(Operation<'a>) -> bool,
    ) -> Option<u64> {
        for (index, element) in PackedElements(self.packed).enumerate() {
            visit(match self.packed_expiry(index) {
                Some(at) => Operation::SetExpiring(element, at),
                None => Operation::to_recreate_element(self.layout(), index, element),
            });
        }
        let next = self.large?.walk(from, &mut visit);
        // The watermark comes last, because only a hash with expiring fields keeps one.
        if let (None, at @ Some(_)) = (next, self.watermark()) {
            visit(Operation::SetWatermark(at));
        }
        next
    }
}
