//! The reorder buffer of a watch: it merges the steps from all replicas into one order per slot.
//!
//! A step is applied only if it continues from its slot's position. So no step is applied twice or
//! out of order, and a missing step shows as a gap before later ones. Time decides only when to
//! stop waiting for it.

use std::collections::{BTreeMap, VecDeque};

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Slot, Version};
use piccolo_schema::watch::Stored;
use piccolo_schema::watch::reply::{EditKind, Step};

use super::notice::{Cause, Change, Notice};

/// The ticks that a round counts for if every node is caught up. Any other round counts one.
const TICKS_PER_ROUND_WITHOUT_LAG: u64 = 10;
/// How many ticks to wait for a missing step, or for the end of a resync.
const GAP_OR_RESYNC_TIMEOUT_TICKS: u64 = 300 * TICKS_PER_ROUND_WITHOUT_LAG;
/// A resync ends after this many ticks without a skip, so that an event in thousands of slots
/// causes a single reset.
const RESYNC_QUIET_TICKS: u64 = 10 * TICKS_PER_ROUND_WITHOUT_LAG;
/// The maximum bytes of steps that wait for their predecessors.
const OUT_OF_ORDER_BYTES_MAX: usize = 32 << 20;

/// The position of a slot that no node has reported yet.
const UNKNOWN_POSITION: (Era, Version) = (Era(0), Version::ZERO);

/// The position of each slot for one watcher, and the steps that arrived early.
#[derive(Debug, Default)]
pub(super) struct ReorderBuffer {
    database: Database,
    /// For each slot, the era and version up to which its changes were delivered or skipped.
    applied_position_by_slot: Vec<(Era, Version)>,
    /// The waiting steps, keyed by slot, `from` and `to`, each with its arrival tick.
    out_of_order_steps: BTreeMap<(Slot, Version, Version), (Step, u64)>,
    out_of_order_bytes: usize,
    /// The logical time for timeouts, which advances with each round of polls.
    elapsed_ticks: u64,
    /// The running resync, during which changes are skipped; `None` while they are delivered.
    resync: Option<Resync>,
    /// The notices that are ready for the caller, oldest first.
    pub(super) notices: VecDeque<Notice>,
}

/// A period in which no change is delivered, and slots skip to their latest reported position.
#[derive(Debug)]
struct Resync {
    /// The reason that the `Reset` at its end gives; `None` for the first, which ends in `Ready`.
    cause: Option<Cause>,
    started_at_tick: u64,
    last_missed_change_at_tick: u64,
}

impl ReorderBuffer {
    pub(super) fn new(database: Database) -> Self {
        Self {
            database,
            applied_position_by_slot: vec![UNKNOWN_POSITION; usize::from(Slot::COUNT)],

            resync: Some(Resync { cause: None, started_at_tick: 0, last_missed_change_at_tick: 0 }),
            ..Self::default()
        }
    }

    /// Whether [`Notice::Ready`] is still to come.
    pub(super) fn is_in_initial_resync(&self) -> bool {
        self.resync.as_ref().is_some_and(|resync| resync.cause.is_none())
    }

    /// Whether no timeout is running: no resync, and no step that waits for an earlier one.
    pub(super) fn is_idle(&self) -> bool {
        self.resync.is_none() && self.out_of_order_steps.is_empty()
    }

    /// Forgets all positions: further steps may come from another cluster, with unrelated versions.
    /// Starts a resync.
    pub(super) fn reset_positions(&mut self) {
        self.start_resync(Cause::Gap);
        self.applied_position_by_slot.fill(UNKNOWN_POSITION);
    }

    /// Buffers `step` if an earlier step of its era is missing and no resync is running. Otherwise
    /// applies it, and then the buffered steps that follow it.
    pub(super) fn receive(&mut self, step: Step) {
        let (slot, (era, version)) = (step.slot, self.applied_position_by_slot[step.slot.index()]);
        if step.era == era && step.from > version && self.resync.is_none() {
            return self.buffer_out_of_order(step);
        }
        self.apply(step);
        while let Some(step) = self.take_next_in_order(slot) {
            self.apply(step);
        }
    }

    /// Advances the slot's position and, outside a resync, queues a notice per edit. Ignores an old
    /// step. A gap, a new era, a flush or an untold edit starts a resync.
    fn apply(&mut self, step: Step) {
        let position = &mut self.applied_position_by_slot[step.slot.index()];
        if (step.era, step.to) <= *position {
            return;
        }
        let (era, version) = std::mem::replace(position, (step.era, step.to));
        if step.era != era || step.from > version {
            self.start_resync(Cause::Gap);
        }
        for edit in step.edits {
            let (collection_type, stored) = match edit.kind {
                EditKind::Put(stored) => (stored.collection.map(Into::into), Some(stored)),
                EditKind::PutModuleType { kind, expires_at_ms } => {
                    let layout = Stored::of_collection(kind.layout(), expires_at_ms);
                    (Some(kind), Some(Stored { collection: None, ..layout }))
                }
                EditKind::Delete => (None, None),
                EditKind::Clear => return self.start_resync(Cause::Flushed),
                EditKind::Untold => return self.start_resync(Cause::Gap),
            };
            if self.resync.is_none() {
                let change =
                    Change { key: edit.key, version: step.to.packed(), stored, collection_type };
                self.notices.push_back(Notice::Change(change));
            }
        }
    }

    /// Keeps `step` until its predecessors arrive, ignoring a duplicate. Starts a resync if the
    /// buffer exceeds `OUT_OF_ORDER_BYTES_MAX`.
    fn buffer_out_of_order(&mut self, step: Step) {
        self.out_of_order_steps.entry((step.slot, step.from, step.to)).or_insert_with(|| {
            self.out_of_order_bytes += step.bytes();
            (step, self.elapsed_ticks)
        });
        if self.out_of_order_bytes > OUT_OF_ORDER_BYTES_MAX {
            self.start_resync(Cause::Gap);
        }
    }

    /// Removes the slot's oldest buffered step, if no earlier step is missing.
    fn take_next_in_order(&mut self, slot: Slot) -> Option<Step> {
        let (&key, (first, _)) =
            self.out_of_order_steps.range((slot, Version::ZERO, Version::ZERO)..).next()?;
        if first.slot != slot || first.from > self.applied_position_by_slot[slot.index()].1 {
            return None;
        }
        let (step, _) = self.out_of_order_steps.remove(&key)?;
        self.out_of_order_bytes -= step.bytes();
        Some(step)
    }

    /// Some change cannot be delivered: starts or extends a resync. Discards the buffered steps,
    /// and moves their slots' positions past them. A running resync keeps its cause.
    fn start_resync(&mut self, cause: Cause) {
        let now = self.elapsed_ticks;
        self.resync
            .get_or_insert(Resync {
                cause: Some(cause),
                started_at_tick: now,
                last_missed_change_at_tick: now,
            })
            .last_missed_change_at_tick = now;
        self.out_of_order_bytes = 0;
        for (step, _) in std::mem::take(&mut self.out_of_order_steps).into_values() {
            let position = &mut self.applied_position_by_slot[step.slot.index()];
            *position = (step.era, step.to).max(*position);
        }
    }

    /// Whether nodes have reported a position for every slot that the watched database uses.
    fn has_position_for_every_slot(&self) -> bool {
        match self.database.slot() {
            Some(only) => self.applied_position_by_slot[only.index()] != UNKNOWN_POSITION,
            None => !self.applied_position_by_slot.contains(&UNKNOWN_POSITION),
        }
    }

    /// Ends a round. `is_behind` means that some node has more steps to send. Ends a resync that
    /// has settled or timed out, and queues `Ready` or `Reset`; or starts one if a buffered step
    /// has waited too long.
    pub(super) fn advance_time_by_poll_round(&mut self, is_behind: bool) {
        self.elapsed_ticks += if is_behind { 1 } else { TICKS_PER_ROUND_WITHOUT_LAG };
        let is_late = |since: u64| self.elapsed_ticks - since >= GAP_OR_RESYNC_TIMEOUT_TICKS;
        if let Some(Resync { cause, started_at_tick, last_missed_change_at_tick }) = self.resync {
            let is_settled = self.elapsed_ticks - last_missed_change_at_tick >= RESYNC_QUIET_TICKS
                && self.has_position_for_every_slot();
            if is_settled || is_late(started_at_tick) {
                self.resync = None;
                self.notices.push_back(cause.map_or(Notice::Ready, Notice::Reset));
            }
        } else if self.out_of_order_steps.values().any(|(_, arrived)| is_late(*arrived)) {
            self.start_resync(Cause::Gap);
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::watch::reply::Edit;
    use proptest::prelude::*;

    use super::*;

    fn step(slot: Slot, to: u64) -> Step {
        let key = vec![slot.number() as u8];
        let edits = vec![Edit { database: Database::FIRST, key, kind: EditKind::Delete }];
        let [from, to] = [to - 1, to].map(Version::unpacked);
        Step { slot, era: Era::FIRST, from, to, edits }
    }

    fn final_notices(order: &mut ReorderBuffer) -> Vec<Notice> {
        (0..2 * GAP_OR_RESYNC_TIMEOUT_TICKS / TICKS_PER_ROUND_WITHOUT_LAG)
            .for_each(|_| order.advance_time_by_poll_round(false));
        order.notices.drain(..).collect()
    }

    /// A ready buffer with every slot at version 1.
    fn ready() -> ReorderBuffer {
        let mut order = ReorderBuffer::new(Database::FIRST);
        Slot::all().for_each(|slot| order.receive(step(slot, 1)));
        assert_eq!(final_notices(&mut order), [Notice::Ready]);
        order
    }

    proptest! {
        #[test]
        fn steps_that_are_mixed_repeated_or_lost_come_once_and_in_order_or_as_a_reset(
            received in prop::collection::vec((0..2_u8, 2..8_u64), 0..60),
        ) {
            let mut order = ready();
            for (slot, to) in &received {
                order.receive(step(Slot::of_hash((*slot).into()), *to));
            }
            let (notices, mut has_gap) = (final_notices(&mut order), false);
            for slot in 0..2 {
                let missing = (2..9).find(|to| !received.contains(&(slot, *to))).unwrap();
                has_gap |= received.iter().any(|(of, to)| *of == slot && *to > missing);
                let versions = notices.iter().filter_map(|notice| match notice {
                    Notice::Change(change) if change.key == [slot] => Some(change.version),
                    _ => None,
                });
                prop_assert!(versions.eq(2..missing));
            }
            prop_assert_eq!(notices.last() == Some(&Notice::Reset(Cause::Gap)), has_gap);
        }
    }

    #[test]
    fn a_single_slot_database_is_ready_once_its_slot_is_reported() {
        let database = Database::new(16).unwrap();
        let mut order = ReorderBuffer::new(database);
        order.receive(step(database.home(b""), 1));
        (0..RESYNC_QUIET_TICKS / TICKS_PER_ROUND_WITHOUT_LAG)
            .for_each(|_| order.advance_time_by_poll_round(false));
        assert_eq!(order.notices, [Notice::Ready]);
    }

    #[test]
    fn a_new_era_in_all_slots_is_one_reset_and_fences_the_old_era() {
        let (mut order, era) = (ready(), Era::FIRST.0 + 1);
        Slot::all().for_each(|slot| order.receive(Step { era: Era(era), ..step(slot, 2) }));
        assert_eq!(final_notices(&mut order), [Notice::Reset(Cause::Gap)]);
        order.receive(step(Slot::default(), 3));
        assert_eq!(final_notices(&mut order), []);
    }
}
