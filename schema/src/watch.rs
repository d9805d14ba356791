//! The change-feed messages between a watcher and a node. After a hello with
//! [`WATCHING`](crate::features::WATCHING), each [`Poll`] gets one [`reply`] from every shard.

pub mod reply;
mod wire;

use std::time::Duration;

use crate::collection::Kind;
use crate::database::Database;

/// The maximum length of a value that is sent along with its change.
pub const TOLD_VALUE_BYTES_MAX: usize = 4 << 10;

/// The longest time for which a node holds a poll that may wait for a change.
pub const POLL_WAIT_MAX: Duration = Duration::from_secs(1);

/// A request to every shard of a node for its new changes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Poll {
    /// Only edits in this database are returned.
    pub database: Database,
    /// Only edits of keys with this prefix are returned.
    pub prefix: Vec<u8>,
    /// The cursor from each shard's last reply. Empty in the first poll.
    pub cursors: Vec<u64>,
    /// In a poll without cursors: skip the steps that the shards have already buffered.
    pub from_now: bool,
    /// The digest of the member list that the watcher has, from the first shard's last reply. If it
    /// is out of date, the reply lists the members.
    pub members_digest: u64,
}

/// What a watcher is told of a key's new content: its type, value, metadata and expiry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    /// The type of a collection, or `None` for a string. A collection has no `value`, and its
    /// `value_bytes` is zero.
    pub collection: Option<Kind>,
    /// The value, unless it is longer than [`TOLD_VALUE_BYTES_MAX`].
    pub value: Option<Vec<u8>>,
    /// The length of the value, whether it is included or not.
    pub value_bytes: usize,
    /// The metadata stored with the value.
    pub meta: Vec<u8>,
    /// The expiry as Unix time in milliseconds, if the key has one.
    pub expires_at_ms: Option<u64>,
}

impl Stored {
    /// A collection. Its elements are not reported.
    pub fn of_collection(kind: Kind, expires_at_ms: Option<u64>) -> Self {
        Self { collection: Some(kind), value: None, value_bytes: 0, meta: vec![], expires_at_ms }
    }
}
