//! The batch of messages that one shard sends to another in one turn.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::{DiskInfo, Route, SlotMessage};

use super::answers::AnswerBuffer;
use super::shard_request::{ShardRequest, TaskId};
use super::work::{ReturnAddress, SlotRequestHeader, SlotWorkRequest};

/// Total capacity of a shard's spare batches, in body bytes and in items: enough for a busy turn.
pub(super) const SPARE_BYTES_MAX: usize = 1 << 20;
pub(super) const SPARE_ITEMS_MAX: usize = 16 << 10;

/// The messages that one shard sends to another in one turn. It is one pointer, since each pair of
/// shards has a queue of these.
#[derive(Debug, Default)]
pub struct MeshBatch(pub(crate) Box<MeshMessages>);

/// The contents of a [`MeshBatch`]. Request bodies are stored back to back in one buffer.
#[derive(Debug, Default)]
pub(crate) struct MeshMessages {
    /// The short request bodies, back to back.
    arena: Vec<u8>,
    /// The requests for the receiving shard's slots.
    work: Vec<(ReturnAddress, SlotRequestHeader, RequestBodyStorage)>,
    /// The answers to slot requests that the receiving shard sent or passed on.
    pub(crate) answers: AnswerBuffer,
    /// Replication messages for the receiving shard's slots, each with the node that sent it.
    pub(crate) slot_messages: Vec<(NodeId, SlotMessage, DiskInfo)>,
    /// Slot leaders that the sender has learned, in lists that all its siblings share.
    pub(crate) routes: Vec<Arc<[Route]>>,
    /// Shard requests, each with the sender's task that awaits the answer, if any.
    pub(crate) shard_requests: Vec<(Option<TaskId>, ShardRequest)>,
    /// The answers to the receiving shard's shard requests, each with its task.
    pub(crate) shard_replies: Vec<(TaskId, Vec<u8>)>,
}

/// Where a request body is stored.
#[derive(Debug)]
enum RequestBodyStorage {
    /// In the batch's buffer.
    Short(Range<usize>),
    /// Shared instead of copied, because it is long.
    Long(Bytes),
}

impl MeshMessages {
    pub(crate) fn is_empty(&self) -> bool {
        self.work.is_empty()
            && self.answers.is_empty()
            && self.slot_messages.is_empty()
            && self.routes.is_empty()
            && self.shard_requests.is_empty()
            && self.shard_replies.is_empty()
    }

    /// Empties the batch for reuse; false if it holds too much memory to keep. Freeing memory that
    /// another thread allocated costs both threads more than filling it does.
    ///
    /// The limits are divided among `batches` spare batches.
    pub(super) fn clear_for_reuse(&mut self, batches: usize) -> bool {
        self.arena.clear();
        self.work.clear();
        let (answers, reply_bytes) = self.answers.clear();
        self.slot_messages.clear();
        (self.routes, self.shard_requests, self.shard_replies) =
            (Vec::new(), Vec::new(), Vec::new());
        let items = self.work.capacity() + answers + self.slot_messages.capacity();
        let bytes = self.arena.capacity() + reply_bytes;
        items <= SPARE_ITEMS_MAX / batches && bytes <= SPARE_BYTES_MAX / batches
    }

    /// Adds a request for one of the receiving shard's slots, and copies its body into the batch.
    pub(crate) fn push_slot_request(&mut self, address: ReturnAddress, work: &SlotWorkRequest<'_>) {
        let start = self.arena.len();
        self.arena.extend_from_slice(work.body);
        self.work.push((address, work.head, RequestBodyStorage::Short(start..self.arena.len())));
    }

    /// Adds work whose body is too long to be copied.
    #[cold]
    pub(crate) fn push_long_slot_request(
        &mut self,
        address: ReturnAddress,
        head: SlotRequestHeader,
        body: Bytes,
    ) {
        self.work.push((address, head, RequestBodyStorage::Long(body)));
    }

    /// The batch's work, in groups of at most `group_size`.
    pub(crate) fn work(
        &self,
        group_size: usize,
    ) -> impl Iterator<Item = impl Iterator<Item = (ReturnAddress, SlotWorkRequest<'_>)> + Clone>
    {
        self.work.chunks(group_size).map(|group| {
            group.iter().map(|(address, head, body)| {
                let body = match body {
                    RequestBodyStorage::Short(range) => &self.arena[range.clone()],
                    RequestBodyStorage::Long(body) => body,
                };
                (*address, SlotWorkRequest { head: *head, body })
            })
        })
    }

    /// The bodies that are shared instead of copied.
    pub(crate) fn long_bodies(&self) -> impl Iterator<Item = &Bytes> {
        self.work.iter().filter_map(|(.., body)| match body {
            RequestBodyStorage::Short(_) => None,
            RequestBodyStorage::Long(body) => Some(body),
        })
    }
}
