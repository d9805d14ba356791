//! A shard's state of one slot: its entries, its replica, and the requests and replies that wait.

use std::collections::VecDeque;

use piccolo_ring::group::Group;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::ORDINARY_BYTES_MAX;
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_store::tally::CountedTable;
use piccolo_store::{Tables, prefetch};
use piccolo_wal::position::SlotPosition;

use super::acknowledgement::PendingQueue;
use crate::shard::context::members::Members;
use crate::shard::mesh::work::{DEADLINE, Requester, Source, Work, WorkHeader};

/// Limit on the bytes of requests that a slot holds. A single request may exceed it; further
/// requests are refused.
const HELD_BYTES_MAX: usize = 64 << 20;

/// A shard's state of one slot. It is small because a shard has thousands, and the fields that
/// every command reads come first.
#[derive(Debug, Default)]
#[repr(C)]
pub(crate) struct LocalSlot {
    pub(crate) table: CountedTable,
    pub(crate) group: Option<Box<Group>>,
    /// Replies that wait for a commit.
    pub(crate) pending_replies: PendingQueue,
    /// Allocated only while the slot is in transition, as during a migration or an election.
    pub(crate) transition: Option<Box<Transition>>,
}

/// State that a slot needs only during a migration, an election or backpressure.
#[derive(Debug, Default)]
pub(crate) struct Transition {
    /// The staged snapshot that is being received.
    pub(crate) staged: Tables,
    /// Requests that wait until the leader is known, or for a later turn.
    held: VecDeque<HeldRequest>,
    held_bytes: usize,
    /// At most one fence for each requesting shard.
    fences: Vec<Fence>,
    /// Writes wait for [a second voter](super::second_voter).
    pub(super) lacks_second_voter: bool,
}

impl Transition {
    fn is_idle(&self) -> bool {
        self.held.is_empty() && self.fences.is_empty() && self.staged.is_empty()
    }
}

/// Keeps commands in order after a redirect: requests from `source` with a round below `round` are
/// redirected too.
#[derive(Debug)]
struct Fence {
    source: Source,
    round: u32,
    raised: Moment,
    /// Indexed by [`link_of`]: whether the link may still deliver requests that were sent after a
    /// redirected one.
    links: [bool; 2],
}

/// Which of a peer's two links carries this request: 0 for the ordinary link, 1 for the bulk link.
fn link_of(work: &Work<'_>) -> usize {
    usize::from(work.body.len() > ORDINARY_BYTES_MAX)
}

/// A request that waits in its slot.
#[derive(Debug)]
pub(crate) struct HeldRequest {
    head: WorkHeader,
    body: Vec<u8>,
    pub(crate) requester: Requester,
}

impl HeldRequest {
    /// Whether its deadline has passed, so that the requester no longer waits for it.
    pub(super) fn is_overdue(&self, now: Moment) -> bool {
        self.head.deadline <= now
    }

    pub(crate) fn work(&self) -> Work<'_> {
        Work { head: self.head, body: &self.body }
    }
}

impl LocalSlot {
    /// The position (era and last version) of its replica; `None` without one, or if it holds
    /// nothing.
    #[inline]
    pub(crate) fn position(&self) -> Option<SlotPosition> {
        let group = self.group.as_ref().filter(|group| group.last() > Version::ZERO)?;
        Some(SlotPosition { era: group.era(), last: group.last() })
    }

    /// The size of the slot decides how many changes its replica keeps in a backlog.
    #[inline]
    pub(super) fn update_group_size(&mut self) {
        if let Some(group) = &mut self.group {
            group.set_slot_bytes(self.table.bytes());
        }
    }

    /// Whether requests for the slot belong here: the replica either executes or holds them.
    #[inline]
    pub(crate) fn accepts_requests(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.serves() || group.should_hold_commands())
    }

    /// Whether a command can take the fast path: this node is the slot's only replica, or the
    /// command reads committed state under a valid lease.
    #[expect(clippy::inline_always, reason = "a call costs every command 10 instructions")]
    #[inline(always)]
    pub(super) fn allows_fast_path(&mut self, writes: bool, now: Now, members: &Members) -> bool {
        self.transition.is_none() && self.group.as_ref().is_some_and(|group| group.is_alone())
            || !writes && self.is_settled(now.wall) && self.may_serve(now.moment, members)
    }

    /// Prefetches this struct, which spans two cache lines.
    #[inline]
    pub(crate) fn prefetch_self(&self) {
        prefetch(&self.table);
        prefetch(&self.transition);
    }

    /// Prefetches the hash's bucket, and the memory that [`Self::allows_fast_path`] reads.
    #[inline]
    pub(crate) fn prefetch(&self, hash: u64) {
        self.table.selected.prefetch_bucket(hash);
        if let Some(group) = &self.group {
            prefetch(&**group);
        }
    }

    /// Whether nothing waits in the slot, all changes are committed and no entry has expired. A
    /// serving leader can then answer reads immediately.
    #[inline]
    pub(crate) fn is_settled(&self, wall: UnixMillis) -> bool {
        self.group.as_ref().is_some_and(|group| group.committed() == group.last())
            && self.table.selected.first_expiry().is_none_or(|at| at > wall)
            && self.pending_replies.is_empty()
            && self.transition.as_ref().is_none_or(|transition| transition.is_idle())
    }

    /// Whether this node leads the slot, and no other node can currently lead it.
    #[inline]
    pub(super) fn may_serve(&mut self, now: Moment, members: &Members) -> bool {
        let Some(group) = &mut self.group else { return false };
        let until = |voter, epoch| members.bonds.valid_until(voter, epoch);
        group.is_alone() || group.serves() && group.is_leased(now, until)
    }

    pub(super) fn transition(&mut self) -> &mut Transition {
        self.transition.get_or_insert_default()
    }

    /// Whether a request was sent before its requester saw an earlier redirect, and so must be
    /// redirected too. A request of a later round lifts the fence for its own link only, since it
    /// may have overtaken older requests on the other link.
    pub(super) fn check_fence(&mut self, work: &Work<'_>) -> bool {
        let Some(transition) = &mut self.transition else { return false };
        let source = work.head.source;
        let Some(at) = transition.fences.iter().position(|fence| fence.source == source) else {
            return false;
        };
        let fence = &mut transition.fences[at];
        if work.head.fence < fence.round {
            return true;
        }
        fence.links[link_of(work)] = false;
        if fence.links == [false; 2] {
            transition.fences.swap_remove(at);
        }
        false
    }

    /// Records that a request from this requester was redirected.
    pub(super) fn raise_fence(&mut self, work: &Work<'_>, now: Moment) {
        let fences = &mut self.transition().fences;
        let (source, round) = (work.head.source, work.head.fence.wrapping_add(1));
        let at = fences.iter().position(|known| known.source == source).unwrap_or(fences.len());
        if at == fences.len() {
            fences.push(Fence { source, round, raised: now, links: [false; 2] });
        }
        let fence = &mut fences[at];
        (fence.round, fence.raised) = (fence.round.max(round), now);
        fence.links[link_of(work)] = true;
    }

    /// Whether the slot already holds requests. Later requests must queue behind them.
    pub(super) fn has_held(&self) -> bool {
        self.transition.as_ref().is_some_and(|transition| !transition.held.is_empty())
    }

    /// Queues a request until the leader is known. Returns false if the queue is full.
    pub(crate) fn hold(&mut self, work: &Work<'_>, requester: Requester) -> bool {
        let transition = self.transition();
        if !transition.held.is_empty() && transition.held_bytes + work.body.len() > HELD_BYTES_MAX {
            return false;
        }
        transition.held_bytes += work.body.len();
        transition.held.push_back(HeldRequest {
            head: work.head,
            body: work.body.to_vec(),
            requester,
        });
        true
    }

    /// Bytes of held requests whose deadline has passed.
    pub(crate) fn overdue_held_bytes(&self, now: Moment) -> usize {
        let held = self.transition.iter().flat_map(|transition| &transition.held);
        held.filter(|held| held.is_overdue(now)).map(|held| held.body.len()).sum()
    }

    /// Removes the oldest held request if its deadline has passed. Checking the front is enough,
    /// because all but the largest requests have the same timeout.
    pub(super) fn take_overdue(&mut self, now: Moment) -> Option<HeldRequest> {
        self.transition.as_ref()?.held.front().filter(|held| held.is_overdue(now))?;
        self.take_held()
    }

    /// The oldest held request.
    pub(super) fn first_held(&self) -> Option<Work<'_>> {
        self.transition.as_ref()?.held.front().map(HeldRequest::work)
    }

    /// Removes and returns the oldest held request.
    pub(super) fn take_held(&mut self) -> Option<HeldRequest> {
        let transition = self.transition.as_mut()?;
        let held = transition.held.pop_front()?;
        transition.held_bytes -= held.body.len();
        Some(held)
    }

    /// Removes fences so old that every request sent before them has timed out.
    pub(crate) fn remove_expired_fences(&mut self, now: Moment) {
        if let Some(transition) = &mut self.transition {
            transition.fences.retain(|fence| now.since(fence.raised) < 4 * DEADLINE);
            self.free_idle_transition();
        }
    }

    /// Whether writes wait for a second voter.
    #[inline]
    pub(super) fn lacks_second_voter(&self) -> bool {
        self.transition.as_ref().is_some_and(|transition| transition.lacks_second_voter)
    }

    /// Whether `work` is a write that must wait for a second voter. A delete in an empty slot
    /// changes nothing and does not wait; otherwise a flush would first replicate every slot.
    #[inline]
    pub(super) fn needs_second_voter_for(&self, work: &Work<'_>) -> bool {
        self.lacks_second_voter()
            && if self.table.is_empty() { work.may_create() } else { work.writes() }
    }

    /// Stops making writes wait for a second voter.
    pub(super) fn stop_awaiting_second_voter(&mut self) {
        if let Some(transition) = &mut self.transition {
            transition.lacks_second_voter = false;
            self.free_idle_transition();
        }
    }

    /// Frees the transition state if none of it is in use.
    pub(super) fn free_idle_transition(&mut self) {
        if self
            .transition
            .as_ref()
            .is_some_and(|transition| transition.is_idle() && !transition.lacks_second_voter)
        {
            self.transition = None;
        }
    }
}
