//! The queues of blocked clients at a leader.
//!
//! A leader never pops for a waiter. It wakes as many waiters as the key has elements, the oldest
//! first, and reserves the elements until their shards send a take. So a wake needs no commit, and
//! an idle waiter has no write in flight when its leader fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use piccolo_command::blocking::Awaited;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_store::Tables;
use piccolo_store::keyspace::Key;
use smallvec::SmallVec;

use super::{ByKey, RequestKey, has_slot, remove_key};
use crate::shard::context::Context;

/// How long elements stay reserved for a woken waiter. Then the next waiter is woken too.
const RESERVATION_TIME: Duration = Duration::from_millis(100);

/// A key, and the id or the group for which it is awaited.
#[derive(Debug)]
pub(super) struct AwaitedKey {
    pub(super) key: Box<[u8]>,
    pub(super) operand: Box<[u8]>,
}

/// The arguments of WAIT.
#[derive(Debug)]
pub(super) struct WaitRequest {
    pub(super) slot: Slot,
    pub(super) database: Database,
    pub(super) awaited: Awaited,
    /// When the client blocked, in microseconds of this node's clock. That may be before this node
    /// started, if the client has waited at an earlier leader.
    pub(super) since: i64,
    /// The most elements that the client takes.
    pub(super) count: usize,
    pub(super) keys: SmallVec<[AwaitedKey; 1]>,
}

#[derive(Debug)]
struct Waiter {
    request: WaitRequest,
    /// Once woken: the index of the key, and the number of its elements that are reserved.
    reservation: Option<(usize, usize)>,
}

/// The waiters that await the same thing in one key.
#[derive(Debug, Default)]
struct Queue {
    /// Those that are not woken yet, the oldest first.
    waiting: BTreeSet<(i64, RequestKey)>,
    reserved: usize,
    woken: usize,
}

type Queues = BTreeMap<(Awaited, Box<[u8]>), Queue>;

/// All waiters at one shard.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    by_request: BTreeMap<RequestKey, Waiter>,
    queues: ByKey<Queues>,
    /// Keys that may have elements for their waiters.
    changed: BTreeSet<(Slot, Database, Box<[u8]>)>,
    /// When each reservation ends, in order.
    reservations: VecDeque<(Moment, RequestKey)>,
}

impl Waiters {
    pub(super) fn has_slot(&self, slot: Slot) -> bool {
        has_slot(&self.queues, slot)
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.queues.keys().map(|(slot, _)| *slot)
    }

    pub(super) fn has_changed_keys(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(super) fn insert(&mut self, id: RequestKey, request: WaitRequest) {
        let WaitRequest { slot, database, awaited, since, .. } = request;
        for AwaitedKey { key, operand } in &request.keys {
            let queues = self.queues.entry((slot, database)).or_default();
            let queue = queues.entry(key.clone()).or_default().entry((awaited, operand.clone()));
            queue.or_default().waiting.insert((since, id));
            self.changed.insert((slot, database, key.clone()));
        }
        self.by_request.insert(id, Waiter { request, reservation: None });
    }

    /// Removes a waiter. Elements that were reserved for it go to the next waiter.
    pub(super) fn remove(&mut self, id: RequestKey) {
        let Some(Waiter { request, reservation }) = self.by_request.remove(&id) else { return };
        let Some((index, count)) = reservation else {
            return leave_queues(&mut self.queues, id, &request);
        };
        edit_queue(&mut self.queues, &request, index, |queue| {
            (queue.reserved, queue.woken) = (queue.reserved - count, queue.woken - 1);
        });
        self.mark_changed(request.slot, request.database, &request.keys[index].key);
    }

    pub(super) fn mark_changed(&mut self, slot: Slot, database: Database, key: &[u8]) {
        if self.queues.get(&(slot, database)).is_some_and(|keys| keys.contains_key(key)) {
            self.changed.insert((slot, database, key.into()));
        }
    }

    pub(super) fn mark_all_changed(&mut self, slot: Slot, database: Database) {
        let keys = self.queues.get(&(slot, database)).into_iter().flat_map(BTreeMap::keys);
        self.changed.extend(keys.map(|key| (slot, database, key.clone())));
    }

    /// The number of a list's or sorted set's elements that are reserved for woken waiters.
    pub(crate) fn reserved(&self, at: (Slot, Database), key: &[u8], awaited: Awaited) -> usize {
        let queue = || self.queues.get(&at)?.get(key)?.get(&(awaited, Box::default()));
        queue().map_or(0, |queue| queue.reserved)
    }

    /// A woken waiter whose take has not arrived in time.
    pub(super) fn overdue_reservation(&mut self, now: Moment) -> Option<RequestKey> {
        self.reservations.pop_front_if(|(until, _)| *until <= now).map(|(_, id)| id)
    }

    /// Calls `wake` for each waiter for which a changed key has elements that are not reserved.
    pub(super) fn wake<'t>(
        &mut self,
        context: &Context,
        tables_of: impl Fn(Slot) -> &'t Tables,
        mut wake: impl FnMut(RequestKey),
    ) {
        while let Some((slot, database, key)) = self.changed.pop_first() {
            let hashed = Key { bytes: &key, hash: context.hasher.hash(&key) };
            let value = tables_of(slot).live_collection(database, hashed, context.now.wall);
            let queues = self.queues.get_mut(&(slot, database)).and_then(|it| it.get_mut(&key));
            let mut woken = SmallVec::<[RequestKey; 2]>::new();
            for ((awaited, operand), queue) in queues.into_iter().flatten() {
                let available = awaited.available(operand, value);
                while available > queue.reserved
                    && let Some((_, id)) = queue.waiting.pop_first()
                {
                    let waiter = self.by_request.get_mut(&id).filter(|it| it.reservation.is_none());
                    let Some(Waiter { request, reservation }) = waiter else { continue };
                    let is_this = |it: &AwaitedKey| it.key == key && it.operand == *operand;
                    let index = request.keys.iter().position(is_this).unwrap_or_default();
                    let left = if available == usize::MAX { 0 } else { available - queue.reserved };
                    let count = request.count.min(left);
                    *reservation = Some((index, count));
                    (queue.reserved, queue.woken) = (queue.reserved + count, queue.woken + 1);
                    woken.push(id);
                }
            }
            for id in woken {
                leave_queues(&mut self.queues, id, &self.by_request[&id].request);
                self.reservations.push_back((context.now.moment + RESERVATION_TIME, id));
                wake(id);
            }
        }
    }
}

fn leave_queues(queues: &mut ByKey<Queues>, id: RequestKey, request: &WaitRequest) {
    for index in 0..request.keys.len() {
        edit_queue(queues, request, index, |queue| _ = queue.waiting.remove(&(request.since, id)));
    }
}

/// Edits the queue of the request's key with this index, and removes the queue if it is then unused.
fn edit_queue(
    all: &mut ByKey<Queues>,
    request: &WaitRequest,
    index: usize,
    edit: impl FnOnce(&mut Queue),
) {
    let (AwaitedKey { key, operand }, at) =
        (&request.keys[index], (request.slot, request.database));
    let Some(queues) = all.get_mut(&at).and_then(|keys| keys.get_mut(key)) else { return };
    let name = (request.awaited, operand.clone());
    let Some(queue) = queues.get_mut(&name) else { return };
    edit(queue);
    if queue.waiting.is_empty() && queue.woken == 0 {
        queues.remove(&name);
    }
    if queues.is_empty() {
        remove_key(all, request.slot, request.database, key);
    }
}
