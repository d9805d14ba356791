//! The standing requests of [rounds](crate::shard::features::blocking::rounds).
//!
//! They cannot deadlock: a round waits for its lock before it holds any key, and a key that cannot
//! be held at once is declined. The lock only prevents such conflicts, so losing it does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::{Question, ShardMessage, SlotAnswers, SlotQuery};
use piccolo_schema::time::Moment;

use super::holds::{self, HeldKey, HeldKeys};
use super::peeks::{peek_keys, with_command};
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::messaging::leader::{RequestKey, standing_requests};
use crate::shard::mesh::work::{Requester, RequestingShard};

/// How long a request stands if its shard fails to cancel it.
pub(crate) const HOLD_TIME: Duration = Duration::from_millis(250);

/// Given as the id of a take's WAIT, it lets the take use held keys. No request has this id.
pub(crate) const ROUND_WAIT_ID: u64 = u32::MAX as u64;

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
    Keys(Vec<HeldKey>),
}

impl RoundRequests {
    /// Returns whether the request has its resource now.
    fn insert(
        &mut self,
        request: RequestKey,
        it: Resource,
        now: Moment,
        held: &mut HeldKeys,
    ) -> bool {
        let is_granted = match &it {
            Resource::Lock(slot) => {
                let queue = self.lock_queues.entry(*slot).or_default();
                queue.push(request);
                queue.len() == 1
            }
            Resource::Keys(keys) => {
                keys.chunks(1).for_each(|key| held.hold(key));
                true
            }
        };
        self.all.insert(request, (now + HOLD_TIME, it));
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
            Resource::Keys(keys) => {
                keys.chunks(1).for_each(|key| held.release(key));
                None
            }
        }
    }

    pub(crate) fn overdue(&self, now: Moment) -> Vec<RequestKey> {
        self.all.iter().filter(|(_, (end, _))| *end <= now).map(|(request, _)| *request).collect()
    }
}

/// Serves [`Question::LockRounds`] or [`Question::Hold`].
pub(crate) fn add_round_request(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    (source, requester): (RequestingShard, Requester),
    query: &SlotQuery,
) {
    env.context.uses_messaging = true;
    let (resource, answers) =
        if let (Question::LockRounds, &[slot]) = (query.question, &query.slots[..]) {
            (Resource::Lock(slot), SlotAnswers::default())
        } else {
            let (keys, answers) = keys_to_hold(replicas, env, query).unwrap_or_default();
            (Resource::Keys(keys), answers)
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

/// Peeks, and returns the keys in the slots that have elements. That includes empty keys, since a
/// take pops from the first key of its run that has any.
fn keys_to_hold(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    query: &SlotQuery,
) -> Option<(Vec<HeldKey>, SlotAnswers)> {
    let (mut answers, mut keys) = (peek_keys(replicas, env, query)?, Vec::new());
    let filled = query.slots.iter().zip(&answers.counts).filter(|(_, count)| **count > Some(0));
    let filled: BTreeSet<_> = filled.map(|(slot, _)| *slot).collect();
    with_command(query, |args, blocking| {
        let all = query.slots.iter().zip(blocking.keys.clone()).zip(&mut answers.counts);
        for ((&slot, at), count) in all.filter(|((slot, _), _)| filled.contains(slot)) {
            let it = &replicas.local_slots[replicas.slot_index(slot)];
            // Requests that wait go first, or successive rounds could starve them.
            if it.has_locked_keys() || it.may_have_held_keys() || it.has_held_requests() {
                *count = None;
            } else {
                keys.push((slot, env.context.hasher.hash(args.get(at))));
            }
        }
    })?;
    Some((keys, answers))
}
