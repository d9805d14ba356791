//! The node's outputs, which the reactor or the simulator carries out.

use std::net::SocketAddr;

use piccolo_gossip::{Fatal, Roster};

use crate::shard::Control;

/// Work for the node's driver.
#[derive(Clone, Debug)]
pub enum NodeAction {
    /// Send a datagram.
    Send {
        /// Destination.
        to: SocketAddr,
        /// Payload.
        datagram: Vec<u8>,
    },
    /// Resolve the seeds' names again and call [`Node::set_seeds`](super::Node::set_seeds).
    Resolve,
    /// Persist the roster with this number, and then call
    /// [`Node::roster_written`](super::Node::roster_written).
    Write(u64, Roster),
    /// Send this message to every shard.
    Control(Control),
    /// Log an informational line.
    Say(String),
    /// Log a warning: the operator has to act.
    Warn(String),
    /// Exit the process: the node has left, or must not continue.
    Stop(Stop),
}

/// Why the process has to exit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The node has left as requested.
    Left,
    /// `--create` was given, but a cluster already exists.
    CreateRefused {
        /// The seed that replied.
        by: SocketAddr,
    },
    /// A fatal conflict with another node or cluster.
    Fatal(Fatal),
}
