//! A snapshot as a diff: what a shard does around its group. The base's position and its listing
//! are messages, so the base can change before the diff is complete.

use piccolo_ring::group::{Cursor, Effect, Group, Lane};
use piccolo_schema::comparison::{COMPARISON_SNAPSHOT, Comparison};
use piccolo_schema::ids::{Era, NodeId, Version};
use piccolo_schema::slot_message::{Body, SlotMessage};

use crate::replica::Writes;

/// The first byte of a chunk whose next two bytes are the writes to delete and to add.
const COMPARED_CHUNK: u8 = 0;

/// The position and entries of a replica to which a diff can be applied.
pub(crate) type Base = ((Era, Version), Writes);

/// One replica's state as the sender or the receiver of a diff.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Diff {
    /// The replica that the node has read from its disk.
    pub(crate) inactive: Option<Base>,
    /// The position that this follower has reported, and the writes to delete from that base.
    reported: Option<(Era, Version)>,
    deleted: Writes,
    /// For a leader: the snapshot whose receiver has reported its base.
    answered: Option<(u64, Source)>,
    /// Whether a diff has changed the base's entries.
    pub(crate) has_changed_base: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Source {
    Backlog(Version),
    Listing(Writes),
}

impl Diff {
    fn base(&self, group: &Group, entries: Writes) -> Base {
        self.inactive.unwrap_or(((group.era(), group.last()), entries))
    }

    /// Handles a message before the group gets it. Returns whether it is consumed.
    pub(crate) fn intercept(
        &mut self,
        group: &mut Group,
        entries: Writes,
        body: &Body,
        out: &mut Vec<Effect>,
    ) -> bool {
        match body {
            Body::Piece { snapshot: COMPARISON_SNAPSHOT, records } => {
                let (listing, encoded) = records.split_last().unwrap();
                let (snapshot, answer) = Comparison::decode(encoded).unwrap();
                let source = match answer {
                    Comparison::Base(Some((era, last))) if group.backlog_reaches(era, last) => {
                        Source::Backlog(last)
                    }
                    _ => Source::Listing(*listing),
                };
                self.answered = Some((snapshot, source));
                return true;
            }
            Body::Close { .. } if self.reported != Some(self.base(group, entries).0) => {
                group.refuse_snapshot(out);
            }
            _ => {}
        }
        false
    }

    /// Reports the base to the leader of a snapshot that has begun. Its listing is the last byte.
    pub(crate) fn report_base(
        &mut self,
        group: &Group,
        entries: Writes,
        (to, snapshot): (NodeId, u64),
    ) -> Effect {
        let (position, listing) = self.base(group, entries);
        (self.reported, self.deleted) = (Some(position), 0);
        let mut body = Comparison::Base(Some(position)).encode(snapshot);
        if let Body::Piece { records, .. } = &mut body {
            *records = [&records[..], &[listing]].concat().into();
        }
        let message =
            SlotMessage { slot: group.slot(), era: group.era(), term: group.term(), body };
        Effect::Send { to, lane: Lane::Ordinary, message }
    }

    /// Sends one change of the backlog, or one of the two ranges of a comparison.
    pub(crate) fn send_chunk(&mut self, group: &mut Group, entries: Writes, out: &mut Vec<Effect>) {
        let Some((to, snapshot, cursor)) = group.snapshots().next() else { return };
        let Some((_, source)) = self.answered.as_mut().filter(|it| it.0 == snapshot) else {
            return;
        };
        let mut records = Vec::new();
        let next = match source {
            Source::Backlog(sent) => {
                let Some(reached) = group.write_backlog(*sent, 1, &mut records) else {
                    return group.abort_snapshot(to);
                };
                *sent = reached;
                (reached != group.last()).then_some(Cursor::START)
            }
            Source::Listing(base) => {
                let differing = (*base ^ entries) & if cursor.below == 0 { 1 } else { !1 };
                if differing != 0 {
                    records.extend([COMPARED_CHUNK, differing & *base, differing & entries]);
                }
                (cursor.below == 0).then(|| 1.into())
            }
        };
        group.send_snapshot_chunk(to, records.into(), next, out);
    }

    /// Collects a chunk's deletions, and returns the writes that it adds.
    pub(crate) fn collect(&mut self, records: &[u8]) -> Writes {
        let [COMPARED_CHUNK, deleted, added] = *records else { return records[0] };
        self.deleted |= deleted;
        added
    }

    /// The entries after a complete snapshot that adds `staged`.
    pub(crate) fn apply(&mut self, entries: Writes, staged: Writes) -> Writes {
        let base = self.inactive.take().map_or(entries, |(_, inactive)| inactive);
        let result = base & !self.deleted | staged;
        self.has_changed_base |= result != base;
        result
    }
}
