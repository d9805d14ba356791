//! The memory limit of a VM.

use std::fmt;
use std::str::FromStr;

use crate::MEMORY_BYTES_MAX;

/// Enough to compile the longest script.
const LIMIT_BYTES_MIN: usize = 8 << 20;
/// The arguments of a call have offsets of 32 bits.
const LIMIT_BYTES_MAX: usize = 2 << 30;

/// The limit for the live values and compiled scripts of one VM. As text, it is a number of bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MemoryLimit(usize);

impl MemoryLimit {
    /// The limit in bytes.
    pub fn bytes(self) -> usize {
        self.0
    }

    /// The heap size that forces a garbage collection, to measure the live data.
    pub(crate) fn gc_threshold_bytes(self) -> usize {
        self.0 + self.0 / 4
    }

    /// The hard limit of the heap including garbage: Luau cannot collect during an allocation.
    pub(crate) fn heap_bytes_max(self) -> usize {
        2 * self.0
    }

    /// The heap that a run may leave behind, which counts against the next run's limit. Beyond that
    /// the VM is recreated. Function libraries do not count.
    pub(crate) fn leftover_bytes_max(self) -> usize {
        self.0.min(MEMORY_BYTES_MAX) / 4
    }

    /// The error reply of a script that exceeds the limit.
    #[cold]
    pub(crate) fn error(self) -> String {
        format!(
            "LIMIT Script aborted: it needs more than {} MiB of memory. Nothing was changed; \
             raise script-memory-max, or do less in one script.",
            self.0 >> 20
        )
    }
}

impl Default for MemoryLimit {
    fn default() -> Self {
        Self(MEMORY_BYTES_MAX)
    }
}

impl FromStr for MemoryLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes = text.parse().ok().filter(|it| (LIMIT_BYTES_MIN..=LIMIT_BYTES_MAX).contains(it));
        bytes.map(Self).ok_or("argument must be between 8mb and 2gb inclusive")
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
