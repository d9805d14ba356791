//! The replies that show the target placement, and where a key is.

use piccolo_schema::ids::Slot;
use piccolo_text::plural::count_phrase;
use serde::{Deserialize, Serialize};

use crate::health::ClusterReply;
use crate::leaders::{Handover, Home};
use crate::status::{MemberStatus, RangeStatus, SlotRangeStatus};

/// The reply of `GET /v1/cluster/ring`: which nodes should own which slots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingReply {
    /// A hash of the target placement, which is equal for nodes that agree on the ring.
    pub digest: String,
    /// The target placement: which nodes should own which slots.
    pub ranges: Vec<RangeStatus>,
    /// The first owner of each slot on the hash ring, if health or load has chosen other leaders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ring_leaders: Vec<SlotRangeStatus>,
}

/// The reply of `GET /v1/cluster/ring/locate`: a key's slot, and its intended and current leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateReply {
    /// The key; invalid UTF-8 is shown as U+FFFD.
    pub key: String,
    /// Its slot.
    pub slot: u16,
    /// Name of the node that should lead the slot.
    pub desired: Option<String>,
    /// Name of the node that leads it now.
    pub leader: Option<String>,
    /// Address of the leader for Redis clients.
    pub client: Option<String>,
    /// Why the intended leader is not the slot's first owner on the ring, if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
    /// Set if the intended leader is the node on which leaders have gathered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<Home>,
    /// Set if commands for the slot fail through the queried node, or may fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl LocateReply {
    /// Why commands for the slot fail, or may: leaders report how many slots fail, but not which.
    pub fn find_warning(&self, reply: &ClusterReply, members: &[MemberStatus]) -> Option<String> {
        let unserved = |cause: &str| Some(format!("this slot is not served, because {cause}"));
        let Some(leader) = &self.leader else { return unserved("it has no known leader") };
        if !members.iter().any(|it| it.name == *leader && !it.state.is_dead_or_gone()) {
            return unserved("its leader is dead or has left");
        }
        let ClusterReply { seen_by, unreachable, nodes, .. } = reply;
        if unreachable.contains(leader) {
            return unserved(&format!("{seen_by} cannot reach {leader}"));
        }
        let (commands, count) = match (reply.slots_unreadable(), reply.slots_unwritable()) {
            (0, 0) => return None,
            (0, count) => ("writes", count),
            _ if nodes.iter().any(|it| it.name == *leader && it.slots_led == 0) => {
                return unserved(&format!("{leader} reaches no majority of its replicas"));
            }
            (count, _) => ("reads and writes", count),
        };
        Some(if count == u32::from(Slot::COUNT) {
            format!("{commands} of all slots fail")
        } else {
            let slots = count_phrase(count as usize, "slot", "slots");
            format!("{commands} of {slots} fail, which may include this one")
        })
    }
}
