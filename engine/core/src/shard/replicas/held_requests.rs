//! Resumes the requests that slots hold, within a budget of reply bytes for each turn.
//!
//! A short command may have a long reply, whose size is unknown until it runs. Without the budget,
//! the replies to many clients would all be in memory before the client memory budget saw the
//! first.

use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;

use super::Slots;
use crate::shard::env::ShardEnv;
use crate::shard::features::transactions::leader::admission::Admission;
use crate::shard::mesh::error::ClusterError;

/// Bytes of replies after which further requests wait: a few milliseconds of copying.
const TURN_REPLY_BYTES_MAX: usize = 8 << 20;
/// The cost of a microsecond of script time, in bytes. Requests wait after 8 ms of scripts.
const BYTES_PER_SCRIPT_MICROSECOND: usize = 1 << 10;

/// Which slots resume their held requests next. The requests are queued in the slots.
#[derive(Debug, Default)]
pub(crate) struct HeldRequests {
    /// Slots that may have held requests to resume.
    slots_to_resume: SlotSet,
    /// The reply bytes and script time spent so far; past the limit, requests are held.
    pub(crate) budget: TurnBudget,
    /// The slot at which the budget last ran out. The slots after it go first next time.
    budget_exhausted_at_slot: Option<Slot>,
}

impl HeldRequests {
    /// Marks a slot whose held requests may be able to proceed.
    #[inline]
    pub(crate) fn schedule_resume(&mut self, slot: Slot) {
        self.slots_to_resume.insert(slot);
    }

    /// Removes and returns the marked slots, in the order in which they resume.
    fn take_slots_to_resume(&mut self) -> Vec<Slot> {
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
    pub(super) fn is_exhausted(&self) -> bool {
        self.spent_bytes > TURN_REPLY_BYTES_MAX
    }

    #[inline]
    fn reset(&mut self) {
        self.spent_bytes = 0;
    }
}

impl Slots {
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

    /// Resumes the held requests of slots whose state has changed, or that waited for a later turn.
    /// Also renews the turn's reply budget.
    #[inline]
    pub(crate) fn resume_held_requests(&mut self, env: &mut ShardEnv) {
        self.held_requests.budget.reset();
        if !self.held_requests.slots_to_resume.is_empty() {
            self.resume_all_slots(env);
        }
    }

    /// Whether held requests may be waiting only for the next turn.
    pub(crate) fn has_more_work(&self) -> bool {
        !self.held_requests.slots_to_resume.is_empty()
            && (self.held_requests.budget_exhausted_at_slot.is_some()
                || self.held_requests.budget.is_exhausted()
                || self.participants.has_unlocked)
    }

    /// Resumes the marked slots until the budget runs out; the rest stay marked. Then renews the
    /// budget.
    fn resume_all_slots(&mut self, env: &mut ShardEnv) {
        self.participants.has_unlocked = false;
        for slot in self.held_requests.take_slots_to_resume() {
            if self.held_requests.budget.is_exhausted() {
                self.held_requests.schedule_resume(slot);
            } else {
                self.resume_slot(env, slot);
                self.held_requests.budget_exhausted_at_slot =
                    self.held_requests.budget.is_exhausted().then_some(slot);
            }
        }
        self.held_requests.budget.reset();
    }

    /// Executes or redirects a slot's held requests, within the budget. If the slot must still hold
    /// them, only refuses the overdue ones, and stays marked.
    fn resume_slot(&mut self, env: &mut ShardEnv, slot: Slot) {
        let slot_index = self.slot_index(slot);
        let serves = self.may_serve(&env.context, slot_index);
        if !serves && self.local_slots[slot_index].accepts_requests() {
            self.held_requests.schedule_resume(slot);
            while let Some(held) =
                self.local_slots[slot_index].take_overdue_request(env.context.now.moment)
            {
                env.refuse(held.requester, ClusterError::NotServed(slot));
            }
            return;
        }
        while self.resume_oldest_held_request(env, slot_index, serves) {
            if self.held_requests.budget.is_exhausted() {
                return self.held_requests.schedule_resume(slot);
            }
        }
        self.local_slots[slot_index].free_idle_transition();
    }

    /// Executes the oldest held request of a slot if it `serves`, else redirects it; an overdue one
    /// is refused. Returns false if there is none, or if it must keep waiting.
    pub(super) fn resume_oldest_held_request(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        serves: bool,
    ) -> bool {
        if serves && self.refuse_oldest_if_locked_too_long(env, slot_index) {
            return true;
        }
        if serves && self.must_oldest_wait(env, slot_index) {
            self.held_requests.schedule_resume(self.slot_at(slot_index));
            return self.resume_overtaking_step(env, slot_index);
        }
        let Some(held) = self.local_slots[slot_index].take_held_request() else { return false };
        if held.is_overdue(env.context.now.moment) {
            env.refuse(held.requester, ClusterError::NotServed(self.slot_at(slot_index)));
        } else if serves {
            self.execute(env, slot_index, &held.as_slot_work_request(), held.requester);
        } else {
            self.redirect(env, slot_index, &held.as_slot_work_request(), held.requester);
        }
        true
    }

    /// Whether the oldest held request of a slot must keep waiting, for a lock, the disk or a
    /// second voter. In the last case it also requests that voter.
    fn must_oldest_wait(&mut self, env: &ShardEnv, slot_index: usize) -> bool {
        let (local_slot, now) = (&self.local_slots[slot_index], env.context.now.moment);
        let Some(work) = local_slot.oldest_held_request().filter(|work| work.head.deadline > now)
        else {
            return false;
        };
        local_slot.admission(&work) == Admission::Blocked
            || self.feed.must_wait_for_disk(&work)
            || local_slot.needs_second_voter_for(&work)
                && self.request_second_voter(env, slot_index)
    }
}
