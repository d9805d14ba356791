//! What blocking commands, Pub/Sub and client tracking share: their state at the client's shard,
//! the dispatch of their [commands], [queries] to many shards, and the standing requests at a
//! [leader].
//!
//! `docs/internals/delivery.md` explains the design. Until a shard first uses messaging, a turn
//! skips this module.

mod commands;
pub(crate) mod leader;
pub(crate) mod queries;

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_command::glob;
use piccolo_command::pubsub::{TopicKind, directory};
use piccolo_resp::Reply;
use piccolo_schema::ids::{Era, NodeId};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use super::blocking::{BlockedClients, EndOfWait};
use super::pubsub::counting::start_due_lookups;
use super::pubsub::deliveries::Deliveries;
use super::pubsub::event_setting::EventSetting;
use super::pubsub::fan_out::FanOut;
use super::pubsub::leader::Publication;
use super::pubsub::losses::RecentLosses;
use super::pubsub::markers::tick_markers;
use super::pubsub::publisher::{Origin, Publisher};
use super::pubsub::resubscription::resubscribe;
use super::pubsub::subscriptions::{ClientTopics, Subscriptions};
use super::tracking::Tracking;
use super::tracking::options::TrackingOptions;
use crate::shard::clients::connection::Connections;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::clients::session::Session;
use crate::shard::context::Context;
use crate::shard::features::blocking::returns;
use crate::shard::features::read_only;
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::protocol::direct::{Direct, READY};
use crate::shard::protocol::loss::Loss;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::queue::TaskQueue;
use crate::shard::runtime::task_runner::with_clients;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use leader::{ClientsRequest, answer_standing_requests, awaited_key_counts, has_standing_work};

/// The longest stall of the process that subscribers survive. After a longer one they are closed:
/// other nodes may have forgotten that they skipped this node.
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// Subscribers are closed after this time without a quorum: publishers on other nodes then skip
/// this node, and cannot tell it.
const NO_QUORUM_TIME_MAX: Duration = Duration::from_secs(1);

/// What [`Messaging::run_round`] costs of the turn's budget, so that every turn ends.
const BUDGET_BYTES_PER_ROUND: usize = 256;

/// The least time between two disconnects for missed notifications. One failure causes thousands of
/// elections, and a client that is disconnected for each would give up.
const MISSED_EVENTS_INTERVAL: Duration = Duration::from_secs(5);
/// The slots of a crashed node begin their elections within this time. A subscriber that is
/// disconnected earlier would be disconnected again for the later ones.
const FAILOVER_SPREAD: Duration = Duration::from_millis(400);

/// Gives the running task access to its shard, with the state of messaging.
pub(crate) fn with_messaging<R>(access: impl FnOnce(&mut Messaging, &mut ShardIo<'_>) -> R) -> R {
    with_clients(|clients, slots, env| {
        let (messaging, mut shard) = clients.messaging_with_io(slots, env);
        access(messaging, &mut shard)
    })
}

/// The state of a client that gets pushes.
#[derive(Debug, Default)]
pub(crate) struct PushState {
    /// The channels, patterns and shard channels to which the client is subscribed.
    pub(crate) topics: ClientTopics,
    /// What their names count toward the shard's limit.
    pub(crate) topic_bytes: usize,
    /// The client's CLIENT TRACKING options; `None` while tracking is off.
    pub(crate) tracking: Option<TrackingOptions>,
}

/// One shard's state for blocking commands, Pub/Sub and client tracking.
#[derive(Debug, Default)]
pub(crate) struct Messaging {
    pub(crate) blocked: BlockedClients,
    pub(super) subscriptions: Subscriptions,
    /// Pushes messages to this shard's subscribers.
    fan_out: FanOut,
    /// Sends published messages to the shards that have subscribers.
    pub(super) publisher: Publisher,
    pub(super) tracking: Tracking,
    /// Spreads `notify-keyspace-events` to all shards.
    pub(crate) event_setting: EventSetting,
    /// Clients that have closed since the last turn, with the subscriptions and tracking to end.
    closed: Vec<(ConnectionId, PushState)>,
    /// Clients to disconnect, because they may have missed a push.
    missed: Vec<ConnectionId>,
    /// The era of each directory slot at the last tick. A new era may have lost entries.
    directory_eras: Vec<Option<Era>>,
    last_tick: Option<Moment>,
    /// After the lease on the users has expired: until when pushes and pops wait for its renewal.
    pub(crate) pushes_held_until: Option<Moment>,
    /// The last tick at which this shard heard from a majority of the nodes, counting its own.
    had_quorum_at: Moment,
    /// In a cache: the nodes that were unreachable while this shard served without a majority.
    other_half: BTreeSet<NodeId>,
    recent_losses: RecentLosses,
    /// The time of the latest lost keyspace notification whose subscribers are still to be closed.
    lost_events_at: Option<Moment>,
    /// Until when no subscriber is disconnected for them.
    next_event_close_at: Moment,
}

impl Messaging {
    /// Advances the state machines once. Their tasks run between two such rounds.
    pub(crate) fn run_round(&mut self, io: &mut ShardIo<'_>) {
        while let Some((client, pushes)) = self.closed.pop() {
            self.release(io, client, pushes);
        }
        io.slots.charge_turn(BUDGET_BYTES_PER_ROUND);
        io.slots.serve_due_takes(io.env);
        answer_standing_requests(io.slots, io.env);
        io.deliver_same_shard_answers();
        self.publisher.deliveries.read_answers(io);
        self.tracking.read_answers(io);
        while !io.slots.is_turn_budget_exhausted()
            && let Some(request) = io.slots.clients_requests.pop_front()
        {
            self.on_request(io, &request);
        }
        start_due_lookups(io);
        self.run_publisher(io);
        self.tracking.evict(io);
        self.tracking.invalidations.send(io);
    }

    /// Whether a further round has something to do.
    #[inline(never)]
    pub(crate) fn has_work(&self, slots: &Slots) -> bool {
        !slots.clients_requests.is_empty()
            || !slots.observers.publications.committed.is_empty()
            || has_standing_work(slots)
            || slots.subscriber_lookups.has_due()
            || !self.closed.is_empty()
            || self.publisher.has_work()
            || self.tracking.has_work()
    }

    /// Publishes the messages of committed changes, and advances all lookups and deliveries.
    fn run_publisher(&mut self, io: &mut ShardIo<'_>) {
        let Self { publisher, subscriptions, fan_out, missed, .. } = self;
        while let Some(publication) = io.slots.observers.publications.committed.pop_front() {
            let Publication { slot, leaderships, messages, marker, target, reply } = publication;
            let origin = (Origin::Slot(slot), leaderships, marker);
            publisher.publish(io, origin, (messages, None), target, reply);
        }
        publisher.run(io, |io, message, leaderships| {
            if fan_out.is_overtaken(leaderships) {
                cut_off(io, subscriptions.subscribers.keys().copied(), missed);
            }
            let topic = (message.kind, &message.channel[..]);
            fan_out.deliver(io, subscriptions, topic, Some(&message.payload))
        });
        publisher.collect_deliveries(io);
    }

    /// Answers a [direct request](crate::shard::protocol::direct) about this shard's clients.
    fn on_request(&mut self, io: &mut ShardIo<'_>, request: &ClientsRequest) {
        let mut answer = Vec::new();
        let mut reply = Reply::new(&mut answer, false);
        let topics_of = |kind: TopicKind| &self.subscriptions.topics[kind as usize];
        match Direct::decode(&request.body) {
            Some(Direct::Deliver { seq, kind, channel, payload, leaderships }) => {
                let is_new = self.fan_out.is_new(request.source, seq);
                if is_new && self.fan_out.is_overtaken(&leaderships) {
                    self.close_subscribers(io);
                }
                let (topic, payload) = ((kind, channel), is_new.then_some(payload));
                reply.count(self.fan_out.deliver(io, &self.subscriptions, topic, payload));
            }
            Some(Direct::RelayMissed { shard }) => {
                self.publisher.deliveries.report_missed(io.now(), shard);
                reply.raw(READY);
            }
            Some(Direct::Missed) => {
                self.close_subscribers(io);
                reply.raw(READY);
            }
            Some(Direct::MissedEvents) => {
                self.on_lost_events(io, Duration::ZERO);
                reply.raw(READY);
            }
            Some(Direct::Names { kind, pattern }) => {
                let active = topics_of(kind).iter().filter(|(_, it)| !it.subscribers.is_empty());
                let names = active.map(|(name, _)| name).filter(|it| glob::matches(pattern, it));
                reply.array(names.clone().count());
                names.for_each(|name| reply.bulk(name));
            }
            Some(Direct::CountSubscribers { kind, channels }) => {
                return self.subscriptions.answer_count(io, request, kind, &channels);
            }
            Some(Direct::Unblock { client, reason }) => {
                let end = reason.map_or(EndOfWait::Timeout, |_| EndOfWait::Unblocked);
                return self.blocked.unblock(io, client.cast_unsigned(), end, request.requester);
            }
            Some(Direct::Locate { client }) => {
                let is_here = self.tracking.invalidations.locate(io.connections, client);
                reply.integer(if is_here { i64::from(io.env.context.index) + 1 } else { 0 });
            }
            Some(Direct::Invalidate { client, keys }) => {
                let invalidations = &self.tracking.invalidations;
                reply.integer(invalidations.receive(io, client, keys).into());
            }
            Some(Direct::SetEvents { version, classes }) => {
                self.event_setting.receive(io, version, classes);
                reply.raw(READY);
            }
            None if let Some(ShardMessage::MissedEvents(age)) =
                ShardMessage::decode(&request.body) =>
            {
                self.on_lost_events(io, age);
                reply.raw(READY);
            }
            None if let Some(ShardMessage::MissedMessages { channels, age }) =
                ShardMessage::decode(&request.body) =>
            {
                self.close_subscribers_of(io, Loss::new(channels, time_of(io, age)));
                reply.raw(READY);
            }
            None if let Some(ShardMessage::CheckReadOnly { changed_at, marks, absent }) =
                ShardMessage::decode(&request.body) =>
            {
                let has_pops = self.undelivered_pop_count(io.connections) > 0;
                let checked = (!has_pops).then(|| read_only::check(io, changed_at, marks, &absent));
                reply.raw(&checked.unwrap_or(ShardMessage::MarkedSlots(None)).encode());
            }
            _ => reply.raw(MALFORMED_REQUEST),
        }
        io.env.reply(request.requester, &answer);
    }

    /// Repeats lost and refused requests, and closes the subscribers if the cluster may have
    /// skipped them without telling this shard.
    pub(crate) fn tick(&mut self, io: &mut ShardIo<'_>) {
        let (now, members) = (io.now(), io.env.context.members.clone());
        let was_paused =
            self.last_tick.replace(now).is_some_and(|last| now.since(last) > PAUSE_MAX);
        let has_lost_entries = self.check_directory_eras(io);
        let heard =
            io.env.peers.ids().filter(|node| !io.env.peers.liveness.is_silent(*node)).count();
        if 2 * (heard + 1) > members.peers.len() + 1 {
            self.had_quorum_at = now;
        }
        let lacks_quorum = now.since(self.had_quorum_at) > NO_QUORUM_TIME_MAX;
        let has_cache_lease = io.env.context.has_cache_lease();
        let is_cut_off = lacks_quorum && !has_cache_lease;
        let may_lack_notice = has_cache_lease && self.has_other_half_exited(io, lacks_quorum);
        if was_paused || has_lost_entries || may_lack_notice || is_cut_off {
            self.close_subscribers(io);
            self.subscriptions.forget_registrations();
        }
        self.event_setting.tick(io);
        tick_markers(io);
        Deliveries::report_losses(io);
        self.close_event_subscribers_if_due(io);
        io.forwarder.direct.tick(io.slots, io.env, &mut io.connections.task_queue);
        self.blocked.tick(io);
        self.publisher.tick(io);
        io.slots.free_subscriber_counts();
        self.tracking.prefixes.tick(io, &mut self.tracking.invalidations, !is_cut_off);
        self.tracking.invalidations.tick(io);
        self.fan_out.forget_senders(|node| members.over.contains(&node));
    }

    /// Returns whether the directory may have lost entries. A cache adds them again instead.
    fn check_directory_eras(&mut self, io: &mut ShardIo<'_>) -> bool {
        self.directory_eras.resize(directory::SLOT_COUNT.into(), None);
        let mut has_lost_entries = false;
        for (slot, known) in directory::slots().zip(&mut self.directory_eras) {
            let era =
                Some(io.slots.routes.get(slot)).filter(|it| it.leader.is_some()).map(|it| it.era);
            if !io.env.context.is_cache() {
                has_lost_entries |= known.is_some() && *known != era;
                *known = era;
            } else if let Some(era) = era.filter(|it| Some(*it) != *known) {
                let knew_earlier_era = known.replace(era).is_some();
                if era != Era::FIRST {
                    io.tasks().spawn(move || resubscribe(slot, era, knew_earlier_era));
                }
            }
        }
        has_lost_entries
    }

    /// Both halves of a split cache serve, and report the messages that they have skipped when they
    /// meet again. Returns whether a node has exited before it could do that.
    fn has_other_half_exited(&mut self, io: &ShardIo<'_>, lacks_quorum: bool) -> bool {
        let members = &io.env.context.members;
        if lacks_quorum {
            self.other_half.extend(members.nodes.iter().map(|it| it.id));
        }
        self.other_half.retain(|node| !io.can_reach(*node));
        self.other_half.extract_if(.., |node| members.node(*node).is_none()).count() > 0
    }

    /// Sends a message to the subscribers of this shard only.
    pub(crate) fn publish_on_this_shard(&mut self, io: &mut ShardIo<'_>, to: &str, text: &str) {
        let topic = (TopicKind::Channel, to.as_bytes());
        self.fan_out.deliver(io, &self.subscriptions, topic, Some(text.as_bytes()));
    }

    /// Cuts off all subscribers of this shard, and queues them to be disconnected.
    pub(super) fn close_subscribers(&mut self, io: &mut ShardIo<'_>) {
        cut_off(io, self.subscriptions.subscribers.keys().copied(), &mut self.missed);
    }

    fn close_subscribers_of(&mut self, io: &mut ShardIo<'_>, loss: Loss) {
        let clients = self.recent_losses.add(loss, &self.subscriptions, io.now());
        cut_off(io, clients, &mut self.missed);
    }

    fn on_lost_events(&mut self, io: &mut ShardIo<'_>, age: Duration) {
        let at = time_of(io, age);
        if self.lost_events_at.is_none() {
            self.next_event_close_at = self.next_event_close_at.max(at + FAILOVER_SPREAD);
        }
        self.lost_events_at = self.lost_events_at.max(Some(at));
        self.close_event_subscribers_if_due(io);
    }

    /// Cuts off the subscribers of keyspace notifications if some were lost, at most every 5 s.
    fn close_event_subscribers_if_due(&mut self, io: &mut ShardIo<'_>) {
        if io.now() >= self.next_event_close_at
            && let Some(at) = self.lost_events_at.take()
        {
            self.next_event_close_at = io.now() + MISSED_EVENTS_INTERVAL;
            self.close_subscribers_of(io, Loss::of_events(at));
        }
    }

    /// Ends the blocking commands that their users may no longer run. Returns the clients whose
    /// unconfirmed SUBSCRIBE is no longer allowed.
    pub(super) fn check_permissions(&mut self, io: &mut ShardIo<'_>) -> Vec<ConnectionId> {
        self.blocked.wake_all(io.tasks());
        let denied = self.subscriptions.unconfirmed().filter(|(client, kind, names)| {
            let user = io.connections.get(*client).and_then(|it| it.session.login.user.as_ref());
            user.is_some_and(|user| !names.iter().all(|name| user.allows_topic(*kind, name)))
        });
        denied.map(|(client, ..)| client).collect()
    }

    /// The next client to disconnect, because it may have missed a push.
    pub(crate) fn pop_disconnect(&mut self) -> Option<ConnectionId> {
        self.missed.pop()
    }

    /// Takes over what a closed client leaves behind.
    #[inline(never)]
    pub(crate) fn on_closed(
        &mut self,
        tasks: &mut TaskQueue,
        client: ConnectionId,
        session: &mut Session,
    ) {
        if let Some(unsent) = session.unsent_pops.take() {
            self.blocked.return_unsent(tasks, *unsent, session.blocked);
        }
        self.abandon_blocking_command(tasks, session);
        self.closed.extend(session.pushes.take().map(|pushes| (client, *pushes)));
    }

    /// Ends a client's blocking command without a reply, and returns the position of that reply.
    pub(crate) fn abandon_blocking_command(
        &mut self,
        tasks: &mut TaskQueue,
        session: &mut Session,
    ) -> Option<ReplyTo> {
        self.blocked.abandon(tasks, session.blocked.take()?)
    }

    /// Closes the blocked clients once their open takes are answered.
    pub(crate) fn begin_shutdown(&mut self, io: &mut ShardIo<'_>) {
        self.blocked.wake_all(io.tasks());
    }

    /// Closes the clients that wait to pop if pops are paused, once their open takes are answered.
    pub(crate) fn on_pops_paused_or_resumed(&mut self, io: &mut ShardIo<'_>) {
        self.blocked.wake_all(io.tasks());
        self.publish_end_of_pops(io);
    }

    /// The pops whose elements are neither written to a client nor back in their key.
    pub(crate) fn undelivered_pop_count(&self, connections: &Connections) -> usize {
        self.blocked.open_pop_count() + returns::unsent_pop_count(connections)
    }

    /// Tells the node whether it can leave the cluster without losing a popped element.
    fn publish_end_of_pops(&self, io: &mut ShardIo<'_>) {
        let context = &mut io.env.context;
        let have_ended =
            context.pops_paused_at.is_some() && self.undelivered_pop_count(io.connections) == 0;
        if std::mem::replace(&mut context.report.have_pops_ended, have_ended) != have_ended {
            context.publish_report();
        }
    }

    /// Tells the reactor how many pops the exit of the process must wait for.
    pub(crate) fn publish_unfinished_pops(&self, context: &Context) {
        let gauges = &context.own_shared_counters().messaging;
        gauges.unfinished_pops.set(self.blocked.unfinished_count() as u64);
    }

    /// Ends a client's subscriptions and tracking.
    fn release(&mut self, io: &mut ShardIo<'_>, client: ConnectionId, pushes: PushState) {
        self.subscriptions.unsubscribe_all(io.tasks(), client, pushes.topics);
        pushes.tracking.inspect(|options| self.tracking.disable(io, client, options));
    }

    pub(crate) fn publish_gauges(&self, io: &mut ShardIo<'_>) {
        self.publish_end_of_pops(io);
        let context = &io.env.context;
        let gauges = &context.own_shared_counters().messaging;
        let [channels, patterns, shard_channels] = &self.subscriptions.topics;
        self.publish_unfinished_pops(context);
        gauges.blocked_clients.set(self.blocked.waiting_count as u64);
        let (awaited_keys, keys_awaited_by_groups) = awaited_key_counts(io.slots);
        gauges.awaited_keys.set(awaited_keys as u64);
        gauges.keys_awaited_by_groups.set(keys_awaited_by_groups as u64);
        gauges.subscribers.set(self.subscriptions.subscribers.len() as u64);
        gauges.channels.set(channels.len() as u64);
        gauges.patterns.set(patterns.len() as u64);
        gauges.shard_channels.set(shard_channels.len() as u64);
        gauges.tracking_clients.set(self.tracking.clients.len() as u64);
        gauges.tracked_keys.set(self.tracking.key_count() as u64);
        gauges.tracked_items.set(self.tracking.reader_count as u64);
        gauges.tracked_prefixes.set(self.tracking.prefixes.len() as u64);
        gauges.published_messages.set(context.counters.published_messages);
    }
}

/// The time of a loss whose notice has just arrived. A delay of the notice only makes it later.
fn time_of(io: &ShardIo<'_>, age: Duration) -> Moment {
    Moment(io.now().0.saturating_sub(age.as_micros() as u64))
}

/// Stops the pushes to `clients`, which would not notice a gap, and adds them to `to_close`.
fn cut_off(
    io: &mut ShardIo<'_>,
    clients: impl IntoIterator<Item = ConnectionId>,
    to_close: &mut Vec<ConnectionId>,
) {
    let now = io.now();
    for client in clients {
        if let Some(connection) = io.connections.get_mut(client) {
            connection.cut_off_at = Some(now);
            to_close.push(client);
        }
    }
}
