//! What would happen if members joined the cluster, left it or failed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What to do if a slot that cannot be split fills a node.
pub const SPREADING_ADVICE: &str =
    "raise --max-memory, or spread the keys (docs/operations/spreading.md)";

/// The reply of `GET /v1/cluster/forecast`: the cluster after a leave or a change of `placement`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveForecast {
    /// The members that would leave, including those that are leaving already.
    pub leaving: Vec<String>,
    /// The running members that would stay.
    pub nodes: Vec<NodeForecast>,
    /// Why the leave would be refused unless it is forced, and what to do.
    pub refused_because: Option<String>,
    /// What the cluster would lose, although the leave is allowed.
    pub warnings: Vec<String>,
    /// The share of all replicas that would be copied to other nodes, rounded up.
    pub copied_percent: u32,
    /// An estimate of their size.
    pub copied_bytes: u64,
}

/// The memory of a node before and after a leave.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeForecast {
    /// Its stable name.
    pub name: String,
    /// Bytes that its entries use now.
    pub memory_used_bytes: u64,
    /// An estimate of those bytes after the leave, before any eviction.
    pub memory_after_bytes: u64,
    /// Its memory limit; 0 for no limit.
    pub memory_limit_bytes: u64,
}

/// Whether the cluster would survive one more failure.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survival {
    /// The worst loss of one node.
    pub node: Loss,
    /// The worst loss of one zone; `None` if no member has a zone.
    pub zone: Option<Loss>,
    /// The worst loss of one worker; `None` if no member has a worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<Loss>,
}

/// The effect of losing a node, a worker or a zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Whether every slot would be served. Release 0.7.0 does not report it.
    #[serde(default)]
    pub is_survived: bool,
    /// Whether the cluster is laid out for that, unlike one with a single zone or without failover.
    #[serde(default)]
    pub should_be_survived: bool,
    /// Whether every slot would keep a majority of its replicas.
    pub keeps_majorities: bool,
    /// Whether the remaining nodes would be a quorum of the members.
    pub keeps_member_quorum: bool,
    /// Whether the remaining nodes could not confirm the cluster's users, and so would not serve.
    #[serde(default)]
    pub loses_user_quorum: bool,
    /// Whether the remaining nodes could recreate all lost replicas.
    pub repairs: bool,
    /// The same in words, with the node, worker or zone whose loss is worst.
    pub text: String,
}

/// The fewest further nodes that would let the cluster hold noticeably more data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Growth {
    /// Their number; 0 if more nodes do not help.
    pub nodes: usize,
    /// How many of them belong in each zone; empty without zones.
    pub zones: BTreeMap<String, usize>,
    /// An estimate of how much more data would fit.
    pub gain_percent: u32,
    /// The same in words, and why other joins would not help.
    pub text: String,
    /// Whether memory is short enough for this to matter now.
    pub is_needed: bool,
}
