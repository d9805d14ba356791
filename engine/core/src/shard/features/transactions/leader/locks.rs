//! The locks that transactions hold in one slot, at its leader.

use std::any::Any;
use std::collections::BTreeSet;

use piccolo_command::footprint::Footprint;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::{Moment, UnixMillis};
use piccolo_store::keyspace::{KeyEvent, Lookups};
use piccolo_store::records::{self, Record};

use super::blocked_clients::WokenClients;
use super::hidden_keys::HiddenKey;
use super::pending_writes::PendingWrites;
use super::replace::{GuessedTime, Savepoint};
use crate::shard::features::leader::Replicas;
use crate::shard::protocol::loss::Loss;
use crate::shard::protocol::step::AttemptId;
use crate::shard::replicas::local_slot::{LocalSlot, TransitionState};

/// After this many tries to resolve an intent (4 s), no failover is going to help.
const STALLED_TRIES_MIN: u32 = 8;

/// The attempts that are unfinished in a slot.
#[derive(Debug, Default)]
pub(crate) struct Locks {
    /// The transaction attempts that hold locks here, each with its uncommitted writes.
    pub(crate) holders: Vec<LockHolder>,
    /// The decisions that the slot stores. They lock nothing.
    pub(crate) decisions: Vec<Decision>,
    pub(super) empty_intents: Vec<EmptyIntent>,
    /// Every hidden key that the slot may store, oldest first.
    pub(super) hidden_keys: Vec<HiddenKey>,
}

/// One attempt's locks and writes in a slot.
#[derive(Debug, Default)]
pub(crate) struct LockHolder {
    pub(crate) id: AttemptId,
    /// The keys that the attempt has locked, in any database.
    keys: BTreeSet<Vec<u8>>,
    locks_whole_slot: bool,
    /// The numbers of the steps that it has executed.
    pub(crate) steps: BTreeSet<u32>,
    pub(crate) writes: PendingWrites,
    /// The events of those writes; `None` if an earlier leader had them.
    pub(crate) events: Option<Vec<KeyEvent>>,
    pub(super) lookups: PendingLookups,
    /// One before each call that a `Replace` may still roll back.
    pub(super) savepoints: Vec<Savepoint>,
    pub(super) guessed_time: GuessedTime,
    pub(super) woken_clients: WokenClients,
    /// The time at which all its commands run, unless its coordinator has chosen one.
    pub(crate) wall: UnixMillis,
    /// When it last had a step, or last asked for its outcome.
    pub(crate) active_at: Moment,
    /// Set once its writes are stored as an intent. Only that slot can end it then.
    pub(crate) decision_slot: Option<Slot>,
    /// In the decision slot of a parallel commit: the other slots. If all have their intents, the
    /// attempt has committed.
    pub(super) staged_slots: Vec<Slot>,
    /// The change in which this leader has stored the intent of a parallel commit.
    pub(super) intent_version: Option<Version>,
    pub(crate) release: Release,
    /// What subscribers miss if the locks time out before the attempt has published.
    pub(super) messages: Option<Box<Loss>>,
    /// When this leader created or restored the locks.
    pub(super) created_at: Moment,
    /// How often the slot has asked for the outcome of its intent.
    resolution_count: u32,
}

/// An attempt's hits and misses. They count when it commits, so that a retry does not repeat them.
#[derive(Debug, Default)]
pub(super) struct PendingLookups {
    initial: Lookups,
    pub(super) current: Lookups,
}

impl PendingLookups {
    /// Counts on from the shard's numbers, because the hits seed commands such as SRANDMEMBER.
    pub(super) fn after(initial: Lookups) -> Self {
        Self { initial, current: initial }
    }

    pub(super) fn add_to(self, total: &mut Lookups) {
        total.hits += self.current.hits - self.initial.hits;
        total.misses += self.current.misses - self.initial.misses;
    }
}

/// When the locks of an attempt are released.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Release {
    /// At its `Validate`, `Commit` or `Apply`.
    #[default]
    AtLastStep,
    /// When its coordinator has published its messages.
    AfterMessages,
    /// The same, and its last step is done. The locks now only order messages.
    Pending,
}

/// An attempt that has committed, while other slots may still have its intents.
#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) id: AttemptId,
    /// The other slots that the attempt has written, each of which stored an intent.
    pub(crate) prepared: Vec<Slot>,
    /// When this leader last tried to have those intents applied.
    pub(crate) active_at: Moment,
}

/// The intent of a slot that was only read, or has installed its writes. It locks nothing, and only
/// shows that the slot has voted.
#[derive(Debug)]
pub(super) struct EmptyIntent {
    pub(super) id: AttemptId,
    pub(super) decision_slot: Slot,
    /// As in a [`LockHolder`].
    pub(super) intent_version: Option<Version>,
    pub(super) active_at: Moment,
}

impl Locks {
    pub(super) fn empty_intent(&self, id: AttemptId) -> Option<&EmptyIntent> {
        self.empty_intents.iter().find(|intent| intent.id == id)
    }

    pub(super) fn has_decision(&self, id: AttemptId) -> bool {
        self.decisions.iter().any(|decision| decision.id == id)
    }

    /// The locks of a slot, if it has had any since it was last idle.
    pub(crate) fn of(local_slot: &LocalSlot) -> Option<&Self> {
        <dyn Any>::downcast_ref(local_slot.locks()?)
    }

    pub(super) fn of_mut(transition: &mut Option<Box<TransitionState>>) -> Option<&mut Self> {
        <dyn Any>::downcast_mut(transition.as_mut()?.locks.as_deref_mut()?)
    }

    /// The locks and writes of the attempt `id`, if it holds locks in this slot.
    pub(crate) fn holder(&mut self, id: AttemptId) -> Option<&mut LockHolder> {
        self.holders.iter_mut().find(|holder| holder.id == id)
    }

    /// Whether an attempt other than `own` has locked something in `footprint`.
    pub(crate) fn conflicts(&self, footprint: &Footprint<'_>, own: Option<AttemptId>) -> bool {
        self.holders.iter().any(|holder| Some(holder.id) != own && holder.has_locked(footprint))
    }
}

impl LockHolder {
    pub(crate) fn new(id: AttemptId, wall: UnixMillis, active_at: Moment) -> Self {
        Self {
            id,
            events: Some(Vec::new()),
            wall,
            active_at,
            created_at: active_at,
            ..Self::default()
        }
    }

    pub(crate) fn lock(&mut self, footprint: &Footprint<'_>) {
        match footprint {
            Footprint::WholeSlot => self.locks_whole_slot = true,
            Footprint::Keys(keys) => self.keys.extend(keys.iter().map(|key| key.to_vec())),
        }
    }

    pub(super) fn has_locked(&self, footprint: &Footprint<'_>) -> bool {
        match footprint {
            Footprint::WholeSlot => true,
            Footprint::Keys(keys) => {
                keys.iter().any(|key| self.locks_whole_slot || self.keys.contains(*key))
            }
        }
    }

    fn shares_lock_with(&self, other: &Self) -> bool {
        self.has_locked(&other.footprint()) && other.has_locked(&self.footprint())
    }

    fn has_locked_its_writes(&self) -> bool {
        let mut rest = &self.writes.records[..];
        self.locks_whole_slot
            || std::iter::from_fn(|| records::take_next(&mut rest).ok()?)
                .filter(|(database, _)| *database != Database::SYSTEM)
                .all(|(_, record)| record.key().is_some_and(|key| self.keys.contains(key)))
    }

    /// Whether this is the decision slot of a parallel commit, and has stored its intent.
    pub(crate) fn is_staged(&self) -> bool {
        !self.staged_slots.is_empty()
    }

    /// Whether it needs no further lock, and is expected to unlock after one fsync.
    pub(super) fn is_about_to_unlock(&self) -> bool {
        self.intent_version.is_some() && self.resolution_count == 0
    }

    pub(super) fn unlocked_part<'a>(&self, footprint: &Footprint<'a>) -> Footprint<'a> {
        match footprint {
            _ if self.locks_whole_slot => Footprint::Keys(Vec::new()),
            Footprint::WholeSlot => Footprint::WholeSlot,
            Footprint::Keys(keys) => Footprint::Keys(
                keys.iter().copied().filter(|key| !self.keys.contains(*key)).collect(),
            ),
        }
    }

    /// What it has locked.
    pub(super) fn footprint(&self) -> Footprint<'_> {
        if self.locks_whole_slot {
            return Footprint::WholeSlot;
        }
        Footprint::Keys(self.keys.iter().map(Vec::as_slice).collect())
    }

    /// Counts a try to resolve its intent. Once it has stalled, it keeps only the locks that a new
    /// leader would restore, unless the others order its messages.
    pub(super) fn on_resolution(&mut self) {
        self.resolution_count += 1;
        if self.resolution_count == STALLED_TRIES_MIN && self.release == Release::AtLastStep {
            (self.keys, self.locks_whole_slot) = (BTreeSet::new(), false);
            self.lock_written_keys();
        }
    }

    /// Whether its outcome is likely to stay unknown until a fault is repaired.
    pub(crate) fn has_stalled(&self) -> bool {
        self.resolution_count >= STALLED_TRIES_MIN
    }

    /// Moves its locks to a holder without writes, which waits for the attempt's messages.
    pub(super) fn take_locks(&mut self, now: Moment) -> Self {
        Self {
            keys: std::mem::take(&mut self.keys),
            locks_whole_slot: self.locks_whole_slot,
            release: Release::Pending,
            messages: self.messages.take(),
            ..Self::new(self.id, self.wall, now)
        }
    }

    /// Locks the keys that its records change.
    pub(crate) fn lock_written_keys(&mut self) {
        let mut rest = &self.writes.records[..];
        while let Ok(Some((_, record))) = records::take_next(&mut rest) {
            self.locks_whole_slot |= record == Record::Clear;
            self.keys.extend(record.key().map(<[u8]>::to_vec));
            if let Record::Rename(rename) = record {
                self.keys.insert(rename.target.to_vec());
            }
        }
    }
}

/// The slot's locks, allocated if it has none. Also lists the slot for the periodic tick.
pub(crate) fn locks_mut(replicas: &mut Replicas, slot_index: usize) -> &mut Locks {
    replicas.locked_slots.insert(replicas.slot_at(slot_index));
    let local_slot = &mut replicas.local_slots[slot_index];
    local_slot.transition_state().locks.get_or_insert_with(|| Box::<Locks>::default());
    Locks::of_mut(&mut local_slot.transition_state).expect("all locks have this type")
}

/// Keeps an attempt's locks in all slots from timing out, and leaves its intents and its decision
/// to its coordinator.
pub(crate) fn renew_all(replicas: &mut Replicas, id: AttemptId, now: Moment) {
    let Replicas { locked_slots, local_slots, partition, read_permits, .. } = replicas;
    for slot in locked_slots.iter() {
        let transition = &mut local_slots[partition.slot_index(slot)].transition_state;
        let Some(locks) = Locks::of_mut(transition) else { continue };
        // Other attempts wait for a staged intent until its first resolution.
        if let Some(holder) = locks.holder(id).filter(|holder| holder.intent_version.is_none()) {
            holder.active_at = now;
            // A long script would otherwise wait for a revocation in each of thousands of slots.
            if holder.decision_slot.is_none() && !holder.writes.records.is_empty() {
                read_permits.pause_grants(now);
            }
        }
        locks
            .decisions
            .iter_mut()
            .filter(|decision| decision.id == id)
            .for_each(|decision| decision.active_at = now);
    }
}

/// Releases an attempt's locks, and lets the requests that wait for them continue.
pub(crate) fn unlock(
    replicas: &mut Replicas,
    slot_index: usize,
    id: AttemptId,
) -> Option<LockHolder> {
    let holders = &mut locks_mut(replicas, slot_index).holders;
    let mut holder = holders.extract_if(.., |holder| holder.id == id).next()?;
    debug_assert!(
        holders.iter().all(|other| other.id != id),
        "an attempt has one holder in a slot"
    );
    debug_assert!(
        !holders.iter().any(|other| other.shares_lock_with(&holder)),
        "locks are exclusive"
    );
    debug_assert!(holder.has_locked_its_writes(), "an attempt writes only keys that it has locked");
    holder.writes.drop_copies();
    replicas.on_unlocked(slot_index);
    replicas.reissue_permits(slot_index);
    Some(holder)
}
