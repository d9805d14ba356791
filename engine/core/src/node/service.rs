//! Whether this node can serve clients now, and why writes fail although their slots are led.

use std::time::Duration;

use piccolo_admin_api::service::{ServiceStatus, Unavailable};
use piccolo_gossip::{Member, NodeReport, State};
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::Node;
use crate::shard::SharedCounters;

/// How long a node still counts as serving after it has lost its slots or its users. Commands wait
/// through a failover, which must not take all nodes out of a load balancer at once.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(2);

/// How long an `OOM` error is reported.
const OOM_REPORT_TIME: Duration = Duration::from_secs(5);

/// What the latest observations say about the service to clients.
#[derive(Debug, Default)]
pub(super) struct Service {
    /// Until when the slots count as writable without another observation.
    writable_until: Moment,
    /// The same for the confirmation of the users.
    users_confirmed_until: Moment,
    observed_at: Moment,
    oom_errors: u64,
    oom_reported_until: Moment,
}

impl Service {
    pub(super) fn has_recent_oom_error(&self) -> bool {
        self.observed_at < self.oom_reported_until
    }

    fn are_most_slots_unwritable(&self) -> bool {
        self.observed_at >= self.writable_until
    }
}

impl Node {
    /// Why clients should use another node, if they should.
    ///
    /// A fault that all nodes share counts only if it affects most slots. So a few unavailable
    /// slots, rebalancing and a full memory or disk are no reason.
    pub fn unavailable_because(&self) -> Option<Unavailable> {
        if self.own_report().loading {
            Some(Unavailable::Replaying)
        } else if !self.cluster().is_some() {
            Some(Unavailable::NoCluster)
        } else if self.leaving() {
            Some(Unavailable::Leaving)
        } else if self.links.has_stalled_shard {
            Some(Unavailable::Stalled)
        } else if self.service.are_most_slots_unwritable() {
            Some(Unavailable::Slots)
        } else {
            let Service { observed_at, users_confirmed_until, .. } = self.service;
            (observed_at >= users_confirmed_until).then_some(Unavailable::Users)
        }
    }

    /// The failing writes of the whole cluster, by the members' reports.
    pub fn service_status(&self) -> ServiceStatus {
        let mut status = ServiceStatus::default();
        status.is_electing = self.is_electing();
        let mut full = Vec::new();
        for (member, report) in self.reachable_reports() {
            status.slots_read_only += u32::from(report.read_only);
            status.out_of_memory.extend(report.is_out_of_memory.then(|| member.name.clone()));
            let is_full = report.is_full() || self.members.is_full(member.id);
            full.extend(is_full.then(|| member.name.clone()));
        }
        // Every leader refuses writes for a full follower, but only that follower needs memory.
        if !status.out_of_memory.is_empty() && !full.is_empty() {
            status.out_of_memory = full;
        }
        status
    }

    pub(super) fn observe_service(&mut self, now: Moment, shared: &[SharedCounters]) {
        self.service.observed_at = now;
        if 2 * self.writable_slot_count() >= Slot::COUNT.into() {
            self.service.writable_until = now + FAILOVER_TIME_MAX;
        }
        if !self.are_users_unconfirmed() {
            self.service.users_confirmed_until = now + FAILOVER_TIME_MAX;
        }
        for shard in shared {
            shard.are_most_slots_unwritable.set(self.service.are_most_slots_unwritable().into());
        }
        let errors = SharedCounters::oom_errors(shared);
        // Without a full node, the error is about one oversized request.
        let is_any_full = self.own_report().is_full() || !self.members.full.is_empty();
        if std::mem::replace(&mut self.service.oom_errors, errors) < errors && is_any_full {
            self.service.oom_reported_until = now + OOM_REPORT_TIME;
        }
    }

    /// The slots that take writes at leaders which this node knows and reaches.
    fn writable_slot_count(&self) -> u64 {
        let reports = self.reachable_reports().map(|(_, report)| report);
        let running = reports.filter(|report| !report.stalled);
        let led: u64 = running.map(|it| u64::from(it.led.saturating_sub(it.read_only))).sum();
        led.min(u64::from(Slot::COUNT).saturating_sub(self.shard_totals.unrouted))
    }

    fn reachable_reports(&self) -> impl Iterator<Item = (&Member, &NodeReport)> {
        self.members().filter_map(|member| {
            if member.id == self.me() {
                return Some((member, self.own_report()));
            }
            let responds = member.state.is_live() && member.state != State::Suspect;
            let report = self.reports.peer_report(member.id)?;
            (responds && !self.is_unreachable(member.id)).then_some((member, report))
        })
    }
}
