//! Replays the operations on one collection, which may be larger than memory.

use std::collections::BinaryHeap;
use std::io;
use std::path::Path;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::lender::Lender;
use piccolo_schema::time::UnixMillis;
use piccolo_store::apply::apply_one;
use piccolo_store::collection::{
    CollectionType, Element, ElementPatch, Kind, Operation, PackedElements, PatchTarget,
    RangeRemoval,
};
use piccolo_store::records::{Alter, Record};
use piccolo_store::{KeyHasher, Tables};

use super::list::List;
use super::malformed;
use super::sorter::Sorter;

const MEMORY_BYTES_MAX: usize = if cfg!(test) { 512 } else { 16 << 20 };
const HASHER: KeyHasher = KeyHasher::new(ClusterId(1));

pub(crate) struct Collection<'a> {
    pub(crate) kind: CollectionType,
    /// The collection under the empty key, until it outgrows memory. The store keeps a small
    /// collection in its order of insertion, which clients can see.
    in_memory: Option<Tables>,
    list: List<'a>,
    /// For the other kinds: the encoded operations, by the name of their (first) element. Each ends
    /// with `range_removal_count` as of then, unless that was zero.
    operations: Sorter<'a>,
    range_removal_count: u64,
    /// The range removals of a sorted set, by their first positions. They wait for `sort_by_score`.
    score_ranges: Option<Sorter<'a>>,
    /// Whether the keys of `operations` are positions in a sorted set instead of names.
    is_sorted_by_score: bool,
    directory: &'a Path,
}

impl<'a> Collection<'a> {
    pub(crate) fn new(kind: CollectionType, directory: &'a Path) -> Self {
        Self {
            kind,
            // A filter's blocks have to be sorted.
            in_memory: (kind != CollectionType::Bloom).then(Tables::new),
            list: List::new(directory),
            operations: Sorter::new(directory),
            range_removal_count: 0,
            score_ranges: None,
            is_sorted_by_score: false,
            directory,
        }
    }

    pub(crate) fn apply(&mut self, operations: &[u8]) -> io::Result<()> {
        let is_full = |it: &mut Tables| it.bytes() + operations.len() > MEMORY_BYTES_MAX;
        if let Some(tables) = self.in_memory.take_if(is_full) {
            let (mut encoded, mut count) = (Vec::new(), 0);
            visit_in_memory(&tables, |element, expires| {
                append_operation(self.kind.layout(), count, element, expires).write(&mut encoded);
                count += 1;
                self.apply_on_disk(encoded.drain(..).as_slice())
            })?;
        }
        let Some(tables) = &mut self.in_memory else { return self.apply_on_disk(operations) };
        let (kind, version) = (self.kind, Version::ZERO);
        let record = Record::Alter(Alter { key: b"", kind, operations, expires: None, version });
        let applied = apply_one(tables, HASHER, Database::FIRST, &record, &Lender::default());
        applied.map(drop).map_err(|_| malformed())
    }

    /// Passes the operations that build the collection to `visit`, one for each element.
    pub(crate) fn visit_operations(
        &mut self,
        mut visit: impl FnMut(Operation<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (kind, mut count) = (self.kind.layout(), 0);
        self.visit(UnixMillis(0), |element, expires| {
            count += 1;
            visit(append_operation(kind, count - 1, element, expires))
        })
    }

    fn apply_on_disk(&mut self, operations: &[u8]) -> io::Result<()> {
        let mut rest = PackedElements(operations);
        while let start @ [_, ..] = rest.0 {
            if let Some(range) = RangeRemoval::read(self.kind.layout(), &mut rest) {
                self.range_removal_count += 1;
                let sorter = if self.kind == Kind::SortedSet {
                    self.score_ranges.get_or_insert_with(|| Sorter::new(self.directory))
                } else {
                    &mut self.operations
                };
                let encoded = &start[..start.len() - rest.0.len()];
                push_operation(sorter, range.first, encoded, self.range_removal_count)?;
                continue;
            }
            if let Some(patch) = ElementPatch::read(self.kind, &mut rest) {
                self.patch_on_disk(patch, &start[..start.len() - rest.0.len()])?;
                continue;
            }
            match Operation::read(self.kind.layout(), &mut rest).ok_or_else(malformed)? {
                Operation::Insert(index, string) => self.list.splice(index, 0, Some(string))?,
                Operation::Replace(index, string) => self.list.splice(index, 1, Some(string))?,
                Operation::Cut { index, count } => self.list.splice(index, count, None)?,
                Operation::Set(Element { name, .. })
                | Operation::SetExpiring(Element { name, .. }, _)
                | Operation::SetExpiry(name, _)
                | Operation::Remove(name) => {
                    let encoded = &start[..start.len() - rest.0.len()];
                    push_operation(&mut self.operations, name, encoded, self.range_removal_count)?;
                }
                // The fields that it hides have expired by their own times.
                Operation::SetWatermark(_) => {}
            }
        }
        Ok(())
    }

    fn patch_on_disk(&mut self, patch: ElementPatch<'_>, encoded: &[u8]) -> io::Result<()> {
        let index = match patch.target {
            PatchTarget::Field(name) => return self.operations.push(name, encoded),
            PatchTarget::Index(index) => index,
        };
        let (old, mut new) = (self.list.read(index)?, Vec::new());
        let is_patched = patch.apply(old.as_deref(), &mut new).map_err(|_| malformed())?;
        if is_patched { self.list.splice(index, 1, Some(&new)) } else { Ok(()) }
    }

    /// Sorts the last operation of each member among the range removals, which may have come later.
    fn sort_by_score(&mut self) -> io::Result<()> {
        let Some(mut sorter) = self.score_ranges.take() else { return Ok(()) };
        let mut encoded = Vec::new();
        visit_results(&mut self.operations, self.kind, |it| {
            let member = Element { name: &it.name, value: &it.value };
            encoded.clear();
            Operation::Set(member).write(&mut encoded);
            push_operation(
                &mut sorter,
                &RangeRemoval::position_of(member),
                &encoded,
                it.removal_count,
            )
        })?;
        (self.operations, self.is_sorted_by_score) = (sorter, true);
        Ok(())
    }

    /// Passes each element that is live at `now` to `visit`, with its expiry time. Lists, streams
    /// and small collections are in the order that a node has.
    pub(crate) fn visit(
        &mut self,
        now: UnixMillis,
        mut visit: impl FnMut(Element<'_>, Option<UnixMillis>) -> io::Result<()>,
    ) -> io::Result<()> {
        if let Some(tables) = &self.in_memory {
            return visit_in_memory(tables, |element, at| {
                if at.is_none_or(|at| at > now) { visit(element, at) } else { Ok(()) }
            });
        }
        self.list.visit(|name| visit(Element { name, value: b"" }, None))?;
        self.sort_by_score()?;
        let name_start = if self.is_sorted_by_score { RangeRemoval::SCORE_BYTES } else { 0 };
        visit_results(&mut self.operations, self.kind, |it| {
            if it.expires.is_some_and(|at| at <= now) {
                return Ok(());
            }
            visit(Element { name: &it.name[name_start..], value: &it.value }, it.expires)
        })
    }
}

fn push_operation(
    to: &mut Sorter<'_>,
    name: &[u8],
    encoded: &[u8],
    removal_count: u64,
) -> io::Result<()> {
    match removal_count {
        0 => to.push(name, encoded),
        count => to.push(name, &[encoded, &count.to_le_bytes()].concat()),
    }
}

/// Passes each element that exists after all its operations to `visit`.
fn visit_results(
    operations: &mut Sorter<'_>,
    kind: CollectionType,
    mut visit: impl FnMut(&CurrentElement) -> io::Result<()>,
) -> io::Result<()> {
    let mut finish =
        |it: &mut CurrentElement| if std::mem::take(&mut it.exists) { visit(it) } else { Ok(()) };
    let mut current = CurrentElement::default();
    operations.visit(|name, encoded| {
        if name != current.name {
            finish(&mut current)?;
            current.advance_to(name);
        }
        current.apply_encoded(kind, encoded).ok_or_else(malformed)
    })?;
    finish(&mut current)
}

fn visit_in_memory(
    tables: &Tables,
    mut visit: impl FnMut(Element<'_>, Option<UnixMillis>) -> io::Result<()>,
) -> io::Result<()> {
    match tables.selected.collection(HASHER.hash(b""), b"") {
        Ok(Some(stream)) if stream.collection_type() == Kind::Stream => {
            let buffer = &mut Vec::new();
            stream.as_stream().items_from(b"").try_for_each(|it| visit(it.to_element(buffer), None))
        }
        Ok(Some(other)) => other.iter_with_expiry().try_for_each(|(it, at)| visit(it, at)),
        _ => Ok(()),
    }
}

fn append_operation(
    kind: Kind,
    index: usize,
    element: Element<'_>,
    expires: Option<UnixMillis>,
) -> Operation<'_> {
    match (kind, expires) {
        (Kind::List, _) => Operation::Replace(index, element.name),
        (_, Some(at)) => Operation::SetExpiring(element, at),
        (_, None) => Operation::Set(element),
    }
}

/// The result of the operations so far on one name.
#[derive(Default)]
struct CurrentElement {
    name: Vec<u8>,
    value: Vec<u8>,
    expires: Option<UnixMillis>,
    exists: bool,
    /// How many range removals came before its last operation.
    removal_count: u64,
    /// The numbers and last names of earlier range removals. The latest of them covers `name`.
    ranges: BinaryHeap<(u64, Vec<u8>)>,
}

impl CurrentElement {
    fn advance_to(&mut self, name: &[u8]) {
        name.clone_into(&mut self.name);
        while self.ranges.peek().is_some_and(|(_, last)| *last < self.name) {
            self.ranges.pop();
        }
    }

    fn apply_encoded(&mut self, kind: CollectionType, encoded: &[u8]) -> Option<()> {
        let mut rest = PackedElements(encoded);
        let removal_count = |rest: &[u8]| rest.try_into().map_or(0, u64::from_le_bytes);
        if let Some(range) = RangeRemoval::read(kind.layout(), &mut rest) {
            self.ranges.push((removal_count(rest.0), range.last.to_vec()));
            self.exists = false;
        } else if let Some(patch) = ElementPatch::read(kind, &mut rest) {
            let old = std::mem::take(&mut self.value);
            self.exists = patch.apply(self.exists.then_some(&old), &mut self.value).ok()?;
            self.expires = None;
        } else {
            self.apply(Operation::read(kind.layout(), &mut rest)?);
            self.removal_count = removal_count(rest.0);
            self.exists &= self.ranges.peek().is_none_or(|it| it.0 <= self.removal_count);
        }
        Some(())
    }

    fn apply(&mut self, operation: Operation<'_>) {
        if let Operation::Set(element) | Operation::SetExpiring(element, _) = operation {
            element.value.clone_into(&mut self.value);
        }
        (self.exists, self.expires) = match operation {
            Operation::Set(_) => (true, None),
            Operation::SetExpiring(_, at) => (true, Some(at)),
            Operation::SetExpiry(_, at) => (self.exists, at),
            _ => (false, None),
        };
    }
}
