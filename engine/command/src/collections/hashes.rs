//! The hash commands.

use piccolo_resp::number::parse_i64;
use piccolo_store::collection::Kind::Hash;
use smallvec::SmallVec;

use super::common::{contains, get_all, len, remove, scan};
use super::random::random_elements;
use super::reply_format::{ReplyFormat, write_values};
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult, slot};
use crate::events::Event;
use crate::long_double::LongDouble;
use crate::order::Order;
use crate::plain_read::AtFollower;
use crate::row::{Row, commands, tip};

pub(crate) const ROWS: &[Row] = commands! {
    "hset" -4 [WRITE DENYOOM FAST] (1 1 1) Hash "2.0.0" slot!(hset),
        "Set fields of a hash",
        key_flags: &["RW update"], order: Order::HSET;
    "hmset" -4 [WRITE DENYOOM FAST] (1 1 1) Hash "2.0.0" slot!(hmset),
        "Set fields of a hash, and reply OK",
        key_flags: &["RW update"], event: Event::Edit("hset"), order: Order::HSET;
    "hsetnx" 4 [WRITE DENYOOM FAST] (1 1 1) Hash "2.0.0" slot!(hsetnx),
        "Set a field that does not exist yet",
        key_flags: &["RW insert"], event: Event::Edit("hset"), order: Order::ACQUIRE;
    "hget" 3 [READONLY FAST] (1 1 1) Hash "2.0.0" slot!(hget),
        "Get the value of a field";
    "hmget" -3 [READONLY FAST] (1 1 1) Hash "2.0.0" slot!(hmget),
        "Get the values of several fields";
    "hgetall" 2 [READONLY] (1 1 1) Hash "2.0.0" slot!(get_all, Hash, ReplyFormat::MAP),
        "Get all fields with their values",
        tips: &[tip::UNORDERED];
    // Clients pair the replies of these two by position. Replicas may order the fields of a hash
    // that has shrunk differently, because one may have it large and another small.
    "hkeys" 2 [READONLY] (1 1 1) Hash "2.0.0" slot!(get_all, Hash, ReplyFormat::NAMES),
        "Get the names of all fields",
        tips: &[tip::UNORDERED], at_follower: AtFollower::Never;
    "hvals" 2 [READONLY] (1 1 1) Hash "2.0.0" slot!(get_all, Hash, ReplyFormat::VALUES),
        "Get the values of all fields",
        tips: &[tip::UNORDERED], at_follower: AtFollower::Never;
    "hlen" 2 [READONLY FAST] (1 1 1) Hash "2.0.0" slot!(len, Hash),
        "Count the fields of a hash",
        key_flags: &["RO"];
    "hexists" 3 [READONLY FAST] (1 1 1) Hash "2.0.0" slot!(contains, Hash),
        "Determine whether a field exists",
        key_flags: &["RO"];
    "hstrlen" 3 [READONLY FAST] (1 1 1) Hash "3.2.0" slot!(hstrlen),
        "Get the length of a field's value",
        key_flags: &["RO"];
    "hdel" -3 [WRITE FAST] (1 1 1) Hash "2.0.0" slot!(remove, Hash),
        "Remove fields from a hash",
        key_flags: &["RW delete"], order: Order::REMOVAL;
    "hincrby" 4 [WRITE DENYOOM FAST] (1 1 1) Hash "2.0.0" slot!(hincrby),
        "Add an integer to the value of a field",
        order: Order::WRITE;
    "hincrbyfloat" 4 [WRITE DENYOOM FAST] (1 1 1) Hash "2.6.0" slot!(hincrbyfloat),
        "Add a floating-point number to the value of a field";
    "hrandfield" -2 [READONLY] (1 1 1) Hash "6.2.0" slot!(random_elements, Hash),
        "Get random fields",
        tips: &[tip::NONDETERMINISTIC],
        note: "The count must be at least -1000000.";
    "hscan" -3 [READONLY] (1 1 1) Hash "2.8.0" slot!(scan, Hash, ReplyFormat::FIELDS_FLAT),
        "Iterate over the fields of a hash",
        tips: &[tip::NONDETERMINISTIC];
};

fn hset(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    set_fields(call, "hset").map(|new| call.reply.count(new))
}

fn hmset(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    set_fields(call, "hmset").map(|_| call.reply.ok())
}

/// `key field value [field value ...]`. Returns how many fields are new.
fn set_fields(call: &mut Call<'_, '_, '_>, command: &'static str) -> Result<usize, BadArgument> {
    let args = call.args;
    if !args.len().is_multiple_of(2) {
        return Err(BadArgument::Arity(command));
    }
    Ok(call.keyspace.alter(call.key, Hash, |hash| {
        (2..args.len()).step_by(2).filter(|at| hash.set(args.get(*at), args.get(at + 1))).count()
    })?)
}

fn hsetnx(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (field, value) = (call.args.get(2), call.args.get(3));
    let is_set = call
        .keyspace
        .alter(call.key, Hash, |hash| hash.read().get(field).is_none() && hash.set(field, value))?;
    call.reply.integer(is_set.into());
    Ok(())
}

fn hget(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    call.reply.bulk_or_null(call.keyspace.collection(call.key, Hash)?.get(call.args.get(2)));
    Ok(())
}

fn hmget(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let hash = call.keyspace.collection(call.key, Hash)?;
    let values: SmallVec<[_; 16]> = call.args.iter().skip(2).map(|field| hash.get(field)).collect();
    write_values(values.iter().copied(), call.reply)
}

fn hstrlen(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let value = call.keyspace.collection(call.key, Hash)?.get(call.args.get(2));
    call.reply.count(value.unwrap_or_default().len());
    Ok(())
}

fn hincrby(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (field, by) = (call.args.get(2), parse_integer(call.args.get(3))?);
    call.keyspace.alter(call.key, Hash, |hash| {
        let (old, expires) = hash.read().get_with_expiry(field).unzip();
        let old = old.map_or(Some(0), parse_i64);
        let sum = old.ok_or(BadArgument::HashValueNotAnInteger)?.checked_add(by);
        let sum = sum.ok_or(BadArgument::Overflow)?;
        hash.set_with_expiry(field, itoa::Buffer::new().format(sum).as_bytes(), expires.flatten());
        call.reply.integer(sum);
        Ok(())
    })?
}

fn hincrbyfloat(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let field = call.args.get(2);
    let by = LongDouble::parse(call.args.get(3)).ok_or(BadArgument::NotAFloat)?;
    if by == LongDouble::Infinite {
        return Err(BadArgument::Infinite);
    }
    call.keyspace.alter(call.key, Hash, |hash| {
        let (old, expires) = hash.read().get_with_expiry(field).unzip();
        let old = old.map_or(Some(LongDouble::ZERO), LongDouble::parse);
        let sum =
            old.ok_or(BadArgument::HashValueNotAFloat)?.add(by).ok_or(BadArgument::NotFinite)?;
        let text = sum.to_decimal();
        hash.set_with_expiry(field, text.as_bytes(), expires.flatten());
        call.reply.bulk(text.as_bytes());
        Ok(())
    })?
}
