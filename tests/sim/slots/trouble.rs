//! What goes wrong.

/// Something that befalls a node, the network or the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trouble {
    /// A process is killed, its memory lost, and started again later.
    Crash,
    /// A process is told to leave, as by SIGTERM, and started again.
    Restart,
    /// As `Restart`, while another node is cut off before, during or after the stop.
    RestartAndCut,
    /// A node joins.
    Join,
    /// A process stands still.
    Pause,
    /// A node neither hears the others nor is heard.
    CutOff,
    /// A node is heard and does not hear.
    Deaf,
    /// A node hears and is not heard.
    Mute,
    /// Two nodes do not hear each other.
    Apart,
    /// TCP to a node, from it, or both is cut, while UDP passes.
    TcpCut,
    /// UDP to a node, from it, or both is cut, while TCP passes.
    UdpCut,
    /// The shards of a node stand still, while its heartbeats go on.
    ShardStall,
    /// Some machines lose their power, and are started again.
    PowerCut,
    /// All do.
    Outage,
    /// All do, and one stays away or has lost its disk.
    Loss,
    /// All nodes are told to stop, and are started again.
    Shutdown,
    /// A node leaves for good with its disk, and then the power goes.
    Leave,
    /// A disk stands still.
    StuckDisk,
    /// A disk is full.
    FullDisk,
}

impl Trouble {
    /// Those of nodes with disks.
    pub const OF_DISKS: [Self; 7] = [
        Self::PowerCut,
        Self::Outage,
        Self::Loss,
        Self::Shutdown,
        Self::Leave,
        Self::StuckDisk,
        Self::FullDisk,
    ];

    /// Those of any node.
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

    /// Which ways are cut between the one whom it befalls and the other nodes.
    pub(super) fn cuts(self, victim: usize, others: &[usize]) -> Vec<(usize, usize)> {
        let (hears, heard, reach) = match self {
            Self::CutOff => (false, false, others.len()),
            Self::Deaf => (false, true, others.len()),
            Self::Mute => (true, false, others.len()),
            Self::Apart => (false, false, 1),
            _ => return Vec::new(),
        };
        let ways = others[..reach].iter().flat_map(|other| {
            [(!hears).then_some((*other, victim)), (!heard).then_some((victim, *other))]
        });
        ways.flatten().collect()
    }
}
