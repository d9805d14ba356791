//! The keys of intents and decisions in the system database. Older releases would ignore them, so
//! a replica that stores one upgrades the format of its data directory.

use piccolo_command::function::stored::changes_libraries;
use piccolo_schema::database::Database;
use piccolo_schema::features::RELEASE_0_6;
use piccolo_store::records::Record;
use piccolo_store::{Entry, KeyHasher, Tables, records};
use piccolo_wal::wal_buffer::WalBuffer;

pub(crate) const INTENT_PREFIX: &[u8] = b"intent:";
pub(crate) const DECISION_PREFIX: &[u8] = b"decision:";
pub(crate) const STAGED_PREFIX: &[u8] = b"staged:";
/// The hidden key of a large value, which is written only if all members have `RELEASE_0_6`.
pub(crate) const VALUE_PREFIX: &[u8] = b"value:";

pub(crate) fn is_transaction_key(key: &[u8]) -> bool {
    [INTENT_PREFIX, DECISION_PREFIX, STAGED_PREFIX].iter().any(|prefix| key.starts_with(prefix))
}

/// Upgrades the format for the transactions in a change from the leader.
pub(super) fn require_format_for_records(wal: &mut WalBuffer, mut records: &[u8]) {
    while let Ok(Some((database, record))) = records::take_next(&mut records) {
        if let Some(key) = record.key().filter(|_| database == Database::SYSTEM) {
            require_format_for_key(wal, key);
            wal.require_format_for_features(features_of_system_record(&record));
        }
    }
}

/// Likewise for those in a snapshot.
pub(super) fn require_format_for_tables(wal: &mut WalBuffer, tables: &Tables, hasher: &KeyHasher) {
    for_each_system_entry(tables, hasher, |entry| {
        require_format_for_key(wal, entry.key);
        wal.require_format_for_features(features_of_system_record(&Record::Put(entry)));
    });
}

/// An intent's records follow a slot number.
pub(crate) fn features_of_intent(intent: &[u8]) -> u64 {
    intent.get(size_of::<u16>()..).map_or(0, records::required_features)
}

/// Those of the intent or the hidden key that it stores, if any.
fn features_of_system_record(record: &Record<'_>) -> u64 {
    match record {
        Record::Put(entry) if entry.key.starts_with(INTENT_PREFIX) => {
            features_of_intent(entry.value)
        }
        Record::Delete(_) => 0,
        _ if record.key().is_some_and(|key| key.starts_with(VALUE_PREFIX)) => RELEASE_0_6,
        _ => 0,
    }
}

fn require_format_for_key(wal: &mut WalBuffer, key: &[u8]) {
    if key.starts_with(STAGED_PREFIX) {
        wal.require_staging_format();
    } else if is_transaction_key(key) {
        wal.require_transactions_format();
    }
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

/// Whether a change may alter an RDB file, unlike a subscription or a cached script. It has no
/// records if nothing consumes them.
#[inline]
pub(super) fn is_exported(all: &[u8]) -> bool {
    #[cold]
    fn has_key_or_library(mut rest: &[u8]) -> bool {
        changes_libraries(rest)
            || std::iter::from_fn(|| records::take_next(&mut rest).ok()?)
                .any(|(database, _)| database != Database::SYSTEM)
    }
    // A record of the system database has that number as its second byte.
    all.get(1) != Some(&Database::SYSTEM.number()) || has_key_or_library(all)
}
