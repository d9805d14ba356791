//! PFADD, PFCOUNT and PFMERGE. A HyperLogLog is a string with the bytes that Redis would store.

mod dense;
mod estimate;
mod register;
mod sketch;
mod sparse;

use piccolo_store::keyspace::{Key, Keyspace};
use smallvec::SmallVec;

use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult, slot};
use crate::cross_slot::CrossSlotPlan;
use crate::events::{self, Event};
use crate::key_at;
use crate::order::Order;
use crate::plain_read::AtFollower;
use crate::row::{Row, commands};
use register::Register;
pub use sketch::hyperloglog_registers;
use sketch::{CACHED_COUNT_OFFSET, HEADER_BYTES, STALE_FLAG, STALE_FLAG_OFFSET, Sketch, Union};

/// The approximate size of a patch record, without its key.
const PATCH_RECORD_BYTES: usize = 32;

pub(super) const ROWS: &[Row] = commands! {
    "pfadd" -2 [WRITE DENYOOM FAST] (1 1 1) HyperLogLog "2.8.9" slot!(pfadd),
        "Add elements to a HyperLogLog",
        key_flags: &["RW insert"], order: Order::WRITE;
    "pfcount" -2 [READONLY MAY_WRITE MAY_TAKE_LONG] (1 -1 1) HyperLogLog "2.8.9" slot!(pfcount),
        "Estimate the number of distinct elements in HyperLogLogs",
        key_flags: &["RW access"],
        cross_slot: Some(CrossSlotPlan::ReadCopies),
        note: "[Counts as a write](../applications/data-types.md#hyperloglog).",
        at_follower: AtFollower::WithCachedCount;
    "pfmerge" -2 [WRITE DENYOOM MAY_TAKE_LONG] (1 -1 1) HyperLogLog "2.8.9" slot!(pfmerge),
        "Merge HyperLogLogs into the first",
        key_flags: &["RW access insert", "RO access"],
        event: Event::ByHandler, keymiss: true, cross_slot: Some(CrossSlotPlan::MergeHyperLogLogs);
};

/// `key [element ...]`: replies 1 if the key was created or a register has grown.
fn pfadd(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, key, ref mut keyspace, ref mut reply } = *call;
    let registers = args.iter().skip(2).map(Register::of_element);
    let mut sketch = look_up(keyspace, key)?.unwrap_or_else(Sketch::new);
    if let Some(stored) = sketch.dense_registers() {
        let is_greater = |it: &Register| dense::patch_to_raise(stored, *it).is_some();
        let mut greater = SmallVec::<[_; 8]>::new();
        registers.filter(is_greater).for_each(|register| greater.push(register));
        if greater.len() * (PATCH_RECORD_BYTES + key.bytes.len()) < dense::BYTES {
            reply.integer((!greater.is_empty()).into());
            greater.into_iter().for_each(|register| patch_dense(keyspace, key, register));
            return Ok(());
        }
        sketch.raise_all(greater)?;
    } else {
        sketch.raise_all(registers)?;
    }
    let changed = sketch.is_changed().then(|| sketch.into_stale_bytes());
    reply.integer(changed.is_some().into());
    changed.map_or(Ok(()), |bytes| store(keyspace, key, &bytes))
}

/// `key [key ...]`. As in Redis, the count of a single key is cached in its value.
fn pfcount(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let count = if call.args.len() > 2 {
        union_of_keys(call)?.count()
    } else if let Some(sketch) = look_up(call.keyspace, call.key)? {
        if let Some(cached) = sketch.cached_count() {
            cached
        } else {
            let count = sketch.count()?;
            if !call.keyspace.is_read_only() {
                call.keyspace.patch(call.key, CACHED_COUNT_OFFSET, &count.to_le_bytes());
            }
            count
        }
    } else {
        0
    };
    call.reply.integer(count);
    Ok(())
}

/// Whether PFCOUNT of this value alone would store its count.
pub(super) fn has_stale_count(value: &[u8]) -> bool {
    Sketch::parse(value).is_ok_and(|it| it.cached_count().is_none())
}

/// `destination [source ...]`. The destination is a source too.
fn pfmerge(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (union, key) = (union_of_keys(call)?, call.key);
    let old = call.keyspace.peek_string(key).map(Sketch::parse).transpose()?;
    let mut sketch = old.unwrap_or_else(Sketch::new);
    sketch.raise_to(&union)?;
    let bytes = sketch.into_stale_bytes();
    call.reply.ok();
    events::store_and_notify(call.keyspace, key, (b'$', "pfadd"), |it| store(it, key, &bytes))
}

#[inline]
fn look_up<'k>(
    keyspace: &'k mut Keyspace<'_>,
    key: Key<'_>,
) -> Result<Option<Sketch<'k>>, BadArgument> {
    keyspace.string(key)?.map(|entry| Sketch::parse(entry.value)).transpose()
}

fn union_of_keys(call: &mut Call<'_, '_, '_>) -> Result<Union, BadArgument> {
    let mut union = Union::new();
    for index in 1..call.args.len() {
        let key = key_at(call.args, call.keyspace, index);
        if let Some(sketch) = look_up(call.keyspace, key)? {
            union.add(&sketch)?;
        }
    }
    Ok(union)
}

/// Raises a register of the dense value under `key` in place, so that only the changed bytes are
/// replicated.
fn patch_dense(keyspace: &mut Keyspace<'_>, key: Key<'_>, register: Register) {
    let Some(value) = keyspace.peek_string(key) else { return };
    let flags = value[STALE_FLAG_OFFSET];
    if let Some((offset, bytes)) = dense::patch_to_raise(&value[HEADER_BYTES..], register) {
        keyspace.patch(key, HEADER_BYTES + offset, &bytes);
    }
    if flags & STALE_FLAG == 0 {
        keyspace.patch(key, STALE_FLAG_OFFSET, &[flags | STALE_FLAG]);
    }
}

/// Replaces the whole value, and keeps its expiry.
fn store(keyspace: &mut Keyspace<'_>, key: Key<'_>, bytes: &[u8]) -> HandlerResult {
    if bytes.len() > keyspace.value_bytes_max() {
        return Err(BadArgument::StringTooLong);
    }
    match keyspace.inspect(key) {
        Some(old) if old.value.len() == HEADER_BYTES + dense::BYTES => {
            let (meta, expires) = (old.meta.to_vec(), old.expires);
            keyspace.overwrite_string(key, bytes, &meta, expires);
        }
        old => {
            let expires = old.and_then(|entry| entry.expires);
            keyspace.put_value(key, bytes, expires);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
