//! CONFIG for the [directives] of `piccolo redis-server`.

use std::collections::BTreeMap;

use piccolo_admin_api::settings::{Scope, config_row};
use piccolo_schema::limits::VALUE_BYTES_MAX;

use super::{is_redis_server, text};
use crate::directives::{self, Change, Definition, Effect, RunningConfig, TABLE};
use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::context::settings::Setting;
use crate::shard::context::settings::storable::{HIDE_RETIRED_AFTER, PLACEMENT, READ_ONLY};

const NO_WAL_ERROR: &str =
    "persistence cannot be turned on at run time: restart the server with this setting";

/// As [`super::all`], with the directives.
pub(super) fn all(context: &Context, listener_kind: ListenerKind) -> BTreeMap<String, Vec<u8>> {
    let own = super::all(context, listener_kind).into_iter();
    let mut all: BTreeMap<_, _> = own.map(|(name, value)| (name.to_owned(), value)).collect();
    let Some(redis) = &context.settings.redis else { return all };
    let follows_appendfsync = redis.follows_appendfsync();
    let recorded = redis.directives();
    if !redis.is_redis_server {
        all.extend(recorded.iter().map(|(name, value)| (name.clone(), text(value))));
        return all;
    }
    for directive in TABLE.iter().filter(|it| it.change != Change::NoValue) {
        let name = directive.name();
        let given = recorded.get(name).map_or(directive.default, String::as_str);
        let reports_own = match directive.effect {
            Effect::Irrelevant => false,
            // Tools that set a value expect to read it back.
            Effect::Differs { .. } => !recorded.contains_key(name),
            _ => true,
        };
        let value = match (name, all.get(name).filter(|_| reports_own)) {
            ("appendfsync", Some(own)) if !follows_appendfsync => own.clone(),
            // The node's own values of these mean something else, or have another format.
            ("appendfsync" | "appendonly" | "bind" | "dir" | "save", _) | (_, None) => text(given),
            ("loglevel", Some(level)) => text(redis_log_level(level, given)),
            ("maxmemory-policy", _) => text(context.command_settings.policy.name()),
            (_, Some(own)) => own.clone(),
        };
        all.extend(directive.names().map(|name| (name.to_owned(), value.clone())));
    }
    all
}

/// The usual name of a setting, and `value` as the table of settings spells it.
pub(super) fn canonical<'a>(context: &Context, name: &[u8], value: &'a [u8]) -> (String, &'a [u8]) {
    let name = String::from_utf8_lossy(name).to_lowercase();
    if !is_redis_server(context) {
        return (name, value);
    }
    let value = directives::substitute(&name, value).map_or(value, |it| it.as_bytes());
    (directives::canonical(&name).to_owned(), value)
}

/// The directive, unless CONFIG SET follows the table of settings for this name.
pub(super) fn find(context: &Context, name: &str) -> Option<&'static Definition> {
    let redis = context.settings.redis.as_ref()?;
    let found =
        directives::find(name).filter(|it| !matches!(it.change, Change::OfRow | Change::NoValue));
    // Scripts that set these may outlive the switch to `piccolo serve`.
    found.filter(|_| redis.is_redis_server || matches!(name, "appendonly" | "save"))
}

/// Checks a new value, and returns what the shards must change.
pub(super) fn parse(
    context: &Context,
    directive: &Definition,
    value: &[u8],
) -> Result<Option<Setting>, String> {
    let value = directive.change.parse(&String::from_utf8_lossy(value))?;
    match (directive.name(), directive.effect) {
        (_, Effect::Refused { advice }) if value != directive.default => {
            Err(format!("not supported: {advice}"))
        }
        ("appendonly", _) if value == "yes" && context.settings.disk.is_none() => {
            Err(NO_WAL_ERROR.to_owned())
        }
        ("save", _) if !value.is_empty() && !can_save(context) => Err(NO_WAL_ERROR.to_owned()),
        ("shutdown-on-sigint" | "shutdown-on-sigterm", _)
            if value.split(' ').any(|it| it == "save") && !can_save(context) =>
        {
            Err(NO_WAL_ERROR.to_owned())
        }
        ("appendfsync", _) if context.settings.redis.iter().any(|it| !it.follows_appendfsync()) => {
            Err("piccolo-sync overrides it: change that, and restart the server".to_owned())
        }
        ("proto-max-bulk-len", _) => match value.parse() {
            Ok(bytes @ ..=VALUE_BYTES_MAX) => Ok(Some(Setting::ValueBytesMax(bytes))),
            _ => Err(format!("argument must be at most {VALUE_BYTES_MAX}: split larger values")),
        },
        (name, _) => Ok(Setting::of_directive(name.as_bytes(), value.as_bytes())),
    }
}

/// Records an accepted change for CONFIG GET and REWRITE. Returns a warning if it lacks its effect.
pub(super) fn record(context: &Context, name: &[u8], value: &[u8]) -> Option<String> {
    let redis = context.settings.redis.as_ref()?;
    let (name, _) = canonical(context, name, value);
    let given = String::from_utf8_lossy(value);
    let warning = if let Some(directive) = find(context, &name) {
        let value = directive.change.parse(&given).ok()?;
        let previous = redis.directives().insert(name.clone(), value.clone());
        match directive.effect {
            _ if value == directive.default || previous == Some(value) => None,
            Effect::Irrelevant => Some("has no effect"),
            Effect::Differs { how } => Some(how),
            _ if name == "appendfsync" && redis.directive("appendonly") != "yes" => {
                Some("applies only with `appendonly yes`")
            }
            _ => None,
        }
    } else {
        config_row(&name).filter(|it| it.scope != Scope::Startup && redis.is_redis_server)?;
        if name == "loglevel" {
            redis.directives().insert(name.clone(), given.into_owned());
        }
        None
    };
    redis.changed_names().insert(name.clone());
    warning.map(|it| format!("CONFIG SET {name}: {it}"))
}

/// What CONFIG REWRITE saves; `None` if the server has no file.
pub(super) fn running_config(context: &Context) -> Option<RunningConfig> {
    let redis = context.settings.redis.as_ref().filter(|it| it.config_file.is_some())?;
    let (mut changed, users) = (all(context, ListenerKind::Client), &context.users);
    // These are no directives, and the data directory keeps them.
    changed.remove(READ_ONLY);
    changed.remove(HIDE_RETIRED_AFTER);
    changed.remove(PLACEMENT);
    // `piccolo config set` stores a setting without CONFIG SET.
    changed.retain(|name, _| {
        users.shared.settings.stored(name).is_some() || redis.changed_names().contains(name)
    });
    Some(RunningConfig {
        changed,
        users: users.shared.current().users().cloned().collect(),
        node_passwords: users.defaults.node_passwords.clone(),
    })
}

fn can_save(context: &Context) -> bool {
    context.settings.disk.is_some() || context.node_state().rdb.saves().is_some()
}

fn redis_log_level(level: &[u8], given: &str) -> &'static str {
    match level {
        b"off" => "nothing",
        b"error" | b"warn" => "warning",
        _ if given.eq_ignore_ascii_case("verbose") => "verbose",
        b"info" => "notice",
        _ => "debug",
    }
}
