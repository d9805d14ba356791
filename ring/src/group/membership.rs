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

    /// Appends a config with these members and replicates it like any other change. It may differ
    /// by one server only, and the previous config must be committed, unless this one reverts it.
    pub(super) fn change_config(
        &mut self,
        voters: Vec<NodeId>,
        learners: Vec<NodeId>,
        out: &mut Vec<Effect>,
    ) {
        self.assert_single_voter_change(&voters);
        let config = Config { version: self.config.version + 1, voters, learners };
        let committed = self.config_committed();
        if let Role::Leader(leader_state) = &mut self.role {
            if committed {
                leader_state.previous_config = Some(self.config.clone());
            }
            for node in config.voters.iter().chain(&config.learners) {
                if *node != self.me && !is_placeholder(*node) && leader_state.find(*node).is_none()
                {
                    let (stage, added_in_config) = (Stage::Lacks, config.version);
                    let new_follower =
                        Progress { stage, added_in_config, ..Progress::probing(*node) };
                    leader_state.followers.push(new_follower);
                }
            }
        }
        self.alone = false;
        self.cached_lease_end = Moment(0);
        self.advance_config(config.clone(), self.next_version());
        self.abandon_unreplicated(out);
        self.append_change(ChangeKind::Config(config), None, out);
    }

    /// Once the latest config is committed, dismisses the replicas that it no longer lists.
    pub(super) fn apply_committed_config(&mut self, out: &mut Vec<Effect>) {
        if !self.config_committed() {
            self.alone = false;
            return;
        }
        let Role::Leader(leader_state) = &mut self.role else { return };
        let mut removed: Vec<NodeId> = leader_state.uninformed_voter.take().into_iter().collect();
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
        self.alone = alone && self.serves();
    }
}
