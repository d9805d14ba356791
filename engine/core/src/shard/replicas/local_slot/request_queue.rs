//! The requests that a slot holds until its leader is known, a lock is free, or a later turn.
//!
//! Only one `Lock` step at a time is among them; the others wait in a [`LockQueue`]. So a request
//! waits for at most one attempt besides those that hold locks.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use piccolo_schema::limits::LONG_VALUE_BYTES_MIN;
use piccolo_schema::time::Moment;

use super::lock_queue::LockQueue;
use crate::shard::mesh::work::{Requester, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::step::AttemptId;
use crate::simulation::Path;

/// Limit on the bytes of requests that a slot holds. A single request may exceed it; further
/// requests are refused.
const SLOT_HELD_BYTES_MAX: usize = 64 << 20;

/// How a request waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Queueing {
    InOrder,
    /// Earlier requests may come to wait for it, and it then overtakes them.
    MayOvertake,
    /// It is the `Lock` step of this attempt.
    ForSlotLock(AttemptId),
}

/// A request that waits in its slot.
#[derive(Debug)]
pub(crate) struct HeldRequest {
    /// Rises along its queue; 0 for a request that was put back.
    pub(super) number: u64,
    header: SlotRequestHeader,
    body: Bytes,
    pub(crate) requester: Requester,
    /// It was held at the last [`RequestQueue::mark_all`].
    pub(crate) is_marked: bool,
}

impl HeldRequest {
    /// Whether its deadline has passed, so that the requester no longer waits for it.
    pub(crate) fn is_overdue(&self, now: Moment) -> bool {
        self.header.deadline <= now
    }

    /// The body, if the store may keep it instead of copying a value.
    pub(crate) fn long_body(&self) -> Option<Bytes> {
        (self.body.len() >= LONG_VALUE_BYTES_MIN).then(|| self.body.clone())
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
    last_number: u64,
    /// The numbers of the requests that may overtake.
    overtaking: BTreeSet<u64>,
    /// Exists while `requests` has a `Lock` step.
    lock_steps: Option<Box<LockSteps>>,
}

#[derive(Debug)]
struct LockSteps {
    /// The attempt and the number of the step that is among the other requests.
    next: (AttemptId, u64),
    later: LockQueue,
}

impl RequestQueue {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Appends a request. Returns false if the queue is full.
    pub(super) fn push(
        &mut self,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
        queueing: Queueing,
    ) -> bool {
        Path::HeldRequest.count();
        if !self.is_empty() && self.bytes + work.body.len() > SLOT_HELD_BYTES_MAX {
            return false;
        }
        self.bytes += work.body.len();
        self.last_number += 1;
        let request = HeldRequest {
            number: self.last_number,
            header: work.head,
            body: Bytes::copy_from_slice(work.body),
            requester,
            is_marked: false,
        };
        match (queueing, &mut self.lock_steps) {
            (Queueing::InOrder, _) => {}
            (Queueing::MayOvertake, _) => _ = self.overtaking.insert(request.number),
            (Queueing::ForSlotLock(id), None) => {
                let (next, later) = ((id, request.number), LockQueue::default());
                self.lock_steps = Some(Box::new(LockSteps { next, later }));
            }
            (Queueing::ForSlotLock(id), Some(steps)) => {
                steps.later.push(id, request);
                return true;
            }
        }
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
        let (header, body) = (work.head, Bytes::copy_from_slice(work.body));
        self.requests.push_front(HeldRequest { number: 0, header, body, requester, is_marked });
    }

    pub(super) fn mark_all(&mut self) {
        for request in &mut self.requests {
            request.is_marked = true;
        }
    }

    pub(super) fn first(&self) -> Option<&HeldRequest> {
        self.requests.front()
    }

    pub(super) fn newest_first(&self) -> impl Iterator<Item = &HeldRequest> {
        self.requests.iter().rev()
    }

    /// The requests that may overtake, with their positions.
    pub(super) fn overtaking(&self) -> impl Iterator<Item = (usize, &HeldRequest)> {
        let positions = self.overtaking.iter().map(|number| self.position_of(*number));
        positions.map(|position| (position, &self.requests[position]))
    }

    /// Removes a request. If it is a `Lock` step, the next one joins the end of the queue.
    pub(super) fn remove(&mut self, position: usize) -> Option<HeldRequest> {
        let request = self.requests.remove(position)?;
        self.bytes -= request.body.len();
        self.overtaking.remove(&request.number);
        if let Some(mut steps) = self.lock_steps.take_if(|it| it.next.1 == request.number)
            && let Some((id, next)) = steps.later.advance()
        {
            self.last_number += 1;
            steps.next = (id, self.last_number);
            self.requests.push_back(HeldRequest { number: self.last_number, ..next });
            self.lock_steps = Some(steps);
        }
        debug_assert!(
            !self.is_empty() || self.bytes == 0 && self.lock_steps.is_none(),
            "no `Lock` step waits behind an empty queue"
        );
        Some(request)
    }

    pub(super) fn remove_lock_step(&mut self, id: AttemptId) -> Option<HeldRequest> {
        let steps = self.lock_steps.as_mut()?;
        let (next_id, number) = steps.next;
        if next_id == id {
            return self.remove(self.position_of(number));
        }
        steps.later.remove_attempt(id).inspect(|request| self.bytes -= request.body.len())
    }

    pub(super) fn remove_excess_lock_step(&mut self, now: Moment) -> Option<HeldRequest> {
        let excess = self.lock_steps.as_mut()?.later.remove_excess(now);
        excess.inspect(|request| self.bytes -= request.body.len())
    }

    pub(super) fn has_lock_step(&self) -> bool {
        self.lock_steps.is_some()
    }

    pub(super) fn is_lock_queue_full(&self) -> bool {
        self.lock_steps.as_ref().is_some_and(|steps| steps.later.is_full())
    }

    /// Bytes of the requests whose deadline has passed.
    pub(super) fn overdue_bytes(&self, now: Moment) -> usize {
        let all = self.lock_steps.iter().flat_map(|it| it.later.iter()).chain(&self.requests);
        all.filter(|held| held.is_overdue(now)).map(|held| held.body.len()).sum()
    }

    fn position_of(&self, number: u64) -> usize {
        self.requests.partition_point(|request| request.number < number)
    }
}
