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
    /// The total entries and bytes of the slots that are led here.
    led: Size,
    /// The total entries and bytes of the slots that other nodes lead.
    followed: Size,
    /// The size of slots when this shard gained their leadership, minus their size when it lost it.
    net_leadership_gained_bytes: usize,
    /// Slots that are led here.
    led_slots: SlotSet,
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

    /// The bytes of the slots that are led here.
    #[inline]
    pub fn led_bytes(&self) -> usize {
        self.led.bytes
    }

    /// The size of the first database in slots that are led here: the rest of the total. Its bytes
    /// include those of the system database.
    pub fn led_in_first_database(&self) -> Size {
        Database::all().map(|other| self.databases.size_in_led_slots(other)).fold(
            self.led,
            |rest, other| Size {
                entries: rest.entries - other.entries,
                bytes: rest.bytes - other.bytes,
            },
        )
    }

    /// The number of entries in slots that other nodes lead.
    pub fn followed(&self) -> usize {
        self.followed.entries
    }

    /// The net bytes that changes have added to slots while they were led here. It wraps around, so
    /// only the difference between two readings is meaningful.
    pub fn net_led_growth_bytes(&self) -> usize {
        self.led.bytes.wrapping_sub(self.net_leadership_gained_bytes)
    }

    /// Bytes requested from the allocator for entries and tables, including followed slots.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.led.bytes + self.followed.bytes
    }

    /// A change counter: two readings are equal if no table or leadership has changed in between.
    pub fn change_count(&self) -> u64 {
        self.change_count
    }

    /// Slots that are led here.
    #[inline]
    pub fn led_slots(&self) -> &SlotSet {
        &self.led_slots
    }

    /// Records that this shard has gained or lost the leadership of a slot with these tables.
    pub fn set_leadership(&mut self, slot: Slot, leads: bool, table: &CountedTable) {
        let (before, was_led) = (self.led.bytes, self.led_slots.contains(slot));
        for (database, table) in table.iter() {
            self.record_size_change(database, was_led, table_size(table), Size::default());
            self.record_size_change(database, leads, Size::default(), table_size(table));
        }
        self.led_slots.set(slot, leads);
        self.change_count += 1;
        let leader_transfer_bytes = self.led.bytes.wrapping_sub(before);
        self.net_leadership_gained_bytes =
            self.net_leadership_gained_bytes.wrapping_add(leader_transfer_bytes);
    }

    /// Accounts for a change in a table's size, in the led or followed total and by database.
    /// Scripts count as bytes, but not as entries.
    #[expect(clippy::inline_always, reason = "a call costs every write 10 instructions")]
    #[inline(always)]
    fn record_size_change(&mut self, database: Database, is_led: bool, before: Size, after: Size) {
        let side = if is_led { &mut self.led } else { &mut self.followed };
        side.bytes = side.bytes + after.bytes - before.bytes;
        if database != Database::FIRST {
            self.databases.record_size_change(database, is_led, before, after);
        }
        if database != Database::SYSTEM {
            side.entries = side.entries + after.entries - before.entries;
        }
    }

    /// Accounts for a change of any of a slot's tables, whose sizes were `before`.
    #[cold]
    fn record_slot_size_changes(&mut self, is_led: bool, mut before: TableSizes, tables: &Tables) {
        for (database, table) in tables.iter() {
            let at = before.iter().position(|(table_database, _)| *table_database == database);
            let was = at.map(|at| before.swap_remove(at).1).unwrap_or_default();
            self.record_size_change(database, is_led, was, table_size(table));
        }
        for (database, was) in before {
            self.record_size_change(database, is_led, was, Size::default());
        }
    }
}

/// The size of a slot's table in each database, measured before a change.
type TableSizes = SmallVec<[(Database, Size); 4]>;

#[expect(clippy::inline_always, reason = "a call costs every command 13 instructions")]
#[inline(always)]
fn table_size(table: &SlotTable) -> Size {
    Size { entries: table.len(), bytes: table.bytes() }
}

/// The tables of a slot, counted in the [`ShardTotals`] of its shard.
#[derive(Debug, Default)]
pub struct CountedTable(Tables);

impl CountedTable {
    /// Runs `change` on the tables of `slot`, and updates the totals.
    #[inline]
    pub fn modify_and_update_totals<R>(
        &mut self,
        tally: &mut ShardTotals,
        slot: Slot,
        change: impl FnOnce(&mut Tables) -> R,
    ) -> R {
        let (is_led, selected_size) =
            (tally.led_slots.contains(slot), table_size(&self.0.selected));
        let all = || self.0.iter().map(|(database, table)| (database, table_size(table))).collect();
        let before: Option<TableSizes> = (!self.0.has_only_first_database()).then(all);
        let result = change(&mut self.0);
        match before {
            None if self.0.has_only_first_database() => {
                tally.record_size_change(
                    Database::FIRST,
                    is_led,
                    selected_size,
                    table_size(&self.0.selected),
                );
            }
            None => {
                tally.record_slot_size_changes(
                    is_led,
                    TableSizes::from_elem((Database::FIRST, selected_size), 1),
                    &self.0,
                );
            }
            Some(before) => tally.record_slot_size_changes(is_led, before, &self.0),
        }
        tally.change_count += 1;
        result
    }

    /// The fast path of [`Self::modify_and_update_totals`], for a slot that is led here and mostly
    /// read. `run` returns whether it has changed the selected table, and must not select another.
    /// Returns that flag, and updates the totals only if it is true.
    #[expect(clippy::inline_always, reason = "a call costs every command 40 instructions")]
    #[inline(always)]
    pub fn run_fast_path(
        &mut self,
        tally: &mut ShardTotals,
        slot: Slot,
        run: impl FnOnce(&mut Tables) -> bool,
    ) -> bool {
        let before = table_size(&self.0.selected);
        let changed = run(&mut self.0);
        debug_assert!(
            changed || before == table_size(&self.0.selected),
            "the table changed, but the closure reported no change"
        );
        debug_assert!(
            tally.led_slots.contains(slot),
            "the slot is counted as followed, not as led"
        );
        if changed {
            tally.record_size_change(self.0.database(), true, before, table_size(&self.0.selected));
            tally.change_count += 1;
        }
        changed
    }

    /// Runs a command that changes nothing.
    #[inline]
    pub fn run_read(&mut self, run: impl FnOnce(&mut Tables)) {
        let before = table_size(&self.0.selected);
        run(&mut self.0);
        debug_assert!(before == table_size(&self.0.selected), "a read has changed the table");
    }

    /// Selects a database in this slot's tables, so that `selected` is its table.
    #[inline]
    pub fn select(&mut self, database: Database) {
        self.0.select(database);
    }

    /// Runs a `change` that affects no total, such as updating use counts or moving entries.
    #[inline]
    pub fn modify_without_totals<R>(
        &mut self,
        database: Database,
        change: impl FnOnce(&mut SlotTable) -> R,
    ) -> R {
        let table = self.0.select(database);
        let before = table_size(table);
        let result = change(table);
        debug_assert!(
            before == table_size(table),
            "an uncounted change altered the table's counts"
        );
        result
    }

    /// The records of watched keys, which are not counted.
    pub fn watches_mut(&mut self) -> &mut Option<Box<Watches>> {
        &mut self.0.watches
    }

    /// Replaces the tables, and returns the old ones.
    pub fn replace(&mut self, tally: &mut ShardTotals, slot: Slot, with: Tables) -> Tables {
        self.modify_and_update_totals(tally, slot, |table| std::mem::replace(table, with))
    }
}

impl Deref for CountedTable {
    type Target = Tables;

    #[inline]
    fn deref(&self) -> &Tables {
        &self.0
    }
}
