//! What the reactor publishes and the admin listener reads.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use super::events::{Event, Events};
use super::status::Status;

/// What the admin listener shows.
///
/// A new status replaces the old one as a whole, so that a reader holds up nobody and never sees
/// half of each.
#[derive(Debug)]
pub struct View {
    shown: RwLock<Shown>,
    /// `piccolo leave` polls this node, and has not read the outcome yet.
    is_departure_watched: AtomicBool,
}

/// Whole at every moment, even if a holder of the lock panicked.
#[derive(Debug)]
struct Shown {
    status: Arc<Status>,
    events: Events,
}

impl View {
    /// A view that shows `status` until the next one is published.
    pub fn new(status: Status) -> Self {
        let shown = RwLock::new(Shown { status: Arc::new(status), events: Events::default() });
        Self { shown, is_departure_watched: AtomicBool::new(false) }
    }

    /// Shows `status` from now on.
    pub fn publish(&self, status: Status) {
        let shown = &mut *self.shown.write().unwrap_or_else(PoisonError::into_inner);
        shown.events.note(&shown.status, &status);
        shown.status = Arc::new(status);
    }

    /// What is shown now.
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.shown().status)
    }

    /// Whether a client waits for the outcome of a leave, which it can only read before the exit.
    pub fn is_departure_watched(&self) -> bool {
        self.is_departure_watched.load(Relaxed)
    }

    /// Notes that such a client is sent `status`.
    pub(super) fn note_watcher(&self, status: &Status) {
        let is_final = status.departure.as_ref().is_some_and(|departure| departure.finished);
        self.is_departure_watched.store(!is_final, Relaxed);
    }

    /// What has changed, the latest first.
    pub(super) fn events(&self) -> Vec<Event> {
        let shown = self.shown();
        shown.events.at(shown.status.uptime_seconds)
    }

    fn shown(&self) -> RwLockReadGuard<'_, Shown> {
        self.shown.read().unwrap_or_else(PoisonError::into_inner)
    }
}
