//! How much a shard may hold, and what happens beyond that.

use super::members::Members;
use crate::resp::parse::Limits;
use crate::store::Policy;

/// The limit of a node, and what follows from it for one of its shards.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryLimit {
    /// Bytes of entries in the whole node at most; 0 for no limit.
    pub(crate) node_bytes_max: usize,
    pub(crate) policy: Policy,
    /// This shard's part of them, as of a moment ago.
    pub(crate) shard_bytes_max: usize,
    /// Bytes that any shard of the cluster may hold: each may have to take a copy.
    pub(crate) least_shard_bytes: usize,
    /// Bytes of a value at most. Where entries are evicted it has to fit: all others would make
    /// room for it in vain.
    pub(crate) value_bytes_max: usize,
}

impl MemoryLimit {
    /// Works out what follows from limit and policy for one of so many shards.
    pub(super) fn share_out(&mut self, shards: u16, members: &Members, limits: Limits) {
        let even_part = match self.node_bytes_max {
            0 => usize::MAX,
            bytes => bytes / usize::from(shards),
        };
        let elsewhere = members.least_room.map_or(usize::MAX, |room| room as usize);
        self.least_shard_bytes = even_part.min(elsewhere);
        let fitting = if self.policy.evicts() { self.least_shard_bytes } else { usize::MAX };
        self.value_bytes_max = limits.bulk_bytes_max.min(fitting);
    }
}
