//! Connects [cluster time](crate::cluster_time) to the membership, the heartbeats and the shards.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use piccolo_admin_api::clock::WrongClock;
use piccolo_gossip::{ClockReading, Member};
use piccolo_schema::features::CLUSTER_TIME;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::{Moment, Now, UnixMillis};

use super::status::Health;
use super::{Node, NodeAction};
use crate::cluster_time::{ClusterTime, Offset};
use crate::shard::SharedCounters;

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
    /// `None` until the driver calls [`Node::observe_clock`].
    time: Option<ClusterTime>,
    health: Health,
    /// Whether the shards must not serve yet, because the time is about to be checked.
    awaits_first_check: bool,
    /// The control messages that wait for that check.
    held_controls: VecDeque<NodeAction>,
    has_warned_of_unchecked_time: bool,
}

impl NodeClock {
    /// Takes the oldest of `actions` that need not wait for the first check of the time.
    pub(super) fn next_action(&mut self, actions: &mut VecDeque<NodeAction>) -> Option<NodeAction> {
        if !self.awaits_first_check {
            return self.held_controls.pop_front().or_else(|| actions.pop_front());
        }
        loop {
            match actions.pop_front()? {
                control @ NodeAction::Control(_) => self.held_controls.push_back(control),
                action => return Some(action),
            }
        }
    }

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
}

impl Node {
    /// Takes an uncorrected reading of the system clock. Call it several times a second, first
    /// before [`Self::advance`].
    pub fn observe_clock(&mut self, now: Now, shared: &[SharedCounters]) {
        let is_member = self.gossip.cluster().is_some();
        // Outside a cluster nothing depends on the time, so a clock that is set counts at once.
        let known = self.clock.time.take().filter(|_| is_member);
        let mut time = known.unwrap_or_else(|| ClusterTime::new(now));
        time.observe(now);
        let has_waited =
            self.entered_cluster_at.is_some_and(|at| now.moment.since(at) >= ONLY_VOTER_WAIT_MAX);
        if let Some(gauges) = shared.first().map(SharedCounters::clock) {
            time.wal_time = UnixMillis(gauges.wal_unix_millis.get());
            gauges.is_unchecked.set((!time.is_checked()).into());
            gauges.awaits_peer_time.set((!time.is_checked() && !has_waited).into());
        }
        if has_waited
            && !time.is_checked()
            && self.shard_totals.sole > 0
            && !std::mem::replace(&mut self.clock.has_warned_of_unchecked_time, true)
        {
            self.actions.push_back(NodeAction::Warn(UNCHECKED_CLOCK_WARNING.into()));
        }
        self.clock.time = Some(time);
        self.choose_time(now.moment);
        self.observe_clock_health(now.moment);
    }

    /// The offset with which the driver corrects the time that it gives to shards. The driver must
    /// apply a new offset before it performs the pending actions.
    pub fn time_offset(&self) -> Option<Offset> {
        self.clock.time.as_ref().map(ClusterTime::offset)
    }

    /// The members, including this node, whose system clocks differ from cluster time.
    pub fn wrong_clocks(&self) -> Vec<WrongClock> {
        let me = self.me();
        let wrong_clock = |member: &Member| {
            let time = self.clock.time.as_ref()?;
            let ahead = if member.id == me {
                time.system_ahead_millis()
            } else {
                time.peer_ahead_millis(member.id)?
            };
            (ahead != 0).then(|| WrongClock::new(member.name.clone(), ahead))
        };
        self.members().filter_map(wrong_clock).collect()
    }

    /// Whether other nodes should lead because of this node's clock. While a peer's disk is
    /// unhealthy they should not: that peer cannot write, whereas this node has cluster time.
    pub(super) fn yields_for_clock(&self) -> bool {
        self.clock.health.is_unhealthy
            && !self.reports().any(|(_, report)| report.ails && report.disk_trouble > 0)
    }

    /// Records the clock reading, if any, in the reply to the heartbeat sent at `sent`.
    pub(super) fn record_peer_clock(&mut self, now: Moment, by: NodeId, sent: Moment) {
        if let Some((time, reading)) =
            self.clock.time.as_mut().zip(self.gossip.take_reply_clock(by))
            && time.record(by, reading, sent, now)
        {
            self.choose_time(now);
        }
    }

    pub(super) fn choose_time(&mut self, now: Moment) {
        let (peers, may_decide_alone) = self.clock_voters();
        let is_member = self.gossip.cluster().is_some();
        let has_old_member = self.members().any(|it| {
            it.features & CLUSTER_TIME == 0 && self.majority_tracker.counts_toward_majority(it)
        });
        let Some(time) = self.clock.time.as_mut().filter(|_| is_member) else { return };
        let (before, was_checked) = (time.offset(), time.is_checked());
        time.choose(now, &peers, may_decide_alone, has_old_member);
        self.clock.awaits_first_check = !time.is_checked()
            && self.entered_cluster_at.is_some_and(|at| now.since(at) < FIRST_CHECK_WAIT_MAX);
        let step = time.offset().as_millis() - before.as_millis();
        if was_checked && step.unsigned_abs() > UNLOGGED_STEP_MILLIS_MAX {
            self.actions.push_back(NodeAction::Warn(format!(
                "cluster time moved by {:+.1} s to follow the majority of the clocks",
                step as f64 / 1000.0
            )));
        }
    }

    /// The other members whose clocks vote, and whether no other clock is to be expected.
    fn clock_voters(&self) -> (BTreeSet<NodeId>, bool) {
        let is_checked = self.clock.time.as_ref().is_some_and(ClusterTime::is_checked);
        if !is_checked && self.was_ready {
            // The cluster works without the members that have not replied, so keys must expire.
            return (BTreeSet::new(), true);
        }
        let me = self.me();
        let others = || self.members().filter(|it| it.id != me && it.features & CLUSTER_TIME != 0);
        let voters = others().filter(|it| self.majority_tracker.counts_toward_majority(it));
        let voters = voters.filter(|it| !self.heartbeats.is_passive(it.id));
        let may_return = |it: &Member| {
            it.may_hold_data() || it.has_stopped() && !self.has_grace_expired_without_data(it)
        };
        let is_bootstrapping =
            !is_checked && self.gossip.expect() > 1 && self.members().count() == 1;
        (voters.map(|it| it.id).collect(), !is_bootstrapping && !others().any(may_return))
    }

    /// Updates the health of the system clock, and logs a change.
    fn observe_clock_health(&mut self, now: Moment) {
        let NodeClock { time: Some(time), health, .. } = &mut self.clock else { return };
        if health.observe(now, time.is_system_wrong()) {
            self.actions.push_back(if health.is_unhealthy {
                let name = self.gossip.me().name.clone();
                NodeAction::Warn(WrongClock::new(name, time.system_ahead_millis()).to_string())
            } else {
                NodeAction::Say("the clock is right again: this node leads its slots".into())
            });
        }
    }
}
