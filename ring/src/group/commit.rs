//! The commit rule, and the fsyncs that a leader requests to satisfy it.
//!
//! A change is committed once it is durable on a majority, as in Raft. A replica without a disk
//! never votes after a restart, so whatever it has applied counts as durable.
//!
//! A change of entries is also committed once an *applied quorum* has it in memory: so many voters
//! that every majority includes two of them, of which one may forget the change in a crash. So a
//! healthy group waits for no fsync.
//!
//! Either way, a commit also waits for each follower with a [read permit](super::permits).

use piccolo_schema::ids::{NodeId, Version};

use super::leader::LeaderState;
use super::progress::{Progress, Stage, nth_highest};
use super::{Effect, Group, Role};

impl LeaderState {
    /// Whether a change that should be durable on a majority is not yet.
    #[inline]
    pub(super) fn awaits_fsyncs(&self) -> bool {
        self.durable_commit < self.fsync_target
    }

    #[inline]
    pub(super) fn awaits_fsync_of(&self, node: NodeId) -> bool {
        let lacks_it = |it: &Progress| it.node == node && it.durable() < self.fsync_target;
        self.awaits_fsyncs() && self.followers.iter().any(lacks_it)
    }
}

impl Group {
    /// The last change that this leader knows to be durable on a majority. It advances only as far
    /// as fsyncs are [requested](Self::request_fsyncs). Zero if this replica does not lead.
    pub fn durable_commit(&self) -> Version {
        match &self.role {
            Role::Leader(leader_state) => leader_state.durable_commit,
            Role::Creator(creator) => creator.first_change,
            Role::Follower { .. } | Role::Candidate(_) => Version::ZERO,
        }
    }

    /// Makes this leader's last change durable on a majority.
    pub fn request_fsyncs(&mut self, out: &mut Vec<Effect>) {
        self.allocate_leader_state();
        if self.raise_fsync_target() {
            self.send_fsync_requests(out);
        }
    }

    /// Call right after an append, before its effects are carried out. Requests fsyncs with that
    /// append if the voters that are not `late` are no applied quorum.
    #[inline]
    pub fn commit_without(&mut self, late: &[NodeId]) {
        let Role::Leader(leader_state) = &self.role else { return };
        if !self.has_disks() {
            return;
        }
        let keeps_up = |it: &&Progress| {
            it.stage == Stage::Follows
                && it.applied_counts()
                && self.config.has_voter(it.node)
                && !late.contains(&it.node)
        };
        if !self.may_commit_applied(self.committed)
            || 1 + leader_state.followers.iter().filter(keeps_up).count() < self.applied_quorum()
        {
            self.raise_fsync_target();
        }
    }

    /// Whether this leader waits for an applied quorum to commit `version`, and for no fsync.
    #[inline]
    pub fn awaits_applied_quorum(&self, version: Version) -> bool {
        self.committed < version
            && matches!(&self.role, Role::Leader(it) if it.fsync_target < version)
            && self.has_disks()
    }

    /// The other voters that have not acknowledged `version` to this leader.
    pub fn voters_lacking(&self, version: Version) -> impl Iterator<Item = NodeId> + '_ {
        let lacks = move |node: &NodeId| self.progress(*node).is_some_and(|it| it.acked < version);
        self.config.voters.iter().copied().filter(lacks)
    }

    /// Advances the commit version to the highest change of this term that satisfies the commit
    /// rule. As in Raft, a change of an earlier term is never committed by counting. Emits
    /// `Committed`, and `Serves` if serving begins. Then applies a committed config, and completes
    /// a leader transfer that is ready.
    pub(super) fn commit_majority_acked(&mut self, out: &mut Vec<Effect>) {
        if !self.is_leader() {
            return;
        }
        if self.permits.is_some() && self.awaits_permit_holder() {
            return;
        }
        let mut version = self.update_durable_commit().max(self.committed);
        if version < self.last && self.has_disks() && self.may_commit_applied(version) {
            let applied = self.held_by(self.applied_quorum(), self.last, Progress::applied);
            version = version.max(applied);
        }
        if version > self.committed {
            let served = self.serves();
            self.advance_commit(version);
            out.push(Effect::Committed);
            if self.serves() && !served {
                self.on_caught_up();
                out.push(Effect::Serves);
                self.probe_waiting(&self.config.learners, out);
            }
        }
        self.apply_committed_config(out);
        self.send_timeout_now_if_ready(out);
    }

    /// Repeats a leader's requests for fsyncs, and makes them if a commit `is_overdue`.
    pub(super) fn retransmit_fsync_requests(&mut self, is_overdue: bool, out: &mut Vec<Effect>) {
        if is_overdue && self.committed < self.last {
            self.raise_fsync_target();
        }
        if matches!(&self.role, Role::Leader(it) if it.awaits_fsyncs()) {
            self.fsync_changes();
            self.send_fsync_requests(out);
        }
    }

    /// Whether this leader or one of its followers has a disk.
    #[inline]
    pub(super) fn has_disks(&self) -> bool {
        self.disk.is_some()
            || matches!(&self.role, Role::Leader(it) if it.followers.iter().any(Progress::has_disk))
    }

    /// Whether the voters that are `live` can commit a change without fsyncs.
    pub fn has_applied_quorum(&self, live: impl Fn(NodeId) -> bool) -> bool {
        self.config.voters.iter().filter(|it| live(**it)).count() >= self.applied_quorum()
    }

    /// 2 of 2, 3 of 3, 3 of 4, or 4 of 5.
    fn applied_quorum(&self) -> usize {
        let voters = self.config.voters.len();
        (voters + 2 - self.config.majority()).min(voters)
    }

    /// Whether an applied quorum can commit the changes after `committed`. A term's first change
    /// and a config must be durable: voters that all forget them could form a second group.
    #[inline]
    fn may_commit_applied(&self, committed: Version) -> bool {
        committed.term == self.term && self.config_at <= committed && self.applied_counts()
    }

    /// Recomputes and returns [`Self::durable_commit`].
    #[inline]
    fn update_durable_commit(&mut self) -> Version {
        if self.durable_commit() == self.last {
            return self.last;
        }
        let majority = self.held_by(self.config.majority(), self.durable(), Progress::durable);
        if let Role::Leader(leader_state) = &mut self.role
            && majority.term == self.term
        {
            leader_state.durable_commit = leader_state.durable_commit.max(majority);
        }
        self.durable_commit()
    }

    /// The last change that `count` voters have, if this leader has `own`.
    #[inline]
    fn held_by(&self, count: usize, own: Version, of: impl Fn(&Progress) -> Version) -> Version {
        let Role::Leader(leader_state) = &self.role else { return Version::ZERO };
        let held = |voter: &NodeId| {
            if *voter == self.me {
                return own;
            }
            let progress = leader_state.followers.iter().find(|progress| progress.node == *voter);
            let replaced = || self.replaced_voter_version(*voter, &leader_state.followers);
            progress.map_or_else(replaced, &of)
        };
        nth_highest(count, &self.config.voters.iter().map(held))
    }

    /// Makes the last change the one that is to become durable. Returns whether that is new.
    fn raise_fsync_target(&mut self) -> bool {
        let has_disks = self.has_disks();
        let Role::Leader(leader_state) = &mut self.role else { return false };
        let is_new = has_disks && leader_state.fsync_target < self.last;
        if is_new {
            leader_state.fsync_target = self.last;
            self.fsync_changes();
        }
        is_new
    }

    /// Sends an empty append, which carries the request, to each voter whose fsync is awaited.
    fn send_fsync_requests(&self, out: &mut Vec<Effect>) {
        let Role::Leader(leader_state) = &self.role else { return };
        for progress in &leader_state.followers {
            if progress.stage == Stage::Follows
                && progress.has_disk()
                && self.config.has_voter(progress.node)
                && leader_state.awaits_fsync_of(progress.node)
            {
                self.send_empty_append(progress.node, out);
            }
        }
    }
}
