//! A task: an `async` function, and the mailbox through which it talks to its shard.
//!
//! There is no waker: the shard resumes the function with each [`Event`], and sends the requests
//! that it has made, until it returns its reply.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use piccolo_resp::Reply;
use piccolo_schema::time::{Moment, Now};
use scoped_tls_hkt::scoped_thread_local;

use super::inbox::DirectAnswer;
use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::{SlotRequest, write_reply};

// The mailbox of the running task. A task that awaits another one shares it.
scoped_thread_local!(static mut MAILBOX: Mailbox);

/// What a task waits for.
#[derive(Debug)]
pub(crate) enum Event {
    /// The answer to the request with this `task_part_id`.
    Answer(u32, ReplyResult),
    /// An answer to a direct request.
    Direct(DirectAnswer),
    /// The turn that the task has requested begins.
    Turn,
    /// The client has disconnected, so the reply is not needed.
    Disconnect,
}

/// What becomes of a task whose client disconnects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OnDisconnect {
    /// It is dropped where it waits.
    Cancel,
    /// It runs to its end, as it must if it writes or holds locks.
    Continue,
}

impl OnDisconnect {
    pub(crate) fn continue_if(writes: bool) -> Self {
        if writes { Self::Continue } else { Self::Cancel }
    }
}

/// What a task has done since it was resumed.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) requests: Vec<SlotRequest<'static>>,
    /// When the requests time out at the latest.
    pub(crate) deadline: Option<Moment>,
    /// The task must get [`Event::Turn`] in the shard's next turn.
    pub(crate) needs_next_turn: bool,
    /// The task does not keep its answers, so they do not count as the client's memory.
    pub(crate) drops_answers: bool,
    /// The encoded reply, if the task has ended.
    pub(crate) reply: Option<ReplyResult>,
}

/// What a task and its shard pass to each other.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    now: Now,
    resp3: bool,
    is_client_gone: bool,
    /// The task uses no keys, or checks its client's permissions again before it does.
    has_not_begun: bool,
    /// A subtask runs, whose caller still holds earlier answers.
    is_in_subtask: bool,
    /// The answers of slots and the turns that the task has not taken yet, oldest first.
    pub(super) events: VecDeque<Event>,
    pub(super) direct_answers: Vec<DirectAnswer>,
    /// The number of answers that the task has asked slots for, and not taken yet.
    pub(super) awaited_answer_count: usize,
    pub(super) awaits_turn: bool,
    /// Is added to each deadline that the task sets for its requests.
    pub(super) deadline_extension: Duration,
    pub(super) progress: Progress,
}

/// Accesses the mailbox of the running task. Calls must not be nested.
pub(super) fn with_mailbox<R>(access: impl FnOnce(&mut Mailbox) -> R) -> R {
    MAILBOX.with(access)
}

/// The time at which the running task was resumed.
pub(crate) fn now() -> Now {
    with_mailbox(|mailbox| mailbox.now)
}

pub(crate) fn is_client_gone() -> bool {
    with_mailbox(|mailbox| mailbox.is_client_gone)
}

/// Sets whether the task may read or write without another check of its client's permissions.
pub(crate) fn set_begun(has_begun: bool) {
    with_mailbox(|mailbox| mailbox.has_not_begun = !has_begun);
}

/// Encodes a reply in the client's protocol.
pub(crate) fn reply(write: impl FnOnce(&mut Reply<'_>)) -> Vec<u8> {
    write_reply(with_mailbox(|mailbox| mailbox.resp3), write)
}

/// Frees the queues of events before a long wait.
pub(crate) fn free_event_queue() {
    with_mailbox(|mailbox| {
        mailbox.events.shrink_to_fit();
        mailbox.direct_answers.shrink_to_fit();
    });
}

/// From now on the answers do not count as memory of the client.
pub(crate) fn drop_answers() {
    with_mailbox(|mailbox| mailbox.progress.drops_answers |= !mailbox.is_in_subtask);
}

/// Lets the task's next requests time out at least so much after the deadlines that it sets.
pub(crate) fn extend_deadlines(extension: Duration) {
    with_mailbox(|it| it.deadline_extension = it.deadline_extension.max(extension));
}

type ReplyFuture = Pin<Box<dyn Future<Output = ReplyResult> + Send>>;

/// A running `async` function that returns a reply.
pub(crate) struct Task {
    /// `None` while the function is being resumed.
    running: Option<(ReplyFuture, Box<Mailbox>)>,
    on_disconnect: OnDisconnect,
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.running.as_ref().map(|(_, mailbox)| mailbox).fmt(f)
    }
}

impl Task {
    pub(crate) fn new(
        on_disconnect: OnDisconnect,
        future: impl Future<Output = ReplyResult> + Send + 'static,
    ) -> Self {
        Self { running: Some((Box::pin(future), Box::default())), on_disconnect }
    }

    /// Marks a task for which an administrator's reply need not wait.
    pub(crate) fn without_keys(mut self) -> Self {
        if let Some((_, mailbox)) = &mut self.running {
            mailbox.has_not_begun = true;
        }
        self
    }

    /// Whether it may read or write without another check of its client's permissions.
    pub(crate) fn has_begun(&self) -> bool {
        self.running.as_ref().is_some_and(|(_, mailbox)| !mailbox.has_not_begun)
    }

    /// Moves the function out, so that it can borrow the shard that stores this task.
    pub(super) fn take(&mut self) -> Self {
        Self { running: self.running.take(), on_disconnect: self.on_disconnect }
    }

    pub(crate) fn on_disconnect(&self) -> OnDisconnect {
        self.on_disconnect
    }

    pub(super) fn extend_deadlines(&mut self, extension: Duration) {
        if let Some((_, mailbox)) = &mut self.running {
            MAILBOX.set(mailbox, || extend_deadlines(extension));
        }
    }

    /// Runs a new task as a part of the running one, which keeps its reply.
    pub(crate) async fn run(self) -> ReplyResult {
        let (future, _) = self.running.expect("a task does not run itself");
        with_mailbox(|mailbox| mailbox.is_in_subtask = true);
        let reply = future.await;
        with_mailbox(|mailbox| mailbox.is_in_subtask = false);
        reply
    }

    /// Passes `events` to the function, and runs it until it waits or ends. It starts without an
    /// event, and must not be resumed after its reply.
    pub(crate) fn resume(
        &mut self,
        events: impl IntoIterator<Item = Event>,
        now: Now,
        resp3: bool,
    ) -> Progress {
        let (future, mailbox) = self.running.as_mut().expect("a task does not resume itself");
        (mailbox.now, mailbox.resp3) = (now, resp3);
        for event in events {
            match event {
                Event::Direct(answer) => mailbox.direct_answers.push(answer),
                Event::Disconnect => mailbox.is_client_gone = true,
                Event::Answer(..) | Event::Turn => mailbox.events.push_back(event),
            }
        }
        let context = &mut Context::from_waker(Waker::noop());
        let reply = match MAILBOX.set(mailbox, || future.as_mut().poll(context)) {
            Poll::Ready(reply) => Some(reply),
            Poll::Pending => None,
        };
        let Progress { drops_answers, deadline, .. } = mailbox.progress;
        let next = Progress { deadline, drops_answers, ..Progress::default() };
        let deadline = deadline.map(|it| it + mailbox.deadline_extension);
        Progress { deadline, reply, ..std::mem::replace(&mut mailbox.progress, next) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::runtime::wait;

    #[test]
    fn a_subtask_does_not_release_the_memory_of_its_caller() {
        let task = || {
            Task::new(OnDisconnect::Cancel, async {
                drop_answers();
                wait::for_next_turn().await;
                Ok(Vec::new())
            })
        };
        let drops = |mut it: Task| it.resume(None, Now::default(), false).drops_answers;
        assert!(drops(task()) && !drops(Task::new(OnDisconnect::Cancel, task().run())));
    }
}
