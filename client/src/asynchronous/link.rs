//! A native connection that tasks share. Callers only queue whole requests, and the link's own
//! task does all I/O, so canceling a caller cannot leave a request or a reply in part.
//!
//! Redis commands use pooled connections: here they would delay other calls.

mod driver;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use piccolo_schema::database::Database;
use piccolo_schema::ids::ClusterId;
use tokio::sync::{Notify, SetOnce, oneshot};
use tokio::task::JoinHandle;

use super::lock;
use crate::call::{Call, Outcome};
use crate::conversation::{Conversation, Unasked};
use crate::error::Error;
use crate::settings::Settings;

/// The result of a call. It closes without one if the link has failed and the call may be retried.
pub(super) type Pending = oneshot::Receiver<Result<Outcome, Error>>;

/// Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct Link {
    shared: Arc<Shared>,
    /// Orders the callers that wait for room, so that small requests do not starve a large one.
    admission: tokio::sync::Mutex<()>,
    task: JoinHandle<()>,
}

#[derive(Debug)]
struct Shared {
    address: String,
    queue: Mutex<Queue>,
    handshake: SetOnce<Result<ClusterId, Error>>,
    /// Set while `queue` is locked, so that no call is queued afterwards.
    failure: OnceLock<Error>,
    /// Wakes the caller that holds `admission`.
    room: Notify,
}

#[derive(Debug)]
struct Queue {
    conversation: Conversation,
    /// One for each unanswered request, in order.
    callers: VecDeque<Caller>,
    /// No call is queued meanwhile, since the output buffer is freed only once all of it is sent.
    is_socket_full: bool,
    driver: Option<Waker>,
}

#[derive(Debug)]
struct Caller {
    is_write: bool,
    result: oneshot::Sender<Result<Outcome, Error>>,
}

impl Link {
    /// Starts to connect in the background.
    pub(super) fn start(address: &str, settings: &Settings) -> Self {
        let shared = Arc::new(Shared {
            address: address.to_owned(),
            queue: Mutex::new(Queue {
                conversation: Conversation::for_user(&settings.user, settings.greeting()),
                callers: VecDeque::new(),
                is_socket_full: false,
                driver: None,
            }),
            handshake: SetOnce::new(),
            failure: OnceLock::new(),
            room: Notify::new(),
        });
        let task = driver::spawn(Arc::clone(&shared), settings.clone());
        Self { shared, admission: tokio::sync::Mutex::new(()), task }
    }

    pub(super) async fn wait_for_handshake(&self) -> Result<(), Error> {
        self.shared.handshake.wait().await.clone().map(drop)
    }

    /// The cluster to which the link was admitted; `None` unless its handshake has succeeded.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.shared.handshake.get()?.as_ref().ok().copied()
    }

    pub(super) fn failure(&self) -> Option<&Error> {
        self.shared.failure.get()
    }

    /// Waits for room, and queues `call`. The handshake must have ended. An error is final.
    pub(super) async fn enqueue(
        &self,
        database: Database,
        call: &Call<'_>,
    ) -> Result<Pending, Error> {
        let _admission = self.admission.lock().await;
        loop {
            if let Some(pending) = self.try_enqueue(database, call)? {
                return Ok(pending);
            }
            self.shared.room.notified().await;
        }
    }

    fn try_enqueue(&self, database: Database, call: &Call<'_>) -> Result<Option<Pending>, Error> {
        let (result, pending) = oneshot::channel();
        let mut queue = lock(&self.shared.queue);
        if self.failure().is_some() {
            return Ok(Some(pending));
        }
        if queue.is_socket_full {
            return Ok(None);
        }
        queue.conversation.select(database);
        match queue.conversation.ask(call.key, call.op) {
            Ok(_) => queue.callers.push_back(Caller { is_write: call.is_write(), result }),
            Err(Unasked::Full { .. } | Unasked::Owing { .. }) => return Ok(None),
            Err(Unasked::TooLong { what, bytes, max }) => {
                return Err(Error::TooLong { what, bytes, max });
            }
        }
        let driver = queue.driver.take();
        drop(queue);
        if let Some(driver) = driver {
            driver.wake();
        }
        Ok(Some(pending))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Shared {
    /// Fails the writes whose outcome is unknown, and releases the other calls for a retry. Only
    /// the first error counts.
    fn fail(&self, error: Error) {
        let queue = &mut *lock(&self.queue);
        let error = self.failure.get_or_init(|| error);
        for (caller, (_, executed)) in queue.callers.drain(..).zip(queue.conversation.lost()) {
            if executed && caller.is_write {
                drop(caller.result.send(Err(Error::Unknown { detail: error.to_string() })));
            }
        }
        drop(self.handshake.set(Err(error.clone())));
        self.room.notify_one();
    }
}
