//! What lies around the slots of a shard, lent to them and to those above them for one call.

use piccolo_ring::group::Presence;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::Outcome;

use crate::lender::Lender;
use crate::shard::context::Context;
use crate::shard::mesh::Mesh;
use crate::shard::mesh::answers::Answer;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::{Address, Asker, Source};
use crate::shard::peers::Peers;

/// The lower parts of a shard: what is known, and the ways to siblings and to other nodes.
#[derive(Debug)]
pub(crate) struct Around {
    pub(crate) context: Context,
    pub(crate) mesh: Mesh,
    pub(crate) peers: Peers,
    /// Where the commands that are being executed lie, if they are long.
    pub(crate) lender: Lender,
}

impl Around {
    pub(crate) fn new(context: Context) -> Self {
        let mesh = Mesh::new(context.index, context.shards);
        Self { context, mesh, peers: Peers::new(), lender: Lender::default() }
    }

    /// This shard, as one that asks.
    #[inline]
    pub(crate) fn source(&self) -> Source {
        Source { node: self.context.me, shard: self.context.index }
    }

    /// Gives an answer to who waits for it: onto a link of this shard, or into a shard's list.
    #[inline]
    pub(crate) fn answer(&mut self, asker: Asker, answer: Answer<'_>) {
        match asker.address {
            Address::Link(link, id) if asker.shard == self.context.index => {
                self.peers.answer(link, id, answer);
            }
            address => self.mesh.answers_for(asker.shard).push(address, answer),
        }
    }

    /// Answers with a whole reply in RESP.
    pub(crate) fn reply(&mut self, asker: Asker, reply: &[u8]) {
        self.answer(asker, Answer::Outcome(Outcome::Done(reply)));
    }

    /// Answers with a reply that is too long to be copied without need.
    #[cold]
    pub(crate) fn reply_long(&mut self, asker: Asker, reply: Vec<u8>) {
        if asker.is_remote() {
            self.reply(asker, &reply);
        } else {
            self.mesh.answers_for(asker.shard).push_long(asker.address, reply);
        }
    }

    /// Answers that work is not done, and why.
    #[cold]
    pub(crate) fn refuse(&mut self, asker: Asker, error: ClusterError) {
        self.reply(asker, &error.reply());
    }

    /// How another node is, as far as moves depend on it.
    pub(crate) fn presence(&self, node: NodeId) -> Presence {
        if !self.peers.reaches(node) {
            Presence::Away
        } else if self.context.members.is_leaving(node) {
            Presence::Leaving
        } else {
            Presence::Here
        }
    }
}
