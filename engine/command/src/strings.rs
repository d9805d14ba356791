//! The string commands: GET, SET, APPEND, INCR and others.

pub(super) mod increx;
pub(super) mod lcs;
pub(super) mod msetex;

use piccolo_resp::{Args, Reply};
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::CollectionError;
use piccolo_store::keyspace::{Key, Keyspace};
use piccolo_store::{Entry, LONG_VALUE_BYTES_MIN, OUT_OF_LINE_BYTES_MIN};

use super::bad_argument::{BadArgument, parse_integer, write_integer, write_wrong_type};
use super::call::{Call, HandlerResult};
use super::long_double::LongDouble;
use super::options::{self, Condition, DIGEST_BYTES, Expiry, ExpiryUnit, Options};
use super::{events, key_at};

pub(super) fn get(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_value(keyspace, key_at(args, keyspace, 1), reply);
}

pub(super) fn set(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    if args.len() == 3 {
        keyspace.put(key, args.get(2), None);
        return reply.ok();
    }
    match Options::parse_set(args, keyspace.now()) {
        Ok(options) => set_with_options(key, args.get(2), &options, keyspace, reply),
        Err(error) => error.write(reply),
    }
}

pub(super) fn setnx(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let missing = keyspace.get(key).is_none();
    if missing {
        keyspace.put(key, args.get(2), None);
    }
    reply.integer(i64::from(missing));
}

pub(super) fn setex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    set_with_ttl(ExpiryUnit::Seconds, "setex", args, keyspace, reply);
}

pub(super) fn psetex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    set_with_ttl(ExpiryUnit::Millis, "psetex", args, keyspace, reply);
}

pub(super) fn getset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let options = Options {
        condition: Condition::Always,
        returns_old_value: true,
        expiry: Expiry::Unspecified,
    };
    set_with_options(key_at(args, keyspace, 1), args.get(2), &options, keyspace, reply);
}

pub(super) fn getdel(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    if write_value(keyspace, key, reply) {
        keyspace.remove(key);
    }
}

pub(super) fn getex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let validate_expiry = match options::parse_getex(args) {
        Ok(validate_expiry) => validate_expiry,
        Err(error) => return error.write(reply),
    };
    let now = keyspace.now();
    let Some(entry) = keyspace.get(key) else { return reply.null() };
    if entry.is_collection {
        return write_wrong_type(reply);
    }
    let expiry = match validate_expiry(now) {
        Ok(expiry) => expiry,
        Err(error) => return error.write(reply),
    };
    reply.bulk(entry.value);
    let had_expiry = entry.expires.is_some();
    match expiry {
        Expiry::At(at) if at <= now => {
            keyspace.remove(key);
        }
        Expiry::At(at) => {
            keyspace.set_expires(key, Some(at));
        }
        Expiry::Never if had_expiry => {
            keyspace.set_expires(key, None);
        }
        Expiry::Never | Expiry::Unspecified | Expiry::Keep => {}
    }
}

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`
pub(super) fn delex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let result = match (args.len(), keyspace.get(key)) {
        (2, _) => Ok(true),
        (4, None) => {
            events::notify(keyspace, b'm', "keymiss", key);
            Ok(false)
        }
        (4, Some(entry)) if entry.is_collection => Err(BadArgument::ConditionOnCollection),
        (4, entry) => match options::parse_condition(args.get(2), Some(args.get(3))) {
            Some(condition) if condition.compares() => holds(condition, entry),
            _ => Err(BadArgument::InvalidCondition),
        },
        _ => Err(BadArgument::Arity("delex")),
    };
    write_integer(result.map(|holds| (holds && keyspace.remove(key)).into()), reply);
}

pub(super) fn digest(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    match call.keyspace.string(call.key)? {
        Some(entry) => call.reply.bulk(&options::digest_of(entry.value)),
        None => call.reply.null(),
    }
    Ok(())
}

/// `DELIFEQ key value`
pub(super) fn delifeq(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    write_integer(remove_if(Condition::Equals(args.get(2)), key, keyspace), reply);
}

pub(super) fn strlen(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let Ok(entry) = keyspace.string(key_at(args, keyspace, 1)) else {
        return write_wrong_type(reply);
    };
    reply.integer(entry.map_or(0, |entry| entry.value.len() as i64));
}

pub(super) fn append(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (key, more) = (key_at(args, keyspace, 1), args.get(2));
    if more.is_empty()
        && let Ok(Some(Entry { expires, .. })) = keyspace.string(key)
    {
        // As in Redis, this counts as a modification for WATCH.
        keyspace.set_expires(key, expires);
    }
    write_integer(overwrite_or_append(key, None, more, keyspace), reply);
}

pub(super) fn setrange(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (key, patch) = (key_at(args, keyspace, 1), args.get(3));
    let result = parse_integer(args.get(2))
        .and_then(|offset| usize::try_from(offset).map_err(|_| BadArgument::OffsetOutOfRange))
        .and_then(|offset| overwrite_or_append(key, Some(offset), patch, keyspace));
    write_integer(result, reply);
}

pub(super) fn getrange(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let (start, end) = match (parse_integer(args.get(2)), parse_integer(args.get(3))) {
        (Ok(start), Ok(end)) => (start, end),
        (Err(error), _) | (_, Err(error)) => return error.write(reply),
    };
    let Ok(entry) = keyspace.string(key) else { return write_wrong_type(reply) };
    let value = entry.map_or(&b""[..], |entry| entry.value);
    reply.bulk(inclusive_substring(value, start, end));
}

/// The old name of GETRANGE.
pub(super) fn substr(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    getrange(args, keyspace, reply);
}

/// Writes the key's string, or null, as the reply. Returns false after a WRONGTYPE error.
#[inline]
fn write_value(keyspace: &mut Keyspace<'_>, key: Key<'_>, reply: &mut Reply<'_>) -> bool {
    match keyspace.get(key) {
        Some(entry) if entry.is_collection => {
            write_wrong_type(reply);
            return false;
        }
        Some(entry) if entry.value.len() < OUT_OF_LINE_BYTES_MIN => reply.bulk(entry.value),
        Some(_) => write_out_of_line_value(keyspace, key, reply),
        None => reply.null(),
    }
    true
}

/// Below the size of a long value, a copy costs less than further writes to the socket.
#[cold]
fn write_out_of_line_value(keyspace: &Keyspace<'_>, key: Key<'_>, reply: &mut Reply<'_>) {
    let value = keyspace.long_value(key).expect("a string of this size is stored out of line");
    if value.len() >= LONG_VALUE_BYTES_MIN || reply.shares_without_extra_write() {
        reply.shared(value);
    } else {
        reply.bulk(value);
    }
}

/// Deletes the key if it exists and the condition holds. Returns 1 if it was deleted, else 0.
fn remove_if(
    condition: Condition<'_>,
    key: Key<'_>,
    keyspace: &mut Keyspace<'_>,
) -> Result<i64, BadArgument> {
    Ok((holds(condition, keyspace.get(key))? && keyspace.remove(key)).into())
}

/// Whether the condition holds for `entry`. A comparison with a collection is WRONGTYPE.
#[inline]
fn holds(condition: Condition<'_>, entry: Option<Entry<'_>>) -> Result<bool, BadArgument> {
    match (condition, entry) {
        (_, Some(entry)) if condition.compares() && entry.is_collection => {
            Err(CollectionError::WrongType.into())
        }
        (Condition::DigestEquals(digest) | Condition::DigestDiffers(digest), Some(_))
            if digest.len() != DIGEST_BYTES =>
        {
            Err(BadArgument::DigestLength)
        }
        _ => Ok(condition.holds(entry.map(|entry| entry.value))),
    }
}

/// SET with options: writes the value if the condition holds; an expiry in the past deletes the
/// key. Replies with the old value for GET, and otherwise OK, or null if the condition fails.
fn set_with_options(
    key: Key<'_>,
    value: &[u8],
    options: &Options<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    let old = keyspace.get(key);
    let holds = match holds(options.condition, old) {
        Ok(holds) => holds,
        Err(error) => return error.write(reply),
    };
    match old {
        Some(old) if options.returns_old_value && old.is_collection => {
            return write_wrong_type(reply);
        }
        Some(old) if options.returns_old_value => reply.bulk(old.value),
        None if options.returns_old_value => reply.null(),
        _ if holds => reply.ok(),
        _ => reply.null(),
    }
    if holds {
        let expires = match options.expiry {
            Expiry::At(at) => Some(at),
            Expiry::Keep => old.and_then(|entry| entry.expires),
            Expiry::Unspecified | Expiry::Never => None,
        };
        put_unless_expired(key, value, expires, keyspace);
    }
}

/// SETEX and PSETEX: `key ttl value`. `name` is the command's, for the error text.
fn set_with_ttl(
    unit: ExpiryUnit,
    name: &'static str,
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    let key = key_at(args, keyspace, 1);
    match options::parse_expire_time(args.get(2), unit, keyspace.now(), name) {
        Ok(at) => {
            put_unless_expired(key, args.get(3), Some(at), keyspace);
            reply.ok();
        }
        Err(error) => error.write(reply),
    }
}

/// Writes the entry, or deletes the key if `expires` has already passed.
fn put_unless_expired(
    key: Key<'_>,
    value: &[u8],
    expires: Option<UnixMillis>,
    keyspace: &mut Keyspace<'_>,
) {
    if expires.is_some_and(|at| at <= keyspace.now()) {
        keyspace.remove(key);
    } else {
        keyspace.put(key, value, expires);
    }
}

/// Overwrites the value with `patch` at `offset`, or appends if there is no offset. A gap is filled
/// with zeros. Returns the new length. An empty patch at an offset changes nothing.
pub(super) fn overwrite_or_append(
    key: Key<'_>,
    offset: Option<usize>,
    patch: &[u8],
    keyspace: &mut Keyspace<'_>,
) -> Result<i64, BadArgument> {
    let bytes_max = keyspace.value_bytes_max();
    let old = keyspace.string(key)?;
    let old_bytes = old.map_or(0, |entry| entry.value.len());
    if patch.is_empty() && (offset.is_some() || old.is_some()) {
        return Ok(old_bytes as i64);
    }
    let start = offset.unwrap_or(old_bytes);
    let end = start.checked_add(patch.len()).filter(|end| *end <= bytes_max);
    let end = end.ok_or(BadArgument::StringTooLong)?;
    keyspace.patch(key, start, patch);
    Ok(end.max(old_bytes) as i64)
}

/// The bytes from `start` to `end` inclusive. Negative indices count from the end.
fn inclusive_substring(value: &[u8], start: i64, end: i64) -> &[u8] {
    if start < 0 && end < 0 && start > end {
        return b"";
    }
    let bytes = value.len() as i64;
    let from_start = |index: i64| if index < 0 { (bytes + index).max(0) } else { index };
    let (start, end) = (from_start(start), from_start(end).min(bytes - 1));
    if start > end { b"" } else { &value[start as usize..=end as usize] }
}

pub(super) fn incr(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_integer(increment_integer(key_at(args, keyspace, 1), 1, keyspace), reply);
}

pub(super) fn decr(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_integer(increment_integer(key_at(args, keyspace, 1), -1, keyspace), reply);
}

pub(super) fn incrby(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    write_integer(
        parse_integer(args.get(2)).and_then(|by| increment_integer(key, by, keyspace)),
        reply,
    );
}

pub(super) fn decrby(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let by = parse_integer(args.get(2))
        .and_then(|by| by.checked_neg().ok_or(BadArgument::DecrementOverflow));
    write_integer(by.and_then(|by| increment_integer(key, by, keyspace)), reply);
}

pub(super) fn incrbyfloat(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    match increment_float(key_at(args, keyspace, 1), args.get(2), keyspace) {
        Ok(text) => reply.bulk(text.as_bytes()),
        Err(error) => error.write(reply),
    }
}

/// Adds `by` to the key's integer, 0 if the key is missing, and returns the sum. Keeps the key's
/// expiry and metadata.
pub(super) fn increment_integer(
    key: Key<'_>,
    by: i64,
    keyspace: &mut Keyspace<'_>,
) -> Result<i64, BadArgument> {
    let (value, expires) = match keyspace.string(key)? {
        Some(entry) => (parse_integer(entry.value)?, entry.expires),
        None => (0, None),
    };
    let value = value.checked_add(by).ok_or(BadArgument::Overflow)?;
    keyspace.put_value(key, itoa::Buffer::new().format(value).as_bytes(), expires);
    Ok(value)
}

/// Adds `by` to the key's number in `long double` precision, 0 if the key is missing. Returns the
/// stored text of the sum. Keeps the key's expiry and metadata.
fn increment_float(
    key: Key<'_>,
    by: &[u8],
    keyspace: &mut Keyspace<'_>,
) -> Result<String, BadArgument> {
    let parse = |text| LongDouble::parse(text).ok_or(BadArgument::NotAFloat);
    let (value, expires) = match keyspace.string(key)? {
        Some(entry) => (parse(entry.value)?, entry.expires),
        None => (LongDouble::ZERO, None),
    };
    let sum = value.add(parse(by)?).ok_or(BadArgument::NotFinite)?;
    let text = sum.to_decimal();
    keyspace.put_value(key, text.as_bytes(), expires);
    Ok(text)
}
