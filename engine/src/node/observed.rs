//! What a node knows of its shards.

use crate::shard::{Gauge, Shared};

/// What the shards have come to, summed over them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Observed {
    /// Slots that nobody is known to lead.
    pub unrouted: u64,
    /// Slots that this node should lead or hold, and does not yet.
    pub missing: u64,
    /// Slots without a majority of their copies that wait here for the others.
    pub stranded: u64,
    /// Slots with a quorum that are followed here, and whose leader is out of reach.
    pub leaderless: u64,
    /// Replicas held.
    pub replicas: u64,
    /// Those of them of which nobody else has one.
    pub sole: u64,
    /// Copies without a replica, which no other disk is known to have.
    pub shelved: u64,
    /// Whether the disk is late, full or failing.
    pub has_disk_trouble: bool,
    /// Clients that may have to hear where slots went before this node is gone.
    pub visitors: u64,
}

impl Observed {
    /// What these shards have published, with so many visitors.
    pub fn of(shared: &[Shared], visitors: u64) -> Self {
        let sum = |of: fn(&Shared) -> &Gauge| shared.iter().map(|shared| of(shared).get()).sum();
        Self {
            unrouted: sum(|shared| &shared.slots_unrouted),
            missing: sum(|shared| &shared.slots_missing),
            stranded: sum(|shared| &shared.slots_stranded),
            leaderless: sum(|shared| &shared.slots_leaderless),
            replicas: sum(|shared| &shared.replicas),
            sole: sum(|shared| &shared.slots_sole),
            shelved: sum(|shared| &shared.journal.shelved),
            has_disk_trouble: Shared::log_state(shared) > 0,
            visitors,
        }
    }
}
