//! Messages that an execution on a slot has produced: those of scripts and transactions, and
//! keyspace notifications. They wait like a reply until the execution's change is committed.

use std::collections::VecDeque;

use piccolo_command::pubsub::{Message, TopicKind};
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::link::Outcome;
use piccolo_store::keyspace::{EventClasses, KeyEvent};
use slab::Slab;

use super::Slots;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::answers::Answer;
use crate::shard::mesh::work::{Requester, ReturnAddress};
use crate::shard::transport::ConnectionId;

/// Where a reply goes once the messages of its command are delivered.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplyTarget {
    /// Keyspace notifications delay no reply.
    Nobody,
    Requester(Requester),
    /// A client of this shard, and the position in its reply order.
    Client(ConnectionId, u64),
}

/// The messages of one execution, and its reply.
#[derive(Debug)]
pub(crate) struct Publication {
    pub(crate) slot: Slot,
    pub(crate) messages: Vec<Message>,
    pub(crate) target: ReplyTarget,
    pub(crate) reply: Vec<u8>,
}

/// The publications of a shard's slots.
#[derive(Debug, Default)]
pub(crate) struct Publications {
    uncommitted: Slab<Publication>,
    /// Those to publish now, in commit order within each slot.
    pub(crate) committed: VecDeque<Publication>,
}

impl Slots {
    /// Queues what the last execution has published. Its reply follows the delivery.
    #[cold]
    pub(crate) fn publish_before_reply(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        awaited: Option<Version>,
        target: ReplyTarget,
        reply: Vec<u8>,
    ) {
        let (slot, messages) = (self.slot_at(slot_index), self.scripts.published.take());
        self.publish_when_committed(env, awaited, Publication { slot, messages, target, reply });
    }

    /// Queues the keyspace notifications for the collected events.
    #[cold]
    pub(super) fn publish_events(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        awaited: Option<Version>,
    ) {
        let events = &mut self.scratch.changes.events;
        let (classes, mut messages) = (events.classes.unwrap_or_default(), Vec::new());
        for KeyEvent { name, database, key } in std::mem::take(&mut events.collected) {
            let mut add = |prefix: &str, suffix: &[u8], payload: &[u8]| {
                let channel = [format!("__{prefix}@{database}__:").as_bytes(), suffix].concat();
                let (kind, payload) = (TopicKind::Channel, payload.to_vec());
                messages.push(Message { kind, channel, payload, reply_index: None });
            };
            if classes.contains(b'K') {
                add("keyspace", &key, name.as_bytes());
            }
            if classes.contains(b'E') {
                add("keyevent", name.as_bytes(), &key);
            }
        }
        let (target, reply) = (ReplyTarget::Nobody, Vec::new());
        self.publish_when_committed(env, awaited, Publication { slot, messages, target, reply });
    }

    fn publish_when_committed(
        &mut self,
        env: &mut ShardEnv,
        awaited: Option<Version>,
        publication: Publication,
    ) {
        env.context.uses_messaging = true;
        let slot_index = self.slot_index(publication.slot);
        let address = ReturnAddress::Publication(self.publications.uncommitted.insert(publication));
        let requester = Requester { shard: env.context.index, address };
        let queue = &mut self.local_slots[slot_index].pending_replies;
        match awaited {
            Some(version) => self.pending_replies.push(queue, version, requester, b""),
            None => env.reply(requester, b""),
        }
    }

    /// Handles the outcome of a publication's change. If that is unknown, nothing is published.
    #[cold]
    pub(crate) fn on_publication_outcome(
        &mut self,
        env: &mut ShardEnv,
        key: usize,
        it: Answer<'_>,
    ) {
        let publication = self.publications.uncommitted.remove(key);
        match (it, publication.target) {
            (Answer::Outcome(Outcome::Unknown), ReplyTarget::Requester(to)) => env.answer(to, it),
            (Answer::Outcome(Outcome::Unknown), _) => {}
            _ => self.publications.committed.push_back(publication),
        }
    }

    /// Applies a new value of `notify-keyspace-events`.
    pub(crate) fn set_event_classes(&mut self, classes: EventClasses) {
        let classes = Some(classes).filter(|classes| classes.publishes());
        self.scratch.changes.events.classes = classes;
        self.feed.set_event_classes(classes);
    }
}
