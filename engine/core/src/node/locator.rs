//! Passes the cluster's [`Locator`] from gossip to the shards.

use piccolo_schema::locator::{Locator, LocatorConflict, LocatorRequest};

use super::Node;
use crate::shard::SharedCounters;

impl Node {
    /// Lets the node enter any cluster that satisfies `request`, and not only one with the plain
    /// locator. `stored` is the locator in its directory, which wins. Call it before any input.
    ///
    /// The driver must store [`Self::locator`] with each roster, and exit on a
    /// [`Self::locator_conflict`]. It must also call [`Self::set_users`], which keeps clients
    /// waiting until the locator is known.
    pub fn request_locator(
        &mut self,
        request: &LocatorRequest,
        stored: Option<&Locator>,
        shards: &[SharedCounters],
    ) {
        self.gossip
            .request_locator(stored.map_or_else(|| request.clone(), LocatorRequest::exactly));
        self.shared_locator = shards[0].locator.clone();
    }

    /// The cluster's locator; `None` while there is no cluster.
    pub fn locator(&self) -> Option<&Locator> {
        self.shared_locator.get()
    }

    /// Set if the node has stopped, because its cluster does not satisfy its request.
    pub fn locator_conflict(&self) -> Option<&LocatorConflict> {
        self.gossip.locator_conflict()
    }

    pub(super) fn publish_locator(&self) {
        self.shared_locator.get_or_init(|| self.gossip.locator().clone());
    }
}
