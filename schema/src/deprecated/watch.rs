//! Release 0.4.0's view of [`reply`]. As on the wire, the put of a module type reads as `Untold`.
#![allow(deprecated, reason = "the views refer to each other")]

use crate::database::Database;
use crate::ids::{Era, NodeId, Slot, Version};
use crate::kv::Malformed;
use crate::watch::{Poll, Stored, reply};

crate::aliases! { type News = PollReply; }

#[deprecated = "moved to `watch::reply`"]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PollReply {
    pub node: NodeId,
    pub shard: u16,
    pub shards: u16,
    pub cursor: u64,
    pub has_more: bool,
    pub steps: Vec<Step>,
    pub members_digest: u64,
    pub members: Vec<(NodeId, String)>,
}

#[deprecated = "moved to `watch::reply`"]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    pub slot: Slot,
    pub era: Era,
    pub from: Version,
    pub to: Version,
    pub edits: Vec<Edit>,
}

#[deprecated = "moved to `watch::reply`"]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edit {
    pub database: Database,
    pub key: Vec<u8>,
    pub kind: EditKind,
}

#[deprecated = "moved to `watch::reply`"]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EditKind {
    Put(Stored),
    Delete,
    Clear,
    Untold,
}

impl Poll {
    crate::aliases! { fn part_of(&self, step: &Step) -> Option<Step> = Self::filter_step; }

    #[deprecated = "use `select_edits`"]
    #[doc(hidden)]
    pub fn filter_step(&self, step: &Step) -> Option<Step> {
        self.select_edits(&step.to_current()).map(Step::of)
    }
}

#[doc(hidden)]
impl PollReply {
    pub fn write(&self, buffer: &mut Vec<u8>) {
        let Self { node, shard, shards, cursor, has_more, members_digest, .. } = *self;
        let (steps, members) =
            (self.steps.iter().map(Step::to_current).collect(), self.members.clone());
        reply::PollReply { node, shard, shards, cursor, has_more, steps, members_digest, members }
            .write(buffer);
    }

    pub fn read(frame: &[u8]) -> Result<Option<Self>, Malformed> {
        Ok(reply::PollReply::read(frame)?.map(|it| {
            let reply::PollReply { node, shard, shards, cursor, has_more, members_digest, .. } = it;
            let (steps, members) = (it.steps.into_iter().map(Step::of).collect(), it.members);
            Self { node, shard, shards, cursor, has_more, steps, members_digest, members }
        }))
    }
}

#[doc(hidden)]
impl Step {
    pub fn bytes(&self) -> usize {
        self.to_current().bytes()
    }

    fn of(reply::Step { slot, era, from, to, edits }: reply::Step) -> Self {
        Self { slot, era, from, to, edits: edits.into_iter().map(Edit::of).collect() }
    }

    fn to_current(&self) -> reply::Step {
        let Self { slot, era, from, to, ref edits } = *self;
        reply::Step { slot, era, from, to, edits: edits.iter().map(Edit::to_current).collect() }
    }
}

#[doc(hidden)]
impl Edit {
    pub fn bytes(&self) -> usize {
        self.to_current().bytes()
    }

    fn of(reply::Edit { database, key, kind }: reply::Edit) -> Self {
        let kind = match kind {
            reply::EditKind::Put(stored) => EditKind::Put(stored),
            reply::EditKind::Delete => EditKind::Delete,
            reply::EditKind::Clear => EditKind::Clear,
            reply::EditKind::Untold | reply::EditKind::PutModuleType { .. } => EditKind::Untold,
        };
        Self { database, key, kind }
    }

    fn to_current(&self) -> reply::Edit {
        let kind = match &self.kind {
            EditKind::Put(stored) => reply::EditKind::Put(stored.clone()),
            EditKind::Delete => reply::EditKind::Delete,
            EditKind::Clear => reply::EditKind::Clear,
            EditKind::Untold => reply::EditKind::Untold,
        };
        reply::Edit { database: self.database, key: self.key.clone(), kind }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::{CollectionType, Kind};

    #[test]
    fn a_document_is_untold_and_a_list_is_not() {
        let edits = [CollectionType::Json, CollectionType::List].map(|it| {
            let kind = reply::EditKind::of_collection(it, None);
            Edit::of(reply::Edit { database: Database::FIRST, key: vec![], kind }).kind
        });
        assert_eq!(
            edits,
            [EditKind::Untold, EditKind::Put(Stored::of_collection(Kind::List, None))]
        );
    }
}
