//! The keys of intents and decisions in the system database.

use piccolo_command::function::stored::changes_libraries;
use piccolo_schema::database::Database;
use piccolo_store::{Entry, KeyHasher, Tables, records};

pub(crate) const INTENT_PREFIX: &[u8] = b"intent:";
pub(crate) const DECISION_PREFIX: &[u8] = b"decision:";
pub(crate) const STAGED_PREFIX: &[u8] = b"staged:";
/// The hidden key of a large value.
pub(crate) const VALUE_PREFIX: &[u8] = b"value:";

pub(crate) fn is_transaction_key(key: &[u8]) -> bool {
    [INTENT_PREFIX, DECISION_PREFIX, STAGED_PREFIX].iter().any(|prefix| key.starts_with(prefix))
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
