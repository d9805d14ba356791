//! DUMP and RESTORE, with the payloads of Redis and Valkey.

mod module;

use piccolo_rdb::Format;
use piccolo_rdb::encode::{self, ExpiringHash};
use piccolo_rdb::payload::{self, Elements, Limits, PayloadError, Value, ensure};
use piccolo_resp::Args;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{Collection, Editor, Kind, OwnedCollection};
use piccolo_store::keyspace::Keyspace;

use crate::arguments::is_keyword;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult, slot};
use crate::collections::reply_format::count_if_all_fit_reply;
use crate::collections::score;
use crate::events::{self, Event};
use crate::order::Order;
use crate::row::{Row, commands, tip};
use crate::streams;

/// The limit for a value outside of its payload, which bounds the time and memory of a command.
const DECODED_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 4 * VALUE_BYTES_MAX };
/// Entries store no access time: a lower IDLETIME counts as one use, and any other as none.
const RECENT_USE_SECONDS: i64 = 60;

pub(super) const ROWS: &[Row] = commands! {
    "dump" 2 [READONLY MAY_TAKE_LONG] (1 1 1) Generic "2.6.0" slot!(dump),
        "Serialize the value of a key",
        tips: &[tip::NONDETERMINISTIC],
        note: "See [DUMP and RESTORE](../operations/moving-keys.md#dump-and-restore).";
    "piccolo.dump" 3 [READONLY MAY_TAKE_LONG] (1 1 1) Generic "7.0.0" slot!(dump),
        "Serialize the value of a key for a given server",
        tips: &[tip::NONDETERMINISTIC],
        note: "See [DUMP and RESTORE](../operations/moving-keys.md#dump-and-restore).";
    "restore" -4 [WRITE DENYOOM DANGEROUS MAY_TAKE_LONG] (1 1 1) Generic "2.6.0" slot!(restore),
        "Create a key from a serialized value",
        key_flags: &["OW update"], event: Event::ByHandler,
        note: "`IDLETIME` and `FREQ` set the key's use count for eviction. `MERGE` \
            [adds to a stream](../operations/moving-keys.md#restoring-a-stream-in-parts).",
        order: Order::WRITE;
    "restore-asking" -4 [WRITE DENYOOM ASKING DANGEROUS MAY_TAKE_LONG] (1 1 1) Generic "3.0.0"
        slot!(restore),
        "RESTORE, as the MIGRATE of a Redis Cluster node sends it",
        key_flags: &["OW update"], event: Event::ByHandler;
};

/// DUMP `key`, or PICCOLO.DUMP `key format`
fn dump(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let format = parse_format(call.args, 2)?;
    call.keyspace.get(call.key);
    write_payload(call, format)
}

/// The format in argument `at`, if there is such an argument.
pub(crate) fn parse_format(args: &Args<'_>, at: usize) -> Result<Option<Format>, BadArgument> {
    let error =
        BadArgument::InvalidRestoreValue("format, must be one such as redis-7.0 or valkey-9.1");
    args.iter().nth(at).map(|name| Format::named(name).ok_or(error)).transpose()
}

/// Writes the payload of a key that was just looked up, or null.
pub(crate) fn write_payload(call: &mut Call<'_, '_, '_>, format: Option<Format>) -> HandlerResult {
    let Call { key, ref mut keyspace, ref mut reply, .. } = *call;
    let payload = if let Some(string) = keyspace.peek_string(key) {
        payload::build(|to| encode::string(string, to))
    } else if let Some(collection) = keyspace.peek(key)?.filter(|it| !it.is_empty()) {
        dump_collection(
            collection,
            streams::SkippedReads::of(keyspace, key),
            keyspace.now(),
            format,
        )?
    } else {
        reply.null();
        return Ok(());
    };
    // No longer payload fits into a RESTORE.
    if payload.len() > VALUE_BYTES_MAX {
        return Err(PayloadError::TooLarge.into());
    }
    count_if_all_fit_reply(std::iter::once(payload.len()), reply)?;
    reply.bulk(&payload);
    Ok(())
}

fn dump_collection(
    collection: Collection<'_>,
    skipped: streams::SkippedReads<'_>,
    now: UnixMillis,
    format: Option<Format>,
) -> Result<Vec<u8>, PayloadError> {
    if collection.uncompressed_bytes() > DECODED_BYTES_MAX {
        return Err(PayloadError::TooLarge);
    }
    let (count, all) = (collection.len(), || collection.iter());
    let Some(kind) = collection.collection_type().kind() else {
        return module::to_payload(collection, format);
    };
    let payload = match kind {
        Kind::List => payload::build(|to| encode::list(count, all().map(|it| it.name), to)),
        Kind::Set => payload::build(|to| encode::set(count, all().map(|it| it.name), to)),
        Kind::SortedSet => payload::build(|to| {
            encode::sorted_set(count, all().map(|it| (it.name, it.score())), to)
        }),
        Kind::Hash if collection.has_expiring_fields() => {
            dump_expiring_hash(collection, format.unwrap_or(Format::Valkey9))?
        }
        Kind::Hash => {
            payload::build(|to| encode::hash(count, all().map(|it| [it.name, it.value]), to))
        }
        Kind::Stream => streams::dump::to_payload(collection, skipped, now, format)?,
    };
    payload::check_total_size(&payload, kind, count, DECODED_BYTES_MAX)?;
    Ok(payload)
}

fn dump_expiring_hash(hash: Collection<'_>, format: Format) -> Result<Vec<u8>, PayloadError> {
    let fields = hash.iter_with_expiry().map(|(it, at)| ([it.name, it.value], at.map(|at| at.0)));
    let times = fields.clone().filter_map(|(_, at)| at);
    let Some((first, last)) = times.map(|at| (at, at)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    else {
        // All fields with a TTL have expired, and are hidden.
        return Ok(payload::build(|to| encode::hash(hash.len(), fields.map(|it| it.0), to)));
    };
    let encoder = ExpiringHash::new(format, first..=last)
        .ok_or(PayloadError::NotInFormat(format, "the TTLs of this hash's fields"))?;
    Ok(payload::build(|to| {
        let value_type = encoder.start(hash.len(), to);
        fields.for_each(|(field, at)| encoder.field(field, at, to));
        value_type
    }))
}

/// `key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ frequency]`, or
/// `key 0 payload MERGE`
fn restore(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    if call.args.len() == 5 && is_keyword(call.args.get(4), "merge") {
        return merge(call);
    }
    let Call { args, key, ref mut keyspace, ref mut reply } = *call;
    let (options, now) = (RestoreOptions::parse(args)?, keyspace.now());
    if keyspace.inspect(key).is_some() && !options.replaces {
        return Err(BadArgument::BusyKey);
    }
    let expires = options.parse_expiry(args.get(2), now)?;
    let value = decode(args.get(3), keyspace)?;
    reply.ok();
    let has_no_live_field = matches!(&value, Decoded::Collection(it) if it.read().is_empty());
    if has_no_live_field || expires.is_some_and(|at| at <= now) {
        if keyspace.remove(key) {
            events::notify(keyspace, b'g', "del", key);
        }
        return Ok(());
    }
    match value {
        Decoded::String(string) => keyspace.put(key, &string, expires),
        Decoded::Collection(collection) => keyspace.put_collection(key, collection, expires),
    }
    if let Some(count) = options.use_count {
        keyspace.set_use_count(key, count);
    }
    // Valkey deletes an existing key first, so the key is always new.
    events::notify(keyspace, b'n', "new", key);
    events::notify(keyspace, b'g', "restore", key);
    Ok(())
}

/// Restores a further part of a stream. Redis' commands cannot do that: none sets the times of a
/// consumer, or makes a deleted entry pending.
fn merge(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    if parse_integer(call.args.get(2))? != 0 {
        return Err(BadArgument::InvalidRestoreValue("TTL value, must be 0 with MERGE"));
    }
    match decode(call.args.get(3), call.keyspace)? {
        Decoded::Collection(part) if part.read().collection_type() == Kind::Stream => {
            streams::dump::merge(part.read(), call.keyspace, call.key)?;
        }
        _ => return Err(BadArgument::InvalidRestoreValue("payload, MERGE needs a stream")),
    }
    events::notify(call.keyspace, b'g', "restore", call.key);
    call.reply.ok();
    Ok(())
}

#[derive(Default)]
struct RestoreOptions {
    replaces: bool,
    is_ttl_absolute: bool,
    /// From IDLETIME or FREQ.
    use_count: Option<u8>,
}

impl RestoreOptions {
    fn parse(args: &Args<'_>) -> Result<Self, BadArgument> {
        const EVICTION_HINTS: [(&str, i64, &str); 2] = [
            ("IDLETIME", i64::MAX, "IDLETIME value, must be >= 0"),
            ("FREQ", 255, "FREQ value, must be >= 0 and <= 255"),
        ];
        let (mut options, mut words, mut given_hint) = (Self::default(), args.iter().skip(4), None);
        while let Some(word) = words.next() {
            if is_keyword(word, "replace") {
                options.replaces = true;
            } else if is_keyword(word, "absttl") {
                options.is_ttl_absolute = true;
            } else {
                let hint = EVICTION_HINTS.into_iter().find(|(name, ..)| is_keyword(word, name));
                let hint = hint.filter(|hint| given_hint.get_or_insert(*hint) == hint);
                let ((name, max, error), value) =
                    hint.zip(words.next()).ok_or(BadArgument::Syntax)?;
                let value = parse_integer(value)?;
                if !(0..=max).contains(&value) {
                    return Err(BadArgument::InvalidRestoreValue(error));
                }
                let is_recent = value < RECENT_USE_SECONDS;
                options.use_count =
                    Some(if name == "FREQ" { value as u8 } else { is_recent.into() });
            }
        }
        Ok(options)
    }

    fn parse_expiry(&self, ttl: &[u8], now: UnixMillis) -> Result<Option<UnixMillis>, BadArgument> {
        let at = match parse_integer(ttl)? {
            ..0 => return Err(BadArgument::InvalidRestoreValue("TTL value, must be >= 0")),
            0 => return Ok(None),
            at if self.is_ttl_absolute => at,
            ttl => {
                ttl.checked_add_unsigned(now.0).ok_or(BadArgument::InvalidExpireTime("restore"))?
            }
        };
        Ok(Some(UnixMillis(at as u64)))
    }
}

/// A value that is not stored yet.
enum Decoded {
    String(Vec<u8>),
    Collection(OwnedCollection),
}

fn decode(payload: &[u8], keyspace: &Keyspace<'_>) -> Result<Decoded, BadArgument> {
    // Compression must not take a node further beyond its memory limit than other commands can.
    let value_bytes_max = keyspace.value_bytes_max();
    let string_bytes_max = keyspace.free_bytes().min(DECODED_BYTES_MAX).max(value_bytes_max);
    let limits = Limits { string_bytes_max, total_bytes_max: DECODED_BYTES_MAX };
    if let Some(value) = payload::decode_module(payload, limits, value_bytes_max)? {
        return module::build(&value, keyspace).map(Decoded::Collection);
    }
    let (collection, result) = match payload::decode(payload, limits)? {
        Value::String(it) if it.len() > value_bytes_max => {
            return Err(PayloadError::TooLarge.into());
        }
        Value::String(string) => return Ok(Decoded::String(string)),
        Value::Collection(elements) => {
            keyspace.build(elements.kind(), |editor| add_all(elements, keyspace, editor))
        }
        Value::Stream(reader) => {
            keyspace.build(Kind::Stream, |editor| streams::dump::restore(reader, editor))
        }
    };
    result?;
    Ok(Decoded::Collection(collection))
}

/// Skips hash fields that have expired. A repeated field or member is an error.
fn add_all(
    elements: Elements<'_>,
    keyspace: &Keyspace<'_>,
    to: &mut Editor<'_>,
) -> Result<(), PayloadError> {
    let (kind, now, bytes_max) = (elements.kind(), keyspace.now(), keyspace.value_bytes_max());
    elements.read(|name, value, expiry| match kind {
        _ if name.len() + value.len() > bytes_max => Err(PayloadError::TooLarge),
        Kind::List => {
            to.insert(to.read().len(), name);
            Ok(())
        }
        Kind::Set => ensure(to.add(name)),
        Kind::SortedSet => {
            ensure(score::parse(value).is_some_and(|score| to.set_score(name, score).is_none()))
        }
        Kind::Hash | Kind::Stream => match expiry.map(|at| UnixMillis(at.max(0) as u64)) {
            Some(at) if at <= now => Ok(()),
            at => ensure(to.set_with_expiry(name, value, at)),
        },
    })
}

#[cfg(test)]
mod tests;
