//! Delivers messages to other shards: once, in order, or not at all with a notice.
//!
//! Messages are numbered. After a lost link the unanswered ones are sent again, and the receiver
//! drops those that it has. A shard that is unreachable or too far behind is skipped. It gets
//! MISSED before any further message, and then closes its subscribers. If only the link to it is
//! down, other nodes pass MISSED on.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use piccolo_command::pubsub::Message;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_resp::value;
use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;
use slab::Slab;

use super::publisher::MessageId;
use crate::shard::features::messaging::with_messaging;
use crate::shard::protocol::direct::{Direct, READY};
use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::fields::Leadership;
use crate::shard::runtime::call;
use crate::shard::runtime::forwarding::direct::{Target, send_unanswered};
use crate::shard::runtime::inbox::{DirectAnswer, Inbox};
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_shard;

/// A shard that has not acknowledged this many bytes of Pub/Sub messages is sent no more.
const UNANSWERED_BYTES_MAX: usize = 256 << 20;
/// How long a shard may leave messages unacknowledged before they are dropped, although its node
/// answers heartbeats.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// [`ANSWER_TIMEOUT`] for a node that this one has not heard of. It has just joined, or more likely
/// the directory still names it from before a restart of the cluster.
const UNKNOWN_NODE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the delivery state of an unknown node is kept. By then the subscription directory has
/// dropped the node too.
const UNKNOWN_NODE_RETENTION: Duration = Duration::from_mins(5);
/// How many other nodes are asked to tell an unreachable shard that it has missed messages.
const RELAYS_MAX: usize = 3;

/// One Pub/Sub message on its way to another shard.
#[derive(Debug)]
struct Delivery {
    /// The publisher's id of the message: its batch, and its position there.
    message: MessageId,
    /// The encoded DELIVER request.
    body: Bytes,
    /// The id of its request; 0 before it is sent.
    request: u64,
}

/// The Pub/Sub messages on their way to one other shard.
#[derive(Debug)]
struct Receiver {
    address: ShardAddress,
    /// The messages that the shard has not acknowledged, oldest first.
    unanswered: VecDeque<Delivery>,
    /// How many of `unanswered` are in flight. The others wait for the link.
    sent_count: usize,
    /// The total bytes of the requests in `unanswered`.
    bytes: usize,
    /// When the shard last answered, or had nothing to answer.
    progress_at: Moment,
    /// A message for the shard was dropped, and the shard has not been told.
    has_missed: bool,
    /// A message was dropped since other nodes were last asked to tell the shard.
    needs_relay: bool,
    /// The id of the request in flight that tells the shard of dropped messages (MISSED).
    missed_request: Option<u64>,
}

/// The Pub/Sub messages that one shard sends to other shards.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    /// The state for each destination shard.
    receivers: Slab<Receiver>,
    index_by_address: BTreeMap<ShardAddress, usize>,
    /// The sequence number of the last message, by which receivers drop duplicates.
    last_seq: u64,
    /// The answers to DELIVER and MISSED, each tagged with the index of its receiver.
    answers: Inbox,
    /// The messages that were dropped in this turn, by the shard that has missed them.
    skipped: BTreeMap<ShardAddress, Vec<MessageId>>,
    /// The deliveries that have ended, each with its number of subscribers. `None` if subscribers
    /// may have missed the message without being told.
    pub(super) ended: VecDeque<(MessageId, Option<usize>)>,
}

impl Deliveries {
    /// Sends a message to each of `shards` but this one. Returns how many deliveries will end
    /// later.
    pub(super) fn send(
        &mut self,
        io: &mut ShardIo<'_>,
        id: MessageId,
        (message, leaderships): (&Message, &[Leadership]),
        shards: &[ShardAddress],
    ) -> usize {
        let (own, mut body, mut count) = (io.own_address(), None, 0);
        self.last_seq += 1;
        for shard in shards.iter().filter(|shard| **shard != own) {
            let (index, seq) = (self.find_or_add_receiver(*shard, io.now()), self.last_seq);
            let receiver = &mut self.receivers[index];
            receiver.flush(io, &self.answers, index);
            if receiver.has_missed || receiver.bytes > UNANSWERED_BYTES_MAX || is_down(io, *shard) {
                (receiver.has_missed, receiver.needs_relay) = (true, true);
                self.skipped.entry(*shard).or_default().push(id);
                count += 1;
                continue;
            }
            let body: &Bytes = body.get_or_insert_with(|| {
                let Message { kind, ref channel, ref payload, .. } = *message;
                let leaderships = leaderships.into();
                Direct::Deliver { seq, kind, channel, payload, leaderships }.encode().into()
            });
            if receiver.unanswered.is_empty() {
                receiver.progress_at = io.now();
            }
            receiver.bytes += body.len();
            receiver.unanswered.push_back(Delivery { message: id, body: body.clone(), request: 0 });
            receiver.flush(io, &self.answers, index);
            count += 1;
        }
        count
    }

    /// Marks every shard to be told that it has missed messages: one was dropped whose receivers
    /// are unknown, or may have been overtaken.
    pub(super) fn report_missed_everywhere(&mut self, io: &mut ShardIo<'_>) {
        for shard in [io.own_shards(), io.peer_shards(|_| true)].concat() {
            self.report_missed(io.now(), shard);
        }
    }

    /// Tells every shard of the losses in this shard's slots and transactions.
    pub(crate) fn report_losses(io: &mut ShardIo<'_>) {
        let (now, publications) = (io.now(), &mut io.slots.observers.publications);
        let of_events =
            publications.lost_events_at.take().map(|at| ShardMessage::MissedEvents(now.since(at)));
        let of_messages = publications.lost_messages.drain(..).map(|loss| {
            ShardMessage::MissedMessages { channels: loss.channels(), age: now.since(loss.at) }
        });
        let notices: Vec<_> = of_events.into_iter().chain(of_messages).collect();
        let markers = std::mem::take(&mut publications.markers.overdue);
        if notices.is_empty() {
            return;
        }
        io.tasks().spawn(move || async move {
            notify_all(&notices).await;
            with_shard(|shard| {
                for (slot, key) in markers {
                    let markers = &mut shard.slots.observers.publications.markers;
                    markers.delete_later(&shard.env.context, slot, key);
                }
            });
        });
    }

    pub(super) fn has_work(&self) -> bool {
        self.answers.has_answers() || !self.skipped.is_empty() || !self.ended.is_empty()
    }

    /// Ends the deliveries of dropped messages. If their shard is unreachable, a relay must first
    /// confirm the notice: this node may be the one that is cut off, and may never return.
    pub(super) fn end_skipped(&mut self, io: &mut ShardIo<'_>) {
        while let Some((shard, ids)) = self.skipped.pop_first() {
            // The directory can name a node of an earlier run of the cluster.
            let is_member = io.env.context.members.node(shard.node).is_some();
            let is_running = is_member && !has_exited(io, shard.node);
            let has_stopped = has_exited(io, io.env.context.me);
            if !is_running || has_stopped || io.can_reach(shard.node) {
                let count = (!is_running || !has_stopped).then_some(0);
                self.ended.extend(ids.into_iter().map(|id| (id, count)));
                continue;
            }
            if let Some(index) = self.index_by_address.get(&shard) {
                self.receivers[*index].needs_relay = false;
            }
            let (relays, deadline) = (relays_to(io, shard), io.now() + ANSWER_TIMEOUT);
            io.tasks().spawn(move || async move {
                let (body, mut is_confirmed) = (Direct::RelayMissed { shard }.encode(), false);
                call::shards(&relays, &body, deadline, |_, it| is_confirmed |= it.is_ok()).await;
                let ended = ids.into_iter().map(|id| (id, is_confirmed.then_some(0)));
                with_messaging(|messaging, _| messaging.publisher.deliveries.ended.extend(ended));
            });
        }
    }

    /// Handles the answers that have arrived, and the losses of requests.
    pub(crate) fn read_answers(&mut self, io: &ShardIo<'_>) {
        for DirectAnswer { tag, request, reply } in self.answers.take() {
            // Each handler ignores the requests of the other.
            self.on_answer(io.now(), tag as usize, request, reply.as_deref());
            self.on_missed_answer(tag as usize, request, reply.is_none());
        }
    }

    /// Tells a shard that it has missed messages (MISSED), as soon as that is possible. Returns
    /// the index of its receiver.
    pub(crate) fn report_missed(&mut self, now: Moment, shard: ShardAddress) -> usize {
        let index = self.find_or_add_receiver(shard, now);
        self.receivers[index].has_missed = true;
        index
    }

    fn find_or_add_receiver(&mut self, address: ShardAddress, now: Moment) -> usize {
        *self.index_by_address.entry(address).or_insert_with(|| {
            self.receivers.insert(Receiver {
                address,
                unanswered: VecDeque::new(),
                sent_count: 0,
                bytes: 0,
                progress_at: now,
                has_missed: false,
                needs_relay: false,
                missed_request: None,
            })
        })
    }

    /// Handles the answer to a DELIVER, or its loss. A shard answers in order.
    fn on_answer(&mut self, now: Moment, index: usize, id: u64, answer: Option<&[u8]>) {
        let Some(receiver) = self.receivers.get_mut(index) else { return };
        if receiver.sent_count == 0 || receiver.unanswered[0].request != id {
            return;
        }
        let Some(answer) = answer else { return receiver.sent_count = 0 };
        if let Some(Delivery { message, body, .. }) = receiver.unanswered.pop_front() {
            receiver.sent_count -= 1;
            (receiver.bytes, receiver.progress_at) = (receiver.bytes - body.len(), now);
            self.ended.push_back((message, Some(value::integer(answer).unwrap_or(0) as usize)));
        }
    }

    /// Handles the answer to a notice of missed messages (MISSED), which is repeated if it was
    /// lost.
    fn on_missed_answer(&mut self, index: usize, id: u64, is_lost: bool) {
        if let Some(receiver) = self.receivers.get_mut(index)
            && receiver.missed_request.take_if(|sent| *sent == id).is_some()
        {
            receiver.has_missed |= is_lost;
            if is_lost {
                // These follow the gap, and would be sent again before the next MISSED.
                for Delivery { message, .. } in receiver.unanswered.drain(..) {
                    self.skipped.entry(receiver.address).or_default().push(message);
                }
                (receiver.sent_count, receiver.bytes) = (0, 0);
            }
        }
    }

    /// Skips the shards that do not answer, sends what has waited for a link, and forgets idle
    /// shards.
    pub(super) fn tick(&mut self, io: &mut ShardIo<'_>) {
        self.receivers.retain(|index, receiver| {
            let is_known = receiver.address.node == io.env.context.me
                || io.env.peers.contains(receiver.address.node);
            let waited = io.now().since(receiver.progress_at);
            let is_late = waited > if is_known { ANSWER_TIMEOUT } else { UNKNOWN_NODE_TIMEOUT };
            if !receiver.unanswered.is_empty() && (is_late || is_down(io, receiver.address)) {
                for Delivery { message, request, .. } in receiver.unanswered.drain(..) {
                    io.forwarder.direct.forget(request);
                    self.skipped.entry(receiver.address).or_default().push(message);
                }
                (receiver.sent_count, receiver.bytes) = (0, 0);
                (receiver.has_missed, receiver.needs_relay) = (true, true);
            }
            if std::mem::take(&mut receiver.needs_relay) {
                relay_missed(io, receiver.address);
            }
            receiver.flush(io, &self.answers, index);
            let has_notice = receiver.has_missed || receiver.missed_request.is_some();
            let members = &io.env.context.members;
            let is_forgotten = !is_known
                && members.node(receiver.address.node).is_none()
                && waited > UNKNOWN_NODE_RETENTION;
            let is_over = is_forgotten || members.over.contains(&receiver.address.node);
            let is_needed = !receiver.unanswered.is_empty() || has_notice && !is_over;
            if !is_needed {
                self.index_by_address.remove(&receiver.address);
            }
            is_needed
        });
    }
}

impl Receiver {
    /// Sends the messages that are not in flight. Once all are acknowledged, tells the shard of any
    /// that it has missed.
    fn flush(&mut self, io: &mut ShardIo<'_>, answers: &Inbox, index: usize) {
        let is_missed_due = self.has_missed && self.unanswered.is_empty();
        let has_unsent = self.sent_count < self.unanswered.len();
        if !(is_missed_due || has_unsent) || !io.can_reach(self.address.node) {
            return;
        }
        let (to, index) = (Target::Once(self.address), index as u64);
        if is_missed_due {
            let id = io.send(answers, index, to, &Direct::Missed.encode());
            (self.has_missed, self.missed_request) = (false, Some(id));
        }
        for delivery in self.unanswered.range_mut(self.sent_count..) {
            delivery.request = io.send(answers, index, to, &delivery.body);
        }
        self.sent_count = self.unanswered.len();
    }
}

/// Sends notices to every shard. MISSED replaces a lost one, because it is repeated and relayed.
async fn notify_all(notices: &[ShardMessage]) {
    let shards = with_shard(|io| [io.own_shards(), io.peer_shards(|_| true)].concat());
    let mut requests = BTreeMap::new();
    for notice in notices.iter().map(ShardMessage::encode) {
        let send = |to: &ShardAddress| (call::send_direct(0, Target::Once(*to), &notice), *to);
        requests.extend(shards.iter().map(send));
    }
    let on_answer = |shard, answer: ReplyResult| {
        if !answer.is_ok_and(|answer| answer == READY) {
            with_messaging(|messaging, io| {
                let deliveries = &mut messaging.publisher.deliveries;
                let index = deliveries.report_missed(io.now(), shard);
                deliveries.receivers[index].needs_relay = true;
            });
        }
    };
    call::answers_of_shards(requests, Moment::NEVER, on_answer).await;
}

/// Whether a node is known to be dead, stopped or removed.
fn has_exited(io: &ShardIo<'_>, node: NodeId) -> bool {
    let members = &io.env.context.members;
    members.node(node).is_some_and(|member| !member.state.is_live())
        || members.gone.contains(&node)
        || members.over.contains(&node)
}

/// The shards of a few nodes that can be asked to tell `shard` that it has missed messages.
fn relays_to(io: &ShardIo<'_>, shard: ShardAddress) -> Vec<ShardAddress> {
    let nodes = io.env.peers.ids().filter(|node| *node != shard.node && io.can_reach(*node));
    nodes.take(RELAYS_MAX).map(|node| ShardAddress { node, shard: 0 }).collect()
}

/// Asks a few other nodes to tell `shard` that it has missed messages, unless its node has exited.
fn relay_missed(io: &mut ShardIo<'_>, shard: ShardAddress) {
    if has_exited(io, shard.node) {
        return;
    }
    let body = Direct::RelayMissed { shard }.encode();
    for relay in relays_to(io, shard) {
        send_unanswered(io.slots, io.env, relay, &body);
    }
}

/// Whether waiting for a shard is useless. A node that this one has not heard of yet may have just
/// joined, and is waited for.
fn is_down(io: &ShardIo<'_>, ShardAddress { node, .. }: ShardAddress) -> bool {
    let (me, members) = (io.env.context.me, &io.env.context.members);
    let is_dead = || members.node(node).is_some_and(|member| !member.state.is_live());
    node != me
        && !io.can_reach(node)
        && (io.env.peers.liveness.is_silent(node)
            || members.peers.is_empty()
            || members.gone.contains(&node)
            || is_dead())
}
