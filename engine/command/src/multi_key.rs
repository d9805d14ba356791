//! Multi-key commands such as MGET, MSET and DEL. A handler gets only the keys of one slot.

use piccolo_resp::reply::{REPLY_BYTES_MAX, bulk_bytes};
use piccolo_resp::{Args, Reply};
use piccolo_store::keyspace::{Key, Keyspace};

use super::bad_argument::BadArgument;
use super::key_at;

/// MGET. A key that holds a collection reads as null. Fails if the reply grows too long.
pub(super) fn mget(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (start, mut bytes_max) = (reply.written(), unchecked_bytes_max(keyspace));
    reply.array(args.len() - 1);
    for index in 1..args.len() {
        if reply.written() - start > bytes_max {
            if reply.written() - start + later_bytes(args, index, keyspace) > REPLY_BYTES_MAX {
                reply.truncate(start);
                return reply.too_long(REPLY_BYTES_MAX);
            }
            bytes_max = REPLY_BYTES_MAX;
        }
        match keyspace.get(key_at(args, keyspace, index)) {
            Some(entry) if !entry.is_collection => reply.bulk(entry.value),
            _ => reply.null(),
        }
    }
}

/// The size from which a reply is measured before the rest is written, since it may be refused.
pub(crate) fn unchecked_bytes_max(keyspace: &Keyspace<'_>) -> usize {
    (keyspace.temporary_bytes_max() / 2).min(REPLY_BYTES_MAX)
}

/// The reply bytes of MGET's keys from `first` on. The last value may exceed the limit.
#[cold]
fn later_bytes(args: &Args<'_>, first: usize, keyspace: &mut Keyspace<'_>) -> usize {
    let reply_bytes = |index| {
        let entry = keyspace.inspect(key_at(args, keyspace, index));
        entry.filter(|it| !it.is_collection).map_or(0, |it| bulk_bytes(it.value.len()))
    };
    (first..args.len() - 1).map(reply_bytes).sum()
}

pub(super) fn mset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    if args.len().is_multiple_of(2) {
        return BadArgument::Arity("mset").write(reply);
    }
    put_all(args, keyspace);
    reply.ok();
}

/// MSETNX: sets all keys if none of them exists. Atomic, because all keys must be in one slot.
pub(super) fn msetnx(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let all_missing = (1..args.len())
        .step_by(2)
        .all(|index| keyspace.get(key_at(args, keyspace, index)).is_none());
    if all_missing {
        put_all(args, keyspace);
    }
    reply.integer(i64::from(all_missing));
}

/// DEL and UNLINK, which are the same: even a large collection has few allocations to free.
pub(super) fn del(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_matching_key_count(args, keyspace, reply, Keyspace::remove);
}

/// Does not count as an access for eviction.
pub(super) fn exists(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_matching_key_count(args, keyspace, reply, |keyspace, key| {
        keyspace.get_no_touch(key).is_some()
    });
}

/// Like EXISTS, but counts an access to each key for the eviction policy.
pub(super) fn touch(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    write_matching_key_count(args, keyspace, reply, |keyspace, key| keyspace.get(key).is_some());
}

/// Stores each key-value pair of the arguments, without an expiry.
fn put_all(args: &Args<'_>, keyspace: &mut Keyspace<'_>) {
    for index in (1..args.len()).step_by(2) {
        keyspace.put(key_at(args, keyspace, index), args.get(index + 1), None);
    }
}

/// Replies with the number of keys for which `predicate` is true. A repeated key counts again.
fn write_matching_key_count<'k>(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'k>,
    reply: &mut Reply<'_>,
    predicate: impl Fn(&mut Keyspace<'k>, Key<'_>) -> bool,
) {
    let mut sum = 0;
    for index in 1..args.len() {
        let key = key_at(args, keyspace, index);
        sum += i64::from(predicate(keyspace, key));
    }
    reply.integer(sum);
}
