//! The service that this node's clients get. Status, probes and metrics all derive from it.

mod changes;

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_admin_api::service::ServiceStatus;
use piccolo_gossip::{Member, Report, State};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use self::changes::ChangeTracker;
use super::NodeState;
use super::links::Links;
use super::progress::StallDetector;
use super::retirement::is_absent;
use crate::interface::ShardReports;

/// How long a node still counts as serving after it has lost its slots or its users. Commands wait
/// through a failover, which must not take all nodes out of a load balancer at once.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a node must serve all slots before it says so. After its start, it takes seconds to
/// count the slots that it does not reach, and its peers must not send their clients to it then.
const FULL_SERVICE_TIME_MIN: Duration = Duration::from_secs(5);

/// How long an `OOM` error is reported.
const OOM_REPORT_TIME: Duration = Duration::from_secs(5);

/// How long a loss of writes is reported: as long as the alert `PiccoloKeysLost` fires.
const LOSS_REPORT_TIME: Duration = Duration::from_mins(10);

/// What the latest observations say about the service to clients.
#[derive(Debug, Default)]
pub(super) struct Service {
    slots: SlotCounts,
    moves: StallDetector,
    pub(super) changes: ChangeTracker,
    /// When a slot was last unreadable, or most were unwritable.
    lacked_slots_at: Moment,
    /// Since when a peer has served all slots while this node does not reach some.
    peer_serves_more_since: Option<Moment>,
    /// Until when the slots count as writable without another observation.
    writable_until: Moment,
    /// The same for the confirmation of the users.
    users_confirmed_until: Moment,
    observed_at: Moment,
    oom_errors: u64,
    oom_reported_until: Moment,
    slots_lost: u64,
    loss_reported_until: Moment,
}

impl Service {
    /// The slots and nodes that fail, by the leaders' reports.
    pub(super) fn status(&self, state: &NodeState, links: &Links) -> ServiceStatus {
        let (mut status, slots) = (ServiceStatus::default(), &self.slots);
        status.slots_unreadable = slots.unreadable as u32;
        status.slots_read_only = slots.read_only as u32;
        status.slots_lacking_disks = slots.lacking_disks as u32;
        status.are_moves_stalled = self.are_moves_stalled();
        status.awaits_grace_period = self.awaits_grace_period(state);
        let mut full = Vec::new();
        for (member, report) in reachable_reports(state, links) {
            status.out_of_memory.extend(report.is_out_of_memory.then(|| member.name.clone()));
            status.lost_writes.extend(report.has_lost_writes.then(|| member.name.clone()));
            let is_full = report.is_full() || state.members.is_full(member.id);
            full.extend(is_full.then(|| member.name.clone()));
        }
        // Every leader refuses writes for a full follower, but only that follower needs memory.
        if !status.out_of_memory.is_empty() && !full.is_empty() {
            status.out_of_memory = full;
        }
        status
    }

    pub(super) fn has_long_reached_all_slots(&self) -> bool {
        self.observed_at.since(self.lacked_slots_at) >= FULL_SERVICE_TIME_MIN
    }

    pub(super) fn are_moves_stalled(&self) -> bool {
        self.moves.is_stalled(self.observed_at)
    }

    pub(super) fn has_recent_oom_error(&self) -> bool {
        self.observed_at < self.oom_reported_until
    }

    pub(super) fn has_recent_loss(&self) -> bool {
        self.observed_at < self.loss_reported_until
    }

    pub(super) fn are_most_slots_unwritable(&self) -> bool {
        self.observed_at >= self.writable_until
    }

    pub(super) fn does_peer_serve_more(&self) -> bool {
        self.peer_serves_more_since
            .is_some_and(|it| self.observed_at.since(it) >= FAILOVER_TIME_MAX)
    }

    pub(super) fn are_users_overdue(&self) -> bool {
        self.observed_at >= self.users_confirmed_until
    }

    /// A node that has never seen an absent member alive omits it from its ring. It accepts no new
    /// replica until the other nodes do so too.
    fn awaits_grace_period(&self, state: &NodeState) -> bool {
        let details = || state.members().map(|member| self.changes.details(state, member));
        state.members().any(|it| is_absent(it) && !state.is_past_grace(it))
            && details().any(|it| it.joining || it.restarted)
    }

    pub(super) fn observe(
        &mut self,
        state: &NodeState,
        now: Moment,
        links: &Links,
        are_users_unconfirmed: bool,
        shards: &ShardReports,
    ) {
        self.observed_at = now;
        let reports: BTreeMap<NodeId, &Report> =
            reachable_reports(state, links).map(|(member, report)| (member.id, report)).collect();
        self.slots = SlotCounts::of(shards, &reports);
        self.changes.observe(state, now, &reports, self.slots.leaderless > 0);
        // A stalled shard does not forward commands either.
        self.slots.unreadable = self.slots.unreadable.max(links.stalled_slots);
        let replicas = state.target.placement.replicas();
        self.moves.observe(now, reports.values().copied(), replicas, state.is_rebalancing_paused());
        if self.awaits_grace_period(state) {
            self.moves = StallDetector::default();
        }
        let peer_serves_more = self.slots.unreached > 0 && reports.values().any(|it| it.serves_all);
        self.peer_serves_more_since =
            peer_serves_more.then(|| self.peer_serves_more_since.unwrap_or(now));
        if self.slots.unreadable > 0 || self.are_most_slots_unwritable() {
            self.lacked_slots_at = now;
        }
        if 2 * self.slots.serving >= Slot::COUNT.into() {
            self.writable_until = now + FAILOVER_TIME_MAX;
        }
        if !are_users_unconfirmed {
            self.users_confirmed_until = now + FAILOVER_TIME_MAX;
        }
        let errors = shards.sum(|it| it.oom_errors);
        // Without a full node, the error is about one oversized request.
        let is_any_full = state.own_report().is_full() || !state.members.full.is_empty();
        if std::mem::replace(&mut self.oom_errors, errors) < errors && is_any_full {
            self.oom_reported_until = now + OOM_REPORT_TIME;
        }
        if std::mem::replace(&mut self.slots_lost, shards.slots_lost) < shards.slots_lost {
            self.loss_reported_until = now + LOSS_REPORT_TIME;
        }
    }
}

/// The cluster's slots, counted by what clients get through this node.
#[derive(Debug, Default)]
struct SlotCounts {
    /// Slots whose leader is unknown or does not respond, for however short a time.
    leaderless: u64,
    /// Slots whose leader is unknown, or gets no requests from this node.
    unreached: u64,
    /// Those, and the slots that their leaders do not serve.
    unreadable: u64,
    read_only: u64,
    lacking_disks: u64,
    /// Slots that take writes, unless memory or disks refuse them, which they do at every node.
    serving: u64,
}

impl SlotCounts {
    fn of(shards: &ShardReports, reports: &BTreeMap<NodeId, &Report>) -> Self {
        let mut counts = Self::default();
        let mut reached_by_leader = BTreeMap::<NodeId, u64>::new();
        for service in shards.iter().map(|it| &it.service) {
            for (leader, routed) in &service.slots_by_leader {
                let unreached = service.unreached_by_leader.get(leader).copied().unwrap_or(0);
                counts.unreached += unreached;
                *reached_by_leader.entry(*leader).or_default() += routed - unreached;
            }
        }
        counts.unreadable = counts.unreached;
        for (leader, report) in reports {
            // A leader may not know yet that it was replaced.
            let reached = reached_by_leader.remove(leader).unwrap_or(0);
            let stalled = if report.stalled { report.unreadable } else { 0 };
            let unreadable = if report.stalled {
                // The links to a stalled shard time out, which must not count its slots twice.
                let unreached = shards.iter().map(|it| &it.service.unreached_by_leader);
                u64::from(stalled).saturating_sub(unreached.filter_map(|it| it.get(leader)).sum())
            } else {
                report.unreadable.into()
            };
            counts.unreadable += reached.min(unreadable);
            counts.lacking_disks += reached.min(report.lacking_disks.into());
            counts.read_only += u64::from(report.read_only);
            counts.serving += u64::from(report.led.saturating_sub(report.read_only.max(stalled)));
        }
        // A relay may pass on requests before it has passed on a report.
        let relayed = shards.iter().flat_map(|it| &it.links).filter(|link| link.is_relayed);
        counts.serving += relayed.filter_map(|it| reached_by_leader.remove(&it.node)).sum::<u64>();
        counts.leaderless = reached_by_leader.values().sum::<u64>()
            + counts.unreached
            + shards.sum(|it| it.unrouted_slots);
        let unserved = counts.unreadable.max(shards.sum(|it| it.unrouted_slots));
        counts.serving = counts.serving.min(u64::from(Slot::COUNT).saturating_sub(unserved));
        counts
    }
}

fn reachable_reports<'a>(
    state: &'a NodeState,
    links: &Links,
) -> impl Iterator<Item = (&'a Member, &'a Report)> {
    state.members().filter_map(|member| {
        if member.id == state.me() {
            return Some((member, state.own_report()));
        }
        let responds = member.state.is_live() && member.state != State::Suspect;
        let report = state.reports.peer_report(member.id)?;
        (responds && !links.is_unreachable(state, member.id)).then_some((member, report))
    })
}
