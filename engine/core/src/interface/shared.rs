//! The state that the threads of a node share, because a copy in a queue would be too old.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use piccolo_schema::locator::Locator;
use piccolo_store::sizes::DatabaseSizes;
use piccolo_wal::UnsyncedPool;

use super::ShardReport;
use crate::rdb::RdbRequests;
use crate::stats::clock::ClockGauges;
use crate::stats::gauge::Gauge;
use crate::users::SharedUsers;

/// Counts the shards that need backpressure. Writes then wait in every shard, since each shard's
/// clients write to all.
#[derive(Debug, Default)]
pub(crate) struct DelayingShards(AtomicU64);

impl DelayingShards {
    /// Sets whether the calling shard, which keeps `is_counted`, `delays` writes. Returns whether
    /// any shard does.
    #[inline]
    pub(crate) fn update(&self, is_counted: &mut bool, delays: bool) -> bool {
        match (std::mem::replace(is_counted, delays), delays) {
            (false, true) => _ = self.0.fetch_add(1, Relaxed),
            (true, false) => _ = self.0.fetch_sub(1, Relaxed),
            _ => {}
        }
        self.0.load(Relaxed) > 0
    }
}

/// One shard's shared state. That of the whole node, from `users` on, is in the first shard's.
#[derive(Debug, Default)]
pub(crate) struct SharedState {
    pub(crate) memory: SharedMemory,
    pub(crate) report: Latest<Arc<ShardReport>>,
    /// See [`crate::rdb::change_count`].
    pub(crate) unreplicated_changes: Gauge,
    /// The sequence number of the shard's last WAL block that the kernel has.
    pub(crate) written_block_seq: Gauge,
    pub(crate) users: Arc<SharedUsers>,
    /// The cluster's locator, once the node has entered it.
    pub(crate) locator: Arc<OnceLock<Locator>>,
    pub(crate) clock: ClockGauges,
    /// The free space for the WAL. A shard needs it as soon as it learns that the disk is full.
    pub(crate) disk_free_bytes: Gauge,
    /// 1 while the WAL writer waits for a series of fsyncs, and appends nothing.
    pub(crate) is_wal_writer_blocked: Gauge,
    /// The shards whose writes wait for the disk.
    pub(crate) shards_delaying_writes: DelayingShards,
    pub(crate) unsynced_pool: UnsyncedPool,
    /// Set once protected mode has denied a client.
    pub(crate) first_denial: OnceLock<()>,
    pub(crate) rdb: RdbRequests,
}

/// One shard's part of the node's memory, by which all shards admit replicas and evict.
#[derive(Debug, Default)]
pub(crate) struct SharedMemory {
    /// The bytes of entries and tables, including followed slots.
    pub(crate) bytes: Gauge,
    /// The bytes that are reserved for incoming replicas. Accessed with sequential consistency: of
    /// two shards that reserve at once, at least one must see the other's reservation.
    pub(crate) reserved_bytes: AtomicU64,
    /// The bytes of inactive replicas.
    pub(crate) inactive_bytes: Gauge,
    /// Until when only returning replicas are admitted, in microseconds; 0 before any request.
    pub(crate) defers_until_micros: Gauge,
    /// Until when returning replicas get no more room than others, in microseconds.
    pub(crate) limits_returns_until_micros: Gauge,
    /// The led and followed entries, while the node has a derived limit.
    pub(crate) entries: Gauge,
    /// Bytes of the entries that WAL replay has built.
    pub(crate) replayed_entry_bytes: Gauge,
    /// The size of the command with which the shard queues for its container's memory, or 0.
    pub(crate) long_command_bytes: Gauge,
    /// Orders that command among those of the other shards.
    pub(crate) long_command_ticket: Gauge,
    /// The entries and bytes of each database in this shard.
    pub(crate) databases: DatabaseSizes,
    /// Full rounds of the eviction clock hand over the shard's entries.
    pub(crate) eviction_clock_revolutions: Gauge,
    /// 1 if eviction has found nothing to evict.
    pub(crate) has_nothing_to_evict: Gauge,
}

/// A value that one thread replaces, and others read.
#[derive(Debug, Default)]
pub(crate) struct Latest<T>(Mutex<T>);

impl<T> Latest<T> {
    /// Hold the lock only to copy or replace the value, since a shard may wait for it.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().ok()
    }
}
