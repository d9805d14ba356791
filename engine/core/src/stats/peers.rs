//! A shard's view of its peers, published to the other threads of the node.

use std::sync::Mutex;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

/// The TCP links between one shard and a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LinkState {
    pub(crate) node: NodeId,
    /// The shard keeps failing to open a link to the peer.
    pub(crate) is_down: bool,
    /// When the peer's periodic route digests last arrived.
    pub(crate) route_digest_received_at: Moment,
}

/// A list with at most one item for each peer, written by a shard.
#[derive(Debug)]
pub struct PeerList<T>(Mutex<Vec<T>>);

impl<T> Default for PeerList<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Copy> PeerList<T> {
    /// Replaces the items. Returns false if the list is being read: a shard never blocks.
    pub(crate) fn try_publish(&self, items: impl Iterator<Item = T>) -> bool {
        let Ok(mut list) = self.0.try_lock() else { return false };
        list.clear();
        list.extend(items);
        true
    }

    /// A copy of the items that were last published.
    pub fn items(&self) -> Vec<T> {
        self.0.lock().map(|list| list.clone()).unwrap_or_default()
    }
}
