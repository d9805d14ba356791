//! A large collection: too big for its entry, and stored in pages.

use piccolo_schema::time::UnixMillis;

use super::block::{Cursor, Elements};
use super::element::Element;
use super::expiring::{self, ExpiringFields};
use super::kind::{CollectionType, Kind};
use super::list_index::ListIndexCell;
use super::operation::Operation;
use super::page::Order;
use super::secondary::SecondaryIndex;
use super::sequence::{Location, Sequence};
use super::small::EXPIRING_FIELDS_FLAG;
use super::spare::End;
use super::stream::StreamState;
use crate::hash::KeyHasher;

/// How many top bits of a name's hash form its place, or scan cursor. A cursor of this size
/// survives clients that parse it as a double or as a signed integer.
const SCAN_CURSOR_BITS: u32 = 48;

/// The place of the first element of a new list. No list grows or shrinks enough to overflow it.
const NEW_LIST_HEAD_CURSOR: u64 = 1 << 62;

/// The pages of a collection.
#[derive(Clone, Debug)]
pub(crate) struct LargeCollection {
    pub(super) kind: CollectionType,
    /// It [shares pages](super::sharing) with a stored collection.
    pub(super) is_temporary_copy: bool,
    /// The elements: a list in list order, a stream by name, and the rest by the name's hash.
    pub(super) elements: Sequence,
    /// For a hash: the fields with an expiry time, if any. They are not in `elements`.
    pub(super) expiring: Option<Box<ExpiringFields>>,
    /// For a sorted set: the order by score.
    pub(super) by_score: Option<SecondaryIndex>,
    /// The scan cursor (place) of a list's first element, adjusted so that scans miss nothing.
    list_head_cursor: u64,
    pub(super) list_index: ListIndexCell,
    /// For a stream, whose `elements` are [compressed](super::stream).
    pub(super) stream: Option<Box<StreamState>>,
}

/// The counters on which the places in a list or stream depend, besides its elements.
#[derive(Debug)]
pub(super) struct ScanCursorCounters {
    /// The scan cursor (place) of a list's first element.
    list_head_cursor: u64,
    removals_by_stream_section: Box<[u64]>,
}

impl LargeCollection {
    pub(super) fn new(kind: CollectionType, hasher: KeyHasher) -> Self {
        let order = match kind.layout() {
            Kind::List => Order::Insertion,
            Kind::Stream => Order::Name,
            Kind::Hash | Kind::Set | Kind::SortedSet => Order::Hash(hasher),
        };
        let by_score = (kind == Kind::SortedSet).then(|| SecondaryIndex::new(Order::Score));
        Self {
            kind,
            is_temporary_copy: false,
            elements: Sequence::new(order),
            expiring: None,
            by_score,
            list_head_cursor: NEW_LIST_HEAD_CURSOR,
            list_index: ListIndexCell::default(),
            stream: (kind == Kind::Stream).then(Box::default),
        }
    }

    /// The byte that stands for the collection as its entry's value.
    pub(crate) fn first_value_byte(&self) -> u8 {
        self.kind as u8 | if self.expiring.is_some() { EXPIRING_FIELDS_FLAG } else { 0 }
    }

    /// The bytes requested from the allocator.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.stream.as_deref().map_or(0, StreamState::bytes)
            + self.elements.stored_bytes()
            + self.expiring.as_deref().map_or(0, ExpiringFields::bytes)
            + self.by_score.as_ref().map_or(0, |it| it.sequence.stored_bytes())
    }

    /// How much longer a stream's records are than its pages.
    #[inline]
    pub(crate) fn bytes_saved_by_compression(&self) -> usize {
        self.stream.as_ref().map_or(0, |it| it.bytes_saved(&self.elements))
    }

    /// The elements, for the methods that lend whole ones. A stream's are compressed, so a stream
    /// has [methods of its own](super::stream).
    #[inline]
    pub(super) fn uncompressed_elements(&self) -> &Sequence {
        assert!(self.stream.is_none(), "a large stream cannot lend its elements");
        &self.elements
    }

    /// A copy of the counters on which scan cursors depend, to restore after an undo.
    pub(super) fn cursor_counters(&self) -> ScanCursorCounters {
        ScanCursorCounters {
            list_head_cursor: self.list_head_cursor,
            removals_by_stream_section: self
                .stream
                .as_ref()
                .map(|it| it.removals_by_section.clone())
                .unwrap_or_default(),
        }
    }

    pub(super) fn set_cursor_counters(&mut self, counters: ScanCursorCounters) {
        self.list_head_cursor = counters.list_head_cursor;
        if let Some(stream) = &mut self.stream {
            stream.removals_by_section = counters.removals_by_stream_section;
        }
    }

    pub(super) fn sequences_mut(&mut self) -> impl Iterator<Item = &mut Sequence> {
        let expiring =
            self.expiring.iter_mut().flat_map(|it| [&mut it.by_name, &mut it.by_time.sequence]);
        let by_score = self.by_score.as_mut().map(|it| &mut it.sequence);
        [&mut self.elements].into_iter().chain(by_score).chain(expiring)
    }

    /// The sequence whose order defines the indices of the elements. It may hold references.
    pub(super) fn indexing_sequence(&self) -> &Sequence {
        self.by_score.as_ref().map_or_else(|| self.uncompressed_elements(), |it| &it.sequence)
    }

    /// The index of a sorted set, if some of its names must be looked up.
    #[inline]
    pub(super) fn index_with_references(&self) -> Option<&SecondaryIndex> {
        self.by_score.as_ref().filter(|it| it.has_references())
    }

    /// The partition point of the elements in the indexing sequence.
    #[inline]
    pub(super) fn partition_point(&self, is_before: impl Fn(Element<'_>) -> bool) -> Location {
        match self.index_with_references() {
            Some(index) => index.partition_point(&self.elements, is_before),
            None => self.indexing_sequence().partition_point(is_before),
        }
    }

    /// The elements from a location of the indexing sequence on.
    #[inline]
    pub(super) fn elements_from(&self, at: Location) -> Elements<'_> {
        match self.index_with_references() {
            Some(_) => Elements { rest: Some(Cursor::ByScore(self, at)), ..Elements::default() },
            None => self.indexing_sequence().elements_from(at),
        }
    }

    /// Visits elements from a *place* (a cursor within the collection), until `visit` returns false
    /// and all elements at that place are done. Returns the next place, never 0; `None` at the end.
    ///
    /// An element's place never decreases, whatever happens to other elements, so an incremental
    /// scan misses none. It is the hash of the name or, in lists and streams, the index plus the
    /// number of removed elements.
    pub(super) fn walk<'a>(
        &'a self,
        from: u64,
        mut visit: impl FnMut(Operation<'a>) -> bool,
    ) -> Option<u64> {
        let elements = &self.elements;
        if matches!(self.kind.layout(), Kind::List | Kind::Stream) {
            let (index, element) = self.walk_from_index(self.index_at_cursor(from), visit)?;
            return Some(self.cursor_at_index(index, element.name));
        }
        let place_of = |element: Element<'_>| {
            elements.order.sort_key(element) >> (u64::BITS - SCAN_CURSOR_BITS)
        };
        let rest_of = |sequence: &'a Sequence| {
            sequence.elements_from(sequence.partition_point(|element| place_of(element) < from))
        };
        let mut last = None;
        let mut visit_or_stop = |element, operation| {
            if last.is_some_and(|last| last != place_of(element)) {
                return Some(place_of(element));
            }
            if !visit(operation) {
                last = Some(place_of(element));
            }
            None
        };
        let Some(expiring) = &self.expiring else {
            return rest_of(elements).find_map(|it| visit_or_stop(it, Operation::Set(it)));
        };
        let mut plain = rest_of(elements).peekable();
        let mut timed = rest_of(&expiring.by_name).map(expiring::decode).peekable();
        let mut merged = std::iter::from_fn(|| {
            let next_plain = plain.peek().map_or(u64::MAX, |it| place_of(*it));
            match timed.next_if(|(it, _)| place_of(*it) < next_plain) {
                Some((element, at)) => Some((element, Some(at))),
                None => Some((plain.next()?, None)),
            }
        });
        merged.find_map(|(it, at)| visit_or_stop(it, Operation::to_set(it, at)))
    }

    /// For a list or stream: visits elements from the index `first`, until `visit` returns false.
    /// Returns the next element with its index.
    pub(super) fn walk_from_index<'a>(
        &'a self,
        first: usize,
        mut visit: impl FnMut(Operation<'a>) -> bool,
    ) -> Option<(usize, Element<'a>)> {
        let elements = self.uncompressed_elements();
        let mut rest = (first..).zip(elements.elements_from(elements.location_of_index(first)));
        rest.find(|&(index, element)| {
            !visit(Operation::to_recreate_element(self.kind.layout(), index, element))
        });
        rest.next()
    }

    /// For a list or stream: the number of elements before a place.
    fn index_at_cursor(&self, place: u64) -> usize {
        match &self.stream {
            Some(stream) => stream.index_at_cursor(&self.elements, place),
            None => place.saturating_sub(self.list_head_cursor) as usize,
        }
    }

    /// For a list or stream: the place of the element at `index`, whose name gives a stream's
    /// section.
    fn cursor_at_index(&self, index: usize, name: &[u8]) -> u64 {
        match &self.stream {
            Some(stream) => stream.cursor_at_index(&self.elements, index, name),
            None => self.list_head_cursor + index as u64,
        }
    }

    /// Applies an operation whose indices are within bounds. Also updates the counters that keep
    /// the places of a list or stream stable.
    pub(super) fn apply(&mut self, operation: Operation<'_>) {
        let elements = &mut self.elements;
        if let Some(stream) = &mut self.stream {
            return stream.apply(elements, operation);
        }
        self.list_index.report(operation, elements.len());
        match operation {
            Operation::Set(element) => self.put_or_remove(element.name, Some(element)),
            Operation::SetExpiring(Element { name, value }, at) => {
                self.make_expiring(name, Some(value), at);
            }
            Operation::SetExpiry(name, Some(at)) => _ = self.make_expiring(name, None, at),
            Operation::SetExpiry(name, None) => self.make_persistent(name),
            Operation::SetWatermark(at) => {
                self.expiring.iter_mut().for_each(|it| it.watermark = at);
            }
            Operation::Remove(name) => self.put_or_remove(name, None),
            Operation::Insert(0, name) => {
                self.list_head_cursor -= 1;
                elements.push(End::Front, Element::without_value(name));
            }
            Operation::Insert(index, name) | Operation::Replace(index, name)
                if index == elements.len() =>
            {
                elements.push(End::Back, Element::without_value(name));
                if self.kind == CollectionType::Json {
                    elements.drop_spare_at(End::Back);
                }
            }
            Operation::Insert(index, name) => {
                elements.insert_or_replace(
                    elements.location_of_index(index),
                    false,
                    Element::without_value(name),
                );
            }
            Operation::Replace(index, name) => {
                elements.insert_or_replace(
                    elements.location_of_index(index),
                    true,
                    Element::without_value(name),
                );
            }
            Operation::Cut { index, count } => {
                if let Some(by_score) = &mut self.by_score {
                    return by_score.remove_range(elements, index, count);
                }
                if index + count < elements.len() {
                    self.list_head_cursor += count as u64;
                }
                elements.remove_range(index, count);
            }
        }
    }

    /// Sets a member of a sorted set, unless it has that score already. Returns its old score.
    pub(super) fn set_score(&mut self, member: Element<'_>) -> Option<f64> {
        let (location, old) = self.elements.find(member);
        let old_score = old.map(Element::score);
        if let Some(by_score) = self.by_score.as_mut().filter(|_| old_score != Some(member.score()))
        {
            by_score.replace(&self.elements, old, Some(member));
            self.elements.insert_or_replace(location, old_score.is_some(), member);
        }
        old_score
    }

    /// Gives a field an expiry time, and also `value` if there is one. Without a value, an absent
    /// field stays absent. Returns whether the field exists now.
    #[inline(never)]
    pub(super) fn make_expiring(
        &mut self,
        name: &[u8],
        value: Option<&[u8]>,
        at: UnixMillis,
    ) -> bool {
        if value.is_none() && self.expiring.as_mut().is_some_and(|it| it.set_time(name, at)) {
            return true;
        }
        let (location, old) = self.elements.find_existing(Element::without_value(name));
        let Some(value) = value.or(old.map(|old| old.value)) else { return false };
        let empty = || Box::new(ExpiringFields::new(self.elements.order));
        self.expiring.get_or_insert_with(empty).set(Element { name, value }, at);
        if old.is_some() {
            self.elements.remove_within_page(location, 1);
        }
        true
    }

    /// Removes the expiry time of a field, if it has one.
    #[inline(never)]
    fn make_persistent(&mut self, name: &[u8]) {
        if let Some((element, _)) = self.expiring.as_ref().and_then(|fields| fields.get(name)) {
            self.elements.remove_and_insert(None, Some(element));
            self.remove_expiring(name);
        }
    }

    #[inline]
    fn remove_expiring(&mut self, name: &[u8]) {
        self.expiring.take_if(|fields| {
            fields.remove(name);
            fields.len() == 0
        });
    }

    /// Replaces or inserts the element of that name, or removes it if `new` is `None`. Also updates
    /// a sorted set's score order.
    fn put_or_remove(&mut self, name: &[u8], new: Option<Element<'_>>) {
        self.remove_expiring(name);
        let (location, old) = self.elements.find(Element::without_value(name));
        if self.kind == Kind::Set && old.is_some() && new.is_some() {
            return;
        }
        if let Some(by_score) = &mut self.by_score {
            by_score.replace(&self.elements, old, new);
        }
        match (old.is_some(), new) {
            (replaces, Some(new)) => self.elements.insert_or_replace(location, replaces, new),
            (true, None) => _ = self.elements.remove_within_page(location, 1),
            (false, None) => {}
        }
    }
}
