//! Control messages from a node to its shards, and the actions that shards request in return.

use std::net::SocketAddr;
use std::sync::Arc;

use piccolo_gossip::Keys;
use piccolo_resp::parse::Limits;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_store::Policy;

use super::members::{Members, TargetPlacement};
use super::settings::Acks;
use crate::shard::transport::ConnectionId;
use crate::stats::counters::SharedCounters;

/// The initial configuration of a shard.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// Its index among the shards of the node.
    pub index: u16,
    /// This node.
    pub me: NodeId,
    /// The password that clients must give, if any.
    pub password: Option<Vec<u8>>,
    /// Size limits for commands.
    pub limits: Limits,
    /// The node's memory limit for entries, in bytes; 0 for no limit.
    pub memory_max: usize,
    /// The eviction policy at that limit.
    pub policy: Policy,
    /// When writes are acknowledged.
    pub acks: Acks,
    /// The counters of all shards of the node, by shard index. Its length is the number of shards.
    pub shared: Arc<[SharedCounters]>,
}

impl ShardConfig {
    /// The configuration of one shard, without a password and with default limits.
    pub fn new(index: u16, me: NodeId, shared: Arc<[SharedCounters]>) -> Self {
        let (limits, acks, policy) = (Limits::default(), Acks::default(), Policy::default());
        Self { index, me, password: None, limits, memory_max: 0, policy, acks, shared }
    }

    /// The same for a node with a single shard.
    pub fn single_shard(me: NodeId) -> Self {
        Self::new(0, me, [SharedCounters::default()].into())
    }
}

/// A control message from the node to a shard.
#[derive(Clone, Debug)]
pub enum Control {
    /// The node belongs to this cluster from now on.
    Enter {
        /// Which cluster.
        cluster: ClusterId,
        /// Whether this node is the first, and creates every slot.
        create: bool,
    },
    /// The node bootstraps this cluster together with other nodes. It creates every slot, and the
    /// others will get replicas.
    Found(ClusterId),
    /// The cluster keys that authenticate new links.
    Keys(Keys),
    /// The current membership.
    Members(Arc<Members>),
    /// Another node grants this node a lease under a new epoch.
    Supported {
        /// The granting node.
        by: NodeId,
        /// The epoch of the grant.
        epoch: u64,
    },
    /// The new target placement of slots.
    Wish(Arc<TargetPlacement>),
    /// The node is stopping: answer the commands already received, then close client connections.
    EndClients,
}

/// An action that a shard requests from the thread that drives it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Open a connection to a peer.
    Connect {
        /// The id of the new connection.
        stream: ConnectionId,
        /// The peer's address.
        address: SocketAddr,
    },
    /// Close a connection. The shard has already dropped its state.
    Close(ConnectionId),
    /// Stop the node, as on SIGTERM.
    Stop,
    /// Write a warning to the server log.
    Warn(String),
}
