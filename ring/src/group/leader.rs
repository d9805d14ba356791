//! The leader's side of replication: sending changes, recording acknowledgements, and catching
//! followers up.

use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Changes, Config, Records};
use smallvec::SmallVec;

use super::backlog::Backlog;
use super::progress::{FollowerPosition, Progress, Stage};
use super::restart::has_directory_of;
use super::transfer::Transfer;
use super::{Effect, Group, Lane, LeaseGrants, Role};

/// The maximum number of changes in one catch-up message.
const CATCH_UP_CHANGES_MAX: usize = 256;

/// Returns the records of a change that lie behind a snapshot's cursor. The snapshot has passed
/// them, so its receiver must be sent them separately. `None` for changes without entries.
pub(super) type SnapshotCursorFilter<'a> = Option<&'a mut dyn FnMut(u64) -> Option<Records>>;

/// The state that only a leader has.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct LeaderState {
    /// The replication progress of each follower, learners included. Usually two, stored inline
    /// because every acknowledgement reads them.
    pub(super) followers: SmallVec<[Progress; 2]>,
    /// The latest changes, from which a lagging follower catches up without a snapshot.
    pub(super) backlog: Backlog,
    /// The last change of this term that is known to be durable on a majority.
    pub(super) durable_commit: Version,
    /// The last change for which fsyncs were requested.
    pub(super) fsync_target: Version,
    /// This replica's last change before its term.
    pub(super) elected_at: Version,
    /// The leader transfer that waits for its target to catch up. The leader does not serve
    /// meanwhile.
    pub(super) transfer: Option<Transfer>,
    /// The last committed config before this leader's latest config change, for reverting it.
    pub(super) previous_config: Option<Config>,
    /// The voter that a placeholder replaces, as long as it is sent no changes.
    pub(super) replaced_voter: Option<NodeId>,
    /// The voter that the uncommitted config removes or demotes.
    pub(super) removed_voter: Option<NodeId>,
}

impl LeaderState {
    /// Starts every follower as probing, except `transferred_from`, which is known to be at `last`.
    pub(super) fn new(others: &[NodeId], transferred_from: NodeId, last: Version) -> Self {
        let progress = |node: &NodeId| {
            if *node == transferred_from {
                Progress::replicating_from(*node, last)
            } else {
                Progress::probing(*node)
            }
        };
        Self {
            followers: others.iter().map(progress).collect(),
            backlog: Backlog::default(),
            durable_commit: Version::ZERO,
            fsync_target: Version::ZERO,
            elected_at: last,
            transfer: None,
            previous_config: None,
            replaced_voter: None,
            removed_voter: None,
        }
    }

    /// Touches the followers and the backlog to warm the cache. The number is meaningless.
    pub(super) fn prefetch(&self) -> u64 {
        let acked = |progress: &Progress| progress.acked.seq;
        let followers = self.followers.iter().fold(0, |all, progress| all ^ acked(progress));
        followers ^ self.backlog.prefetch()
    }

    /// The link that messages to this follower must take.
    fn lane_to_follower(&self, node: NodeId) -> Lane {
        let progress = self.followers.iter().find(|progress| progress.node == node);
        progress.map_or(Lane::Ordinary, |progress| progress.lane)
    }

    fn active_followers(&self) -> impl Iterator<Item = &Progress> {
        self.followers.iter().filter(|progress| !progress.is_suspended)
    }

    pub(super) fn progress_mut(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.followers.iter_mut().find(|progress| progress.node == node)
    }
}

impl Group {
    /// Each other voter, with the last version that it has acknowledged. Empty unless this replica
    /// leads.
    pub fn acked_versions(&self) -> impl Iterator<Item = (NodeId, Version)> {
        let state = if let Role::Leader(state) = &self.role { Some(&**state) } else { None };
        let followers = state.into_iter().flat_map(LeaderState::active_followers);
        let voters = followers.filter(|progress| self.config.has_voter(progress.node));
        voters.map(|progress| (progress.node, progress.acked))
    }

    /// Appends and replicates a change that the serving leader has made under
    /// [`Self::next_version`]. `behind_cursor` returns the change's records that lie behind a given
    /// snapshot cursor.
    pub fn append(
        &mut self,
        records: Records,
        behind_cursor: &mut dyn FnMut(u64) -> Option<Records>,
        out: &mut Vec<Effect>,
    ) {
        debug_assert!(self.serves());
        self.append_change(ChangeKind::Data(records), Some(behind_cursor), out);
    }

    /// As [`Self::append`], for a change larger than [`CHANGE_BYTES_MAX`]. The change is not sent.
    /// Instead every follower gets a snapshot, which is sent in chunks.
    ///
    /// [`CHANGE_BYTES_MAX`]: piccolo_schema::limits::CHANGE_BYTES_MAX
    pub fn append_unsent(&mut self, out: &mut Vec<Effect>) {
        debug_assert!(self.serves());
        self.advance_last_version(self.next_version());
        self.allocate_leader_state();
        let Role::Leader(leader_state) = &mut self.role else { return };
        leader_state.backlog.clear();
        leader_state.followers.iter_mut().for_each(|progress| progress.stage = Stage::Lacks);
        self.commit_without(&[]);
        self.commit_majority_acked(out);
    }

    /// Makes `change` the last, sends it to the replicating followers, keeps it in the backlog, and
    /// commits what a majority holds. A snapshot's receiver gets only the records behind its
    /// cursor.
    pub(super) fn replicate(
        &mut self,
        change: Change,
        mut behind_cursor: SnapshotCursorFilter<'_>,
        out: &mut Vec<Effect>,
    ) {
        self.allocate_leader_state();
        let prev = self.last;
        self.advance_last_version(change.version);
        let (era, term, slot, committed) = (self.era, self.term, self.slot, self.committed);
        let Role::Leader(leader_state) = &mut self.role else { return };
        let mut send = |to, lane, body| {
            let message = piccolo_schema::slot_message::SlotMessage { slot, era, term, body };
            out.push(Effect::Send { to, lane, message });
        };
        for progress in &mut leader_state.followers {
            match progress.stage {
                Stage::Follows => {
                    let changes = Changes::from_buf([change.clone()]);
                    send(progress.node, progress.lane, Body::Append { prev, committed, changes });
                    progress.sent = change.version;
                }
                Stage::Snapshot { snapshot, cursor } => {
                    if let Some(records) =
                        behind_cursor.as_mut().and_then(|behind_cursor| behind_cursor(cursor.below))
                    {
                        send(progress.node, Lane::Bulk, Body::Piece { snapshot, records });
                    }
                }
                Stage::Asked | Stage::Lacks => {}
            }
        }
        let needs_ack = matches!(change.kind, ChangeKind::Data(_)) && self.config.majority() > 1;
        if !leader_state.followers.is_empty() {
            leader_state.backlog.push_as_leader(prev, change);
        }
        self.commit_without(&[]);
        if !needs_ack {
            self.commit_majority_acked(out);
        }
    }

    /// Records a follower's position and lease epoch, catches it up if it was probed, trims the
    /// backlog, and commits. `None` means it holds no replica, so it needs a snapshot. A sender
    /// that is no follower is probed or dismissed. Does nothing unless this replica leads.
    pub(super) fn receive_ack(
        &mut self,
        from: NodeId,
        position: Option<FollowerPosition>,
        out: &mut Vec<Effect>,
    ) {
        self.allocate_leader_state();
        let term = self.term;
        let Role::Leader(leader_state) = &mut self.role else { return };
        let Some(progress) = leader_state.followers.iter_mut().find(|p| p.node == from) else {
            if position.is_some() {
                self.probe_or_dismiss(from, out);
            }
            return;
        };
        progress.is_suspended = false;
        let Some(FollowerPosition { last_version, lease_epoch, config_version, disk }) = position
        else {
            // The follower refused the snapshot or lost the slot. The caller starts a new snapshot.
            (progress.stage, progress.acked) = (Stage::Lacks, Version::ZERO);
            return;
        };
        if config_version < progress.added_in_config {
            // From a replica of an earlier config, which may have been dropped since.
            if progress.stage == Stage::Asked {
                progress.stage = Stage::Lacks;
            }
            return;
        }
        if last_version.term == term {
            // One acknowledgement may overtake another on the other link.
            progress.acked_lease_epoch = progress.acked_lease_epoch.max(Some(lease_epoch));
        }
        if last_version >= progress.acked || progress.stage == Stage::Asked {
            progress.disk = disk;
        }
        match progress.stage {
            Stage::Follows => {
                // A repeated position does not count as progress: after a lost change, a follower
                // answers every later change with the same position.
                if last_version <= progress.sent && last_version > progress.acked {
                    (progress.acked, progress.has_advanced_since_tick) = (last_version, true);
                }
                if progress.lane == Lane::Bulk && progress.acked >= progress.unacked_snapshot {
                    progress.unacked_snapshot = Version::ZERO;
                }
                if progress.acked == progress.sent {
                    progress.lane = Lane::Ordinary;
                }
            }
            Stage::Asked => self.catch_up(from, last_version, out),
            Stage::Lacks | Stage::Snapshot { .. } => {}
        }
        self.trim_backlog();
        self.commit_majority_acked(out);
    }

    /// Whether this leader must not catch `node` up yet.
    ///
    /// A replica without a vote never campaigns, and votes for no candidate that is behind it. So
    /// it must not get ahead while a voter may have a config in which it has a vote: the one before
    /// its removal, or an uncommitted one of an earlier term.
    pub(super) fn withholds_changes_from(&self, node: NodeId) -> bool {
        matches!(&self.role, Role::Leader(it) if it.removed_voter == Some(node))
            || self.committed.term < self.term && self.config.learners.contains(&node)
            || self.has_undurable_placeholder()
    }

    /// Probes those of `nodes` that wait to catch up, and now may.
    pub(super) fn probe_waiting(&self, nodes: &[NodeId], out: &mut Vec<Effect>) {
        for progress in nodes.iter().filter_map(|node| self.progress(*node)) {
            if progress.stage == Stage::Asked && !self.withholds_changes_from(progress.node) {
                self.send_empty_append(progress.node, out);
            }
        }
    }

    /// Sends a follower at version `last` the missing changes from the backlog and resumes
    /// replicating to it. If the backlog lacks them, marks it as needing a snapshot.
    fn catch_up(&mut self, node: NodeId, last: Version, out: &mut Vec<Effect>) {
        if self.withholds_changes_from(node) {
            return;
        }
        let (current, committed) = (self.last, self.committed);
        let Role::Leader(leader_state) = &mut self.role else { return };
        let from_backlog = if last == current {
            Some(Changes::new())
        } else {
            leader_state.backlog.changes_after(last)
        };
        let Some(progress) = leader_state.progress_mut(node) else { return };
        let Some(changes) = from_backlog else {
            progress.stage = Stage::Lacks;
            return;
        };
        let Progress { acked_lease_epoch, added_in_config, disk, .. } = *progress;
        let follows = Progress::replicating_from(node, last);
        *progress = Progress { added_in_config, acked_lease_epoch, disk, sent: current, ..follows };
        self.end_backlog_retention_if_unneeded();
        let mut prev = last;
        for part in changes.chunks(CATCH_UP_CHANGES_MAX) {
            let body = Body::Append { prev, committed, changes: part.into() };
            prev = part[part.len() - 1].version;
            self.send(node, Lane::Ordinary, body, out);
        }
    }

    /// Drops the changes that every follower has acknowledged from a leader's backlog.
    fn trim_backlog(&mut self) {
        if let Role::Leader(leader_state) = &mut self.role
            && let Some(acked) =
                leader_state.active_followers().map(|progress| progress.acked).min()
        {
            leader_state.backlog.drop_acknowledged(acked);
        }
    }

    /// Stops retaining acknowledged changes unless a voter is down and expected back.
    pub(super) fn end_backlog_retention_if_unneeded(&mut self) {
        let has_placeholder = self.placeholder().is_some();
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.backlog.is_retained &=
                has_placeholder || leader_state.followers.iter().any(|it| it.is_suspended);
        }
    }

    /// Replies to an out-of-date replica: probes it if it is a member, and dismisses it if its
    /// removal is committed.
    pub(super) fn probe_or_dismiss(&self, node: NodeId, out: &mut Vec<Effect>) {
        if self.config.has(node) {
            self.send_empty_append(node, out);
        } else if self.config_committed()
            && !has_directory_of(&self.config.voters, node)
            && !has_directory_of(&self.config.learners, node)
        {
            self.send(node, Lane::Ordinary, Body::Dismiss(self.config.version), out);
        }
    }

    /// Sends an empty append, which the follower answers with its position.
    pub(super) fn send_empty_append(&self, node: NodeId, out: &mut Vec<Effect>) {
        let body =
            Body::Append { prev: self.last, committed: self.committed, changes: Changes::new() };
        // Use the lane of the messages in flight. A probe that overtook the end of a snapshot would
        // make the follower appear to need another.
        let lane = match &self.role {
            Role::Leader(leader_state) => leader_state.lane_to_follower(node),
            Role::Follower { .. } | Role::Candidate(_) | Role::Creator(_) => Lane::Ordinary,
        };
        self.send(node, lane, body, out);
    }

    /// The link to `node` was reconnected, so messages in flight are lost. A leader probes its
    /// follower on that node, or restarts its snapshot.
    pub fn link_renewed(&mut self, node: NodeId, out: &mut Vec<Effect>) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        let Some(progress) = leader_state.progress_mut(node) else { return };
        progress.stage = match progress.stage {
            Stage::Snapshot { .. } | Stage::Lacks => Stage::Lacks,
            Stage::Asked | Stage::Follows => Stage::Asked,
        };
        (progress.lane, progress.is_suspended) = (Lane::Ordinary, false);
        if progress.stage == Stage::Asked {
            self.send_empty_append(node, out);
        }
    }

    /// Probes the followers that are stalled or lack a lease epoch, and retransmits or times out a
    /// leader transfer. Call it periodically unless the group [is quiet](Self::is_quiet).
    pub fn tick(&mut self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) {
        self.resend_timeout_now(grants, out);
        let Role::Leader(leader_state) = &mut self.role else { return };
        let mut to_probe = Vec::new();
        let mut is_commit_overdue = false;
        for progress in leader_state.followers.iter_mut().filter(|it| !it.is_suspended) {
            let has_advanced = std::mem::take(&mut progress.has_advanced_since_tick);
            is_commit_overdue |= !has_advanced;
            let has_unacked = progress.stage == Stage::Follows && progress.acked != progress.sent;
            if has_unacked && !has_advanced {
                progress.stage = Stage::Asked;
            }
            // Also probe a replicating follower whose lease epoch is unknown.
            let unconfirmed =
                progress.stage == Stage::Follows && progress.acked_lease_epoch.is_none();
            if progress.stage == Stage::Asked
                || unconfirmed
                || is_undurable_learner(&self.config, progress)
            {
                to_probe.push(progress.node);
            }
        }
        for node in to_probe {
            self.send_empty_append(node, out);
        }
        self.retransmit_fsync_requests(is_commit_overdue, out);
        self.abort_overdue_transfer(out);
    }

    /// Whether nothing needs retransmitting: a leader has no transfer and its followers have
    /// acknowledged everything, or a follower knows its leader and is receiving no snapshot.
    pub fn is_quiet(&self) -> bool {
        match &self.role {
            Role::Leader(leader_state) => {
                let has_all = |p: &Progress| {
                    p.stage == Stage::Follows
                        && p.acked == self.last
                        && p.acked_lease_epoch.is_some()
                        && !is_undurable_learner(&self.config, p)
                };
                leader_state.transfer.is_none()
                    && leader_state.active_followers().all(has_all)
                    && !leader_state.awaits_fsyncs()
                    && (self.committed == self.last || !self.has_disks())
            }
            Role::Follower { leader, staged_snapshot } => {
                leader.is_some() && staged_snapshot.is_none()
            }
            Role::Creator(_) => true,
            Role::Candidate(_) => false,
        }
    }
}

/// Whether a learner has caught up in memory, and its promotion waits for its disk.
#[inline]
fn is_undurable_learner(config: &Config, progress: &Progress) -> bool {
    config.learners.contains(&progress.node)
        && progress.stage == Stage::Follows
        && progress.durable().term < progress.acked.term
}
