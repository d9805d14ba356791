//! What tasks and the state machines of messaging use to send requests, replies and pushes.

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::forwarding::Forwarder;
use super::forwarding::direct::{NewRequest, Target};
use super::inbox::{Inbox, Recipient};
use super::task_runner::queue::TaskQueue;
use crate::shard::clients::connection::Connections;
use crate::shard::clients::reply_order::{ReplyState, ReplyTo};
use crate::shard::clients::session::{Pause, Session};
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;

/// The parts of a shard that send requests and replies, borrowed for one call.
pub(crate) struct ShardIo<'a> {
    pub(crate) connections: &'a mut Connections,
    pub(crate) forwarder: &'a mut Forwarder,
    pub(crate) slots: &'a mut Slots,
    pub(crate) env: &'a mut ShardEnv,
}

impl ShardIo<'_> {
    pub(crate) fn now(&self) -> Moment {
        self.env.context.now.moment
    }

    pub(crate) fn own_address(&self) -> ShardAddress {
        ShardAddress { node: self.env.context.me, shard: self.env.context.index }
    }

    pub(crate) fn tasks(&mut self) -> &mut TaskQueue {
        &mut self.connections.task_queue
    }

    /// The session of the running task's client, unless that has gone.
    pub(crate) fn session_of_task(&mut self) -> Option<&mut Session> {
        self.connections.session(self.connections.task_queue.running.0)
    }

    /// Sends a request directly to one shard, and returns its id. `inbox` gets the answers, each
    /// with `tag`.
    pub(crate) fn send(&mut self, inbox: &Inbox, tag: u64, target: Target, body: &[u8]) -> u64 {
        self.send_for(Recipient::StateMachine(inbox.clone()), tag, target, body)
    }

    pub(super) fn send_for(&mut self, to: Recipient, tag: u64, target: Target, body: &[u8]) -> u64 {
        let request = NewRequest { recipient: to, tag, target, body };
        self.forwarder.direct.send(self.slots, self.env, &mut self.connections.task_queue, request)
    }

    /// Cancels a standing request: one that waits at another shard for a key to change.
    pub(crate) fn cancel(&mut self, request: u64) {
        self.forwarder.direct.cancel(self.slots, self.env, request);
    }

    /// Whether a direct request to `node` can be sent now.
    pub(crate) fn can_reach(&self, node: NodeId) -> bool {
        node == self.env.context.me
            || self.env.peers.is_linked(node)
            || self.env.peers.is_relayed(node)
    }

    /// Whether `node` may be serving clients, even if its link is closed at the moment.
    pub(crate) fn is_live(&self, node: NodeId) -> bool {
        let (peers, members) = (&self.env.peers, &self.env.context.members);
        self.can_reach(node)
            || peers.contains(node)
                && !peers.liveness.is_silent(node)
                && !members.over.contains(&node)
                && members.node(node).is_some_and(|it| it.state.is_live())
    }

    /// The shards of this node.
    pub(crate) fn own_shards(&self) -> Vec<ShardAddress> {
        let node = self.env.context.me;
        (0..self.env.context.shards).map(|shard| ShardAddress { node, shard }).collect()
    }

    /// The shards of the other members for which `is_wanted` is true.
    pub(crate) fn peer_shards(&self, is_wanted: impl Fn(NodeId) -> bool) -> Vec<ShardAddress> {
        let context = &self.env.context;
        let nodes =
            context.members.nodes.iter().filter(|it| it.id != context.me && is_wanted(it.id));
        nodes
            .flat_map(|it| (0..it.shards).map(|shard| ShardAddress { node: it.id, shard }))
            .collect()
    }

    /// The shards of this node and of all nodes that it can reach.
    pub(crate) fn reachable_shards(&self) -> Vec<ShardAddress> {
        [self.own_shards(), self.peer_shards(|node| self.can_reach(node))].concat()
    }

    /// Whether a client has no pending reply. If it has one, pauses the client until it has none.
    pub(crate) fn is_answered_or_pause(&mut self, client: ConnectionId) -> bool {
        let session = self.connections.session(client);
        session.is_some_and(|session| session.replies.is_empty() || session.pause_until_answered())
    }

    /// Reserves the position of a reply that is not known yet.
    pub(crate) fn reserve_reply(&mut self, connection_id: ConnectionId) -> ReplyTo {
        let (context, state) = (&mut self.env.context, ReplyState::Waiting);
        let reply_seq = self.connections.reserve_reply(context, connection_id, state, None);
        ReplyTo { connection_id, reply_seq, task_part_index: 0 }
    }

    /// Like [`Self::reserve_reply`], and the client's later commands wait for the reply.
    pub(crate) fn reserve_reply_and_pause(&mut self, client: ConnectionId) -> ReplyTo {
        if let Some(session) = self.connections.session(client) {
            session.pause = Pause::UntilAnswered;
        }
        self.reserve_reply(client)
    }

    /// Delivers a client's reply at the position that was reserved for it.
    pub(crate) fn reply(&mut self, to: ReplyTo, reply: &[u8]) {
        self.connections.deliver(&mut self.env.context, to, reply);
    }
}
