//! The cut that ends a backup: no transaction across slots is partly applied at it.

use std::sync::Arc;

use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::coordinated_cut::CutPlan;
use piccolo_wal::cluster_backup::message::{HOLD_LEASE, Operation, Report, Request};

use super::capture::Capture;
use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;
use crate::shard::features::transactions::leader::locks::{LockHolder, Locks};

/// A cut fails if more changes than this have come since the last read.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// A backup's latest attempt at a cut, in one shard.
#[derive(Debug, Default)]
pub(super) struct Cut {
    /// Counted from 1.
    attempt: u64,
    holds_until: Option<Moment>,
    /// The attempt is a recorder's, so a flush during the hold fails it.
    pub(super) is_for_recorder: bool,
    /// The slots that were scanned before the hold, and have been served in the same term since.
    slots: SlotSet,
    /// The versions at the cut that are not known to be committed.
    uncommitted: Vec<(Slot, Version)>,
}

impl Cut {
    pub(super) fn holds_commits(&self) -> bool {
        self.holds_until.is_some()
    }

    pub(super) fn was_attempted(&self) -> bool {
        self.attempt > 0
    }

    pub(super) fn invalidate(&mut self, slot: Slot) {
        self.slots.remove(slot);
    }

    /// A flush visits the slots one after another, so the cut may have only a part of it.
    pub(super) fn on_flush(&mut self) {
        if self.is_for_recorder && self.holds_commits() {
            self.slots = SlotSet::default();
        }
    }

    /// Ends a hold whose lease is over, which fails the attempt.
    pub(super) fn expire(&mut self, now: Moment) {
        if self.holds_until.take_if(|until| *until <= now).is_some() {
            self.slots.clear();
        }
    }
}

/// Executes `Hold`, `Cut` or `Release`. The report comes with the slots that this shard serves,
/// and keeps those for which the attempt is still valid.
pub(super) fn advance_cut(
    replicas: &Replicas,
    context: &Context,
    Capture { cut, stream, scanned, .. }: &mut Capture,
    &Request { operation, number: attempt, payload, .. }: &Request<'_>,
    report: &mut Report,
) {
    if attempt < cut.attempt {
        return report.slots.clear();
    }
    if attempt > cut.attempt {
        *cut = Cut { attempt, ..Cut::default() };
        if operation == Operation::Hold {
            let plan = CutPlan::decode(payload);
            cut.is_for_recorder = plan.is_some();
            cut.holds_until = Some(context.now.moment + plan.map_or(HOLD_LEASE, |it| it.lease));
            cut.slots = scanned.clone();
        }
    }
    if Arc::strong_count(&context.running_flushes) > 1 {
        cut.on_flush();
    }
    cut.slots.retain(|slot| report.slots.contains(slot));
    match operation {
        Operation::Hold => {
            report.pending =
                cut.slots.iter().filter(|it| has_decisions(replicas, *it)).count() as u64;
        }
        Operation::Cut if cut.holds_commits() && stream.unread_bytes() <= UNREAD_BYTES_MAX => {
            report.bytes = stream.read(usize::MAX);
            let last = cut.slots.iter().filter_map(|it| Some((it, replicas.group(it)?.last())));
            cut.uncommitted = last.filter(|it| !is_committed(replicas, *it)).collect();
        }
        Operation::Release => {
            cut.holds_until = None;
            cut.uncommitted.retain(|it| cut.slots.contains(it.0) && !is_committed(replicas, *it));
            report.pending = cut.uncommitted.len() as u64;
        }
        _ => cut.slots.clear(),
    }
    report.slots.clone_from(&cut.slots);
}

/// Whether a transaction is staged or committed here, and may not be applied in all its slots. Its
/// client may have its reply ("Parallel commit", rule 9).
fn has_decisions(replicas: &Replicas, slot: Slot) -> bool {
    let locks = Locks::of(&replicas.local_slots[replicas.slot_index(slot)]);
    locks.is_some_and(|it| !it.decisions.is_empty() || it.holders.iter().any(LockHolder::is_staged))
}

fn is_committed(replicas: &Replicas, (slot, version): (Slot, Version)) -> bool {
    replicas.group(slot).is_some_and(|group| group.is_alone() || group.committed() >= version)
}
