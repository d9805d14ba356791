//! What a slot with one voter acknowledged would be lost with that one node. So its writes wait
//! until it has a second voter, and a slot in which one waits gets its copies before all others.
//!
//! With three members, three replicas and majority acknowledgements there is no exception. Smaller
//! clusters wait only in a slot that has just begun, and only while a second voter can be reached.

use piccolo_gossip::State;
use piccolo_ring::group::{Presence, Safeguards};
use piccolo_schema::features::RESERVED_VOTES;
use piccolo_schema::ids::Slot;

use super::Slots;
use crate::shard::around::Around;
use crate::shard::context::Context;
use crate::shard::context::settings::Acks;

impl Slots {
    /// The members or the placement have changed: tells all replicas which safeguards apply now.
    pub(crate) fn revise_safeguards(&mut self, context: &Context) {
        let needs_two_voters = context.settings.acks == Acks::Majority
            && context.wish.placement.replicas() >= 3
            && context.members.has_three;
        let reserves_votes = needs_two_voters && context.members.features & RESERVED_VOTES != 0;
        let safeguards = Safeguards { needs_two_voters, reserves_votes };
        if std::mem::replace(&mut self.safeguards, safeguards) == safeguards {
            return;
        }
        for (place, slot) in self.share.slots().enumerate() {
            let Some(group) = &mut self.seats[place].group else { continue };
            group.set_safeguards(safeguards);
            if group.is_leader() {
                self.marks.wishes.insert(slot);
            }
            self.count_voters(place);
        }
    }

    /// Whether no write may be acknowledged by one replica.
    pub(crate) fn needs_two_voters(&self) -> bool {
        self.safeguards.needs_two_voters
    }

    /// All slots have begun here, at the founder of a cluster that knows no other member yet.
    pub(crate) fn expect_copies(&mut self, context: &Context) {
        (0..self.seats.len()).for_each(|place| self.expect_copy(context, place));
    }

    fn expect_copy(&mut self, context: &Context, place: usize) {
        if context.settings.acks == Acks::Majority {
            self.seats[place].moving().lacks_copy = true;
        }
    }

    /// The slot at `place` has gone on in a new era, with this node as its only voter.
    pub(super) fn note_new_era(&mut self, context: &Context, place: usize) {
        if context.wish.placement.replicas() > 1 && !context.members.peers.is_empty() {
            self.expect_copy(context, place);
        }
    }

    /// Whether writes to a slot wait for its second voter.
    pub(crate) fn lacks_copy(&self, slot: Slot) -> bool {
        self.seats[self.place(slot)].lacks_copy()
    }

    /// A write has come to the slot at `place`, which lacks its second voter. Returns whether it
    /// has to wait. Without the safeguard it does not while nobody is there to become one.
    #[cold]
    pub(super) fn asks_for_copy(&mut self, around: &Around, place: usize) -> bool {
        let slot = self.slot_at(place);
        let waits = self.safeguards.needs_two_voters
            || !around.context.wish.settled
            || self.may_get_copy(around, slot);
        if waits {
            self.marks.awaited.insert(slot);
        } else if around.context.members.peers.is_empty() {
            self.seats[place].expect_no_copy();
        }
        waits
    }

    /// Who is still coming in has no place on the ring, and takes one as soon as all slots are led.
    /// Gossip is asked beside the links: who froze before its first heartbeat never falls silent.
    fn may_get_copy(&self, around: &Around, slot: Slot) -> bool {
        let owners = self.owners(&around.context, slot);
        around.context.members.nodes.iter().any(|node| {
            let is_owner = node.state == State::Alive && owners.contains(&node.id);
            (is_owner || node.state == State::Joining) && around.presence(node.id) == Presence::Here
        })
    }

    /// The replica at `place` has another role or config than before.
    pub(super) fn count_voters(&mut self, place: usize) {
        let seat = &mut self.seats[place];
        let is_only_voter = (seat.group.as_ref())
            .is_some_and(|group| group.is_leader() && group.config().voters.len() == 1);
        if !is_only_voter {
            seat.expect_no_copy();
        } else if seat.group.as_ref().is_some_and(|group| !group.takes_writes()) {
            seat.moving().lacks_copy = true;
        }
    }
}
