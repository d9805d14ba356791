//! The key expiration commands: EXPIRE, TTL, PERSIST and their variants.

use piccolo_resp::{Args, Reply};
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::{Key, Keyspace};

use super::bad_argument::{BadArgument, parse_integer, write_integer};
use super::key_at;
use super::options::ExpiryUnit;

/// The reply of TTL and its variants for a key without an expiry.
const NO_EXPIRY_REPLY: i64 = -1;

/// The reply of TTL and its variants for a missing key.
const MISSING_KEY_REPLY: i64 = -2;

pub(super) fn expire(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_integer(set_expiry(ExpiryUnit::Seconds, "expire", args, keyspace), reply);
}

pub(super) fn pexpire(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_integer(set_expiry(ExpiryUnit::Millis, "pexpire", args, keyspace), reply);
}

pub(super) fn expireat(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_integer(set_expiry(ExpiryUnit::UnixSeconds, "expireat", args, keyspace), reply);
}

pub(super) fn pexpireat(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_integer(set_expiry(ExpiryUnit::UnixMillis, "pexpireat", args, keyspace), reply);
}

pub(super) fn ttl(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let now = keyspace.now();
    write_expiry(args, keyspace, reply, |at| to_seconds(at.0.saturating_sub(now.0)));
}

pub(super) fn pttl(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let now = keyspace.now();
    write_expiry(args, keyspace, reply, |at| at.0.saturating_sub(now.0) as i64);
}

pub(super) fn expiretime(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_expiry(args, keyspace, reply, |at| to_seconds(at.0));
}

pub(super) fn pexpiretime(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_expiry(args, keyspace, reply, |at| at.0 as i64);
}

pub(super) fn persist(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let had_expiry = keyspace.get(key).is_some_and(|entry| entry.expires.is_some());
    if had_expiry {
        keyspace.set_expires(key, None);
    }
    reply.integer(i64::from(had_expiry));
}

/// The NX, XX, GT and LT options of EXPIRE.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Conditions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl Conditions {
    pub(super) fn parse<'a>(words: impl Iterator<Item = &'a [u8]>) -> Result<Self, BadArgument> {
        let mut given = Self::default();
        for word in words {
            let flag = match word
                .as_array::<2>()
                .map(|it| it.map(|byte| byte.to_ascii_lowercase()))
                .as_ref()
            {
                Some(b"nx") => &mut given.nx,
                Some(b"xx") => &mut given.xx,
                Some(b"gt") => &mut given.gt,
                Some(b"lt") => &mut given.lt,
                _ => {
                    return Err(BadArgument::UnsupportedOption(
                        String::from_utf8_lossy(word).into_owned(),
                    ));
                }
            };
            *flag = true;
        }
        if given.nx && (given.xx || given.gt || given.lt) {
            return Err(BadArgument::NxWithOthers);
        }
        if given.gt && given.lt {
            return Err(BadArgument::GtWithLt);
        }
        Ok(given)
    }

    /// Whether the conditions allow changing the expiry from `old` (`None`: no expiry) to `new`.
    pub(super) fn allow(self, old: Option<i64>, new: i64) -> bool {
        !(self.nx && old.is_some()
            || self.xx && old.is_none()
            || self.gt && old.is_none_or(|old| new <= old)
            || self.lt && old.is_some_and(|old| new >= old))
    }
}

/// Runs a command of the EXPIRE family; a time in the past deletes the key. Returns the reply: 1,
/// or 0 if the key is missing or a condition fails. `name` is for the error text.
fn set_expiry(
    unit: ExpiryUnit,
    name: &'static str,
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
) -> Result<i64, BadArgument> {
    let key = key_at(args, keyspace, 1);
    let conditions = Conditions::parse(args.iter().skip(3))?;
    let number = parse_integer(args.get(2))?;
    let at =
        unit.unix_millis(number, keyspace.now()).ok_or(BadArgument::InvalidExpireTime(name))?;
    Ok(i64::from(expire_at(key, at, conditions, keyspace)))
}

/// Sets the key's expiry to `at`, or deletes the key if that time has passed. Returns whether the
/// key existed and the conditions held.
fn expire_at(key: Key<'_>, at: i64, conditions: Conditions, keyspace: &mut Keyspace<'_>) -> bool {
    let now = keyspace.now();
    let Some(entry) = keyspace.get(key) else { return false };
    if !conditions.allow(entry.expires.map(|at| at.0 as i64), at) {
        return false;
    }
    match u64::try_from(at) {
        Ok(at) if at > now.0 => keyspace.set_expires(key, Some(UnixMillis(at))),
        _ => keyspace.remove(key),
    }
}

/// Replies with `as_number` of the key's expiry, -1 if it has none, or -2 if the key is missing.
/// Does not count as an access for eviction.
fn write_expiry(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    as_number: impl FnOnce(UnixMillis) -> i64,
) {
    let key = key_at(args, keyspace, 1);
    reply.integer(match keyspace.get_no_touch(key) {
        None => MISSING_KEY_REPLY,
        Some(entry) => entry.expires.map_or(NO_EXPIRY_REPLY, as_number),
    });
}

/// Rounds to the nearest second, like Redis.
pub(super) fn to_seconds(millis: u64) -> i64 {
    (millis.saturating_add(500) / 1000) as i64
}
