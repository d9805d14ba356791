//! Membership changes of a group: one server at a time, each committed before the next.

use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::{Body, ChangeKind, Config};
use piccolo_schema::time::Moment;

use super::progress::{Progress, Stage};
use super::{Effect, Group, Lane, Role, is_placeholder};

impl Group {
    /// Whether the latest config is known to be committed.
    pub fn config_committed(&self) -> bool {
        self.config_at <= self.committed
    }

    /// The other voters and learners, without placeholders.
    pub(super) fn other_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let all = self.config.voters.iter().chain(&self.config.learners);
        all.copied().filter(|node| *node != self.me && !is_placeholder(*node))
    }

    /// Appends a config with these members and replicates it like any other change. It may differ
    /// by one server only, and the previous config must be committed, unless this one reverts it
    /// or that one has changed only learners. The config takes effect at once, and new members are
    /// marked as needing a snapshot. A leader left as the only voter may have to abandon its
    /// uncommitted writes.
    pub(super) fn change_config(
        &mut self,
        voters: Vec<NodeId>,
        learners: Vec<NodeId>,
        out: &mut Vec<Effect>,
    ) {
        self.assert_single_voter_change(&voters);
        let config = Config { version: self.config.version + 1, voters, learners };
        let committed = self.config_committed();
        self.allocate_leader_state();
        if let Role::Leader(leader_state) = &mut self.role {
            if committed {
                leader_state.previous_config = Some(self.config.clone());
            }
            let removed = self.config.voters.iter().copied().find(|it| !config.has_voter(*it));
            leader_state.removed_voter = removed;
            if let Some(progress) = removed.and_then(|node| leader_state.progress_mut(node)) {
                progress.stage = Stage::Asked;
            }
            for node in config.voters.iter().chain(&config.learners) {
                if *node != self.me
                    && !is_placeholder(*node)
                    && leader_state.progress_mut(*node).is_none()
                {
                    let (stage, added_in_config) = (Stage::Lacks, config.version);
                    let new_follower =
                        Progress { stage, added_in_config, ..Progress::probing(*node) };
                    leader_state.followers.push(new_follower);
                }
            }
        }
        self.is_alone = false;
        self.cached_lease_end = Moment(0);
        self.advance_config(config.clone(), self.next_version());
        self.end_backlog_retention_if_unneeded();
        self.abandon_unreplicated_writes(out);
        self.append_change(ChangeKind::Config(config), None, out);
    }

    /// Once the latest config is committed, dismisses the replicas that it no longer lists. Also
    /// recomputes `is_alone`, and clears the backlog if no follower is left.
    pub(super) fn apply_committed_config(&mut self, out: &mut Vec<Effect>) {
        if !self.config_committed() {
            self.is_alone = false;
            return;
        }
        let Role::Leader(leader_state) = &mut self.role else { return };
        leader_state.removed_voter = None;
        let mut removed: Vec<NodeId> = leader_state.replaced_voter.take().into_iter().collect();
        leader_state.followers.retain(|progress| {
            let stays = self.config.has(progress.node);
            if !stays {
                removed.push(progress.node);
            }
            stays
        });
        if leader_state.followers.is_empty() {
            leader_state.backlog.clear();
        }
        let alone = leader_state.followers.is_empty() && self.config.voters == [self.me];
        for node in removed {
            self.send(node, Lane::Ordinary, Body::Dismiss(self.config.version), out);
        }
        self.is_alone = alone && self.serves();
    }

    /// If the voters that have been silent for a whole lease cost this leader its majority,
    /// continues without them where it can safely decide that alone, and aborts any transfer.
    /// Returns whether it changed the config. In any case it may first probe a replaced voter.
    ///
    /// There are two such cases. A config change that the silent voters keep from committing is
    /// reverted: every majority of the previous config overlaps every majority of either config.
    /// And with two voters, both are in every majority, so the other voter can neither lead nor
    /// commit without this one. It is demoted to a learner, and promoted again when it has caught
    /// up. [`Self::takes_writes`] decides whether the leader acknowledges writes meanwhile.
    pub fn continue_without(
        &mut self,
        is_silent: &dyn Fn(NodeId) -> bool,
        out: &mut Vec<Effect>,
    ) -> bool {
        self.recall_replaced_voter(is_silent, out);
        let Role::Leader(leader_state) = &self.role else { return false };
        let lacks_majority = |voters: &[NodeId]| {
            let is_responsive = |node: &&NodeId| **node == self.me || !is_silent(**node);
            voters.iter().filter(is_responsive).count() <= voters.len() / 2
        };
        let Config { voters, learners, .. } = &self.config;
        if !lacks_majority(voters) {
            return false;
        }
        // A pending change of learners affects no majority. After a reverted change, however, other
        // replicas may still have a third voter.
        let has_committed_voters = self.config_committed()
            || (leader_state.previous_config.as_ref())
                .is_some_and(|it| it.version + 1 == self.config.version && it.voters == *voters);
        let (voters, learners) = if has_committed_voters {
            if voters.len() != 2 {
                return false;
            }
            let other = voters.iter().filter(|node| **node != self.me);
            (vec![self.me], learners.iter().chain(other).copied().collect())
        } else {
            let Some(previous_config) = &leader_state.previous_config else { return false };
            if lacks_majority(&previous_config.voters) || previous_config.voters == *voters {
                return false;
            }
            (previous_config.voters.clone(), previous_config.learners.clone())
        };
        self.abort_transfer(out);
        self.change_config(voters, learners, out);
        true
    }
}
