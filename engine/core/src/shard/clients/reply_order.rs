//! Keeps a connection's replies in the order of its commands. A reply that is not known at once
//! reserves a position here, and all later replies wait for it.

mod by_slot;
pub(crate) mod dependencies;

use std::collections::VecDeque;

use piccolo_command::OrderClass;
use piccolo_command::number::CommandNumber;
use piccolo_command::plain_read::is_plain_read;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::Offer;
use piccolo_schema::time::Moment;
use piccolo_store::LONG_VALUE_BYTES_MIN;

use crate::shard::context::Context;
use crate::shard::replicas::routes::Destination;
use crate::shard::runtime::task::Task;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::outbox::{OUTPUT_BYTES_MAX, Outbox};
use crate::stats::calls::CallResult;
use crate::stats::durations::Path;
use by_slot::CommandsBySlot;
use dependencies::Dependencies;

/// Maximum pending replies per connection. Further commands wait in the inbox.
pub(super) const PENDING_REPLIES_MAX: usize = 4096;

/// Initial and minimum estimate for the size of a pending reply. A new connection may have 64
/// commands in flight that return data, and one with short replies [`PENDING_REPLIES_MAX`].
const REPLY_ESTIMATE_BYTES_INITIAL: usize = 1 << 20;
const REPLY_ESTIMATE_BYTES_MIN: usize = OUTPUT_BYTES_MAX / PENDING_REPLIES_MAX;

/// Maximum bytes of one connection's commands in flight to other shards and nodes, unless a single
/// command is longer. Each command is kept until it is answered.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

/// The queue of one connection's pending replies.
#[derive(Debug, Default)]
pub(crate) struct ReplyOrder {
    pending: VecDeque<QueuedReply>,
    /// Sequence number of the first pending reply.
    first_seq: u64,
    /// Bytes of the queued replies that are ready.
    ready_bytes: usize,
    /// Bytes of the commands in flight.
    in_flight_bytes: usize,
    /// The slot of each command in flight on a bulk link. Small commands use the other link and
    /// could overtake them.
    slots_on_bulk_link: Vec<Slot>,
    /// The size estimate for a pending reply: a decaying maximum of recent replies.
    reply_bytes_estimate: usize,
    /// The pending replies that are known to be short, and need no estimate.
    short_reply_count: usize,
    dependencies: Dependencies,
    by_slot: Option<Box<CommandsBySlot>>,
    /// The count of destination changes and finished redirect rounds when the queue was last empty.
    /// While it is unchanged, a command can overtake another on its slot only if one of the two
    /// uses a bulk link.
    pub(crate) reroute_count_when_queue_empty: u64,
}

/// Identifies the reply to a client of this shard that an answer belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReplyTo {
    pub(crate) connection_id: ConnectionId,
    pub(crate) reply_seq: u64,
    /// Which of the reply's answers this is, for a task.
    pub(crate) task_part_index: u32,
}

/// One reply in a connection's queue.
#[derive(Debug)]
pub(crate) struct QueuedReply {
    pub(crate) state: ReplyState,
    /// Where the command was sent, unless it was split over several slots.
    pub(crate) sent: Option<SentCommand>,
    /// The command was parked, and then sent to another destination than `sent` names.
    is_rerouted: bool,
    /// The class of the command, if later commands may have to wait for it.
    class: Option<OrderClass>,
    has_short_reply: bool,
    /// It is a plain read of several slots, and a part of it went to another node.
    pub(crate) has_forwarded_part: bool,
    /// The request is a transaction of the previous command and this one.
    pub(crate) answers_previous_command: bool,
    /// The client does not want this reply (CLIENT REPLY).
    pub(crate) is_muted_by_client: bool,
    /// The command's number and start time, until the call is counted.
    pub(crate) uncounted_call: Option<(CommandNumber, Moment)>,
}

impl QueuedReply {
    /// The offer of a peer that holds this long reply until it is fetched, if any.
    pub(crate) fn long_reply_offer(&self) -> Option<Offer> {
        if let ReplyState::Offered { offer, .. } = self.state { Some(offer) } else { None }
    }

    /// Whether the reply is awaited or still held by a peer. False for one that a task builds.
    pub(super) fn is_unanswered(&self) -> bool {
        matches!(
            self.state,
            ReplyState::Deferred | ReplyState::Waiting | ReplyState::Offered { .. }
        )
    }

    /// Whether its unanswered command is a plain read.
    pub(crate) fn is_plain_read(&self) -> bool {
        self.uncounted_call.is_some_and(|(number, _)| is_plain_read(number))
    }

    /// Counts the command's result and duration, now that its reply is known.
    pub(crate) fn record_call(&mut self, context: &mut Context, result: CallResult) {
        let Some((number, at)) = self.uncounted_call.take() else { return };
        let path = match self.sent.map(|sent| sent.to) {
            Some(Destination::Sibling(_)) => Path::Sibling,
            Some(Destination::Peer(..)) => {
                context.counters.forwarded_reads += u64::from(is_plain_read(number));
                Path::Forwarded
            }
            Some(Destination::Here | Destination::Unknown) => Path::Local,
            None => {
                context.counters.forwarded_reads += u64::from(self.has_forwarded_part);
                Path::Gathered
            }
        };
        let took = context.now.moment.since(at).as_micros() as u64;
        context.counters.calls.count_deferred(number, result, took);
        context.counters.command_latency_by_path[path as usize].add(took, 1);
    }
}

/// Where a command was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SentCommand {
    pub(crate) slot: Slot,
    pub(crate) to: Destination,
    /// The slot's redirect round at this shard when the command was sent.
    pub(crate) redirect_round: u32,
    /// The size of the command, which is kept until it is answered.
    pub(crate) bytes: usize,
    /// Its reply comes soon after the previous one: a sibling or a peer answers it without waiting
    /// for replication, or both are writes that are replicated at the same time.
    pub(crate) is_answered_soon: bool,
    /// Whether the command may change keys.
    pub(crate) write: bool,
}

/// How far the reply at a reserved position is from being ready to send.
#[derive(Debug)]
pub(crate) enum ReplyState {
    /// The command is not sent until its [`dependencies`] are answered.
    Deferred,
    Waiting,
    /// The reply is long, and a peer holds it under the request's id.
    Offered {
        offer: Offer,
        fetched: bool,
    },
    Ready(Vec<u8>),
    /// A task builds the reply from several answers.
    Task(Box<Task>),
}

impl ReplyOrder {
    pub(super) fn new() -> Self {
        Self { reply_bytes_estimate: REPLY_ESTIMATE_BYTES_INITIAL, ..Self::default() }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// The sequence number of the first pending reply. All earlier replies are in the outbox.
    pub(crate) fn first_seq(&self) -> u64 {
        self.first_seq
    }

    /// The sequence number that the next pending reply gets.
    pub(crate) fn next_seq(&self) -> u64 {
        self.first_seq + self.pending.len() as u64
    }

    pub(super) fn is_first(&self, reply_seq: u64) -> bool {
        reply_seq == self.first_seq
    }

    /// Whether the last pending reply is that of a write which was sent at `now`.
    #[inline]
    pub(crate) fn ends_with_write_sent_at(&self, now: Moment) -> bool {
        self.pending.back().is_some_and(|last| {
            last.sent.is_some_and(|sent| sent.write)
                && last.uncounted_call.is_some_and(|(_, at)| at == now)
        })
    }

    /// Whether the next reply [is answered soon](SentCommand::is_answered_soon).
    #[inline]
    pub(super) fn is_next_answered_soon(&self) -> bool {
        let next = self.pending.front().filter(|next| matches!(next.state, ReplyState::Waiting));
        next.is_some_and(|next| next.sent.is_some_and(|sent| sent.is_answered_soon))
    }

    /// The pending replies, with their sequence numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &QueuedReply)> {
        (self.first_seq..).zip(&self.pending)
    }

    /// The replies that peers have offered.
    pub(crate) fn long_reply_offers(&self) -> impl Iterator<Item = Offer> {
        self.pending.iter().filter_map(QueuedReply::long_reply_offer)
    }

    /// Appends a pending reply and returns its sequence number.
    pub(crate) fn push(
        &mut self,
        state: ReplyState,
        sent: Option<SentCommand>,
        is_muted_by_client: bool,
    ) -> u64 {
        let is_message = sent.is_none() && matches!(state, ReplyState::Waiting);
        if let Some(sent) = sent {
            self.add_in_flight(sent);
        }
        self.pending.push_back(QueuedReply {
            state,
            sent,
            is_rerouted: false,
            class: None,
            has_short_reply: false,
            has_forwarded_part: false,
            answers_previous_command: false,
            is_muted_by_client,
            uncounted_call: None,
        });
        if is_message {
            self.set_class_of_last(OrderClass::Addition, None);
        }
        self.first_seq + self.pending.len() as u64 - 1
    }

    /// Removes all pending replies and returns them with their sequence numbers.
    pub(crate) fn take_pending(&mut self) -> impl Iterator<Item = (u64, ReplyState)> + use<> {
        let pending = std::mem::take(&mut self.pending);
        (self.first_seq..).zip(pending.into_iter().map(|pending| pending.state))
    }

    /// The queued reply with this sequence number; `None` if it is not in the queue.
    pub(crate) fn pending(&mut self, reply_seq: u64) -> Option<&mut QueuedReply> {
        let index = reply_seq.checked_sub(self.first_seq)?;
        self.pending.get_mut(usize::try_from(index).ok()?)
    }

    /// Records whether a reply's command, parked and now sent to `to`, has changed its destination.
    pub(crate) fn record_resent(&mut self, reply_seq: u64, to: Destination) {
        if let Some(pending) = self.pending(reply_seq) {
            pending.is_rerouted = pending.sent.is_some_and(|sent| sent.to != to);
        }
    }

    /// Whether one more command may be sent while `unsent` bytes wait for the client
    /// (backpressure). Reply sizes are estimated in advance, because the reply to a sent command
    /// cannot be refused. `shard_is_full`: the shard's limit on requests in flight is reached.
    pub(super) fn has_capacity(&self, unsent: usize, shard_is_full: bool) -> bool {
        let in_flight = self.pending.len();
        let estimated =
            (in_flight - self.short_reply_count).saturating_mul(self.reply_bytes_estimate);
        let expected = unsent + self.ready_bytes + estimated;
        let small = self.in_flight_bytes <= IN_FLIGHT_BYTES_MAX && expected <= OUTPUT_BYTES_MAX;
        in_flight == 0 || (in_flight < PENDING_REPLIES_MAX && small && !shard_is_full)
    }

    /// Bytes of ready replies that wait behind a pending one.
    pub(crate) fn ready_bytes(&self) -> usize {
        self.ready_bytes
    }

    /// Number of ready replies that wait behind a pending one. Replies that `push_ready` has merged
    /// count as one.
    pub(crate) fn ready_count(&self) -> usize {
        self.pending.iter().filter(|pending| matches!(pending.state, ReplyState::Ready(_))).count()
    }

    /// Pops the next reply, which has arrived with `bytes`. Returns whether the client wants it.
    pub(super) fn pop_next_reply_is_wanted(&mut self, bytes: usize) -> bool {
        self.update_estimate(bytes);
        let Some(QueuedReply { sent, is_muted_by_client, has_short_reply, .. }) =
            self.pending.pop_front()
        else {
            return false;
        };
        self.first_seq += 1;
        self.short_reply_count -= usize::from(has_short_reply);
        self.remove_in_flight(sent);
        !is_muted_by_client
    }

    /// Stores the reply with this sequence number, updates the size estimate, and stops counting
    /// its command as in flight. Sends nothing.
    pub(crate) fn make_ready(&mut self, reply_seq: u64, reply: Vec<u8>) {
        self.update_estimate(reply.len());
        let bytes = reply.len();
        if let Some(pending) = self.pending(reply_seq) {
            pending.state = ReplyState::Ready(reply);
            let sent = pending.sent;
            self.ready_bytes += bytes;
            self.remove_in_flight(sent);
        }
    }

    /// Records that a peer has offered a reply. Returns whether the reply stays at the peer until
    /// it is next.
    pub(crate) fn record_offer(&mut self, reply_seq: u64, offer: Offer) -> bool {
        self.update_estimate(offer.bytes as usize);
        let Some(pending) = self.pending(reply_seq).filter(|pending| pending.is_unanswered())
        else {
            // The answer is one of several for a task.
            return false;
        };
        pending.state = ReplyState::Offered { offer, fetched: false };
        true
    }

    /// Whether a later command on the slot is a write or has already been executed.
    pub(crate) fn has_later_write_or_executed_command(&self, reply_seq: u64, slot: Slot) -> bool {
        let mut later = self.pending.iter().skip((reply_seq + 1 - self.first_seq) as usize);
        later.any(|pending| {
            let done = !matches!(pending.state, ReplyState::Waiting);
            pending.sent.is_some_and(|sent| sent.slot == slot && (sent.write || done))
        })
    }

    /// The request id of the next reply, if a peer has offered it and it is not being fetched.
    pub(crate) fn next_unfetched_offer_id(&self) -> Option<u64> {
        match self.pending.front()?.state {
            ReplyState::Offered { offer, fetched: false } => Some(offer.id),
            _ => None,
        }
    }

    /// Like [`Self::next_unfetched_offer_id`], and marks the reply as being fetched.
    pub(crate) fn take_offer(&mut self) -> Option<u64> {
        let id = self.next_unfetched_offer_id()?;
        if let ReplyState::Offered { fetched, .. } = &mut self.pending.front_mut()?.state {
            *fetched = true;
        }
        Some(id)
    }

    /// Bytes of the next replies that peers hold until the client has read the earlier ones.
    pub(super) fn offered_bytes(&self) -> usize {
        let offers = self.pending.iter().map_while(QueuedReply::long_reply_offer);
        offers.map(|offer| offer.bytes as usize).sum()
    }

    /// Updates the size estimate for pending replies with a reply of `bytes` bytes.
    /// A long reply raises the estimate at once, which then decays over a few hundred short ones.
    pub(super) fn update_estimate(&mut self, bytes: usize) {
        let decayed = self.reply_bytes_estimate - self.reply_bytes_estimate / 64;
        self.reply_bytes_estimate = decayed.max(bytes).max(REPLY_ESTIMATE_BYTES_MIN);
    }

    #[inline]
    fn add_in_flight(&mut self, sent: SentCommand) {
        self.in_flight_bytes += sent.bytes;
        if sent.to.is_bulk() {
            self.slots_on_bulk_link.push(sent.slot);
        }
    }

    /// Removes an answered command from the in-flight accounting.
    fn remove_in_flight(&mut self, sent: Option<SentCommand>) {
        self.in_flight_bytes -= sent.map_or(0, |sent| sent.bytes);
        if let Some(SentCommand { slot, .. }) = sent.filter(|sent| sent.to.is_bulk())
            && let Some(index) = self.slots_on_bulk_link.iter().position(|other| *other == slot)
        {
            self.slots_on_bulk_link.swap_remove(index);
        }
    }

    /// Appends a ready reply behind the pending ones, merged into the last if that is ready too.
    pub(super) fn push_ready(&mut self, reply: &[u8]) {
        self.ready_bytes += reply.len();
        if let Some(QueuedReply {
            state: ReplyState::Ready(bytes),
            is_muted_by_client: false,
            ..
        }) = self.pending.back_mut()
        {
            bytes.extend_from_slice(reply);
        } else {
            self.push(ReplyState::Ready(reply.to_vec()), None, false);
        }
    }

    /// Moves the replies that are next and ready to `out`, and drops muted ones. Long ones are not
    /// copied.
    pub(crate) fn flush_ready(&mut self, out: &mut Outbox) {
        while let Some((bytes, mute)) = self.pop_ready() {
            if mute {
                continue;
            }
            if bytes.len() >= LONG_VALUE_BYTES_MIN {
                out.push_shared(bytes.into());
            } else {
                out.bytes.extend_from_slice(&bytes);
            }
        }
    }

    /// Pops the next reply if it is ready, with whether it is muted.
    pub(crate) fn pop_ready(&mut self) -> Option<(Vec<u8>, bool)> {
        self.pending.front().filter(|pending| matches!(pending.state, ReplyState::Ready(_)))?;
        let QueuedReply {
            state: ReplyState::Ready(bytes),
            is_muted_by_client,
            has_short_reply,
            ..
        } = self.pending.pop_front()?
        else {
            return None;
        };
        self.ready_bytes -= bytes.len();
        self.short_reply_count -= usize::from(has_short_reply);
        self.first_seq += 1;
        Some((bytes, is_muted_by_client))
    }

    /// Whether `sent` could overtake an unanswered command on its slot: one that went to another
    /// destination or on another link, or was sent before a redirect.
    pub(crate) fn overtakes(&self, sent: &SentCommand, reroutings: u64) -> bool {
        if self.pending.is_empty() {
            return false;
        }
        if self.reroute_count_when_queue_empty == reroutings && !sent.to.is_bulk() {
            return self.slots_on_bulk_link.contains(&sent.slot);
        }
        self.pending.iter().any(|pending| {
            pending.is_unanswered()
                && pending.sent.is_some_and(|before| {
                    let went_elsewhere = before.to != sent.to || pending.is_rerouted;
                    before.slot == sent.slot
                        && (went_elsewhere || before.redirect_round != sent.redirect_round)
                })
        })
    }
}

#[cfg(test)]
mod tests {
    use piccolo_ring::group::Lane;
    use piccolo_schema::ids::NodeId;

    use super::*;

    fn sent(slot: u16, lane: Lane) -> SentCommand {
        let to = Destination::Peer(NodeId(2), lane);
        SentCommand {
            slot: Slot::of_hash(slot),
            to,
            redirect_round: 0,
            bytes: 1,
            is_answered_soon: false,
            write: false,
        }
    }

    /// The two links to a node are not ordered relative to each other. Commands on a slot must stay
    /// in order, whichever of the two is the large one and whatever the routes are.
    #[test]
    fn neither_of_a_large_and_a_small_command_of_a_slot_overtakes_the_other() {
        for (first, second) in [(Lane::Bulk, Lane::Ordinary), (Lane::Ordinary, Lane::Bulk)] {
            let mut order = ReplyOrder::new();
            let reroutings = order.reroute_count_when_queue_empty;
            let reply_seq = order.push(ReplyState::Waiting, Some(sent(7, first)), false);
            assert!(order.overtakes(&sent(7, second), reroutings), "{second:?} after {first:?}");
            assert!(!order.overtakes(&sent(7, first), reroutings), "one link keeps its order");
            assert!(!order.overtakes(&sent(8, second), reroutings), "slots have no mutual order");
            order.push(ReplyState::Waiting, Some(sent(8, Lane::Ordinary)), false);
            order.make_ready(reply_seq, b"+OK\r\n".to_vec());
            assert!(!order.overtakes(&sent(7, second), reroutings), "it has been answered");
        }
    }

    /// Otherwise a read that is lost and retried might see the effect of a later command.
    #[test]
    fn a_client_has_moved_on_after_a_later_write_or_executed_command_on_the_slot() {
        let mut order = ReplyOrder::new();
        let mut send = |slot, write| {
            let sent = SentCommand { write, ..sent(slot, Lane::Ordinary) };
            let reply_seq = order.push(ReplyState::Waiting, Some(sent), false);
            (
                reply_seq,
                [7, 8]
                    .map(|slot| order.has_later_write_or_executed_command(0, Slot::of_hash(slot))),
            )
        };
        assert_eq!(send(7, true), (0, [false; 2]), "itself");
        assert_eq!(send(7, false), (1, [false; 2]), "a read that waits");
        assert_eq!(send(8, true), (2, [false, true]));
        let offer = Offer { id: 5, bytes: 300_000 };
        assert!(order.record_offer(1, offer));
        assert!(
            order.has_later_write_or_executed_command(0, Slot::of_hash(7)),
            "a read that is done"
        );
        assert_eq!(
            (order.next_unfetched_offer_id(), order.offered_bytes()),
            (None, 0),
            "it is not next"
        );
        assert!(order.record_offer(0, offer));
        assert_eq!((order.next_unfetched_offer_id(), order.offered_bytes()), (Some(5), 600_000));
        assert_eq!([order.take_offer(), order.take_offer()], [Some(5), None]);
    }
}
