//! The [table of settings](crate::settings_table), and the replies about the stored ones.

mod row;
mod switch;
mod table;

use serde::{Deserialize, Serialize};

pub use row::{Row, Scope, Syntax};
pub use switch::Switch;
pub use table::{FIRST_HEADINGS, backed_up_names, config_row, restored_names, row, rows};

/// The reply of `GET /v1/cluster/settings`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsReply {
    /// Sorted by name.
    pub settings: Vec<SettingStatus>,
    /// The latest changes that this node's admin port has accepted, oldest first.
    pub changes: Vec<ChangeStatus>,
}

/// One setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingStatus {
    /// Its name in CONFIG GET.
    pub name: String,
    /// Its value on the queried node.
    pub value: String,
    /// The value is the cluster's, and not only that node's.
    pub stored: bool,
}

impl SettingStatus {
    /// A setting with these fields.
    pub fn new(name: &str, value: &str, stored: bool) -> Self {
        Self { name: name.to_owned(), value: value.to_owned(), stored }
    }
}

/// The progress of one change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeStatus {
    /// Counts the changes since the node has started.
    pub id: u64,
    /// It has succeeded or failed.
    pub finished: bool,
    /// Why it has failed.
    pub error: Option<String>,
}

impl ChangeStatus {
    /// An unfinished change.
    pub fn new(id: u64) -> Self {
        Self { id, finished: false, error: None }
    }
}
