//! Sends invalidation messages: to the tracking client, or to the client of its REDIRECT.
//!
//! An invalidation never overtakes a reply that was pending when the key changed. Otherwise the
//! client would cache a value that is no longer tracked. But a reply can take seconds during a
//! failure, so while it delays an invalidation, the client is told to drop all keys at each tick.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_resp::Reply;

use crate::shard::clients::connection::Connections;
use crate::shard::protocol::direct::Direct;
use crate::shard::protocol::encode_command;
use crate::shard::runtime::call;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::transport::ConnectionId;

const INVALIDATE_ALL_PUSH: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// The pending replies that one client's invalidations wait for, since they must not overtake them.
#[derive(Debug, Default)]
struct InvalidationDelay {
    /// The reply sequence number from which on all queued invalidations can be sent.
    all: u64,
    /// The value of `all` at the last tick. Invalidations that still wait for it are overdue.
    overdue: u64,
}

/// The invalidations to send to one tracking client in this turn.
#[derive(Debug, Default)]
struct DueInvalidations {
    /// All keys are invalid.
    is_flush: bool,
    /// The invalidated keys of the default mode. Each is a message of its own.
    keys: Vec<Bytes>,
    /// The invalidated keys of the BCAST mode. Each prefix has one message.
    keys_by_prefix: BTreeMap<Bytes, BTreeSet<Bytes>>,
}

impl DueInvalidations {
    /// The encoded list of keys of each message; empty for all keys.
    fn messages(self) -> Vec<Vec<u8>> {
        let encode =
            |keys: &[Bytes]| encode_command(&keys.iter().map(|key| &key[..]).collect::<Vec<_>>());
        if self.is_flush {
            return vec![Vec::new()];
        }
        let by_prefix = self.keys_by_prefix.into_values().map(|keys| encode(&Vec::from_iter(keys)));
        self.keys.chunks(1).map(encode).chain(by_prefix).collect()
    }
}

/// The invalidation messages that one shard owes its tracking clients.
#[derive(Debug, Default)]
pub(crate) struct Invalidations {
    /// What each client is told in this turn.
    due: BTreeMap<ConnectionId, DueInvalidations>,
    /// By tracking client: the messages for the client that its REDIRECT names, each with the reply
    /// sequence number that the tracking client must reach first.
    deferred: BTreeMap<ConnectionId, VecDeque<(u64, Vec<u8>)>>,
    /// The clients whose invalidations wait behind pending replies.
    delayed: BTreeMap<ConnectionId, InvalidationDelay>,
    /// This shard's clients that others redirect to, by client id.
    redirect_targets: BTreeMap<u64, ConnectionId>,
}

impl Invalidations {
    /// Queues the invalidation of one key for a client in the default (not BCAST) mode.
    pub(super) fn add_key(&mut self, client: ConnectionId, key: Bytes) {
        self.due.entry(client).or_default().keys.push(key);
    }

    /// Queues the invalidation of a key for a client that tracks `prefix` in BCAST mode.
    pub(super) fn add_key_of_prefix(&mut self, client: ConnectionId, prefix: &Bytes, key: Bytes) {
        let by_prefix = &mut self.due.entry(client).or_default().keys_by_prefix;
        by_prefix.entry(prefix.clone()).or_default().insert(key);
    }

    /// Queues the invalidation of all the client's keys.
    pub(crate) fn add_flush(&mut self, client: ConnectionId) {
        self.due.entry(client).or_default().is_flush = true;
    }

    /// Sends the queued invalidations; those for a REDIRECT target wait for earlier replies.
    pub(crate) fn send(&mut self, io: &mut ShardIo<'_>) {
        while let Some((client, due)) = self.due.pop_first() {
            let Some(session) = io.connections.session(client) else { continue };
            let Some(options) = session.tracking() else { continue };
            // In BCAST mode a client gets nothing for the keys that it read in the default mode.
            let due = if options.is_broadcast() {
                DueInvalidations { keys: Vec::new(), ..due }
            } else {
                due
            };
            let after = if session.blocked.is_some() { 0 } else { session.replies.next_seq() };
            if after > session.replies.first_seq() {
                self.delayed.entry(client).or_default().all = after;
            }
            if options.redirect.is_some() {
                let messages = due.messages().into_iter().map(|keys| (after, keys));
                self.deferred.entry(client).or_default().extend(messages);
            } else if session.resp3 {
                for keys in due.messages() {
                    push(io, client, &keys);
                }
            }
        }
        self.deferred.retain(|client, queue| {
            while let Some(session) = io.connections.session(*client)
                && let Some(to) = session.tracking().and_then(|options| options.redirect)
            {
                let is_due = |(after, _): &mut (u64, _)| *after <= session.replies.first_seq();
                let Some((_, keys)) = queue.pop_front_if(is_due) else { return !queue.is_empty() };
                let body = Direct::Invalidate { client: to.client_id, keys: &keys }.encode();
                let (shard, client) =
                    (ShardAddress { shard: to.shard, ..io.own_address() }, *client);
                io.tasks().spawn(move || async move {
                    if call::shard(shard, &body).await.is_ok_and(|answer| answer == b":0\r\n") {
                        with_shard(|shard| report_broken_redirect(shard.connections, client));
                    }
                });
            }
            false
        });
    }

    /// Invalidates all keys of the clients whose invalidations have waited for a whole tick.
    pub(crate) fn tick(&mut self, io: &mut ShardIo<'_>) {
        self.delayed.retain(|client, delayed| {
            let Some(session) = io.connections.session(*client) else { return false };
            let Some(options) = session.tracking() else { return false };
            let reached = session.replies.first_seq();
            if reached < std::mem::replace(&mut delayed.overdue, delayed.all) {
                if options.redirect.is_some() {
                    self.deferred.entry(*client).or_default().push_front((0, Vec::new()));
                } else if session.resp3 {
                    io.connections.send_push_first(*client, INVALIDATE_ALL_PUSH);
                }
            }
            reached < delayed.all
        });
    }

    /// Whether this shard has the client with this id. If so, remembers it as a REDIRECT target.
    pub(crate) fn locate(&mut self, connections: &Connections, client_id: u64) -> bool {
        self.redirect_targets.retain(|_, target| connections.get(*target).is_some());
        let found = connections.iter().find(|client| client.session.info.id == client_id);
        found.map(|client| self.redirect_targets.insert(client_id, client.id)).is_some()
    }

    /// Pushes another client's invalidation to its REDIRECT target. Returns whether this shard
    /// still has that target.
    pub(crate) fn receive(&self, io: &mut ShardIo<'_>, client_id: u64, keys: &[u8]) -> bool {
        let target =
            self.redirect_targets.get(&client_id).filter(|it| io.connections.get(**it).is_some());
        target.inspect(|target| push(io, **target, keys)).is_some()
    }
}

/// Tells a tracking client that the client of its REDIRECT has gone.
fn report_broken_redirect(all: &mut Connections, client: ConnectionId) {
    let Some(session) = all.session(client) else { return };
    let resp3 = session.resp3;
    let Some(to) = session.tracking_mut().and_then(|it| it.redirect.as_mut()) else { return };
    to.is_broken = true;
    let mut items = Vec::new();
    let mut reply = Reply::new(&mut items, true);
    reply.bulk(b"tracking-redir-broken");
    reply.integer(to.client_id.cast_signed());
    if resp3 {
        all.send_push(client, 2, &items, None);
    }
}

/// Pushes one invalidation. In RESP2 it is a Pub/Sub message, which only a subscriber gets.
fn push(io: &mut ShardIo<'_>, client: ConnectionId, keys: &[u8]) {
    let Some(session) = io.connections.session(client) else { return };
    let header: &[&[u8]] = match session.resp3 {
        true => &[b"invalidate"],
        false if session.is_subscribed() => &[b"message", b"__redis__:invalidate"],
        false => return,
    };
    let mut items = Vec::new();
    let mut reply = Reply::new(&mut items, session.resp3);
    for word in header {
        reply.bulk(word);
    }
    if keys.is_empty() {
        reply.null();
    } else {
        reply.raw(keys);
    }
    session.idleness = None;
    io.connections.check_output_before_push(client);
    io.connections.send_push(client, header.len() as u8 + 1, &items, None);
}
