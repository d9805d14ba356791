//! The one table of faults and operations, and their effects on the network.
//!
//! Each scenario lists the conditions that it leaves out. So a new condition joins `sim cache` and
//! `sim pairs`, and a new fault of links also `sim slots` and the scenarios built on it.

use std::fmt;

use clap::ValueEnum;

use crate::network::Network;

const PACKET_LOSS: f64 = 0.2;

/// A fault or an operation at some nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum Condition {
    /// The processes are killed, and stay down.
    Crash,
    /// The hosts lose power, so their connections stay open.
    SilentCrash,
    /// The processes end, and start again at once.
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
    /// The nodes run only briefly, between pauses.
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
    /// The nodes' clocks are off by minutes or a day.
    WrongClock,
    /// The nodes' memory limits fall below their data.
    FullMemory,
    /// Rebalancing is paused.
    PausedRebalancing,
    /// No packet passes to one peer, or from it.
    OneWayLink,
    /// The disk has only a part of the WAL's reserve left, or nothing.
    FullDisk,
    /// Every fsync fails.
    FailingDisk,
    /// Every fsync takes 100 or 700 ms.
    SlowDisk,
    /// No fsync returns.
    HangingDisk,
    /// The node restarts with an empty disk.
    ReplacedDisk,
    /// Two slots that the node leads get enough load for one to move.
    HotSlot,
}

impl Condition {
    /// All conditions but those that a scenario leaves out.
    pub(crate) fn all_except(excluded: &[Self]) -> Vec<Self> {
        Self::value_variants().iter().copied().filter(|one| !excluded.contains(one)).collect()
    }

    pub(crate) fn kills(self) -> bool {
        matches!(self, Self::Crash | Self::SilentCrash | Self::Restart | Self::Remove)
    }

    pub(crate) fn migrates(self) -> bool {
        self.is_planned() || self == Self::Restart
    }

    pub(crate) fn is_planned(self) -> bool {
        matches!(self, Self::Join | Self::Leave | Self::GracefulRestart | Self::RollingRestart)
    }

    pub(crate) fn is_partition(self) -> bool {
        matches!(
            self,
            Self::Partition | Self::InboundCut | Self::OutboundCut | Self::TcpCut | Self::UdpCut
        )
    }

    /// Whether it may cost the keys of its nodes.
    pub(crate) fn may_lose_keys(self) -> bool {
        !self.is_planned() && !matches!(self, Self::PauseAll | Self::PausedRebalancing)
    }

    pub(crate) fn is_bad_disk(self) -> bool {
        matches!(self, Self::FullDisk | Self::FailingDisk | Self::HangingDisk)
    }

    pub(crate) fn needs_disk(self) -> bool {
        self.is_bad_disk() || matches!(self, Self::SlowDisk | Self::ReplacedDisk)
    }

    pub(crate) fn is_on_link(self) -> bool {
        self.is_partition()
            || matches!(
                self,
                Self::DeadLink | Self::OneWayLink | Self::LossyLink | Self::LargePackets
            )
    }

    pub(crate) fn ends_process(self) -> bool {
        matches!(self, Self::Crash | Self::Restart | Self::ReplacedDisk)
    }

    /// Whether it delays commands that still succeed.
    pub(crate) fn adds_latency(self) -> bool {
        matches!(self, Self::SlowNode | Self::SlowDisk | Self::LossyLink)
    }

    /// Whether it stays until it is healed. The others end by themselves.
    pub(crate) fn lasts(self) -> bool {
        !matches!(self, Self::Restart | Self::ReplacedDisk | Self::Join | Self::Leave)
    }

    /// The directions that it affects between a host and its peers: (sender, receiver).
    pub(crate) fn links(self, host: usize, peers: &[usize]) -> Vec<(usize, usize)> {
        let directions = |&peer: &usize| match self {
            Self::OutboundCut | Self::OneWayLink => vec![(host, peer)],
            Self::InboundCut => vec![(peer, host)],
            _ if self.is_on_link() || self == Self::SilentCrash => vec![(host, peer), (peer, host)],
            _ => Vec::new(),
        };
        peers.iter().flat_map(directions).collect()
    }

    /// Unless a cut connection `times_out`, its data arrives after the healing.
    pub(crate) fn affect(self, network: &mut Network, links: &[(usize, usize)], times_out: bool) {
        for &link @ (from, to) in links {
            match self {
                Self::TcpCut => network.tcp_cuts.extend([link]),
                Self::UdpCut => network.udp_cuts.extend([link]),
                Self::LossyLink => network.link_loss.extend([(link, PACKET_LOSS)]),
                Self::LargePackets => network.large_packet_cuts.extend([link]),
                _ if times_out => network.drop_packets(from, to),
                _ => network.cuts.extend([link]),
            }
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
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
        for &host in &self.hosts {
            self.condition.affect(
                network,
                &self.condition.links(host, &self.peers),
                self.times_out,
            );
        }
    }
}
