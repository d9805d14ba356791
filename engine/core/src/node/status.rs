//! The status of nodes: this node's gauges and disk health, and the reports that members exchange
//! with heartbeats. The reports also spread the cluster-wide pause of rebalancing.

use std::time::Duration;

use piccolo_gossip::Report;
use piccolo_schema::time::Moment;

use super::differences::own_version;
use super::reports::ReportChange;
use super::{Node, NodeAction};
use crate::interface::ShardReports;

/// How long a fault must last before leadership is transferred. Writes that wait for the disk
/// time out after 5 s.
const UNHEALTHY_AFTER: Duration = Duration::from_secs(1);

/// How long a disk, clock or link must be healthy again before leadership returns.
pub(super) const HEALTHY_AFTER: Duration = Duration::from_secs(10);

/// The shards' counts, summed over all shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Observed {
    /// Slots without a known leader.
    pub unrouted: u64,
    /// Slots that this node should lead or hold, and does not yet.
    pub missing: u64,
    /// Slots that lack a majority of their replicas, and wait here for the missing ones.
    pub stranded: u64,
    /// Slots with a quorum that this node follows, and whose leader is unreachable.
    pub leaderless: u64,
    /// Replicas held, except those that a stopping node keeps for its next start.
    pub replicas: u64,
    /// Slots of which this node holds the only replica.
    pub sole: u64,
    /// Replicas of slots whose other voters are all stopping, or not alive.
    pub last: u64,
    /// Inactive replicas whose data no other disk is known to have.
    pub shelved: u64,
    /// Whether the disk is slow, full or failing.
    pub has_disk_trouble: bool,
    /// Client connections that may need a `MOVED` redirect before this node exits. Zero if no
    /// client has used the cluster port.
    pub visitors: u64,
    /// Shards that have not paused their pops, or that hold popped elements.
    pub popping_shards: u64,
}

impl Observed {
    pub(super) fn sum(shards: &ShardReports, visitors: u64) -> Self {
        Self {
            unrouted: shards.sum(|it| it.unrouted_slots),
            missing: shards.sum(|it| it.missing_slots),
            stranded: shards.sum(|it| it.census.slots_without_quorum),
            leaderless: shards.sum(|it| it.census.leaderless_slots),
            replicas: shards.sum(|it| it.replicas_to_hand_over),
            sole: shards.sum(|it| it.sole_replicas),
            last: shards.sum(|it| it.last_replicas),
            shelved: shards.sum(|it| it.inactive_replicas),
            has_disk_trouble: shards.disk_fault_code() > 0,
            visitors,
            popping_shards: shards.sum(|it| (!it.have_pops_ended).into()),
        }
    }
}

/// The health of the disk or the clock, with hysteresis: decides when other nodes should lead.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) is_unhealthy: bool,
    /// Since when the observations have contradicted `is_unhealthy`.
    health_change_pending_since: Option<Moment>,
}

impl Health {
    /// Flips `is_unhealthy` once `has_fault` has contradicted it without a break: for 1 s to become
    /// unhealthy, for 10 s to recover. Returns whether it has flipped.
    pub(super) fn observe(&mut self, now: Moment, has_fault: bool) -> bool {
        self.health_change_pending_since = (has_fault != self.is_unhealthy)
            .then(|| self.health_change_pending_since.unwrap_or(now));
        let needed = if self.is_unhealthy { HEALTHY_AFTER } else { UNHEALTHY_AFTER };
        let flips =
            self.health_change_pending_since.take_if(|since| now.since(*since) >= needed).is_some();
        self.is_unhealthy ^= flips;
        flips
    }
}

/// Whether other nodes act on this change, so that it must be sent at once. Informational numbers
/// wait for the next heartbeat, since some change with every write.
fn is_urgent_report_change(before: &Report, after: &Report) -> bool {
    let actionable =
        |of: &Report| (of.pauses, of.ready, of.left > 0, of.stranded > 0, of.is_full(), of.ails);
    let faults = |of: &Report| (of.behind, of.no_tcp, of.no_udp, of.stalled, of.disk_trouble);
    let causes = |of: &Report| (of.slow_cause, of.has_unhealthy_disk, of.has_wrong_clock);
    // WAIT counts fewer replicas while any slot lacks one.
    let lacks_replicas = |of: &Report| of.short > 0;
    let service = |of: &Report| {
        let failing_slots = [of.unreadable, of.read_only, of.lacking_disks];
        (failing_slots.map(|count| count > 0), of.is_out_of_memory, of.serves_all)
    };
    actionable(before) != actionable(after)
        || service(before) != service(after)
        || causes(before) != causes(after)
        || (before.worker, before.vetoes_workers) != (after.worker, after.vetoes_workers)
        || before.lacks_vote_space != after.lacks_vote_space
        || before.certificate_lacks_name != after.certificate_lacks_name
        || before.is_stopping != after.is_stopping
        || before.has_lost_writes != after.has_lost_writes
        || faults(before) != faults(after)
        || before.home.generation != after.home.generation
        || before.hot_slots.claims != after.hot_slots.claims
        || before.hot_slots.offers != after.hot_slots.offers
        || lacks_replicas(before) != lacks_replicas(after)
}

impl Node {
    /// Takes this node's new health report, which heartbeats carry to the peers. The node itself
    /// fills in readiness, the pause counter, and the health of its disk, links and shards. Also
    /// logs when slots become under-replicated or recover.
    pub fn set_report(&mut self, mut report: Report) {
        report.pauses = self.state.reports.own_report.pauses;
        report.hot_slots = self.state.reports.own_report.hot_slots;
        report.home = self.state.reports.own_report.home;
        report.rebalancing_pace = self.state.reports.own_report.rebalancing_pace;
        report.is_stopping = self.leave.is_drain_slow || self.leave.is_urgent;
        report.worker = self.state.reports.own_report.worker;
        report.certificate_lacks_name = self.state.reports.own_report.certificate_lacks_name;
        report.vetoes_workers = self.state.reports.own_report.vetoes_workers;
        report.ready = self.not_ready_because().is_none();
        self.fill_in_faults(&mut report);
        self.slowness.fill_report(&mut report);
        report.no_tcp = self.links.tcp_down_peers;
        report.no_udp = self.links.udp_down_peers;
        report.is_out_of_memory |= self.service.has_recent_oom_error();
        report.has_lost_writes = self.service.has_recent_loss();
        report.is_lagging = self.links.has_lagging_shard;
        report.serves_all = self.serves_all_slots();
        report.stalled = self.links.has_stalled_shard;
        report.unreadable = report.unreadable.saturating_add(self.links.stalled_slots_led as u16);
        if let Some(settings) = &self.settings {
            (report.version, report.settings) = (own_version(), settings.shared.settings.codes());
        }
        self.update_own_report(|own| *own = report);
        self.logged_shortages.log(&self.state, &mut self.outputs, report.refused_slots > 0);
        if self.state.was_ready && !self.state.is_leaving && !self.state.members.peers.is_empty() {
            let replicas = self.state.target.placement.replicas();
            let line = self.logged_replication_state.next_log_line(
                self.state.last_tick,
                &report,
                replicas,
            );
            self.outputs.extend(line.map(NodeAction::Say));
        }
    }

    /// Updates the disk's health, logs a change if there are peers, and sets the report's `ails`
    /// flag, so that other nodes lead while the disk is unhealthy.
    pub(super) fn observe_disk(&mut self, now: Moment) {
        let has_changed = self.disk_health.observe(now, self.state.shard_totals.has_disk_trouble);
        if has_changed && !self.state.members.peers.is_empty() {
            self.outputs.push(if self.disk_health.is_unhealthy {
                NodeAction::Warn(
                    "the disk is unhealthy: other nodes lead the slots of which they have replicas"
                        .into(),
                )
            } else {
                NodeAction::Say("the disk is healthy again: this node leads its slots".into())
            });
        }
        let mut report = *self.state.own_report();
        self.fill_in_faults(&mut report);
        self.update_own_report(|own| *own = report);
    }

    /// Sets the fields by which the members rank this node as a leader.
    fn fill_in_faults(&self, report: &mut Report) {
        report.has_unhealthy_disk = self.disk_health.is_unhealthy;
        report.has_wrong_clock = self.clock.is_wrong();
        report.slow_cause = self.slowness.cause_number();
        report.ails = report.has_unhealthy_disk || report.has_wrong_clock || report.slow_cause > 0;
    }

    /// Edits this node's report and, if it has changed, passes it to gossip and the heartbeats.
    pub(super) fn update_own_report(&mut self, edit: impl FnOnce(&mut Report)) {
        let before = self.state.reports.own_report;
        edit(&mut self.state.reports.own_report);
        let report = self.state.reports.own_report;
        if report != before {
            self.state.gossip.set_report(&report);
            self.state.heartbeats.on_new_report(is_urgent_report_change(&before, &report));
            if (report.led, report.short) != (before.led, before.short) {
                self.state.heartbeats.on_new_slot_counts();
            }
        }
    }

    /// Pauses or resumes rebalancing in the whole cluster. The reports spread the change.
    pub fn pause_rebalancing(&mut self, paused: bool) {
        if paused != self.is_rebalancing_paused() {
            self.set_rebalancing_pause_count(self.state.reports.own_report.pauses.wrapping_add(1));
        }
    }

    /// Adopts a peer's rebalancing pause counter if that is higher. Requests
    /// a view refresh if the peer has become full or is no longer full.
    pub(super) fn on_peer_report(&mut self, ReportChange { before, report }: &ReportChange) {
        self.pacing.is_view_stale |= before.is_none_or(|it| is_urgent_report_change(&it, report));
        // Refresh at once: leaders here evict for a full peer, and writes keep arriving.
        self.needs_view_refresh |=
            report.is_full() != before.is_some_and(|before| before.is_full());
        if report.pauses > self.state.reports.own_report.pauses {
            self.set_rebalancing_pause_count(report.pauses);
        }
    }

    /// Sets the pause counter, which is odd while rebalancing is paused. If that pauses or resumes
    /// it, logs the change and tells the shards.
    fn set_rebalancing_pause_count(&mut self, pauses: u32) {
        let before = self.is_rebalancing_paused();
        self.update_own_report(|own| own.pauses = pauses);
        let paused = self.is_rebalancing_paused();
        if paused != before {
            let what = if paused { "paused" } else { "resumed" };
            let line = format!("rebalancing was {what} by an operator");
            self.outputs.push(NodeAction::Say(line));
            self.outputs.push_view(&self.state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_fault_or_recovery_does_not_change_the_state() {
        let mut health = Health::default();
        let seen = [
            (0, true),
            (1, false),
            (2, true),
            (3, true),
            (4, false),
            (9, true),
            (10, false),
            (19, false),
            (20, false),
        ];
        let unhealthy = seen.into_iter().filter_map(|(second, has_fault)| {
            health.observe(Moment(0) + Duration::from_secs(second), has_fault);
            health.is_unhealthy.then_some(second)
        });
        assert_eq!(unhealthy.collect::<Vec<_>>(), [3, 4, 9, 10, 19]);
    }
}
