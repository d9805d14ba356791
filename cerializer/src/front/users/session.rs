//! The state of one pair of a user name and a password.
//!
//! A node keeps a connection logged in after its user is disabled or gets a new password. So a
//! session verifies its credentials again and again while it is in use.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::clock::stopwatch;
use crate::credentials::Credentials;
use crate::front::errors::problem_from_failure;
use crate::front::service::Service;
use crate::http::problem::{Kind, Problem};
use crate::upstream::authenticator::Authenticator;

/// How long a check of the credentials admits requests.
const CHECK_VALIDITY: Duration = Duration::from_millis(500);

/// The age at which a check is repeated in the background, so that no request waits for it.
const CHECK_RENEWAL_AGE: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Session {
    pub(super) service: Rc<Service>,
    pub(super) used_at: Cell<Duration>,
    authenticator: Rc<Authenticator>,
    /// When the last successful check began.
    verified_at: Cell<Duration>,
    /// Locked during a check. Holds the end and the problem of the last check that got no answer.
    unanswered_check: Mutex<Option<(Duration, Problem)>>,
    /// Whether a background check runs. It holds a reference, but does not count as use.
    is_renewing: Cell<bool>,
    close_reason: RefCell<Option<Problem>>,
}

impl Session {
    pub(super) fn new(
        service: Rc<Service>,
        authenticator: Rc<Authenticator>,
        verified_at: Duration,
    ) -> Rc<Self> {
        Rc::new(Self {
            service,
            used_at: Cell::new(stopwatch()),
            authenticator,
            verified_at: Cell::new(verified_at),
            unanswered_check: Mutex::default(),
            is_renewing: Cell::new(false),
            close_reason: RefCell::default(),
        })
    }

    pub(super) fn credentials(&self) -> &Credentials {
        &self.service.cluster.connector.credentials
    }

    /// Admits a request if the last check is recent, or else if a new one succeeds.
    pub(super) async fn admit(&self) -> Result<(), Problem> {
        let now = stopwatch();
        self.used_at.set(now);
        self.verify_since(now.saturating_sub(CHECK_VALIDITY)).await
    }

    /// Succeeds if a node has accepted the credentials after `oldest`. Concurrent callers share one
    /// check. Closes the session if the node rejects them.
    pub(super) async fn verify_since(&self, oldest: Duration) -> Result<(), Problem> {
        if self.is_verified_since(oldest)? {
            return Ok(());
        }
        let queued_at = stopwatch();
        let mut unanswered = self.unanswered_check.lock().await;
        if self.is_verified_since(oldest)? {
            return Ok(());
        }
        if let Some((_, problem)) = unanswered.as_ref().filter(|(at, _)| *at > queued_at) {
            return Err(problem.clone());
        }
        let verified = verify(&self.authenticator, self.credentials()).await;
        match &verified {
            Ok(started_at) => self.verified_at.set(*started_at),
            Err(problem) if problem.kind == Kind::Unauthorised => self.close(problem.clone()),
            Err(problem) => *unanswered = Some((stopwatch(), problem.clone())),
        }
        verified.map(drop)
    }

    /// Starts a check in the background if the session is in use and the last check is old.
    pub(super) fn renew_if_due(self: &Rc<Self>, now: Duration) {
        if self.is_busy() {
            self.used_at.set(now);
        }
        if now < self.used_at.get() + CHECK_VALIDITY
            && now >= self.verified_at.get() + CHECK_RENEWAL_AGE
            && !self.is_renewing.replace(true)
        {
            let session = Rc::clone(self);
            tokio::task::spawn_local(async move {
                drop(session.verify_since(now).await);
                session.is_renewing.set(false);
            });
        }
    }

    /// Whether a request, an export or an event stream uses the session. `self` must be
    /// the reference in the table of sessions.
    pub(super) fn is_busy(self: &Rc<Self>) -> bool {
        Rc::strong_count(self) > 1 + usize::from(self.is_renewing.get())
            || Rc::strong_count(&self.service) > 1
            || self.service.has_event_streams()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.close_reason.borrow().is_some()
    }

    /// Ends the event streams with `reason`, and closes the connections.
    pub(super) fn close(&self, reason: Problem) {
        self.service.close_event_streams(&reason);
        self.service.cluster.close();
        self.close_reason.replace(Some(reason));
    }

    fn is_verified_since(&self, oldest: Duration) -> Result<bool, Problem> {
        self.close_reason.borrow().clone().map_or(Ok(self.verified_at.get() >= oldest), Err)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.close(Problem::new(Kind::Busy, "the session has ended"));
    }
}

/// Checks `credentials`, and returns when the check began.
pub(super) async fn verify(
    authenticator: &Authenticator,
    credentials: &Credentials,
) -> Result<Duration, Problem> {
    let started_at = stopwatch();
    match Box::pin(authenticator.accepts(credentials)).await {
        Ok(true) => Ok(started_at),
        Ok(false) => Err(Problem::new(
            Kind::Unauthorised,
            "wrong user name or password, or the user is disabled",
        )),
        Err(failure) => Err(problem_from_failure(&failure, false)),
    }
}
