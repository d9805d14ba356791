//! The faults of `sim slots`. Most are sequences of several [conditions](crate::faults).

use crate::faults::Condition;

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
    /// Links of a node are cut, in one of the shapes that `cut_shapes` lists.
    Cut(Condition),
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
    /// All processes are killed at once, and are started again. Their machines keep running.
    KillAll,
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

    /// The faults that any cluster survives.
    pub(super) fn common(may_join: bool) -> Vec<Self> {
        let mut all = vec![Self::Restart];
        all.extend(may_join.then_some(Self::Join));
        all.push(Self::Pause);
        all.extend(cut_shapes().into_iter().map(Self::Cut));
        all.extend([Self::TcpCut, Self::UdpCut, Self::ShardStall]);
        all
    }
}

/// The faults of links. Each shape is also cut for only TCP or UDP, and any round can be lossy.
pub(super) fn cut_shapes() -> Vec<Condition> {
    use Condition::{LargePackets, LossyLink, OneWayLink, TcpCut, UdpCut};
    let mut shapes = Condition::all_except(&[TcpCut, UdpCut, LossyLink, LargePackets, OneWayLink]);
    shapes.retain(|condition| condition.is_on_link());
    shapes
}
