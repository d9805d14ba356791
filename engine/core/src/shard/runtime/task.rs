//! Runs a task's `async` function, and gives it the operations with which it waits.
//!
//! There is no waker: the shard resumes the function with each [`Event`], and sends the requests
//! that it has made, until it returns its reply.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use piccolo_resp::Reply;
use piccolo_schema::link::ReplySource;
use piccolo_schema::time::{Moment, Now};

use crate::shard::protocol::SlotRequest;

/// The most requests that [`Io::call_all`] has in flight, so that the slots' other clients are
/// served in between.
const REQUESTS_IN_FLIGHT_MAX: usize = 2048;

/// What a task waits for.
#[derive(Debug)]
pub(crate) enum Event {
    /// The answer to the request with this `task_part_id`, and who has written it.
    Answer(u32, Vec<u8>, ReplySource),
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
    /// It gets [`Event::Disconnect`] and runs to its end, as it must if it writes or holds locks.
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
    pub(crate) reply: Option<Vec<u8>>,
    pub(crate) reply_source: ReplySource,
}

/// What a task and its shard pass to each other.
#[derive(Debug, Default)]
struct Mailbox {
    now: Now,
    resp3: bool,
    /// The events that the task has not taken yet, oldest first.
    events: VecDeque<Event>,
    /// The number of answers that the task has asked for and not taken yet.
    awaited_answer_count: usize,
    awaits_turn: bool,
    progress: Progress,
}

impl Mailbox {
    /// Takes the oldest wanted event; `None` if there is none, and none was asked for.
    fn take_event(&mut self, is_wanted: impl Fn(&Event) -> bool) -> Poll<Option<Event>> {
        let event = self.events.iter().position(is_wanted).and_then(|at| self.events.remove(at));
        match event {
            Some(Event::Answer(..)) => self.awaited_answer_count -= 1,
            Some(Event::Turn) => self.awaits_turn = false,
            None if self.awaited_answer_count > 0 || self.awaits_turn => return Poll::Pending,
            Some(Event::Disconnect) | None => {}
        }
        Poll::Ready(event)
    }
}

/// A task's access to its shard. Only that shard's thread uses it: the mutex merely lets a shard
/// move between threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Io(Arc<Mutex<Mailbox>>);

impl Io {
    fn mailbox(&self) -> MutexGuard<'_, Mailbox> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn now(&self) -> Now {
        self.mailbox().now
    }

    /// Encodes a reply in the client's protocol.
    pub(crate) fn reply(&self, write: impl FnOnce(&mut Reply<'_>)) -> Vec<u8> {
        let (mut bytes, resp3) = (Vec::new(), self.mailbox().resp3);
        write(&mut Reply::new(&mut bytes, resp3));
        bytes
    }

    /// Sends a request to the leader of its slot, and returns the answer.
    pub(crate) async fn call(&self, request: SlotRequest<'static>) -> Vec<u8> {
        self.call_with_source(request).await.0
    }

    /// As [`Self::call`], and says who has written the answer.
    pub(crate) async fn call_with_source(
        &self,
        request: SlotRequest<'static>,
    ) -> (Vec<u8>, ReplySource) {
        self.send_all([request]);
        let (_, answer, source) = self.take_answer().await.unwrap_or_default();
        (answer, source)
    }

    /// As [`Self::next_answer`], and says who has written the answer.
    pub(crate) async fn take_answer(&self) -> Option<(u32, Vec<u8>, ReplySource)> {
        match poll_fn(|_| self.mailbox().take_event(|it| matches!(it, Event::Answer(..)))).await {
            Some(Event::Answer(part, answer, source)) => Some((part, answer, source)),
            _ => None,
        }
    }

    /// Returns `reply`, as the task's reply that `source` has written.
    pub(crate) fn reply_from(&self, source: ReplySource, reply: Vec<u8>) -> Vec<u8> {
        self.mailbox().progress.reply_source = source;
        reply
    }

    /// Sends requests to the leaders of their slots, and returns the answers in the same order.
    pub(crate) async fn call_all(&self, requests: Vec<SlotRequest<'static>>) -> Vec<Vec<u8>> {
        let mut answers = vec![Vec::new(); requests.len()];
        let mut requests = requests.into_iter();
        for batch in answers.chunks_mut(REQUESTS_IN_FLIGHT_MAX) {
            let numbered = (0..).zip(requests.by_ref().take(batch.len()));
            self.send_all(numbered.map(|(task_part_id, it)| SlotRequest { task_part_id, ..it }));
            while let Some((part, answer)) = self.next_answer().await {
                batch[part as usize] = answer;
            }
        }
        answers
    }

    /// Sends requests without waiting. The task must take all their answers before it makes a call.
    /// The iterator must not use this `Io`, which is locked meanwhile.
    pub(crate) fn send_all(&self, requests: impl IntoIterator<Item = SlotRequest<'static>>) {
        let Mailbox { progress, awaited_answer_count, .. } = &mut *self.mailbox();
        progress.requests.extend(requests.into_iter().inspect(|_| *awaited_answer_count += 1));
    }

    /// The next answer to arrive, with its request's `task_part_id`; `None` after the last.
    pub(crate) async fn next_answer(&self) -> Option<(u32, Vec<u8>)> {
        self.take_answer().await.map(|(part, answer, _)| (part, answer))
    }

    /// The number of requests whose answers the task has not taken yet.
    pub(crate) fn awaited_answer_count(&self) -> usize {
        self.mailbox().awaited_answer_count
    }

    /// Whichever event comes first; `None` if the task awaits neither an answer nor a turn.
    pub(crate) async fn next_event(&self) -> Option<Event> {
        poll_fn(|_| self.mailbox().take_event(|_| true)).await
    }

    /// Resumes a task that this one runs, and waits in its place. Returns its reply once it ends.
    pub(crate) fn resume_subtask(&self, task: &mut Task, event: Option<Event>) -> Option<Vec<u8>> {
        let Mailbox { now, resp3, .. } = *self.mailbox();
        let progress = task.resume(event, now, resp3);
        self.send_all(progress.requests);
        if progress.needs_next_turn {
            self.request_turn();
        }
        progress.reply
    }

    /// Lets the shard serve other clients, and read its clock.
    pub(crate) async fn yield_turn(&self) {
        self.request_turn();
        poll_fn(|_| self.mailbox().take_event(|it| matches!(it, Event::Turn))).await;
    }

    /// Asks for [`Event::Turn`], unless that is done already.
    pub(crate) fn request_turn(&self) {
        let mailbox = &mut *self.mailbox();
        mailbox.progress.needs_next_turn |= !std::mem::replace(&mut mailbox.awaits_turn, true);
    }

    /// Waits for one answer that another part of the shard queues for this task.
    pub(crate) async fn shard_answer(&self) -> Vec<u8> {
        self.expect_answers(1);
        self.next_answer().await.unwrap_or_default().1
    }

    /// Frees the queue of events before a long wait.
    pub(crate) fn free_event_queue(&self) {
        self.mailbox().events.shrink_to_fit();
    }

    /// Announces answers to requests that the shard sends for the task.
    pub(super) fn expect_answers(&self, count: usize) {
        self.mailbox().awaited_answer_count += count;
    }

    /// Sets when the task's next requests time out at the latest. No leader executes them later.
    pub(crate) fn set_deadline(&self, deadline: Option<Moment>) {
        self.mailbox().progress.deadline = deadline;
    }

    /// From now on the answers do not count as memory of the client.
    pub(crate) fn drop_answers(&self) {
        self.mailbox().progress.drops_answers = true;
    }
}

type ReplyFuture = Pin<Box<dyn Future<Output = Vec<u8>> + Send>>;

/// A running `async` function that returns a reply.
pub(crate) struct Task {
    /// `None` while the function is being resumed.
    running: Option<(ReplyFuture, Io)>,
    on_disconnect: OnDisconnect,
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task")
            .field("io", &self.running.as_ref().map(|(_, io)| io))
            .finish_non_exhaustive()
    }
}

impl Task {
    pub(crate) fn new<F>(on_disconnect: OnDisconnect, start: impl FnOnce(Io) -> F) -> Self
    where
        F: Future<Output = Vec<u8>> + Send + 'static,
    {
        let io = Io::default();
        Self { running: Some((Box::pin(start(io.clone())), io)), on_disconnect }
    }

    /// Moves the function out, so that it can borrow the shard that stores this task.
    pub(super) fn take(&mut self) -> Self {
        Self { running: self.running.take(), on_disconnect: self.on_disconnect }
    }

    pub(crate) fn on_disconnect(&self) -> OnDisconnect {
        self.on_disconnect
    }

    /// Passes `events` to the function, and runs it until it waits or ends. It starts without an
    /// event, and must not be resumed after its reply.
    pub(crate) fn resume(
        &mut self,
        events: impl IntoIterator<Item = Event>,
        now: Now,
        resp3: bool,
    ) -> Progress {
        let (future, io) = self.running.as_mut().expect("a task does not resume itself");
        {
            let mailbox = &mut *io.mailbox();
            (mailbox.now, mailbox.resp3) = (now, resp3);
            events.into_iter().for_each(|event| mailbox.events.push_back(event));
        }
        let reply = match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(reply) => Some(reply),
            Poll::Pending => None,
        };
        let progress = &mut io.mailbox().progress;
        let Progress { drops_answers, deadline, .. } = *progress;
        let next = Progress { deadline, drops_answers, ..Progress::default() };
        Progress { reply, ..std::mem::replace(progress, next) }
    }
}
