//! The commands on the expiry of hash fields, and HGETDEL, which shares their syntax.

mod arguments;

use piccolo_resp::Reply;
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::Editor;
use piccolo_store::collection::Kind::Hash;

use super::reply_format::check_popped_fit;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult, slot};
use crate::events::{self, Event};
use crate::expiry::Conditions;
use crate::options::{Expiry, ExpiryUnit};
use crate::order::Order;
use crate::row::{Row, commands};
use arguments::{Fields, Options, parse_time};

pub(crate) const ROWS: &[Row] = commands! {
    "hexpire" -6 [WRITE FAST] (1 1 1) Hash "7.4.0"
        slot!(hexpire, ExpiryUnit::Seconds, "hexpire"),
        "Set the time to live of fields in seconds",
        key_flags: &["RW update"], event: Event::ByHandler;
    "hpexpire" -6 [WRITE FAST] (1 1 1) Hash "7.4.0"
        slot!(hexpire, ExpiryUnit::Millis, "hpexpire"),
        "Set the time to live of fields in milliseconds",
        key_flags: &["RW update"], event: Event::ByHandler;
    "hexpireat" -6 [WRITE FAST] (1 1 1) Hash "7.4.0"
        slot!(hexpire, ExpiryUnit::UnixSeconds, "hexpireat"),
        "Set the expiry of fields as a Unix time in seconds",
        key_flags: &["RW update"], event: Event::ByHandler;
    "hpexpireat" -6 [WRITE FAST] (1 1 1) Hash "7.4.0"
        slot!(hexpire, ExpiryUnit::UnixMillis, "hpexpireat"),
        "Set the expiry of fields as a Unix time in milliseconds",
        key_flags: &["RW update"], event: Event::ByHandler;
    "httl" -5 [READONLY FAST] (1 1 1) Hash "7.4.0" slot!(httl, ExpiryUnit::Seconds),
        "Get the time to live of fields in seconds";
    "hpttl" -5 [READONLY FAST] (1 1 1) Hash "7.4.0" slot!(httl, ExpiryUnit::Millis),
        "Get the time to live of fields in milliseconds";
    "hexpiretime" -5 [READONLY FAST] (1 1 1) Hash "7.4.0" slot!(httl, ExpiryUnit::UnixSeconds),
        "Get the expiry of fields as a Unix time in seconds";
    "hpexpiretime" -5 [READONLY FAST] (1 1 1) Hash "7.4.0" slot!(httl, ExpiryUnit::UnixMillis),
        "Get the expiry of fields as a Unix time in milliseconds";
    "hpersist" -5 [WRITE FAST] (1 1 1) Hash "7.4.0" slot!(hpersist),
        "Remove the expiry of fields",
        key_flags: &["RW update"];
    "hgetex" -5 [WRITE FAST] (1 1 1) Hash "8.0.0" slot!(hgetex),
        "Get the values of fields, and set or remove their expiry",
        event: Event::ByHandler, keymiss: true,
        note: "Needs write permission for the key, as in Redis.";
    "hsetex" -6 [WRITE DENYOOM FAST] (1 1 1) Hash "8.0.0" slot!(hsetex),
        "Set the values of fields with their expiry",
        key_flags: &["RW insert"], event: Event::ByHandler, order: Order::ACQUIRE_IF_NX;
    "hgetdel" -5 [WRITE FAST] (1 1 1) Hash "8.0.0" slot!(hgetdel),
        "Get the values of fields, and remove the fields",
        key_flags: &["RW access delete"], event: Event::Edit("hdel"),
        order: Order::REMOVAL.returning_data();
};

// The replies for one field.
const NO_SUCH_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const CONDITION_FAILED: i64 = 0;
const UPDATED: i64 = 1;
const DELETED: i64 = 2;

/// What a command does to each of its fields that exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Update {
    Nothing,
    Persist,
    ExpireAt(UnixMillis),
    Delete,
}

impl Update {
    /// A time that has passed deletes the field.
    fn of(expiry: Expiry, now: UnixMillis) -> Self {
        match expiry {
            Expiry::Unspecified | Expiry::Keep => Self::Nothing,
            Expiry::Never => Self::Persist,
            Expiry::At(at) if at > now => Self::ExpireAt(at),
            Expiry::At(_) => Self::Delete,
        }
    }

    /// Updates a field whose expiry time is `old`. Returns whether that is a change.
    fn apply(self, hash: &mut Editor<'_>, name: &[u8], old: Option<UnixMillis>) -> bool {
        match self {
            Self::Persist if old.is_some() => hash.set_expiry(name, None),
            Self::Nothing | Self::Persist => return false,
            Self::ExpireAt(at) => hash.set_expiry(name, Some(at)),
            Self::Delete => return hash.remove(name),
        }
        true
    }

    /// Reports the events for `count` updated fields, and counts deleted fields as expired.
    fn report(self, call: &mut Call<'_, '_, '_>, count: usize) {
        if self == Self::Delete {
            call.keyspace.count_expired_fields(count);
        }
        let name = match self {
            _ if count == 0 || !call.keyspace.collects_events() => return,
            Self::Nothing => return,
            Self::Persist => "hpersist",
            Self::ExpireAt(_) => "hexpire",
            Self::Delete => "hexpired",
        };
        events::notify(call.keyspace, b'h', name, call.key);
        if matches!(call.keyspace.peek(call.key), Ok(None)) {
            events::notify(call.keyspace, b'g', "del", call.key);
        }
    }
}

/// `key time [NX | XX | GT | LT] FIELDS count field ...`
fn hexpire(call: &mut Call<'_, '_, '_>, unit: ExpiryUnit, command: &'static str) -> HandlerResult {
    let (fields, conditions) =
        Fields::parse_with_options(call.args, (3, 1), |words| Conditions::parse(words))?;
    let now = call.keyspace.now();
    let at = parse_time(call.args.get(2), unit, now, command)?;
    let (update, mut count) = (Update::of(Expiry::At(at), now), 0);
    call.reply.array(fields.names().len());
    call.keyspace.alter(call.key, Hash, |hash| {
        for name in fields.names() {
            if conditions == Conditions::default() && update != Update::Delete {
                let exists = hash.set_expiry_if_exists(name, at);
                count += usize::from(exists);
                call.reply.integer(if exists { UPDATED } else { NO_SUCH_FIELD });
                continue;
            }
            call.reply.integer(match hash.read().get_with_expiry(name) {
                Some((_, old)) if conditions.allow(old.map(|old| old.0 as i64), at.0 as i64) => {
                    count += usize::from(update.apply(hash, name, old));
                    if update == Update::Delete { DELETED } else { UPDATED }
                }
                Some(_) => CONDITION_FAILED,
                None => NO_SUCH_FIELD,
            });
        }
    })?;
    update.report(call, count);
    Ok(())
}

/// `key FIELDS count field ...`
fn httl(call: &mut Call<'_, '_, '_>, unit: ExpiryUnit) -> HandlerResult {
    let (fields, now) = (Fields::parse(call.args, BadArgument::Syntax)?, call.keyspace.now());
    let in_unit = |at| unit.number_of(at, now);
    let hash = call.keyspace.collection(call.key, Hash)?;
    call.reply.array(fields.names().len());
    for found in fields.names().map(|name| hash.get_with_expiry(name)) {
        call.reply.integer(found.map_or(NO_SUCH_FIELD, |(_, at)| at.map_or(NO_EXPIRY, in_unit)));
    }
    Ok(())
}

/// `key FIELDS count field ...`
fn hpersist(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let fields = Fields::parse(call.args, BadArgument::FieldCount)?;
    call.reply.array(fields.names().len());
    Ok(call.keyspace.alter(call.key, Hash, |hash| {
        for name in fields.names() {
            call.reply.integer(match hash.read().get_with_expiry(name).map(|(_, old)| old) {
                Some(old) if Update::Persist.apply(hash, name, old) => UPDATED,
                Some(_) => NO_EXPIRY,
                None => NO_SUCH_FIELD,
            });
        }
    })?)
}

/// `key [EX time | PX time | EXAT time | PXAT time | PERSIST] FIELDS count field ...`
fn hgetex(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (fields, options) =
        Fields::parse_with_options(call.args, (2, 1), |words| Options::parse(words, false))?;
    let now = call.keyspace.now();
    let (update, count) = call.keyspace.alter(call.key, Hash, |hash| {
        let update = Update::of(options.expiry(now, "hgetex")?, now);
        get_and_update(hash, &fields, update, call.reply).map(|count| (update, count))
    })??;
    update.report(call, count);
    Ok(())
}

/// `key FIELDS count field ...`
fn hgetdel(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let fields = Fields::parse(call.args, BadArgument::FieldCount)?;
    call.keyspace.alter(call.key, Hash, |hash| {
        get_and_update(hash, &fields, Update::Delete, call.reply).map(drop)
    })?
}

/// Replies with the values of the fields, updates them, and returns how many have changed. If the
/// reply would be too long, changes nothing.
fn get_and_update(
    hash: &mut Editor<'_>,
    fields: &Fields<'_>,
    update: Update,
    reply: &mut Reply<'_>,
) -> Result<usize, BadArgument> {
    check_popped_fit(fields.names().map(|name| hash.read().get(name).unwrap_or_default()), reply)?;
    reply.array(fields.names().len());
    let mut count = 0;
    for name in fields.names() {
        let (value, expiry) = hash.read().get_with_expiry(name).unzip();
        reply.bulk_or_null(value);
        count += usize::from(expiry.is_some_and(|old| update.apply(hash, name, old)));
    }
    Ok(count)
}

/// `key [NX | XX] [FNX | FXX] [EX time | ... | KEEPTTL] FIELDS count field value ...`
fn hsetex(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (fields, options) =
        Fields::parse_with_options(call.args, (2, 2), |words| Options::parse(words, true))?;
    let now = call.keyspace.now();
    let (is_new, update) = call.keyspace.alter(call.key, Hash, |hash| {
        (hash.read().is_empty(), set_if_allowed(hash, &fields, &options, now))
    })?;
    let update = update?;
    call.reply.integer(update.is_some().into());
    let Some(update) = update else { return Ok(()) };
    if is_new {
        events::notify(call.keyspace, b'n', "new", call.key);
    }
    events::notify(call.keyspace, b'h', "hset", call.key);
    if update == Update::Delete {
        events::notify(call.keyspace, b'h', "hexpire", call.key);
    }
    update.report(call, fields.names_and_values().len());
    Ok(())
}

/// Sets the fields, and returns what has happened to their expiry; `None` if a condition fails.
fn set_if_allowed(
    hash: &mut Editor<'_>,
    fields: &Fields<'_>,
    options: &Options<'_>,
    now: UnixMillis,
) -> Result<Option<Update>, BadArgument> {
    if options.key_exists == Some(hash.read().is_empty()) {
        return Ok(None);
    }
    let expiry = options.expiry(now, "hsetex")?;
    if let Some(exist) = options.fields_exist
        && fields.names_and_values().any(|(name, _)| hash.read().get(name).is_some() != exist)
    {
        return Ok(None);
    }
    let update = Update::of(expiry, now);
    for (name, value) in fields.names_and_values() {
        match update {
            Update::Delete => hash.remove(name),
            Update::ExpireAt(at) => hash.set_with_expiry(name, value, Some(at)),
            _ if expiry == Expiry::Keep => {
                let old = hash.read().get_with_expiry(name).and_then(|(_, old)| old);
                hash.set_with_expiry(name, value, old)
            }
            _ => hash.set(name, value),
        };
    }
    Ok(Some(update))
}
