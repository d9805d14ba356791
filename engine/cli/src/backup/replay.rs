//! Replays the records of one slot, and yields each key once. A slot can be a whole database, so
//! the records are sorted by key instead of applied to a table. What may outgrow memory is in a
//! `sorter` or a `spool`.

pub(crate) mod collection;
mod list;
mod renames;
pub(crate) mod repeats;
mod sorter;
pub(crate) mod spool;

use std::io;
use std::path::Path;

use piccolo_schema::database::Database;
use piccolo_schema::time::UnixMillis;
use piccolo_store::records::{self, Alter, Patch, Record};

use self::collection::Collection;
use self::renames::{FinalNames, Name, Renames};
use self::repeats::Repeats;
use self::sorter::Sorter;

/// Receives whole encoded records.
pub(crate) type RecordSink<'a> = &'a mut dyn FnMut(&[u8]) -> io::Result<()>;

#[derive(Clone, Copy)]
pub(crate) struct Key<'a> {
    pub(crate) database: u8,
    pub(crate) name: &'a [u8],
    pub(crate) expires: Option<UnixMillis>,
}

pub(crate) enum Value<'a> {
    String {
        bytes: Vec<u8>,
        meta: Vec<u8>,
    },
    /// It may have no elements.
    Collection(Box<Collection<'a>>),
}

/// Passes the slot's keys to `visit`, including expired ones. `read` supplies the records, twice.
pub(crate) fn replay<'a>(
    directory: &'a Path,
    repeats: Repeats,
    read: impl FnMut(RecordSink<'_>) -> io::Result<()>,
    visit: impl FnMut(Key<'_>, Value<'a>) -> io::Result<()>,
) -> io::Result<()> {
    replay_with(directory, repeats, |_, _| true, read, visit)
}

/// As [`replay`], in order, for the keys whose final database and name `is_selected` accepts.
pub(crate) fn replay_selected<'a>(
    directory: &'a Path,
    is_selected: impl Fn(u8, &[u8]) -> bool,
    read: impl FnMut(RecordSink<'_>) -> io::Result<()>,
    visit: impl FnMut(Key<'_>, Value<'a>) -> io::Result<()>,
) -> io::Result<()> {
    replay_with(directory, Repeats::default(), is_selected, read, visit)
}

pub(crate) fn malformed() -> io::Error {
    let why = "a node sent a record that cannot be applied: use the nodes' version of piccolo";
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn replay_with<'a>(
    directory: &'a Path,
    mut repeats: Repeats,
    is_selected: impl Fn(u8, &[u8]) -> bool,
    mut read: impl FnMut(RecordSink<'_>) -> io::Result<()>,
    mut visit: impl FnMut(Key<'_>, Value<'a>) -> io::Result<()>,
) -> io::Result<()> {
    let mut finish = |CurrentKey { name, value, expires }| match value {
        Some(value) => visit(Key { database: name[0], name: &name[1..], expires }, value),
        None => Ok(()),
    };
    let (final_names, mut sorter) = (survey(&mut read, &mut repeats)?, Sorter::new(directory));
    visit_records(&mut read, |number, database, record, encoded| {
        let (name, is_single) = match (record, record.key()) {
            (Record::Rename(it), _) => (renames::name(it.database, it.target), false),
            (_, Some(key)) => (renames::name(database, key), repeats.is_single(database, key)),
            (_, None) => return Ok(()),
        };
        match final_names.of(number, &name).filter(|it| is_selected(it[0], &it[1..])) {
            None => Ok(()),
            Some(_) if is_single => {
                let mut single = CurrentKey { name, value: None, expires: None };
                single.apply(record, directory)?;
                finish(single)
            }
            Some(name) => sorter.push(name, encoded),
        }
    })?;
    let mut current = CurrentKey::default();
    sorter.visit(|name, mut encoded| {
        if name != current.name {
            finish(std::mem::take(&mut current))?;
            current.name = name.to_vec();
        }
        current.apply(&take_record(&mut encoded)?.1, directory)
    })?;
    finish(current)
}

/// The first pass: follows the renames, and counts the records that name each key.
fn survey(
    read: &mut impl FnMut(RecordSink<'_>) -> io::Result<()>,
    repeats: &mut Repeats,
) -> io::Result<FinalNames> {
    let mut renames = Renames::default();
    visit_records(read, |number, database, record, _| {
        renames.observe(number, database, record);
        if let Record::Rename(it) = record {
            repeats.add(database, it.key);
            repeats.add(it.database, it.target);
        } else if let Some(key) = record.key() {
            repeats.add(database, key);
        }
        Ok(())
    })?;
    Ok(renames.resolve())
}

/// Passes each record to `visit` with its number, its database and its encoding.
fn visit_records(
    read: &mut impl FnMut(RecordSink<'_>) -> io::Result<()>,
    mut visit: impl FnMut(u64, Database, &Record<'_>, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut number = 0;
    read(&mut |mut rest| {
        while let start @ [_, ..] = rest {
            let (database, record) = take_record(&mut rest)?;
            visit(number, database, &record, &start[..start.len() - rest.len()])?;
            number += 1;
        }
        Ok(())
    })
}

fn take_record<'a>(bytes: &mut &'a [u8]) -> io::Result<(Database, Record<'a>)> {
    records::take_next(bytes).ok().flatten().ok_or_else(malformed)
}

/// The result of the records so far of one key.
#[derive(Default)]
struct CurrentKey<'a> {
    name: Name,
    value: Option<Value<'a>>,
    expires: Option<UnixMillis>,
}

impl<'a> CurrentKey<'a> {
    fn apply(&mut self, record: &Record<'_>, directory: &'a Path) -> io::Result<()> {
        (self.value, self.expires) = match (*record, self.value.take()) {
            (Record::Delete(_), _) => (None, None),
            (Record::Put(entry), old) => {
                drop(old);
                let meta = entry.meta.to_vec();
                (Some(Value::String { bytes: entry.value.to_vec(), meta }), entry.expires)
            }
            (Record::Alter(Alter { kind, operations, expires, .. }), old) => {
                let mut collection = match old {
                    Some(Value::Collection(it)) if it.kind == kind => it,
                    _ => Box::new(Collection::new(kind, directory)),
                };
                collection.apply(operations)?;
                (Some(Value::Collection(collection)), expires)
            }
            (Record::Rename(rename), old @ Some(_)) => (old, rename.expires),
            (Record::Patch(Patch { bytes: [], expires, .. }), old @ Some(_)) => (old, expires),
            (Record::Patch(patch), Some(Value::String { mut bytes, meta })) => {
                let end = patch.offset + patch.bytes.len();
                bytes.resize(end.max(bytes.len()), 0);
                bytes[patch.offset..end].copy_from_slice(patch.bytes);
                (Some(Value::String { bytes, meta }), patch.expires)
            }
            _ => return Err(malformed()),
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests;
