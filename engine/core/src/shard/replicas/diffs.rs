//! Receives a snapshot as a *diff*: the records that turn this node's own replica of the slot, the
//! *base*, into the leader's.
//!
//! The records are only collected until the snapshot is complete. So the base can still win an
//! election or a recovery poll, and a failure of either node leaves nothing half done.

mod application;

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use piccolo_ring::group::Lane;
use piccolo_schema::comparison::{Comparison, DIFF_OFFER_BIT};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::{DIFF_PART_BYTES_TARGET, LISTING_BYTES_TARGET};
use piccolo_schema::slot_message::SlotMessage;
use piccolo_store::Tables;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::position::SlotPosition;

use super::Replicas;
use super::observer::Observer;
use crate::shard::env::ShardEnv;

pub(crate) use application::DiffApplications;

/// A diff may always have this size. Beyond it, a diff may be 1.5 times as large as its base:
/// records are longer than the entries that they replace.
const DIFF_BYTES_ALWAYS_ALLOWED: usize = 1 << 20;

/// The snapshots that a shard is receiving from leaders that have offered a diff.
#[derive(Debug, Default)]
pub(super) struct IncomingDiffs {
    by_slot: BTreeMap<Slot, IncomingDiff>,
    /// Slots whose last diff outgrew its base. Their next snapshot has all entries.
    outgrown: SlotSet,
}

/// A snapshot whose sender has offered a diff.
#[derive(Debug)]
struct IncomingDiff {
    leader: NodeId,
    snapshot: u64,
    /// `None` if the snapshot has all entries, and is staged like any other.
    base: Option<SlotPosition>,
    /// The records so far. Each part is applied in one turn.
    parts: VecDeque<Vec<u8>>,
    bytes: usize,
    expected_checksum: Option<u64>,
}

impl IncomingDiffs {
    /// Collects a chunk if the slot's snapshot is a diff. Returns whether it is.
    pub(super) fn collect(&mut self, slot: Slot, records: &[u8]) -> bool {
        let Some(diff) = self.by_slot.get_mut(&slot).filter(|diff| diff.base.is_some()) else {
            return false;
        };
        match diff.parts.back_mut() {
            Some(part) if part.len() + records.len() <= DIFF_PART_BYTES_TARGET => {
                part.extend_from_slice(records);
            }
            full_part => {
                full_part.into_iter().for_each(Vec::shrink_to_fit);
                diff.parts.push_back(records.to_vec());
            }
        }
        diff.bytes += records.len();
        true
    }

    /// Frees what was collected for a snapshot that will never be complete.
    pub(super) fn discard(&mut self, slot: Slot) {
        self.by_slot.remove(&slot);
    }

    /// Removes the slot's complete snapshot, and returns it if it is a diff.
    fn take_complete(&mut self, slot: Slot) -> Option<IncomingDiff> {
        self.outgrown.remove(slot);
        self.by_slot.remove(&slot).filter(|diff| diff.base.is_some())
    }
}

impl<O: Observer> Replicas<O> {
    /// Chooses the base and reports it, if the replica has just accepted a snapshot with the offer
    /// of a diff.
    pub(super) fn on_snapshot_opened(&mut self, env: &mut ShardEnv, slot: Slot, snapshot: u64) {
        // A deposed leader's snapshot may have the id of the one that is being received.
        let is_offer = snapshot & DIFF_OFFER_BIT != 0 && !self.diffs.by_slot.contains_key(&slot);
        let Some(group) = self.group(slot).filter(|it| is_offer && it.is_staging(snapshot)) else {
            return;
        };
        let is_usable = !self.diffs.outgrown.contains(slot) && !self.damaged.contains(slot);
        let base = self.base(slot).filter(|(_, tables)| is_usable && !tables.is_empty());
        let (leader, base) = (group.leader(), base.map(|(position, _)| position));
        let parts = VecDeque::new();
        let diff =
            IncomingDiff { leader, snapshot, base, parts, bytes: 0, expected_checksum: None };
        self.diffs.by_slot.insert(slot, diff);
        self.send_comparison(env, slot, (leader, Lane::Ordinary), snapshot, &base_message(base));
    }

    /// Refuses the slot's diff if its base has changed, or if the diff has outgrown the base. Call
    /// it before each message of a snapshot.
    pub(super) fn refuse_unusable_diff(&mut self, env: &mut ShardEnv, slot: Slot) {
        let Some(&IncomingDiff { base: Some(position), bytes, .. }) = self.diffs.by_slot.get(&slot)
        else {
            return;
        };
        match self.base(slot).filter(|(current, _)| *current == position) {
            Some((_, base)) if bytes <= (base.bytes() / 2 * 3).max(DIFF_BYTES_ALWAYS_ALLOWED) => {
                return;
            }
            Some(_) => self.diffs.outgrown.insert(slot),
            None => {}
        }
        self.with_group_then_run_effects(env, self.slot_index(slot), |group, _, out| {
            group.refuse_snapshot(out);
        });
    }

    /// Handles a message from the sender of a diff. Returns the answer, if there is one.
    pub(crate) fn answer_diff_sender(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        (from, snapshot): (NodeId, u64),
        message: Comparison,
    ) -> Option<Comparison> {
        self.refuse_unusable_diff(env, slot);
        let diff = self.diffs.by_slot.get_mut(&slot);
        let Some(diff) = diff.filter(|diff| (diff.leader, diff.snapshot) == (from, snapshot))
        else {
            return Some(Comparison::Refused);
        };
        match message {
            Comparison::BaseQuery => Some(base_message(diff.base)),
            Comparison::RangeQuery(hashes, digests) => self.compare(env, slot, hashes, &digests),
            Comparison::Expected(checksum) => {
                diff.expected_checksum = Some(checksum);
                None
            }
            _ => None,
        }
    }

    /// Sends a comparison message from the slot's replica.
    pub(crate) fn send_comparison(
        &self,
        env: &mut ShardEnv,
        slot: Slot,
        (to, lane): (NodeId, Lane),
        id: u64,
        comparison: &Comparison,
    ) {
        if let Some(group) = self.group(slot) {
            let (era, term, body) = (group.era(), group.term(), comparison.encode(id));
            env.peers.send(to, lane, SlotMessage { slot, era, term, body });
        }
    }

    /// Compares a range of the base with the leader's digests.
    fn compare(
        &self,
        env: &ShardEnv,
        slot: Slot,
        hashes: RangeInclusive<u64>,
        digests: &[u64],
    ) -> Option<Comparison> {
        // If the range ends early, nearly all buckets differ. So allow more than the leader lists.
        let listing =
            self.base(slot)?.1.list(&env.context.hasher, hashes, 4 * LISTING_BYTES_TARGET);
        Some(Comparison::Range(listing.hashes(), listing.encode_differences(digests)))
    }

    /// The position and entries of the slot's active replica, or else of its inactive one.
    pub(super) fn base(&self, slot: Slot) -> Option<(SlotPosition, &Tables)> {
        self.local_slots[self.slot_index(slot)].active_or(self.inactive_replica(slot))
    }
}

fn base_message(base: Option<SlotPosition>) -> Comparison {
    Comparison::Base(base.map(|position| (position.era, position.last)))
}
