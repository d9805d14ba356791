//! Previews a recovery after a quorum loss: what removing the dead members would lose.

use piccolo_schema::ids::Slot;
use serde::{Deserialize, Serialize};

use crate::health::ClusterReply;
use crate::status::{MemberState, NodeHealth, Status};

/// How long after a node's start its leaderless slots may still be in their first election.
const FIRST_ELECTION_SECONDS_MAX: u64 = 45;

/// The reply of `GET /v1/cluster/recovery`: the effect of removing all dead members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryReply {
    /// Name of the node that replies.
    pub seen_by: String,
    /// Names of the members that are dead.
    pub dead: Vec<String>,
    /// Names of the suspect members, which will soon be known to be alive or dead.
    pub suspect: Vec<String>,
    /// Names of the members that replay their WAL, and of this node if it is in no cluster yet. The
    /// counts leave out their replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starting: Vec<String>,
    /// Slots that are served now.
    pub slots_served: u32,
    /// Slots that have lost their quorum, and would continue from a live node's replica.
    pub slots_without_majority: u32,
    /// Slots without a replica on any live node: they would be recreated empty.
    pub slots_without_copy: u32,
    /// The nodes that would take over slots, with their slot and key counts.
    pub nodes: Vec<NodeHealth>,
}

impl RecoveryReply {
    /// Whether some slots stay unavailable as long as the cluster waits for the dead members.
    pub fn is_needed(&self) -> bool {
        !self.dead.is_empty() && self.slots_without_majority + self.slots_without_copy > 0
    }

    /// Computes the preview from one node's status.
    pub fn of(status: &Status) -> Self {
        let cluster = ClusterReply::of(status);
        let (served, without_quorum) = (cluster.slots_led(), cluster.slots_without_majority);
        // Nodes report at different times, so a migrating slot may briefly be in no report.
        let leaderless = cluster.slots_without_leader + cluster.slots_led_by_the_dead;
        let rest = u32::from(Slot::COUNT).saturating_sub(served + without_quorum);
        let starting = if status.cluster.is_none() {
            vec![status.name.clone()]
        } else {
            cluster.nodes.iter().filter(|node| node.loading).map(|node| node.name.clone()).collect()
        };
        let dead = MemberState::Dead.names_of_members_in_state(&status.members);
        let is_electing = !dead.is_empty()
            && cluster.has_disk_majority_without(dead.len())
            && status.uptime_seconds < FIRST_ELECTION_SECONDS_MAX;
        Self {
            starting,
            seen_by: cluster.seen_by,
            dead,
            suspect: MemberState::Suspect.names_of_members_in_state(&status.members),
            slots_served: served,
            slots_without_majority: without_quorum,
            slots_without_copy: if is_electing { 0 } else { rest.min(leaderless) },
            nodes: cluster.nodes.into_iter().filter(|n| n.slots_without_majority > 0).collect(),
        }
    }
}
