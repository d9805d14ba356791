//! A shard's peers. A few are searched and flushed one by one; many have an index, and a list of
//! those with output, so that the cost of a turn does not depend on their number.

use std::ops::{Deref, DerefMut};

use piccolo_schema::ids::NodeId;

use super::peer::Peer;
use crate::lease_grants::is_large_cluster;

/// The peers in the order in which they were added.
#[derive(Debug, Default)]
pub(super) struct PeerTable {
    peers: Vec<Peer>,
    /// The index of each peer, sorted by id.
    index_by_id: Vec<(NodeId, usize)>,
    /// In a large cluster, the indices of the peers whose `is_written` is set.
    written: Vec<usize>,
}

impl PeerTable {
    /// Adds or removes peers.
    pub(super) fn edit<R>(&mut self, edit: impl FnOnce(&mut Vec<Peer>) -> R) -> R {
        let was_small = !is_large_cluster(self.peers.len());
        let result = edit(&mut self.peers);
        self.index_by_id = self.peers.iter().map(|peer| peer.id).zip(0..).collect();
        self.index_by_id.sort_unstable();
        self.written = (0..self.peers.len()).filter(|it| self.peers[*it].is_written).collect();
        if was_small {
            self.mark_all_written();
        }
        result
    }

    #[inline]
    pub(super) fn find(&self, id: NodeId) -> Option<&Peer> {
        if is_large_cluster(self.peers.len()) {
            self.peers.get(self.index_of(id)?)
        } else {
            self.peers.iter().find(|peer| peer.id == id)
        }
    }

    /// A peer whose batches are sent at the end of the turn.
    #[inline]
    pub(super) fn find_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        if is_large_cluster(self.peers.len()) {
            Some(self.mark_written(self.index_of(id)?))
        } else {
            self.peers.iter_mut().find(|peer| peer.id == id)
        }
    }

    pub(super) fn mark_all_written(&mut self) {
        for index in 0..self.peers.len() {
            self.mark_written(index);
        }
    }

    /// The index of a peer of a large cluster that may have output.
    pub(super) fn pop_written(&mut self) -> Option<usize> {
        self.written.pop().inspect(|index| self.peers[*index].is_written = false)
    }

    #[inline(never)]
    fn mark_written(&mut self, index: usize) -> &mut Peer {
        let peer = &mut self.peers[index];
        if !std::mem::replace(&mut peer.is_written, true) {
            self.written.push(index);
        }
        peer
    }

    #[inline(never)]
    fn index_of(&self, id: NodeId) -> Option<usize> {
        let at = self.index_by_id.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(self.index_by_id[at].1)
    }
}

impl Deref for PeerTable {
    type Target = [Peer];

    #[inline]
    fn deref(&self) -> &[Peer] {
        &self.peers
    }
}

impl DerefMut for PeerTable {
    #[inline]
    fn deref_mut(&mut self) -> &mut [Peer] {
        &mut self.peers
    }
}
