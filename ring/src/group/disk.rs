//! A replica's own disk: how much of the replica is durable, and what waits for an fsync.
//!
//! The caller logs every change and config in order. When the replica
//! [requests an fsync](Group::take_fsync_request), the caller also logs the term, and reports the
//! end of the fsync with [`Group::on_durable`]. Each message travels with its [`Group::disk_info`].

use piccolo_schema::ids::{Era, NodeId, Term, Version};
use piccolo_schema::slot_message::{Body, DiskInfo};

use super::{Effect, Group, Lane, LeaseGrants, Role};

/// Whether the changes that a replica has applied count toward a commit before they are durable.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum DiskMode {
    /// They count: the WAL has them, and fsyncs them soon.
    Periodic,
    /// They do not count, by the fsync policy.
    Always,
    /// They do not count: the disk is slow, full or failing, or the WAL skips the slot.
    Behind,
}

/// The state of a replica at the start of an fsync.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FsyncPoint {
    era: Era,
    term: Term,
    /// Zero if the WAL lacks the last change.
    last: Version,
}

/// How much of a replica is durable in its current era.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Disk {
    pub(super) mode: DiskMode,
    /// The last change that a requested fsync has covered. Later ones may be durable too.
    pub(super) durable: Version,
    pub(super) durable_term: Term,
    pub(super) wants_fsync: bool,
    /// The term in which this replica has voted, but not told the candidate yet.
    pub(super) unsent_vote: Option<Term>,
    /// The replica has not caught up since a crash, and may lack changes that it acknowledged.
    pub(super) may_have_forgotten: bool,
}

impl Disk {
    /// A disk that is not known to hold anything.
    pub(super) fn new(mode: DiskMode) -> Self {
        Self {
            mode,
            durable: Version::ZERO,
            durable_term: Term(0),
            wants_fsync: false,
            unsent_vote: None,
            may_have_forgotten: false,
        }
    }
}

impl Group {
    /// Makes this a replica with a disk, or updates the disk's mode.
    #[inline]
    pub fn enable_disk(&mut self, mode: DiskMode) {
        self.disk.get_or_insert(Disk::new(mode)).mode = mode;
    }

    /// Whether the replica has requested an fsync since the last call. The caller may ignore a
    /// request: it is repeated as long as something waits for it.
    #[inline]
    pub fn take_fsync_request(&mut self) -> bool {
        self.disk.as_mut().is_some_and(|disk| std::mem::take(&mut disk.wants_fsync))
    }

    /// What an fsync makes durable if it starts now: the term, and with `has_logged_changes` also
    /// all changes and the config.
    pub fn fsync_point(&self, has_logged_changes: bool) -> FsyncPoint {
        let last = if has_logged_changes { self.last() } else { Version::ZERO };
        FsyncPoint { era: self.era, term: self.term, last }
    }

    /// Handles the end of an fsync: sends the vote or acknowledgement that waited for it, or counts
    /// this replica's own.
    pub fn on_durable(
        &mut self,
        point: FsyncPoint,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        let (last, withheld_placeholder) = (self.last(), self.has_undurable_placeholder());
        let Some(disk) = self.disk.as_mut().filter(|_| point.era == self.era) else { return };
        // Since the fsync began, the entries may have been dropped, and a snapshot installed.
        let is_of_dropped_entries =
            point.last > last || disk.durable == Version::ZERO && point.last < self.config_at;
        let has_advanced = point.last > disk.durable && !is_of_dropped_entries;
        if has_advanced {
            disk.durable = point.last;
        }
        disk.durable_term = disk.durable_term.max(point.term);
        if disk.unsent_vote.take_if(|term| *term <= point.term) == Some(self.term) {
            self.send_vote_when_durable(out);
        }
        if withheld_placeholder {
            self.probe_waiting(&self.config.voters, out);
        }
        self.allocate_leader_state();
        match self.role {
            Role::Leader(_) | Role::Creator(_) => self.commit_majority_acked(out),
            Role::Candidate(_) => self.count_votes(grants, out),
            Role::Follower { leader, .. } if has_advanced && leader.is_some() => {
                self.send_ack(leader, grants, out);
            }
            Role::Follower { .. } => {}
        }
    }

    /// What accompanies a message that this replica has just emitted for `to`.
    #[inline]
    pub fn disk_info(&self, to: NodeId, body: &Body) -> DiskInfo {
        match (body, &self.disk, &self.role) {
            (Body::Append { .. }, _, Role::Leader(leader)) if leader.awaits_fsync_of(to) => {
                DiskInfo::FsyncRequest
            }
            (Body::Close { .. }, _, Role::Leader(leader)) => DiskInfo::ElectedAt(leader.elected_at),
            (Body::Ack { member: true, .. }, Some(disk), _) => {
                // A replica that forgot the term could seem to catch up, with a deposed leader.
                let applied_counts = self.applied_counts() && disk.durable_term >= self.term;
                DiskInfo::Position { durable: disk.durable, applied_counts }
            }
            (Body::Vote { .. }, ..) if self.may_have_forgotten() => DiskInfo::MayHaveForgotten,
            (Body::Stand(_), Some(_), _) => DiskInfo::VotesSeparately,
            _ => DiskInfo::None,
        }
    }

    /// The term and the last change that this replica takes for durable; `None` without a disk.
    pub fn durable_state(&self) -> Option<(Term, Version)> {
        self.disk.map(|disk| (disk.durable_term, disk.durable))
    }

    /// The last change that this replica has in every election in which it votes.
    #[inline]
    pub(super) fn durable(&self) -> Version {
        self.disk.map_or(self.last, |disk| disk.durable)
    }

    #[inline]
    pub(super) fn applied_counts(&self) -> bool {
        self.disk.is_none_or(|disk| disk.mode == DiskMode::Periodic)
    }

    /// Requests an fsync, unless all changes are durable.
    pub(super) fn fsync_changes(&mut self) {
        if let Some(disk) = &mut self.disk {
            disk.wants_fsync |= disk.durable < self.last;
        }
    }

    /// Requests an fsync if a term's first change, a config or a snapshot is not durable yet.
    #[inline]
    pub(super) fn fsync_new_term_or_config(&mut self) {
        if self.durable().term < self.last.term || self.durable() < self.config_at {
            self.fsync_changes();
        }
    }

    /// Returns whether the term is durable, and requests an fsync if it is not.
    pub(super) fn fsync_term(&mut self) -> bool {
        let Some(disk) = &mut self.disk else { return true };
        disk.wants_fsync |= disk.durable_term < self.term;
        disk.durable_term >= self.term
    }

    /// Sends this term's vote once the term is durable. The vote itself is not stored: a resumed
    /// replica counts as having voted.
    pub(super) fn send_vote_when_durable(&mut self, out: &mut Vec<Effect>) {
        if self.fsync_term() {
            self.send(self.voted_for, Lane::Ordinary, Body::Vote { pre: false }, out);
        } else if let Some(disk) = &mut self.disk {
            disk.unsent_vote = Some(self.term);
        }
    }
}
