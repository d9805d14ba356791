//! A restarted node takes over the votes that were
//! [reserved](piccolo_ring::group::placeholder_for) for it when it stopped.

use piccolo_ring::group::{Effect, Group, is_placeholder, placeholder_for};
use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::{Body, SlotMessage};

use super::Slots;
use super::marks::Event;
use super::shelving::era_by_clock;
use crate::disk::stand::Stand;
use crate::shard::around::Around;
use crate::shard::context::Context;

impl Slots {
    /// The node for which the slot at `place` reserves a vote, if that node can be reached.
    pub(crate) fn successor(&self, around: &Around, place: usize) -> Option<NodeId> {
        let placeholder = self.seats[place].group.as_ref()?.placeholder()?;
        around.context.members.holder_of(placeholder).filter(|node| around.peers.reaches(*node))
    }

    /// Passes the reserved vote of the slot at `place` on. Returns whether that was possible.
    pub(crate) fn pass_vote(&mut self, around: &mut Around, place: usize) -> bool {
        let Some(successor) = self.successor(around, place) else { return false };
        // Without its data directory a process cannot know whether another one ran before it.
        // Only the other replica could tell.
        let is_unverified = around.context.members.roll.wiped.contains(&successor)
            && self.seats[place].group.as_ref().is_some_and(|it| has_voter_away(around, it));
        let mut is_passed = false;
        self.with_group(around, place, |group, _, out| {
            is_passed = group.pass_vote_to(successor, out);
            if is_passed && is_unverified {
                group.mark_successor_unverified();
            }
        });
        if is_passed {
            self.marks.unsettled.insert(self.slot_at(place));
        }
        is_passed
    }

    /// Goes on in a new era, which outranks any that was begun with an earlier successor.
    #[cold]
    pub(super) fn fence_earlier_successors(&mut self, around: &mut Around, place: usize) {
        let (slot, now) = (self.slot_at(place), around.context.now.wall);
        let route = *self.routes.get(slot);
        self.marks.events.push((slot, Event::UnverifiedSuccessor));
        let heard = (era_by_clock(route.era, now), route.term);
        self.with_group(around, place, |group, _, out| group.begin_new_era(heard, out));
    }

    /// Creates the replica that takes in `message`, or returns the answer of a node without one.
    pub(super) fn first_replica(
        &self,
        me: NodeId,
        from: NodeId,
        message: &SlotMessage,
    ) -> Result<Group, Option<Box<Effect>>> {
        let before = self.dropped.get(&message.slot).copied();
        let mut group = if self.once_held.contains(message.slot) {
            Group::answer_unheld(me, from, message, before)
        } else {
            Group::answer_never_held(me, from, message, before)
        }?;
        group.set_safeguards(self.safeguards);
        Ok(group)
    }

    /// Whether this node holds nothing of a slot, and has evidence against the replica that asks
    /// for its vote or opens a snapshot. A replica that missed a whole life of this node takes it
    /// for the successor, and may lack writes that the true successor acknowledged.
    #[inline]
    pub(super) fn distrusts(&self, around: &Around, from: NodeId, message: &SlotMessage) -> bool {
        let SlotMessage { slot, era, term, .. } = *message;
        let route = self.routes.get(slot);
        let is_outdated = |term| {
            route.era == era
                && route.term > term
                && route.leader != from
                && !is_another_lost_node(&around.context, route.leader)
        };
        let has_evidence = match message.body {
            Body::Open { .. } => is_outdated(term) || route.era > era,
            Body::Canvass { last, .. } => {
                let is_led = route.leader != from && around.peers.reaches(route.leader);
                let is_behind =
                    self.shelved(slot).is_some_and(|copy| copy.stand > Stand { era, last });
                is_led || is_behind || is_outdated(last.term) || route.era > era
            }
            _ => false,
        };
        has_evidence
            && self.seats[self.place(slot)].stand().is_none()
            && self.group(slot).is_none_or(Group::has_never_held)
    }
}

/// Whether `node` never returns, and was not the process before this one. What such a leader
/// committed with an earlier life of this node has no replica left that could be waited for.
fn is_another_lost_node(context: &Context, node: NodeId) -> bool {
    let members = &context.members;
    members.over.contains(&node) && members.holder_of(placeholder_for(node)) != Some(context.me)
}

/// Whether a leader has a placeholder and an unreachable voter: only the successor can help.
pub(crate) fn needs_successor(around: &Around, group: &Group) -> bool {
    group.is_leader() && group.placeholder().is_some() && has_voter_away(around, group)
}

fn has_voter_away(around: &Around, group: &Group) -> bool {
    let is_away = |voter: &NodeId| {
        !is_placeholder(*voter) && *voter != around.context.me && !around.peers.reaches(*voter)
    };
    group.config().voters.iter().any(is_away)
}
