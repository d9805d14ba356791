//! Connects [cluster time](crate::cluster_time) to the membership, the heartbeats and the shards.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_admin_api::clock::WrongClock;
use piccolo_gossip::{ClockReading, Member};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::{Moment, Now, UnixMillis};

use super::status::Health;
use super::{NodeAction, NodeState, Outputs};
use crate::cluster_time::{ClusterTime, Offset};

/// How long the shards' entry into the cluster waits for a peer's time: ten heartbeats.
const FIRST_CHECK_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a node waits for a peer's time before it leads the slots in which it alone votes.
const ONLY_VOTER_WAIT_MAX: Duration = Duration::from_secs(15);

const UNCHECKED_CLOCK_WARNING: &str = "no other member has answered, so this node serves the \
    slots of which it has the only replica by its own clock: if that is wrong, keys expire early";

/// A change of cluster time by more than this is logged.
const UNLOGGED_STEP_MILLIS_MAX: u64 = 1000;

/// The node's cluster time, and what depends on it.
#[derive(Debug, Default)]
pub(super) struct NodeClock {
    /// `None` until the first reading of the system clock.
    time: Option<ClusterTime>,
    health: Health,
    /// Whether the shards must not serve yet, because the time is about to be checked.
    pub(super) awaits_first_check: bool,
    has_warned_of_unchecked_time: bool,
}

impl NodeClock {
    /// The reading for a reply to `peer`. It `is_needed` in the rare replies with long grants, and
    /// by a peer that requests no lease: so a node knows the time before it holds one.
    pub(super) fn reading_for(
        &mut self,
        peer: NodeId,
        is_needed: bool,
        now: Moment,
    ) -> Option<ClockReading> {
        self.time.as_mut()?.reading_for(peer, is_needed, now)
    }

    /// Records the reading in the reply to the heartbeat sent at `sent`. Returns whether the time
    /// has to be chosen again.
    pub(super) fn record(
        &mut self,
        by: NodeId,
        reading: ClockReading,
        sent: Moment,
        now: Moment,
    ) -> bool {
        self.time.as_mut().is_some_and(|time| time.record(by, reading, sent, now))
    }

    pub(super) fn is_unchecked(&self) -> bool {
        self.time.as_ref().is_some_and(|time| !time.is_checked())
    }

    /// Takes an uncorrected reading of the system clock.
    pub(super) fn observe(
        &mut self,
        state: &NodeState,
        log: &mut Outputs,
        now: Now,
        wal_time: UnixMillis,
    ) {
        let is_member = state.gossip.cluster().is_some();
        // Outside a cluster nothing depends on the time, so a clock that is set counts at once.
        let known = self.time.take().filter(|_| is_member);
        let mut time = known.unwrap_or_else(|| ClusterTime::new(now));
        time.observe(now);
        time.wal_time = wal_time;
        self.time = Some(time);
        if self.is_unchecked()
            && !self.awaits_peer_time(state, now.moment)
            && state.shard_totals.sole > 0
            && !std::mem::replace(&mut self.has_warned_of_unchecked_time, true)
        {
            log.push(NodeAction::Warn(UNCHECKED_CLOCK_WARNING.into()));
        }
        self.choose_time(state, log, now.moment);
        self.observe_clock_health(state, log, now.moment);
    }

    pub(super) fn time_offset(&self) -> Option<Offset> {
        self.time.as_ref().map(ClusterTime::offset)
    }

    pub(super) fn wrong_clocks(&self, state: &NodeState) -> Vec<WrongClock> {
        let me = state.me();
        let wrong_clock = |member: &Member| {
            let time = self.time.as_ref()?;
            let ahead = if member.id == me {
                time.system_ahead_millis()
            } else {
                time.peer_ahead_millis(member.id)?
            };
            (ahead != 0).then(|| WrongClock::new(member.name.clone(), ahead))
        };
        state.members().filter_map(wrong_clock).collect()
    }

    pub(super) const fn is_wrong(&self) -> bool {
        self.health.is_unhealthy
    }

    pub(super) fn choose_time(&mut self, state: &NodeState, log: &mut Outputs, now: Moment) {
        let (peers, may_decide_alone) = self.clock_voters(state);
        let is_member = state.gossip.cluster().is_some();
        let Some(time) = self.time.as_mut().filter(|_| is_member) else { return };
        let (before, was_checked) = (time.offset(), time.is_checked());
        time.choose(now, &peers, may_decide_alone);
        self.awaits_first_check = !time.is_checked()
            && state.entered_cluster_at.is_some_and(|at| now.since(at) < FIRST_CHECK_WAIT_MAX);
        let step = time.offset().as_millis() - before.as_millis();
        if was_checked && step.unsigned_abs() > UNLOGGED_STEP_MILLIS_MAX {
            log.push(NodeAction::Warn(format!(
                "cluster time moved by {:+.1} s to follow the majority of the clocks",
                step as f64 / 1000.0
            )));
        }
    }

    /// The other members whose clocks vote, and whether no other clock is to be expected.
    fn clock_voters(&self, state: &NodeState) -> (BTreeSet<NodeId>, bool) {
        let is_checked = self.time.as_ref().is_some_and(ClusterTime::is_checked);
        if !is_checked && state.was_ready {
            // The cluster works without the members that have not replied, so keys must expire.
            return (BTreeSet::new(), true);
        }
        let me = state.me();
        let others = || state.expected_members().filter(|it| it.id != me);
        let voters = others().filter(|it| state.counts_toward_majority(it));
        let voters = voters.filter(|it| !state.heartbeats.is_passive(it.id));
        let may_return = |it: &Member| {
            it.may_hold_data() || it.has_stopped() && !state.has_grace_expired_without_data(it)
        };
        let is_bootstrapping =
            !is_checked && state.gossip.expect() > 1 && state.members().count() == 1;
        (voters.map(|it| it.id).collect(), !is_bootstrapping && !others().any(may_return))
    }

    /// Updates the health of the system clock, and logs a change.
    fn observe_clock_health(&mut self, state: &NodeState, log: &mut Outputs, now: Moment) {
        let Self { time: Some(time), health, .. } = self else { return };
        if health.observe(now, time.is_system_wrong()) {
            log.push(if health.is_unhealthy {
                let name = state.gossip.me().name.clone();
                NodeAction::Warn(WrongClock::new(name, time.system_ahead_millis()).to_string())
            } else {
                NodeAction::Say("the clock is right again: this node leads its slots".into())
            });
        }
    }

    pub(super) fn awaits_peer_time(&self, state: &NodeState, now: Moment) -> bool {
        self.is_unchecked()
            && state.entered_cluster_at.is_none_or(|at| now.since(at) < ONLY_VOTER_WAIT_MAX)
    }
}
