//! The node's control plane: turns gossip's membership into the member view and the target
//! placement that the shards act on.
//!
//! Sans-IO like the shard: the reactor drives it in production, the simulator in tests.

mod clock;
mod departure;
mod differences;
mod hot_slots;
mod lease_peers;
mod links;
mod locator;
mod member_disks;
mod operator_log;
mod pacing;
mod progress;
mod readiness;
mod roster;
mod service;
mod settings;
mod shortage;
mod slowness;
mod status;
mod takeover;
mod users;
mod view;
mod wal_replay;
mod workers;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use piccolo_gossip::{
    Action as GossipAction, Event, Fatal, Gossip, HeartbeatMessage, HeartbeatReply, Keys, Member,
    Reject, RemoveError, Roster, State,
};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::Locator;
use piccolo_schema::time::Moment;

use crate::lease_grants::{Heartbeat, Heartbeats, PeerLeases, Timing, is_large_cluster};
use crate::shard::{Control, Members, PollMode, TargetPlacement};

use clock::NodeClock;
use departure::DepartureState;
use links::Links;
use operator_log::warnings::Warnings;
use operator_log::{Failovers, LoggedReplicationState, advice};
use roster::RosterState;
use settings::NodeSettings;
use status::{Health, Reports};
use users::NodeUsers;
use view::instances::Instances;
use view::majority::Majority;
use view::ring::RingTracker;
use wal_replay::WalReplayAnnouncements;

pub use progress::{MigrationTotals, PendingMigrations, Progress};
pub use roster::Persistence;
pub use status::Observed;

/// Interval of the periodic check for state that changes with time alone.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// Membership settings beyond those of gossip.
#[derive(Clone, Copy, Debug)]
pub struct NodeConfig {
    /// The grace period: how long a dead member keeps its position on the ring.
    pub down_grace: Duration,
    /// What the node keeps on disk: nothing, the roster, or also its keys.
    pub keeps: Persistence,
}

impl NodeConfig {
    /// Whether a member has been dead for longer than the grace period.
    fn is_dead_past_grace(self, member: &Member, now: Moment) -> bool {
        member.state == State::Dead && now.since(member.since) >= self.down_grace
    }
}

/// Work for the node's driver.
#[derive(Clone, Debug)]
pub enum NodeAction {
    /// Send a datagram.
    Send {
        /// Destination.
        to: SocketAddr,
        /// Payload.
        datagram: Vec<u8>,
    },
    /// Resolve the seeds' names again and call [`Node::set_seeds`].
    Resolve,
    /// Persist the roster with this number, and then call
    /// [`Node::roster_written`].
    Write(u64, Roster),
    /// Send this message to every shard.
    Control(Control),
    /// Log an informational line.
    Say(String),
    /// Log a warning: the operator has to act.
    Warn(String),
    /// Exit the process: the node has left, or must not continue.
    Stop(Stop),
}

/// Why the process has to exit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The node has left as requested.
    Left,
    /// `--create` was given, but a cluster already exists.
    CreateRefused {
        /// The seed that replied.
        by: SocketAddr,
    },
    /// A fatal conflict with another node or cluster.
    Fatal(Fatal),
}

/// One node of a cluster.
#[derive(Debug)]
pub struct Node {
    config: NodeConfig,
    gossip: Gossip,
    actions: VecDeque<NodeAction>,
    /// The current and the superseded node ids of each member.
    member_instances: Instances,
    heartbeats: Heartbeats,
    slot_sharers: lease_peers::SlotSharers,
    /// No long grant of this node lasts beyond this time.
    long_leases_end: Moment,
    pacing: pacing::Pacing,
    /// Decides whether this node sees a majority of the members.
    majority_tracker: Majority,
    warning_state: Warnings,
    /// When this node entered its cluster.
    entered_cluster_at: Option<Moment>,
    /// This node has bootstrapped a cluster of three or more, and does not know three members yet.
    awaits_bootstrap_nodes: bool,
    /// The value of `--expect`, which gossip forgets when it resumes a roster.
    expected_nodes: u16,
    service: service::Service,
    /// This node has been ready at least once since it started.
    was_ready: bool,
    /// Since when no member has been serving, though this node is in a cluster.
    no_serving_member_since: Option<Moment>,
    /// The view of the membership that was last sent to the shards.
    members: Arc<Members>,
    target: Arc<TargetPlacement>,
    /// The members on the hash ring, and how long they have been changing.
    ring: RingTracker,
    last_tick: Moment,
    needs_view_refresh: bool,
    /// The state of this node's leave or shutdown.
    leave: DepartureState,
    /// The slot and replica counts that the shards last published, summed.
    shard_totals: Observed,
    /// The latest health report of this node and of each peer.
    reports: Reports,
    roster_state: RosterState,
    disk_health: Health,
    slowness: slowness::Slowness,
    clock: NodeClock,
    hot_slots: hot_slots::HotSlots,
    workers: workers::WorkerState,
    slow_disks: member_disks::SlowDisks,
    /// The TCP and UDP connectivity to each peer.
    links: Links,
    wal_replay_announcements: WalReplayAnnouncements,
    /// Recent leader changes, collected to log one line per failed leader.
    failovers_to_log: Failovers,
    logged_replication_state: LoggedReplicationState,
    logged_shortages: shortage::LoggedShortages,
    /// Since when the leader of some slot that this node follows has been unreachable.
    leaderless_since: Option<Moment>,
    /// `None` if the shards' users are not replicated.
    users: Option<NodeUsers>,
    /// `None` in the same case.
    settings: Option<NodeSettings>,
    /// Where the shards find the cluster's locator.
    shared_locator: Arc<OnceLock<Locator>>,
}

impl Node {
    /// Creates a node that starts looking for its cluster.
    pub fn new(config: NodeConfig, gossip: Gossip, now: Moment) -> Self {
        let heartbeats = Heartbeats::new(gossip.me().id);
        Self {
            config,
            expected_nodes: gossip.expect(),
            service: service::Service::default(),
            gossip,
            actions: VecDeque::new(),
            member_instances: Instances::default(),
            heartbeats,
            slot_sharers: lease_peers::SlotSharers::default(),
            long_leases_end: Moment(0),
            pacing: pacing::Pacing::default(),
            majority_tracker: Majority::default(),
            warning_state: Warnings::new(now),
            entered_cluster_at: None,
            awaits_bootstrap_nodes: false,
            was_ready: false,
            no_serving_member_since: None,
            members: Arc::default(),
            target: Arc::default(),
            ring: RingTracker::new(now),
            last_tick: now,
            needs_view_refresh: true,
            leave: DepartureState::default(),
            shard_totals: Observed::default(),
            reports: Reports::default(),
            roster_state: RosterState::default(),
            disk_health: Health::default(),
            slowness: slowness::Slowness::default(),
            clock: NodeClock::default(),
            hot_slots: hot_slots::HotSlots::default(),
            workers: workers::WorkerState::default(),
            slow_disks: member_disks::SlowDisks::default(),
            links: Links::default(),
            wal_replay_announcements: WalReplayAnnouncements::default(),
            failovers_to_log: Failovers::default(),
            logged_replication_state: LoggedReplicationState::default(),
            logged_shortages: shortage::LoggedShortages::default(),
            leaderless_since: None,
            users: None,
            settings: None,
            shared_locator: Arc::default(),
        }
    }

    /// Makes the node rejoin the cluster of the roster in its data directory, if there is one.
    pub fn resume(&mut self, roster: &Roster, has_entries: bool, now: Moment) {
        if roster.cluster.is_some() {
            self.roster_state = RosterState::resume(roster.clone());
            self.gossip.resume(roster.clone(), has_entries, now);
            // A durable voter's peers are on its roster, and stay there for a day after they leave.
            if is_large_cluster(roster.members.len()) {
                self.heartbeats.assume_earlier_long_grants();
            }
            for listed in &roster.members {
                self.member_instances.observe(&listed.name, listed.id, false);
            }
        }
    }

    /// The driver calls this once the roster with this number is durable.
    pub fn roster_written(&mut self, now: Moment, number: u64) {
        self.needs_view_refresh |= self.roster_state.on_durable(number);
        self.drain_gossip_actions(now);
    }

    /// This node's id.
    pub fn me(&self) -> NodeId {
        self.gossip.me().id
    }

    /// This node's name.
    pub fn name(&self) -> &str {
        &self.gossip.me().name
    }

    /// Whether this node sees a majority of the members that count toward one. A regained majority
    /// counts only after its hold-down.
    pub fn sees_majority(&self) -> bool {
        self.members.majority
    }

    /// The leases between this node and its peers.
    pub fn leases(&self) -> &PeerLeases {
        self.heartbeats.leases()
    }

    /// How many other nodes currently grant this node a lease.
    pub fn lease_grant_count(&self, now: Moment) -> usize {
        self.heartbeats.leases().count_held(now)
    }

    /// The cluster, zero while there is none.
    pub fn cluster(&self) -> ClusterId {
        self.gossip.cluster()
    }

    /// All members, including this node, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.gossip.members()
    }

    /// The target placement: where slots should be.
    pub fn target(&self) -> &Arc<TargetPlacement> {
        &self.target
    }

    /// Whether this node was asked to leave.
    pub fn leaving(&self) -> bool {
        self.leave.is_requested
    }

    /// Gossip's counters.
    pub fn gossip_stats(&self) -> piccolo_gossip::Stats {
        self.gossip.stats()
    }

    /// Sets the resolved seed addresses.
    pub fn set_seeds(&mut self, seeds: &[SocketAddr], now: Moment) {
        self.gossip.set_seeds(seeds);
        self.drain_gossip_actions(now);
    }

    /// Changes the number of nodes needed to bootstrap a cluster; 0 if this node takes no part.
    pub fn set_expected_nodes(&mut self, count: u16) {
        self.expected_nodes = count;
        self.gossip.set_expect(count);
    }

    /// Handles a gossip datagram.
    ///
    /// # Errors
    ///
    /// Why it was dropped. Nothing has changed.
    pub fn receive(
        &mut self,
        now: Moment,
        from: SocketAddr,
        datagram: &[u8],
    ) -> Result<(), Reject> {
        self.advertise_user_table(now);
        let result = self.gossip.receive(now, from, datagram);
        self.drain_gossip_actions(now);
        result
    }

    /// Sets the cluster keys, which authenticate datagrams and links from now on.
    pub fn set_keys(&mut self, keys: Keys) {
        self.gossip.set_keys(Some(keys.clone()));
        self.actions.push_back(NodeAction::Control(Control::Keys(keys)));
    }

    /// Permanently removes a dead member: it cannot come back, and nothing waits for it. Also skips
    /// the hold-down of a majority that this restores.
    ///
    /// # Errors
    ///
    /// Why the member was not removed. Nothing has changed.
    pub fn remove(&mut self, now: Moment, name: &str) -> Result<(), RemoveError> {
        self.gossip.remove(now, name)?;
        self.majority_tracker.skip_hold_down();
        self.needs_view_refresh = true;
        self.drain_gossip_actions(now);
        Ok(())
    }

    /// Takes the shards' current counts and updates disk health and readiness. A joining node
    /// announces that it is alive once every slot has a known leader, or the creator is lost.
    pub fn observe(&mut self, now: Moment, observed: Observed) {
        self.shard_totals = observed;
        self.leaderless_since =
            (observed.leaderless > 0).then(|| self.leaderless_since.unwrap_or(now));
        self.roster_state.is_resuming &= observed.unrouted > 0;
        self.observe_slowness(now);
        self.observe_disk(now);
        self.connect_users_once_routed(now, observed.unrouted);
        let inside = self.gossip.cluster().is_some() && !self.leave.is_requested;
        if inside && self.gossip.me().said == State::Joining {
            let knows_all = observed.unrouted == 0;
            if knows_all || self.is_bootstrap_node_lost(now) {
                self.gossip.ready(now);
                self.drain_gossip_actions(now);
            }
        }
        self.log_first_readiness();
    }

    /// Whether no member has served for a whole grace period, though a majority is present. Then
    /// the cluster's creator died before it migrated any slot, and the others must start without
    /// it.
    fn is_bootstrap_node_lost(&mut self, now: Moment) -> bool {
        let serves = |m: &Member| m.state.is_live() && m.said != State::Joining;
        if self.gossip.members().any(serves)
            || !self.members.majority
            || self.members.roll.calls != PollMode::Never
        {
            self.no_serving_member_since = None;
            return false;
        }
        let since = *self.no_serving_member_since.get_or_insert(now);
        now.since(since) >= self.config.down_grace
    }

    /// Runs the timers that are due.
    pub fn advance(&mut self, now: Moment) {
        self.warn_of_local_problems(now);
        if now >= self.gossip.deadline() {
            self.gossip.advance(now);
        }
        for Heartbeat { to, address, request } in self.heartbeats.take_due_heartbeats(now) {
            let question = Some(self.heartbeat_request(request));
            self.gossip.send_heartbeat(address, to, HeartbeatMessage { question, answer: None });
        }
        if now.since(self.last_tick) >= TICK_INTERVAL {
            self.last_tick = now;
            self.warn_of_name_refusals(now);
            self.needs_view_refresh |= self.take_due_view_refresh(now);
        }
        self.drain_gossip_actions(now);
        if !self.leave.is_finished {
            self.actions.extend(
                self.warning_state.take_no_cluster_warning(now, &self.gossip).map(NodeAction::Warn),
            );
        }
        self.depart_if_done(now);
    }

    /// When [`Self::advance`] next has work.
    pub fn deadline(&self) -> Moment {
        let next_tick = self.last_tick + TICK_INTERVAL;
        if self.batches_datagrams() {
            return next_tick;
        }
        self.gossip.deadline().min(next_tick).min(self.heartbeats.deadline())
    }

    /// Takes the oldest pending action.
    pub fn next_action(&mut self) -> Option<NodeAction> {
        self.clock.next_action(&mut self.actions)
    }

    /// Drains gossip's actions, and then refreshes the shards' view if it may have changed.
    fn drain_gossip_actions(&mut self, now: Moment) {
        while let Some(action) = self.gossip.next_action() {
            match action {
                GossipAction::Send { to, datagram } => {
                    self.actions.push_back(NodeAction::Send { to, datagram });
                }
                GossipAction::Resolve => self.actions.push_back(NodeAction::Resolve),
                GossipAction::Event(event) => self.on_gossip_event(now, event),
            }
        }
        if std::mem::take(&mut self.needs_view_refresh) {
            self.refresh_view(now);
        }
    }

    fn on_gossip_event(&mut self, now: Moment, event: Event) {
        match event {
            Event::Entered { cluster, created } => self.on_cluster_entered(now, cluster, created),
            Event::Changed { member, was } => self.on_member_changed(&member, was),
            Event::Heartbeat { from, address, question } => {
                if let Some(epoch) = self.heartbeats.receive_heartbeat(from, question.asks, now) {
                    if let Some(report) = self.gossip.take_request_report(from) {
                        self.on_peer_report(from, report);
                    }
                    let answer = Some(HeartbeatReply { sent: question.sent, epoch });
                    let is_long = self.heartbeats.granted_timing(from) == Timing::Long;
                    let clock = self.clock.reading_for(from, is_long || !question.asks, now);
                    let question = self
                        .heartbeats
                        .piggyback_request(from, now)
                        .map(|it| self.heartbeat_request(it));
                    let beat = HeartbeatMessage { question, answer };
                    self.gossip.send_heartbeat_reply(address, from, beat, clock, is_long);
                }
            }
            Event::Supported { by, sent, epoch } => {
                self.record_peer_clock(now, by, sent);
                let timing = Timing::long_if(self.gossip.is_reply_grant_long(by));
                if self.heartbeats.receive_reply(by, sent, epoch, timing, now) {
                    let control = Control::Supported { by, epoch };
                    self.actions.push_back(NodeAction::Control(control));
                }
            }
            Event::Replaying { former } => self.on_replay_announcement(now, former),
            Event::CreateRefused { by } => {
                self.actions.push_back(NodeAction::Stop(Stop::CreateRefused { by }));
            }
            Event::Full { by, members_max } => {
                self.warning_state.record_cluster_full(by, members_max);
            }
            Event::Disputed { cluster, by } => {
                let member = self.gossip.members().find(|member| member.peer == by);
                let name = member.map(|member| member.name.clone());
                self.warn_of_cluster_conflict(now, || {
                    advice::cluster_conflict_warning(cluster, by, name.as_deref())
                });
            }
            Event::ForeignSeed { cluster, by } => {
                let keeps = self.config.keeps;
                self.warning_state.record_foreign_seed(now, by);
                self.warn_of_cluster_conflict(now, || {
                    advice::foreign_seed_warning(cluster, by, keeps)
                });
            }
            Event::Fatal(fatal) => {
                self.warn_of_name_refusals(now);
                self.actions.push_back(NodeAction::Stop(Stop::Fatal(fatal)));
            }
        }
    }

    /// Logs the entry and passes it to the shards: as `Control::Found` if this node created the
    /// cluster with `--expect` and several replicas, otherwise as `Control::Enter`.
    fn on_cluster_entered(&mut self, now: Moment, cluster: ClusterId, created: bool) {
        let how = if created && !self.roster_state.is_resuming { "created" } else { "entered" };
        self.entered_cluster_at = Some(now);
        self.publish_locator();
        self.choose_time(now);
        self.actions.push_back(NodeAction::Say(format!("{how} {cluster:?}")));
        let is_bootstrap = created && self.gossip.expect() > 1 && self.gossip.me().copies > 1;
        self.awaits_bootstrap_nodes = is_bootstrap && self.gossip.expect() >= 3;
        let enter = Control::Enter { cluster, create: created };
        let control = if is_bootstrap { Control::Found(cluster) } else { enter };
        self.actions.push_back(NodeAction::Control(control));
        self.needs_view_refresh = true;
    }

    /// Records the member's instance, logs a change of its state, and requests a view refresh.
    fn on_member_changed(&mut self, member: &Member, was: Option<State>) {
        self.member_instances.observe(&member.name, member.id, member.state.is_live());
        if was != Some(member.state) {
            let how = match member.state {
                _ if member.has_stopped() => "is stopped".to_owned(),
                State::Left => "has left".to_owned(),
                state => format!("is {}", state.as_str()),
            };
            let text = format!("{} ({}, node {}) {how}", member.name, member.peer, member.id);
            let has_died = member.state == State::Dead && was.is_some_and(State::is_live);
            let level = if has_died { NodeAction::Warn } else { NodeAction::Say };
            self.actions.push_back(level(text));
        }
        self.pacing.is_view_stale = true;
        self.needs_view_refresh |= !self.is_in_large_cluster() || member.id == self.me();
    }

    /// Logs the warning that `what` builds, unless the rate limit suppresses it.
    fn warn_of_cluster_conflict(&mut self, now: Moment, what: impl FnOnce() -> String) {
        if self.warning_state.should_warn_of_cluster_conflict(now) {
            self.actions.push_back(NodeAction::Warn(what()));
        }
    }
}
