//! Messages between the shards of a node: one batch per sibling and turn.

pub(crate) mod answers;
pub(crate) mod batch;
pub(crate) mod client_filter;
pub(crate) mod error;
pub(crate) mod shard_request;
pub(crate) mod slot_stats;
pub(crate) mod too_long;
pub(crate) mod work;

use std::sync::Arc;

use piccolo_schema::slot_message::Route;

use answers::AnswerBuffer;
use batch::{MeshBatch, MeshMessages, SPARE_BYTES_MAX, SPARE_ITEMS_MAX};

/// A shard keeps one spare batch for each shard of its node, up to this many.
const SPARE_BATCHES_MAX: usize = 64;

/// A shard's outgoing messages to its siblings, and the answers for its own clients.
#[derive(Debug, Default)]
pub(crate) struct SiblingShardMesh {
    /// This shard's own index in the node.
    index: u16,
    /// Indexed by the sibling's shard index.
    outbound_batch_by_sibling: Vec<Option<MeshBatch>>,
    /// The siblings that have a batch there.
    recipients: Vec<u16>,
    /// The routes for all siblings that are in no batch yet.
    new_routes: Vec<Route>,
    /// Processed batches from siblings, reused as outgoing batches to any sibling.
    spare_batches: Vec<MeshBatch>,
    /// Answers to requests that this shard sent to its own slots.
    answers_to_self: AnswerBuffer,
}

impl SiblingShardMesh {
    /// The mesh of shard `index` in a node with `shards` shards.
    pub(crate) fn new(index: u16, shards: u16) -> Self {
        let outbound_batch_by_sibling = (0..shards).map(|_| None).collect();
        Self { index, outbound_batch_by_sibling, ..Self::default() }
    }

    /// The batch that is sent to a sibling at the end of the turn.
    #[inline]
    pub(crate) fn batch_for(&mut self, sibling: u16) -> &mut MeshMessages {
        debug_assert_ne!(sibling, self.index);
        let start = || start_batch(&mut self.recipients, &mut self.spare_batches, sibling);
        &mut self.outbound_batch_by_sibling[usize::from(sibling)].get_or_insert_with(start).0
    }

    pub(crate) fn sibling_batches(&mut self) -> impl Iterator<Item = &mut MeshMessages> {
        let batches = (0..).zip(&mut self.outbound_batch_by_sibling);
        batches.filter(|(shard, _)| *shard != self.index).map(|(sibling, batch)| {
            let start = || start_batch(&mut self.recipients, &mut self.spare_batches, sibling);
            &mut *batch.get_or_insert_with(start).0
        })
    }

    /// The answers for a shard, which may be this one.
    #[inline]
    pub(crate) fn answers_for(&mut self, shard: u16) -> &mut AnswerBuffer {
        if shard == self.index {
            &mut self.answers_to_self
        } else {
            &mut self.batch_for(shard).answers
        }
    }

    /// Notifies every sibling of a slot's leader.
    pub(crate) fn broadcast_route(&mut self, route: Route) {
        if self.outbound_batch_by_sibling.len() > 1 {
            self.new_routes.push(route);
        }
    }

    /// Sends every sibling a request whose answer is ignored.
    pub(crate) fn broadcast(&mut self, request: &shard_request::ShardRequest) {
        self.sibling_batches().for_each(|batch| batch.shard_requests.push((None, request.clone())));
    }

    /// Sends one sibling a request whose answer is ignored.
    pub(crate) fn notify(&mut self, sibling: u16, request: shard_request::ShardRequest) {
        self.batch_for(sibling).shard_requests.push((None, request));
    }

    /// The siblings for which there may be a batch.
    #[inline]
    pub(crate) fn recipients(&mut self) -> &[u16] {
        if !self.new_routes.is_empty() {
            self.share_new_routes();
        }
        &self.recipients
    }

    #[cold]
    fn share_new_routes(&mut self) {
        let routes: Arc<[Route]> = std::mem::take(&mut self.new_routes).into();
        self.sibling_batches().for_each(|batch| batch.routes.push(Arc::clone(&routes)));
    }

    /// Takes the batch for a sibling, unless it is empty. Earlier recipients keep their places.
    pub(crate) fn take_outbound(&mut self, to: u16) -> Option<MeshBatch> {
        let position = self.recipients().iter().rposition(|sibling| *sibling == to)?;
        self.recipients.swap_remove(position);
        self.outbound_batch_by_sibling[usize::from(to)].take().filter(|batch| !batch.0.is_empty())
    }

    /// Keeps the memory of a processed batch for reuse, unless enough is kept already.
    pub(crate) fn recycle(&mut self, mut batch: MeshBatch) {
        let batches_max = self.outbound_batch_by_sibling.len().min(SPARE_BATCHES_MAX);
        if self.spare_batches.len() < batches_max && batch.0.clear_for_reuse(batches_max) {
            self.spare_batches.push(batch);
        }
    }

    /// Whether this shard's slots have answers for this shard's clients.
    #[inline]
    pub(crate) fn has_own_answers(&self) -> bool {
        !self.answers_to_self.is_empty()
    }

    /// Takes those answers. Pass them to [`Self::recycle_own_answers`] after delivery.
    #[inline]
    pub(crate) fn take_own_answers(&mut self) -> AnswerBuffer {
        std::mem::take(&mut self.answers_to_self)
    }

    /// Clears delivered answers and reuses their buffer, unless it is large or new ones are queued.
    #[inline]
    pub(crate) fn recycle_own_answers(&mut self, mut answers: AnswerBuffer) {
        let (answer_capacity, bytes) = answers.clear();
        if self.answers_to_self.is_empty()
            && answer_capacity <= SPARE_ITEMS_MAX
            && bytes <= SPARE_BYTES_MAX
        {
            self.answers_to_self = answers;
        }
    }
}

#[inline(never)]
fn start_batch(recipients: &mut Vec<u16>, spares: &mut Vec<MeshBatch>, sibling: u16) -> MeshBatch {
    recipients.push(sibling);
    spares.pop().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::shard_request::ShardRequest;
    use super::*;

    #[test]
    fn only_siblings_with_messages_are_recipients() {
        let mut mesh = SiblingShardMesh::new(0, 200);
        for sibling in [150, 7, 150] {
            mesh.notify(sibling, ShardRequest::Evict);
        }
        assert_eq!(mesh.recipients(), [150, 7]);
        assert_eq!(mesh.take_outbound(150).unwrap().0.shard_requests.len(), 2);
        assert!(mesh.take_outbound(150).is_none());
        assert_eq!(mesh.recipients(), [7]);
    }
}
