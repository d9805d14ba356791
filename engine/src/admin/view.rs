//! The status snapshot that the reactor publishes and the admin server reads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use piccolo_admin_api::clock::WrongClock;
use piccolo_admin_api::differences::Difference;
use piccolo_admin_api::locator::SharedSlot;
use piccolo_admin_api::recovery::RecoveryReply;
use piccolo_admin_api::refusal::RefusedNode;
use piccolo_admin_api::service::{ServiceStatus, Unavailable};
use piccolo_admin_api::shortage::Shortage;
use piccolo_admin_api::status::Status;
use piccolo_schema::locator::Locator;

use super::events::{ClusterEventHistory, Event};

/// The latest status of the node, shared between the reactor and the admin server.
///
/// A new status replaces the old one atomically, so a reader never holds up the reactor, and never
/// sees a mix of two.
#[derive(Debug)]
pub struct View {
    published: RwLock<StatusAndEvents>,
    /// `piccolo leave` polls this node, and has not read the outcome yet.
    is_departure_watched: AtomicBool,
    /// Apart from the status, so that a probe needs none.
    unavailable_because: RwLock<Option<Unavailable>>,
}

/// The latest status, and the history of cluster events derived from successive ones. Always
/// consistent, even if a holder of the lock panicked.
#[derive(Debug)]
struct StatusAndEvents {
    status: Arc<Status>,
    events: ClusterEventHistory,
    diagnostics: Diagnostics,
}

/// What the reactor publishes beside [`Status`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Diagnostics {
    pub(crate) refused_nodes: Vec<RefusedNode>,
    pub(crate) security_warnings: Vec<String>,
    pub(crate) shortage: Shortage,
    pub(crate) wrong_clocks: Vec<WrongClock>,
    pub(crate) differences: Vec<Difference>,
    pub(crate) versions: BTreeMap<String, String>,
    /// `None` while the node is in no cluster.
    pub(crate) locator: Option<Locator>,
    pub(crate) service: ServiceStatus,
    pub(crate) shared_slot: Option<SharedSlot>,
}

impl View {
    /// A view that shows `status` until the next one is published.
    pub fn new(status: Status) -> Self {
        let published = RwLock::new(StatusAndEvents {
            status: Arc::new(status),
            events: ClusterEventHistory::default(),
            diagnostics: Diagnostics::default(),
        });
        Self {
            published,
            is_departure_watched: AtomicBool::new(false),
            unavailable_because: RwLock::new(Some(Unavailable::NoCluster)),
        }
    }

    /// Shows `status` from now on, and adds its changes from the previous one to the event history.
    pub fn publish(&self, status: Status) {
        let published = &mut *self.published.write().unwrap_or_else(PoisonError::into_inner);
        published.events.record_changes(&published.status, &status);
        published.status = Arc::new(status);
    }

    /// The effect of removing the dead members. No slot needs that while leaders are elected.
    pub(super) fn recovery_preview(&self) -> RecoveryReply {
        let published = self.published();
        let mut preview = RecoveryReply::of(&published.status);
        if published.diagnostics.service.is_electing {
            (preview.slots_without_majority, preview.slots_without_copy) = (0, 0);
            preview.nodes.clear();
        }
        preview
    }

    /// The latest published status.
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.published().status)
    }

    pub(crate) fn publish_diagnostics(&self, diagnostics: Diagnostics) {
        self.published.write().unwrap_or_else(PoisonError::into_inner).diagnostics = diagnostics;
    }

    pub(crate) fn diagnostics(&self) -> Diagnostics {
        self.published().diagnostics.clone()
    }

    pub(crate) fn set_unavailable_because(&self, reason: Option<Unavailable>) {
        *self.unavailable_because.write().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    pub(super) fn unavailable_because(&self) -> Option<Unavailable> {
        *self.unavailable_because.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a client waits for the outcome of a leave, which it can only read before the exit.
    pub fn is_departure_watched(&self) -> bool {
        self.is_departure_watched.load(Relaxed)
    }

    /// Records that `piccolo leave` is being sent `status`: the departure counts as watched unless
    /// `status` says that it has finished.
    pub(super) fn record_leave_status_poll(&self, status: &Status) {
        let is_final = status.departure.as_ref().is_some_and(|departure| departure.finished);
        self.is_departure_watched.store(!is_final, Relaxed);
    }

    /// The recent events, newest first.
    pub(super) fn events(&self) -> Vec<Event> {
        let published = self.published();
        published.events.events_with_seconds_ago(published.status.uptime_seconds)
    }

    fn published(&self) -> RwLockReadGuard<'_, StatusAndEvents> {
        self.published.read().unwrap_or_else(PoisonError::into_inner)
    }
}
