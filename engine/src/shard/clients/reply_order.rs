//! The replies of one connection go out in the order of its commands. One that is not known at once
//! takes its place here, and all behind it wait for it.

use std::collections::VecDeque;

use piccolo_schema::ids::Slot;
use piccolo_schema::link::Offer;
use piccolo_schema::time::Moment;

use crate::measures::calls::{CallResult, Number};
use crate::measures::durations::Path;
use crate::shard::context::Context;
use crate::shard::slots::routes::Destination;
use crate::shard::stream::StreamKey;
use crate::shard::stream::outbox::{OUTPUT_BYTES_MAX, Outbox};
use crate::shard::task::Task;
use crate::store::HELD_BYTES_MIN;

/// Replies that a connection may wait for at once; its next commands wait in its inbox.
pub(super) const PENDING_MAX: usize = 4096;

/// Bytes that a reply not yet known is taken to have at first, and at least later on: 64 commands
/// may be out on a new connection, [`PENDING_MAX`] on one whose replies have been short.
const REPLY_BYTES_FIRST: usize = 1 << 20;
const REPLY_BYTES_MIN: usize = OUTPUT_BYTES_MAX / PENDING_MAX;

/// Bytes of commands of one connection that may be out to other shards and nodes, unless a single
/// one is longer: each is kept until it is answered.
const ASKED_BYTES_MAX: usize = 16 << 20;

/// The replies that are due on one connection.
#[derive(Debug)]
pub(crate) struct ReplyOrder {
    pending: VecDeque<Pending>,
    /// Ticket of the first pending reply.
    first: u64,
    /// Bytes of the pending replies that are known.
    ready_bytes: usize,
    /// Bytes of commands that are out.
    asked_bytes: usize,
    /// Slots of the commands that are out by a bulk link, once for each: small ones go by another
    /// link and would overtake them.
    bulk_slots: Vec<Slot>,
    /// Bytes that a reply not yet known is taken to have: the longest of late.
    reply_bytes: usize,
    /// The count of changed destinations and ended rounds of bounces when the first of them was
    /// asked: while it is the same, a command can overtake another of its slot only if one of the
    /// two goes by a bulk link.
    pub(crate) reroutings_seen: u64,
}

/// The place of an answer among the replies to a client of this shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReplyTo {
    pub(crate) stream: StreamKey,
    pub(crate) ticket: u64,
    /// Which of several answers that make the reply.
    pub(crate) part: u32,
}

/// A reply that is due, in its place.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) state: State,
    /// Where the command went, if it went somewhere as a whole.
    pub(crate) asked: Option<Asked>,
    /// The command was parked, and then sent to another destination than `asked` names.
    rerouted: bool,
    /// The client does not want to hear it.
    pub(crate) mute: bool,
    /// The number of its command and when that was taken in, if it is still to be counted.
    pub(crate) called: Option<(Number, Moment)>,
}

impl Pending {
    /// What a peer has offered of it.
    pub(crate) fn offer(&self) -> Option<Offer> {
        if let State::Offered { offer, .. } = self.state { Some(offer) } else { None }
    }

    pub(super) fn is_unanswered(&self) -> bool {
        matches!(self.state, State::Waiting | State::Offered { .. })
    }

    /// Counts its command, whose reply has become known.
    pub(super) fn count(&mut self, context: &mut Context, result: CallResult) {
        let Some((number, at)) = self.called.take() else { return };
        let path = match self.asked.map(|asked| asked.to) {
            Some(Destination::Sibling(_)) => Path::Sibling,
            Some(Destination::Peer(..)) => Path::Forwarded,
            Some(Destination::Here | Destination::Nowhere) => Path::Local,
            None => Path::Gathered,
        };
        context.counters.calls.count(number, result);
        let took = context.now.moment.since(at).as_micros() as u64;
        context.counters.durations[path as usize].add(took, 1);
    }
}

/// Where a command went.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Asked {
    pub(crate) slot: Slot,
    pub(crate) to: Destination,
    pub(crate) fence: u32,
    /// Of the command, kept until it is answered.
    pub(crate) bytes: usize,
    /// A sibling answers it without asking other nodes.
    pub(crate) soon: bool,
    pub(crate) write: bool,
}

#[derive(Debug)]
pub(crate) enum State {
    Waiting,
    /// It is long, and waits at a peer under the number of its request.
    Offered {
        offer: Offer,
        fetched: bool,
    },
    Ready(Vec<u8>),
    /// Put together from several answers.
    Task(Box<Task>),
}

impl ReplyOrder {
    pub(super) fn new() -> Self {
        Self {
            pending: VecDeque::new(),
            first: 0,
            ready_bytes: 0,
            asked_bytes: 0,
            bulk_slots: Vec::new(),
            reply_bytes: REPLY_BYTES_FIRST,
            reroutings_seen: 0,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn is_first(&self, ticket: u64) -> bool {
        ticket == self.first
    }

    /// Whether a sibling gives the next reply, without asking other nodes.
    #[inline]
    pub(super) fn next_comes_soon(&self) -> bool {
        let next = self.pending.front().filter(|next| matches!(next.state, State::Waiting));
        next.is_some_and(|next| next.asked.is_some_and(|asked| asked.soon))
    }

    /// The replies that wait at peers.
    pub(super) fn offers(&self) -> impl Iterator<Item = Offer> {
        self.pending.iter().filter_map(Pending::offer)
    }

    /// Adds a reply that is due and returns its ticket.
    pub(crate) fn push(&mut self, state: State, asked: Option<Asked>, mute: bool) -> u64 {
        self.asked_bytes += asked.map_or(0, |asked| asked.bytes);
        self.bulk_slots.extend(asked.filter(|asked| asked.to.is_bulk()).map(|asked| asked.slot));
        self.pending.push_back(Pending { state, asked, rerouted: false, mute, called: None });
        self.first + self.pending.len() as u64 - 1
    }

    /// All replies that are due, with their tickets; none is any more.
    pub(super) fn take_pending(&mut self) -> impl Iterator<Item = (u64, State)> + use<> {
        let pending = std::mem::take(&mut self.pending);
        (self.first..).zip(pending.into_iter().map(|pending| pending.state))
    }

    pub(super) fn pending(&mut self, ticket: u64) -> Option<&mut Pending> {
        let index = ticket.checked_sub(self.first)?;
        self.pending.get_mut(usize::try_from(index).ok()?)
    }

    /// The command of a ticket was parked, and goes to `to` now.
    pub(super) fn note_resent(&mut self, ticket: u64, to: Destination) {
        if let Some(pending) = self.pending(ticket) {
            pending.rerouted = pending.asked.is_some_and(|asked| asked.to != to);
        }
    }

    /// Whether one command more may be sent out though `unsent` bytes wait for the client. Replies
    /// are counted before they come: once commands are out, nothing keeps their replies away.
    /// `crowded`: other connections have as much out as the shard can keep.
    pub(super) fn has_room(&self, unsent: usize, crowded: bool) -> bool {
        let out = self.pending.len();
        let expected = unsent + self.ready_bytes + out.saturating_mul(self.reply_bytes);
        let small = self.asked_bytes <= ASKED_BYTES_MAX && expected <= OUTPUT_BYTES_MAX;
        out == 0 || (out < PENDING_MAX && small && !crowded)
    }

    /// Bytes of replies that are known, behind one that is not.
    pub(crate) fn ready_bytes(&self) -> usize {
        self.ready_bytes
    }

    /// Number of those.
    pub(crate) fn replies_ready(&self) -> usize {
        self.pending.iter().filter(|pending| matches!(pending.state, State::Ready(_))).count()
    }

    /// The next reply is known and has so many bytes. Returns whether the client wants to hear it.
    pub(super) fn pop_next(&mut self, bytes: usize) -> bool {
        self.learn_length(bytes);
        let Some(Pending { asked, mute, .. }) = self.pending.pop_front() else { return false };
        self.first += 1;
        self.forget_asked(asked);
        !mute
    }

    /// Fills in the reply of a ticket.
    pub(super) fn make_ready(&mut self, ticket: u64, reply: Vec<u8>) {
        self.learn_length(reply.len());
        let bytes = reply.len();
        if let Some(pending) = self.pending(ticket) {
            pending.state = State::Ready(reply);
            let asked = pending.asked;
            self.ready_bytes += bytes;
            self.forget_asked(asked);
        }
    }

    /// The reply of a ticket waits at a peer. Returns whether it stays there until it is next.
    pub(crate) fn offered(&mut self, ticket: u64, offer: Offer) -> bool {
        self.learn_length(offer.bytes as usize);
        let Some(pending) = self.pending(ticket).filter(|pending| pending.is_unanswered()) else {
            // It is one of several that make a reply.
            return false;
        };
        pending.state = State::Offered { offer, fetched: false };
        true
    }

    /// Whether something behind this ticket was done on the slot, or is to be written there.
    pub(crate) fn went_on(&self, ticket: u64, slot: Slot) -> bool {
        let mut behind = self.pending.iter().skip((ticket + 1 - self.first) as usize);
        behind.any(|pending| {
            let done = !matches!(pending.state, State::Waiting);
            pending.asked.is_some_and(|asked| asked.slot == slot && (asked.write || done))
        })
    }

    /// The number of the next reply, if that waits at a peer and is not being fetched.
    pub(super) fn next_offer(&self) -> Option<u64> {
        match self.pending.front()?.state {
            State::Offered { offer, fetched: false } => Some(offer.id),
            _ => None,
        }
    }

    /// That number, of a reply that is fetched now.
    pub(super) fn take_offer(&mut self) -> Option<u64> {
        let id = self.next_offer()?;
        if let State::Offered { fetched, .. } = &mut self.pending.front_mut()?.state {
            *fetched = true;
        }
        Some(id)
    }

    /// Bytes of replies that wait at peers until the client has taken what comes before.
    pub(super) fn offered_bytes(&self) -> usize {
        let offers = self.pending.iter().map_while(Pending::offer);
        offers.map(|offer| offer.bytes as usize).sum()
    }

    /// A long reply counts at once, and is forgotten over some hundred short ones.
    fn learn_length(&mut self, bytes: usize) {
        let faded = self.reply_bytes - self.reply_bytes / 64;
        self.reply_bytes = faded.max(bytes).max(REPLY_BYTES_MIN);
    }

    /// A command that was out is answered.
    fn forget_asked(&mut self, asked: Option<Asked>) {
        self.asked_bytes -= asked.map_or(0, |asked| asked.bytes);
        if let Some(Asked { slot, .. }) = asked.filter(|asked| asked.to.is_bulk())
            && let Some(place) = self.bulk_slots.iter().position(|other| *other == slot)
        {
            self.bulk_slots.swap_remove(place);
        }
    }

    /// Adds a reply that is known, behind those that are not.
    pub(super) fn push_ready(&mut self, reply: &[u8]) {
        self.ready_bytes += reply.len();
        if let Some(Pending { state: State::Ready(bytes), mute: false, .. }) =
            self.pending.back_mut()
        {
            bytes.extend_from_slice(reply);
        } else {
            self.push(State::Ready(reply.to_vec()), None, false);
        }
    }

    /// Moves the replies that are next and known to `out`; long ones are not copied.
    pub(crate) fn release(&mut self, out: &mut Outbox) {
        while let Some((bytes, mute)) = self.pop_ready() {
            if mute {
                continue;
            }
            if bytes.len() >= HELD_BYTES_MIN {
                out.hold(bytes.into());
            } else {
                out.bytes.extend_from_slice(&bytes);
            }
        }
    }

    /// The next reply, if it is known, and whether the client does not want to hear it.
    pub(crate) fn pop_ready(&mut self) -> Option<(Vec<u8>, bool)> {
        self.pending.front().filter(|pending| matches!(pending.state, State::Ready(_)))?;
        let Pending { state: State::Ready(bytes), mute, .. } = self.pending.pop_front()? else {
            return None;
        };
        self.ready_bytes -= bytes.len();
        self.first += 1;
        Some((bytes, mute))
    }

    /// Whether `asked` could overtake an unanswered command of its slot: one that went elsewhere
    /// or by another link, or was sent before a bounce.
    pub(super) fn overtakes(&self, asked: &Asked, reroutings: u64) -> bool {
        if self.pending.is_empty() {
            return false;
        }
        if self.reroutings_seen == reroutings && !asked.to.is_bulk() {
            return self.bulk_slots.contains(&asked.slot);
        }
        self.pending.iter().any(|pending| {
            pending.is_unanswered()
                && pending.asked.is_some_and(|before| {
                    let went_elsewhere = before.to != asked.to || pending.rerouted;
                    before.slot == asked.slot && (went_elsewhere || before.fence != asked.fence)
                })
        })
    }
}

#[cfg(test)]
mod tests {
    use piccolo_ring::group::Lane;
    use piccolo_schema::ids::NodeId;

    use super::*;

    fn asked(slot: u16, lane: Lane) -> Asked {
        let to = Destination::Peer(NodeId(2), lane);
        Asked { slot: Slot::of_hash(slot), to, fence: 0, bytes: 1, soon: false, write: false }
    }

    /// The two links to a node have no mutual order, and the order of a slot is that of its
    /// commands, whichever of two is the large one and whatever routes are.
    #[test]
    fn neither_of_a_large_and_a_small_command_of_a_slot_overtakes_the_other() {
        for (first, second) in [(Lane::Bulk, Lane::Ordinary), (Lane::Ordinary, Lane::Bulk)] {
            let mut order = ReplyOrder::new();
            let reroutings = order.reroutings_seen;
            let ticket = order.push(State::Waiting, Some(asked(7, first)), false);
            assert!(order.overtakes(&asked(7, second), reroutings), "{second:?} after {first:?}");
            assert!(!order.overtakes(&asked(7, first), reroutings), "one link keeps its order");
            assert!(!order.overtakes(&asked(8, second), reroutings), "slots have no mutual order");
            order.push(State::Waiting, Some(asked(8, Lane::Ordinary)), false);
            order.make_ready(ticket, b"+OK\r\n".to_vec());
            assert!(!order.overtakes(&asked(7, second), reroutings), "it has been answered");
        }
    }

    /// Else a read that is lost after all, and asked again, might see what comes behind it.
    #[test]
    fn a_client_goes_on_with_a_slot_when_it_writes_there_or_anything_is_done() {
        let mut order = ReplyOrder::new();
        let mut ask = |slot, write| {
            let asked = Asked { write, ..asked(slot, Lane::Ordinary) };
            let ticket = order.push(State::Waiting, Some(asked), false);
            (ticket, [7, 8].map(|slot| order.went_on(0, Slot::of_hash(slot))))
        };
        assert_eq!(ask(7, true), (0, [false; 2]), "itself");
        assert_eq!(ask(7, false), (1, [false; 2]), "a read that waits");
        assert_eq!(ask(8, true), (2, [false, true]));
        let offer = Offer { id: 5, bytes: 300_000 };
        assert!(order.offered(1, offer));
        assert!(order.went_on(0, Slot::of_hash(7)), "a read that is done");
        assert_eq!((order.next_offer(), order.offered_bytes()), (None, 0), "it is not next");
        assert!(order.offered(0, offer));
        assert_eq!((order.next_offer(), order.offered_bytes()), (Some(5), 600_000));
        assert_eq!([order.take_offer(), order.take_offer()], [Some(5), None]);
    }
}
