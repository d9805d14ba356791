//! The requester's side of long replies: a peer offers the reply, and this shard fetches it once
//! the client can take it.

use bytes::Bytes;
use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::{Fetch, Offer};
use piccolo_schema::time::Moment;

use super::fetches::IncomingReply;
use super::requests::PendingRequest;
use crate::shard::clients::Clients;
use crate::shard::clients::connection::Connection;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::outbox::Outbox;
use crate::stats::calls::CallResult;

impl Clients {
    /// Handles a peer's offer of a long reply.
    pub(crate) fn on_offer(&mut self, env: &mut ShardEnv, node: NodeId, lane: Lane, offer: Offer) {
        let Some(request) = self.requests.get_mut(offer.id) else {
            return env.peers.send_fetch(node, lane, Fetch { id: offer.id, wanted: false });
        };
        request.incoming = Some(Box::new(IncomingReply::new(offer)));
        request.head.deadline = env.context.now.moment + DEADLINE;
        if request.write {
            // Fetch a write's reply at once: it may hold the only copy of the old value.
            self.requests.forget_body(offer.id);
        } else if !self.tasks.is_orphan(request.reply_to) {
            let ReplyTo { connection_id, reply_seq, .. } = request.reply_to;
            let Some(session) = self.connections.session(connection_id) else {
                self.cancel_request(env, offer.id);
                return;
            };
            if session.replies.offered(reply_seq, offer) {
                request.head.deadline = Moment::NEVER;
                return self.fetches.due.push(connection_id);
            }
        }
        env.peers.send_fetch(node, lane, Fetch { id: offer.id, wanted: true });
    }

    /// Handles the next chunk of a fetched reply.
    pub(crate) fn on_chunk(&mut self, context: &mut Context, id: u64, chunk: &[u8]) {
        let Some(request) = self.requests.get_mut(id) else { return };
        request.head.deadline = context.now.moment + DEADLINE;
        let reply_to = request.reply_to;
        let Some(reply) = request.incoming.as_mut().and_then(|incoming| incoming.add_chunk(chunk))
        else {
            return;
        };
        self.requests.remove(id);
        let (result, reply) = (CallResult::from_reply(&reply), Bytes::from(reply));
        let write = |outbox: &mut Outbox, _| outbox.push_shared(reply.clone());
        if !self.deliver_if_next(context, reply_to, reply.len(), result, write) {
            self.deliver(context, reply_to, &reply);
        }
    }

    /// Starts the fetches that are due and fit the limits.
    #[inline]
    pub(crate) fn tick_fetches(&mut self, env: &mut ShardEnv) {
        if !self.fetches.is_idle() {
            self.queue_due_fetches();
            self.fetch_wanted(env);
        }
    }

    #[cold]
    fn queue_due_fetches(&mut self) {
        for connection_id in self.fetches.due.drain(..) {
            let client = self.connections.get(connection_id).filter(|client| client.is_fetch_due());
            if let Some(id) = client.and_then(|client| client.session.replies.next_offer()) {
                self.fetches.wanted.insert(id, connection_id);
            }
        }
    }

    /// Starts waiting fetches as far as the limits allow.
    fn fetch_wanted(&mut self, env: &mut ShardEnv) {
        // Forget fetches whose requests have finished or were canceled.
        self.fetches.fetching.retain(|id, _| self.requests.get(*id).is_some());
        let mut is_first = true;
        for (id, connection_id) in self.fetches.first_wanted() {
            let request = self.requests.get(id).and_then(|request| request.incoming.as_ref());
            if let Some(bytes) = request.map(|incoming| incoming.bytes())
                && self.connections.get(connection_id).is_some_and(Connection::is_fetch_due)
            {
                let can_fetch =
                    self.fetches.can_fetch(bytes, self.connections.budget.available_bytes())
                        || is_first && self.fetches.is_overdue(env.context.now.moment);
                if !can_fetch {
                    is_first = false;
                    continue;
                }
                self.fetches.fetching.insert(id, bytes);
                self.fetch_next(env, connection_id);
            }
            self.fetches.wanted.remove(&id);
            if is_first {
                self.fetches.waits_since = None;
            }
        }
    }

    /// Fetches a client's next reply, if a peer has offered it.
    fn fetch_next(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        if let Some(session) = self.connections.session(connection_id)
            && let Some(id) = session.replies.take_offer()
            && let Some(request) = self.requests.get_mut(id)
            && let Some((node, lane)) = request.link()
        {
            request.head.deadline = env.context.now.moment + DEADLINE;
            env.peers.send_fetch(node, lane, Fetch { id, wanted: true });
        }
    }

    /// Tells a peer to drop its reply to a request, if it has offered one.
    pub(crate) fn decline_offer(&mut self, env: &mut ShardEnv, id: u64) {
        let request = self.requests.get(id).filter(|request| request.incoming.is_some());
        if let Some((node, lane)) = request.and_then(PendingRequest::link) {
            env.peers.send_fetch(node, lane, Fetch { id, wanted: false });
        }
    }

    /// Cancels a request whose reply is no longer needed, and declines any offer of that reply.
    pub(crate) fn cancel_request(&mut self, env: &mut ShardEnv, id: u64) -> Option<PendingRequest> {
        self.decline_offer(env, id);
        self.requests.remove(id)
    }
}
