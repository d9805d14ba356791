//! Publishes messages: looks up their receivers in the directory, then
//! [delivers](super::deliveries) them, and replies once all are delivered.
//!
//! Lookups overlap, and are batched. Deliveries start in order for each *origin*: the client of a
//! PUBLISH, or the slot of a script, a transaction or a keyspace event.

use std::collections::{BTreeMap, VecDeque};
use std::convert::identity;
use std::time::Duration;

use piccolo_command::pubsub::Message;
use piccolo_command::pubsub::directory::{self, Receivers, ShardAddress};
use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use slab::Slab;

use super::counting::until_subscribed;
use super::deliveries::Deliveries;
use super::leader::ReplyTarget;
use super::leader::markers::MarkerKey;
use super::subscriptions::subscribing_shards;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::features::messaging::with_messaging;
use crate::shard::features::pubsub::leader::on_publication_finished;
use crate::shard::features::transactions::leader::KEPT_LOCKS_TIME_MIN;
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::failure::{Failure, ReplyResult};
use crate::shard::protocol::fields::{Leadership, Leaderships};
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::loss::Loss;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::{call, wait};
use crate::shard::transport::ConnectionId;

/// The most channels in one request to the subscription directory.
const CHANNELS_PER_LOOKUP: usize = 64;
/// Up to this product of a transaction's slots and messages, each message names all slots.
const LEADERSHIPS_MAX: usize = 4096;
/// Bytes of unfinished messages above which a client's pipeline waits (backpressure).
const PIPELINED_BYTES_MAX: usize = 64 << 20;
/// Bytes of unfinished messages above which keyspace notifications are dropped.
const NOTIFICATION_BYTES_MAX: usize = 256 << 20;
/// How long a slot's messages wait for a directory slot that has no leader.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(30);

/// The most requests between two ticks by which PUBLISH lets siblings read their connections first.
/// Each may wake a thread.
const SIBLING_REQUESTS_PER_TICK_MAX: usize = 128;

/// The source of published messages. The messages of one origin are delivered in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Origin {
    /// A client's PUBLISH.
    Client(ConnectionId),
    /// A script, a transaction or a keyspace event in this slot.
    Slot(Slot),
}

impl Origin {
    /// Tells the slot, if any, that a batch is delivered or dropped: a leader transfer may wait for
    /// that.
    fn on_finished(self, io: &mut ShardIo<'_>) {
        if let Self::Slot(slot) = self {
            on_publication_finished(io.slots, io.env, slot);
        }
    }
}

/// One message of a batch: the batch's index, and the position in it.
pub(super) type MessageId = (usize, usize);

/// A published message on its way to the shards of its subscribers.
#[derive(Debug)]
struct OutgoingMessage {
    message: Message,
    /// The shards that have subscribers for the message.
    receivers: Receivers,
    /// The number of subscribers that have got the message so far.
    received_count: usize,
    /// It carries only the first leadership of its batch.
    omits_locked_slots: bool,
}

/// The messages that one command publishes. A batch without any ends after all earlier batches of
/// its origin.
#[derive(Debug)]
struct Batch {
    origin: Origin,
    /// The slots and terms in which the messages were produced; empty for PUBLISH.
    leaderships: Leaderships,
    /// What the change in the origin's slot has stored about the messages.
    marker: Option<MarkerKey>,
    /// The messages in the order of publishing, each with its receivers.
    messages: Vec<OutgoingMessage>,
    /// The memory that the batch and its reply are charged, for backpressure.
    bytes: usize,
    /// The number of messages whose receiving shards are still being looked up.
    unresolved_count: usize,
    /// The number of messages whose delivery has started.
    started_count: usize,
    /// The number of deliveries to other shards that have started and not ended.
    undelivered_count: usize,
    started_at: Moment,
    /// Where the command's reply goes.
    target: ReplyTarget,
    /// The command's reply. Empty for PUBLISH, whose reply is the number of receivers.
    reply: Vec<u8>,
    /// The error that replaces the reply.
    failure: Option<Failure>,
    /// Its transaction across slots may have lost its locks before the deliveries started.
    is_late: bool,
}

impl Batch {
    /// Keeps the cost of a large transaction linear: only the first and the last message to each
    /// shard carry all leaderships.
    fn limit_leaderships(&mut self) {
        if self.leaderships.len().saturating_sub(1) * self.messages.len() <= LEADERSHIPS_MAX {
            return;
        }
        let mut ends = BTreeMap::new();
        for (at, message) in self.messages.iter_mut().enumerate() {
            message.omits_locked_slots = true;
            for shard in &message.receivers {
                ends.entry(*shard).or_insert([at; 2])[1] = at;
            }
        }
        for at in ends.into_values().flatten() {
            self.messages[at].omits_locked_slots = false;
        }
    }
}

/// The unfinished batches of one [`Origin`].
#[derive(Debug, Default)]
struct OriginState {
    /// The batches with a message whose delivery has not started, in order.
    waiting: VecDeque<usize>,
    /// The number of batches that have no reply yet.
    unfinished_count: usize,
}

/// The sending side of Pub/Sub on one shard.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    /// The unfinished batches: the messages of one command each.
    batches: Slab<Batch>,
    /// The memory of `batches`, for backpressure.
    bytes: usize,
    origins: BTreeMap<Origin, OriginState>,
    /// The origins whose next batch may be ready for delivery, because its lookups are answered.
    resolved_origins: Vec<Origin>,
    /// The messages whose receivers are still to be looked up, by slot of the subscription
    /// directory.
    queued_lookups: BTreeMap<Slot, Vec<MessageId>>,
    /// The messages on their way to other shards.
    pub(crate) deliveries: Deliveries,
    /// Counts toward [`SIBLING_REQUESTS_PER_TICK_MAX`].
    sibling_request_count: usize,
}

impl Publisher {
    /// The number of a client's PUBLISH commands that have no reply yet.
    pub(crate) fn unfinished_count(&self, client: ConnectionId) -> usize {
        self.origins.get(&Origin::Client(client)).map_or(0, |state| state.unfinished_count)
    }

    /// Whether unfinished messages use so much memory that pipelined PUBLISH commands must wait.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes > PIPELINED_BYTES_MAX
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.queued_lookups.is_empty()
            || !self.resolved_origins.is_empty()
            || self.deliveries.has_work()
    }

    /// Queues the messages of one command. `receivers` are those of its only message, if known.
    pub(crate) fn publish(
        &mut self,
        io: &mut ShardIo<'_>,
        (origin, leaderships, marker): (Origin, Leaderships, Option<MarkerKey>),
        (messages, receivers): (Vec<Message>, Option<Receivers>),
        target: ReplyTarget,
        reply: Vec<u8>,
    ) {
        if matches!(target, ReplyTarget::Nobody) && self.bytes > NOTIFICATION_BYTES_MAX {
            origin.on_finished(io);
            return self.deliveries.report_missed_everywhere(io);
        }
        let (index, is_resolved) = (self.batches.vacant_key(), receivers.is_some());
        let mut bytes = size_of::<Batch>() + size_of_val(leaderships.as_slice()) + reply.len();
        let outgoing = |(position, message): (usize, Message)| {
            bytes += size_of::<OutgoingMessage>() + message.channel.len() + message.payload.len();
            if !is_resolved {
                let slot = directory::slot_of_channel(&message.channel);
                self.queued_lookups.entry(slot).or_default().push((index, position));
            }
            OutgoingMessage {
                message,
                receivers: receivers.clone().unwrap_or_default(),
                received_count: 0,
                omits_locked_slots: false,
            }
        };
        let messages: Vec<OutgoingMessage> =
            messages.into_iter().enumerate().map(outgoing).collect();
        self.batches.insert(Batch {
            origin,
            leaderships,
            marker,
            unresolved_count: if is_resolved { 0 } else { messages.len() },
            messages,
            bytes,
            started_count: 0,
            undelivered_count: 0,
            started_at: io.now(),
            target,
            reply,
            failure: None,
            is_late: false,
        });
        self.bytes += bytes;
        let state = self.origins.entry(origin).or_default();
        state.waiting.push_back(index);
        state.unfinished_count += 1;
        self.resolved_origins.push(origin);
    }

    /// Sends the queued lookups, and starts the deliveries that are next in their origin's order.
    /// `deliver_here` hands a message to this shard's subscribers.
    pub(crate) fn run(
        &mut self,
        io: &mut ShardIo<'_>,
        mut deliver_here: impl FnMut(&mut ShardIo<'_>, &Message, &[Leadership]) -> usize,
    ) {
        while let Some((slot, ids)) = self.queued_lookups.pop_first() {
            for ids in ids.chunks(CHANNELS_PER_LOOKUP) {
                let ids = ids.to_vec();
                io.tasks().spawn(move || look_up(slot, ids));
            }
        }
        for origin in std::mem::take(&mut self.resolved_origins) {
            if !self.start_deliveries(io, origin, &mut deliver_here) {
                self.resolved_origins.push(origin);
            }
        }
    }

    /// Starts the deliveries of an origin's resolved batches. Returns false if the turn's budget
    /// has ended first, which bounds the copies for subscribers until their memory is checked.
    fn start_deliveries(
        &mut self,
        io: &mut ShardIo<'_>,
        origin: Origin,
        deliver_here: &mut impl FnMut(&mut ShardIo<'_>, &Message, &[Leadership]) -> usize,
    ) -> bool {
        while let Some(state) = self.origins.get_mut(&origin)
            && let Some(&index) = state.waiting.front()
            && let batch = &mut self.batches[index]
            && batch.unresolved_count == 0
            && (!batch.messages.is_empty() || state.unfinished_count == state.waiting.len())
        {
            if batch.started_count == 0 {
                batch.limit_leaderships();
                batch.is_late = batch.leaderships.len() > 1
                    && io.now().since(batch.started_at) >= KEPT_LOCKS_TIME_MIN;
            }
            let mut has_copied = false;
            if let Some(outgoing) = batch.messages.get_mut(batch.started_count) {
                let OutgoingMessage { message, receivers, received_count, omits_locked_slots } =
                    outgoing;
                let count = if *omits_locked_slots { 1 } else { batch.leaderships.len() };
                let leaderships = &batch.leaderships[..count];
                has_copied = receivers.contains(&io.own_address());
                if has_copied {
                    *received_count += deliver_here(io, message, leaderships);
                }
                let id = (index, batch.started_count);
                batch.undelivered_count +=
                    self.deliveries.send(io, id, (message, leaderships), receivers);
                batch.started_count += 1;
            }
            if batch.started_count == batch.messages.len() {
                state.waiting.pop_front();
                self.finish_if_delivered(io, index);
            }
            if has_copied && io.slots.is_turn_budget_exhausted() {
                return false;
            }
        }
        true
    }

    /// Whether a PUBLISH waits for a turn of each sibling, which may have an earlier SUBSCRIBE in a
    /// socket.
    pub(crate) fn awaits_siblings(&self, io: &ShardIo<'_>) -> bool {
        io.env.context.shards > 1 && self.sibling_request_count < SIBLING_REQUESTS_PER_TICK_MAX
    }

    /// The shards of this node whose subscriptions must precede the lookup of these messages.
    fn shards_to_await(&mut self, io: &ShardIo<'_>, ids: &[MessageId]) -> Vec<ShardAddress> {
        let is_of_client = |id: &MessageId| matches!(self.batches[id.0].origin, Origin::Client(_));
        if self.awaits_siblings(io) && ids.iter().any(is_of_client) {
            self.sibling_request_count += usize::from(io.env.context.shards) - 1;
            io.own_shards()
        } else {
            subscribing_shards(&io.env.context).collect()
        }
    }

    fn channels_by_kind(&self, ids: &[MessageId]) -> [Vec<Vec<u8>>; 3] {
        let mut channels = [const { Vec::new() }; 3];
        for &(batch, position) in ids {
            let Message { kind, channel, .. } = &self.batches[batch].messages[position].message;
            channels[*kind as usize].push(channel.clone());
        }
        channels
    }

    /// Handles the directory's answer. After an error a PUBLISH fails; a slot's messages are
    /// returned to be looked up again, because their change is committed.
    fn on_lookup_answer(
        &mut self,
        io: &mut ShardIo<'_>,
        ids: Vec<MessageId>,
        it: &ReplyResult,
    ) -> Vec<MessageId> {
        let (mut found, mut failed) = (it.as_deref().ok().and_then(value::array_items), Vec::new());
        for (index, position) in ids {
            let batch = &mut self.batches[index];
            match (found.as_mut().and_then(Iterator::next).and_then(value::bulk), batch.origin) {
                (Some(shards), _) => {
                    let shards =
                        shards.chunks(ShardAddress::BYTES).filter_map(ShardAddress::decode);
                    batch.messages[position].receivers = shards.map(|(shard, _)| shard).collect();
                }
                (None, Origin::Client(_)) => {
                    batch.failure = Some(it.clone().map_or_else(identity, Failure::of_command));
                }
                (None, Origin::Slot(_)) if io.now().since(batch.started_at) < LOOKUP_TIME_MAX => {
                    failed.push((index, position));
                    continue;
                }
                (None, Origin::Slot(_)) => self.deliveries.report_missed_everywhere(io),
            }
            batch.unresolved_count -= 1;
            if batch.unresolved_count == 0 && self.resolved_origins.last() != Some(&batch.origin) {
                self.resolved_origins.push(batch.origin);
            }
        }
        failed
    }

    /// Counts the deliveries that have ended, and replies to the commands whose messages are all
    /// delivered.
    pub(crate) fn collect_deliveries(&mut self, io: &mut ShardIo<'_>) {
        self.deliveries.end_skipped(io);
        while let Some(((index, position), count)) = self.deliveries.ended.pop_front() {
            let batch = &mut self.batches[index];
            match count {
                Some(count) => batch.messages[position].received_count += count,
                None => batch.failure = Some(ClusterError::OutcomeUnknown.into()),
            }
            batch.undelivered_count -= 1;
            self.finish_if_delivered(io, index);
        }
    }

    /// If all messages of the batch at `index` are delivered, removes it and sends its reply.
    fn finish_if_delivered(&mut self, io: &mut ShardIo<'_>, index: usize) {
        let batch = &self.batches[index];
        if batch.undelivered_count > 0 || batch.started_count < batch.messages.len() {
            return;
        }
        let Batch { origin, marker, messages, bytes, target, reply, failure, is_late, .. } =
            self.batches.remove(index);
        self.bytes -= bytes;
        // The coordinator, which checks this too, may have failed.
        if is_late {
            let loss = Loss::of_messages(messages.iter().map(|it| &it.message), io.now());
            io.slots.observers.publications.report_lost_messages(&mut io.env.context, loss);
        }
        if let (Origin::Slot(slot), Some(key)) = (origin, marker) {
            let markers = &mut io.slots.observers.publications.markers;
            markers.end_sending(&mut io.env.context, (slot, key), failure.is_none());
        }
        origin.on_finished(io);
        io.env.context.counters.published_messages += messages.len() as u64;
        if let Some(state) = self.origins.get_mut(&origin) {
            state.unfinished_count -= 1;
            if state.unfinished_count == 0 {
                self.origins.remove(&origin);
            } else if state.waiting.front().is_some_and(|it| self.batches[*it].messages.is_empty())
            {
                self.resolved_origins.push(origin);
            }
        }
        let reply = || with_receiver_counts(reply, &messages);
        match (target, failure) {
            (ReplyTarget::Nobody, _) => {}
            (ReplyTarget::RefusedRequester(to), None) => {
                io.env.answer(to, Answer::Failure(&reply()));
            }
            (ReplyTarget::Requester(to) | ReplyTarget::RefusedRequester(to), Some(it)) => {
                io.env.answer(to, Answer::Failure(&it.reply));
            }
            (ReplyTarget::Requester(to), None) => io.env.reply(to, &reply()),
            (ReplyTarget::Client(connection_id, reply_seq), failure) => {
                let to = ReplyTo { connection_id, reply_seq, task_part_index: 0 };
                let result = failure.map_or_else(|| Ok(reply()), Err);
                io.connections.deliver_result(&mut io.env.context, to, &result);
            }
        }
    }

    /// Repeats lost deliveries, and skips receivers that are unreachable.
    pub(crate) fn tick(&mut self, io: &mut ShardIo<'_>) {
        self.deliveries.tick(io);
        self.sibling_request_count = 0;
        if self.batches.capacity() > 4 * self.batches.len().max(1024) {
            self.batches.shrink_to_fit();
        }
    }
}

/// Finds the receivers of messages in one slot of the directory, after the subscriptions that this
/// node has read. Many clients publish without awaiting the confirmation on another connection.
async fn look_up(slot: Slot, ids: Vec<MessageId>) {
    let shards = with_messaging(|it, shard| it.publisher.shards_to_await(shard, &ids));
    if !shards.is_empty() {
        let channels = with_messaging(|messaging, _| messaging.publisher.channels_by_kind(&ids));
        Box::pin(until_subscribed(&shards, &channels)).await;
    }
    let request = with_messaging(|messaging, _| {
        let batches = &messaging.publisher.batches;
        let messages = ids.iter().map(|(batch, at)| &batches[*batch].messages[*at].message);
        let channels = messages.map(|it| (it.kind, &it.channel[..])).collect();
        Internal::FindSubscribers { channels }.to(slot, Database::SYSTEM)
    });
    let answer = call::slot(request).await;
    let failed = with_messaging(|it, shard| it.publisher.on_lookup_answer(shard, ids, &answer));
    if !failed.is_empty() {
        wait::until_retry().await;
        with_messaging(|it, _| it.publisher.queued_lookups.entry(slot).or_default().extend(failed));
    }
}

/// A command's reply, with the number of receivers filled in for each PUBLISH in it.
fn with_receiver_counts(reply: Vec<u8>, messages: &[OutgoingMessage]) -> Vec<u8> {
    let counts =
        messages.iter().filter_map(|it| Some((it.message.reply_index?, it.received_count)));
    let (mut counts, mut patched) = (counts.peekable(), Vec::new());
    let mut writer = Reply::new(&mut patched, false);
    match value::array_items(&reply).filter(|_| counts.peek().is_some()) {
        Some(items) => {
            let items: Vec<&[u8]> = items.collect();
            writer.array(items.len());
            for (index, item) in items.into_iter().enumerate() {
                match counts.next_if(|(at, _)| *at == index) {
                    Some((_, count)) => writer.count(count),
                    None => writer.raw(item),
                }
            }
        }
        None if reply.is_empty() => writer.count(messages.iter().map(|it| it.received_count).sum()),
        None => return reply,
    }
    patched
}
