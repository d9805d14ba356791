//! Fuzzes WAL replay with items that have passed their checksums. They are applied or rejected, and
//! nothing may panic.

use piccolo_core::shard::{Shard, ShardConfig, SharedCounters, WalConfig};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Now;
use piccolo_wal::{DiskSettings, ReplayBatch, StoredVotes, SyncPolicy};

/// The fuzzed shard is the first of this many, so it has few slots and is quick to create.
const SHARDS: usize = 16;

/// Returns whether the items were applied.
pub(crate) fn check(items: &[u8]) -> bool {
    let shared = (0..SHARDS).map(|_| SharedCounters::default()).collect();
    let wal = Some(WalConfig {
        settings: DiskSettings { path: "d".into(), sync: SyncPolicy::Never },
        cluster: ClusterId(1),
        unsynced_bytes_max: SHARDS << 20,
        votes: StoredVotes::None,
    });
    let config = ShardConfig { wal, ..ShardConfig::new(0, NodeId(1), shared) };
    let mut shard = Shard::new(&config, Now::default());
    // Prepend an empty checkpoint of the first slot, so that the fuzzer need not guess one.
    let checkpoint = [&[2, 0, 0, 0, 1, 4, 0, 0, 0][..], &[1; 16]].concat();
    shard
        .replay(&ReplayBatch { items: [&checkpoint, items].concat().into(), of_rewrite: false })
        .is_ok()
}
