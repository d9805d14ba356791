//! The shard's environment: context, mesh and peers, which the higher parts borrow for one call.

use piccolo_ring::group::{Lane, Presence};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::lender::Lender;
use piccolo_schema::link::Validity;
use piccolo_schema::time::Moment;

use crate::shard::context::Context;
use crate::shard::mesh::SiblingShardMesh;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::{
    ANY_TERM, Requester, RequestingShard, ReturnAddress, SlotRequestHeader, SlotWorkRequest,
};
use crate::shard::peers::Peers;
use crate::shard::protocol::Kind;
use crate::shard::protocol::answer::{Answer, MALFORMED_REQUEST};

/// The id of a request whose answers are ignored.
pub(crate) const UNANSWERED_ID: u64 = u32::MAX as u64;

/// The lower parts of a shard: shared state, and the channels to sibling shards and other nodes.
#[derive(Debug)]
pub(crate) struct ShardEnv {
    pub(crate) context: Context,
    /// The outgoing messages to the other shards of this node.
    pub(crate) mesh: SiblingShardMesh,
    /// This shard's links to the other nodes.
    pub(crate) peers: Peers,
    /// The buffers of the long commands being executed, so that values can share them without a
    /// copy.
    pub(crate) shared_command_buffers: Lender,
}

impl ShardEnv {
    /// A request for the shard that owns `slot`, whether or not it leads the slot.
    pub(crate) fn direct_request<'a>(
        &self,
        slot: Slot,
        database: Database,
        body: &'a [u8],
    ) -> SlotWorkRequest<'a> {
        let head = SlotRequestHeader {
            slot,
            database,
            kind: Kind::Direct,
            resp3: false,
            redirect_round: 0,
            source: self.request_source(),
            deadline: Moment::NEVER,
            term: ANY_TERM,
        };
        SlotWorkRequest { head, body }
    }

    pub(crate) fn new(context: Context) -> Self {
        let mesh = SiblingShardMesh::new(context.index, context.shards);
        Self { context, mesh, peers: Peers::new(), shared_command_buffers: Lender::default() }
    }

    /// This shard as the source of a request.
    #[inline]
    pub(crate) fn request_source(&self) -> RequestingShard {
        RequestingShard { node: self.context.me, shard: self.context.index }
    }

    /// Sends a request to a peer, or returns false if no link is open. A request that the peer
    /// cannot read is refused here.
    #[inline]
    pub(crate) fn send_request(
        &mut self,
        node: NodeId,
        lane: Lane,
        id: u64,
        work: &SlotWorkRequest<'_>,
        validity: Validity,
    ) -> bool {
        if self.peers.cannot_read(node, work.head.kind, work.body) {
            let own = Requester { shard: self.context.index, address: ReturnAddress::Own(id) };
            self.reply(own, MALFORMED_REQUEST);
            return true;
        }
        let request = work.request(id, self.context.now.moment);
        if let Some(body) = self.shared_command_buffers.lend(work.body)
            && self.peers.send_long_request(&self.context, (node, lane), &request, validity, body)
        {
            return true;
        }
        let batch = self.peers.request_batch(node, lane);
        batch.map(|it| it.push_limited_request(&request, validity)).is_some()
    }

    /// Sends an answer to its requester: directly on a link of this shard, or through the mesh.
    #[inline]
    pub(crate) fn answer(&mut self, requester: Requester, answer: Answer<'_>) {
        match requester.address {
            ReturnAddress::Link(link, id) if requester.shard == self.context.index => {
                self.peers.answer(link, id, answer);
            }
            address => self.mesh.answers_for(requester.shard).push(address, answer),
        }
    }

    /// Answers with a complete RESP reply.
    pub(crate) fn reply(&mut self, requester: Requester, reply: &[u8]) {
        self.answer(requester, Answer::Reply(reply));
    }

    /// Answers with a long reply, without copying it if the requester is on this node.
    #[cold]
    pub(crate) fn reply_long(&mut self, requester: Requester, reply: Vec<u8>) {
        if requester.is_remote() {
            self.reply(requester, &reply);
        } else {
            self.mesh.answers_for(requester.shard).push_long_reply(requester.address, reply);
        }
    }

    /// Answers with an error: the request was not executed.
    #[cold]
    pub(crate) fn refuse(&mut self, requester: Requester, error: ClusterError) {
        self.answer(requester, Answer::Failure(&error.reply()));
    }

    /// Whether another node is reachable, leaving or away, for deciding on migration steps.
    pub(crate) fn node_availability(&self, node: NodeId) -> Presence {
        if !self.peers.is_reachable(node) {
            Presence::Away
        } else if self.context.members.is_leaving(node) {
            Presence::Leaving
        } else {
            Presence::Here
        }
    }
}
