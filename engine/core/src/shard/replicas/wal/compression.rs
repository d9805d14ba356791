//! Streams are compressed in memory, but not in the WAL. If the difference did not count as data,
//! a WAL of streams would still seem too long after a rewrite.

use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_wal::position::SlotSource;

/// A count visits all slots, but a running total would cost every write.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);

/// How much longer a checkpoint of a shard's slots is than their memory.
#[derive(Debug, Default)]
pub(super) struct CompressionSavings {
    bytes: usize,
    next_count_at: Moment,
}

impl CompressionSavings {
    #[inline]
    pub(super) fn bytes(&mut self, now: Moment, slots: &impl SlotSource) -> usize {
        if now >= self.next_count_at {
            self.count(now, slots);
        }
        self.bytes
    }

    #[cold]
    fn count(&mut self, now: Moment, slots: &impl SlotSource) {
        let states = (0..).map_while(|index| slots.slot_at(index)).filter_map(|it| slots.state(it));
        self.bytes = states.map(|it| it.table.bytes_saved_by_compression()).sum();
        self.next_count_at = now + COUNT_INTERVAL;
    }
}
