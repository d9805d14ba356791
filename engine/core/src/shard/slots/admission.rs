//! Which of a slot's requests may overtake others, and how messaging changes their order where
//! locks have no objection.

use piccolo_schema::database::Database;

use super::Slots;
use crate::shard::env::ShardEnv;
use crate::shard::features::blocking::leader::holds;
use crate::shard::features::messaging::leader::wake_waiters;
use crate::shard::mesh::work::{Requester, SlotWorkRequest};
use crate::shard::protocol::Kind;
use crate::shard::protocol::backup::is_merge;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::step::Step;
use crate::shard::replicas::local_slot::Queueing;

impl Slots {
    /// Queues a request that cannot run yet. Returns false if its slot's queue is full.
    #[inline(never)]
    pub(super) fn hold(
        &mut self,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) -> bool {
        let queueing = match work.head.kind {
            Kind::Step => match Step::decode(work.body) {
                Some(Step::Lock(id)) => Queueing::ForSlotLock(id),
                Some(Step::Try(_)) => Queueing::InOrder,
                _ => Queueing::MayOvertake,
            },
            Kind::Backup if is_merge(work.body) => Queueing::InOrder,
            Kind::CommitStep | Kind::Cancellation | Kind::Backup | Kind::Take => {
                Queueing::MayOvertake
            }
            _ if self.overtakes_for_messaging(slot_index, work) => Queueing::MayOvertake,
            _ => Queueing::InOrder,
        };
        self.local_slots[slot_index].hold_request(work, requester, queueing)
    }

    /// Whether a request that has just arrived, and needs no locked key, may run now.
    #[inline(never)]
    pub(super) fn is_next_for_messaging(
        &mut self,
        env: &ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
    ) -> bool {
        wake_waiters(self, env);
        if self.local_slots[slot_index].has_held_requests() {
            self.overtakes_for_messaging(slot_index, work)
        } else {
            !self.awaits_woken_client(env, slot_index, work)
        }
    }

    /// Serves the takes that have waited for those of older clients.
    pub(crate) fn serve_due_takes(&mut self, env: &mut ShardEnv) {
        while let Some(standing) = &mut self.observers.standing
            && let Some(take) = standing.waiters.due_takes.pop_front()
        {
            self.serve(env, &SlotWorkRequest { head: take.head, body: &take.body }, take.requester);
        }
    }

    /// Whether held requests may be waiting for this one.
    pub(super) fn overtakes_for_messaging(
        &self,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
    ) -> bool {
        let local_slot = &self.local_slots[slot_index];
        // The take of an older client may be waiting for a lock on another of its keys.
        local_slot.may_have_held_keys()
            && !local_slot.has_locked_keys()
            && (holds::is_take_of_waiter(work) || holds::is_return_in_round(self, work))
            || is_for_directory(work)
            || only_publishes(work)
    }

    /// Whether a request touches a [held key](holds). It stops waiting after half of its time,
    /// because each of thousands of pushes before it may wake a client. A step of an attempt
    /// keeps waiting, since those of a batch have less time from the start.
    pub(super) fn awaits_woken_client(
        &self,
        env: &ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
    ) -> bool {
        let is_of_attempt = || {
            work.head.kind == Kind::Step && !matches!(Step::decode(work.body), Some(Step::Try(_)))
        };
        self.local_slots[slot_index].may_have_held_keys()
            && (work.head.deadline > env.context.now.moment + self.leader_wait / 2
                || is_of_attempt())
            && holds::footprint_of(work).is_some_and(|it| holds::is_held(self, work.head.slot, &it))
            && !holds::is_return_in_round(self, work)
    }
}

/// Whether a request adds or finds subscribers. A script or a lock in its slot may wait for that.
fn is_for_directory(work: &SlotWorkRequest<'_>) -> bool {
    use Internal::{FindSubscribers, Subscribe};
    (work.head.kind, work.head.database) == (Kind::Internal, Database::SYSTEM)
        && matches!(Internal::decode(work.body), Some(Subscribe { .. } | FindSubscribers { .. }))
}

/// Whether a request publishes for a coordinator, for whose locks held requests may be waiting.
fn only_publishes(work: &SlotWorkRequest<'_>) -> bool {
    work.head.kind == Kind::Step && matches!(Step::decode(work.body), Some(Step::Publish { .. }))
}
