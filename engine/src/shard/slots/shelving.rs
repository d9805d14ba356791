//! Copies on their way between the [shelf](crate::disk::shelf) and replicas. The log holds of each
//! slot what its replica holds, or else what the shelf does.

use piccolo_ring::group::{Effect, Group};
use piccolo_schema::ids::{Era, Slot, Term, Version};
use piccolo_schema::slot_message::SlotMessage;
use piccolo_schema::time::UnixMillis;

use super::Slots;
use crate::disk::shelf::Shelved;
use crate::disk::stand::Stand;
use crate::plural::counted;
use crate::shard::around::Around;
use crate::shard::context::Context;
use crate::store::Tables;

impl Slots {
    /// Puts what was read of the log on the shelf: the node has entered its cluster.
    pub(crate) fn end_replay(&mut self, context: &mut Context) {
        let Some(disk) = &mut self.feed.disk else { return };
        let Some(mut replay) = disk.replay.take() else { return };
        disk.journal.hasher = context.hasher;
        let mut broken = 0;
        for slot in self.share.slots() {
            let read = replay.take(slot);
            disk.journal.rewritten.set(slot, read.is_rewritten);
            match read.table {
                Some(table) => disk.shelf.put(slot, Shelved { stand: read.stand, table }),
                None => broken += usize::from(read.stand.last > Version::ZERO),
            }
        }
        if broken > 0 {
            context.counters.slots_lost += broken as u64;
            let slots = counted(broken, "slot", "slots");
            context.warn(format!("DATA LOST: the log has no whole image of {slots}"));
        }
    }

    /// Begins every slot as its only voter: there is no other member.
    pub(crate) fn begin_all(&mut self, around: &mut Around) {
        for slot in self.share.slots() {
            let era = self
                .shelved(slot)
                .map(|copy| era_by_clock(copy.stand.era, around.context.now.wall));
            self.begin(around, slot, era.map(|era| (era, Term(0))));
        }
    }

    /// Begins a slot as its only voter, with what the shelf has of it, if anything. `before` is the
    /// highest era and term that it is known to have had.
    pub(crate) fn begin(&mut self, around: &mut Around, slot: Slot, before: Option<(Era, Term)>) {
        let (place, context) = (self.place(slot), &mut around.context);
        let copy = self.feed.disk.as_mut().and_then(|disk| disk.shelf.take(slot));
        let had = copy.as_ref().map_or(Version::ZERO, |copy| copy.stand.last);
        let origin = origin_behind(had, context.now.wall);
        let mut group = Group::create(context.me, slot, origin, before);
        group.set_safeguards(self.safeguards);
        let stand = Stand { era: group.era(), last: group.last() };
        self.seats[place].group = Some(Box::new(group));
        match (&mut self.feed.disk, copy) {
            (Some(disk), Some(copy)) => {
                // No change: it is what the slot held all along.
                self.seats[place].table.replace(&mut context.counters.tally, slot, copy.table);
                disk.journal.resume(slot, stand);
            }
            (Some(_), None) => self.replace_table(context, place, stand.last, Tables::new()),
            (None, _) => {}
        }
        self.note_new_era(context, place);
        self.count_voters(place);
        self.marks.changed.insert(slot);
        self.run_effect(around, place, Effect::Leads);
        self.run_effect(around, place, Effect::Serves);
        self.look_at(around, place);
        self.tell_watchers(place);
    }

    /// Leads on as the only voter, with what the replica at `place` holds. `heard` is the highest
    /// era and term that the slot is known to have had.
    pub(crate) fn revive(&mut self, around: &mut Around, place: usize, heard: (Era, Term)) {
        self.with_group(around, place, |group, _, out| group.revive(heard, out));
        self.note_new_era(&around.context, place);
    }

    /// The copy of a slot that is kept without a replica.
    pub(crate) fn shelved(&self, slot: Slot) -> Option<&Shelved> {
        self.feed.disk.as_ref()?.shelf.get(slot)
    }

    /// Whether the shelf has a copy from a later reign than that of a message. A leader that does
    /// not know yet that it was deposed must not put its own in the place of that.
    pub(super) fn shelf_outranks(&self, message: &SlotMessage) -> bool {
        self.shelved(message.slot)
            .is_some_and(|copy| copy.stand.reign() > (message.era, message.term))
    }

    /// Keeps the entries at `place`, whose replica is over, until another disk has the slot.
    pub(super) fn shelve(&mut self, context: &mut Context, place: usize, stand: Stand) {
        let (slot, Some(disk)) = (self.slot_at(place), &mut self.feed.disk) else { return };
        let table =
            self.seats[place].table.replace(&mut context.counters.tally, slot, Tables::new());
        disk.shelf.put(slot, Shelved { stand, table });
    }

    /// Gives up what shelf and log have of a slot.
    pub(crate) fn forget(&mut self, slot: Slot) {
        let Some(disk) = &mut self.feed.disk else { return };
        self.graves.extend(disk.shelf.take(slot).map(|copy| copy.table));
        disk.journal.forget(slot);
    }

    /// Keeps shelf and log in step with the replica at `place`, which has just acted, and `held`
    /// this before. Returns a stand that the log has to be told once the changes are applied: a
    /// reign begins with a change that has no records.
    pub(super) fn follow_replica(
        &mut self,
        context: &mut Context,
        place: usize,
        held: Stand,
    ) -> Option<Stand> {
        let seat = &self.seats[place];
        match (seat.stand(), seat.group.as_ref()?.era() > held.era) {
            (Some(stand), _) => return (stand.reign() != held.reign()).then_some(stand),
            (None, true) => self.shelve(context, place, held),
            // It could not read a change, and may hold a part of that.
            (None, false) => self.forget(self.slot_at(place)),
        }
        None
    }
}

/// Where a slot numbers its changes from that has had versions up to `last`: above those, too, that
/// clients have seen and the disk has not, whatever the clock says.
fn origin_behind(last: Version, wall: UnixMillis) -> Version {
    let origin = Version::origin(wall);
    Version { term: origin.term.max(Term(last.term.0 + 1)), ..origin }
}

/// `known`, or a higher era that the clock gives. So a slot that goes on also outranks what a
/// member began earlier that was given up since, and may turn up with its disk.
pub(crate) fn era_by_clock(known: Era, wall: UnixMillis) -> Era {
    // Half of all numbers are left, whatever the clock says; these last until the year 2106.
    let ticks = (wall.0 / 2000).min(1 << 31);
    known.max(Era(ticks << 32)).max(Era::FIRST)
}
