//! A key together with its database.

use bytes::Bytes;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

/// The key of a request to a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key<'a> {
    /// The key's database.
    pub(crate) database: Database,
    /// The key's bytes.
    pub(crate) name: &'a [u8],
}

impl Key<'_> {
    /// The empty key of database 0, a placeholder for a request that has no key.
    pub(crate) const NONE: Self = Self::none_of(Database::FIRST);

    /// The empty key of `database`, for a request on the whole database, such as a scan.
    pub(crate) const fn none_of(database: Database) -> Self {
        Self { database, name: b"" }
    }

    /// The key's slot.
    pub(crate) fn slot(self) -> Slot {
        self.database.home(self.name)
    }
}

/// An owned [`Key`].
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct OwnedKey {
    /// The key's database.
    pub(crate) database: Database,
    /// The key's bytes.
    pub(crate) name: Bytes,
}

impl OwnedKey {
    /// Borrows it as a [`Key`].
    pub(crate) fn borrowed(&self) -> Key<'_> {
        Key { database: self.database, name: &self.name }
    }
}
