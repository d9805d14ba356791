//! Settings that are no fields of [`Settings`](super::Settings) and [`Config`](super::Config):
//! users of the released libraries may build those with literals, which a new field would break.

use std::num::NonZeroU16;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use piccolo_cli::kubernetes::shortened_name;
use piccolo_core::shard::{
    Atomicity, DEFAULT_SCRUB_BYTES_PER_SECOND, DEFAULT_SENTINEL_NAME, PipelineOrder,
};
use piccolo_gossip::WorkerName;
use piccolo_program::byte_count::ByteCount;
use piccolo_program::logger::LogFormat;
use piccolo_schema::locator::{KeyGroups, LocatorRequest, SingleSlotDatabases};
use piccolo_store::keyspace::EventClasses;
use toml::Value;

use super::addresses::AdvertisedHosts;
use super::flags::{ACCESS, CLIENTS, REBALANCING, env_unless_empty};
use super::tls::TlsSettings;

/// Where Kubernetes mounts a pod's service account.
pub(crate) const SERVICE_ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const KUBERNETES: &str = "Kubernetes";
const LOCATION: &str = "Location of keys (fixed when the cluster is created)";
const SENTINEL_NAME_BYTES_MAX: usize = 64;

/// The settings that were added after the first release. `None` means not given.
#[derive(Args, Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddedSettings {
    /// `--log-format`.
    #[arg(skip)]
    pub log_format: Option<LogFormat>,
    /// The host names that [`Config`](super::Config) has only as IP addresses.
    #[arg(skip)]
    pub(crate) advertised_hosts: Option<AdvertisedHosts>,
    /// Whether `--max-memory` is unset, so that the node's container decides.
    #[arg(skip)]
    pub(crate) may_derive_limits: Option<bool>,
    /// Master name for Sentinel clients; may be repeated [default: mymaster]
    #[arg(id = "sentinel-name", long, help_heading = CLIENTS, value_name = "NAME",
          env = env_unless_empty("PICCOLO_SENTINEL_NAME"), value_delimiter = ',',
          value_parser = parse_sentinel_name)]
    pub sentinel_names: Option<Vec<String>>,
    /// Port that acts only as a Sentinel, at the address of --client [default: none]
    #[arg(id = "sentinel-port", long, help_heading = CLIENTS, value_name = "PORT",
          env = env_unless_empty("PICCOLO_SENTINEL_PORT"), value_parser = parse_port)]
    pub sentinel_port: Option<NonZeroU16>,
    /// Keyspace notifications to publish, as in Redis, such as Ex [default: none]
    #[arg(id = "notify-keyspace-events", long, help_heading = CLIENTS, value_name = "LETTERS",
          env = env_unless_empty("PICCOLO_NOTIFY_KEYSPACE_EVENTS"),
          value_parser = parse_event_classes)]
    pub event_classes: Option<EventClasses>,
    /// Atomic across slots: multi (any MULTI), all (also MGET, MSET, DEL and the like) or watch
    /// (MULTI only with WATCH) [default: multi]
    #[arg(long, help_heading = CLIENTS, value_name = "SCOPE",
          env = env_unless_empty("PICCOLO_ATOMICITY"))]
    pub atomicity: Option<Atomicity>,
    /// Order of a pipeline across slots: acquire-release (around locks, pushes and scripts), strict
    /// (all commands) or slot (none) [default: acquire-release]
    #[arg(id = "pipeline-order", long, help_heading = CLIENTS, value_name = "ORDER",
          env = env_unless_empty("PICCOLO_PIPELINE_ORDER"))]
    pub pipeline_order: Option<PipelineOrder>,
    /// Key prefixes that stay in one slot, or none [default:
    /// {bull:*}:,{bq:*}:,{dramatiq}:,{*queues:*}:]
    #[arg(id = "key-groups", long, help_heading = LOCATION, value_name = "PATTERNS",
          env = env_unless_empty("PICCOLO_KEY_GROUPS"))]
    pub key_groups: Option<KeyGroups>,
    /// Databases that behave as one Redis, such as 0,1 [default: none]
    #[arg(id = "single-slot-databases", long, help_heading = LOCATION, value_name = "NUMBERS",
          env = env_unless_empty("PICCOLO_SINGLE_SLOT_DATABASES"))]
    pub single_slot_databases: Option<SingleSlotDatabases>,
    /// File with the password, in place of --requirepass
    #[arg(id = "requirepass-file", long, help_heading = ACCESS, value_name = "FILE",
          env = env_unless_empty("PICCOLO_REQUIREPASS_FILE"))]
    pub password_file: Option<PathBuf>,
    /// Second accepted password, during a rotation
    #[arg(id = "requirepass-alternate", long, help_heading = ACCESS, value_name = "PASSWORD",
          env = env_unless_empty("PICCOLO_REQUIREPASS_ALTERNATE"), hide_env_values = true)]
    pub(crate) alternate_password: Option<String>,
    /// Users for the whole cluster, in the format of Redis' ACL file
    #[arg(id = "aclfile", long, help_heading = ACCESS, value_name = "FILE",
          env = env_unless_empty("PICCOLO_ACLFILE"))]
    pub acl_file: Option<PathBuf>,
    /// Load --aclfile whenever it changes
    #[arg(id = "aclfile-watch", long, help_heading = ACCESS, value_name = "true|false",
          env = env_unless_empty("PICCOLO_ACLFILE_WATCH"), num_args = 0..=1, require_equals = true,
          default_missing_value = "true", hide_possible_values = true)]
    pub(crate) watches_acl_file: Option<bool>,
    /// Bytes per second to compare with other replicas; 0 for off [default: 256k]
    #[arg(id = "scrub-bytes-per-second", long, help_heading = REBALANCING, value_name = "BYTES",
          env = env_unless_empty("PICCOLO_SCRUB_BYTES_PER_SECOND"),
          value_parser = |text: &str| text.parse().map(|ByteCount(bytes)| bytes))]
    pub scrub_bytes_per_second: Option<u64>,
    /// Follow the replica count of this pod's set, and delay a stop until it is safe
    #[arg(id = "stateful-set", long, help_heading = KUBERNETES, value_name = "NAME",
          env = env_unless_empty("PICCOLO_STATEFUL_SET"))]
    pub(crate) stateful_set: Option<String>,
    /// Take --zone from this label of the pod's Kubernetes node
    #[arg(id = "zone-label", long, help_heading = KUBERNETES, value_name = "LABEL",
          env = env_unless_empty("PICCOLO_ZONE_LABEL"))]
    pub(crate) zone_label: Option<String>,
    /// Machine that runs this node; replicas prefer different ones [default: the pod's]
    #[arg(long, help_heading = KUBERNETES, value_name = "NAME",
          env = env_unless_empty("PICCOLO_WORKER"), value_parser = parse_worker)]
    pub(crate) worker: Option<WorkerName>,
    /// Directory with the credentials for the Kubernetes API [default: the pod's]
    #[arg(id = "service-account-dir", long, help_heading = KUBERNETES, value_name = "DIR",
          env = env_unless_empty("PICCOLO_SERVICE_ACCOUNT_DIR"))]
    pub(crate) service_account: Option<PathBuf>,
    /// The `--tls-*` flags.
    #[command(flatten)]
    pub tls: TlsSettings,
}

impl AddedSettings {
    /// The flags, to add to a command whose struct cannot get a new field.
    pub(super) fn flags() -> Vec<Arg> {
        let command = Command::new("added").next_display_order(None);
        Self::augment_args(command).get_arguments().cloned().collect()
    }

    /// The settings in a parsed command, or in its subcommand.
    pub fn from_parsed_args(matches: &ArgMatches) -> Self {
        let matches = matches.subcommand().map_or(matches, |(_, subcommand)| subcommand);
        let has_flags = matches.try_contains_id("atomicity").is_ok();
        let parsed = has_flags.then(|| Self::from_arg_matches(matches).ok()).flatten();
        Self { log_format: LogFormat::from_parsed_args(matches), ..parsed.unwrap_or_default() }
    }

    /// The settings that this node's cluster must have.
    pub(crate) fn locator_request(&self) -> LocatorRequest {
        LocatorRequest::new(self.key_groups.clone(), self.single_slot_databases)
    }

    /// Merges two layers of settings: `self` wins, and `lower` fills in what is unset.
    pub(super) fn over(self, lower: Self) -> Self {
        merge! { self over lower:
            advertised_hosts, sentinel_port, may_derive_limits, password_file,
            log_format, sentinel_names, event_classes, atomicity, acl_file, scrub_bytes_per_second,
            stateful_set, zone_label, worker, service_account,
            alternate_password, watches_acl_file,
            pipeline_order, key_groups, single_slot_databases;
            group tls
        }
    }

    /// These settings as lines of a configuration file. A default is a comment, because release
    /// 0.2.0 refuses the keys.
    pub fn to_toml(&self) -> String {
        let line = |key, given, default: Value| toml_line(key, given, &default);
        let names = self.sentinel_names.clone().map(Value::from);
        let sentinel_port = self.sentinel_port.map(|port| i64::from(port.get()).into());
        let events = self.event_classes.map(|classes| classes.to_string().into());
        let file = |path: &PathBuf| Value::from(path.display().to_string());
        let word = |atomicity: Atomicity| Value::from(atomicity.to_string());
        let order = |order: PipelineOrder| Value::from(order.to_string());
        let bytes = |bytes| Value::from(ByteCount(bytes).to_string());
        let groups = |it: &KeyGroups| Value::from(it.to_string());
        let databases = self.single_slot_databases.map(|it| it.to_string().into());
        let scrub_rate = self.scrub_bytes_per_second.map(bytes);
        self.log_format.unwrap_or_default().to_toml()
            + &line("sentinel-name", names, vec![DEFAULT_SENTINEL_NAME].into())
            + &line("sentinel-port", sentinel_port, "".into())
            + &line("notify-keyspace-events", events, "".into())
            + &line("atomicity", self.atomicity.map(word), word(Atomicity::default()))
            + &line(
                "pipeline-order",
                self.pipeline_order.map(order),
                order(PipelineOrder::default()),
            )
            + &line("requirepass-file", self.password_file.as_ref().map(file), "".into())
            + self.alternate_password.as_ref().map_or("", |_| "# requirepass-alternate is set\n")
            + &line("aclfile", self.acl_file.as_ref().map(file), "".into())
            + &line("aclfile-watch", self.watches_acl_file.map(Value::from), false.into())
            + &line(
                "key-groups",
                self.key_groups.as_ref().map(groups),
                groups(&KeyGroups::for_job_queues()),
            )
            + &line("single-slot-databases", databases, "none".into())
            + &line("scrub-bytes-per-second", scrub_rate, bytes(DEFAULT_SCRUB_BYTES_PER_SECOND))
            + &line("stateful-set", self.stateful_set.clone().map(Value::from), "".into())
            + &line("zone-label", self.zone_label.clone().map(Value::from), "".into())
            + &line("worker", self.worker.map(|it| it.as_str().into()), "".into())
            + &line(
                "service-account-dir",
                self.service_account.as_ref().map(file),
                SERVICE_ACCOUNT_DIRECTORY.into(),
            )
            + &self.tls.to_toml()
    }
}

/// A line of a configuration file: the given value, or the default as a comment.
pub(super) fn toml_line(key: &str, given: Option<Value>, default: &Value) -> String {
    match given {
        Some(value) => format!("{key} = {value}\n"),
        None => format!("# {key} = {default}\n"),
    }
}

/// Accepts 1 to 64 printable ASCII characters, but no space: clients split `+switch-master` there.
fn parse_sentinel_name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=SENTINEL_NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid
        .then(|| text.to_owned())
        .ok_or("write 1 to 64 printable ASCII characters without spaces, such as mymaster")
}

fn parse_worker(text: &str) -> Result<WorkerName, String> {
    WorkerName::new(&shortened_name(text)).map_err(|fault| format!("the name {fault}"))
}

fn parse_port(text: &str) -> Result<NonZeroU16, &'static str> {
    text.parse().map_err(|_| "write a port from 1 to 65535, such as 26379")
}

fn parse_event_classes(text: &str) -> Result<EventClasses, &'static str> {
    EventClasses::parse(text.as_bytes()).ok_or("write letters from Ag$lshzxeKEtmdn, such as Ex")
}
