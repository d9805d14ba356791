//! Shelved copies that this node is not to hold. Each is forgotten once its leader has the slot
//! on disk: else one that has just moved could be on no disk when the power goes.

use std::collections::BTreeMap;

use piccolo_ring::group::Lane;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::words::{CALL, Word, number_at};
use crate::disk::stand::Stand;
use crate::shard::around::Around;
use crate::shard::context::members::Wish;
use crate::shard::slots::Slots;

/// The spare copies of a shard: where each stands, and from when on its leader is asked.
#[derive(Debug, Default)]
pub(super) struct Spares(BTreeMap<Slot, (Stand, Moment)>);

impl Spares {
    /// Asks the leader of a slot, if the copy on the shelf is a spare one.
    pub(super) fn look(&mut self, slots: &mut Slots, around: &mut Around, slot: Slot) {
        let Some(stand) = spare(slots, around, slot) else {
            self.0.remove(&slot);
            return;
        };
        let now = around.context.now.moment;
        // A call that was answered before the slot came to its leader must find it here.
        let seen = self.0.entry(slot).or_insert((stand, now + CALL));
        if seen.0 != stand {
            *seen = (stand, now + CALL);
        }
        let leader = slots.routes.get(slot).leader;
        if now < seen.1 || !around.peers.reaches(leader) {
            return;
        }
        if around.context.members.roll.unaware.contains(&leader) {
            slots.forget(slot);
        } else {
            around.peers.send(
                leader,
                Lane::Ordinary,
                Word::IsItSaved.message(slot, number_at(seen.1)),
            );
        }
    }

    /// The leader has the slot on disk, as it says to the question of this number.
    pub(super) fn saved(&self, slots: &mut Slots, slot: Slot, number: u32) {
        let asked = self.0.get(&slot).filter(|(_, since)| number_at(*since) == number);
        if asked.zip(slots.shelved(slot)).is_some_and(|((stand, _), copy)| *stand == copy.stand) {
            slots.forget(slot);
        }
    }
}

/// Where the copy on the shelf stands, if no snapshot will take its place.
fn spare(slots: &Slots, around: &Around, slot: Slot) -> Option<Stand> {
    let (stand, route, me) =
        (slots.shelved(slot)?.stand, slots.routes.get(slot), around.context.me);
    let Wish { placement, settled, leaving, .. } = &*around.context.wish;
    // Who stops keeps its place on the ring, and who comes in has none yet: both keep all.
    let has_place = placement.candidates().iter().any(|of| of.id == me);
    let is_unwanted = *settled && has_place != *leaving && !placement.owners(slot).contains(&me);
    (is_unwanted || stand.reign() > (route.era, route.term)).then_some(stand)
}
