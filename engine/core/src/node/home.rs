//! Gathers leaders on one node, the *home node*, through the nodes' reports.
//!
//! Its claim works like that for a [hot slot](super::hot_slots), but covers all slots. The
//! [`policy`] decides when to make and to end it.

mod policy;

use std::time::Duration;

use piccolo_admin_api::leaders::{Home, HomeReason};
use piccolo_gossip::{HomeReport, Member, State};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::{NodeAction, NodeState, Outputs};
use crate::interface::ShardReports;
use crate::stats::work::WorkTotals;
use policy::{Decision, NodeWork, Policy};

/// The policy counts time in windows.
const WINDOW: Duration = Duration::from_secs(1);

/// After a longer pause, other nodes have taken over the slots, and maybe the claim.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Less is reported as 0, so that an idle node's report does not change.
const REPORTED_BUSY_PERCENT_MIN: u64 = 5;

#[derive(Debug, Default)]
pub(super) struct HomeClaims {
    policy: Policy,
    next_window_at: Moment,
    /// Each shard's totals at the start of the window, with their time.
    totals: Vec<(Moment, WorkTotals)>,
    /// The generation, node and reason of the highest claim.
    winner: Option<(u16, NodeId, u8)>,
}

impl HomeClaims {
    pub(super) fn node(&self) -> Option<NodeId> {
        self.winner.map(|(_, node, _)| node)
    }

    /// Whether leaders are gathered, or may be within seconds.
    pub(super) fn is_active(&self, state: &NodeState) -> bool {
        self.winner.is_some() || self.policy.expects_claim() && !state.is_rebalancing_paused()
    }

    pub(super) fn describe(&self, state: &NodeState) -> Option<Home> {
        let (_, node, reason) = self.winner?;
        // A failed node keeps its claim until it is declared dead, but leads nothing.
        let member = state.gossip.member(node).filter(|it| it.state != State::Suspect)?;
        Some(Home::new(member.name.clone(), HomeReason::of(reason)))
    }

    /// Finds the winning claim in the members' reports.
    pub(super) fn update_winner(&mut self, state: &NodeState) {
        let claims = state.members().filter(|it| it.state.is_live()).filter_map(|member| {
            // A busy node's report may expire, which does not end its claim.
            let Some(report) = state.report_of(member.id) else {
                return self.winner.filter(|(_, node, _)| *node == member.id);
            };
            let HomeReport { generation, reason, .. } = report.home;
            (generation > 0).then_some((generation, member.id, reason))
        });
        self.winner = if can_have_home(state) { claims.max() } else { None };
    }

    /// At the end of a window, returns this node's work and claim for its report.
    pub(super) fn end_window(
        &mut self,
        state: &NodeState,
        log: &mut Outputs,
        now: Moment,
        shards: &ShardReports,
    ) -> Option<HomeReport> {
        if now < self.next_window_at {
            return None;
        }
        let was_paused = now.since(self.next_window_at) >= PAUSE_MAX;
        self.next_window_at = now + WINDOW;
        let is_too_large = has_more_nodes_than_replicas(state);
        let measures = can_have_home(state) && !is_too_large;
        let mut own = if measures { self.measure(shards) } else { HomeReport::default() };
        own.vetoes = is_too_large || shards.iter().any(|it| it.vetoes_home);
        own.is_followed = shards.iter().any(|it| it.is_followed);
        let nodes: Vec<_> = state.members().filter_map(|it| node_work(state, it, own)).collect();
        let decision = if !measures || nodes.iter().any(|it| it.work.vetoes) {
            self.policy = Policy::default();
            Decision::Spread("the number of nodes, a release or a setting does not allow it")
        } else if was_paused {
            Decision::Spread("it was paused")
        } else {
            self.policy.decide(&nodes, self.node())
        };
        let (me, before) = (state.me(), state.own_report().home);
        let is_home = self.node() == Some(me);
        match decision {
            Decision::Gather(node, reason) if node == me && may_claim(state) => {
                own.generation = self.winner.map_or(1, |(highest, ..)| highest.saturating_add(1));
                own.reason = reason as u8;
                log.push(NodeAction::Say(format!("leaders gather on this node, because {reason}")));
            }
            Decision::Spread(why) if before.generation > 0 => {
                log.push(NodeAction::Say(format!("leaders no longer gather on this node: {why}")));
            }
            // A claim lasts until the next one has won, so that the leaders move only once.
            _ if is_home => (own.generation, own.reason) = (before.generation, before.reason),
            _ => {}
        }
        Some(own)
    }

    /// The rates since the last call.
    fn measure(&mut self, shards: &ShardReports) -> HomeReport {
        let totals = shards.iter().filter_map(|it| Some((it.ticked_at?, it.work))).collect();
        let earlier = std::mem::replace(&mut self.totals, totals);
        let rates = |total: fn(&WorkTotals) -> u64| {
            earlier.iter().zip(&self.totals).map(move |((start, before), (end, after))| {
                let added = total(after).saturating_sub(total(before));
                added.saturating_mul(1000).checked_div(end.since(*start).as_millis() as u64)
            })
        };
        let sum = |total| rates(total).flatten().sum::<u64>().min(u32::MAX.into());
        // A shard that has not ticked is in a long turn.
        let busy = rates(|it| it.busy_micros).map(|it| it.map_or(100, |micros| micros / 10_000));
        let busy = busy.max().filter(|percent| *percent >= REPORTED_BUSY_PERCENT_MIN);
        let (commands, mut report) = (sum(|it| it.commands), HomeReport::default());
        let routed = sum(|it| it.routed_commands).min(commands);
        // A local read gains nothing from a leader on its node.
        let are_reads_local = self.totals.iter().any(|(_, it)| it.are_reads_local);
        let local_reads = if are_reads_local { sum(|it| it.plain_reads) } else { 0 };
        report.commands = commands.saturating_sub(local_reads) as u32;
        report.routed_percent = (100 * routed / commands.max(1)) as u8;
        report.transactions = sum(|it| it.transactions) as u32;
        report.busy_percent = busy.unwrap_or(0).min(100) as u8;
        report
    }
}

/// In a large cluster, a node has no current rates of most members.
fn can_have_home(state: &NodeState) -> bool {
    state.target.placement.replicas() > 1
        && !state.members.peers.is_empty()
        && !state.is_in_large_cluster()
}

fn has_more_nodes_than_replicas(state: &NodeState) -> bool {
    let placement = &state.target.placement;
    placement.candidates().iter().filter(|it| it.weight > 0).count() > placement.replicas()
}

fn may_claim(state: &NodeState) -> bool {
    state.target.settled && state.own_report().ready && !state.is_rebalancing_paused()
}

fn node_work(state: &NodeState, member: &Member, own: HomeReport) -> Option<NodeWork> {
    let report = state.live_report(member.id)?;
    let holds_all = state.target.placement.ranges().all(|(_, owners)| owners.contains(&member.id));
    Some(NodeWork {
        node: member.id,
        can_be_home: holds_all && member.said == State::Alive && !report.ails,
        work: if member.id == state.me() { own } else { report.home },
    })
}
