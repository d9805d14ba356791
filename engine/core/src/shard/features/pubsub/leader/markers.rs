//! Makes sure that a crash does not lose the messages of a committed change silently.
//!
//! A change whose transaction or script publishes also stores a *message marker* with the channels,
//! in its slot's system database. So a replica with the change has the marker too. The marker is
//! deleted in the background once the messages are delivered. If it stays, the slot's leader
//! reports a [loss](Loss).

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_command::pubsub::Message;
use piccolo_schema::database::Database;
use piccolo_schema::features::RELEASE_0_8;
use piccolo_schema::ids::{NodeId, Slot, Version};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::shard_message::channel_name::ChannelName;
use piccolo_schema::time::Moment;
use piccolo_store::Tables;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::records::{self, Record};

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::transactions::leader::stored::in_system_database;
use crate::shard::protocol::loss::Loss;
use crate::shard::protocol::step::AttemptId;
use crate::shard::replicas::change_feed::{Delta, SlotChange};
use crate::shard::replicas::system_keys::for_each_system_entry;

const KEY_PREFIX: &[u8] = b"messages:";

/// How long a shard waits for a marker's deletion. A transaction keeps its locks equally long.
const DELETION_TIMEOUT: Duration = Duration::from_secs(3);
/// The same if the sender is gone. If it has stopped on request, its deletions are on their way.
const GONE_SENDER_TIMEOUT: Duration = Duration::from_millis(500);

/// A marker's key: [`KEY_PREFIX`], the node that sends the messages, and a unique suffix.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct MarkerKey(pub(crate) Box<[u8]>);

impl MarkerKey {
    /// For a transaction across slots, whose coordinator has the messages.
    pub(crate) fn of_attempt(id: AttemptId) -> Self {
        Self([KEY_PREFIX, &id.0].concat().into())
    }

    fn sender(&self) -> Option<NodeId> {
        Some(NodeId(u128::from_le_bytes(*self.0.strip_prefix(KEY_PREFIX)?.first_chunk()?)))
    }

    /// Adds the marker to the change that `keyspace` is making.
    pub(crate) fn store(&self, keyspace: &mut Keyspace<'_>, channels: Vec<ChannelName>) {
        let notice = ShardMessage::MissedMessages { channels, age: Duration::ZERO }.encode();
        in_system_database(keyspace, |it| it.put(it.key(&self.0), &notice, None));
    }
}

/// Stores the markers of the transactions and scripts that run within one slot.
#[derive(Debug, Default)]
pub(crate) struct MarkerWriter {
    /// This node, while markers [are in use](are_markers_in_use).
    sender: Option<NodeId>,
    /// The marker of the last execution, until its messages are queued.
    stored: Option<MarkerKey>,
}

impl MarkerWriter {
    pub(crate) fn on_members_changed(&mut self, context: &Context) {
        self.sender = are_markers_in_use(context).then_some(context.me);
    }

    /// Ends an execution that has published. Without a change, it is like a plain PUBLISH.
    #[cold]
    pub(crate) fn mark(&mut self, keyspace: &mut Keyspace<'_>, messages: &[Message]) {
        self.stored = self.sender.filter(|_| keyspace.dirty()).map(|sender| {
            let version = keyspace.version().packed().to_le_bytes();
            let key = MarkerKey([KEY_PREFIX, &sender.0.to_le_bytes(), &version].concat().into());
            key.store(keyspace, Loss::of_messages(messages.iter(), Moment::default()).channels());
            key
        });
    }

    pub(crate) fn take(&mut self) -> Option<MarkerKey> {
        self.stored.take()
    }
}

/// A marker whose messages this shard is not sending. The shard keeps waiting when the slot gets
/// another leader, which may know less about the time of the change.
#[derive(Debug)]
pub(crate) struct Awaited {
    since: Moment,
    /// A client that subscribes later can only read the data after the marker's change.
    pub(crate) changed_at: Moment,
}

/// The markers for which a shard is responsible.
#[derive(Debug, Default)]
pub(crate) struct Markers {
    pub(crate) awaited: BTreeMap<(Slot, MarkerKey), Awaited>,
    /// Those whose losses are in the next notices. They stay stored until these have arrived.
    pub(crate) overdue: Vec<(Slot, MarkerKey)>,
    /// Those to delete at the next tick, at whichever node leads their slot by then.
    pub(crate) obsolete: BTreeMap<Slot, Vec<MarkerKey>>,
    /// For each followed slot: the last change that has stored a marker, and when it arrived.
    last_arrivals: BTreeMap<Slot, (Version, Moment)>,
}

impl Markers {
    /// Notes when a follower gets a marker.
    #[inline(never)]
    pub(crate) fn on_followed_change(&mut self, change: &SlotChange<'_>, now: Moment) {
        let Delta::Records(mut rest) = change.delta else { return };
        while let Ok(Some((database, record))) = records::take_next(&mut rest) {
            if database == Database::SYSTEM
                && matches!(record, Record::Put(entry) if entry.key.starts_with(KEY_PREFIX))
            {
                self.last_arrivals.insert(change.slot, (change.version, now));
            }
        }
    }

    /// This shard begins to send the messages of a marker. [`Self::end_sending`] must follow.
    pub(crate) fn begin_sending(context: &Context) {
        context.own_shared_counters().messaging.unfinished_markers.add(1);
    }

    /// A marker whose messages are not delivered stays, for this leader or the next to report.
    pub(crate) fn end_sending(
        &mut self,
        context: &mut Context,
        (slot, key): (Slot, MarkerKey),
        are_delivered: bool,
    ) {
        if are_delivered {
            self.delete_later(context, slot, key);
        } else {
            let now = context.now.moment;
            self.await_deletion(context, (slot, key), now);
        }
        count_finished(context, 1);
    }

    /// Reports the marker's loss, unless it is deleted in time.
    pub(crate) fn await_deletion(
        &mut self,
        context: &mut Context,
        marker: (Slot, MarkerKey),
        changed_at: Moment,
    ) {
        context.uses_messaging = true;
        self.awaited.entry(marker).or_insert(Awaited { since: context.now.moment, changed_at });
    }

    /// The coordinator of an attempt has delivered its messages.
    pub(crate) fn on_delivered(&mut self, context: &Context, slot: Slot, id: AttemptId) {
        if let Some(((_, key), _)) = self.awaited.remove_entry(&(slot, MarkerKey::of_attempt(id))) {
            self.delete_later(context, slot, key);
        }
    }

    pub(crate) fn delete_later(&mut self, context: &Context, slot: Slot, key: MarkerKey) {
        context.own_shared_counters().messaging.unfinished_markers.add(1);
        self.obsolete.entry(slot).or_default().push(key);
    }
}

/// Whether changes that publish need a marker. The crash of a lone node disconnects everyone, and a
/// cache loses the change too. A leader of release 0.7.0 would never delete the marker.
pub(crate) fn are_markers_in_use(context: &Context) -> bool {
    !context.members.peers.is_empty()
        && !context.is_cache()
        && context.members.supports(RELEASE_0_8)
}

/// For a new leader. After a planned transfer, the former leader soon deletes its markers.
pub(crate) fn inherit_markers(replicas: &mut Replicas, context: &mut Context, slot_index: usize) {
    let (slot, mut found) = (replicas.slot_at(slot_index), Vec::new());
    for_each_system_entry(&replicas.local_slots[slot_index].table, &context.hasher, |entry| {
        if entry.key.starts_with(KEY_PREFIX) {
            found.push((MarkerKey(entry.key.into()), entry.version));
        }
    });
    let markers = &mut replicas.observers.publications.markers;
    // Under a read permit, another follower can serve the old data after a change has arrived here.
    let arrival =
        markers.last_arrivals.remove(&slot).filter(|_| !context.settings.has_local_reads());
    for (key, version) in found {
        let changed_at = arrival.filter(|it| version <= it.0).map_or(context.now.moment, |it| it.1);
        markers.await_deletion(context, (slot, key), changed_at);
    }
}

/// Whether a replica stores any marker.
pub(crate) fn has_markers(tables: &Tables, context: &Context) -> bool {
    let mut has_any = false;
    for_each_system_entry(tables, &context.hasher, |it| has_any |= it.key.starts_with(KEY_PREFIX));
    has_any
}

pub(crate) fn is_overdue(env: &ShardEnv, key: &MarkerKey, awaited: &Awaited) -> bool {
    let is_gone =
        |node| node != env.context.me && (!env.peers.contains(node) || env.peers.is_cut_off(node));
    let age = env.context.now.moment.since(awaited.since);
    age >= DELETION_TIMEOUT || age >= GONE_SENDER_TIMEOUT && key.sender().is_none_or(is_gone)
}

pub(crate) fn count_finished(context: &Context, count: usize) {
    let unfinished = &context.own_shared_counters().messaging.unfinished_markers;
    unfinished.set(unfinished.get() - count as u64);
}
