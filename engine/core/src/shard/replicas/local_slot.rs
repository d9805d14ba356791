//! A shard's state of one slot: its entries, its replica, and the requests and replies that wait.

mod fences;
mod lock_queue;
mod request_queue;

use piccolo_ring::group::Group;
use piccolo_schema::ids::{Era, Slot, Version};
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_store::tally::CountedTable;
use piccolo_store::{Tables, prefetch};
use piccolo_wal::inactive_replicas::InactiveReplica;
use piccolo_wal::position::SlotPosition;

use super::acknowledgement::SlotPendingReplyList;
use super::change_feed::ChangeFeed;
use super::locks::{Admission, SlotLocks};
use crate::shard::context::members::Members;
use crate::shard::mesh::work::{Requester, SlotWorkRequest};
use crate::shard::protocol::step::AttemptId;
use fences::Fences;
pub(crate) use request_queue::Queueing;
use request_queue::{HeldRequest, RequestQueue};

/// A shard's state of one slot. It is small because a shard has thousands, and the fields that
/// every command reads come first.
#[derive(Debug, Default)]
#[repr(C)]
pub(crate) struct LocalSlot {
    /// The slot's entries, in one table for each database.
    pub(crate) table: CountedTable,
    /// This node's replica in the slot's consensus group; `None` if it has none.
    pub(crate) group: Option<Box<Group>>,
    /// Replies that wait for a commit.
    pub(crate) pending_replies: SlotPendingReplyList,
    /// Allocated only while the slot is in transition, as during a migration or an election.
    pub(crate) transition_state: Option<Box<TransitionState>>,
}

/// State that a slot needs only during a migration, an election, backpressure, or while it
/// has locks.
#[derive(Debug, Default)]
pub(crate) struct TransitionState {
    /// The staged snapshot that is being received.
    pub(crate) staged_snapshot: Tables,
    held_requests: RequestQueue,
    /// Redirect the requests that were sent behind an already redirected one, to keep their order.
    fences: Fences,
    /// Only a leader has locks.
    pub(crate) locks: Option<Box<dyn SlotLocks>>,
    /// Writes wait for [a second voter](super::second_voter).
    pub(super) lacks_second_voter: bool,
    /// Commands may have to wait for a woken client, so none takes the fast path.
    may_have_held_keys: bool,
}

impl TransitionState {
    /// Whether it has no held requests or keys, fences, locks or staged entries. Ignores
    /// `lacks_second_voter`.
    fn is_idle(&self) -> bool {
        self.held_requests.is_empty()
            && self.fences.is_empty()
            && self.locks.as_ref().is_none_or(|locks| locks.is_empty())
            && self.staged_snapshot.is_empty()
            && !self.may_have_held_keys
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

    /// The era of its replica; zero without one.
    pub(super) fn era(&self) -> Era {
        self.group.as_ref().map_or(Era(0), |group| group.era())
    }

    /// The position and entries of its replica, or else of the slot's `inactive` one.
    pub(super) fn active_or<'a>(
        &'a self,
        inactive: Option<&'a InactiveReplica>,
    ) -> Option<(SlotPosition, &'a Tables)> {
        let active = self.position().map(|position| (position, &*self.table));
        active.or(inactive.map(|replica| (replica.position, &replica.table)))
    }

    /// Tells the replica the slot's size in bytes, which decides how many changes it keeps in a
    /// backlog.
    #[inline]
    pub(super) fn update_group_size(&mut self) {
        if let Some(group) = &mut self.group {
            group.set_slot_bytes(self.table.bytes());
        }
    }

    /// Whether requests for the slot belong here: the replica either executes or holds them.
    #[inline]
    pub(crate) fn accepts_requests(&self) -> bool {
        // A replica that has voted without a config learns the winner only with its snapshot.
        self.group.as_ref().is_some_and(|group| {
            group.serves() || group.should_hold_commands() && !group.config().voters.is_empty()
        })
    }

    /// Whether a command can take the fast path: this node is the slot's only replica, or the
    /// command reads committed state under a valid lease. The disk must allow it too. Every use of
    /// the fast path asks this function.
    #[expect(clippy::inline_always, reason = "a call costs every command 10 instructions")]
    #[inline(always)]
    pub(crate) fn allows_fast_path(
        &mut self,
        (feed, slot): (&ChangeFeed, Slot),
        writes: bool,
        now: Now,
        members: &Members,
    ) -> bool {
        (self.transition_state.is_none()
            && self.group.as_ref().is_some_and(|group| group.is_alone())
            || !writes && self.is_quiescent(now.wall) && self.may_serve(now.moment, members))
            && feed.allows_fast_path(slot, writes)
    }

    /// Prefetches this struct, which spans two cache lines.
    #[inline]
    pub(crate) fn prefetch_self(&self) {
        prefetch(&self.table);
        prefetch(&self.transition_state);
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
    pub(crate) fn is_quiescent(&self, wall: UnixMillis) -> bool {
        self.has_nothing_pending() && self.table.selected.first_expiry().is_none_or(|at| at > wall)
    }

    /// Whether all changes are committed, and the slot has no locks and nothing that waits.
    #[inline]
    pub(super) fn has_nothing_pending(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.committed() == group.last())
            && self.pending_replies.is_empty()
            && self.transition_state.as_ref().is_none_or(|transition| transition.is_idle())
    }

    /// Whether this node leads the slot, and no other node can currently lead it.
    #[inline]
    pub(crate) fn may_serve(&mut self, now: Moment, members: &Members) -> bool {
        let Some(group) = &mut self.group else { return false };
        let until = |voter, epoch| members.bonds.valid_until(voter, epoch);
        group.is_alone() || group.serves_under_lease(now, until)
    }

    /// The transition state, allocated if there is none.
    pub(crate) fn transition_state(&mut self) -> &mut TransitionState {
        self.transition_state.get_or_insert_default()
    }

    /// Whether a fence redirects the request; one of a later round lifts the fence instead. See
    /// [`Fences::must_redirect`].
    #[inline]
    pub(crate) fn check_fence(&mut self, work: &SlotWorkRequest<'_>) -> bool {
        self.transition_state
            .as_mut()
            .is_some_and(|transition| transition.fences.must_redirect(work))
    }

    /// Records that `work` was redirected, so that the requests sent behind it are redirected too.
    pub(super) fn raise_fence(&mut self, work: &SlotWorkRequest<'_>, now: Moment) {
        self.transition_state().fences.raise(work, now);
    }

    /// Whether the slot already holds requests. Later requests must queue behind them.
    pub(crate) fn has_held_requests(&self) -> bool {
        self.transition_state
            .as_ref()
            .is_some_and(|transition| !transition.held_requests.is_empty())
    }

    /// Queues a copy of a request that cannot run yet. Returns false if the queue is full.
    pub(crate) fn hold_request(
        &mut self,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
        queueing: Queueing,
    ) -> bool {
        self.transition_state().held_requests.push(work, requester, queueing)
    }

    /// Queues a request that must run again, ahead of all others.
    pub(crate) fn hold_request_first(
        &mut self,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
        is_marked: bool,
    ) {
        self.transition_state().held_requests.push_first(work, requester, is_marked);
    }

    /// Tells the requests that are held now from later ones.
    pub(crate) fn mark_held_requests(&mut self) {
        if let Some(transition) = &mut self.transition_state {
            transition.held_requests.mark_all();
        }
    }

    /// Bytes of held requests whose deadline has passed.
    pub(crate) fn overdue_held_bytes(&self, now: Moment) -> usize {
        self.transition_state
            .as_ref()
            .map_or(0, |transition| transition.held_requests.overdue_bytes(now))
    }

    /// Removes the oldest held request if its deadline has passed. Checking the front is enough,
    /// because all but the largest requests have the same timeout.
    pub(crate) fn take_overdue_request(&mut self, now: Moment) -> Option<HeldRequest> {
        self.transition_state
            .as_ref()?
            .held_requests
            .first()
            .filter(|held| held.is_overdue(now))?;
        self.take_held_request()
    }

    /// The oldest held request.
    pub(crate) fn oldest_held_request(&self) -> Option<SlotWorkRequest<'_>> {
        self.transition_state.as_ref()?.held_requests.first().map(HeldRequest::as_slot_work_request)
    }

    pub(crate) fn newest_held_requests(&self) -> impl Iterator<Item = SlotWorkRequest<'_>> {
        let held = self.transition_state.iter().flat_map(|it| it.held_requests.newest_first());
        held.map(HeldRequest::as_slot_work_request)
    }

    /// Removes and returns the oldest held request.
    pub(crate) fn take_held_request(&mut self) -> Option<HeldRequest> {
        self.take_held_request_at(0)
    }

    /// The held requests that [may overtake](Queueing::MayOvertake), with their positions.
    pub(crate) fn overtaking_requests(&self) -> impl Iterator<Item = (usize, SlotWorkRequest<'_>)> {
        let held = self.transition_state.iter().flat_map(|it| it.held_requests.overtaking());
        held.map(|(position, request)| (position, request.as_slot_work_request()))
    }

    /// Removes and returns a held `Lock` step of this attempt.
    pub(crate) fn take_lock_step(&mut self, id: AttemptId) -> Option<HeldRequest> {
        self.transition_state.as_mut()?.held_requests.remove_lock_step(id)
    }

    /// Removes and returns the newest `Lock` step, if it would have to wait too long.
    pub(crate) fn take_excess_lock_step(&mut self, now: Moment) -> Option<HeldRequest> {
        self.transition_state.as_mut()?.held_requests.remove_excess_lock_step(now)
    }

    /// Whether a further `Lock` step would be refused.
    pub(crate) fn is_lock_queue_full(&self) -> bool {
        self.transition_state.as_ref().is_some_and(|it| it.held_requests.is_lock_queue_full())
    }

    /// Removes and returns the held request at this position.
    pub(crate) fn take_held_request_at(&mut self, position: usize) -> Option<HeldRequest> {
        self.transition_state.as_mut()?.held_requests.remove(position)
    }

    /// The slot's locks, which may be empty.
    #[inline]
    pub(crate) fn locks(&self) -> Option<&dyn SlotLocks> {
        self.transition_state.as_ref()?.locks.as_deref()
    }

    #[inline]
    pub(crate) fn has_locked_keys(&self) -> bool {
        self.locks().is_some_and(SlotLocks::has_locked_keys)
    }

    /// Whether the slot's locks let a request run in order, ahead of the queue, or not yet.
    #[inline]
    pub(crate) fn admission(&self, work: &SlotWorkRequest<'_>) -> Admission {
        let is_contended =
            || self.transition_state.as_ref().is_some_and(|it| it.held_requests.has_lock_step());
        self.locks().map_or(Admission::InOrder, |locks| locks.admission(work, is_contended()))
    }

    #[inline]
    pub(crate) fn may_have_held_keys(&self) -> bool {
        self.transition_state.as_ref().is_some_and(|transition| transition.may_have_held_keys)
    }

    pub(crate) fn set_may_have_held_keys(&mut self, may_have: bool) {
        if may_have != self.may_have_held_keys() {
            self.transition_state().may_have_held_keys = may_have;
            self.free_idle_transition();
        }
    }

    /// Whether this node is the only replica, and writes wait only for woken clients.
    pub(crate) fn is_alone_with_held_keys(&self) -> bool {
        self.may_have_held_keys()
            && self.group.as_ref().is_some_and(|group| group.is_alone())
            && !self.has_locked_keys()
            && !self.lacks_second_voter()
    }

    /// Removes fences so old that every request sent before them has timed out.
    pub(crate) fn remove_expired_fences(&mut self, now: Moment) {
        if let Some(transition) = &mut self.transition_state {
            transition.fences.remove_expired(now);
            self.free_idle_transition();
        }
    }

    /// Whether writes wait for a second voter.
    #[inline]
    pub(super) fn lacks_second_voter(&self) -> bool {
        self.transition_state.as_ref().is_some_and(|transition| transition.lacks_second_voter)
    }

    /// Whether `work` is a write that must wait for a second voter. A delete in an empty slot
    /// changes nothing and does not wait; otherwise a flush would first replicate every slot.
    #[inline]
    pub(crate) fn needs_second_voter_for(&self, work: &SlotWorkRequest<'_>) -> bool {
        self.lacks_second_voter()
            && if self.table.is_empty() {
                work.may_write_other_than_delete()
            } else {
                work.writes()
            }
    }

    /// Stops making writes wait for a second voter.
    pub(super) fn stop_awaiting_second_voter(&mut self) {
        if let Some(transition) = &mut self.transition_state {
            transition.lacks_second_voter = false;
            self.free_idle_transition();
        }
    }

    /// Frees the transition state if none of it is in use.
    pub(crate) fn free_idle_transition(&mut self) {
        if self
            .transition_state
            .as_ref()
            .is_some_and(|transition| transition.is_idle() && !transition.lacks_second_voter)
        {
            self.transition_state = None;
        }
    }
}
