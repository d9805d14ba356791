//! A key with the database that it is in.

use bytes::Bytes;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

/// What a request to a node is about.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// Where it is.
    pub database: Database,
    /// Its bytes.
    pub name: &'a [u8],
}

impl Key<'_> {
    /// For a request that is about no key.
    pub const NONE: Self = Self::none_of(Database::FIRST);

    /// For a request that is about all keys of a database.
    pub const fn none_of(database: Database) -> Self {
        Self { database, name: b"" }
    }

    /// Where it lies.
    pub fn slot(self) -> Slot {
        self.database.home(self.name)
    }
}

/// A [`Key`] that has its bytes.
#[derive(PartialEq, Eq, Debug)]
pub struct OwnedKey {
    /// Where it is.
    pub database: Database,
    /// Its bytes.
    pub name: Bytes,
}

impl OwnedKey {
    /// To ask for it.
    pub fn borrowed(&self) -> Key<'_> {
        Key { database: self.database, name: &self.name }
    }
}
