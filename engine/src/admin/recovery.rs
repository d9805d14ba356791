//! After a lost majority: what giving up the dead for good would come to, and doing so.

use hyper::StatusCode;
use piccolo_schema::ids::Slot;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::health::ClusterReply;
use super::query::percent_decoded;
use super::reply::{Reply, busy, json, problem};
use super::requests::{AdminRequest, Requests};
use super::status::{MemberState, NodeHealth, Status};

/// What `GET /v1/cluster/recovery` answers: what giving up the dead for good would come to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryReply {
    /// Name of the node that tells this.
    pub seen_by: String,
    /// Names of the members that are dead.
    pub dead: Vec<String>,
    /// Names of those that do not answer, and are known to be dead or not in a moment.
    pub suspect: Vec<String>,
    /// Names of those that replay their WAL, and of this node if it is in no cluster yet. The
    /// counts leave out their replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starting: Vec<String>,
    /// Slots that are served now.
    pub slots_served: u32,
    /// Slots that have lost their majority, and go on with the copy of a live node.
    pub slots_without_majority: u32,
    /// Slots of which no live node has a copy: they begin anew, empty.
    pub slots_without_copy: u32,
    /// Who goes on with how many slots, and keys.
    pub nodes: Vec<NodeHealth>,
}

impl RecoveryReply {
    /// Whether there are slots that are not served as long as the dead may come back.
    pub fn is_needed(&self) -> bool {
        !self.dead.is_empty() && self.slots_without_majority + self.slots_without_copy > 0
    }

    /// What a node knows about it.
    pub fn of(status: &Status) -> Self {
        let cluster = ClusterReply::of(status);
        let (served, stranded) = (cluster.slots_led(), cluster.slots_without_majority);
        // Nodes count at different times: a slot on the move may be missing for a moment.
        let nobodys = cluster.slots_without_leader + cluster.slots_led_by_the_dead;
        let rest = u32::from(Slot::COUNT).saturating_sub(served + stranded);
        let starting = if status.cluster.is_none() {
            vec![status.name.clone()]
        } else {
            cluster.nodes.iter().filter(|node| node.loading).map(|node| node.name.clone()).collect()
        };
        Self {
            starting,
            seen_by: cluster.seen_by,
            dead: MemberState::Dead.names(&status.members),
            suspect: MemberState::Suspect.names(&status.members),
            slots_served: served,
            slots_without_majority: stranded,
            slots_without_copy: rest.min(nobodys),
            nodes: cluster.nodes.into_iter().filter(|n| n.slots_without_majority > 0).collect(),
        }
    }
}

/// Gives up the members that `query` names, all at once: those whom an operator has seen in a
/// [`RecoveryReply`], and nobody who died since.
pub(super) fn recover(query: Option<&str>, status: &Status, requests: &Requests) -> Reply {
    let pairs = query.into_iter().flat_map(|query| query.split('&'));
    let given: Vec<&str> = pairs.filter_map(|pair| pair.strip_prefix("dead=")).collect();
    if given.is_empty() {
        let detail = "name the dead members: /v1/cluster/recover?dead=NAME&dead=NAME";
        return problem(StatusCode::BAD_REQUEST, detail);
    }
    let mut names = Vec::new();
    for encoded in given {
        let name = percent_decoded(encoded).and_then(|name| String::from_utf8(name).ok());
        let is_dead = |name: &String| {
            status.members.iter().any(|m| m.name == *name && m.state == MemberState::Dead)
        };
        let Some(name) = name.filter(is_dead) else {
            let detail = format!("{encoded} is no dead member: see `piccolo members`");
            return problem(StatusCode::CONFLICT, &detail);
        };
        names.push(name);
    }
    let reply = json!({ "recovering": names });
    if requests.push(AdminRequest::Recover(names)).is_err() {
        return busy();
    }
    json(StatusCode::ACCEPTED, &reply)
}
