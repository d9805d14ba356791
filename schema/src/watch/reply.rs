//! The changes that a shard reports to a watcher.

use super::{Poll, Stored};
use crate::collection::CollectionType;
use crate::database::Database;
use crate::ids::{Era, NodeId, Slot, Version};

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
    /// The key now holds a [module type](CollectionType::is_module_type).
    PutModuleType {
        /// The type.
        kind: CollectionType,
        /// The expiry as Unix time in milliseconds, if the key has one.
        expires_at_ms: Option<u64>,
    },
    /// The key was deleted.
    Delete,
    /// The database was flushed in this slot.
    Clear,
    /// Any key of the database may have changed in this slot: the change was too large to report.
    Untold,
}

impl EditKind {
    /// The key now holds a collection of this type.
    pub fn of_collection(kind: CollectionType, expires_at_ms: Option<u64>) -> Self {
        match kind.kind() {
            Some(kind) => Self::Put(Stored::of_collection(kind, expires_at_ms)),
            None => Self::PutModuleType { kind, expires_at_ms },
        }
    }
}

impl Poll {
    /// `step` with only the edits that this poll requests. `None` if the database can have no keys
    /// in the step's slot.
    pub fn select_edits(&self, step: &Step) -> Option<Step> {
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
            _ => 0,
        };
        size_of::<Self>() + self.key.len() + stored
    }
}
