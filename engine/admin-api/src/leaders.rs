//! Why slots are led by another replica than their first owner on the ring.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a slot's first owner on the ring should not lead it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HandoverReason {
    /// Its disk is full, failing or hanging.
    Disk,
    /// Its link to another replica is down, or was until recently.
    Link,
    /// It is much slower than the other nodes.
    Slow,
    /// Its clock is wrong.
    Clock,
    /// It was slow until recently.
    Recovering,
    /// The slot is hot, and another replica is less busy.
    Load,
    /// Another replica is on the [`Home`] node.
    Home,
    /// It has a fault that some member's release cannot name.
    #[serde(other)]
    Unhealthy,
}

/// The slots that one node leaves to other leaders for one reason. It displays as that reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The name of the slots' first owner on the ring.
    pub from: String,
    /// Why that node should not lead them.
    pub reason: HandoverReason,
    /// The number of slots.
    pub slots: usize,
}

impl Handover {
    /// `slots` slots of the node with this name.
    pub fn new(from: String, reason: HandoverReason, slots: usize) -> Self {
        Self { from, reason, slots }
    }
}

impl fmt::Display for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = match self.reason {
            HandoverReason::Disk => "has a bad disk",
            HandoverReason::Link => "has an unreliable link",
            HandoverReason::Slow => "is slow",
            HandoverReason::Clock => "has a wrong clock",
            HandoverReason::Recovering => "was slow",
            HandoverReason::Load => "is busier",
            HandoverReason::Home => "is not the home node",
            HandoverReason::Unhealthy => "is unhealthy",
        };
        write!(f, "{} {fault}", self.from)
    }
}

/// Why leaders have gathered. The numbers are those in a node's report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HomeReason {
    /// The node receives most commands.
    Clients = 1,
    /// Transactions or scripts across slots are frequent.
    Transactions = 2,
    /// They keep conflicting. No node gives this reason, but it is a label of the metrics.
    Conflicts = 3,
    /// A reason of a later release.
    #[serde(other)]
    Other = 0,
}

impl HomeReason {
    /// The reason with this number.
    pub fn of(number: u8) -> Self {
        let known = [Self::Clients, Self::Transactions, Self::Conflicts];
        known.into_iter().find(|it| *it as u8 == number).unwrap_or(Self::Other)
    }
}

impl fmt::Display for HomeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Clients => "it receives most commands",
            Self::Transactions => "many transactions span slots",
            Self::Conflicts => "transactions across slots conflict",
            Self::Other => "that saves round trips",
        })
    }
}

/// The node that should lead all slots that it holds. It displays as the state of the leaders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// Its name.
    pub node: String,
    /// Why leaders have gathered there.
    pub reason: HomeReason,
}

impl Home {
    /// The node with this name.
    pub fn new(node: String, reason: HomeReason) -> Self {
        Self { node, reason }
    }
}

impl fmt::Display for Home {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "gathered on {}, because {}", self.node, self.reason)
    }
}
