//! Restores a slot from the records of a backup, part by part.
//!
//! The slot is locked from its first part to its last, as by a transaction. So no key expires or
//! changes before a later record refers to it, and the loss of a leader is noticed.

use std::time::Duration;

use piccolo_command::footprint::Footprint;
use piccolo_schema::ids::Slot;
use piccolo_schema::limits::CHANGE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::records;
use piccolo_wal::cluster_backup::message::{DONE, MISSING, OCCUPIED, Operation, Request};
use piccolo_wal::cluster_backup::piece::is_in_slot;

use super::{Backups, system_value};
use crate::shard::context::Context;
use crate::shard::features::transactions::leader::Participant;
use crate::shard::features::transactions::leader::locks::LockHolder;
use crate::shard::features::transactions::leader::stored::in_system_database;
use crate::shard::features::transactions::leader::votes::Durability;
use crate::shard::protocol::step::AttemptId;
use crate::shard::replicas::eviction::exceeds_limit_by;

/// The key of a slot's marker in the system database: the restore's id, and whether the slot is
/// complete. It makes repeated parts harmless, and is lost if the slot's data is.
const MARKER_KEY: &[u8] = b"restore";
pub(super) const MARKER_TTL: Duration = Duration::from_hours(7 * 24);
/// After a check, the marker only has to last while interrupted slots are sent again.
pub(super) const CHECKED_MARKER_TTL: Duration = Duration::from_hours(1);
/// After the restore, only delayed requests can arrive.
const RELEASED_MARKER_TTL: Duration = Duration::from_secs(10);
/// Eviction resumes once the expired markers are deleted.
const MARKER_DELETION_TIME: Duration = Duration::from_secs(20);
/// The memory of a marker, with the table that holds it.
const MARKER_BYTES: usize = 160;
/// A restore may exceed the memory limit by the limit divided by this, since a full source was
/// slightly above it, and the same keys can take slightly more memory.
const EXCESS_DIVISOR: usize = 64;
/// Added to the timeout of idle locks: a part can wait for the network and the disk.
const LOCK_EXTENSION: Duration = Duration::from_secs(7);
/// The limit on a record that spans parts.
pub(super) const RECORD_BYTES_MAX: usize = 3 * CHANGE_BYTES_MAX;

pub(super) const MALFORMED_ERROR: &[u8] =
    b"-ERR the records are malformed, or do not fit their slot\r\n";
const LOCKED_ERROR: &[u8] = b"-TRYAGAIN a transaction or another restore has locked a slot\r\n";
pub(super) const FULL_ERROR: &[u8] = b"-OOM a node has reached its memory limit\r\n";
pub(super) const EVICTED_ERROR: &[u8] =
    b"-ERR a node has evicted keys for lack of memory: raise --max-memory, or add nodes\r\n";

/// A shard's memory during the latest restore.
#[derive(Debug, Default)]
pub(crate) struct EvictionBaseline {
    restore_id: Option<u64>,
    /// The shard's count of evictions when the restore began.
    evictions: u64,
    marker_count: usize,
}

impl EvictionBaseline {
    pub(super) fn has_evicted_during(&mut self, restore_id: u64, evictions: u64) -> bool {
        if self.restore_id != Some(restore_id) {
            *self = Self { restore_id: Some(restore_id), evictions, marker_count: 0 };
        }
        self.evictions < evictions
    }

    /// Keeps the marker of a complete slot for `ttl`, and pauses eviction until it is deleted.
    fn keep_marker(&self, leader: &mut Participant<'_>, id: u64, ttl: Duration) {
        let context = &leader.env.context;
        let (expires, deleted_at) =
            (after(context, ttl), context.now.moment + ttl + MARKER_DELETION_TIME);
        leader.replicas.eviction.pause(deleted_at, self.excess_bytes_max(context));
        leader.mutate(|it| mark(it, id, true, expires));
    }

    /// How far a node may exceed its limit. Its markers are estimated from the slots led here.
    fn excess_bytes_max(&self, context: &Context) -> usize {
        let led = context.counters.entry_and_byte_totals.led_slots().len().max(1);
        let held = context.report.replicas as usize * usize::from(context.shards);
        context.memory.smallest_node_limit_bytes / EXCESS_DIVISOR
            + self.marker_count.min(led) * held / led * MARKER_BYTES
    }
}

impl Backups {
    /// Lets the marker of a complete slot expire soon. Returns whether a replica's node is full.
    pub(crate) fn end_restore(&self, leader: &mut Participant<'_>, id: u64) -> bool {
        if is_complete(leader, id) == Some(true) {
            self.eviction_baseline.keep_marker(leader, id, RELEASED_MARKER_TTL);
        }
        leader.replicas.lacks_memory(&leader.env.context, leader.slot_index)
    }
}

/// What a slot's marker says; `None` if it has none of this restore.
fn is_complete(leader: &Participant<'_>, id: u64) -> Option<bool> {
    let marker = system_value(leader.tables(), &leader.env.context.hasher, MARKER_KEY);
    Some(marker?.strip_prefix(&id.to_le_bytes())? == [1])
}

/// Executes a part of a restore, or its check.
pub(super) fn restore(
    leader: &mut Participant<'_>,
    request: &Request<'_>,
    baseline: &mut EvictionBaseline,
) -> (&'static [u8], Durability) {
    let (Request { operation, id, .. }, context) = (*request, &leader.env.context);
    let key_count = leader.tables().len();
    let is_complete = is_complete(leader, id);

    let has_evicted = baseline.has_evicted_during(id, context.counters.evicted_keys);
    let (excess_bytes_max, now) = (baseline.excess_bytes_max(context), context.now.moment);

    let refusal = match (operation, is_complete) {
        (_, None) if key_count > 0 => OCCUPIED,
        _ if has_evicted => EVICTED_ERROR,
        (Operation::Check, Some(true)) => {
            baseline.keep_marker(leader, id, CHECKED_MARKER_TTL);
            return (DONE, Durability::Synced);
        }
        (Operation::Check, _) => MISSING,
        (_, Some(true)) => return (DONE, Durability::Committed),
        _ if leader.replicas.lacks_memory(context, leader.slot_index)
            && exceeds_limit_by(context, excess_bytes_max) =>
        {
            FULL_ERROR
        }
        _ => match restore_part(leader, request) {
            Ok(()) => {
                baseline.marker_count += usize::from(is_complete.is_none());
                leader.replicas.eviction.pause(now + CHECKED_MARKER_TTL, excess_bytes_max);
                return (DONE, Durability::Committed);
            }
            Err(refusal) => refusal,
        },
    };
    (refusal, Durability::None)
}

/// Applies the records that a part completes. The first part deletes those of earlier tries.
fn restore_part(leader: &mut Participant<'_>, request: &Request<'_>) -> Result<(), &'static [u8]> {
    let (is_first, is_last) = (request.number == 0, request.operation == Operation::LastPart);
    let mut holder = take_restore_lock(leader, request)?;
    let buffer = &mut holder.writes.records;
    buffer.extend_from_slice(request.payload);
    let rest_bytes_max = if is_last { 0 } else { RECORD_BYTES_MAX };
    let whole_bytes = whole_record_bytes(&leader.env.context, leader.slot, buffer, rest_bytes_max)?;
    let (expires, mut applied) = (after(&leader.env.context, MARKER_TTL), Ok(()));
    leader.mutate(|keyspace| {
        if is_first {
            keyspace.clear_all();
        }
        applied = keyspace.apply_records(&buffer[..whole_bytes]);
        if is_first || is_last {
            mark(keyspace, request.id, is_last && applied.is_ok(), expires);
        }
    });
    leader.replicas.charge_turn(whole_bytes);
    applied.map_err(|_| MALFORMED_ERROR)?;
    if !is_last {
        buffer.drain(..whole_bytes);
        holder.steps = [request.number as u32].into();
        holder.active_at = leader.env.context.now.moment + LOCK_EXTENSION;
        leader.locks().holders.push(holder);
    }
    Ok(())
}

/// Takes out the lock that the previous part has left, or makes a new one for a first part.
fn take_restore_lock(
    leader: &mut Participant<'_>,
    &Request { id, number, .. }: &Request<'_>,
) -> Result<LockHolder, &'static [u8]> {
    let (id, now) = (lock_id(&leader.env.context, id), leader.env.context.now);
    let earlier = leader.unlock(id);
    if number > 0 {
        let follows = |last: &u32| u64::from(*last) + 1 == number;
        return earlier.filter(|it| it.steps.last().is_some_and(follows)).ok_or(MISSING);
    }
    if leader.locks().conflicts(&Footprint::WholeSlot, None) {
        return Err(LOCKED_ERROR);
    }
    let mut holder = LockHolder::new(id, now.wall, now.moment);
    holder.lock(&Footprint::WholeSlot);
    Ok(holder)
}

pub(super) fn lock_id(context: &Context, restore_id: u64) -> AttemptId {
    // No coordinator has this shard index.
    AttemptId::new(context.me, u16::MAX, restore_id)
}

/// The length of the whole records at the start of `bytes`. Fails if more than `rest_bytes_max`
/// follow them, or if one cannot be stored in `slot`.
pub(super) fn whole_record_bytes(
    context: &Context,
    slot: Slot,
    bytes: &[u8],
    rest_bytes_max: usize,
) -> Result<usize, &'static [u8]> {
    let mut rest = bytes;
    while let Ok(Some((database, record))) = records::take_next(&mut rest) {
        if !is_in_slot(&context.locator, slot, database, &record) {
            return Err(MALFORMED_ERROR);
        }
    }
    if rest.len() <= rest_bytes_max { Ok(bytes.len() - rest.len()) } else { Err(MALFORMED_ERROR) }
}

pub(super) fn after(context: &Context, ttl: Duration) -> UnixMillis {
    UnixMillis(context.now.wall.0 + ttl.as_millis() as u64)
}

fn mark(keyspace: &mut Keyspace<'_>, id: u64, is_complete: bool, expires: UnixMillis) {
    let marker = [&id.to_le_bytes()[..], &[is_complete.into()]].concat();
    in_system_database(keyspace, |it| it.put(it.key(MARKER_KEY), &marker, Some(expires)));
}
