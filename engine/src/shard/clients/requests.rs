//! What this shard has asked of others and not heard back, and what waits to be asked.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use piccolo_ring::group::Lane;
use piccolo_schema::arena::Arena;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use slab::Slab;

use super::fetches::Coming;
use super::reply_order::ReplyTo;
use crate::shard::mesh::work::{DEADLINE, Head};
use crate::shard::slots::routes::Destination;

/// Bytes of a command for each of which a client waits a millisecond longer: a value of 64 MiB goes
/// to the leader and to each copy, which takes a second on an idle machine of two cores.
const PATIENT_BYTES: usize = 8 << 10;

/// Time after which a request that nobody could take is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(5);

/// Bytes of commands that all connections of a shard together may have out, but for one command of
/// each: every one is kept until it is answered.
const REQUESTS_BYTES_MAX: usize = 256 << 20;
/// Time between two looks for requests that are overdue.
const LOOK: Duration = Duration::from_millis(100);

/// Something asked on behalf of a client, kept until it is answered: it may have to be asked
/// again somewhere else.
#[derive(Debug)]
pub(crate) struct Asking {
    generation: u32,
    /// Requests of this shard before it.
    pub(crate) order: u64,
    /// With the round of bounces in which it was sent last.
    pub(crate) head: Head,
    pub(crate) write: bool,
    pub(crate) body: Bytes,
    pub(crate) reply_to: ReplyTo,
    /// Where it is now; `None` while nobody can take it.
    pub(crate) to: Option<Destination>,
    /// Its reply, if that is long and was offered: then it is executed.
    pub(crate) coming: Option<Box<Coming>>,
}

impl Asking {
    /// One that is nowhere yet.
    #[inline]
    pub(super) fn new(head: Head, write: bool, body: Bytes, reply_to: ReplyTo) -> Self {
        Self { generation: 0, order: 0, head, write, body, reply_to, to: None, coming: None }
    }

    /// The link on which it went to a peer.
    pub(crate) fn link(&self) -> Option<(NodeId, Lane)> {
        if let Some(Destination::Peer(node, lane)) = self.to { Some((node, lane)) } else { None }
    }
}

/// How long the answer to a short command is waited for.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderWait(pub(super) Duration);

impl Default for LeaderWait {
    fn default() -> Self {
        Self(DEADLINE)
    }
}

impl LeaderWait {
    /// When a command of so many bytes that is asked `now` is given up.
    #[inline]
    pub(super) fn until(self, now: Moment, bytes: usize) -> Moment {
        now + (self.0 + Duration::from_millis((bytes / PATIENT_BYTES) as u64))
    }
}

/// Everything that is asked and not answered.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    slab: Slab<Asking>,
    /// Of all bodies kept.
    bytes: usize,
    /// Requests so far.
    count: u64,
    /// Those that nobody can take. Behind one of them every later one of its slot waits too:
    /// nothing may overtake it when its turn comes.
    parked: BTreeMap<Slot, Parked>,
    /// When requests were last looked through for overdue ones.
    looked: Moment,
    pub(super) leader_wait: LeaderWait,
    pub(super) rounds: Rounds,
    /// Memory that short bodies share.
    pub(super) bodies: Arena,
}

/// Requests of one slot that nobody can take.
#[derive(Debug)]
struct Parked {
    /// In the order asked, by which they are sorted.
    ids: VecDeque<(u64, u64)>,
    /// When they are tried again.
    at: Moment,
}

/// Where a request went, and in which round of bounces.
type Way = (Destination, u32);

/// The ways on which requests of some slots are out, each with the order of its first request.
#[derive(Debug, Default)]
pub(super) struct Ways(BTreeMap<Slot, Vec<(Way, u64)>>);

impl Ways {
    pub(super) fn note(&mut self, slot: Slot, order: u64, way: Way) {
        let ways = self.0.entry(slot).or_default();
        match ways.iter_mut().find(|(other, _)| *other == way) {
            Some((_, first)) => *first = order.min(*first),
            None => ways.push((way, order)),
        }
    }

    /// Whether an earlier request of the slot is out on another way, so that one of this order
    /// might be executed before it.
    pub(super) fn overtakes(&self, slot: Slot, order: u64, way: Way) -> bool {
        let ways = self.0.get(&slot);
        ways.is_some_and(|ways| ways.iter().any(|(other, first)| *other != way && *first < order))
    }
}

/// The number of a request: by which its answer finds it.
fn id_of(generation: u32, index: usize) -> u64 {
    (u64::from(generation) << 32) | index as u64
}

/// Rounds of bounces seen, per slot.
#[derive(Debug)]
pub(super) struct Rounds {
    current: Vec<u32>,
    /// Rounds that have ended, in all slots together.
    pub(super) ended: u64,
}

impl Default for Rounds {
    fn default() -> Self {
        Self { current: vec![0; usize::from(Slot::COUNT)], ended: 0 }
    }
}

impl Rounds {
    #[inline]
    pub(super) fn of(&self, slot: Slot) -> u32 {
        self.current[slot.index()]
    }

    /// Ends the round in which a request was sent: those sent from now on carry the next number.
    /// The others of its round are not counted again, or they could pass for having seen a bounce
    /// that is still on its way.
    pub(super) fn end(&mut self, sent: &Head) {
        let round = &mut self.current[sent.slot.index()];
        if *round == sent.fence {
            *round = round.wrapping_add(1);
            self.ended += 1;
        }
    }
}

impl Requests {
    pub(super) fn insert(&mut self, asking: Asking) -> u64 {
        let generation = self.next_generation();
        self.bytes += asking.body.len();
        let index = self.slab.insert(Asking { generation, order: self.count, ..asking });
        id_of(generation, index)
    }

    /// Gives a request another number: what is still said to the old one is not for it any more.
    pub(super) fn renumber(&mut self, id: u64) -> Option<u64> {
        let generation = self.next_generation();
        let asking = self.get_mut(id)?;
        (asking.generation, asking.coming) = (generation, None);
        Some(id_of(generation, id as u32 as usize))
    }

    fn next_generation(&mut self) -> u32 {
        self.count += 1;
        self.count as u32
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Asking> {
        let asking = self.slab.get(id as u32 as usize)?;
        (u64::from(asking.generation) == id >> 32).then_some(asking)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Asking> {
        let asking = self.slab.get_mut(id as u32 as usize)?;
        (u64::from(asking.generation) == id >> 32).then_some(asking)
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<Asking> {
        self.get_mut(id)?;
        let asking = self.slab.remove(id as u32 as usize);
        self.bytes -= asking.body.len();
        Some(asking)
    }

    pub(super) fn ids(&self, matches: impl Fn(&Asking) -> bool) -> Vec<u64> {
        let entries = self.slab.iter().filter(|(_, asking)| matches(asking));
        let mut found: Vec<(u64, u64)> = entries
            .map(|(index, asking)| (asking.order, id_of(asking.generation, index)))
            .collect();
        // In the order asked.
        found.sort_unstable();
        found.into_iter().map(|(_, id)| id).collect()
    }

    /// The ways of the requests of these slots, which are sorted. Looks at every request once, so
    /// that all requests of a link that is lost are sent again in a time that grows with their
    /// number, not with its square.
    pub(super) fn ways(&self, slots: &[Slot]) -> Ways {
        let mut ways = Ways::default();
        for (_, asking) in &self.slab {
            // One whose reply waits somewhere is executed: nothing can overtake it.
            if let Some(to) = asking.to
                && asking.coming.is_none()
                && slots.binary_search(&asking.head.slot).is_ok()
            {
                ways.note(asking.head.slot, asking.order, (to, asking.head.fence));
            }
        }
        ways
    }

    /// Gives back what is only needed to ask again.
    pub(super) fn forget_body(&mut self, id: u64) {
        if let Some(asking) = self.get_mut(id) {
            let bytes = std::mem::take(&mut asking.body).len();
            self.bytes -= bytes;
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.slab.len()
    }

    /// When something parked or overdue has to be looked at.
    pub(crate) fn deadline(&self) -> Moment {
        let parked = self.parked.values().map(|parked| parked.at).min().unwrap_or(Moment::NEVER);
        if self.slab.is_empty() { parked } else { parked.min(self.looked + LOOK) }
    }

    /// Keeps a request, to be sent again `at` that time with all others of its slot.
    pub(super) fn park(&mut self, id: u64, at: Moment) {
        let Some(asking) = self.get_mut(id) else { return };
        asking.to = None;
        let (slot, order) = (asking.head.slot, asking.order);
        let new = || Parked { ids: VecDeque::new(), at };
        let parked = self.parked.entry(slot).or_insert_with(new);
        parked.at = parked.at.min(at);
        // One that comes back from elsewhere was asked before those that wait here.
        let place = parked.ids.partition_point(|(other, _)| *other < order);
        parked.ids.insert(place, (order, id));
    }

    #[inline]
    pub(super) fn has_parked(&self, slot: Slot) -> bool {
        self.parked.contains_key(&slot)
    }

    /// The slots whose parked requests are to be tried again, sorted.
    pub(super) fn parked_due(&self, now: Moment) -> Vec<Slot> {
        self.parked.iter().filter(|(_, parked)| parked.at <= now).map(|(slot, _)| *slot).collect()
    }

    /// Takes out the parked requests of a slot, in the order asked.
    pub(super) fn unpark(&mut self, slot: Slot) -> impl Iterator<Item = u64> + use<> {
        self.parked.remove(&slot).into_iter().flat_map(|parked| parked.ids).map(|(_, id)| id)
    }

    /// Those whose time is over, if it is time to look.
    pub(super) fn overdue(&mut self, now: Moment) -> Vec<u64> {
        if now.since(self.looked) < LOOK {
            return Vec::new();
        }
        self.looked = now;
        self.ids(|asking| asking.head.until <= now)
    }

    /// Whether nothing is out, and nothing waits.
    #[inline]
    pub(super) fn are_idle(&self) -> bool {
        self.slab.is_empty() && self.parked.is_empty()
    }

    /// Whether all connections together have as much out as the shard can keep.
    #[inline]
    pub(super) fn are_crowded(&self) -> bool {
        self.bytes > REQUESTS_BYTES_MAX
    }

    /// Those that are out at a peer.
    pub(super) fn at_peer(&mut self, node: NodeId) -> impl Iterator<Item = &mut Asking> {
        let all = self.slab.iter_mut().map(|(_, asking)| asking);
        all.filter(move |asking| asking.link().is_some_and(|(peer, _)| peer == node))
    }

    /// What is only to be read at a peer, unless a write of its client and slot is behind it.
    pub(super) fn last_reads_at(&mut self, node: NodeId) -> Vec<u64> {
        let asker = |asking: &Asking| (asking.head.slot, asking.reply_to.stream);
        let mut writes = BTreeMap::new();
        for asking in self.at_peer(node).filter(|asking| asking.write) {
            let last: &mut u64 = writes.entry(asker(asking)).or_default();
            *last = asking.order.max(*last);
        }
        self.ids(|asking| {
            asking.link().is_some_and(|(peer, _)| peer == node)
                && !asking.write
                && writes.get(&asker(asking)).is_none_or(|last| asking.order > *last)
        })
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;
    use piccolo_schema::key_slot::slot_of;
    use piccolo_schema::link::{Offer, Outcome, RequestKind};
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::clients::session::Door;
    use crate::shard::context::control::Control;
    use crate::shard::mesh::answers::Answer;
    use crate::shard::task;
    use crate::shard::task::Ask;
    use crate::shard::testing::{alone, stream_keys, work};

    fn asking(slot: Slot) -> Asking {
        let head = Head { slot, ..work(b"", RequestKind::Command, b"").head };
        let asking = Asking::new(head, true, Bytes::from_static(b"abc"), nobody());
        Asking { to: Some(Destination::Nowhere), ..asking }
    }

    fn nobody() -> ReplyTo {
        ReplyTo { stream: stream_keys(1)[0], ticket: 0, part: 0 }
    }

    /// The numbers by which answers find their requests come round; the order does not.
    #[test]
    fn requests_stay_in_the_order_asked_when_their_numbers_come_round() {
        let slot = Slot::default();
        let mut requests = Requests { count: (1 << 32) - 3, ..Requests::default() };
        let ids: Vec<u64> = (0..5).map(|_| requests.insert(asking(slot))).collect();
        assert!(!ids.is_sorted(), "{ids:x?}");
        assert_eq!(requests.ids(|_| true), ids);
        let orders = ids.iter().map(|id| requests.get_mut(*id).unwrap().order);
        let orders: Vec<u64> = orders.collect();
        let ways = requests.ways(&[slot]);
        for (order, first) in orders.iter().zip([true, false, false, false, false]) {
            assert_eq!(ways.overtakes(slot, *order, (Destination::Here, 0)), !first);
            assert!(!ways.overtakes(slot, *order, (Destination::Nowhere, 0)));
        }
        assert_eq!(requests.bytes, 15);
        let coming = Some(Box::new(Coming::new(Offer { id: ids[0], bytes: 300_000 })));
        requests.get_mut(ids[0]).unwrap().coming = coming;
        let ways = requests.ways(&[slot]);
        assert!(!ways.overtakes(slot, orders[1], (Destination::Here, 0)), "the first is executed");
        for id in ids {
            assert!(requests.remove(id).is_some());
        }
        assert_eq!(requests.bytes, 0);
    }

    /// A client read a key and then wrote it. The write may be executed yet: the read stays before
    /// it.
    #[test]
    fn a_read_is_not_asked_elsewhere_behind_a_write_of_its_client() {
        let mut shard = alone(NodeId(1), Now::default());
        let address = ([127, 0, 0, 1], 9).into();
        let streams = [0; 2].map(|_| shard.accept_client(address, Door::Client));
        let there = Some(Destination::Peer(NodeId(2), Lane::Ordinary));
        let mut ask = |stream, write| {
            let reply_to = ReplyTo { stream, ticket: 0, part: 0 };
            shard.clients.requests.insert(Asking {
                write,
                to: there,
                reply_to,
                ..asking(Slot::default())
            })
        };
        let [first, _, later, others] = [
            ask(streams[0], false),
            ask(streams[0], true),
            ask(streams[0], false),
            ask(streams[1], false),
        ];
        shard.clients.ask_elsewhere(&mut shard.around, NodeId(2));
        let waits =
            |id| shard.clients.requests.get_mut(id).is_some_and(|asking| asking.to == there);
        assert_eq!([first, later, others].map(waits), [true, false, false]);
        assert_eq!(shard.clients.requests.len(), 4);
        // The others have new numbers, so that a late answer of that node is not for them.
        let late = Answer::Outcome(Outcome::Done(b"$3\r\nold\r\n"));
        shard.clients.answered(&mut shard.slots, &mut shard.around, others, late);
        assert_eq!(shard.clients.requests.len(), 4);
    }

    /// A look at all of them for each would take minutes.
    #[test]
    fn a_hundred_thousand_requests_that_waited_are_sent_again_in_one_turn() {
        let mut now = Now::default();
        let mut shard = alone(NodeId(1), now);
        for number in 0..100_000 {
            let key = number.to_string();
            let body = task::command(&[b"SET", key.as_bytes(), b"v"]);
            let (slot, kind) = (slot_of(key.as_bytes()), RequestKind::Command);
            let database = piccolo_schema::database::Database::FIRST;
            let ask = Ask { part: 0, slot, database, kind, write: true, body: body.into() };
            shard.clients.ask(&mut shard.slots, &mut shard.around, ask, false, nobody());
        }
        shard.control(Control::Enter { cluster: ClusterId(7), create: true });
        now.moment = now.moment + RETRY;
        shard.set_now(now);
        shard.clients.tend_requests(&mut shard.slots, &mut shard.around);
        assert_eq!(
            (shard.clients.requests.len(), shard.around.context.counters.tally.led()),
            (0, 100_000)
        );
    }
}
