//! The server's part of the [table of settings](settings_table): the flags, and their values.

use std::num::NonZeroU16;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::LazyLock;

use clap::builder::{TypedValueParser, ValueParser};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use log::LevelFilter;
use piccolo_admin_api::settings::{self, FIRST_HEADINGS, Row, Switch, rows};
use piccolo_admin_api::settings_table;
use piccolo_core::shard::{
    Acks, Atomicity, LeaderPlacement, PipelineOrder, PlacementMode, ProtectedMode,
};
use piccolo_gossip::WorkerName;
use piccolo_program::byte_count::ByteCount;
use piccolo_program::logger::LogFormat;
use piccolo_program::value::{level, whole};
use piccolo_schema::locator::{KeyGroups, LocatorRequest, SingleSlotDatabases};
use piccolo_schema::release::Release;
use piccolo_store::Policy;
use piccolo_store::keyspace::EventClasses;
use piccolo_tls::{AuthClients, CertificateUser, Mode};
use piccolo_wal::SyncPolicy;
use toml::Value;

use super::values::{self, FlagValue};
use super::{Address, Host, ListenAddress, Pin, SocketMode};

/// The value name of a flag that means `true` if it has no value.
pub(super) const BOOLEAN: &str = "true|false";

macro_rules! parser {
    ($Type:ty) => {
        clap::value_parser!($Type).into()
    };
    ($Type:ty, $parser:expr) => {
        parser_of::<$Type>($parser)
    };
}

macro_rules! given_settings {
    ($($(#[doc = $help:literal])+ $name:literal: $row:expr
        $(, given $given:ident: $Given:ty $(= $parser:expr)?)?
        $(, shard $Variant:ident($Type:ty) $(in $field:ident)?)?;
    )*) => {
        /// Settings from flags, variables or the file, before anything is checked. `None` means
        /// not given.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub(crate) struct GivenSettings {
            $($(pub(crate) $given: Option<$Given>,)?)*
        }

        impl GivenSettings {
            pub(crate) fn flags() -> Vec<Arg> {
                let mut flags = vec![$($(flag::<$Given>($name, parser!($Given $(, $parser)?)),)?)*];
                flags.sort_by_key(heading_position);
                flags
            }

            /// Each row that has a flag, its value, and whether that is a list.
            pub(super) fn values(&self) -> Vec<(&'static Row, Option<Value>, bool)> {
                vec![$($(
                    (row($name), self.$given.as_ref().map(<_>::toml_value), <$Given>::IS_LIST),
                )?)*]
            }

            fn from_source(matches: &ArgMatches, source: ValueSource) -> Self {
                Self { $($($given: value(matches, $name, source),)?)* }
            }

            fn or(self, lower: Self) -> Self {
                Self { $($($given: self.$given.or(lower.$given),)?)* }
            }
        }
    };
}

settings_table!(given_settings);

impl GivenSettings {
    /// The settings in a parsed command.
    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        let [line, environment, defaults] =
            [ValueSource::CommandLine, ValueSource::EnvVariable, ValueSource::DefaultValue]
                .map(|source| Self::from_source(matches, source));
        line.over(environment).over(Self {
            create: None,
            bootstrap: None,
            standalone: None,
            cache: None,
            ..defaults
        })
    }

    /// Parses words such as `--max-memory=1g`, and ignores the environment.
    pub(crate) fn parse(words: impl Iterator<Item = String>) -> Result<Self, clap::Error> {
        let flags = Self::flags().into_iter().map(|flag| flag.env(None::<&str>));
        let command = Command::new("settings").no_binary_name(true).args(flags);
        Ok(Self::from_matches(&command.try_get_matches_from(words)?))
    }

    /// Merges two layers: `self` wins, and `lower` fills in what is unset. A layer that says how
    /// to start overrides `--create`, `--join`, `--expect` and `--standalone` together.
    pub(crate) fn over(self, mut lower: Self) -> Self {
        if self.create == Some(true) || self.join.is_some() || self.is_standalone() {
            (lower.create, lower.join, lower.expect, lower.standalone) = (None, None, None, None);
        }
        self.or(lower)
    }

    /// Fills in the defaults of `--cache`, and then those of the table.
    pub(crate) fn with_defaults(&self) -> Self {
        static DEFAULTS: LazyLock<GivenSettings> = LazyLock::new(|| {
            let with_flag = rows().filter(|row| !row.heading.is_empty());
            let words = with_flag.filter_map(|it| Some(format!("--{}={}", it.name, it.default?)));
            GivenSettings::parse(words).expect("each flag accepts its default")
        });
        self.clone().or(self.cache_defaults()).or(DEFAULTS.clone())
    }

    /// The settings that this node's cluster must have.
    pub(crate) fn locator_request(&self) -> LocatorRequest {
        LocatorRequest::new(self.key_groups.clone(), self.single_slot_databases)
    }
}

impl Args for GivenSettings {
    fn augment_args(command: Command) -> Command {
        command.args(Self::flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for GivenSettings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self::from_matches(matches))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_matches(matches).over(std::mem::take(self));
        Ok(())
    }
}

fn row(name: &str) -> &'static Row {
    settings::row(name).expect("the name is from the table")
}

/// A template that fails to fill in one of these would open a port, or move the node's data. An
/// empty zone is a value: no zone.
const NEVER_UNSET_BY_EMPTY_VARIABLE: [&str; 6] =
    ["requirepass", "cluster-key", "admin-token", "data-dir", "members-dir", "zone"];

fn flag<T: FlagValue>(name: &'static str, parser: ValueParser) -> Arg {
    let row = row(name);
    let help = match row.default.filter(|_| !row.help.contains("[default: ")) {
        Some(default) => format!("{} [default: {default}]", row.help),
        None => row.help.to_owned(),
    };
    // Templates for systemd and containers leave a variable empty to mean unset.
    let is_empty = std::env::var_os(&row.variable).is_some_and(|value| value.is_empty());
    let variable = (!is_empty || NEVER_UNSET_BY_EMPTY_VARIABLE.contains(&name))
        .then_some(row.variable.as_str());
    let flag = Arg::new(name).long(name).help(help).help_heading(row.heading);
    let flag = flag.env(variable).hide_env_values(row.hides_variable).value_parser(parser);
    match row.value_name {
        "" => flag.action(ArgAction::SetTrue),
        BOOLEAN => {
            let flag = flag.value_name(BOOLEAN).hide_possible_values(true);
            flag.num_args(0..=1).require_equals(true).default_missing_value("true")
        }
        list if T::IS_LIST => flag.value_name(list).action(ArgAction::Append).value_delimiter(','),
        value_name => flag.value_name(value_name),
    }
}

fn heading_position(flag: &Arg) -> usize {
    FIRST_HEADINGS.iter().take_while(|it| Some(**it) != flag.get_help_heading()).count()
}

/// Has the compiler check that a row's parser fits its type.
fn parser_of<T: FlagValue>(parser: impl TypedValueParser<Value = T::Item>) -> ValueParser {
    parser.into()
}

fn value<T: FlagValue>(matches: &ArgMatches, name: &'static str, source: ValueSource) -> Option<T> {
    let items = matches.try_get_many::<T::Item>(name).ok()??;
    T::from_items(items.cloned().collect()).filter(|_| matches.value_source(name) == Some(source))
}
