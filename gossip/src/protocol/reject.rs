//! Why a datagram was dropped.

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};

use super::auth::AuthFault;
use super::versions::describe_reject;
use crate::member::TextFault;
use crate::mismatch::Mismatch;

/// Why a datagram was dropped. The fault is always the sender's or the network's, so the caller
/// continues. [`Stats`](crate::Stats) counts rejects. The member table is unchanged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Reject {
    /// Longer than [`Config::datagram_bytes_max`](crate::Config::datagram_bytes_max).
    #[error("a datagram of {bytes} bytes; the limit is {bytes_max}")]
    TooLong {
        /// The size of the received datagram.
        bytes: usize,
        /// The configured limit on a datagram's size.
        bytes_max: usize,
    },
    /// Not a message of this protocol.
    #[error("not a message of this protocol: {0}")]
    Malformed(Malformed),
    /// Our own datagram came back, as happens when `--join` names the node itself.
    #[error("sent by this node itself")]
    FromOurselves,
    /// From another cluster.
    #[error("from another cluster, {cluster:?}")]
    ForeignCluster {
        /// The sender's cluster.
        cluster: ClusterId,
    },
    /// The sender or the receiver is in no cluster, and the message is valid only between members.
    #[error("valid only between members, but the sender or this node has no cluster")]
    NoCluster,
    /// Addressed to another id, perhaps to a previous node at our address.
    #[error("meant for {to:?}")]
    NotForUs {
        /// The id that the sender addressed.
        to: NodeId,
    },
    /// A short heartbeat from an unknown sender, or for another instance of this node.
    #[error("a heartbeat from an unknown sender, or for another node")]
    Nameless,
    /// An ack or nack that matches no pending ping.
    #[error("an unsolicited reply from {from}")]
    Unsolicited {
        /// The sender.
        from: SocketAddr,
    },
    /// A newcomer cannot join because the table is full.
    #[error("the cluster is at its limit of {members_max} members")]
    Full {
        /// The configured limit on the number of members.
        members_max: usize,
    },
    /// From a node that shares no protocol version with this node, so the two cannot be in one
    /// cluster.
    #[error("{}", describe_reject(*theirs, *ours))]
    Version {
        /// Oldest and newest version that the sender supports.
        theirs: (u16, u16),
        /// Oldest and newest version that this node supports.
        ours: (u16, u16),
    },
    /// Not signed with a cluster key, or possibly a replay.
    #[error("not authentic: {0}")]
    Unauthentic(#[from] AuthFault),
    /// This node has left or stopped.
    #[error("this node has left")]
    Stopped,
    /// From a node with another cluster name, or from a newcomer with other passwords.
    #[error("it {0}")]
    Mismatch(Mismatch),
}

/// What is wrong with a message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Malformed {
    /// Not Cap'n Proto, or beyond the reader's limits.
    #[error("not readable as Cap'n Proto")]
    Encoding,
    /// A variant that this version does not know.
    #[error("unknown variant {0}")]
    Kind(u16),
    /// An invalid name or zone.
    #[error("{what}: {fault}")]
    Text {
        /// "name" or "zone".
        what: &'static str,
        /// The rule broken.
        fault: TextFault,
    },
    /// An address that is neither IPv4 nor IPv6.
    #[error("an address of {bytes} bytes")]
    Address {
        /// The length of the received IP address, which is neither 4 nor 16.
        bytes: usize,
    },
    /// More updates than one datagram can carry, or more accusers than one update can.
    #[error("too many updates: {count}")]
    TooMany {
        /// The number of updates or accusers in the message.
        count: u32,
    },
    /// Not as many digests as a table has ranges.
    #[error("wrong number of range digests: {count}")]
    Ranges {
        /// The number of range digests in the message.
        count: u32,
    },
    /// A required id is zero.
    #[error("a required id is missing")]
    NoId,
    /// The required first update is missing, or an update is invalid.
    #[error("a missing or invalid update")]
    Update,
}
