//! The state of a cluster that runs with `--cache`.

use serde::{Deserialize, Serialize};

/// One node's view of the active nodes, which are those that may hold slots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheStatus {
    /// The number of active nodes.
    pub active_nodes: usize,
    /// This node is one of them.
    pub is_active: bool,
    /// This node may serve its slots.
    pub has_lease: bool,
    /// The absent members without which no slot can fail over.
    pub awaited: Vec<String>,
    /// The retired members that would be awaited after a loss of most nodes.
    pub awaited_after_loss: Vec<String>,
}
