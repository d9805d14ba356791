//! A segment has the changes between two cuts, in the format of a backup. A file has one or more
//! consecutive segments.

use piccolo_schema::time::UnixMillis;
use piccolo_store::records::{self, Record};
use piccolo_store::slot_set::SlotSet;

const SUFFIX: &str = ".changes";
/// A cut stands for later times up to this age. The rest of the promised 2 s allows for the shards'
/// different instants.
pub(super) const CUT_AGE_MILLIS_MAX: u64 = 1900;

/// What a file's name says about its segments, so that a listing reads no files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::backup) struct Segment {
    pub(in crate::backup) from: UnixMillis,
    pub(in crate::backup) to: UnixMillis,
    pub(in crate::backup) flushed: FlushedDatabases,
    pub(in crate::backup) coverage: Coverage,
}

/// Which times within a file can be restored. Joined segments have the greatest of their values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::backup) enum Coverage {
    /// All, since nothing has changed. The file is empty.
    Idle,
    /// All.
    Full,
    /// Only those near its start, and its end.
    Gap,
}

impl Coverage {
    pub(in crate::backup) fn between_cuts(from: UnixMillis, to: UnixMillis) -> Self {
        if to.0.saturating_sub(from.0) > CUT_AGE_MILLIS_MAX { Self::Gap } else { Self::Full }
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Idle => "_idle",
            Self::Full => "_full",
            Self::Gap => "_gap",
        }
    }
}

impl Segment {
    /// The names of one backup's files sort by time: `BACKUP.FROM-TO-FLUSHED_COVERAGE.changes`. The
    /// times are Unix milliseconds, and `FLUSHED` is a hexadecimal bitmap of databases.
    pub(super) fn name(&self, backup: &str) -> String {
        format!("{backup}.{}{}{SUFFIX}", self.numbers(), self.coverage.suffix())
    }

    /// The name of the backup, and the segment; `None` for any other name.
    pub(super) fn parse(name: &str) -> Option<(&str, Self)> {
        let (backup, rest) = name.strip_suffix(SUFFIX)?.rsplit_once('.')?;
        let mut all = [Coverage::Idle, Coverage::Full, Coverage::Gap].into_iter();
        let stated = all.find_map(|it| Some((rest.strip_suffix(it.suffix())?, Some(it))));
        let (text, coverage) = stated.unwrap_or((rest, None));
        let mut numbers = text.split('-');
        let mut next = |radix| u64::from_str_radix(numbers.next()?, radix).ok();
        let (from, to) = (UnixMillis(next(10)?), UnixMillis(next(10)?));
        // A file of release 0.4.0 has one segment, and states no coverage.
        let coverage = coverage.unwrap_or(Coverage::between_cuts(from, to));
        let segment = Self { from, to, flushed: FlushedDatabases(next(16)?), coverage };
        (from < to && segment.numbers() == text).then_some((backup, segment))
    }

    pub(in crate::backup) fn has_changes(&self) -> bool {
        self.coverage != Coverage::Idle
    }

    /// Adds the segments that follow these.
    pub(super) fn extend(&mut self, next: Self) {
        (self.to, self.coverage) = (next.to, self.coverage.max(next.coverage));
        self.flushed.0 |= next.flushed.0;
    }

    fn numbers(&self) -> String {
        format!("{:013}-{:013}-{:x}", self.from.0, self.to.0, self.flushed.0)
    }

    #[cfg(test)]
    pub(super) fn of_seconds(from: u64, to: u64, coverage: Coverage) -> Self {
        let [from, to] = [from, to].map(|it| UnixMillis(1000 * it));
        Self { from, to, flushed: FlushedDatabases(0), coverage }
    }
}

/// One bit for each database that has lost keys to FLUSHALL or FLUSHDB.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::backup) struct FlushedDatabases(pub(super) u64);

impl FlushedDatabases {
    pub(in crate::backup) fn observe(&mut self, mut records: &[u8]) {
        while let Ok(Some((database, record))) = records::take_next(&mut records) {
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
