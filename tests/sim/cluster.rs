//! Simulated hosts, and the node instances that run on them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use piccolo_admin_api::Status;
use piccolo_admin_api::settings::row;
use piccolo_admin_api::status::ReactorCounts;
use piccolo_core::admin_status::{self, RouteTable};
use piccolo_core::node::{Node, NodeConfig, NodeOutput, Persistence, TickInput};
use piccolo_core::shard::{
    Acks, Atomicity, ConnectionId, DEADLINE, DEFAULT_SCRUB_BYTES_PER_SECOND, DerivedLimits,
    LeaderPlacement, MeshBatch, PipelineOrder, Shard, ShardConfig, SharedCounters, StartupSettings,
};
use piccolo_core::simulation::Switches;
use piccolo_gossip::{Config, Gossip, Keys, Me, Start, WorkerName};
use piccolo_schema::features;
use piccolo_schema::ids::{ClusterId, NodeId, Slot};
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::locator::LocatorRequest;
use piccolo_schema::release::Release;
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_store::Policy;
use piccolo_store::keyspace::EventClasses;
use rand::RngExt;

use crate::drive::{Drive, WalThread};
use crate::timeline::{InstanceId, Timeline};

/// Wall-clock time at the start of a simulation: a day in 2023.
const WALL_START_MILLIS: u64 = 1_700_000_000_000;

/// The memory of a simulated container: enough that its limits on buffers refuse no client.
const CONTAINER_BYTES: usize = 1 << 30;

/// The [`Host::unknown_features`] of release 0.7.0.
pub const AS_0_7: u64 = features::SUPPORTED & !Release::OLDEST.features;

/// A machine that may run a node.
#[derive(Debug)]
pub struct Host {
    /// Determines the node's IP address.
    pub index: usize,
    /// The `--name` of its next process.
    pub name: String,
    /// The number of shards.
    pub shards: u16,
    /// The process, while it runs.
    pub instance: Option<Instance>,
    /// The cluster's key, if it has one.
    pub keys: Option<Keys>,
    /// Replicas per slot.
    pub replicas: usize,
    /// Whether its next process has `--cache`.
    pub is_cache: bool,
    /// The `--acks` of its next process.
    pub acks: Acks,
    /// The grace period of its next process.
    pub down_grace: Duration,
    /// The zone of its next process.
    pub zone: String,
    /// The worker of its next process.
    pub worker: Option<&'static str>,
    /// The feature bits that its next process lacks, as an earlier release would. See [`AS_0_7`].
    pub unknown_features: u64,
    /// Whether its next process sends a request that an older node cannot read, and so fails the
    /// run. Otherwise it refuses the request, as a real node does.
    pub(crate) sends_unreadable_requests: bool,
    /// The `--compatible-with` of its next process.
    pub compatible_with: Option<Release>,
    /// The memory limit of its next process in bytes, or 0, and the eviction policy.
    pub memory: (usize, Policy),
    /// Whether its next process runs in a container, which limits its buffers.
    pub is_in_container: bool,
    /// The data directory, if the host has one.
    pub drive: Option<Drive>,
    /// The number of instances started so far.
    pub instance_count: u64,
    /// No thread runs before this time.
    pub paused_until: Moment,
    /// No shard runs before this time, but the reactor does.
    pub stalled_until: Moment,
    /// Limits that stall to one shard.
    pub(crate) stalled_shard: Option<usize>,
    /// Time that a process takes to replay its WAL.
    pub replay_duration: Duration,
    /// How far its system clock is ahead of the true time.
    pub(crate) clock_ahead_millis: i64,
    /// What the shards of its next process do without.
    pub switches: Switches,
    /// The locator that its next process asks for. Without a request, it has the plain one.
    pub locator_request: Option<LocatorRequest>,
    /// The setting of its next process. It is `Spread` at first, so that a test knows who leads.
    pub leader_placement: LeaderPlacement,
    /// The value of `--local-reads`.
    pub has_local_reads: bool,
    /// `--placement teams`.
    pub creates_teams: bool,
    /// The `--notify-keyspace-events` of its next process.
    pub event_classes: &'static str,
    /// The `--atomicity` of its next process.
    pub atomicity: Atomicity,
    /// The `--pipeline-order` of its next process.
    pub pipeline_order: PipelineOrder,
    /// How long a command waits for the leader of its slot.
    pub leader_wait: Duration,
    /// `--scrub-bytes-per-second`.
    pub scrub_bytes_per_second: u64,
}

impl Host {
    /// Creates a host on which nothing runs yet.
    pub fn new(index: usize, shards: u16, keys: Option<Keys>, replicas: usize) -> Self {
        Self {
            index,
            name: format!("node-{index}"),
            shards,
            instance: None,
            keys,
            replicas,
            is_cache: false,
            acks: Acks::default(),
            down_grace: Duration::from_secs(30),
            zone: String::new(),
            worker: None,
            unknown_features: 0,
            sends_unreadable_requests: true,
            compatible_with: None,
            memory: (0, Policy::default()),
            is_in_container: index % 3 == 2,
            drive: None,
            instance_count: 0,
            paused_until: Moment(0),
            stalled_until: Moment(0),
            stalled_shard: None,
            replay_duration: Duration::ZERO,
            clock_ahead_millis: 0,
            switches: Switches::NONE,
            locator_request: None,
            leader_placement: LeaderPlacement::Spread,
            has_local_reads: false,
            creates_teams: false,
            event_classes: "",
            atomicity: Atomicity::default(),
            pipeline_order: PipelineOrder::default(),
            leader_wait: DEADLINE,
            scrub_bytes_per_second: DEFAULT_SCRUB_BYTES_PER_SECOND,
        }
    }

    fn build_shards(&self, me: NodeId, shared: &Arc<[SharedCounters]>, now: Now) -> Vec<Shard> {
        let mut settings = StartupSettings::default();
        for (name, value) in [
            ("atomicity", self.atomicity.to_string()),
            ("pipeline-order", self.pipeline_order.to_string()),
            ("leader-placement", self.leader_placement.to_string()),
            ("local-reads", if self.has_local_reads { "yes" } else { "no" }.to_owned()),
        ] {
            settings.add(row(name).expect("a row"), &value).expect("a value");
        }
        let (memory_max, policy) = self.memory;
        let buffer_bytes = CONTAINER_BYTES / 8;
        let limits = DerivedLimits { client_bytes: buffer_bytes, command_bytes: buffer_bytes };
        let classes = EventClasses::parse(self.event_classes.as_bytes()).expect("classes");
        let has_hidden_features = self.unknown_features != 0 || self.sends_unreadable_requests;
        let config = ShardConfig {
            keys: self.keys.clone(),
            memory_max,
            policy,
            container_bytes: self.is_in_container.then_some(CONTAINER_BYTES as u64),
            derived_limits: (self.is_in_container && memory_max == 0).then_some(limits),
            acks: self.acks,
            wal: self.drive.as_ref().and_then(|drive| drive.wal_for(self.shards)),
            leader_wait: self.leader_wait,
            scrub_bytes_per_second: self.scrub_bytes_per_second,
            compatible_with: self.compatible_with,
            settings,
            event_classes: (!self.event_classes.is_empty()).then_some((classes, now.wall)),
            hidden_features: has_hidden_features.then_some(self.unknown_features),
            switches: self.switches,
            ..ShardConfig::new(0, me, shared.clone())
        };
        let build = |index| Shard::new(&ShardConfig { index, ..config.clone() }, now);
        (0..self.shards).map(build).collect()
    }

    /// When a shard can run again, or with `None`, when any shard can.
    pub(crate) fn stall_end(&self, shard: Option<usize>) -> Moment {
        let is_affected = self.stalled_shard.is_none() || self.stalled_shard == shard;
        if is_affected { self.stalled_until } else { Moment(0) }
    }

    /// The address at which other nodes reach this host.
    pub fn address(&self) -> SocketAddr {
        peer_address(self.index)
    }
}

/// The port of every host's peer address.
pub const PEER_PORT: u16 = 7380;

/// The peer address of a host.
pub fn peer_address(host: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host as u8 + 1], PEER_PORT))
}

/// The host at a peer address.
pub fn host_at(address: SocketAddr) -> Option<usize> {
    match address {
        SocketAddr::V4(v4) => Some(usize::from(v4.ip().octets()[3]) - 1),
        SocketAddr::V6(_) => None,
    }
}

/// How a process is started.
#[derive(Clone, Debug)]
pub enum StartMode {
    /// With `--create`.
    Create,
    /// With `--join` and these hosts.
    Join(Vec<usize>),
    /// Bootstraps a cluster, with `--join` and `--expect` for all these hosts.
    Bootstrap(Vec<usize>),
}

impl StartMode {
    /// Returns the gossip start mode and the seed addresses.
    fn to_gossip_start(&self, time: &mut Timeline) -> (Start, Vec<SocketAddr>) {
        let mut random_cluster_id = || ClusterId(time.rng.random::<u128>() | 1);
        let (expect, cluster_if_created, hosts) = match self {
            Self::Create => return (Start::Create(random_cluster_id()), Vec::new()),
            Self::Join(hosts) => (0, ClusterId::NONE, hosts),
            Self::Bootstrap(hosts) => (hosts.len() as u16, random_cluster_id(), hosts),
        };
        let seeds = hosts.iter().map(|host| peer_address(*host));
        (Start::Join { expect, cluster_if_created }, seeds.collect())
    }
}

/// One run of a node's process.
#[derive(Debug)]
pub struct Instance {
    /// Identifies the instance.
    pub id: InstanceId,
    /// The real node.
    pub node: Node,
    /// The real shards.
    pub shards: Vec<ShardThread>,
    /// The counters of each shard.
    pub shared: Arc<[SharedCounters]>,
    /// When the node next has work.
    pub node_at: Moment,
    /// The addresses of its seeds.
    pub seeds: Vec<SocketAddr>,
    /// When the process began to shut down.
    pub stopping_since: Option<Moment>,
    pub(crate) wal: Option<WalThread>,
    /// Microseconds by which its monotonic clock is ahead of the simulation's.
    clock_offset: u64,
    /// As in [`Host`].
    pub(crate) clock_ahead_millis: i64,
    pub(crate) routes: RouteTable,
    /// It replays its WAL until this time.
    pub(crate) replays_until: Moment,
    /// The slot that the last placement check found misplaced.
    pub(crate) misplaced: Cell<Option<Slot>>,
}

/// A shard, and the state that its thread would own.
#[derive(Debug)]
pub struct ShardThread {
    /// The real shard.
    pub shard: Shard,
    /// When it takes its next turn.
    pub turn_at: Moment,
    /// Its connections: (network connection number, which end).
    pub sockets: BTreeMap<ConnectionId, (u64, usize)>,
    /// The connections with output that did not fit into the send window.
    pub blocked_writes: BTreeSet<ConnectionId>,
    /// Views and control messages in flight from the node.
    pub controls: VecDeque<NodeOutput>,
    /// When the last control message arrives.
    pub last_control_at: Moment,
    /// Batches in flight from each sibling.
    pub mesh: Vec<VecDeque<MeshBatch>>,
    /// When the last batch from each sibling arrives.
    pub last_batch_at: Vec<Moment>,
}

impl Instance {
    /// Changes a setting that the table of settings declares for the shards.
    pub fn change_setting(&mut self, name: &str, value: &str) {
        let mut settings = StartupSettings::default();
        settings.add(row(name).expect("a row"), value).expect("a value");
        self.shards.iter_mut().for_each(|it| it.shard.apply_settings(&settings));
    }

    /// Starts a process.
    pub fn new(time: &mut Timeline, host: &Host, start_mode: &StartMode) -> Self {
        let random = NodeId(time.rng.random::<u128>() | 1);
        let me = host
            .drive
            .as_ref()
            .map_or(random, |drive| drive.opening().resuming_instance_id(random));
        let name = host.name.clone();
        let (peer, clock_offset) = (host.address(), time.rng.random_range(0..1 << 40));
        let client = SocketAddr::new(peer.ip(), 7379);
        let admin = SocketAddr::new(peer.ip(), 7381);
        let cluster_client = SocketAddr::new(peer.ip(), 7382);
        let wall = wall(time.now, host.clock_ahead_millis);
        let zone = host.zone.clone();
        let shards = host.shards;
        let persistence =
            host.drive.as_ref().map_or(Persistence::Nothing, |drive| drive.persistence);
        let disk = if persistence == Persistence::Keys { features::DATA_DIRECTORY } else { 0 };
        let cache = if host.is_cache { features::CACHE } else { 0 };
        let features = Release::supported_features(host.compatible_with) & !host.unknown_features
            | disk
            | cache;
        let me = Me {
            name,
            id: me,
            generation: wall.0,
            peer,
            client,
            cluster_client,
            admin,
            zone,
            weight: 1,
            shards,
            copies: host.replicas as u8,
            protocol: PROTOCOL,
            features,
        };
        let id = me.id;
        let moment = Moment(time.now.0 + clock_offset);
        let (start, seeds) = start_mode.to_gossip_start(time);
        let mut gossip = Gossip::new(me, start, Config::default(), moment, time.rng.random())
            .expect("what the simulator configures is valid");
        let shared: Arc<[SharedCounters]> =
            (0..shards).map(|_| SharedCounters::default()).collect();
        let now = Now { moment, wall };
        if let Some(drive) = &host.drive {
            drive.user_files.restore(shared[0].users());
        }
        let shards = host.build_shards(id, &shared, now);
        let shards = shards.into_iter().map(|it| ShardThread::new(it, host, time.now)).collect();
        gossip.set_keys(host.keys.clone());
        // A real node sends long heartbeats only now and then. One node always gets them.
        gossip.force_long_heartbeats(peer_address(1));
        let config = NodeConfig { keeps: persistence, down_grace: host.down_grace };
        let mut node = Node::new(config, gossip, moment);
        if host.unknown_features != 0 {
            node.accept_old_members();
        }
        if let Some(worker) = host.worker {
            node.set_worker(WorkerName::new(worker).expect("a valid name"));
        }
        if host.creates_teams {
            node.create_cluster_with_teams();
        }
        if let Some(request) = &host.locator_request {
            let stored = host.drive.as_ref().and_then(|it| it.opening().locator().cloned());
            node.request_locator(request, stored.as_ref(), &shared);
        }
        let id = InstanceId { host: host.index, number: host.instance_count };
        let (node_at, misplaced) = (time.now, Cell::default());
        Self {
            id,
            node,
            shards,
            shared,
            node_at,
            seeds,
            stopping_since: None,
            wal: None,
            clock_offset,
            clock_ahead_millis: host.clock_ahead_millis,
            routes: RouteTable::default(),
            replays_until: time.now + host.replay_duration,
            misplaced,
        }
    }

    /// Converts simulation time to this process's monotonic time and cluster time.
    pub fn clock(&self, now: Moment) -> Now {
        let system = self.system_clock(now);
        self.node.time_offset().map_or(system, |offset| offset.correct(system))
    }

    fn system_clock(&self, now: Moment) -> Now {
        Now { moment: Moment(now.0 + self.clock_offset), wall: wall(now, self.clock_ahead_millis) }
    }

    /// Sets the monotonic clock back by `span`, as if it had stopped during a VM pause.
    pub fn set_clock_back(&mut self, span: Duration) {
        self.clock_offset -= span.as_micros() as u64;
    }

    /// Converts a time on this process's clock to simulation time.
    pub fn world_time(&self, moment: Moment) -> Moment {
        if moment == Moment::NEVER {
            moment
        } else {
            Moment(moment.0.saturating_sub(self.clock_offset))
        }
    }

    /// Runs the node's due work.
    pub(crate) fn tick(&mut self, now: Moment) {
        let input = TickInput {
            is_replaying: now < self.replays_until,
            written_roster: self.wal.as_ref().map(|wal| wal.stored().0),
            stores_votes: self.wal.as_ref().is_some_and(|wal| wal.stored().1),
            ..TickInput::default()
        };
        self.node.tick(self.system_clock(now), input, &self.shared, |_| None);
    }

    /// The status that its admin port would show, without the data directory.
    pub fn status(&self) -> Status {
        admin_status::status(&self.node, &self.routes, &self.shared, 0, &ReactorCounts::default())
    }

    /// The number of snapshots that this process has begun to send.
    pub fn snapshots(&self) -> u64 {
        self.shared.iter().map(|shared| shared.snapshots.get()).sum()
    }

    /// The clients and unfinished pops, for which a stopping process waits.
    pub fn unfinished_work(&self) -> u64 {
        self.shared.iter().map(SharedCounters::unfinished_work).sum()
    }
}

/// The time on a wall clock that is `ahead_millis` ahead of the true time.
pub(crate) fn wall(now: Moment, ahead_millis: i64) -> UnixMillis {
    UnixMillis((WALL_START_MILLIS + now.0 / 1000).saturating_add_signed(ahead_millis))
}

impl ShardThread {
    fn new(shard: Shard, host: &Host, turn_at: Moment) -> Self {
        let count = usize::from(host.shards);
        Self {
            shard,
            turn_at,
            sockets: BTreeMap::new(),
            blocked_writes: BTreeSet::new(),
            controls: VecDeque::new(),
            last_control_at: Moment(0),
            mesh: (0..count).map(|_| VecDeque::new()).collect(),
            last_batch_at: vec![Moment(0); count],
        }
    }
}
