//! The status of a node and its cluster, as the JSON types of the admin API.

use piccolo_gossip::Load;
use serde::{Deserialize, Serialize};

/// One node, and the cluster as this node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's id in hexadecimal, once there is one.
    pub cluster: Option<String>,
    /// The node's stable name.
    pub name: String,
    /// The node id of this instance in hexadecimal; it changes with every restart.
    pub id: String,
    /// Version of the program.
    pub version: String,
    /// Seconds since the node started.
    pub uptime_seconds: u64,
    /// Whether the node has every replica that the ring assigns to it.
    pub ready: bool,
    /// If it is not ready: what it waits for, in words.
    pub not_ready_because: Option<String>,
    /// The peer address of a node in its `--join` that is in another cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_seed: Option<String>,
    /// The progress of bootstrap, if this is a bootstrap node (`--expect`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<BootstrapStatus>,
    /// Whether it is leaving the cluster.
    pub leaving: bool,
    /// The progress of leaving; `None` from a version that does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub departure: Option<LeaveProgress>,
    /// Whether it sees more than half of all members that count. If not, the others may keep
    /// serving without it.
    pub majority: bool,
    /// Every member known, this node included, by name.
    pub members: Vec<MemberStatus>,
    /// The target placement: which nodes should own which slots, in slot order, without gaps.
    pub ring: Vec<RangeStatus>,
    /// A hash of `ring`, which is equal for nodes that agree on it.
    pub ring_digest: String,
    /// The current leader of each slot, as far as this node knows; in slot order, without gaps.
    pub slots: Vec<SlotRangeStatus>,
    /// This node's shards.
    pub shards: Vec<ShardStatus>,
    /// A fingerprint of each cluster key, the signing key first; empty if the node has none, or its
    /// version does not report them.
    pub cluster_keys: Vec<String>,
    /// The configured number of replicas per slot.
    pub copies: u32,
    /// Whether an operator has paused rebalancing in the whole cluster.
    pub moves_paused: bool,
    /// The health that each responding node reports of itself, by name.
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
    /// The reactor's counters; only for metrics.
    #[serde(skip)]
    pub counts: ReactorCounts,
}

/// The progress of a leave or a shutdown.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LeaveProgress {
    /// Slots that the node still holds, or that no other disk is known to have.
    pub slots_left: u32,
    /// Slots of which the node holds the only replica.
    pub slots_without_other_replica: u32,
    /// Whether the node remains a member, so that the cluster expects it to restart.
    pub stays_member: bool,
    /// Whether the other fields are final: the process is about to exit.
    pub finished: bool,
    /// What an operator has to fix before the slots can move.
    pub blocked_because: Option<String>,
}

/// A member cannot reach another member that is running.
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

/// The progress of bootstrapping a cluster from several nodes (`--expect`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapStatus {
    /// How many bootstrap nodes are required.
    pub expected: u16,
    /// Names of the other bootstrap nodes that were seen while there was no cluster.
    pub found: Vec<String>,
}

/// The status of a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStatus {
    /// Its path.
    pub directory: String,
    /// The health of its disk.
    pub state: DiskState,
    /// Size of the WAL in bytes.
    pub log_bytes: u64,
    /// Free bytes on its file system.
    pub free_bytes: u64,
}

/// The health of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// Healthy.
    Well,
    /// Lagging: writes wait for the disk.
    Late,
    /// Writes are refused because the disk is full.
    Full,
    /// Writes are refused because of I/O errors.
    Failing,
}

impl DiskState {
    /// Decodes the number that metrics and heartbeats use.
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
    /// The counters of gossip.
    pub gossip: piccolo_gossip::Stats,
    /// The number of other nodes that currently grant this node a lease.
    pub supporters: usize,
    /// Clients refused because the connection limit was reached.
    pub clients_refused_full: u64,
    /// Clients refused because the node was leaving.
    pub clients_refused_leaving: u64,
}

/// The lifecycle state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// Has joined, and holds no slots yet.
    Joining,
    /// Responds.
    Alive,
    /// Has not responded recently.
    Suspect,
    /// Declared dead, until it responds again.
    Dead,
    /// Is handing over its slots, and will then exit.
    Leaving,
    /// Has stopped, and is expected to restart.
    Stopped,
    /// Has left permanently, or was removed.
    Left,
    /// A state that only a later version knows.
    #[serde(other)]
    Unknown,
}

impl MemberState {
    /// Every state that this version knows, in lifecycle order.
    pub const ALL: [Self; 7] = [
        Self::Joining,
        Self::Alive,
        Self::Suspect,
        Self::Dead,
        Self::Leaving,
        Self::Stopped,
        Self::Left,
    ];

    /// Its name, the same as in JSON.
    pub fn as_str(self) -> &'static str {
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

    /// Whether it has stopped or left gracefully, or was removed.
    pub fn has_gone(self) -> bool {
        matches!(self, Self::Stopped | Self::Left)
    }

    /// Whether it is dead, stopped or has left, so that the cluster runs without it.
    pub fn is_dead_or_gone(self) -> bool {
        self == Self::Dead || self.has_gone()
    }

    /// Whether it does not respond: it is suspect, dead, stopped or has left.
    pub fn is_silent(self) -> bool {
        self == Self::Suspect || self.is_dead_or_gone()
    }

    /// Names of the members that are in this state.
    pub fn names_of_members_in_state(self, members: &[MemberStatus]) -> Vec<String> {
        let matching = members.iter().filter(|member| member.state == self);
        matching.map(|member| member.name.clone()).collect()
    }
}

/// The health of one node, as the node itself last reported it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    /// Its stable name.
    pub name: String,
    /// Whether it has every slot that the ring assigns to it.
    pub ready: bool,
    /// Slots that it leads with a quorum.
    pub slots_led: u32,
    /// How many of the led slots have fewer live replicas than configured.
    pub slots_short_of_copies: u32,
    /// How many of `slots_short_of_copies` are known to lack a complete replica; in the others a
    /// follower is only slow to reply.
    pub slots_under_replicated: u32,
    /// Slots that have lost their quorum, and that `piccolo recover` would resume on this node.
    pub slots_without_majority: u32,
    /// Its keys in the slots without a quorum.
    pub keys_without_majority: u64,
    /// Its slot migrations to other nodes.
    pub moves: MovesHealth,
    /// Keys in the slots that it leads.
    pub keys: u64,
    /// Bytes that its entries use.
    pub memory_used_bytes: u64,
    /// The limit on `memory_used_bytes`; 0 for no limit.
    pub memory_limit_bytes: u64,
    /// Whether it evicts keys at that limit instead of refusing writes.
    pub evicts: bool,
    /// Whether it keeps its keys on disk.
    pub has_data_dir: bool,
    /// Whether it is replaying its WAL.
    pub loading: bool,
    /// Whether one of its shards has not run for seconds.
    pub stalled: bool,
    /// The fault of its disk, if any.
    pub disk_trouble: Option<DiskState>,
    /// Its client load; `None` from a version that does not report it.
    pub load: Option<NodeLoad>,
    /// The non-empty single-slot databases that it leads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<WholeDatabase>,
}

/// A database whose keys are all in one slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeDatabase {
    /// The database's number, from 16 to 31.
    pub number: u8,
    /// Keys in it.
    pub keys: u64,
    /// Bytes of their entries.
    pub bytes: u64,
    /// Bytes by which it can grow on the fullest of its nodes; `None` if they have no limit.
    pub room_bytes: Option<u64>,
}

/// The client load of a node in the last second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLoad {
    /// Commands received, wherever they were executed.
    pub commands_per_second: u32,
    /// Median latency; 0 if there were no commands.
    pub p50_micros: u32,
    /// The 99th percentile of latency.
    pub p99_micros: u32,
    /// Open connections of clients.
    pub connections: u32,
}

impl From<Load> for NodeLoad {
    fn from(Load { commands_per_second, p50_micros, p99_micros, connections }: Load) -> Self {
        Self { commands_per_second, p50_micros, p99_micros, connections }
    }
}

/// The progress of slot migrations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovesHealth {
    /// Slots that are still to be migrated.
    pub slots_left: u32,
    /// Slots migrated since this rebalancing began.
    pub slots_done: u32,
    /// Bytes sent for them.
    pub bytes_done: u64,
    /// Estimated seconds until the last slot is migrated; `None` if idle or unknown.
    pub seconds_left: Option<u32>,
}

impl MovesHealth {
    /// Combines the progress of two nodes, which migrate in parallel. The counts are summed, and
    /// the longer time estimate is kept.
    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            slots_left: self.slots_left + other.slots_left,
            slots_done: self.slots_done + other.slots_done,
            bytes_done: self.bytes_done + other.bytes_done,
            // A node that has only just begun has no estimate yet.
            seconds_left: self.seconds_left.max(other.seconds_left),
        }
    }
}

/// One member of the cluster as the reporting node sees it: its identity, state and addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Stable name.
    pub name: String,
    /// The node id of its current instance in hexadecimal.
    pub id: String,
    /// Its lifecycle state.
    pub state: MemberState,
    /// Whether it has been `stopped` for longer than the grace period, so nothing waits for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lapsed: bool,
    /// Address for other nodes.
    pub peer: String,
    /// Address for Redis clients.
    pub client: String,
    /// Address for clients of Redis Cluster.
    pub cluster_client: String,
    /// Address of its admin port, which is also its target in service discovery.
    pub admin: String,
    /// Zone; empty if it has none.
    pub zone: String,
    /// Share of the ring relative to others.
    pub weight: u16,
    /// Number of its shards.
    pub shards: u16,
}

/// A range of consecutive slots in the target placement, and the nodes that should hold them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeStatus {
    /// First slot.
    pub first: u16,
    /// Last slot, included.
    pub last: u16,
    /// Names of the nodes that should hold them, the intended leader first.
    pub owners: Vec<String>,
}

/// A range of consecutive slots, and the node that leads them now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRangeStatus {
    /// First slot.
    pub first: u16,
    /// Last slot, included.
    pub last: u16,
    /// Name of the node that leads them; `None` if no leader is known.
    pub leader: Option<String>,
}

/// The slot, key and client counts of one shard of this node.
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
    /// Slots that are being migrated.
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

    /// Slots whose leader, as far as this node knows, is dead or gone. That includes a member's
    /// previous instance, which is listed by its id.
    pub fn slots_led_by_the_dead(&self) -> u32 {
        let live = self.members.iter().filter(|member| !member.state.is_dead_or_gone());
        let live: Vec<_> = live.map(|member| &member.name).collect();
        self.count_slots_by_leader(|leader| leader.is_some_and(|leader| !live.contains(&leader)))
    }

    /// Counts the slots whose leader satisfies `predicate`.
    pub fn count_slots_by_leader(&self, predicate: impl Fn(Option<&String>) -> bool) -> u32 {
        let ranges = self.slots.iter().filter(|range| predicate(range.leader.as_ref()));
        ranges.map(|range| u32::from(range.last - range.first) + 1).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// During a rolling upgrade, old and new programs talk to each other.
    #[test]
    fn a_state_of_a_later_version_is_no_error() {
        for state in MemberState::ALL {
            let json = serde_json::to_string(&state).unwrap();
            assert_eq!(json, format!("\"{}\"", state.as_str()));
            assert_eq!(serde_json::from_str::<MemberState>(&json).unwrap(), state);
        }
        let novel = serde_json::from_str::<MemberState>("\"hibernating\"");
        assert_eq!(novel.unwrap(), MemberState::Unknown);
    }
}
