//! Decides which members to retire, and which have returned.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_gossip::{Member, Report};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::is_absent;
use super::replacements::Replacements;
use crate::node::NodeState;
use crate::node::turn::Turn;
use crate::quorum::{Tie, is_quorum};
use crate::users::{MemberRecord, RecordChange, Stage, StoredSettings};

/// How long the reports must show that the slots need no absent member. They lag behind a failure
/// by less than this.
const CONFIRMATION_TIME: Duration = Duration::from_secs(2);

/// This node's part in changing the records of members.
#[derive(Debug, Default)]
pub(in crate::node) struct RetirementProposer {
    /// The absent members that are not retired, and that the cluster has replaced in all slots.
    unneeded: BTreeSet<NodeId>,
    /// Since when those have been the same members.
    unneeded_since: Moment,
    turn: Turn<RecordChange>,
    replacements: Replacements,
}

impl RetirementProposer {
    /// Call this with each refresh of the view.
    pub(in crate::node) fn observe(&mut self, state: &NodeState, now: Moment) {
        self.replacements.observe(state, now);
        let overdue = state.expected_members().filter(|it| is_overdue(state, it));
        let unneeded = overdue.filter(|it| is_unneeded(state, it, now));
        let unneeded = unneeded.map(|it| it.id).collect();
        if self.unneeded != unneeded {
            (self.unneeded, self.unneeded_since) = (unneeded, now);
        }
    }

    fn is_confirmed(&self, now: Moment) -> bool {
        now.since(self.unneeded_since) >= CONFIRMATION_TIME
    }

    /// Whether a member is about to be retired. The elections of all slots have already replaced
    /// it, so it has no vote on that: it might be needed for a majority.
    pub(in crate::node) fn is_retiring(&self, member: &Member, now: Moment) -> bool {
        self.unneeded.contains(&member.id) && self.is_confirmed(now)
    }

    /// The changes for this node to propose now.
    pub(in crate::node) fn take_due_changes(
        &mut self,
        state: &NodeState,
        table: &StoredSettings,
        now: Moment,
    ) -> Vec<RecordChange> {
        let due = self.wanted_changes(state, table, now);
        self.turn.wait(due, state, now)
    }

    fn wanted_changes(
        &self,
        state: &NodeState,
        table: &StoredSettings,
        now: Moment,
    ) -> Vec<RecordChange> {
        let mut replacements = self.replacements.assign(state);
        let change = |member: &Member| {
            let current = state.retirements.records.get(&member.name).cloned().unwrap_or_default();
            // A node that has missed the news of a death still lists that member as live.
            let answers = member.id == state.me() || state.has_recent_reply(member.id);
            let goal = if member.state.is_live() && answers {
                MemberRecord::default()
            } else {
                let (stage, generation) = if self.is_retiring(member, now) {
                    (Stage::Retired, member.generation)
                } else {
                    (current.stage, current.generation)
                };
                let replaced_by = replacements.remove(&member.id).or(current.replaced_by.clone());
                MemberRecord { stage, generation, replaced_by, ..current }
            };
            let record = MemberRecord { stage: current.stage.toward(goal.stage), ..goal };
            (record != current).then(|| table.record_change(&member.name, record))
        };
        state.members().filter_map(change).collect()
    }
}

/// Whether a member has been absent for the grace period. A node without a majority does not wait
/// for one that it has never seen alive: after an outage, that may be most of its roster.
fn is_overdue(state: &NodeState, member: &Member) -> bool {
    let is_unknown =
        !state.member_instances.was_live(member.id) && !state.majority_tracker.sees_majority_now();
    is_absent(member) && (state.is_past_grace(member) || is_unknown && !state.is_cache())
}

/// Whether a consensus has taken all work from an absent member: that of the cache's active nodes,
/// or that of each slot's voters.
fn is_unneeded(state: &NodeState, member: &Member, now: Moment) -> bool {
    if let Some(cache) = &state.cache {
        return cache.has_excluded_with_majority(member.id, now);
    }
    let replicas = state.target.placement.replicas();
    // Only one side of a partition can have all slots, unless single replicas were recreated.
    if replicas == 1 && !state.members.majority || state.shard_totals.unrouted > 0 {
        return false;
    }
    let is_current = |id| id == state.me() || state.has_recent_reply(id);
    // Members without slots may be a majority, which could change the settings by itself. Gossip
    // declares them dead one by one, so only those that answer count for this side.
    let seen = state
        .members()
        .filter(|it| state.counts_toward_majority(it) && state.member_instances.was_live(it.id));
    if !is_quorum(seen.map(|it| it.state.is_live() && is_current(it.id)), Tie::WonByLowestName) {
        return false;
    }
    let reports = || state.current_reports().map(|(_, report)| report);
    let is_done = |it: &Report| it.left == 0 && it.missing_replicas == 0;
    // With fewer nodes than replicas, no slot ever has all of them.
    let is_as_large_as_before = || {
        state.retirements.records.get(&member.name).is_some_and(|it| it.replaced_by.is_some())
            && state.slot_holders(now).filter(|it| it.state.is_live()).count() < replicas
            && state.target.settled
    };
    state.all_leaders().is_some()
        && (reports().all(|it| it.short == 0) || is_as_large_as_before() && reports().all(is_done))
}
