//! Slots begin with what the log has, give it their images, and let go what has waited for it.

use piccolo_ring::group::Group;
use piccolo_schema::ids::{Era, Slot, Version};
use piccolo_schema::time::Now;

use super::Slots;
use super::durability::origin_behind;
use crate::disk::journal::SlotState;
use crate::disk::message::DiskNews;
use crate::disk::shelf::Shelved;
use crate::plural::counted;
use crate::shard::around::Around;
use crate::store::SlotTable;

impl Slots {
    /// Begins every slot as its only voter: with what was read of it, if there is a log.
    pub(crate) fn begin_all(&mut self, around: &mut Around) {
        let Some(mut shelf) = self.feed.disk.as_mut().and_then(|disk| disk.shelf.take()) else {
            return self.share.slots().for_each(|slot| self.begin(around, slot, None));
        };
        let mut lost = 0;
        for slot in self.share.slots() {
            let shelved = shelf.take(slot);
            lost += usize::from(shelved.table.is_none() && shelved.last > Version::ZERO);
            self.begin_with(around, slot, shelved);
        }
        if lost > 0 {
            let slots = counted(lost, "slot", "slots");
            around.context.warn(format!("DATA LOST: the log has no whole image of {slots}"));
        }
    }

    fn begin_with(&mut self, around: &mut Around, slot: Slot, shelved: Shelved) {
        let (place, origin) =
            (self.place(slot), origin_behind(shelved.last, around.context.now.wall));
        self.begin_at(around, slot, origin, None);
        if let Some(disk) = &mut self.feed.disk {
            disk.journal.rewritten.set(slot, shelved.is_rewritten);
        }
        let context = &mut around.context;
        if let Some(table) = shelved.table {
            // No change: it is what the slot held all along.
            self.seats[place].table.replace(&mut context.counters.tally, slot, table);
        } else {
            let last = self.group(slot).map_or(origin, Group::last);
            self.replace_table(context, place, last, SlotTable::new());
        }
    }

    /// Takes in how far the disk is, and lets the replies go that have waited for that.
    pub(crate) fn hear_disk(&mut self, around: &mut Around, news: DiskNews) {
        let Some(disk) = &mut self.feed.disk else { return };
        let ticket = disk.journal.hear(news);
        while let Some((slot, version)) = disk.pop_synced(ticket) {
            let seat = &mut self.seats[self.share.place(slot)];
            if seat.group.as_ref().is_none_or(|group| group.last() <= version) {
                disk.unsynced.remove(slot);
            }
            self.gates.acknowledge(around, &mut seat.gated, version);
        }
    }

    /// Has the journal write what is due at the end of a turn.
    #[inline]
    pub(crate) fn write_journal(&mut self, now: Now) {
        // Before slots have begun a rewrite would find none, and take that for all.
        let Some(disk) = self.feed.disk.as_mut().filter(|disk| disk.shelf.is_none()) else {
            return;
        };
        disk.journal.end_turn(now, |place| {
            let seat = self.seats.get(place)?;
            let (era, last) = seat
                .group
                .as_ref()
                .map_or((Era(0), Version::ZERO), |group| (group.era(), group.last()));
            Some(SlotState { slot: self.share.slot_at(place), era, last, table: &seat.table })
        });
    }
}
