//! Builds a node's shards from its configuration, and starts their threads and the WAL thread.

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use piccolo_admin_api::verdict::TWO_REPLICAS_WARNING;
use piccolo_core::node::Persistence;
use piccolo_core::shard::{
    DerivedLimits, ListenerSettings, RedisSettings, ScriptTime, Shard, ShardConfig, SharedCounters,
    WalConfig,
};
use piccolo_gossip::Keys;
use piccolo_resp::parse::Limits;
use piccolo_schema::ids::NodeId;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::UnixMillis;

use super::cgroup;
use super::clock::{self, Clock};
use super::data_directory::DataDirectory;
use super::error::NodeError;
use super::handoff::{self, ReactorQueues};
use super::pin::{self, AutoPinning, Preemption};
use super::redis_directory;
use super::shards::{Shards, ThreadShardHandle};
use super::thread_waker::ThreadWaker;
use super::wal_thread::WalThread;
use super::worker::{ProcessSampler, Worker, long_script};
use crate::admin::Requests;
use crate::config::{ContainerLimits, ServeConfig};
use crate::tls::NodeTls;

/// The inputs from which all shards of a node are built.
#[derive(Clone, Copy)]
pub(super) struct ShardFactory<'a> {
    pub(super) config: &'a ServeConfig,
    pub(super) started_at: UnixMillis,
    /// The id of this run of the node.
    pub(super) me: NodeId,
    pub(super) cluster_keys: Option<&'a Keys>,
    pub(super) shard_counters: &'a Arc<[SharedCounters]>,
    pub(super) clock: Clock,
    pub(super) tls: &'a Arc<NodeTls>,
}

/// The threads that [`ShardFactory::start`] has started, and the reactor's means to control them.
pub(super) struct Threads {
    /// The join handle of each shard's thread.
    pub(super) shards: Vec<JoinHandle<()>>,
    /// The reactor's ends of the queues to and from the shards.
    pub(super) queues: ReactorQueues,
    pub(super) pinning: AutoPinning,
    pub(super) preemption: Preemption,
    pub(super) wal: Option<WalThread>,
    pub(super) redis_settings: Option<RedisSettings>,
}

impl ShardFactory<'_> {
    /// The configuration of the first shard.
    fn shard_config(
        self,
        directory: Option<&DataDirectory>,
        container_bytes: Option<u64>,
        container: Option<ContainerLimits>,
    ) -> ShardConfig {
        let Self { config, started_at, me, cluster_keys, shard_counters, .. } = self;
        let (given, extras) = (&config.given, config.redis_extras.as_ref());
        let defaults = ShardConfig::new(0, me, shard_counters.clone());
        let mut settings = given.of_shards().expect("the settings are validated");
        extras.inspect(|it| settings.extend(&it.of_shards));
        let mut redis = redis_directory::settings(config);
        if let Some((redis, extras)) = redis.as_mut().zip(extras) {
            redis.config_file = extras.rewriter.as_ref().map(|it| it.path.clone());
        }
        let with_keys = directory.filter(|it| it.persistence == Persistence::Keys);
        ShardConfig {
            password: config.requirepass.clone().map(String::into_bytes),
            keys: cluster_keys.cloned(),
            listeners: ListenerSettings {
                clients_max: config.clients_max,
                open: config.needs_password(),
            },
            client_host: config.advertised_hosts.client.clone(),
            cluster_host: config.advertised_hosts.cluster_client.clone(),
            sentinel_port: given.sentinel_port,
            sentinel_names: given.sentinel_names.clone().unwrap_or(defaults.sentinel_names),
            limits: Limits { bulk_bytes_max: config.value_bytes_max, ..Limits::default() },
            memory_max: container.map_or(config.max_memory, |it| it.data) as usize,
            policy: config.evict,
            container_bytes,
            derived_limits: container.map(|it| DerivedLimits {
                client_bytes: it.clients as usize,
                command_bytes: it.commands as usize,
            }),
            acks: config.acks,
            wal: with_keys.map(|it| WalConfig::of(it.settings.clone(), &it.wal_loader)),
            leader_wait: config.leader_wait,
            migration_budget: config.moves,
            has_default_step_limit: given.move_steps_per_second.is_none(),
            scrub_bytes_per_second: (given.scrub_bytes_per_second)
                .unwrap_or(defaults.scrub_bytes_per_second),
            compatible_with: given.compatible_with,
            settings,
            event_classes: given.event_classes.map(|classes| (classes, started_at)),
            script_time: ScriptTime {
                max: config.script_time_max,
                clock: Some(clock::thread_cpu_time),
            },
            redis,
            locator: Locator::default()
                .with_database_count(extras.and_then(|it| it.database_count)),
            wall_clock: Some(clock::wall_time),
            secure_random: Some(clock::random_u128),
            allows_migrate: true,
            is_standalone: config.is_standalone(),
            ..defaults
        }
    }

    /// Derives limits from the cgroup and logs them, or warns of a given limit that cannot fit.
    fn container_limits(self, container_bytes: u64) -> Option<ContainerLimits> {
        if self.config.max_memory >= container_bytes {
            tracing::warn!(
                "--max-memory is not below the cgroup's limit of {container_bytes} bytes, at which \
                 the node is killed: lower the flag, or leave it out"
            );
        }
        if let Some(warning) = self.config.shard_count_warning(container_bytes) {
            tracing::warn!("{warning}");
        }
        ContainerLimits::derive(container_bytes, self.config)
            .inspect(|limits| tracing::info!("{limits}"))
    }

    /// Warns of flags that are probably mistakes, unless a stored setting overrides them.
    fn warn_of_flags(self, container: Option<ContainerLimits>) {
        let is_stored = |name| self.shard_counters[0].users().settings.stored(name).is_some();
        if self.config.replicas == 2 && !is_stored("replicas") {
            tracing::warn!("{TWO_REPLICAS_WARNING}");
        }
        let has_limit = self.config.max_memory > 0 || container.is_some() || is_stored("maxmemory");
        if self.config.given.is_cache() && !has_limit {
            tracing::warn!(
                "a cache without a memory limit never evicts: set --max-memory to about 75 % of \
                 this node's memory, unless `piccolo config set max-memory` has stored a limit"
            );
        }
    }

    /// Starts one thread per shard and the WAL thread, connected to the reactor and to each other.
    pub(super) fn start(
        self,
        mut directory: Option<DataDirectory>,
        reactor: &Arc<ThreadWaker>,
        requests: &Arc<Requests>,
    ) -> Result<Threads, NodeError> {
        let Self { config, me, shard_counters, clock, .. } = self;
        let shards = config.shards.get();
        let polls: Vec<mio::Poll> = (0..shards)
            .map(|_| mio::Poll::new())
            .collect::<Result<_, _>>()
            .map_err(NodeError::System)?;
        let shard_wakers = polls
            .iter()
            .map(|poll| ThreadWaker::new(poll.registry()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(NodeError::System)?;
        let cores = pin::listed_cores(&config.pin)?;
        let container_bytes = cgroup::memory_limit_bytes();
        let container = container_bytes.and_then(|bytes| self.container_limits(bytes));
        self.warn_of_flags(container);
        if let Some(DataDirectory { wal_loader, .. }) = &mut directory {
            let limits = container.map(|it| it.wal).into_iter().chain(segment_bytes_max(config));
            wal_loader.segment_bytes = limits.fold(wal_loader.segment_bytes, u64::min);
        }
        let first = self.shard_config(directory.as_ref(), container_bytes, container);
        if first.is_standalone {
            for counters in shard_counters.iter() {
                counters.scripts.progress_hook.get_or_init(|| long_script::on_progress);
            }
        }
        let build = |index| Shard::new(&ShardConfig { index, ..first.clone() }, clock.now());
        let all = Shards::leak((0..shards).map(build));
        let wal = directory.map(|directory| {
            WalThread::start(directory, me, &shard_wakers, shard_counters.clone(), clock)
        });
        let wal = wal.transpose().map_err(NodeError::System)?;
        let (queues, shard_queues) =
            handoff::create_queues(&shard_wakers, reactor, requests, wal.as_ref());
        let sampler = ProcessSampler::new(container.map(|limits| limits.resident_target));
        let (mut threads, (tid_sender, tid_receiver)) = (Vec::new(), mpsc::channel());
        for (index, (poll, own_queues)) in (0..shards).zip(polls.into_iter().zip(shard_queues)) {
            let (core, tid_sender) = (cores.get(usize::from(index)).copied(), tid_sender.clone());
            let (tls, sampler) = (Arc::clone(self.tls), sampler.clone());
            let thread = std::thread::Builder::new().name(format!("shard-{index}"));
            let spawned = thread.stack_size(piccolo_script::STACK_BYTES).spawn(move || {
                pin::pin(core);
                tid_sender.send(piccolo_os::thread_id()).unwrap_or_default();
                let shard = ThreadShardHandle::new(all, index);
                Worker::new(shard, poll, own_queues, clock, tls, sampler).run();
            });
            threads.push(spawned.map_err(NodeError::System)?);
        }
        let thread_ids: Vec<_> = tid_receiver.iter().take(shards.into()).flatten().collect();
        let preemption = Preemption::new(if config.given.is_cache() { &thread_ids } else { &[] });
        let pinning = AutoPinning::new(&config.pin, thread_ids);
        Ok(Threads {
            shards: threads,
            queues,
            pinning,
            preemption,
            wal,
            redis_settings: first.redis,
        })
    }
}

/// A WAL is rewritten only once it fills three files. A small cache in place of a Redis has a WAL
/// by default, which should not be many times its `maxmemory`.
fn segment_bytes_max(config: &ServeConfig) -> Option<u64> {
    const BYTES_MIN: u64 = 16 << 20;
    let applies = config.redis_files.is_some() && config.max_memory > 0;
    applies.then(|| (config.max_memory / 2).max(BYTES_MIN))
}
