//! How the log of a node is, for others to read.

use super::durations::SharedDurations;
use super::gauge::Gauge;

/// What the thread of the log tells of it. It stands with the counts of the first shard.
#[derive(Debug, Default)]
pub(crate) struct LogGauges {
    pub(crate) bytes: Gauge,
    /// Of the log that there was at the start, and those of them that are read.
    pub(crate) bytes_to_read: Gauge,
    pub(crate) bytes_read: Gauge,
    pub(crate) free_bytes: Gauge,
    pub(crate) change_bytes: Gauge,
    pub(crate) image_bytes: Gauge,
    /// 1 while images are written.
    pub(crate) rewriting: Gauge,
    pub(crate) failures: Gauge,
    pub(crate) syncs: SharedDurations,
}

impl LogGauges {
    /// How much of the log is read, from 0 to 1.
    pub(crate) fn read_ratio(&self) -> f64 {
        match self.bytes_to_read.get() {
            0 => 1.0,
            all => self.bytes_read.get() as f64 / all as f64,
        }
    }
}

/// What each shard tells of its own changes.
#[derive(Debug, Default)]
pub(crate) struct JournalGauges {
    /// 0 if all is well, else the number of the trouble.
    pub(crate) state: Gauge,
    /// Age of the oldest that is not on disk.
    pub(crate) lag_micros: Gauge,
    /// The most bytes that were not on disk of late: their memory goes back to the system slowly.
    pub(crate) backlog_bytes: Gauge,
    /// The time up to which all are, in milliseconds of the wall clock.
    pub(crate) saved_until: Gauge,
    /// 1 while writes wait for the disk, and how often they began to.
    pub(crate) holds_writes: Gauge,
    pub(crate) delays: Gauge,
    /// Copies on its shelf.
    pub(crate) shelved: Gauge,
    /// One more than the bytes of all its copies; zero until the log is read.
    held: Gauge,
}

impl JournalGauges {
    #[inline]
    pub(crate) fn tell_held(&self, bytes: usize, shelved: usize) {
        self.held.set(bytes as u64 + 1);
        self.shelved.set(shelved as u64);
    }

    /// Bytes of all copies of the shard, once the log is read.
    pub(super) fn held_bytes(&self) -> Option<u64> {
        self.held.get().checked_sub(1)
    }
}
