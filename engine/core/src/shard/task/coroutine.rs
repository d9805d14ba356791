//! A task that is written as an `async` function, for work with many dependent rounds of requests.
//!
//! There is no runtime and no waker. The future is polled when all its requests are answered.

use std::collections::BTreeSet;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use piccolo_command::function::{Catalog, NO_LEASE_ERROR, NoLease, SharedCatalog};
use piccolo_schema::database::Database;
use piccolo_schema::time::Now;

use super::Task;
use super::migrate::target::TargetCall;
use super::slot_request::SlotRequest;

/// The most requests in flight at once, so that the slots' other clients are served in between.
const REQUESTS_IN_FLIGHT_MAX: usize = 2048;

/// The keys that scripts have passed to read-only commands, each with its database.
pub(crate) type ReadKeys = BTreeSet<(Database, Vec<u8>)>;

/// What a coroutine and its shard pass to each other.
#[derive(Debug, Default)]
struct Mailbox {
    now: Now,
    unsent_requests: Vec<SlotRequest<'static>>,
    /// The answers to the current batch of requests, in their order; empty until they arrive.
    answers: Vec<Vec<u8>>,
    unanswered_count: usize,
    /// The coroutine has yielded, and must be polled in the next turn without any answer.
    awaits_next_turn: bool,
    /// Answers do not count as the client's memory.
    drops_answers: bool,
    /// New coroutines that the shard is to start.
    spawned: Vec<Coroutine>,
    /// Keys that the shard is to track for the client.
    keys_to_track: ReadKeys,
    /// The coroutine waits for the shard's lease on the function libraries.
    awaits_libraries: bool,
    target_call: Option<Box<TargetCall>>,
}

/// A coroutine's access to its shard. Only that shard's thread uses it: the mutex merely lets a
/// shard move between threads.
#[derive(Clone, Debug, Default)]
pub(super) struct Io(Arc<Mutex<Mailbox>>);

impl Io {
    fn mailbox(&self) -> MutexGuard<'_, Mailbox> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn now(&self) -> Now {
        self.mailbox().now
    }

    /// Sends requests to the leaders of their slots, and returns the answers in the same order.
    pub(super) async fn send_all(&self, requests: Vec<SlotRequest<'static>>) -> Vec<Vec<u8>> {
        let (mut answers, mut requests) =
            (Vec::with_capacity(requests.len()), requests.into_iter());
        while requests.len() > 0 {
            {
                let mailbox = &mut *self.mailbox();
                let numbered = (0..).zip(requests.by_ref().take(REQUESTS_IN_FLIGHT_MAX));
                mailbox.unsent_requests = numbered
                    .map(|(task_part_id, request)| SlotRequest { task_part_id, ..request })
                    .collect();
                mailbox.unanswered_count = mailbox.unsent_requests.len();
                mailbox.answers.resize(mailbox.unanswered_count, Vec::new());
            }
            suspend().await;
            answers.append(&mut self.mailbox().answers);
        }
        answers
    }

    pub(super) async fn send(&self, request: SlotRequest<'static>) -> Vec<u8> {
        self.send_all(vec![request]).await.pop().unwrap_or_default()
    }

    /// Has the shard track these keys for the client. Its TRACK requests precede all later
    /// requests of this coroutine.
    pub(super) async fn track(&self, keys: ReadKeys) {
        if keys.is_empty() {
            return;
        }
        self.mailbox().keys_to_track = keys;
        self.wait_for_shard().await;
    }

    /// Waits until the shard has a lease on its function libraries, and reads them.
    pub(super) async fn with_libraries<R>(
        &self,
        libraries: &SharedCatalog,
        read: impl FnOnce(&Catalog) -> R,
    ) -> Result<R, &'static str> {
        loop {
            match libraries.lock().current(self.now().moment) {
                Ok(catalog) => return Ok(read(catalog)),
                Err(NoLease::TimedOut) => return Err(NO_LEASE_ERROR),
                Err(NoLease::Pending) => self.mailbox().awaits_libraries = true,
            }
            self.wait_for_shard().await;
        }
    }

    /// Uses one of the shard's connections for MIGRATE, and returns the target's replies, if any.
    pub(super) async fn call_target(&self, call: TargetCall) -> Vec<u8> {
        self.mailbox().target_call = Some(Box::new(call));
        self.wait_for_shard().await
    }

    /// Waits for an answer to part 0.
    async fn wait_for_shard(&self) -> Vec<u8> {
        {
            let mailbox = &mut *self.mailbox();
            mailbox.unanswered_count = 1;
            mailbox.answers.push(Vec::new());
        }
        suspend().await;
        self.mailbox().answers.pop().unwrap_or_default()
    }

    /// Lets the shard serve other clients, and read its clock.
    pub(super) async fn yield_turn(&self) {
        self.mailbox().awaits_next_turn = true;
        suspend().await;
    }

    /// Starts a coroutine whose result nobody waits for.
    pub(super) fn spawn(&self, coroutine: Coroutine) {
        self.mailbox().spawned.push(coroutine);
    }

    /// From now on the answers do not count as memory of the client: a script consumes them.
    pub(super) fn drop_answers(&self) {
        self.mailbox().drops_answers = true;
    }

    /// The next requests of a task that this coroutine runs; `None` once that task is done.
    pub(super) async fn next_requests_of(
        &self,
        task: &mut Task,
    ) -> Option<Vec<SlotRequest<'static>>> {
        loop {
            let requests = task.poll();
            if task.is_done() || !requests.is_empty() {
                return Some(requests).filter(|_| !task.is_done());
            }
            self.yield_turn().await;
            task.begin_turn();
        }
    }
}

/// Returns to the shard once.
async fn suspend() {
    let mut was_suspended = false;
    poll_fn(|_| {
        if std::mem::replace(&mut was_suspended, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// A running `async` function that returns a reply.
pub(crate) struct Coroutine {
    future: Pin<Box<dyn Future<Output = Vec<u8>> + Send>>,
    io: Io,
    /// The encoded reply that the function has returned; `None` while it runs.
    reply: Option<Vec<u8>>,
    /// The database that a queued SELECT switches to if the transaction executes.
    pub(crate) database_to_select: Option<Database>,
}

impl fmt::Debug for Coroutine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Coroutine").field("io", &self.io).finish_non_exhaustive()
    }
}

impl Coroutine {
    pub(super) fn new<F>(start: impl FnOnce(Io) -> F) -> Self
    where
        F: Future<Output = Vec<u8>> + Send + 'static,
    {
        let io = Io::default();
        Self { future: Box::pin(start(io.clone())), io, reply: None, database_to_select: None }
    }

    /// Sets the time that the coroutine sees. Call before each poll.
    pub(crate) fn set_now(&mut self, now: Now) {
        self.io.mailbox().now = now;
    }

    /// Resumes the function if all its requests are answered, and returns its new requests.
    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        if self.reply.is_some() || self.io.mailbox().unanswered_count > 0 {
            return Vec::new();
        }
        if let Poll::Ready(reply) =
            self.future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            self.reply = Some(reply);
        }
        std::mem::take(&mut self.io.mailbox().unsent_requests)
    }

    pub(crate) fn on_answer(&mut self, part: u32, answer: Vec<u8>) {
        let mut mailbox = self.io.mailbox();
        mailbox.answers[part as usize] = answer;
        mailbox.unanswered_count -= 1;
    }

    /// Whether it has yielded until the next turn. Clears that flag.
    pub(super) fn needs_next_turn(&mut self) -> bool {
        std::mem::take(&mut self.io.mailbox().awaits_next_turn)
    }

    /// Whether its answers count as the client's memory: false once a script consumes them.
    pub(super) fn keeps_answers(&self) -> bool {
        !self.io.mailbox().drops_answers
    }

    /// The coroutines that it has started since the last call.
    pub(crate) fn take_spawned(&mut self) -> Vec<Self> {
        std::mem::take(&mut self.io.mailbox().spawned)
    }

    /// The keys that it wants tracked. It continues after an answer to its part 0.
    pub(crate) fn take_keys_to_track(&mut self) -> ReadKeys {
        std::mem::take(&mut self.io.mailbox().keys_to_track)
    }

    /// Whether it has begun to wait for the lease. It continues after an answer to its part 0.
    pub(crate) fn take_awaits_libraries(&mut self) -> bool {
        std::mem::take(&mut self.io.mailbox().awaits_libraries)
    }

    /// Its new use of a connection for MIGRATE. It continues after an answer to its part 0.
    pub(crate) fn take_target_call(&mut self) -> Option<Box<TargetCall>> {
        self.io.mailbox().target_call.take()
    }

    pub(super) fn is_done(&self) -> bool {
        self.reply.is_some()
    }

    pub(super) fn take_reply(&mut self) -> Vec<u8> {
        self.reply.as_mut().map(std::mem::take).unwrap_or_default()
    }
}
