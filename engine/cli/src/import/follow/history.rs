//! What one session must know of earlier ones. A new snapshot replaces the target's copy, which may
//! be the only one, so the source has to show first that it has lost no copied write.

use std::collections::BTreeSet;
use std::time::Instant;

use super::link::Position;
use super::now;
use crate::transfer::remote::info::Info;

/// What has been followed so far.
pub(super) struct History {
    /// For each master, the end of the last write that has added data to the target.
    pub(super) positions: Vec<Position>,
    /// Until this instant, these masters had all slots.
    pub(super) complete_at: Instant,
    /// The host and port of each replica that a source without a cluster has had.
    pub(super) replicas: BTreeSet<String>,
}

impl History {
    pub(super) fn new() -> Self {
        Self { positions: Vec::new(), complete_at: now(), replicas: BTreeSet::new() }
    }

    /// What the master must have reached when its snapshot is requested. A new master gets the
    /// start of its own history, so that a restart until then is noticed.
    pub(super) fn required_position(&self, master: &Info) -> Option<Position> {
        let id = master.replication_id().filter(|_| !self.positions.is_empty())?;
        let start = Position { replication_id: id.into(), offset: 0 };
        Some(self.position_of(master).cloned().unwrap_or(start))
    }

    /// `None` for a new master.
    fn position_of(&self, master: &Info) -> Option<&Position> {
        self.positions.iter().find(|it| it.is_reached_by(master))
    }

    /// Whether each position is reached by a master, and no new master can have lost migrated keys
    /// in a restart.
    pub(super) fn is_continued_by(&self, masters: &[&Info]) -> bool {
        let seconds = Some((now() - self.complete_at).as_secs());
        let is_reached = |position: &Position| masters.iter().any(|it| position.is_reached_by(it));
        let is_intact =
            |it: &&Info| self.position_of(it).is_some() || it.uptime_seconds() > seconds;
        self.positions.is_empty()
            || self.positions.iter().all(is_reached) && masters.iter().all(is_intact)
    }
}
