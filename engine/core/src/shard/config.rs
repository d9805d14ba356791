//! Everything that a shard starts with, for the real threads, the simulator and tests.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use piccolo_command::script::timer::ScriptTime;
use piccolo_gossip::Keys;
use piccolo_resp::parse::Limits;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::Locator;
use piccolo_schema::release::Release;
use piccolo_schema::time::UnixMillis;
use piccolo_store::Policy;
use piccolo_store::keyspace::EventClasses;
use piccolo_wal::{Directory, DiskSettings, StoredVotes, WalLoader};

use super::context::settings::redis::RedisSettings;
use super::context::settings::{Acks, DEFAULT_SENTINEL_NAME, ListenerSettings, StartupSettings};
use super::maintenance::migration::budget::MigrationBudget;
use super::maintenance::scrub::DEFAULT_SCRUB_BYTES_PER_SECOND;
use super::mesh::work::DEADLINE;
use crate::simulation::Switches;
use crate::stats::counters::SharedCounters;

/// The configuration of a shard. The shards of a node differ only in `index`.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// Its index among the shards of the node.
    pub index: u16,
    /// This node.
    pub me: NodeId,
    /// The counters of all shards of the node, by shard index. Its length is the number of shards.
    pub shared: Arc<[SharedCounters]>,

    /// The password that clients must give, if any.
    pub password: Option<Vec<u8>>,
    /// The cluster keys, which authenticate links.
    pub keys: Option<Keys>,
    /// The settings of the client listeners.
    pub listeners: ListenerSettings,
    /// The host name of the client port in the replies of all nodes, in place of its IP address.
    pub client_host: Option<String>,
    /// The same for the cluster port.
    pub cluster_host: Option<String>,
    /// The Sentinel port that all nodes report for this node.
    pub sentinel_port: Option<NonZeroU16>,
    /// The names by which Sentinel clients ask for the master.
    pub sentinel_names: Vec<String>,

    /// Size limits for commands.
    pub limits: Limits,
    /// The node's memory limit for entries, in bytes; 0 for no limit.
    pub memory_max: usize,
    /// The eviction policy at that limit.
    pub policy: Policy,
    /// The memory of the node's container, to warn of a later `maxmemory` that cannot fit.
    pub container_bytes: Option<u64>,
    /// Set if the container determines the node's limits. `memory_max` is then only a default,
    /// which rises to the data that replay finds.
    pub derived_limits: Option<DerivedLimits>,

    /// When writes are acknowledged.
    pub acks: Acks,
    /// `None` if the keys are only in memory.
    pub wal: Option<WalConfig>,
    /// How long a command waits for the leader of its slot.
    pub leader_wait: Duration,
    /// The node's limits on slot migration.
    pub migration_budget: MigrationBudget,
    /// The budget's step limit is only a default, which an idle cluster exceeds.
    pub has_default_step_limit: bool,
    /// The rate at which the whole node scrubs the slots that it leads; 0 for off.
    pub scrub_bytes_per_second: u64,
    /// The earlier release whose features alone the shard uses and advertises.
    pub compatible_with: Option<Release>,

    /// The values of the fields that the table of settings declares.
    pub settings: StartupSettings,
    /// `notify-keyspace-events`, and when the node has started. It holds until a CONFIG SET, or
    /// until a node starts later with its own value.
    pub event_classes: Option<(EventClasses, UnixMillis)>,
    /// The time limit of scripts, and their clock.
    pub script_time: ScriptTime,
    /// Makes the commands about settings and files answer for the Redis that this node replaces.
    pub redis: Option<RedisSettings>,
    /// Maps keys to slots until the node has entered its cluster. Its limit on databases, which
    /// only a standalone node may have, stays in force.
    pub locator: Locator,

    /// The time since 1970, for TIME. Without it, TIME counts microseconds from the millisecond of
    /// the turn.
    pub wall_clock: Option<fn() -> Duration>,
    /// Cryptographically secure random numbers, without which ACL GENPASS fails.
    pub secure_random: Option<fn() -> u128>,
    /// The caller answers each [target request](super::Shard::next_target_request) once, as
    /// MIGRATE needs.
    pub allows_migrate: bool,
    /// No other node can join, so a [`BusyResponder`](super::BusyResponder) may answer the shard's
    /// clients.
    pub is_standalone: bool,

    /// Only for the simulator: the feature bits that the shard lacks, as an older release would.
    pub hidden_features: Option<u64>,
    /// Only for the simulator.
    pub switches: Switches,
}

impl ShardConfig {
    /// The defaults: no password, no WAL, and no memory limit.
    pub fn new(index: u16, me: NodeId, shared: Arc<[SharedCounters]>) -> Self {
        let slots_max = MigrationBudget::SLOTS_PER_SHARD * shared.len() as u32;
        Self {
            index,
            me,
            shared,
            password: None,
            keys: None,
            listeners: ListenerSettings::default(),
            client_host: None,
            cluster_host: None,
            sentinel_port: None,
            sentinel_names: vec![DEFAULT_SENTINEL_NAME.to_owned()],
            limits: Limits::default(),
            memory_max: 0,
            policy: Policy::default(),
            container_bytes: None,
            derived_limits: None,
            acks: Acks::default(),
            wal: None,
            leader_wait: DEADLINE,
            migration_budget: MigrationBudget { slots_max, ..MigrationBudget::default() },
            has_default_step_limit: true,
            scrub_bytes_per_second: DEFAULT_SCRUB_BYTES_PER_SECOND,
            compatible_with: None,
            settings: StartupSettings::default(),
            event_classes: None,
            script_time: ScriptTime::default(),
            redis: None,
            locator: Locator::default(),
            wall_clock: None,
            secure_random: None,
            allows_migrate: false,
            is_standalone: false,
            hidden_features: None,
            switches: Switches::NONE,
        }
    }

    /// The defaults for a node with a single shard.
    pub fn single_shard(me: NodeId) -> Self {
        Self::new(0, me, [SharedCounters::default()].into())
    }
}

/// The limits of a whole node's buffers, as derived from its container.
#[derive(Clone, Copy, Debug)]
pub struct DerivedLimits {
    /// The budget for clients.
    pub client_bytes: usize,
    /// The limit on partly received commands, and also that on unanswered ones.
    pub command_bytes: usize,
}

/// How a shard uses the node's WAL.
#[derive(Clone, Debug)]
pub struct WalConfig {
    /// The directory and the fsync policy.
    pub settings: DiskSettings,
    /// The cluster to which the WAL belongs, unless it is new.
    pub cluster: ClusterId,
    /// Writes wait (backpressure) once all shards together have this many bytes that are not yet
    /// durable.
    pub unsynced_bytes_max: usize,
    /// Whether the replicas in the WAL resume. The node's id must then be the directory's
    /// [`resuming_instance_id`](WalLoader::resuming_instance_id).
    pub votes: StoredVotes,
}

impl WalConfig {
    /// For the directory of `loader`, of which one segment may be unsynced.
    pub fn of<D: Directory>(settings: DiskSettings, loader: &WalLoader<D>) -> Self {
        Self {
            settings,
            cluster: loader.roster().cluster,
            unsynced_bytes_max: loader.segment_bytes as usize,
            votes: loader.stored_votes(),
        }
    }
}
