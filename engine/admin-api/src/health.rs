//! The health of the whole cluster, aggregated from each node's report.

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;
use serde::{Deserialize, Serialize};

use crate::cache::CacheStatus;
use crate::changes::Changes;
use crate::clock::WrongClock;
use crate::differences::Difference;
use crate::forecast::{Growth, Survival};
use crate::leaders::{Handover, Home};
use crate::locator::{LocatorStatus, SharedSlot};
use crate::refusal::RefusedNode;
use crate::service::ServiceStatus;
use crate::shortage::Shortage;
use crate::slow_node::SlowNode;
use crate::status::{
    BootstrapStatus, DiskStatus, LinkDown, MemberState, MovesHealth, NodeHealth, Status,
};

/// The use of a node's memory limit from which it is time to plan for more capacity.
const CAPACITY_LOW_FROM_PERCENT: u64 = 70;

/// The reply of `GET /v1/cluster/moves`: the progress of rebalancing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovesReply {
    /// Whether an operator has paused all migrations that can wait.
    pub paused: bool,
    /// The sum over all nodes.
    #[serde(flatten)]
    pub total: MovesHealth,
    /// The progress of each node that has slots to migrate, or has migrated some, by name.
    pub nodes: BTreeMap<String, MovesHealth>,
    /// Absent in the reply of `GET /v1/cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingReplicas>,
}

/// The replicas that are still to be copied to available nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingReplicas {
    /// Their number.
    pub replicas: u64,
    /// Their size.
    pub bytes: u64,
}

/// The reply of `GET /v1/cluster`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterReply {
    /// The cluster's id in hexadecimal, once there is one.
    pub cluster: Option<String>,
    /// Name of the node that replies.
    pub seen_by: String,
    /// Whether that node is ready.
    pub ready: bool,
    /// If it is not: what it waits for.
    pub not_ready_because: Option<String>,
    /// The peer address of a node in its `--join` that is in another cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_seed: Option<String>,
    /// The progress of bootstrap, if that node is a bootstrap node (`--expect`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<BootstrapStatus>,
    /// How many members there are in each state.
    pub members: BTreeMap<String, u32>,
    /// A hash of the target placement, which is equal for nodes that agree on the ring.
    pub ring_digest: String,
    /// The configured number of replicas per slot.
    pub copies: u32,
    /// Slots with no known leader.
    pub slots_without_leader: u32,
    /// Slots whose leader is dead or gone.
    pub slots_led_by_the_dead: u32,
    /// Slots whose leader this node cannot reach, and that have no known new leader.
    pub slots_out_of_reach: u32,
    /// Slots that are served, but have fewer live replicas than configured.
    pub slots_short_of_copies: u32,
    /// Slots that have replicas, but no quorum.
    pub slots_without_majority: u32,
    /// The progress of rebalancing.
    pub moves: MovesReply,
    /// The health of each node that responds.
    pub nodes: Vec<NodeHealth>,
    /// Names of the live members that this node does not reach at present.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
    /// Links between running members that have been down for some seconds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links_down: Vec<LinkDown>,
    /// The data directory of the node that replies, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskStatus>,
    /// The commands that fail although their slots are led.
    pub service: ServiceStatus,
    /// The size of the single-slot databases below 16, if they have keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_slot: Option<SharedSlot>,
    /// The nodes that are refused their names because of their data directories.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_nodes: Vec<RefusedNode>,
    /// What is unprotected, and what to do. It does not affect the cluster's grade.
    pub security_warnings: Vec<String>,
    /// What needs an operator, and leads the findings of a cluster that is otherwise OK.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The members whose system clocks differ from cluster time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wrong_clocks: Vec<WrongClock>,
    /// The settings that differ between the live members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<Difference>,
    /// The version of each live member, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub versions: BTreeMap<String, String>,
    /// What the cluster lacks to place its replicas.
    #[serde(default, skip_serializing_if = "Shortage::is_empty")]
    pub shortage: Shortage,
    /// The members that let others lead because they are or were slow.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_nodes: Vec<SlowNode>,
    /// The same for slow disks, which `slow_nodes` omits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_disks: Vec<SlowNode>,
    /// The slots that should not be led by their first owner on the ring, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub handovers: Vec<Handover>,
    /// The node on which leaders have gathered, if they have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<Home>,
    /// The key groups and single-slot databases, once there is a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locator: Option<LocatorStatus>,
    /// Whether the cluster would survive the loss of a node or zone. It does not affect the grade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survival: Option<Survival>,
    /// The settings that would speed up the current load. They do not affect the grade.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
    /// What each live member holds, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub held: BTreeMap<String, HeldReplicas>,
    /// The nodes to add for more capacity. It does not affect the grade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growth: Option<Growth>,
    /// Present if the cluster runs with `--cache`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheStatus>,
    /// What tells a routine change from a fault. Absent before the node's first status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<Changes>,
}

/// The replicas on one node, whether it leads or follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldReplicas {
    /// Their number.
    pub slots: u32,
    /// The keys in them.
    pub keys: u64,
}

impl ClusterReply {
    /// The fields that follow from a node's status.
    pub fn of(status: &Status) -> Self {
        let count = |state| status.members.iter().filter(|member| member.state == state).count();
        // The slots of an unresponsive node may have failed over by now.
        let silent = [
            MemberState::Suspect.names_of_members_in_state(&status.members),
            status.unreachable.clone(),
        ]
        .concat();
        let dead = MemberState::Dead.names_of_members_in_state(&status.members);
        let answers =
            |node: &&NodeHealth| !silent.contains(&node.name) && !dead.contains(&node.name);
        let nodes: Vec<NodeHealth> = status.nodes.iter().filter(answers).cloned().collect();
        let is_out_of_reach =
            |leader: Option<&String>| leader.is_some_and(|it| silent.contains(it));
        let not_led = u32::from(Slot::COUNT) - sum_slot_counts(&nodes, |node| node.slots_led);
        // A node whose links are down has no quorum in slots that the others serve.
        let is_partitioned = !status.links_down.is_empty();
        let without_quorum = sum_slot_counts(&nodes, |node| node.slots_without_majority);
        Self {
            cluster: status.cluster.clone(),
            seen_by: status.name.clone(),
            ready: status.ready,
            not_ready_because: status.not_ready_because.clone(),
            foreign_seed: status.foreign_seed.clone(),
            founding: status.founding.clone(),
            members: MemberState::ALL
                .into_iter()
                .map(|state| (state.as_str().to_owned(), count(state) as u32))
                .collect(),
            ring_digest: status.ring_digest.clone(),
            copies: status.copies,
            slots_without_leader: status.count_slots_by_leader(|leader| leader.is_none()),
            slots_led_by_the_dead: status.slots_led_by_the_dead(),
            slots_out_of_reach: status.count_slots_by_leader(is_out_of_reach).min(not_led),
            slots_short_of_copies: sum_slot_counts(&nodes, |node| node.slots_short_of_copies),
            slots_without_majority: if is_partitioned {
                without_quorum.min(not_led)
            } else {
                without_quorum
            },
            moves: MovesReply::of(status),
            nodes,
            unreachable: status.unreachable.clone(),
            links_down: status.links_down.clone(),
            disk: status.disk.clone(),
            ..Self::default()
        }
    }

    /// The number of slots with a live, reachable leader, which may still
    /// [fail to serve](Self::slots_unreadable). A migrating slot may briefly be in
    /// no node's report, so the reported counts are used only during an outage.
    pub fn slots_served(&self) -> u32 {
        let unled =
            self.slots_without_leader + self.slots_led_by_the_dead + self.slots_out_of_reach;
        match unled.max(self.slots_without_majority) {
            0 => Slot::COUNT.into(),
            unserved => u32::from(Slot::COUNT).saturating_sub(unserved).min(self.slots_led()),
        }
    }

    /// The reported changes. Without them, every fault of a node that lists members has lasted.
    pub fn changes(&self) -> Changes {
        self.changes.unwrap_or_else(|| Changes {
            // A node lists itself from its first status on.
            is_starting: self.members.values().all(|count| *count == 0),
            has_outage_lasted: true,
            ..Changes::default()
        })
    }

    /// Whether memory is short enough for the nodes that would add capacity to matter.
    pub fn is_capacity_low(&self) -> bool {
        let is_filling = |node: &NodeHealth| {
            let percent = node.memory_used_bytes.saturating_mul(100);
            percent.checked_div(node.memory_limit_bytes) >= Some(CAPACITY_LOW_FROM_PERCENT)
        };
        self.nodes.iter().any(is_filling)
            || !self.shortage.nodes.is_empty()
            || !self.service.out_of_memory.is_empty()
    }

    /// The number of slots that cannot be read through the node.
    pub fn slots_unreadable(&self) -> u32 {
        // The routes show a lost leader at once.
        let all = u32::from(Slot::COUNT);
        self.service.slots_unreadable.clamp(all - self.slots_served(), all)
    }

    /// The number of slots that cannot be written through the node, whatever memory is free.
    pub fn slots_unwritable(&self) -> u32 {
        let refusing =
            self.service.slots_read_only.saturating_add(self.service.slots_lacking_disks);
        self.slots_unreadable().saturating_add(refusing).min(Slot::COUNT.into())
    }

    /// Whether leaderless slots should have a majority of their disks without `absent` members.
    pub(crate) fn has_disk_majority_without(&self, absent: usize) -> bool {
        self.disk.is_some()
            && self.slots_without_majority == 0
            && 2 * absent < self.copies as usize
            && absent < self.nodes.len()
            && self.nodes.iter().all(|node| node.has_data_dir)
    }

    /// Slots that have a leader with a quorum, according to each node's last report.
    pub fn slots_led(&self) -> u32 {
        sum_slot_counts(&self.nodes, |node| node.slots_led)
    }
}

/// Sums a slot count over all nodes. Capped, since a slot that migrated between two nodes' reports
/// may count twice.
fn sum_slot_counts(nodes: &[NodeHealth], of: fn(&NodeHealth) -> u32) -> u32 {
    nodes.iter().map(of).sum::<u32>().min(Slot::COUNT.into())
}

impl MovesReply {
    /// Summarizes one node's view of all migrations.
    pub fn of(status: &Status) -> Self {
        let has_part = |moves: MovesHealth| moves.slots_left + moves.slots_done > 0;
        let busy = status.nodes.iter().filter(|node| has_part(node.moves));
        let nodes: BTreeMap<_, _> = busy.map(|node| (node.name.clone(), node.moves)).collect();
        let total = nodes.values().copied().reduce(MovesHealth::merge).unwrap_or_default();
        Self { paused: status.moves_paused, total, nodes, missing: None }
    }
}
