//! Agreement on the cluster's [`Locator`].
//!
//! The locator is chosen together with the cluster's id, and a node learns both at once: from the
//! bootstrap, from a welcome, or from its directory. A node without the feature bit has the plain
//! locator, and is admitted to no cluster with another.

use piccolo_schema::features::LOCATOR;
use piccolo_schema::locator::{Locator, LocatorConflict, LocatorRequest};

use super::{Gossip, LifecyclePhase};
use crate::member::Member;
use crate::protocol::message::Refusal;

/// The protocol version that a node without the feature bit is told to upgrade to. It cannot read
/// a more specific refusal.
pub(super) const VERSION_WITH_LOCATORS: u16 = 2;

impl Gossip {
    /// Lets this node enter any cluster whose locator satisfies `request`, and not only one with
    /// the plain locator. Call this before any input. A node that [resumes](Self::resume) must
    /// request [exactly](LocatorRequest::exactly) the locator that it has stored with its roster.
    pub fn request_locator(&mut self, request: LocatorRequest) {
        self.locator_request = request;
        self.table.put(Member { features: self.me().features | LOCATOR, ..self.me().clone() });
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

    /// Why a newcomer cannot use this cluster's locator, if it cannot.
    pub(super) fn locator_refusal(
        &self,
        newcomer: &Member,
        request: &LocatorRequest,
    ) -> Option<Refusal> {
        request.check(&self.locator).err()?;
        Some(if newcomer.has_locator() {
            Refusal::Locator(self.locator.clone())
        } else {
            Refusal::Version((VERSION_WITH_LOCATORS, VERSION_WITH_LOCATORS))
        })
    }
}
