//! The leader's side of admission: asks a node to [reserve](super::reservations) memory before it
//! gets a replica, and remembers which nodes have refused which slots.
//!
//! None of this is replicated. A new leader asks again.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use piccolo_ring::group::Lane;
use piccolo_schema::admission::{Purpose, RoomAnswer, RoomRequest};
use piccolo_schema::comparison::Comparison;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use super::Replicas;
use super::durable_voter::substitutes_needed;
use super::first_replica::is_stopping;
use super::observer::Observer;
use super::reservations::unevictable_bytes;
use super::substitutes::is_same_member;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

/// The time until an unanswered or deferred request is repeated. In each such interval a shard also
/// retries one node that has refused slots.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long after a grant its snapshot may be opened.
const GRANT_VALIDITY: Duration = Duration::from_secs(2);

/// A shard's requests for room on other nodes.
#[derive(Debug, Default)]
pub(crate) struct Admissions {
    /// The state of each request, and when it expires.
    requests: BTreeMap<(Slot, NodeId), (RequestState, Moment)>,
    refused_slots_by_node: BTreeMap<NodeId, SlotSet>,
    /// Until when each of these nodes admits only returning replicas.
    deferred_until_by_node: BTreeMap<NodeId, Moment>,
    /// The node whose refusal was last retried.
    last_retried: Option<NodeId>,
    next_retry_at: Moment,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RequestState {
    Sent,
    Granted,
}

impl Admissions {
    /// Whether a node has no room for a slot, by its latest answer.
    pub(super) fn has_refused(&self, slot: Slot, node: NodeId) -> bool {
        self.refused_slots_by_node.get(&node).is_some_and(|slots| slots.contains(slot))
    }

    /// Whether any node has no room for a slot.
    pub(super) fn is_refused(&self, slot: Slot) -> bool {
        self.refused_slots_by_node.values().any(|slots| slots.contains(slot))
    }

    /// Forgets a grant, which covers only one snapshot.
    pub(crate) fn on_snapshot_opened(&mut self, slot: Slot, node: NodeId) {
        self.requests.remove(&(slot, node));
    }
}

impl<O: Observer> Replicas<O> {
    /// Whether `node` may get a replica of a slot that is led here. If that is not known yet, asks
    /// the node.
    pub(crate) fn request_admission(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        node: NodeId,
    ) -> bool {
        let Some(request) = self.room_request(&env.context, slot, node) else { return true };
        let now = env.context.now.moment;
        if let Some((state, _)) =
            self.admissions.requests.get(&(slot, node)).filter(|it| now < it.1)
        {
            return *state == RequestState::Granted;
        }
        self.admissions.requests.insert((slot, node), (RequestState::Sent, now + RETRY_INTERVAL));
        let message = Comparison::RoomRequest(request);
        self.send_comparison(env, slot, (node, Lane::Ordinary), 0, &message);
        false
    }

    /// Whether `node` would defer a request for this slot.
    pub(crate) fn is_admission_deferred(&self, env: &ShardEnv, slot: Slot, node: NodeId) -> bool {
        self.admissions.deferred_until_by_node.contains_key(&node)
            && self
                .room_request(&env.context, slot, node)
                .is_some_and(|it| it.purpose == Purpose::Placement && it.unevictable_bytes > 0)
    }

    /// The request that `node` must grant before it gets a slot; `None` if none is needed.
    fn room_request(&self, context: &Context, slot: Slot, node: NodeId) -> Option<RoomRequest> {
        let config = self.group(slot).filter(|_| uses_admission(context))?.config();
        let tables = &self.local_slots[self.slot_index(slot)].table;
        let is_first_learner = config.learners.first().is_none_or(|it| *it == node);
        if tables.is_empty()
            || config.has_voter(node)
            || is_first_learner && self.may_exceed_limit(context, config, node)
        {
            return None;
        }
        let purpose = if config.voters.iter().any(|it| is_same_member(context, *it, node)) {
            Purpose::Return
        } else if self.lacks_second_voter(slot) && is_first_learner {
            Purpose::SecondVoter
        } else {
            Purpose::Placement
        };
        let unevictable = unevictable_bytes(tables, context.memory.policy);
        Some(RoomRequest { purpose, bytes: tables.bytes() as u64, unevictable_bytes: unevictable })
    }

    /// Handles a node's answer to a request for room.
    pub(crate) fn on_room_answer(
        &mut self,
        context: &Context,
        slot: Slot,
        node: NodeId,
        answer: RoomAnswer,
    ) {
        let (admissions, now) = (&mut self.admissions, context.now.moment);
        match answer {
            RoomAnswer::Granted(free_bytes) => {
                let grant = (RequestState::Granted, now + GRANT_VALIDITY);
                admissions.requests.insert((slot, node), grant);
                if admissions.has_refused(slot, node) {
                    self.forget_refusals(context, slot, node, free_bytes);
                }
            }
            RoomAnswer::Refused => {
                admissions.requests.remove(&(slot, node));
                admissions.refused_slots_by_node.entry(node).or_default().insert(slot);
            }
            RoomAnswer::Deferred => {
                admissions.deferred_until_by_node.insert(node, now + RETRY_INTERVAL);
            }
        }
    }

    /// Forgets that `node` has refused `admitted`, and as many other slots of the same purpose as
    /// fit in `free_bytes`.
    fn forget_refusals(
        &mut self,
        context: &Context,
        admitted: Slot,
        node: NodeId,
        mut free_bytes: u64,
    ) {
        let Some(mut refused) = self.admissions.refused_slots_by_node.remove(&node) else { return };
        let purpose = self.room_request(context, admitted, node).map(|it| it.purpose);
        refused.retain(|slot| {
            let request = self.request_to_retry(context, slot, node);
            let alike = request.filter(|it| Some(it.purpose) == purpose);
            let bytes =
                if slot == admitted { Some(0) } else { alike.map(|it| it.unevictable_bytes) };
            let Some(left) = bytes.and_then(|it| free_bytes.checked_sub(it)) else { return true };
            free_bytes = left;
            self.pending_checks.slots_to_check_for_migration.insert(slot);
            false
        });
        self.admissions.refused_slots_by_node.insert(node, refused);
    }

    /// The request for a refused slot; `None` while a substitute is receiving it, whose
    /// snapshot a new target would abort.
    fn request_to_retry(&self, context: &Context, slot: Slot, node: NodeId) -> Option<RoomRequest> {
        let is_idle = self.group(slot)?.snapshots().next().is_none();
        self.room_request(context, slot, node).filter(|_| is_idle)
    }

    /// Expires requests, and retries the nodes that have refused slots, one after the other.
    pub(crate) fn tick_admissions(&mut self, env: &mut ShardEnv) {
        if is_stopping(&env.context) {
            // A short drain would end before the next retry.
            for node in self.admissions.refused_slots_by_node.keys().copied().collect::<Vec<_>>() {
                self.forget_obsolete_refusals(&env.context, node);
            }
        }
        let (admissions, now) = (&mut self.admissions, env.context.now.moment);
        admissions.requests.retain(|_, (_, until)| now < *until);
        admissions.deferred_until_by_node.retain(|_, until| now < *until);
        let refusals = &admissions.refused_slots_by_node;
        let after = admissions.last_retried.map_or(Bound::Unbounded, Bound::Excluded);
        if now >= admissions.next_retry_at
            && let Some((&node, _)) =
                refusals.range((after, Bound::Unbounded)).chain(refusals).next()
        {
            (admissions.last_retried, admissions.next_retry_at) =
                (Some(node), now + RETRY_INTERVAL);
            self.forget_obsolete_refusals(&env.context, node);
            self.retry_smallest_refusal(env, node);
        }
    }

    /// Forgets the refusals of `node` that no longer matter.
    fn forget_obsolete_refusals(&mut self, context: &Context, node: NodeId) {
        let Some(mut refused) = self.admissions.refused_slots_by_node.remove(&node) else { return };
        let is_on_ring = context.target.placement.candidates().iter().any(|it| it.id == node);
        refused.retain(|slot| {
            let matters = is_on_ring
                && self.room_request(context, slot, node).is_some()
                && self.is_replica_wanted(context, slot, node);
            if !matters {
                self.pending_checks.slots_to_check_for_migration.insert(slot);
            }
            matters
        });
        if !refused.is_empty() {
            self.admissions.refused_slots_by_node.insert(node, refused);
        }
    }

    /// Asks `node` again for its smallest refused slot of each purpose, since their limits differ.
    /// If that does not fit, none does.
    fn retry_smallest_refusal(&mut self, env: &mut ShardEnv, node: NodeId) {
        let Some(refused) = self.admissions.refused_slots_by_node.get(&node) else { return };
        let context = &env.context;
        let with_request = |slot: Slot| Some((slot, self.request_to_retry(context, slot, node)?));
        let requests: Vec<(Slot, RoomRequest)> = refused.iter().filter_map(with_request).collect();
        for purpose in [Purpose::SecondVoter, Purpose::Return, Purpose::Placement] {
            let alike = requests.iter().filter(|it| it.1.purpose == purpose);
            if let Some(&(slot, _)) = alike.min_by_key(|it| it.1.unevictable_bytes) {
                self.request_admission(env, slot, node);
            }
        }
    }

    /// Whether a slot is led here, and `node` owns it or may be needed as a substitute.
    fn is_replica_wanted(&self, context: &Context, slot: Slot, node: NodeId) -> bool {
        let Context { members, target, .. } = context;
        let owners = target.placement.owners(slot);
        let stays = |it: &&NodeId| !members.is_down(**it) && !members.is_leaving(**it);
        let wanted = owners.len() + substitutes_needed(context, slot);
        self.group(slot).filter(|group| group.is_leader()).is_some_and(|group| {
            owners.contains(&node) || group.config().voters.iter().filter(stays).count() < wanted
        })
    }
}

/// Whether some member has a memory limit.
pub(crate) fn uses_admission(context: &Context) -> bool {
    context.memory.smallest_node_limit_bytes != usize::MAX
}
