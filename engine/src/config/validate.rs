//! Validates the settings, and fills in defaults to build a [`Config`].

use std::num::NonZeroU16;
use std::time::Duration;

use log::LevelFilter;
use piccolo_core::shard::{DEADLINE, LEADER_WAIT_MAX, MigrationBudget, ScriptTime};
use piccolo_program::byte_count::ByteCount;
use piccolo_program::value::{is_host_and_port, within};
use piccolo_schema::ids::Slot;
use piccolo_schema::limits::{NAME_BYTES_MAX, VALUE_BYTES_MAX};
use piccolo_wal::DiskSettings;

use super::added::AddedSettings;
use super::addresses::{self, Addresses};
use super::error::ConfigError;
use super::flags::{Pin, Settings};
use super::resolve::{HostResolver, SystemNetwork};
use super::start::StartFlags;
use super::{Config, Start};

/// Maximum of `--drain` and `--down-grace`: anything longer is a typo.
const DRAIN_AND_GRACE_SECONDS_MAX: u64 = 3600;

/// Minimum of `--max-memory`: a lower value must be a forgotten suffix.
const MAX_MEMORY_MIN: u64 = 1 << 20;

/// Minimum of `--move-bytes-per-second`, one snapshot chunk: less must be a forgotten suffix.
const MIGRATION_BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// Minimum of `--value-bytes-max`: a lower value must be a forgotten suffix.
const VALUE_BYTES_MAX_LOWEST: u64 = 1 << 10;

impl Config {
    /// Checks `settings`, resolves their host names, and fills in what they leave out.
    pub(super) fn from_settings(
        settings: Settings,
        added: &AddedSettings,
        cores: usize,
    ) -> Result<Self, ConfigError> {
        let (start, disk) = check_required(&settings, added)?;
        if settings.requirepass.as_ref().is_some_and(String::is_empty) {
            return Err(ConfigError::EmptyPassword);
        }
        let alternate = added.alternate_password.as_ref();
        if alternate.is_some_and(|it| it.is_empty() || settings.requirepass.is_none()) {
            return Err(ConfigError::AlternatePassword);
        }
        if added.watches_acl_file == Some(true) && added.acl_file.is_none() {
            return Err(ConfigError::WatchWithoutAclFile);
        }
        let zone = settings.zone.clone().unwrap_or_default();
        let pin = settings.pin.clone().unwrap_or_default();
        let max_memory = validate_max_memory(settings.max_memory)?;
        let value_bytes_max = validate_value_bytes_max(settings.value_bytes_max)?;
        let weight = settings.weight.unwrap_or(1);
        within("weight", weight.into(), 1, Self::WEIGHT_MAX.into(), "times the default share")?;
        let replicas = settings.replicas.unwrap_or(3);
        within("replicas", replicas.into(), 1, Self::REPLICAS_MAX.into(), "replicas of each key")?;
        let clients_max = settings.clients_max.unwrap_or(10_000);
        within("clients-max", clients_max.into(), 1, 1_000_000, "connections")?;
        let shards = validate_shard_count(settings.shards, &pin, cores)?;
        let migration_budget = validate_migration_budget(&settings, shards)?;
        let lookup = HostResolver { network: &SystemNetwork, seeds: start.seeds() };
        let addresses = Addresses::resolve(&settings, &lookup)?;
        let is_seed = |host| lookup.may_be_in_seed_list(host, addresses.advertise_peer.ip());
        let default_name =
            || addresses::default_name(settings.host.as_ref(), addresses.advertise_peer);
        Ok(Self {
            is_founder: settings.start.expect.is_some()
                && settings.host.as_ref().is_none_or(is_seed),
            start,
            name: check_printable("name", settings.name.unwrap_or_else(default_name))?,
            host: settings.host,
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
            value_bytes_max,
            zone: if zone.is_empty() { zone } else { check_printable("zone", zone)? },
            weight,
            drain: seconds("drain", settings.drain, 0)?,
            down_grace: seconds("down-grace", settings.down_grace, 1)?,
            script_time_max: validate_script_time_max(settings.script_time_max)?,
            leader_wait: validate_leader_wait(settings.leader_wait)?,
            moves: migration_budget,
            clients_max,
            log_level: settings.log_level.unwrap_or(LevelFilter::Info),
            disk,
            members_dir: settings.members_dir,
        })
    }
}

/// Validates the start mode and the disk settings. An error names all missing flags at once.
fn check_required(
    settings: &Settings,
    added: &AddedSettings,
) -> Result<(Start, Option<DiskSettings>), ConfigError> {
    let mut errors = Vec::new();
    let start = validate_start_flags(&settings.start).map_err(|error| errors.push(error));
    let disk = validate_disk_settings(settings).map_err(|error| errors.push(error));
    errors.extend(addresses::missing_flags(settings, added.acl_file.is_some()));
    match (start, disk, errors.len()) {
        (Ok(start), Ok(disk), 0) => Ok((start, disk)),
        (.., 1) => Err(errors.remove(0)),
        _ => Err(ConfigError::Several(errors)),
    }
}

/// Checks `--leader-wait`: from 100 milliseconds to `LEADER_WAIT_MAX`, by default `DEADLINE`.
fn validate_leader_wait(given: Option<u64>) -> Result<Duration, ConfigError> {
    let Some(millis) = given else { return Ok(DEADLINE) };
    within("leader-wait", millis, 100, LEADER_WAIT_MAX.as_millis() as u64, "milliseconds")?;
    Ok(Duration::from_millis(millis))
}

/// `given` is in milliseconds, at most 60,000.
fn validate_script_time_max(given: Option<u64>) -> Result<Duration, ConfigError> {
    let Some(millis) = given else { return Ok(ScriptTime::default().max) };
    within("script-time-max", millis, 0, 60_000, "milliseconds")?;
    Ok(Duration::from_millis(millis))
}

/// The limit in bytes; 0, for no limit, if it is not given or is 0.
fn validate_max_memory(given: Option<ByteCount>) -> Result<u64, ConfigError> {
    let Some(ByteCount(bytes @ 1..)) = given else { return Ok(0) };
    bytes_within("max-memory", bytes, MAX_MEMORY_MIN, 1 << 50)
}

fn validate_value_bytes_max(given: Option<ByteCount>) -> Result<usize, ConfigError> {
    let Some(ByteCount(bytes)) = given else { return Ok(VALUE_BYTES_MAX) };
    bytes_within("value-bytes-max", bytes, VALUE_BYTES_MAX_LOWEST, VALUE_BYTES_MAX as u64)?;
    Ok(bytes as usize)
}

/// `None` without `--data-dir`. Refuses a path that starts with `~`, `--sync` without `--data-dir`,
/// and `--data-dir` together with `--members-dir`.
fn validate_disk_settings(settings: &Settings) -> Result<Option<DiskSettings>, ConfigError> {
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

/// Requires exactly one of `--create` and `--join`. `--expect` must be more than half of the seeds,
/// and at most all of them.
fn validate_start_flags(flags: &StartFlags) -> Result<Start, ConfigError> {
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

/// Returns `text` if it is 1 to `NAME_BYTES_MAX` printable ASCII characters without spaces.
fn check_printable(flag: &'static str, text: String) -> Result<String, ConfigError> {
    let fits = (1..=NAME_BYTES_MAX).contains(&text.len());
    if fits && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(text)
    } else {
        Err(ConfigError::BadName { flag, given: text })
    }
}

/// The default is the number of cores that `pin` lists, or else `cores` minus one, at least 1. Also
/// checks that such a list has one distinct core per shard.
fn validate_shard_count(
    given: Option<u16>,
    pin: &Pin,
    cores: usize,
) -> Result<NonZeroU16, ConfigError> {
    let max = Config::SHARDS_MAX;
    let default = match pin {
        Pin::Cores(list) => list.len(),
        // Leave a core for the OS, the reactor and local clients. Two shards that share two cores
        // with their clients are slower than one.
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

/// Checks the three `--move-*` limits on slot migration, and fills in their defaults.
fn validate_migration_budget(
    settings: &Settings,
    shards: NonZeroU16,
) -> Result<MigrationBudget, ConfigError> {
    let slots_max = settings
        .move_slots_max
        .unwrap_or(MigrationBudget::SLOTS_PER_SHARD * u32::from(shards.get()));
    within("move-slots-max", slots_max.into(), 1, Slot::COUNT.into(), "slots")?;
    let bytes_per_second = settings.move_bytes_per_second.map_or(0, |count| count.0);
    if bytes_per_second != 0 {
        let lowest = MIGRATION_BYTES_PER_SECOND_MIN;
        bytes_within("move-bytes-per-second", bytes_per_second, lowest, 1 << 40)?;
    }
    let steps_per_second =
        settings.move_steps_per_second.map_or(MigrationBudget::STEPS_PER_SECOND, u64::from);
    if steps_per_second != 0 {
        // With fewer, a node could not transfer its slots within the default of `--drain`.
        within("move-steps-per-second", steps_per_second, 1000, 1_000_000, "steps")?;
    }
    Ok(MigrationBudget { slots_max, bytes_per_second, steps_per_second })
}

fn bytes_within(flag: &'static str, bytes: u64, min: u64, max: u64) -> Result<u64, ConfigError> {
    within(flag, bytes, min, max, "bytes, optionally with a suffix k, m or g")?;
    Ok(bytes)
}

/// `given`, or 30 by default, as seconds; it must be between `lowest` and an hour.
fn seconds(flag: &'static str, given: Option<u64>, lowest: u64) -> Result<Duration, ConfigError> {
    let seconds = given.unwrap_or(30);
    within(flag, seconds, lowest, DRAIN_AND_GRACE_SECONDS_MAX, "seconds")?;
    Ok(Duration::from_secs(seconds))
}
