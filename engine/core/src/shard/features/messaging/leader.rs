//! The [standing requests](crate::shard::protocol::direct) that wait at this shard for keys to
//! change.
//!
//! They are kept in memory only, and dropped with their link, their requester or the leadership
//! of their slot. The requester then sends them again. While there are none, the change feed skips
//! this module.

pub(crate) mod delayed_notices;
pub(crate) mod trackers;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;

use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::shard_message::{ShardMessage, SlotQuery};
use piccolo_schema::time::Moment;
use piccolo_store::records::Record;
use piccolo_store::{KeyHasher, records};

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::blocking::leader::rounds::RoundRequests;
use crate::shard::features::blocking::leader::waiters::AwaitedKey;
use crate::shard::features::blocking::leader::{holds, peeks};
use crate::shard::features::leader::Replicas;
use crate::shard::features::transactions::leader::locks::Locks;
use crate::shard::mesh::work::{Requester, RequestingShard, ReturnAddress, SlotRequestHeader};
use crate::shard::protocol::answer::{Answer, MALFORMED_REQUEST};
use crate::shard::protocol::direct::{Direct, FLUSHED, READY};
use crate::shard::protocol::fields::NonEmpty;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::write_reply;
use crate::shard::replicas::change_feed::{Delta, SlotChange};
use crate::shard::transport::ConnectionId;
use delayed_notices::{DelayedNotices, PrefixNotice, confirm_prefix, release_all_notices};
use trackers::{TRACKER_BYTES, Trackers};

pub(super) use crate::shard::features::blocking::leader::waiters::Waiters;
pub(crate) use crate::shard::mesh::work::RequestKey;

/// A key by its slot, database and hash. Keys with the same hash cause a needless answer at most.
pub(crate) type KeyId = (Slot, Database, u64);

/// The range of all possible key ids in one database of a slot.
fn keys_of_database(slot: Slot, database: Database) -> RangeInclusive<KeyId> {
    (slot, database, 0)..=(slot, database, u64::MAX)
}

/// The range of all possible key ids in a slot, across its databases.
pub(crate) fn keys_of_slot(slot: Slot) -> RangeInclusive<KeyId> {
    (slot, Database::FIRST, 0)..=(slot, Database::SYSTEM, u64::MAX)
}

/// A request from another shard that concerns this shard's clients, such as a Pub/Sub message for
/// them. The `clients` part handles it.
#[derive(Debug)]
pub(crate) struct ClientsRequest {
    /// The node and shard where the request originated.
    pub(crate) source: RequestingShard,
    /// The shard of this node that gets the answer, and where that shard delivers it.
    pub(crate) requester: Requester,
    /// The internal command and its arguments, still encoded.
    pub(crate) body: Vec<u8>,
}

/// A request that waits at this shard for a key to change.
#[derive(Debug)]
struct StandingRequest {
    requester: Requester,
    /// What the request waits for: elements, or a change under a prefix.
    subject: Subject,
}

/// What a standing request waits for.
#[derive(Debug)]
enum Subject {
    /// Elements for a blocked client (WAIT), which has this index among the [`Waiters`].
    Elements(usize),
    /// As `Elements`, in several slots. Its answers say which key or slot they are about.
    ElementsInSlots(usize),
    /// Any change of a key with a prefix, for the BCAST mode of tracking (PREFIX).
    Prefix,
    /// The end of a round of pops, for which it has a lock or holds keys.
    Round,
}

/// The requests that wait at one shard for keys to change: those of blocked clients and of client
/// tracking.
#[derive(Debug)]
pub(crate) struct StandingRequests {
    /// Hashes keys. It changes when the node enters its cluster, which a PREFIX request can
    /// precede.
    pub(crate) hasher: KeyHasher,
    /// All requests but those in `trackers`.
    requests: BTreeMap<RequestKey, StandingRequest>,
    /// The requests of blocked clients (WAIT).
    pub(crate) waiters: Waiters,
    pub(crate) rounds: RoundRequests,
    /// The requests for single cached keys (TRACK).
    trackers: Trackers,
    /// The requests of the BCAST mode of tracking (PREFIX), each with its key prefix.
    prefixes: BTreeMap<RequestKey, Box<[u8]>>,
    /// A slot was flushed in this turn, which is reported once to each request in `prefixes`.
    is_flush_due: bool,
    delayed: DelayedNotices,
    /// The request that is being executed. Answers name it, so that NOLOOP can skip its client.
    pub(crate) writer: Option<RequestKey>,
    /// Answers to send in this turn. `None` says that the request was dropped.
    answers: Vec<(Requester, Option<Cow<'static, [u8]>>)>,
}

impl StandingRequests {
    pub(crate) fn new(hasher: KeyHasher) -> Self {
        Self {
            hasher,
            requests: BTreeMap::new(),
            waiters: Waiters::default(),
            rounds: RoundRequests::default(),
            trackers: Trackers::default(),
            prefixes: BTreeMap::new(),
            is_flush_due: false,
            delayed: DelayedNotices::default(),
            writer: None,
            answers: Vec::new(),
        }
    }

    /// The requests that track a key in this range.
    fn trackers_in(&self, keys: RangeInclusive<KeyId>) -> impl Iterator<Item = RequestKey> {
        self.trackers.of_keys(keys).map(|(request, _)| request)
    }

    /// Whether a change of this slot may answer a request.
    pub(crate) fn concerns(&self, slot: Slot) -> bool {
        !self.prefixes.is_empty()
            || self.trackers_in(keys_of_slot(slot)).next().is_some()
            || self.waiters.has_key_in(keys_of_slot(slot))
    }

    /// Whether the next [`wake_waiters`] may wake a client that waits in this slot.
    pub(crate) fn may_wake_in(&self, slot: Slot) -> bool {
        self.waiters.has_changed_keys() && self.waiters.has_key_in(keys_of_slot(slot))
    }

    /// The index among the [`Waiters`] of a WAIT request.
    pub(crate) fn waiter_of(&self, request: RequestKey) -> Option<usize> {
        let (Subject::Elements(index) | Subject::ElementsInSlots(index)) =
            self.requests.get(&request)?.subject
        else {
            return None;
        };
        Some(index)
    }

    /// Queues the answer to the WAIT of a woken waiter, or the confirmation of a PREFIX.
    pub(crate) fn answer_ready(&mut self, wait: RequestKey) {
        self.answers.push((self.requests[&wait].requester, Some(READY.into())));
    }

    /// Whether a client is blocked in the slot, and must be served before later commands.
    pub(crate) fn has_waiter_in(&self, slot: Slot) -> bool {
        self.waiters.has_holding_waiter_in(keys_of_slot(slot))
    }

    /// Handles a change that this shard has made as the slot's leader.
    #[inline(never)]
    pub(crate) fn on_change(&mut self, change: &SlotChange<'_>) {
        let slot = change.slot;
        let Delta::Records(mut records) = change.delta else {
            return self.on_flush(keys_of_slot(slot));
        };
        while let Ok(Some((database, record))) = records::take_next(&mut records) {
            match record.key() {
                _ if database == Database::SYSTEM => {}
                Some(key) => self.on_key_change(slot, database, key),
                None => self.on_flush(keys_of_database(slot, database)),
            }
            if let Record::Rename(rename) = record {
                self.on_key_change(slot, rename.database, rename.target);
            }
        }
    }

    /// Reports a flush, which is missing from the change feed if the slot is empty.
    pub(crate) fn on_internal_command(&mut self, slot: Slot, database: Database, body: &[u8]) {
        match Internal::decode(body) {
            Some(Internal::FlushDatabase) if database != Database::SYSTEM => {
                self.on_flush(keys_of_database(slot, database));
            }
            Some(Internal::FlushAll) => self.on_flush(keys_of_slot(slot)),
            _ => {}
        }
    }

    /// Queues an invalidation for each request that tracks the key, and marks its waiters.
    fn on_key_change(&mut self, slot: Slot, database: Database, key: &[u8]) {
        let (id, writer) = ((slot, database, self.hasher.hash(key)), self.writer);
        self.waiters.mark_changed(id..=id);
        let writer_for = |to: RequestKey| {
            writer.filter(|by| (by.0, by.1) == (to.0, to.1)).map_or(0, |by| by.2.cast_signed())
        };
        for (tracker, requester) in self.trackers.of_keys(id..=id).collect::<Vec<_>>() {
            let answer = write_reply(false, |reply| reply.integer(writer_for(tracker)));
            if writer_for(tracker) == 0 {
                self.remove_and_answer(tracker, Some(answer.into()));
            } else {
                self.answers.push((requester, Some(answer.into())));
            }
        }
        let matching = self.prefixes.iter().filter(|(_, prefix)| key.starts_with(prefix));
        for tracker in matching.map(|(tracker, _)| *tracker).collect::<Vec<_>>() {
            let mut answer = Vec::new();
            let mut reply = Reply::new(&mut answer, false);
            reply.array(2);
            reply.integer(writer_for(tracker));
            reply.bulk(key);
            self.notify(slot, PrefixNotice::Key(tracker, answer));
        }
    }

    /// Queues a flush notice for the requests that track these keys, and marks their waiters.
    pub(crate) fn on_flush(&mut self, keys: RangeInclusive<KeyId>) {
        self.notify(keys.start().0, PrefixNotice::Flush);
        self.waiters.mark_changed(keys.clone());
        for tracker in self.trackers_in(keys).collect::<Vec<_>>() {
            self.remove_and_answer(tracker, Some(FLUSHED.into()));
        }
    }

    /// Removes a request without answering it.
    pub(crate) fn remove(&mut self, request: RequestKey) -> Option<Requester> {
        let Some(StandingRequest { requester, subject }) = self.requests.remove(&request) else {
            return self.trackers.remove(request);
        };
        match subject {
            Subject::Elements(index) | Subject::ElementsInSlots(index) => {
                self.waiters.remove(index);
            }
            Subject::Prefix => _ = self.prefixes.remove(&request),
            Subject::Round => {
                if let Some((next, answer)) =
                    self.rounds.remove(request, &mut self.waiters.held_keys)
                {
                    self.answers.push((self.requests[&next].requester, Some(answer.into())));
                }
            }
        }
        Some(requester)
    }

    fn remove_and_answer(&mut self, request: RequestKey, answer: Option<Cow<'static, [u8]>>) {
        let requester = self.remove(request);
        self.answers.extend(requester.map(|to| (to, answer)));
    }

    /// Drops the matching requests, and tells their requesters.
    fn drop_if(&mut self, matches: impl Fn(RequestKey, Requester) -> bool) {
        let all = self.requests.iter().map(|(key, it)| (*key, it.requester));
        let dropped = all.chain(self.trackers.iter()).filter(|(key, it)| matches(*key, *it));
        for request in dropped.map(|(key, _)| key).collect::<Vec<_>>() {
            self.remove_and_answer(request, None);
        }
    }

    /// Drops the requests for a slot whose changes this shard may not see any more.
    pub(crate) fn drop_slot(&mut self, slot: Slot) {
        self.waiters.release_takes_in(slot);
        let mut dropped = self.waiters.requests_in(keys_of_slot(slot));
        dropped.extend(self.trackers_in(keys_of_slot(slot)));
        for request in dropped {
            if let Some(&StandingRequest { requester, subject: Subject::ElementsInSlots(index) }) =
                self.requests.get(&request)
            {
                self.waiters.leave_slot(index, slot);
                let answer = ShardMessage::SlotsNotLed(vec![slot]).encode();
                self.answers.push((requester, Some(answer.into())));
            } else {
                self.remove_and_answer(request, None);
            }
        }
    }

    /// Adds a request that the caller also adds to [`Self::rounds`].
    pub(crate) fn insert_for_round(&mut self, request: RequestKey, requester: Requester) {
        self.remove(request);
        self.requests.insert(request, StandingRequest { requester, subject: Subject::Round });
    }

    /// Adds a WAIT, TRACK or PREFIX request, unless it is there already.
    fn insert(
        &mut self,
        head: &SlotRequestHeader,
        direct: Direct<'_>,
        requester: Requester,
        now: Moment,
    ) {
        let SlotRequestHeader { slot, database, source, .. } = *head;
        let request = (source.node, source.shard, requester.address.request_id());
        let Entry::Vacant(entry) = self.requests.entry(request) else { return };
        let id_of = |key| (slot, database, self.hasher.hash(key));
        let destination = match direct {
            Direct::WaitAndHold { destination, .. } => Some((slot, self.hasher.hash(destination))),
            _ => None,
        };
        let subject = match direct {
            Direct::Wait { waited_micros, awaited, count, keys }
            | Direct::WaitAndHold { waited_micros, awaited, count, keys: NonEmpty(keys), .. }
                if !keys.is_empty() =>
            {
                let since = now.0.cast_signed().saturating_sub_unsigned(waited_micros);
                let keys = keys.iter().map(|&(key, operand)| AwaitedKey {
                    id: id_of(key),
                    key,
                    awaited,
                    operand,
                });
                Subject::Elements(self.waiters.insert(request, since, count, keys, destination))
            }
            Direct::Track { key } => return self.trackers.insert(id_of(key), request, requester),
            Direct::Prefix { prefix } => {
                self.prefixes.insert(request, prefix.into());
                Subject::Prefix
            }
            _ => return self.answers.push((requester, Some(MALFORMED_REQUEST.into()))),
        };
        entry.insert(StandingRequest { requester, subject });
    }
}

/// Adds a WAIT, TRACK or PREFIX request. The first two need the slot's leader.
pub(crate) fn add_standing_request(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    head: &SlotRequestHeader,
    direct: Direct<'_>,
    requester: Requester,
) {
    let is_prefix = matches!(direct, Direct::Prefix { .. });
    if !is_prefix && !replicas.may_serve(&env.context, replicas.slot_index(head.slot)) {
        return env.answer(requester, Answer::Unknown);
    }
    standing_requests(replicas, &env.context).insert(
        head,
        direct,
        requester,
        env.context.now.moment,
    );
    if is_prefix {
        let RequestingShard { node, shard } = head.source;
        confirm_prefix(replicas, (node, shard, requester.address.request_id()));
    }
    replicas.update_has_consumers();
}

/// Adds one waiter for those keys of a query whose slots this shard leads, and reports the others.
pub(crate) fn add_wait_in_slots(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    (source, requester): (RequestingShard, Requester),
    query: &SlotQuery,
    waited_micros: u64,
) {
    env.context.uses_messaging = true;
    let (context, request) =
        (&env.context, (source.node, source.shard, requester.address.request_id()));
    let since = context.now.moment.0.cast_signed().saturating_sub_unsigned(waited_micros);
    let not_led = peeks::with_command(query, |args, blocking| {
        let keys = query.slots.iter().zip(blocking.keys.clone());
        let keys = keys.map(|(slot, at)| (*slot, args.get(at), blocking.operand(args, at)));
        let (led, not_led): (Vec<_>, Vec<_>) =
            keys.partition(|it| peeks::is_served(replicas, context, it.0));
        let keys = led.iter().map(|(slot, key, operand)| {
            let id = (*slot, query.database, context.hasher.hash(key));
            AwaitedKey { id, key, awaited: blocking.awaited, operand }
        });
        let standing = standing_requests(replicas, context);
        standing.requests.entry(request).or_insert_with(|| {
            let index = standing.waiters.insert(request, since, blocking.count, keys, None);
            StandingRequest { requester, subject: Subject::ElementsInSlots(index) }
        });
        not_led.into_iter().map(|(slot, ..)| slot).collect::<Vec<_>>()
    });
    replicas.update_has_consumers();
    match not_led {
        Some(slots) if slots.is_empty() => {}
        Some(slots) => env.reply(requester, &ShardMessage::SlotsNotLed(slots).encode()),
        None => env.answer(requester, Answer::Unknown),
    }
}

pub(crate) fn standing_requests<'a>(
    replicas: &'a mut Replicas,
    context: &Context,
) -> &'a mut StandingRequests {
    let new = || Box::new(StandingRequests::new(context.hasher));
    let standing = replicas.observers.standing.get_or_insert_with(new);
    standing.hasher = context.hasher;
    standing
}

/// Wakes the waiters of the keys that have changed, and queues their answers.
pub(crate) fn wake_waiters(replicas: &mut Replicas, env: &ShardEnv) {
    let Some(standing) = &mut replicas.observers.standing else { return };
    let tables_of = |slot| &*replicas.local_slots[replicas.partition.slot_index(slot)].table;
    standing.waiters.wake(env.context.now.moment, env.context.now.wall, tables_of, |woken, key| {
        let StandingRequest { requester, subject } = &standing.requests[&woken];
        let answer = match subject {
            Subject::ElementsInSlots(_) => ShardMessage::KeyReady(key.to_vec()).encode().into(),
            _ => READY.into(),
        };
        standing.answers.push((*requester, Some(answer)));
    });
    holds::update_slots(replicas);
}

/// Wakes waiters, and sends the queued answers.
pub(crate) fn answer_standing_requests(replicas: &mut Replicas, env: &mut ShardEnv) {
    wake_waiters(replicas, env);
    let Some(standing) = &mut replicas.observers.standing else { return };
    if std::mem::take(&mut standing.is_flush_due) {
        for tracker in standing.prefixes.keys() {
            env.reply(standing.requests[tracker].requester, FLUSHED);
        }
    }
    for (requester, answer) in standing.answers.drain(..) {
        env.answer(requester, answer.as_deref().map_or(Answer::Unknown, Answer::Reply));
    }
}

/// The number of keys for which clients wait at this shard: in any command, and in XREADGROUP.
pub(super) fn awaited_key_counts(replicas: &Replicas) -> (usize, usize) {
    replicas.observers.standing.as_ref().map_or((0, 0), |standing| standing.waiters.key_counts())
}

/// The memory of the TRACK requests that wait at this shard.
pub(crate) fn tracker_bytes(replicas: &Replicas) -> usize {
    replicas.observers.standing.as_ref().map_or(0, |it| it.trackers.len() * TRACKER_BYTES)
}

/// Whether [`answer_standing_requests`] has something to do, or a deferred take is due.
pub(super) fn has_standing_work(replicas: &Replicas) -> bool {
    let standing = replicas.observers.standing.as_ref();
    standing.is_some_and(|it| {
        it.is_flush_due
            || !it.answers.is_empty()
            || it.waiters.has_changed_keys()
            || it.waiters.held_keys.has_changed()
            || !it.waiters.due_takes.is_empty()
    })
}

/// Drops the requests of silent nodes and of tracked slots without a lease, and reservations
/// that were not used in time. Marks the waiters for which pending entries have become idle.
pub(crate) fn tick_standing_requests(replicas: &mut Replicas, env: &ShardEnv, silent: &[NodeId]) {
    release_all_notices(replicas);
    let Some(standing) = &mut replicas.observers.standing else { return };
    let (now, members) = (env.context.now.moment, &env.context.members);
    for slot in standing.trackers.slots().collect::<Vec<_>>() {
        if !replicas.local_slots[replicas.partition.slot_index(slot)].may_serve(now, members)
            || env.context.lacks_cache_lease()
        {
            standing.drop_slot(slot);
        }
    }
    if !silent.is_empty() {
        standing.drop_if(|(node, ..), _| silent.contains(&node));
    }
    standing.waiters.mark_due(env.context.now.wall);
    let has_locks = |slot, id| {
        Locks::of(&replicas.local_slots[replicas.partition.slot_index(slot)])
            .is_some_and(|locks| locks.holders.iter().any(|it| it.id == id))
    };
    while let Some(request) = standing.waiters.overdue_reservation(now, has_locks) {
        standing.remove(request);
    }
    for request in standing.rounds.overdue(now) {
        standing.remove(request);
    }
    if standing.requests.is_empty()
        && standing.trackers.is_empty()
        && standing.answers.is_empty()
        && standing.waiters.due_takes.is_empty()
    {
        holds::update_slots(replicas);
        replicas.observers.standing = None;
        replicas.update_has_consumers();
    }
}

/// Drops the requests that arrived on a link of `shard`, which has closed.
pub(crate) fn drop_standing_requests_of_link(
    replicas: &mut Replicas,
    shard: u16,
    link: ConnectionId,
) {
    if let Some(standing) = &mut replicas.observers.standing {
        standing.drop_if(|_, requester| {
            requester.shard == shard
                && matches!(requester.address, ReturnAddress::Link(on, _) if on == link)
        });
    }
}
