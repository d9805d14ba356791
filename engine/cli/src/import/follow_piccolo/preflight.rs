//! The checks of both sides before anything is written. The rounds repeat those whose result can
//! change without making a command fail.

use std::sync::Arc;

use piccolo_resp::client::ServerError;
use piccolo_resp::value;
use piccolo_wal::cluster_backup::message::{READ_ONLY_QUERY, SETTINGS_QUERY};

use super::clocks;
use crate::import::sides::{Databases, Sides};
use crate::import::target_cluster::Target;
use crate::transfer::error::ImportError;
use crate::transfer::progress::print_line;
use crate::transfer::remote::address::Address;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::content::property;
use crate::transfer::remote::info::Info;
use crate::transfer::remote::socket::{
    Request, encode_command, is_error, is_unavailable, status_or_error_text,
};

/// Stands for a key in the commands below.
const KEY: &str = "piccolo:import:probe";
/// The commands that read both sides. An unknown one is not needed.
const READS: &[&str] = &[
    "SCAN 0 COUNT 1",
    "EXISTS key",
    "TYPE key",
    "MEMORY USAGE key",
    "PEXPIRETIME key",
    "STRLEN key",
    "GET key",
    "GETRANGE key 0 0",
    "PICCOLO.GETMETA key",
    "LRANGE key 0 0",
    "HSCAN key 0",
    "HGET key f",
    "HPEXPIRETIME key FIELDS 1 f",
    "SSCAN key 0",
    "SISMEMBER key m",
    "ZSCAN key 0",
    "ZSCORE key m",
    "ZCOUNT key 0 0",
    "ZRANGE key 0 0",
    "DUMP key",
    "XINFO STREAM key",
    "XRANGE key - +",
    "XPENDING key g",
];
const WRITES: &[&str] = &[
    "UNLINK key",
    "DEL key",
    "SET key v",
    "PEXPIREAT key 1",
    "RPUSH key e",
    "HSET key f v",
    "HDEL key f",
    "SADD key m",
    "SREM key m",
    "ZADD key 0 m",
    "ZREM key m",
    "RESTORE key 0 p",
];
const SOURCE_RULES: &str =
    "(its user needs %R~* +@read +info +select +piccolo.backup +function|dump)";
const TARGET_RULES: &str = "(it must accept writes, and its user needs \
    ~* &* +@read +@write +@transaction +@pubsub +@connection +info)";

pub(super) fn check(
    sides: &Sides,
    (source, source_info): (&mut RetryingConnection, &Info),
    target: &mut Target,
) -> Result<(), ImportError> {
    let Target { connection: target, info_at_start: target_info, .. } = target;
    if source_info.is_cluster() {
        return Err(source.address.unusable_error("is a cluster port: give the client port"));
    }
    check_target_server(&target.address, target_info, source_info)?;
    check_is_one_cluster(&sides.source, source_info, sides)?;
    check_is_one_cluster(&sides.target, target_info, sides)?;
    sides.check_no_database_is_skipped(source_info)?;
    check_source(source, sides)?;
    check_target(target, sides)?;
    if let Some(clocks) = clocks::describe_skew(source, target)? {
        return Err(ImportError::Unfit(
            clocks,
            "so keys would expire at other times: synchronize them",
        ));
    }
    sides.check_target_is_empty(target, target_info)?;
    if target_info.is_piccolo() {
        warn_about_mapping(source, target)?;
    }
    Ok(())
}

/// Checks the server that answers at the target's address.
pub(super) fn check_target_server(
    address: &Address,
    target: &Info,
    source: &Info,
) -> Result<(), ImportError> {
    if source.is_same_server_or_cluster(target) {
        let why = "the source and the target are the same server, or nodes of one cluster";
        return Err(ImportError::Usage(why));
    }
    if target.major_version() < Some(7) {
        return Err(address.unusable_error("is too old: --follow needs Redis 7.0 or later"));
    }
    Ok(())
}

/// Returns once the target's address leads to a server that accepts writes. The command changes
/// nothing, since its options contradict each other.
pub(super) fn await_master(target: &mut RetryingConnection) -> Result<(), ImportError> {
    debug_assert!(target.reconnects_if_read_only);
    target.call(&[b"PEXPIREAT", KEY.as_bytes(), b"1", b"NX", b"XX"]).map(drop)
}

/// After a failover to another server, a repair would delete that server's keys.
fn check_is_one_cluster(address: &Address, info: &Info, sides: &Sides) -> Result<(), ImportError> {
    if !info.is_piccolo() || address.other_nodes.is_empty() {
        return address.check_is_one_node();
    }
    for node in address.clone().into_nodes() {
        let mut node = RetryingConnection::new(node, sides.timeout);
        // At the start, another cluster in the list is a usage error.
        node.share_identity(&Arc::default());
        let found = Info::fetch(&mut node)?;
        if !found.is_same_server_or_cluster(info) || found.is_cluster() {
            let why = "is not the client port of a node in the same cluster as the others";
            return Err(node.address.unusable_error(why));
        }
    }
    Ok(())
}

fn check_source(source: &mut RetryingConnection, sides: &Sides) -> Result<(), ImportError> {
    let reply = source.call(&[b"PICCOLO.BACKUP", READ_ONLY_QUERY[0], READ_ONLY_QUERY[1]])?;
    let mut replies = vec![reply, source.call(&[b"FUNCTION", b"DUMP"])?];
    replies.extend(try_reads(source, sides)?);
    refuse_any(source, replies.iter().filter(|it| is_forbidden(it)), SOURCE_RULES)
}

/// Queues the writes in a transaction, which checks their permissions, and discards it.
fn check_target(target: &mut RetryingConnection, sides: &Sides) -> Result<(), ImportError> {
    let reads = try_reads(target, sides)?;
    refuse_any(target, reads.iter().filter(|it| is_forbidden(it)), TARGET_RULES)?;
    // Without MULTI, the writes would execute.
    for (writes, end) in [(&[][..], "EXEC"), (&[], "DISCARD"), (WRITES, "DISCARD")] {
        let mut request = Request::default();
        for command in ["MULTI"].iter().chain(writes).chain([&end]) {
            request.push(&words(command));
        }
        let replies = target.call_all(&[request])?;
        refuse_any(target, replies.iter().filter(|it| is_error(it)), TARGET_RULES)?;
    }
    Ok(())
}

fn try_reads(server: &mut RetryingConnection, sides: &Sides) -> Result<Vec<Vec<u8>>, ImportError> {
    let mut requests: Vec<_> = READS.iter().map(|it| Request::of(&words(it))).collect();
    if sides.databases() == Databases::All {
        requests.push(encode_command(&[b"SELECT", server.database().to_string().as_bytes()]));
    }
    server.call_all(&requests)
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').map(|word| if word == "key" { KEY } else { word }).collect()
}

fn is_forbidden(reply: &[u8]) -> bool {
    matches!(ServerError::of_reply(reply), Some(ServerError::NoPermission { .. }))
}

fn refuse_any<'a>(
    server: &RetryingConnection,
    mut refusals: impl Iterator<Item = &'a Vec<u8>>,
    advice: &'static str,
) -> Result<(), ImportError> {
    let Some(reply) = refusals.next() else { return Ok(()) };
    Err(ImportError::Unfit(
        format!("{} refused: {}", server.address, status_or_error_text(reply)),
        advice,
    ))
}

fn warn_about_mapping(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
) -> Result<(), ImportError> {
    let settings = source.call(&[b"PICCOLO.BACKUP", SETTINGS_QUERY[0], SETTINGS_QUERY[1]])?;
    for name in ["single-slot-databases", "key-groups"] {
        let reply = target.call(&[b"CONFIG", b"GET", name.as_bytes()])?;
        let [old, new] = [&settings, &reply].map(|it| property(it, name).and_then(value::bulk));
        if old != new && old.is_some_and(|it| !it.is_empty()) && !is_unavailable(&reply) {
            let [old, new] = [old, new].map(|it| it.unwrap_or_default().escape_ascii());
            print_line(&format!(
                "warning: {name} is \"{old}\" at the source and \"{new}\" at the target: keys that \
                 share a slot now may not share one there, which changes their guarantees (see \
                 docs/operations/spreading.md)"
            ));
        }
    }
    Ok(())
}
