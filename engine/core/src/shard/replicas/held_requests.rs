//! Schedules the requests that slots hold, within a budget of reply bytes for each turn.
//!
//! A short command may have a long reply, whose size is unknown until it runs. Without the budget,
//! the replies to many clients would all be in memory before the client memory budget saw the
//! first.

use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;

use super::Replicas;
use super::observer::Observer;

/// Bytes of replies after which further requests wait: a few milliseconds of copying.
const TURN_REPLY_BYTES_MAX: usize = 8 << 20;
/// The cost of a microsecond of script time, in bytes. Requests wait after 8 ms of scripts.
const BYTES_PER_SCRIPT_MICROSECOND: usize = 1 << 10;

/// Which slots resume their held requests next. The requests are queued in the slots.
#[derive(Debug, Default)]
pub(crate) struct HeldRequests {
    /// Slots that may have held requests to resume.
    pub(crate) slots_to_resume: SlotSet,
    /// The reply bytes and script time spent so far; past the limit, requests are held.
    pub(crate) budget: TurnBudget,
    /// The slot at which the budget last ran out. The slots after it go first next time.
    pub(crate) budget_exhausted_at_slot: Option<Slot>,
    /// A lock was released after held requests were last resumed.
    has_unlocked: bool,
}

impl HeldRequests {
    /// Marks a slot whose held requests may be able to proceed.
    #[inline]
    pub(crate) fn schedule_resume(&mut self, slot: Slot) {
        self.slots_to_resume.insert(slot);
    }

    /// Removes and returns the marked slots, in the order in which they resume.
    pub(crate) fn take_slots_to_resume(&mut self) -> Vec<Slot> {
        self.has_unlocked = false;
        let (mut marked, budget_exhausted_at_slot) =
            (self.slots_to_resume.take(), self.budget_exhausted_at_slot.take());
        let first = marked.partition_point(|slot| Some(*slot) <= budget_exhausted_at_slot);
        marked.rotate_left(first);
        marked
    }
}

/// The budget spent since held requests were last resumed.
#[derive(Debug, Default)]
pub(crate) struct TurnBudget {
    /// Bytes of replies and other output, plus script time converted to bytes.
    spent_bytes: usize,
}

impl TurnBudget {
    /// Charges the time that a script ran, converted to bytes.
    #[inline]
    pub(crate) fn spend_time(&mut self, time: Duration) {
        self.spend(time.as_micros() as usize * BYTES_PER_SCRIPT_MICROSECOND);
    }

    #[inline]
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.spent_bytes += bytes;
    }

    #[inline]
    pub(crate) fn is_exhausted(&self) -> bool {
        self.spent_bytes > TURN_REPLY_BYTES_MAX
    }

    #[inline]
    fn reset(&mut self) {
        self.spent_bytes = 0;
    }
}

impl<O: Observer> Replicas<O> {
    /// Whether this turn has used up its reply budget.
    pub(crate) fn is_turn_budget_exhausted(&self) -> bool {
        self.held_requests.budget.is_exhausted()
    }

    /// Charges this turn for output other than replies.
    pub(crate) fn charge_turn(&mut self, bytes: usize) {
        self.held_requests.budget.spend(bytes);
    }

    /// Gives the next part of the turn a budget of its own.
    pub(crate) fn renew_turn_budget(&mut self) {
        self.held_requests.budget.reset();
    }

    /// Lets the requests continue that waited for a lock in the slot at `slot_index`.
    pub(crate) fn on_unlocked(&mut self, slot_index: usize) {
        if self.local_slots[slot_index].has_held_requests() {
            self.held_requests.schedule_resume(self.slot_at(slot_index));
            self.held_requests.has_unlocked = true;
        }
    }

    /// Whether held requests may be waiting only for the next turn.
    pub(crate) fn has_more_work(&self) -> bool {
        !self.held_requests.slots_to_resume.is_empty()
            && (self.held_requests.budget_exhausted_at_slot.is_some()
                || self.held_requests.budget.is_exhausted()
                || self.held_requests.has_unlocked)
    }
}
