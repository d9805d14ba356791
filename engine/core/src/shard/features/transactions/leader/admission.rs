//! Which requests wait for locks.
//!
//! A plain request that touches a locked key waits in its slot's queue, and so do all plain
//! requests behind it. Most steps overtake that queue, since they lead to the release of a lock.

use piccolo_command::footprint::Footprint;
use piccolo_schema::database::Database;

use super::Participant;
use super::locks::{LockHolder, Locks};
use crate::shard::mesh::work::SlotWorkRequest;
use crate::shard::protocol::Kind;
use crate::shard::protocol::backup::is_merge;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::step::{AttemptId, Run, RunMode, Step, StepAnswer};
use crate::shard::replicas::locks::{Admission, SlotLocks};

impl SlotLocks for Locks {
    fn admission(&self, work: &SlotWorkRequest<'_>, is_contended: bool) -> Admission {
        let unless_locked = |footprint, own| {
            if self.conflicts(&footprint, own) { Admission::Blocked } else { Admission::InOrder }
        };
        // Even without locks here: the attempt's other slots stay locked until this step is done.
        // A cancellation must pass its write, which may wait for a lock.
        if matches!(work.head.kind, Kind::CommitStep | Kind::Cancellation) {
            return Admission::Overtakes;
        }
        if !self.has_locked_keys() || work.head.database == Database::SYSTEM {
            return Admission::InOrder;
        }
        if work.head.kind == Kind::Message {
            return unless_locked(Footprint::WholeSlot, None);
        }
        if work.head.kind == Kind::Backup {
            if is_merge(work.body) {
                return unless_locked(Footprint::WholeSlot, None);
            }
            return Admission::Overtakes;
        }
        // The words of a command include its keys.
        if work.head.kind == Kind::Take
            && let Some(Internal::Take { command, .. } | Internal::Read { command, .. }) =
                Internal::decode(work.body)
        {
            return unless_locked(Footprint::Keys(command.into_vec()), None);
        }
        if work.head.kind != Kind::Step {
            return unless_locked(Footprint::of(work.head.kind.into(), work.body), None);
        }
        match Step::decode(work.body) {
            Some(Step::Try(commands)) => {
                unless_locked(Footprint::of(commands.kind, commands.body), None)
            }
            Some(Step::Lock(id)) => unless_locked(Footprint::WholeSlot, Some(id)),
            // An intent may belong to a transaction whose client already has its reply. Waiting
            // for it cannot deadlock: its attempt needs no further locks.
            Some(Step::Run(Run { mode: RunMode::Unlocked, .. })) if self.has_intents() => {
                Admission::Blocked
            }
            // Otherwise a client would conflict with its own previous transaction. If the slot
            // `is_contended`, a waiting `Lock` step gets it first, so a wait would gain nothing.
            Some(step) if !is_contended && self.will_unlock_soon(&step) => Admission::Blocked,
            // `Submit` overtakes too, or a batch and its next members could
            // deadlock.
            _ => Admission::Overtakes,
        }
    }

    fn blocks_indefinitely(&self, work: &SlotWorkRequest<'_>) -> bool {
        let kind = work.head.kind;
        self.holders.iter().filter(|holder| holder.has_stalled()).any(|holder| {
            !kind.is_from_client() || holder.has_locked(&Footprint::of(kind.into(), work.body))
        })
    }

    fn has_locked_keys(&self) -> bool {
        !self.holders.is_empty()
    }

    fn has_intents(&self) -> bool {
        self.holders.iter().any(|holder| holder.decision_slot.is_some())
    }

    fn is_empty(&self) -> bool {
        self.holders.is_empty()
            && self.decisions.is_empty()
            && self.empty_intents.is_empty()
            && self.hidden_keys.is_empty()
    }
}

impl Locks {
    /// Whether a step needs locked keys, and all their holders are about to unlock.
    fn will_unlock_soon(&self, step: &Step<'_>) -> bool {
        let id = match step {
            Step::Run(run) => run.id,
            Step::Replace(replace) => AttemptId(replace.attempt),
            _ => return false,
        };
        if !self.holders.iter().any(LockHolder::is_about_to_unlock) {
            return false;
        }
        let footprint = step.footprint().unwrap_or(Footprint::WholeSlot);
        let mut rivals = self
            .holders
            .iter()
            .filter(|holder| holder.id != id && holder.has_locked(&footprint))
            .peekable();
        rivals.peek().is_some() && rivals.all(LockHolder::is_about_to_unlock)
    }
}

impl Participant<'_> {
    /// Refuses the held `Lock` steps of an attempt that has ended. Nobody would release their
    /// locks.
    pub(super) fn cancel_lock_wait(&mut self, id: AttemptId) {
        while let Some(held) = self.local_slot().take_lock_step(id) {
            self.env.reply(held.requester, StepAnswer::Lost.encode());
        }
    }
}
