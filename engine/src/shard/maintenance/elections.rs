//! Slots without a leader: when the replica here stands.
//!
//! The first live voter in the order of placement stands as soon as the leader is silent, the next
//! one a little later, so that they do not share the votes.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_ring::group::Group;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use crate::shard::around::Around;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::shard::slots::successor::needs_successor;

/// How much later than the one before it each voter stands. Many times what an election takes.
const RANK: Duration = Duration::from_millis(150);

/// Time that a slot may be without a leader known here, though nobody is silent: a new one is on
/// its way, or words were lost.
const PATIENCE: Duration = Duration::from_millis(300);

/// A replica that stands in vain waits twice as long each time, up to more than a second.
const DOUBLINGS_MAX: u32 = 2;

/// Elections that a shard begins in one turn at most: about a millisecond. The next turn goes on.
const STANDS_MAX: usize = 1024;

/// How long a replica waits at most until there is room on the links to stand: a node that reads
/// nothing must not keep others from being elected.
const HELD_UP_MAX: Duration = Duration::from_secs(1);

/// What a shard knows of leaders that are gone.
#[derive(Debug, Default)]
pub(super) struct Elections {
    /// Slots without a leader: when the replica here stands, and how often it has in vain.
    due: BTreeMap<Slot, (Moment, u32)>,
    /// In some of them it may be time.
    pub(super) goes_on: bool,
}

impl Elections {
    /// Stands where it is time, in as many slots as a turn and the links have time for.
    pub(crate) fn hold(&mut self, slots: &mut Slots, around: &mut Around) {
        let (now, crowded) = (around.context.now.moment, around.peers.crowded());
        let held_up = |slot: Slot| {
            let group = slots.group(slot);
            group.is_some_and(|group| crowded.iter().any(|node| group.config().has_voter(*node)))
        };
        let is_due = |(slot, (at, _)): &(&Slot, &(Moment, u32))| {
            *at <= now && (now.since(*at) > HELD_UP_MAX || crowded.is_empty() || !held_up(**slot))
        };
        let due = self.due.iter().filter(is_due);
        // Where this node comes first before all others, or two would stand in the same slots.
        let mut due: Vec<(Moment, Slot)> = due.map(|(slot, (at, _))| (*at, *slot)).collect();
        due.sort_unstable();
        self.goes_on = due.len() > STANDS_MAX;
        for (_, slot) in due.into_iter().take(STANDS_MAX) {
            let tries = self.due.remove(&slot).map_or(0, |(_, tries)| tries);
            let place = slots.place(slot);
            if slots.seats[place].group.as_ref().is_some_and(|group| lacks_leader(around, group)) {
                // The answers may be as late as it takes all slots to ask.
                let pause =
                    (PATIENCE + jitter(&around.context, slot)) * (1 << tries.min(DOUBLINGS_MAX));
                self.due.insert(slot, (now + pause, tries + 1));
                slots.pass_vote(around, place);
                slots.with_group(around, place, |group, support, out| group.stand(support, out));
            }
        }
    }

    /// A node has fallen silent that may have led the slot at `place`, or followed there.
    pub(super) fn lost_sight(
        &mut self,
        slots: &mut Slots,
        around: &mut Around,
        place: usize,
        node: NodeId,
    ) {
        let slot = slots.slot_at(place);
        let Some(group) = &slots.seats[place].group else { return };
        if group.is_leader() {
            if needs_successor(around, group) {
                slots.marks.unsettled.insert(slot);
            }
            let (alone, votes) = (group.is_alone(), group.config().has_voter(node));
            slots.with_group(around, place, |group, _, _| group.break_off(node));
            if !alone && votes {
                go_on_without_the_silent(slots, around, place);
            }
        } else if group.leader() == node {
            slots.marks.unsettled.insert(slot);
            if lacks_leader(around, group) {
                let at = around.context.now.moment + RANK * rank(around, group);
                self.plan(slot, at);
            }
        }
    }

    /// Plans to stand in a slot whose replica has just lost its leader.
    pub(super) fn lost_leader(&mut self, slots: &Slots, around: &Around, slot: Slot) {
        let Some(group) = slots.group(slot) else { return };
        if !self.due.contains_key(&slot) && lacks_leader(around, group) {
            let at = around.context.now.moment + PATIENCE + RANK * rank(around, group);
            self.plan(slot, at);
        }
    }

    /// The replica of a slot has said yes to another one, which has some time now to win. Else
    /// both would stand where words take longer than the time between their ranks, and share the
    /// votes.
    pub(super) fn give_way(&mut self, context: &Context, slot: Slot) {
        let at = context.now.moment + PATIENCE + jitter(context, slot);
        if let Some((planned, _)) = self.due.get_mut(&slot) {
            *planned = at.max(*planned);
        }
    }

    /// The replica here stands at this time, unless it was to do so earlier.
    fn plan(&mut self, slot: Slot, at: Moment) {
        let (planned, _) = self.due.entry(slot).or_insert((at, 0));
        *planned = at.min(*planned);
    }
}

/// Lets a leader whose voters are silent go on without them, if it may.
pub(super) fn go_on_without_the_silent(slots: &mut Slots, around: &mut Around, place: usize) {
    if slots.seats[place].group.as_ref().is_some_and(|group| needs_successor(around, group)) {
        slots.pass_vote(around, place);
    }
    let newcomers = voters_before_first_heartbeat(slots, around, place);
    let supporters = std::mem::take(&mut around.peers.silence.supporters);
    let mut gone_on = false;
    slots.with_group(around, place, |group, _, out| {
        let is_silent = |node| !supporters.contains(&node) && !newcomers.contains(&node);
        gone_on = group.go_on_without(&is_silent, out);
    });
    around.peers.silence.supporters = supporters;
    if gone_on {
        // Whoever lost its vote gets it again, however soon it is heard of.
        slots.marks.wishes.insert(slots.slot_at(place));
    }
}

/// Voters that answer but do not support this node yet. Where two voters are required, to take the
/// vote of one of them back would fail the writes in flight.
fn voters_before_first_heartbeat(slots: &Slots, around: &Around, place: usize) -> Vec<NodeId> {
    let group = slots.seats[place].group.as_ref().filter(|_| slots.needs_two_voters());
    let is_new = |node: &NodeId| {
        !around.peers.silence.supporters.contains(node)
            && around.peers.reaches(*node)
            && around.context.members.node(*node).is_some_and(|it| it.state < State::Suspect)
    };
    group.iter().flat_map(|group| &group.config().voters).copied().filter(is_new).collect()
}

/// Whether a replica here should stand, as far as can be seen.
fn lacks_leader(around: &Around, group: &Group) -> bool {
    let leader = group.leader();
    let gone = |node| !around.peers.contains(node);
    !group.is_leader()
        && group.has_vote()
        && (!leader.is_some() || around.peers.silence.is_silent(leader) || gone(leader))
}

/// How many live voters come before this one: in the order of placement, others behind.
fn rank(around: &Around, group: &Group) -> u32 {
    let owners = around.context.wish.placement.owners(group.slot());
    let voters = &group.config().voters;
    let others = voters.iter().filter(|voter| !owners.contains(voter));
    let order = owners.iter().filter(|owner| voters.contains(owner)).chain(others);
    let mut live = order.filter(|node| !around.peers.silence.is_silent(**node));
    live.position(|node| *node == around.context.me).unwrap_or(voters.len()) as u32
}

/// Up to as much as a rank, another one each time and on each node.
fn jitter(context: &Context, slot: Slot) -> Duration {
    let drawn = context.now.moment.0 ^ context.me.0 as u64 ^ u64::from(slot.number());
    RANK * (drawn.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u32 / 256
}
