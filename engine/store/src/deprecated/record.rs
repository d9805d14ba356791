//! Release 0.4.0's view of [`records`]. As in that release, an edit of a module type is no record.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;

use crate::collection::Kind;
pub use crate::records::{
    NotARecord, Patch, Rename, first_key, has_field_expiry, has_rename, split_offset,
};
use crate::{Entry, records};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record<'a> {
    Put(Entry<'a>),
    Patch(Patch<'a>),
    Alter(Alter<'a>),
    Rename(Rename<'a>),
    Delete(&'a [u8]),
    Clear,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Alter<'a> {
    pub key: &'a [u8],
    pub kind: Kind,
    pub operations: &'a [u8],
    pub expires: Option<UnixMillis>,
    pub version: Version,
}

impl<'a> Record<'a> {
    pub fn key(&self) -> Option<&'a [u8]> {
        records::Record::from(*self).key()
    }

    pub fn write_in(&self, database: Database, to: &mut Vec<u8>) {
        records::Record::from(*self).write_in(database, to);
    }

    pub fn write(&self, to: &mut Vec<u8>) {
        records::Record::from(*self).write(to);
    }

    fn of(record: records::Record<'a>) -> Result<Self, NotARecord> {
        Ok(match record {
            records::Record::Put(entry) => Self::Put(entry),
            records::Record::Patch(patch) => Self::Patch(patch),
            records::Record::Alter(records::Alter { key, kind, operations, expires, version }) => {
                let kind = kind.kind().ok_or(NotARecord)?;
                Self::Alter(Alter { key, kind, operations, expires, version })
            }
            records::Record::Rename(rename) => Self::Rename(rename),
            records::Record::Delete(key) => Self::Delete(key),
            records::Record::Clear => Self::Clear,
        })
    }
}

impl<'a> From<Record<'a>> for records::Record<'a> {
    fn from(record: Record<'a>) -> Self {
        match record {
            Record::Put(entry) => Self::Put(entry),
            Record::Patch(patch) => Self::Patch(patch),
            Record::Alter(Alter { key, kind, operations, expires, version }) => {
                Self::Alter(records::Alter { key, kind: kind.into(), operations, expires, version })
            }
            Record::Rename(rename) => Self::Rename(rename),
            Record::Delete(key) => Self::Delete(key),
            Record::Clear => Self::Clear,
        }
    }
}

pub fn take_next<'a>(bytes: &mut &'a [u8]) -> Result<Option<(Database, Record<'a>)>, NotARecord> {
    let mut rest = *bytes;
    let Some((database, record)) = records::take_next(&mut rest)? else { return Ok(None) };
    let record = Record::of(record)?;
    *bytes = rest;
    Ok(Some((database, record)))
}

pub fn read(bytes: &[u8]) -> Result<Option<(Record<'_>, &[u8])>, NotARecord> {
    records::read(bytes)?.map(|(record, rest)| Ok((Record::of(record)?, rest))).transpose()
}
