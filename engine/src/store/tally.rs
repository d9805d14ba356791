//! What the tables of a shard hold together.
//!
//! A table changes only in here, where it is measured before and after: whatever changes it, the
//! sum is what counting anew would find.

use std::ops::Deref;

use piccolo_schema::ids::Slot;

use crate::slot_set::SlotSet;
use crate::store::SlotTable;

/// Entries and bytes of all tables of a shard.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Slots that are led here.
    led: Side,
    /// Slots that others lead.
    copied: Side,
    /// Bytes that slots had when their lead came here, less those that they had when it went.
    taken_over: usize,
    /// Slots that are led here.
    leads: SlotSet,
    /// Counts every change of a table: equal counts mean equal tables.
    changes: u64,
}

impl Tally {
    /// Entries in slots that are led here, those included that have ended but were not met since.
    #[inline]
    pub(crate) fn led(&self) -> usize {
        self.led.entries
    }

    /// Entries in slots that others lead.
    pub(crate) fn copied(&self) -> usize {
        self.copied.entries
    }

    /// Bytes by which changes have made slots larger while they were led here. Two of these tell
    /// how many came between them: the number begins again at its end.
    pub(crate) fn grown(&self) -> usize {
        self.led.bytes.wrapping_sub(self.taken_over)
    }

    /// Bytes of entries and tables, copies of what others lead included, as asked of the allocator.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.led.bytes + self.copied.bytes
    }

    /// Equal at two times if no table has changed between them.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Slots that are led here.
    #[inline]
    pub(crate) fn leads(&self) -> &SlotSet {
        &self.leads
    }

    /// A slot with this table is led here from now on, or no longer.
    pub(crate) fn set_leads(&mut self, slot: Slot, leads: bool, table: &CountedTable) {
        let (entries, bytes, before) = (table.len(), table.bytes(), self.led.bytes);
        let side = self.side(slot);
        (side.entries, side.bytes) = (side.entries - entries, side.bytes - bytes);
        self.leads.set(slot, leads);
        let side = self.side(slot);
        (side.entries, side.bytes) = (side.entries + entries, side.bytes + bytes);
        let taken_over = self.led.bytes.wrapping_sub(before);
        self.taken_over = self.taken_over.wrapping_add(taken_over);
    }

    #[inline]
    fn side(&mut self, slot: Slot) -> &mut Side {
        if self.leads.contains(slot) { &mut self.led } else { &mut self.copied }
    }
}

/// What some of the tables hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Side {
    entries: usize,
    /// Of entries and tables.
    bytes: usize,
}

/// The table of a slot, counted in the [`Tally`] of its shard.
#[derive(Debug, Default)]
pub(crate) struct CountedTable(SlotTable);

impl CountedTable {
    /// Has `change` change the table of `slot`.
    #[inline]
    pub(crate) fn change<R>(
        &mut self,
        tally: &mut Tally,
        slot: Slot,
        change: impl FnOnce(&mut SlotTable) -> R,
    ) -> R {
        let before = (self.0.len(), self.0.bytes());
        let result = change(&mut self.0);
        self.count(tally.side(slot), before);
        tally.changes += 1;
        result
    }

    /// As [`Self::change`], for a slot that is led here, and what mostly only reads: `run` returns
    /// whether it has changed anything. Every plain command comes by here.
    #[expect(clippy::inline_always, reason = "a call costs every command 40 instructions")]
    #[inline(always)]
    pub(crate) fn run_led(
        &mut self,
        tally: &mut Tally,
        slot: Slot,
        run: impl FnOnce(&mut SlotTable) -> bool,
    ) -> bool {
        let before = (self.0.len(), self.0.bytes());
        let changed = run(&mut self.0);
        debug_assert!(changed || before == (self.0.len(), self.0.bytes()), "it has changed");
        debug_assert!(tally.leads.contains(slot), "it is counted among the copies");
        if changed {
            self.count(&mut tally.led, before);
            tally.changes += 1;
        }
        changed
    }

    #[inline]
    fn count(&self, side: &mut Side, (len, bytes): (usize, usize)) {
        side.entries = side.entries + self.0.len() - len;
        side.bytes = side.bytes + self.0.bytes() - bytes;
    }

    /// Has `change` change what is in no sum: what is noted of uses, and where entries lie.
    #[inline]
    pub(crate) fn change_uncounted<R>(&mut self, change: impl FnOnce(&mut SlotTable) -> R) -> R {
        let before = (self.0.len(), self.0.bytes());
        let result = change(&mut self.0);
        debug_assert!(before == (self.0.len(), self.0.bytes()), "it has changed more");
        result
    }

    /// Puts another table in its place.
    pub(crate) fn replace(&mut self, tally: &mut Tally, slot: Slot, with: SlotTable) -> SlotTable {
        self.change(tally, slot, |table| std::mem::replace(table, with))
    }
}

impl Deref for CountedTable {
    type Target = SlotTable;

    #[inline]
    fn deref(&self) -> &SlotTable {
        &self.0
    }
}
