//! The replicas of a shard: what they are told, and whether each is where it should be.

use piccolo_ring::group::{Effect, Group, Lane, Step};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::{Body, SlotMessage};
use piccolo_schema::time::Moment;

use super::Slots;
use super::marks::Event;
use super::successor::needs_successor;
use crate::shard::around::Around;
use crate::shard::context::Context;

impl Slots {
    /// Takes in what the replica of a slot on another node says.
    pub(crate) fn hear(&mut self, around: &mut Around, from: NodeId, message: SlotMessage) {
        let place = self.place(message.slot);
        let slot = message.slot;
        let ring = around.context.wish.placement.digest();
        if self.distrusts(around, from, &message) {
            return;
        }
        if self.seats[place].group.is_none() {
            match self.first_replica(around.context.me, from, &message) {
                Ok(group) => {
                    self.seats[place].group = Some(Box::new(group));
                    self.marks.changed.insert(slot);
                }
                Err(answer) => {
                    return answer
                        .into_iter()
                        .for_each(|effect| self.run_effect(around, place, *effect));
                }
            }
        }
        let opens = matches!(message.body, Body::Open { .. });
        let rests =
            opens && (self.rests(slot, around.context.now.moment) || self.shelf_outranks(&message));
        let overwritten =
            self.keys_overwritten_by(place, &message).map(|keys| (keys, self.seats[place].stand()));
        self.with_group(around, place, |group, support, out| {
            // Whose snapshot it is counts all the same: it may be a new leader.
            group.receive(from, message, ring, support, out);
            if rests {
                group.refuse_snapshot(out);
            }
        });
        if let Some((keys, held)) = overwritten
            && self.seats[place].stand() != held
        {
            self.marks.events.push((slot, Event::Overwritten { keys }));
        }
    }

    /// Whether a snapshot of a slot comes too early after one that could not be read.
    fn rests(&mut self, slot: Slot, now: Moment) -> bool {
        self.resting.retain(|_, until| *until > now);
        self.resting.contains_key(&slot)
    }

    /// Gives up the replica at `place`, with all that it holds.
    pub(crate) fn discard(&mut self, around: &mut Around, place: usize) {
        if self.seats[place].group.as_ref().is_some_and(|group| group.is_leader()) {
            self.run_effect(around, place, Effect::Deposed);
        }
        self.run_effect(around, place, Effect::Drop);
        self.look_at(around, place);
    }

    /// Notes whether the replica at `place` leads and takes work, whether it has something to say
    /// again, and whether it lacks a leader.
    pub(super) fn look_at(&mut self, around: &mut Around, place: usize) {
        let slot = self.slot_at(place);
        self.routes.set_here(slot, self.seats[place].takes());
        let group = self.seats[place].group.as_ref();
        let leads = group.is_some_and(|group| group.is_leader());
        let counted = around.context.counters.tally.leads().contains(slot);
        if leads == counted
            && !self.marks.unsettled.contains(slot)
            && group.is_some_and(|group| group.is_quiet())
        {
            // As it was: whoever changes what it depends on marks it.
            return;
        }
        if leads != counted {
            around.context.counters.tally.set_leads(slot, leads, &self.seats[place].table);
        }
        if self.is_settled(around, place) {
            return self.marks.unsettled.remove(slot);
        }
        self.marks.unsettled.insert(slot);
        let leader = self.seats[place].group.as_ref().map(|group| group.leader());
        if leader.is_some_and(|leader| !leader.is_some()) {
            self.marks.events.push((slot, Event::Leaderless));
        }
    }

    /// Whether the replica at `place`, if there is one, has nothing to say again, and nobody has to
    /// tell it anything.
    pub(crate) fn is_settled(&self, around: &Around, place: usize) -> bool {
        let Some(group) = &self.seats[place].group else { return true };
        let (slot, route) = (self.slot_at(place), self.routes.get(self.slot_at(place)));
        let follows = || {
            around.peers.contains(group.leader())
                && (route.era, route.term) <= (group.era(), group.term())
                && around.context.wish.placement.owners(slot).contains(&around.context.me)
        };
        let leads = || group.is_leader() && !needs_successor(around, group);
        group.is_alone() || group.is_quiet() && (leads() || follows())
    }

    /// Whether the slot at `place` should be held or led here, and is not.
    pub(crate) fn misses(&self, context: &Context, place: usize) -> bool {
        let owners = context.wish.placement.owners(self.slot_at(place));
        let group = self.seats[place].group.as_ref();
        if owners.first() == Some(&context.me) {
            !group.is_some_and(|group| group.serves())
        } else {
            owners.contains(&context.me) && !group.is_some_and(|group| group.has_vote())
        }
    }

    /// The step that a slot led here should take.
    pub(crate) fn step_of(&self, around: &Around, slot: Slot) -> Option<Step> {
        let seat = &self.seats[self.place(slot)];
        let group = seat.group.as_ref().filter(|group| group.is_leader())?;
        Some(group.next_step(&self.owners(&around.context, slot), &|node| around.presence(node)))
    }

    /// Has every slot looked at anew: where they should be has changed.
    pub(crate) fn mark_all(&mut self, around: &Around) {
        for (place, slot) in self.share.slots().enumerate() {
            self.marks.wishes.set(slot, self.group(slot).is_some_and(Group::is_leader));
            // Whoever follows may belong elsewhere now, and wait to be told so.
            if !self.is_settled(around, place) {
                self.marks.unsettled.insert(slot);
            }
            self.marks.changed.insert(slot);
        }
    }

    /// A link to `node` is open: it is told what this shard leads, and where replicas stand.
    pub(crate) fn link_opened(&mut self, around: &mut Around, node: NodeId, lane: Lane) {
        if lane == Lane::Ordinary {
            around.peers.tell_routes(node, self.led().map(Group::route));
        }
        self.renew_groups(around, node);
        self.look_again(node);
    }

    /// A node can be reached again: the next step of each slot led here that it belongs to may be
    /// another now.
    pub(crate) fn look_again(&mut self, node: NodeId) {
        let led: Vec<Slot> =
            self.led().filter(|group| group.config().has(node)).map(Group::slot).collect();
        self.marks.wishes.extend(led);
    }

    /// A link to `node` is new: both ends state where they stand in the slots that they share.
    fn renew_groups(&mut self, around: &mut Around, node: NodeId) {
        for place in 0..self.seats.len() {
            if self.seats[place].group.as_ref().is_none_or(|group| group.is_alone()) {
                continue;
            }
            let leader = self.routes.get(self.slot_at(place)).leader;
            self.with_group(around, place, |group, support, out| {
                group.link_renewed(node, out);
                if leader == node {
                    group.report_to(node, support, out);
                }
            });
        }
    }

    /// Another node supports this one under a new epoch: what it acknowledged before no longer
    /// counts, and it is asked where it stands in each slot that it votes in here.
    pub(crate) fn epoch_changed(&mut self, around: &mut Around, by: NodeId, epoch: u64) {
        for place in 0..self.seats.len() {
            if self.seats[place].group.as_ref().is_some_and(|group| group.is_leader()) {
                self.with_group(around, place, |group, _, out| group.epoch_changed(by, epoch, out));
            }
        }
    }
}
