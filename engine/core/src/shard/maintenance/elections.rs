//! Election timing: when the local replica of a leaderless slot campaigns.
//!
//! The first live voter in placement order campaigns as soon as the leader is silent, and the next
//! one a little later, to avoid split votes. Neither waits for gossip to declare the leader dead.
//!
//! A retry discards the votes of the previous campaign. On overloaded nodes, retries at fixed times
//! would all come before the votes, and add to the load. So campaigns have a clock of their own,
//! which is stopped while retries get votes, and late votes lengthen the backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_ring::group::Group;
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::time::Moment;
use piccolo_wal::message::DiskFault;

use crate::shard::context::{Context, TICK_INTERVAL};
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::replicas::pending_checks::ReplicaEvent;
use crate::shard::replicas::successor::needs_successor;

/// The delay between the campaigns of two voters in order: many times the length of an election.
const CAMPAIGN_DELAY_PER_RANK: Duration = Duration::from_millis(150);

/// How long a slot may lack a known leader while no node is silent: an election may be in progress,
/// or messages were lost.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

/// How often the backoff doubles at most, once after each failed campaign: to more than a second.
const BACKOFF_DOUBLINGS_MAX: u32 = 2;

/// How often the backoff doubles beyond that, once for each vote that did not win: to 10 s or more.
const LATE_VOTE_DOUBLINGS_MAX: u32 = 3;

/// Limit on the campaigns that one turn starts: about a millisecond. The next turn continues.
const CAMPAIGNS_PER_TURN_MAX: usize = 1024;

/// The longest that a campaign waits for congested links. A node that reads nothing must not
/// prevent elections.
const CONGESTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long voters that have crashed wait for an unreachable voter, which may have later writes.
const UNREACHABLE_VOTER_WAIT: Duration = Duration::from_secs(3);

/// How long they wait if all voters are reachable, so that the one with the latest writes can win.
const REACHABLE_VOTER_WAIT: Duration = Duration::from_secs(15);

/// After an outage, the clock advances by at least one in this many ticks.
const OUTAGE_CLOCK_DIVISOR: u32 = 16;

/// A tick with a vote per this many slots slows the clock. If fewer votes did, the few campaigns
/// that a slow clock starts would keep it slow.
const SLOTS_PER_VOTE_OF_BUSY_TICK: usize = 16;

/// A node that is found silent this soon after a slow transfer may have failed before it had sent
/// its last keyspace events.
const UNSENT_EVENTS_TIME: Duration = Duration::from_secs(5);

/// The next campaign in a leaderless slot.
#[derive(Clone, Copy, Debug, Default)]
struct Plan {
    /// By the clock of [`Elections`].
    at: Moment,
    /// The campaigns so far.
    tries: u32,
    /// The votes that these have received, without pre-votes.
    votes: u32,
    /// Since when the campaigns have [awaited more voters](Group::awaits_more_voters).
    awaits_voters_since: Option<Moment>,
    /// The wait for unreachable voters is over, and the delay for this node's rank has begun.
    is_ranked_after_wait: bool,
    /// A campaign has continued without those voters.
    is_loss_reported: bool,
    /// A campaign was to replace a leader that may not have sent all its keyspace events.
    is_failover: bool,
    /// The replica's last change at its last campaign, and the first campaign that had it.
    last_change: Option<(Version, Moment)>,
}

impl Plan {
    fn backoff_factor(self) -> u32 {
        1 << self.tries.min(BACKOFF_DOUBLINGS_MAX + self.votes.min(LATE_VOTE_DOUBLINGS_MAX))
    }
}

/// The planned campaigns of a shard.
#[derive(Debug, Default)]
pub(super) struct Elections {
    planned_campaigns: BTreeMap<Slot, Plan>,
    /// The latest term of each slot that another node is known to have ended by a transfer.
    resigned_terms: BTreeMap<Slot, (Era, Term)>,
    /// [`UNSENT_EVENTS_TIME`] after this shard last won a campaign that ended a slow transfer.
    events_unconfirmed_until: Moment,
    /// Counts the ticks without a vote for a retry. A late tick counts no more than another.
    clock: Moment,
    has_vote_for_retry: bool,
    /// The votes and pre-votes that were sent or received since the last tick.
    recent_votes: usize,
    /// The number of reachable peers at the last tick, and when it last grew.
    reachable_peers: (usize, Moment),
    /// The campaigns are to be planned again once this node may vote.
    has_new_peer: bool,
    /// Some campaigns may be due.
    pub(super) has_more_work: bool,
}

impl Elections {
    /// Advances the clock, unless further votes are likely to be queued.
    pub(super) fn tick(&mut self) {
        if !std::mem::take(&mut self.has_vote_for_retry) {
            self.clock = self.clock + TICK_INTERVAL;
        }
        self.has_more_work = true;
    }

    /// The tick of a durable voter. After an outage all slots elect at once, so many elections in
    /// progress slow the clock. A peer that returns gives all campaigns a new start.
    pub(super) fn tick_as_durable_voter(&mut self, slots: &Replicas, env: &ShardEnv) {
        let now = env.context.now.moment;
        let votes = std::mem::take(&mut self.recent_votes);
        let is_busy = || {
            votes > slots.local_slots.len() / SLOTS_PER_VOTE_OF_BUSY_TICK
                || env.peers.has_queued_messages()
        };
        if env.context.report.unrouted_slots > 0 && is_busy() {
            (self.clock, self.has_more_work) =
                (self.clock + TICK_INTERVAL / OUTAGE_CLOCK_DIVISOR, true);
        } else {
            self.tick();
        }
        let reachable = if env.peers.are_stable() {
            env.peers.ids().len()
        } else {
            env.peers.ids().filter(|node| env.peers.can_send_to(*node)).count()
        };
        if reachable > std::mem::replace(&mut self.reachable_peers.0, reachable) {
            (self.reachable_peers.1, self.has_new_peer) = (now, true);
        }
        if now >= env.context.earlier_grants_end && std::mem::take(&mut self.has_new_peer) {
            for (slot, plan) in &mut self.planned_campaigns {
                let Some(group) = slots.group(*slot).filter(|it| !it.is_leader()) else { continue };
                let at = self.clock + CAMPAIGN_DELAY_PER_RANK * campaign_rank(env, group);
                *plan = Plan { at, tries: 0, votes: 0, ..*plan };
            }
        }
    }

    /// Records a vote or pre-vote for the local replica.
    pub(super) fn on_vote(&mut self, slot: Slot, is_pre_vote: bool) {
        self.recent_votes += 1;
        if let Some(plan) = self.planned_campaigns.get_mut(&slot) {
            plan.votes += u32::from(!is_pre_vote);
            // First campaigns are no sign of overload, and must not delay those of the next rank.
            self.has_vote_for_retry |= plan.tries > 1;
        }
    }

    /// Records that the leader of `term` has resigned.
    pub(super) fn on_resignation(&mut self, slot: Slot, term: (Era, Term)) {
        let latest = self.resigned_terms.entry(slot).or_insert(term);
        *latest = term.max(*latest);
    }

    /// Whether a slot lacks a leader only because a transfer is slow: the leader that made the last
    /// change has resigned, and no voter has failed since.
    fn is_in_transfer(&self, env: &ShardEnv, group: &Group) -> bool {
        let term = group.last().term;
        let has_resigned = group.has_resigned(term)
            || self.resigned_terms.get(&group.slot()) == Some(&(group.era(), term));
        has_resigned && are_voters_live(env, group)
    }

    /// Starts the campaigns that are due, as many as the turn and the links allow. Each is planned
    /// again with backoff, and dropped once its slot has a leader.
    pub(crate) fn start_due_campaigns(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        if self.planned_campaigns.is_empty() {
            self.has_more_work = false;
            return;
        }
        let (now, congested) = (self.clock, env.peers.congested_nodes());
        let is_congested = |slot: Slot| {
            let group = slots.group(slot);
            group.is_some_and(|group| congested.iter().any(|node| group.config().has_voter(*node)))
        };
        let is_due = |(slot, Plan { at, .. }): &(&Slot, &Plan)| {
            *at <= now
                && (now.since(*at) > CONGESTION_WAIT_MAX
                    || congested.is_empty()
                    || !is_congested(**slot))
        };
        let planned_campaigns = self.planned_campaigns.iter().filter(is_due);
        // Earliest first, or the next voter in order would campaign in the same slots at the same
        // time.
        let mut planned_campaigns: Vec<(Moment, Slot)> =
            planned_campaigns.map(|(slot, plan)| (plan.at, *slot)).collect();
        planned_campaigns.sort_unstable();
        self.has_more_work = planned_campaigns.len() > CAMPAIGNS_PER_TURN_MAX;
        for (_, slot) in planned_campaigns.into_iter().take(CAMPAIGNS_PER_TURN_MAX) {
            let mut plan = self.planned_campaigns.remove(&slot).unwrap_or_default();
            let slot_index = slots.slot_index(slot);
            let Some(group) = &slots.local_slots[slot_index].group else { continue };
            let has_won = (plan.tries > 0 || plan.is_failover) && group.is_leader();
            if has_won && env.context.settings.event_classes.publishes() {
                let now = env.context.now.moment;
                if plan.is_failover || !are_voters_live(env, group) {
                    let lost_at = plan.last_change.map_or(now, |(_, at)| at);
                    slots.observers.publications.report_lost_events(lost_at);
                } else {
                    self.events_unconfirmed_until = now + UNSENT_EVENTS_TIME;
                }
            }
            if lacks_leader(env, group) {
                if plan.last_change.is_none_or(|(version, _)| version != group.last()) {
                    plan.last_change = Some((group.last(), env.context.now.moment));
                }
                plan.is_failover |= !self.is_in_transfer(env, group);
                let next = self.campaign(slots, env, slot, plan);
                self.planned_campaigns.insert(slot, next);
            }
        }
    }

    /// Starts a campaign, or continues one that has waited long enough for more voters. Returns the
    /// plan for the next.
    fn campaign(
        &self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        slot: Slot,
        mut plan: Plan,
    ) -> Plan {
        // An only voter would lead without a peer's reply, which is what checks its clock.
        if env.context.conditions.awaits_peer_time
            && slots.group(slot).is_some_and(|group| group.config().voters.len() == 1)
        {
            return Plan { at: self.clock + TICK_INTERVAL, ..plan };
        }
        let (slot_index, mut has_waited) = (slots.slot_index(slot), false);
        if let Some(group) = slots.group(slot).filter(|group| group.awaits_more_voters()) {
            let since = *plan.awaits_voters_since.get_or_insert(self.clock);
            has_waited = self.clock.since(since) >= REACHABLE_VOTER_WAIT;
            if !has_waited && !group.config().voters.iter().all(|voter| is_reachable(env, *voter)) {
                let until = self.reachable_peers.1 + UNREACHABLE_VOTER_WAIT;
                let left = until.since(env.context.now.moment);
                if !left.is_zero() {
                    return Plan { at: self.clock + left.min(CAMPAIGN_DELAY_PER_RANK), ..plan };
                }
                // Both ends of a link see it open together, so their ranks keep them apart.
                if !std::mem::replace(&mut plan.is_ranked_after_wait, true) {
                    let at = self.clock + ELECTION_TIMEOUT * campaign_rank(env, group);
                    return Plan { at, ..plan };
                }
                has_waited = true;
            }
            // The campaign got its answers in time, so it is no reason to back off.
            plan.tries = 0;
        }
        if has_waited {
            if !std::mem::replace(&mut plan.is_loss_reported, true) {
                slots.pending_checks.events.push((slot, ReplicaEvent::ElectionWithoutVoter));
            }
            slots.with_group_then_run_effects(env, slot_index, Group::campaign_without_more_voters);
        } else if slots.own_disk_fault().is_none_or(|fault| fault == DiskFault::Full) {
            slots.transfer_vote_to_successor(env, slot_index);
            slots.with_group_then_run_effects(env, slot_index, Group::campaign);
        } else {
            slots.with_group_then_run_effects(env, slot_index, Group::announce_term);
        }
        // Answers may be delayed by the vote requests of all other slots.
        let pause = (ELECTION_TIMEOUT + jitter(&env.context, slot)) * plan.backoff_factor();
        Plan {
            at: self.clock + pause + time_to_store_votes(slots, &env.context, slot),
            tries: plan.tries + 1,
            ..plan
        }
    }

    /// Handles silent nodes in one slot. A leader aborts its snapshots to those nodes and tries to
    /// continue without silent voters; a follower of one of them plans a campaign by its rank.
    pub(super) fn on_nodes_silent(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        slot_index: usize,
        nodes: &[NodeId],
    ) {
        let slot = slots.slot_at(slot_index);
        let Some(group) = &slots.local_slots[slot_index].group else { return };
        if group.is_leader() {
            if needs_successor(env, group) {
                slots.pending_checks.slots_to_check_for_retransmit.insert(slot);
            }
            let alone = group.is_alone();
            let votes = group.config().voters.iter().any(|voter| nodes.contains(voter));
            if votes && env.context.now.moment < self.events_unconfirmed_until {
                slots.observers.publications.report_lost_events(env.context.now.moment);
            }
            slots.with_group_then_run_effects(env, slot_index, |group, _, _| {
                for node in nodes {
                    group.abort_snapshot(*node);
                }
            });
            if !alone && votes {
                remove_silent_voters_from_quorum(slots, env, slot_index);
            }
        } else if nodes.contains(&group.leader()) {
            slots.pending_checks.slots_to_check_for_retransmit.insert(slot);
            if lacks_leader(env, group) {
                let at = self.clock + CAMPAIGN_DELAY_PER_RANK * campaign_rank(env, group);
                self.plan_campaign(slot, at);
            }
        }
    }

    /// Plans a campaign in a slot whose replica has just lost its leader.
    pub(super) fn on_leader_lost(&mut self, slots: &Replicas, env: &ShardEnv, slot: Slot) {
        let Some(group) = slots.group(slot) else { return };
        if !self.planned_campaigns.contains_key(&slot) && lacks_leader(env, group) {
            let at =
                self.clock + ELECTION_TIMEOUT + CAMPAIGN_DELAY_PER_RANK * campaign_rank(env, group);
            self.plan_campaign(slot, at + time_to_store_votes(slots, &env.context, slot));
        }
    }

    /// Postpones the campaign after the replica has voted, to give the candidate time to win.
    /// Otherwise both would campaign and split the votes if the network delay exceeds the delay
    /// between their ranks.
    pub(super) fn postpone_campaign(&mut self, slots: &Replicas, context: &Context, slot: Slot) {
        self.recent_votes += 1;
        let at = self.clock + ELECTION_TIMEOUT + jitter(context, slot);
        if let Some(plan) = self.planned_campaigns.get_mut(&slot) {
            plan.at = plan.at.max(at + time_to_store_votes(slots, context, slot));
        }
    }

    /// Plans a campaign at `at`, unless an earlier one is planned.
    fn plan_campaign(&mut self, slot: Slot, at: Moment) {
        let plan = self.planned_campaigns.entry(slot).or_insert(Plan { at, ..Plan::default() });
        plan.at = at.min(plan.at);
    }
}

/// How much longer an election takes with slow disks. A vote's fsync may queue behind another.
fn time_to_store_votes(slots: &Replicas, context: &Context, slot: Slot) -> Duration {
    let voters = slots.group(slot).into_iter().flat_map(|group| &group.config().voters);
    let disks = voters.filter_map(|voter| context.conditions.disks.of(*voter));
    2 * disks.filter(|it| it.fault.is_none()).map(|it| it.fsync_time).max().unwrap_or_default()
}

fn are_voters_live(env: &ShardEnv, group: &Group) -> bool {
    let is_live = |voter| is_reachable(env, voter) && !env.peers.liveness.is_silent(voter);
    group.config().voters.iter().copied().all(is_live)
}

fn is_reachable(env: &ShardEnv, voter: NodeId) -> bool {
    voter == env.context.me || env.peers.can_send_to(voter)
}

/// The other voters whose disk has a fault, unless this node's has one too.
fn voters_with_disk_fault(slots: &Replicas, env: &ShardEnv, slot_index: usize) -> Vec<NodeId> {
    let disks = &env.context.conditions.disks;
    let group = slots.local_slots[slot_index].group.as_ref();
    let group = group.filter(|_| disks.has_fault && slots.own_disk_fault().is_none());
    let voters = group.iter().flat_map(|group| &group.config().voters).copied();
    voters.filter(|voter| disks.fault_of(*voter).is_some()).collect()
}

/// Lets a leader that has lost its majority continue without the voters that grant it no lease or
/// cannot fsync, if that is safe, and then marks the slot for migration. May first pass a vote to a
/// successor.
pub(super) fn remove_silent_voters_from_quorum(
    slots: &mut Replicas,
    env: &mut ShardEnv,
    slot_index: usize,
) {
    if slots.local_slots[slot_index].group.as_ref().is_some_and(|group| needs_successor(env, group))
    {
        slots.transfer_vote_to_successor(env, slot_index);
    }
    let newcomers = reachable_voters_without_lease(slots, env, slot_index);
    let without_disk = voters_with_disk_fault(slots, env, slot_index);
    let lease_grantors = std::mem::take(&mut env.peers.liveness.lease_grantors);
    let mut has_dropped_voter = false;
    slots.with_group_then_run_effects(env, slot_index, |group, _, out| {
        let is_silent = |node| {
            !lease_grantors.contains(&node) && !newcomers.contains(&node)
                || without_disk.contains(&node)
        };
        has_dropped_voter = group.continue_without(&is_silent, out);
    });
    env.peers.liveness.lease_grantors = lease_grantors;
    if has_dropped_voter {
        // A node that lost its vote must get it back, however soon it answers again.
        slots.pending_checks.slots_to_check_for_migration.insert(slots.slot_at(slot_index));
    }
}

/// Voters that are reachable but grant this node no lease yet. Where two voters are required,
/// demoting one of them would fail the writes in flight.
fn reachable_voters_without_lease(
    slots: &Replicas,
    env: &ShardEnv,
    slot_index: usize,
) -> Vec<NodeId> {
    let group = slots.local_slots[slot_index].group.as_ref().filter(|_| slots.needs_two_voters());
    let is_new = |node: &NodeId| {
        !env.peers.liveness.lease_grantors.contains(node)
            && env.peers.is_reachable(*node)
            && env.context.members.node(*node).is_some_and(|it| it.state < State::Suspect)
    };
    group.iter().flat_map(|group| &group.config().voters).copied().filter(is_new).collect()
}

/// Whether the local replica should campaign: it is a voter, and knows no live leader.
fn lacks_leader(env: &ShardEnv, group: &Group) -> bool {
    let leader = group.leader();
    let gone = |node| !env.peers.contains(node);
    !group.is_leader()
        && group.has_vote()
        && (!leader.is_some() || env.peers.liveness.is_silent(leader) || gone(leader))
}

/// How many live voters precede this node: first the owners in placement order, then the others.
fn campaign_rank(env: &ShardEnv, group: &Group) -> u32 {
    let owners = env.context.target.placement.owners(group.slot());
    let voters = &group.config().voters;
    if owners.is_empty() {
        // After an outage, each node is first in its share of the slots.
        let reachable = || voters.iter().filter(|voter| is_reachable(env, **voter));
        let position = reachable().position(|voter| *voter == env.context.me).unwrap_or(0);
        return ((position + group.slot().index()) % reachable().count().max(1)) as u32;
    }
    let others = voters.iter().filter(|voter| !owners.contains(voter));
    let order = owners.iter().filter(|owner| voters.contains(owner)).chain(others);
    let mut live = order.filter(|node| !env.peers.liveness.is_silent(**node));
    live.position(|node| *node == env.context.me).unwrap_or(voters.len()) as u32
}

/// A pseudo-random delay of up to one rank, which differs by time, node and slot.
fn jitter(context: &Context, slot: Slot) -> Duration {
    let seed = context.now.moment.0 ^ context.me.0 as u64 ^ u64::from(slot.number());
    CAMPAIGN_DELAY_PER_RANK * (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u32 / 256
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_vote_for_a_retry_stops_the_clock() {
        let slot = Slot::all().next().unwrap();
        let advances = [0, 1, 2].map(|tries| {
            let mut elections = Elections::default();
            elections.planned_campaigns.insert(slot, Plan { tries, ..Plan::default() });
            elections.on_vote(slot, true);
            elections.tick();
            elections.clock.since(Moment::default())
        });
        assert_eq!(advances, [TICK_INTERVAL, TICK_INTERVAL, Duration::ZERO]);
    }
}
