//! The shards' gauges that the node acts on.

use crate::shard::{Gauge, SharedCounters};

/// The shards' counts, summed over all shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Observed {
    /// Slots without a known leader.
    pub unrouted: u64,
    /// Slots that this node should lead or hold, and does not yet.
    pub missing: u64,
    /// Slots that lack a majority of their replicas, and wait here for the missing ones.
    pub stranded: u64,
    /// Slots with a quorum that this node follows, and whose leader is unreachable.
    pub leaderless: u64,
    /// Replicas held.
    pub replicas: u64,
    /// Slots of which this node holds the only replica.
    pub sole: u64,
    /// Inactive replicas whose data no other disk is known to have.
    pub shelved: u64,
    /// Whether the disk is slow, full or failing.
    pub has_disk_trouble: bool,
    /// Client connections that may need a `MOVED` redirect before this node exits. Zero if no
    /// client has used the cluster port.
    pub visitors: u64,
}

impl Observed {
    /// Sums the gauges that these shards have published.
    pub fn of(shared: &[SharedCounters], visitors: u64) -> Self {
        let sum =
            |of: fn(&SharedCounters) -> &Gauge| shared.iter().map(|shared| of(shared).get()).sum();
        Self {
            unrouted: sum(|shared| &shared.slots_unrouted),
            missing: sum(|shared| &shared.slots_missing),
            stranded: sum(|shared| &shared.slots_stranded),
            leaderless: sum(|shared| &shared.slots_leaderless),
            replicas: sum(|shared| &shared.replicas),
            sole: sum(|shared| &shared.slots_sole),
            shelved: sum(|shared| &shared.wal.inactive_replicas),
            has_disk_trouble: SharedCounters::disk_fault(shared) > 0,
            visitors,
        }
    }
}
