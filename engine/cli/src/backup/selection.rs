//! Which keys of a backup are restored.

use std::ffi::OsString;

use clap::{Args, value_parser};
use piccolo_schema::database::Database;
use piccolo_store::record::Record;

#[derive(Args, Debug, Clone, Default)]
pub(super) struct Selection {
    /// Restore only this database
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(..32))]
    database: Option<u8>,
    /// Restore only the keys that start with this text, which is not a pattern
    #[arg(long, value_name = "TEXT")]
    prefix: Option<OsString>,
}

impl Selection {
    pub(super) fn is_all(&self) -> bool {
        self.database.is_none() && self.prefix.is_none()
    }

    pub(super) fn has_key(&self, database: Database, key: &[u8]) -> bool {
        self.database.is_none_or(|it| it == database.number())
            && self.prefix.as_ref().is_none_or(|it| key.starts_with(it.as_encoded_bytes()))
    }

    /// Whether all keys that a record names are selected.
    pub(super) fn has_record(&self, database: Database, record: &Record<'_>) -> bool {
        record.key().is_none_or(|key| self.has_key(database, key))
            && !matches!(record, Record::Rename(it) if !self.has_key(it.database, it.target))
    }
}
