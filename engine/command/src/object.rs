//! TYPE, OBJECT and MEMORY USAGE: introspection of a key.

use piccolo_resp::{Args, Reply, number};
use piccolo_store::collection::{Collection, Kind};
use piccolo_store::keyspace::Keyspace;

use super::bad_argument::{BadArgument, parse_integer};
use super::key_at;

/// The longest value, in bytes, that Redis encodes as `embstr` (source: redis, object.c).
const EMBSTR_BYTES_MAX: usize = 44;

/// TYPE: replies with the name of the key's type, or `none`.
pub(super) fn kind(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let entry = keyspace.get_no_touch(key_at(args, keyspace, 1));
    reply.status(entry.map_or("none", |entry| entry.type_name()));
}

/// OBJECT ENCODING: the encoding that Redis would use if SET wrote this value. Redis reports `raw`
/// after APPEND or SETRANGE; Piccolo does not track that.
pub(super) fn encoding(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 2);
    keyspace.expire(key);
    if let Ok(Some(collection)) = keyspace.peek(key) {
        return reply.bulk(encoding_of(collection).as_bytes());
    }
    match keyspace.get_no_touch(key) {
        Some(entry) if number::parse_i64(entry.value).is_some() => reply.bulk(b"int"),
        Some(entry) if entry.value.len() <= EMBSTR_BYTES_MAX => reply.bulk(b"embstr"),
        Some(_) => reply.bulk(b"raw"),
        None => reply.null(),
    }
}

/// The name of the encoding that Redis 7.2 uses for a small or a large collection of this type.
fn encoding_of(collection: Collection<'_>) -> &'static str {
    let are_integers = || collection.iter().all(|member| number::parse_i64(member.name).is_some());
    let Some(kind) = collection.collection_type().kind() else { return "raw" };
    match (kind, collection.is_large()) {
        (Kind::Set, false) if are_integers() => "intset",
        (Kind::Stream, _) => "stream",
        (_, false) => "listpack",
        (Kind::Hash | Kind::Set, true) => "hashtable",
        (Kind::List, true) => "quicklist",
        (Kind::SortedSet, true) => "skiplist",
    }
}

/// OBJECT REFCOUNT: replies 1, since no value is shared; null for a missing key.
pub(super) fn refcount(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    match keyspace.get_no_touch(key_at(args, keyspace, 2)) {
        Some(_) => reply.integer(1),
        None => reply.null(),
    }
}

/// OBJECT FREQ: the estimated recent accesses of a hot key, or else the use count for eviction.
/// Redis refuses it without an LFU policy, which would keep `redis-cli --hotkeys` from working.
pub(super) fn freq(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 2);
    match keyspace.use_count(key) {
        Some(uses) => reply.integer(keyspace.recent_accesses(key).max(uses.into()) as i64),
        None => reply.null(),
    }
}

/// OBJECT IDLETIME: not supported, since entries store no access time.
pub(super) fn idletime(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    match keyspace.get_no_touch(key_at(args, keyspace, 2)) {
        Some(_) => BadArgument::IdleTimeNotTracked.write(reply),
        None => reply.null(),
    }
}

/// MEMORY USAGE key [SAMPLES count]: the entry's bytes as `used_memory` counts them, without the 8
/// bytes or so that point to it in the hash table.
pub(super) fn memory_usage(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    if let Err(error) = check_samples_option(args) {
        return error.write(reply);
    }
    match keyspace.entry_bytes(key_at(args, keyspace, 2)) {
        Some(bytes) => reply.integer(bytes as i64),
        None => reply.null(),
    }
}

/// Validates the SAMPLES option as Redis does, although nothing is sampled.
fn check_samples_option(args: &Args<'_>) -> Result<(), BadArgument> {
    let mut words = args.iter().skip(3);
    while let Some(option) = words.next() {
        match words.next() {
            Some(count)
                if option.eq_ignore_ascii_case(b"samples") && parse_integer(count)? >= 0 => {}
            _ => return Err(BadArgument::Syntax),
        }
    }
    Ok(())
}
