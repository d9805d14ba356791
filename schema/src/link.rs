//! The frames of a link between two nodes, as Rust values.
//!
//! One shard of one node opens a link. It carries that shard's requests, slot messages and routes,
//! and only the replies to its requests come back. [`Batch`] collects the messages of one turn of a
//! shard, and [`read()`] decodes a frame without copying bodies.

pub mod clock;
mod merge;
mod packed;
pub(crate) mod read;
pub(crate) mod write;

pub use read::{Malformed, read};
pub use write::{
    Batch, write_challenge, write_hello, write_padding, write_proof, write_refusal,
    write_relay_hello, write_welcome,
};

use crate::database::Database;
use crate::ids::{ClusterId, NodeId, Slot, Term};
use crate::slot_message::{DiskInfo, Route, SlotMessage};
use crate::time::Moment;

/// The number of ranges into which the slots are divided when two nodes compare their routes, with
/// one digest per range.
pub const ROUTE_RANGES: usize = 64;

/// The first frame from the connecting node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The cluster of both nodes.
    pub cluster: ClusterId,
    /// The connecting node.
    pub from: NodeId,
    /// The node expected at this address. Any other node refuses the link.
    pub to: NodeId,
    /// The connecting shard.
    pub shard: u16,
    /// Whether this is the bulk link, for large bodies and snapshots.
    pub bulk: bool,
    /// Oldest and newest version of the protocol that the sender speaks.
    pub protocol: (u16, u16),
    /// One bit per optional feature.
    pub features: u64,
    /// A nonce for authentication; zero if the sender has no cluster key.
    pub nonce: u128,
}

/// Asks the connecting node to prove that it has the cluster key, and proves that the sender has
/// it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Challenge {
    /// The sender's nonce.
    pub nonce: u128,
    /// A MAC over the hello and this nonce.
    pub mac: u128,
    /// The same with the key that the cluster is replacing; zero if there is none.
    pub former_mac: u128,
}

/// The frame with which the accepting node opens the link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Welcome {
    /// The accepting node.
    pub from: NodeId,
    /// The version of the protocol to speak.
    pub protocol: u16,
    /// Features that both have.
    pub features: u64,
}

/// What kind of work a request asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestKind {
    /// One command of a client.
    Command,
    /// A transaction: several commands of one slot, executed as one change.
    Unit,
    /// An internal command, such as one slot's part of a scan.
    Sweep,
}

/// A request that is forwarded to the leader of a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request<'a> {
    /// The requester's id for it, echoed in the reply.
    pub id: u64,
    /// The target slot.
    pub slot: Slot,
    /// The database that is selected when its commands start.
    pub database: Database,
    /// What kind it is.
    pub kind: RequestKind,
    /// Whether the reply is to be written in RESP3.
    pub resp3: bool,
    /// The requester's redirect round for this slot. A node that has redirected a request keeps
    /// redirecting requests of the same round, so that none overtakes it.
    pub fence: u32,
    /// The requester's remaining timeout in milliseconds, at the time of sending. A request that
    /// waits longer is not executed, because its client has been told that the outcome is unknown.
    pub patience_ms: u16,
    /// Whole commands in RESP.
    pub body: &'a [u8],
}

/// When the receiver of a [`Request`] may still start it, however late it arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Validity {
    /// The last term of the slot in which it may start. Term 0 means that neither limit applies.
    pub term: Term,
    /// The time by the receiver's clock from which it must not start.
    pub deadline: Moment,
}

/// The outcome of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome<'a> {
    /// The reply in RESP. Its [`ReplySource`] says whether it is the command's.
    Done(&'a [u8]),
    /// A redirect: not executed, because the receiver does not lead the slot. Holds its route.
    Bounced(Route),
    /// It is unknown whether the request was executed.
    Unknown,
}

/// Who wrote the reply in an [`Outcome::Done`]. A script can return the text of any error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReplySource {
    /// The sender does not say.
    #[default]
    Unstated,
    /// The command or script.
    Command,
    /// The node, which reports an error in place of the command's reply.
    Cluster,
}

/// Sent instead of a long reply, which stays on the replying node until it is fetched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Offer {
    /// The id of the request.
    pub id: u64,
    /// The length of the offered reply in bytes.
    pub bytes: u32,
}

/// The requester's decision on an offered reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// The id of the request.
    pub id: u64,
    /// Whether to send the reply. Otherwise it is discarded.
    pub wanted: bool,
}

/// One message on a link.
#[derive(Debug)]
pub enum Item<'a> {
    /// The first frame from the connecting node.
    Hello {
        /// Who connects.
        hello: Hello,
        /// The node to which the link is to be relayed, or `NodeId::NONE`.
        relay_to: NodeId,
    },
    /// The first frame back, if the cluster has a key.
    Challenge(Challenge),
    /// The reply to the challenge: a MAC over the hello and the challenge.
    Proof(u128),
    /// The first frame back, or the second after a challenge.
    Welcome(Welcome),
    /// Sent instead of a welcome: why the link is refused.
    Refuse(&'a str),
    /// A prefetch hint: the slot and body of a request that follows in the same frame.
    Coming(Slot, &'a [u8]),
    /// A request to execute.
    Request {
        /// What to execute.
        request: Request<'a>,
        /// In which term and until when it may take effect.
        validity: Validity,
        /// Its command is for a follower with a read permit.
        is_follower_read: bool,
    },
    /// The outcome of a request that this shard sent.
    Reply(u64, Outcome<'a>, ReplySource),
    /// The offer of a long reply to a request that this shard sent.
    Offer(Offer),
    /// The requester's decision on a long reply that this shard offered.
    Fetch(Fetch),
    /// The next chunk of a fetched reply, with the id of its request.
    Part(u64, &'a [u8]),
    /// A consensus message for the replica of a slot.
    Slot(SlotMessage, DiskInfo),
    /// Who leads a slot, and in which era and term, as far as the sender knows.
    Route(Route),
    /// Digests of the sender's routes, one per range.
    RouteDigests(Box<[u64; ROUTE_RANGES]>),
}
