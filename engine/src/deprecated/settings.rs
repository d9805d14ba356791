//! The released types of settings, as views of [`GivenSettings`] and [`ServeConfig`].

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use piccolo_core::shard::{Acks, Atomicity, PipelineOrder};
use piccolo_program::byte_count::ByteCount;
use piccolo_program::logger::LogFormat;
use piccolo_schema::locator::{KeyGroups, SingleSlotDatabases};
use piccolo_tls::{AuthClients, CertificateUser, Mode};

use crate::config::flags::ServeArguments;
use crate::config::{
    Address, AdvertisedHosts, Config, ConfigError, GivenSettings, Host, Pin, ServeConfig, file,
    impl_args,
};
use crate::io::{self, NodeError, ServeError};

/// Declares structs with some fields of [`GivenSettings`] and with other views. The closure
/// selects the flags that a struct adds to a command.
macro_rules! views {
    ($($(#[$attribute:meta])* $View:ident($has_flag:expr) {
        $($field:ident: $Type:ty),*; $($visibility:vis $part:ident: $Part:ty,)*
    })*) => {$(
        $(#[$attribute])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct $View {
            $(#[doc = "See `piccolo serve --help`."] pub $field: Option<$Type>,)*
            $(#[doc = "Further settings."] $visibility $part: $Part,)*
        }

        impl View for $View {
            const FIELDS: &[&str] = &[$(stringify!($field)),*];

            fn take(given: &mut GivenSettings) -> Self {
                Self { $($field: given.$field.take(),)* $($part: View::take(given),)* }
            }

            fn into_given(self) -> GivenSettings {
                GivenSettings { $($field: self.$field,)* ..GivenSettings::default() }
                    $(.over(self.$part.into_given()))*
            }
        }

        impl $View {
            /// Merges two layers of settings: `self` wins, and `lower` fills in what is unset.
            #[must_use]
            pub fn over(self, lower: Self) -> Self {
                Self::take(&mut self.into_given().over(lower.into_given()))
            }

            fn from_matches(matches: &ArgMatches) -> Self {
                Self::take(&mut GivenSettings::from_matches(matches))
            }
        }

        impl_args!($View, flags_where($has_flag));
    )*};
}

views! {
    /// The settings for creating or joining a cluster, each `None` if it was not given.
    StartFlags(|name| Self::field(name).is_some()) {
        create: bool, join: Vec<String>, expect: usize;
    }
    /// The settings of the first release, as given. As arguments, it has every setting's flag.
    Settings(|_| true) {
        host: Host, name: String, replicas: u8, acks: Acks, zone: String, weight: u16,
        down_grace: u64, requirepass: String, cluster_key: PathBuf, admin_token: PathBuf,
        admin_open_probes: bool, data_dir: PathBuf, sync: piccolo_wal::SyncPolicy,
        members_dir: PathBuf, max_memory: ByteCount, evict: piccolo_store::Policy, client: Address,
        cluster_client: Address, peer: Address, admin: Address, advertise_client: Address,
        advertise_cluster_client: Address, advertise_peer: Address, clients_max: u32,
        value_bytes_max: ByteCount, leader_wait: u64, script_time_max: u64, move_slots_max: u32,
        move_bytes_per_second: ByteCount, move_steps_per_second: u32, shards: u16, pin: Pin,
        drain: u64, log_level: log::LevelFilter;
        pub start: StartFlags,
    }
    /// The TLS settings of a node. `None` means not given.
    #[non_exhaustive]
    TlsSettings(|name| Self::field(name).is_some()) {
        tls_cert: PathBuf, tls_key: PathBuf, tls_ca: PathBuf, tls_mode: Mode,
        tls_auth_clients: AuthClients, tls_auth_clients_user: CertificateUser,
        tls_peer_name: Vec<String>;
    }
    /// The settings that are no fields of [`Settings`]. `None` means not given.
    #[non_exhaustive]
    AddedSettings(|name| !is_in_settings(name) && name != "log-format") {
        log_format: LogFormat, sentinel_names: Vec<String>, sentinel_port: NonZeroU16,
        event_classes: piccolo_store::keyspace::EventClasses, atomicity: Atomicity,
        pipeline_order: PipelineOrder, key_groups: KeyGroups, password_file: PathBuf,
        single_slot_databases: SingleSlotDatabases, acl_file: PathBuf, scrub_bytes_per_second: u64;
        pub tls: TlsSettings, rest: Rest,
    }
}

trait View {
    const FIELDS: &[&str] = &[];

    /// Moves its settings out of `given`.
    fn take(given: &mut GivenSettings) -> Self;

    fn into_given(self) -> GivenSettings;

    /// The field that is named like this flag.
    fn field(name: &str) -> Option<&'static str> {
        let name = name.replace('-', "_");
        Self::FIELDS.iter().copied().find(|field| *field == name)
    }
}

/// The parts of a [`ServeConfig`] that no public field has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Rest {
    given: GivenSettings,
    advertised_hosts: AdvertisedHosts,
    derives_limits: bool,
}

impl View for Rest {
    fn take(given: &mut GivenSettings) -> Self {
        drop(Settings::take(given));
        Self { given: std::mem::take(given), ..Self::default() }
    }

    fn into_given(self) -> GivenSettings {
        self.given
    }
}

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

impl TlsSettings {
    /// The mode in effect; `None` if the node has no certificate.
    pub fn mode(&self) -> Option<Mode> {
        self.clone().into_given().effective_tls_mode()
    }
}

impl AddedSettings {
    /// The settings in a parsed command, or in its subcommand.
    pub fn from_parsed_args(matches: &ArgMatches) -> Self {
        Self::from_matches(matches.subcommand().map_or(matches, |(_, subcommand)| subcommand))
    }

    /// These settings as lines of a configuration file. A default is a comment.
    pub fn to_toml(&self) -> String {
        self.clone().into_given().to_toml(|name| !is_in_settings(name))
    }
}

#[expect(clippy::missing_errors_doc, reason = "`load` has the errors of all three loaders")]
impl Config {
    /// Merges the flags with the configuration file, and validates the result. `cores` is the
    /// number of cores that the process may use. Waits up to a minute for host names to resolve,
    /// except with `--print-config`. An error names all missing flags, or the first invalid one.
    pub fn load(flags: ServeFlags, cores: usize) -> Result<Self, ConfigError> {
        Self::load_with_log_format(flags, None, cores).map(|(config, _)| config)
    }

    /// As [`Self::load`], and also merges `--log-format` with the file.
    pub fn load_with_log_format(
        flags: ServeFlags,
        log_format: Option<LogFormat>,
        cores: usize,
    ) -> Result<(Self, LogFormat), ConfigError> {
        let added = AddedSettings { log_format, ..AddedSettings::default() };
        let (config, added) = Self::load_with_added(flags, added, cores)?;
        Ok((config, added.log_format.unwrap_or_default()))
    }

    /// As [`Self::load`], and also merges `added` with the file.
    pub fn load_with_added(
        ServeFlags { settings, config, print_config }: ServeFlags,
        added: AddedSettings,
        cores: usize,
    ) -> Result<(Self, AddedSettings), ConfigError> {
        let given = settings.into_given().over(added.into_given());
        let loaded = ServeConfig::load(ServeArguments { given, config, print_config }, cores)?;
        let mut added = AddedSettings::take(&mut loaded.given.clone());
        added.rest.derives_limits = loaded.derives_limits();
        added.rest.advertised_hosts = loaded.advertised_hosts;
        Ok((loaded.resolved, added))
    }

    /// As TOML, one key to a line. The password is not shown, only that there is one.
    pub fn to_toml(&self) -> String {
        self.with(&AddedSettings::default()).effective_settings().to_toml(is_in_settings)
    }

    /// As [`Self::to_toml`], with the settings that are no fields of this struct.
    pub fn to_toml_with_added(&self, added: &AddedSettings) -> String {
        self.with(added).effective_settings().to_toml(|_| true)
    }

    pub(crate) fn with(&self, added: &AddedSettings) -> ServeConfig {
        let max_memory = (!added.rest.derives_limits).then_some(ByteCount(self.max_memory));
        let given = GivenSettings { max_memory, ..added.clone().into_given() };
        let advertised_hosts = added.rest.advertised_hosts.clone();
        ServeConfig {
            given,
            resolved: self.clone(),
            advertised_hosts,
            has_default_directory: false,
            redis_files: None,
            redis_extras: None,
        }
    }
}

/// Reads the settings in `file`.
///
/// # Errors
///
/// The file cannot be read or is not TOML, or has a key or value that no flag accepts.
pub fn read(file: &Path) -> Result<Settings, ConfigError> {
    Ok(Settings::take(&mut file::read_given(file)?))
}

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
    io::run_node(config.with(added)).map_err(to_serve_error)
}

/// Loads the files of the cluster key, the admin token, TLS and the users as a node would.
///
/// # Errors
///
/// A file would keep the node from starting.
pub fn check_files(config: &Config, added: &AddedSettings) -> Result<(), ServeError> {
    io::check_node_files(&config.with(added)).map_err(to_serve_error)
}

/// The id of a flag in clap's matches, which callers of `parse_arguments` can see.
pub(crate) fn argument_id(name: &'static str) -> &'static str {
    Settings::field(name).or_else(|| TlsSettings::field(name)).unwrap_or(name)
}

/// Whether a release takes an empty variable of this flag as a value, and not as unset.
pub(crate) fn reads_empty_variable(name: &str) -> bool {
    is_in_settings(name) && name != "host" || name == "log-format"
}

fn is_in_settings(name: &str) -> bool {
    Settings::field(name).or_else(|| StartFlags::field(name)).is_some()
}

fn flags_where(has_flag: fn(&str) -> bool) -> impl Iterator<Item = Arg> {
    GivenSettings::flags().into_iter().filter(move |flag| flag.get_long().is_some_and(has_flag))
}

/// Releases have documented `TokenFile` for every setting that cannot be used.
fn to_serve_error(error: NodeError) -> ServeError {
    match error {
        NodeError::Serve(error) => error,
        other => ServeError::TokenFile(other.to_string()),
    }
}
