//! Tells leaders which keys were read under permits, because only leaders count uses for eviction.
//!
//! Forwarding a share of the reads instead would delay them, and move their values between zones.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::database::Database;
use piccolo_schema::shard_message::ShardMessage;
use rapidhash::v3::rapidhash_v3;

use super::Slots;
use crate::shard::context::Context;
use crate::shard::replicas::partition::shard_on;

/// The bytes that a shard reports per tick. With more reads, it reports a random sample.
const REPORT_BYTES_TARGET: u64 = 32 << 10;

/// The same until the memory is three quarters full. A bulk load can fill the rest before the
/// popular keys are read again, so their earlier uses must count.
const EARLY_REPORT_BYTES_TARGET: u64 = 2 << 10;

/// The size of a key in a report, beyond its name.
const KEY_OVERHEAD_BYTES: u64 = 12;

/// The keys that this shard has read as a follower since the last tick.
#[derive(Debug, Default)]
pub(crate) struct UsedKeys {
    is_needed: bool,
    is_far_from_limit: bool,
    sample: BTreeSet<(Database, Vec<u8>)>,
    sampled_bytes: u64,
    /// The size of a report of every read.
    read_bytes: u64,
    /// The mean number of reads between two samples.
    skipped_per_sample: u64,
    read_count: u64,
}

impl UsedKeys {
    #[inline]
    pub(super) fn is_needed(&self) -> bool {
        self.is_needed
    }

    fn bytes_target(&self) -> u64 {
        if self.is_far_from_limit { EARLY_REPORT_BYTES_TARGET } else { REPORT_BYTES_TARGET }
    }

    #[inline(never)]
    pub(super) fn record(&mut self, database: Database, key: &[u8]) {
        let bytes = key.len() as u64 + KEY_OVERHEAD_BYTES;
        self.read_bytes += bytes;
        self.read_count += 1;
        // A burst lowers the rate within its tick, so that a report grows only logarithmically.
        let period =
            (self.skipped_per_sample + 1) << (self.sampled_bytes / self.bytes_target()).min(32);
        if rapidhash_v3(&self.read_count.to_le_bytes()).is_multiple_of(period) {
            self.sampled_bytes += bytes;
            self.sample.insert((database, key.to_vec()));
        }
    }

    fn take_sample(&mut self) -> BTreeSet<(Database, Vec<u8>)> {
        self.skipped_per_sample = std::mem::take(&mut self.read_bytes) / self.bytes_target();
        self.sampled_bytes = 0;
        std::mem::take(&mut self.sample)
    }
}

impl Slots {
    /// The reports of this tick.
    pub(crate) fn take_use_reports(
        &mut self,
        context: &Context,
    ) -> Vec<(ShardAddress, ShardMessage)> {
        let Context { memory, members, locator, .. } = context;
        let limit = memory.smallest_node_limit_bytes;
        self.used_keys.is_needed = memory.policy.counts_uses() && limit != usize::MAX;
        self.used_keys.is_far_from_limit =
            context.node_bytes() < limit / 4 * 3 && members.full.is_empty();
        let mut keys_by_leader = BTreeMap::<_, Vec<_>>::new();
        for (database, key) in self.used_keys.take_sample() {
            let slot = locator.slot(database, &key);
            let Some(to) = shard_on(members, self.routes.get(slot).leader, slot) else { continue };
            keys_by_leader.entry((to, database)).or_default().push(key);
        }
        let report = |((to, database), keys)| (to, ShardMessage::KeysUsed(database, keys));
        keys_by_leader.into_iter().map(report).collect()
    }

    /// Counts a use of each reported key that this shard leads.
    pub(super) fn count_reported_uses(
        &mut self,
        context: &Context,
        database: Database,
        keys: &[Vec<u8>],
    ) {
        for key in keys.iter().filter(|_| context.memory.policy.counts_uses()) {
            let slot = context.locator.slot(database, key);
            if context.counters.entry_and_byte_totals.led_slots().contains(slot) {
                let (slot_index, hash) = (self.slot_index(slot), context.hasher.hash(key));
                let tables = &mut self.local_slots[slot_index].table;
                tables.modify_without_totals(database, |table| table.count_use(hash, key));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_reports_soon_cover_every_key_of_a_cyclic_workload() {
        let (mut used, mut reported) = (UsedKeys::default(), BTreeSet::new());
        for _ in 0..60 {
            (0..8000_u32).for_each(|key| used.record(Database::FIRST, &key.to_le_bytes()));
            assert!(used.sampled_bytes < 3 * REPORT_BYTES_TARGET, "{}", used.sampled_bytes);
            reported.append(&mut used.take_sample());
        }
        assert_eq!(reported.len(), 8000);
    }
}
