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
mod cgroup;
mod clock;
mod cluster_keys;
mod data_directory;
mod error;
mod fd_budget;
mod fs_directory;
mod handoff;
mod listeners;
mod pin;
mod pod;
mod reactor;
mod shard_factory;
mod shards;
mod signals;
pub mod sleep_flag;
mod thread_waker;
pub(crate) mod user_files;
mod wal_fsync;
mod wal_thread;
mod worker;

pub use error::ServeError;
pub(crate) use fs_directory::FsDirectory;

use std::sync::Arc;
use std::thread::JoinHandle;

use piccolo_core::node::{Node, NodeConfig, Persistence};
use piccolo_core::shard::SharedCounters;
use piccolo_gossip::{Config as GossipConfig, Gossip, Keys, Me, Start as GossipStart};
use piccolo_schema::features;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::Now;

use crate::admin::{self, Metrics, Requests, Status, View};
use crate::config::{AddedSettings, Config, Start};
use crate::exposure::Exposure;
use crate::tls::NodeTls;
use admin_token::AdminToken;
use clock::Clock;
use cluster_keys::ClusterKeys;
use data_directory::DataDirectory;
use fd_budget::FdBudget;
use listeners::Sockets;
use pod::Pod;
use reactor::{Reactor, ReactorResources};
use shard_factory::{ShardFactory, Threads};
use thread_waker::ThreadWaker;
use wal_thread::WalThread;

/// Runs a node until it is told to stop.
///
/// # Errors
///
/// The node could not start, or had to exit; the message says what to do.
pub fn serve(config: &Config) -> Result<(), ServeError> {
    serve_with_added(config, &AddedSettings::default())
}

/// As [`serve`], with the settings that are no fields of [`Config`].
///
/// # Errors
///
/// As [`serve`].
pub fn serve_with_added(config: &Config, added: &AddedSettings) -> Result<(), ServeError> {
    abort_on_panic();
    let clock = Clock::start();
    let (cluster_keys, keys) = ClusterKeys::load(config.cluster_key.clone())?;
    let access = admin_access(config)?;
    let tls = load_tls(added)?;
    let fd_budget = FdBudget::raise_limit(config.clients_max, config.shards.get());
    let directory = DataDirectory::open(config)?;
    let stored_locator = stored_locator(directory.as_ref(), added)?;
    let mut config = effective_config(config, fd_budget, directory.as_ref());
    let pod = Pod::discover(&mut config, added)?;
    let config = &config;
    let startup_message = startup_message(config, directory.as_ref());
    let (sockets, listener) = Sockets::bind(config, added)?;
    let me = instance_id(directory.as_ref());
    let shard_counters: Arc<[SharedCounters]> =
        (0..config.shards.get()).map(|_| SharedCounters::default()).collect();
    let users = shard_counters[0].users();
    let path = directory.as_ref().map(|directory| &*directory.settings.path);
    if let (Some(password), Some(alternate)) = (&config.requirepass, &added.alternate_password) {
        users.set_alternate_password(password.as_bytes(), alternate.as_bytes());
    }
    let user_files = user_files::start(users, path, added)?;
    let poll = mio::Poll::new().map_err(ServeError::System)?;
    let reactor_waker = ThreadWaker::new(poll.registry()).map_err(ServeError::System)?;
    let admin_requests = requests_waking(reactor_waker.clone());
    let admin_status_view = Arc::new(View::new(starting_status(config, me)));
    let connections_max = fd_budget.admin_connections_max();
    let admin = admin::start_with_tls(
        admin::AdminSocket { listener, access },
        admin_status_view.clone(),
        admin_requests.clone(),
        Metrics::with_tls(admin_status_view.clone(), shard_counters.clone(), tls.clone()),
        admin::Limits { connections_max, ..admin::Limits::default() },
        tls.clone(),
    )
    .map_err(ServeError::System)?;
    let factory = ShardFactory {
        config,
        added,
        started_at: clock.now().wall,
        me,
        cluster_keys: keys.as_ref(),
        shard_counters: &shard_counters,
        tls: &tls,
        clock,
    };
    let Threads { shards: workers, queues, pinning, wal } =
        factory.start(directory, &reactor_waker, &admin_requests)?;
    let exposure = Exposure::of(config, added);
    let mut node = new_node(config, &exposure, me, keys, wal.as_ref(), clock.now())?;
    node.request_locator(&added.locator_request(), stored_locator.as_ref(), &shard_counters);
    node.set_users(users.clone());
    if let Some(worker) = added.worker {
        node.set_worker(worker);
    }
    let pod = pod.map(|pod| pod.spawn(admin_status_view.clone(), admin_requests.clone(), clock));
    let resources = ReactorResources {
        clock,
        poll,
        waker: reactor_waker,
        sockets,
        fd_budget,
        tls,
        exposure,
        keys: cluster_keys,
        admin_token: AdminToken::new(config, &admin),
        admin_requests: admin_requests.clone(),
        admin_status_view: admin_status_view.clone(),
        shards: queues,
        shard_counters,
        pinning,
        wal,
        pod: pod.transpose().map_err(ServeError::System)?,
    };
    let mut reactor = Reactor::new(config, node, resources).map_err(ServeError::System)?;
    tracing::info!("{startup_message}");
    let result = run_until_exit(&mut reactor, workers);
    drop(admin);
    if result.is_ok()
        && added.stateful_set.is_some()
        && pod::has_left(&admin_status_view, &admin_requests)
    {
        drop(user_files);
        pod::volume::erase(config)?;
    }
    result
}

/// Loads the files of the cluster key, the admin token, TLS and the users as a node would. Opens
/// no port and no data directory.
///
/// # Errors
///
/// A file would keep the node from starting.
pub fn check_files(config: &Config, added: &AddedSettings) -> Result<(), ServeError> {
    ClusterKeys::load(config.cluster_key.clone())?;
    admin_access(config)?;
    load_tls(added)?;
    user_files::load_acl_file(SharedCounters::default().users(), added.acl_file.as_deref())
}

/// The locator that the directory records. Fails if the settings ask for another.
fn stored_locator(
    directory: Option<&DataDirectory>,
    added: &AddedSettings,
) -> Result<Option<Locator>, ServeError> {
    let Some(stored) = directory.and_then(|it| it.wal_loader.locator()) else { return Ok(None) };
    added.locator_request().check(stored).map_err(|it| ServeError::from_locator_conflict(&it))?;
    Ok(Some(stored.clone()))
}

/// `config` with the name that the directory records, and only as many clients as can be opened.
fn effective_config(config: &Config, fds: FdBudget, directory: Option<&DataDirectory>) -> Config {
    let name = directory.map_or(&config.name, |directory| &directory.wal_loader.node_file.name);
    let clients_max = fds.clients_max(config.clients_max);
    Config { name: name.clone(), clients_max, ..config.clone() }
}

/// The id with which the directory resumes, or else a new one.
fn instance_id(directory: Option<&DataDirectory>) -> NodeId {
    let random = NodeId(clock::random_u128());
    directory.map_or(random, |directory| directory.wal_loader.resuming_instance_id(random))
}

/// Runs the reactor until the node stops, then waits for the shards and the WAL.
fn run_until_exit(reactor: &mut Reactor, workers: Vec<JoinHandle<()>>) -> Result<(), ServeError> {
    let result = reactor.run();
    let wal = reactor.stop_shards();
    for worker in workers {
        // A panic in a shard would have aborted the process already.
        drop(worker.join());
    }
    wal.map_or(Ok(()), WalThread::finish).and(result)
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

/// The queue of operators' requests, which wakes the reactor.
fn requests_waking(reactor: Arc<ThreadWaker>) -> Arc<Requests> {
    Arc::new(Requests::new(move || reactor.wake()))
}

/// The status until the reactor's first tick.
fn starting_status(config: &Config, me: NodeId) -> Status {
    Status {
        name: config.name.clone(),
        id: format!("{:032x}", me.0),
        version: env!("CARGO_PKG_VERSION").into(),
        not_ready_because: Some("starting".into()),
        ..Status::default()
    }
}

/// The access rules of the admin port. Reads the file of `--admin-token`.
fn admin_access(config: &Config) -> Result<admin::Access, ServeError> {
    let token = config
        .admin_token
        .as_ref()
        .map(|path| admin::Token::read(path).map_err(ServeError::TokenFile));
    Ok(admin::Access { token: token.transpose()?, open_probes: config.admin_open_probes })
}

fn load_tls(added: &AddedSettings) -> Result<Arc<NodeTls>, ServeError> {
    NodeTls::load(&added.tls)
        .map(Arc::new)
        .map_err(|error| ServeError::TokenFile(error.to_string()))
}

/// The startup line of the server log.
fn startup_message(config: &Config, directory: Option<&DataDirectory>) -> String {
    let resumes = directory.is_some_and(|found| found.wal_loader.roster().cluster.is_some());
    let how = match &config.start {
        _ if resumes => "rejoining the cluster recorded in its directory".to_owned(),
        Start::Create => "creating a cluster".to_owned(),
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
    let Config { name, shards, client, cluster_client, advertise_peer, admin, .. } = config;
    format!(
        "piccolo {} as {name}: clients at {client}, Redis Cluster clients at {cluster_client}, \
         peers at {advertise_peer}, admin at {admin}; shards: {shards}; {how}",
        env!("CARGO_PKG_VERSION")
    )
}

/// Builds the node's state machine, and restores the roster of its directory.
fn new_node(
    config: &Config,
    exposure: &Exposure,
    me: NodeId,
    keys: Option<Keys>,
    wal: Option<&WalThread>,
    now: Now,
) -> Result<Node, ServeError> {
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
    config: &Config,
    exposure: &Exposure,
    me: NodeId,
    now: Now,
) -> Result<Gossip, ServeError> {
    let fresh = ClusterId(clock::random_u128());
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
        features: features::SUPPORTED
            | exposure.features()
            | config.disk.as_ref().map_or(0, |_| features::DATA_DIRECTORY),
    };
    let seed = clock::random_u128() as u64;
    Gossip::new(me, start, GossipConfig::default(), now.moment, seed).map_err(ServeError::Gossip)
}
