//! The node's control plane: turns gossip's membership into the member view and the target
//! placement that the shards act on.
//!
//! Sans-IO like the shard: the reactor drives it in production, the simulator in tests.

mod cache;
mod clock;
mod credentials;
mod departure;
mod diagnostics;
mod differences;
mod home;
mod hot_slots;
mod leaders;
mod lease_peers;
mod links;
mod local_reads;
mod member_disks;
mod old_members;
mod operator_log;
mod outputs;
mod pacing;
mod progress;
mod readiness;
mod rebalancing_pace;
mod reports;
mod retirement;
mod roster;
mod secret;
mod service;
mod settings;
mod shortage;
mod slowness;
mod state;
mod status;
mod takeover;
mod teams;
mod tick;
mod turn;
mod users;
mod view;
mod wal_replay;
mod workers;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use piccolo_gossip::{
    Action as GossipAction, Event, Fatal, Gossip, HeartbeatMessage, HeartbeatReply, Keyring, Keys,
    Member, Reject, RemoveError, Roster, State, WorkerName,
};
use piccolo_schema::features::STORES_VOTES;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::{Locator, LocatorConflict, LocatorRequest};
use piccolo_schema::release::Release;
use piccolo_schema::time::Moment;

use crate::lease_grants::{Heartbeats, PeerLeases, Timing, is_large_cluster};
use crate::shard::{Control, SharedCounters, TargetPlacement};

use clock::NodeClock;
use departure::DepartureState;
use links::Links;
use operator_log::warnings::Warnings;
use operator_log::{Failovers, LoggedReplicationState, advice};
use outputs::Outputs;
use reports::Reports;
use retirement::{RetirementProposer, Retirements};
use roster::RosterState;
use settings::NodeSettings;
use state::NodeState;
use status::Health;
use users::NodeUsers;
use view::instances::Instances;
use view::majority::Majority;
use view::ring::RingTracker;
use wal_replay::WalReplayAnnouncements;

pub use leaders::Handovers;
pub use outputs::NodeOutput;
pub use progress::{MigrationTotals, PendingMigrations, Progress};
pub use retirement::Retirement;
pub use roster::Persistence;
pub use status::Observed;
pub use tick::TickInput;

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
    state: NodeState,
    outputs: Outputs,
    polling: tick::Polling,
    /// The previous instance may have made long grants.
    has_earlier_long_grants: bool,
    difference_log: differences::DifferenceLog,
    lease_peers: lease_peers::LeasePeers,
    pacing: pacing::Pacing,
    pace_meter: rebalancing_pace::PaceMeter,
    warning_state: Warnings,
    /// This node has bootstrapped a cluster of three or more, and does not know three members yet.
    awaits_bootstrap_nodes: bool,
    /// The value of `--expect`, which gossip forgets when it resumes a roster.
    expected_nodes: u16,
    service: service::Service,
    join_refusal: old_members::JoinRefusal,
    /// Since when no member has been serving, though this node is in a cluster.
    no_serving_member_since: Option<Moment>,
    /// The members on the hash ring, and how long they have been changing.
    ring: RingTracker,
    needs_view_refresh: bool,
    /// The state of this node's leave or shutdown.
    leave: DepartureState,
    roster_state: RosterState,
    retirement_proposer: RetirementProposer,
    disk_health: Health,
    slowness: slowness::Slowness,
    clock: NodeClock,
    home: home::HomeClaims,
    hot_slots: hot_slots::HotSlots,
    leaders: leaders::Leaders,
    workers: workers::WorkerState,
    teams: teams::TeamState,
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
    /// `None` if the node compares no cluster name and no passwords.
    credentials: Option<credentials::Credentials>,
    /// The secrets that the shards accept.
    shard_keyring: Keyring,
    /// Where the shards find the cluster's locator.
    shared_locator: Arc<OnceLock<Locator>>,
}

impl Node {
    /// Creates a node that starts looking for its cluster.
    pub fn new(config: NodeConfig, mut gossip: Gossip, now: Moment) -> Self {
        // Only a simulated node can be old itself.
        gossip.refuse_old_members(!Release::is_too_old(gossip.me().features));
        let outputs = Outputs::default();
        Self {
            expected_nodes: gossip.expect(),
            shard_keyring: Keyring::new(gossip.keyring().own.clone()),
            state: NodeState {
                config,
                heartbeats: Heartbeats::new(gossip.me().id),
                gossip,
                member_instances: Instances::default(),
                majority_tracker: Majority::default(),
                entered_cluster_at: None,
                was_ready: false,
                members: outputs.view.members.clone(),
                retirements: Retirements::default(),
                unstored_peers: Vec::new(),
                retired_nodes: Vec::new(),
                target: outputs.view.target.clone(),
                last_tick: now,
                shard_totals: Observed::default(),
                reports: Reports::default(),
                is_standalone: false,
                is_leaving: false,
                has_left: false,
                cache: None,
            },
            outputs,
            polling: tick::Polling::default(),
            has_earlier_long_grants: false,
            difference_log: differences::DifferenceLog::default(),
            service: service::Service::default(),
            lease_peers: lease_peers::LeasePeers::default(),
            pacing: pacing::Pacing::default(),
            pace_meter: rebalancing_pace::PaceMeter::default(),
            warning_state: Warnings::new(now),
            awaits_bootstrap_nodes: false,
            join_refusal: old_members::JoinRefusal::default(),
            no_serving_member_since: None,
            ring: RingTracker::new(now),
            needs_view_refresh: true,
            leave: DepartureState::default(),
            roster_state: RosterState::default(),
            retirement_proposer: RetirementProposer::default(),
            disk_health: Health::default(),
            slowness: slowness::Slowness::default(),
            clock: NodeClock::default(),
            home: home::HomeClaims::default(),
            hot_slots: hot_slots::HotSlots::default(),
            leaders: leaders::Leaders::default(),
            workers: workers::WorkerState::default(),
            teams: teams::TeamState::default(),
            slow_disks: member_disks::SlowDisks::default(),
            links: Links::default(),
            wal_replay_announcements: WalReplayAnnouncements::default(),
            failovers_to_log: Failovers::default(),
            logged_replication_state: LoggedReplicationState::default(),
            logged_shortages: shortage::LoggedShortages::default(),
            leaderless_since: None,
            users: None,
            settings: None,
            credentials: None,
            shared_locator: Arc::default(),
        }
    }

    /// Makes the node rejoin the cluster of the roster in its data directory, if there is one.
    pub fn resume(&mut self, roster: &Roster, has_entries: bool, now: Moment) {
        if roster.cluster.is_some() {
            self.roster_state = RosterState::resume(roster.clone());
            self.state.gossip.resume(roster.clone(), has_entries, now);
            // A durable voter's peers are on its roster, and stay there for a day after they leave.
            self.has_earlier_long_grants = is_large_cluster(roster.members.len());
            self.update_conditions(now);
            for listed in &roster.members {
                self.state.member_instances.observe(&listed.name, listed.id, false);
            }
        }
    }

    /// The driver calls this once the roster with this number is durable.
    pub fn roster_written(&mut self, now: Moment, number: u64) {
        self.needs_view_refresh |= self.roster_state.on_durable(number);
        self.drain_gossip_actions(now);
    }

    /// Lets the node enter any cluster that satisfies `request`, and not only one with the plain
    /// locator. `stored` is the locator in its directory, which wins. Call it before any input.
    ///
    /// The driver must store [`Self::locator`] with each roster, and exit on a
    /// [`Self::locator_conflict`]. It must also call [`Self::set_users`], which keeps clients
    /// waiting until the locator is known.
    pub fn request_locator(
        &mut self,
        request: &LocatorRequest,
        stored: Option<&Locator>,
        shards: &[SharedCounters],
    ) {
        self.state
            .gossip
            .request_locator(stored.map_or_else(|| request.clone(), LocatorRequest::exactly));
        self.shared_locator = shards[0].state.locator.clone();
    }

    /// The cluster's locator; `None` while there is no cluster.
    pub fn locator(&self) -> Option<&Locator> {
        self.shared_locator.get()
    }

    /// Set if the node has stopped, because its cluster does not satisfy its request.
    pub fn locator_conflict(&self) -> Option<&LocatorConflict> {
        self.state.gossip.locator_conflict()
    }

    /// The driver calls this once the next instance in the data directory would resume this node's
    /// replicas. Further calls do nothing.
    pub fn on_votes_stored(&mut self, now: Moment) {
        if self.state.gossip.me().features & STORES_VOTES == 0 && !self.state.has_left {
            self.state.gossip.add_features(now, STORES_VOTES);
        }
    }

    /// Declares that no other node can join this instance, so that it waits for none.
    pub fn set_standalone(&mut self) {
        self.state.is_standalone = true;
    }

    /// Sets the machine that runs this node.
    pub fn set_worker(&mut self, worker: WorkerName) {
        self.update_own_report(|own| own.worker = Some(worker));
    }

    /// If this node creates a cluster with several replicas, that starts with teams.
    pub fn create_cluster_with_teams(&mut self) {
        self.teams.are_for_new_cluster = true;
    }

    /// This node's id.
    pub fn me(&self) -> NodeId {
        self.state.gossip.me().id
    }

    /// This node's name.
    pub fn name(&self) -> &str {
        &self.state.gossip.me().name
    }

    /// Whether this node sees a majority of the members that count toward one. A regained majority
    /// counts only after its hold-down.
    pub fn sees_majority(&self) -> bool {
        self.state.members.majority
    }

    /// The leases between this node and its peers.
    pub fn leases(&self) -> &PeerLeases {
        self.state.heartbeats.leases()
    }

    /// How many other nodes currently grant this node a lease.
    pub fn lease_grant_count(&self, now: Moment) -> usize {
        self.state.heartbeats.leases().count_held(now)
    }

    /// The cluster, zero while there is none.
    pub fn cluster(&self) -> ClusterId {
        self.state.gossip.cluster()
    }

    /// All members, including this node, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.state.gossip.members()
    }

    /// The target placement: where slots should be.
    pub fn target(&self) -> &Arc<TargetPlacement> {
        &self.state.target
    }

    /// Whether this node was asked to leave.
    pub fn leaving(&self) -> bool {
        self.state.is_leaving
    }

    /// Gossip's counters.
    pub fn gossip_stats(&self) -> piccolo_gossip::Stats {
        self.state.gossip.stats()
    }

    /// Sets the resolved seed addresses.
    pub fn set_seeds(&mut self, seeds: &[SocketAddr], now: Moment) {
        self.state.gossip.set_seeds(seeds);
        self.drain_gossip_actions(now);
    }

    /// Changes the number of nodes needed to bootstrap a cluster; 0 if this node takes no part.
    pub fn set_expected_nodes(&mut self, count: u16) {
        self.expected_nodes = count;
        self.state.gossip.set_expect(count);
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
        let result = self.state.gossip.receive(now, from, datagram);
        if let Some(change) = self.state.receive_report_relay_message(now) {
            self.on_peer_report(&change);
        }
        self.drain_gossip_actions(now);
        result
    }

    /// Replaces [`Self::receive`] while this node replays its WAL.
    pub fn receive_during_replay(&mut self, now: Moment, from: SocketAddr, datagram: &[u8]) {
        self.state.gossip.receive_during_replay(now, from, datagram);
        self.drain_gossip_actions(now);
    }

    /// Sets the cluster keys, which authenticate datagrams and links from now on.
    pub fn set_keys(&mut self, keys: Keys) {
        self.state.gossip.set_keys(Some(keys));
        self.publish_keyring();
    }

    /// Permanently removes a dead member: it cannot come back, and nothing waits for it. Also skips
    /// the hold-down of a majority that this restores.
    ///
    /// # Errors
    ///
    /// Why the member was not removed. Nothing has changed.
    pub fn remove(&mut self, now: Moment, name: &str) -> Result<(), RemoveError> {
        self.state.gossip.remove(now, name)?;
        self.state.majority_tracker.skip_hold_down();
        self.needs_view_refresh = true;
        self.drain_gossip_actions(now);
        Ok(())
    }

    /// Takes the oldest pending output.
    pub fn next_output(&mut self) -> Option<NodeOutput> {
        self.outputs.next_output(self.clock.awaits_first_check)
    }

    /// Drains gossip's actions, and then refreshes the shards' view if it may have changed.
    fn drain_gossip_actions(&mut self, now: Moment) {
        // Before the shards enter the cluster, and so open their links.
        self.publish_keyring();
        while let Some(action) = self.state.gossip.next_action() {
            match action {
                GossipAction::Send { to, datagram } => {
                    self.outputs.push(NodeAction::Send { to, datagram });
                }
                GossipAction::Resolve => self.outputs.push(NodeAction::Resolve),
                GossipAction::Event(event) => self.on_gossip_event(now, event),
            }
        }
        if std::mem::take(&mut self.needs_view_refresh) {
            self.refresh_view(now);
        }
    }

    /// Lets a simulated node act as release 0.7.0, which accepts members of every release.
    pub fn accept_old_members(&mut self) {
        self.state.gossip.refuse_old_members(false);
    }

    fn on_gossip_event(&mut self, now: Moment, event: Event) {
        match event {
            Event::Entered { cluster, created } => self.on_cluster_entered(now, cluster, created),
            Event::Changed { member, was } => self.on_member_changed(&member, was),
            Event::Heartbeat { from, address, question } => {
                if let Some(epoch) =
                    self.state.heartbeats.receive_heartbeat(from, question.asks, now)
                {
                    if let Some(change) = self.state.receive_heartbeat_report(from, now) {
                        self.on_peer_report(&change);
                    }
                    let answer = Some(HeartbeatReply { sent: question.sent, epoch });
                    let is_long = self.state.heartbeats.granted_timing(from) == Timing::Long;
                    let clock = self.clock.reading_for(from, is_long || !question.asks, now);
                    let question = self.state.heartbeats.piggyback_request(from, now);
                    let beat = HeartbeatMessage { question, answer };
                    self.state.gossip.send_heartbeat_reply(address, from, beat, clock, is_long);
                }
            }
            Event::Supported { by, sent, epoch } => {
                if let Some(reading) = self.state.gossip.take_reply_clock(by)
                    && self.clock.record(by, reading, sent, now)
                {
                    self.clock.choose_time(&self.state, &mut self.outputs, now);
                }
                let timing = Timing::long_if(self.state.gossip.is_reply_grant_long(by));
                if self.state.heartbeats.receive_reply(by, sent, epoch, timing, now) {
                    let control = Control::Supported { by, epoch };
                    self.outputs.push(NodeAction::Control(control));
                }
            }
            Event::Replaying { former } => {
                self.wal_replay_announcements.record(&self.state, &mut self.outputs, now, former);
            }
            Event::CreateRefused { by } => {
                self.outputs.push(NodeAction::Stop(Stop::CreateRefused { by }));
            }
            Event::Full { by, members_max } => {
                self.warning_state.cluster_full_refusal = Some((by, members_max));
            }
            Event::Disputed { cluster, by } => {
                let member = self.state.gossip.members().find(|member| member.peer == by);
                let name = member.map(|member| member.name.clone());
                self.warn_of_cluster_conflict(now, || {
                    advice::cluster_conflict_warning(cluster, by, name.as_deref())
                });
            }
            Event::ForeignSeed { cluster, by } => {
                let keeps = self.state.config.keeps;
                self.warning_state.record_foreign_seed(now, by);
                self.warn_of_cluster_conflict(now, || {
                    advice::foreign_seed_warning(cluster, by, keeps)
                });
            }
            Event::Fatal(fatal) => {
                self.warn_of_name_refusals(now);
                self.outputs.push(NodeAction::Stop(Stop::Fatal(fatal)));
            }
        }
    }

    /// Logs the entry and passes it to the shards: as `Control::Found` if this node created the
    /// cluster with `--expect` and several replicas, otherwise as `Control::Enter`.
    fn on_cluster_entered(&mut self, now: Moment, cluster: ClusterId, created: bool) {
        let is_new = created && !self.roster_state.is_resuming;
        let how = if is_new { "created" } else { "entered" };
        self.state.entered_cluster_at = Some(now);
        self.shared_locator.get_or_init(|| self.state.gossip.locator().clone());
        self.clock.choose_time(&self.state, &mut self.outputs, now);
        self.outputs.push(NodeAction::Say(format!("{how} {cluster:?}")));
        if let Some(cache) = self.state.cache.as_ref().filter(|_| created) {
            cache.shared.with_replica(|replica| replica.create_list(now));
        }
        if let Some(settings) = self.settings.as_ref().filter(|_| is_new)
            && self.teams.are_for_new_cluster
            && self.state.gossip.me().copies > 1
        {
            settings.shared.settings.begin_with_teams(self.me());
        }
        let is_bootstrap =
            created && self.state.gossip.expect() > 1 && self.state.gossip.me().copies > 1;
        self.awaits_bootstrap_nodes = is_bootstrap && self.state.gossip.expect() >= 3;
        let enter = Control::Enter { cluster, create: created };
        let control = if is_bootstrap { Control::Found(cluster) } else { enter };
        self.outputs.push(NodeAction::Control(control));
        self.needs_view_refresh = true;
        // The shards create every slot before they take another input, so their reports are known.
        if created && self.state.gossip.expect() <= 1 && self.members().count() == 1 {
            self.state.gossip.ready(now);
            self.connect_users();
        }
    }

    /// Records the member's instance, logs a change of its state, and requests a view refresh.
    fn on_member_changed(&mut self, member: &Member, was: Option<State>) {
        self.state.member_instances.observe(&member.name, member.id, member.state.is_live());
        if was != Some(member.state) && !self.state.is_standalone {
            let how = match member.state {
                _ if member.has_stopped() => "is stopped".to_owned(),
                State::Leaving if member.returns => "is stopping".to_owned(),
                State::Left => "has left".to_owned(),
                state => format!("is {}", state.as_str()),
            };
            let text = format!("{} ({}, node {}) {how}", member.name, member.peer, member.id);
            let has_died = member.state == State::Dead && was.is_some_and(State::is_live);
            let level = if has_died { NodeAction::Warn } else { NodeAction::Say };
            self.outputs.push(level(text));
        }
        old_members::warn_of_arrival(&self.state, &mut self.outputs, member, was);
        self.pacing.is_view_stale = true;
        self.needs_view_refresh |= !self.state.is_in_large_cluster() || member.id == self.me();
    }

    /// Logs the warning that `what` builds, unless the rate limit suppresses it.
    fn warn_of_cluster_conflict(&mut self, now: Moment, what: impl FnOnce() -> String) {
        if self.warning_state.cluster_conflict_limiter.allow(now) {
            self.outputs.push(NodeAction::Warn(what()));
        }
    }

    /// Counts a slot's leader change for the failover log. Ignored if this node or no node led the
    /// slot before, or if this node has only just joined.
    pub fn observe_leader(&mut self, now: Moment, before: NodeId, after: NodeId) {
        self.failovers_to_log.observe_leader(&self.state, now, before, after);
    }
}
