//! Memory accounting: the total entries and bytes of a shard's tables.
//!
//! A table is changed only through this module, which measures it before and after. So the totals
//! always match a recount, whatever the change was.

use std::ops::Deref;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use smallvec::SmallVec;

use super::sizes::{DatabaseSizes, Size};
use super::watches::Watches;
use crate::slot_set::SlotSet;
use crate::{SlotTable, Tables};

/// Entries and bytes of all tables of a shard.
#[derive(Debug, Default)]
pub struct ShardTotals {
    /// The size of the slots that are led here.
    led: Size,
    /// The size of the slots that other nodes lead.
    followed: Size,
    /// The size of slots when this shard gained their leadership, minus their size when it lost it.
    leader_transfer_bytes: usize,
    /// Slots that are led here.
    leads: SlotSet,
    /// Counts every change of a table: equal counts mean equal tables.
    change_count: u64,
    /// The sizes by database.
    pub databases: DatabaseSizes,
}

impl ShardTotals {
    /// Entries in slots that are led here, including expired entries that are not yet deleted.
    #[inline]
    pub fn led(&self) -> usize {
        self.led.entries
    }

    /// Entries in slots that other nodes lead.
    pub fn followed(&self) -> usize {
        self.followed.entries
    }

    /// The net bytes that changes have added to slots while they were led here. It wraps around, so
    /// only the difference between two readings is meaningful.
    pub fn grown_bytes(&self) -> usize {
        self.led.bytes.wrapping_sub(self.leader_transfer_bytes)
    }

    /// Bytes requested from the allocator for entries and tables, including followed slots.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.led.bytes + self.followed.bytes
    }

    /// A change counter: two readings are equal if no table has changed between them.
    pub fn change_count(&self) -> u64 {
        self.change_count
    }

    /// Slots that are led here.
    #[inline]
    pub fn leads(&self) -> &SlotSet {
        &self.leads
    }

    /// Records that this shard has gained or lost the leadership of a slot with these tables.
    pub fn set_leadership(&mut self, slot: Slot, leads: bool, table: &CountedTable) {
        let (before, was_led) = (self.led.bytes, self.leads.contains(slot));
        for (database, table) in table.iter() {
            self.count(database, was_led, measure(table), Size::default());
            self.count(database, leads, Size::default(), measure(table));
        }
        self.leads.set(slot, leads);
        let leader_transfer_bytes = self.led.bytes.wrapping_sub(before);
        self.leader_transfer_bytes = self.leader_transfer_bytes.wrapping_add(leader_transfer_bytes);
    }

    /// Accounts for a change in a table's size.
    #[expect(clippy::inline_always, reason = "a call costs every write 10 instructions")]
    #[inline(always)]
    fn count(&mut self, database: Database, is_led: bool, before: Size, after: Size) {
        let side = if is_led { &mut self.led } else { &mut self.followed };
        side.bytes = side.bytes + after.bytes - before.bytes;
        if database != Database::FIRST {
            self.databases.count(database, is_led, before, after);
        }
        if database != Database::SCRIPTS {
            side.entries = side.entries + after.entries - before.entries;
        }
    }

    /// Accounts for a change of any of a slot's tables, whose sizes were `before`.
    #[cold]
    fn count_all(&mut self, is_led: bool, mut before: TableSizes, tables: &Tables) {
        for (database, table) in tables.iter() {
            let at = before.iter().position(|(table_database, _)| *table_database == database);
            let was = at.map(|at| before.swap_remove(at).1).unwrap_or_default();
            self.count(database, is_led, was, measure(table));
        }
        for (database, was) in before {
            self.count(database, is_led, was, Size::default());
        }
    }
}

type TableSizes = SmallVec<[(Database, Size); 4]>;

#[expect(clippy::inline_always, reason = "a call costs every command 13 instructions")]
#[inline(always)]
fn measure(table: &SlotTable) -> Size {
    Size { entries: table.len(), bytes: table.bytes() }
}

/// The tables of a slot, counted in the [`ShardTotals`] of its shard.
#[derive(Debug, Default)]
pub struct CountedTable(Tables);

impl CountedTable {
    /// Runs `change` on the tables of `slot`, and updates the totals.
    #[inline]
    pub fn change<R>(
        &mut self,
        tally: &mut ShardTotals,
        slot: Slot,
        change: impl FnOnce(&mut Tables) -> R,
    ) -> R {
        let (is_led, selected_size) = (tally.leads.contains(slot), measure(&self.0.selected));
        let all = || self.0.iter().map(|(database, table)| (database, measure(table))).collect();
        let before: Option<TableSizes> = (!self.0.has_only_first_database()).then(all);
        let result = change(&mut self.0);
        match before {
            None if self.0.has_only_first_database() => {
                tally.count(Database::FIRST, is_led, selected_size, measure(&self.0.selected));
            }
            None => {
                tally.count_all(
                    is_led,
                    TableSizes::from_elem((Database::FIRST, selected_size), 1),
                    &self.0,
                );
            }
            Some(before) => tally.count_all(is_led, before, &self.0),
        }
        tally.change_count += 1;
        result
    }

    /// The fast path of [`Self::change`], for a slot that is led here and mostly read. `run`
    /// returns whether it has changed the selected table, and must not select another.
    #[expect(clippy::inline_always, reason = "a call costs every command 40 instructions")]
    #[inline(always)]
    pub fn run_fast_path(
        &mut self,
        tally: &mut ShardTotals,
        slot: Slot,
        run: impl FnOnce(&mut Tables) -> bool,
    ) -> bool {
        let before = measure(&self.0.selected);
        let changed = run(&mut self.0);
        debug_assert!(
            changed || before == measure(&self.0.selected),
            "the table changed, but the closure reported no change"
        );
        debug_assert!(tally.leads.contains(slot), "the slot is counted as followed, not as led");
        if changed {
            tally.count(self.0.database(), true, before, measure(&self.0.selected));
            tally.change_count += 1;
        }
        changed
    }

    /// Selects a database.
    #[inline]
    pub fn select(&mut self, database: Database) {
        self.0.select(database);
    }

    /// Runs a `change` that affects no total, such as updating use counts or moving entries.
    #[inline]
    pub fn change_uncounted<R>(
        &mut self,
        database: Database,
        change: impl FnOnce(&mut SlotTable) -> R,
    ) -> R {
        let table = self.0.select(database);
        let before = measure(table);
        let result = change(table);
        debug_assert!(before == measure(table), "an uncounted change altered the table's counts");
        result
    }

    /// The records of watched keys, which are not counted.
    pub fn watches_mut(&mut self) -> &mut Option<Box<Watches>> {
        &mut self.0.watches
    }

    /// Replaces the tables, and returns the old ones.
    pub fn replace(&mut self, tally: &mut ShardTotals, slot: Slot, with: Tables) -> Tables {
        self.change(tally, slot, |table| std::mem::replace(table, with))
    }
}

impl Deref for CountedTable {
    type Target = Tables;

    #[inline]
    fn deref(&self) -> &Tables {
        &self.0
    }
}
