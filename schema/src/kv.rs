//! The frames of the native protocol, between a client and a node, as Rust values.
//!
//! The client sends [`PREFACE`] and a [`Hello`], and the node a [`Welcome`] or a [`Refusal`]. Then
//! requests go one way and replies the other, in the same order. [`RequestBatch`] and
//! [`ReplyBatch`] collect the messages of one turn. [`extent`] finds the first frame in a buffer,
//! and [`read()`] decodes it without copying.
//!
//! A value longer than [`INLINE_BYTES_MAX`] follows its frame as raw bytes, and the frame then
//! holds only that request or reply. [`extent`] tells a reader how many bytes follow a frame, so
//! that it can forward them in chunks. With [`Value::Behind`], a writer leaves sending them to its
//! caller.
//!
//! [`INLINE_BYTES_MAX`]: crate::limits::INLINE_BYTES_MAX

mod batch;
mod flat;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub use batch::{ReplyBatch, RequestBatch};
pub use read::read_welcome_cluster_name;
pub use read::{Extent, Malformed, extent, read, read_from, read_hello_user, read_in, read_keys};
pub use write::write_named_welcome;
pub use write::{
    write_hello, write_hello_as, write_refusal, write_reply, write_request, write_welcome,
};

use crate::ids::ClusterId;

/// The first bytes that a native client sends. No Redis client begins with a zero byte.
pub const PREFACE: [u8; 8] = *b"\0PICCOLO";

/// Oldest and newest version of the native protocol that this build speaks.
pub const PROTOCOL: (u16, u16) = (1, 1);

/// The client's first frame, after the preface.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello<'a> {
    /// Oldest and newest version of the protocol that the client speaks.
    pub protocol: (u16, u16),
    /// The client's feature bits: see [`features`](crate::features).
    pub features: u64,
    /// The password; empty for none.
    pub password: &'a [u8],
    /// The name shown in the list of clients; may be empty.
    pub name: &'a str,
}

/// The node's first frame, which accepts a native client's hello.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Welcome<'a> {
    /// The version of the protocol to speak.
    pub protocol: u16,
    /// What the node can do: see [`features`](crate::features).
    pub features: u64,
    /// The cluster that the node belongs to.
    pub cluster: ClusterId,
    /// Name of the node.
    pub node: &'a str,
    /// The configured maximum value length.
    pub value_bytes_max: u32,
}

/// One request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request<'a> {
    /// The client's id for the request, echoed in the reply.
    pub id: u64,
    /// The key; empty for a scan and a topology request.
    pub key: &'a [u8],
    /// The operation.
    pub op: Op<'a>,
}

/// The operation of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Op<'a> {
    /// Reads an entry. The reply is `Entry` or `Absent`.
    Get(GetKind),
    /// Writes a value. The reply is `Written` or `Unmet`.
    Set(Set<'a>),
    /// Deletes an entry. The reply is `Written`, `Absent` or `Unmet`.
    Delete(Condition),
    /// Adds to an integer; a missing key counts as 0. The reply is `Number`.
    Increment(i64),
    /// Appends bytes. The reply is `Number`, with the new length.
    Append(&'a [u8]),
    /// Sets the entry's expiry. The reply is `Written`, `Absent` or `Unmet`.
    Expire {
        /// The new expiry.
        expiry: Expiry,
        /// The precondition.
        condition: Condition,
    },
    /// Lists keys. The reply is `Page`.
    Scan(Scan<'a>),
    /// Requests the nodes and the slot leaders. The reply is `Topology`.
    Topology,
}

/// How much of an entry is wanted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GetKind {
    /// The entry with its value.
    Whole,
    /// The entry's version, expiry, metadata and length, without its value.
    Head,
    /// All of it if the value has at most so many bytes, else everything but the value.
    UpTo(u32),
}

/// The arguments of a set request: the value, its precondition, its expiry and its metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Set<'a> {
    /// The value.
    pub value: Value<'a>,
    /// The precondition.
    pub condition: Condition,
    /// When the entry expires.
    pub expiry: Expiry,
    /// Metadata stored with the value, at most [`META_BYTES_MAX`](crate::limits::META_BYTES_MAX)
    /// bytes.
    pub meta: &'a [u8],
}

/// A value, either in memory or following its frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Value<'a> {
    /// The bytes of the value.
    Here(&'a [u8]),
    /// The length of a value that follows the frame as raw bytes. Write it with [`write_request`]
    /// or [`write_reply`], not in a batch, and send the bytes next.
    Behind(u32),
}

impl Value<'_> {
    /// The length of the value in bytes, whether it is in memory or follows its frame.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Here(bytes) => bytes.len(),
            Self::Behind(bytes) => *bytes as usize,
        }
    }
}

/// The precondition of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Condition {
    /// The write is unconditional.
    #[default]
    Always,
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The entry has this version.
    Version(u64),
}

/// When an entry expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Expiry {
    /// The entry does not expire.
    #[default]
    Never,
    /// The entry keeps its current expiry.
    Keep,
    /// This many milliseconds after the leader executes the request.
    InMs(u64),
    /// At this Unix time in milliseconds.
    AtMs(u64),
}

/// The parameters of a key scan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scan<'a> {
    /// The cursor from the previous page; 0 for the first.
    pub cursor: u64,
    /// The approximate number of keys; 0 lets the node choose.
    pub count: u32,
    /// Only keys with this prefix.
    pub prefix: &'a [u8],
    /// Only keys that match this glob pattern; empty for none. An alternative to the prefix.
    pub pattern: &'a [u8],
}

/// The reply to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply<'a> {
    /// The id of the request.
    pub id: u64,
    /// The result.
    pub answer: Answer<'a>,
}

/// The result of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer<'a> {
    /// The stored entry.
    Entry(Entry<'a>),
    /// There is no such key.
    Absent,
    /// The write succeeded.
    Written {
        /// The new version; for a delete, the version of the deleted entry.
        version: u64,
        /// There was no such key before.
        created: bool,
    },
    /// The increment or append succeeded.
    Number {
        /// The number after an increment, the length after an append.
        value: i64,
        /// The new version.
        version: u64,
    },
    /// The precondition failed. Holds the current version, or 0 if the key does not exist.
    Unmet(u64),
    /// One page of a scan.
    Page {
        /// The cursor for the next page; 0 after the last.
        cursor: u64,
        /// The keys, unordered. A key may appear twice.
        keys: Vec<&'a [u8]>,
    },
    /// The nodes and the slot leaders.
    Topology(Topology),
    /// The request was refused, and nothing was changed.
    Refused(Refusal<'a>),
    /// It is unknown whether the write was executed. Holds the reason.
    Unknown(&'a str),
}

/// A stored entry as the reply to a get reports it, with or without its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry<'a> {
    /// Changes with every write to the key.
    pub version: u64,
    /// The expiry as Unix time in milliseconds; 0 for never.
    pub expires_at_ms: u64,
    /// The metadata stored with the value.
    pub meta: &'a [u8],
    /// The length of the value in bytes, whether it is sent or not.
    pub value_bytes: u32,
    /// The value, if it is sent.
    pub value: Option<Value<'a>>,
}

/// The nodes of the cluster and the leader of each slot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    /// The nodes, unordered.
    pub nodes: Vec<Node>,
    /// Disjoint ranges in slot order. Slots without a known leader are left out.
    pub leaders: Vec<Range>,
}

/// A node, as clients know it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its address for clients, as it advertises it.
    pub client: String,
    /// Its gossip state: `alive`, `suspect`, ...
    pub state: String,
    /// Its configured zone; may be empty.
    pub zone: String,
    /// Its configured weight.
    pub weight: u16,
    /// Its number of shards.
    pub shards: u16,
}

/// Consecutive slots that one node leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Range {
    /// The first slot.
    pub first: u16,
    /// The last slot, not below the first.
    pub last: u16,
    /// The leader's index in [`Topology::nodes`].
    pub node: u16,
}

/// Why a request or connection was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Refusal<'a> {
    /// The machine-readable reason.
    pub reason: Reason,
    /// The human-readable explanation.
    pub detail: &'a str,
}

/// The machine-readable reason of a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// Not this protocol, or arguments out of range. The client's fault.
    Malformed,
    /// An increment of a non-integer, or a get, increment or append of a collection, for which the
    /// detail begins with `WRONGTYPE`. The client's fault.
    WrongType,
    /// A value, key or number that is too large. The client's fault.
    TooLarge,
    /// The cluster is full.
    OutOfMemory,
    /// The slot has no known leader; try again.
    NotServed,
    /// Too much work is queued (backpressure); try again.
    Busy,
    /// Wrong credentials, or a request that the user may not make, for which the detail begins with
    /// `NOPERM`. The client's fault.
    Unauthorised,
    /// The node accepts no new connections; connect to another.
    Leaving,
}

/// One message in a frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Item<'a> {
    /// First frame of the client.
    Hello(Hello<'a>),
    /// First frame of the node.
    Welcome(Welcome<'a>),
    /// The last frame of the node: the connection closes.
    Refuse(Refusal<'a>),
    /// A request.
    Request(Request<'a>),
    /// A reply.
    Reply(Reply<'a>),
}
