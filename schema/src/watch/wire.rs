//! Encoding and decoding of polls and their replies.

use capnp::message::Builder;

use super::reply::{Edit, EditKind, PollReply, Step};
use super::{Poll, Stored};
use crate::collection::CollectionType;
use crate::database::Database;
use crate::framing;
use crate::ids::{Era, NodeId, Slot, Version};
use crate::kv::Malformed;
use crate::kv_capnp as wire;
use crate::limits::KEY_BYTES_MAX;

/// How many cursors of a poll are read at most: more than a node has shards.
const CURSORS_MAX: usize = 1024;

impl Poll {
    /// Appends the poll as a frame.
    pub fn write(&self, buffer: &mut Vec<u8>) {
        self.write_with_wait(false, buffer);
    }

    /// As [`Self::write`]. With `may_wait`, the node may hold the poll until it has a change.
    pub fn write_with_wait(&self, may_wait: bool, buffer: &mut Vec<u8>) {
        let mut message = Builder::new_default();
        let mut to = message.init_root::<wire::frame::Builder<'_>>().init_poll();
        to.set_may_wait(may_wait);
        to.set_database(self.database.number());
        to.set_prefix(&self.prefix);
        to.set_from_now(self.from_now);
        to.set_members_digest(self.members_digest);
        let mut cursors = to.init_cursors(self.cursors.len() as u32);
        (0..).zip(&self.cursors).for_each(|(at, cursor)| cursors.set(at, *cursor));
        framing::append(&message, buffer);
    }

    /// Reads one whole frame.
    ///
    /// # Errors
    ///
    /// The frame is not a valid poll.
    pub fn read(frame: &[u8]) -> Result<Self, Malformed> {
        Self::read_with_wait(frame).map(|(poll, _)| poll)
    }

    /// As [`Self::read`], and also returns whether the poll may wait for a change.
    ///
    /// # Errors
    ///
    /// The frame is not a valid poll.
    pub fn read_with_wait(frame: &[u8]) -> Result<(Self, bool), Malformed> {
        let message = framing::open(frame)?;
        let poll = match message.get_root::<wire::frame::Reader<'_>>()?.which()? {
            wire::frame::Poll(poll) => poll?,
            _ => return Err(malformed("a watcher may send only polls")),
        };
        let (prefix, max) = (poll.get_prefix()?, KEY_BYTES_MAX);
        if prefix.len() > max {
            return Err(Malformed::TooLong { what: "a prefix", bytes: prefix.len(), max });
        }
        let read = Self {
            database: read_database(poll.get_database())?,
            prefix: prefix.to_vec(),
            cursors: poll.get_cursors()?.iter().take(CURSORS_MAX).collect(),
            from_now: poll.get_from_now(),
            members_digest: poll.get_members_digest(),
        };
        Ok((read, poll.get_may_wait()))
    }
}

impl PollReply {
    /// Appends the reply as a frame.
    pub fn write(&self, buffer: &mut Vec<u8>) {
        let mut message = Builder::new_default();
        let mut to = message.init_root::<wire::frame::Builder<'_>>().init_news();
        put_id(to.reborrow().init_node(), self.node);
        to.set_shard(self.shard);
        to.set_shards(self.shards);
        to.set_cursor(self.cursor);
        to.set_has_more(self.has_more);
        to.set_members_digest(self.members_digest);
        let mut members = to.reborrow().init_members(self.members.len() as u32);
        for (at, (id, address)) in (0..).zip(&self.members) {
            let mut member = members.reborrow().get(at);
            member.set_client(address.as_str());
            put_id(member.init_id(), *id);
        }
        let mut steps = to.init_steps(self.steps.len() as u32);
        (0..).zip(&self.steps).for_each(|(at, step)| put_step(steps.reborrow().get(at), step));
        framing::append(&message, buffer);
    }

    /// Reads one whole frame; `None` if it is of another kind.
    ///
    /// # Errors
    ///
    /// The frame is malformed.
    pub fn read(frame: &[u8]) -> Result<Option<Self>, Malformed> {
        let message = framing::open(frame)?;
        let reply = match message.get_root::<wire::frame::Reader<'_>>()?.which()? {
            wire::frame::News(reply) => reply?,
            _ => return Ok(None),
        };
        if reply.get_shard() >= reply.get_shards() {
            return Err(malformed("no such shard"));
        }
        Ok(Some(Self {
            node: read_id(reply.get_node()?),
            shard: reply.get_shard(),
            shards: reply.get_shards(),
            cursor: reply.get_cursor(),
            has_more: reply.get_has_more(),
            steps: reply.get_steps()?.iter().map(read_step).collect::<Result<_, _>>()?,
            members_digest: reply.get_members_digest(),
            members: reply.get_members()?.iter().map(read_member).collect::<Result<_, _>>()?,
        }))
    }
}

fn put_id(mut to: wire::id::Builder<'_>, NodeId(id): NodeId) {
    to.set_high((id >> 64) as u64);
    to.set_low(id as u64);
}

fn put_step(mut to: wire::step::Builder<'_>, step: &Step) {
    to.set_slot(step.slot.number());
    to.set_era(step.era.0);
    to.set_from(step.from.packed());
    to.set_to(step.to.packed());
    let mut edits = to.init_edits(step.edits.len() as u32);
    (0..).zip(&step.edits).for_each(|(at, edit)| put_edit(edits.reborrow().get(at), edit));
}

fn put_edit(mut to: wire::edit::Builder<'_>, edit: &Edit) {
    to.set_database(edit.database.number());
    to.set_key(&edit.key);
    match &edit.kind {
        EditKind::Clear => to.set_clear(()),
        EditKind::Untold => to.set_untold(()),
        EditKind::Delete => to.set_delete(()),
        EditKind::Put(Stored { collection: Some(kind), expires_at_ms, .. }) => {
            put_collection(to, (*kind).into(), *expires_at_ms);
        }
        EditKind::PutModuleType { kind, expires_at_ms } => {
            put_collection(to, *kind, *expires_at_ms);
        }
        EditKind::Put(stored) => {
            let mut entry = to.init_put();
            entry.set_expires_at_ms(stored.expires_at_ms.unwrap_or(0));
            entry.set_meta(&stored.meta);
            entry.set_value_bytes(stored.value_bytes as u32);
            entry.set_head_only(stored.value.is_none());
            entry.set_value(stored.value.as_deref().unwrap_or_default());
        }
    }
}

fn put_collection(to: wire::edit::Builder<'_>, kind: CollectionType, expires_at_ms: Option<u64>) {
    let mut collection = to.init_collection();
    collection.set_kind(kind as u8);
    collection.set_expires_at_ms(expires_at_ms.unwrap_or(0));
}

fn read_id(id: wire::id::Reader<'_>) -> NodeId {
    NodeId(u128::from(id.get_high()) << 64 | u128::from(id.get_low()))
}

/// Decodes a node to poll: its id, and its address for clients.
fn read_member(member: wire::member::Reader<'_>) -> Result<(NodeId, String), Malformed> {
    Ok((read_id(member.get_id()?), member.get_client()?.to_str()?.to_owned()))
}

fn read_step(step: wire::step::Reader<'_>) -> Result<Step, Malformed> {
    Ok(Step {
        slot: Slot::new(step.get_slot()).ok_or_else(|| malformed("no such slot"))?,
        era: Era(step.get_era()),
        from: Version::unpacked(step.get_from()),
        to: Version::unpacked(step.get_to()),
        edits: step.get_edits()?.iter().map(read_edit).collect::<Result<_, _>>()?,
    })
}

/// Decodes the effect of a change on one key. An edit or collection type that this version does not
/// know reads as `Untold`.
fn read_edit(edit: wire::edit::Reader<'_>) -> Result<Edit, Malformed> {
    let kind = match edit.which() {
        // An edit kind of a later version must not be skipped: the watcher has to reread the keys.
        Ok(wire::edit::Untold(())) | Err(_) => EditKind::Untold,
        Ok(wire::edit::Clear(())) => EditKind::Clear,
        Ok(wire::edit::Delete(())) => EditKind::Delete,
        Ok(wire::edit::Collection(collection)) => {
            let collection = collection?;
            let expires_at_ms = Some(collection.get_expires_at_ms()).filter(|at| *at > 0);
            let put = |kind| EditKind::of_collection(kind, expires_at_ms);
            CollectionType::of_number(collection.get_kind()).map_or(EditKind::Untold, put)
        }
        Ok(wire::edit::Put(entry)) => {
            let entry = entry?;
            EditKind::Put(Stored {
                collection: None,
                value: (!entry.get_head_only()).then_some(entry.get_value()?.to_vec()),
                value_bytes: entry.get_value_bytes() as usize,
                meta: entry.get_meta()?.to_vec(),
                expires_at_ms: Some(entry.get_expires_at_ms()).filter(|at| *at > 0),
            })
        }
    };
    Ok(Edit { database: read_database(edit.get_database())?, key: edit.get_key()?.to_vec(), kind })
}

fn read_database(number: u8) -> Result<Database, Malformed> {
    Database::new(number).ok_or_else(|| malformed("the databases are 0 to 31"))
}

fn malformed(why: &str) -> Malformed {
    capnp::Error::failed(why.to_owned()).into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::collection::Kind;

    proptest! {
        #[test]
        fn frames_read_as_they_were_written_and_damaged_ones_do_not_panic(
            key: Vec<u8>, value: Option<Vec<u8>>, number in 1_u64.., damage: (usize, u8),
        ) {
            let (database, node) = (Database::new(17).unwrap(), NodeId(u128::from(number) << 9));
            let list = Stored::of_collection(Kind::List, Some(number));
            let text = Stored { collection: None, value, value_bytes: 7, meta: vec![1], ..list };
            let [list, text] = [list, text].map(EditKind::Put);
            let json = EditKind::of_collection(CollectionType::Json, Some(number));
            let edits = [list, text, json, EditKind::Delete, EditKind::Clear, EditKind::Untold];
            let edits = edits.map(|kind| Edit { database, key: key.clone(), kind }).into();
            let [from, to] = [number - 1, number].map(Version::unpacked);
            let steps = vec![Step { slot: Slot::of_hash(9), era: Era(number), from, to, edits }];
            let members = vec![(node, "host:1".to_owned())];
            let empty = PollReply::default();
            let reply = PollReply { node, shards: 2, cursor: number, steps, members, ..empty };
            let poll = Poll { database, prefix: key, cursors: vec![number], ..Poll::default() };
            let (mut poll_frame, mut reply_frame) = (Vec::new(), Vec::new());
            poll.write(&mut poll_frame);
            reply.write(&mut reply_frame);
            prop_assert_eq!(Poll::read(&poll_frame).unwrap(), poll);
            prop_assert_eq!(PollReply::read(&reply_frame).unwrap(), Some(reply));
            for mut frame in [poll_frame, reply_frame] {
                let at = damage.0 % frame.len();
                frame[at] = damage.1;
                let is_no_reply = || matches!(PollReply::read(&frame), Ok(None));
                prop_assert!(Poll::read(&frame).is_err() || is_no_reply());
                drop(PollReply::read(&frame));
            }
        }
    }
}
