//! The [standing requests](crate::shard::mesh::direct) that wait at this shard for keys to change.
//!
//! They are kept in memory only, and dropped with their link, their requester or the lease of their
//! slot. The requester then sends them again. While there are none, the change feed skips this
//! module.

mod waiters;

use std::collections::{BTreeMap, BTreeSet};

use piccolo_command::blocking::Awaited;
use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::link::Outcome;
use piccolo_store::record::{self, Record};
use smallvec::SmallVec;

use super::Slots;
use super::change_feed::{Delta, SlotChange};
use crate::shard::env::ShardEnv;
use crate::shard::mesh::answers::Answer;
use crate::shard::mesh::direct::{self, FLUSHED, READY, number_at};
use crate::shard::mesh::work::{Requester, RequestingShard, ReturnAddress, SlotWorkRequest};
use crate::shard::transport::ConnectionId;
pub(super) use waiters::Waiters;
use waiters::{AwaitedKey, WaitRequest};

/// Identifies a request in the whole cluster: its requester's node and shard, and its id there.
pub(super) type RequestKey = (NodeId, u16, u64);

/// Values by slot, database and key.
type ByKey<T> = BTreeMap<(Slot, Database), BTreeMap<Box<[u8]>, T>>;

/// A direct request for the clients of this shard, which a higher part handles.
#[derive(Debug)]
pub(crate) struct ClientsRequest {
    pub(crate) source: RequestingShard,
    pub(crate) requester: Requester,
    pub(crate) body: Vec<u8>,
}

#[derive(Debug)]
struct Standing {
    requester: Requester,
    subject: Subject,
}

#[derive(Debug)]
enum Subject {
    /// WAIT. [`Waiters`] has the details.
    Elements(Slot),
    /// TRACK.
    Key(Slot, Database, Box<[u8]>),
    /// PREFIX.
    Prefix,
}

/// The standing requests at one shard.
#[derive(Debug, Default)]
pub(super) struct StandingRequests {
    requests: BTreeMap<RequestKey, Standing>,
    pub(super) waiters: Waiters,
    trackers: ByKey<SmallVec<[RequestKey; 1]>>,
    prefixes: BTreeMap<RequestKey, Box<[u8]>>,
    /// The request that is being executed.
    pub(super) writer: Option<RequestKey>,
    /// Answers to send in this turn. `None` says that the request was dropped.
    answers: Vec<(Requester, Option<Vec<u8>>)>,
}

impl StandingRequests {
    /// Whether a change of this slot may answer a request.
    pub(super) fn concerns(&self, slot: Slot) -> bool {
        !self.prefixes.is_empty() || has_slot(&self.trackers, slot) || self.waiters.has_slot(slot)
    }

    /// Handles a change that this shard has made as the slot's leader.
    #[inline(never)]
    pub(super) fn on_change(&mut self, change: &SlotChange<'_>) {
        let slot = change.slot;
        if !self.concerns(slot) {
            return;
        }
        let Delta::Records(mut records) = change.delta else {
            return Database::all().for_each(|database| self.on_flush(slot, database));
        };
        while let Ok(Some((database, record))) = record::take_next(&mut records) {
            match record.key() {
                _ if database == Database::SYSTEM => {}
                Some(key) => self.on_key_change(slot, database, key),
                None => self.on_flush(slot, database),
            }
            if let Record::Rename(rename) = record {
                self.on_key_change(slot, rename.database, rename.target);
            }
        }
    }

    fn on_key_change(&mut self, slot: Slot, database: Database, key: &[u8]) {
        self.waiters.mark_changed(slot, database, key);
        let writer = self.writer;
        let writer_for = |to: RequestKey| {
            writer.filter(|by| (by.0, by.1) == (to.0, to.1)).map_or(0, |by| by.2.cast_signed())
        };
        for tracker in remove_key(&mut self.trackers, slot, database, key).unwrap_or_default() {
            let mut answer = Vec::new();
            Reply::new(&mut answer, false).integer(writer_for(tracker));
            self.answers
                .extend(self.requests.remove(&tracker).map(|it| (it.requester, Some(answer))));
        }
        for (tracker, _) in self.prefixes.iter().filter(|(_, prefix)| key.starts_with(prefix)) {
            let mut answer = Vec::new();
            let mut reply = Reply::new(&mut answer, false);
            reply.array(2);
            reply.integer(writer_for(*tracker));
            reply.bulk(key);
            self.answers.push((self.requests[tracker].requester, Some(answer)));
        }
    }

    fn on_flush(&mut self, slot: Slot, database: Database) {
        self.waiters.mark_all_changed(slot, database);
        let trackers = self.trackers.remove(&(slot, database)).unwrap_or_default();
        let mut told: Vec<Requester> = (trackers.into_values().flatten())
            .filter_map(|tracker| Some(self.requests.remove(&tracker)?.requester))
            .collect();
        told.extend(self.prefixes.keys().map(|tracker| self.requests[tracker].requester));
        self.answers.extend(told.into_iter().map(|to| (to, Some(FLUSHED.to_vec()))));
    }

    /// Removes a request without answering it.
    pub(super) fn remove(&mut self, request: RequestKey) -> Option<Requester> {
        let Standing { requester, subject } = self.requests.remove(&request)?;
        match subject {
            Subject::Elements(_) => self.waiters.remove(request),
            Subject::Key(slot, database, key) => {
                let mut others = remove_key(&mut self.trackers, slot, database, &key)?;
                others.retain(|other| *other != request);
                if !others.is_empty() {
                    self.trackers.entry((slot, database)).or_default().insert(key, others);
                }
            }
            Subject::Prefix => _ = self.prefixes.remove(&request),
        }
        Some(requester)
    }

    /// Drops the matching requests, and tells their requesters.
    fn drop_if(&mut self, matches: impl Fn(RequestKey, &Standing) -> bool) {
        let dropped = self.requests.iter().filter(|(key, standing)| matches(**key, standing));
        for request in dropped.map(|(key, _)| *key).collect::<Vec<_>>() {
            let requester = self.remove(request);
            self.answers.extend(requester.map(|to| (to, None)));
        }
    }
}

fn has_slot<T>(values: &ByKey<T>, slot: Slot) -> bool {
    values.range((slot, Database::FIRST)..=(slot, Database::SYSTEM)).next().is_some()
}

fn remove_key<T>(values: &mut ByKey<T>, slot: Slot, database: Database, key: &[u8]) -> Option<T> {
    let keys = values.get_mut(&(slot, database))?;
    let removed = keys.remove(key);
    if keys.is_empty() {
        values.remove(&(slot, database));
    }
    removed
}

impl Slots {
    /// Handles a direct request, or queues it for the clients' part of the shard.
    #[inline(never)]
    pub(crate) fn serve_direct(
        &mut self,
        env: &mut ShardEnv,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        env.context.uses_messaging = true;
        let (slot, database, source) = (work.head.slot, work.head.database, work.head.source);
        let request = (source.node, source.shard, requester.address.request_id());
        direct::with_args(work.body, |args| match (args.get(0), args.len()) {
            (b"PING", _) => env.reply(requester, READY),
            (b"CANCEL", 2) => {
                if let Some(standing) = &mut self.feed.standing {
                    standing.remove((source.node, source.shard, number_at(args, 1)));
                }
            }
            (b"WAIT" | b"TRACK", _) if !self.may_serve(&env.context, self.slot_index(slot)) => {
                env.answer(requester, Answer::Outcome(Outcome::Unknown));
            }
            (b"WAIT", 6..) => {
                let wait = parse_wait(args, env, slot, database);
                self.add_standing(request, requester, Subject::Elements(slot))
                    .waiters
                    .insert(request, wait);
            }
            (b"TRACK", 2) => {
                let subject = Subject::Key(slot, database, args.get(1).into());
                let trackers = &mut self.add_standing(request, requester, subject).trackers;
                let keys = trackers.entry((slot, database)).or_default();
                keys.entry(args.get(1).into()).or_default().push(request);
            }
            (b"PREFIX", 2) => {
                let standing = self.add_standing(request, requester, Subject::Prefix);
                standing.prefixes.insert(request, args.get(1).into());
                env.reply(requester, READY);
            }
            _ => {
                let body = work.body.to_vec();
                self.clients_requests.push_back(ClientsRequest { source, requester, body });
            }
        });
    }

    fn add_standing(
        &mut self,
        request: RequestKey,
        requester: Requester,
        subject: Subject,
    ) -> &mut StandingRequests {
        let standing = self.feed.standing_requests();
        standing.remove(request);
        standing.requests.insert(request, Standing { requester, subject });
        standing
    }

    /// Wakes the waiters of the keys that have changed, and sends the queued answers.
    pub(crate) fn answer_standing_requests(&mut self, env: &mut ShardEnv) {
        let Some(standing) = &mut self.feed.standing else { return };
        let tables_of = |slot| &*self.local_slots[self.partition.slot_index(slot)].table;
        standing.waiters.wake(&env.context, tables_of, |woken| {
            standing.answers.push((standing.requests[&woken].requester, Some(READY.to_vec())));
        });
        for (requester, answer) in standing.answers.drain(..) {
            let outcome = answer.as_deref().map_or(Outcome::Unknown, Outcome::Done);
            env.answer(requester, Answer::Outcome(outcome));
        }
    }

    /// Whether [`Self::answer_standing_requests`] has something to do.
    pub(crate) fn has_standing_work(&self) -> bool {
        let standing = self.feed.standing.as_ref();
        standing.is_some_and(|it| !it.answers.is_empty() || it.waiters.has_changed_keys())
    }

    /// Drops the requests of silent nodes and of slots without a lease, and reservations that were
    /// not used in time.
    pub(crate) fn tick_standing_requests(&mut self, env: &ShardEnv, silent: &[NodeId]) {
        let Some(standing) = &mut self.feed.standing else { return };
        let (now, members) = (env.context.now.moment, &env.context.members);
        let slots = standing.trackers.keys().map(|(slot, _)| *slot).chain(standing.waiters.slots());
        let unserved: BTreeSet<Slot> = slots
            .filter(|it| !self.local_slots[self.partition.slot_index(*it)].may_serve(now, members))
            .collect();
        if !unserved.is_empty() || !silent.is_empty() {
            standing.drop_if(|(node, ..), standing| match standing.subject {
                Subject::Elements(slot) | Subject::Key(slot, ..) if unserved.contains(&slot) => {
                    true
                }
                _ => silent.contains(&node),
            });
        }
        while let Some(request) = standing.waiters.overdue_reservation(now) {
            standing.remove(request);
        }
        if standing.requests.is_empty() && standing.answers.is_empty() {
            self.feed.drop_standing_requests();
        }
    }

    /// Drops the requests that arrived on a link of `shard`, which has closed.
    pub(crate) fn drop_standing_requests_of_link(&mut self, shard: u16, link: ConnectionId) {
        if let Some(standing) = &mut self.feed.standing {
            standing.drop_if(|_, Standing { requester, .. }| {
                requester.shard == shard
                    && matches!(requester.address, ReturnAddress::Link(on, _) if on == link)
            });
        }
    }
}

fn parse_wait(args: &Args<'_>, env: &ShardEnv, slot: Slot, database: Database) -> WaitRequest {
    let awaited = Awaited::ALL[number_at(args, 2) as usize % Awaited::ALL.len()];
    let key = |at| AwaitedKey { key: args.get(at - 1).into(), operand: args.get(at).into() };
    WaitRequest {
        slot,
        database,
        awaited,
        since: env.context.now.moment.0.cast_signed().saturating_sub_unsigned(number_at(args, 1)),
        count: number_at(args, 3) as usize,
        keys: (5..args.len()).step_by(2).map(key).collect(),
    }
}
