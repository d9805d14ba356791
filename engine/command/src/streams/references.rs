//! What the removal of an entry does about the consumer groups that still refer to it.

use std::collections::BTreeSet;

use super::id::Id;
use super::layout::{Stream, StreamEditor};
use crate::arguments::match_keyword;

/// `KEEPREF | DELREF | ACKED`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum ReferencePolicy {
    /// The entry stays in the pending entries lists.
    #[default]
    Keep,
    /// The entry is also removed from the pending entries lists.
    Delete,
    /// The entry is removed only if every group has read and acknowledged it.
    OnlyAcknowledged,
}

impl ReferencePolicy {
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let choices =
            [("keepref", Self::Keep), ("delref", Self::Delete), ("acked", Self::OnlyAcknowledged)];
        match_keyword(word, choices).ok()
    }
}

/// Those of the ascending `ids` that some group has yet to read or to acknowledge.
pub(super) fn referenced_among(stream: Stream<'_>, ids: &[Id]) -> BTreeSet<Id> {
    let last_read = stream.groups().map(|group| group.last_delivered).min();
    let (read, unread) =
        ids.split_at(ids.partition_point(|id| last_read.is_none_or(|it| *id <= it)));
    let mut referenced: BTreeSet<_> = unread.iter().copied().collect();
    referenced.extend(stream.groups().flat_map(|group| stream.pending_among(group.name, read)));
    referenced
}

/// Removes the pending entries that `select` gives for each group.
pub(super) fn remove_from_groups(
    stream: &mut StreamEditor<'_, '_>,
    select: impl Fn(Stream<'_>, &[u8]) -> Vec<Id>,
) {
    let groups: Vec<_> = stream.as_stream().groups().map(|group| group.name.to_vec()).collect();
    for group in groups {
        let ids = select(stream.as_stream(), &group);
        stream.remove_all_pending(&group, &ids);
    }
}

/// The ids of the entries that are not [referenced](referenced_among), in ascending order, up to
/// `last`.
pub(super) fn unreferenced_ids(stream: Stream<'_>, last: Id) -> impl Iterator<Item = Id> {
    let ids = Id::ZERO..=stream.groups().map(|group| group.last_delivered).fold(last, Id::min);
    let mut lists: Vec<_> = stream
        .groups()
        .map(|group| stream.pending_in_range(group.name, None, ids.clone()).peekable())
        .collect();
    stream.entries(ids).map(|entry| entry.id).filter(move |id| {
        lists.iter_mut().all(|list| {
            while list.next_if(|pending| pending.id < *id).is_some() {}
            list.peek().is_none_or(|pending| pending.id != *id)
        })
    })
}
