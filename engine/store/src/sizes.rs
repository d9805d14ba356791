//! The size of each database in a shard, except the first, whose size is the rest of the total.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use piccolo_schema::database::Database;

/// A number of entries, and the size of those entries and their tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Size {
    /// The number of entries, including expired ones that are not deleted yet.
    pub entries: usize,
    /// The total bytes of all these entries and their tables, as requested from the allocator.
    pub bytes: usize,
}

/// A shared handle to a shard's entry and byte counts by database, and its unevictable bytes.
/// Written by the thread that runs the shard, and read by any thread.
#[derive(Clone, Debug, Default)]
pub struct DatabaseSizes(Arc<AtomicSizeCounters>);

/// The counters that all clones of a `DatabaseSizes` share.
#[derive(Debug, Default)]
struct AtomicSizeCounters {
    /// By database number: its entries and bytes in the slots that are led here.
    led_entries_and_bytes: [[AtomicUsize; 2]; Database::COUNT],
    /// The bytes of the databases that are never evicted, in led and followed slots.
    unevictable_bytes: AtomicUsize,
}

impl DatabaseSizes {
    /// The size of a database in the slots that are led here. Always zero for the first database.
    pub fn size_in_led_slots(&self, database: Database) -> Size {
        let [entries, bytes] = &self.0.led_entries_and_bytes[usize::from(database.number())];
        Size { entries: entries.load(Relaxed), bytes: bytes.load(Relaxed) }
    }

    /// The size of the databases that are never evicted, in led and followed slots.
    pub fn unevictable_bytes(&self) -> usize {
        self.0.unevictable_bytes.load(Relaxed)
    }

    /// Accounts for a change in a table's size: in the unevictable bytes unless the database is a
    /// cache, and in the database's own size if the slot is led here.
    #[cold]
    #[inline(never)]
    pub(super) fn record_size_change(
        &self,
        database: Database,
        is_led: bool,
        before: Size,
        after: Size,
    ) {
        let change = |sum: &AtomicUsize, before, after| {
            sum.store(sum.load(Relaxed) + after - before, Relaxed);
        };
        if !database.is_cache() {
            change(&self.0.unevictable_bytes, before.bytes, after.bytes);
        }
        let led = self.0.led_entries_and_bytes.get(usize::from(database.number()));
        if let Some([entries, bytes]) = led.filter(|_| is_led && database != Database::FIRST) {
            change(entries, before.entries, after.entries);
            change(bytes, before.bytes, after.bytes);
        }
    }
}
