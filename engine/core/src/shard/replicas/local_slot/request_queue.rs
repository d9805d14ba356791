//! The requests that a slot holds until its leader is known, a lock is free, or a later turn.

use std::collections::VecDeque;

use piccolo_schema::time::Moment;

use crate::shard::mesh::work::{Requester, SlotRequestHeader, SlotWorkRequest};

/// Limit on the bytes of requests that a slot holds. A single request may exceed it; further
/// requests are refused.
const SLOT_HELD_BYTES_MAX: usize = 64 << 20;

/// A request that waits in its slot.
#[derive(Debug)]
pub(crate) struct HeldRequest {
    header: SlotRequestHeader,
    body: Vec<u8>,
    pub(crate) requester: Requester,
    /// It was held at the last [`RequestQueue::mark_all`].
    pub(crate) is_marked: bool,
}

impl HeldRequest {
    /// Whether its deadline has passed, so that the requester no longer waits for it.
    pub(crate) fn is_overdue(&self, now: Moment) -> bool {
        self.header.deadline <= now
    }

    pub(crate) fn as_slot_work_request(&self) -> SlotWorkRequest<'_> {
        SlotWorkRequest { head: self.header, body: &self.body }
    }
}

/// The held requests of one slot, the oldest first.
#[derive(Debug, Default)]
pub(super) struct RequestQueue {
    requests: VecDeque<HeldRequest>,
    /// The total length of the bodies of the queued requests.
    bytes: usize,
}

impl RequestQueue {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Appends a request. Returns false if the queue is full.
    pub(super) fn push(&mut self, work: &SlotWorkRequest<'_>, requester: Requester) -> bool {
        if !self.is_empty() && self.bytes + work.body.len() > SLOT_HELD_BYTES_MAX {
            return false;
        }
        self.bytes += work.body.len();
        let request = HeldRequest {
            header: work.head,
            body: work.body.to_vec(),
            requester,
            is_marked: false,
        };
        self.requests.push_back(request);
        true
    }

    /// Puts back a request whose turn it was, even if the queue is full.
    pub(super) fn push_first(
        &mut self,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
        is_marked: bool,
    ) {
        self.bytes += work.body.len();
        let (header, body) = (work.head, work.body.to_vec());
        self.requests.push_front(HeldRequest { header, body, requester, is_marked });
    }

    pub(super) fn mark_all(&mut self) {
        for request in &mut self.requests {
            request.is_marked = true;
        }
    }

    pub(super) fn first(&self) -> Option<&HeldRequest> {
        self.requests.front()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &HeldRequest> {
        self.requests.iter()
    }

    pub(super) fn remove(&mut self, position: usize) -> Option<HeldRequest> {
        let request = self.requests.remove(position)?;
        self.bytes -= request.body.len();
        Some(request)
    }

    /// Bytes of the requests whose deadline has passed.
    pub(super) fn overdue_bytes(&self, now: Moment) -> usize {
        self.requests.iter().filter(|held| held.is_overdue(now)).map(|held| held.body.len()).sum()
    }
}
