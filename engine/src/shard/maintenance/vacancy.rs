//! Slots whose leaders are gone for good: who goes on with what is left, and who begins anew.
//! Where copies may lie on disks, [roll calls](super::roll_call) decide that instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_ring::group::{Group, Lane, Presence};
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{Body, Changes, Config, SlotMessage};
use piccolo_schema::time::Moment;

use super::losses::Losses;
use crate::shard::around::Around;
use crate::shard::context::Context;
use crate::shard::context::members::{Calls, Members};
use crate::shard::slots::Slots;
use crate::slot_set::SlotSet;

/// Time for which a slot must have been without a living leader, and nobody have brought it back,
/// before its owner begins it anew with nothing.
const VACANT: Duration = Duration::from_secs(2);

/// That time if the leader is nobody that this node has ever heard of: another life of a member,
/// over before this node came, or a member so new that word of it is still on its way. Longer
/// than the time between two exchanges of all that gossip knows.
const VACANT_STRANGER: Duration = Duration::from_secs(12);

/// What a shard knows of slots that nobody leads.
#[derive(Debug, Default)]
pub(crate) struct Vacancies {
    /// Since when.
    since: BTreeMap<Slot, Moment>,
    /// Who has said that it holds nothing of the slot.
    empty: BTreeMap<Slot, BTreeSet<NodeId>>,
    /// Where others say they stand in a slot that has lost its majority for good.
    survivors: BTreeMap<Slot, BTreeMap<NodeId, Version>>,
}

impl Vacancies {
    /// Whether anybody was asked about a slot.
    #[inline]
    pub(crate) fn asks(&self) -> bool {
        !self.empty.is_empty() || !self.survivors.is_empty()
    }

    /// Whether a slot is known to have lost its majority for good.
    pub(super) fn has_survivors(&self, slot: Slot) -> bool {
        self.survivors.contains_key(&slot)
    }

    fn forget(&mut self, slot: Slot) {
        self.since.remove(&slot);
        self.empty.remove(&slot);
    }

    /// Remembers the slot at `place` if it has lost its majority for good.
    pub(super) fn note_loss(&mut self, slots: &Slots, context: &Context, place: usize) {
        if has_lost_majority(slots, context, place) {
            self.survivors.entry(slots.slot_at(place)).or_default();
        }
    }

    /// Remembers every slot that has lost its majority for good.
    pub(super) fn note_losses(&mut self, slots: &Slots, context: &Context) {
        (0..slots.seats.len()).for_each(|place| self.note_loss(slots, context, place));
    }

    /// Goes on in a new era where a majority is lost for good, and that is for this node to do.
    pub(super) fn go_on_alone(
        &mut self,
        slots: &mut Slots,
        around: &mut Around,
        losses: &mut Losses,
    ) {
        let left = self.survivors.keys().copied();
        for slot in left.filter(|_| around.context.members.majority).collect::<Vec<Slot>>() {
            if !has_lost_majority(slots, &around.context, slots.place(slot)) {
                self.survivors.remove(&slot);
            } else if !calls_roll(&around.context) && self.holds_most(slots, around, slot) {
                revive(slots, around, slot, losses);
            }
        }
    }

    /// Whether none of those who are left holds more of a slot than this node. What only the others
    /// had is gone anyway.
    fn holds_most(&mut self, slots: &mut Slots, around: &mut Around, slot: Slot) -> bool {
        let Some(group) = slots.group(slot) else { return false };
        let (last, Config { voters, learners, .. }) = (group.last(), group.config());
        let leader = group.leader();
        // A learner may have had everything when the last voter went.
        let known = voters.iter().chain(learners);
        let known: Vec<NodeId> = known.filter_map(|id| survivor(&around.context, *id)).collect();
        // Whoever came in by a later config may hold more, too.
        let others = around.peers.ids();
        let others = others.filter(|node| around.presence(*node) != Presence::Away);
        let asked: BTreeSet<NodeId> = known.iter().copied().chain(others).collect();
        let said = self.survivors.entry(slot).or_default();
        let silent = |node: &NodeId| *node != around.context.me && !said.contains_key(node);
        let silent: Vec<NodeId> = asked.into_iter().filter(silent).collect();
        if !silent.is_empty() {
            ask_where(around, slot, &silent);
            return false;
        }
        // Of those who hold the same, who leads, and may serve still; then whoever comes first in
        // the config that they share.
        let rank = |node| {
            let place = known.iter().position(|other| *other == node).unwrap_or(known.len());
            if node == leader { 0 } else { 1 + place }
        };
        let mine = rank(around.context.me);
        let first = said.iter().all(|(node, at)| *at < last || *at == last && rank(*node) > mine);
        // If it is another's turn, all are asked again: they may come further.
        said.clear();
        let place = slots.place(slot);
        let mut free = false;
        if first {
            // As for a vote: nobody may count on this node any more as a supporter of the leader
            // before.
            slots.with_group(around, place, |group, support, out| {
                free = group.is_free(support, out);
            });
        }
        free
    }

    /// Slots that should be led here, and whose leader is gone with the only copy, begin anew.
    pub(super) fn claim(
        &mut self,
        slots: &mut Slots,
        around: &mut Around,
        missing: &SlotSet,
        losses: &mut Losses,
    ) {
        let now = around.context.now.moment;
        if !around.context.members.majority
            || !around.context.wish.settled
            || calls_roll(&around.context)
            || somebody_is_away(around)
        {
            self.since.clear();
            self.empty.clear();
            return;
        }
        // Those found before, too: they may be led by now, and are forgotten then.
        let known = self.since.keys().copied();
        let suspects: BTreeSet<Slot> = known.chain(missing.iter()).collect();
        for slot in suspects {
            let Some(wait) = vacant_for(slots, around, slot) else {
                self.forget(slot);
                continue;
            };
            let since = *self.since.entry(slot).or_insert(now);
            if now.since(since) >= wait && self.nobody_holds(around, slot) {
                self.forget(slot);
                begin_anew(slots, around, slot, losses);
            }
        }
    }

    /// Whether every other member has said that it holds nothing of a slot that may have several
    /// copies. Asks those who have not: a slot must never begin anew beside a copy of it, whatever
    /// keeps that from being led.
    fn nobody_holds(&mut self, around: &mut Around, slot: Slot) -> bool {
        if !has_copies(&around.context) {
            return true;
        }
        let empty = self.empty.entry(slot).or_default();
        let asked = around.peers.ids().filter(|node| !empty.contains(node));
        let asked: Vec<NodeId> = asked.collect();
        ask_where(around, slot, &asked);
        asked.is_empty()
    }

    /// Takes in what somebody says of a slot that nobody leads.
    pub(crate) fn hear(&mut self, slots: &Slots, from: NodeId, message: &SlotMessage) {
        let SlotMessage { slot, era, ref body, .. } = *message;
        let Body::Ack { last, member, .. } = *body else { return };
        let group = slots.group(slot);
        if let Some(said) = self.survivors.get_mut(&slot) {
            // What is held of an earlier era is void.
            let counts = member && group.is_some_and(|group| group.era() <= era);
            said.insert(from, if counts { last } else { Version::ZERO });
        }
        let Some(empty) = self.empty.get_mut(&slot) else { return };
        if member && last > Version::ZERO {
            // It will be led from there; else it is looked at again after the same time.
            self.forget(slot);
        } else {
            empty.insert(from);
        }
    }
}

/// Whether so many voters of the slot at `place` will never come back that it cannot go on by
/// votes.
fn has_lost_majority(slots: &Slots, context: &Context, place: usize) -> bool {
    let Some(group) = &slots.seats[place].group else { return false };
    let Config { voters, .. } = group.config();
    let left = voters.iter().filter_map(|voter| survivor(context, *voter)).count();
    group.last() > Version::ZERO && left < group.config().majority()
}

/// The node behind an id in a config, unless there is none or it is gone for good.
fn survivor(context: &Context, id: NodeId) -> Option<NodeId> {
    context.members.holder_of(id).filter(|node| !never_returns(context, *node))
}

/// Whether a node is taken to be gone for good. Where slots have one copy it is enough that it
/// has been dead for long: they are caches, and better empty than away. Where they have more it
/// must be known, or what it holds, and acknowledges perhaps, would be given up.
fn never_returns(context: &Context, node: NodeId) -> bool {
    let Members { gone, over, .. } = &*context.members;
    if has_copies(context) { over.contains(&node) } else { gone.contains(&node) }
}

fn calls_roll(context: &Context) -> bool {
    context.members.roll.calls != Calls::Never
}

/// Whether slots are to have several copies.
fn has_copies(context: &Context) -> bool {
    context.wish.placement.replicas() > 1
}

/// Whether a member is away who may come back with copies that nobody else has.
fn somebody_is_away(around: &Around) -> bool {
    has_copies(&around.context)
        && (around
            .context
            .members
            .gone
            .iter()
            .any(|node| !around.context.members.over.contains(node))
            || around.peers.ids().any(|node| !around.peers.reaches(node)))
}

/// Leads on with what this replica holds, since the others are gone for good.
fn revive(slots: &mut Slots, around: &mut Around, slot: Slot, losses: &mut Losses) {
    let place = slots.place(slot);
    let heard = (slots.routes.get(slot).era, slots.routes.get(slot).term);
    let keys = slots.seats[place].table.len();
    // The others may have committed writes while this node was cut off, and it cannot tell.
    losses.may_lack_writes(&mut around.context, slot, keys);
    slots.revive(around, place, heard);
}

/// How long a slot must have been without a living leader before it begins anew here; `None` if
/// it is another's, or has one.
fn vacant_for(slots: &Slots, around: &Around, slot: Slot) -> Option<Duration> {
    // A replica without a vote cannot go on by itself.
    let voteless = |group: &Group| !group.is_leader() && !group.has_vote();
    let mine = around.context.wish.placement.primary(slot) == Some(around.context.me)
        && slots.group(slot).is_none_or(voteless);
    match slots.routes.get(slot).leader {
        leader if !mine || leader == around.context.me => None,
        leader if never_returns(&around.context, leader) => Some(VACANT),
        leader if around.peers.contains(leader) => None,
        _ => Some(VACANT_STRANGER),
    }
}

/// Asks these nodes where they stand in a slot.
fn ask_where(around: &mut Around, slot: Slot, nodes: &[NodeId]) {
    for to in nodes {
        // Of no reign at all: who holds the slot says where it stands, who does not says so.
        let (prev, committed, changes) = (Version::ZERO, Version::ZERO, Changes::new());
        let body = Body::Append { prev, committed, changes };
        let message = SlotMessage { slot, era: Era(0), term: Term(0), body };
        around.peers.send(*to, Lane::Ordinary, message);
    }
}

fn begin_anew(slots: &mut Slots, around: &mut Around, slot: Slot, losses: &mut Losses) {
    let place = slots.place(slot);
    if slots.seats[place].group.is_some() {
        slots.discard(around, place);
    }
    let route = *slots.routes.get(slot);
    // A creator that was never heard of again may lead it in the first era.
    let era = route.era.max(Era::FIRST);
    around.context.counters.slots_lost += 1;
    losses.begins(slot, around.context.now.moment);
    slots.begin(around, slot, Some((era, route.term)));
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::{Now, UnixMillis};

    use crate::shard::testing::leader;

    /// Clients keep versions for longer than a cluster lives, and ask by them whether an entry is
    /// still the same.
    #[test]
    fn a_cluster_that_begins_later_writes_no_version_of_one_before() {
        let wall = UnixMillis(1_800_000_000_000);
        let versions = [0, 5, 3_600_000].map(|later| {
            let shard = leader(Now { wall: UnixMillis(wall.0 + later), ..Now::default() });
            let last = |place: usize| shard.slots.seats[place].group.as_ref().unwrap().last();
            (0..shard.slots.seats.len()).map(last).max().unwrap()
        });
        assert!(versions.is_sorted() && versions[0] < versions[1], "{versions:?}");
        assert!(versions[1].packed() - versions[0].packed() > 500_000, "{versions:?}");
    }
}
