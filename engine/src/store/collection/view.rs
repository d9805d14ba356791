//! A collection as it is read.

use std::ops::Range;

use super::element::{Element, Run};
use super::kind::Kind;
use super::large::Large;
use super::operation::Operation;
use super::small;
use crate::store::hash::KeyHasher;

/// The elements under one key. Each has an index: in a list or a sorted set the one that clients
/// know, in a stream that by the order of names, else any, until the next change.
#[derive(Clone, Copy, Debug)]
pub struct Collection<'a> {
    kind: Kind,
    len: usize,
    /// Its elements, unless it is large.
    packed: &'a [u8],
    pub(super) large: Option<&'a Large>,
}

impl<'a> Collection<'a> {
    /// What a key is taken for that holds nothing.
    pub fn empty(kind: Kind) -> Self {
        Self { kind, len: 0, packed: b"", large: None }
    }

    #[inline]
    pub(in crate::store) fn small(packed: &'a [u8]) -> Self {
        let (kind, len, Run(packed)) = small::read(packed);
        Self { kind, len, packed, large: None }
    }

    pub(in crate::store) fn large(large: &'a Large) -> Self {
        Self { len: large.elements.len(), large: Some(large), ..Self::empty(large.kind) }
    }

    /// What it is.
    pub fn kind(self) -> Kind {
        self.kind
    }

    /// Number of its elements.
    pub fn len(self) -> usize {
        self.len
    }

    /// Whether it has none: then there is no such key.
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// Whether it has outgrown its entry.
    pub fn is_large(self) -> bool {
        self.large.is_some()
    }

    /// Bytes that its elements take.
    pub fn bytes(self) -> usize {
        self.large.map_or(self.packed.len(), Large::bytes)
    }

    /// The value of a field; for a member of a set an empty one. Not for lists.
    pub fn get(self, name: &[u8]) -> Option<&'a [u8]> {
        self.find(name).map(|element| element.value)
    }

    /// The score of a member of a sorted set.
    pub fn score(self, name: &[u8]) -> Option<f64> {
        self.find(name).map(Element::score)
    }

    fn find(self, name: &[u8]) -> Option<Element<'a>> {
        match self.large {
            Some(large) => large.elements.find(Element::named(name)).1,
            None => Run(self.packed).find(|element| element.name == name),
        }
    }

    /// The index of a member of a sorted set.
    pub fn rank(self, name: &[u8]) -> Option<usize> {
        match self.large.map(Large::indexed) {
            Some(sequence) => Some(sequence.index(sequence.find(self.find(name)?).0)),
            None => Run(self.packed).position(|element| element.name == name),
        }
    }

    /// Number of the first elements, for which something holds that holds for none behind them.
    pub fn partition_point(self, is_before: impl Fn(Element<'_>) -> bool) -> usize {
        match self.large.map(Large::indexed) {
            Some(sequence) => sequence.index(sequence.partition(is_before)),
            None => Run(self.packed).take_while(|element| is_before(*element)).count(),
        }
    }

    /// The element of an index.
    pub fn at(self, index: usize) -> Option<Element<'a>> {
        self.range(index..self.len).next()
    }

    /// All elements.
    pub fn iter(self) -> impl Iterator<Item = Element<'a>> + Clone {
        self.range(0..self.len)
    }

    /// The elements of these indices, as far as there are any.
    pub fn range(self, indices: Range<usize>) -> impl Iterator<Item = Element<'a>> + Clone {
        let sequence = self.large.map(Large::indexed);
        let mut large = sequence.map(|sequence| sequence.behind(sequence.spot(indices.start)));
        let mut small = Run(self.packed).skip(indices.start);
        indices.map_while(move |_| large.as_mut().map_or_else(|| small.next(), Iterator::next))
    }

    /// The same, from the last to the first.
    pub fn range_back(self, indices: Range<usize>) -> impl Iterator<Item = Element<'a>> + Clone {
        let end = indices.end.min(self.len);
        let large =
            self.large.map(Large::indexed).map(|sequence| sequence.before(sequence.spot(end)));
        let small = Run(self.packed).backwards().skip(self.len - end);
        small.chain(large.into_iter().flatten()).take(end.saturating_sub(indices.start))
    }

    /// Visits about `count` elements from a cursor on, and all of a small collection. Returns the
    /// next cursor, 0 at the end. It stays good through changes, and at any copy. Not for lists.
    pub fn scan(self, cursor: u64, mut count: usize, mut visit: impl FnMut(Element<'a>)) -> u64 {
        let next = self.walk(cursor, |operation| {
            if let Operation::Set(element) = operation {
                visit(element);
            }
            count = count.saturating_sub(1);
            count > 0
        });
        next.unwrap_or(0)
    }

    /// Appends the operations that give a copy the elements from a place on, until `to` has so many
    /// bytes. Returns the place to go on from, which is not 0; `None` at the end.
    pub(crate) fn write(self, from: u64, bytes_aim: usize, to: &mut Vec<u8>) -> Option<u64> {
        self.walk(from, |operation| {
            operation.write(to);
            to.len() < bytes_aim
        })
    }

    /// Equal for equal elements, however they are kept.
    pub(in crate::store) fn digest(self, hasher: &KeyHasher) -> u64 {
        let (mut sum, mut bytes) = (0_u64, Vec::new());
        self.walk(0, |operation| {
            bytes.clear();
            operation.write(&mut bytes);
            sum = sum.wrapping_add(hasher.hash(&bytes));
            true
        });
        sum
    }

    /// As [`Large::walk`]; a small collection is visited whole.
    pub(super) fn walk(
        self,
        from: u64,
        mut visit: impl FnMut(Operation<'a>) -> bool,
    ) -> Option<u64> {
        for (index, element) in Run(self.packed).enumerate() {
            visit(Operation::giving(self.kind, index, element));
        }
        self.large?.walk(from, visit)
    }
}
