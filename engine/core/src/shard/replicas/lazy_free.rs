//! Lazy free: dropped tables are freed a little in each turn, because freeing a large table at once
//! can take seconds.

use piccolo_store::Tables;

/// Limit on the entries that one turn frees.
const TURN_ENTRIES_MAX: usize = 2048;

/// The capacity that an empty list keeps. A flush may drop a table for every slot.
const TABLES_KEPT: usize = 16;

/// The dropped tables of a shard.
#[derive(Debug, Default)]
pub(crate) struct LazyFree {
    /// The dropped tables whose entries are not all freed yet.
    pub(crate) tables: Vec<Tables>,
}

impl LazyFree {
    /// Frees an empty table at once, since each table in the list takes a turn.
    pub(super) fn push(&mut self, table: Tables) {
        if !table.is_empty() {
            self.tables.push(table);
        }
    }

    /// Frees the next entries of a dropped table.
    #[inline]
    pub(crate) fn free_dropped_tables(&mut self) {
        if let Some(table) = self.tables.last_mut()
            && table.drop_step(TURN_ENTRIES_MAX)
        {
            self.tables.pop();
            if self.tables.is_empty() {
                self.tables.shrink_to(TABLES_KEPT);
            }
        }
    }
}
