//! The queue in which the answers to [direct requests](super::forwarding::direct) wait for their
//! sender: a task, or a state machine that reads the queue in each turn.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use smallvec::SmallVec;

use super::task_runner::queue::TaskQueue;
use crate::shard::mesh::shard_request::TaskId;

/// An answer to a direct request, or the notice of its loss.
#[derive(Debug)]
pub(crate) struct DirectAnswer {
    /// The number that the sender has chosen to find its state, such as an index.
    pub(crate) tag: u64,
    pub(crate) request: u64,
    /// The answer in RESP; `None` if the request was lost.
    pub(crate) reply: Option<SmallVec<[u8; 16]>>,
}

/// A handle to one queue. Each unanswered request has a clone of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inbox(Arc<(Option<TaskId>, Mutex<VecDeque<DirectAnswer>>)>);

impl Inbox {
    /// An inbox whose answers resume `task`.
    pub(crate) fn of_task(task: TaskId) -> Self {
        Self(Arc::new((Some(task), Mutex::default())))
    }

    fn answers(&self) -> MutexGuard<'_, VecDeque<DirectAnswer>> {
        self.0.1.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, tasks: &mut TaskQueue, answer: DirectAnswer) {
        self.answers().push_back(answer);
        self.0.0.inspect(|task| tasks.wake(*task));
    }

    /// Removes and returns the answers, oldest first.
    pub(crate) fn take(&self) -> VecDeque<DirectAnswer> {
        std::mem::take(&mut self.answers())
    }

    pub(crate) fn has_answers(&self) -> bool {
        !self.answers().is_empty()
    }
}
