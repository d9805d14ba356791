//! Observes over time what tells a failover, a restart, a join or a leave from a lasting fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_admin_api::changes::{Changes, MemberDetails, OUTAGE_AFTER};
use piccolo_gossip::{Member, Report, State};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::node::NodeState;

/// How long the counts of replicas may lag behind the end of a migration or a member's return.
const REPORT_LAG_MAX: Duration = Duration::from_secs(3);

/// The history that [`Changes`] and [`MemberDetails`] need.
#[derive(Debug, Default)]
pub(crate) struct ChangeTracker {
    started_at: Option<Moment>,
    observed_at: Moment,
    /// Since when some slot has had no reachable leader or no quorum.
    unserved_since: Option<Moment>,
    /// Since when some slot has been reported to lack a complete replica.
    under_replicated_since: Option<Moment>,
    /// Until when reports may still show the effects of migrations.
    rebalances_until: Moment,
    /// Until when they may not yet show the effects of a member's absence, or of a bad link.
    faulty_until: Moment,
    /// Every slot has had its replicas since the last fault, as far as migrations let one tell.
    is_repaired: bool,
    /// The instance that the latest restart has replaced.
    last_superseded: Option<NodeId>,
    /// The instances that have been ready, or that held slots before this node came.
    established: BTreeSet<NodeId>,
}

impl ChangeTracker {
    /// `reports` are those of the members that this node reaches.
    pub(super) fn observe(
        &mut self,
        state: &NodeState,
        now: Moment,
        reports: &BTreeMap<NodeId, &Report>,
        has_unserved_slots: bool,
    ) {
        self.started_at.get_or_insert(now);
        self.observed_at = now;
        let any = |test: fn(&Report) -> bool| reports.values().any(|it| test(it));
        let is_unserved = has_unserved_slots || any(|it| it.stranded > 0);
        self.unserved_since = is_unserved.then(|| self.unserved_since.unwrap_or(now));
        self.under_replicated_since =
            any(|it| it.under_replicated > 0).then(|| self.under_replicated_since.unwrap_or(now));
        if any(|it| it.left > 0) || state.members().any(|it| it.state == State::Leaving) {
            self.rebalances_until = now + REPORT_LAG_MAX;
        }
        let superseded = state.member_instances.superseded().last();
        let has_restart = std::mem::replace(&mut self.last_superseded, superseded) != superseded;
        let has_fault = any(|it| !it.no_tcp.is_empty() || !it.no_udp.is_empty() || it.stalled);
        let is_missing = |member| self.is_missing(state, member, reports);
        if has_restart || has_fault || state.expected_members().any(is_missing) {
            self.faulty_until = now + REPORT_LAG_MAX;
        }
        let is_gap_real = now >= self.rebalances_until
            || self.under_replicated_since.is_some_and(|it| now.since(it) >= REPORT_LAG_MAX);
        self.is_repaired = now >= self.faulty_until
            && (!any(|it| it.short > 0) && !is_unserved || self.is_repaired && !is_gap_real);
        let is_new_here = state.entered_cluster_at.is_none_or(|at| now.since(at) < REPORT_LAG_MAX);
        self.established.retain(|id| state.gossip.member(*id).is_some());
        for (id, report) in reports {
            if report.ready || is_new_here && *id != state.me() && report.led > 0 {
                self.established.insert(*id);
            }
        }
    }

    /// Whether slots may lack replicas because of this member.
    fn is_missing(
        &self,
        state: &NodeState,
        member: &Member,
        reports: &BTreeMap<NodeId, &Report>,
    ) -> bool {
        match member.state {
            State::Leaving if member.returns => true,
            State::Left if !member.has_stopped() => false,
            State::Dead | State::Left => !state.is_past_grace(member),
            _ => self.established.contains(&member.id) && !reports.contains_key(&member.id),
        }
    }

    pub(crate) fn changes(&self) -> Changes {
        let now = self.observed_at;
        let has_lasted =
            |since: Option<Moment>, span| since.is_some_and(|it| now.since(it) >= span);
        Changes {
            is_starting: !has_lasted(self.started_at, OUTAGE_AFTER),
            has_outage_lasted: has_lasted(self.unserved_since, OUTAGE_AFTER),
            is_only_rebalancing: self.is_repaired && now < self.rebalances_until,
            can_retire: true,
        }
    }

    pub(crate) fn details(&self, state: &NodeState, member: &Member) -> MemberDetails {
        let is_stopping = member.said == State::Leaving && member.returns;
        let is_new = member.state.is_live()
            && member.said < State::Leaving
            && !self.established.contains(&member.id);
        let mut successions = state.member_instances.superseded_and_successor_ids();
        let restarted = is_new && successions.any(|(_, successor)| successor == member.id);
        // A member that was there first may only not have reported yet.
        let has_reported = member.said == State::Joining || state.report_of(member.id).is_some();
        MemberDetails {
            joining: is_new && !restarted && has_reported,
            restarted,
            stopping: is_stopping && member.state == State::Leaving,
            in_grace_period: member.state == State::Dead && !state.is_past_grace(member),
            ..MemberDetails::default()
        }
    }
}
