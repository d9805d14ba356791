//! Hands a message to this shard's subscribers.

use std::collections::BTreeMap;

use bytes::Bytes;
use piccolo_command::glob;
use piccolo_command::pubsub::TopicKind;
use piccolo_resp::Reply;
use piccolo_schema::ids::{Era, NodeId, Slot, Term};

use super::subscriptions::Subscriptions;
use crate::shard::mesh::work::RequestingShard;
use crate::shard::protocol::fields::Leadership;
use crate::shard::protocol::write_reply;
use crate::shard::runtime::io::ShardIo;

/// A payload of this length is shared by its subscribers, although that costs a write of its own.
const SHARED_PAYLOAD_BYTES_MIN: usize = 16 << 10;

/// The receiving side of Pub/Sub on one shard.
#[derive(Debug, Default)]
pub(crate) struct FanOut {
    /// The sequence number of the last message from each shard, to drop repeated ones.
    last_seq_by_sender: BTreeMap<(NodeId, u16), u64>,
    /// The latest term in which each slot has sent a message to this shard.
    last_term_by_slot: BTreeMap<Slot, (Era, Term)>,
    /// The encoded items of the message that is being delivered.
    items: Vec<u8>,
}

impl FanOut {
    /// Records a message's sequence number. Returns false if the message was received before.
    pub(crate) fn is_new(&mut self, sender: RequestingShard, seq: u64) -> bool {
        let last = self.last_seq_by_sender.entry((sender.node, sender.shard)).or_default();
        let is_new = seq > *last;
        *last = seq.max(*last);
        is_new
    }

    /// Records the terms of a message's slots. Returns true if a message of a later term of any of
    /// them has arrived before.
    pub(crate) fn is_overtaken(&mut self, leaderships: &[Leadership]) -> bool {
        let mut is_overtaken = false;
        for &Leadership { slot, term } in leaderships {
            let last = self.last_term_by_slot.entry(slot).or_insert(term);
            *last = term.max(*last);
            is_overtaken |= term < *last;
        }
        is_overtaken
    }

    /// Pushes a message to each subscriber, and returns their number. Without a payload it only
    /// counts them.
    pub(crate) fn deliver(
        &mut self,
        io: &mut ShardIo<'_>,
        subscriptions: &Subscriptions,
        (kind, channel): (TopicKind, &[u8]),
        payload: Option<&[u8]>,
    ) -> usize {
        let exact = subscriptions.topics[kind as usize].get(channel).map(|topic| (None, topic));
        let patterns = subscriptions.topics[TopicKind::Pattern as usize].iter();
        let patterns = patterns
            .filter(|(pattern, _)| kind == TopicKind::Channel && glob::matches(pattern, channel))
            .map(|(pattern, topic)| (Some(pattern), topic));
        let long = payload.filter(|it| it.len() >= SHARED_PAYLOAD_BYTES_MIN);
        let long = long.map(|payload| Bytes::from(write_reply(false, |reply| reply.bulk(payload))));
        let (mut count, mut items) = (0, std::mem::take(&mut self.items));
        for (pattern, topic) in exact.into_iter().chain(patterns) {
            count += topic.subscribers.len();
            let Some(payload) = payload else { continue };
            items.clear();
            let mut reply = Reply::new(&mut items, false);
            let name_of = if pattern.is_some() { TopicKind::Pattern } else { kind };
            reply.bulk(["message", "pmessage", "smessage"][name_of as usize].as_bytes());
            pattern.inspect(|pattern| reply.bulk(pattern));
            reply.bulk(channel);
            if long.is_none() {
                reply.bulk(payload);
            }
            let item_count = 3 + u8::from(pattern.is_some());
            io.slots.charge_turn(items.len() * topic.subscribers.len());
            for client in &topic.subscribers {
                io.connections.check_output_before_push(*client);
                io.connections.send_push(*client, item_count, &items, long.as_ref());
            }
        }
        self.items = items;
        count
    }

    /// Forgets the sending nodes for which `is_over` is true.
    pub(crate) fn forget_senders(&mut self, is_over: impl Fn(NodeId) -> bool) {
        self.last_seq_by_sender.retain(|(node, _), _| !is_over(*node));
    }
}
