//! What other crates need to store the table of either register.

use super::{DecodeError, StoredSettings, Users};
use crate::register::{Table, Value};

/// All users of a cluster at one version.
pub type UserTable = Table<Users>;

/// The stored settings of a cluster at one version.
pub type SettingsTable = Table<StoredSettings>;

/// A table in a node's directory. The default is that of a cluster that has made no change.
pub trait StoredTable: Default {
    /// The table as nodes store and exchange it.
    fn as_bytes(&self) -> &[u8];

    /// The inverse of [`Self::as_bytes`].
    ///
    /// # Errors
    ///
    /// The bytes are damaged, of the other register, or from a later version.
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError>;
}

impl<V: Value> StoredTable for Table<V> {
    fn as_bytes(&self) -> &[u8] {
        self.encoded()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode(bytes, &Self::default())
    }
}

impl SettingsTable {
    /// A table with only the last change of `read-only`; `None` if there was none.
    pub fn with_only_read_only(&self) -> Option<Self> {
        Some(self.with_value(self.reduced_to_read_only()?))
    }
}
