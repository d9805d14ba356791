//! A collection that has outgrown its entry.

use super::element::Element;
use super::kind::Kind;
use super::operation::Operation;
use super::page::Order;
use super::sequence::Sequence;
use crate::store::hash::KeyHasher;

/// Top bits of the hash of a name that are its place: clients that take a cursor for a number of
/// double precision, or a signed one, lose none.
const PLACE_BITS: u32 = 48;

/// Place of the first element of a new list or stream: none grows or is used up so far.
const FIRST_PLACE: u64 = 1 << 62;

/// The pages of a collection.
#[derive(Clone, Debug)]
pub(in crate::store) struct Large {
    pub(super) kind: Kind,
    /// Those of a list in their order, of a stream by their names, all others by the hash of these.
    pub(super) elements: Sequence,
    /// Those of a sorted set once more.
    pub(super) by_score: Option<Sequence>,
    /// Place of the first element of a list or a stream.
    head: u64,
}

impl Large {
    pub(super) fn new(kind: Kind, hasher: KeyHasher) -> Self {
        let order = match kind {
            Kind::List => Order::Given,
            Kind::Stream => Order::Name,
            Kind::Hash | Kind::Set | Kind::SortedSet => Order::Hash(hasher),
        };
        let by_score = (kind == Kind::SortedSet).then(|| Sequence::new(Order::Score));
        Self { kind, elements: Sequence::new(order), by_score, head: FIRST_PLACE }
    }

    /// Bytes that it takes from the allocator, as asked for.
    pub(in crate::store) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.elements.bytes()
            + self.by_score.as_ref().map_or(0, Sequence::bytes)
    }

    /// The elements in the order that gives them their indices.
    pub(super) fn indexed(&self) -> &Sequence {
        self.by_score.as_ref().unwrap_or(&self.elements)
    }

    /// Visits elements from a *place* on, until `visit` returns false and those of one place are
    /// done. Returns the place to go on from, which is not 0; `None` at the end.
    ///
    /// The place of an element never falls, whatever is done to others, so a walk in steps misses
    /// none. It is the hash of a name, or in lists and streams the index from [`Self::head`].
    pub(super) fn walk<'a>(
        &'a self,
        from: u64,
        mut visit: impl FnMut(Operation<'a>) -> bool,
    ) -> Option<u64> {
        let Self { elements, head, .. } = self;
        if matches!(self.kind, Kind::List | Kind::Stream) {
            let first = from.saturating_sub(*head) as usize;
            let mut rest = (first..).zip(elements.behind(elements.spot(first)));
            rest.find(|&(index, element)| !visit(Operation::giving(self.kind, index, element)));
            return rest.next().map(|(index, _)| head + index as u64);
        }
        let place_of =
            |element: Element<'_>| elements.order.weight(element) >> (u64::BITS - PLACE_BITS);
        let mut last = None;
        for element in elements.behind(elements.partition(|element| place_of(element) < from)) {
            if last.is_some_and(|last| last != place_of(element)) {
                return Some(place_of(element));
            }
            if !visit(Operation::Set(element)) {
                last = Some(place_of(element));
            }
        }
        None
    }

    /// Does an operation that reaches no further than the elements.
    pub(super) fn apply(&mut self, operation: Operation<'_>) {
        let elements = &mut self.elements;
        match operation {
            Operation::Set(element) => self.set(element.name, Some(element)),
            Operation::Remove(name) => self.set(name, None),
            Operation::Insert(index, name) => {
                self.head -= u64::from(index == 0);
                elements.put(elements.spot(index), false, Element::named(name));
            }
            Operation::Replace(index, name) => {
                elements.put(elements.spot(index), index < elements.len(), Element::named(name));
            }
            Operation::Cut { index, mut count } => {
                if index + count < elements.len() {
                    self.head += count as u64;
                }
                while count > 0 {
                    count -= elements.cut(elements.spot(index), count);
                }
            }
        }
    }

    fn set(&mut self, name: &[u8], new: Option<Element<'_>>) {
        let (spot, old) = self.elements.find(Element::named(name));
        if let Some(by_score) = &mut self.by_score {
            if let Some(old) = old {
                by_score.cut(by_score.find(old).0, 1);
            }
            if let Some(new) = new {
                by_score.put(by_score.find(new).0, false, new);
            }
        }
        match (old.is_some(), new) {
            (replaces, Some(new)) => self.elements.put(spot, replaces, new),
            (true, None) => {
                self.elements.cut(spot, 1);
                self.head += 1;
            }
            (false, None) => {}
        }
    }
}
