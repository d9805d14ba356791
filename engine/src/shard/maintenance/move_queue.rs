//! Slots that are to move, and what they wait for: room among those under way, and bytes.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use crate::slot_set::SlotSet;

/// Time for which a lead is not given back to whom it came from. Whoever gives it away may be about
/// to stop, and the news of that takes longer than the lead itself.
const GIFT_KEPT: Duration = Duration::from_secs(2);

/// What moves may take of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MoveBudget {
    /// Slots under way at once at most, shared out over the shards: each moves at least one.
    pub slots_max: u32,
    /// Bytes of entries sent in a second at most, by all shards together; 0 for no limit.
    pub bytes_per_second: u64,
    /// What each shard takes on in a second at most: one for each slot that it begins with, and one
    /// more for each copy; 0 for no limit.
    pub steps_per_second: u64,
}

impl Default for MoveBudget {
    /// That of a node with one shard.
    fn default() -> Self {
        Self {
            slots_max: Self::SLOTS_EACH,
            bytes_per_second: 0,
            steps_per_second: Self::STEPS_PER_SECOND,
        }
    }
}

impl MoveBudget {
    /// Slots under way for each shard, unless told otherwise. Enough to keep a link full while
    /// steps wait for their round trips; few enough that a slot is on the move for milliseconds
    /// only.
    pub const SLOTS_EACH: u32 = 64;

    /// Unless told otherwise. A copy of a small slot costs all nodes some 200 us, most of it for
    /// the steps and not for the keys: with no limit a cluster of small slots has no time for its
    /// clients until all is in place.
    pub const STEPS_PER_SECOND: u64 = 4000;

    /// The part of one of so many shards.
    fn part(self, shards: u16) -> Self {
        let shards = u32::from(shards);
        Self {
            slots_max: self.slots_max.div_ceil(shards).max(1),
            bytes_per_second: self.bytes_per_second.div_ceil(shards.into()),
            ..self
        }
    }
}

/// Slots of a shard that are to move, or may have to.
#[derive(Debug)]
pub(crate) struct MoveQueue {
    /// Their next step needs a node that cannot be reached: looked at again now and then.
    pub(crate) blocked: Vec<Slot>,
    /// For whom, and when, a snapshot of a slot on the move was begun last.
    pub(crate) openings: BTreeMap<Slot, (NodeId, Moment)>,
    /// Who gave the lead of a slot to the replica here, and when, if that was a moment ago.
    pub(crate) gifts: BTreeMap<Slot, (NodeId, Moment)>,
    /// Those that cannot wait: keys could be lost meanwhile.
    pub(crate) urgent: SlotSet,
    /// Those that only have a better place.
    pub(crate) patient: SlotSet,
    /// An operator has those of the second kind wait.
    pub(crate) paused: bool,
    /// Of either kind under way at once at most.
    pub(crate) slots_max: usize,
    /// Of either kind begun, and copies made.
    pub(crate) starts: Throttle,
    /// Bytes of entries sent.
    pub(crate) pace: Throttle,
    /// Something that cannot wait was sent with the last steps.
    pub(crate) hurries: bool,
    /// When slots on the move take their next steps.
    pub(crate) due: Moment,
    /// The shard had a turn since the last steps: something may have come that asks for others.
    pub(crate) woken: bool,
}

impl Default for MoveQueue {
    fn default() -> Self {
        let mut queue = Self {
            blocked: Vec::new(),
            openings: BTreeMap::new(),
            gifts: BTreeMap::new(),
            urgent: SlotSet::default(),
            patient: SlotSet::default(),
            paused: false,
            slots_max: 0,
            starts: Throttle::default(),
            pace: Throttle::default(),
            hurries: false,
            due: Moment(0),
            woken: false,
        };
        queue.limit(MoveBudget::default(), 1);
        queue
    }
}

impl MoveQueue {
    /// Keeps to a part of what the node may spend.
    pub(crate) fn limit(&mut self, budget: MoveBudget, shards: u16) {
        let MoveBudget { slots_max, bytes_per_second, steps_per_second } = budget.part(shards);
        self.starts.per_second = steps_per_second;
        self.slots_max = slots_max as usize;
        // What was sent under the limit before may be paid for only minutes from now.
        self.pace = Throttle::of(bytes_per_second);
    }

    /// Whether `node` gave the lead of the slot to the replica here a moment ago.
    pub(super) fn is_gift_of(&self, slot: Slot, node: NodeId) -> bool {
        self.gifts.get(&slot).is_some_and(|(from, _)| *from == node)
    }

    /// Whether a slot waits that may begin as soon as there is room.
    pub(super) fn has_next(&self) -> bool {
        !self.urgent.is_empty() || !self.patient.is_empty() && !self.paused
    }

    /// Takes out the slots that may begin now, those that cannot wait first. So many of either kind
    /// are under way.
    pub(crate) fn begin(
        &mut self,
        urgent: usize,
        patient: usize,
        now: Moment,
        moves: &mut Vec<Slot>,
    ) {
        let patient_max = if self.paused { 0 } else { self.slots_max };
        let kinds = [
            (&mut self.urgent, self.slots_max.saturating_sub(urgent)),
            (&mut self.patient, patient_max.saturating_sub(patient)),
        ];
        for (slots, room) in kinds {
            for _ in 0..room {
                if !self.starts.allows(now) {
                    return;
                }
                let Some(slot) = slots.pop() else { break };
                self.starts.spend(1, now);
                moves.push(slot);
            }
        }
    }

    /// A slot that moves gets one copy more.
    pub(super) fn adds_copy(&mut self, now: Moment) {
        self.starts.spend(COPY_EFFORT, now);
    }

    /// Slots that wait for their turn to move.
    pub(crate) fn waiting(&self) -> usize {
        self.urgent.len() + self.patient.len()
    }

    /// Has all that could wait looked at again: nodes that have copies may have died.
    pub(super) fn sort_again(&self, wishes: &mut SlotSet) {
        wishes.extend(self.patient.iter());
    }

    /// Has those looked at again that were blocked, by a node or since their lead was a gift.
    pub(super) fn retry(&mut self, wishes: &mut SlotSet, now: Moment) {
        self.gifts.retain(|_, (_, at)| now.since(*at) < GIFT_KEPT);
        wishes.extend(self.blocked.drain(..));
    }

    /// Forgets what was to move: all slots are looked at anew.
    pub(crate) fn clear(&mut self) {
        self.blocked.clear();
        self.urgent.clear();
        self.patient.clear();
    }
}

/// What a copy takes beside a slot that only gets another leader, which costs little and which
/// whoever stops has to wait for.
const COPY_EFFORT: u64 = 1;

/// How far ahead of its rate a shard may send: steps come two milliseconds apart or more, and a
/// piece of a snapshot may take less.
const AHEAD: Duration = Duration::from_millis(10);

/// A token bucket, kept as the time at which it is full again.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// Bytes or slots; 0 for no limit.
    per_second: u64,
    /// When everything so far has had its time.
    paid: Moment,
}

impl Throttle {
    /// A rate of so many in a second.
    fn of(per_second: u64) -> Self {
        Self { per_second, ..Self::default() }
    }

    /// Whether something may go now, however much it is: what comes next waits for it.
    pub(super) fn allows(&self, now: Moment) -> bool {
        self.paid <= now + AHEAD
    }

    /// So many bytes or slots have gone.
    pub(super) fn spend(&mut self, count: u64, now: Moment) {
        let micros = count.saturating_mul(1_000_000).checked_div(self.per_second);
        if let Some(micros) = micros {
            self.paid = self.paid.max(now) + Duration::from_micros(micros);
        }
    }

    /// Something is sent that could not wait. What can waits until that is out, but not for as long
    /// as the rate would have it: there may be very much of it.
    pub(super) fn give_way(&mut self, now: Moment) {
        if self.per_second > 0 {
            self.paid = self.paid.max(now + 2 * AHEAD);
        }
    }

    /// When [`Self::allows`] next says yes.
    pub(crate) fn deadline(&self) -> Moment {
        self.paid - AHEAD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends pieces whenever that is allowed, in turns of a millisecond, for a second.
    fn sent_in_a_second(pace: &mut Throttle, piece: usize) -> usize {
        let turns = (0..1000).map(|turn| Moment(7) + Duration::from_millis(turn));
        turns.fold(0, |sent, now| {
            let mut sent = sent;
            while pace.allows(now) {
                pace.spend(piece as u64, now);
                sent += piece;
            }
            sent
        })
    }

    #[test]
    fn bytes_go_out_at_the_rate_whatever_the_size_of_a_piece() {
        for (rate, piece) in [(100 << 20, 64 << 10), (1 << 20, 64 << 10), (1 << 20, 128)] {
            let mut pace = Throttle::of(rate);
            let sent = sent_in_a_second(&mut pace, piece) as u64;
            assert!(sent >= rate * 99 / 100, "{rate} bytes a second: {sent}");
            assert!(sent <= rate * 102 / 100 + piece as u64, "{rate} bytes a second: {sent}");
        }
    }

    #[test]
    fn a_value_larger_than_the_rate_goes_out_and_is_waited_for() {
        let mut pace = Throttle::of(1 << 20);
        let now = Moment(0);
        assert!(pace.allows(now));
        pace.spend(3 << 20, now);
        assert!(!pace.allows(now + Duration::from_millis(2900)));
        assert!(pace.allows(now + Duration::from_secs(3)));
        assert!(pace.allows(pace.deadline()));
    }

    #[test]
    fn what_cannot_wait_holds_the_others_up_for_a_moment_only() {
        let mut pace = Throttle::of(1 << 20);
        for millis in 0..500 {
            pace.give_way(Moment(0) + Duration::from_millis(millis));
            assert!(!pace.allows(Moment(0) + Duration::from_millis(millis)));
        }
        assert!(pace.allows(Moment(0) + Duration::from_millis(510)));
    }

    #[test]
    fn slots_begin_at_a_rate_and_those_that_cannot_wait_first() {
        let mut queue = MoveQueue::default();
        queue.patient.extend(Slot::all().take(1000));
        queue.urgent.extend(Slot::all().skip(1000).take(1000));
        let (mut moves, mut began) = (Vec::new(), Vec::new());
        for millis in 0..100 {
            // Each is done at once.
            queue.begin(0, 0, Moment(0) + Duration::from_millis(millis), &mut moves);
            began.append(&mut moves);
        }
        let most = MoveBudget::STEPS_PER_SECOND as usize * 11 / 100;
        assert!((most - 10..=most + 1).contains(&began.len()), "{} slots began", began.len());
        assert!(began.iter().all(|slot| slot.number() >= 1000));
        assert!(queue.starts.deadline() > Moment(0) + Duration::from_millis(99));
    }

    #[test]
    fn every_shard_moves_something() {
        let budget = |slots_max, bytes_per_second| MoveBudget {
            slots_max,
            bytes_per_second,
            steps_per_second: 7,
        };
        assert_eq!(budget(2, 10).part(4), budget(1, 3));
        assert_eq!(budget(256, 0).part(4), budget(64, 0));
    }
}
