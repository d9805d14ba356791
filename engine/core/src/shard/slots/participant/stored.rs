//! Intents and decisions, as entries of the system database. They are replicated, logged and
//! migrated like any entry, so each leader of the slot finds them.
//!
//! | key | value |
//! |---|---|
//! | `intent:` and the attempt's id | the decision slot, then the records |
//! | `decision:` and the attempt's id | the prepared slots |
//!
//! A slot number has two bytes, and is little-endian.

use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::{Entry, KeyHasher, Tables, record};

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::slots::local_slot::locks::{Decision, LockHolder, Locks};
use crate::shard::task::step::AttemptId;

const INTENT_PREFIX: &[u8] = b"intent:";
const DECISION_PREFIX: &[u8] = b"decision:";

pub(super) fn encode_intent(decision_slot: Slot, records: &[u8]) -> Vec<u8> {
    [&decision_slot.number().to_le_bytes(), records].concat()
}

pub(super) fn put_intent(keyspace: &mut Keyspace<'_>, id: AttemptId, intent: &[u8]) {
    set(keyspace, INTENT_PREFIX, id, Some(intent));
}

pub(super) fn remove_intent(keyspace: &mut Keyspace<'_>, id: AttemptId) {
    set(keyspace, INTENT_PREFIX, id, None);
}

pub(super) fn put_decision(keyspace: &mut Keyspace<'_>, id: AttemptId, prepared: &[Slot]) {
    let value: Vec<u8> = prepared.iter().flat_map(|slot| slot.number().to_le_bytes()).collect();
    set(keyspace, DECISION_PREFIX, id, Some(&value));
}

pub(super) fn remove_decision(keyspace: &mut Keyspace<'_>, id: AttemptId) {
    set(keyspace, DECISION_PREFIX, id, None);
}

fn set(keyspace: &mut Keyspace<'_>, prefix: &[u8], id: AttemptId, value: Option<&[u8]>) {
    let (name, selected) = ([prefix, &id.0].concat(), keyspace.database());
    keyspace.set_reading(false);
    keyspace.select(Database::SYSTEM);
    match value {
        Some(value) => keyspace.put(keyspace.key(&name), value, None),
        None => _ = keyspace.remove(keyspace.key(&name)),
    }
    keyspace.select(selected);
}

/// Adds an entry to `locks` if it is an intent or a decision.
fn load(locks: &mut Locks, Entry { key, value, .. }: Entry<'_>, context: &Context) -> Option<()> {
    let id_after = |prefix| Some(AttemptId(key.strip_prefix(prefix)?.try_into().ok()?));
    let slot = |number: &[u8; 2]| Slot::new(u16::from_le_bytes(*number));
    if let Some(id) = id_after(DECISION_PREFIX) {
        let prepared = value.as_chunks().0.iter().filter_map(slot).collect();
        locks.decisions.push(Decision { id, prepared, active_at: Moment::default() });
        return Some(());
    }
    let (id, (decision_slot, records)) = (id_after(INTENT_PREFIX)?, value.split_first_chunk()?);
    let mut holder = LockHolder::new(id, context.now.wall, Moment::default());
    (holder.decision_slot, holder.writes.records, holder.events) =
        (Some(slot(decision_slot)?), records.to_vec(), None);
    holder.lock_written_keys();
    locks.holders.push(holder);
    Some(())
}

fn is_intent_or_decision(key: &[u8]) -> bool {
    key.starts_with(INTENT_PREFIX) || key.starts_with(DECISION_PREFIX)
}

/// Whether a change from the leader stores an intent or a decision.
pub(in crate::shard::slots) fn is_stored_by(mut records: &[u8]) -> bool {
    std::iter::from_fn(|| record::take_next(&mut records).ok()?).any(|(database, record)| {
        database == Database::SYSTEM && record.key().is_some_and(is_intent_or_decision)
    })
}

/// Whether a slot has an intent or a decision.
pub(in crate::shard::slots) fn is_stored_in(tables: &Tables, hasher: &KeyHasher) -> bool {
    let mut is_found = false;
    for_each_system_entry(tables, hasher, |entry| is_found |= is_intent_or_decision(entry.key));
    is_found
}

fn for_each_system_entry(tables: &Tables, hasher: &KeyHasher, mut visit: impl FnMut(Entry<'_>)) {
    for (_, table) in tables.iter().filter(|(database, _)| *database == Database::SYSTEM) {
        table.walk(hasher, 0, |_, entry| {
            visit(entry);
            true
        });
    }
}

impl Slots {
    /// Whether a slot has unfinished transactions that `node` would ignore. The releases without
    /// transactions are those without rename records.
    pub(crate) fn has_transactions_unsupported_by(
        &self,
        env: &ShardEnv,
        slot: Slot,
        node: NodeId,
    ) -> bool {
        let transition = self.local_slots[self.slot_index(slot)].transition_state.as_ref();
        transition.is_some_and(|transition| !transition.locks.is_empty())
            && env.peers.without_rename_support.contains(&node)
    }

    /// For a new leader: locks the keys of the slot's intents, and takes over its decisions. Locks
    /// from an earlier term are gone, since another leader may have changed their keys.
    pub(in crate::shard::slots) fn restore_locks(&mut self, context: &Context, slot_index: usize) {
        self.drop_locks(slot_index);
        let (mut locks, tables) = (Locks::default(), &self.local_slots[slot_index].table);
        for_each_system_entry(tables, &context.hasher, |it| _ = load(&mut locks, it, context));
        if !locks.is_empty() {
            *self.locks_mut(slot_index) = locks;
        }
    }

    /// For a replica that no longer leads.
    pub(in crate::shard::slots) fn drop_locks(&mut self, slot_index: usize) {
        if let Some(transition) = &mut self.local_slots[slot_index].transition_state {
            transition.locks = Locks::default();
            self.local_slots[slot_index].free_idle_transition();
        }
    }
}
