//! Control messages from a node to its shards, and the actions that shards request in return.

use std::net::SocketAddr;

use piccolo_gossip::Keyring;
use piccolo_schema::ids::{ClusterId, NodeId};

use crate::shard::transport::ConnectionId;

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
    /// The secrets that authenticate links.
    Keys(Keyring),
    /// Another node grants this node a lease under a new epoch.
    Supported {
        /// The granting node.
        by: NodeId,
        /// The epoch of the grant.
        epoch: u64,
    },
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
