//! Raises a derived memory limit that is too low for the data which the node already has.
//!
//! The derived limit reserves memory for the worst case. A node that has stored its keys without
//! it may hold more. Such a node accepts writes until its process nears the container's limit.

use piccolo_schema::limits::VALUE_BYTES_MAX;

use super::Context;

/// A raised limit leaves this much of the container free, or an eighth if that is less.
const RESERVE_BYTES_MAX: u64 = 512 << 20;
/// Writes in flight can leave a full member this far above its limit, which a restart must keep.
const OVERSHOOT_BYTES_MAX: usize = 32 << 20;
/// Or by this many large values, each of up to the limit divided by [`LARGE_VALUE_DIVISOR`]: each
/// replica's node may accept one at the same time.
const OVERSHOOT_VALUES_MAX: usize = 3;
const LARGE_VALUE_DIVISOR: usize = 4;

/// The state of a limit that comes from the node's container, and not from an operator.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DerivedLimit {
    /// The bytes by which the stored data exceeded the limit at startup.
    stored_excess_bytes: usize,
    /// Once the limit depends on resident memory: its lowest value.
    raised_from_bytes: Option<usize>,
}

impl Context {
    /// Call after the replay of all shards: a limit that no operator chose evicts no stored keys.
    pub(crate) fn raise_derived_limit_to_replayed_data(&mut self) {
        let (found, limit) = (self.replayed_node_bytes(), self.memory.limit());
        let Some(derived) = self.memory.derived.as_mut().filter(|_| found > limit) else { return };
        derived.stored_excess_bytes = found - limit;
        self.memory.node_bytes_max = found;
        self.update_memory_limit();
        if self.index == 0 {
            self.warn(format!(
                "raised the derived memory limit from {limit} to the {found} bytes of stored data: \
                 give the container more memory, or set --max-memory"
            ));
        }
    }

    /// Call with each sample of the process' resident size.
    pub(crate) fn adjust_derived_limit(&mut self, resident_bytes: u64) {
        let Some((mut derived, container)) = self.memory.derived.zip(self.memory.container_bytes)
        else {
            return;
        };
        let totals = &self.counters.entry_and_byte_totals;
        self.own_state().memory.entries.set((totals.led() + totals.followed()) as u64);
        let (limit, ceiling) =
            (self.memory.limit(), container - (container / 8).min(RESERVE_BYTES_MAX));
        if derived.raised_from_bytes.is_none() && self.needs_higher_limit(derived, ceiling) {
            derived.raised_from_bytes = Some(limit);
            self.memory.derived = Some(derived);
            if self.index == 0 {
                self.warn(format!(
                    "the derived memory limit is too low for the existing data, so writes go on \
                     until the process has {ceiling} bytes: give the container more memory, or \
                     set --max-memory"
                ));
            }
        }
        let Some(floor) = derived.raised_from_bytes else { return };
        // Deletions do not lower the limit further, since new entries reuse their memory.
        let bytes = match (resident_bytes < ceiling, limit as u64 == ceiling) {
            (true, _) => floor.max(ceiling as usize),
            (false, true) => floor.max(self.measure_memory().min(limit - 1)),
            (false, false) => limit,
        };
        if bytes != limit {
            self.memory.node_bytes_max = bytes;
            self.update_memory_limit();
        }
    }

    /// How far writes in flight can leave a member above its derived limit.
    fn overshoot_bytes_max(&self, derived: DerivedLimit) -> usize {
        let limit = self.memory.limit();
        let entries: u64 = self.shard_states().map(|it| it.memory.entries.get()).sum();
        let value_bytes_max =
            limit.saturating_sub(derived.stored_excess_bytes) / LARGE_VALUE_DIVISOR;
        let value_bytes =
            (limit / entries.max(1) as usize).min(value_bytes_max).min(VALUE_BYTES_MAX);
        OVERSHOOT_BYTES_MAX.max(OVERSHOOT_VALUES_MAX * value_bytes) + limit / 128
    }

    /// Whether the limit would refuse writes because of data that was written without it.
    fn needs_higher_limit(&self, derived: DerivedLimit, ceiling: u64) -> bool {
        let Self { members, memory, counters, .. } = self;
        let is_alone = members.nodes.len() == 1 && counters.slots_led > 0;
        let overshoot = if is_alone { 0 } else { self.overshoot_bytes_max(derived) };
        // A node without keys on disk gets them from peers, whose limits may be raised.
        let has_raised_peers = members.least_room == Some(ceiling);
        !memory.policy.evicts()
            && (derived.stored_excess_bytes > overshoot
                || has_raised_peers && self.measure_memory() > memory.limit() / 4 * 3)
    }
}
