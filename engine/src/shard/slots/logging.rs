//! Slots give the log their images, and let go what has waited for it.

use piccolo_schema::ids::Slot;

use super::Slots;
use super::seat::Seat;
use super::share::Share;
use crate::disk::message::DiskNews;
use crate::disk::shelf::Shelf;
use crate::disk::stand::{Holdings, SlotState};
use crate::shard::around::Around;
use crate::shard::context::Context;

/// The copies of a shard, with a replica and without.
struct Copies<'a> {
    share: Share,
    seats: &'a [Seat],
    shelf: &'a Shelf,
}

impl Holdings for Copies<'_> {
    fn slot_at(&self, place: usize) -> Option<Slot> {
        (place < self.seats.len()).then(|| self.share.slot_at(place))
    }

    fn state(&self, slot: Slot) -> Option<SlotState<'_>> {
        let seat = &self.seats[self.share.place(slot)];
        let shelved = || self.shelf.get(slot).map(|copy| (copy.stand, &copy.table));
        let (stand, table) = seat.stand().map(|stand| (stand, &*seat.table)).or_else(shelved)?;
        Some(SlotState { slot, stand, table })
    }
}

impl Slots {
    /// Takes in how far the disk is, and lets go what has waited for that.
    pub(crate) fn hear_disk(&mut self, around: &mut Around, news: DiskNews) {
        let Some(disk) = &mut self.feed.disk else { return };
        let ticket = disk.journal.hear(news);
        disk.say_what_is_synced(&mut around.peers);
        while let Some(slot) =
            self.feed.disk.as_mut().and_then(|disk| disk.journal.awaited.pop(ticket))
        {
            self.acknowledge(around, self.place(slot));
        }
    }

    /// Writes the slot at `place` anew if the log has fallen behind in it, and the disk is well:
    /// what is executed there next must be logged. Writes to a large slot wait for its image.
    #[inline]
    pub(super) fn catch_up(&mut self, place: usize) {
        let (slot, seat) = (self.share.slot_at(place), &self.seats[place]);
        if let Some(disk) = &mut self.feed.disk
            && disk.journal.has_lapsed(slot)
            && !disk.journal.has_replacement(slot)
            && disk.journal.keeps_up()
            && let Some(stand) = seat.stand()
        {
            disk.journal.replace(&SlotState { slot, stand, table: &seat.table });
        }
    }

    /// Seals all that the journal has or owes, for a node that stops.
    pub(crate) fn flush_journal(&mut self) {
        let Some(disk) = self.feed.disk.as_deref_mut() else { return };
        let copies = Copies { share: self.share, seats: &self.seats, shelf: &disk.shelf };
        disk.journal.finish_replacements(&copies);
        disk.journal.flush();
    }

    /// Has the journal write what is due at the end of a turn.
    #[inline]
    pub(crate) fn write_journal(&mut self, context: &Context) {
        // While the log is read a rewrite would find no slot, and take that for all.
        let Some(disk) = self.feed.disk.as_deref_mut().filter(|disk| disk.replay.is_none()) else {
            return;
        };
        let copies = Copies { share: self.share, seats: &self.seats, shelf: &disk.shelf };
        disk.journal.end_turn(context.now, &copies);
        context
            .published()
            .journal
            .tell_held(context.counters.tally.bytes() + disk.shelf.bytes(), disk.shelf.len());
    }
}
