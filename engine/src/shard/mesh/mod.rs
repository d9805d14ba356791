//! What the shards of a node say to each other: one batch per shard and turn.

pub(crate) mod answers;
pub(crate) mod batch;
pub(crate) mod errand;
pub(crate) mod error;
pub(crate) mod too_long;
pub(crate) mod work;

use piccolo_schema::slot_message::Route;

use answers::Answers;
use batch::{MeshBatch, SPARE_BYTES_MAX, SPARE_HEADS_MAX};

/// What a shard has to say to its siblings, and to its own clients.
#[derive(Debug)]
pub(crate) struct Mesh {
    index: u16,
    /// By the number of the sibling.
    outbound: Vec<MeshBatch>,
    /// Batches of siblings that have been done: what came from one shard goes back to another.
    spare: Vec<MeshBatch>,
    /// To what this shard has asked of its own slots.
    own: Answers,
}

impl Mesh {
    /// That of the shard `index` of so many.
    pub(crate) fn new(index: u16, shards: u16) -> Self {
        let outbound = (0..shards).map(|_| MeshBatch::default()).collect();
        Self { index, outbound, spare: Vec::new(), own: Answers::default() }
    }

    /// What a sibling is told at the end of the turn.
    #[inline]
    pub(crate) fn batch_for(&mut self, sibling: u16) -> &mut MeshBatch {
        debug_assert_ne!(sibling, self.index);
        &mut self.outbound[usize::from(sibling)]
    }

    /// The answers for a shard, which may be this one.
    #[inline]
    pub(crate) fn answers_for(&mut self, shard: u16) -> &mut Answers {
        if shard == self.index { &mut self.own } else { &mut self.batch_for(shard).answers }
    }

    /// Tells every sibling who leads a slot.
    pub(crate) fn tell_route(&mut self, route: Route) {
        let own = self.index;
        for sibling in (0..self.outbound.len() as u16).filter(|shard| *shard != own) {
            self.batch_for(sibling).routes.push(route);
        }
    }

    /// Gives every sibling an errand whose answer nobody waits for.
    pub(crate) fn tell_all(&mut self, errand: &errand::Errand) {
        for (_, batch) in (0..).zip(&mut self.outbound).filter(|(shard, _)| *shard != self.index) {
            batch.errands.push((usize::MAX, errand.clone()));
        }
    }

    /// What is to be said to a sibling, if anything.
    pub(crate) fn take_outbound(&mut self, to: u16) -> Option<MeshBatch> {
        let batch = &mut self.outbound[usize::from(to)];
        let spare = &mut self.spare;
        (!batch.is_empty()).then(|| std::mem::replace(batch, spare.pop().unwrap_or_default()))
    }

    /// Keeps the memory of a batch that is done, unless there is enough of it.
    pub(crate) fn recycle(&mut self, batch: MeshBatch) {
        if self.spare.len() < self.outbound.len() {
            self.spare.extend(batch.emptied(self.outbound.len()));
        }
    }

    /// Whether slots here have answered what clients here have asked.
    #[inline]
    pub(crate) fn has_own_answers(&self) -> bool {
        !self.own.is_empty()
    }

    /// Those answers; to be given to [`Self::recycle_own_answers`] once they are delivered.
    #[inline]
    pub(crate) fn take_own_answers(&mut self) -> Answers {
        std::mem::take(&mut self.own)
    }

    #[inline]
    pub(crate) fn recycle_own_answers(&mut self, mut answers: Answers) {
        let (heads, bytes) = answers.clear();
        if self.own.is_empty() && heads <= SPARE_HEADS_MAX && bytes <= SPARE_BYTES_MAX {
            self.own = answers;
        }
    }
}
