//! The kinds of faults that the simulator injects.

/// A fault of a node, the network or the whole cluster. `sim slots` prints the variant names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// A process is killed, its memory lost, and started again later.
    Crash,
    /// A process is stopped gracefully, as by SIGTERM, and started again.
    Restart,
    /// As `Restart`, while another node is cut off before, during or after the stop.
    RestartAndCut,
    /// A node joins.
    Join,
    /// A process is paused.
    Pause,
    /// A node is partitioned from all others in both directions.
    CutOff,
    /// A node can send, but receives nothing.
    Deaf,
    /// A node can receive, but all that it sends is lost.
    Mute,
    /// Two nodes are partitioned from each other.
    Apart,
    /// TCP to a node, from it, or both is cut, while UDP passes.
    TcpCut,
    /// UDP to a node, from it, or both is cut, while TCP passes.
    UdpCut,
    /// The shards of a node stall, while its heartbeats continue.
    ShardStall,
    /// Some machines lose their power, and are started again.
    PowerCut,
    /// All machines lose their power, and are started again.
    Outage,
    /// Like `Outage`, but one machine stays away or has lost its disk.
    Loss,
    /// All nodes are stopped gracefully, and are started again.
    Shutdown,
    /// A node leaves permanently with its disk, and then the power is cut.
    Leave,
    /// A disk stalls.
    StuckDisk,
    /// A disk is full.
    FullDisk,
    /// A node is dead or cut off, and then others lose their power and restart.
    PowerCutInPartition,
    /// A node loses its power and restarts at once, while another is cut off at the same instant.
    PowerCutAndPartition,
    /// A node is cut off, and then another restarts on an empty disk.
    WipeInPartition,
}

impl Fault {
    /// The faults that need nodes with disks.
    pub const DISK_FAULTS: [Self; 7] = [
        Self::PowerCut,
        Self::Outage,
        Self::Loss,
        Self::Shutdown,
        Self::Leave,
        Self::StuckDisk,
        Self::FullDisk,
    ];

    /// The faults that need disks and three replicas.
    pub const MAJORITY_FAULTS: [Self; 3] =
        [Self::PowerCutInPartition, Self::PowerCutAndPartition, Self::WipeInPartition];

    /// The faults that apply to any node.
    pub const COMMON: [Self; 11] = [
        Self::Crash,
        Self::Restart,
        Self::Join,
        Self::Pause,
        Self::CutOff,
        Self::Deaf,
        Self::Mute,
        Self::Apart,
        Self::TcpCut,
        Self::UdpCut,
        Self::ShardStall,
    ];

    /// The (from, to) pairs that this fault cuts between the victim and the other nodes.
    pub(super) fn cuts(self, victim: usize, others: &[usize]) -> Vec<(usize, usize)> {
        let (can_receive, can_send, peer_count) = match self {
            Self::CutOff => (false, false, others.len()),
            Self::Deaf => (false, true, others.len()),
            Self::Mute => (true, false, others.len()),
            Self::Apart => (false, false, 1),
            _ => return Vec::new(),
        };
        let directions = others[..peer_count].iter().flat_map(|other| {
            [(!can_receive).then_some((*other, victim)), (!can_send).then_some((victim, *other))]
        });
        directions.flatten().collect()
    }
}
