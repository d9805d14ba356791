//! The BCAST mode of tracking: each prefix stands at every reachable shard of the cluster.
//!
//! While a shard lacks the prefix, its changes are not reported. So the prefix's clients get the
//! invalidation of all keys when a request is lost, again when a shard confirms a later one, and in
//! between for as long as the shard may become the leader of a slot that this shard can read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_resp::value;
use piccolo_schema::time::Moment;

use super::{Invalidations, PREFIXES_MAX};
use crate::shard::clients::backpressure::shared_limit::Usage;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::protocol::direct::{Direct, Notice};
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::inbox::Inbox;
use crate::shard::runtime::io::ShardIo;
use crate::shard::transport::ConnectionId;

/// The time between two invalidations of all keys while an unreachable node may become a leader.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// A key prefix that clients of this shard track in BCAST mode.
#[derive(Debug, Default)]
struct Prefix {
    clients: BTreeSet<ConnectionId>,
    /// For each shard of the cluster, the id of the request by which it reports changes.
    requests: BTreeMap<ShardAddress, u64>,
}

/// A request that makes one shard report the changes of all keys with a prefix.
#[derive(Debug)]
struct PrefixRequest {
    prefix: Bytes,
    shard: ShardAddress,
    /// Sent after the prefix's first client was confirmed, so clients may have missed changes.
    is_late: bool,
}

/// The key prefixes that one shard's clients track in BCAST mode.
#[derive(Debug, Default)]
pub(crate) struct Prefixes {
    /// The clients and requests of each tracked prefix, by the prefix's bytes.
    by_name: BTreeMap<Bytes, Prefix>,
    /// The standing PREFIX requests, one for each prefix and shard, by request id.
    requests: BTreeMap<u64, PrefixRequest>,
    pub(super) answers: Inbox,
    /// The ids of the requests that their shard has not confirmed yet.
    unconfirmed: BTreeSet<u64>,
    /// The CLIENT TRACKING commands that wait until no request is unconfirmed.
    waiting_replies: Vec<ReplyTo>,
    /// The earliest time at which an unreachable node causes another invalidation of all keys.
    next_flush_at: Moment,
}

impl Prefixes {
    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether a client stays within its share of `PREFIXES_MAX` with all these prefixes.
    pub(super) fn has_room_for(&self, prefixes: &BTreeSet<Bytes>) -> bool {
        let new = prefixes.iter().filter(|prefix| !self.by_name.contains_key(*prefix)).count();
        Usage { of_client: prefixes.len() - new, total: self.len() }.allows(new, PREFIXES_MAX)
    }

    /// Adds a client's prefixes, and replies OK once all shards have them.
    pub(super) fn add(&mut self, io: &mut ShardIo<'_>, to: ReplyTo, prefixes: BTreeSet<Bytes>) {
        if prefixes.is_empty() {
            return io.reply(to, b"+OK\r\n");
        }
        let shards = io.reachable_shards();
        for prefix in prefixes {
            let clients = &mut self.by_name.entry(prefix.clone()).or_default().clients;
            let is_late = !clients.is_empty();
            clients.insert(to.connection_id);
            self.send_missing_requests(io, &prefix, &shards, is_late);
        }
        self.waiting_replies.push(to);
        self.reply_if_confirmed(io);
    }

    /// Removes a client from its prefixes, and cancels the requests of those left without a client.
    pub(super) fn remove(&mut self, io: &mut ShardIo<'_>, id: ConnectionId, all: &BTreeSet<Bytes>) {
        for name in all {
            let Some(prefix) = self.by_name.get_mut(name) else { continue };
            prefix.clients.remove(&id);
            if prefix.clients.is_empty() {
                for request in self.by_name.remove(name).unwrap_or_default().requests.into_values()
                {
                    self.requests.remove(&request);
                    self.unconfirmed.remove(&request);
                    io.cancel(request);
                }
            }
        }
        self.reply_if_confirmed(io);
    }

    /// Sends every prefix to the shards that have become reachable, and invalidates all keys if an
    /// unreachable node may change them. Without a quorum, a node that seems down may be running.
    pub(crate) fn tick(
        &mut self,
        io: &mut ShardIo<'_>,
        invalidations: &mut Invalidations,
        has_quorum: bool,
    ) {
        if self.by_name.is_empty() {
            return;
        }
        let shards = io.reachable_shards();
        for prefix in self.by_name.keys().cloned().collect::<Vec<_>>() {
            self.send_missing_requests(io, &prefix, &shards, true);
        }
        let members = &io.env.context.members;
        let may_lead =
            |node| !has_quorum || members.node(node).is_some_and(|it| it.state.is_live());
        let unobserved = io.peer_shards(|node| !io.can_reach(node) && may_lead(node));
        if !unobserved.is_empty() && io.now() >= self.next_flush_at {
            self.next_flush_at = io.now() + FLUSH_INTERVAL;
            for client in self.by_name.values().flat_map(|prefix| &prefix.clients) {
                invalidations.add_flush(*client);
            }
        }
    }

    /// Sends a request for `prefix` to each of `shards` that has none.
    fn send_missing_requests(
        &mut self,
        io: &mut ShardIo<'_>,
        prefix: &Bytes,
        shards: &[ShardAddress],
        is_late: bool,
    ) {
        let Some(Prefix { requests, .. }) = self.by_name.get_mut(prefix) else { return };
        for &shard in shards {
            requests.entry(shard).or_insert_with(|| {
                let body = Direct::Prefix { prefix }.encode();
                let id = io.send(&self.answers, 0, Target::Shard(shard), &body);
                self.requests.insert(id, PrefixRequest { prefix: prefix.clone(), shard, is_late });
                self.unconfirmed.insert(id);
                id
            });
        }
    }

    /// Handles a shard's answer for a prefix: its confirmation, a changed key, a flushed database,
    /// or the loss of the request.
    pub(crate) fn on_answer(
        &mut self,
        io: &mut ShardIo<'_>,
        invalidations: &mut Invalidations,
        id: u64,
        answer: Option<&[u8]>,
    ) {
        let Some(request) = self.requests.get(&id) else { return };
        let Some(prefix) = self.by_name.get_mut(&request.prefix) else { return };
        if let Some(mut items) = answer.and_then(value::array_items) {
            let writer = items.next().and_then(value::integer);
            let writer = writer.and_then(|writer| io.connections.noloop.writer(writer));
            let key =
                Bytes::copy_from_slice(items.next().and_then(value::bulk).unwrap_or_default());
            for client in prefix.clients.iter().filter(|client| Some(**client) != writer) {
                invalidations.add_key_of_prefix(*client, &request.prefix, key.clone());
            }
            return;
        }
        if answer.map(Notice::decode) != Some(Notice::Ready) || request.is_late {
            for client in &prefix.clients {
                invalidations.add_flush(*client);
            }
        }
        if answer.is_none() {
            prefix.requests.remove(&request.shard);
            self.requests.remove(&id);
        }
        self.unconfirmed.remove(&id);
        self.reply_if_confirmed(io);
    }

    /// Replies OK to all waiting CLIENT TRACKING commands, unless a request is still unconfirmed.
    fn reply_if_confirmed(&mut self, io: &mut ShardIo<'_>) {
        if self.unconfirmed.is_empty() {
            for client in self.waiting_replies.drain(..) {
                io.reply(client, b"+OK\r\n");
            }
        }
    }
}
