//! Intents and decisions, as entries of the system database. They are replicated, logged and
//! migrated like any entry, so each leader of the slot finds them.
//!
//! | key | value |
//! |---|---|
//! | `intent:` and the attempt's id | the decision slot, then the records |
//! | the same, and a big-endian `u32` from 1 | the next chunk, if an intent exceeds a value |
//! | `staged:` and the attempt's id | the other slots of a parallel commit |
//! | `decision:` and the attempt's id | the prepared slots |
//! | `value:`, the attempt's id and 6 bytes | a [large value](super::hidden_keys) |
//! | `era:` and the attempt's id | in a cache, the decision slot's era as of `Prepare` |
//!
//! A slot number has two bytes, and is little-endian.

use std::collections::BTreeMap;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Slot};
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::Moment;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::{Entry, Tables};
use smallvec::SmallVec;

use super::hidden_keys::HiddenKey;
use super::locks::{Decision, EmptyIntent, LockHolder, Locks};
use crate::shard::context::Context;
use crate::shard::protocol::step::AttemptId;
use crate::shard::replicas::locks::SlotLocks;
use crate::shard::replicas::system_keys::{
    DECISION_PREFIX, INTENT_PREFIX, STAGED_PREFIX, for_each_system_entry, is_transaction_key,
};

/// Small in unit tests, so that all their intents have several chunks.
const INTENT_CHUNK_BYTES_MAX: usize = if cfg!(test) { 16 } else { VALUE_BYTES_MAX };

const ERA_PREFIX: &[u8] = b"era:";

/// The stored form of prepared writes: the slot that decides the commit, then the records.
pub(super) fn encode_intent(decision_slot: Slot, records: &[u8]) -> Vec<u8> {
    [&decision_slot.number().to_le_bytes(), records].concat()
}

pub(super) fn put_intent(keyspace: &mut Keyspace<'_>, id: AttemptId, intent: &[u8]) {
    in_system_database(keyspace, |keyspace| {
        for (number, chunk) in (0..).zip(intent.chunks(INTENT_CHUNK_BYTES_MAX)) {
            keyspace.put(keyspace.key(&key_of(INTENT_PREFIX, id, number)), chunk, None);
        }
    });
}

pub(super) fn put_decision_era(keyspace: &mut Keyspace<'_>, id: AttemptId, era: Era) {
    let key = key_of(ERA_PREFIX, id, 0);
    in_system_database(keyspace, |keyspace| {
        keyspace.put(keyspace.key(&key), &era.0.to_le_bytes(), None);
    });
}

/// The era of the decision slot when these tables got the attempt's intent.
pub(crate) fn decision_era(tables: &Tables, context: &Context, id: AttemptId) -> Option<Era> {
    let (_, table) = tables.iter().find(|(database, _)| *database == Database::SYSTEM)?;
    let key = key_of(ERA_PREFIX, id, 0);
    Some(Era(u64::from_le_bytes(*table.get(context.hasher.hash(&key), &key)?.value.first_chunk()?)))
}

/// Also removes the list of a staged intent, or the era of an intent in a cache.
pub(super) fn remove_intent(keyspace: &mut Keyspace<'_>, id: AttemptId) {
    in_system_database(keyspace, |keyspace| {
        if !keyspace.remove(keyspace.key(&key_of(STAGED_PREFIX, id, 0))) {
            keyspace.remove(keyspace.key(&key_of(ERA_PREFIX, id, 0)));
        }
        let mut number = 0;
        while keyspace.remove(keyspace.key(&key_of(INTENT_PREFIX, id, number))) {
            number += 1;
        }
    });
}

/// Stores that an attempt has committed, with the slots that still hold its intents.
pub(super) fn put_decision(keyspace: &mut Keyspace<'_>, id: AttemptId, prepared: &[Slot]) {
    put_slots(keyspace, &key_of(DECISION_PREFIX, id, 0), prepared);
}

/// Stores that an attempt commits if these slots have its intents too.
pub(super) fn put_staged(keyspace: &mut Keyspace<'_>, id: AttemptId, other_slots: &[Slot]) {
    put_slots(keyspace, &key_of(STAGED_PREFIX, id, 0), other_slots);
}

fn put_slots(keyspace: &mut Keyspace<'_>, key: &[u8], slots: &[Slot]) {
    let value: Vec<u8> = slots.iter().flat_map(|slot| slot.number().to_le_bytes()).collect();
    in_system_database(keyspace, |keyspace| keyspace.put(keyspace.key(key), &value, None));
}

pub(super) fn remove_decision(keyspace: &mut Keyspace<'_>, id: AttemptId) {
    let key = key_of(DECISION_PREFIX, id, 0);
    in_system_database(keyspace, |keyspace| _ = keyspace.remove(keyspace.key(&key)));
}

/// The system database's key for an attempt's decision, or for one chunk of its intent.
fn key_of(prefix: &[u8], id: AttemptId, chunk_number: u32) -> SmallVec<[u8; 64]> {
    let mut key = SmallVec::from_slice(prefix);
    key.extend_from_slice(&id.0);
    if chunk_number > 0 {
        key.extend_from_slice(&chunk_number.to_be_bytes());
    }
    key
}

/// Runs `change` with the system database selected, then selects the previous one again.
pub(crate) fn in_system_database(
    keyspace: &mut Keyspace<'_>,
    change: impl FnOnce(&mut Keyspace<'_>),
) {
    let selected = keyspace.database();
    keyspace.set_reading(false);
    keyspace.select(Database::SYSTEM);
    change(keyspace);
    keyspace.select(selected);
}

/// Rebuilds a slot's locks and decisions from the entries of its system database.
pub(crate) fn load_locks(tables: &Tables, context: &Context) -> Option<Box<dyn SlotLocks>> {
    let (mut locks, mut entries) = (Locks::default(), BTreeMap::new());
    for_each_system_entry(tables, &context.hasher, |Entry { key, value, .. }| {
        if is_transaction_key(key) {
            entries.insert(key.to_vec(), value.to_vec());
        }
        locks.hidden_keys.extend(HiddenKey::of_stored(key));
    });
    for (key, value) in entries {
        load_entry(&mut locks, &key, &value, context);
    }
    locks.holders.iter_mut().for_each(LockHolder::lock_written_keys);
    if locks.is_empty() { None } else { Some(Box::new(locks)) }
}

/// Adds a decision, the next chunk of an intent, or its list of slots, whose key sorts after it.
fn load_entry(locks: &mut Locks, key: &[u8], value: &[u8], context: &Context) -> Option<()> {
    let id_after = |prefix| Some(AttemptId(*key.strip_prefix(prefix)?.first_chunk()?));
    let slot = |number: &[u8; 2]| Slot::new(u16::from_le_bytes(*number));
    let slots = || value.as_chunks().0.iter().filter_map(slot).collect();
    if let Some(id) = id_after(STAGED_PREFIX) {
        locks.holder(id)?.staged_slots = slots();
        return Some(());
    }
    if let Some(id) = id_after(DECISION_PREFIX) {
        locks.decisions.push(Decision { id, prepared: slots(), active_at: Moment::default() });
        return Some(());
    }
    let id = id_after(INTENT_PREFIX)?;
    if let Some(holder) = locks.holder(id) {
        holder.writes.records.extend_from_slice(value);
        return Some(());
    }
    let (decision_slot, records) = value.split_first_chunk()?;
    let (decision_slot, active_at) = (slot(decision_slot)?, Moment::default());
    if records.is_empty() {
        locks.empty_intents.push(EmptyIntent {
            id,
            decision_slot,
            intent_version: None,
            active_at,
        });
        return Some(());
    }
    let mut holder = LockHolder::new(id, context.now.wall, active_at);
    holder.created_at = context.now.moment;
    (holder.decision_slot, holder.writes.records, holder.events) =
        (Some(decision_slot), records.to_vec(), None);
    locks.holders.push(holder);
    Some(())
}
