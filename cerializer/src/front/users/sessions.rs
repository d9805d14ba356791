//! The bounded table of sessions. Credentials enter it only after a node has accepted them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use subtle::ConstantTimeEq as _;

use super::session::{Session, verify};
use crate::clock::stopwatch;
use crate::credentials::Credentials;
use crate::front::service::Service;
use crate::http::problem::{Kind, Problem};
use crate::upstream::authenticator::Authenticator;
use crate::upstream::cluster::Cluster;
use crate::upstream::connector::SessionId;

/// Maximum sessions. Each has at least one connection to every node that it uses.
pub(in crate::front) const SESSIONS_MAX: usize = 256;

/// Maximum sessions of one user. A `nopass` user could otherwise fill the table.
const SESSIONS_PER_USER_MAX: usize = 4;

/// Maximum idle RESP connections of all sessions together.
const IDLE_CONNECTIONS_MAX: usize = 2 * SESSIONS_MAX;

#[derive(Debug)]
pub(in crate::front) struct Sessions {
    by_user: RefCell<BTreeMap<Vec<u8>, Vec<Rc<Session>>>>,
    last_id: Cell<SessionId>,
    idle_timeout: Duration,
    /// Checks credentials without a session.
    first_checks: Authenticator,
    /// Checks the credentials of sessions, which a flood of wrong passwords must not delay.
    repeated_checks: Rc<Authenticator>,
}

impl Sessions {
    pub(in crate::front) fn new(cluster: &Rc<Cluster>, idle_timeout: Duration) -> Self {
        Self {
            by_user: RefCell::default(),
            last_id: Cell::new(0),
            idle_timeout,
            first_checks: Authenticator::new(Rc::clone(cluster)),
            repeated_checks: Rc::new(Authenticator::new(Rc::clone(cluster))),
        }
    }

    /// The session of `credentials`, if they are valid. A new one has the limits of `gateway`.
    pub(super) async fn log_in(
        &self,
        credentials: &Credentials,
        gateway: &Service,
    ) -> Result<Rc<Session>, Problem> {
        if let Some(session) = self.find(credentials) {
            return session.admit().await.map(|()| session);
        }
        let verified_at = verify(&self.first_checks, credentials).await?;
        if let Some(session) = self.find(credentials) {
            return Ok(session);
        }
        self.make_room(SESSIONS_PER_USER_MAX, "passwords of this user", |user| {
            user == credentials.user
        })?;
        self.make_room(SESSIONS_MAX, "user sessions", |_| true)?;
        self.last_id.update(|id| id + 1);
        let connector =
            gateway.cluster.connector.for_session(self.last_id.get(), credentials.clone());
        let service = gateway.for_connector(connector);
        let session = Session::new(service, Rc::clone(&self.repeated_checks), verified_at);
        self.by_user
            .borrow_mut()
            .entry(credentials.user.clone())
            .or_default()
            .push(Rc::clone(&session));
        Ok(session)
    }

    /// Periodic work: removes idle and closed sessions, and checks the others' timeouts and
    /// credentials.
    pub(in crate::front) fn sweep(&self) {
        let now = stopwatch();
        self.retain(|session| {
            session.is_busy()
                || !session.is_closed() && now < session.used_at.get() + self.idle_timeout
        });
        let idle_connections_max = IDLE_CONNECTIONS_MAX / self.count().max(1);
        for session in self.by_user.borrow().values().flatten() {
            session.service.cluster.check();
            session.service.cluster.idle.shrink_to(idle_connections_max);
            session.renew_if_due(now);
        }
    }

    pub(in crate::front) fn count(&self) -> usize {
        self.by_user.borrow().values().map(Vec::len).sum()
    }

    pub(in crate::front) fn services(&self) -> Vec<Rc<Service>> {
        self.by_user
            .borrow()
            .values()
            .flatten()
            .map(|session| Rc::clone(&session.service))
            .collect()
    }

    fn find(&self, credentials: &Credentials) -> Option<Rc<Session>> {
        let by_user = self.by_user.borrow();
        let mut open =
            by_user.get(&credentials.user)?.iter().filter(|session| !session.is_closed());
        open.find(|session| session.credentials().password.ct_eq(&credentials.password).into())
            .cloned()
    }

    /// If the selected users have `max` sessions, evicts the least recently used idle one.
    fn make_room(
        &self,
        max: usize,
        what: &str,
        is_selected: impl Fn(&[u8]) -> bool,
    ) -> Result<(), Problem> {
        let by_user = self.by_user.borrow();
        let selected = || {
            by_user.iter().filter(|(user, _)| is_selected(user)).flat_map(|(_, sessions)| sessions)
        };
        if selected().count() < max {
            return Ok(());
        }
        let idle = selected().filter(|session| !session.is_busy());
        let evicted = idle.min_by_key(|session| session.used_at.get()).cloned();
        let evicted = evicted
            .ok_or_else(|| Problem::new(Kind::Busy, format!("{max} {what} are in use: retry")))?;
        drop(by_user);
        self.retain(|session| !Rc::ptr_eq(session, &evicted));
        Ok(())
    }

    fn retain(&self, keep: impl Fn(&Rc<Session>) -> bool) {
        self.by_user.borrow_mut().retain(|_, sessions| {
            sessions.retain(&keep);
            !sessions.is_empty()
        });
    }
}
