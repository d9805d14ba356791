//! The admission hook: locks at a slot's leader can make requests wait. Replicas store the locks
//! and drop them with the leadership, but do not know what they contain.

use std::any::Any;
use std::fmt::Debug;

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::mesh::work::SlotWorkRequest;
use crate::simulation::Path;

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

/// The locks of one slot. While it has any, no command takes the fast path there.
pub(crate) trait SlotLocks: Any + Debug + Send {
    /// Whether they let a request run in order, ahead of the queue, or not yet. The slot
    /// `is_contended` if a transaction waits to lock all of it.
    fn admission(&self, work: &SlotWorkRequest<'_>, is_contended: bool) -> Admission;

    /// Whether a blocked request waits for a lock that a fault keeps from being released.
    fn blocks_indefinitely(&self, work: &SlotWorkRequest<'_>) -> bool;

    /// Whether keys are locked, so that none may expire or be evicted.
    fn has_locked_keys(&self) -> bool;

    /// Whether the tables may lack writes of a transaction that has committed.
    fn has_intents(&self) -> bool;

    /// Whether they hold no state, and can be freed.
    fn is_empty(&self) -> bool;
}

impl<O: Observer> Replicas<O> {
    /// For a new leader. Locks from an earlier term are gone, since another leader may have changed
    /// their keys.
    pub(super) fn restore_locks(&mut self, context: &Context, slot_index: usize) {
        self.drop_locks(slot_index);
        if let locks @ Some(_) = O::stored_locks(&self.local_slots[slot_index].table, context) {
            self.local_slots[slot_index].transition_state().locks = locks;
            Path::RestoredLocks.count();
            self.locked_slots.insert(self.slot_at(slot_index));
        }
    }

    /// For a replica that no longer leads.
    pub(super) fn drop_locks(&mut self, slot_index: usize) {
        if let Some(transition) = &mut self.local_slots[slot_index].transition_state {
            transition.locks = None;
            self.local_slots[slot_index].free_idle_transition();
        }
    }
}
