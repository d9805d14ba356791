//! Replays the operations on one collection, which may be larger than memory.

use std::io;
use std::path::Path;

use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{Element, Kind, Operation, PackedElements};

use super::list::List;
use super::replay::malformed;
use super::sorter::Sorter;

pub(super) struct Collection<'a> {
    pub(super) kind: Kind,
    list: List<'a>,
    /// For the other kinds: the encoded operations, by the name of their element.
    operations: Sorter<'a>,
}

impl<'a> Collection<'a> {
    pub(super) fn new(kind: Kind, directory: &'a Path) -> Self {
        Self { kind, list: List::new(directory), operations: Sorter::new(directory) }
    }

    pub(super) fn apply(&mut self, operations: &[u8]) -> io::Result<()> {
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

    /// Passes each element that is live at `now` to `visit`, with its expiry time: in a list's
    /// order, or else by name.
    pub(super) fn visit(
        &mut self,
        now: UnixMillis,
        mut visit: impl FnMut(Element<'_>, Option<UnixMillis>) -> io::Result<()>,
    ) -> io::Result<()> {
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
