//! Leader transfer: the leader resigns in favor of another voter.
//!
//! The leader holds new commands until every change is committed and the target has them all. Then
//! it sends Raft's `TimeoutNow` ([`Body::Stand`]). It never serves again in this term, and
//! votes for the target in the next. Without a disk, `TimeoutNow` is that vote. With one, the vote
//! follows its fsync, so the other voters can replace a leader whose disk has stalled.

use piccolo_schema::ids::{NodeId, Term};
use piccolo_schema::slot_message::Body;
use piccolo_schema::time::Moment;

use super::progress::Stage;
use super::{Effect, Group, Lane, LeaseGrants, Role, is_placeholder};

/// A leader transfer for which `TimeoutNow` has not been sent yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Transfer {
    /// The voter that is to lead next.
    pub(super) to: NodeId,
    /// The transfer was already waiting at the last [`Group::tick`].
    pub(super) was_pending_last_tick: bool,
}

/// The record of a leader transfer for which this replica has sent `TimeoutNow`, kept until it
/// knows the next leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct ResignedTerm {
    /// The voter to which this replica sent `TimeoutNow`.
    transfer_target: NodeId,
    term: Term,
    /// `TimeoutNow` has been retransmitted once.
    has_resent_timeout_now: bool,
}

impl Group {
    /// Starts a leader transfer to the voter `to`. This leader stops serving. It resigns at once if
    /// the target is up to date and everything is committed.
    pub(super) fn begin_transfer(&mut self, to: NodeId, out: &mut Vec<Effect>) {
        debug_assert!(self.serves() && self.config.has_voter(to) && to != self.me);
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.transfer = Some(Transfer { to, was_pending_last_tick: false });
            self.is_alone = false;
            self.cached_lease_end = Moment(0);
        }
        self.send_timeout_now_if_ready(out);
    }

    /// Whether a transfer could end without a further commit or fsync.
    pub fn has_nothing_to_commit(&self) -> bool {
        let Role::Leader(leader_state) = &self.role else { return self.is_alone };
        self.committed == self.last && !leader_state.awaits_fsyncs()
    }

    /// Ends this leader's term without a transfer, as a message of the next term would. That term
    /// releases the voters from their grants. The outcome of uncommitted changes is unknown.
    pub fn step_down(&mut self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) {
        if self.is_leader() {
            out.push(Effect::Deposed);
            self.become_follower(self.term.next(), NodeId::NONE, out);
            self.announce_term(grants, out);
        }
    }

    /// Tells the other voters this follower's term, so that none waits for an earlier leader.
    pub fn announce_term(&mut self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) {
        for voter in self.config.voters.clone().into_iter().filter(|it| !is_placeholder(*it)) {
            self.report_position_to(voter, grants, out);
        }
    }

    /// Aborts a leader transfer, unless `TimeoutNow` has been sent. Returns whether it aborted one,
    /// in which case the leader serves again.
    pub fn abort_transfer(&mut self, out: &mut Vec<Effect>) -> bool {
        let Role::Leader(leader_state) = &mut self.role else { return false };
        let aborted = leader_state.transfer.take().is_some();
        if aborted && self.serves() {
            out.push(Effect::Serves);
        }
        aborted
    }

    /// Whether this replica has just ended `term` by a leader transfer. All changes of that term
    /// are then committed, and durable on a majority as far as fsyncs were requested.
    pub fn has_resigned(&self, term: Term) -> bool {
        self.resigned.is_some_and(|it| it.term == term)
    }

    /// In a leader transfer, once the target holds every change and all are committed: becomes a
    /// follower in the next term, votes for the target, and sends it `TimeoutNow`.
    pub(super) fn send_timeout_now_if_ready(&mut self, out: &mut Vec<Effect>) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        let Some(Transfer { to: transfer_target, .. }) = leader_state.transfer else { return };
        let ready = leader_state
            .progress_mut(transfer_target)
            .is_some_and(|target| target.stage == Stage::Follows && target.acked == self.last)
            && !leader_state.awaits_fsyncs()
            && !self.has_issued_permits();
        if !ready || self.committed != self.last || self.config_at > self.committed {
            return;
        }
        let resigned_term = self.term;
        self.become_follower(resigned_term.next(), NodeId::NONE, out);
        self.voted_for = transfer_target;
        self.fsync_term();
        self.resigned = Some(ResignedTerm {
            transfer_target,
            term: resigned_term,
            has_resent_timeout_now: false,
        });
        self.send_in_term(
            resigned_term,
            transfer_target,
            Lane::Ordinary,
            Body::Stand(self.last),
            out,
        );
    }

    /// Aborts a transfer whose target has not acknowledged everything within a whole interval of
    /// [`Self::tick`]. Held commands should not wait for a node that may have failed.
    pub(super) fn abort_overdue_transfer(&mut self, out: &mut Vec<Effect>) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        let Some(transfer) = &mut leader_state.transfer else { return };
        if std::mem::replace(&mut transfer.was_pending_last_tick, true) {
            self.abort_transfer(out);
        }
    }

    /// If this replica has resigned, retransmits `TimeoutNow` once, since the link may have broken.
    /// At later ticks, or in a later term, a replica without a disk campaigns itself, since the
    /// target may have failed. That is safe for the reads of its last term: no other replica has
    /// led since, so a replica that lacks what they saw is behind this one.
    pub(super) fn resend_timeout_now(&mut self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) {
        let Some(ResignedTerm { transfer_target, term, has_resent_timeout_now }) =
            &mut self.resigned
        else {
            return;
        };
        let (to, resigned_term, late) =
            (*transfer_target, *term, std::mem::replace(has_resent_timeout_now, true));
        if late || self.term != resigned_term.next() {
            // With disks, an election may take many ticks, and a new campaign would discard it.
            if self.disk.is_none() {
                self.campaign(grants, out);
            }
            return;
        }
        self.send_in_term(resigned_term, to, Lane::Ordinary, Body::Stand(self.last), out);
    }
}
