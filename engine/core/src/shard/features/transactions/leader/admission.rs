//! Which requests wait for locks.
//!
//! A plain request that touches a locked key waits in its slot's queue, and so do all plain
//! requests behind it. Most steps overtake that queue, since they lead to the release of a lock.

use std::time::Duration;

use piccolo_command::footprint::Footprint;
use piccolo_schema::database::Database;

use crate::shard::env::ShardEnv;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::SlotWorkRequest;
use crate::shard::protocol::Kind;
use crate::shard::protocol::step::{AttemptId, LOST, Run, RunMode, Step};
use crate::shard::replicas::Slots;
use crate::shard::replicas::local_slot::LocalSlot;
use crate::shard::replicas::local_slot::locks::Locks;

/// How long before its deadline a request that waits for a lock is refused.
const REFUSAL_MARGIN: Duration = Duration::from_millis(200);

/// When the locks of its slot let a request run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    /// After the requests that the slot holds.
    InOrder,
    /// Now, even if the slot holds requests.
    Overtakes,
    /// After a lock is released.
    Blocked,
}

impl LocalSlot {
    /// Whether the slot's locks let a request run in order, ahead of the queue, or not yet.
    #[inline]
    pub(crate) fn admission(&self, work: &SlotWorkRequest<'_>) -> Admission {
        self.locks().map_or(Admission::InOrder, |locks| admission(locks, work))
    }
}

/// Whether these locks let a request run in order, ahead of the queue, or not yet.
#[inline(never)]
fn admission(locks: &Locks, work: &SlotWorkRequest<'_>) -> Admission {
    let unless_locked = |footprint, own| {
        if locks.conflicts(&footprint, own) { Admission::Blocked } else { Admission::InOrder }
    };
    if work.head.database == Database::SYSTEM {
        return Admission::InOrder;
    }
    if work.head.kind != Kind::Step {
        return unless_locked(Footprint::of(work.head.kind.into(), work.body), None);
    }
    match Step::decode(work.body) {
        Some(Step::Try(commands)) => {
            unless_locked(Footprint::of(commands.kind, commands.body), None)
        }
        Some(Step::Lock(id)) => unless_locked(Footprint::WholeSlot, Some(id)),
        // An intent may belong to a transaction whose client already has its reply. Waiting for it
        // cannot deadlock: its attempt needs no further locks.
        Some(Step::Run(Run { mode: RunMode::Unlocked, .. }))
            if locks.holders.iter().any(|holder| holder.decision_slot.is_some()) =>
        {
            Admission::Blocked
        }
        _ => Admission::Overtakes,
    }
}

impl Slots {
    /// Refuses the oldest held request if it waits for a lock and is about to time out. Its
    /// requester could only guess the cause, and would not know that nothing was changed.
    #[inline]
    pub(crate) fn refuse_oldest_if_locked_too_long(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
    ) -> bool {
        let (slot, local_slot) = (self.slot_at(slot_index), &mut self.local_slots[slot_index]);
        let is_refused = local_slot.oldest_held_request().is_some_and(|work| {
            work.head.deadline <= env.context.now.moment + REFUSAL_MARGIN
                && local_slot.admission(&work) == Admission::Blocked
        });
        let refused = is_refused.then(|| local_slot.take_held_request()).flatten();
        refused.map(|held| env.refuse(held.requester, ClusterError::Locked(slot))).is_some()
    }

    /// Refuses the held `Lock` steps of an attempt that has ended. Nobody would release their
    /// locks.
    pub(super) fn cancel_lock_wait(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        id: AttemptId,
    ) {
        let local_slot = &mut self.local_slots[slot_index];
        let is_own = |work: SlotWorkRequest<'_>| {
            work.head.kind == Kind::Step && Step::decode(work.body) == Some(Step::Lock(id))
        };
        let find = |local_slot: &LocalSlot| local_slot.held_requests().position(is_own);
        while let Some(held) = find(local_slot).and_then(|at| local_slot.take_held_request_at(at)) {
            env.reply(held.requester, LOST);
        }
    }

    /// Executes the first held step that may overtake the others. Returns false if there is none.
    pub(crate) fn resume_overtaking_step(&mut self, env: &mut ShardEnv, slot_index: usize) -> bool {
        let local_slot = &self.local_slots[slot_index];
        let position = local_slot.held_requests().position(|work| {
            work.head.kind == Kind::Step
                && work.head.deadline > env.context.now.moment
                && local_slot.admission(&work) == Admission::Overtakes
                && !self.feed.must_wait_for_disk(&work)
                && !local_slot.needs_second_voter_for(&work)
        });
        let held = position.and_then(|at| self.local_slots[slot_index].take_held_request_at(at));
        held.map(|it| self.execute(env, slot_index, &it.as_slot_work_request(), it.requester))
            .is_some()
    }
}
