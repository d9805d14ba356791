//! With `--cache`, a slot has one replica, and so no voters that could replace its leader. Instead,
//! all nodes agree on a list of *active nodes*, and each serves under a lease on that list.
//! `docs/internals/cache.md` explains the design.

mod membership;
mod replica;

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Mutex, PoisonError};

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

pub(crate) use membership::Membership;
pub(crate) use replica::ListReplica;

/// The number of the list whose only node has created all slots.
pub(crate) const FIRST_LIST_NUMBER: u64 = 1;

/// A node's replica of the list, shared by its threads.
#[derive(Debug)]
pub(crate) struct SharedCache {
    replica: Mutex<ListReplica>,
    /// Copies from the replica, which shards read with each reading of the clock.
    list_number: AtomicU64,
    lease_end: AtomicU64,
}

impl SharedCache {
    pub(crate) fn new(me: NodeId, shards: u16) -> Self {
        Self {
            replica: ListReplica::new(me, shards).into(),
            list_number: 0.into(),
            lease_end: 0.into(),
        }
    }

    pub(crate) fn list_number(&self) -> u64 {
        self.list_number.load(Acquire)
    }

    /// Until when the node may serve its slots.
    pub(crate) fn lease_end(&self) -> Moment {
        Moment(self.lease_end.load(Acquire))
    }

    /// Calls the replica, and publishes its new state.
    pub(crate) fn with_replica<R>(&self, call: impl FnOnce(&mut ListReplica) -> R) -> R {
        let mut replica = self.replica.lock().unwrap_or_else(PoisonError::into_inner);
        let result = call(&mut replica);
        self.lease_end.store(replica.serves_until().0, Release);
        self.list_number.store(replica.list.number, Release);
        result
    }
}
