//! The settings by which a cluster maps keys to slots.

use piccolo_schema::database::Database;
use piccolo_schema::locator::{KeyGroups, Locator};
use serde::{Deserialize, Serialize};

/// The settings that were fixed when the cluster was created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocatorStatus {
    /// The patterns of `--key-groups`.
    pub key_groups: Vec<String>,
    /// The numbers of `--single-slot-databases`.
    pub single_slot_databases: Vec<u8>,
}

impl LocatorStatus {
    /// Whether these are the settings of a cluster that was created without either flag.
    pub fn is_default(&self) -> bool {
        self.single_slot_databases.is_empty()
            && KeyGroups::for_job_queues().patterns().eq(&self.key_groups)
    }

    /// The settings of `locator`.
    pub fn of(locator: &Locator) -> Self {
        let databases = locator.single_slot_databases().databases();
        Self {
            key_groups: locator.key_groups().patterns().map(str::to_owned).collect(),
            single_slot_databases: databases.map(Database::number).collect(),
        }
    }
}

/// The total size of the databases of `--single-slot-databases`, which share one slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSlot {
    /// Name of the node that leads the slot.
    pub leader: String,
    /// Keys in the databases.
    pub keys: u64,
    /// Bytes of their entries.
    pub bytes: u64,
    /// Bytes by which they can grow on the fullest of their nodes; `None` without a limit.
    pub room_bytes: Option<u64>,
}

impl SharedSlot {
    /// A size with these fields.
    pub const fn new(leader: String, keys: u64, bytes: u64, room_bytes: Option<u64>) -> Self {
        Self { leader, keys, bytes, room_bytes }
    }
}
