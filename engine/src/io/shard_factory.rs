//! Builds a node's shards from its configuration, and starts their threads and the WAL thread.

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use piccolo_admin_api::verdict::TWO_REPLICAS_WARNING;
use piccolo_core::node::Persistence;
use piccolo_core::shard::{
    ListenerSettings, RedisSettings, ScriptTime, Shard, ShardBuilder, ShardConfig, SharedCounters,
};
use piccolo_gossip::Keys;
use piccolo_resp::parse::Limits;
use piccolo_schema::ids::NodeId;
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
    fn build_shard(
        self,
        index: u16,
        directory: Option<&DataDirectory>,
        container_bytes: Option<u64>,
        container: Option<ContainerLimits>,
    ) -> Shard {
        let Self { config, started_at, me, cluster_keys, shard_counters, clock, .. } = self;
        let mut builder = ShardBuilder::new(ShardConfig {
            index,
            me,
            password: config.requirepass.clone().map(String::into_bytes),
            limits: Limits { bulk_bytes_max: config.value_bytes_max, ..Limits::default() },
            memory_max: container.map_or(config.max_memory, |it| it.data) as usize,
            policy: config.evict,
            acks: config.acks,
            shared: shard_counters.clone(),
        });
        builder.keys = cluster_keys.cloned();
        builder.compatible_with = config.given.compatible_with;
        builder.container_bytes = container_bytes;
        builder.derived_limits = container.map(|it| (it.clients as usize, it.commands as usize));
        let with_keys = directory.filter(|it| it.persistence == Persistence::Keys);
        let wal = with_keys.map(|it| (&it.settings, &it.wal_loader));
        let mut shard = builder.build(index, wal, clock.now());
        shard.set_listener_settings(ListenerSettings {
            clients_max: config.clients_max,
            // With `--protected-mode`, Redis' rules replace the need for a password.
            open: config.is_open() && config.given.protected_mode.is_none(),
        });
        shard.enable_migrate();
        shard.set_leader_wait(config.leader_wait);
        shard.set_migration_budget(config.moves);
        if config.given.move_steps_per_second.is_none() {
            shard.use_default_step_limit();
        }
        shard.set_secure_random(clock::random_u128);
        shard.set_wall_clock(clock::wall_time);
        shard.set_script_time(ScriptTime {
            max: config.script_time_max,
            clock: Some(clock::thread_cpu_time),
        });
        if config.is_standalone() {
            shard.enable_busy_responder();
            let gauges = &shard_counters[usize::from(index)].scripts;
            gauges.progress_hook.get_or_init(|| long_script::on_progress);
        }
        if let Some(bytes_per_second) = config.given.scrub_bytes_per_second {
            shard.set_scrub_rate(bytes_per_second);
        }
        shard.apply_settings(&config.given.of_shards().expect("the settings are validated"));
        if let Some(extras) = &config.redis_extras {
            shard.apply_settings(&extras.of_shards);
            shard.set_database_count(extras.database_count);
        }
        let hosts = config.advertised_hosts.clone();
        shard.set_host_names(hosts.client, hosts.cluster_client);
        shard.set_sentinel_port(config.given.sentinel_port);
        if let Some(names) = &config.given.sentinel_names {
            shard.set_sentinel_names(names);
        }
        if let Some(classes) = config.given.event_classes {
            shard.set_initial_event_classes(classes, started_at);
        }
        shard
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
        let mut redis_settings = redis_directory::settings(config);
        if let Some((settings, extras)) = redis_settings.as_mut().zip(config.redis_extras.as_ref())
        {
            settings.config_file = extras.rewriter.as_ref().map(|it| it.path.clone());
        }
        let build = |index| {
            let mut shard = self.build_shard(index, directory.as_ref(), container_bytes, container);
            if let Some(settings) = &redis_settings {
                shard.set_redis_settings(settings.clone());
            }
            shard
        };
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
        Ok(Threads { shards: threads, queues, pinning, preemption, wal, redis_settings })
    }
}

/// A WAL is rewritten only once it fills three files. A small cache in place of a Redis has a WAL
/// by default, which should not be many times its `maxmemory`.
fn segment_bytes_max(config: &ServeConfig) -> Option<u64> {
    const BYTES_MIN: u64 = 16 << 20;
    let applies = config.redis_files.is_some() && config.max_memory > 0;
    applies.then(|| (config.max_memory / 2).max(BYTES_MIN))
}
