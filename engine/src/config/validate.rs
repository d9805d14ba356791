//! Validates the settings, and fills in defaults to build a [`ServeConfig`].

use std::num::NonZeroU16;
use std::time::Duration;

use piccolo_core::shard::{MigrationBudget, StartupSettings};
use piccolo_program::config_file::scalar;
use piccolo_program::value::{is_host_and_port, within};
use piccolo_schema::limits::NAME_BYTES_MAX;
use piccolo_wal::DiskSettings;

use super::addresses::{self, Addresses, AdvertisedHosts};
use super::error::ConfigError;
use super::resolve::{HostResolver, SystemNetwork};
use super::{GivenSettings, Host, Pin, ServeConfig, Start, standalone};

impl GivenSettings {
    /// The values for the fields that the table declares in a shard.
    pub(crate) fn of_shards(&self) -> Result<StartupSettings, ConfigError> {
        let mut settings = StartupSettings::default();
        for (row, value, _) in self.with_defaults().values() {
            let Some(value) = value else { continue };
            let text = scalar(&value).unwrap_or_else(|| value.to_string());
            settings.add(row, &text).map_err(|why| ConfigError::BadValue(row.name, why))?;
        }
        Ok(settings)
    }

    pub(super) fn check_ranges(&self) -> Result<(), ConfigError> {
        for (row, value, _) in self.values() {
            if let (Some((range, unit)), Some(toml::Value::Integer(number))) = (&row.range, value)
                && (number != 0 || !row.allows_zero)
            {
                within(row.name, number.cast_unsigned(), *range.start(), *range.end(), unit)?;
            }
        }
        Ok(())
    }
}

impl ServeConfig {
    /// Checks the settings, resolves their host names, and fills in what they leave out.
    pub(super) fn from_settings(given: &GivenSettings, cores: usize) -> Result<Self, ConfigError> {
        let (start, disk) = check_required(given)?;
        let settings = given.with_defaults();
        if settings.requirepass.as_ref().is_some_and(String::is_empty) {
            return Err(ConfigError::EmptyPassword);
        }
        let alternate = settings.alternate_password.as_ref();
        if alternate.is_some_and(|it| it.is_empty() || settings.requirepass.is_none()) {
            return Err(ConfigError::AlternatePassword);
        }
        if settings.watches_acl_file == Some(true) && settings.acl_file.is_none() {
            return Err(ConfigError::WatchWithoutAclFile);
        }
        let zone = settings.zone.clone().unwrap_or_default();
        let pin = value_of(settings.pin.clone());
        settings.check_ranges()?;
        settings.of_shards()?;
        let shards = validate_shard_count(settings.shards, &pin, cores)?;
        let default_slots = MigrationBudget::SLOTS_PER_SHARD * u32::from(shards.get());
        let lookup = HostResolver { network: &SystemNetwork, seeds: start.seeds() };
        let addresses = Addresses::resolve(&settings, &lookup)?;
        let is_seed = |host: &Host| {
            let own = addresses.advertise_peer.ip();
            lookup.may_be_in_seed_list(
                &if host.is_auto() { Host::Ip(own) } else { host.clone() },
                own,
            )
        };
        let default_name = || {
            if given.is_standalone() {
                standalone::NAME.to_owned()
            } else {
                addresses::default_name(settings.host.as_ref(), addresses.advertise_peer)
            }
        };
        Ok(Self {
            given: given.clone(),
            is_founder: settings.bootstrap == Some(true)
                || settings.expect.is_some() && settings.host.as_ref().is_none_or(is_seed),
            start,
            name: check_printable("name", settings.name.unwrap_or_else(default_name))?,
            host: settings.host,
            client: addresses.client,
            cluster_client: addresses.cluster_client,
            peer: addresses.peer,
            admin: addresses.admin,
            admin_token: settings.admin_token,
            admin_open_probes: value_of(settings.admin_open_probes),
            advertise_client: addresses.advertise_client,
            advertise_cluster_client: addresses.advertise_cluster_client,
            advertise_peer: addresses.advertise_peer,
            requirepass: settings.requirepass,
            cluster_key: settings.cluster_key,
            shards,
            pin,
            replicas: value_of(settings.replicas),
            acks: value_of(settings.acks),
            max_memory: value_of(settings.max_memory).0,
            evict: value_of(settings.evict),
            value_bytes_max: value_of(settings.value_bytes_max).0 as usize,
            zone: if zone.is_empty() { zone } else { check_printable("zone", zone)? },
            weight: value_of(settings.weight),
            drain: Duration::from_secs(value_of(settings.drain)),
            down_grace: Duration::from_secs(value_of(settings.down_grace)),
            script_time_max: Duration::from_millis(value_of(settings.script_time_max)),
            leader_wait: Duration::from_millis(value_of(settings.leader_wait)),
            moves: MigrationBudget {
                slots_max: settings.move_slots_max.unwrap_or(default_slots),
                bytes_per_second: value_of(settings.move_bytes_per_second).0,
                steps_per_second: value_of(settings.move_steps_per_second).into(),
            },
            clients_max: value_of(settings.clients_max),
            log_level: value_of(settings.log_level),
            disk,
            members_dir: settings.members_dir,
            advertised_hosts: AdvertisedHosts::of(given, addresses.cluster_client),
            has_default_directory: false,
            redis_files: None,
            redis_extras: None,
        })
    }
}

/// Validates the start mode and the disk settings. An error names all missing flags at once.
fn check_required(settings: &GivenSettings) -> Result<(Start, Option<DiskSettings>), ConfigError> {
    let mut errors = Vec::new();
    let start = validate_start_flags(settings).map_err(|error| errors.push(error));
    let disk = validate_disk_settings(settings).map_err(|error| errors.push(error));
    errors.extend(settings.cache_conflicts());
    errors.extend(addresses::missing_flags(settings));
    match (start, disk, errors.len()) {
        (Ok(start), Ok(disk), 0) => Ok((start, disk)),
        (.., 1) => Err(errors.remove(0)),
        _ => Err(ConfigError::Several(errors)),
    }
}

/// `None` without `--data-dir`. Refuses a path that starts with `~`, and `--data-dir` together
/// with `--members-dir`.
fn validate_disk_settings(settings: &GivenSettings) -> Result<Option<DiskSettings>, ConfigError> {
    for (flag, path) in [("data-dir", &settings.data_dir), ("members-dir", &settings.members_dir)] {
        if path.as_ref().is_some_and(|path| path.starts_with("~")) {
            return Err(ConfigError::Tilde(flag));
        }
    }
    match (&settings.data_dir, settings.sync) {
        (None, _) => Ok(None),
        (Some(_), _) if settings.members_dir.is_some() => Err(ConfigError::TwoDirectories),
        (Some(path), sync) => {
            Ok(Some(DiskSettings { path: path.clone(), sync: sync.unwrap_or_default() }))
        }
    }
}

/// Requires exactly one of `--create`, `--join` and `--standalone`. `--expect` must be more than
/// half of the seeds, and at most all of them.
fn validate_start_flags(flags: &GivenSettings) -> Result<Start, ConfigError> {
    let is_bootstrap = flags.bootstrap == Some(true);
    if is_bootstrap && (flags.join.is_none() || flags.expect.is_some()) {
        return Err(ConfigError::BootstrapWithoutJoin);
    }
    if flags.is_standalone() {
        return flags.check_standalone().map(|()| Start::Create);
    }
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
                _ => Ok(Start::Join { seeds, expect: expect.or(is_bootstrap.then_some(1)) }),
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
    let max = ServeConfig::SHARDS_MAX;
    let default = match pin {
        Pin::Cores(list) => list.len(),
        // Leave a core for the OS, the reactor and local clients. Two shards that share two cores
        // with their clients are slower than one.
        Pin::Auto | Pin::Off => cores.saturating_sub(1),
    };
    let count = given.unwrap_or_else(|| u16::try_from(default).unwrap_or(max).clamp(1, max));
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

/// The value of a setting that has a default in the table.
fn value_of<T>(setting: Option<T>) -> T {
    setting.expect("the defaults are filled in")
}
