//! What the reactor publishes and the admin listener reads.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use super::events::{Event, Events};
use super::status::Status;

/// What the admin listener shows.
///
/// A new status replaces the old one as a whole, so that a reader holds up nobody and never sees
/// half of each.
#[derive(Debug)]
pub struct View(RwLock<Shown>);

/// Whole at every moment, even if a holder of the lock panicked.
#[derive(Debug)]
struct Shown {
    status: Arc<Status>,
    events: Events,
}

impl View {
    /// A view that shows `status` until the next one is published.
    pub fn new(status: Status) -> Self {
        Self(RwLock::new(Shown { status: Arc::new(status), events: Events::default() }))
    }

    /// Shows `status` from now on.
    pub fn publish(&self, status: Status) {
        let shown = &mut *self.0.write().unwrap_or_else(PoisonError::into_inner);
        shown.events.note(&shown.status, &status);
        shown.status = Arc::new(status);
    }

    /// What is shown now.
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.shown().status)
    }

    /// What has changed, the latest first.
    pub(super) fn events(&self) -> Vec<Event> {
        let shown = self.shown();
        shown.events.at(shown.status.uptime_seconds)
    }

    fn shown(&self) -> RwLockReadGuard<'_, Shown> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}
