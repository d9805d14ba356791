//! The faults and operations of a cache.

use clap::ValueEnum;

use crate::network::Network;

const PACKET_LOSS: f64 = 0.2;

/// A fault or an operation at some nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Condition {
    /// The processes are killed, and stay down.
    Crash,
    /// The hosts lose power, so their connections stay open.
    SilentCrash,
    /// The processes are killed, and start again at once.
    Restart,
    /// The processes are killed, and the operator removes the nodes.
    Remove,
    /// The processes stop gracefully, and start again at once.
    GracefulRestart,
    /// All nodes restart gracefully, each once the others are ready.
    RollingRestart,
    /// For each node, another joins on its side of any partition.
    Join,
    /// The nodes leave.
    Leave,
    /// No thread of the nodes runs.
    Pause,
    /// No thread of any node runs.
    PauseAll,
    /// The nodes run only briefly, between pauses of up to 1.2 s.
    SlowNode,
    /// One shard of each node stalls.
    ShardStall,
    /// No packet passes between the nodes and the others.
    Partition,
    /// No packet passes from the others to the nodes.
    InboundCut,
    /// No packet passes from the nodes to the others.
    OutboundCut,
    /// A partition of TCP only.
    TcpCut,
    /// A partition of UDP only.
    UdpCut,
    /// No packet passes between the nodes and one peer.
    DeadLink,
    /// A fifth of the packets between the nodes and the others are lost.
    LossyLink,
    /// Large packets between the nodes and the others are lost.
    LargePackets,
    /// The nodes' clocks are off by minutes.
    WrongClock,
    /// The nodes' memory limits fall below their data.
    FullMemory,
    /// Rebalancing is paused.
    PausedRebalancing,
}

impl Condition {
    /// These change the active nodes, so random seeds prefer them.
    pub(super) const COMMON: &[Self] =
        &[Self::Crash, Self::Restart, Self::Pause, Self::Partition, Self::Partition, Self::Join];

    pub(super) fn kills(self) -> bool {
        matches!(self, Self::Crash | Self::SilentCrash | Self::Restart | Self::Remove)
    }

    pub(super) fn migrates(self) -> bool {
        self.is_planned() || self == Self::Restart
    }

    pub(super) fn is_planned(self) -> bool {
        matches!(self, Self::Join | Self::Leave | Self::GracefulRestart | Self::RollingRestart)
    }

    pub(super) fn is_partition(self) -> bool {
        matches!(
            self,
            Self::Partition | Self::InboundCut | Self::OutboundCut | Self::TcpCut | Self::UdpCut
        )
    }

    /// Whether it may cost the keys of its nodes.
    pub(super) fn may_lose_keys(self) -> bool {
        !self.is_planned() && !matches!(self, Self::PauseAll | Self::PausedRebalancing)
    }
}

/// A condition that is in force.
#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) condition: Condition,
    pub(crate) hosts: Vec<usize>,
    /// The other ends of the affected links.
    pub(crate) peers: Vec<usize>,
    /// Whether cut connections time out. Otherwise their data arrives after the healing.
    pub(crate) times_out: bool,
}

impl Fault {
    pub(crate) fn apply_to(&self, network: &mut Network) {
        let cut = |network: &mut Network, links: &[(usize, usize)]| {
            if self.times_out {
                for &(from, to) in links {
                    network.drop_packets(from, to);
                }
            } else {
                network.cuts.extend(links);
            }
        };
        for &host in &self.hosts {
            for &peer in &self.peers {
                let links = [(host, peer), (peer, host)];
                match self.condition {
                    Condition::SilentCrash | Condition::Partition | Condition::DeadLink => {
                        cut(network, &links);
                    }
                    Condition::OutboundCut => cut(network, &links[..1]),
                    Condition::InboundCut => cut(network, &links[1..]),
                    Condition::TcpCut => network.tcp_cuts.extend(links),
                    Condition::UdpCut => network.udp_cuts.extend(links),
                    Condition::LossyLink => {
                        network.link_loss.extend(links.map(|it| (it, PACKET_LOSS)));
                    }
                    Condition::LargePackets => network.large_packet_cuts.extend(links),
                    _ => {}
                }
            }
        }
    }
}
