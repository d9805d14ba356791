//! Items of a log whose checks are right: they are applied or refused, and nothing panics.

use piccolo_engine::disk::{DiskSettings, Lot, SyncPolicy};
use piccolo_engine::shard::{Shard, ShardConfig, Shared};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Now;

/// Of so many it is the first: it has few slots, and is made quickly.
const SHARDS: usize = 16;

/// Returns whether they were applied.
pub(crate) fn hear(items: &[u8]) -> bool {
    let shared = (0..SHARDS).map(|_| Shared::default()).collect();
    let mut shard = Shard::new(ShardConfig::new(0, NodeId(1), shared), Now::default());
    shard.keep_on_disk(
        &DiskSettings { path: "d".into(), sync: SyncPolicy::Never },
        ClusterId(1),
        1 << 20,
    );
    // A fuzzer need not guess how an image of the first slot begins and ends.
    let image = [&[2, 0, 0, 0, 1, 4, 0, 0, 0][..], &[1; 16]].concat();
    shard.replay(&Lot { items: [&image, items].concat().into(), of_rewrite: false }).is_ok()
}
