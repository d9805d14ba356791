//! Leader leases: the grants that back them, how long a leader may serve without contacting a
//! quorum, and the early release from a grant.
//!
//! A replica that acknowledged a leader votes for no other candidate while its node grants a lease
//! to the leader's node. That may be forever: the node is alive and leads other slots, though it
//! may not even hold this one any more. So the replica requests a release, and the former leader
//! confirms that it no longer leads.

use piccolo_schema::ids::{Era, NodeId, Term};
use piccolo_schema::slot_message::{Body, SlotMessage};
use piccolo_schema::time::Moment;

use super::progress::nth_highest;
use super::{Effect, Group, Lane, Role};

#[cfg(test)]
mod tests;

/// The leases that this node grants to other nodes. One grant covers all slots.
///
/// A leader's lease on a slot relies on this node as long as this node's heartbeat replies carry
/// the epoch under which it last acknowledged that leader's changes. So a vote against the leader
/// requires a higher epoch, and the epoch rises only after the grant has expired.
pub trait LeaseGrants {
    /// The epoch of the current or last grant to `node`. Never decreases.
    fn epoch(&self, node: NodeId) -> u64;

    /// Whether the grant to `node` under `epoch` has expired: it is withdrawn already, or could be
    /// withdrawn now.
    fn has_lapsed(&self, node: NodeId, epoch: u64) -> bool;

    /// Withdraws an expired grant by raising the epoch of `node` above `epoch`, unless it is higher
    /// already. Returns whether it is higher now.
    fn withdraw(&self, node: NodeId, epoch: u64) -> bool;

    /// Whether a leader may still rely on a grant by the earlier instance whose replicas this node
    /// has resumed.
    fn may_have_earlier_grants(&self) -> bool {
        false
    }
}

/// The leader that a replica last acknowledged, whose lease may keep it from voting for another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct AcknowledgedLeader {
    pub(super) leader: NodeId,
    /// The term in which this replica last accepted it as leader.
    pub(super) term: Term,
    /// The highest lease epoch that this replica has sent to that leader.
    pub(super) epoch: u64,
}

impl Group {
    /// Whether this leader holds a lease at `now`. Read `now` after the requests to be served have
    /// arrived.
    #[inline]
    pub fn is_leased(&mut self, now: Moment, until: impl Fn(NodeId, u64) -> Moment) -> bool {
        self.serves_under_lease(now, &until) || now < self.leased_until(until)
    }

    /// Whether this replica [serves](Self::serves) and [is leased](Self::is_leased). The answer is
    /// cached until the lease expires, so that a read needs only the replica's first cache line.
    #[inline]
    pub fn serves_under_lease(
        &mut self,
        now: Moment,
        until: impl Fn(NodeId, u64) -> Moment,
    ) -> bool {
        debug_assert!(self.serves() || self.cached_lease_end == Moment(0));
        if now >= self.cached_lease_end && self.serves() {
            self.cached_lease_end = self.leased_until(until);
        }
        now < self.cached_lease_end
    }

    /// When this leader's lease expires. The lease holds while so many voters, including the
    /// leader, grant it that no majority is left to elect another. `until` returns how long a
    /// voter's grant under an epoch is confirmed by heartbeat replies. With one or two voters the
    /// leader needs no grant. Zero if this replica does not lead.
    pub fn leased_until(&self, until: impl Fn(NodeId, u64) -> Moment) -> Moment {
        let Role::Leader(leader_state) = &self.role else {
            return if self.is_alone { Moment::NEVER } else { Moment(0) };
        };
        let granted_until = |voter: &NodeId| {
            if *voter == self.me {
                return Moment::NEVER;
            }
            let progress = leader_state.followers.iter().find(|progress| progress.node == *voter);
            let epoch = progress.and_then(|progress| progress.acked_lease_epoch);
            epoch.map_or(Moment(0), |epoch| until(*voter, epoch))
        };
        let (majority, count) = (self.config.majority(), self.config.voters.len());
        // Until a config is committed, others may elect under the previous one. A majority of the
        // previous config overlaps every majority of this one, but not every smaller set.
        let needed = if self.config_committed() { count + 1 - majority } else { majority };
        nth_highest(needed, &self.config.voters.iter().map(granted_until))
    }

    /// Handles a new epoch of `voter`'s lease grant. Its earlier acknowledgements no longer count
    /// toward the lease, so it is probed. That includes a voter that has not acknowledged yet: an
    /// acknowledgement in flight may carry the old epoch. Does nothing unless this replica leads
    /// and the voter has yet to acknowledge under `epoch`.
    pub fn epoch_changed(&mut self, voter: NodeId, epoch: u64, out: &mut Vec<Effect>) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        let Some(progress) = leader_state.progress_mut(voter) else { return };
        if progress.acked_lease_epoch != Some(epoch) {
            progress.acked_lease_epoch = None;
            self.send_empty_append(voter, out);
        }
    }

    /// Asks the leader whose lease blocks a vote whether it still leads.
    pub(super) fn request_lease_release(&self, out: &mut Vec<Effect>) {
        if let Some(AcknowledgedLeader { leader, term, .. }) = self.acknowledged_leader {
            self.send(leader, Lane::Ordinary, Body::Inquire(term), out);
        }
    }

    /// Handles a release request from a replica that acknowledged this one as leader of `term`.
    /// Releases it unless this replica still leads that term or has not reached it. The leader of
    /// `term` probes or dismisses it instead, or the follower would wait for a new leader forever.
    pub(super) fn receive_release_request(&self, from: NodeId, term: Term, out: &mut Vec<Effect>) {
        if self.term > term || (self.term == term && !self.is_leader()) {
            self.send(from, Lane::Ordinary, Body::Released(term), out);
        } else if self.term == term {
            self.probe_or_dismiss(from, out);
        }
    }

    /// Handles a release: `from` no longer leads in `term` or earlier. If it is the acknowledged
    /// leader of such a term, this replica forgets it, and so is free to vote.
    pub(super) fn receive_lease_release(&mut self, from: NodeId, term: Term) {
        self.acknowledged_leader
            .take_if(|acknowledged| acknowledged.leader == from && acknowledged.term <= term);
    }

    /// Treats any message of this era as a lease release for the terms before `term`, in which its
    /// sender no longer leads.
    pub(super) fn release_earlier_terms(&mut self, from: NodeId, era: Era, term: Term) {
        if era == self.era && term > Term(0) {
            self.receive_lease_release(from, Term(term.0 - 1));
        }
    }
}

/// Replies to a release request on a node that has dropped its replica. The node leads in no term
/// up to the era and term at which it `dropped` the replica. `None` for any other message, or a
/// later term.
pub(super) fn reply_to_release_request(
    message: &SlotMessage,
    from: NodeId,
    dropped: Option<(Era, Term)>,
) -> Option<Box<Effect>> {
    let SlotMessage { slot, era, ref body, .. } = *message;
    let (dropped_in, last_term) = dropped?;
    match *body {
        Body::Inquire(term) if (era, term) <= (dropped_in, last_term) => {
            let message = SlotMessage { slot, era, term, body: Body::Released(term) };
            Some(Box::new(Effect::Send { to: from, lane: Lane::Ordinary, message }))
        }
        _ => None,
    }
}

/// Lease grants that never expire.
#[cfg(test)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct NeverExpiringGrants;

#[cfg(test)]
impl LeaseGrants for NeverExpiringGrants {
    fn epoch(&self, _: NodeId) -> u64 {
        1
    }

    fn has_lapsed(&self, _: NodeId, _: u64) -> bool {
        false
    }

    fn withdraw(&self, _: NodeId, _: u64) -> bool {
        false
    }
}
