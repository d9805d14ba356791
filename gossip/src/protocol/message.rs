//! Gossip messages as Rust values.

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::{Locator, LocatorRequest};
use piccolo_schema::time::Moment;

use super::clock::ClockReading;
use super::credentials::Credentials;
use super::leave::LeaveMessage;
use super::report::Report;
use crate::member::{Member, State};
use crate::table::DIGEST_RANGES;
use crate::takeovers::NameFault;

/// One datagram.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Message {
    /// The sender's cluster, if it has one.
    pub(crate) cluster: ClusterId,
    /// The sender's id.
    pub(crate) from: NodeId,
    /// The sender's name, so that a superseded instance can be recognized and notified.
    pub(crate) from_name: String,
    /// The receiver's id, if the sender knows it.
    pub(crate) to: NodeId,
    /// Piggybacked membership updates. Their `since` is not transmitted.
    pub(crate) updates: Vec<Member>,
    /// The type of the message, with its fields.
    pub(crate) body: Body,
    pub(crate) credentials: Credentials,
}

impl Message {
    /// The sender's own update, which must come first in a join or an introduction. `None` if the
    /// first update is about another node, or says suspect, dead or left.
    pub(crate) fn sender_update(&self) -> Option<Member> {
        let update = self.updates.first()?;
        let is_about_sender = update.id == self.from && update.name == self.from_name;
        (is_about_sender && update.state < State::Suspect).then(|| update.clone())
    }
}

/// The part of a message other than the piggybacked updates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Body {
    /// SWIM's ping, with its sequence number.
    Ping(u32),
    /// SWIM's ack from the member `by`, sent directly or forwarded after a ping-req.
    Ack { sequence: u32, by: NodeId },
    /// Lifeguard's nack: the target of the receiver's ping-req has not replied so far.
    Nack(u32),
    /// SWIM's ping-req: requests an indirect probe of `target`.
    PingRequest { sequence: u32, target: NodeId, address: SocketAddr },
    /// A request to join. The first update describes the sender.
    Join(Join),
    /// The join is accepted by a cluster with this locator. The updates are part of its table.
    Welcome(Locator),
    /// The join is refused.
    Refuse(Refusal),
    /// The receiver does not get the name of the durable voter in the first update.
    RefuseName(NameFault),
    /// The sender was refused as [rolled back](NameFault::RolledBack), and still runs.
    ConfirmRollback,
    /// Updates only.
    Gossip,
    /// A ping was addressed to another id. The first update describes the node now at this address.
    WrongId,
    /// Starts anti-entropy: the digest of the sender's whole table.
    Digest(u64),
    /// The digests differ: the digest of each range of the sender's table.
    RangeDigests { digests: Box<[u64; DIGEST_RANGES]>, is_reply: bool },
    /// The updates are part of the member table, for anti-entropy.
    Table,
    /// A heartbeat request in the long form, optionally with a lease request. `sent` is the
    /// sender's time.
    LongHeartbeat { sent: Moment, requests_lease: bool, report: Box<Report> },
    /// The long-form reply to the heartbeat sent at `sent`. Grants a lease under `epoch`, unless
    /// that is zero.
    LongHeartbeatReply {
        sent: Moment,
        epoch: u64,
        clock: Option<ClockReading>,
        is_grant_long: bool,
    },
    /// A heartbeat request, a reply or both in the short form, for members that support it.
    /// `pair_tag` replaces the ids of sender, receiver and cluster. `report` is the request's.
    ShortHeartbeat {
        pair_tag: u64,
        beat: Box<HeartbeatMessage>,
        clock: Option<ClockReading>,
        report: Option<Box<Report>>,
        is_grant_long: bool,
    },
    /// To a member of another cluster: the sender's cluster lists the receiver too, as in the first
    /// update. To a node without a cluster: advertises the sender's cluster, and the first update
    /// describes the sender. The number is how many members the sender reaches, including itself;
    /// zero without a quorum.
    MembershipClaim(u32),
    /// Asks for the report of this member, whose heartbeats do not reach the sender.
    ReportRequest(NodeId),
    /// The answer: the report of a member whose heartbeats reach the sender.
    RelayedReport { member: NodeId, report: Box<Report> },
    /// An operator's request to leave, or its answer.
    Leave(LeaveMessage),
}

/// A join request, with the sender's Paxos state for the bootstrap.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Join {
    /// Number of nodes needed to bootstrap a cluster; 0 if the sender does not take part.
    pub(crate) expected_nodes: u16,
    /// This is a reply to a join.
    pub(crate) is_reply: bool,
    /// The highest Paxos ballot that the sender has promised. It accepts no lower one.
    pub(crate) promised: Ballot,
    /// The cluster id that the sender last accepted, and in which ballot.
    pub(crate) accepted: Option<(Ballot, ClusterId)>,
    /// The sender's proposal. If there is one, `promised` is the sender's own ballot.
    pub(crate) proposed: Option<ClusterId>,
    /// The cluster that the sender wants to join, if it has found one.
    pub(crate) wanted_cluster: ClusterId,
    /// The locator of `accepted`, and so of `proposed`.
    pub(crate) accepted_locator: Locator,
    /// The settings that the sender insists on: the plain locator, if it knows no other.
    pub(crate) locator_request: LocatorRequest,
}

/// A Paxos ballot: one node's attempt to create a cluster. A higher ballot preempts a lower one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Ballot {
    pub(crate) round: u32,
    /// The proposer that opened the ballot. Its id breaks ties between equal rounds.
    pub(crate) node: NodeId,
}

/// Why a join is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    /// A live node has the name.
    NameTaken(SocketAddr),
    /// The name had this generation before; the newcomer's must be higher.
    StaleGeneration(u64),
    /// The protocol versions that all members support. The newcomer supports none of them.
    Version((u16, u16)),
    /// The cluster has reached this member limit.
    Full(u32),
    /// The newcomer returns with stored entries, but the cluster resumed from rosters without it.
    NotInRoster,
    /// The cluster has this locator, and the newcomer has requested another.
    Locator(Locator),
    /// The sender has this cluster name, and the receiver another. It answers any message.
    ClusterName { name: String, is_serving: bool },
    /// The newcomer shares no password with the sender.
    Password { is_serving: bool },
}

/// A heartbeat between two members: a request, a reply, or both.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HeartbeatMessage {
    /// The request.
    pub question: Option<HeartbeatQuery>,
    /// The reply to the receiver's request.
    pub answer: Option<HeartbeatReply>,
}

/// A heartbeat request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatQuery {
    /// The sender's time, echoed in the reply. In whole milliseconds, and not zero.
    pub sent: Moment,
    /// Whether a lease is requested too. None is requested from a receiver that fails to reply.
    pub asks: bool,
    /// Whether the sender's [`Report`] comes along. The receiver may have it already.
    pub has_report: bool,
}

/// A heartbeat reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatReply {
    /// When the request was sent.
    pub sent: Moment,
    /// The epoch of the lease granted to the receiver; zero if none is granted.
    pub epoch: u64,
}
