//! Keeps reading the shards' streams into a sink, and makes a cut whenever it is asked to.

use std::path::Path;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, Slot};
use piccolo_wal::cluster_backup::message::HOLD_LEASE;

use super::follow::LEASE_MIN;
use super::{Backup, PieceSink};
use crate::backup::BackupError;
use crate::backup::node::Node;
use crate::deadline::Deadline;

/// A point up to which the sink has all changes. They are committed, so every later read sees them.
pub(crate) struct Cut {
    /// The payload of `FUNCTION DUMP`.
    pub(crate) libraries: Vec<u8>,
    pub(crate) key_count: u64,
    /// Whether a slot has another stream than at the last cut, so its deletions may be missing.
    pub(crate) has_moved_slots: bool,
}

pub(crate) struct Watcher<'a, S: PieceSink> {
    backup: Backup<'a, S>,
    lease: Duration,
    /// Each stream of the last cut, with the bitmap of its slots.
    streams: Vec<(u64, Vec<u8>)>,
    /// The cluster that must stay the same, if the eras of its slots need not.
    cluster: Option<ClusterId>,
}

impl<'a, S: PieceSink> Watcher<'a, S> {
    /// `path` is for messages about the sink.
    pub(crate) fn start(node: &'a mut Node, sink: S, path: &'a Path) -> Result<Self, BackupError> {
        let backup = Backup::start(node, sink, path, true)?;
        Ok(Self { backup, lease: LEASE_MIN, streams: Vec::new(), cluster: None })
    }

    /// Takes a slot that was recreated empty for one that has a new leader, as suits a cache.
    pub(crate) fn accept_lost_slots(&mut self) -> Result<(), BackupError> {
        self.cluster = self.backup.node.cluster()?;
        self.backup.starts.accepts_new_eras = self.cluster.is_some();
        Ok(())
    }

    /// Reads once from each shard, so that its queue does not overflow. Returns whether a shard has
    /// more.
    pub(crate) fn read(&mut self) -> Result<bool, BackupError> {
        self.backup.read_all_shards()?;
        self.backup.begin_segment();
        Ok(self.backup.reports().any(|it| it.pending > 0))
    }

    /// Reads up to a new cut, and returns the sink. Later changes go to `next_sink`.
    pub(crate) fn cut(&mut self, next_sink: S) -> Result<(Cut, S), BackupError> {
        let Self { backup, lease, cluster, .. } = self;
        backup.deadline = Deadline::after(backup.node.timeout + HOLD_LEASE);
        let libraries = backup.read_until_cut(|backup| backup.coordinated_cut(lease))?;
        if cluster.is_some() && backup.node.cluster()?.is_some_and(|it| Some(it) != *cluster) {
            return Err(BackupError::Recovered(Slot::default()));
        }
        let streams = backup.reports().map(|it| (it.stream, it.slots.to_bitmap())).collect();
        let cut = Cut {
            libraries,
            key_count: backup.reports().map(|it| it.key_count).sum(),
            has_moved_slots: std::mem::replace(&mut self.streams, streams) != self.streams,
        };
        backup.begin_segment();
        Ok((cut, std::mem::replace(&mut backup.writer, next_sink)))
    }
}

impl<S: PieceSink> Drop for Watcher<'_, S> {
    fn drop(&mut self) {
        self.backup.close_streams();
    }
}
