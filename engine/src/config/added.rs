//! Settings that are no fields of [`Settings`](super::Settings) and [`Config`](super::Config):
//! users of the released libraries may build those with literals, which a new field would break.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, value_parser};
use piccolo_core::shard::{Atomicity, DEFAULT_SCRUB_BYTES_PER_SECOND, DEFAULT_SENTINEL_NAME};
use piccolo_program::byte_count::ByteCount;
use piccolo_program::logger::LogFormat;
use piccolo_store::keyspace::EventClasses;
use toml::Value;

use super::flags::env_unless_empty;
use super::tls::TlsSettings;

const SENTINEL_NAME_FLAG: &str = "sentinel-name";
const EVENTS_FLAG: &str = "notify-keyspace-events";
const ATOMICITY_FLAG: &str = "atomicity";
const ACL_FILE_FLAG: &str = "aclfile";
const SCRUB_RATE_FLAG: &str = "scrub-bytes-per-second";
const SENTINEL_NAME_BYTES_MAX: usize = 64;

/// The settings that were added after the first release. `None` means not given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddedSettings {
    /// `--log-format`.
    pub log_format: Option<LogFormat>,
    /// `--sentinel-name`: the names by which Sentinel clients ask for the master.
    pub sentinel_names: Option<Vec<String>>,
    /// `--notify-keyspace-events`.
    pub event_classes: Option<EventClasses>,
    /// `--atomicity`.
    pub atomicity: Option<Atomicity>,
    /// `--aclfile`.
    pub acl_file: Option<PathBuf>,
    /// `--scrub-bytes-per-second`.
    pub scrub_bytes_per_second: Option<u64>,
    /// The `--tls-*` flags.
    pub tls: TlsSettings,
}

impl AddedSettings {
    /// The flags for Sentinel clients, notifications and transactions.
    pub(super) fn client_flags() -> [Arg; 3] {
        let sentinel_name = Arg::new(SENTINEL_NAME_FLAG)
            .env(env_unless_empty("PICCOLO_SENTINEL_NAME"))
            .value_name("NAME")
            .value_parser(parse_sentinel_name)
            .value_delimiter(',')
            .action(ArgAction::Append)
            .help("Master name for Sentinel clients; may be repeated [default: mymaster]");
        let events = Arg::new(EVENTS_FLAG)
            .env(env_unless_empty("PICCOLO_NOTIFY_KEYSPACE_EVENTS"))
            .value_name("LETTERS")
            .value_parser(parse_event_classes)
            .help("Keyspace notifications to publish, as in Redis, such as Ex [default: none]");
        let atomicity = Arg::new(ATOMICITY_FLAG)
            .long(ATOMICITY_FLAG)
            .env(env_unless_empty("PICCOLO_ATOMICITY"))
            .value_name("SCOPE")
            .value_parser(str::parse::<Atomicity>)
            .help(
                "Atomic across slots: multi (any MULTI), all (also MGET, MSET, DEL and the like) \
                 or watch (MULTI only with WATCH) [default: multi]",
            );
        [sentinel_name.long(SENTINEL_NAME_FLAG), events.long(EVENTS_FLAG), atomicity]
    }

    pub(super) fn acl_file_flag() -> Arg {
        Arg::new(ACL_FILE_FLAG)
            .long(ACL_FILE_FLAG)
            .env(env_unless_empty("PICCOLO_ACLFILE"))
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("Users for the whole cluster, in the format of Redis' ACL file")
    }

    pub(super) fn scrub_rate_flag() -> Arg {
        Arg::new(SCRUB_RATE_FLAG)
            .long(SCRUB_RATE_FLAG)
            .env(env_unless_empty("PICCOLO_SCRUB_BYTES_PER_SECOND"))
            .value_name("BYTES")
            .value_parser(|text: &str| text.parse().map(|ByteCount(bytes)| bytes))
            .help("Bytes per second to compare with other replicas; 0 for off [default: 256k]")
    }

    /// The settings in a parsed command, or in its subcommand.
    pub fn from_parsed_args(matches: &ArgMatches) -> Self {
        let matches = matches.subcommand().map_or(matches, |(_, subcommand)| subcommand);
        let names = matches.try_get_many(SENTINEL_NAME_FLAG).ok().flatten();
        Self {
            log_format: LogFormat::from_parsed_args(matches),
            sentinel_names: names.map(|names| names.cloned().collect()),
            event_classes: matches.try_get_one(EVENTS_FLAG).ok().flatten().copied(),
            atomicity: matches.try_get_one(ATOMICITY_FLAG).ok().flatten().copied(),
            acl_file: matches.try_get_one(ACL_FILE_FLAG).ok().flatten().cloned(),
            scrub_bytes_per_second: matches.try_get_one(SCRUB_RATE_FLAG).ok().flatten().copied(),
            tls: TlsSettings::from_parsed_args(matches),
        }
    }

    /// Merges two layers of settings: `self` wins, and `lower` fills in what is unset.
    pub(super) fn over(self, lower: Self) -> Self {
        Self {
            log_format: self.log_format.or(lower.log_format),
            sentinel_names: self.sentinel_names.or(lower.sentinel_names),
            event_classes: self.event_classes.or(lower.event_classes),
            atomicity: self.atomicity.or(lower.atomicity),
            acl_file: self.acl_file.or(lower.acl_file),
            scrub_bytes_per_second: self.scrub_bytes_per_second.or(lower.scrub_bytes_per_second),
            tls: self.tls.over(lower.tls),
        }
    }

    /// These settings as lines of a configuration file. A default is a comment, because release
    /// 0.2.0 refuses the keys.
    pub fn to_toml(&self) -> String {
        let line = |key, given, default: Value| toml_line(key, given, &default);
        let names = self.sentinel_names.clone().map(Value::from);
        let events = self.event_classes.map(|classes| classes.to_string().into());
        let acl_file = self.acl_file.as_ref().map(|path| path.display().to_string().into());
        let word = |atomicity: Atomicity| Value::from(atomicity.to_string());
        let bytes = |bytes| Value::from(ByteCount(bytes).to_string());
        let scrub_rate = self.scrub_bytes_per_second.map(bytes);
        self.log_format.unwrap_or_default().to_toml()
            + &line(SENTINEL_NAME_FLAG, names, vec![DEFAULT_SENTINEL_NAME].into())
            + &line(EVENTS_FLAG, events, "".into())
            + &line(ATOMICITY_FLAG, self.atomicity.map(word), word(Atomicity::default()))
            + &line(ACL_FILE_FLAG, acl_file, "".into())
            + &line(SCRUB_RATE_FLAG, scrub_rate, bytes(DEFAULT_SCRUB_BYTES_PER_SECOND))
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

fn parse_event_classes(text: &str) -> Result<EventClasses, &'static str> {
    EventClasses::parse(text.as_bytes()).ok_or("write letters from Ag$lshzxeKEtmdn, such as Ex")
}
