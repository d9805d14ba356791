//! The I/O half of a node: sockets, threads and the clock live only here.
//!
//! ```text
//!             accept, gossip datagrams, timers              one thread each
//!  clients --> reactor --(connection)-- SPSC --> shard 0 <-- SPSC mesh --> shard 1 ...
//!                 ^                                 | own Poll: its connections and links
//!                 +-------- routes, SPSC -----------+
//!  admin thread: answers from the view that the reactor publishes
//! ```

mod clock;
mod cluster_keys;
mod data_directory;
mod doorbell;
mod error;
mod fd_budget;
mod fs_directory;
mod handoff;
mod listeners;
mod pin;
mod reactor;
mod refusal;
mod shards;
mod signals;
pub mod sleep_flag;
pub mod status;
mod wal_channel;
mod wal_thread;
mod worker;

pub use error::ServeError;
pub(crate) use fs_directory::FsDirectory;

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use piccolo_core::node::Persistence;
use piccolo_core::shard::ScriptTime;
use piccolo_core::shard::{Control, ListenerSettings, Shard, ShardConfig, SharedCounters};
use piccolo_gossip::Keys;
use piccolo_resp::parse::Limits;
use piccolo_schema::ids::NodeId;
use rustix::thread::gettid;

use crate::admin::{self, Metrics, Requests, Status, View};
use crate::config::{Config, Start};
use clock::Clock;
use data_directory::DataDirectory;
use doorbell::Doorbell;
use fd_budget::FdBudget;
use handoff::ReactorQueues;
use listeners::Sockets;
use pin::AutoPinning;
use reactor::{Reactor, ReactorResources};
use shards::{OwnShard, Shards};
use wal_thread::WalThread;
use worker::Worker;

/// Runs a node until it is told to stop.
///
/// # Errors
///
/// The node could not start, or had to exit; the message says what to do.
pub fn serve(config: &Config) -> Result<(), ServeError> {
    // Abort on any panic: a shard that lost a sibling would give wrong replies forever.
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default(panic);
        std::process::abort();
    }));
    let clock = Clock::start();
    let keys = config.cluster_key.as_deref().map(cluster_keys::read).transpose()?;
    if let (Some(keys), Some(file)) = (&keys, &config.cluster_key) {
        tracing::info!("--cluster-key {}: {}", file.display(), cluster_keys::describe(keys));
    }
    let access = admin_access(config)?;
    let fd_budget = FdBudget::raise_limit(config.clients_max, config.shards.get());
    if let Some(warning) = fd_budget.low_limit_warning(config.clients_max) {
        tracing::warn!("{warning}");
    }
    let clients_max = fd_budget.clients_max(config.clients_max);
    let directory = DataDirectory::open(config)?;
    let name =
        directory.as_ref().map_or(&config.name, |directory| &directory.opening.node.name).clone();
    let config = &Config { name, clients_max, ..config.clone() };
    let resumes = directory.as_ref().is_some_and(|found| found.opening.roster().cluster.is_some());
    let sockets = Sockets::bind(config, fd_budget)?;
    let random = NodeId(clock::random_u128());
    let me = directory.as_ref().map_or(random, |directory| directory.opening.next_id(random));
    let shards = config.shards.get();
    let shared: Arc<[SharedCounters]> = (0..shards).map(|_| SharedCounters::default()).collect();
    let poll = mio::Poll::new().map_err(ServeError::System)?;
    let bell = Doorbell::new(poll.registry()).map_err(ServeError::System)?;
    let requests = {
        let bell = bell.clone();
        Arc::new(Requests::new(move || bell.ring()))
    };
    let view = Arc::new(View::new(Status {
        name: config.name.clone(),
        id: format!("{:032x}", me.0),
        version: env!("CARGO_PKG_VERSION").into(),
        not_ready_because: Some("starting".into()),
        ..Status::default()
    }));
    let admin = admin::start_with(
        admin::AdminSocket {
            listener: sockets.admin.try_clone().map_err(ServeError::System)?,
            access,
        },
        view.clone(),
        requests.clone(),
        Metrics::new(view.clone(), shared.clone()),
        admin::Limits {
            connections_max: fd_budget.admin_connections_max(),
            ..admin::Limits::default()
        },
    )
    .map_err(ServeError::System)?;
    let factory = ShardFactory { config, me, keys: keys.as_ref(), shared: &shared, clock };
    let (queues, pinning, workers) = factory.start(directory, &bell, &requests)?;
    let resources =
        ReactorResources { clock, poll, bell, sockets, queues, pinning, view, requests, shared };
    let mut reactor = Reactor::new(config, me, keys, resources)?;
    tracing::info!("{}", startup_message(config, resumes));
    let result = reactor.run();
    let wal = reactor.stop_shards();
    for worker in workers {
        // A panic in a shard would have aborted the process already.
        drop(worker.join());
    }
    let saved = wal.map_or(Ok(()), WalThread::finish);
    drop(admin);
    saved.and(result)
}

fn admin_access(config: &Config) -> Result<admin::Access, ServeError> {
    let token = config
        .admin_token
        .as_ref()
        .map(|path| admin::Token::read(path).map_err(ServeError::TokenFile));
    Ok(admin::Access { token: token.transpose()?, open_probes: config.admin_open_probes })
}

/// The startup line of the server log.
fn startup_message(config: &Config, resumes: bool) -> String {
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

/// The inputs from which all shards of a node are built.
#[derive(Clone, Copy)]
struct ShardFactory<'a> {
    config: &'a Config,
    me: NodeId,
    keys: Option<&'a Keys>,
    shared: &'a Arc<[SharedCounters]>,
    clock: Clock,
}

impl ShardFactory<'_> {
    fn build_shard(self, index: u16, directory: Option<&DataDirectory>) -> Shard {
        let Self { config, me, keys, shared, clock } = self;
        let mut shard = Shard::new(
            ShardConfig {
                index,
                me,
                password: config.requirepass.clone().map(String::into_bytes),
                limits: Limits { bulk_bytes_max: config.value_bytes_max, ..Limits::default() },
                memory_max: config.max_memory as usize,
                policy: config.evict,
                acks: config.acks,
                shared: shared.clone(),
            },
            clock.now(),
        );
        shard.set_listener_settings(ListenerSettings {
            clients_max: config.clients_max,
            open: config.is_open(),
        });
        shard.set_leader_wait(config.leader_wait);
        shard.set_migration_budget(config.moves);
        shard.set_wall_clock(clock::wall_time);
        shard.set_script_time(ScriptTime {
            max: config.script_time_max,
            clock: Some(clock::thread_cpu_time),
        });
        if let Some(keys) = keys {
            shard.control(Control::Keys(keys.clone()));
        }
        if let Some(DataDirectory { settings, opening, keeps: Persistence::Keys }) = directory {
            shard.enable_wal(
                settings,
                opening.roster().cluster,
                opening.segment_bytes as usize / shared.len(),
            );
        }
        shard
    }

    /// Starts one thread per shard and the WAL thread, connected to the reactor and to each other.
    fn start(
        self,
        directory: Option<DataDirectory>,
        reactor: &Arc<Doorbell>,
        requests: &Arc<Requests>,
    ) -> Result<(ReactorQueues, AutoPinning, Vec<JoinHandle<()>>), ServeError> {
        let Self { config, me, shared, clock, .. } = self;
        let shards = config.shards.get();
        let polls: Vec<mio::Poll> = (0..shards)
            .map(|_| mio::Poll::new())
            .collect::<Result<_, _>>()
            .map_err(ServeError::System)?;
        let bells = polls
            .iter()
            .map(|poll| Doorbell::new(poll.registry()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(ServeError::System)?;
        let cores = pin::listed_cores(&config.pin)?;
        let all =
            Shards::leak((0..shards).map(|index| self.build_shard(index, directory.as_ref())));
        let wal = directory
            .map(|directory| WalThread::start(directory, me, &bells, shared.clone(), clock));
        let wal = wal.transpose().map_err(ServeError::System)?;
        let (queues, shard_queues) = handoff::create_queues(&bells, reactor, requests, wal);
        let (mut threads, (tid_sender, tid_receiver)) = (Vec::new(), mpsc::channel());
        for (index, (poll, own_queues)) in (0..shards).zip(polls.into_iter().zip(shard_queues)) {
            let (core, tid_sender) = (cores.get(usize::from(index)).copied(), tid_sender.clone());
            let thread = std::thread::Builder::new().name(format!("shard-{index}"));
            let spawned = thread.stack_size(piccolo_script::STACK_BYTES).spawn(move || {
                pin::pin(core);
                tid_sender.send(gettid()).unwrap_or_default();
                Worker::new(OwnShard::new(all, index), poll, own_queues, clock).run();
            });
            threads.push(spawned.map_err(ServeError::System)?);
        }
        let pinning =
            AutoPinning::new(&config.pin, tid_receiver.iter().take(shards.into()).collect());
        Ok((queues, pinning, threads))
    }
}
