//! What a node shows of itself and of its cluster.

use piccolo_gossip::Load;
use serde::{Deserialize, Serialize};

use crate::node::Departure;

/// One node, and the cluster as this node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's id in hexadecimal, once there is one.
    pub cluster: Option<String>,
    /// The node's stable name.
    pub name: String,
    /// The id of this life of the node in hexadecimal.
    pub id: String,
    /// Version of the program.
    pub version: String,
    /// Seconds since the node started.
    pub uptime_seconds: u64,
    /// Whether the node has every seat that is meant for it.
    pub ready: bool,
    /// If it is not ready: what it waits for, in words.
    pub not_ready_because: Option<String>,
    /// The peer address of a node in its `--join` that is in another cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_seed: Option<String>,
    /// If it was started to found a cluster with others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<Founding>,
    /// Whether it is on its way out.
    pub leaving: bool,
    /// How far it is with that; none from a version that does not tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub departure: Option<Departure>,
    /// Whether it sees more than half of all members that count: if not, the others may serve on
    /// without it.
    pub majority: bool,
    /// Every member known, this node included, by name.
    pub members: Vec<MemberStatus>,
    /// Who should own which slots, in order of slots, without gaps.
    pub ring: Vec<RangeStatus>,
    /// Equal for nodes that agree on `ring`.
    pub ring_digest: String,
    /// Who does lead which slots, as far as this node knows; in order of slots, without gaps.
    pub slots: Vec<SlotRangeStatus>,
    /// This node's shards.
    pub shards: Vec<ShardStatus>,
    /// A fingerprint of each key that the node holds, the one that proves first; empty if it has
    /// none, or is of a version that does not show them.
    #[serde(default)]
    pub cluster_keys: Vec<String>,
    /// Copies of each slot that are asked for.
    #[serde(default)]
    pub copies: u32,
    /// Whether an operator has moves wait, in the whole cluster.
    #[serde(default)]
    pub moves_paused: bool,
    /// How each node is that answers, as it says itself, by name.
    #[serde(default)]
    pub nodes: Vec<NodeHealth>,
    /// Names of the live members that this node does not reach at present.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
    /// Links between running members that have been down for some seconds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links_down: Vec<LinkDown>,
    /// The data directory of this node, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskStatus>,
    /// What the reactor has counted; for metrics alone.
    #[serde(skip)]
    pub counts: ReactorCounts,
}

/// One member does not get through to another that runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkDown {
    /// Name of the member that reports it.
    pub from: String,
    /// Name of the other member.
    pub to: String,
    /// Whether connections cannot be opened.
    pub tcp: bool,
    /// Whether heartbeats go unanswered.
    pub udp: bool,
}

/// How far the nodes have come that found a cluster together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// How many it takes.
    pub expected: u16,
    /// Names of the others that were heard while there was no cluster.
    pub found: Vec<String>,
}

/// A data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStatus {
    /// Where it is.
    pub directory: String,
    /// How its disk is.
    pub state: DiskState,
    /// Bytes of the log.
    pub log_bytes: u64,
    /// Bytes free beside it.
    pub free_bytes: u64,
}

/// How a disk is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// It takes what is written.
    Well,
    /// Writes wait for it.
    Late,
    /// Writes are refused for want of room.
    Full,
    /// Writes are refused since it fails.
    Failing,
}

impl DiskState {
    /// By its number in metrics and heartbeats.
    pub fn of(number: u64) -> Self {
        match number {
            0 => Self::Well,
            1 => Self::Late,
            2 => Self::Full,
            _ => Self::Failing,
        }
    }
}

/// What the reactor has counted since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReactorCounts {
    /// By gossip.
    pub gossip: piccolo_gossip::Stats,
    /// Other nodes that support this one as a leader.
    pub supporters: usize,
    /// Clients turned away because there were as many as there may be.
    pub clients_refused_full: u64,
    /// Clients turned away because the node was leaving.
    pub clients_refused_leaving: u64,
}

/// Where a member is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// Has entered, and holds no slots yet.
    Joining,
    /// Answers.
    Alive,
    /// Did not answer lately.
    Suspect,
    /// Given up until it answers again.
    Dead,
    /// Hands its slots over, and goes.
    Leaving,
    /// Has gone to be started anew.
    Stopped,
    /// Has gone for good by its own will, or was removed.
    Left,
    /// Something that only a node of a later version has a word for.
    #[serde(other)]
    Unknown,
}

impl MemberState {
    /// Every state that this version has, in the order of a life.
    pub const ALL: [Self; 7] = [
        Self::Joining,
        Self::Alive,
        Self::Suspect,
        Self::Dead,
        Self::Leaving,
        Self::Stopped,
        Self::Left,
    ];

    /// The word for it, the same as in JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Leaving => "leaving",
            Self::Stopped => "stopped",
            Self::Left => "left",
            Self::Unknown => "unknown",
        }
    }

    /// Whether it said good-bye, or was removed.
    pub fn has_gone(self) -> bool {
        matches!(self, Self::Stopped | Self::Left)
    }

    /// Whether others do without it.
    pub fn is_over(self) -> bool {
        self == Self::Dead || self.has_gone()
    }

    /// Whether it gives no answer.
    pub fn is_silent(self) -> bool {
        self == Self::Suspect || self.is_over()
    }

    /// Names of the members that are in this state.
    pub fn names(self, members: &[MemberStatus]) -> Vec<String> {
        let such = members.iter().filter(|member| member.state == self);
        such.map(|member| member.name.clone()).collect()
    }
}

/// How one node is, as it last said itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    /// Its stable name.
    pub name: String,
    /// Whether it has every slot that is meant for it.
    pub ready: bool,
    /// Slots that it leads, with a majority of their copies.
    pub slots_led: u32,
    /// Those of them with fewer live copies than asked for.
    pub slots_short_of_copies: u32,
    /// Those of them that are known to lack a complete replica; in the others a follower is only
    /// slow to answer.
    #[serde(default)]
    pub slots_under_replicated: u32,
    /// Slots that have lost their majority, and would go on here with `piccolo recover`.
    pub slots_without_majority: u32,
    /// Keys that it has in those.
    pub keys_without_majority: u64,
    /// Slots that it moves to others.
    pub moves: MovesHealth,
    /// Keys in the slots that it leads.
    pub keys: u64,
    /// Bytes that entries take in it.
    pub memory_used_bytes: u64,
    /// Bytes that they may take; 0 for no limit.
    pub memory_limit_bytes: u64,
    /// Whether it makes room at that limit, and refuses no write.
    #[serde(default)]
    pub evicts: bool,
    /// Whether it keeps its keys on disk.
    #[serde(default)]
    pub has_data_dir: bool,
    /// Whether it reads its log.
    #[serde(default)]
    pub loading: bool,
    /// Whether one of its shards has not run for seconds.
    #[serde(default)]
    pub stalled: bool,
    /// What is wrong with its disk.
    pub disk_trouble: Option<DiskState>,
    /// None from a version that does not tell it.
    pub load: Option<NodeLoad>,
    /// The whole databases with keys that it leads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<WholeDatabase>,
}

/// A database that lies in one slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeDatabase {
    /// From 16 to 31.
    pub number: u8,
    /// Keys in it.
    pub keys: u64,
    /// Bytes of their entries.
    pub bytes: u64,
    /// Bytes by which it can grow at the fullest of its nodes; none if they have no limit.
    pub room_bytes: Option<u64>,
}

/// What clients asked of a node in the last second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLoad {
    /// Commands taken in, wherever they were executed.
    pub commands_per_second: u32,
    /// Median of the time to their answers; 0 if there were none.
    pub p50_micros: u32,
    /// Its 99th percentile.
    pub p99_micros: u32,
    /// Open connections of clients.
    pub connections: u32,
}

impl From<Load> for NodeLoad {
    fn from(Load { commands_per_second, p50_micros, p99_micros, connections }: Load) -> Self {
        Self { commands_per_second, p50_micros, p99_micros, connections }
    }
}

/// How far moves of slots are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovesHealth {
    /// Slots that are to move yet.
    pub slots_left: u32,
    /// Slots moved since the first of these.
    pub slots_done: u32,
    /// Bytes sent for them.
    pub bytes_done: u64,
    /// Seconds until the last of them has moved, about; none if nothing moves or nothing is known.
    pub seconds_left: Option<u32>,
}

impl MovesHealth {
    /// Of two nodes together: they move at the same time.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            slots_left: self.slots_left + other.slots_left,
            slots_done: self.slots_done + other.slots_done,
            bytes_done: self.bytes_done + other.bytes_done,
            // Who has only just begun cannot tell yet.
            seconds_left: self.seconds_left.max(other.seconds_left),
        }
    }
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Stable name.
    pub name: String,
    /// Id of its present life in hexadecimal.
    pub id: String,
    /// Where it is in its life.
    pub state: MemberState,
    /// Whether it is `stopped` for longer than the grace, so that nothing waits for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lapsed: bool,
    /// Address for other nodes.
    pub peer: String,
    /// Address for Redis clients.
    pub client: String,
    /// Address for clients of Redis Cluster.
    pub cluster_client: String,
    /// Address of its admin listener. Also what service discovery names.
    pub admin: String,
    /// Zone; empty if it has none.
    pub zone: String,
    /// Share of the ring relative to others.
    pub weight: u16,
    /// Number of its shards.
    pub shards: u16,
}

/// Slots that should have the same owners.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeStatus {
    /// First slot.
    pub first: u16,
    /// Last slot, included.
    pub last: u16,
    /// Names of the nodes that should hold them, the intended leader first.
    pub owners: Vec<String>,
}

/// Slots that have the same leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRangeStatus {
    /// First slot.
    pub first: u16,
    /// Last slot, included.
    pub last: u16,
    /// Name of the node that leads them; none if nobody is known to.
    pub leader: Option<String>,
}

/// One shard of this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardStatus {
    /// Its number, from 0.
    pub shard: u16,
    /// Slots that it leads.
    pub slots_led: u32,
    /// Keys in them.
    pub keys: u64,
    /// Bytes of their entries.
    pub bytes: u64,
    /// Client connections.
    pub connections: u64,
    /// Commands executed since the node started.
    pub commands: u64,
    /// Slots on their way in or out.
    pub moving: u32,
}

impl Status {
    /// Slots that this node leads.
    pub fn slots_led(&self) -> u32 {
        self.shards.iter().map(|shard| shard.slots_led).sum()
    }

    /// Keys that this node leads.
    pub fn keys(&self) -> u64 {
        self.shards.iter().map(|shard| shard.keys).sum()
    }

    /// Slots whose leader, as far as this node knows, is dead or gone. A former life of a member is
    /// shown by its id, and gone, too.
    pub fn slots_led_by_the_dead(&self) -> u32 {
        let live = self.members.iter().filter(|member| !member.state.is_over());
        let live: Vec<_> = live.map(|member| &member.name).collect();
        self.slots_of(|leader| leader.is_some_and(|leader| !live.contains(&leader)))
    }

    /// Slots for whose leader something holds.
    pub fn slots_of(&self, holds: impl Fn(Option<&String>) -> bool) -> u32 {
        let ranges = self.slots.iter().filter(|range| holds(range.leader.as_ref()));
        ranges.map(|range| u32::from(range.last - range.first) + 1).sum()
    }

    /// Whether somebody else could take over what this node holds. Who is suspect may be dead, and
    /// is known to be or not in a moment.
    pub fn has_company(&self) -> bool {
        let here = [MemberState::Joining, MemberState::Alive];
        self.members.iter().any(|member| member.name != self.name && here.contains(&member.state))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Programs of both versions are used while a cluster gets a new one.
    #[test]
    fn a_state_of_a_later_version_is_no_error() {
        for state in MemberState::ALL {
            let told = serde_json::to_string(&state).unwrap();
            assert_eq!(told, format!("\"{}\"", state.word()));
            assert_eq!(serde_json::from_str::<MemberState>(&told).unwrap(), state);
        }
        let novel = serde_json::from_str::<MemberState>("\"hibernating\"");
        assert_eq!(novel.unwrap(), MemberState::Unknown);
    }
}
