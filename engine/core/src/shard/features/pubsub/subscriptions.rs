//! The subscriptions of this shard's clients, and their entries in the
//! [directory].
//!
//! SUBSCRIBE is confirmed once the directory has committed this shard's entry, so every later
//! PUBLISH finds it. UNSUBSCRIBE is confirmed at once, and the entry is removed in the background.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use piccolo_command::ReplyErrorKind;
use piccolo_command::pubsub::{
    NAME_BYTES_MAX, NAME_TOO_LONG_ERROR, PATTERN_BYTES_MAX, TopicKind, directory,
};
use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use slab::Slab;

use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::features::messaging::owner::Purpose;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::protocol::fields::{List, Word};
use crate::shard::protocol::internal::Internal;
use crate::shard::runtime::io::MessagingIo;
use crate::shard::transport::ConnectionId;

/// The most distinct names of each [`TopicKind`] on one shard. Every PUBLISH is matched against
/// every pattern.
const NAMES_MAX: [usize; 3] = [250_000, 10_000, 250_000];
/// The most bytes of the names on one shard. A pattern counts once for each directory slot.
const NAME_BYTES_TOTAL_MAX: usize = 32 << 20;
/// The most names in one request to the directory.
const NAMES_PER_REQUEST: usize = 256;

/// What `__keyspace@` and `__keyevent@` have in common.
const EVENT_CHANNEL_PREFIX: &[u8] = b"__key";

const LIMIT_ERROR: &str = "ERR too many subscriptions: a shard of a node holds at most 250000 \
    channels, 250000 shard channels, 10000 patterns and 32 MiB of names. Nothing was subscribed.";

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

/// A SUBSCRIBE that waits for the directory.
#[derive(Debug)]
struct PendingSubscribe {
    client: ReplyTo,
    kind: TopicKind,
    names: Vec<Bytes>,
    started_at: Moment,
    /// The number of requests in flight to the subscription directory.
    unanswered_count: usize,
    /// The error reply from the directory, if a request has failed.
    error: Option<Vec<u8>>,
    /// The directory may have lost entries since the requests were sent.
    must_repeat: bool,
}

/// The subscriptions of one shard.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// The subscribed channels and patterns by name, indexed by [`TopicKind`].
    pub(crate) topics: [BTreeMap<Bytes, Topic>; 3],
    /// The bytes that count towards [`NAME_BYTES_TOTAL_MAX`].
    name_bytes: usize,
    /// The SUBSCRIBE commands that wait for the directory to commit their entries.
    pending: Slab<PendingSubscribe>,
    /// Rises with each request to the subscription directory, which ignores a delayed older
    /// request.
    serial: u64,
    /// The names without subscribers that are still to be removed from the subscription directory.
    to_remove: BTreeMap<(Slot, TopicKind), BTreeSet<Bytes>>,
    /// The slot, kind and names of each unanswered `DIRECTORY.REMOVE`, kept for a retry.
    removals_in_flight: Slab<(Slot, TopicKind, Vec<Bytes>)>,
    /// The slots with a removal in flight, or one that has failed since the last tick. One at a
    /// time keeps a client with many channels from delaying others when it closes.
    busy_slots: BTreeSet<Slot>,
    /// Clients with at least one subscription.
    pub(crate) subscribers: BTreeSet<ConnectionId>,
}

impl Subscriptions {
    /// Runs SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE of a client that has no pending reply.
    pub(crate) fn subscribe<'a>(
        &mut self,
        io: &mut MessagingIo<'_>,
        client: ConnectionId,
        kind: TopicKind,
        names: impl Iterator<Item = &'a [u8]>,
    ) {
        let names: Vec<&[u8]> = names.collect();
        if let Err(text) = self.check_limits(kind, &names) {
            return io.connections.send_error(client, text);
        }
        let names: Vec<Bytes> =
            names.into_iter().map(|name| self.retain_topic(kind, name)).collect();
        let (client, started_at) = (io.reserve_reply_and_pause(client), io.now());
        let pending = PendingSubscribe {
            client,
            kind,
            names,
            started_at,
            unanswered_count: 0,
            error: None,
            must_repeat: false,
        };
        let index = self.pending.insert(pending);
        self.register(io, index);
    }

    /// The client and the topics of each SUBSCRIBE that waits for the directory.
    pub(crate) fn unconfirmed(&self) -> impl Iterator<Item = (ConnectionId, TopicKind, &[Bytes])> {
        self.pending.iter().map(|(_, it)| (it.client.connection_id, it.kind, &it.names[..]))
    }

    /// Fails if a name is too long, or the new names would exceed this shard's count or byte limit.
    fn check_limits(&self, kind: TopicKind, names: &[&[u8]]) -> Result<(), &'static str> {
        let bytes_max = if kind == TopicKind::Pattern { PATTERN_BYTES_MAX } else { NAME_BYTES_MAX };
        if names.iter().any(|name| name.len() > bytes_max) {
            return Err(NAME_TOO_LONG_ERROR);
        }
        let topics = &self.topics[kind as usize];
        let (mut count, mut bytes) = (topics.len(), self.name_bytes);
        for name in names.iter().filter(|name| !topics.contains_key(**name)) {
            (count, bytes) = (count + 1, bytes + charged_bytes(kind, name));
            if count > NAMES_MAX[kind as usize] || bytes > NAME_BYTES_TOTAL_MAX {
                return Err(LIMIT_ERROR);
            }
        }
        Ok(())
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

    /// Adds the names of a pending SUBSCRIBE to the directory, or confirms it if all are there.
    fn register(&mut self, io: &mut MessagingIo<'_>, index: usize) {
        let pending = &mut self.pending[index];
        let (kind, mut by_slot) = (pending.kind, BTreeMap::<Slot, Vec<Bytes>>::new());
        let topics = &self.topics[kind as usize];
        for name in pending.names.iter().filter(|name| !topics[*name].is_registered) {
            directory_slots_of(kind, name)
                .for_each(|it| by_slot.entry(it).or_default().push(name.clone()));
        }
        for (slot, names) in by_slot {
            for names in names.chunks(NAMES_PER_REQUEST) {
                (pending.unanswered_count, self.serial) =
                    (pending.unanswered_count + 1, self.serial + 1);
                let (shard, serial, names) = (io.own_address(), self.serial, words(names));
                let request =
                    Internal::Subscribe { shard, serial, kind, names }.to(slot, Database::SYSTEM);
                io.forward(Purpose::Register.of(index as u64), request, false);
            }
        }
        if pending.unanswered_count == 0 {
            self.finish_subscribe(io, index);
        }
    }

    /// Handles an answer to `DIRECTORY.ADD`. After the last, finishes or repeats the SUBSCRIBE.
    pub(crate) fn on_register_answer(&mut self, io: &mut MessagingIo<'_>, index: usize, it: &[u8]) {
        let pending = &mut self.pending[index];
        pending.unanswered_count -= 1;
        if ReplyErrorKind::of(it).is_some() {
            pending.error = Some(it.to_vec());
        }
        if pending.unanswered_count > 0 {
            return;
        }
        if std::mem::take(&mut pending.must_repeat) && pending.error.is_none() {
            return self.register(io, index);
        }
        if pending.error.as_deref().and_then(ReplyErrorKind::of)
            == Some(ReplyErrorKind::OutcomeUnknown)
        {
            if io.now().since(pending.started_at) < 2 * DEADLINE {
                pending.error = None;
                return self.register(io, index);
            }
            let slot = directory::slot_of_channel(&pending.names[0]);
            pending.error = Some(ClusterError::NotServed(slot).reply());
        }
        self.finish_subscribe(io, index);
    }

    /// Ends a pending SUBSCRIBE: subscribes the client and confirms each name, or sends the error.
    fn finish_subscribe(&mut self, io: &mut MessagingIo<'_>, index: usize) {
        let PendingSubscribe { client, kind, names, error, .. } = self.pending.remove(index);
        io.reply(client, error.as_deref().unwrap_or_default());
        let client = client.connection_id;
        for name in names {
            let Some(topic) = self.topics[kind as usize].get_mut(&name) else { continue };
            topic.pending_count -= 1;
            topic.is_registered |= error.is_none();
            if let (None, Some(session)) = (&error, io.connections.session(client)) {
                topic.subscribers.insert(client);
                self.subscribers.insert(client);
                session.pushes.get_or_insert_default().topics[kind as usize].insert(name.clone());
                push_confirmation(io, client, kind, true, Some(&name));
            }
            self.drop_if_unused(kind, &name);
        }
    }

    /// Runs UNSUBSCRIBE, PUNSUBSCRIBE or SUNSUBSCRIBE. Without names it covers all of its kind.
    pub(crate) fn unsubscribe<'a>(
        &mut self,
        io: &mut MessagingIo<'_>,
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
            if pushes.is_some_and(|pushes| pushes.topics[kind as usize].remove(&name)) {
                self.remove_subscriber(client, kind, &name);
            }
            push_confirmation(io, client, kind, false, Some(&name));
        }
        if let Some(session) = io.connections.session(client).filter(|it| !it.is_subscribed()) {
            self.subscribers.remove(&client);
            session.drop_unused_push_state();
        }
    }

    /// Ends the subscriptions of a client that has closed, or sent RESET.
    pub(crate) fn unsubscribe_all(&mut self, client: ConnectionId, topics: ClientTopics) {
        self.subscribers.remove(&client);
        for (kind, names) in TopicKind::ALL.into_iter().zip(topics) {
            for name in &names {
                self.remove_subscriber(client, kind, name);
            }
        }
    }

    fn remove_subscriber(&mut self, client: ConnectionId, kind: TopicKind, name: &Bytes) {
        if let Some(topic) = self.topics[kind as usize].get_mut(name) {
            topic.subscribers.remove(&client);
            self.drop_if_unused(kind, name);
        }
    }

    /// Drops a topic with no subscriber or pending SUBSCRIBE, and queues its directory removal.
    fn drop_if_unused(&mut self, kind: TopicKind, name: &Bytes) {
        let topics = &mut self.topics[kind as usize];
        if topics.get(name).is_some_and(|it| it.subscribers.is_empty() && it.pending_count == 0) {
            topics.remove(name);
            self.name_bytes -= charged_bytes(kind, name);
            for slot in directory_slots_of(kind, name) {
                self.to_remove.entry((slot, kind)).or_default().insert(name.clone());
            }
        }
    }

    /// The clients whose channels or patterns may match keyspace notifications.
    pub(crate) fn event_subscribers(&self) -> BTreeSet<ConnectionId> {
        let [channels, patterns, _] = &self.topics;
        let channels = channels.iter().filter(|(name, _)| name.starts_with(EVENT_CHANNEL_PREFIX));
        let patterns = patterns.iter().filter(|(name, _)| {
            let literal = name.iter().take_while(|byte| !b"*?[\\".contains(byte));
            literal.zip(EVENT_CHANNEL_PREFIX).all(|(a, b)| a == b)
        });
        channels.chain(patterns).flat_map(|(_, topic)| &topic.subscribers).copied().collect()
    }

    /// The directory may have lost this shard's entries, so the next SUBSCRIBE adds them again.
    pub(crate) fn forget_registrations(&mut self) {
        self.pending.iter_mut().for_each(|(_, pending)| pending.must_repeat = true);
        self.topics
            .iter_mut()
            .flat_map(BTreeMap::values_mut)
            .for_each(|it| it.is_registered = false);
    }

    /// Removes dropped names from the directory, in batches.
    pub(crate) fn send_removals(&mut self, io: &mut MessagingIo<'_>) {
        self.to_remove.retain(|&(slot, kind), queued| {
            if self.busy_slots.contains(&slot) {
                return true;
            }
            // The removal's serial number is higher than that of a subscription made meanwhile.
            let is_unused = |name: &Bytes| !self.topics[kind as usize].contains_key(name);
            let names = std::iter::from_fn(|| queued.pop_first()).filter(is_unused);
            let names: Vec<Bytes> = names.take(NAMES_PER_REQUEST).collect();
            if !names.is_empty() {
                self.serial += 1;
                let owner = Purpose::Unregister.of(self.removals_in_flight.vacant_key() as u64);
                let (shard, serial) = (io.own_address(), self.serial);
                let request = Internal::Unsubscribe { shard, serial, kind, names: words(&names) }
                    .to(slot, Database::SYSTEM);
                io.forward(owner, request, false);
                self.removals_in_flight.insert((slot, kind, names));
                self.busy_slots.insert(slot);
            }
            !queued.is_empty()
        });
    }

    /// Handles the answer to `DIRECTORY.REMOVE`. After an error the names are queued again.
    pub(crate) fn on_removal_answer(&mut self, index: usize, answer: &[u8]) {
        let (slot, kind, names) = self.removals_in_flight.remove(index);
        if ReplyErrorKind::of(answer).is_some() {
            self.to_remove.entry((slot, kind)).or_default().extend(names);
        } else {
            self.busy_slots.remove(&slot);
        }
    }

    /// Allows the removals that have failed to be sent again.
    pub(crate) fn tick(&mut self) {
        self.busy_slots = self.removals_in_flight.iter().map(|(_, (slot, ..))| *slot).collect();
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
    io: &mut MessagingIo<'_>,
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
