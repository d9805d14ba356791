//! A shard's view of its peers, published to the other threads of the node.

use std::sync::Mutex;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use piccolo_wal::message::DiskFault;

/// The TCP links between one shard and a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LinkState {
    pub(crate) node: NodeId,
    /// The shard keeps failing to open a link to the peer.
    pub(crate) is_down: bool,
    /// The shard's requests reach the peer through a third node.
    pub(crate) is_relayed: bool,
    /// When the peer's periodic route digests last arrived.
    pub(crate) route_digest_received_at: Moment,
}

/// What a node tells its shards about the disk of a member, which may be the node itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MemberDisk {
    pub(crate) node: NodeId,
    /// It is a durable voter that has not left, and is not leaving, permanently.
    pub(crate) keeps_votes: bool,
    /// It runs, or may return.
    pub(crate) is_expected: bool,
    /// Its release knows no durable voters.
    pub(crate) is_old: bool,
    /// Why its disk makes no new writes durable.
    pub(crate) fault: Option<DiskFault>,
}

/// A list with at most one item for each member, written by one thread.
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

    /// A copy of the items if they differ from `known`, and are not being written.
    pub(crate) fn try_read_changed(&self, known: &[T]) -> Option<Vec<T>>
    where
        T: PartialEq,
    {
        self.0.try_lock().ok().filter(|list| **list != known).map(|list| list.clone())
    }

    /// A copy of the items that were last published.
    pub fn items(&self) -> Vec<T> {
        self.0.lock().map(|list| list.clone()).unwrap_or_default()
    }
}
