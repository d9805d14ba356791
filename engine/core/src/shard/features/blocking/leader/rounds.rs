//! The standing requests of [rounds](crate::shard::features::blocking::rounds).
//!
//! They cannot deadlock: a round waits for its lock before it holds any slot, and a busy slot is
//! declined. The lock only prevents such conflicts, so losing it does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::{Question, ShardMessage, SlotAnswers, SlotQuery};
use piccolo_schema::time::Moment;

use super::holds::{self, HeldKeys};
use super::peeks::peek_keys;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::messaging::leader::{RequestKey, standing_requests};
use crate::shard::mesh::work::{Requester, RequestingShard};

/// How long a lock stands at most.
pub(crate) const LOCK_TIME: Duration = Duration::from_millis(250);
/// How long a hold stands at most. It outlasts the failover of another slot of its round.
pub(crate) const HOLD_TIME: Duration = Duration::from_secs(2);

/// The requests of rounds at one shard.
#[derive(Debug, Default)]
pub(crate) struct RoundRequests {
    /// When each ends, and what it has.
    all: BTreeMap<RequestKey, (Moment, Resource)>,
    /// The holder of each lock, and then those that wait for it.
    lock_queues: BTreeMap<Slot, Vec<RequestKey>>,
}

#[derive(Debug)]
enum Resource {
    Lock(Slot),
    Slots(BTreeSet<Slot>),
}

impl RoundRequests {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.lock_queues.is_empty()
    }

    /// Returns whether the request has its resource now.
    fn insert(
        &mut self,
        request: RequestKey,
        resource: Resource,
        now: Moment,
        held: &mut HeldKeys,
    ) -> bool {
        let (is_granted, time) = match &resource {
            Resource::Lock(slot) => {
                let queue = self.lock_queues.entry(*slot).or_default();
                queue.push(request);
                (queue.len() == 1, LOCK_TIME)
            }
            Resource::Slots(slots) => {
                held.hold_slots(slots);
                (true, HOLD_TIME)
            }
        };
        self.all.insert(request, (now + time, resource));
        is_granted
    }

    /// Returns the request to which a lock has passed, and its answer.
    pub(crate) fn remove(
        &mut self,
        request: RequestKey,
        held: &mut HeldKeys,
    ) -> Option<(RequestKey, Vec<u8>)> {
        match self.all.remove(&request)?.1 {
            Resource::Lock(slot) => {
                let queue = self.lock_queues.get_mut(&slot)?;
                let next = queue.get(1).copied().filter(|_| queue[0] == request);
                queue.retain(|other| *other != request);
                if queue.is_empty() {
                    self.lock_queues.remove(&slot);
                }
                Some((next?, ShardMessage::SlotAnswers(SlotAnswers::default()).encode()))
            }
            Resource::Slots(slots) => {
                held.release_slots(&slots);
                None
            }
        }
    }

    pub(crate) fn overdue(&self, now: Moment) -> Vec<RequestKey> {
        self.all.iter().filter(|(_, (end, _))| *end <= now).map(|(request, _)| *request).collect()
    }
}

/// Whether `request` is a hold on this slot, and still stands.
pub(super) fn is_held_by(replicas: &Replicas, slot: Slot, request: RequestKey) -> bool {
    let found =
        replicas.observers.standing.as_ref().and_then(|standing| standing.rounds.all.get(&request));
    matches!(found, Some((_, Resource::Slots(slots))) if slots.contains(&slot))
}

/// Serves [`Question::LockRounds`] or [`Question::Hold`].
pub(crate) fn add_round_request(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    source: RequestingShard,
    requester: Requester,
    query: &SlotQuery,
) {
    env.context.uses_messaging = true;
    let (resource, answers) =
        if let (Question::LockRounds, &[slot]) = (query.question, &query.slots[..]) {
            (Resource::Lock(slot), SlotAnswers::default())
        } else {
            let mut answers = peek_keys(replicas, env, query).unwrap_or_default();
            (Resource::Slots(slots_to_hold(replicas, query, &mut answers)), answers)
        };
    let request = (source.node, source.shard, requester.address.request_id());
    let (standing, now) = (standing_requests(replicas, &env.context), env.context.now.moment);
    standing.insert_for_round(request, requester);
    if standing.rounds.insert(request, resource, now, &mut standing.waiters.held_keys) {
        env.reply(requester, &ShardMessage::SlotAnswers(answers).encode());
    }
    holds::update_slots(replicas);
    replicas.update_has_consumers();
}

/// The slots with elements. They are held whole, since a push to any key can wake a BLMOVE, whose
/// take overtakes every hold.
fn slots_to_hold(
    replicas: &Replicas,
    query: &SlotQuery,
    answers: &mut SlotAnswers,
) -> BTreeSet<Slot> {
    let filled = query.slots.iter().zip(&answers.counts).filter(|(_, count)| **count > Some(0));
    // Requests that wait go first, or successive rounds could starve them.
    let (declined, free): (BTreeSet<Slot>, _) = filled.map(|(slot, _)| *slot).partition(|slot| {
        let local = &replicas.local_slots[replicas.slot_index(*slot)];
        local.has_locked_keys() || local.may_have_held_keys() || local.has_held_requests()
    });
    for (slot, count) in query.slots.iter().zip(&mut answers.counts) {
        count.take_if(|_| declined.contains(slot));
    }
    free
}
