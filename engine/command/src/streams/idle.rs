//! The option CLAIM of XREADGROUP: finds and writes the pending entries that have been idle.

use std::collections::BinaryHeap;

use piccolo_resp::Reply;

use super::groups::CallingConsumer;
use super::id::Id;
use super::layout::{PendingEntry, Stream};
use super::pending::idle_ms;
use super::reply_budget::write_id_and_fields;
use crate::bad_argument::streams::BadStreamArgument;
use crate::bad_argument::{BadArgument, parse_integer};

/// More entries than one reply can deliver.
const CLAIMED_MAX: usize = 75_000;

pub(super) fn parse_idle_ms_min(word: &[u8]) -> Result<i64, BadArgument> {
    match parse_integer(word) {
        Ok(millis @ 0..) => Ok(millis),
        Ok(_) => Err(BadStreamArgument::NotPositive("min-idle-time").into()),
        Err(_) => Err(BadArgument::NamedNotAnInteger("min-idle-time")),
    }
}

/// How long it takes until CLAIM takes the entry; not positive if it does now.
pub(super) fn remaining_ms(pending: PendingEntry<'_>, idle_ms_min: i64, now_ms: i64) -> i64 {
    idle_ms_min - reported_idle_ms(pending, now_ms)
}

/// Up to `count` entries to claim, the longest idle first. Scans all pending entries of the group.
pub(super) fn longest_idle(
    stream: Stream<'_>,
    caller: CallingConsumer<'_>,
    idle_ms_min: i64,
    count: usize,
) -> Vec<Id> {
    let (mut oldest, count) = (BinaryHeap::new(), count.min(CLAIMED_MAX));
    for pending in stream.pending_in_range(caller.group, None, Id::ALL) {
        let rank = (pending.delivered_at_ms, pending.id);
        if remaining_ms(pending, idle_ms_min, caller.now_ms) <= 0
            && (oldest.len() < count || Some(&rank) < oldest.peek())
            && stream.entry(pending.id).is_some()
        {
            if oldest.len() == count {
                oldest.pop();
            }
            oldest.push(rank);
        }
    }
    oldest.into_sorted_vec().into_iter().map(|(_, id)| id).collect()
}

/// Writes existing entries, each with its idle time and earlier deliveries: zeros for a new one.
pub(super) fn write_claimed_and_new(
    stream: Stream<'_>,
    caller: CallingConsumer<'_>,
    (claimed, new): (&[Id], &[Id]),
    reply: &mut Reply<'_>,
) {
    reply.array(claimed.len() + new.len());
    for (index, entry) in claimed.iter().chain(new).filter_map(|id| stream.entry(*id)).enumerate() {
        let pending = claimed.get(index).and_then(|id| stream.pending(caller.group, *id));
        reply.array(4);
        write_id_and_fields(entry, reply);
        reply.integer(pending.map_or(0, |it| reported_idle_ms(it, caller.now_ms)));
        reply.integer(pending.map_or(0, |it| it.delivery_count));
    }
}

/// As in Redis, a released entry counts as delivered in 1970.
fn reported_idle_ms(pending: PendingEntry<'_>, now_ms: i64) -> i64 {
    idle_ms(pending.delivered_at_ms.max(0), now_ms)
}
