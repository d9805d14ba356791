//! The I/O half of a node: sockets, threads and the clock live only here.
//!
//! ```text
//!             accept, gossip datagrams, timers              one thread each
//!  clients --> reactor --(connection)-- SPSC --> shard 0 <-- SPSC mesh --> shard 1 ...
//!                 ^                                 | own Poll: its connections and links
//!                 +-------- routes, SPSC -----------+
//!  admin thread: answers from the view that the reactor publishes
//! ```

mod admin_token;
pub(crate) mod cgroup;
mod client_thread;
mod clock;
mod cluster_keys;
mod data_directory;
mod default_directory;
mod error;
mod fd_budget;
mod file_closer;
mod fs_directory;
mod handoff;
mod listeners;
mod pin;
mod pod;
mod rdb_threads;
mod reactor;
mod redis_directory;
mod shard_factory;
mod shards;
mod shared_writer;
mod signals;
mod sleep_flag;
mod thread_waker;
pub(crate) mod user_files;
mod wal_fsync;
mod wal_thread;
mod worker;

pub(crate) use clock::random_u128;
pub(crate) use error::NodeError;
pub(crate) use fs_directory::FsDirectory;

use std::net::TcpListener;
use std::sync::Arc;
use std::thread::JoinHandle;

use piccolo_core::node::{Node, NodeConfig, Persistence};
use piccolo_core::shard::PlacementMode;
use piccolo_core::shard::SharedCounters;
use piccolo_gossip::{Config as GossipConfig, Gossip, Keys, Me, Start as GossipStart};
use piccolo_schema::features;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::release::Release;
use piccolo_schema::time::Now;

use crate::admin::{self, Metrics, Requests, Status, View};
use crate::config::{ServeConfig, Start};
use crate::exposure::Exposure;
use crate::tls::NodeTls;
use admin_token::{AdminToken, TokenFiles};
use clock::Clock;
use cluster_keys::ClusterKeys;
use data_directory::DataDirectory;
use default_directory::DefaultDirectory;
use fd_budget::FdBudget;
use listeners::Sockets;
use pod::Pod;
use rdb_threads::{Downloader, RdbContext, Saver};
use reactor::{Reactor, ReactorResources};
use redis_directory::PendingLoad;
use shard_factory::{ShardFactory, Threads};
use thread_waker::ThreadWaker;
use wal_thread::WalThread;

/// The steps of a node that a process supervisor is told of.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Progress {
    /// It has its directory and its ports, and handles signals.
    Listening,
    /// It has loaded its keys, and every slot has a leader.
    Ready,
    /// It has begun to stop, which can happen before it is ready.
    Stopping,
}

/// Runs a node until it is told to stop.
pub(crate) fn run_node(config: ServeConfig) -> Result<(), NodeError> {
    run_node_reporting(config, &mut drop)
}

/// As [`run_node`]. The reactor calls `report`, once for each step.
pub(crate) fn run_node_reporting(
    mut config: ServeConfig,
    report: &mut dyn FnMut(Progress),
) -> Result<(), NodeError> {
    abort_on_panic();
    let bind = |config: &ServeConfig| {
        Sockets::bind(config).map_err(|it| it.with_standalone_advice(config))
    };
    // A second redis-server must report the port at once, and not wait for the first's directory.
    let bound = config.redis_files.is_some().then(|| bind(&config)).transpose()?;
    let startup = Startup::prepare(&mut config).map_err(|it| it.with_directory_advice(&config))?;
    if let Some(directory) = startup.directory.as_ref().filter(|_| config.is_standalone()) {
        check_has_no_other_member(directory)?;
    }
    let default_directory = DefaultDirectory::adopt(&config, startup.directory.as_ref())?;
    let startup_message = startup_message(&config, startup.directory.as_ref());
    let (sockets, admin_listener) = bound.map_or_else(|| bind(&config), Ok)?;
    for (name, value) in config.redis_listener_settings() {
        startup.shard_counters[0].users().settings.publish(name, value);
    }
    startup.shard_counters[0].users().settings.publish_zone(&config.zone);
    let path = startup.directory.as_ref().map(|directory| &*directory.settings.path);
    startup.shard_counters[0].users().await_members();
    let user_files = user_files::start(startup.shard_counters[0].users(), path, &config)?;
    // The admin port checks logins before the shards exist.
    let password = config.requirepass.as_deref().map(str::as_bytes);
    startup.shard_counters[0].users().set_node_password(password, config.needs_password());
    let admin = startup.start_admin(&config, admin_listener)?;
    let (mut reactor, workers) =
        startup.start_threads(&config, sockets, &admin, default_directory.clone())?;
    tracing::info!("{startup_message}");
    let result = run_until_exit(&mut reactor, workers, report);
    drop(admin.handle);
    drop(user_files);
    if let Some(disk) = config.disk.as_ref().filter(|_| result.is_err()) {
        // This only frees the space early: the next start erases those keys too.
        drop(redis_directory::erase_partial_load(&disk.path));
    }
    result.map_err(|error| match default_directory {
        Some(directory) => directory.resolve_cluster_conflict(error),
        None => error,
    })?;
    if config.given.stateful_set.is_some() && pod::has_left(&admin.view, &admin.requests) {
        pod::volume::erase(&config)?;
    }
    Ok(())
}

/// Loads the files of the cluster key, the admin token, TLS and the users as a node would. Opens
/// no port and no data directory.
pub(crate) fn check_node_files(config: &ServeConfig) -> Result<(), NodeError> {
    ClusterKeys::load(config)?;
    admin_access(config)?;
    NodeTls::load(config)?;
    user_files::load_acl_file(SharedCounters::default().users(), config.given.acl_file.as_deref())
}

/// What a node has before it opens a port or starts a thread.
struct Startup {
    clock: Clock,
    keys: (ClusterKeys, Option<Keys>),
    access: admin::Access,
    tls: Arc<NodeTls>,
    fd_budget: FdBudget,
    directory: Option<DataDirectory>,
    load: Option<PendingLoad>,
    pod: Option<Pod>,
    me: NodeId,
    shard_counters: Arc<[SharedCounters]>,
    poll: mio::Poll,
    waker: Arc<ThreadWaker>,
}

/// The admin thread, and what it shares with the reactor.
struct Admin {
    /// `None` without an admin port.
    handle: Option<admin::AdminHandle>,
    view: Arc<View>,
    requests: Arc<Requests>,
}

impl Startup {
    /// Reads the node's files. Completes `config` with the name that the directory records, the
    /// number of clients that can be opened, and the settings from Kubernetes.
    fn prepare(config: &mut ServeConfig) -> Result<Self, NodeError> {
        let clock = Clock::start();
        let keys = ClusterKeys::load(config)?;
        let (access, tls) = (admin_access(config)?, Arc::new(NodeTls::load(config)?));
        let fd_budget = FdBudget::raise_limit(config.clients_max, config.shards.get());
        config.clients_max = fd_budget.clients_max(config.clients_max);
        let (mut directory, load) = redis_directory::open(config)?;
        if let Some((directory, release)) = directory.as_mut().zip(config.given.compatible_with) {
            directory.keep_compatible_with(release)?;
        }
        if let Some(directory @ DataDirectory { wal_loader, .. }) = &directory {
            directory.check_cache_mode(config.given.is_cache())?;
            let is_created = wal_loader.roster().cluster.is_some();
            if is_created
                && config.redis_extras.as_ref().is_some_and(|it| !it.names_single_slot_databases)
            {
                config.given.single_slot_databases = None;
            }
            let request = config.given.locator_request();
            wal_loader.locator().map_or(Ok(()), |stored| request.check(stored))?;
            config.name.clone_from(&wal_loader.node_file.name);
        }
        let (pod, me) = (Pod::discover(config)?, instance_id(directory.as_ref()));
        let shard_counters: Arc<[SharedCounters]> =
            (0..config.shards.get()).map(|_| SharedCounters::default()).collect();
        shard_counters[0]
            .client_limits
            .clients_possible
            .get_or_init(|| fd_budget.clients_max(u32::MAX));
        if let (Some(first), Some(second)) = (&config.requirepass, &config.given.alternate_password)
        {
            shard_counters[0].users().set_alternate_password(first.as_bytes(), second.as_bytes());
        }
        if let Some(name) = &config.given.cluster_name {
            shard_counters[0].users().set_cluster_name(name);
        }
        let poll = mio::Poll::new().map_err(NodeError::System)?;
        let waker = ThreadWaker::new(poll.registry()).map_err(NodeError::System)?;
        Ok(Self {
            clock,
            keys,
            access,
            tls,
            fd_budget,
            directory,
            load,
            pod,
            me,
            shard_counters,
            poll,
            waker,
        })
    }

    fn start_admin(
        &self,
        config: &ServeConfig,
        listener: Option<TcpListener>,
    ) -> Result<Admin, NodeError> {
        let reactor = self.waker.clone();
        let requests = Arc::new(Requests::new(move || reactor.wake()));
        let view = Arc::new(View::new(starting_status(config, self.me)));
        let Some(listener) = listener else { return Ok(Admin { handle: None, view, requests }) };
        let connections_max = self.fd_budget.admin_connections_max();
        let handle = admin::start(
            admin::AdminSocket { listener, access: self.access.clone() },
            view.clone(),
            requests.clone(),
            Metrics::new(view.clone(), self.shard_counters.clone(), self.tls.clone()),
            admin::Limits { connections_max, ..admin::Limits::default() },
            self.tls.clone(),
        );
        Ok(Admin { handle: Some(handle.map_err(NodeError::System)?), view, requests })
    }

    /// Starts the threads of the shards, the WAL and the pod, and connects the reactor to them.
    fn start_threads(
        self,
        config: &ServeConfig,
        sockets: Sockets,
        admin: &Admin,
        default_directory: Option<DefaultDirectory>,
    ) -> Result<(Reactor, Vec<JoinHandle<()>>), NodeError> {
        let Self { clock, keys: (cluster_keys, keys), tls, me, shard_counters, .. } = self;
        let locator = self.directory.as_ref().and_then(|it| it.wal_loader.locator()).cloned();
        let factory = ShardFactory {
            config,
            started_at: clock.now().wall,
            me,
            cluster_keys: keys.as_ref(),
            shard_counters: &shard_counters,
            tls: &tls,
            clock,
        };
        let (directory, shards) = (self.directory.as_ref(), shard_counters.clone());
        let rdb = RdbContext::new(config, directory, shards, self.waker.clone(), clock.now());
        let Threads { shards: workers, queues, pinning, preemption, wal, redis_settings } =
            factory.start(self.directory, &self.waker, &admin.requests)?;
        let exposure = Exposure::of(config);
        let mut node = new_node(config, &exposure, me, keys, wal.as_ref(), clock.now())?;
        node.request_locator(&config.given.locator_request(), locator.as_ref(), &shard_counters);
        node.set_users(shard_counters[0].users().clone());
        node.compare_credentials(shard_counters[0].users().clone());
        if config.is_standalone() {
            node.set_standalone();
        } else if config.given.placement.unwrap_or_default() == PlacementMode::Teams {
            node.create_cluster_with_teams();
        }
        if let Some(worker) = config.given.worker {
            node.set_worker(worker);
        }
        let pod = self.pod.map(|pod| pod.spawn(admin.view.clone(), admin.requests.clone(), clock));
        let dump_load = self.load.map(|load| load.start(self.waker.clone()));
        let resources = ReactorResources {
            clock,
            poll: self.poll,
            waker: self.waker,
            sockets,
            fd_budget: self.fd_budget,
            tls,
            exposure,
            keys: cluster_keys,
            admin_token: admin.handle.as_ref().map(|handle| AdminToken::new(config, handle)),
            admin_requests: admin.requests.clone(),
            admin_status_view: admin.view.clone(),
            shards: queues,
            shard_counters,
            pinning,
            preemption,
            wal,
            default_directory,
            dump_load: dump_load.transpose().map_err(NodeError::System)?,
            saver: redis_settings.and_then(|settings| Saver::new(rdb.clone(), settings)),
            downloader: Downloader::new(rdb),
            pod: pod.transpose().map_err(NodeError::System)?,
        };
        Ok((Reactor::new(config, node, resources).map_err(NodeError::System)?, workers))
    }
}

/// Other members may have newer data, and a standalone node would wait for them forever.
fn check_has_no_other_member(directory: &DataDirectory) -> Result<(), NodeError> {
    let path = directory.settings.path.clone();
    let member = directory.wal_loader.roster().expected().next().map(|it| it.name.clone());
    member.map_or(Ok(()), |member| Err(NodeError::HasOtherMembers { path, member }))
}

/// The id with which the directory resumes, or else a new one.
fn instance_id(directory: Option<&DataDirectory>) -> NodeId {
    let random = NodeId(random_u128());
    directory.map_or(random, |directory| directory.wal_loader.resuming_instance_id(random))
}

/// Runs the reactor until the node stops, then waits for the shards and the WAL.
fn run_until_exit(
    reactor: &mut Reactor,
    workers: Vec<JoinHandle<()>>,
    report: &mut dyn FnMut(Progress),
) -> Result<(), NodeError> {
    let result = reactor.run(report);
    let wal = reactor.stop_shards();
    for worker in workers {
        // A panic in a shard would have aborted the process already.
        drop(worker.join());
    }
    wal.map_or(Ok(()), WalThread::finish)?;
    result.inspect(|()| reactor.on_exit())
}

/// Makes a panic in any thread abort the process: a shard that lost a sibling would give wrong
/// replies forever.
fn abort_on_panic() {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        previous(panic);
        std::process::abort();
    }));
}

/// The status until the reactor's first tick.
fn starting_status(config: &ServeConfig, me: NodeId) -> Status {
    Status {
        name: config.name.clone(),
        id: format!("{:032x}", me.0),
        version: env!("CARGO_PKG_VERSION").into(),
        not_ready_because: Some("starting".into()),
        ..Status::default()
    }
}

/// The access rules of the admin port. Reads the files of its tokens.
fn admin_access(config: &ServeConfig) -> Result<admin::Access, NodeError> {
    TokenFiles::of(config).read(config.admin_open_probes).map_err(NodeError::AdminToken)
}

/// The startup line of the server log.
fn startup_message(config: &ServeConfig, directory: Option<&DataDirectory>) -> String {
    let ServeConfig { name, shards, cluster_client, advertise_peer, admin, .. } = config;
    let client = config.client_endpoints();
    let start = format!("piccolo {} as {name}: clients at {client}", env!("CARGO_PKG_VERSION"));
    if config.is_standalone() {
        let admin = config.has_admin_port().then(|| format!(", admin at {admin}"));
        return format!("{start}{}; shards: {shards}", admin.unwrap_or_default());
    }
    let resumed = directory.filter(|found| found.wal_loader.roster().cluster.is_some());
    let how = match &config.start {
        _ if let Some(DataDirectory { settings, .. }) = resumed => {
            format!("rejoining the cluster recorded in its directory {}", settings.path.display())
        }
        Start::Create => "creating a cluster".to_owned(),
        Start::Join { seeds, .. } if config.given.bootstrap == Some(true) => {
            format!("joining via {}, or else creating a cluster", seeds.join(", "))
        }
        Start::Join { seeds, expect: None } => format!("joining via {}", seeds.join(", ")),
        Start::Join { seeds, .. } if !config.is_founder => {
            format!(
                "joining via {}; not in that list, so it does not count toward --expect",
                seeds.join(", ")
            )
        }
        Start::Join { seeds, expect: Some(expect) } => {
            format!("joining via {}, with --expect {expect}", seeds.join(", "))
        }
    };
    format!(
        "{start}, Redis Cluster clients at {cluster_client}, peers at {advertise_peer}, admin at \
         {admin}; shards: {shards}; {how}"
    )
}

/// Builds the node's state machine, and restores the roster of its directory.
fn new_node(
    config: &ServeConfig,
    exposure: &Exposure,
    me: NodeId,
    keys: Option<Keys>,
    wal: Option<&WalThread>,
    now: Now,
) -> Result<Node, NodeError> {
    let mut gossip = new_gossip(config, exposure, me, now)?;
    gossip.set_keys(keys);
    let keeps = wal.map_or(Persistence::Nothing, |wal| wal.persistence);
    let node_config = NodeConfig { down_grace: config.down_grace, keeps };
    let mut node = Node::new(node_config, gossip, now.moment);
    if let Some(wal) = wal {
        if wal.stores_votes() {
            node.on_votes_stored(now.moment);
        }
        node.resume(&wal.roster, wal.wal_was_nonempty_at_start, now.moment);
    }
    Ok(node)
}

/// Builds the gossip state machine from the configuration.
fn new_gossip(
    config: &ServeConfig,
    exposure: &Exposure,
    me: NodeId,
    now: Now,
) -> Result<Gossip, NodeError> {
    let fresh = ClusterId(random_u128());
    let start = match &config.start {
        Start::Create => GossipStart::Create(fresh),
        Start::Join { expect, .. } => {
            let expect = expect.filter(|_| config.is_founder).unwrap_or(0) as u16;
            GossipStart::Join { expect, cluster_if_created: fresh }
        }
    };
    let me = Me {
        name: config.name.clone(),
        id: me,
        generation: now.wall.0,
        peer: config.advertise_peer,
        client: config.advertise_client,
        cluster_client: config.advertise_cluster_client,
        admin: config.advertise_admin(),
        zone: config.zone.clone(),
        weight: config.weight,
        shards: config.shards.get(),
        copies: config.replicas,
        protocol: PROTOCOL,
        features: Release::supported_features(config.given.compatible_with)
            | exposure.features()
            | if config.given.is_cache() { features::CACHE } else { 0 }
            | config.disk.as_ref().map_or(0, |_| features::DATA_DIRECTORY),
    };
    let seed = random_u128() as u64;
    Gossip::new(me, start, GossipConfig::default(), now.moment, seed).map_err(NodeError::Gossip)
}
