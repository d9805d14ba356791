//! A node's answer to a request, and the failures that prevent one.

use bytes::Bytes;
use piccolo_resp::client::ServerError;
use piccolo_schema::kv::{self, Reason, Topology, Value};

/// The result of a request: an owned [`kv::Answer`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    /// The stored entry.
    Entry(Entry),
    /// There is no such key.
    Absent,
    /// The write succeeded.
    Written {
        /// The version written; for a delete, the version that was deleted.
        version: u64,
        /// There was no such key before.
        created: bool,
    },
    /// The write succeeded and returned a number.
    Number {
        /// The result of an increment, or the length after an append.
        value: i64,
        /// The version written.
        version: u64,
    },
    /// The precondition failed. Holds the current version; `None` if the key does not exist.
    Unmet(Option<u64>),
    /// One page of a key scan.
    Page {
        /// The cursor of the next page; 0 if this is the last.
        cursor: u64,
        /// In no order.
        keys: Vec<Vec<u8>>,
    },
    /// The members of the cluster and the leader of each slot.
    Topology(Topology),
    /// The node rejected the request and changed nothing.
    Refused {
        /// Machine-readable cause.
        reason: Reason,
        /// Human-readable cause.
        detail: String,
    },
    /// It is unknown whether the write was executed. Holds the reason.
    Unknown(String),
}

/// An entry, with its value only if that was inline in the frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    /// Changes with every write.
    pub(crate) version: u64,
    /// Unix time in milliseconds; 0 for never.
    pub(crate) expires_at_ms: u64,
    /// Metadata stored with the value.
    pub(crate) meta: Bytes,
    /// Length of the value in bytes, whether the value was sent or not.
    pub(crate) value_bytes: u32,
    /// The value, if it was sent in the frame.
    pub(crate) value: Option<Bytes>,
}

impl Answer {
    /// Copies `answer` out of its frame.
    pub(crate) fn of(answer: &kv::Answer<'_>) -> Self {
        match answer {
            kv::Answer::Entry(entry) => Self::Entry(Entry {
                version: entry.version,
                expires_at_ms: entry.expires_at_ms,
                meta: Bytes::copy_from_slice(entry.meta),
                value_bytes: entry.value_bytes,
                value: match entry.value {
                    Some(Value::Here(bytes)) => Some(Bytes::copy_from_slice(bytes)),
                    Some(Value::Behind(_)) | None => None,
                },
            }),
            kv::Answer::Absent => Self::Absent,
            &kv::Answer::Written { version, created } => Self::Written { version, created },
            &kv::Answer::Unmet(version) => Self::Unmet((version != 0).then_some(version)),
            kv::Answer::Page { cursor, keys } => {
                let keys = keys.iter().map(|key| key.to_vec()).collect();
                Self::Page { cursor: *cursor, keys }
            }
            kv::Answer::Topology(topology) => Self::Topology(topology.clone()),
            kv::Answer::Refused(refusal) => {
                Self::Refused { reason: refusal.reason, detail: refusal.detail.to_owned() }
            }
            kv::Answer::Unknown(why) => Self::Unknown((*why).to_owned()),
            &kv::Answer::Number { value, version } => Self::Number { value, version },
        }
    }
}

/// Why a request to a node got no answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// No connection to the node. Nothing was sent.
    #[error("cannot connect: {0}")]
    Connect(String),
    /// The node refuses the connection. Nothing was executed.
    #[error("the node refused the connection: {detail} ({reason:?})")]
    Refused {
        /// Machine-readable cause.
        reason: Reason,
        /// Human-readable cause.
        detail: String,
    },
    /// The connection broke.
    #[error("the connection broke: {why}")]
    Lost {
        /// Whether the request had been sent, so that it may have been executed.
        sent: bool,
        /// The error that was observed.
        why: String,
    },
    /// The node did not answer in time; the request had been sent.
    #[error("timed out waiting for the node")]
    Timeout,
    /// Part of the request exceeds the node's size limit. Nothing was sent.
    #[error("{what} of {bytes} bytes: the limit is {max}")]
    TooLong {
        /// Which part, such as "a value".
        what: &'static str,
        /// Its length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// Backpressure: too many requests to the node are in flight. Nothing was sent.
    #[error("{waiting} requests to the node are already in flight")]
    Full {
        /// The number of requests in flight.
        waiting: usize,
    },
}

impl Failure {
    /// Whether the user may not run a command that sets up the connection, such as `SELECT`.
    pub(crate) fn is_permission_denied(&self) -> bool {
        matches!(self, Self::Refused { detail, .. } if is_permission_denied(detail))
    }

    /// The metric label: one of [`Failure::KINDS`].
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Connect(_) => "connect",
            Self::Refused { .. } => "refused",
            Self::Lost { .. } => "lost",
            Self::Timeout => "timeout",
            Self::TooLong { .. } => "too-long",
            Self::Full { .. } => "full",
        }
    }

    /// The cause as text, to embed in another failure.
    pub(crate) fn why(&self) -> String {
        match self {
            Self::Lost { why, .. } => why.clone(),
            other => other.to_string(),
        }
    }

    /// Every label that [`Failure::kind`] returns.
    pub(crate) const KINDS: [&'static str; 6] =
        ["connect", "refused", "lost", "timeout", "too-long", "full"];

    /// Whether the request may have been executed.
    pub(crate) fn may_have_happened(&self) -> bool {
        matches!(self, Self::Lost { sent: true, .. } | Self::Timeout)
    }
}

/// Whether the text of a refusal says that the user lacks a permission.
pub(crate) fn is_permission_denied(detail: &str) -> bool {
    matches!(ServerError::of(detail), ServerError::NoPermission { .. })
}
