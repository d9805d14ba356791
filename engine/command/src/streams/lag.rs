//! A consumer group's `entries-read` and `lag`. As in Valkey, they can be unknown where XDEL has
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
        let may_skip_trimmed = group.last_delivered < self.first_id;
        let read = self.entries_read_if_valid(group).filter(|_| !may_skip_trimmed);
        let counted = read.map(|read| read.saturating_add(1));
        Group {
            last_delivered: id,
            entries_read: counted
                .or_else(|| self.entries_added_up_to(id))
                .unwrap_or(UNKNOWN_COUNT_OR_TIME),
            ..group
        }
    }

    /// The number of entries that the group has not read yet; `None` if unknown. Entries that were
    /// trimmed unread count until the group's next delivery.
    pub(super) fn lag(self, group: Group<'_>) -> Option<i64> {
        let read = self
            .entries_read_if_valid(group)
            .or_else(|| self.entries_added_up_to(group.last_delivered));
        match self.metadata.entries_added {
            0 => Some(0),
            added => Some(added.saturating_sub(read?)),
        }
    }

    /// The group's `entries-read` counter, unless XDEL may have deleted an unread entry.
    fn entries_read_if_valid(self, group: Group<'_>) -> Option<i64> {
        let is_valid = !self.has_deletions_from(group.last_delivered);
        Some(group.entries_read).filter(|read| is_valid && *read != UNKNOWN_COUNT_OR_TIME)
    }

    /// Whether the stream has entries, and XDEL has deleted one with this id or a greater one.
    fn has_deletions_from(self, id: Id) -> bool {
        self.len > 0 && self.metadata.max_deleted_id >= id.max(Id(1))
    }

    /// How many entries were ever added up to and including `id`. Known only for the last id, and
    /// for ids up to the first entry if XDEL has deleted no later one.
    fn entries_added_up_to(self, id: Id) -> Option<i64> {
        let Self { metadata, first_id, len } = self;
        if id == metadata.last_id || len == 0 {
            return (id <= metadata.last_id).then_some(metadata.entries_added);
        }
        let precedes_gap =
            self.has_deletions_from(first_id) || id != Id::ZERO && id < metadata.max_deleted_id;
        let entries_after = len - i64::from(id == first_id);
        (id <= first_id && !precedes_gap)
            .then_some(metadata.entries_added.saturating_sub(entries_after))
    }
}
