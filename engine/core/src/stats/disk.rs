//! WAL metrics, published to other threads.

use super::durations::SharedDurations;
use super::gauge::Gauge;

/// The metrics of the WAL thread. They are stored with the counters of the first shard.
#[derive(Debug, Default)]
pub struct WalWriterGauges {
    pub size_on_disk_bytes: Gauge,
    /// The size of the WAL at startup.
    pub replay_total_bytes: Gauge,
    /// How much of the WAL has been read at startup.
    pub replayed_bytes: Gauge,
    /// The free space on the file system that holds the WAL.
    pub free_bytes: Gauge,
    pub change_bytes_written: Gauge,
    pub checkpoint_bytes_written: Gauge,
    /// 1 while a WAL rewrite is in progress.
    pub is_rewriting_wal: Gauge,
    pub write_and_fsync_failures: Gauge,
    pub fsync_durations: SharedDurations,
}

impl WalWriterGauges {
    /// The progress of WAL replay, from 0 to 1.
    pub fn replay_progress_ratio(&self) -> f64 {
        match self.replay_total_bytes.get() {
            0 => 1.0,
            all => self.replayed_bytes.get() as f64 / all as f64,
        }
    }
}

/// The saves and WAL rewrites that clients have requested.
#[derive(Debug, Default)]
pub struct SaveGauges {
    /// The number that the rewrite for the latest BGREWRITEAOF has among this process' rewrites.
    pub requested_rewrite: Gauge,
    /// The number of rewrites that this process has finished.
    pub finished_rewrites: Gauge,
    /// The successful SAVE and BGSAVE commands of the shard's clients.
    pub(crate) saves: Gauge,
    /// 1 if the latest SAVE or BGSAVE of any client of the node has failed.
    pub(crate) has_save_failed: Gauge,
    /// How long the node's latest save waited for fsyncs, plus one; zero before the first.
    pub(crate) save_seconds_plus_one: Gauge,
}

/// The metrics of one shard's WAL buffer.
#[derive(Debug, Default)]
pub struct WalBufferGauges {
    /// The number of the disk fault; 0 if there is none.
    pub(crate) fault_code: Gauge,
    /// Age of the oldest change that is not yet durable.
    pub oldest_unsynced_age_micros: Gauge,
    /// The recent peak of unsynced bytes: their memory returns to the kernel only slowly.
    pub(crate) recent_peak_unsynced_bytes: Gauge,
    /// The Unix time in milliseconds up to which all changes are durable.
    pub(crate) durable_until_unix_millis: Gauge,
    /// How many times writes began to wait for the disk.
    pub(crate) backpressure_count: Gauge,
    /// The size of all the shard's replicas plus one; zero until the WAL is replayed.
    replica_bytes_plus_one: Gauge,
}

impl WalBufferGauges {
    /// Publishes the size of all the shard's replicas.
    #[inline]
    pub(crate) fn publish_replica_bytes(&self, bytes: usize) {
        self.replica_bytes_plus_one.set(bytes as u64 + 1);
    }

    /// The size of all the shard's replicas; `None` until the WAL is replayed.
    pub(super) fn replica_bytes(&self) -> Option<u64> {
        self.replica_bytes_plus_one.get().checked_sub(1)
    }
}
