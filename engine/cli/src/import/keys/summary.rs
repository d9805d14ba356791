//! The summary of an import: how many keys were imported, and how many were skipped and why.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use piccolo_rdb::module::Skipped;
use piccolo_schema::limits::KEY_BYTES_MAX;
use piccolo_text::plural::count_phrase;

use crate::output;

/// Maximum number of skip reasons with their own line; a file may name any number of databases.
const SKIP_REASONS_MAX: usize = 256;

/// The counts and notes that an import reports at its end.
#[derive(Default)]
pub(crate) struct Summary {
    /// Keys that the target has acknowledged.
    pub(crate) keys_imported: usize,
    pub(crate) keys_with_ttl: usize,
    /// Hashes of which a field has a time to live.
    pub(crate) hashes_with_field_ttl: usize,
    /// Strings that were written without their HTTP content types.
    pub(crate) dropped_content_type_count: usize,
    /// The size of the keys and values written.
    pub(crate) bytes: u64,
    pub(crate) duration_seconds: u32,
    /// The names of the loaded function libraries.
    pub(crate) imported_libraries: BTreeSet<Vec<u8>>,
    /// The names under which the target keeps other code.
    pub(crate) existing_libraries: BTreeSet<Vec<u8>>,
    pub(crate) skipped_library_count: usize,
    /// Whether the source has libraries, but refuses to list them.
    pub(crate) has_unreadable_libraries: bool,
    /// Warnings for the user, each printed once as a `note:` line after the counts.
    pub(crate) notes: BTreeSet<String>,
    skipped_keys_by_reason: BTreeMap<SkipReason, usize>,
}

/// Why a key is skipped. The message follows "skipped N keys".
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub(crate) enum SkipReason {
    /// It had expired, or it was deleted or replaced at the source while it was read.
    #[error("that had expired")]
    Expired,
    /// The target has a key of this name, which stays.
    #[error("that the target already has")]
    Exists,
    /// Its type, of this name, is not imported.
    #[error("of type {0}: the import does not support that type")]
    Type(String),
    /// The target lacks its type, of this name. The second text says what to do.
    #[error("of type {0}: the target cannot store that type, so {1}")]
    NotInTarget(&'static str, &'static str),
    /// It is a document or filter that cannot be read, for this reason.
    #[error("{0}")]
    Module(String),
    /// It is a stream that cannot be copied, for this reason.
    #[error("of type stream: {0}")]
    Stream(String),
    /// Too long for the target, which accepts strings of up to this many bytes.
    #[error(
        "too long for the target: it accepts keys up to {} and values up to {}",
        output::bytes(KEY_BYTES_MAX.min(*.0) as u64),
        output::bytes(*.0 as u64)
    )]
    TooLong(usize),
    /// As `TooLong`, if the limit is a setting of Redis.
    #[error(
        "with a string of more than {}: raise the target's proto-max-bulk-len",
        output::bytes(*.0 as u64)
    )]
    AboveBulkLength(usize),
    /// The target no longer had the earlier chunks of a collection when a later one was written.
    #[error("that the target evicted or lost while half written")]
    LostByTarget,
    /// Its source database, of this number, is not imported.
    #[error("of database {0}: --database {0} imports it into the database of --to")]
    Database(u64),
    /// Any reason beyond the first `SKIP_REASONS_MAX`.
    #[error("of other databases and types")]
    Other,
}

impl SkipReason {
    pub(crate) fn of_module(reason: Skipped, string_bytes_max: usize) -> Self {
        match reason {
            Skipped::OtherType(name) => Self::Type(name),
            Skipped::TooLarge => Self::TooLong(string_bytes_max),
            other => Self::Module(other.to_string()),
        }
    }
}

impl Summary {
    /// Adds `keys` to the count for `reason`. Once there are `SKIP_REASONS_MAX` reasons, a new one
    /// other than `Expired` or `Exists` counts as `Other`.
    pub(crate) fn count_skipped_keys(&mut self, reason: SkipReason, keys: usize) {
        let has_line = self.skipped_keys_by_reason.len() < SKIP_REASONS_MAX
            || self.skipped_keys_by_reason.contains_key(&reason)
            || matches!(reason, SkipReason::Expired | SkipReason::Exists);
        *self
            .skipped_keys_by_reason
            .entry(if has_line { reason } else { SkipReason::Other })
            .or_default() += keys;
    }

    /// Why a key was skipped that counts as a loss, if there is one.
    pub(crate) fn first_loss(&self) -> Option<&SkipReason> {
        self.skipped_keys_by_reason.keys().find(|it| **it != SkipReason::Expired)
    }

    pub(crate) fn existing_key_count(&self) -> usize {
        self.skipped_keys_by_reason.get(&SkipReason::Exists).copied().unwrap_or(0)
    }

    /// The highest database whose keys were skipped.
    pub(crate) fn last_skipped_database(&self) -> Option<u64> {
        self.skipped_keys_by_reason.keys().rev().find_map(|reason| match reason {
            SkipReason::Database(number) => Some(*number),
            _ => None,
        })
    }

    /// The number of skipped keys that count as a loss. Expired and existing keys do not, nor do
    /// keys of other databases if the user chose one.
    pub(crate) fn missed(&self, database_is_chosen: bool) -> usize {
        let missed = self.skipped_keys_by_reason.iter().map(|(reason, keys)| match reason {
            SkipReason::Expired | SkipReason::Exists => 0,
            SkipReason::Database(_) if database_is_chosen => 0,
            _ => *keys,
        });
        missed.sum()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = count_phrase(self.keys_imported, "key", "keys");
        let (bytes, time) =
            (output::bytes(self.bytes), output::format_duration(self.duration_seconds));
        writeln!(out, "imported {keys} ({bytes}) in {time}, {} with a TTL", self.keys_with_ttl)?;
        if let count @ 1.. = self.imported_libraries.len() {
            let libraries = count_phrase(count, "function library", "function libraries");
            writeln!(out, "imported {libraries}")?;
        }
        for (reason, keys) in &self.skipped_keys_by_reason {
            writeln!(out, "skipped {} {reason}", count_phrase(*keys, "key", "keys"))?;
        }
        if let count @ 1.. = self.existing_libraries.len() {
            let libraries = count_phrase(count, "function library", "function libraries");
            writeln!(out, "skipped {libraries} that the target already has with other code")?;
        }
        if self.hashes_with_field_ttl > 0 {
            let hashes = count_phrase(self.hashes_with_field_ttl, "hash has", "hashes have");
            writeln!(out, "{hashes} fields with a TTL")?;
        }
        if self.dropped_content_type_count > 0 {
            let keys = count_phrase(self.dropped_content_type_count, "key", "keys");
            writeln!(
                out,
                "dropped the content type of {keys}: that needs Piccolo, and +piccolo.getmeta"
            )?;
        }
        self.notes.iter().try_for_each(|note| writeln!(out, "note: {note}"))
    }
}
