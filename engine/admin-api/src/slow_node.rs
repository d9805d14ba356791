//! Nodes that let others lead their slots because they are slow.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a node counts as slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SlowCause {
    /// Its heartbeats are lost or late.
    Network = 1,
    /// Its process is often paused.
    Pauses = 2,
    /// Its shards stall.
    Stalls = 3,
    /// It is no longer slow, but does not lead yet.
    Recovering = 4,
    /// Its fsyncs take much longer than the others'.
    Disk = 5,
}

impl SlowCause {
    /// The cause with this number in a node's report.
    pub fn of(number: u8) -> Option<Self> {
        let all = [Self::Network, Self::Pauses, Self::Stalls, Self::Recovering, Self::Disk];
        all.into_iter().find(|cause| *cause as u8 == number)
    }
}

/// A member that is much slower than the others. It displays as advice for an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowNode {
    /// The member's name.
    pub name: String,
    /// What it has measured.
    pub cause: SlowCause,
}

impl SlowNode {
    /// The member with this name.
    pub fn new(name: String, cause: SlowCause) -> Self {
        Self { name, cause }
    }
}

impl fmt::Display for SlowNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (symptom, advice) = match self.cause {
            SlowCause::Network => ("loses or delays packets", "check its network"),
            SlowCause::Pauses => ("is often paused", "check its CPU limit, load and swap"),
            SlowCause::Stalls => ("has stalled for long", "see its `SLOWLOG GET` and its load"),
            SlowCause::Disk => ("has a slow disk", "check the latency and I/O limits of that disk"),
            SlowCause::Recovering => ("was slow", "it leads again if it stays healthy"),
        };
        write!(f, "{} {symptom}, so it lets other nodes lead its slots: {advice}", self.name)
    }
}
