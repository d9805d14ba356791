//! Serves a woken client before later commands: its keys are *held* until its take arrives, or its
//! reservation ends. A request on a held key waits in its slot's queue, which the take overtakes. A
//! client that waits in several slots gets no hold, so a plain pop can take its element. It then
//! waits again.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_command::footprint::Footprint;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::messaging::leader::wake_waiters;
use crate::shard::mesh::work::SlotWorkRequest;
use crate::shard::protocol::Kind;
use crate::shard::protocol::backup::is_merge;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::step::Step;

/// A key by its slot and hash. Like a lock, it stands for that name in every database.
pub(crate) type HeldKey = (Slot, u64);

/// The held keys of one shard.
#[derive(Debug, Default)]
pub(crate) struct HeldKeys {
    /// The number of holds on each key.
    counts: BTreeMap<HeldKey, usize>,
    /// The slots of which a [round](super::rounds) holds every key.
    whole_slots: BTreeSet<Slot>,
    /// The slots for [`update_slots`].
    changed_slots: Vec<Slot>,
}

impl HeldKeys {
    pub(super) fn hold(&mut self, keys: &[HeldKey]) {
        self.changed_slots.extend(keys.first().map(|(slot, _)| *slot));
        for key in keys {
            *self.counts.entry(*key).or_default() += 1;
        }
    }

    pub(super) fn release(&mut self, keys: &[HeldKey]) {
        self.changed_slots.extend(keys.first().map(|(slot, _)| *slot));
        for key in keys {
            debug_assert!(self.counts.contains_key(key), "only held keys are released");
            if let Some(count @ 2..) = self.counts.remove(key) {
                self.counts.insert(*key, count - 1);
            }
        }
    }

    pub(super) fn hold_slots(&mut self, slots: &BTreeSet<Slot>) {
        debug_assert!(self.whole_slots.is_disjoint(slots), "one round at a time holds a slot");
        self.changed_slots.extend(slots);
        self.whole_slots.extend(slots);
    }

    pub(super) fn release_slots(&mut self, slots: &BTreeSet<Slot>) {
        debug_assert!(self.whole_slots.is_superset(slots), "only held slots are released");
        self.changed_slots.extend(slots);
        for slot in slots {
            self.whole_slots.remove(slot);
        }
    }

    /// Whether [`update_slots`] has something to do.
    pub(crate) fn has_changed(&self) -> bool {
        !self.changed_slots.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty() && self.whole_slots.is_empty()
    }

    fn has_key_in(&self, slot: Slot) -> bool {
        self.whole_slots.contains(&slot)
            || self.counts.range((slot, 0)..=(slot, u64::MAX)).next().is_some()
    }
}

/// After a change that may wake a client: the slot's next command takes the slow path, which wakes
/// the client first.
#[inline(never)]
pub(crate) fn leave_fast_path_if_awaited(replicas: &mut Replicas, slot_index: usize) {
    let (slot, local_slot) = (replicas.slot_at(slot_index), &mut replicas.local_slots[slot_index]);
    if let Some(standing) = &mut replicas.observers.standing
        && standing.may_wake_in(slot)
        && !local_slot.may_have_held_keys()
    {
        local_slot.set_may_have_held_keys(true);
        standing.waiters.held_keys.changed_slots.push(slot);
        replicas.recheck_before_sweep(slot);
    }
}

/// After waking: only the slots with held keys refuse the fast path, and requests try again.
pub(crate) fn update_slots(replicas: &mut Replicas) {
    while let Some(standing) = &mut replicas.observers.standing
        && let Some(slot) = standing.waiters.held_keys.changed_slots.pop()
    {
        let slot_index = replicas.partition.slot_index(slot);
        let has_held_keys = standing.waiters.held_keys.has_key_in(slot);
        replicas.local_slots[slot_index].set_may_have_held_keys(has_held_keys);
        replicas.recheck_before_sweep(slot);
        replicas.on_unlocked(slot_index);
    }
}

/// The index of a slot of this shard in which only held keys prevent the fast path.
pub(crate) fn slot_index_if_only_held(
    replicas: &Replicas,
    context: &Context,
    slot: Slot,
) -> Option<usize> {
    let index = (replicas.shard_of(slot) == context.index).then(|| replicas.slot_index(slot))?;
    let is_only_held = replicas.local_slots[index].is_alone_with_held_keys();
    (is_only_held && replicas.feed.allows_fast_path(slot, true)).then_some(index)
}

/// Whether a request is the take of a client that has waited in its slot, or of a round.
pub(crate) fn is_take_of_waiter(work: &SlotWorkRequest<'_>) -> bool {
    use Internal::{Read, Take};
    work.head.kind == Kind::Take
        && matches!(
            Internal::decode(work.body),
            Some(Take { wait: 1.., .. } | Read { wait: 1.., .. })
        )
}

/// Whether a request puts elements back into a slot that a round holds. It goes first, so that no
/// command sees a pop that the round undoes.
pub(crate) fn is_return_in_round(replicas: &Replicas, work: &SlotWorkRequest<'_>) -> bool {
    let Some(standing) = &replicas.observers.standing else { return false };
    work.head.kind == Kind::Internal
        && standing.waiters.held_keys.whole_slots.contains(&work.head.slot)
        && matches!(Internal::decode(work.body), Some(Internal::Return { .. }))
}

/// What a request must not touch while it is held; `None` if the request never waits for a client.
pub(crate) fn footprint_of<'a>(work: &SlotWorkRequest<'a>) -> Option<Footprint<'a>> {
    match work.head.kind {
        _ if work.head.database == Database::SYSTEM => None,
        Kind::Command | Kind::Transaction | Kind::Internal => {
            Some(Footprint::of(work.head.kind.into(), work.body))
        }
        Kind::Step => Step::decode(work.body)?.footprint(),
        // The words of a command include its keys.
        Kind::Take => match Internal::decode(work.body)? {
            Internal::Take { wait: 0, command, .. } | Internal::Read { wait: 0, command, .. } => {
                Some(Footprint::Keys(command.into_vec()))
            }
            _ => None,
        },
        Kind::Backup => is_merge(work.body).then_some(Footprint::WholeSlot),
        Kind::Message => Some(Footprint::WholeSlot),
        Kind::CommitStep
        | Kind::Cancellation
        | Kind::ShardQuery
        | Kind::Direct
        | Kind::FollowerRead => None,
    }
}

/// Whether locks delay the take of a client that a committed write has woken. A step of KEYS would
/// list the key that this client empties. If that step waited, it could deadlock.
pub(crate) fn do_locks_delay_take(replicas: &mut Replicas, env: &ShardEnv, slot: Slot) -> bool {
    wake_waiters(replicas, env);
    replicas.local_slots[replicas.slot_index(slot)].has_locked_keys()
        && is_held(replicas, slot, &Footprint::WholeSlot)
        && replicas
            .observers
            .standing
            .as_ref()
            .is_some_and(|standing| !standing.waiters.has_batch_in(slot))
}

/// Whether a footprint in `slot` has a held key.
pub(crate) fn is_held(replicas: &Replicas, slot: Slot, footprint: &Footprint<'_>) -> bool {
    let Some(standing) = &replicas.observers.standing else { return false };
    let held = &standing.waiters.held_keys;
    match footprint {
        Footprint::WholeSlot => held.has_key_in(slot),
        Footprint::Keys(_) if held.whole_slots.contains(&slot) => true,
        Footprint::Keys(keys) => {
            keys.iter().any(|key| held.counts.contains_key(&(slot, standing.hasher.hash(key))))
        }
    }
}
