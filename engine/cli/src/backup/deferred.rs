//! Finds the expiry times that `import --follow` has deferred. In a copy, they would never be
//! restored.

use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{Kind, Operation, PackedElements};
use piccolo_store::records::{self, Record};

use super::BackupError;
use crate::transfer::error::quote;

/// Fails if a record gives a key or a field such a time.
pub(super) fn check(mut records: &[u8]) -> Result<(), BackupError> {
    while let Ok(Some((database, record))) = records::take_next(&mut records) {
        if let Some(key) = record.key().filter(|_| has_deferred_time(&record)) {
            return Err(BackupError::DeferredTtl(quote(key), database.number()));
        }
    }
    Ok(())
}

fn has_deferred_time(record: &Record<'_>) -> bool {
    match record {
        Record::Put(it) => is_deferred(it.expires),
        Record::Patch(it) => is_deferred(it.expires),
        Record::Rename(it) => is_deferred(it.expires),
        Record::Alter(it) => {
            is_deferred(it.expires) || it.kind == Kind::Hash && has_deferred_field(it.operations)
        }
        Record::Delete(_) | Record::Clear => false,
    }
}

fn has_deferred_field(operations: &[u8]) -> bool {
    let mut rest = PackedElements(operations);
    std::iter::from_fn(|| Operation::read(Kind::Hash, &mut rest)).any(|it| match it {
        Operation::SetExpiring(_, at) => at.is_deferred(),
        Operation::SetExpiry(_, at) => is_deferred(at),
        _ => false,
    })
}

fn is_deferred(time: Option<UnixMillis>) -> bool {
    time.is_some_and(UnixMillis::is_deferred)
}
