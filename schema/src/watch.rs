//! What a watcher and a node say to each other behind a hello with
//! [`WATCHING`](crate::features::WATCHING): a [`Poll`], then [`News`] of each shard, and so on.

mod wire;

use crate::collection::Kind;
use crate::database::Database;
use crate::ids::{Era, NodeId, Slot, Version};

/// Bytes of a value at most that comes with its change.
pub const TOLD_VALUE_BYTES_MAX: usize = 4 << 10;

/// Asks every shard of a node what has happened.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Poll {
    /// Edits of others are left out.
    pub database: Database,
    /// So are those of keys that begin otherwise.
    pub prefix: Vec<u8>,
    /// By shard, of the last news; none at first.
    pub cursors: Vec<u64>,
    /// Without cursors: steps that are kept already are left out.
    pub from_now: bool,
    /// Of the last news of the first shard.
    pub members_digest: u64,
}

/// What one shard answers to a poll.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct News {
    /// Whose shard it is.
    pub node: NodeId,
    /// Its number.
    pub shard: u16,
    /// How many the node has.
    pub shards: u16,
    /// For the next poll.
    pub cursor: u64,
    /// More steps wait than these.
    pub has_more: bool,
    /// Of the slots that it has copies of.
    pub steps: Vec<Step>,
    /// For the next poll.
    pub members_digest: u64,
    /// Who has to be polled, and where: from the first shard, if the poll had another digest.
    pub members: Vec<(NodeId, String)>,
}

/// A slot at the committed version `to` is that slot at `from` with these edits, all made at `to`.
/// With equal versions it says only that the slot has come so far.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// Which slot.
    pub slot: Slot,
    /// Of both versions.
    pub era: Era,
    /// Before.
    pub from: Version,
    /// After.
    pub to: Version,
    /// One for each key.
    pub edits: Vec<Edit>,
}

/// What a change has left of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edit {
    /// Of the key.
    pub database: Database,
    /// Of a put or a delete.
    pub key: Vec<u8>,
    /// What is left.
    pub kind: EditKind,
}

/// What is left of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EditKind {
    /// This.
    Put(Stored),
    /// Nothing.
    Delete,
    /// The database was emptied in this slot.
    Clear,
    /// Any keys of the database may have changed in this slot: it was too much to tell.
    Untold,
}

/// What a key holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    /// If it is no string. It has no value then, and no bytes of one.
    pub collection: Option<Kind>,
    /// Unless it is longer than [`TOLD_VALUE_BYTES_MAX`].
    pub value: Option<Vec<u8>>,
    /// Bytes of the value, whether it is told or not.
    pub value_bytes: usize,
    /// Kept beside the value.
    pub meta: Vec<u8>,
    /// Unix time in milliseconds, if it ends.
    pub expires_at_ms: Option<u64>,
}

impl Stored {
    /// A collection, of which no element is told.
    pub fn of_collection(kind: Kind, expires_at_ms: Option<u64>) -> Self {
        Self { collection: Some(kind), value: None, value_bytes: 0, meta: vec![], expires_at_ms }
    }
}

impl Poll {
    /// `step` with the edits that are asked for, unless the database has no keys in its slot.
    pub fn part_of(&self, step: &Step) -> Option<Step> {
        let is_wanted = |edit: &&Edit| {
            let is_of_all = matches!(edit.kind, EditKind::Clear | EditKind::Untold);
            edit.database == self.database && (is_of_all || edit.key.starts_with(&self.prefix))
        };
        let edits = step.edits.iter().filter(is_wanted).cloned().collect();
        self.database.slot().is_none_or(|only| only == step.slot).then_some(Step { edits, ..*step })
    }
}

impl Step {
    /// Bytes of memory that it takes, about.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.edits.iter().map(Edit::bytes).sum::<usize>()
    }
}

impl Edit {
    /// Bytes of memory that it takes, about.
    pub fn bytes(&self) -> usize {
        let stored = match &self.kind {
            EditKind::Put(stored) => stored.value.as_ref().map_or(0, Vec::len) + stored.meta.len(),
            EditKind::Delete | EditKind::Clear | EditKind::Untold => 0,
        };
        size_of::<Self>() + self.key.len() + stored
    }
}
