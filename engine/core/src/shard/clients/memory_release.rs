//! Decides when a shard returns freed memory to the OS.

use std::time::Duration;

use piccolo_schema::time::Moment;

/// Bytes that clients or entries must have freed before memory is returned to the OS. Returning it
/// scans all of the shard's memory.
const FREED_BYTES_MIN: usize = 64 << 20;

/// The same for tracked keys, if they have also shrunk by half. Their limit can be far lower.
const FREED_TRACKING_BYTES_MIN: usize = 2 << 20;

/// Minimum time between two returns of memory to the OS.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

/// The memory that clients and entries have freed, and that the allocator may still hold.
#[derive(Debug, Default)]
pub(crate) struct MemoryRelease {
    /// Bytes that clients have freed since memory was last returned to the OS.
    freed_bytes: usize,
    /// Peak bytes of entries since memory was last returned to the OS.
    entry_bytes_peak: usize,
    /// The peak and the last bytes of tracked keys.
    tracking_bytes_peak: usize,
    tracking_bytes: usize,
    /// When memory was last returned to the OS.
    released_at: Moment,
}

impl MemoryRelease {
    /// Records that a client has freed `bytes`.
    pub(super) fn on_freed(&mut self, bytes: usize) {
        self.freed_bytes += bytes;
    }

    /// Records the memory of tracked keys. A fall counts one call later, because the table of their
    /// requests shrinks only at a tick.
    pub(super) fn on_tracking_bytes(&mut self, bytes: usize) {
        let lasting_bytes = std::mem::replace(&mut self.tracking_bytes, bytes).max(bytes);
        if self.tracking_bytes_peak >= lasting_bytes + lasting_bytes.max(FREED_TRACKING_BYTES_MIN) {
            self.tracking_bytes_peak = lasting_bytes;
            self.on_freed(FREED_BYTES_MIN);
        }
        self.tracking_bytes_peak = self.tracking_bytes_peak.max(bytes);
    }

    /// Whether to return freed memory to the OS now, given that entries use `entry_bytes`. A true
    /// result resets the counts.
    pub(super) fn is_due(&mut self, entry_bytes: usize, now: Moment) -> bool {
        self.entry_bytes_peak = self.entry_bytes_peak.max(entry_bytes);
        let freed_bytes = self.freed_bytes + self.entry_bytes_peak - entry_bytes;
        let due = freed_bytes >= FREED_BYTES_MIN && now.since(self.released_at) >= RELEASE_INTERVAL;
        if due {
            (self.freed_bytes, self.entry_bytes_peak, self.released_at) = (0, entry_bytes, now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_memory_is_returned_to_the_os_once() {
        let mut release = MemoryRelease::default();
        let at = |seconds| Moment(0) + Duration::from_secs(seconds);
        let full = 3 * FREED_BYTES_MIN;
        let mut releases = |entry_bytes, seconds| release.is_due(entry_bytes, at(seconds));
        assert!(
            !releases(full, 20) && !releases(full - FREED_BYTES_MIN / 2, 21),
            "too little is freed"
        );
        assert!(releases(FREED_BYTES_MIN, 22) && !releases(FREED_BYTES_MIN, 40), "once");
        assert!(
            !releases(full, 41) && releases(0, 42) && !releases(full, 43) && !releases(0, 44),
            "not often"
        );
        assert!(releases(0, 52), "after the interval");
    }

    #[test]
    fn the_memory_of_tracked_keys_is_returned_after_they_have_gone() {
        let (mut release, mut now) = (MemoryRelease::default(), Moment(0));
        let is_due = [16, 12, 12, 0, 0, 0].map(|mib| {
            now = now + RELEASE_INTERVAL;
            release.on_tracking_bytes(mib << 20);
            release.is_due(0, now)
        });
        assert_eq!(is_due, [false, false, false, false, true, false]);
    }
}
