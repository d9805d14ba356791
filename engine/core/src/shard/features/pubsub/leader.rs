//! Messages that an execution on a slot has produced: those of scripts and transactions, and
//! keyspace notifications. They wait like a reply until the execution's change is committed.
//!
//! A leader transfer waits briefly for them, so that the next leader's messages do not overtake.

pub(crate) mod markers;
pub(crate) mod resubscription;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_command::pubsub::{Message, TopicKind, directory};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::Moment;
use piccolo_store::keyspace::{Key, KeyEvent};
use slab::Slab;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::work::{Requester, ReturnAddress};
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::fields::{Leadership, Leaderships};
use crate::shard::protocol::loss::Loss;
use crate::shard::replicas::observer::Transfer;
use crate::shard::transport::ConnectionId;
use crate::simulation::Path;
use markers::{MarkerKey, Markers};

/// The longest that a leader transfer waits for the slot's Pub/Sub messages to be delivered. The
/// slot serves no commands meanwhile.
const TRANSFER_DELAY_MAX: Duration = Duration::from_millis(100);

/// Where a reply goes once the messages of its command are delivered.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplyTarget {
    /// There is no reply, as for keyspace notifications.
    Nobody,
    /// The shard that sent the script or transaction to its slot.
    Requester(Requester),
    /// As `Requester`, for a script that has published, and then had a write refused.
    RefusedRequester(Requester),
    /// A client of this shard, and the position in its reply order.
    Client(ConnectionId, u64),
}

/// The Pub/Sub messages of one command, script or transaction on a slot, and its reply.
#[derive(Debug)]
pub(crate) struct Publication {
    pub(crate) slot: Slot,
    pub(crate) leaderships: Leaderships,
    pub(crate) messages: Vec<Message>,
    /// What their change has stored about them.
    pub(crate) marker: Option<MarkerKey>,
    /// Who gets `reply` once the messages are delivered.
    pub(crate) target: ReplyTarget,
    /// The encoded reply to the command, held back until its messages are delivered.
    pub(crate) reply: Vec<u8>,
}

/// The Pub/Sub messages that a shard's slots have produced, until they are delivered.
#[derive(Debug, Default)]
pub(crate) struct Publications {
    /// The publications that wait for their change to commit.
    uncommitted: Slab<Publication>,
    /// The publications to deliver now, in commit order within each slot.
    pub(crate) committed: VecDeque<Publication>,
    /// Keyspace notifications up to this time may be lost: an execution had too many, or this shard
    /// replaced a failed leader. The next tick tells all shards.
    pub(crate) lost_events_at: Option<Moment>,
    /// The same for the messages of transactions, which may also arrive after their locks are
    /// released. Each is one notice.
    pub(crate) lost_messages: Vec<Loss>,
    pub(crate) markers: Markers,
    /// Those of the `Publish` step that is being executed.
    pub(crate) leaderships_of_step: Vec<Leadership>,
    /// The number of each slot's publications that are not delivered yet.
    unfinished: BTreeMap<Slot, usize>,
    /// Each `TimeoutNow` that waits for the slot's publications, with its receiver and deadline.
    delayed_transfers: BTreeMap<Slot, (Transfer, Moment)>,
    /// Until when a coordinator that publishes relies on each slot not to change its leader.
    no_transfer_until: BTreeMap<Slot, Moment>,
}

impl Publications {
    #[cold]
    pub(crate) fn report_lost_events(&mut self, at: Moment) {
        self.lost_events_at = self.lost_events_at.max(Some(at));
    }

    #[cold]
    pub(crate) fn report_lost_messages(&mut self, context: &mut Context, loss: Loss) {
        Path::LostMessages.count();
        context.uses_messaging = true;
        loss.add_to(&mut self.lost_messages);
    }

    /// Keeps the message that completes a leader transfer while the slot has undelivered messages.
    /// Returns it otherwise. A directory slot waits only for those of a coordinator: its own may
    /// need its leader.
    #[cold]
    pub(crate) fn delay_transfer(&mut self, now: Moment, transfer: Transfer) -> Option<Transfer> {
        let slot = transfer.2.slot;
        if (!self.unfinished.contains_key(&slot) || directory::slots().any(|it| it == slot))
            && !self.no_transfer_until.contains_key(&slot)
        {
            return Some(transfer);
        }
        let until = self.delayed_transfers.get(&slot).map_or(now + TRANSFER_DELAY_MAX, |it| it.1);
        self.delayed_transfers.insert(slot, (transfer, until));
        None
    }
}

/// Queues the keyspace notifications for the collected events.
#[cold]
pub(crate) fn publish_events(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    slot: Slot,
    awaited: Option<Version>,
) {
    let events = &mut replicas.scratch.changes.events;
    let (classes, mut messages) = (events.classes.unwrap_or_default(), Vec::new());
    let (collected, has_dropped) = events.take();
    if has_dropped {
        replicas.observers.publications.report_lost_events(env.context.now.moment);
    }
    if collected.is_empty() {
        return;
    }
    for KeyEvent { name, database, key } in collected {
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
    publish_when_committed(
        replicas,
        env,
        (slot, awaited),
        (messages, None),
        ReplyTarget::Nobody,
        Vec::new(),
    );
}

/// The term in which this shard leads `slot`.
pub(crate) fn leadership(replicas: &Replicas, slot: Slot) -> Leadership {
    let term = replicas.group(slot).map(|group| (group.era(), group.term())).unwrap_or_default();
    Leadership { slot, term }
}

/// Queues Pub/Sub messages and their reply until the slot has committed version `awaited`.
pub(crate) fn publish_when_committed(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    (slot, awaited): (Slot, Option<Version>),
    (messages, marker): (Vec<Message>, Option<MarkerKey>),
    target: ReplyTarget,
    reply: Vec<u8>,
) {
    env.context.uses_messaging = true;
    *replicas.observers.publications.unfinished.entry(slot).or_default() += 1;
    let slot_index = replicas.slot_index(slot);
    let mut leaderships = Leaderships::from_buf([leadership(replicas, slot)]);
    leaderships.extend_from_slice(&replicas.observers.publications.leaderships_of_step);
    if marker.is_some() {
        Markers::begin_sending(&env.context);
    }
    let publication = Publication { slot, leaderships, messages, marker, target, reply };
    let key = replicas.observers.publications.uncommitted.insert(publication);
    let requester =
        Requester { shard: env.context.index, address: ReturnAddress::Publication(key) };

    match awaited {
        Some(version) => replicas.reply_when_committed(slot_index, version, requester, b""),
        None => env.reply(requester, b""),
    }
}

/// Replies once the messages of the slot's earlier changes are delivered. No leader transfer
/// completes in the next [`TRANSFER_DELAY_MAX`], in which the requester usually publishes its own.
pub(crate) fn reply_after_earlier_messages(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    slot: Slot,
    requester: Requester,
    reply: &[u8],
) {
    let until = env.context.now.moment + TRANSFER_DELAY_MAX;
    env.context.uses_messaging = true;
    replicas.observers.publications.no_transfer_until.insert(slot, until);
    if !replicas.observers.publications.unfinished.contains_key(&slot) {
        return env.reply(requester, reply);
    }
    let awaited = replicas.mutate_and_replicate(env, replicas.slot_index(slot), |_| {});
    let target = ReplyTarget::Requester(requester);
    publish_when_committed(
        replicas,
        env,
        (slot, awaited),
        (Vec::new(), None),
        target,
        reply.to_vec(),
    );
}

/// Handles the outcome of a publication's change. If that is unknown, nothing is published, and
/// the marker stays.
#[cold]
pub(crate) fn on_publication_outcome(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    key: usize,
    it: Answer<'_>,
) {
    let publication = replicas.observers.publications.uncommitted.remove(key);
    if !matches!(it, Answer::Unknown) {
        return replicas.observers.publications.committed.push_back(publication);
    }
    if let ReplyTarget::Requester(to) | ReplyTarget::RefusedRequester(to) = publication.target {
        replicas.answer_unknown(env, publication.slot, to);
    }
    if let Some(key) = publication.marker {
        let markers = &mut replicas.observers.publications.markers;
        markers.end_sending(&mut env.context, (publication.slot, key), false);
    }
    on_publication_finished(replicas, env, publication.slot);
}

/// Counts a publication as delivered or dropped. The slot's last one resumes a leader transfer.
pub(super) fn on_publication_finished(replicas: &mut Replicas, env: &mut ShardEnv, slot: Slot) {
    let Publications { unfinished, delayed_transfers, no_transfer_until, .. } =
        &mut replicas.observers.publications;
    let Some(count) = unfinished.get_mut(&slot) else { return };
    *count -= 1;
    if *count == 0 {
        unfinished.remove(&slot);
        if !no_transfer_until.contains_key(&slot)
            && let Some(((to, lane, mut message), _)) = delayed_transfers.remove(&slot)
        {
            replicas.send_with_disk_info(env, to, lane, &mut message);
        }
    }
}

/// Completes the leader transfers that have waited long enough.
pub(crate) fn send_overdue_transfers(replicas: &mut Replicas, env: &mut ShardEnv) {
    replicas.observers.publications.no_transfer_until.retain(|_, it| *it > env.context.now.moment);
    let (now, delayed) =
        (env.context.now.moment, &mut replicas.observers.publications.delayed_transfers);
    for (_, ((to, lane, mut message), _)) in
        delayed.extract_if(.., |_, it| it.1 <= now).collect::<Vec<_>>()
    {
        replicas.send_with_disk_info(env, to, lane, &mut message);
    }
}

/// Charges the turn for matching channel names of this many bytes against the patterns in a
/// directory slot, so that many patterns delay publishers but not all clients.
pub(crate) fn charge_pattern_matching(
    replicas: &mut Replicas,
    context: &Context,
    slot_index: usize,
    bytes: usize,
) {
    let tag = TopicKind::Pattern.tag();
    let key = Key { bytes: tag, hash: context.hasher.hash(tag) };
    let tables = &replicas.local_slots[slot_index].table;
    if let Ok(Some(patterns)) = tables.live_collection(Database::SYSTEM, key, context.now.wall) {
        replicas.charge_turn(patterns.bytes() * bytes.div_ceil(8));
    }
}
