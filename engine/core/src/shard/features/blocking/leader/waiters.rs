//! The queues of blocked clients at a leader.
//!
//! A leader never pops for a waiter. It wakes as many waiters as the key has elements, the oldest
//! first, and reserves the elements until their shards send a take. So a wake needs no commit, and
//! an idle waiter has no write in flight when its leader fails. A wrong wake costs one empty take.
//!
//! A take that arrives before those of older woken waiters is deferred, so that the oldest waiter
//! gets the first element.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use piccolo_command::blocking::Awaited;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::{Moment, UnixMillis};
use piccolo_store::Tables;
use piccolo_store::keyspace::Key;
use slab::Slab;
use smallvec::SmallVec;

use super::holds::{HeldKey, HeldKeys};
use crate::shard::features::messaging::leader::{KeyId, RequestKey};
use crate::shard::mesh::work::{Requester, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::step::AttemptId;
use crate::simulation::Path;

/// How long elements stay reserved for a woken waiter. Then the next waiter is woken too.
const RESERVATION_TIME: Duration = Duration::from_millis(100);

/// One key on which a blocked client waits, and what it waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedKey<'a> {
    pub(crate) id: KeyId,
    pub(crate) key: &'a [u8],
    pub(crate) awaited: Awaited,
    /// The stream id of XREAD, or the consumer group of XREADGROUP; empty for a pop.
    pub(crate) operand: &'a [u8],
}

/// The request of a take that has waited for the takes of older waiters.
#[derive(Debug)]
pub(crate) struct DeferredTake {
    pub(crate) head: SlotRequestHeader,
    pub(crate) body: Vec<u8>,
    pub(crate) requester: Requester,
}

/// A blocked client, as the leader of its keys sees it.
#[derive(Debug, Default)]
struct Waiter {
    /// The WAIT request by which the client's shard is woken.
    request: RequestKey,
    /// When the client blocked, in microseconds of this node's clock. That may be before this node
    /// started, if the client has waited at an earlier leader.
    since: i64,
    /// The most elements that the client takes; once it is woken, those reserved for it.
    count: usize,
    /// The queues in which it waits; once it is woken, only the one that holds its reservation.
    queues: SmallVec<[usize; 2]>,
    /// Set once the waiter is woken: until when elements are reserved for it.
    reserved_until: Option<Moment>,
    /// The keys that it holds once it is woken; until then only its destination. Empty if its
    /// command needs several slots.
    held_keys: SmallVec<[HeldKey; 1]>,
    /// Its take was deferred, so its reservation is renewed once to outlast the older ones.
    needs_renewal: bool,
}

/// The waiters that await the same thing in one key.
#[derive(Debug)]
struct Queue {
    /// The slot, database and hash of the key.
    id: KeyId,
    key: SmallVec<[u8; 32]>,
    /// What its waiters need from the key, such as list elements or stream entries.
    awaited: Awaited,
    /// The stream id of XREAD, or the consumer group of XREADGROUP; empty for a pop.
    operand: Box<[u8]>,
    /// The [`Waiter::since`] and index of each waiter that is not woken yet, oldest first.
    waiting: VecDeque<(i64, usize)>,
    /// The number of the key's elements that are reserved for woken waiters.
    reserved: usize,
    /// The woken waiters that have not popped yet, in the order of waking.
    woken: VecDeque<usize>,
    /// The queue is listed in [`Waiters::changed`].
    is_changed: bool,
    /// When the key may have more elements without a change, as listed in [`Waiters::timers`].
    due_at: Option<UnixMillis>,
}

/// The blocked clients that wait for keys of one shard.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// Every waiter, woken or not, by its index.
    all: Slab<Waiter>,
    queues: Slab<Queue>,
    queues_by_key: BTreeMap<KeyId, SmallVec<[usize; 2]>>,
    /// How many keys in `queues_by_key` have a queue of XREADGROUP.
    group_key_count: usize,
    /// The indices of the queues to examine, because their key may have elements for them.
    changed: Vec<usize>,
    /// The [`Queue::due_at`] and index of each queue that has one.
    timers: BTreeSet<(UnixMillis, usize)>,
    /// When each reservation ends, in order.
    reservations: VecDeque<(Moment, usize)>,
    pub(crate) held_keys: HeldKeys,
    /// At most one for each woken waiter, by its index.
    deferred_takes: BTreeMap<usize, DeferredTake>,
    /// The waiters that were woken for uncommitted elements, each with its batch, and
    /// whether that still waits for its take.
    batches: BTreeMap<usize, (AttemptId, bool)>,
    /// The deferred takes that are to be served now.
    pub(crate) due_takes: VecDeque<DeferredTake>,
}

impl Waiters {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.queues.is_empty() && self.deferred_takes.is_empty()
    }

    /// The requests that wait for a key in this range, and are not woken.
    pub(crate) fn requests_in(&self, keys: RangeInclusive<KeyId>) -> Vec<RequestKey> {
        let queues = self.queues_by_key.range(keys).flat_map(|(_, queues)| queues);
        let waiting = queues.flat_map(|queue| &self.queues[*queue].waiting);
        waiting.map(|(_, waiter)| self.all[*waiter].request).collect()
    }

    pub(crate) fn has_key_in(&self, keys: RangeInclusive<KeyId>) -> bool {
        self.queues_by_key.range(keys).next().is_some()
    }

    /// Whether a waiter for a key in this range would [hold](super::holds) keys once it is woken.
    pub(crate) fn has_holding_waiter_in(&self, keys: RangeInclusive<KeyId>) -> bool {
        self.keys_of_holding_waiters(keys).next().is_some()
    }

    /// The keys in this range that have such a waiter.
    pub(crate) fn keys_of_holding_waiters(
        &self,
        keys: RangeInclusive<KeyId>,
    ) -> impl Iterator<Item = AwaitedKey<'_>> {
        let queues = self.queues_by_key.range(keys).flat_map(|(_, queues)| queues);
        queues.filter_map(|index| {
            let Queue { id, key, awaited, operand, waiting, .. } = &self.queues[*index];
            let holds = waiting.iter().any(|(_, waiter)| !self.all[*waiter].held_keys.is_empty());
            holds.then_some(AwaitedKey { id: *id, key, awaited: *awaited, operand })
        })
    }

    /// The number of keys with waiters, and of those among them with waiters in XREADGROUP.
    pub(crate) fn key_counts(&self) -> (usize, usize) {
        (self.queues_by_key.len(), self.group_key_count)
    }

    /// Whether a queue that is not among its key's queues is the key's only one of XREADGROUP.
    fn is_only_group_queue(&self, id: KeyId, awaited: Awaited) -> bool {
        let others = || self.queues_by_key.get(&id).into_iter().flatten();
        awaited.is_in_group() && !others().any(|queue| self.queues[*queue].awaited.is_in_group())
    }

    /// Whether some queue is marked for the next `wake` to examine.
    pub(crate) fn has_changed_keys(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Adds a waiter that takes up to `count` elements, and returns its index. Only a waiter with a
    /// `destination` [holds](super::holds) keys. The waiter's keys are examined by the next `wake`,
    /// in case a push came between its empty take and its WAIT.
    pub(crate) fn insert<'a>(
        &mut self,
        request: RequestKey,
        since: i64,
        count: usize,
        keys: impl Iterator<Item = AwaitedKey<'a>>,
        destination: Option<HeldKey>,
    ) -> usize {
        let (index, mut queues) = (self.all.vacant_key(), SmallVec::new());
        for key in keys {
            let queue = self.find_queue(key).unwrap_or_else(|| self.add_queue(key));
            let waiting = &mut self.queues[queue].waiting;
            let at = waiting.partition_point(|(other, _)| *other <= since);
            // A command may name a key twice.
            if at == 0 || waiting[at - 1].1 != index {
                waiting.insert(at, (since, index));
                queues.push(queue);
                self.mark_queue_changed(queue);
            }
        }
        let held_keys = destination.into_iter().collect();
        self.all.insert(Waiter { request, since, count, queues, held_keys, ..Waiter::default() })
    }

    fn find_queue(&self, wanted: AwaitedKey<'_>) -> Option<usize> {
        self.queues_by_key.get(&wanted.id)?.iter().copied().find(|queue| {
            let Queue { key, awaited, operand, .. } = &self.queues[*queue];
            (*awaited, &**operand, &**key) == (wanted.awaited, wanted.operand, wanted.key)
        })
    }

    fn add_queue(&mut self, AwaitedKey { id, key, awaited, operand }: AwaitedKey<'_>) -> usize {
        self.group_key_count += usize::from(self.is_only_group_queue(id, awaited));
        let index = self.queues.insert(Queue {
            id,
            key: key.into(),
            awaited,
            operand: operand.into(),
            waiting: VecDeque::new(),
            reserved: 0,
            woken: VecDeque::new(),
            is_changed: false,
            due_at: None,
        });
        self.queues_by_key.entry(id).or_default().push(index);
        index
    }

    fn remove_queue(&mut self, index: usize) {
        debug_assert_eq!(self.queues[index].reserved, 0, "only woken waiters reserve elements");
        self.set_timer(index, None);
        let Queue { id, awaited, .. } = self.queues.remove(index);
        let others = self.queues_by_key.entry(id).or_default();
        others.retain(|other| *other != index);
        if others.is_empty() {
            self.queues_by_key.remove(&id);
        }
        self.group_key_count -= usize::from(self.is_only_group_queue(id, awaited));
    }

    /// Removes a waiter. Elements that were reserved for it go to the next waiter.
    pub(crate) fn remove(&mut self, index: usize) {
        let Waiter { since, count, queues, reserved_until, held_keys, .. } = self.all.remove(index);
        if reserved_until.is_some() {
            self.held_keys.release(&held_keys);
            self.batches.remove(&index);
            self.due_takes.extend(self.deferred_takes.remove(&index));
        }
        for queue in queues {
            if reserved_until.is_some() {
                let Queue { reserved, woken, .. } = &mut self.queues[queue];
                *reserved -= count;
                if let Some(at) = woken.iter().position(|other| *other == index) {
                    woken.remove(at);
                }
                self.due_takes
                    .extend(woken.front().and_then(|waiter| self.deferred_takes.remove(waiter)));
                self.mark_queue_changed(queue);
            } else {
                self.leave_queue(queue, since, index);
            }
        }
    }

    /// Whether the elements that are reserved for a waiter follow those of another.
    pub(super) fn is_behind_another(&self, index: usize) -> bool {
        let Waiter { reserved_until, count, queues, .. } = &self.all[index];
        reserved_until.is_some() && *count > 0 && self.queues[queues[0]].woken[0] != index
    }

    /// Keeps a waiter's take until the older waiters have popped. Returns false if it runs now.
    pub(super) fn defer_take(
        &mut self,
        index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) -> bool {
        let must_wait = self.is_behind_another(index) && !self.deferred_takes.contains_key(&index);
        if must_wait {
            Path::DeferredTake.count();
            let take = DeferredTake { head: work.head, body: work.body.to_vec(), requester };
            self.deferred_takes.insert(index, take);
            self.all[index].needs_renewal = true;
        }
        must_wait
    }

    /// Lets the deferred takes of a slot follow the older ones to its next leader.
    pub(crate) fn release_takes_in(&mut self, slot: Slot) {
        let takes = self.deferred_takes.extract_if(.., |_, take| take.head.slot == slot);
        self.due_takes.extend(takes.map(|(_, take)| take));
    }

    /// Takes a waiter that is not woken out of its queues in one slot.
    pub(crate) fn leave_slot(&mut self, index: usize, slot: Slot) {
        for queue in std::mem::take(&mut self.all[index].queues) {
            if self.queues[queue].id.0 == slot {
                self.leave_queue(queue, self.all[index].since, index);
            } else {
                self.all[index].queues.push(queue);
            }
        }
    }

    /// Takes a waiter out of a queue. An unused queue is removed when it is next examined.
    fn leave_queue(&mut self, queue: usize, since: i64, waiter: usize) {
        let waiting = &mut self.queues[queue].waiting;
        let first = waiting.partition_point(|(other, _)| *other < since);
        if let Some(offset) = waiting.range(first..).position(|(_, other)| *other == waiter) {
            waiting.remove(first + offset);
        }
        if waiting.is_empty() {
            self.mark_queue_changed(queue);
        }
    }

    /// Schedules the queues of these keys to be examined by [`Self::wake`].
    pub(crate) fn mark_changed(&mut self, keys: RangeInclusive<KeyId>) {
        for queue in self.queues_by_key.range(keys).flat_map(|(_, queues)| queues) {
            if !std::mem::replace(&mut self.queues[*queue].is_changed, true) {
                self.changed.push(*queue);
            }
        }
    }

    /// Schedules the queues whose timers have expired to be examined by [`Self::wake`].
    pub(crate) fn mark_due(&mut self, now: UnixMillis) {
        while let Some(&(_, queue)) = self.timers.first().filter(|(due_at, _)| *due_at <= now) {
            self.set_timer(queue, None);
            self.mark_queue_changed(queue);
        }
    }

    fn set_timer(&mut self, queue: usize, due_at: Option<UnixMillis>) {
        if let Some(old) = std::mem::replace(&mut self.queues[queue].due_at, due_at) {
            self.timers.remove(&(old, queue));
        }
        self.timers.extend(due_at.map(|at| (at, queue)));
    }

    fn mark_queue_changed(&mut self, queue: usize) {
        if !std::mem::replace(&mut self.queues[queue].is_changed, true) {
            self.changed.push(queue);
        }
    }

    /// The number of a list's or sorted set's elements that are reserved for woken waiters.
    pub(crate) fn reserved(&self, id: KeyId, key: &[u8], awaited: Awaited) -> usize {
        let queue = self.find_queue(AwaitedKey { id, key, awaited, operand: b"" });
        queue.map_or(0, |queue| self.queues[queue].reserved)
    }

    /// The request of a woken waiter whose take has not arrived in time.
    pub(crate) fn overdue_reservation(
        &mut self,
        now: Moment,
        has_locks: impl Fn(Slot, AttemptId) -> bool,
    ) -> Option<RequestKey> {
        while let Some((until, index)) = self.reservations.pop_front_if(|(until, _)| *until <= now)
        {
            let waiter =
                self.all.get_mut(index).filter(|waiter| waiter.reserved_until == Some(until));
            let Some(waiter) = waiter else { continue };
            // A take cannot finish before the batch that has woken its waiter.
            let (slot, batch) = (self.queues[waiter.queues[0]].id.0, self.batches.get(&index));
            if batch.is_some_and(|(batch, _)| has_locks(slot, *batch)) {
                waiter.needs_renewal = true;
            } else if !std::mem::take(&mut waiter.needs_renewal) {
                return Some(waiter.request);
            }
            waiter.reserved_until = Some(now + RESERVATION_TIME);
            self.reservations.push_back((now + RESERVATION_TIME, index));
        }
        None
    }

    /// Calls `wake` for each waiter for which a changed key has elements that are not reserved.
    pub(crate) fn wake<'t>(
        &mut self,
        now: Moment,
        wall: UnixMillis,
        tables_of: impl Fn(Slot) -> &'t Tables,
        mut wake: impl FnMut(RequestKey, &[u8]),
    ) {
        let mut next = 0;
        // Waking a waiter may add its other queues.
        while let Some(&index) = self.changed.get(next) {
            next += 1;
            let Queue { id: (slot, database, hash), ref key, awaited, ref operand, .. } =
                self.queues[index];
            let value =
                || tables_of(slot).live_collection(database, Key { bytes: key, hash }, wall);
            let has_waiters = !self.queues[index].waiting.is_empty();
            let (available, due_at) =
                if has_waiters { awaited.available(operand, value(), wall) } else { (0, None) };
            self.set_timer(index, due_at);
            while available > self.queues[index].reserved
                && let Some((_, waiter)) = self.queues[index].waiting.pop_front()
            {
                self.hold_keys(waiter, index);
                wake(self.reserve(waiter, index, available, now), &self.queues[index].key);
            }
            let queue = &mut self.queues[index];
            queue.is_changed = false;
            if queue.waiting.is_empty() && queue.woken.is_empty() {
                self.remove_queue(index);
            }
        }
        self.changed.clear();
    }

    /// Wakes a key's oldest waiters for the `available` elements that a batch has not committed
    /// yet, as long as each is the next to pop, and uses no other key.
    pub(crate) fn wake_for_batch(
        &mut self,
        key: AwaitedKey<'_>,
        available: usize,
        batch: AttemptId,
        now: Moment,
    ) -> Vec<RequestKey> {
        let (queue, mut woken) =
            (self.find_queue(key).filter(|queue| self.queues[*queue].reserved == 0), Vec::new());
        while let Some(queue) = queue.filter(|queue| self.queues[*queue].reserved < available)
            && let Some((_, index)) = self.queues[queue].waiting.pop_front_if(|(_, index)| {
                let Waiter { queues, held_keys, .. } = &self.all[*index];
                queues.len() == 1 && held_keys[..] == [(key.id.0, key.id.2)]
            })
        {
            Path::PopInBatch.count();
            self.batches.insert(index, (batch, true));
            self.hold_keys(index, queue);
            woken.push(self.reserve(index, queue, available, now));
        }
        woken
    }

    /// Whether a batch has woken a client of this slot.
    pub(super) fn has_batch_in(&self, slot: Slot) -> bool {
        self.batches.keys().any(|index| self.queues[self.all[*index].queues[0]].id.0 == slot)
    }

    /// The batch that waits for a waiter's take. Only the first call returns it.
    pub(crate) fn take_batch(&mut self, index: usize) -> Option<AttemptId> {
        let (batch, is_waiting) = self.batches.get_mut(&index)?;
        std::mem::take(is_waiting).then_some(*batch)
    }

    pub(super) fn end_reservation_of_batch(&mut self, index: usize) -> bool {
        let Some((_, is_waiting)) = self.batches.get_mut(&index) else { return false };
        *is_waiting = false;
        let Waiter { queues, count, .. } = &mut self.all[index];
        self.queues[queues[0]].reserved -= std::mem::take(count);
        true
    }

    /// Holds the keys on which the reply depends for a waiter that `queue` wakes. A pop does not
    /// reach the keys after that one.
    fn hold_keys(&mut self, index: usize, queue: usize) {
        let Waiter { queues, held_keys, .. } = &mut self.all[index];
        if held_keys.is_empty() {
            return;
        }
        for &other in &*queues {
            let Queue { id: (slot, _, hash), awaited, .. } = self.queues[other];
            if held_keys[0] != (slot, hash) {
                held_keys.push((slot, hash));
            }
            if other == queue && matches!(awaited, Awaited::List | Awaited::SortedSet) {
                break;
            }
        }
        self.held_keys.hold(held_keys);
    }

    /// Reserves elements for a waiter that has left `queue`, and takes it out of its other queues.
    fn reserve(&mut self, index: usize, queue: usize, available: usize, now: Moment) -> RequestKey {
        debug_assert!(self.all[index].reserved_until.is_none(), "a waiter is woken once");
        let (waiter, Queue { reserved, woken, .. }) =
            (&mut self.all[index], &mut self.queues[queue]);
        let left = if available == usize::MAX { 0 } else { available - *reserved };
        (waiter.count, waiter.reserved_until) =
            (waiter.count.min(left), Some(now + RESERVATION_TIME));
        *reserved += waiter.count;
        woken.push_back(index);
        self.reservations.push_back((now + RESERVATION_TIME, index));
        let (request, since) = (waiter.request, waiter.since);
        for other in std::mem::replace(&mut waiter.queues, SmallVec::from_slice(&[queue])) {
            if other != queue {
                self.leave_queue(other, since, index);
            }
        }
        request
    }
}
