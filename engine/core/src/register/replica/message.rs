//! The one message between replicas. A request and its answer have the same form: the register's
//! name, and `node promised version durable table`. Between nodes that list voters,
//! `durable-promise voter-id` follows, and in an answer that delegates a lease, its remaining
//! microseconds.

use std::time::Duration;

use piccolo_resp::Args;
use piccolo_schema::ids::NodeId;

use crate::register::table::parse_number;
use crate::register::{Value, Version, VoterId};

/// How far a node has got. No field ever decreases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Progress {
    /// The highest ballot that the node has seen.
    pub(super) promised: Version,
    /// The version of its table.
    pub(super) version: Version,
    /// The version in its directory; without a directory, the version of its table.
    pub(super) durable: Version,
    /// The ballot in its directory; without a directory, `promised`.
    pub(super) durable_promise: Version,
}

impl Progress {
    /// Merges a report, which may have been overtaken by a later one.
    pub(super) fn merge(&mut self, other: Self) {
        self.promised = self.promised.max(other.promised);
        self.version = self.version.max(other.version);
        self.durable = self.durable.max(other.durable);
        self.durable_promise = self.durable_promise.max(other.durable_promise);
    }
}

/// A node's report of its progress.
#[derive(Debug)]
pub(super) struct Message<'a> {
    pub(super) from: NodeId,
    pub(super) progress: Progress,
    /// The node's encoded table; empty unless the receiver lacks it.
    pub(super) table: &'a [u8],
    /// `None` while the node does not vote yet.
    pub(super) voter_id: Option<VoterId>,
    /// The message has the fields that only a table with listed voters needs.
    pub(super) is_long: bool,
    /// The rest of the lease that a long answer delegates.
    pub(super) lease_left: Option<Duration>,
}

impl<'a> Message<'a> {
    pub(super) fn encode<V: Value>(&self) -> Vec<u8> {
        let Progress { promised, version, durable, durable_promise } = self.progress;
        let from = self.from.0.to_string();
        let versions = [promised, version, durable, durable_promise].map(|it| it.to_string());
        let [promised, version, durable, promise] = versions.each_ref().map(String::as_bytes);
        let voter_id = self.voter_id.map(|id| id.0.0.to_string()).unwrap_or_default();
        let lease = self.lease_left.map(|it| it.as_micros().to_string()).unwrap_or_default();
        let [from, voter_id, lease] = [&from, &voter_id, &lease].map(String::as_bytes);
        let words = [from, promised, version, durable, self.table, promise, voter_id, lease];
        let count = if self.is_long { 7 + usize::from(self.lease_left.is_some()) } else { 5 };
        V::message(&words[..count]).encode()
    }

    pub(super) fn decode(args: &Args<'a>) -> Option<Self> {
        let mut words = args.iter().skip(1);
        let from = NodeId(parse_number(words.next()?)?);
        let mut next = || Version::parse(words.next()?);
        let (promised, version, durable) = (next()?, next()?, next()?);
        let (table, promise) = (words.next()?, words.next());
        let durable_promise = promise.map_or(Some(promised), Version::parse)?;
        let voter_id = words.next().and_then(parse_number).map(|id| VoterId(NodeId(id)));
        let lease_left = words.next().and_then(parse_number).map(Duration::from_micros);
        let progress = Progress { promised, version, durable, durable_promise };
        Some(Self { from, progress, table, voter_id, is_long: promise.is_some(), lease_left })
    }
}
