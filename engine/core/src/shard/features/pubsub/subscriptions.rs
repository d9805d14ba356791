//! The subscriptions of this shard's clients, and their entries in the
//! [directory].
//!
//! SUBSCRIBE is confirmed once the directory has committed this shard's entry, so every later
//! PUBLISH finds it. UNSUBSCRIBE is confirmed at once, and the entry is removed in the background.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use piccolo_command::glob;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_command::pubsub::{
    NAME_BYTES_MAX, NAME_TOO_LONG_ERROR, PATTERN_BYTES_MAX, TopicKind, directory,
};
use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use crate::shard::clients::backpressure::shared_limit::Usage;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::context::Context;
use crate::shard::features::messaging::leader::ClientsRequest;
use crate::shard::features::messaging::with_messaging;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::{DEADLINE, Requester};
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::Cause;
use crate::shard::protocol::fields::{List, Word};
use crate::shard::protocol::internal::Internal;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::queue::TaskQueue;
use crate::shard::runtime::{call, task, wait};
use crate::shard::transport::ConnectionId;
use crate::stats::client_limits::ClientLimit;

/// The [shared limit](Usage) on the distinct names of each [`TopicKind`] on one shard. Every
/// PUBLISH is matched against every pattern.
const NAMES_MAX: [usize; 3] = [250_000, 10_000, 250_000];
/// The same for the bytes of the names. A pattern counts once for each directory slot.
const NAME_BYTES_TOTAL_MAX: usize = 32 << 20;
/// The most names in one request to the directory.
const NAMES_PER_REQUEST: usize = 256;
/// With this many delayed NUMSUB requests, further ones are answered at once.
const DELAYED_COUNTS_MAX: usize = 4096;

const LIMIT_ERROR: &str = "ERR too many subscriptions: this client has used its share of a \
    shard's 250000 channels, 250000 shard channels, 10000 patterns or 32 MiB of names. Nothing \
    was subscribed.";

/// The names to which one client is subscribed, by [`TopicKind`].
pub(crate) type ClientTopics = [BTreeSet<Bytes>; 3];

/// A channel or a pattern on this shard.
#[derive(Debug, Default)]
pub(crate) struct Topic {
    pub(crate) subscribers: BTreeSet<ConnectionId>,
    /// The number of SUBSCRIBE commands that name the topic and are not confirmed yet.
    pending_count: usize,
    /// The directory has committed this shard's entry.
    is_registered: bool,
}

/// A NUMSUB request that waits for the SUBSCRIBE commands of `clients`.
#[derive(Debug)]
struct DelayedCount {
    clients: BTreeSet<ConnectionId>,
    requester: Requester,
    kind: TopicKind,
    channels: Vec<Bytes>,
}

/// The subscriptions of one shard.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// The subscribed channels and patterns by name, indexed by [`TopicKind`].
    pub(crate) topics: [BTreeMap<Bytes, Topic>; 3],
    /// The bytes that count towards [`NAME_BYTES_TOTAL_MAX`].
    name_bytes: usize,
    /// The SUBSCRIBE commands that wait for the directory to commit their entries.
    pending: BTreeMap<ConnectionId, (TopicKind, Vec<Bytes>)>,
    delayed_counts: Vec<DelayedCount>,
    /// Rises whenever the directory may have lost entries.
    directory_loss_count: u64,
    /// Rises with each request to the subscription directory, which ignores a delayed older
    /// request.
    serial: u64,
    /// The names without subscribers that are still to be removed from the subscription directory.
    /// Each entry has a task.
    to_remove: BTreeMap<(Slot, TopicKind), BTreeSet<Bytes>>,
    /// Clients with at least one subscription, and since when they have had one.
    pub(crate) subscribers: BTreeMap<ConnectionId, Moment>,
}

impl Subscriptions {
    /// Runs SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE of a client that has no pending reply.
    pub(crate) fn subscribe<'a>(
        &mut self,
        io: &mut ShardIo<'_>,
        client: ConnectionId,
        kind: TopicKind,
        names: impl Iterator<Item = &'a [u8]>,
    ) {
        let names: Vec<&[u8]> = names.collect();
        if let Err(text) = self.check_limits(io, client, kind, &names) {
            return io.connections.send_error(client, text);
        }
        let names: Vec<Bytes> =
            names.into_iter().map(|name| self.retain_topic(kind, name)).collect();
        self.pending.insert(client, (kind, names));
        self.publish_unconfirmed_count(io);
        let to = io.reserve_reply_and_pause(client);
        io.tasks().spawn(move || async move {
            let error = register(client).await.err();
            with_messaging(|it, shard| {
                it.subscriptions.finish_subscribe(shard, to, error.as_deref());
            });
        });
    }

    /// The client and the topics of each SUBSCRIBE that waits for the directory.
    pub(crate) fn unconfirmed(&self) -> impl Iterator<Item = (ConnectionId, TopicKind, &[Bytes])> {
        self.pending.iter().map(|(client, (kind, names))| (*client, *kind, &names[..]))
    }

    fn publish_unconfirmed_count(&self, io: &ShardIo<'_>) {
        let gauges = &io.env.context.own_shared_counters().messaging;
        gauges.unconfirmed_subscribes.set(self.pending.len() as u64);
    }

    /// Answers NUMSUB. A request from this node first waits for the unconfirmed subscriptions that
    /// cover its channels.
    pub(crate) fn answer_count(
        &mut self,
        io: &mut ShardIo<'_>,
        &ClientsRequest { source, requester, .. }: &ClientsRequest,
        kind: TopicKind,
        channels: &[&[u8]],
    ) {
        if source.node == io.env.context.me
            && self.delayed_counts.len() < DELAYED_COUNTS_MAX
            && let clients = self.clients_subscribing_to(kind, channels)
            && !clients.is_empty()
        {
            let channels = channels.iter().copied().map(Bytes::copy_from_slice).collect();
            self.delayed_counts.push(DelayedCount { clients, requester, kind, channels });
        } else {
            io.env.reply(requester, &self.counts(kind, channels));
        }
    }

    /// The clients whose unconfirmed SUBSCRIBE covers one of these channels.
    fn clients_subscribing_to(
        &self,
        kind: TopicKind,
        channels: &[&[u8]],
    ) -> BTreeSet<ConnectionId> {
        let topics = &self.topics[kind as usize];
        let is_pending = |name: &&[u8]| topics.get(*name).is_some_and(|it| it.pending_count > 0);
        let pending: BTreeSet<&[u8]> = channels.iter().copied().filter(is_pending).collect();
        let covering = self.unconfirmed().filter(|(_, of, names)| {
            if (*of, kind) == (TopicKind::Pattern, TopicKind::Channel) {
                names.iter().any(|pattern| channels.iter().any(|it| glob::matches(pattern, it)))
            } else {
                *of == kind
                    && !pending.is_empty()
                    && names.iter().any(|it| pending.contains(&it[..]))
            }
        });
        covering.map(|(client, ..)| client).collect()
    }

    /// The encoded numbers of subscribers.
    fn counts(&self, kind: TopicKind, channels: &[&[u8]]) -> Vec<u8> {
        let mut answer = Vec::new();
        let mut reply = Reply::new(&mut answer, false);
        reply.array(channels.len());
        for channel in channels {
            reply.count(
                self.topics[kind as usize].get(*channel).map_or(0, |it| it.subscribers.len()),
            );
        }
        answer
    }

    /// Fails if a name is too long, or the new names would exceed the client's share.
    fn check_limits(
        &self,
        io: &ShardIo<'_>,
        client: ConnectionId,
        kind: TopicKind,
        names: &[&[u8]],
    ) -> Result<(), &'static str> {
        let bytes_max = if kind == TopicKind::Pattern { PATTERN_BYTES_MAX } else { NAME_BYTES_MAX };
        if names.iter().any(|name| name.len() > bytes_max) {
            return Err(NAME_TOO_LONG_ERROR);
        }
        let topics = &self.topics[kind as usize];
        let new = names.iter().filter(|name| !topics.contains_key(**name));
        let (own_count, own_bytes) = io
            .connections
            .get(client)
            .and_then(|it| it.session.pushes.as_ref())
            .map_or((0, 0), |it| (it.topics[kind as usize].len(), it.topic_bytes));
        let count = Usage { of_client: own_count, total: topics.len() };
        let bytes = Usage { of_client: own_bytes, total: self.name_bytes };
        if count.allows(new.clone().count(), NAMES_MAX[kind as usize])
            && bytes.allows(new.map(|name| charged_bytes(kind, name)).sum(), NAME_BYTES_TOTAL_MAX)
        {
            return Ok(());
        }
        io.connections.report_limit(&io.env.context, client, ClientLimit::Subscriptions);
        Err(LIMIT_ERROR)
    }

    /// Creates the topic if it is new, and keeps it while a SUBSCRIBE is pending. Returns its name.
    fn retain_topic(&mut self, kind: TopicKind, name: &[u8]) -> Bytes {
        let topics = &mut self.topics[kind as usize];
        let known = topics.get_key_value(name).map(|(name, _)| name.clone());
        self.name_bytes += if known.is_none() { charged_bytes(kind, name) } else { 0 };
        let name = known.unwrap_or_else(|| Bytes::copy_from_slice(name));
        topics.entry(name.clone()).or_default().pending_count += 1;
        name
    }

    /// The requests that add the names of a pending SUBSCRIBE that the directory may lack.
    fn additions(
        &mut self,
        shard: ShardAddress,
        client: ConnectionId,
    ) -> Vec<SlotRequest<'static>> {
        let (kind, ref names) = self.pending[&client];
        let (mut by_slot, mut requests) = (BTreeMap::<Slot, Vec<Bytes>>::new(), Vec::new());
        for name in names.iter().filter(|name| !self.topics[kind as usize][*name].is_registered) {
            directory_slots_of(kind, name)
                .for_each(|it| by_slot.entry(it).or_default().push(name.clone()));
        }
        for (slot, names) in by_slot {
            for names in names.chunks(NAMES_PER_REQUEST).map(words) {
                self.serial += 1;
                let request = Internal::Subscribe { shard, serial: self.serial, kind, names };
                requests.push(request.to(slot, Database::SYSTEM));
            }
        }
        requests
    }

    /// The requests that add all names of one directory slot again, also the unconfirmed ones.
    pub(super) fn all_additions(
        &mut self,
        shard: ShardAddress,
        slot: Slot,
    ) -> Vec<SlotRequest<'static>> {
        let mut requests = Vec::new();
        self.serial += 1;
        for (kind, topics) in TopicKind::ALL.into_iter().zip(&self.topics) {
            let names =
                topics.keys().filter(|name| directory_slots_of(kind, name).any(|it| it == slot));
            for names in names.cloned().collect::<Vec<_>>().chunks(NAMES_PER_REQUEST).map(words) {
                let request = Internal::Subscribe { shard, serial: self.serial, kind, names };
                requests.push(request.to(slot, Database::SYSTEM));
            }
        }
        requests
    }

    /// Ends a pending SUBSCRIBE: subscribes the client and confirms each name, or sends the error.
    fn finish_subscribe(&mut self, io: &mut ShardIo<'_>, client: ReplyTo, error: Option<&[u8]>) {
        let Some((kind, names)) = self.pending.remove(&client.connection_id) else { return };
        self.publish_unconfirmed_count(io);
        io.reply(client, error.unwrap_or_default());
        let client = client.connection_id;
        for name in names {
            let Some(topic) = self.topics[kind as usize].get_mut(&name) else { continue };
            topic.pending_count -= 1;
            topic.is_registered |= error.is_none();
            if let (None, Some(session)) = (&error, io.connections.session(client)) {
                topic.subscribers.insert(client);
                self.subscribers.entry(client).or_insert(io.env.context.now.moment);
                let pushes = session.pushes.get_or_insert_default();
                if pushes.topics[kind as usize].insert(name.clone()) {
                    pushes.topic_bytes += charged_bytes(kind, &name);
                }
                push_confirmation(io, client, kind, true, Some(&name));
            }
            self.drop_if_unused(io.tasks(), kind, &name);
        }
        let is_due = |it: &mut DelayedCount| it.clients.remove(&client) && it.clients.is_empty();
        for due in self.delayed_counts.extract_if(.., is_due).collect::<Vec<_>>() {
            io.env.reply(due.requester, &self.counts(due.kind, &words(&due.channels)));
        }
    }

    /// Runs UNSUBSCRIBE, PUNSUBSCRIBE or SUNSUBSCRIBE. Without names it covers all of its kind.
    pub(crate) fn unsubscribe<'a>(
        &mut self,
        io: &mut ShardIo<'_>,
        client: ConnectionId,
        kind: TopicKind,
        names: impl Iterator<Item = &'a [u8]>,
    ) {
        let mut names: Vec<Bytes> = names.map(Bytes::copy_from_slice).collect();
        if names.is_empty() {
            let pushes = io.connections.session(client).and_then(|it| it.pushes.as_ref());
            names
                .extend(pushes.into_iter().flat_map(|it| it.topics[kind as usize].iter().cloned()));
        }
        if names.is_empty() {
            push_confirmation(io, client, kind, false, None);
        }
        for name in names {
            let pushes = io.connections.session(client).and_then(|it| it.pushes.as_mut());
            if let Some(pushes) = pushes
                && pushes.topics[kind as usize].remove(&name)
            {
                pushes.topic_bytes -= charged_bytes(kind, &name);
                self.remove_subscriber(io.tasks(), client, kind, &name);
            }
            push_confirmation(io, client, kind, false, Some(&name));
        }
        if let Some(session) = io.connections.session(client).filter(|it| !it.is_subscribed()) {
            self.subscribers.remove(&client);
            session.drop_unused_push_state();
        }
    }

    /// Ends the subscriptions of a client that has closed, or sent RESET.
    pub(crate) fn unsubscribe_all(
        &mut self,
        tasks: &mut TaskQueue,
        client: ConnectionId,
        topics: ClientTopics,
    ) {
        self.subscribers.remove(&client);
        for (kind, names) in TopicKind::ALL.into_iter().zip(topics) {
            for name in &names {
                self.remove_subscriber(tasks, client, kind, name);
            }
        }
    }

    fn remove_subscriber(
        &mut self,
        tasks: &mut TaskQueue,
        client: ConnectionId,
        kind: TopicKind,
        name: &Bytes,
    ) {
        if let Some(topic) = self.topics[kind as usize].get_mut(name) {
            topic.subscribers.remove(&client);
            self.drop_if_unused(tasks, kind, name);
        }
    }

    /// Drops a topic with no subscriber or pending SUBSCRIBE, and queues its directory removal.
    fn drop_if_unused(&mut self, tasks: &mut TaskQueue, kind: TopicKind, name: &Bytes) {
        let topics = &mut self.topics[kind as usize];
        if topics.get(name).is_some_and(|it| it.subscribers.is_empty() && it.pending_count == 0) {
            topics.remove(name);
            self.name_bytes -= charged_bytes(kind, name);
            for slot in directory_slots_of(kind, name) {
                let queued = self.to_remove.entry((slot, kind)).or_insert_with(|| {
                    tasks.spawn(move || unregister(slot, kind));
                    BTreeSet::new()
                });
                queued.insert(name.clone());
            }
        }
    }

    /// The directory may have lost this shard's entries, so the next SUBSCRIBE adds them again.
    pub(crate) fn forget_registrations(&mut self) {
        self.directory_loss_count += 1;
        self.topics
            .iter_mut()
            .flat_map(BTreeMap::values_mut)
            .for_each(|it| it.is_registered = false);
    }

    /// The next names to remove from a slot of the directory, and the serial number for that.
    /// `None` ends the task that removes them.
    fn next_removal(&mut self, slot: Slot, kind: TopicKind) -> Option<(Vec<Bytes>, u64)> {
        let queued = self.to_remove.get_mut(&(slot, kind))?;
        // The removal's serial number is higher than that of a subscription made meanwhile.
        let is_unused = |name: &Bytes| !self.topics[kind as usize].contains_key(name);
        let names = std::iter::from_fn(|| queued.pop_first()).filter(is_unused);
        let names: Vec<Bytes> = names.take(NAMES_PER_REQUEST).collect();
        if names.is_empty() {
            self.to_remove.remove(&(slot, kind));
            return None;
        }
        self.serial += 1;
        Some((names, self.serial))
    }
}

/// The shards of this node that have an unconfirmed SUBSCRIBE.
pub(crate) fn subscribing_shards(context: &Context) -> impl Iterator<Item = ShardAddress> {
    let shards = (0..).zip(context.shared.iter());
    let shards = shards.filter(|(_, it)| it.messaging.unconfirmed_subscribes.get() > 0);
    shards.map(|(shard, _)| ShardAddress { node: context.me, shard })
}

/// Adds the names of a client's pending SUBSCRIBE to the directory. Fails with the error reply.
async fn register(client: ConnectionId) -> Result<(), Vec<u8>> {
    let give_up_at = task::now().moment + 2 * DEADLINE;
    let loss_count = || with_messaging(|it, _| it.subscriptions.directory_loss_count);
    loop {
        let losses_before = loss_count();
        let requests =
            with_messaging(|it, shard| it.subscriptions.additions(shard.own_address(), client));
        let slots: Vec<Slot> = requests.iter().map(|request| request.slot).collect();
        let mut answers = slots.into_iter().zip(call::slots(requests).await);
        // The directory may also lose entries during this wait.
        while with_messaging(|messaging, _| messaging.pushes_held_until.is_some()) {
            wait::until_retry().await;
        }
        match answers.find_map(|(slot, it)| Some((it.err()?, slot))) {
            None if loss_count() == losses_before => return Ok(()),
            None => {}
            Some((failure, _)) if failure.cause != Cause::Unknown => return Err(failure.reply),
            Some(_) if task::now().moment < give_up_at => {}
            Some((_, slot)) => return Err(ClusterError::NotServed(slot).reply()),
        }
    }
}

/// Removes dropped names from one slot of the directory. One request at a time keeps a client with
/// many channels from delaying others when it closes.
async fn unregister(slot: Slot, kind: TopicKind) {
    let shard = with_messaging(|_, shard| shard.own_address());
    while let Some((names, serial)) =
        with_messaging(|it, _| it.subscriptions.next_removal(slot, kind))
    {
        let request = Internal::Unsubscribe { shard, serial, kind, names: words(&names) }
            .to(slot, Database::SYSTEM);
        if call::slot(request).await.is_err() {
            with_messaging(|it, _| {
                it.subscriptions.to_remove.entry((slot, kind)).or_default().extend(names);
            });
            wait::until_retry().await;
        }
    }
}

/// The bytes that a name counts towards [`NAME_BYTES_TOTAL_MAX`].
fn charged_bytes(kind: TopicKind, name: &[u8]) -> usize {
    name.len() * if kind == TopicKind::Pattern { directory::SLOT_COUNT.into() } else { 1 }
}

/// The slots of the subscription directory that hold a name: one for a channel, all for a pattern.
fn directory_slots_of(kind: TopicKind, name: &[u8]) -> impl Iterator<Item = Slot> + use<> {
    let own = (kind != TopicKind::Pattern).then(|| directory::slot_of_channel(name));
    directory::slots().filter(move |slot| own.is_none_or(|own| own == *slot))
}

fn words(names: &[Bytes]) -> List<Word<'_>> {
    names.iter().map(|name| &name[..]).collect()
}

/// Pushes the confirmation of one name, with the client's number of subscriptions.
fn push_confirmation(
    io: &mut ShardIo<'_>,
    client: ConnectionId,
    kind: TopicKind,
    has_subscribed: bool,
    name: Option<&[u8]>,
) {
    let Some(session) = io.connections.session(client) else { return };
    let [channels, patterns, shard_channels] = session.subscription_counts();
    let prefix = ["", "p", "s"][kind as usize];
    let verb = if has_subscribed { "subscribe" } else { "unsubscribe" };
    let mut items = Vec::new();
    let mut reply = Reply::new(&mut items, session.resp3);
    reply.bulk([prefix, verb].concat().as_bytes());
    reply.bulk_or_null(name);
    reply.count(if kind == TopicKind::ShardChannel { shard_channels } else { channels + patterns });
    io.connections.send_push(client, 3, &items, None);
}
