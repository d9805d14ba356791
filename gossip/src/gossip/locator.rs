//! Agreement on the cluster's [`Locator`].
//!
//! The locator is chosen together with the cluster's id, and a node learns both at once: from the
//! bootstrap, from a welcome, or from its directory.

use piccolo_schema::locator::{Locator, LocatorConflict, LocatorRequest};

use super::{Gossip, LifecyclePhase};

impl Gossip {
    /// Lets this node enter any cluster whose locator satisfies `request`, and not only one with
    /// the plain locator. Call this before any input. A node that [resumes](Self::resume) must
    /// request [exactly](LocatorRequest::exactly) the locator that it has stored with its roster.
    pub fn request_locator(&mut self, request: LocatorRequest) {
        self.locator_request = request;
    }

    /// The locator of the cluster; the plain one before this node has entered it.
    pub fn locator(&self) -> &Locator {
        &self.locator
    }

    /// Set if gossip has stopped because of its request. The process should exit with code 2.
    pub fn locator_conflict(&self) -> Option<&LocatorConflict> {
        self.locator_conflict.as_ref()
    }

    /// Whether `locator` satisfies this node's request. If not, stops this node.
    pub(super) fn accept_locator(&mut self, locator: &Locator) -> bool {
        let Err(conflict) = self.locator_request.check(locator) else { return true };
        (self.phase, self.locator_conflict) = (LifecyclePhase::Stopped, Some(conflict));
        false
    }
}
