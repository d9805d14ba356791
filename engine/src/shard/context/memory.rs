//! The memory limit of a node, as one of its shards sees it. The limit holds for the sum of all
//! shards: each may use what the others leave.

use std::cell::Cell;

use super::Context;
use super::members::Members;
use crate::resp::parse::Limits;
use crate::store::Policy;

/// Between their measurements all shards together grow by this part of the limit at most.
const UNMEASURED_PART: usize = 256;

/// The limit of a node, and what follows from it.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryLimit {
    /// Bytes of entries in the whole node at most; 0 for no limit.
    pub(crate) node_bytes_max: usize,
    pub(crate) policy: Policy,
    /// Bytes that any node of the cluster may hold: each may have to take a replica.
    pub(crate) least_node_bytes: usize,
    /// Bytes of a value at most. Where entries are evicted it has to fit: all others would make
    /// room for it in vain.
    pub(crate) value_bytes_max: usize,
    /// Bytes in the other shards at the last measurement.
    sibling_bytes: Cell<usize>,
    /// Bytes in this shard from which on it measures again.
    measure_at_bytes: Cell<usize>,
}

impl MemoryLimit {
    pub(super) fn new(node_bytes_max: usize, policy: Policy) -> Self {
        Self { node_bytes_max, policy, ..Self::default() }
    }

    /// Bytes of entries in the whole node at most; `usize::MAX` without a limit.
    pub(crate) fn limit(&self) -> usize {
        if self.node_bytes_max == 0 { usize::MAX } else { self.node_bytes_max }
    }

    /// Works out what follows from limit and policy.
    pub(super) fn derive(&mut self, members: &Members, limits: Limits) {
        let elsewhere = members.least_room.map_or(usize::MAX, |room| room as usize);
        self.least_node_bytes = self.limit().min(elsewhere);
        let fitting = if self.policy.evicts() { self.least_node_bytes } else { usize::MAX };
        self.value_bytes_max = limits.bulk_bytes_max.min(fitting);
    }
}

impl Context {
    /// Whether the node holds more than it may.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.may_be_full() && self.measure_memory() > self.memory.limit()
    }

    /// The part of [`Self::is_full`] that reads nothing of other shards.
    #[inline]
    pub(crate) fn may_be_full(&self) -> bool {
        self.counters.tally.bytes() >= self.memory.measure_at_bytes.get()
    }

    /// Bytes of entries in the node, with those of other shards as last measured.
    pub(crate) fn node_bytes(&self) -> usize {
        self.counters.tally.bytes() + self.memory.sibling_bytes.get()
    }

    /// Publishes the bytes of this shard and reads those of the others. Returns their sum.
    #[cold]
    #[inline(never)]
    pub(crate) fn measure_memory(&self) -> usize {
        let (own, limit) = (self.counters.tally.bytes(), self.memory.limit());
        self.published().bytes.set(own as u64);
        let all = self.shared.iter().map(|shard| shard.bytes.get() as usize).sum::<usize>();
        let siblings = all - own;
        self.memory.sibling_bytes.set(siblings);
        self.memory.measure_at_bytes.set(limit.saturating_sub(siblings).min(own + self.stride()));
        all
    }

    /// Bytes by which this shard may grow between two measurements.
    pub(crate) fn stride(&self) -> usize {
        self.memory.limit() / UNMEASURED_PART / usize::from(self.shards)
    }
}
