//! From settings as given to a configuration that holds together.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::time::Duration;

use log::LevelFilter;
use piccolo_program::byte_count::ByteCount;
use piccolo_program::value::{is_host_and_port, within};
use piccolo_schema::ids::Slot;
use piccolo_schema::limits::{NAME_BYTES_MAX, VALUE_BYTES_MAX};

use super::error::ConfigError;
use super::flags::Settings;
use super::pin::Pin;
use super::start::StartFlags;
use super::{Config, Start};
use crate::disk::DiskSettings;
use crate::shard::MoveBudget;
use crate::shard::ScriptTime;

const CLIENT_PORT: u16 = 7379;
const PEER_PORT: u16 = 7380;
const ADMIN_PORT: u16 = 7381;

/// Seconds that `--drain` and `--down-grace` may be at most: longer is a typing error.
const SECONDS_MAX: u64 = 3600;

/// Bytes below which `--max-memory` must be a forgotten suffix.
const MAX_MEMORY_LOWEST: u64 = 1 << 20;

/// Bytes below which `--move-bytes-per-second` must be a forgotten suffix: one piece of a slot.
const MOVE_BYTES_LOWEST: u64 = 64 << 10;

/// Bytes below which `--value-bytes-max` must be a forgotten suffix.
const VALUE_BYTES_MAX_LOWEST: u64 = 1 << 10;

impl Config {
    /// Where others are told that the admin listener is.
    pub fn advertise_admin(&self) -> SocketAddr {
        let host = if self.admin.ip().is_unspecified() { self.advertise_peer } else { self.admin };
        SocketAddr::new(host.ip(), self.admin.port())
    }

    /// Checks `settings` and fills in what they leave out.
    pub(super) fn of(settings: Settings, cores: usize) -> Result<Self, ConfigError> {
        let start = start(&settings.start)?;
        let disk = disk(&settings)?;
        let addresses = Addresses::of(&settings)?;
        let name = settings.name.unwrap_or_else(|| addresses.advertise_peer.to_string());
        if settings.requirepass.as_ref().is_some_and(String::is_empty) {
            return Err(ConfigError::EmptyPassword);
        }
        let zone = settings.zone.unwrap_or_default();
        let pin = settings.pin.unwrap_or_default();
        let bytes = |given: Option<ByteCount>, default: u64| given.map_or(default, |count| count.0);
        let max_memory = bytes(settings.max_memory, 0);
        if max_memory != 0 {
            within("max-memory", max_memory, MAX_MEMORY_LOWEST, 1 << 50, BYTES)?;
        }
        let value_bytes_max = bytes(settings.value_bytes_max, VALUE_BYTES_MAX as u64);
        within("value-bytes-max", value_bytes_max, VALUE_BYTES_MAX_LOWEST, HIGHEST_VALUE, BYTES)?;
        let weight = settings.weight.unwrap_or(1);
        within("weight", weight.into(), 1, Self::WEIGHT_MAX.into(), "times an ordinary node")?;
        let replicas = settings.replicas.unwrap_or(3);
        within("replicas", replicas.into(), 1, Self::REPLICAS_MAX.into(), "copies of each key")?;
        let clients_max = settings.clients_max.unwrap_or(10_000);
        within("clients-max", clients_max.into(), 1, 1_000_000, "connections")?;
        let shards = shards(settings.shards, &pin, cores)?;
        let moves = moves(
            settings.move_slots_max,
            settings.move_bytes_per_second,
            settings.move_steps_per_second,
            shards,
        )?;
        Ok(Self {
            start,
            name: printable("name", name)?,
            client: addresses.client,
            cluster_client: addresses.cluster_client,
            peer: addresses.peer,
            admin: addresses.admin,
            admin_token: settings.admin_token,
            admin_open_probes: settings.admin_open_probes.unwrap_or(false),
            advertise_client: addresses.advertise_client,
            advertise_cluster_client: addresses.advertise_cluster_client,
            advertise_peer: addresses.advertise_peer,
            requirepass: settings.requirepass,
            cluster_key: settings.cluster_key,
            shards,
            pin,
            replicas,
            acks: settings.acks.unwrap_or_default(),
            max_memory,
            evict: settings.evict.unwrap_or_default(),
            value_bytes_max: value_bytes_max as usize,
            zone: if zone.is_empty() { zone } else { printable("zone", zone)? },
            weight,
            drain: seconds("drain", settings.drain, 0)?,
            down_grace: seconds("down-grace", settings.down_grace, 1)?,
            script_time_max: script_time_max(settings.script_time_max)?,
            moves,
            clients_max,
            log_level: settings.log_level.unwrap_or(LevelFilter::Info),
            disk,
            members_dir: settings.members_dir,
        })
    }
}

fn script_time_max(given: Option<u64>) -> Result<Duration, ConfigError> {
    let Some(millis) = given else { return Ok(ScriptTime::default().max) };
    within("script-time-max", millis, 0, 60_000, "milliseconds")?;
    Ok(Duration::from_millis(millis))
}

const BYTES: &str = "bytes, with a suffix k, m or g if you like";
const HIGHEST_VALUE: u64 = VALUE_BYTES_MAX as u64;

fn disk(settings: &Settings) -> Result<Option<DiskSettings>, ConfigError> {
    for (flag, path) in [("data-dir", &settings.data_dir), ("members-dir", &settings.members_dir)] {
        if path.as_ref().is_some_and(|path| path.starts_with("~")) {
            return Err(ConfigError::Tilde(flag));
        }
    }
    match (&settings.data_dir, settings.sync) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(ConfigError::SyncWithoutDataDir),
        (Some(_), _) if settings.members_dir.is_some() => Err(ConfigError::TwoDirectories),
        (Some(path), sync) => {
            Ok(Some(DiskSettings { path: path.clone(), sync: sync.unwrap_or_default() }))
        }
    }
}

fn start(flags: &StartFlags) -> Result<Start, ConfigError> {
    match (flags.create == Some(true), &flags.join, flags.expect) {
        (true, Some(_), _) => Err(ConfigError::TwoStarts),
        (false, None, None) => Err(ConfigError::NoStart),
        (_, None, Some(_)) => Err(ConfigError::ExpectWithoutJoin),
        (true, None, None) => Ok(Start::Create),
        (false, Some(seeds), expect) => {
            let seeds: Vec<String> = seeds.iter().map(|seed| seed.trim().to_owned()).collect();
            if let Some(bad) = seeds.iter().find(|seed| !is_host_and_port(seed)) {
                return Err(ConfigError::BadSeed { seed: bad.clone() });
            }
            match expect {
                Some(expect) if expect <= seeds.len() / 2 => {
                    Err(ConfigError::ExpectTooFew { expect, seeds: seeds.len() })
                }
                Some(expect) if expect > seeds.len() => {
                    Err(ConfigError::ExpectTooMany { expect, seeds: seeds.len() })
                }
                _ => Ok(Start::Join { seeds, expect }),
            }
        }
    }
}

struct Addresses {
    client: SocketAddr,
    cluster_client: SocketAddr,
    peer: SocketAddr,
    admin: SocketAddr,
    advertise_client: SocketAddr,
    advertise_cluster_client: SocketAddr,
    advertise_peer: SocketAddr,
}

impl Addresses {
    fn of(settings: &Settings) -> Result<Self, ConfigError> {
        let local = |port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port);
        let client = settings.client.unwrap_or_else(|| local(CLIENT_PORT));
        let peer = settings.peer.unwrap_or_else(|| local(PEER_PORT));
        let admin = settings.admin.unwrap_or_else(|| local(ADMIN_PORT));
        let cluster_client = settings.cluster_client.unwrap_or_else(|| beside(client));
        distinct(&[
            ("client", client),
            ("cluster-client", cluster_client),
            ("peer", peer),
            ("admin", admin),
        ])?;
        for (flag, address) in [("client", client), ("cluster-client", cluster_client)] {
            if !address.ip().is_loopback() && settings.requirepass.is_none() {
                return Err(ConfigError::OpenClient { flag, address });
            }
        }
        let anybody_joins = settings.requirepass.is_none() && settings.cluster_key.is_none();
        if !peer.ip().is_loopback() && anybody_joins {
            return Err(ConfigError::OpenPeer { address: peer });
        }
        let is_guarded = settings.admin_token.is_some() || settings.admin_open_probes == Some(true);
        if !admin.ip().is_loopback() && !is_guarded {
            return Err(ConfigError::OpenAdmin { address: admin });
        }
        let advertise_client = settings.advertise_client.unwrap_or(client);
        // Whoever has said where clients come has said it for both doors.
        let outside = if cluster_client.ip().is_unspecified() {
            SocketAddr::new(advertise_client.ip(), cluster_client.port())
        } else {
            cluster_client
        };
        let advertise_cluster_client = settings.advertise_cluster_client.unwrap_or(outside);
        let advertise_peer = settings.advertise_peer.unwrap_or(peer);
        has_port("advertise-client", advertise_client)?;
        has_port("advertise-cluster-client", advertise_cluster_client)?;
        has_port("advertise-peer", advertise_peer)?;
        for (flag, address) in [
            ("client", advertise_client),
            ("cluster-client", advertise_cluster_client),
            ("peer", advertise_peer),
        ] {
            if address.ip().is_unspecified() {
                return Err(ConfigError::NotAnAddress { flag, address });
            }
        }
        Ok(Self {
            client,
            cluster_client,
            peer,
            admin,
            advertise_client,
            advertise_cluster_client,
            advertise_peer,
        })
    }
}

/// Where the cluster door is by default: nodes that share a machine differ in their client port.
fn beside(client: SocketAddr) -> SocketAddr {
    SocketAddr::new(client.ip(), client.port().checked_add(3).unwrap_or(CLIENT_PORT + 3))
}

/// Whether every listener has a port, and none of them that of another.
fn distinct(listeners: &[(&'static str, SocketAddr)]) -> Result<(), ConfigError> {
    for (place, &(one, address)) in listeners.iter().enumerate() {
        has_port(one, address)?;
        if let Some(&(other, _)) = listeners[place + 1..].iter().find(|(_, a)| *a == address) {
            return Err(ConfigError::SamePort { one, other, address });
        }
    }
    Ok(())
}

fn has_port(flag: &'static str, address: SocketAddr) -> Result<(), ConfigError> {
    if address.port() == 0 { Err(ConfigError::NoPort { flag, address }) } else { Ok(()) }
}

fn printable(flag: &'static str, text: String) -> Result<String, ConfigError> {
    let fits = (1..=NAME_BYTES_MAX).contains(&text.len());
    if fits && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(text)
    } else {
        Err(ConfigError::BadName { flag, given: text })
    }
}

fn shards(given: Option<u16>, pin: &Pin, cores: usize) -> Result<NonZeroU16, ConfigError> {
    let max = Config::SHARDS_MAX;
    let default = match pin {
        Pin::Cores(list) => list.len(),
        // The system, the reactor and clients on this machine need one, too. Two shards that share
        // two cores with their clients do less than one.
        Pin::Auto | Pin::Off => cores.saturating_sub(1),
    };
    let count = given.unwrap_or_else(|| u16::try_from(default).unwrap_or(max).clamp(1, max));
    within("shards", count.into(), 1, max.into(), "shards")?;
    if let Pin::Cores(list) = pin {
        let twice =
            list.iter().enumerate().find(|&(at, core)| list.iter().take(at).any(|c| c == core));
        if let Some((_, &core)) = twice {
            return Err(ConfigError::CoreTwice { core });
        }
        if list.len() != usize::from(count) {
            return Err(ConfigError::CoresForShards { cores: list.len(), shards: count });
        }
    }
    Ok(NonZeroU16::new(count).unwrap_or(NonZeroU16::MIN))
}

fn moves(
    slots_max: Option<u32>,
    bytes_per_second: Option<ByteCount>,
    steps_per_second: Option<u32>,
    shards: NonZeroU16,
) -> Result<MoveBudget, ConfigError> {
    let slots_max = slots_max.unwrap_or(MoveBudget::SLOTS_EACH * u32::from(shards.get()));
    within("move-slots-max", slots_max.into(), 1, Slot::COUNT.into(), "slots")?;
    let bytes_per_second = bytes_per_second.map_or(0, |count| count.0);
    if bytes_per_second != 0 {
        within("move-bytes-per-second", bytes_per_second, MOVE_BYTES_LOWEST, 1 << 40, BYTES)?;
    }
    let steps_per_second = steps_per_second.map_or(MoveBudget::STEPS_PER_SECOND, u64::from);
    if steps_per_second != 0 {
        // With fewer, a node could not hand its slots over within the default of `--drain`.
        within("move-steps-per-second", steps_per_second, 1000, 1_000_000, "steps")?;
    }
    Ok(MoveBudget { slots_max, bytes_per_second, steps_per_second })
}

fn seconds(flag: &'static str, given: Option<u64>, lowest: u64) -> Result<Duration, ConfigError> {
    let seconds = given.unwrap_or(30);
    within(flag, seconds, lowest, SECONDS_MAX, "seconds")?;
    Ok(Duration::from_secs(seconds))
}
