//! Divides the memory of a node's container between its data and its buffers.

use std::fmt;
use std::num::NonZeroU16;

use piccolo_core::shard::MigrationBudget;
use piccolo_program::byte_count::ByteCount;

use super::{Pin, ServeConfig};

const MIB: u64 = 1 << 20;
/// Memory that does not shrink with the data: code, the state of 16384 replicas, free pages, and
/// the queues of links. Measured by `tests/suites/load/memory_limit.py` on three nodes.
const PROCESS_BYTES: u64 = 152 * MIB;
/// The same for each shard: its stack, its links, and a partly used page of each size class.
const SHARD_BYTES: u64 = 4 * MIB;
/// By default, the shards take at most the container divided by this.
const SHARDS_DIVISOR: u64 = 32;
/// The shards release memory when less than this, or a third of the container, is left.
const HEADROOM_BYTES_MAX: u64 = 512 * MIB;

/// The limits of a node without `--max-memory` in a container, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ContainerLimits {
    container: u64,
    /// For keys and values, in place of `--max-memory`.
    pub(crate) data: u64,
    /// For unread replies and queued commands.
    pub(crate) clients: u64,
    /// For partly received commands, and again for unanswered commands.
    pub(crate) commands: u64,
    /// For WAL blocks that await their fsync. Followed slots may add as much again.
    pub(crate) wal: u64,
    /// The resident size above which the shards release memory.
    pub(crate) resident_target: u64,
}

impl ContainerLimits {
    /// The limits in a container of this many bytes; `None` if `--max-memory` is given.
    pub(crate) fn derive(container: u64, config: &ServeConfig) -> Option<Self> {
        if !config.derives_limits() {
            return None;
        }
        let whole_mib = |bytes: u64| (bytes / MIB).max(1) * MIB;
        let overhead = PROCESS_BYTES + SHARD_BYTES * u64::from(config.shards.get());
        // The last third is for fragmentation and the buffers.
        let data = whole_mib((container.saturating_sub(overhead) / 3 * 2).max(container / 8));
        Some(Self {
            container,
            data,
            clients: whole_mib(container / 8),
            commands: whole_mib(container / 64),
            wal: whole_mib(container / 16),
            resident_target: container - (container / 3).min(HEADROOM_BYTES_MAX),
        })
    }
}

impl ServeConfig {
    /// Lowers the default number of shards to what a container of this many bytes has room for.
    pub(crate) fn fit_default_shards(&mut self, container: u64) {
        if self.given.shards.is_some() || matches!(self.pin, Pin::Cores(_)) {
            return;
        }
        let fitting =
            shards_within(self.shard_bytes_max(container).min(container / SHARDS_DIVISOR));
        self.shards = self.shards.min(fitting);
        if self.given.move_slots_max.is_none() {
            self.moves.slots_max = MigrationBudget::SLOTS_PER_SHARD * u32::from(self.shards.get());
        }
    }

    /// The warning to log if busy shards would not fit into a container of this many bytes.
    pub(crate) fn shard_count_warning(&self, container: u64) -> Option<String> {
        let (shards, fitting) = (self.shards, shards_within(self.shard_bytes_max(container)));
        (shards > fitting).then(|| {
            format!(
                "{shards} shards may exceed the cgroup's limit of {container} bytes, at which the \
                 node is killed: lower --shards to {fitting}, or give the container more memory"
            )
        })
    }

    /// What the process and its data leave. A `--max-memory` that cannot fit has its own warning.
    fn shard_bytes_max(&self, container: u64) -> u64 {
        let data =
            if (1..container).contains(&self.max_memory) { self.max_memory } else { container / 8 };
        container.saturating_sub(PROCESS_BYTES + data)
    }
}

impl fmt::Display for ContainerLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [container, data, clients, commands, wal] =
            [self.container, self.data, self.clients, self.commands, self.wal].map(ByteCount);
        write!(
            f,
            "the cgroup allows {container} of memory: using --max-memory {data}, {clients} for \
             clients, and at most {commands} for commands and {wal} for the WAL; --max-memory 0 \
             turns this off"
        )
    }
}

/// How many shards fit into `bytes`; at least one.
fn shards_within(bytes: u64) -> NonZeroU16 {
    NonZeroU16::new(u16::try_from(bytes / SHARD_BYTES).unwrap_or(u16::MAX))
        .unwrap_or(NonZeroU16::MIN)
}
