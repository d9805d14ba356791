//! How far a group has come among all entries that were ever added. As in Redis, that is not known
//! where XDEL has left gaps.

use super::id::Id;
use super::layout::{Group, Head, Stream, UNKNOWN};

/// What the answer is made of.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub(super) head: Head,
    /// Zero if there is no entry.
    pub(super) first: Id,
    pub(super) len: i64,
}

impl Extent {
    pub(super) fn of(stream: Stream<'_>) -> Self {
        let first = stream.entries(Id::ALL).next().map_or(Id::ZERO, |entry| entry.id);
        Self { head: stream.head(), first, len: stream.len() as i64 }
    }

    /// `group` once it was delivered its next entry, which has this id.
    pub(super) fn advance(self, group: Group<'_>, id: Id) -> Group<'_> {
        let counted = self.counted(group).map(|read| read.saturating_add(1));
        Group {
            last: id,
            read: counted.or_else(|| self.added_up_to(id)).unwrap_or(UNKNOWN),
            ..group
        }
    }

    /// Entries that the group has yet to read.
    pub(super) fn lag(self, group: Group<'_>) -> Option<i64> {
        if self.len == 0 || group.last < self.first && !self.has_gap_from(self.first) {
            return Some(self.len);
        }
        let read = self.counted(group).or_else(|| self.added_up_to(group.last))?;
        Some(self.head.added.saturating_sub(read))
    }

    /// The group's own count, unless entries that it has not read may be gone.
    fn counted(self, group: Group<'_>) -> Option<i64> {
        let is_good = group.last >= self.first && !self.has_gap_from(group.last);
        Some(group.read).filter(|read| is_good && *read != UNKNOWN)
    }

    fn has_gap_from(self, id: Id) -> bool {
        self.head.greatest_deleted >= id
    }

    fn added_up_to(self, id: Id) -> Option<i64> {
        let Self { head: Head { last, added, .. }, first, len } = self;
        if id == last {
            return Some(added);
        }
        let behind = len - i64::from(id == first);
        (id <= first && !self.has_gap_from(first)).then_some(added.saturating_sub(behind))
    }
}
