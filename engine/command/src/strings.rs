//! The string commands: GET, SET, APPEND, INCR and others.

pub(super) mod increx;
pub(super) mod lcs;
pub(super) mod metadata;
pub(super) mod msetex;

use piccolo_resp::{Args, Reply};
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::CollectionError;
use piccolo_store::keyspace::{Key, Keyspace};
use piccolo_store::{Entry, LONG_VALUE_BYTES_MIN, OUT_OF_LINE_BYTES_MIN};

use super::bad_argument::{BadArgument, parse_integer, write_wrong_type};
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

/// SETEX and PSETEX: `key ttl value`. `name` is the command's, for the error text.
pub(super) fn setex(
    call: &mut Call<'_, '_, '_>,
    unit: ExpiryUnit,
    name: &'static str,
) -> HandlerResult {
    let at = options::parse_expire_time(call.args.get(2), unit, call.keyspace.now(), name)?;
    put_unless_expired(call.key, call.args.get(3), Some(at), call.keyspace);
    call.reply.ok();
    Ok(())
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

pub(super) fn getex(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (validate_expiry, now) = (options::parse_getex(call.args)?, call.keyspace.now());
    let Some(entry) = call.keyspace.string(call.key)? else {
        call.reply.null();
        return Ok(());
    };
    let expiry = validate_expiry(now)?;
    call.reply.bulk(entry.value);
    match expiry {
        Expiry::At(at) if at <= now => _ = call.keyspace.remove(call.key),
        Expiry::At(at) => _ = call.keyspace.set_expires(call.key, Some(at)),
        Expiry::Never if entry.expires.is_some() => _ = call.keyspace.set_expires(call.key, None),
        Expiry::Never | Expiry::Unspecified | Expiry::Keep => {}
    }
    Ok(())
}

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`
pub(super) fn delex(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, key, ref mut keyspace, ref mut reply } = *call;
    let holds = match (args.len(), keyspace.get(key)) {
        (2, _) => true,
        (4, None) => {
            events::notify(keyspace, b'm', "keymiss", key);
            false
        }
        (4, Some(entry)) if entry.is_collection => return Err(BadArgument::ConditionOnCollection),
        (4, entry) => match options::parse_condition(args.get(2), Some(args.get(3))) {
            Some(condition) if condition.compares() => holds(condition, entry)?,
            _ => return Err(BadArgument::InvalidCondition),
        },
        _ => return Err(BadArgument::Arity("delex")),
    };
    reply.integer((holds && keyspace.remove(key)).into());
    Ok(())
}

pub(super) fn digest(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    match call.keyspace.string(call.key)? {
        Some(entry) => call.reply.bulk(&options::digest_of(entry.value)),
        None => call.reply.null(),
    }
    Ok(())
}

/// `DELIFEQ key value`
pub(super) fn delifeq(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let holds = holds(Condition::Equals(call.args.get(2)), call.keyspace.get(call.key))?;
    call.reply.integer((holds && call.keyspace.remove(call.key)).into());
    Ok(())
}

pub(super) fn strlen(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    call.reply.count(call.keyspace.string(call.key)?.map_or(0, |entry| entry.value.len()));
    Ok(())
}

pub(super) fn append(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let more = call.args.get(2);
    if more.is_empty()
        && let Ok(Some(Entry { expires, .. })) = call.keyspace.string(call.key)
    {
        // As in Redis, this counts as a modification for WATCH.
        call.keyspace.set_expires(call.key, expires);
    }
    overwrite_or_append(call.key, None, more, call.keyspace).map(|len| call.reply.integer(len))
}

pub(super) fn setrange(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (offset, patch) = (parse_integer(call.args.get(2))?, call.args.get(3));
    let offset = usize::try_from(offset).map_err(|_| BadArgument::OffsetOutOfRange)?;
    call.reply.integer(overwrite_or_append(call.key, Some(offset), patch, call.keyspace)?);
    Ok(())
}

/// GETRANGE, and SUBSTR, which is its old name.
pub(super) fn getrange(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (start, end) = (parse_integer(call.args.get(2))?, parse_integer(call.args.get(3))?);
    let value = call.keyspace.string(call.key)?.map_or(&b""[..], |entry| entry.value);
    call.reply.bulk(inclusive_substring(value, start, end));
    Ok(())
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

pub(super) fn incr(call: &mut Call<'_, '_, '_>, by: i64) -> HandlerResult {
    increment_integer(call.key, by, call.keyspace).map(|sum| call.reply.integer(sum))
}

pub(super) fn incrby(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    incr(call, parse_integer(call.args.get(2))?)
}

pub(super) fn decrby(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let by = parse_integer(call.args.get(2))?;
    incr(call, by.checked_neg().ok_or(BadArgument::DecrementOverflow)?)
}

/// Adds to the key's number in `long double` precision, 0 if the key is missing. Replies with the
/// stored text of the sum. Keeps the key's expiry and metadata.
pub(super) fn incrbyfloat(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let parse = |text| LongDouble::parse(text).ok_or(BadArgument::NotAFloat);
    let (value, expires) = match call.keyspace.string(call.key)? {
        Some(entry) => (parse(entry.value)?, entry.expires),
        None => (LongDouble::ZERO, None),
    };
    let sum = value.add(parse(call.args.get(2))?).ok_or(BadArgument::NotFinite)?.to_decimal();
    call.keyspace.put_value(call.key, sum.as_bytes(), expires);
    call.reply.bulk(sum.as_bytes());
    Ok(())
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
