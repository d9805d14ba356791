//! The gossip state machine: its state, its inputs and its outputs.
//!
//! The modules below are the protocol steps, by subject. Each is an `impl Gossip`. The state types
//! that they work on are outside this module, and do not know [`Gossip`].

mod admission;
mod anti_entropy;
mod cluster_conflict;
mod cluster_name;
mod create;
mod dispatch;
mod dissemination;
mod failure_detection;
mod heartbeat;
mod join;
mod leave;
mod leave_relay;
mod locator;
mod merge;
mod mismatch;
mod old_members;
mod passwords;
mod rejoin;
mod report_relay;
mod secrets;
mod takeover;
#[cfg(test)]
mod tests;
mod unsigned;

pub use leave::RemoveError;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::{Locator, LocatorConflict, LocatorRequest};
use piccolo_schema::release::Release;
use piccolo_schema::time::Moment;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::action::{Action, Event, Fatal};
use crate::bootstrap::Bootstrap;
use crate::cluster_conflicts::ClusterConflicts;
use crate::config::{Config, ConfigError};
use crate::failure_detector::FailureDetector;
use crate::member::{Member, State, check_name, check_zone, is_unicast_destination};
use crate::mismatch::{ClusterNames, Passwords, Refused};
use crate::name_checks::NameChecks;
use crate::pending_join::PendingJoin;
use crate::protocol::auth::{AuthFault, Authenticator};
use crate::protocol::cipher::Salt;
use crate::protocol::clock::ClockReading;
use crate::protocol::credentials::Credentials;
use crate::protocol::keyring::Signature;
use crate::protocol::leave::LeaveMessage;
use crate::protocol::message::{Body, Message};
use crate::protocol::reject::Reject;
use crate::protocol::report::Report;
use crate::protocol::versions;
use crate::protocol::wire::encode_fitting;
use crate::retransmit_queue::RetransmitQueue;
use crate::stats::Stats;
use crate::table::Table;
use crate::takeovers::Takeovers;
use crate::timers::{Timer, Timers};

/// Maximum number of seeds used.
const SEEDS_MAX: usize = 64;

/// This node's own metadata, fixed while the process runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Me {
    /// Stable over restarts; see [`check_name`].
    pub name: String,
    /// Chosen at random by the caller for each instance (each run of the process).
    pub id: NodeId,
    /// Higher for each new instance, such as the wall clock in milliseconds at startup. If the
    /// clock went back, gossip raises it above the generation that the cluster remembers. Keep it
    /// below 2^44 among durable voters: the bits above count the takeovers of a name.
    pub generation: u64,
    /// Address for other nodes.
    pub peer: SocketAddr,
    /// Address of the client port.
    pub client: SocketAddr,
    /// Address of the cluster port, for Redis Cluster clients.
    pub cluster_client: SocketAddr,
    /// Address of the admin port.
    pub admin: SocketAddr,
    /// Failure domain; see [`check_zone`].
    pub zone: String,
    /// Share of the ring, relative to the other members.
    pub weight: u16,
    /// Number of shards.
    pub shards: u16,
    /// The replication factor that this node requests.
    pub copies: u8,
    /// Oldest and newest supported version of the peer protocol;
    /// [`PROTOCOL`](piccolo_schema::limits::PROTOCOL) for this build.
    pub protocol: (u16, u16),
    /// The bits for what this node supports and how it runs, such as with a data directory.
    pub features: u64,
}

/// How this node gets into a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// Create a cluster with this random id, unless a seed already belongs to a cluster. Starts at
    /// the first [`Gossip::advance`], so set any seeds before that.
    Create(ClusterId),
    /// Join the cluster of the seeds, retrying forever.
    Join {
        /// Number of nodes needed to bootstrap a new cluster. Must exceed half of all nodes that
        /// may take part, and be the same on each. 0: never bootstrap, only wait for a cluster.
        expect: u16,
        /// A random cluster id, used if this node becomes the creator. May be zero only if `expect`
        /// is zero.
        cluster_if_created: ClusterId,
    },
}

/// Whether this node still looks for a cluster, is in one, or has stopped. It is not gossiped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LifecyclePhase {
    /// `--create` checks until this deadline that no seed is in a cluster; `None`: not started.
    Creating { until: Option<Moment> },
    /// Looking for a cluster to join or bootstrap.
    Seeking { since: Moment },
    /// In a cluster.
    Member,
    /// Has left, or has hit a fatal error.
    Stopped,
}

/// One node's view of the membership. The crate documentation explains how to drive it.
///
/// A clone repeats the nonces of the original, so only one of the two may send on a real network.
#[derive(Clone, Debug)]
pub struct Gossip {
    config: Config,
    /// This node's own name.
    name: String,
    id: NodeId,
    own_peer_address: SocketAddr,
    cluster: ClusterId,
    /// The cluster id that this node chose. Entering that cluster makes this node its only creator.
    own_proposed_cluster: ClusterId,
    locator: Locator,
    locator_request: LocatorRequest,
    locator_conflict: Option<LocatorConflict>,
    refuses_old_members: bool,
    /// The cluster has retired this node, and has not stored its return.
    is_retired: bool,
    /// Until then, a node that has returned may still list members that left in its absence.
    outdated_until: Moment,
    cluster_names: ClusterNames,
    /// `None` unless the caller has set them: this node then compares none.
    passwords: Option<Passwords>,
    refused: Option<Refused>,
    phase: LifecyclePhase,
    seeds: Vec<SocketAddr>,
    /// Whether the caller has seed names to resolve.
    has_seed_names: bool,
    /// Until then, a seed is known to lead to a member although it is no other member's address: it
    /// is this node's own, or a member has answered from it, as behind a load balancer.
    has_seed_alias_until: Moment,

    /// The membership table, including this node.
    table: Table,
    detector: FailureDetector,
    /// The membership updates that are still to be gossiped.
    retransmits: RetransmitQueue,
    /// The table's digest at the last anti-entropy round. `None` once the table has stayed
    /// unchanged between two rounds after the join.
    last_round_table_digest: Option<u64>,

    /// Until this node is in a cluster: the cluster chosen, a partial welcome, a restart's roster.
    pending_join: PendingJoin,
    /// The Paxos state by which nodes without a cluster agree on the id of a new one.
    bootstrap: Bootstrap,
    /// Whether this node has resumed a cluster of which it was the only member.
    resumed_as_only_member: bool,
    /// Whether this node has started with the votes of an earlier instance.
    resumed_as_voter: bool,
    /// The checks in progress of whether a name that a newcomer wants is still in use.
    name_checks: NameChecks,
    takeovers: Takeovers,
    /// What this node knows about other clusters that share nodes or names with its own.
    conflicts: ClusterConflicts,

    rng: Xoshiro256PlusPlus,
    timers: Timers,
    authenticator: Authenticator,
    /// The actions that await the caller: datagrams, events, and requests to resolve the seeds.
    outbox: VecDeque<Action>,
    /// The counters, except those that the failure detector keeps.
    stats: Stats,
    /// See [`Self::force_long_heartbeats`].
    long_heartbeats_to: Option<SocketAddr>,
    /// This node's status, sent with heartbeats.
    own_status_report: Report,
    /// The sender and the report of the latest heartbeat request, if it had a report.
    last_request_report: Option<(NodeId, Report)>,
    /// The sender of the latest request for another member's report, and that member.
    last_report_request: Option<(NodeId, NodeId)>,
    /// The member and the report in the latest answer to such a request.
    last_relayed_report: Option<(NodeId, Box<Report>)>,
    /// The latest leave request or answer, and its sender.
    last_leave_message: Option<(NodeId, LeaveMessage)>,
    /// The sender and the clock reading of the latest heartbeat reply, if it had a reading.
    last_reply_clock: Option<(NodeId, ClockReading)>,
    /// The sender of the latest heartbeat reply, if its grant was a long one.
    last_long_grant: Option<NodeId>,
}

impl Gossip {
    /// Creates a node that is in no cluster yet. `seed` determines all random choices.
    ///
    /// # Errors
    ///
    /// The configuration is invalid.
    pub fn new(
        me: Me,
        start: Start,
        config: Config,
        now: Moment,
        seed: u64,
    ) -> Result<Self, ConfigError> {
        config.check()?;
        validate_own_identity(&me)?;
        let (phase, timer, expect, own_proposed_cluster) = match start {
            Start::Create(cluster) => {
                (LifecyclePhase::Creating { until: None }, Timer::Create, 0, cluster)
            }
            Start::Join { expect, cluster_if_created } => {
                (LifecyclePhase::Seeking { since: now }, Timer::Join, expect, cluster_if_created)
            }
        };
        let creates = matches!(start, Start::Create(_)) || expect > 0;
        if creates && !own_proposed_cluster.is_some() {
            return Err(ConfigError::NoId { what: "cluster" });
        }
        let mut timers = Timers::new();
        timers.set(timer, now);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut table = Table::default();
        let (name, id, own_peer_address) = (me.name.clone(), me.id, me.peer);
        let salt = Salt::of_instance(id.0, me.generation, seed);
        table.put(initial_update(me, now));
        let detector = FailureDetector::new(rng.random(), &config);
        Ok(Self {
            config,
            name,
            id,
            own_peer_address,
            cluster: ClusterId::NONE,
            own_proposed_cluster,
            locator: Locator::default(),
            locator_request: LocatorRequest::exactly(Locator::plain()),
            locator_conflict: None,
            refuses_old_members: false,
            is_retired: false,
            outdated_until: Moment(0),
            cluster_names: ClusterNames::default(),
            passwords: None,
            refused: None,
            phase,
            seeds: Vec::new(),
            has_seed_alias_until: Moment(0),
            has_seed_names: matches!(start, Start::Join { .. }),
            table,
            detector,
            retransmits: RetransmitQueue::default(),
            last_round_table_digest: None,
            pending_join: PendingJoin::default(),
            bootstrap: Bootstrap::new(expect),
            resumed_as_only_member: false,
            resumed_as_voter: false,
            name_checks: NameChecks::default(),
            takeovers: Takeovers::default(),
            conflicts: ClusterConflicts::default(),
            rng,
            timers,
            authenticator: Authenticator::new(salt),
            outbox: VecDeque::new(),
            stats: Stats::default(),
            long_heartbeats_to: None,
            own_status_report: Report::default(),
            last_request_report: None,
            last_report_request: None,
            last_relayed_report: None,
            last_leave_message: None,
            last_reply_clock: None,
            last_long_grant: None,
        })
    }

    /// Sets the resolved seed addresses. They may include our own; at most 64 are used. A node that
    /// seeks a cluster sends a join to each new seed at once; one that seeks its former members
    /// introduces itself to the silent seeds.
    pub fn set_seeds(&mut self, seeds: &[SocketAddr]) {
        let own = self.own_peer_address;
        if seeds.contains(&own) {
            self.has_seed_alias_until = Moment::NEVER;
        } else if self.has_seed_alias_until == Moment::NEVER {
            self.has_seed_alias_until = Moment(0);
        }
        let known = std::mem::take(&mut self.seeds);
        let usable =
            seeds.iter().copied().filter(|seed| *seed != own && is_unicast_destination(*seed));
        self.seeds = usable.take(SEEDS_MAX).collect();
        self.has_seed_names |= !self.seeds.is_empty();
        if matches!(self.phase, LifecyclePhase::Seeking { .. }) && !self.is_replaying_voter() {
            for seed in self.seeds.clone() {
                if !known.contains(&seed) {
                    self.send_join(seed, NodeId::NONE, ClusterId::NONE);
                }
            }
        } else if self.seeks_former_members() {
            for seed in self.silent_seeds() {
                self.send_introduction(seed, NodeId::NONE);
            }
        }
    }

    /// Handles one datagram that arrived from `from`.
    ///
    /// # Errors
    ///
    /// Why the datagram was dropped. The member table is then unchanged.
    pub fn receive(
        &mut self,
        now: Moment,
        from: SocketAddr,
        datagram: &[u8],
    ) -> Result<(), Reject> {
        self.stats.datagrams_in += 1;
        self.stats.bytes_in += datagram.len() as u64;
        // A dual-stack socket reports IPv4 senders as `::ffff:10.0.0.1`, but seeds and members are
        // known by their IPv4 addresses.
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        let result = match self.verify_and_decode(datagram) {
            Ok(verified) => self.receive_verified(now, from, verified),
            Err(Reject::Unauthentic(AuthFault::Key)) if self.has_password_keys() => {
                self.receive_unsigned(now, from, datagram)
            }
            Err(reject) => Err(reject),
        };
        result.inspect_err(|reject| self.stats.count_reject(reject))
    }

    /// Runs every timer due at `now`. Calling early is harmless. Calling late only delays the work,
    /// and never makes this node suspect other members.
    pub fn advance(&mut self, now: Moment) {
        if self.phase == LifecyclePhase::Stopped {
            return;
        }
        let late = now.since(self.deadline());
        if late > self.config.probe_timeout && self.config.pauses_forgiven {
            self.stats.pauses += 1;
            self.detector.compensate_for_pause(late);
            self.conflicts.record_pause(now, late);
        }
        while let Some(timer) = self.timers.take_due(now) {
            match timer {
                Timer::Create => self.try_create_cluster(now),
                Timer::Join => self.try_join(now),
                Timer::Probe => {
                    self.close_if_possible();
                    self.end_probe_and_start_next(now);
                }
                Timer::ProbeTimeout => self.probe_indirectly(),
                Timer::Nack => self.send_due_nacks(now),
                Timer::NameCheck => self.advance_name_checks(now),
                Timer::Gossip => self.run_gossip_round(now),
                Timer::AntiEntropy => self.start_anti_entropy(now),
                Timer::Reconnect => self.ping_absent_and_forget_left(now),
            }
        }
        self.expire_suspicions(now);
    }

    /// When [`advance`](Self::advance) next has work, so that the caller can sleep until then.
    pub fn deadline(&self) -> Moment {
        if self.phase == LifecyclePhase::Stopped {
            return Moment::NEVER;
        }
        self.timers.next_deadline().min(self.detector.suspicions.next_deadline())
    }

    /// Takes the oldest pending action.
    pub fn next_action(&mut self) -> Option<Action> {
        self.outbox.pop_front()
    }

    /// The cluster that this node is in; [`ClusterId::NONE`] before it entered one.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// All known members, including this node, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = &Member> + Clone {
        self.table.iter()
    }

    /// The member whose latest instance has this id.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.table.with_id(id)
    }

    /// This node's own entry.
    pub fn me(&self) -> &Member {
        match self.table.get(&self.name) {
            Some(me) => me,
            None => unreachable!("a node's own entry is never forgotten"),
        }
    }

    /// The seed addresses as last resolved, without this node's own.
    pub fn seeds(&self) -> &[SocketAddr] {
        &self.seeds
    }

    /// Number of nodes needed to bootstrap a cluster; zero if this node never takes part.
    pub fn expect(&self) -> u16 {
        self.bootstrap.expected_nodes
    }

    /// Changes [`Self::expect`]. Does nothing once the node has a cluster, or a roster to resume.
    pub fn set_expect(&mut self, expect: u16) {
        if matches!(self.phase, LifecyclePhase::Seeking { .. })
            && self.own_proposed_cluster.is_some()
        {
            self.bootstrap.expected_nodes = expect;
        }
    }

    /// Names of the other bootstrap nodes that sent a join in the last few seconds, sorted.
    pub fn bootstrap_nodes(&self) -> impl Iterator<Item = &str> {
        self.bootstrap.names()
    }

    /// The counters so far.
    pub fn stats(&self) -> Stats {
        Stats { local_health: self.detector.health.score(), ..self.stats }
    }

    /// The range (oldest, newest) of peer protocol versions that all live members support. The
    /// cluster as a whole may use the newest.
    pub fn versions(&self) -> (u16, u16) {
        let live = self.table.iter().filter(|member| member.state.is_live());
        live.fold((0, u16::MAX), |(oldest, newest), member| {
            (oldest.max(member.protocol.0), newest.min(member.protocol.1))
        })
    }

    /// Adds feature bits to those that this member advertises.
    pub fn add_features(&mut self, now: Moment, features: u64) {
        if self.me().features & features == features {
            return;
        }
        let me = Member { features: self.me().features | features, ..self.me().clone() };
        self.advertise(now, me);
    }

    /// Changes the number of replicas that this node asks for.
    pub fn set_copies(&mut self, now: Moment, copies: u8) {
        if self.me().copies != copies {
            self.advertise(now, Member { copies, ..self.me().clone() });
        }
    }

    fn advertise(&mut self, now: Moment, me: Member) {
        if self.phase == LifecyclePhase::Member {
            self.announce_update(now, me, self.me().said);
            self.timers.set_at_latest(Timer::Gossip, now);
        } else {
            self.table.put(me);
        }
    }

    /// Feature bits that every live member has.
    pub fn features(&self) -> u64 {
        let live = self.table.iter().filter(|member| member.state.is_live());
        // A node that hides later features must not use them after it has left either.
        let own = self.me().features | Release::supported_features(Some(Release::OLDEST));
        live.fold(own, |all, member| all & member.features)
    }

    /// Announces that this node serves: changes its state from joining to alive. Does nothing in
    /// any other state.
    pub fn ready(&mut self, now: Moment) {
        if self.me().said == State::Joining {
            self.announce_update(now, self.me().clone(), State::Alive);
        }
    }

    fn is_own_name(&self, name: &str) -> bool {
        self.name == name
    }

    /// Queues an event, even if the outbox is full.
    fn emit(&mut self, event: Event) {
        self.outbox.push_back(Action::Event(event));
    }

    /// Stops permanently with a fatal error.
    fn stop_with_fatal(&mut self, stop_with_fatal: Fatal) {
        self.stop(Event::Fatal(stop_with_fatal));
    }

    /// Stops permanently and emits `event`. Does nothing if this node has already stopped.
    fn stop(&mut self, event: Event) {
        if self.phase != LifecyclePhase::Stopped {
            self.phase = LifecyclePhase::Stopped;
            self.emit(event);
        }
    }

    /// Requests that the caller resolve the seeds, unless there are none or a request is pending.
    fn request_seed_resolution(&mut self) {
        if self.has_seed_names && !self.outbox.contains(&Action::Resolve) {
            self.outbox.push_back(Action::Resolve);
        }
    }

    /// Enters a cluster; as its creator if this node chose the cluster's id. Starts a member's
    /// timers, emits `Event::Entered`, and loads the roster of a rejoin.
    fn enter_cluster(&mut self, now: Moment, cluster: ClusterId, locator: Locator) {
        self.open_for_cluster(cluster);
        (self.cluster, self.locator) = (cluster, locator);
        self.phase = LifecyclePhase::Member;
        self.timers = Timers::new();
        let until_probe = self.random_duration_up_to(self.config.probe_interval);
        self.timers.set(Timer::Probe, now + until_probe);
        self.last_round_table_digest = Some(0);
        self.timers.set(Timer::AntiEntropy, now + self.config.exchange_retry);
        self.timers.set(Timer::Reconnect, now + self.config.dead_retry);
        let created = cluster == self.own_proposed_cluster;
        self.emit(Event::Entered { cluster, created });
        if let Some(rejoin) = std::mem::take(&mut self.pending_join).rejoin {
            self.load_roster_members(now, rejoin.roster);
            self.close_if_possible();
        }
    }

    /// Up to `count` distinct random live members that pass the filter, excluding this node.
    fn random_peers(
        &mut self,
        count: usize,
        fits: impl Fn(&Member) -> bool,
    ) -> Vec<(SocketAddr, NodeId)> {
        let peers = self
            .table
            .iter()
            .filter(|member| member.state.is_live() && member.id != self.id && fits(member));
        let mut peers: Vec<_> = peers.map(|member| (member.peer, member.id)).collect();
        let (drawn, _) = peers.partial_shuffle(&mut self.rng, count);
        drawn.to_vec()
    }

    /// A random duration between zero and `time`.
    fn random_duration_up_to(&mut self, time: Duration) -> Duration {
        time.mul_f64(self.rng.random::<f64>())
    }

    /// `time` with up to 10 % of jitter either way, so that nodes do not synchronize.
    fn with_jitter(&mut self, time: Duration) -> Duration {
        time.mul_f64(0.9 + 0.2 * self.rng.random::<f64>())
    }

    /// Queues a datagram with as many of the updates, in order, as fit. Returns how many fit.
    /// Drops and counts the datagram if the outbox is full.
    fn send(&mut self, to: SocketAddr, to_id: NodeId, body: Body, updates: Vec<Member>) -> usize {
        self.send_as_member_of(self.cluster, to, to_id, body, updates)
    }

    /// Like [`Self::send`], for a cluster that this node need not have entered.
    fn send_as_member_of(
        &mut self,
        cluster: ClusterId,
        to: SocketAddr,
        to_id: NodeId,
        body: Body,
        updates: Vec<Member>,
    ) -> usize {
        // A member with a stale table would admit this node, and its short heartbeats would pass
        // for those of the instance with the same start counter.
        if self.takeovers.is_rolled_back() && body != Body::ConfirmRollback {
            return 0;
        }
        let (from, from_name) = (self.id, self.name.clone());
        let credentials = if matches!(body, Body::ShortHeartbeat { .. }) {
            Credentials::default()
        } else {
            let (name, proofs) = (self.cluster_name_to_send(), self.proofs_to_send(to_id, &body));
            Credentials { name, proofs, accepted: None }
        };
        let mut message =
            Message { cluster, from, from_name, to: to_id, updates, body, credentials };
        let signature = self.signature_for(to_id);
        if signature != Signature::Own
            && matches!(message.body, Body::Ping(_) | Body::Join(_))
            && self.may_have_own_keys(to_id)
        {
            self.queue_datagram(to, &mut message, Signature::Own);
        }
        self.queue_datagram(to, &mut message, signature)
    }

    fn queue_datagram(
        &mut self,
        to: SocketAddr,
        message: &mut Message,
        signature: Signature,
    ) -> usize {
        if self.outbox.len() >= self.config.actions_max {
            self.stats.datagrams_dropped += 1;
            return 0;
        }
        let is_for_key_holder = signature == Signature::Own && message.cluster == self.cluster;
        message.credentials.accepted = self.accepted_to_send().filter(|_| is_for_key_holder);
        let overhead = self.authenticator.overhead_bytes();
        let (payload, count) = encode_fitting(message, self.config.datagram_bytes_max - overhead);
        let datagram = self.authenticator.protect(payload, signature);
        self.stats.datagrams_out += 1;
        self.stats.bytes_out += datagram.len() as u64;
        self.outbox.push_back(Action::Send { to, datagram });
        count
    }
}

/// Checks that this node's name and zone are valid, its id is set, and its peer address unicast.
fn validate_own_identity(me: &Me) -> Result<(), ConfigError> {
    let text = |what| move |fault| ConfigError::Text { what, fault };
    check_name(&me.name).map_err(text("name"))?;
    check_zone(&me.zone).map_err(text("zone"))?;
    if !me.id.is_some() {
        return Err(ConfigError::NoId { what: "node" });
    }
    if is_unicast_destination(me.peer) {
        Ok(())
    } else {
        Err(ConfigError::Unreachable { address: me.peer })
    }
}

/// This node's first entry in the table: joining, with incarnation 0.
fn initial_update(me: Me, now: Moment) -> Member {
    Member {
        name: me.name,
        id: me.id,
        generation: me.generation,
        incarnation: 0,
        state: State::Joining,
        said: State::Joining,
        peer: me.peer,
        client: me.client,
        cluster_client: me.cluster_client,
        admin: me.admin,
        zone: me.zone,
        weight: me.weight,
        shards: me.shards,
        copies: me.copies,
        returns: false,
        protocol: versions::advertised(me.protocol, me.features),
        features: me.features,
        accusers: Vec::new(),
        since: now,
    }
}
