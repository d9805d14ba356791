//! Advice for an operator who gives Redis' options or file to `piccolo serve`.

use std::path::Path;

use clap::error::{ContextKind, ErrorKind};
use piccolo_admin_api::settings::row;
use piccolo_core::directives::{Effect, find};

use super::sources;

/// The message for a usage error of `piccolo serve`, if the argument is one for Redis.
pub(in crate::cli) fn for_argument(error: &clap::Error) -> Option<String> {
    let is_unknown = error.kind() == ErrorKind::UnknownArgument;
    let argument = error.get(ContextKind::InvalidArg).filter(|_| is_unknown)?.to_string();
    let Some(name) = argument.strip_prefix("--") else { return for_file(argument.as_ref()) };
    let flag = match find(name)?.effect {
        Effect::Refused { advice } => {
            return Some(format!("{argument} is an option of Redis: {advice}"));
        }
        Effect::Setting(flag) | Effect::Combined(Some(flag)) => row(flag),
        _ => None,
    };
    let advice = match flag {
        Some(row) if row.heading.is_empty() => "use CONFIG SET".to_owned(),
        Some(row) => format!("use --{} {}", row.name, row.value_name),
        None => "leave it out".to_owned(),
    };
    Some(format!("{argument} is an option of Redis: {advice}, or run `piccolo redis-server`"))
}

/// The message for a file that `piccolo serve` cannot use, if it is a `redis.conf`.
pub(in crate::cli) fn for_file(path: &Path) -> Option<String> {
    // A pipe cannot be read again.
    let directives = path.is_file().then(|| sources::read_file(path))?.ok()?;
    find(&directives.first()?.name)?;
    // Some keys of TOML have the names of directives.
    if directives.iter().any(|it| it.values.first().is_some_and(|word| word.starts_with('='))) {
        return None;
    }
    let path = path.display();
    Some(format!(
        "{path} is a configuration of Redis: run `piccolo redis-server {path}`, or add \
         --print-config to that command to convert the file"
    ))
}
