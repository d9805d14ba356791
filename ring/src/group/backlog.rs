//! Changes kept until every follower has acknowledged them.

use std::collections::VecDeque;

use piccolo_schema::ids::Version;
use piccolo_schema::slot_message::{Change, ChangeKind, Changes};

/// Bytes of changes that a small slot keeps for its followers. A follower that needs more gets the
/// slot again; at 61 keys of some hundred bytes per slot a snapshot is no larger than this. All
/// slots of a node together keep 256 MiB, if each is written while a follower is away.
const BACKLOG_BYTES_MIN: usize = 16 << 10;
/// A large slot keeps this part of its size, up to what one frame takes.
const SLOT_SHARE: usize = 8;
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// The last changes of a slot, each with the version before it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Backlog {
    changes: VecDeque<(Version, Change)>,
    bytes: usize,
    pub(super) slot_bytes: usize,
}

impl Backlog {
    pub(super) fn push(&mut self, prev: Version, change: Change) {
        self.bytes += weight(&change);
        self.changes.push_back((prev, change));
        let bytes_max = (self.slot_bytes / SLOT_SHARE).clamp(BACKLOG_BYTES_MIN, BACKLOG_BYTES_MAX);
        while self.bytes > bytes_max {
            self.pop();
        }
    }

    /// Forgets what everybody has.
    pub(super) fn trim(&mut self, acked_by_all: Version) {
        while self.changes.front().is_some_and(|(_, change)| change.version <= acked_by_all) {
            self.pop();
        }
    }

    /// See [`super::Group::touch`].
    pub(super) fn touch(&self) -> u64 {
        self.changes.front().map_or(0, |(prev, _)| prev.seq)
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The changes that follow `last`, if all of them are here.
    pub(super) fn after(&self, last: Version) -> Option<Changes> {
        let start = self.changes.iter().position(|(prev, _)| *prev == last)?;
        Some(self.changes.range(start..).map(|(_, change)| change.clone()).collect())
    }

    fn pop(&mut self) {
        if let Some((_, change)) = self.changes.pop_front() {
            self.bytes -= weight(&change);
        }
    }
}

fn weight(change: &Change) -> usize {
    64 + match &change.kind {
        ChangeKind::Data(records) => records.len(),
        ChangeKind::Empty | ChangeKind::Config(_) => 0,
    }
}
