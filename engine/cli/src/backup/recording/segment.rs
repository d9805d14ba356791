//! A segment has the changes between two cuts, in the format of a backup.

use piccolo_schema::time::UnixMillis;
use piccolo_store::record::{self, Record};
use piccolo_store::slot_set::SlotSet;

const SUFFIX: &str = ".changes";

/// What a segment's name says, so that a listing reads no files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::backup) struct Segment {
    pub(in crate::backup) from: UnixMillis,
    pub(in crate::backup) to: UnixMillis,
    pub(in crate::backup) flushed: FlushedDatabases,
}

impl Segment {
    /// The names of one backup's segments sort by time. A name is `BACKUP.FROM-TO-FLUSHED.changes`:
    /// the times are Unix milliseconds, and `FLUSHED` is a hexadecimal bitmap of databases.
    pub(super) fn name(&self, backup: &str) -> String {
        format!("{backup}.{:013}-{:013}-{:x}{SUFFIX}", self.from.0, self.to.0, self.flushed.0)
    }

    /// The name of the backup, and the segment; `None` for any other name.
    pub(super) fn parse(name: &str) -> Option<(&str, Self)> {
        let (backup, numbers) = name.strip_suffix(SUFFIX)?.rsplit_once('.')?;
        let mut numbers = numbers.split('-');
        let mut next = |radix| u64::from_str_radix(numbers.next()?, radix).ok();
        let (from, to) = (UnixMillis(next(10)?), UnixMillis(next(10)?));
        let segment = Self { from, to, flushed: FlushedDatabases(next(16)?) };
        (from < to && segment.name(backup) == name).then_some((backup, segment))
    }
}

/// One bit for each database that has lost keys to FLUSHALL or FLUSHDB.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::backup) struct FlushedDatabases(pub(super) u64);

impl FlushedDatabases {
    pub(in crate::backup) fn observe(&mut self, mut records: &[u8]) {
        while let Ok(Some((database, record))) = record::take_next(&mut records) {
            self.0 |= u64::from(matches!(record, Record::Clear)) << database.number();
        }
    }

    pub(super) fn numbers(self) -> impl Iterator<Item = u32> {
        (0..u64::BITS).filter(move |number| self.0 >> number & 1 == 1)
    }
}

/// The manifest's section that says how a segment continues the file before it.
pub(in crate::backup) struct Link {
    /// The time of that file.
    pub(in crate::backup) from: UnixMillis,
    /// The slots that the segment has whole, so that their earlier pieces are void.
    pub(in crate::backup) restarted: SlotSet,
}

impl Link {
    pub(in crate::backup) fn encode(&self) -> Vec<u8> {
        let bitmap =
            if self.restarted.is_empty() { Vec::new() } else { self.restarted.to_bitmap() };
        [&self.from.0.to_le_bytes()[..], &bitmap].concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (from, bitmap) = bytes.split_first_chunk()?;
        let from = UnixMillis(u64::from_le_bytes(*from));
        Some(Self { from, restarted: SlotSet::from_bitmap(bitmap) })
    }
}
