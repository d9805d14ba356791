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

impl<'a> Key<'a> {
    /// For a request that is about no key.
    pub const NONE: Self = Self::in_first(b"");

    /// For a request that is about all keys of a database.
    pub const fn none_of(database: Database) -> Self {
        Self { database, name: b"" }
    }

    /// One of database 0.
    pub const fn in_first(name: &'a [u8]) -> Self {
        Self { database: Database::FIRST, name }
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
