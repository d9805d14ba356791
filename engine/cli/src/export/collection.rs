//! Replays the operations on one collection, which may be larger than memory.

use std::io;
use std::path::Path;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::lender::Lender;
use piccolo_schema::time::UnixMillis;
use piccolo_store::apply::apply_record;
use piccolo_store::collection::{Element, Kind, Operation, PackedElements};
use piccolo_store::record::{Alter, Record};
use piccolo_store::{KeyHasher, Tables};

use super::list::List;
use super::replay::malformed;
use super::sorter::Sorter;

const MEMORY_BYTES_MAX: usize = if cfg!(test) { 512 } else { 16 << 20 };
const HASHER: KeyHasher = KeyHasher::new(ClusterId(1));

pub(crate) struct Collection<'a> {
    pub(crate) kind: Kind,
    /// The collection under the empty key, until it outgrows memory. The store keeps a small
    /// collection in its order of insertion, which clients can see.
    in_memory: Option<Tables>,
    list: List<'a>,
    /// For the other kinds: the encoded operations, by the name of their element.
    operations: Sorter<'a>,
}

impl<'a> Collection<'a> {
    pub(super) fn new(kind: Kind, directory: &'a Path) -> Self {
        Self {
            kind,
            in_memory: Some(Tables::new()),
            list: List::new(directory),
            operations: Sorter::new(directory),
        }
    }

    pub(super) fn apply(&mut self, operations: &[u8]) -> io::Result<()> {
        let is_full = |it: &mut Tables| it.bytes() + operations.len() > MEMORY_BYTES_MAX;
        if let Some(tables) = self.in_memory.take_if(is_full) {
            let mut encoded = Vec::new();
            for (index, (element, expires)) in elements(&tables).enumerate() {
                append_operation(self.kind, index, element, expires).write(&mut encoded);
                self.apply_on_disk(encoded.drain(..).as_slice())?;
            }
        }
        let Some(tables) = &mut self.in_memory else { return self.apply_on_disk(operations) };
        let (kind, version) = (self.kind, Version::ZERO);
        let record = Record::Alter(Alter { key: b"", kind, operations, expires: None, version });
        let applied = apply_record(tables, HASHER, Database::FIRST, &record, &Lender::default());
        applied.map(drop).map_err(|_| malformed())
    }

    /// Passes the operations that build the collection to `visit`, one for each element.
    pub(crate) fn visit_operations(
        &mut self,
        mut visit: impl FnMut(Operation<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (kind, mut count) = (self.kind, 0);
        self.visit(UnixMillis(0), |element, expires| {
            count += 1;
            visit(append_operation(kind, count - 1, element, expires))
        })
    }

    fn apply_on_disk(&mut self, operations: &[u8]) -> io::Result<()> {
        let mut rest = PackedElements(operations);
        while let start @ [_, ..] = rest.0 {
            match Operation::read(self.kind, &mut rest).ok_or_else(malformed)? {
                Operation::Insert(index, string) => self.list.splice(index, 0, Some(string))?,
                Operation::Replace(index, string) => self.list.splice(index, 1, Some(string))?,
                Operation::Cut { index, count } => self.list.splice(index, count, None)?,
                Operation::Set(Element { name, .. })
                | Operation::SetExpiring(Element { name, .. }, _)
                | Operation::SetExpiry(name, _)
                | Operation::Remove(name) => {
                    self.operations.push(name, &start[..start.len() - rest.0.len()])?;
                }
                // The fields that it hides have expired by their own times.
                Operation::SetWatermark(_) => {}
            }
        }
        Ok(())
    }

    /// Passes each element that is live at `now` to `visit`, with its expiry time. Lists, streams
    /// and small collections are in the order that a node has.
    pub(super) fn visit(
        &mut self,
        now: UnixMillis,
        mut visit: impl FnMut(Element<'_>, Option<UnixMillis>) -> io::Result<()>,
    ) -> io::Result<()> {
        if let Some(tables) = &self.in_memory {
            let mut live = elements(tables).filter(|(_, at)| at.is_none_or(|at| at > now));
            return live.try_for_each(|(element, at)| visit(element, at));
        }
        self.list.visit(|name| visit(Element { name, value: b"" }, None))?;
        let mut finish = |it: &mut CurrentElement| {
            if std::mem::take(&mut it.exists) && it.expires.is_none_or(|at| at > now) {
                visit(Element { name: &it.name, value: &it.value }, it.expires)?;
            }
            io::Result::Ok(())
        };
        let mut current = CurrentElement::default();
        self.operations.visit(|name, encoded| {
            if name != current.name {
                finish(&mut current)?;
                name.clone_into(&mut current.name);
            }
            let operation = Operation::read(self.kind, &mut PackedElements(encoded));
            operation.map(|it| current.apply(it)).ok_or_else(malformed)
        })?;
        finish(&mut current)
    }
}

fn elements(tables: &Tables) -> impl Iterator<Item = (Element<'_>, Option<UnixMillis>)> {
    let collection = tables.selected.collection(HASHER.hash(b""), b"").ok().flatten();
    collection.into_iter().flat_map(piccolo_store::collection::Collection::iter_with_expiry)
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
}

impl CurrentElement {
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
