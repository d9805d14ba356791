//! What a cluster lacks to place its replicas as the ring assigns them: memory, or a zone.

use piccolo_text::plural::{count_phrase, join_names, names_phrase};
use serde::{Deserialize, Serialize};

/// The percentage of its memory limit up to which a node accepts replicas, and from which the
/// status warns. The rest is left for writes.
pub const PLACEMENT_PERCENT_MAX: u64 = 90;

/// The most nodes that the advice names.
const NAMES_MAX: usize = 8;

/// What a cluster lacks to place its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Shortage {
    /// The nodes that have refused replicas.
    pub nodes: Vec<NodeWithoutRoom>,
    /// The zones without a running node, whose replicas the other zones must not take.
    pub absent_zones: Vec<String>,
}

/// A node that has no room for some of the replicas that the ring assigns to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeWithoutRoom {
    /// Its name.
    pub name: String,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// The number of those replicas.
    pub slots: u32,
    /// Their size when the node refused them.
    pub bytes: u64,
}

impl NodeWithoutRoom {
    /// A node with these fields.
    pub const fn new(name: String, zone: String, slots: u32, bytes: u64) -> Self {
        Self { name, zone, slots, bytes }
    }
}

impl Shortage {
    /// Whether nothing is lacking.
    pub const fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.absent_zones.is_empty()
    }

    /// Which nodes lack how much memory, and what to add.
    pub fn memory_advice(&self) -> Option<String> {
        let mut names: Vec<String> = self.nodes.iter().map(|it| it.name.clone()).collect();
        if names.len() > NAMES_MAX {
            let others = names.drain(NAMES_MAX..).count();
            names.push(format!("{others} more"));
        }
        let slots = self.nodes.iter().map(|it| it.slots as usize).sum();
        let bytes = self.nodes.iter().map(|it| it.bytes).fold(0, u64::saturating_add);
        let zone = &self.nodes.first()?.zone;
        let is_one_zone = !zone.is_empty() && self.nodes.iter().all(|it| it.zone == *zone);
        Some(format!(
            "{} no room for {} ({} MiB) below {PLACEMENT_PERCENT_MAX} % of --max-memory: add a \
             node{}, raise --max-memory, or delete keys",
            names_phrase(&names, "has", "have"),
            count_phrase(slots, "replica", "replicas"),
            bytes.div_ceil(1 << 20),
            if is_one_zone { format!(" in zone {zone}") } else { String::new() },
        ))
    }

    /// Which zones are absent, and what to add.
    pub fn zone_advice(&self) -> Option<String> {
        let zones: Vec<String> = self.absent_zones.iter().map(|it| format!("\"{it}\"")).collect();
        (!zones.is_empty()).then(|| {
            format!(
                "no node runs in zone {}, and its replicas are not recreated, since another zone \
                 would then hold a majority: start a node there, or remove its members",
                join_names(&zones)
            )
        })
    }
}
