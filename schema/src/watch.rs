//! The change-feed messages between a watcher and a node. After a hello with
//! [`WATCHING`](crate::features::WATCHING), each [`Poll`] gets one [`PollReply`] from every shard.

mod wire;

use crate::collection::Kind;
use crate::database::Database;
use crate::ids::{Era, NodeId, Slot, Version};

pub use crate::deprecated::watch::*;

/// The maximum length of a value that is sent along with its change.
pub const TOLD_VALUE_BYTES_MAX: usize = 4 << 10;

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

/// One shard's reply to a poll.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PollReply {
    /// The shard's node.
    pub node: NodeId,
    /// The shard's number.
    pub shard: u16,
    /// The node's number of shards.
    pub shards: u16,
    /// The cursor for the next poll.
    pub cursor: u64,
    /// More steps are waiting after these.
    pub has_more: bool,
    /// The new committed transitions of the slots that the shard has replicas of.
    pub steps: Vec<Step>,
    /// The digest of the members, for the next poll.
    pub members_digest: u64,
    /// The nodes to poll, with their addresses. Sent by the first shard if the poll's digest
    /// differed.
    pub members: Vec<(NodeId, String)>,
}

/// One transition of a slot: its state at the committed version `to` is its state at `from` plus
/// these edits, all made at `to`. With equal versions it only reports the slot's position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The slot.
    pub slot: Slot,
    /// The era of both versions.
    pub era: Era,
    /// The version before the step.
    pub from: Version,
    /// The version after the step.
    pub to: Version,
    /// One edit for each key.
    pub edits: Vec<Edit>,
}

/// The effect of a change on one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edit {
    /// The key's database.
    pub database: Database,
    /// The key of a put or a delete.
    pub key: Vec<u8>,
    /// The effect.
    pub kind: EditKind,
}

/// The kind of an edit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EditKind {
    /// The key now holds this.
    Put(Stored),
    /// The key was deleted.
    Delete,
    /// The database was flushed in this slot.
    Clear,
    /// Any key of the database may have changed in this slot: the change was too large to report.
    Untold,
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

impl Poll {
    /// `step` with only the edits that this poll requests. `None` if the database can have no keys
    /// in the step's slot.
    pub fn filter_step(&self, step: &Step) -> Option<Step> {
        let is_wanted = |edit: &&Edit| {
            let affects_all_keys = matches!(edit.kind, EditKind::Clear | EditKind::Untold);
            edit.database == self.database
                && (affects_all_keys || edit.key.starts_with(&self.prefix))
        };
        let edits = step.edits.iter().filter(is_wanted).cloned().collect();
        self.database.slot().is_none_or(|only| only == step.slot).then_some(Step { edits, ..*step })
    }
}

impl Step {
    /// Its approximate size in memory, in bytes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.edits.iter().map(Edit::bytes).sum::<usize>()
    }
}

impl Edit {
    /// Its approximate size in memory, in bytes.
    pub fn bytes(&self) -> usize {
        let stored = match &self.kind {
            EditKind::Put(stored) => stored.value.as_ref().map_or(0, Vec::len) + stored.meta.len(),
            EditKind::Delete | EditKind::Clear | EditKind::Untold => 0,
        };
        size_of::<Self>() + self.key.len() + stored
    }
}
