//! Redis' configuration, and its translation into the table of settings.
//!
//! [`syntax`] turns files and arguments into directives, and [`piccolo_core::directives`] says what
//! each one means.

mod listeners;
mod rewrite;
pub(crate) mod syntax;
mod syslog;
#[cfg(test)]
mod tests;
mod translate;
mod users;

use std::fmt::Display;
use std::num::NonZeroU8;

use piccolo_admin_api::settings::Syntax;
use piccolo_command::command_names::CommandNames;
use piccolo_core::shard::{StartupSettings, normalize_setting};
use serde::{Deserialize, Serialize};

pub(crate) use rewrite::Rewriter;
pub(crate) use syslog::SyslogSettings;
pub(crate) use translate::{Notes, ProcessSettings, Translation, translate};

/// The start of a directive that gives any flag of `piccolo serve`.
const FLAG_PREFIX: &str = "piccolo-";

/// The directives that take any number of values. The others take one.
const LISTS: &str = "bind client-output-buffer-limit latency-tracking-info-percentiles \
    loadmodule oom-score-adj-values rdma-bind rename-command replicaof save sentinel \
    shutdown-on-sigint shutdown-on-sigterm user";

/// Why a configuration is refused: the place, the cause, and what to do. It quotes no password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refusal(pub(crate) String);

/// What Redis' configuration sets, but no flag does.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExtraSettings {
    /// In the format of an ACL file; empty if the configuration defines none.
    pub(crate) users: String,
    pub(crate) command_names: Option<CommandNames>,
    /// `None` if the server has started without a file.
    pub(crate) rewriter: Option<Rewriter>,
    pub(crate) of_shards: StartupSettings,
    pub(crate) database_count: Option<NonZeroU8>,
    /// If not, the default of `--single-slot-databases` is only for a new directory.
    pub(crate) names_single_slot_databases: bool,
}

/// A line of `redis.conf`, or an option with its values.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Directive {
    /// Such as `redis.conf line 7`.
    place: String,
    /// In lower case.
    pub(crate) name: String,
    pub(crate) values: Vec<String>,
    pub(crate) source: Source,
}

/// Where a directive is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Source {
    File,
    /// A file that the main file includes.
    Included,
    /// The command line, standard input, or a file that they include.
    Arguments,
}

impl Directive {
    pub(crate) fn refuse(&self, why: impl Display) -> Refusal {
        Refusal(format!("{}: {}: {why}", self.place, self.name.escape_debug()))
    }

    /// Whether its values may include a password, or the secret name of a command.
    pub(crate) fn is_secret(&self) -> bool {
        let name = self.name.trim_start_matches(FLAG_PREFIX);
        matches!(name, "user" | "rename-command")
            || piccolo_command::secrets::is_setting(name.as_bytes())
    }

    /// The only value.
    pub(crate) fn value(&self) -> Result<&str, Refusal> {
        let advice = match &self.values[..] {
            [value] => return Ok(value),
            [_, second, ..] if second.starts_with('#') => "a comment needs its own line",
            [first, ..] if !first.starts_with("--") => "quote a value that has spaces",
            _ => "give a value, or \"\" for none (is a variable unset?)",
        };
        Err(self.refuse(format_args!("wrong number of arguments: {advice}")))
    }

    /// The values of a list, which may also be quoted as one.
    fn list(&self) -> Result<Vec<String>, Refusal> {
        let mut list = match &self.values[..] {
            [quoted] => syntax::words(quoted.as_bytes()).map_err(|why| self.refuse(why))?,
            values => values.to_vec(),
        };
        list.retain(|value| !value.is_empty());
        Ok(list)
    }

    /// The only value, with a choice in its usual case and a size in bytes.
    fn normalized(&self, syntax: Syntax) -> Result<String, Refusal> {
        normalize_setting(syntax, self.value()?.as_bytes()).map_err(|why| self.refuse(why))
    }

    fn number(&self, syntax: Syntax) -> Result<u64, Refusal> {
        self.normalized(syntax)?.parse().map_err(|why| self.refuse(why))
    }
}

fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|it| it == name)
}
