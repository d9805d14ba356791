//! Finds the key that a record ends up in, after the renames and flushes that follow it. Records
//! are numbered in their slot's order.

use std::collections::BTreeMap;

use piccolo_schema::database::Database;
use piccolo_store::records::Record;

/// The number of a database, followed by a key.
pub(super) type Name = Vec<u8>;

pub(super) fn name(database: Database, key: &[u8]) -> Name {
    [&[database.number()], key].concat()
}

/// Collects a slot's renames and flushes.
#[derive(Default)]
pub(super) struct Renames {
    /// The record's number, the source and the target.
    renames: Vec<(u64, Name, Name)>,
    resolved: FinalNames,
}

impl Renames {
    pub(super) fn observe(&mut self, number: u64, database: Database, record: &Record<'_>) {
        match record {
            Record::Rename(it) => {
                self.renames.push((number, name(database, it.key), name(it.database, it.target)));
            }
            Record::Clear => {
                self.resolved.flushes.entry(database.number()).or_default().push(number);
            }
            _ => {}
        }
    }

    /// Works backward, so that each chain of renames is followed once.
    pub(super) fn resolve(self) -> FinalNames {
        let Self { renames, mut resolved } = self;
        for (number, source, target) in renames.into_iter().rev() {
            let last = resolved.of(number, &target).map(Vec::from);
            resolved.departures.entry(target).or_default().push((number, None));
            resolved.departures.entry(source).or_default().push((number, last));
        }
        resolved
    }
}

#[derive(Default)]
pub(super) struct FinalNames {
    /// The renames at which a name loses its value, latest first, with that value's final name.
    departures: BTreeMap<Name, Vec<(u64, Option<Name>)>>,
    /// The flushes of each database, earliest first.
    flushes: BTreeMap<u8, Vec<u64>>,
}

impl FinalNames {
    /// The final name of the value that has `name` after the record `number`; `None` if a flush or
    /// a rename destroys it.
    pub(super) fn of<'a>(&'a self, number: u64, name: &'a [u8]) -> Option<&'a [u8]> {
        let departures = self.departures.get(name).map_or(&[][..], Vec::as_slice);
        let next = departures[..departures.partition_point(|(at, _)| *at > number)].last();
        let (until, last) = next.map_or((u64::MAX, Some(name)), |(at, it)| (*at, it.as_deref()));
        let flushes = self.flushes.get(&name[0]).map_or(&[][..], Vec::as_slice);
        let flush = flushes.get(flushes.partition_point(|at| *at < number));
        last.filter(|_| flush.is_none_or(|at| *at > until))
    }
}
