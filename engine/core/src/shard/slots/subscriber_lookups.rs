//! Holds a script at the front of its slot's queue until its shard has counted the subscribers that
//! the script needs. So no later command overtakes the script.
//!
//! The numbers also serve the requests that were in the queue when the first lookup began. A later
//! request may follow a SUBSCRIBE that they lack.

use std::collections::BTreeMap;

use piccolo_command::pubsub::counts::SubscriberCounts;
use piccolo_schema::ids::Slot;

use super::Slots;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::{Requester, SlotWorkRequest};
use crate::shard::protocol::answer::Answer;

pub(crate) const NOT_COUNTED_ERROR: &[u8] = b"-CLUSTERDOWN a live node has not counted its \
    subscribers for the script. Nothing was changed; try again, or see `piccolo status`.\r\n";

#[derive(Debug)]
enum Lookup {
    Unfinished,
    Counted(SubscriberCounts),
    Failed,
}

/// The lookups of one shard: at most one for each slot.
#[derive(Debug, Default)]
pub(crate) struct SubscriberLookups {
    results: BTreeMap<Slot, Lookup>,
    /// The request that is being executed has waited for a lookup that has failed.
    has_failed_for_request: bool,
    due: Vec<(Slot, SubscriberCounts)>,
}

impl SubscriberLookups {
    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn is_unfinished(&self, slot: Slot) -> bool {
        matches!(self.results.get(&slot), Some(Lookup::Unfinished))
    }
}

impl Slots {
    /// Holds a request that was just rolled back because its script needs a lookup.
    pub(super) fn hold_for_subscriber_lookup(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let (slot, counts) = (work.head.slot, std::mem::take(&mut self.scripts.subscribers));
        if self.subscriber_lookups.has_failed_for_request {
            return env.answer(requester, Answer::Failure(NOT_COUNTED_ERROR));
        }
        env.context.uses_messaging = true;
        self.local_slots[slot_index].hold_request_first(work, requester, !counts.is_new());
        self.held_requests.schedule_resume(slot);
        if !self.subscriber_lookups.is_unfinished(slot) {
            self.subscriber_lookups.results.insert(slot, Lookup::Unfinished);
            self.subscriber_lookups.due.push((slot, counts));
        }
    }

    /// The next lookup to start. Marks the held requests that may use its result.
    pub(crate) fn next_subscriber_lookup(&mut self) -> Option<(Slot, SubscriberCounts)> {
        let (slot, counts) = self.subscriber_lookups.due.pop()?;
        if counts.is_new() {
            let slot_index = self.slot_index(slot);
            self.local_slots[slot_index].mark_held_requests();
        }
        Some((slot, counts))
    }

    /// Without `counts`, the marked requests that need them are refused.
    pub(crate) fn finish_subscriber_lookup(
        &mut self,
        slot: Slot,
        counts: Option<SubscriberCounts>,
    ) {
        self.subscriber_lookups
            .results
            .insert(slot, counts.map_or(Lookup::Failed, Lookup::Counted));
        self.replicas.on_unlocked(self.replicas.slot_index(slot));
    }

    /// Executes a marked request with the result of its slot's lookup.
    #[cold]
    pub(super) fn execute_with_subscriber_counts(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let slot = work.head.slot;
        match self.subscriber_lookups.results.remove(&slot) {
            Some(Lookup::Counted(counts)) => self.scripts.subscribers = counts,
            Some(Lookup::Failed) => self.subscriber_lookups.has_failed_for_request = true,
            Some(Lookup::Unfinished) | None => {}
        }
        self.execute(env, slot_index, work, requester);
        let counts = std::mem::take(&mut self.scripts.subscribers);
        let has_failed = std::mem::take(&mut self.subscriber_lookups.has_failed_for_request);
        if self.local_slots[slot_index].has_held_requests() {
            let result = if has_failed { Lookup::Failed } else { Lookup::Counted(counts) };
            self.subscriber_lookups.results.entry(slot).or_insert(result);
        }
    }

    /// Frees the results for which no request waits any more.
    pub(crate) fn free_subscriber_counts(&mut self) {
        let Self { replicas, subscriber_lookups, .. } = self;
        subscriber_lookups.results.retain(|slot, result| {
            matches!(result, Lookup::Unfinished)
                || replicas.local_slots[replicas.slot_index(*slot)].has_held_requests()
        });
    }
}
