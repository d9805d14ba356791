//! The names of the backups in a store, which sort by time.

use jiff::Timestamp;
use piccolo_schema::time::UnixMillis;

use super::BackupError;
use super::reader::Reader;
use super::store::{Object, Store};

pub(super) const PREFIX: &str = "piccolo-";

/// Whether a backup begins a recording. `--keep` deletes only backups of the command's own kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    Recorded,
}

impl Kind {
    pub(super) fn suffix(self) -> &'static str {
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
    /// The [history id](super::origin::Origin), or before release 0.5.0 a random number.
    pub(super) history: u32,
    pub(super) kind: Kind,
}

impl Entry {
    pub(super) fn open(&self, store: &Store) -> Result<Reader, BackupError> {
        Reader::open(store.open(&self.name)?, &store.path(&self.name))
    }
}

pub(super) fn name(time: UnixMillis, history: u32, kind: Kind) -> String {
    let time = Timestamp::from_millisecond(time.0 as i64).unwrap_or_default();
    format!(
        "{PREFIX}{}-{history:08x}{}",
        format!("{time:.3}").replace(['-', ':'], ""),
        kind.suffix()
    )
}

/// `None` unless the object has a generated name.
pub(super) fn parse(object: Object) -> Option<Entry> {
    let kind =
        if object.name.ends_with(Kind::Recorded.suffix()) { Kind::Recorded } else { Kind::Plain };
    let (time, id) =
        object.name.strip_prefix(PREFIX)?.strip_suffix(kind.suffix())?.split_once('-')?;
    let time = UnixMillis(time.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok()?);
    let history = u32::from_str_radix(id, 16).ok()?;
    let is_generated = name(time, history, kind) == object.name;
    is_generated.then_some(Entry { name: object.name, bytes: object.bytes, time, history, kind })
}
