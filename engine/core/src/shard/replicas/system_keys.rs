//! The keys of intents and decisions in the system database. Older releases would ignore them, so
//! a replica that stores one upgrades the format of its data directory.

use piccolo_schema::database::Database;
use piccolo_store::{Entry, KeyHasher, Tables, record};

pub(crate) const INTENT_PREFIX: &[u8] = b"intent:";
pub(crate) const DECISION_PREFIX: &[u8] = b"decision:";

pub(crate) fn is_intent_or_decision(key: &[u8]) -> bool {
    key.starts_with(INTENT_PREFIX) || key.starts_with(DECISION_PREFIX)
}

/// Whether a change from the leader stores an intent or a decision.
pub(super) fn stores_intent_or_decision(mut records: &[u8]) -> bool {
    std::iter::from_fn(|| record::take_next(&mut records).ok()?).any(|(database, record)| {
        database == Database::SYSTEM && record.key().is_some_and(is_intent_or_decision)
    })
}

/// Whether a slot has an intent or a decision.
pub(super) fn has_intent_or_decision(tables: &Tables, hasher: &KeyHasher) -> bool {
    let mut is_found = false;
    for_each_system_entry(tables, hasher, |entry| is_found |= is_intent_or_decision(entry.key));
    is_found
}

pub(crate) fn for_each_system_entry(
    tables: &Tables,
    hasher: &KeyHasher,
    mut visit: impl FnMut(Entry<'_>),
) {
    for (_, table) in tables.iter().filter(|(database, _)| *database == Database::SYSTEM) {
        table.walk(hasher, 0, |_, entry| {
            visit(entry);
            true
        });
    }
}
