//! What one shard says to another in one turn.

use std::ops::Range;

use bytes::Bytes;
use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::{Route, SlotMessage};

use super::answers::Answers;
use super::errand::Errand;
use super::work::{Address, Head, Work};

/// Bytes of bodies, and number of other things, for which the emptied batches that a shard keeps
/// stay allocated, all together: those of a busy turn.
pub(super) const SPARE_BYTES_MAX: usize = 1 << 20;
pub(super) const SPARE_HEADS_MAX: usize = 16 << 10;

/// What one shard says to another in one turn. Bodies lie one behind the other in one piece of
/// memory, which travels with the batch.
#[derive(Debug, Default)]
pub struct MeshBatch {
    arena: Vec<u8>,
    work: Vec<(Address, Head, Body)>,
    pub(crate) answers: Answers,
    pub(crate) slots: Vec<(NodeId, SlotMessage)>,
    pub(crate) routes: Vec<Route>,
    /// Each with the asker's number for it, under which the reply comes back.
    pub(crate) errands: Vec<(usize, Errand)>,
    pub(crate) errand_replies: Vec<(usize, Vec<u8>)>,
}

/// Where a body is.
#[derive(Debug)]
enum Body {
    /// In the memory of the batch.
    Short(Range<usize>),
    /// Held, since it is long.
    Long(Bytes),
}

impl MeshBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.work.is_empty()
            && self.answers.is_empty()
            && self.slots.is_empty()
            && self.routes.is_empty()
            && self.errands.is_empty()
            && self.errand_replies.is_empty()
    }

    /// Itself without content, for its memory; `None` if that is too much to be kept. Memory that
    /// one thread frees and another allocated costs both more than what is written into it.
    ///
    /// One of so many `batches` may be kept.
    pub(super) fn emptied(mut self, batches: usize) -> Option<Self> {
        self.arena.clear();
        self.work.clear();
        let (answers, reply_bytes) = self.answers.clear();
        self.slots.clear();
        (self.routes, self.errands, self.errand_replies) = (Vec::new(), Vec::new(), Vec::new());
        let heads = self.work.capacity() + answers + self.slots.capacity();
        let bytes = self.arena.capacity() + reply_bytes;
        (heads <= SPARE_HEADS_MAX / batches && bytes <= SPARE_BYTES_MAX / batches).then_some(self)
    }

    pub(crate) fn push_work(&mut self, address: Address, work: &Work<'_>) {
        let start = self.arena.len();
        self.arena.extend_from_slice(work.body);
        self.work.push((address, work.head, Body::Short(start..self.arena.len())));
    }

    /// Adds work whose body is too long to be copied.
    #[cold]
    pub(crate) fn push_long_work(&mut self, address: Address, head: Head, body: Bytes) {
        self.work.push((address, head, Body::Long(body)));
    }

    /// Its work in parts of so many at most.
    pub(crate) fn work(
        &self,
        at_once: usize,
    ) -> impl Iterator<Item = impl Iterator<Item = (Address, Work<'_>)> + Clone> {
        self.work.chunks(at_once).map(|part| {
            part.iter().map(|(address, head, body)| {
                let body = match body {
                    Body::Short(place) => &self.arena[place.clone()],
                    Body::Long(body) => body,
                };
                (*address, Work { head: *head, body })
            })
        })
    }

    /// The bodies of long work.
    pub(crate) fn long(&self) -> impl Iterator<Item = &Bytes> {
        self.work.iter().filter_map(|(.., body)| match body {
            Body::Short(_) => None,
            Body::Long(body) => Some(body),
        })
    }
}
