//! A node's validated configuration. Flags override environment variables, which override the file.
//!
//! * [The table of settings](piccolo_admin_api::settings_table) defines each setting once.
//! * [`flags`]: the command line of `piccolo serve`.
//! * [`mod@file`]: the configuration file.
//! * [`Host`], [`Address`]: IP addresses or host names; names are resolved at startup.
//! * [`Pin`]: CPU pinning of the shards' threads.
//! * [`error`]: configuration errors, with advice.
//!
//! The guide's page `docs/reference/configuration.md` is checked against the table by a test.

mod addresses;
mod cache;
mod container;
mod directory;
pub(crate) mod error;
pub(crate) mod file;
pub(crate) mod flags;
mod given;
mod host;
mod listen;
mod print;
pub(crate) mod redis;
mod redis_files;
mod resolve;
mod standalone;
mod tls;
mod validate;
pub(crate) mod values;

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use log::LevelFilter;
use piccolo_core::shard::{Acks, MigrationBudget};
use piccolo_program::password;
use piccolo_store::Policy;
use piccolo_wal::DiskSettings;

pub(crate) use addresses::{ADMIN_PORT, AdvertisedHosts, CLIENT_PORT};
pub(crate) use container::ContainerLimits;
pub(crate) use error::ConfigError;
pub(crate) use flags::Pin;
use flags::ServeArguments;
pub(crate) use given::GivenSettings;
pub(crate) use host::{Address, Host};
pub(crate) use listen::{ClientPort, LISTEN_ADDRESSES_MAX, ListenAddress, SocketMode};
pub(crate) use redis_files::{DumpLoader, RedisFiles, ShardConnector};

/// The configuration with which a node runs.
#[derive(Debug, Clone)]
pub(crate) struct ServeConfig {
    /// Every setting of the table, merged from the flags, the environment and the file. Most other
    /// fields follow from these.
    pub(crate) given: GivenSettings,
    /// Whether to create or join a cluster. No default, so that none is created by accident.
    pub(crate) start: Start,
    /// Whether it is a bootstrap node, which counts towards `--expect`. A `host` outside the
    /// `--join` list is not: otherwise two disjoint groups could each reach the expected count.
    pub(crate) is_founder: bool,
    /// Stable name, which decides the node's position on the ring: printable ASCII without spaces,
    /// at most 64 bytes. Default: `host` if that is a name, else `advertise_peer`.
    pub(crate) name: String,
    /// How others reach this machine; it moves the defaults of all addresses off loopback.
    pub(crate) host: Option<Host>,
    /// Listen address for Redis clients. Default 127.0.0.1:7379: other machines cannot reach it,
    /// and Redis itself may be using 6379.
    pub(crate) client: SocketAddr,
    /// Listen address for Redis Cluster clients. Default: that of `client`, with the port plus 3.
    pub(crate) cluster_client: SocketAddr,
    /// Listen address for other nodes, TCP and UDP. Default 127.0.0.1:7380.
    pub(crate) peer: SocketAddr,
    /// Listen address of the admin port. Default 127.0.0.1:7381; it may be open to other machines
    /// only with `admin_token` or `admin_open_probes`.
    pub(crate) admin: SocketAddr,
    /// File with the bearer token that the admin port requires. Default none.
    pub(crate) admin_token: Option<PathBuf>,
    /// Whether health checks and metrics are served to any machine without a token. Default no.
    pub(crate) admin_open_probes: bool,
    /// The address advertised to clients. Default: `client`.
    pub(crate) advertise_client: SocketAddr,
    /// The address advertised to cluster clients. Default: `cluster_client`.
    pub(crate) advertise_cluster_client: SocketAddr,
    /// The address advertised to other nodes. Default: `peer`.
    pub(crate) advertise_peer: SocketAddr,
    /// Password of `AUTH`. Default none, which is allowed only if clients connect over loopback.
    pub(crate) requirepass: Option<String>,
    /// File with the keys by which nodes authenticate each other. Default none: the keys are
    /// derived from the password, if there is one.
    pub(crate) cluster_key: Option<PathBuf>,
    /// Number of shards, each a thread, at most [`Self::SHARDS_MAX`]. Default: the number of
    /// cores that `pin` lists, if it is a list; else the machine's cores minus one.
    pub(crate) shards: NonZeroU16,
    /// CPU pinning of the shards' threads. Default: each is pinned, which keeps caches warm, for as
    /// long as its core is uncontended.
    pub(crate) pin: Pin,
    /// Replicas of each key, at most `VOTERS_MAX`; fewer while there are fewer nodes.
    /// Default 3, which survives any single crash.
    pub(crate) replicas: u8,
    /// When writes are acknowledged. Default: once a majority of the replicas has them.
    pub(crate) acks: Acks,
    /// Bytes that entries may take in this node; above it, `evict` says what happens. Default 0: no
    /// limit, unless the node derives one from its cgroup. Else at least 1 MiB.
    pub(crate) max_memory: u64,
    /// The eviction policy at that limit. Default: evict nothing and refuse writes, since only the
    /// operator knows whether this is a cache.
    pub(crate) evict: Policy,
    /// Maximum size of a value in bytes. Default and highest: 64 MiB (`limits::VALUE_BYTES_MAX`).
    pub(crate) value_bytes_max: usize,
    /// The node's failure domain; a slot's replicas go to different zones. Default empty: all nodes
    /// are in one zone. Allows the same characters as a name.
    pub(crate) zone: String,
    /// Share of the ring relative to other nodes, 1 to 100. Default 1.
    pub(crate) weight: u16,
    /// How long a graceful stop may take, at most an hour; 0 stops at once. Default 30 s: draining
    /// takes seconds, and most supervisors kill later than that.
    pub(crate) drain: Duration,
    /// Grace period for which a dead node stays on the ring, 1 s to an hour. Default 30 s: longer
    /// than a restart, so that a restart migrates no keys.
    pub(crate) down_grace: Duration,
    /// How long a command waits for the leader of its slot. Default 5 s: longer than a failover.
    pub(crate) leader_wait: Duration,
    /// Scripts are aborted after this time; zero disables scripts.
    pub(crate) script_time_max: Duration,
    /// Limits on slot migration. Default: 64 slots at once per shard, and no byte limit: migrations
    /// finish soon, and clients have priority anyway.
    pub(crate) moves: MigrationBudget,
    /// Maximum client connections, 1 to 1,000,000. Default 10,000 (source: redis `maxclients`).
    pub(crate) clients_max: u32,
    /// What is logged to standard error. Default: info.
    pub(crate) log_level: LevelFilter,
    /// The data directory and its fsync policy. Default: `piccolo-PORT`, except in a cache.
    pub(crate) disk: Option<DiskSettings>,
    /// The directory in which a node without `disk` keeps its roster. Default in a cache:
    /// `piccolo-PORT`.
    pub(crate) members_dir: Option<PathBuf>,
    /// The host names behind the advertised addresses.
    pub(crate) advertised_hosts: AdvertisedHosts,
    /// Whether no setting names the node's directory.
    pub(crate) has_default_directory: bool,
    /// Set by `piccolo redis-server`.
    pub(crate) redis_files: Option<(RedisFiles, DumpLoader)>,
    /// Also set by `piccolo redis-server`, whose configuration replaces stored users and settings.
    pub(crate) redis_extras: Option<redis::ExtraSettings>,
}

impl ServeConfig {
    /// Maximum number of shards: the protocol counts them in 16 bits, and the mesh between them
    /// grows quadratically; 256 shards have 65,536 queues.
    pub(crate) const SHARDS_MAX: u16 = 256;

    /// Merges the flags with the configuration file, and validates the result. `cores` is the
    /// number of cores that the process may use. Waits up to a minute for host names to resolve,
    /// except with `--print-config`.
    pub(crate) fn load(arguments: ServeArguments, cores: usize) -> Result<Self, ConfigError> {
        let mut config = Self::merge(arguments, cores)?;
        config.add_default_directory();
        config.check_sync_has_wal().map(|()| config)
    }

    /// As [`Self::load`], but Redis' directives decide whether the node has a directory.
    pub(crate) fn load_for_redis(
        arguments: ServeArguments,
        cores: usize,
    ) -> Result<Self, ConfigError> {
        let config = Self::merge(arguments, cores)?;
        config.check_sync_has_wal().map(|()| config)
    }

    fn merge(arguments: ServeArguments, cores: usize) -> Result<Self, ConfigError> {
        let ServeArguments { given, config, print_config } = arguments;
        let mut lower = config.as_deref().map(file::read_given).transpose()?.unwrap_or_default();
        // Either way to give the password overrides both in the file.
        if given.requirepass.is_some() || given.password_file.is_some() {
            (lower.requirepass, lower.password_file) = (None, None);
        }
        let mut given = given.over(lower);
        given.validate_tls()?;
        if let Some(file) = &given.password_file {
            if given.requirepass.is_some() {
                return Err(ConfigError::TwoPasswords);
            }
            let unusable = |why| ConfigError::PasswordFile { file: file.clone(), why };
            given.requirepass = Some(password::read(file).map_err(unusable)?);
        }
        let attempt = || Self::from_settings(&given, cores);
        let config = if print_config { attempt() } else { resolve::retry_transient(attempt) }?;
        config.check_client_listeners()?;
        config.check_sentinel_port().map(|()| config)
    }

    /// Whether `--max-memory` is unset, so that the node's container decides.
    pub(crate) fn derives_limits(&self) -> bool {
        self.given.max_memory.is_none() && self.max_memory == 0
    }
}

/// Whether a node bootstraps a new cluster or joins one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Start {
    /// It creates a cluster, and owns every slot.
    Create,
    /// It joins a cluster.
    Join {
        /// Peer addresses as `HOST:PORT`, at least one, resolved again on every attempt. May
        /// include the node itself.
        seeds: Vec<String>,
        /// If given: once this many nodes without a cluster have met, the one with the lowest name
        /// bootstraps it. More than half of `seeds`, so that two halves cannot both do so.
        expect: Option<usize>,
    },
}

impl Start {
    /// The addresses of `--join`; empty for `Create`.
    pub(crate) fn seeds(&self) -> &[String] {
        if let Self::Join { seeds, .. } = self { seeds } else { &[] }
    }
}

#[cfg(test)]
mod tests;
