//! Disk space policy: when the WAL is rewritten, and when the disk counts as full.

use piccolo_schema::limits::CHANGE_BYTES_MAX;

/// The target segment size on all but small disks.
const SEGMENT_BYTES_MAX: u64 = 128 << 20;
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
/// The space of a small disk is divided into this many segments.
const SEGMENTS_MIN: u64 = 32;
/// Extra segments tolerated beyond what the WAL's size needs: each start of the node adds one.
const EXTRA_SEGMENTS_MAX: u64 = 256;
const EXTRA_SEGMENTS_MIN: u64 = 8;
/// Between those bounds, one is tolerated for this much data. A start logs every slot's position,
/// so the starts of a small node would soon take longer to replay than its data.
const DATA_BYTES_PER_EXTRA_SEGMENT: u64 = 1 << 20;

/// Largest ratio of WAL size to data size when space is plentiful: twice what a rewrite under load
/// leaves.
const WAL_TO_DATA_RATIO_MAX: u64 = 3;

/// Data that has shrunk by less than this is not worth a rewrite.
const SHRUNK_BYTES_MIN: u64 = 64 << 20;

/// The segment size for a WAL that may use this many bytes of disk.
pub(crate) fn segment_bytes_for_disk(disk_bytes: u64) -> u64 {
    (disk_bytes / SEGMENTS_MIN).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
}

/// The free space that other files of the node must leave, so that the disk does not count as full.
pub fn reserved_bytes(segment_bytes: u64, data_bytes: u64) -> u64 {
    data_bytes + 4 * segment_bytes + 2 * data_bytes.min(CHANGE_BYTES_MAX as u64)
}

/// The sizes that the policy depends on, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    /// The target size of one segment.
    pub(super) segment_bytes: u64,
    /// The most that a single change may add.
    pub(super) change_bytes_max: u64,
    pub(super) wal_bytes: u64,
    pub(super) free_bytes: u64,
    /// The approximate size of a checkpoint of every slot.
    pub(super) data_bytes: u64,
    /// The peak of `data_bytes` since the last rewrite began, which replay would reach again.
    pub(super) data_bytes_peak: u64,
}

impl Space {
    /// Whether a WAL of this many files should be rewritten now. A rewrite needs space for the
    /// checkpoints, and half as much again for concurrent changes, so it starts early on a tight
    /// disk.
    pub(super) fn wants_rewrite(&self, files: u64) -> bool {
        let Self { segment_bytes, change_bytes_max, wal_bytes, free_bytes, data_bytes, .. } = *self;
        let extra_segments = (data_bytes / DATA_BYTES_PER_EXTRA_SEGMENT)
            .clamp(EXTRA_SEGMENTS_MIN, EXTRA_SEGMENTS_MAX);
        let is_long = wal_bytes > WAL_TO_DATA_RATIO_MAX * data_bytes.max(segment_bytes)
            || files > wal_bytes / segment_bytes + extra_segments;
        let is_space_low = free_bytes
            < data_bytes + data_bytes / 2 + 6 * segment_bytes + 3 * change_bytes_max
            && wal_bytes > data_bytes + data_bytes / 4 + segment_bytes;
        let has_shrunk = self.data_bytes_peak > data_bytes + data_bytes.max(SHRUNK_BYTES_MIN);
        (is_long || is_space_low || has_shrunk) && free_bytes > data_bytes + SEGMENT_BYTES_MIN / 2
    }

    /// Whether the disk counts as full, so that writes are refused: its free space is needed for
    /// changes in flight and for the rest of a rewrite, which has written `checkpointed` bytes.
    pub(super) fn is_full(&self, checkpointed: u64) -> bool {
        self.free_bytes
            < self.data_bytes.saturating_sub(checkpointed)
                + 3 * self.segment_bytes
                + 2 * self.change_bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Overwrites ten times the disk's capacity. Returns the peak WAL size; `None` if the disk
    /// fills.
    fn overwrite(data_bytes: u64, disk: u64) -> Option<u64> {
        let (segment, step) = (segment_bytes_for_disk(disk), data_bytes / 1000);
        let (mut wal_bytes, mut longest, mut checkpointed) = (data_bytes, 0, None);
        for _ in 0..10 * disk / step {
            let space = Space {
                segment_bytes: segment,
                change_bytes_max: 0,
                wal_bytes,
                free_bytes: disk - wal_bytes,
                data_bytes,
                data_bytes_peak: data_bytes,
            };
            if space.is_full(checkpointed.unwrap_or(0)) {
                return None;
            }
            checkpointed =
                checkpointed.map(|bytes| bytes + 2 * step).or(space.wants_rewrite(1).then_some(0));
            wal_bytes += if checkpointed.is_some() { 3 * step } else { step };
            longest = longest.max(wal_bytes);
            if checkpointed.take_if(|bytes| *bytes >= data_bytes).is_some() {
                wal_bytes = data_bytes + data_bytes / 2;
            }
        }
        Some(longest)
    }

    #[test]
    fn a_short_wal_is_rewritten_once_most_of_its_data_is_deleted() {
        let wants_rewrite = |peak_mib: u64, left_mib: u64| {
            let space = Space {
                segment_bytes: SEGMENT_BYTES_MAX,
                change_bytes_max: 0,
                wal_bytes: peak_mib << 20,
                free_bytes: 1 << 40,
                data_bytes: left_mib << 20,
                data_bytes_peak: peak_mib << 20,
            };
            space.wants_rewrite(1)
        };
        assert!(wants_rewrite(300, 140));
        assert!(!wants_rewrite(300, 160) && !wants_rewrite(60, 0));
    }

    #[test]
    fn little_data_is_rewritten_after_few_starts() {
        let starts = [0, 100 << 20, 1 << 30].map(|data_bytes| {
            let space = Space {
                segment_bytes: SEGMENT_BYTES_MAX,
                change_bytes_max: 0,
                wal_bytes: data_bytes,
                free_bytes: 1 << 40,
                data_bytes,
                data_bytes_peak: data_bytes,
            };
            (1..1000).find(|starts| space.wants_rewrite(data_bytes / SEGMENT_BYTES_MAX + starts))
        });
        assert_eq!(starts, [9, 101, 257].map(Some));
    }

    #[test]
    fn a_disk_of_three_and_a_half_times_the_data_never_fills_and_the_wal_stays_bounded() {
        for data in [1 << 30, 100 << 30] {
            assert!(overwrite(data, data * 7 / 2).is_some());
            assert!(overwrite(data, data * 20).is_some_and(|wal| wal < data * 46 / 10));
            assert_eq!(overwrite(data, data * 2), None);
        }
    }
}
