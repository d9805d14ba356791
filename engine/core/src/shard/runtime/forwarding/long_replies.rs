//! The requester's side of long replies: a peer offers the reply, and this shard fetches it once
//! the client can take it.
//!
//! Only a few replies are fetched at once. A link sends their chunks round-robin, so fetching all
//! at once would buffer many incomplete replies that no budget counts.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::{Fetch, Offer, ReplySource};
use piccolo_schema::time::Moment;

use super::Forwarder;
use super::requests::{IncomingReply, PendingRequest};
use crate::shard::clients::Clients;
use crate::shard::clients::connection::{Connection, Connections};
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::protocol::failure::Cause;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::outbox::Outbox;
use crate::stats::calls::CallResult;

/// Maximum bytes of long replies being fetched at once, unless a single reply is longer.
const FETCHING_BYTES_MAX: usize = 16 << 20;

/// How long the first waiting fetch waits for clients to read their output. Then it starts anyway,
/// and if that exceeds the budget, the client with the most unread bytes is disconnected.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(2);

/// Number of waiting fetches that are examined: smaller replies may pass one that must wait.
const FETCH_CANDIDATES_MAX: usize = 64;

/// The long replies that are being fetched, and those that wait to be fetched.
#[derive(Debug, Default)]
pub(super) struct LongReplyFetches {
    /// Sizes of the replies being fetched, by request id.
    in_flight_bytes_by_request: BTreeMap<u64, usize>,
    /// The clients whose fetch has not started, by request id, which is the order of starting.
    waiting_clients_by_request: BTreeMap<u64, ConnectionId>,
    /// Since when the first waiting fetch has not fit.
    blocked_since: Option<Moment>,
}

impl LongReplyFetches {
    /// The request ids and clients of the first waiting fetches.
    fn oldest_waiting_fetches(&self) -> Vec<(u64, ConnectionId)> {
        self.waiting_clients_by_request
            .iter()
            .take(FETCH_CANDIDATES_MAX)
            .map(|(id, connection_id)| (*id, *connection_id))
            .collect()
    }

    /// Whether a reply of `bytes` may be fetched with `available` bytes left in the clients'
    /// budget. Exceeding the budget would disconnect a client that may be reading as fast as it
    /// can.
    fn can_fetch(&self, bytes: usize, available: usize) -> bool {
        let fetching: usize = self.in_flight_bytes_by_request.values().sum();
        let alone = fetching == 0 && bytes <= available;
        alone || fetching + bytes <= FETCHING_BYTES_MAX.min(available / 2)
    }

    /// Records that the first fetch must wait. Returns whether it has waited `FETCH_WAIT_MAX` and
    /// no other fetch is in flight.
    fn is_overdue(&mut self, now: Moment) -> bool {
        let since = *self.blocked_since.get_or_insert(now);
        self.in_flight_bytes_by_request.is_empty() && now.since(since) >= FETCH_WAIT_MAX
    }
}

impl Forwarder {
    /// Handles a peer's offer of a long reply. A client's read is fetched when its reply is next; a
    /// write or a task's part at once. The offer is declined if nothing waits for it.
    pub(crate) fn on_offer(
        &mut self,
        connections: &mut Connections,
        env: &mut ShardEnv,
        node: NodeId,
        lane: Lane,
        offer: Offer,
    ) {
        let Some(request) = self.requests.get_mut(offer.id) else {
            return env.peers.send_fetch(node, lane, Fetch { id: offer.id, wanted: false });
        };
        request.incoming_reply = Some(Box::new(IncomingReply::new(offer)));
        request.head.deadline = env.context.now.moment + DEADLINE;
        if request.write {
            // Fetch a write's reply at once: it may hold the only copy of the old value.
            self.requests.replace_body(offer.id, Bytes::new());
        } else if !connections.task_queue.is_orphan(request.reply_to) {
            let ReplyTo { connection_id, reply_seq, .. } = request.reply_to;
            let Some(session) = connections.session(connection_id) else {
                self.cancel_request(env, offer.id);
                return;
            };
            if session.replies.record_offer(reply_seq, offer) {
                request.head.deadline = Moment::NEVER;
                return connections.long_reply_fetches_due.push(connection_id);
            }
        }
        env.peers.send_fetch(node, lane, Fetch { id: offer.id, wanted: true });
    }

    /// Appends a chunk of a fetched reply and renews the request's deadline. After the last chunk,
    /// removes the request and delivers the reply.
    pub(crate) fn on_reply_chunk(
        &mut self,
        connections: &mut Connections,
        context: &mut Context,
        id: u64,
        chunk: &[u8],
    ) {
        let Some(request) = self.requests.get_mut(id) else { return };
        request.head.deadline = context.now.moment + DEADLINE;
        let reply_to = request.reply_to;
        let Some(reply) =
            request.incoming_reply.as_mut().and_then(|incoming| incoming.add_chunk(chunk))
        else {
            return;
        };
        self.requests.remove(id);
        let reply = Bytes::from(reply);
        let result = CallResult::from_reply(&reply).written_by(ReplySource::Command);
        let write = |outbox: &mut Outbox, _| outbox.push_shared(reply.clone());
        if !connections.deliver_if_next_in_order(context, reply_to, reply.len(), result, write) {
            connections.deliver_as(Cause::Command, context, reply_to, &reply);
        }
    }

    /// Tells a peer to drop its reply to a request, if it has offered one.
    pub(super) fn decline_offer(&mut self, env: &mut ShardEnv, id: u64) {
        let request = self.requests.get(id).filter(|request| request.incoming_reply.is_some());
        if let Some((node, lane)) = request.and_then(PendingRequest::sent_on_link) {
            env.peers.send_fetch(node, lane, Fetch { id, wanted: false });
        }
    }

    /// Cancels a request whose reply is no longer needed, and declines any offer of that reply.
    pub(super) fn cancel_request(&mut self, env: &mut ShardEnv, id: u64) -> Option<PendingRequest> {
        self.decline_offer(env, id);
        self.requests.remove(id)
    }
}

impl Clients {
    /// Starts the fetches that are due and fit the limits.
    #[inline]
    pub(crate) fn tick_fetches(&mut self, env: &mut ShardEnv) {
        if !self.forwarder.long_reply_fetches.waiting_clients_by_request.is_empty()
            || !self.connections.long_reply_fetches_due.is_empty()
        {
            self.queue_due_fetches();
            self.start_waiting_fetches(env);
        }
    }

    /// Drains `long_reply_fetches_due`, and queues a fetch for each client that can take its reply.
    #[cold]
    fn queue_due_fetches(&mut self) {
        let waiting = &mut self.forwarder.long_reply_fetches.waiting_clients_by_request;
        for connection_id in self.connections.long_reply_fetches_due.drain(..) {
            if let Some(client) = self.connections.table.get(connection_id)
                && client.should_fetch_long_reply()
                && let Some(id) = client.session.replies.next_unfetched_offer_id()
            {
                waiting.insert(id, connection_id);
            }
        }
    }

    /// Starts waiting fetches as far as the limits allow.
    fn start_waiting_fetches(&mut self, env: &mut ShardEnv) {
        let Self { connections, forwarder, .. } = self;
        let Forwarder { requests, long_reply_fetches: fetches, .. } = forwarder;
        // Forget fetches whose requests have finished or were canceled.
        fetches.in_flight_bytes_by_request.retain(|id, _| requests.get(*id).is_some());
        let mut is_first = true;
        for (id, connection_id) in fetches.oldest_waiting_fetches() {
            let request = requests.get(id).and_then(|request| request.incoming_reply.as_ref());
            if let Some(bytes) = request.map(|incoming| incoming.total_bytes())
                && connections.get(connection_id).is_some_and(Connection::should_fetch_long_reply)
            {
                let can_fetch = fetches.can_fetch(bytes, connections.budget.available_bytes())
                    || is_first && fetches.is_overdue(env.context.now.moment);
                if !can_fetch {
                    is_first = false;
                    continue;
                }
                fetches.in_flight_bytes_by_request.insert(id, bytes);
                if let Some(session) = connections.session(connection_id)
                    && let Some(id) = session.replies.take_offer()
                    && let Some(request) = requests.get_mut(id)
                    && let Some((node, lane)) = request.sent_on_link()
                {
                    request.head.deadline = env.context.now.moment + DEADLINE;
                    env.peers.send_fetch(node, lane, Fetch { id, wanted: true });
                }
            }
            fetches.waiting_clients_by_request.remove(&id);
            if is_first {
                fetches.blocked_since = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_replies_are_fetched_at_once_but_always_one_that_fits() {
        let mut fetches = LongReplyFetches::default();
        let mut fetched = 0;
        while fetches.can_fetch(5 << 20, 1 << 30) {
            fetches.in_flight_bytes_by_request.insert(fetched, 5 << 20);
            fetched += 1;
        }
        assert_eq!(fetched, 3);
        assert!(!fetches.can_fetch(1 << 20, 20 << 20), "clients have much to read");
        fetches.in_flight_bytes_by_request.clear();
        assert!(fetches.can_fetch(64 << 20, 64 << 20), "a single reply may exceed the limit");
        assert!(!fetches.can_fetch(64 << 20, 63 << 20), "it would exceed the budget");
        let now = Moment(0) + FETCH_WAIT_MAX;
        assert!(!fetches.is_overdue(now) && !fetches.is_overdue(now + FETCH_WAIT_MAX / 2));
        assert!(fetches.is_overdue(now + FETCH_WAIT_MAX), "the wait is bounded");
    }
}
