//! The queue of requests from the admin server to the reactor.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use crossbeam_queue::ArrayQueue;
use piccolo_gossip::{LeaveAnswer, LeaveMessage};
use piccolo_schema::ids::NodeId;
use tokio::sync::broadcast;

/// Capacity of the queue. Requests are rare and idempotent, so one would do; a few more cover
/// clients that retry.
pub(crate) const REQUESTS_MAX: usize = 16;

/// A request that falls further behind the answers of other members misses some, and is repeated.
const LEAVE_ANSWERS_MAX: usize = 64;

/// An operation that only the reactor can perform.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Decommission: migrate every slot away, notify the other members, and exit.
    Leave,
    /// As `Leave`, with migrations that do not yield to clients.
    LeaveUrgently,
    CancelLeave,
    /// Pass a message about its leave on to another member.
    SendLeaveMessage(NodeId, LeaveMessage),
    /// Transfer leadership of all slots and exit, as on SIGTERM: this node will be restarted.
    Stop,
    /// Permanently remove the dead member of this name.
    Remove(String),
    /// Permanently remove all these dead members at once, so that slots recover without them.
    Recover(Vec<String>),
    /// Pause (`true`) or resume rebalancing in the whole cluster. Migrations that protect keys from
    /// loss are never paused.
    PauseMoves(bool),
}

/// The bounded queue from the admin server to the reactor. Each push wakes the reactor.
pub(crate) struct Requests {
    queue: ArrayQueue<Request>,
    /// The node was told to stop, which the status of a leaving node does not show.
    is_stopping: AtomicBool,
    /// The answers to `SendLeaveMessage`, and their senders.
    leave_answers: broadcast::Sender<(NodeId, LeaveAnswer)>,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl Requests {
    /// An empty queue; `wake` must wake the reactor.
    pub(crate) fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            queue: ArrayQueue::new(REQUESTS_MAX),
            is_stopping: false.into(),
            leave_answers: broadcast::Sender::new(LEAVE_ANSWERS_MAX),
            wake: Box::new(wake),
        }
    }

    /// Adds a request and wakes the reactor. Returns it if [`REQUESTS_MAX`] are queued already.
    pub(crate) fn push(&self, request: Request) -> Result<(), Request> {
        self.queue.push(request).inspect(|()| (self.wake)())
    }

    pub(super) fn wake_reactor(&self) {
        (self.wake)();
    }

    pub(super) fn subscribe_to_leave_answers(&self) -> broadcast::Receiver<(NodeId, LeaveAnswer)> {
        self.leave_answers.subscribe()
    }

    /// Passes a member's answer to the requests that wait, if there are any.
    pub(crate) fn on_leave_answer(&self, from: NodeId, answer: LeaveAnswer) {
        drop(self.leave_answers.send((from, answer)));
    }

    /// Records that the node will exit, so that its leave can no longer be canceled.
    pub(crate) fn on_stop(&self) {
        self.is_stopping.store(true, SeqCst);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(SeqCst)
    }

    pub(crate) fn pop(&self) -> Option<Request> {
        self.queue.pop()
    }
}

impl fmt::Debug for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").field("waiting", &self.queue.len()).finish_non_exhaustive()
    }
}
