//! A large collection: too big for its entry, and stored in pages.

use super::element::Element;
use super::kind::Kind;
use super::operation::Operation;
use super::page::Order;
use super::sequence::Sequence;
use crate::hash::KeyHasher;

/// The top bits of a name's hash that form its place. A cursor of this size survives clients that
/// parse it as a double or as a signed integer.
const PLACE_BITS: u32 = 48;

/// The place of the first element of a new list. No list grows or shrinks enough to overflow it.
const NEW_LIST_HEAD_PLACE: u64 = 1 << 62;

/// The number of places in each *section* of a stream: the elements whose names have the same first
/// byte. Sections count separately, or each acknowledged entry would make a snapshot resend two
/// entries.
const PLACES_PER_SECTION: u64 = 1 << 55;

/// The pages of a collection.
#[derive(Clone, Debug)]
pub(crate) struct LargeCollection {
    pub(super) kind: Kind,
    /// A list in list order, a stream by name, and all other kinds by the hash of the name.
    pub(super) elements: Sequence,
    /// For a sorted set: all elements again, by score.
    pub(super) by_score: Option<Sequence>,
    /// Place of the first element of a list.
    head_place: u64,
    /// For each section of a stream: the number of elements removed so far.
    removed: Vec<u64>,
}

/// The counters on which the places in a list or stream depend, besides its elements.
#[derive(Debug)]
pub(super) struct PlaceCounters {
    head_place: u64,
    removed: Vec<u64>,
}

impl LargeCollection {
    pub(super) fn new(kind: Kind, hasher: KeyHasher) -> Self {
        let order = match kind {
            Kind::List => Order::Insertion,
            Kind::Stream => Order::Name,
            Kind::Hash | Kind::Set | Kind::SortedSet => Order::Hash(hasher),
        };
        let by_score = (kind == Kind::SortedSet).then(|| Sequence::new(Order::Score));
        Self {
            kind,
            elements: Sequence::new(order),
            by_score,
            head_place: NEW_LIST_HEAD_PLACE,
            removed: Vec::new(),
        }
    }

    /// The bytes requested from the allocator.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.removed.capacity() * size_of::<u64>()
            + self.elements.bytes()
            + self.by_score.as_ref().map_or(0, Sequence::bytes)
    }

    pub(super) fn counters(&self) -> PlaceCounters {
        PlaceCounters { head_place: self.head_place, removed: self.removed.clone() }
    }

    pub(super) fn set_counters(&mut self, counters: PlaceCounters) {
        PlaceCounters { head_place: self.head_place, removed: self.removed } = counters;
    }

    /// The sequence whose order defines the indices of the elements.
    pub(super) fn indexing_sequence(&self) -> &Sequence {
        self.by_score.as_ref().unwrap_or(&self.elements)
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
        if matches!(self.kind, Kind::List | Kind::Stream) {
            let first = self.index_at(from);
            let mut rest = (first..).zip(elements.after(elements.location(first)));
            rest.find(|&(index, element)| !visit(Operation::recreating(self.kind, index, element)));
            return rest.next().map(|(index, element)| self.place_at(index, element.name));
        }
        let place_of =
            |element: Element<'_>| elements.order.sort_key(element) >> (u64::BITS - PLACE_BITS);
        let mut last = None;
        for element in elements.after(elements.partition_point(|element| place_of(element) < from))
        {
            if last.is_some_and(|last| last != place_of(element)) {
                return Some(place_of(element));
            }
            if !visit(Operation::Set(element)) {
                last = Some(place_of(element));
            }
        }
        None
    }

    /// For a list or stream: the number of elements before a place.
    fn index_at(&self, place: u64) -> usize {
        if self.kind == Kind::List {
            return place.saturating_sub(self.head_place) as usize;
        }
        let section = (place / PLACES_PER_SECTION) as usize;
        let ((start, first_place), (end, _)) =
            (self.section_start(section), self.section_start(section + 1));
        end.min(start + place.saturating_sub(first_place) as usize)
    }

    fn place_at(&self, index: usize, name: &[u8]) -> u64 {
        let (start, first_place) = if self.kind == Kind::List {
            (0, self.head_place)
        } else {
            self.section_start(section_of(name))
        };
        first_place + (index - start) as u64
    }

    /// Index and place of the first element of a section.
    fn section_start(&self, section: usize) -> (usize, u64) {
        let start = self.elements.partition_point(|element| section_of(element.name) < section);
        let removed = self.removed.get(section).copied().unwrap_or(0);
        (self.elements.index(start), section as u64 * PLACES_PER_SECTION + removed)
    }

    /// Applies an operation whose indices are within bounds.
    pub(super) fn apply(&mut self, operation: Operation<'_>) {
        let elements = &mut self.elements;
        match operation {
            Operation::Set(element) => self.set(element.name, Some(element)),
            Operation::Remove(name) => self.set(name, None),
            Operation::Insert(index, name) => {
                self.head_place -= u64::from(index == 0);
                elements.put(elements.location(index), false, Element::named(name));
            }
            Operation::Replace(index, name) => {
                elements.put(
                    elements.location(index),
                    index < elements.len(),
                    Element::named(name),
                );
            }
            Operation::Cut { index, count } if self.kind == Kind::Stream => {
                self.cut_sections(index, count);
            }
            Operation::Cut { index, count } => {
                if index + count < elements.len() {
                    self.head_place += count as u64;
                }
                elements.cut_range(index, count);
            }
        }
    }

    /// Removes elements from a stream, and counts the removals per section.
    fn cut_sections(&mut self, index: usize, mut count: usize) {
        while count > 0 {
            let first = self.elements.after(self.elements.location(index)).next();
            let Some(section) = first.map(|first| section_of(first.name)) else { return };
            let in_section = count.min(self.section_start(section + 1).0 - index);
            self.elements.cut_range(index, in_section);
            self.count_removed(section, in_section);
            count -= in_section;
        }
    }

    fn count_removed(&mut self, section: usize, count: usize) {
        self.removed.resize(self.removed.len().max(section + 1), 0);
        self.removed[section] += count as u64;
    }

    fn set(&mut self, name: &[u8], new: Option<Element<'_>>) {
        let (location, old) = self.elements.find(Element::named(name));
        if let Some(by_score) = &mut self.by_score {
            if let Some(old) = old {
                by_score.cut(by_score.find(old).0, 1);
            }
            if let Some(new) = new {
                by_score.put(by_score.find(new).0, false, new);
            }
        }
        match (old.is_some(), new) {
            (replaces, Some(new)) => self.elements.put(location, replaces, new),
            (true, None) => {
                self.elements.cut(location, 1);
                if self.kind == Kind::Stream {
                    self.count_removed(section_of(name), 1);
                }
            }
            (false, None) => {}
        }
    }
}

fn section_of(name: &[u8]) -> usize {
    name.first().map_or(0, |byte| usize::from(*byte))
}
