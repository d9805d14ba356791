//! The node's memory limit, as one shard tracks it. The limit applies to the sum of all shards, so
//! each shard may use what the others leave free.

use std::cell::Cell;

use piccolo_resp::parse::Limits;
use piccolo_store::Policy;
use piccolo_store::keyspace::SizeLimits;
use piccolo_wal::replay::Replay;

use super::Context;
use super::derived_limit::DerivedLimit;
use super::members::Members;

/// Between measurements, all shards together grow by at most the limit divided by this.
const UNMEASURED_GROWTH_DIVISOR: usize = 256;

/// A command's intermediate results may take the free memory. In a full node, they may take the
/// limit divided by this, but at least [`TEMPORARY_BYTES_MIN`].
const TEMPORARY_BYTES_DIVISOR: usize = 4;
const TEMPORARY_BYTES_MIN: usize = 32 << 20;

/// Replay may exceed the limit by the limit divided by this, so that a full node needs one pass.
const REPLAY_EXCESS_DIVISOR: usize = 8;
/// A pass of replay may always use the WAL's size divided by this, which bounds their number.
const REPLAY_PASSES_TARGET: usize = 32;
/// The memory that a pass may use however small the WAL is.
const REPLAY_PASS_BYTES_MIN: usize = 16 << 20;

/// The node's memory limit, and the values derived from it.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryLimit {
    /// The node's limit for entries, in bytes; 0 for no limit.
    pub(crate) node_bytes_max: usize,
    /// `None` unless that limit comes from the node's container.
    pub(crate) derived: Option<DerivedLimit>,
    /// The memory of the node's container, if that is limited.
    pub(crate) container_bytes: Option<u64>,
    /// The eviction policy at the limit (`maxmemory-policy`).
    pub(crate) policy: Policy,
    /// The smallest limit of any node in the cluster, since any node may have to take a replica.
    pub(crate) smallest_node_limit_bytes: usize,
    /// The size limit for one value. With eviction a value must fit on every node, or all other
    /// entries would be evicted for it in vain.
    pub(crate) value_bytes_max: usize,
    /// Bytes in the other shards, and in the indexes and tracked keys of this one, at the last
    /// measurement.
    sibling_bytes: Cell<usize>,
    /// The size of this shard at which it measures again.
    remeasure_at_shard_bytes: Cell<usize>,
}

impl MemoryLimit {
    pub(crate) fn new(node_bytes_max: usize, policy: Policy) -> Self {
        Self { node_bytes_max, policy, ..Self::default() }
    }

    /// The node's limit for entries, in bytes; `usize::MAX` without a limit.
    pub(crate) fn limit(&self) -> usize {
        if self.node_bytes_max == 0 { usize::MAX } else { self.node_bytes_max }
    }

    /// Recomputes the values that are derived from the limit and the policy.
    pub(super) fn update_derived(&mut self, members: &Members, limits: Limits) {
        let elsewhere = members.least_room.map_or(usize::MAX, |peer_limit| peer_limit as usize);
        self.smallest_node_limit_bytes = self.limit().min(elsewhere);
        let fitting =
            if self.policy.evicts() { self.smallest_node_limit_bytes } else { usize::MAX };
        self.value_bytes_max = limits.bulk_bytes_max.min(fitting);
    }
}

impl Context {
    /// Sets a limit that an operator has chosen.
    pub(super) fn set_memory_limit(&mut self, bytes: usize) {
        (self.memory.node_bytes_max, self.memory.derived) = (bytes, None);
        if self.index == 0
            && let Some(container_bytes) = self.memory.container_bytes
            && bytes as u64 >= container_bytes
        {
            self.warn(format!(
                "maxmemory {bytes} is not below the cgroup's limit of {container_bytes} bytes, at \
                 which the node is killed: lower the setting, or give the container more memory"
            ));
        }
    }

    /// Whether the node is above its memory limit. Recounts only if `may_be_full`, so it may
    /// miss recent growth of other shards.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.may_be_full() && self.measure_memory() > self.memory.limit()
    }

    /// Whether this shard has reached the size at which the node's memory must be measured again.
    /// The cheap part of [`Self::is_full`], which reads no counters of other shards.
    #[inline]
    pub(crate) fn may_be_full(&self) -> bool {
        self.counters.entry_and_byte_totals.bytes() >= self.memory.remeasure_at_shard_bytes.get()
    }

    /// Bytes of entries in the node, using the last measurement for the other shards.
    pub(crate) fn node_bytes(&self) -> usize {
        self.counters.entry_and_byte_totals.bytes() + self.memory.sibling_bytes.get()
    }

    /// Publishes the bytes of this shard and reads those of the others. Returns their sum. Also
    /// sets the size at which this shard measures again.
    #[cold]
    #[inline(never)]
    pub(crate) fn measure_memory(&self) -> usize {
        let (own, limit) = (self.counters.entry_and_byte_totals.bytes(), self.memory.limit());
        self.own_shared_counters().publish_bytes(self.counters.memory_bytes() as u64);
        let all = self.shard_states().map(|it| it.memory.bytes.get() as usize).sum::<usize>();
        let siblings = all - own;
        self.memory.sibling_bytes.set(siblings);
        let free_bytes = self.memory.smallest_node_limit_bytes.saturating_sub(all);
        let limits = SizeLimits::new(self.memory.value_bytes_max, free_bytes);
        self.command_settings.size_limits.set(limits);
        let reserve_bytes = (limit / TEMPORARY_BYTES_DIVISOR).max(TEMPORARY_BYTES_MIN);
        let temporary_bytes = limit.saturating_sub(all).max(reserve_bytes);
        self.command_settings.size_limits.set_temporary_bytes_max(temporary_bytes);
        self.memory
            .remeasure_at_shard_bytes
            .set(limit.saturating_sub(siblings).min(own + self.measure_interval_bytes()));
        all
    }

    /// Defers slots of this shard while the replays of all shards together exceed the limit.
    pub(crate) fn limit_replay_memory(&self, replay: &mut Replay) {
        let (own, limit) = (&self.own_state().memory.replayed_entry_bytes, self.memory.limit());
        own.set(replay.bytes() as u64);
        let bytes_max = limit.saturating_add(limit / REPLAY_EXCESS_DIVISOR);
        let wal_bytes = self.shared[0].wal_writer.replay_total_bytes.get() as usize;
        let pass_bytes_min = (wal_bytes / REPLAY_PASSES_TARGET).max(REPLAY_PASS_BYTES_MIN);
        replay.defer_slots(
            self.replayed_node_bytes().saturating_sub(bytes_max),
            pass_bytes_min / usize::from(self.shards),
        );
        own.set(replay.bytes() as u64);
    }

    pub(super) fn replayed_node_bytes(&self) -> usize {
        self.shard_states().map(|it| it.memory.replayed_entry_bytes.get() as usize).sum()
    }

    /// Bytes in the node that can never be evicted.
    pub(crate) fn unevictable_node_bytes(&self) -> usize {
        self.shard_states().map(|it| it.memory.databases.unevictable_bytes()).sum()
    }

    /// Bytes by which this shard may grow between two measurements.
    pub(crate) fn measure_interval_bytes(&self) -> usize {
        self.memory.limit() / UNMEASURED_GROWTH_DIVISOR / usize::from(self.shards)
    }
}
