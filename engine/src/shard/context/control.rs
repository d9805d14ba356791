//! What the node tells its shards, and what they ask of it.

use std::net::SocketAddr;
use std::sync::Arc;

use piccolo_gossip::Keys;
use piccolo_schema::ids::{ClusterId, NodeId};

use super::members::{Members, Wish};
use super::settings::Acks;
use crate::measures::counters::Shared;
use crate::resp::parse::Limits;
use crate::shard::stream::StreamKey;
use crate::store::Policy;

/// What a shard is made with.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// Its number among the shards of the node.
    pub index: u16,
    /// This node.
    pub me: NodeId,
    /// What clients must know, if anything.
    pub password: Option<Vec<u8>>,
    /// Of commands.
    pub limits: Limits,
    /// Bytes of entries in the whole node at most; 0 for no limit.
    pub memory_max: usize,
    /// What is evicted when they take as much.
    pub policy: Policy,
    /// When writes are acknowledged.
    pub acks: Acks,
    /// Counts of all shards of the node, by their number: there are as many shards.
    pub shared: Arc<[Shared]>,
}

impl ShardConfig {
    /// One shard of a node that has no password and no limits of its own.
    pub fn new(index: u16, me: NodeId, shared: Arc<[Shared]>) -> Self {
        let (limits, acks, policy) = (Limits::default(), Acks::default(), Policy::default());
        Self { index, me, password: None, limits, memory_max: 0, policy, acks, shared }
    }

    /// The only shard of such a node.
    pub fn alone(me: NodeId) -> Self {
        Self::new(0, me, [Shared::default()].into())
    }
}

/// What the node tells a shard.
#[derive(Clone, Debug)]
pub enum Control {
    /// The node belongs to this cluster now. `create`: it is the first, and begins every slot.
    Enter {
        /// Which cluster.
        cluster: ClusterId,
        /// Whether the slots begin here.
        create: bool,
    },
    /// The node founds this cluster with others, who are to have copies of the slots that it
    /// begins.
    Found(ClusterId),
    /// With what links are opened from now on.
    Keys(Keys),
    /// Who is there.
    Members(Arc<Members>),
    /// Another node supports this one, under a new epoch.
    Supported {
        /// Who.
        by: NodeId,
        /// Which.
        epoch: u64,
    },
    /// Where slots should be.
    Wish(Arc<Wish>),
    /// Slots move no more, but for those whose keys could be lost; or do again.
    PauseMoves(bool),
    /// The node stops: answer what clients have sent, then close their connections.
    EndClients,
}

/// What a shard asks of the thread that drives it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Open a connection to a peer for this stream.
    Connect {
        /// The stream.
        stream: StreamKey,
        /// Where to.
        address: SocketAddr,
    },
    /// Close a connection; the shard has forgotten it already.
    Close(StreamKey),
    /// The node is to stop, as on SIGTERM.
    Stop,
    /// Tell the operator.
    Warn(String),
}
