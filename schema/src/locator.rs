//! The locator: the slot of a key in a database, by the settings of a cluster.
//!
//! The settings are fixed when a cluster is created. Stored data depends on them, so the meaning
//! of a setting must never change.

mod key_groups;
mod pattern;
mod request;
mod single_slot;
#[cfg(test)]
mod tests;

use std::num::NonZeroU8;

pub use key_groups::{KEY_GROUPS_BYTES_MAX, KeyGroups};
pub use request::{LocatorConflict, LocatorRequest};
pub use single_slot::SingleSlotDatabases;

use crate::database::Database;
use crate::ids::Slot;

/// The text of a setting whose list is empty.
const NONE: &str = "none";

/// Maps a database and a key to a slot. Clones are cheap. The default is [plain](Self::plain).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Locator {
    key_groups: KeyGroups,
    single_slot_databases: SingleSlotDatabases,
    database_count: Option<NonZeroU8>,
}

/// Why the text of a setting is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SettingError {
    /// This pattern is invalid, for this reason.
    #[error("{0:?} {1}: write patterns such as {{jobs:*}}: with commas between them, or none")]
    Pattern(String, &'static str),
    /// The list of patterns is too long.
    #[error(
        "write at most {count} patterns, of {KEY_GROUPS_BYTES_MAX} bytes in all",
        count = key_groups::PATTERNS_MAX
    )]
    TooLong,
    /// This is not the number of a spread database.
    #[error("{0:?} is no database from 0 to 15: write numbers such as 0,1, or none")]
    Database(String),
    /// This database is single-slot in every cluster.
    #[error(
        "database {0} is always single-slot, as are all from 16 to 31: list only databases from 0 \
         to 15 (their numbers, not a count), such as 0,1"
    )]
    AlreadySingleSlot(usize),
}

impl Locator {
    /// The locator with these settings.
    pub const fn new(key_groups: KeyGroups, single_slot_databases: SingleSlotDatabases) -> Self {
        Self { key_groups, single_slot_databases, database_count: None }
    }

    /// Lets commands name only the first `count` databases. This is for the shards of a standalone
    /// node: it changes no slot, and is not [encoded](Self::encode).
    #[must_use]
    pub fn with_database_count(self, count: Option<NonZeroU8>) -> Self {
        Self { database_count: count, ..self }
    }

    /// How many databases commands may name; `None` for all.
    pub fn database_count(&self) -> Option<NonZeroU8> {
        self.database_count
    }

    /// The locator whose settings are both empty: the only one that releases up to 0.3.0 have.
    #[inline]
    pub fn plain() -> &'static Self {
        static PLAIN: Locator = Locator::new(KeyGroups::NONE, SingleSlotDatabases::NONE);
        &PLAIN
    }

    /// Whether it is [`Self::plain`].
    pub fn is_plain(&self) -> bool {
        self == Self::plain()
    }

    /// The value of `--key-groups`.
    pub fn key_groups(&self) -> &KeyGroups {
        &self.key_groups
    }

    /// The value of `--single-slot-databases`.
    pub fn single_slot_databases(&self) -> SingleSlotDatabases {
        self.single_slot_databases
    }

    /// The slot of a single-slot database; `None` for a spread one.
    #[inline]
    pub fn database_slot(&self, database: Database) -> Option<Slot> {
        self.single_slot_databases.slot_of(database)
    }

    /// The slot of `key` in `database`.
    #[expect(clippy::inline_always, reason = "a call would cost every command")]
    #[inline(always)]
    pub fn slot(&self, database: Database, key: &[u8]) -> Slot {
        match self.database_slot(database) {
            Some(slot) => slot,
            None => self.key_groups.slot_of(database, key),
        }
    }

    /// The slot of `key` in any spread database of clients.
    #[inline]
    pub fn spread_slot(&self, key: &[u8]) -> Slot {
        self.key_groups.slot_of(Database::FIRST, key)
    }

    /// Whether some settings may put `key` in `slot`. A group can give it any slot.
    pub fn is_possible_slot(database: Database, key: &[u8], slot: Slot) -> bool {
        database.is_cache() || slot == database.home(key)
    }

    /// Both settings as one text, for messages and files.
    pub fn encode(&self) -> String {
        format!("{} {}", self.key_groups, self.single_slot_databases)
    }

    /// The inverse of [`Self::encode`]; `None` if the text is malformed.
    pub fn decode(text: &[u8]) -> Option<Self> {
        let (groups, databases) = str::from_utf8(text).ok()?.split_once(' ')?;
        Some(Self::new(groups.parse().ok()?, databases.parse().ok()?))
    }
}
