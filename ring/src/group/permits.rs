//! Read permits: a leader's promise to one follower that a version stays the latest committed one.
//!
//! The *holder* may read at that version while it has a lease from the *issuer*, which the caller
//! keeps. The permit binds the issuer until the holder acknowledges a later change or returns the
//! permit, or the lease has expired. Until then the issuer commits nothing, and does not vote,
//! campaign or resign. Any other majority includes the holder, whose vote voids the permit.

use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::shard_message::Permit;
use smallvec::SmallVec;

use super::progress::Stage;
use super::{Effect, Group, Role};

/// The most voters of a slot with read permits. With more, a config change could leave a majority
/// without issuer and holder.
pub const VOTERS_WITH_PERMITS_MAX: usize = 3;

/// The permits that a replica has issued or holds.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Permits {
    /// They bind this replica even when it no longer leads.
    issued: SmallVec<[IssuedPermit; 2]>,
    revocations: u32,
    /// The version of the last permit received, and the epoch of its lease.
    held: Option<(Version, u64)>,
    /// No permit up to this one is accepted, because a revocation may overtake its permit.
    returned: Option<Permit>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct IssuedPermit {
    holder: NodeId,
    permit: Permit,
    is_revoked: bool,
}

/// What an issuer awaits from the holder of a permit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PermitWait {
    /// The acknowledgement of a later change, which another follower has sent already.
    Acknowledgement,
    /// The permit itself, because no acknowledgement will come. The caller must revoke it.
    Return,
}

// The issuer's side.
impl Group {
    /// Issues or repeats a permit, if `holder` has every change and all are committed. The caller
    /// checks that the slot has no intent of a transaction.
    pub fn issue_permit(&mut self, holder: NodeId) -> Option<Permit> {
        let progress = self.progress(holder)?;
        let has_everything = progress.stage == Stage::Follows && progress.acked == self.last;
        let is_settled = self.serves() && self.committed == self.last;
        if !(is_settled && has_everything && self.allows_permit_for(holder)) {
            return None;
        }
        if let Some(issued) = self.issued_to(holder) {
            return (!issued.is_revoked).then_some(issued.permit);
        }
        let permits = self.permits.get_or_insert_default();
        let permit = Permit::new(self.slot, self.last, permits.revocations);
        permits.issued.push(IssuedPermit { holder, permit, is_revoked: false });
        Some(permit)
    }

    /// The permit of `holder` that binds this replica.
    pub fn permit_of(&self, holder: NodeId) -> Option<Permit> {
        self.issued_to(holder).map(|it| it.permit)
    }

    /// Whether any permit binds this replica.
    #[inline]
    pub fn has_issued_permits(&self) -> bool {
        self.permits.as_ref().is_some_and(|it| !it.issued.is_empty())
    }

    /// The unrevoked permits that delay a commit, a leader transfer or a vote.
    pub fn awaited_permits(&self) -> impl Iterator<Item = (NodeId, Permit, PermitWait)> + '_ {
        let issued = self.permits.iter().flat_map(|it| &it.issued).filter(|it| !it.is_revoked);
        issued.filter_map(|it| Some((it.holder, it.permit, self.wait_for(it)?)))
    }

    /// Returns the permit that `holder` must be asked to return, unless it was asked before.
    pub fn revoke_permit(&mut self, holder: NodeId) -> Option<Permit> {
        let permits = self.permits.as_mut()?;
        let issued = permits.issued.iter_mut().find(|it| it.holder == holder && !it.is_revoked)?;
        issued.is_revoked = true;
        permits.revocations = permits.revocations.wrapping_add(1);
        Some(issued.permit)
    }

    /// Handles the answer to a revocation.
    pub fn on_permit_returned(&mut self, holder: NodeId, permit: Permit, out: &mut Vec<Effect>) {
        if self.permit_of(holder) == Some(permit) {
            self.on_permit_expired(holder, out);
        }
    }

    /// Handles the end of the lease under which `holder` got its permit.
    pub fn on_permit_expired(&mut self, holder: NodeId, out: &mut Vec<Effect>) {
        if let Some(permits) = &mut self.permits {
            permits.issued.retain(|it| it.holder != holder);
            self.commit_majority_acked(out);
        }
    }

    /// Forgets the permits that acknowledgements have shown to be void. Returns whether a holder
    /// may still read an earlier version than this leader's last.
    #[inline(never)]
    pub(super) fn awaits_permit_holder(&mut self) -> bool {
        let (Some(permits), Role::Leader(leader)) = (&mut self.permits, &self.role) else {
            return false;
        };
        permits.issued.retain(|IssuedPermit { holder, permit, .. }| {
            !leader.followers.iter().any(|it| it.node == *holder && it.acked > permit.version)
        });
        permits.issued.iter().any(|it| it.permit.version < self.last)
    }

    fn issued_to(&self, holder: NodeId) -> Option<&IssuedPermit> {
        self.permits.as_ref()?.issued.iter().find(|it| it.holder == holder)
    }

    fn wait_for(&self, issued: &IssuedPermit) -> Option<PermitWait> {
        let version = issued.permit.version;
        let gets_changes =
            self.progress(issued.holder).is_some_and(|it| it.stage == Stage::Follows);
        if !self.serves() || version < self.last && !gets_changes {
            return Some(PermitWait::Return);
        }
        let Role::Leader(leader) = &self.role else { return None };
        leader.followers.iter().any(|it| it.acked > version).then_some(PermitWait::Acknowledgement)
    }

    fn allows_permit_for(&self, holder: NodeId) -> bool {
        self.config.has_voter(holder) && self.config.voters.len() <= VOTERS_WITH_PERMITS_MAX
    }
}

// The holder's side.
impl Group {
    /// The leader that could issue a permit to this replica.
    pub fn permit_issuer(&self) -> Option<NodeId> {
        let Role::Follower { leader, .. } = self.role else { return None };
        (leader.is_some() && self.allows_permit_for(self.me)).then_some(leader)
    }

    /// Handles a permit that `from` has issued under the lease of this `epoch`.
    pub fn receive_permit(&mut self, from: NodeId, permit: Permit, epoch: u64) {
        if self.leader() == from && permit.version == self.last() {
            let permits = self.permits.get_or_insert_default();
            if Some(permit) > permits.returned {
                permits.held = Some((permit.version, epoch));
            }
        }
    }

    /// Handles a revocation, which the caller then answers.
    pub fn return_permit(&mut self, permit: Permit) {
        if permit.version == self.last {
            let permits = self.permits.get_or_insert_default();
            permits.held = None;
            permits.returned = permits.returned.max(Some(permit));
        }
    }

    /// While the caller holds the lease of this epoch, this replica has exactly the committed
    /// changes.
    #[inline]
    pub fn permit_epoch(&self) -> Option<u64> {
        let (version, epoch) = self.permits.as_ref()?.held?;
        (version == self.last() && version.term == self.term).then_some(epoch)
    }
}
