//! The outputs of the gossip state machine: actions, events and fatal errors.

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::member::{Member, State};
use crate::protocol::message::HeartbeatQuery;
use crate::protocol::versions::describe_refusal;

/// Work for the caller, to be done in the order returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Send a datagram. It may be lost: gossip retransmits where that matters.
    Send {
        /// Destination.
        to: SocketAddr,
        /// At most [`Config::datagram_bytes_max`](crate::Config::datagram_bytes_max) bytes.
        datagram: Vec<u8>,
    },
    /// Resolve the seeds' names again and call [`Gossip::set_seeds`](crate::Gossip::set_seeds). The
    /// call may come later, or never if resolving fails.
    Resolve,
    /// Handle an event.
    Event(Event),
}

/// A notification for the node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// This node is in a cluster now. Happens once.
    Entered {
        /// The cluster's id.
        cluster: ClusterId,
        /// Whether this node created the cluster, and so starts with every slot.
        created: bool,
    },
    /// A member, possibly this node, is new or has changed state.
    Changed {
        /// Its new entry.
        member: Box<Member>,
        /// Its previous state; `None` if this id was not known.
        was: Option<State>,
    },
    /// A member sent a heartbeat request. Reply with
    /// [`Gossip::send_heartbeat`](crate::Gossip::send_heartbeat).
    Heartbeat {
        /// The sender.
        from: NodeId,
        /// Where to send the reply.
        address: SocketAddr,
        /// The request.
        question: HeartbeatQuery,
    },
    /// A member replied to a heartbeat, with a lease grant if one was requested.
    Supported {
        /// The member that replied.
        by: NodeId,
        /// When this node sent the request.
        sent: Moment,
        /// The epoch of the lease grant; zero if no lease was requested.
        epoch: u64,
    },
    /// A member was restarted and is replaying its WAL. Repeats until its new instance joins.
    Replaying {
        /// The id under which the member is still listed.
        former: NodeId,
    },
    /// `--create` found a seed that is already in a cluster, so it must not create a second one.
    /// Gossip has stopped; the process should exit with code 2.
    CreateRefused {
        /// The seed that replied.
        by: SocketAddr,
    },
    /// The cluster is full. This node keeps retrying; the operator has to remove dead members
    /// first.
    Full {
        /// The member that refused the join.
        by: SocketAddr,
        /// The cluster's member limit.
        members_max: u32,
    },
    /// Another cluster and ours both list the same node. If neither side stops by itself, the
    /// operator has to decide. Repeats while the conflict lasts.
    Disputed {
        /// The other cluster.
        cluster: ClusterId,
        /// A member of it.
        by: SocketAddr,
    },
    /// A seed belongs to another cluster, which lists none of our members: the seed list spans two
    /// clusters. Repeats while that lasts.
    ForeignSeed {
        /// The other cluster.
        cluster: ClusterId,
        /// The seed.
        by: SocketAddr,
    },
    /// This node must not continue. Gossip has stopped; the process should exit with code 2.
    Fatal(Fatal),
}

/// Why this node must not continue.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Fatal {
    /// A live member already has this node's name.
    #[error("the node at {by} has this node's name: choose another with --name")]
    NameTaken {
        /// Its address.
        by: SocketAddr,
    },
    /// A newer instance took this node's name while this node was unreachable.
    #[error(
        "a newer node at {by} took this node's name while this node was unreachable: the newer \
         node continues, and this node's data is lost. Give each node its own --name"
    )]
    Superseded {
        /// Its address.
        by: SocketAddr,
    },
    /// An operator removed this node.
    #[error("this node was removed from its cluster: restart it to join as a new member")]
    Removed,
    /// This node and the members have no protocol version in common. A cache has its own versions.
    #[error("{}", describe_refusal(*theirs, *ours))]
    Version {
        /// Oldest and newest version that all members support.
        theirs: (u16, u16),
        /// Oldest and newest version that this node supports.
        ours: (u16, u16),
    },
    /// A live member runs, or stays compatible with, a release before 0.7.0.
    #[error(
        "the member {name} runs a release before 0.7.0, or has a --compatible-with before 0.7.0: \
         first restart every node with 0.7.0 and without that flag, or stop all nodes before you \
         upgrade any"
    )]
    OldMember {
        /// Its name.
        name: String,
    },
    /// The members that run 0.7.0 still do without what an absent member's release lacks.
    #[error(
        "the absent member {name} last ran a release before 0.7.0, or had a --compatible-with \
         before 0.7.0: start it with 0.7.0 and without that flag, or run `piccolo remove {name}`"
    )]
    AbsentOldMember {
        /// Its name.
        name: String,
    },
    /// Another cluster, which has a quorum, lists this node as its member.
    #[error(
        "{cluster:?} (at {by}) lists this node as its member, but this node was started in another \
         cluster, and clusters never merge: if it belongs there, start it with --join {by} and \
         without --create (on an empty directory, if it has one); if not, give it another --name"
    )]
    ForeignCluster {
        /// The other cluster.
        cluster: ClusterId,
        /// A member of it.
        by: SocketAddr,
    },
    /// Most members of our cluster restarted into another cluster while this node was away.
    #[error(
        "{moved} of the {members} members of this node's cluster were restarted into {cluster:?} \
         (at {by}): the old cluster no longer exists. Restart this node with --join {by}; it joins \
         without the keys that it held"
    )]
    Over {
        /// The other cluster.
        cluster: ClusterId,
        /// A member of it.
        by: SocketAddr,
        /// How many of our members now run in the other cluster.
        moved: usize,
        /// How many members our cluster has.
        members: usize,
    },
    /// The cluster has resumed from rosters that do not list this node.
    #[error(
        "the node at {by} serves this cluster, but does not list this node: it may have been \
         started on an old or empty directory. Nothing here was changed. To keep this node's keys, \
         stop the serving nodes, start this node, then start the others on empty directories; to \
         discard the keys, start this node on an empty directory"
    )]
    Unlisted {
        /// The member that refused this node.
        by: SocketAddr,
    },
    /// This node's roster lists no other member, but its cluster has other members.
    #[error(
        "this node's directory is from before its cluster had other members, such as the node at \
         {by}: start this node with --join {by}, and without --create"
    )]
    Outdated {
        /// The member that reported them.
        by: SocketAddr,
    },
    /// Seeds are members of different clusters.
    #[error("--join names members of two clusters, {:?} at {} and {:?} at {}: list the members of \
             only one", clusters[0], by[0], clusters[1], by[1])]
    TwoClusters {
        /// The two clusters.
        clusters: [ClusterId; 2],
        /// A member of each.
        by: [SocketAddr; 2],
    },
}
