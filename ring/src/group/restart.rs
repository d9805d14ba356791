//! Restarts of durable voters. A vote belongs to a data directory: the next instance in that
//! directory resumes the replica, and takes the place of the earlier instance in every config.

use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{Config, DiskInfo, SlotMessage};

use super::disk::{Disk, DiskMode};
use super::placeholder::VoteReservation;
use super::progress::{Progress, Stage};
use super::{Effect, Group, Role};

impl Group {
    /// Creates a follower from the durable state of an earlier instance in the same directory.
    /// `may_have_forgotten` means that the instance may have acknowledged changes after `last`.
    pub fn from_disk(
        me: NodeId,
        slot: Slot,
        (era, term): (Era, Term),
        last: Version,
        config: Config,
        may_have_forgotten: bool,
    ) -> Self {
        let term = term.max(last.term);
        let disk = Disk {
            durable: last,
            durable_term: term,
            may_have_forgotten,
            ..Disk::new(DiskMode::Behind)
        };
        let mut group = Self {
            // The earlier instance may have voted in this term.
            voted_for: me,
            last,
            config,
            config_at: last,
            // The earlier instance may have led, and been the only one to hold a placeholder.
            vote_reservation: VoteReservation::Proposed,
            disk: Some(disk),
            ..Self::new_empty(me, slot, era, term)
        };
        rebind_config(&mut group.config, me);
        group
    }

    /// Gives `instance` the place of another instance of its directory, if the config has one. A
    /// leader forgets all that the other instance has acknowledged, and probes the new one.
    ///
    /// Call it for each new instance, and for all instances when the config has changed.
    pub fn rebind(&mut self, instance: NodeId, out: &mut Vec<Effect>) {
        rebind_config(&mut self.config, instance);
        let Role::Leader(leader_state) = &mut self.role else { return };
        if let Some(previous_config) = &mut leader_state.previous_config {
            rebind_config(previous_config, instance);
        }
        let is_replaced =
            |node: NodeId| node.directory() == instance.directory() && !self.config.has(node);
        if leader_state.progress_mut(instance).is_none()
            && let Some(progress) =
                leader_state.followers.iter_mut().find(|it| is_replaced(it.node))
        {
            if leader_state.removed_voter == Some(progress.node) {
                leader_state.removed_voter = Some(instance);
            }
            let added_in_config = progress.added_in_config;
            *progress = Progress { added_in_config, ..Progress::probing(instance) };
            self.send_empty_append(instance, out);
        }
    }

    /// Makes a leader stop probing a voter that keeps its vote while it is down, and
    /// [retain](Self::retain_backlog) changes for it. That ends when the voter is back.
    pub fn suspend_replication_to(&mut self, voter: NodeId) {
        if let Role::Leader(leader_state) = &mut self.role
            && let Some(progress) = leader_state.progress_mut(voter).filter(|it| !it.is_suspended)
        {
            (progress.stage, progress.is_suspended) = (Stage::Asked, true);
            self.retain_backlog();
        }
    }

    /// Whether this replica has not caught up since a crash, and so may lack changes that it has
    /// acknowledged.
    pub fn may_have_forgotten(&self) -> bool {
        self.disk.is_some_and(|disk| disk.may_have_forgotten)
    }

    /// Whether the leader that sends `message` was elected without a change that this replica knows
    /// to be committed.
    pub fn has_commits_unknown_to(&self, message: &SlotMessage, info: DiskInfo) -> bool {
        message.era == self.era
            && self.committed.term < message.term
            && matches!(info, DiskInfo::ElectedAt(last) if last < self.committed)
    }

    /// Records that this replica has all changes of a leader that knows this instance.
    #[inline]
    pub(super) fn on_caught_up(&mut self) {
        if let Some(disk) = &mut self.disk {
            disk.may_have_forgotten = false;
        }
    }
}

/// Whether `nodes` has any instance of the directory of `node`.
pub(super) fn has_directory_of(nodes: &[NodeId], node: NodeId) -> bool {
    nodes.iter().any(|other| other.directory() == node.directory())
}

/// A leader of an earlier release may list two instances of a directory. Only one is replaced, so
/// that no replica counts twice.
fn rebind_config(config: &mut Config, instance: NodeId) {
    if !config.has(instance) {
        let mut members = config.voters.iter_mut().chain(&mut config.learners);
        if let Some(member) = members.find(|it| it.directory() == instance.directory()) {
            *member = instance;
        }
    }
}
