//! The one way in which collections change, at a leader and at its copies.

use std::ops::Range;

use piccolo_schema::limits::CHANGE_BYTES_MAX;

use super::element::{Element, PackedScore, Run};
use super::inverse::Inverse;
use super::kind::Kind;
use super::operation::Operation;
use super::owned::OwnedCollection;
use super::view::Collection;
use crate::store::hash::KeyHasher;

/// Changes a collection, and writes down what it has done.
#[derive(Debug)]
pub struct Editor<'a> {
    collection: &'a mut OwnedCollection,
    hasher: &'a KeyHasher,
    /// If anybody wants them. They end once they are more than a change can carry.
    operations: Option<&'a mut Vec<u8>>,
    /// If the edits may have to be undone.
    inverse: Option<&'a mut Inverse>,
    has_changed: bool,
}

impl<'a> Editor<'a> {
    pub(crate) fn new(
        collection: &'a mut OwnedCollection,
        hasher: &'a KeyHasher,
        operations: Option<&'a mut Vec<u8>>,
    ) -> Self {
        Self { collection, hasher, operations, inverse: None, has_changed: false }
    }

    /// Has the inverse of each operation recorded.
    pub(crate) fn with_inverse(self, inverse: Option<&'a mut Inverse>) -> Self {
        Self { inverse, ..self }
    }

    /// The elements as they are by now.
    pub fn read(&self) -> Collection<'_> {
        self.collection.read()
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Has the key get a new version, though its elements may stay as they are.
    pub fn touch(&mut self) {
        self.has_changed = true;
    }

    /// Gives a field of a hash a value, which is a change even if it had that. Returns whether the
    /// field is new.
    pub fn set(&mut self, field: &[u8], value: &[u8]) -> bool {
        let operation = Operation::Set(Element { name: field, value });
        self.note(operation);
        self.apply(operation)
    }

    /// Adds a member to a set. Returns whether it is new.
    pub fn add(&mut self, member: &[u8]) -> bool {
        self.resize(Operation::Set(Element::named(member)))
    }

    /// Gives a member of a sorted set a score, which must be a number. Returns the one that it had.
    pub fn set_score(&mut self, member: &[u8], score: f64) -> Option<f64> {
        debug_assert!(!score.is_nan());
        let old = self.read().score(member);
        // As in Redis, a small sorted set keeps no sign of a zero.
        let score = if self.read().is_large() { score } else { score + 0.0 };
        if old != Some(score) {
            self.set(member, &PackedScore::from(score));
        }
        old
    }

    /// Removes a field or a member. Returns whether it was there.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.resize(Operation::Remove(name))
    }

    /// Puts a string into a list, where it gets this index: its length at most.
    pub fn insert(&mut self, index: usize, string: &[u8]) {
        self.resize(Operation::Insert(index, string));
    }

    /// Puts a string into a list in place of that of this index.
    pub fn replace(&mut self, index: usize, string: &[u8]) {
        let operation = Operation::Replace(index, string);
        self.note(operation);
        self.apply(operation);
    }

    /// Takes the elements of these indices out, as far as there are any.
    pub fn cut(&mut self, indices: Range<usize>) {
        let kind = self.read().kind();
        if kind == Kind::List {
            let count = indices.end.min(self.read().len()).saturating_sub(indices.start);
            self.resize(Operation::Cut { index: indices.start, count });
            return;
        }
        if indices.start == 0 && indices.end >= self.read().len() {
            let all = std::mem::replace(self.collection, OwnedCollection::new(kind));
            all.read().iter().for_each(|gone| self.note(Operation::Remove(gone.name)));
            if let Some(inverse) = self.inverse.take() {
                inverse.emptied = Some(all);
            }
            return;
        }
        if kind == Kind::Stream {
            return self.cut_stream(indices);
        }
        // By their names: a copy may keep them in another order.
        let mut names = Vec::new();
        self.read().range(indices).for_each(|gone| Element::named(gone.name).write(&mut names));
        Run(&names).for_each(|gone| _ = self.remove(gone.name));
    }

    /// Removes the elements of these names from a stream. Those that are neighbours there, and come
    /// one after the other, are removed page by page.
    pub fn remove_all(&mut self, names: impl Iterator<Item = impl AsRef<[u8]>>) {
        debug_assert_eq!(self.read().kind(), Kind::Stream);
        let mut names = names.peekable();
        while let Some(name) = names.peek() {
            let (stream, name) = (self.read(), name.as_ref());
            let start = stream.partition_point(|element| element.name < name);
            let is_next =
                |it: &Element<'_>| names.next_if(|name| name.as_ref() == it.name).is_some();
            match stream.range(start..stream.len()).take_while(is_next).count() {
                0 => _ = names.next(),
                count => self.cut(start..start + count),
            }
        }
    }

    /// Replicas are told the names, since one that is being sent has only a part of the stream.
    fn cut_stream(&mut self, indices: Range<usize>) {
        let stream = self.collection.read();
        let count = indices.end.min(stream.len()).saturating_sub(indices.start);
        if count == 0 {
            return;
        }
        if let Some(to) = &mut self.operations {
            for gone in stream.range(indices.clone()) {
                if to.len() > CHANGE_BYTES_MAX {
                    break;
                }
                Operation::Remove(gone.name).write(to);
            }
        }
        self.has_changed = true;
        self.apply(Operation::Cut { index: indices.start, count });
    }

    /// Does what another editor has written down; `None` if that cannot be read to its end.
    pub(in crate::store) fn repeat(&mut self, operations: &[u8]) -> Option<()> {
        let (kind, mut rest) = (self.read().kind(), Run(operations));
        while !rest.0.is_empty() {
            let operation = Operation::read(kind, &mut rest)?;
            self.apply(operation);
            if let (Kind::Stream, Operation::Remove(name)) = (kind, operation) {
                self.repeat_removals_behind(name, &mut rest);
            }
        }
        Some(())
    }

    /// Takes the next operations as far as they remove the elements that followed `name` in a
    /// stream, and does them page by page.
    fn repeat_removals_behind(&mut self, name: &[u8], rest: &mut Run<'_>) {
        let next = Operation::read(Kind::Stream, &mut rest.clone());
        if !matches!(next, Some(Operation::Remove(next)) if next.first() == name.first()) {
            return;
        }
        let is_removed_next = |element: &Element<'_>| {
            let mut behind = rest.clone();
            let operation = Operation::read(Kind::Stream, &mut behind);
            let is_it = operation == Some(Operation::Remove(element.name));
            if is_it {
                *rest = behind;
            }
            is_it
        };
        let stream = self.read();
        let index = stream.partition_point(|element| element.name < name);
        let count = stream.range(index..stream.len()).take_while(is_removed_next).count();
        self.apply(Operation::Cut { index, count });
    }

    /// Does what is a change only if it changes the number of elements. Returns whether it is.
    fn resize(&mut self, operation: Operation<'_>) -> bool {
        let is_change = self.apply(operation);
        if is_change {
            self.note(operation);
        }
        is_change
    }

    /// Returns whether the number of elements has changed.
    fn apply(&mut self, mut operation: Operation<'_>) -> bool {
        let len = self.read().len();
        match &mut operation {
            Operation::Insert(index, _)
            | Operation::Replace(index, _)
            | Operation::Cut { index, .. }
                if *index > len =>
            {
                return false;
            }
            Operation::Cut { index, count } => *count = (len - *index).min(*count),
            _ => {}
        }
        if let Some(inverse) = &mut self.inverse {
            inverse.record(self.collection.read(), operation);
        }
        self.collection.apply(self.hasher, operation);
        self.read().len() != len
    }

    fn note(&mut self, operation: Operation<'_>) {
        self.has_changed = true;
        if let Some(to) = self.operations.as_mut().filter(|to| to.len() <= CHANGE_BYTES_MAX) {
            operation.write(to);
        }
    }
}
