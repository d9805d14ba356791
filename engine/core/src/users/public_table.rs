//! The type through which other crates read and store the table of either register.

use std::sync::Arc;

use piccolo_command::acl::User;

use super::{DecodeError, StoredSettings, Users};
use crate::register::{Table, Version};

/// A handle to all users of a cluster at one version, or to its stored settings.
#[derive(Debug)]
pub struct UserTable(pub(super) AnyTable);

#[derive(Debug)]
pub(super) enum AnyTable {
    Users(Arc<Table<Users>>),
    Settings(Arc<Table<StoredSettings>>),
}

impl Default for UserTable {
    fn default() -> Self {
        Self(AnyTable::Users(Arc::default()))
    }
}

impl UserTable {
    /// The settings table of a cluster that has stored no setting.
    pub fn for_settings() -> Self {
        Self(AnyTable::Settings(Arc::default()))
    }

    /// A settings table with only the last change of `read-only`; `None` if there was none.
    pub fn reduced_to_read_only(&self) -> Option<Self> {
        let AnyTable::Settings(table) = &self.0 else { return None };
        Some(Self(AnyTable::Settings(table.with_value(table.reduced_to_read_only()?).into())))
    }

    /// The user of this name.
    pub fn user(&self, name: &[u8]) -> Option<&Arc<User>> {
        if let AnyTable::Users(table) = &self.0 { table.user(name) } else { None }
    }

    /// All users, sorted by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        let all = if let AnyTable::Users(it) = &self.0 { it.users().collect() } else { Vec::new() };
        all.into_iter()
    }

    /// The table as nodes store and exchange it.
    pub fn encoded(&self) -> &[u8] {
        match &self.0 {
            AnyTable::Users(table) => table.encoded(),
            AnyTable::Settings(table) => table.encoded(),
        }
    }

    /// The inverse of [`Self::encoded`]. Users that are the same in `known` are not parsed again.
    /// The bytes must be a settings table if and only if `known` is one.
    ///
    /// # Errors
    ///
    /// The bytes are damaged, or from a later version.
    pub fn decode(bytes: &[u8], known: &Self) -> Result<Self, DecodeError> {
        Ok(Self(match &known.0 {
            AnyTable::Users(known) => AnyTable::Users(Table::decode(bytes, known)?.into()),
            AnyTable::Settings(known) => AnyTable::Settings(Table::decode(bytes, known)?.into()),
        }))
    }

    pub(super) fn version(&self) -> Version {
        match &self.0 {
            AnyTable::Users(table) => table.version(),
            AnyTable::Settings(table) => table.version(),
        }
    }
}
