//! The CONFIG command: reads a node's settings, and changes some of them at run time.

mod directives;

use std::collections::BTreeSet;

use piccolo_admin_api::settings::{Row, config_row, row};
use piccolo_command::acl::DEFAULT_USER;
use piccolo_command::{glob, secrets};
use piccolo_resp::{Args, Reply, number};
use piccolo_schema::limits::PACKED_ELEMENTS_MAX;
use piccolo_store::collection::{PACKED_BYTES_MAX, PACKED_FIELDS_MAX};

use super::dispatch::ServerCommandCall;
use super::info;
use crate::shard::clients::session::{ListenerKind, Session};
use crate::shard::context::Context;
use crate::shard::context::settings::Setting;
use crate::shard::context::settings::storable::{self, EVENTS};
use crate::shard::context::settings::text::{
    NOT_AN_INTEGER_ERROR, parse_memory_size, parse_setting,
};
use crate::shard::features::registers::Register;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::runtime::broadcast::AnswerMergeFormat;
use crate::users::Assignment;

const REWRITE_UNSUPPORTED_ERROR: &str = "ERR Rewriting config file: not supported, edit the file \
    instead, or store a setting for the cluster with `piccolo config set`";

/// Redis' settings for the compact encoding of collections (listpack, ziplist, intset). Here the
/// limits are fixed. No reply about elements depends on them, so CONFIG SET accepts any number to
/// keep tuning tools working; under `piccolo serve`, CONFIG GET reports the actual limits.
///
/// Each is listed under its current and its former Redis name.
const COMPACT_ENCODING_SETTINGS: [(&str, usize); 14] = [
    ("hash-max-listpack-entries", PACKED_FIELDS_MAX),
    ("hash-max-listpack-value", PACKED_BYTES_MAX),
    ("hash-max-ziplist-entries", PACKED_FIELDS_MAX),
    ("hash-max-ziplist-value", PACKED_BYTES_MAX),
    ("list-compress-depth", 0),
    ("list-max-listpack-size", PACKED_ELEMENTS_MAX),
    ("list-max-ziplist-size", PACKED_ELEMENTS_MAX),
    ("set-max-intset-entries", PACKED_ELEMENTS_MAX),
    ("set-max-listpack-entries", PACKED_ELEMENTS_MAX),
    ("set-max-listpack-value", PACKED_BYTES_MAX),
    ("zset-max-listpack-entries", PACKED_ELEMENTS_MAX),
    ("zset-max-listpack-value", PACKED_BYTES_MAX),
    ("zset-max-ziplist-entries", PACKED_ELEMENTS_MAX),
    ("zset-max-ziplist-value", PACKED_BYTES_MAX),
];

/// Writes the reply to CONFIG GET: the name and value of each setting that matches a pattern.
pub(crate) fn write_config_get_reply(
    context: &Context,
    args: &Args<'_>,
    listener_kind: ListenerKind,
    reply: &mut Reply<'_>,
) {
    let patterns: Vec<Vec<u8>> = args.iter().skip(2).map(<[u8]>::to_ascii_lowercase).collect();
    let mut found = directives::all(context, listener_kind);
    found.retain(|name, _| patterns.iter().any(|p| glob::matches(p, name.as_bytes())));
    write_settings(found.iter().map(|(name, it)| (name.as_str(), it.clone())).collect(), reply);
}

pub(super) fn write_settings(mut found: Vec<(&str, Vec<u8>)>, reply: &mut Reply<'_>) {
    found.sort_unstable();
    reply.map(found.len());
    for (name, value) in found {
        reply.field(name).bulk(&value);
    }
}

/// Every setting that CONFIG GET reports.
pub(super) fn all(context: &Context, listener_kind: ListenerKind) -> Vec<(&'static str, Vec<u8>)> {
    let (shared, is_cluster) = (&context.users.shared, listener_kind == ListenerKind::Cluster);
    // Redis' settings that have no row here, but that tools ask for.
    let fixed = [
        ("appendonly", if context.settings.disk.is_some() { "yes" } else { "no" }),
        ("cluster-enabled", if is_cluster { "yes" } else { "no" }),
        ("cluster-databases", "16"),
        ("latency-monitor-threshold", "0"),
        ("latency-tracking", "no"),
        ("save", ""),
    ];
    let mut all = fixed.map(|(name, value)| (name, text(value))).to_vec();
    let of_port = if is_cluster { 16 } else { 32 };
    all.push((
        "databases",
        text(context.locator.database_count().map_or(of_port, |it| it.get().min(32))),
    ));
    all.extend(COMPACT_ENCODING_SETTINGS.map(|(name, limit)| (name, text(limit))));
    for (name, value) in shared.settings.of_node() {
        all.push((name, text(shared.settings.stored(name).unwrap_or(value))));
    }
    for (name, value) in values_by_row(context) {
        let names = &row(name).expect("the name is that of a row").config_names;
        all.extend(names.iter().map(|name| (*name, value.clone())));
    }
    all
}

/// The shard's values, by the names of their rows.
fn values_by_row(context: &Context) -> Vec<(&'static str, Vec<u8>)> {
    let Context { settings, users, locator, .. } = context;
    let password = users.shared.confirmed_password().or_else(|| settings.password.clone());
    let mut all = vec![
        ("aclfile", text(users.shared.acl_file().unwrap_or_default())),
        ("key-groups", text(locator.key_groups())),
        ("requirepass", password.unwrap_or_default()),
        ("single-slot-databases", text(locator.single_slot_databases())),
        ("value-bytes-max", text(settings.limits.bulk_bytes_max)),
    ];
    let mutable = storable::of_shard(context);
    all.extend(mutable.iter().filter_map(Setting::entry).map(|(name, it)| (name, text(it))));
    if let Some(disk) = &settings.disk {
        all.push(("sync", text(disk.sync.redis_name())));
        all.push(("data-dir", disk.path.as_os_str().as_encoded_bytes().to_vec()));
    }
    all
}

fn text(value: impl std::fmt::Display) -> Vec<u8> {
    value.to_string().into_bytes()
}

impl ServerCommandCall<'_> {
    /// Applies CONFIG SET or RESETSTAT to all shards of this node, or runs REWRITE. Returns
    /// false if it must wait for earlier commands.
    pub(crate) fn run_config_subcommand(&mut self, args: &Args<'_>) -> bool {
        match args.get(1).to_ascii_lowercase().as_slice() {
            b"set" => self.config_set(args),
            b"resetstat" => {
                for shared in self.env.context.shared.iter() {
                    shared.info().errors.by_code().clear();
                }
                self.env.context.users.shared.audit.refused.reset();
                let baseline = info::snapshot_resettable_stats(&self.env.context);
                self.broadcast(&ShardRequest::SetBaseline(baseline), AnswerMergeFormat::Ok)
            }
            _ if is_redis_server(&self.env.context) => self.config_rewrite(),
            _ => self.refuse(REWRITE_UNSUPPORTED_ERROR),
        }
    }

    fn config_rewrite(&mut self) -> bool {
        let Some(running) = directives::running_config(&self.env.context) else {
            return self.refuse("ERR The server is running without a config file");
        };
        let is_begun = self.change_users(Register::UserFile, |users, origin| {
            users.rewrite_config(origin, running);
            Ok(())
        });
        if is_begun {
            self.audit("config-rewrite", b"");
        }
        is_begun
    }

    fn config_set(&mut self, args: &Args<'_>) -> bool {
        let (stored, own) = match settings(&self.env.context, args, self.listener_kind()) {
            Ok(settings) => settings,
            Err(text) => return self.refuse(&text),
        };
        let is_begun = if stored.is_empty() {
            self.apply_to_all_shards(&ShardRequest::ChangeSettings(own))
        } else {
            self.clients.store_settings(self.slots, self.env, self.connection_id, stored, own)
        };
        if is_begun {
            for at in (2..args.len()).step_by(2) {
                let is_secret = secrets::is_setting(args.get(at));
                let value = if is_secret { b"(redacted)" } else { args.get(at + 1) };
                self.audit("config-set", &[args.get(at), value].join(&b' '));
                // The loader restores what it changes.
                if !self.session().is_some_and(|it| it.login.is_loader)
                    && let Some(warning) =
                        directives::record(&self.env.context, args.get(at), args.get(at + 1))
                {
                    self.env.context.warn(warning);
                }
            }
        }
        is_begun
    }

    /// Runs a request on every shard of this node. A setting of the whole cluster also goes to the
    /// other nodes. Returns false if the command must wait for earlier ones.
    fn apply_to_all_shards(&mut self, request: &ShardRequest) -> bool {
        let settings = if let ShardRequest::ChangeSettings(all) = request { &all[..] } else { &[] };
        let Some(of_cluster) = settings.iter().find(|setting| match setting {
            Setting::Password(_) => changes_default_user(&self.env.context, self.listener_kind()),
            _ => matches!(setting, Setting::EventClasses(_)),
        }) else {
            return self.broadcast(request, AnswerMergeFormat::Ok);
        };
        let former = self.env.context.settings.password.clone();
        if let Setting::Password(password) = of_cluster
            && addresses_cluster(&self.env.context, self.listener_kind())
        {
            // The node keeps its own password, so a change that the cluster refuses has no effect.
            let password = password.as_deref();
            self.env.context.users.shared.set_proposed_password(password.unwrap_or_default());
            return self.set_user(DEFAULT_USER, password_rules(former.as_deref(), password));
        }
        let Self { connection_id, server_commands, clients, slots, env } = self;
        if !clients.connections.session(*connection_id).is_some_and(Session::pause_until_answered) {
            return false;
        }
        if matches!(of_cluster, Setting::Password(_)) {
            env.context.users.shared.forget_former_passwords();
        }
        server_commands.run_shard_request(clients, slots, env, request);
        env.mesh.broadcast(request);
        if let Setting::EventClasses(classes) = of_cluster {
            let (messaging, mut io) = clients.messaging_with_io(slots, env);
            messaging.set_event_classes(&mut io, *connection_id, *classes);
            return true;
        }
        let rules = password_rules(former.as_deref(), env.context.settings.password.as_deref());
        self.set_user(DEFAULT_USER, rules)
    }
}

/// The rules that replace the default user's passwords, on a node whose own is `of_node`.
fn password_rules(of_node: Option<&[u8]>, password: Option<&[u8]>) -> Vec<Vec<u8>> {
    let add = |password: &[u8]| [b">", password].concat();
    match password {
        Some(password) => vec![b"resetpass".to_vec(), add(password)],
        // `nopass` alone would leave the other nodes their `--requirepass`.
        None => of_node.map(add).into_iter().chain([b"nopass".into()]).collect(),
    }
}

/// Such a node has no admin port by default, and keeps only `read-only` of its stored settings.
pub(super) fn is_redis_server(context: &Context) -> bool {
    context.settings.redis.as_ref().is_some_and(|it| it.is_redis_server)
}

/// Whether the client takes a whole cluster for one Redis. Cluster clients ask each node
/// themselves.
fn addresses_cluster(context: &Context, listener_kind: ListenerKind) -> bool {
    listener_kind == ListenerKind::Client
        && !context.settings.is_standalone
        && context.users.shared.settings.is_connected()
}

/// Whether a new `requirepass` is for the cluster, and not only for this node.
fn changes_default_user(context: &Context, listener_kind: ListenerKind) -> bool {
    context.users.has_cluster_password() || addresses_cluster(context, listener_kind)
}

/// Whether the CONFIG SET with `args` changes the cluster's value of `name`, and not this node's.
fn is_stored(context: &Context, args: &Args<'_>, listener_kind: ListenerKind, name: &str) -> bool {
    let is_for_cluster = addresses_cluster(context, listener_kind);
    // The log's level changes only through its stored value.
    let must_store = |name: &str| {
        context.users.shared.settings.stored(name).is_some()
            || name == "loglevel" && is_redis_server(context)
            || config_row(name).is_some_and(|it| {
                it.is_always_stored
                    || is_for_cluster && it.stored_name().is_some() && !it.is_only_reported
            })
    };
    if name != EVENTS {
        return must_store(name);
    }
    // With a timestamp, the value could not be set atomically with other stored ones.
    let mut names =
        args.iter().skip(2).step_by(2).map(|it| String::from_utf8_lossy(it).to_lowercase());
    context.users.shared.settings.is_connected()
        || names.any(|other| other != EVENTS && must_store(&other))
}

/// Parses the name-value pairs of CONFIG SET. Either all of them apply, or none. Returns the
/// changes of the stored settings, and the others.
fn settings(
    context: &Context,
    args: &Args<'_>,
    listener_kind: ListenerKind,
) -> Result<(Vec<Assignment>, Vec<Setting>), String> {
    if !args.len().is_multiple_of(2) {
        return Err("ERR syntax error".into());
    }
    let (mut stored, mut settings) = (Vec::new(), Vec::new());
    let mut seen = BTreeSet::new();
    let current = storable::of_shard(context);
    for index in (2..args.len()).step_by(2) {
        let (name, value) = directives::canonical(context, args.get(index), args.get(index + 1));
        let given = String::from_utf8_lossy(args.get(index)).into_owned();
        let failed = |why: &str| {
            let related = format!("possibly related to argument '{given}'");
            format!("ERR CONFIG SET failed ({related}) - {why}")
        };
        if !seen.insert(given.to_lowercase()) {
            return Err(failed("duplicate parameter"));
        }
        if name == "requirepass" {
            check_password(context, listener_kind, value, args.len() == 4).map_err(failed)?;
        }
        if let Some(directive) = directives::find(context, &name) {
            match directives::parse(context, directive, value) {
                Ok(setting) => settings.extend(setting),
                Err(_) if check_fixed(context, listener_kind, &name, value) == Some(Ok(())) => {}
                Err(why) => return Err(failed(&why)),
            }
            continue;
        }
        if is_redis_server(context)
            && let Some(setting) = Setting::of_directive(name.as_bytes(), args.get(index + 1))
        {
            if is_stored(context, args, listener_kind, &name) {
                return Err(failed(
                    "a stored value overrides it: run `piccolo config unset maxmemory-policy`",
                ));
            }
            settings.push(setting);
            continue;
        }
        let storable = config_row(&name).and_then(Row::stored_name);
        let completed = storable::completed_value(&name, &String::from_utf8_lossy(value), &current);
        let value = completed.as_ref().map_or(value, String::as_bytes);
        match parse_setting(name.as_bytes(), value) {
            Some(Ok(Setting::ClientsMax(count))) if count > context.clients_possible() => {
                return Err(failed(&format!(
                    "The operating system is not able to handle the specified number of clients, \
                     try with {}",
                    context.clients_possible()
                )));
            }
            _ if storable.is_some_and(|name| is_stored(context, args, listener_kind, name)) => {
                let value = String::from_utf8_lossy(value);
                let assignment = context.users.shared.settings.assignment(&name, Some(&value));
                stored.push(assignment.map_err(|why| failed(&why))?);
            }
            Some(setting) => settings.push(setting.map_err(|why| failed(&why))?),
            None => {
                let what = "Unknown option or number of arguments for CONFIG SET";
                let checked = check_fixed(context, listener_kind, &name, value);
                checked.ok_or_else(|| format!("ERR {what} - '{given}'"))?.map_err(failed)?;
            }
        }
    }
    Ok((stored, settings))
}

/// Checks a new `requirepass`, which `is_alone` if its CONFIG SET names no other setting.
fn check_password(
    context: &Context,
    listener_kind: ListenerKind,
    value: &[u8],
    is_alone: bool,
) -> Result<(), &'static str> {
    if context.settings.listeners.open && value.is_empty() {
        Err("this node is reachable from other machines, so it needs a password")
    } else if !is_alone && changes_default_user(context, listener_kind) {
        Err("it changes the default user of the whole cluster, so set it alone")
    } else {
        Ok(())
    }
}

/// Checks a setting that CONFIG SET leaves unchanged; `None` if the name is unknown. Accepts any
/// number for a compact-encoding setting, and the current value for the others.
fn check_fixed(
    context: &Context,
    listener_kind: ListenerKind,
    name: &str,
    value: &[u8],
) -> Option<Result<(), &'static str>> {
    if COMPACT_ENCODING_SETTINGS.iter().any(|(known, _)| *known == name) {
        let is_number = number::parse_i64(value).is_some() || parse_memory_size(value).is_some();
        return Some(if is_number { Ok(()) } else { Err(NOT_AN_INTEGER_ERROR) });
    }
    // The node's own values of these are accepted too.
    let is_own = matches!(name, "bind" | "cluster-databases")
        && all(context, listener_kind).iter().any(|it| it.0 == name && it.1 == value);
    Some(if directives::all(context, listener_kind).get(name)? == value || is_own {
        Ok(())
    } else if config_row(name).and_then(Row::stored_name).is_some() && !is_redis_server(context) {
        Err("use `piccolo config set`")
    } else {
        Err("can't set immutable config")
    })
}
