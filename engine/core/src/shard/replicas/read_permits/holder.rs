//! The follower's side of read permits: one lease from each shard whose slots clients read here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_ring::group::Group;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::{PermitGrant, PermitRequest, ShardMessage};
use piccolo_schema::time::Moment;

use super::{Outgoing, allows_leases};
use crate::lease_grants::LEASE;
use crate::shard::context::Context;
use crate::shard::replicas::Replicas;
use crate::shard::replicas::observer::Observer;
use crate::shard::replicas::partition::shard_on;

/// A lease outlasts two lost renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);

/// A lease ends after this long without a read, so that an idle follower delays no write.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// A shard's leases: at most one from each issuer.
#[derive(Debug, Default)]
pub(super) struct Leases {
    by_epoch: BTreeMap<u64, Lease>,
    last_epoch: u64,
}

#[derive(Debug)]
struct Lease {
    issuer: ShardAddress,
    state: State,
    last_read_at: Moment,
    renewal_due_at: Moment,
    /// The slots in which a read has found no permit since the last renewal.
    wanted: BTreeSet<Slot>,
    unsent: PermitRequest,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Requested,
    HeldUntil(Moment),
    /// It is kept until its renewal would be due, which limits the rate of refused requests.
    Ended,
}

impl<O: Observer> Replicas<O> {
    /// Whether the follower at `slot_index` has exactly the slot's committed changes at `now`. If
    /// not, it asks for a permit. Read `now` after the request has arrived.
    pub(crate) fn has_read_permit(
        &mut self,
        context: &Context,
        slot_index: usize,
        now: Moment,
    ) -> bool {
        let Some(group) = &self.local_slots[slot_index].group else { return false };
        if self.damaged.contains(group.slot()) || self.diff_applications.contains(group.slot()) {
            return false;
        }
        let leases = &mut self.read_permits.leases;
        if let Some(lease) = group.permit_epoch().and_then(|it| leases.by_epoch.get_mut(&it))
            && lease.is_held(now)
        {
            lease.last_read_at = now;
            return true;
        }
        if leases.request_permit(context, group, now) {
            self.read_permits.schedule_update();
        }
        false
    }

    pub(crate) fn on_permit_grant(&mut self, now: Moment, from: ShardAddress, grant: &PermitGrant) {
        let lease = self.read_permits.leases.by_epoch.get_mut(&grant.epoch);
        let Some(lease) = lease.filter(|it| it.issuer == from) else { return };
        lease.on_grant(grant, now);
        let issued = if lease.is_held(now) { &grant.issued[..] } else { &[] };
        if lease.unsent != PermitRequest::default() {
            self.read_permits.deadline = now;
        }
        for permit in issued {
            if let Some(group) = self.own_group(permit.slot) {
                group.receive_permit(from.node, *permit, grant.epoch);
            }
        }
        for permit in &grant.revoked {
            if let Some(group) = self.own_group(permit.slot) {
                group.return_permit(*permit);
            }
        }
    }

    /// Call before answering a node that may recover `slot` in a new era. Such a recovery takes no
    /// vote, so it would not void the permits of a leader that has just died.
    #[cold]
    pub(crate) fn end_read_lease_for(&mut self, slot: Slot) {
        let Some(group) = self.group(slot) else { return };
        // The issuer may be no member any more, and a candidate has a permit but no leader.
        let (leader, permit_epoch) = (group.leader(), group.permit_epoch());
        for (epoch, lease) in &mut self.read_permits.leases.by_epoch {
            if lease.issuer.node == leader || Some(*epoch) == permit_epoch {
                lease.end();
            }
        }
        if self.read_permits.are_in_use() {
            self.read_permits.schedule_update();
        }
    }

    fn own_group(&mut self, slot: Slot) -> Option<&mut Group> {
        let slot_index = self.own_slot_index(slot)?;
        self.local_slots[slot_index].group.as_deref_mut()
    }
}

impl Leases {
    /// Renews or ends each lease, and returns when that is due again.
    pub(super) fn update(&mut self, context: &Context, outgoing: &mut Outgoing) -> Moment {
        let (now, is_allowed) = (context.now.moment, allows_leases(context));
        self.by_epoch.retain(|epoch, lease| {
            if !is_allowed || lease.has_expired(now) || now.since(lease.last_read_at) > IDLE_TIMEOUT
            {
                lease.end();
            }
            if lease.state != State::Ended && now >= lease.renewal_due_at {
                lease.unsent.renewal = Some(now);
                lease.renewal_due_at = now + RENEWAL_INTERVAL;
            }
            let request = lease.unsent.take(*epoch).map(ShardMessage::PermitRequest);
            outgoing.extend(request.map(|it| (lease.issuer, it)));
            now < lease.renewal_due_at
        });
        self.by_epoch.values().map(|it| it.renewal_due_at).min().unwrap_or(Moment::NEVER)
    }

    /// Asks for a permit, after a lease if there is none. Returns whether that needs a message.
    fn request_permit(&mut self, context: &Context, group: &Group, now: Moment) -> bool {
        let Some(issuer) = issuer_of(context, group) else { return false };
        if let Some(lease) = self.by_epoch.values_mut().find(|it| it.issuer == issuer) {
            lease.last_read_at = now;
            let asks = lease.wanted.insert(group.slot()) && lease.is_held(now);
            lease.unsent.wanted.extend(asks.then_some(group.slot()));
            return asks;
        }
        if !allows_leases(context) {
            return false;
        }
        self.last_epoch += 1;
        self.by_epoch.insert(self.last_epoch, Lease::new(issuer, group.slot(), now));
        true
    }
}

impl Lease {
    fn new(issuer: ShardAddress, wanted: Slot, now: Moment) -> Self {
        Self {
            issuer,
            state: State::Requested,
            last_read_at: now,
            renewal_due_at: Moment(0),
            wanted: [wanted].into(),
            unsent: PermitRequest::default(),
        }
    }

    fn is_held(&self, now: Moment) -> bool {
        matches!(self.state, State::HeldUntil(until) if now < until)
    }

    fn has_expired(&self, now: Moment) -> bool {
        matches!(self.state, State::HeldUntil(until) if now >= until)
    }

    fn end(&mut self) {
        self.unsent.ends |= self.state != State::Ended;
        self.state = State::Ended;
    }

    fn on_grant(&mut self, grant: &PermitGrant, now: Moment) {
        self.unsent.returned.extend(&grant.revoked);
        // After an expiry the issuer may have committed, so a renewal would revive stale permits.
        if grant.ends || self.has_expired(now) {
            self.end();
        }
        let Some(requested_at) = grant.renewal.filter(|it| *it <= now) else { return };
        let (until, wanted) = (requested_at + LEASE, std::mem::take(&mut self.wanted));
        match self.state {
            // Permits are requested only now, because an earlier grant may have expired unnoticed.
            State::Requested => {
                self.unsent.wanted.extend(wanted);
                self.state = State::HeldUntil(until);
            }
            State::HeldUntil(earlier) => self.state = State::HeldUntil(until.max(earlier)),
            State::Ended => {}
        }
    }
}

/// The shard that could issue a permit to this follower.
fn issuer_of(context: &Context, group: &Group) -> Option<ShardAddress> {
    shard_on(&context.members, group.permit_issuer()?, group.slot())
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::NodeId;

    use super::*;

    const START: Moment = Moment(1_000_000);

    fn renew(lease: &mut Lease, requested_at: Moment, now: Moment) {
        let grant = PermitGrant { renewal: Some(requested_at), ..PermitGrant::default() };
        lease.on_grant(&grant, now);
    }

    fn granted_late() -> Lease {
        let issuer = ShardAddress { node: NodeId(2), shard: 0 };
        let mut lease = Lease::new(issuer, Slot::default(), START);
        renew(&mut lease, START, START + LEASE / 2);
        lease
    }

    #[test]
    fn a_lease_counts_from_its_request() {
        let lease = granted_late();
        assert!(lease.is_held(START + LEASE / 2) && !lease.is_held(START + LEASE));
    }

    #[test]
    fn no_renewal_revives_a_lease_that_has_expired_or_ended() {
        let (mut expired, mut ended) = (granted_late(), granted_late());
        ended.end();
        for (lease, now) in [(&mut expired, START + LEASE), (&mut ended, START + LEASE / 2)] {
            renew(lease, START + LEASE / 2, now);
            assert!(!lease.is_held(now) && lease.unsent.ends);
        }
    }
}
