//! Resumes the requests that slots hold, within the turn's budget.

use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_wal::message::DiskFault;

use super::Slots;
use crate::shard::env::ShardEnv;
use crate::shard::features::messaging::leader::wake_waiters;
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::error_reply;
use crate::shard::replicas::locks::Admission;

/// How long before its deadline a request that waits for a lock is refused.
const REFUSAL_MARGIN: Duration = Duration::from_millis(200);

/// Limit on the held requests that are searched for a read, in each turn while a disk stalls.
const SEARCHED_REQUESTS_MAX: usize = 16;

impl Slots {
    /// Resumes the held requests of slots whose state has changed, or that waited for a later turn.
    /// Once the turn's budget runs out, the other slots stay marked. Then renews the budget.
    pub(crate) fn resume_held_requests(&mut self, env: &mut ShardEnv) {
        for slot in self.held_requests.take_slots_to_resume() {
            if self.is_turn_budget_exhausted() {
                self.held_requests.schedule_resume(slot);
            } else {
                self.resume_slot(env, slot);
                self.held_requests.budget_exhausted_at_slot =
                    self.is_turn_budget_exhausted().then_some(slot);
            }
        }
        self.renew_turn_budget();
    }

    /// Executes or redirects a slot's held requests, within the budget. If the slot must still hold
    /// them, only refuses the overdue ones, and stays marked.
    fn resume_slot(&mut self, env: &mut ShardEnv, slot: Slot) {
        let slot_index = self.slot_index(slot);
        let serves = self.may_serve(&env.context, slot_index);
        if !serves && self.accepts_requests(env, slot_index) {
            self.held_requests.schedule_resume(slot);
            while let Some(held) =
                self.local_slots[slot_index].take_overdue_request(env.context.now.moment)
            {
                env.refuse(held.requester, ClusterError::NotServed(slot));
            }
            return;
        }
        while serves
            && let Some(held) =
                self.local_slots[slot_index].take_excess_lock_step(env.context.now.moment)
        {
            env.refuse(held.requester, ClusterError::Busy);
        }
        while self.resume_oldest_held_request(env, slot_index, serves) {
            if self.is_turn_budget_exhausted() {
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
            self.replicas.held_requests.schedule_resume(self.replicas.slot_at(slot_index));
            return self.resume_overtaking_request(env, slot_index)
                || self.refuse_stalled_write_before_read(env, slot_index);
        }
        let Some(held) = self.local_slots[slot_index].take_held_request() else { return false };
        if held.is_overdue(env.context.now.moment) {
            let (slot, work) = (self.slot_at(slot_index), held.as_slot_work_request());
            let error = if serves && self.local_slots[slot_index].needs_second_voter_for(&work) {
                ClusterError::NoSecondVoter(slot)
            } else {
                ClusterError::NotServed(slot)
            };
            env.refuse(held.requester, error);
        } else if serves && held.is_marked {
            let work = held.as_slot_work_request();
            self.execute_with_subscriber_counts(env, slot_index, &work, held.requester);
        } else if serves {
            let opened = held.long_body().map(|body| env.shared_command_buffers.open(body));
            self.execute(env, slot_index, &held.as_slot_work_request(), held.requester);
            if let Some(opened) = opened {
                env.shared_command_buffers.close(opened);
            }
        } else {
            self.redirect(env, slot_index, &held.as_slot_work_request(), held.requester);
        }
        true
    }

    /// Whether the oldest held request of a slot must keep waiting, for a lock, messaging, the
    /// disk, the end of read permits or a second voter. It also requests the last two.
    fn must_oldest_wait(&mut self, env: &ShardEnv, slot_index: usize) -> bool {
        wake_waiters(self, env);
        let (local_slot, now) = (&self.local_slots[slot_index], env.context.now.moment);
        let Some(work) = local_slot.oldest_held_request().filter(|work| work.head.deadline > now)
        else {
            return false;
        };
        if self.permits_may_outlast(now, &work) {
            self.revoke_permits(now, slot_index);
            return true;
        }
        let admission = local_slot.admission(&work);
        admission == Admission::Blocked
            || self.subscriber_lookups.is_unfinished(work.head.slot)
            || admission == Admission::InOrder && self.awaits_woken_client(env, slot_index, &work)
            || self.feed.must_wait_for_disk(&work)
            || local_slot.needs_second_voter_for(&work)
                && self.request_second_voter(env, slot_index)
    }

    /// Refuses the oldest held request if it waits for a lock and is about to time out. Its
    /// requester could only guess the cause, and would not know that nothing was changed. A request
    /// that cannot get its lock is refused at once, since it would delay those behind it.
    #[inline]
    fn refuse_oldest_if_locked_too_long(&mut self, env: &mut ShardEnv, slot_index: usize) -> bool {
        let (slot, local_slot) = (self.slot_at(slot_index), &mut self.local_slots[slot_index]);
        let is_refused = local_slot.oldest_held_request().is_some_and(|work| {
            (work.head.deadline <= env.context.now.moment + REFUSAL_MARGIN
                || local_slot.locks().is_some_and(|locks| locks.blocks_indefinitely(&work)))
                && local_slot.admission(&work) == Admission::Blocked
        });
        let refused = is_refused.then(|| local_slot.take_held_request()).flatten();
        refused.map(|held| env.refuse(held.requester, ClusterError::Locked(slot))).is_some()
    }

    /// Refuses the oldest held request if it waits for stalled disks, and a read waits behind it.
    /// The read cannot overtake it, because both may belong to one pipeline.
    fn refuse_stalled_write_before_read(&mut self, env: &mut ShardEnv, slot_index: usize) -> bool {
        let local_slot = &self.local_slots[slot_index];
        let is_refused = self.is_stalled_without_successor(env, self.slot_at(slot_index))
            && local_slot.oldest_held_request().is_some_and(|it| self.feed.must_wait_for_disk(&it))
            && local_slot.newest_held_requests().take(SEARCHED_REQUESTS_MAX).any(|it| !it.writes());
        if is_refused && let Some(held) = self.local_slots[slot_index].take_held_request() {
            env.answer(held.requester, Answer::Failure(&error_reply(DiskFault::Stalled.text())));
        }
        is_refused
    }

    /// Executes the first held request that may overtake others. Returns false if there is none.
    fn resume_overtaking_request(&mut self, env: &mut ShardEnv, slot_index: usize) -> bool {
        let local_slot = &self.local_slots[slot_index];
        let position = local_slot.overtaking_requests().find_map(|(position, work)| {
            let overtakes = work.head.deadline > env.context.now.moment
                && match local_slot.admission(&work) {
                    Admission::InOrder => self.overtakes_for_messaging(slot_index, &work),
                    admission => admission == Admission::Overtakes,
                }
                && !self.feed.must_wait_for_disk(&work)
                && !self.permits_may_outlast(env.context.now.moment, &work)
                && !local_slot.needs_second_voter_for(&work);
            overtakes.then_some(position)
        });
        let held = position.and_then(|at| self.local_slots[slot_index].take_held_request_at(at));
        held.map(|it| self.execute(env, slot_index, &it.as_slot_work_request(), it.requester))
            .is_some()
    }
}
