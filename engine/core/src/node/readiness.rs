//! Readiness: whether the node can take its share of requests, and if not, why.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::{Member, State};
use piccolo_schema::time::Moment;
use piccolo_text::plural::{abridged, count_phrase, join_names, names_phrase};

use super::{Node, NodeAction, Observed, TICK_INTERVAL, advice};
use crate::shard::PollMode;

/// A pause of this length is logged. It is about what may remain of a lease just before its
/// renewal, so other nodes may have led this node's slots in the meantime.
const PROCESS_PAUSE_WARNING_AFTER: Duration = Duration::from_millis(500);

/// Why missing slots may never arrive.
const REBALANCING_PAUSED_HINT: &str = ", and rebalancing is paused: `piccolo moves resume`";

/// Time in a cluster without a reply from any member, after which a warning is logged.
const NO_REPLIES_WARNING_AFTER: Duration = Duration::from_secs(10);

/// How long a leader may be unreachable before the node is not ready. An ordinary failover must not
/// take all nodes out of a load balancer at once.
const LEADERLESS_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a majority of disks that has returned may take to elect the leaders of all slots.
const FIRST_ELECTIONS_TIME_MAX: Duration = Duration::from_secs(15);

impl Node {
    /// Why the node is not ready for its share of requests, if it is not.
    pub fn not_ready_because(&self) -> Option<String> {
        let Observed { unrouted, missing, stranded, .. } = self.state.shard_totals;
        // A cache has its lease instead.
        let has_majority =
            self.state.members.majority || self.has_disk_majority() || self.is_cache();
        if let Some(reason) = self.own_refusal_reason() {
            Some(reason)
        } else if !self.state.gossip.cluster().is_some() {
            Some("no cluster found yet".into())
        } else if self.state.is_leaving {
            Some(if self.state.gossip.me().returns { "stopping" } else { "leaving" }.into())
        } else if !self.is_full_member(self.state.gossip.me()) {
            Some("this node was retired, and waits until a majority has stored its return".into())
        } else if self.polling.is_loading_dump {
            Some("loading an RDB file".into())
        } else if self.links.has_stalled_shard {
            Some("a shard has not run for seconds: see `SLOWLOG GET` and the load".into())
        } else if let Some(reason) = self.state.missing_cache_lease_reason() {
            Some(reason)
        } else if let Some(awaited_members_reason) = self.awaited_members_reason() {
            Some(awaited_members_reason)
        } else if unrouted > 0 {
            Some(format!(
                "{} without a known leader",
                count_phrase(unrouted as usize, "slot", "slots")
            ))
        } else if self.state.gossip.me().said != State::Alive {
            Some("joining".into())
        } else if !has_majority && self.state.majority_tracker.sees_majority_now() {
            Some("a majority of the members is back, but must last 10 s".into())
        } else if !has_majority {
            Some("this node sees no majority of the members: see `piccolo members`".into())
        } else if self.are_users_unconfirmed() {
            Some("this node cannot confirm its users with a majority of their voters".into())
        } else if stranded > 0 && self.state.members.roll.calls != PollMode::Never {
            // All members are live, or one would be awaited: the recovery poll is about to end.
            let slots = count_phrase(stranded as usize, "slot waits", "slots wait");
            Some(format!("{slots} until every member has reported its replicas"))
        } else if stranded > 0 {
            let slots = count_phrase(stranded as usize, "slot has", "slots have");
            Some(format!("{slots} lost the majority of replicas: `piccolo status` says what to do"))
        } else if let read_only @ 1.. = self.state.own_report().read_only
            && !self.may_be_growing()
        {
            let slots = count_phrase(read_only.into(), "slot has", "slots have");
            Some(format!("{slots} no second replica, which writes need"))
        } else if !self.state.target.settled && !self.state.was_ready && !self.state.is_standalone {
            // A node that was ready stays ready during membership changes, unless it lacks slots.
            Some("the membership has just changed".into())
        } else if missing > 0 {
            let missing = count_phrase(
                missing as usize,
                "slot has yet to migrate here",
                "slots have yet to migrate here",
            );
            let paused = if self.is_rebalancing_paused() { REBALANCING_PAUSED_HINT } else { "" };
            Some(missing + paused)
        } else {
            self.stale_replicas_reason().or_else(|| self.missing_initial_replicas_reason())
        }
    }

    /// Whether new members may be about to take replicas. Writes only wait for those.
    fn may_be_growing(&self) -> bool {
        !self.state.target.settled || self.members().any(|member| member.state == State::Joining)
    }

    /// Whether this is a durable voter that sees a majority of the members. It need not wait for
    /// the hold-down of a regained majority, which protects only slots recreated from memory.
    pub(super) fn has_disk_majority(&self) -> bool {
        self.state.gossip.me().is_durable_voter() && self.state.majority_tracker.sees_majority_now()
    }

    /// Whether a majority of disks has just returned, so that its slots are about to elect leaders.
    /// Until then the counts of slots without a quorum are out of date.
    pub fn is_electing(&self) -> bool {
        // A voter that resumes its replicas is joining until every slot has a leader.
        let has_just_returned = |member: &Member| {
            // This node has been joining since before its replay, which may take minutes.
            let since = member.since.max(self.state.entered_cluster_at.unwrap_or_default());
            member.state == State::Joining
                && member.is_durable_voter()
                && self.state.last_tick.since(since) < FIRST_ELECTIONS_TIME_MAX
        };
        let holders = self.state.expected_members().filter(|it| it.may_hold_data());
        let absent = holders.filter(|it| !it.state.is_live() || !it.is_durable_voter()).count();
        self.has_disk_majority()
            && 2 * absent < usize::from(self.state.gossip.me().copies)
            && self.members().any(has_just_returned)
    }

    /// Why replicas here are stale: leaders report them as behind (a follower cannot tell by
    /// itself), or some slot has had no reachable leader for `LEADERLESS_TIME_MAX`.
    fn stale_replicas_reason(&self) -> Option<String> {
        let leads_ahead = |member: &&Member| {
            let report = self.state.reports.peer_report(member.id);
            report.is_some_and(|report| report.behind.contains(self.me()))
        };
        let leaders: Vec<String> =
            self.members().filter(leads_ahead).map(|member| member.name.clone()).collect();
        if !leaders.is_empty() {
            return Some(format!(
                "replicas here are still behind {}",
                join_names(&abridged(&leaders))
            ));
        }
        self.leaderless_since
            .filter(|since| self.state.last_tick.since(*since) >= LEADERLESS_TIME_MAX)
            .map(|_| {
                let slots =
                    count_phrase(self.state.shard_totals.leaderless as usize, "slot", "slots");
                format!("replicas here of {slots} get no updates: see `piccolo status`")
            })
    }

    /// The reason for not being ready while a bootstrap node holds the only replica of some slots:
    /// keys written now would be lost with it. `None` once the node has been ready.
    fn missing_initial_replicas_reason(&self) -> Option<String> {
        let is_bootstrapping = !self.state.was_ready && self.state.gossip.expect() > 1;
        let can_replicate =
            self.state.target.placement.replicas() > 1 && !self.state.members.peers.is_empty();
        (is_bootstrapping && can_replicate && self.state.shard_totals.sole > 0).then(|| {
            let slots =
                count_phrase(self.state.shard_totals.sole as usize, "slot has", "slots have");
            format!("{slots} no second replica yet")
        })
    }

    /// Describes the members that a recovery poll waits for, if slots are blocked on one.
    fn awaited_members_reason(&self) -> Option<String> {
        let Observed { unrouted, stranded, .. } = self.state.shard_totals;
        if self.state.members.roll.calls == PollMode::Never || unrouted + stranded == 0 {
            return None;
        }
        let names = |is_replaying: bool| -> Vec<String> {
            let such =
                self.absent_members().filter(|member| self.is_replaying(member) == is_replaying);
            such.map(|member| member.name.clone()).collect()
        };
        match (names(false), names(true)) {
            (missing, _) if !missing.is_empty() && self.is_electing() => {
                Some("a majority of the disks is back, and elects leaders: wait".into())
            }
            (missing, _) if !missing.is_empty() => {
                Some(advice::awaited_members_warning(&abridged(&missing)))
            }
            (_, replaying) => (!replaying.is_empty()).then(|| {
                names_phrase(
                    &abridged(&replaying),
                    "replays its WAL: wait",
                    "replay their WALs: wait",
                )
            }),
        }
    }

    /// Members that may hold entries, and are neither live nor retired.
    pub(super) fn absent_members(&self) -> impl Iterator<Item = &Member> {
        self.state.expected_members().filter(|it| it.may_hold_data() && !it.state.is_live())
    }

    /// Whether a member has stopped with data on its disk, and is not back though its grace period
    /// is over or slots wait for it. To an operator that is the same as dead.
    pub fn is_overdue(&self, member: &Member) -> bool {
        member.has_stopped()
            && member.may_hold_data()
            && (self.state.is_past_grace(member)
                || self.state.retirements.is_retired(member)
                || self.awaited_members_reason().is_some())
    }

    /// `None` unless the member is retired and absent.
    pub fn retirement_of(&self, member: &Member) -> Option<super::Retirement> {
        self.state.retirements.retirement_of(member)
    }

    /// Whether the member may vote and hold slots: it is not retired, or its return is stored.
    pub fn is_full_member(&self, member: &Member) -> bool {
        self.state.retirements.is_full_member(member)
    }

    /// The retired members for which this cache would still wait after losing most of its nodes.
    pub fn retired_members_awaited_after_loss(&self) -> impl Iterator<Item = &str> {
        let waits = self.state.awaits_retired_members_after_loss();
        self.state.retired_nodes.iter().filter(move |_| waits).map(|node| node.name.as_str())
    }

    /// If this node is one of several bootstrap nodes: how many are expected, and the others that
    /// it has found while there is no cluster.
    pub fn bootstrap_nodes(&self) -> Option<(u16, Vec<String>)> {
        let expected =
            if self.cluster().is_some() { self.expected_nodes } else { self.state.gossip.expect() };
        (expected > 1)
            .then(|| (expected, self.state.gossip.bootstrap_nodes().map(str::to_owned).collect()))
    }

    /// A `--join` address that is in another cluster, and has not joined this one since.
    pub fn foreign_seed(&self) -> Option<SocketAddr> {
        let seed = self.warning_state.foreign_seed(self.state.last_tick)?;
        self.state.gossip.silent_seeds().contains(&seed).then_some(seed)
    }

    /// See [`piccolo_gossip::Gossip::seeks_former_members`].
    pub fn seeks_former_members(&self) -> bool {
        self.state.gossip.seeks_former_members()
    }

    /// Sets `was_ready` and logs a line when the node is ready for the first time.
    pub(super) fn log_first_readiness(&mut self) {
        if !self.state.was_ready && self.not_ready_because().is_none() {
            self.state.was_ready = true;
            let Member { name, client, .. } = self.state.gossip.me();
            self.outputs.push(NodeAction::Say(format!("{name} is ready for clients at {client}")));
        }
    }

    /// Warns of what only this node can know: that it was paused, or that it is waiting for members
    /// that do not reply.
    pub(super) fn warn_of_local_problems(&mut self, now: Moment) {
        if !self.state.gossip.cluster().is_some() || self.state.has_left {
            return;
        }
        let late = now.since(self.state.last_tick + TICK_INTERVAL);
        self.slowness.record_timer_delay(late);
        if late >= PROCESS_PAUSE_WARNING_AFTER && !self.state.is_standalone {
            self.outputs.push(NodeAction::Warn(advice::process_paused_warning(late)));
        }
        if self
            .state
            .entered_cluster_at
            .is_none_or(|entered| now.since(entered) < NO_REPLIES_WARNING_AFTER)
        {
            return;
        }
        let me = self.state.gossip.me();
        let has_no_replies = me.said == State::Joining && self.lease_grant_count(now) == 0;
        let is_missing = || self.absent_members().any(|member| !self.is_replaying(member));
        let is_waiting = || !is_missing() && self.absent_members().next().is_some();
        if let Some(warning) = self
            .awaited_members_reason()
            .or_else(|| has_no_replies.then(|| advice::no_replies_warning(me.peer)))
            && !is_waiting()
            && self.state.gossip.own_refusal(now).is_none()
            && self.warning_state.no_replies_limiter.allow(now)
        {
            self.outputs.push(NodeAction::Warn(warning));
        }
    }
}
