//! Keeps the clients of one shard that are in no [round](super::rounds) from competing for the same
//! element.
//!
//! Clients that peek together all find the same first key. If all tried it, and then the next one,
//! the takes would grow with the square of their number. So a client *claims* the elements of its
//! take, and others subtract the claims that are newer than their peek. A client that skips a key
//! for that reason waits for those claims and peeks again, so such clients pop one after another.

use std::collections::{BTreeMap, VecDeque};

use crate::shard::mesh::shard_request::TaskId;
use crate::shard::runtime::task_runner::queue::TaskQueue;

/// Older claims are forgotten, which can only cost an empty take.
const CLAIMS_MAX: usize = 4096;

/// The hash of some keys, and the claim's number.
pub(super) type ClaimId = (u64, u64);

/// The recent claims of one shard.
#[derive(Debug, Default)]
pub(super) struct Claims {
    pub(super) next_number: u64,
    /// The number of elements in each claim.
    counts: BTreeMap<ClaimId, usize>,
    oldest_first: VecDeque<ClaimId>,
    /// The claims whose takes are unanswered, with the tasks that wait for them.
    open: BTreeMap<ClaimId, Vec<TaskId>>,
}

impl Claims {
    pub(super) fn add(&mut self, keys: u64, count: usize) -> ClaimId {
        let id = (keys, self.next_number);
        self.next_number += 1;
        if self.oldest_first.len() == CLAIMS_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.counts.remove(&oldest);
        }
        self.oldest_first.push_back(id);
        self.counts.insert(id, count);
        self.open.insert(id, Vec::new());
        id
    }

    /// The claims on some keys from this id on, with their counts.
    pub(super) fn since(&self, first: ClaimId) -> impl Iterator<Item = (ClaimId, usize)> {
        self.counts.range(first..=(first.0, u64::MAX)).map(|(id, count)| (*id, *count))
    }

    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The number of open claims on some keys before this id.
    pub(super) fn open_before(&self, id: ClaimId) -> usize {
        self.open.range((id.0, 0)..id).count()
    }

    /// Ends a claim whose take is answered. It still counts if the take was executed.
    pub(super) fn close(&mut self, tasks: &mut TaskQueue, id: ClaimId, was_executed: bool) {
        debug_assert!(self.open.contains_key(&id), "a claim is closed once");
        self.open.remove(&id).into_iter().flatten().for_each(|task| tasks.wake(task));
        if !was_executed {
            self.counts.remove(&id);
        }
    }

    /// Whether a claim is open. If so, its end will wake `task`.
    pub(super) fn wake_after(&mut self, id: ClaimId, task: TaskId) -> bool {
        self.open.get_mut(&id).map(|tasks| tasks.push(task)).is_some()
    }
}
