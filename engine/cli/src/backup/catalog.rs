//! The backups in a store: their names, which sort by time, and their pruning.

use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroUsize;
use std::path::Path;

use jiff::Timestamp;
use piccolo_schema::time::UnixMillis;

use super::reader::Reader;
use super::store::{Object, Store};
use super::{BackupError, check_interrupt};

const PREFIX: &str = "piccolo-";

/// Whether a backup begins a recording. `--keep` deletes only backups of the command's own kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    Recorded,
}

impl Kind {
    fn suffix(self) -> &'static str {
        match self {
            Self::Plain => ".backup",
            Self::Recorded => "-follow.backup",
        }
    }
}

pub(super) struct Entry {
    pub(super) name: String,
    pub(super) bytes: u64,
    /// The time of the cut.
    pub(super) time: UnixMillis,
    pub(super) kind: Kind,
}

impl Entry {
    pub(super) fn open(&self, store: &Store) -> Result<Reader, BackupError> {
        Reader::open(store.open(&self.name)?, &store.path(&self.name))
    }
}

/// The objects that have a name from [`new_name`], oldest first.
pub(super) fn list(store: &Store) -> Result<Vec<Entry>, BackupError> {
    Ok(store.list(PREFIX)?.into_iter().filter_map(parse).collect())
}

pub(super) fn list_kind(store: &Store, kind: Kind) -> Result<Vec<Entry>, BackupError> {
    Ok(list(store)?.into_iter().filter(|it| it.kind == kind).collect())
}

/// Deletes the oldest `entries`, so that `keep` remain up to the verified backup `new`. Later ones
/// neither count nor are deleted: another process may still be verifying them.
pub(super) fn prune(
    store: &Store,
    entries: &[Entry],
    keep: NonZeroUsize,
    new: &Path,
) -> Result<usize, BackupError> {
    let older = entries.iter().position(|it| new.ends_with(&it.name)).unwrap_or(0);
    let count = older.saturating_sub(keep.get() - 1);
    for entry in &entries[..count] {
        check_interrupt()?;
        store.delete(&entry.name)?;
    }
    Ok(count)
}

pub(super) fn new_name(time: UnixMillis, kind: Kind) -> String {
    name(time, RandomState::new().hash_one(()) as u32, kind)
}

fn name(time: UnixMillis, id: u32, kind: Kind) -> String {
    let time = Timestamp::from_millisecond(time.0 as i64).unwrap_or_default();
    format!("{PREFIX}{}-{id:08x}{}", format!("{time:.3}").replace(['-', ':'], ""), kind.suffix())
}

fn parse(object: Object) -> Option<Entry> {
    let kind =
        if object.name.ends_with(Kind::Recorded.suffix()) { Kind::Recorded } else { Kind::Plain };
    let (time, id) =
        object.name.strip_prefix(PREFIX)?.strip_suffix(kind.suffix())?.split_once('-')?;
    let time = UnixMillis(time.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok()?);
    let is_generated = name(time, u32::from_str_radix(id, 16).ok()?, kind) == object.name;
    is_generated.then_some(Entry { name: object.name, bytes: object.bytes, time, kind })
}
