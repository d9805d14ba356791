//! Restores a backup into a slot that has keys and clients.
//!
//! The leader first applies all of the slot's records to [staging] tables, so their renames and
//! flushes touch no live key. It then moves whole keys into the slot, as ordinary changes, and
//! notes its progress in a [marker].

mod marker;
mod staging;

use std::collections::BTreeMap;

use piccolo_resp::Reply;
use piccolo_schema::ids::{Era, Slot, Term};
use piccolo_schema::merge::{MergeRequest, MergeStep, PENDING};
use piccolo_schema::time::Moment;
use piccolo_wal::cluster_backup::message::{DONE, MISSING};

use self::marker::Marker;
use self::staging::Staging;
use super::IDLE_TIMEOUT;
use super::restore::{
    CHECKED_MARKER_TTL, EVICTED_ERROR, EvictionBaseline, FULL_ERROR, MARKER_TTL, after,
};
use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;
use crate::shard::features::transactions::leader::Participant;
use crate::shard::features::transactions::leader::votes::Durability;
use crate::shard::mesh::work::{Requester, SlotRequestHeader};

const STAGED_SLOTS_MAX: usize = 4096;
const TOO_MANY_ERROR: &[u8] = b"-TRYAGAIN too many restores are running\r\n";
/// How much of the memory limit a merge may fill if a full node would evict other keys.
const EVICTING_FILL_PERCENT_MAX: usize = 90;

type Answer = (&'static [u8], Durability);

/// Staging tables are valid in one term only: keys leave them in changes that another leader may
/// discard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct StagingId {
    restore: u64,
    slot: Slot,
    leadership: Option<(Era, Term)>,
}

/// The merges into the slots that a shard leads.
#[derive(Debug, Default)]
pub(crate) struct Merges {
    /// Each with the time at which it is dropped.
    stagings: BTreeMap<StagingId, (Staging, Moment)>,
    eviction_baseline: EvictionBaseline,
}

impl Merges {
    /// Executes a request. It has waited for the slot's locks, as `FLUSHDB` does.
    pub(crate) fn execute(
        &mut self,
        leader: &mut Participant<'_>,
        head: &SlotRequestHeader,
        request: &MergeRequest,
        requester: Requester,
    ) {
        let slot = leader.slot;
        let is_abort = matches!(request.step, MergeStep::Abort);
        if let Some(error) = super::restore_refusal(leader).filter(|_| !is_abort) {
            return leader.env.reply(requester, format!("-{error}\r\n").as_bytes());
        }
        let leadership = leader.replicas.group(slot).map(|it| (it.era(), it.term()));
        let id = StagingId { restore: request.id, slot, leadership };
        let (tables, context) = (leader.tables(), &leader.env.context);
        let marker = Marker::load(tables, &context.hasher, request.id).unwrap_or_default();
        let evictions = context.counters.evicted_keys;
        let has_evicted = self.eviction_baseline.has_evicted_during(request.id, evictions);
        let (answer, durability) = match request.step {
            MergeStep::Abort => {
                self.free(leader.replicas, id);
                (DONE, Durability::None)
            }
            MergeStep::Check | MergeStep::Count if !marker.is_complete() => {
                (MISSING, Durability::None)
            }
            MergeStep::Count => return leader.env.reply(requester, &encode_counts(&marker)),
            _ if has_evicted => (EVICTED_ERROR, Durability::None),
            MergeStep::Check => {
                let expires = after(context, CHECKED_MARKER_TTL);
                leader.mutate(|keyspace| marker.store(keyspace, request.id, expires));
                (DONE, Durability::Synced)
            }
            _ if marker.is_complete() => (DONE, Durability::Committed),
            _ if leader.replicas.lacks_memory(context, leader.slot_index)
                || !self.fits_in_memory(context) =>
            {
                (FULL_ERROR, Durability::None)
            }
            MergeStep::Stage { offset, ref records } => {
                (self.stage(leader.replicas, context, id, offset, records), Durability::None)
            }
            MergeStep::Apply { length, replaces } => {
                self.apply(leader, id, marker, length, replaces)
            }
        };
        leader.answer_when_durable(head, requester, answer, durability, None);
    }

    /// Drops the staging tables of interrupted restores.
    pub(crate) fn tick(&mut self, replicas: &mut Replicas, now: Moment) {
        let idle = self.stagings.extract_if(.., |_, (_, expires_at)| *expires_at <= now);
        replicas.lazy_free.tables.extend(idle.map(|(_, (staging, _))| staging.tables));
    }

    fn stage(
        &mut self,
        replicas: &mut Replicas,
        context: &Context,
        id: StagingId,
        offset: u64,
        part: &[u8],
    ) -> &'static [u8] {
        if self.stagings.len() >= STAGED_SLOTS_MAX && !self.stagings.contains_key(&id) {
            return TOO_MANY_ERROR;
        }
        let (staging, expires_at) = self.stagings.entry(id).or_default();
        *expires_at = context.now.moment + IDLE_TIMEOUT;
        replicas.charge_turn(part.len());
        match staging.add(context, id.slot, offset, part) {
            Ok(flushed) => {
                replicas.lazy_free.tables.extend(flushed);
                DONE
            }
            Err(refusal) => {
                self.free(replicas, id);
                refusal
            }
        }
    }

    fn apply(
        &mut self,
        leader: &mut Participant<'_>,
        id: StagingId,
        mut marker: Marker,
        length: u64,
        replaces: bool,
    ) -> Answer {
        let staged = self.stagings.get_mut(&id).filter(|(it, _)| it.is_complete(length));
        let Some((staging, expires_at)) = staged else { return (MISSING, Durability::None) };
        *expires_at = leader.env.context.now.moment + IDLE_TIMEOUT;
        let (hasher, expires, mut bytes) =
            (leader.env.context.hasher, after(&leader.env.context, MARKER_TTL), 0);
        leader.mutate(|keyspace| {
            bytes = staging.move_next_keys(keyspace, hasher, &mut marker, replaces);
            marker.store(keyspace, id.restore, expires);
        });
        leader.replicas.charge_turn(bytes);
        if !marker.is_complete() {
            return (PENDING, Durability::Committed);
        }
        self.free(leader.replicas, id);
        (DONE, Durability::Committed)
    }

    fn free(&mut self, replicas: &mut Replicas, id: StagingId) {
        replicas.lazy_free.tables.extend(self.stagings.remove(&id).map(|(it, _)| it.tables));
    }

    /// Whether the node has room for the staged keys beside its own.
    fn fits_in_memory(&self, context: &Context) -> bool {
        let staged_bytes: usize = self.stagings.values().map(|(it, _)| it.bytes()).sum();
        let bytes_max = if context.memory.policy.evicts() {
            context.memory.smallest_node_limit_bytes / 100 * EVICTING_FILL_PERCENT_MAX
        } else {
            context.memory.limit()
        };
        context.measure_memory() + staged_bytes <= bytes_max
    }
}

fn encode_counts(marker: &Marker) -> Vec<u8> {
    let mut answer = Vec::new();
    let mut reply = Reply::new(&mut answer, false);
    reply.array(marker.counts.len());
    for count in marker.counts {
        reply.integer(count as i64);
    }
    answer
}
