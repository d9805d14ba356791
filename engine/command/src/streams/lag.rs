//! A consumer group's `entries-read` and `lag`. As in Redis, they can be unknown where XDEL has
//! left gaps.

use super::id::Id;
use super::layout::{Group, Stream, StreamMetadata, UNKNOWN_COUNT_OR_TIME};

/// The figures of a stream from which the lag is computed.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamStats {
    pub(super) metadata: StreamMetadata,
    /// The id of the first entry; zero if the stream is empty.
    pub(super) first_id: Id,
    pub(super) len: i64,
}

impl StreamStats {
    pub(super) fn of(stream: Stream<'_>) -> Self {
        let first_id = stream.entries(Id::ALL).next().map_or(Id::ZERO, |entry| entry.id);
        Self { metadata: stream.metadata(), first_id, len: stream.len() as i64 }
    }

    /// Returns `group` as it is after the delivery of its next entry, `id`.
    pub(super) fn group_after_delivery(self, group: Group<'_>, id: Id) -> Group<'_> {
        let counted = self.entries_read_if_valid(group).map(|read| read.saturating_add(1));
        Group {
            last_delivered: id,
            entries_read: counted
                .or_else(|| self.entries_added_up_to(id))
                .unwrap_or(UNKNOWN_COUNT_OR_TIME),
            ..group
        }
    }

    /// The number of entries that the group has not read yet; `None` if unknown.
    pub(super) fn lag(self, group: Group<'_>) -> Option<i64> {
        if self.len == 0
            || group.last_delivered < self.first_id && !self.has_deletions_from(self.first_id)
        {
            return Some(self.len);
        }
        let read = self
            .entries_read_if_valid(group)
            .or_else(|| self.entries_added_up_to(group.last_delivered))?;
        Some(self.metadata.entries_added.saturating_sub(read))
    }

    /// The group's `entries-read` counter, unless entries that it has not read may have been
    /// removed.
    fn entries_read_if_valid(self, group: Group<'_>) -> Option<i64> {
        let is_valid =
            group.last_delivered >= self.first_id && !self.has_deletions_from(group.last_delivered);
        Some(group.entries_read).filter(|read| is_valid && *read != UNKNOWN_COUNT_OR_TIME)
    }

    /// Whether XDEL has deleted an entry with this id or a greater one. Always true for `0-0`.
    fn has_deletions_from(self, id: Id) -> bool {
        self.metadata.max_deleted_id >= id
    }

    /// How many entries were ever added up to and including `id`. Known only for the last id, and
    /// for ids up to the first entry if XDEL has left no gap.
    fn entries_added_up_to(self, id: Id) -> Option<i64> {
        let Self { metadata: StreamMetadata { last_id, entries_added, .. }, first_id, len } = self;
        if id == last_id {
            return Some(entries_added);
        }
        let entries_after = len - i64::from(id == first_id);
        (id <= first_id && !self.has_deletions_from(first_id))
            .then_some(entries_added.saturating_sub(entries_after))
    }
}
