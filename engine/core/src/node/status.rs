//! The members' status reports, which arrive with heartbeats. They also spread the cluster-wide
//! pause of rebalancing.

use std::collections::BTreeMap;

use piccolo_gossip::{HeartbeatQuery, Report};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::links::Links;
use super::{Node, NodeAction};
use crate::lease::HeartbeatContent;
use crate::shard::Control;

/// The latest report of this node and of each peer.
#[derive(Debug, Default)]
pub(super) struct Reports {
    own: Report,
    others: BTreeMap<NodeId, Report>,
}

impl Reports {
    /// A peer's latest report.
    pub(super) fn of(&self, node: NodeId) -> Option<&Report> {
        self.others.get(&node)
    }

    /// Drops the reports of nodes that are no longer peers.
    pub(super) fn retain(&mut self, is_peer: impl Fn(NodeId) -> bool) {
        self.others.retain(|node, _| is_peer(*node));
    }
}

/// Whether other nodes act on this change, so that it must be sent at once. Informational numbers
/// wait for the next heartbeat, since some change with every write.
fn is_urgent(before: &Report, after: &Report) -> bool {
    let actionable =
        |of: &Report| (of.pauses, of.ready, of.left > 0, of.stranded > 0, of.is_full(), of.ails);
    let faults = |of: &Report| (of.behind, of.no_tcp, of.no_udp, of.stalled);
    actionable(before) != actionable(after) || faults(before) != faults(after)
}

impl Node {
    /// Sets this node's status. The node itself fills in readiness, the pause counter, and the
    /// health of its disk, links and shards.
    pub fn report(&mut self, report: Report) {
        let (pauses, ready) = (self.reports.own.pauses, self.not_ready_because().is_none());
        let Links { no_tcp, no_udp, is_stalled: stalled, .. } = self.links;
        let is_disk_unhealthy = self.disk_health.is_unhealthy;
        self.set_own_report(Report {
            pauses,
            ready,
            ails: is_disk_unhealthy,
            no_tcp,
            no_udp,
            stalled,
            ..report
        });
        if self.was_ready && !self.leaving && !self.members.peers.is_empty() {
            let replicas = self.target.placement.replicas();
            let line = self.replication_log.line(self.last_tick, &report, replicas);
            self.actions.extend(line.map(NodeAction::Say));
        }
    }

    /// Updates the disk's health in the report, so that other nodes lead while the disk is
    /// unhealthy.
    pub(super) fn observe_disk(&mut self, now: Moment) {
        self.disk_health.observe(now, self.observed.has_disk_trouble);
        let is_disk_unhealthy = self.disk_health.is_unhealthy;
        if is_disk_unhealthy != self.reports.own.ails && !self.members.peers.is_empty() {
            self.actions.push_back(if is_disk_unhealthy {
                NodeAction::Warn(
                    "the disk is unhealthy: other nodes lead the slots of which they have replicas"
                        .into(),
                )
            } else {
                NodeAction::Say("the disk is healthy again: this node leads its slots".into())
            });
        }
        self.set_own_report(Report { ails: is_disk_unhealthy, ..self.reports.own });
    }

    #[expect(clippy::large_types_passed_by_value, reason = "the report is kept")]
    fn set_own_report(&mut self, report: Report) {
        let before = std::mem::replace(&mut self.reports.own, report);
        if report != before {
            self.gossip.set_report(report);
            self.heartbeats.renew_report(is_urgent(&before, &report));
        }
    }

    /// Builds a heartbeat request, with this node's report if the peer needs it.
    pub(super) fn heartbeat_request(
        &self,
        HeartbeatContent { sent, requests_lease, carries_report }: HeartbeatContent,
    ) -> HeartbeatQuery {
        HeartbeatQuery {
            sent,
            asks: requests_lease,
            report: carries_report.then_some(self.reports.own),
        }
    }

    /// The latest report of this node and of each peer.
    pub fn reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        let others = self.reports.others.iter().map(|(node, report)| (*node, report));
        std::iter::once((self.me(), &self.reports.own)).chain(others)
    }

    /// Whether another live member last reported slots to migrate.
    pub fn are_others_migrating(&self) -> bool {
        let mut live = self.members().filter(|member| member.state.is_live());
        let others = &self.reports.others;
        live.any(|member| others.get(&member.id).is_some_and(|report| report.left > 0))
    }

    /// Whether an operator has paused rebalancing in the whole cluster.
    pub fn is_rebalancing_paused(&self) -> bool {
        !self.reports.own.pauses.is_multiple_of(2)
    }

    /// Pauses or resumes rebalancing in the whole cluster. The reports spread the change.
    pub fn pause_rebalancing(&mut self, paused: bool) {
        if paused != self.is_rebalancing_paused() {
            self.set_pause_count(self.reports.own.pauses.wrapping_add(1));
        }
    }

    /// Stores a peer's report.
    #[expect(clippy::large_types_passed_by_value, reason = "the report is kept")]
    pub(super) fn handle_report(&mut self, from: NodeId, report: Report) {
        let before = self.reports.others.insert(from, report);
        // Refresh at once: leaders here evict for a full peer, and writes keep arriving.
        self.needs_refresh |= report.is_full() != before.is_some_and(|before| before.is_full());
        if report.pauses > self.reports.own.pauses {
            self.set_pause_count(report.pauses);
        }
    }

    /// Adopts a pause counter. The highest value wins, since the node that raised it knew the
    /// previous one.
    fn set_pause_count(&mut self, pauses: u32) {
        let before = self.is_rebalancing_paused();
        self.set_own_report(Report { pauses, ..self.reports.own });
        let paused = self.is_rebalancing_paused();
        if paused != before {
            let what = if paused { "paused" } else { "resumed" };
            let line = format!("rebalancing was {what} by an operator");
            self.actions.push_back(NodeAction::Say(line));
            self.actions.push_back(NodeAction::Control(Control::PauseMoves(paused)));
        }
    }
}
