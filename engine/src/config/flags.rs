//! The flags of `piccolo serve`. Each flag is also a key of the configuration file and an
//! environment variable: `--max-memory`, `max-memory`, `PICCOLO_MAX_MEMORY`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use log::LevelFilter;
use piccolo_core::shard::Acks;
use piccolo_program::byte_count::ByteCount;
use piccolo_program::logger::LogFormat;
use piccolo_program::value::{level, whole};
use piccolo_store::Policy;
use piccolo_wal::SyncPolicy;

use super::added::AddedSettings;
use super::host::{Address, Host};
use super::start::{CLUSTER, StartFlags};

// The headings of `--help`.
pub(super) const ACCESS: &str = "Access";
pub(super) const CLIENTS: &str = "Clients";
const DATA: &str = "Memory and disk";
const ADDRESSES: &str = "Addresses, as HOST:PORT (--host sets them all)";
const LIMITS: &str = "Limits";
pub(super) const REBALANCING: &str = "Rebalancing";
const PROCESS: &str = "Process";

/// The flags of `piccolo serve`, from its command line and its environment.
#[derive(Args, Debug, Clone, Default, PartialEq, Eq)]
pub struct ServeFlags {
    /// The settings that may also be given in the file.
    #[command(flatten)]
    pub settings: Settings,
    /// Read more settings from this TOML file; environment variables and flags override it
    #[arg(long, env = "PICCOLO_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Check the settings and the files that they name, print them as TOML, and exit
    #[arg(long)]
    pub print_config: bool,
}

/// Settings as given, before anything is checked. `docs/reference/configuration.md` has the value,
/// the default and the reason of each.
#[derive(Args, Debug, Clone, Default, PartialEq, Eq)]
#[command(arg = LogFormat::flag("PICCOLO_LOG_FORMAT").help_heading(PROCESS))]
#[command(args = AddedSettings::flags())]
pub struct Settings {
    /// Whether the node bootstraps a cluster or joins one.
    #[command(flatten)]
    pub start: StartFlags,
    /// This machine's host name or IP address; makes the node reachable from other machines
    #[arg(long, help_heading = CLUSTER, env = env_unless_empty("PICCOLO_HOST"))]
    pub host: Option<Host>,
    /// Stable name, which determines the ring position [default: --host, or the peer address]
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_NAME")]
    pub name: Option<String>,
    /// Replicas of each key; the cluster uses the highest value of any member [default: 3]
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_REPLICAS", value_name = "N",
          value_parser = whole::<u8>("replicas, from 1 to 5, such as 3"))]
    pub replicas: Option<u8>,
    /// Replicas that must have a write before it is acknowledged [default: majority]
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_ACKS", value_name = "majority|leader")]
    pub acks: Option<Acks>,
    /// Failure domain, such as a rack; a slot's replicas go to different zones
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_ZONE")]
    pub zone: Option<String>,
    /// Share of the ring relative to other nodes [default: 1]
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_WEIGHT", value_name = "N",
          value_parser = whole::<u16>("shares, from 1 to 100, such as 2"))]
    pub weight: Option<u16>,
    /// Seconds before a dead node's replicas are recreated on other nodes [default: 30]
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_DOWN_GRACE", value_name = "SECONDS",
          value_parser = whole::<u64>("seconds without a unit, from 1 to 3600, such as 30"))]
    pub down_grace: Option<u64>,

    /// Password that clients must give with AUTH
    #[arg(long, env = "PICCOLO_REQUIREPASS", value_name = "PASSWORD", hide_env_values = true,
          help_heading = ACCESS)]
    pub requirepass: Option<String>,
    /// File with the shared key that authenticates nodes to each other; reloaded on SIGHUP
    #[arg(long, help_heading = ACCESS, env = "PICCOLO_CLUSTER_KEY", value_name = "FILE")]
    pub cluster_key: Option<PathBuf>,
    /// File with the token that the admin port requires; allows a non-loopback --admin; reloaded on
    /// SIGHUP
    #[arg(long, help_heading = ACCESS, env = "PICCOLO_ADMIN_TOKEN", value_name = "FILE")]
    pub admin_token: Option<PathBuf>,
    /// Serve /livez, /readyz, /servez and /metrics to any machine without a token
    #[arg(long, env = "PICCOLO_ADMIN_OPEN_PROBES", value_name = "true|false", num_args = 0..=1,
          require_equals = true, default_missing_value = "true", hide_possible_values = true,
          help_heading = ACCESS)]
    pub admin_open_probes: Option<bool>,

    /// Persist the keys and the membership in this directory
    #[arg(long, help_heading = DATA, env = "PICCOLO_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// When to fsync the WAL in --data-dir [default: everysec]
    #[arg(long, help_heading = DATA, env = "PICCOLO_SYNC", value_name = "always|everysec|never")]
    pub sync: Option<SyncPolicy>,
    /// For caches: persist only the membership in this directory, and no keys
    #[arg(long, help_heading = DATA, env = "PICCOLO_MEMBERS_DIR", value_name = "DIR")]
    pub members_dir: Option<PathBuf>,
    /// Memory limit for keys and values, such as 512m; 0 for no limit [default: from the cgroup]
    #[arg(long, help_heading = DATA, env = "PICCOLO_MAX_MEMORY", value_name = "BYTES")]
    pub max_memory: Option<ByteCount>,
    /// Eviction policy at --max-memory, such as allkeys-lru [default: noeviction]
    #[arg(long, help_heading = DATA, env = "PICCOLO_EVICT", value_name = "POLICY")]
    pub evict: Option<Policy>,

    /// Listen here for Redis clients, TCP [default: 127.0.0.1:7379]
    #[arg(long, help_heading = ADDRESSES, env = "PICCOLO_CLIENT", value_name = "ADDR")]
    pub client: Option<Address>,
    /// Listen here for Redis Cluster clients, TCP [default: --client, port + 3]
    #[arg(long, help_heading = ADDRESSES, env = "PICCOLO_CLUSTER_CLIENT", value_name = "ADDR")]
    pub cluster_client: Option<Address>,
    /// Listen here for other nodes, TCP and UDP [default: 127.0.0.1:7380]
    #[arg(long, help_heading = ADDRESSES, env = "PICCOLO_PEER", value_name = "ADDR")]
    pub peer: Option<Address>,
    /// Listen here for health checks, the admin API and the web page, HTTP
    /// [default: 127.0.0.1:7381]
    #[arg(long, help_heading = ADDRESSES, env = "PICCOLO_ADMIN", value_name = "ADDR")]
    pub admin: Option<Address>,
    /// Address advertised to clients [default: --client]
    #[arg(long, help_heading = ADDRESSES, env = "PICCOLO_ADVERTISE_CLIENT", value_name = "ADDR")]
    pub advertise_client: Option<Address>,
    /// Address advertised to Redis Cluster clients [default: --cluster-client]
    #[arg(long, env = "PICCOLO_ADVERTISE_CLUSTER_CLIENT", value_name = "ADDR",
          help_heading = ADDRESSES)]
    pub advertise_cluster_client: Option<Address>,
    /// Address advertised to other nodes [default: --peer]
    #[arg(long, help_heading = ADDRESSES, env = "PICCOLO_ADVERTISE_PEER", value_name = "ADDR")]
    pub advertise_peer: Option<Address>,

    /// Maximum number of client connections [default: 10000]
    #[arg(long, help_heading = LIMITS, env = "PICCOLO_CLIENTS_MAX", value_name = "N",
          value_parser = whole::<u32>("connections, from 1 to 1000000, such as 10000"))]
    pub clients_max: Option<u32>,
    /// Maximum size of a value [default: 64m]
    #[arg(long, help_heading = LIMITS, env = "PICCOLO_VALUE_BYTES_MAX", value_name = "BYTES")]
    pub value_bytes_max: Option<ByteCount>,
    /// Milliseconds that a command waits for the leader of its slot [default: 5000]
    #[arg(long, help_heading = LIMITS, env = "PICCOLO_LEADER_WAIT", value_name = "MILLIS",
          value_parser = whole::<u64>("milliseconds without a unit, 100 to 10000, such as 5000"))]
    pub leader_wait: Option<u64>,
    /// Milliseconds after which a script is aborted; 0 disables scripts [default: 2000]
    #[arg(long, help_heading = LIMITS, env = "PICCOLO_SCRIPT_TIME_MAX", value_name = "MILLIS",
          value_parser = whole::<u64>("milliseconds without a unit, up to 60000, such as 2000"))]
    pub script_time_max: Option<u64>,

    /// Maximum number of slots that the node migrates at once [default: 64 per shard]
    #[arg(long, help_heading = REBALANCING, env = "PICCOLO_MOVE_SLOTS_MAX", value_name = "N",
          value_parser = whole::<u32>("slots, from 1 to 16384, such as 64"))]
    pub move_slots_max: Option<u32>,
    /// Bytes per second that rebalancing may send, such as 50m; 0 for no limit [default: 0]
    #[arg(long, help_heading = REBALANCING, env = "PICCOLO_MOVE_BYTES_PER_SECOND",
          value_name = "BYTES")]
    pub move_bytes_per_second: Option<ByteCount>,
    /// Rebalancing steps per second per shard; 0 for no limit [default: 4000]
    #[arg(long, help_heading = REBALANCING, env = "PICCOLO_MOVE_STEPS_PER_SECOND", value_name = "N",
          value_parser = whole::<u32>("steps, such as 4000, or 0 for no limit"))]
    pub move_steps_per_second: Option<u32>,

    /// Shards, one thread each [default: number of cores minus 1]
    #[arg(long, help_heading = PROCESS, env = "PICCOLO_SHARDS", value_name = "N",
          value_parser = whole::<u16>("shards, from 1 to 256, such as 4"))]
    pub shards: Option<u16>,
    /// Pin shards to cores: auto, off, or a list such as 0,2,4 [default: auto]
    #[arg(long, help_heading = PROCESS, env = "PICCOLO_PIN", value_name = "auto|off|LIST")]
    pub pin: Option<Pin>,
    /// Seconds allowed for transferring leadership after SIGTERM [default: 30]
    #[arg(long, help_heading = PROCESS, env = "PICCOLO_DRAIN", value_name = "SECONDS",
          value_parser = whole::<u64>("seconds without a unit, from 0 to 3600, such as 30"))]
    pub drain: Option<u64>,
    /// off, error, warn, info, debug or trace [default: info]
    #[arg(long, env = "PICCOLO_LOG_LEVEL", value_name = "LEVEL", value_parser = level,
          help_heading = PROCESS)]
    pub log_level: Option<LevelFilter>,
}

impl Settings {
    /// Merges two layers of settings: `self` wins, and `lower` fills in what is unset.
    #[must_use]
    pub fn over(self, lower: Self) -> Self {
        merge! { self over lower:
            host, name, client, cluster_client, peer, admin, admin_token, admin_open_probes,
            advertise_client, advertise_cluster_client, advertise_peer, requirepass, cluster_key,
            shards, pin, replicas, acks, max_memory, evict, value_bytes_max, zone, weight, drain,
            down_grace, leader_wait, script_time_max, move_slots_max, move_bytes_per_second,
            move_steps_per_second, clients_max, log_level, members_dir, data_dir, sync;
            group start
        }
    }
}

/// CPU pinning of the shards' threads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Pin {
    /// Each shard is pinned to its own core while the cores are uncontended.
    #[default]
    Auto,
    /// No pinning: the OS schedules the threads.
    Off,
    /// Shard `n` on the `n`th core of this list.
    Cores(Vec<usize>),
}

impl FromStr for Pin {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "off" => Ok(Self::Off),
            list => list
                .split(',')
                .map(|core| core.trim().parse().ok())
                .collect::<Option<Vec<usize>>>()
                .map(Self::Cores)
                .ok_or("write auto, off, or core numbers such as 0,2,4"),
        }
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Off => f.write_str("off"),
            Self::Cores(cores) => {
                for (index, core) in cores.iter().enumerate() {
                    write!(f, "{}{core}", if index == 0 { "" } else { "," })?;
                }
                Ok(())
            }
        }
    }
}

/// The name `variable` for clap to read, or `None` if it is set but empty: systemd and container
/// templates leave a variable empty to mean unset.
pub(super) fn env_unless_empty(variable: &'static str) -> Option<&'static str> {
    std::env::var_os(variable).is_none_or(|value| !value.is_empty()).then_some(variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pins_come_back_as_written_and_the_rest_is_refused() {
        for text in ["auto", "off", "3", "0,2,4"] {
            assert_eq!(text.parse::<Pin>().unwrap().to_string(), text);
        }
        for text in ["", "on", "1,,2", "1;2", "-1"] {
            assert!(text.parse::<Pin>().is_err(), "{text}");
        }
    }
}
