//! The shards' view of the membership and the target placement, recomputed whenever either may have
//! changed.

pub(super) mod instances;
pub(super) mod majority;
pub(super) mod ring;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use piccolo_gossip::{Member, Report, State};
use piccolo_ring::group::placeholder_for;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::pacing::QUIET_INTERVAL;
use super::roster::has_kept_wal;
use super::{Node, NodeAction, Persistence, advice, rebalancing_pace};
use crate::interface::Conditions;
use crate::lease_grants::PeerLeases;
use crate::shard::{
    Members, NodeView, PeerView, PollMode, STAYS_FULL_ABOVE_PERCENT, TargetPlacement,
};

/// A full node with less memory than this one counts as full until it is down to this percentage of
/// its limit. Our own limit does not throttle the leaders here, so they would overfill that node
/// before its next report.
const SMALLER_NODE_FULL_UNTIL_PERCENT: u64 = 75;

/// A node that enters its cluster has learned by then which of the dead members are retired.
const MINORITY_WARNING_AFTER: Duration = Duration::from_secs(2);

impl Node {
    /// Recomputes the member view and the target placement, and sends the shards what has changed.
    /// Also updates the heartbeat peers and persists a changed roster. Does nothing outside a
    /// cluster.
    pub(super) fn refresh_view(&mut self, now: Moment) {
        if !self.state.gossip.cluster().is_some() {
            return;
        }
        self.state.member_instances.retain_members(
            self.state.gossip.members().map(|member| (member.name.as_str(), member.id)),
        );
        if self.state.config.keeps != Persistence::Nothing
            && let Some((number, roster)) = self.roster_state.update(self.state.gossip.roster())
        {
            self.outputs.push(NodeAction::Write(number, roster));
        }
        self.awaits_bootstrap_nodes &= self.state.gossip.members().count() < 3
            && self.state.gossip.members().all(|member| member.state != State::Left);
        self.state.refresh_reports(now);
        self.apply_settings_table(now);
        self.state.apply_member_records();
        let mut members = self.build_membership_view(now);
        let lease = self.lease_peers.longest_timing(now).lease();
        self.state.heartbeats.set_peers(
            members.peers.iter().map(|peer| (peer.id, peer.address)),
            |node| {
                let known = self.state.gossip.member(node);
                // A member that has left still serves its last clients under its leases.
                known.is_none_or(|member| {
                    member.state == State::Left && now.since(member.since) >= lease
                })
            },
        );
        members.bonds = self.state.heartbeats.leases().clone();
        self.warn_of_minority(&members, now);
        self.retirement_proposer.observe(&self.state, now);
        self.update_settings(now);
        self.propose_changes_of_members(now);
        self.state.gossip.set_reachable_until(self.peer_reachability_deadlines(now));
        self.allow_takeovers(now);
        let unstored_peers = self.unstored_peers(&members);
        let retired_nodes = self.retired_nodes();
        if members != *self.state.members
            || unstored_peers != self.state.unstored_peers
            || retired_nodes != self.state.retired_nodes
        {
            self.state.retired_nodes = retired_nodes;
            (self.state.members, self.state.unstored_peers) = (Arc::new(members), unstored_peers);
            self.outputs.push_view(&self.state);
        }
        self.state.update_cache(&mut self.outputs, now);
        if self.pacing.take_due_placement(&self.state, now) {
            self.refresh_target_placement(now);
        }
        self.update_user_voters(now);
        self.lease_peers.choose(&mut self.state, now);
    }

    /// The peers with which replication waits for the [roster](super::roster).
    fn unstored_peers(&self, members: &Members) -> Vec<NodeId> {
        let is_unstored = |node: &&NodeView| {
            self.state.config.keeps == Persistence::Keys
                && !self.roster_state.is_durable(&node.name)
                && members.peers.iter().any(|peer| peer.id == node.id)
        };
        members.nodes.iter().filter(is_unstored).map(|node| node.id).collect()
    }

    fn retired_nodes(&self) -> Vec<NodeView> {
        let dead = self.members().filter(|member| member.state == State::Dead);
        dead.filter(|member| self.state.retirements.is_retired(member)).map(node_view).collect()
    }

    /// Sends the shards the conditions if they have changed.
    pub(super) fn update_conditions(&mut self, now: Moment) {
        let is_gathering = self.home.is_active(&self.state);
        let is_unreachable = |node| self.links.is_unreachable(&self.state, node);
        self.outputs.set_conditions(Conditions {
            disks: self.slow_disks.member_disks(&self.state, now),
            leadership: self.leaders.inputs.clone(),
            slot_listing: self.leaders.slot_listing(&self.state, now, is_gathering, is_unreachable),
            has_earlier_long_grants: self.has_earlier_long_grants,
            is_time_unchecked: self.clock.is_unchecked(),
            awaits_peer_time: self.clock.awaits_peer_time(&self.state, now),
            has_short_slots: self.state.reports().any(|(_, report)| report.short > 0),
            are_most_slots_unwritable: self.service.are_most_slots_unwritable(),
            pace: rebalancing_pace::common_pace(&self.state),
        });
    }

    /// Sends the shards the target placement if it has changed or has become settled.
    fn refresh_target_placement(&mut self, now: Moment) {
        self.home.update_winner(&self.state);
        self.hot_slots.update_leaders_by_load(&self.state, now);
        let mut ring_members = self.ring.compute_ring_members(&self.state, now);
        let has_new_ranks =
            self.leaders.observe(&self.state, now, self.hot_slots.leaders(), self.home.node());
        if has_new_ranks {
            self.update_conditions(now);
        }
        let (candidates, replicas) = (&ring_members.candidates, ring_members.replication_factor);
        ring_members.workers =
            self.workers.update(&self.state, &mut self.outputs, candidates, replicas);
        ring_members.teams =
            self.teams.update(&self.state, (candidates, replicas, &ring_members.workers), now);
        let vetoes = self.workers.veto_ends_at.is_some();
        self.update_own_report(|own| own.vetoes_workers = vetoes);
        let was_settled = self.state.target.settled;
        let change = self.ring.update(now, ring_members, was_settled);
        if let Some(settled) = change.or(has_new_ranks.then_some(was_settled)) {
            let placement = self.leaders.sort_owners(self.ring.members.placement());
            self.state.target =
                Arc::new(TargetPlacement { placement, settled, leaving: self.state.is_leaving });
            self.outputs.push_view(&self.state);
        }
    }

    /// For each other member that counts toward the majority, until when it is known reachable.
    fn peer_reachability_deadlines(&self, now: Moment) -> Vec<Moment> {
        let me = self.state.gossip.me().id;
        let others = self
            .state
            .gossip
            .members()
            .filter(|member| member.id != me && self.state.counts_toward_majority(member));
        let deadline = |node| match self.state.heartbeats.last_answered_send_time(node) {
            // The deadline must outlast the next refresh.
            _ if self.state.is_in_large_cluster() && self.has_recent_reply(node) => {
                now + 2 * QUIET_INTERVAL
            }
            Some(sent) => sent + self.state.heartbeats.timing(node).lease(),
            None => Moment(0),
        };
        others.map(|member| deadline(member.id)).collect()
    }

    /// Warns if the live members are a minority.
    fn warn_of_minority(&mut self, members: &Members, now: Moment) {
        let absent = self.state.expected_members().filter(|it| it.state == State::Dead).count();
        let is_new =
            self.state.entered_cluster_at.is_none_or(|at| now.since(at) < MINORITY_WARNING_AFTER);
        let has_majority = members.majority || self.has_disk_majority();
        let is_minority = !has_majority && absent > 0 && !is_new && !self.roster_state.is_resuming;
        if self.warning_state.should_warn_of_minority(is_minority) {
            self.outputs.push(NodeAction::Warn(advice::minority_warning(absent)));
        }
    }

    /// Builds the shards' member view, with `bonds` left empty for the caller. Also advances the
    /// majority's hold-down.
    fn build_membership_view(&mut self, now: Moment) -> Members {
        let me = self.state.gossip.me().id;
        let mut over: BTreeSet<_> = self.state.member_instances.superseded().collect();
        let mut gone = BTreeSet::new();
        let (mut nodes, mut peers) = (Vec::new(), Vec::new());
        for member in self.state.gossip.members() {
            let left = member.state == State::Left;
            let is_retired = self.state.retirements.is_retired(member);
            if left {
                over.insert(member.id);
            } else if is_retired || self.state.config.is_dead_past_grace(member, now) {
                gone.insert(member.id);
            } else if member.id != me {
                peers.push(PeerView { id: member.id, address: member.peer });
            }
            if !left && !is_retired {
                nodes.push(node_view(member));
            }
        }
        let seen = majority::are_most_members_live(&self.state);
        let roll = self.roster_state.recovery_poll_members(&self.state);
        if roll.calls != PollMode::Never && self.absent_members().next().is_none() {
            // No member is absent, so there can be no other side of a partition.
            self.state.majority_tracker.skip_hold_down();
        }
        let missing = majority::missing_members(&self.state);
        let majority = self.state.majority_tracker.observe(now, seen, &missing);
        gone.extend(&over);
        // Ignore the reports of dead members: they are stale when those come back.
        let is_live =
            |id| self.state.gossip.member(id).is_some_and(|member| member.state.is_live());
        let others = || self.reports().filter(|(node, _)| *node != me && is_live(*node));
        let own_max = self.state.own_report().memory_max;
        let full = others().filter_map(|(node, report)| {
            let was_full = self.state.members.full.contains_key(&node);
            memory_percent_if_full(report, was_full, own_max).map(|percent| (node, percent))
        });
        let full = full.collect();
        let least_room = others().filter_map(|(_, report)| memory_limit(report)).min();
        let (features, bonds) = (self.state.gossip.features(), PeerLeases::default());
        let short_of_time =
            self.state.reports().filter(|(node, report)| report.is_stopping && is_live(*node));
        let stops = |it: &&Member| it.has_stopped() || self.state.is_stopping(it);
        let stopping = self.state.expected_members().filter(stops).map(|it| it.id).collect();
        Members {
            unlinked: self.links.peers_with_link_down(&self.state, &peers),
            nodes,
            peers,
            gone,
            over,
            stopping,
            short_of_time: short_of_time.map(|(node, _)| node).collect(),
            full,
            least_room,
            majority,
            features,
            bonds,
            roll,
            has_three: self.awaits_bootstrap_nodes || self.state.slot_holders(now).count() >= 3,
            successors: self.successors_by_placeholder(),
            is_about_to_depart: self.leave.pops_paused_at.is_some(),
        }
    }

    /// The successor for each placeholder. A node that has its WAL succeeds only the process that
    /// used the directory last: a process in between may have used the vote, and crashed before its
    /// replicas were durable.
    fn successors_by_placeholder(&self) -> BTreeMap<NodeId, NodeId> {
        let has_wal = |id| self.state.gossip.members().any(|it| it.id == id && has_kept_wal(it));
        let successions = self.state.member_instances.superseded_and_successor_ids();
        let direct = successions.filter(|(id, next)| next.follows(*id) || !has_wal(*next));
        direct.map(|(id, next)| (placeholder_for(id), next)).collect()
    }
}

/// The percentage of its memory limit that a node uses, if it is full. A full node stays full until
/// it is below a lower threshold, since other nodes evict for it in steps.
fn memory_percent_if_full(report: &Report, was_full: bool, own_max: u64) -> Option<u32> {
    let &Report { memory, memory_max, .. } = report;
    let percent = (u128::from(memory) * 100).div_ceil(u128::from(memory_max).max(1));
    let is_smaller = own_max == 0 || memory_max < own_max;
    let relieved =
        if is_smaller { SMALLER_NODE_FULL_UNTIL_PERCENT } else { STAYS_FULL_ABOVE_PERCENT };
    let full = report.is_full() || was_full && percent > u128::from(relieved);
    (memory_max > 0 && full).then(|| u32::try_from(percent).unwrap_or(u32::MAX))
}

/// A node's memory limit in bytes, if it has one.
fn memory_limit(report: &Report) -> Option<u64> {
    (report.memory_max > 0).then_some(report.memory_max)
}

fn node_view(member: &Member) -> NodeView {
    NodeView {
        id: member.id,
        name: member.name.clone(),
        client: member.client,
        cluster_client: member.cluster_client,
        peer: member.peer,
        state: member.state,
        zone: member.zone.clone(),
        weight: member.weight,
        shards: member.shards,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_node_stays_full_until_below_the_threshold() {
        let report = |memory, memory_max| Report { memory, memory_max, ..Report::default() };
        let percent =
            |memory, was_full| memory_percent_if_full(&report(memory, 1000), was_full, 1000);
        assert_eq!(
            [percent(1000, false), percent(1001, false), percent(12_000, false)],
            [None, Some(101), Some(1200)]
        );
        assert_eq!(
            [percent(981, true), percent(980, true), percent(0, true)],
            [Some(99), None, None]
        );
        assert_eq!(memory_percent_if_full(&report(5000, 0), true, 0), None, "there is no limit");
        let smaller = |memory| memory_percent_if_full(&report(memory, 1000), true, 2000);
        assert_eq!([760, 750].map(smaller), [Some(76), None]);
    }

    #[test]
    fn a_memory_limit_of_zero_means_no_limit() {
        let limit = |memory_max| memory_limit(&Report { memory_max, ..Report::default() });
        assert_eq!([limit(0), limit(1000)], [None, Some(1000)]);
    }
}
