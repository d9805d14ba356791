//! The settings that commands read. A shard owns them, and each of its keyspaces borrows them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use piccolo_schema::ids::Version;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::locator::{KeyGroups, Locator, SingleSlotDatabases};
use piccolo_schema::time::UnixMillis;

use super::{Changes, Keyspace, SizeLimits};
use crate::bloom_defaults::BloomDefaults;
use crate::{KeyHasher, Policy, Tables};

pub(super) static DEFAULTS: CommandSettings = CommandSettings {
    locator: Locator::new(KeyGroups::NONE, SingleSlotDatabases::NONE),
    size_limits: SizeLimitsCell {
        packed: AtomicU64::new(VALUE_BYTES_MAX as u64),
        temporary_bytes_max: AtomicUsize::new(0),
    },
    policy: Policy::Refuse,
    is_read_only: false,
    lacking_features: 0,
    bloom_defaults: BloomDefaults::STANDARD,
    stream_batch_bytes_max: 4096,
    stream_batch_entries_max: 100,
    script_time_max: Duration::ZERO,
    index_bytes: None,
};

/// The settings that commands read.
#[derive(Clone, Debug)]
pub struct CommandSettings {
    /// Tells a command whether a key is in its slot.
    pub locator: Locator,
    /// The maximum value size, and the free memory.
    pub size_limits: SizeLimitsCell,
    /// The eviction policy.
    pub policy: Policy,
    /// The setting `read-only` is on.
    pub is_read_only: bool,
    /// The feature bits that some member lacks.
    pub lacking_features: u64,
    /// The parameters of new Bloom filters.
    pub bloom_defaults: BloomDefaults,
    /// `stream-node-max-bytes`; 0 for no limit.
    pub stream_batch_bytes_max: usize,
    /// `stream-node-max-entries`; 0 for no limit.
    pub stream_batch_entries_max: usize,
    /// `script-time-max`, which can also raise the work limit of JSON paths.
    pub script_time_max: Duration,
    /// Counts the memory of the [indexes](crate::collection::ListIndex) that commands create.
    pub index_bytes: Option<Arc<AtomicUsize>>,
}

impl Default for CommandSettings {
    fn default() -> Self {
        DEFAULTS.clone()
    }
}

impl CommandSettings {
    /// As [`Keyspace::new`], with these settings.
    #[inline]
    pub fn open<'a>(
        &'a self,
        tables: &'a mut Tables,
        hasher: KeyHasher,
        now: UnixMillis,
        version: Version,
        changes: Option<&'a mut Changes>,
    ) -> Keyspace<'a> {
        Keyspace {
            settings: self,
            size_limits: SizeLimits(self.size_limits.packed.load(Relaxed)),
            policy: self.policy,
            ..Keyspace::new(tables, hasher, now, version, changes)
        }
    }
}

impl Keyspace<'_> {
    /// Whether the setting `read-only` is on.
    #[inline]
    pub fn is_read_only(&self) -> bool {
        self.settings.is_read_only
    }

    /// The memory that a command may fill before it knows that it succeeds.
    #[inline]
    pub fn temporary_bytes_max(&self) -> usize {
        match self.settings.size_limits.temporary_bytes_max.load(Relaxed) {
            0 => usize::MAX,
            bytes => bytes,
        }
    }
}

/// Limits that each measurement of memory updates. With a `Cell`, a keyspace would not be `Send`.
#[derive(Debug, Default)]
pub struct SizeLimitsCell {
    packed: AtomicU64,
    /// 0 for no limit.
    temporary_bytes_max: AtomicUsize,
}

impl SizeLimitsCell {
    /// Sets the limits of the keyspaces that are opened from now on.
    pub fn set(&self, limits: SizeLimits) {
        self.packed.store(limits.0, Relaxed);
    }

    /// Sets [`Keyspace::temporary_bytes_max`].
    pub fn set_temporary_bytes_max(&self, bytes: usize) {
        self.temporary_bytes_max.store(bytes, Relaxed);
    }
}

impl Clone for SizeLimitsCell {
    fn clone(&self) -> Self {
        Self {
            packed: self.packed.load(Relaxed).into(),
            temporary_bytes_max: self.temporary_bytes_max.load(Relaxed).into(),
        }
    }
}
