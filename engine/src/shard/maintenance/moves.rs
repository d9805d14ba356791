//! Slots on their way to where they should be.
//!
//! Every leader compares its slot's replicas with those wished for and takes the next single
//! step, within a budget of slots and bytes. What keeps keys safe does not wait for others: a slot
//! that has fewer copies than it could have, and whatever a node holds that leaves. A slot in
//! which a write waits for the second copy is *hurried*: it waits for neither pace nor ring.

use std::time::Duration;

use piccolo_ring::group::{ANY_RING, Cursor, Presence, Step};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::FRAME_BYTES_AIM;
use piccolo_schema::slot_message::Records;
use piccolo_schema::time::Moment;

use super::move_queue::MoveQueue;
use super::repeats::REPEAT;
use crate::shard::around::Around;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::slot_set::SlotSet;
use crate::store::record;

/// Slots that a turn looks at, whether they should move, at most: some tenths of a millisecond.
const LOOKS_MAX: usize = 256;

/// Bytes of entries that one turn puts into snapshots at most: about a millisecond of copying.
const TURN_BYTES_MAX: usize = 512 << 10;

/// Bytes of entries in one piece of a snapshot.
const PIECE_BYTES_AIM: usize = 64 << 10;

/// Time from when slots on the move take steps to when they take the next ones. Those of many slots
/// share turns, frames and calls of the system then: a third less work for each key. A longer time
/// saves nothing more, and clients wait longer.
const STEPS: Duration = Duration::from_millis(2);

/// Time for which snapshots wait for a node that is full.
const ROOM_PATIENCE: Duration = Duration::from_millis(500);

/// The slots of a shard that move, and those that wait to.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    under_way: Vec<Slot>,
    /// Those of them that are hurried.
    hurried: SlotSet,
    /// The index from which on the next slot is hurried: each has its turn.
    hurried_next: usize,
    pub(crate) queue: MoveQueue,
    /// Bytes of entries that may still go into snapshots in this turn.
    bytes_left: usize,
    /// When snapshots go on, for one turn, though the node that gets them is full.
    room_due: Moment,
}

impl Moves {
    /// Number of slots on the move.
    #[inline]
    pub(crate) fn under_way(&self) -> usize {
        self.under_way.len()
    }

    /// Has a slot looked at if it should move, and does not.
    pub(super) fn note_stray(&self, slots: &mut Slots, around: &Around, slot: Slot) {
        let strays = slots.step_of(around, slot).is_some_and(|step| step != Step::Settled);
        if strays && !self.under_way.contains(&slot) {
            slots.marks.wishes.insert(slot);
        }
    }

    /// Does what is due. Returns whether a move has come to its end.
    #[inline]
    pub(super) fn tend(&mut self, slots: &mut Slots, around: &mut Around) -> bool {
        if !slots.marks.wishes.is_empty() && around.context.wish.settled {
            self.sort_wishes(slots, around);
        }
        (self.is_busy(slots) || self.queue.has_next()) && self.take_steps(slots, around)
    }

    #[inline]
    fn is_busy(&self, slots: &Slots) -> bool {
        !self.under_way.is_empty() || !slots.marks.awaited.is_empty()
    }

    /// Takes the next steps of slots on the move, and begins with others while there is room.
    fn take_steps(&mut self, slots: &mut Slots, around: &mut Around) -> bool {
        let now = around.context.now.moment;
        self.queue.woken = now < self.queue.due;
        if self.queue.woken {
            return false;
        }
        self.queue.due = now + STEPS;
        self.hurry(slots, around);
        if around.context.wish.settled {
            self.begin_moves(slots, around);
        }
        let before = self.under_way.len();
        for index in (0..before).rev() {
            let slot = self.under_way[index];
            if !self.move_on(slots, around, slot) {
                self.under_way.swap_remove(index);
                around.context.counters.moved += 1;
                self.queue.openings.remove(&slot);
                self.hurried.remove(slot);
            }
        }
        self.bytes_left = TURN_BYTES_MAX;
        self.queue.hurries = false;
        // Another one first each time, so that a large slot does not starve the others.
        let first = self.under_way.len().min(1);
        self.under_way.rotate_left(first);
        for index in 0..self.under_way.len() {
            self.send_snapshots(slots, around, self.under_way[index]);
        }
        if self.bytes_left == 0 {
            self.queue.due = now + STEPS / 2;
        }
        self.under_way.len() < before
    }

    /// Finds out which slots should move, and which of them cannot wait.
    fn sort_wishes(&mut self, slots: &mut Slots, around: &Around) {
        for _ in 0..LOOKS_MAX {
            let Some(slot) = slots.marks.wishes.pop() else { return };
            let step = slots.step_of(around, slot).filter(|step| *step != Step::Settled);
            let Some(step) = step.filter(|_| !self.under_way.contains(&slot)) else { continue };
            if self.is_blocked(slots, around, slot, step) {
                self.queue.blocked.push(slot);
            } else if is_urgent(slots, around, slot) {
                self.queue.patient.remove(slot);
                self.queue.urgent.insert(slot);
            } else if !self.queue.urgent.contains(slot) {
                self.queue.patient.insert(slot);
            }
        }
    }

    /// Begins with slots in which writes wait, in room of their own.
    fn hurry(&mut self, slots: &mut Slots, around: &Around) {
        for _ in 0..LOOKS_MAX {
            let awaited = &mut slots.marks.awaited;
            let next = awaited.first_from(self.hurried_next).or_else(|| awaited.first_from(0));
            let Some(slot) = next.filter(|_| self.hurried.len() < self.queue.slots_max) else {
                return;
            };
            awaited.remove(slot);
            self.hurried_next = slot.index() + 1;
            let can_go =
                |step| step != Step::Settled && !self.is_blocked(slots, around, slot, step);
            if slots.lacks_copy(slot) && slots.step_of(around, slot).is_some_and(can_go) {
                self.hurried.insert(slot);
                self.queue.urgent.remove(slot);
                self.queue.patient.remove(slot);
                if !self.under_way.contains(&slot) {
                    self.under_way.push(slot);
                }
            }
        }
    }

    /// Begins with slots that wait. Each kind has room of its own: those that may take long, since
    /// their bytes are limited, must not hold up those that cannot wait.
    fn begin_moves(&mut self, slots: &Slots, around: &Around) {
        if !self.queue.has_next() {
            return;
        }
        let paced = || self.under_way.iter().filter(|slot| !self.hurried.contains(**slot));
        let urgent = paced().filter(|slot| is_urgent(slots, around, **slot)).count();
        let patient = paced().count() - urgent;
        self.queue.begin(urgent, patient, around.context.now.moment, &mut self.under_way);
    }

    /// Takes steps of one slot until it has to wait for an answer. Returns false if there are no
    /// more, or if the next one has to wait for a node that cannot be reached: that may take long,
    /// and must not hold up slots that move elsewhere.
    fn move_on(&mut self, slots: &mut Slots, around: &mut Around, slot: Slot) -> bool {
        let (place, is_hurried) = (slots.place(slot), self.hurried.contains(slot));
        loop {
            let Some(step) = slots.step_of(around, slot) else { return false };
            match step {
                Step::Settled => return false,
                Step::Wait => return true,
                step if self.is_blocked(slots, around, slot, step) => {
                    self.queue.blocked.push(slot);
                    return false;
                }
                Step::Resync(_) => return true,
                // It has its copies, and makes room for the next. The lead may move later.
                Step::Transfer(_) if is_hurried && !around.context.wish.settled => return false,
                Step::Learn(_) | Step::Promote(_) | Step::Transfer(_)
                    if !around.context.wish.settled && !is_hurried =>
                {
                    return true;
                }
                step => {
                    if matches!(step, Step::Learn(_)) {
                        self.queue.adds_copy(around.context.now.moment);
                    }
                    slots.marks.unsettled.insert(slot);
                    let adds_successor =
                        slots.successor(around, place).map(Step::Learn) == Some(step);
                    if !(adds_successor && slots.pass_vote(around, place)) {
                        slots.with_group(around, place, |group, _, out| group.take_step(step, out));
                    }
                }
            }
        }
    }

    /// Whether a step needs a node that cannot be reached now, or comes too early.
    fn is_blocked(&self, slots: &Slots, around: &Around, slot: Slot, step: Step) -> bool {
        match step {
            Step::Transfer(to) if self.queue.is_gift_of(slot, to) => true,
            Step::Learn(node) if slots.awaits_succession(around, slot, node) => true,
            Step::Learn(node) | Step::Resync(node) | Step::Promote(node) | Step::Transfer(node) => {
                around.presence(node) == Presence::Away
                    || slots.is_too_new_for(&around.context, slot, node)
            }
            // The slot stops serving with this step. A follower that is only slow is waited for.
            Step::Reserve { informs: true, .. } => {
                let Context { members, me, .. } = &around.context;
                let owners = slots.owners(&around.context, slot);
                owners.iter().any(|owner| owner != me && !members.is_down(*owner))
            }
            Step::Settled | Step::Wait | Step::Remove(_) | Step::Reserve { .. } => false,
        }
    }

    /// Opens snapshots that are needed and sends what the budget and the links have room for.
    fn send_snapshots(&mut self, slots: &mut Slots, around: &mut Around, slot: Slot) {
        let place = slots.place(slot);
        let Some(group) = &slots.seats[place].group else { return };
        let lacking: Vec<NodeId> = group.lacking().collect();
        // Who leaves gives its slots to whoever is there, though the others have a place for the
        // dead on their ring. Nor do writes wait until all see the same ring, which takes until the
        // end of a grace if the receiver has never seen the member that is down.
        let holds_writes_up = self.hurried.contains(slot)
            || slots.lacks_copy(slot)
            || lacking.iter().any(|node| group.config().has_voter(*node));
        let ring = if around.context.wish.leaving || holds_writes_up {
            ANY_RING
        } else {
            around.context.wish.placement.digest()
        };
        if lacking.is_empty() && group.snapshots().next().is_none() {
            return;
        }
        let urgent = is_urgent(slots, around, slot);
        for node in lacking {
            if around.peers.has_bulk_room(node)
                && !self.opened_just_now(&around.context, slot, node)
            {
                self.queue.openings.insert(slot, (node, around.context.now.moment));
                around.context.counters.snapshots += 1;
                let number = around.context.counters.snapshots;
                slots.with_group(around, place, |group, _, out| {
                    group.open_snapshot(node, number, ring, out);
                });
            }
        }
        let Some(group) = &slots.seats[place].group else { return };
        let open: Vec<_> = group.snapshots().collect();
        for (node, _, cursor) in open {
            self.send_pieces(slots, around, place, node, cursor, urgent);
        }
    }

    /// Goes on with one snapshot for as long as it may.
    fn send_pieces(
        &mut self,
        slots: &mut Slots,
        around: &mut Around,
        place: usize,
        node: NodeId,
        cursor: Cursor,
        urgent: bool,
    ) {
        if self.waits_for_room(&around.context, node) {
            return;
        }
        let (now, mut from) = (around.context.now.moment, Some(cursor));
        while let Some(cursor) =
            from.filter(|_| self.bytes_left > 0 && around.peers.has_bulk_room(node))
        {
            if !urgent && !self.queue.pace.allows(now) {
                return;
            }
            let before = around.context.counters.snapshot_bytes;
            from = self.send_piece(slots, around, place, node, cursor);
            if urgent {
                self.queue.hurries = true;
                self.queue.pace.give_way(now);
            } else {
                self.queue.pace.spend(around.context.counters.snapshot_bytes - before, now);
            }
        }
    }

    /// Whether a node is full and has room made, which takes longer than slots would to come. Room
    /// is made by news of how full it is: so a little goes on all the same.
    fn waits_for_room(&mut self, context: &Context, node: NodeId) -> bool {
        let (policy, now) = (context.memory.policy, context.now.moment);
        if !context.members.is_full(node) || !policy.evicts() || policy.is_volatile() {
            return false;
        }
        if self.room_due <= now {
            self.room_due = now + ROOM_PATIENCE;
        }
        self.room_due < now + ROOM_PATIENCE
    }

    /// Whether a snapshot for the same node was begun a moment ago: it was refused or lost, and the
    /// next one may be. A ring that the other end does not see yet takes a while to get there.
    fn opened_just_now(&self, context: &Context, slot: Slot, node: NodeId) -> bool {
        self.queue
            .openings
            .get(&slot)
            .is_some_and(|(to, at)| *to == node && context.now.moment.since(*at) < REPEAT)
    }

    fn send_piece(
        &mut self,
        slots: &mut Slots,
        around: &mut Around,
        place: usize,
        node: NodeId,
        cursor: Cursor,
    ) -> Option<Cursor> {
        let mut records = Vec::new();
        let next = slots.seats[place].table.write_piece(
            &around.context.hasher,
            cursor,
            PIECE_BYTES_AIM,
            &mut records,
        );
        self.bytes_left = self.bytes_left.saturating_sub(records.len() + 64);
        around.context.counters.snapshot_bytes += records.len() as u64;
        let mut records = Records::from(records);
        slots.with_group(around, place, |group, _, out| {
            // One key may have long values in several databases, and a cursor cannot part them.
            while let Some(bytes) = record::parting(&records, FRAME_BYTES_AIM) {
                group.send_piece(node, records.split_to(bytes), Some(cursor), out);
            }
            group.send_piece(node, records, next, out);
        });
        next
    }

    /// When moves next have work, or repetitions, which have at `resume`.
    pub(crate) fn deadline(&self, slots: &Slots, context: &Context, resume: Moment) -> Moment {
        let now = context.now.moment;
        if self.is_busy(slots) {
            let due = self.queue.due;
            // Whatever moves without sending much goes on by the answers of others.
            let waits = !self.queue.woken && !self.queue.hurries && !self.queue.pace.allows(now);
            return if waits { self.queue.pace.deadline().max(due).min(resume) } else { due };
        }
        if !context.wish.settled {
            resume
        } else if !slots.marks.wishes.is_empty() {
            now
        } else if self.queue.has_next() {
            self.queue.starts.deadline().max(self.queue.due).min(resume)
        } else {
            resume
        }
    }
}

/// Whether keys could be lost while a slot led here waits to move: it has fewer copies than
/// there are nodes for, or this node goes and takes along what it still holds.
fn is_urgent(slots: &Slots, around: &Around, slot: Slot) -> bool {
    let is_here = |node| around.presence(node) == Presence::Here;
    let group = slots.group(slot);
    let copies = group.map_or(0, |group| group.copies(&is_here));
    around.context.wish.leaving || copies < slots.owners(&around.context, slot).len()
}
