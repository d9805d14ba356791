//! The one message by which nodes replicate users. A request and its answer have the same form:
//! `USERS node promised version durable table`.

use piccolo_resp::{Args, Reply};
use piccolo_schema::ids::NodeId;

use crate::users::table::{Version, parse_number};

/// The start of every encoded message.
pub(crate) const USERS_MESSAGE_PREFIX: &[u8] = b"*6\r\n$5\r\nUSERS\r\n";

/// How far a node has got. No field ever decreases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Progress {
    /// The highest ballot that the node has seen.
    pub(super) promised: Version,
    /// The version of its table.
    pub(super) version: Version,
    /// The version in its directory; without a directory, the version of its table.
    pub(super) durable: Version,
}

impl Progress {
    /// Merges a report, which may have been overtaken by a later one.
    pub(super) fn merge(&mut self, other: Self) {
        self.promised = self.promised.max(other.promised);
        self.version = self.version.max(other.version);
        self.durable = self.durable.max(other.durable);
    }
}

/// A node's report of its progress.
#[derive(Debug)]
pub(super) struct Message<'a> {
    pub(super) from: NodeId,
    pub(super) progress: Progress,
    /// The node's encoded table; empty unless the receiver lacks it.
    pub(super) table: &'a [u8],
}

impl<'a> Message<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (mut bytes, Progress { promised, version, durable }) = (Vec::new(), self.progress);
        let mut words = Reply::new(&mut bytes, false);
        words.raw(USERS_MESSAGE_PREFIX);
        words.bulk(self.from.0.to_string().as_bytes());
        for version in [promised, version, durable] {
            words.bulk(version.to_string().as_bytes());
        }
        words.bulk(self.table);
        bytes
    }

    pub(super) fn decode(args: &Args<'a>) -> Option<Self> {
        let mut words = args.iter().skip(1);
        let from = NodeId(parse_number(words.next()?)?);
        let mut next = || Version::parse(words.next()?);
        let progress = Progress { promised: next()?, version: next()?, durable: next()? };
        Some(Self { from, progress, table: words.next()? })
    }
}
