//! The leader's side of read permits: one grant to each shard that has asked for a lease.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_ring::group::{Group, PermitWait};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::shard_message::{Permit, PermitGrant, PermitRequest, ShardMessage};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;
use smallvec::SmallVec;

use super::stalls::Stalls;
use super::{Outgoing, allows_leases};
use crate::lease_grants::LEASE_GRANT;
use crate::shard::context::Context;
use crate::shard::context::settings::Acks;
use crate::shard::env::ShardEnv;
use crate::shard::replicas::Replicas;
use crate::shard::replicas::local_slot::LocalSlot;
use crate::shard::replicas::observer::Observer;
use crate::shard::replicas::partition::SlotPartition;

/// A holder *stalls* once a slot has waited this long for it. Its permit is then revoked: the
/// holder can answer that even while it waits for its disk, or applies a large change.
const STALL_AFTER: Duration = Duration::from_millis(10);

/// A grant is not renewed once a slot has waited this long, because a message may be lost.
const CLOSE_AFTER: Duration = Duration::from_millis(200);

/// Outlasts the time between two renewals of a long attempt's locks, each of which pauses grants.
const PAUSE_TIME: Duration = Duration::from_millis(300);

/// A request for one permit covers a range of slots. One for all slots would cost a rare reader too
/// much, and one for each would take thousands of forwarded reads.
const SLOTS_PER_RANGE: u16 = Slot::COUNT / u64::BITS as u16;

/// A shard's grants.
#[derive(Debug, Default)]
pub(super) struct Grants {
    by_holder: BTreeMap<ShardAddress, Grant>,
    stalls: BTreeMap<NodeId, Stalls>,
    paused_until: Moment,
    /// The slots that may be able to issue a permit, or wait for one.
    pub(super) slots_to_check: SlotSet,
}

#[derive(Debug, Default)]
struct Grant {
    holder: NodeId,
    /// The slots of the holder's shard.
    partition: SlotPartition,
    epoch: u64,
    expires_at: Moment,
    /// It gets no further renewal or permit.
    is_closed: bool,
    /// A bit for each range of slots that gets permits.
    ranges: u64,
    /// Since when each of these permits has delayed a commit or a transaction, roughly in order.
    waits: VecDeque<(Moment, Permit)>,
    /// How many of the `waits` have lasted long enough to be revoked.
    stalled_count: usize,
    /// When each of these permits was revoked without a wait, as before a transfer. The round trip
    /// is no stall, or a rebalancing would suspend every distant holder.
    awaited_returns: VecDeque<(Moment, Permit)>,
    /// The shortest time that such a return has taken.
    round_trip_min: Option<Duration>,
    unsent: PermitGrant,
}

impl<O: Observer> Replicas<O> {
    pub(crate) fn on_permit_request(
        &mut self,
        env: &mut ShardEnv,
        from: ShardAddress,
        request: &PermitRequest,
    ) {
        self.read_permits.deadline = env.context.now.moment;
        for permit in &request.returned {
            if let Some(slot_index) = self.own_slot_index(permit.slot) {
                self.with_group_then_run_effects(env, slot_index, |group, _, out| {
                    group.on_permit_returned(from.node, *permit, out);
                });
            }
        }
        let has_ended =
            |it: &Grant| it.epoch < request.epoch || it.epoch == request.epoch && request.ends;
        if self.read_permits.grants.by_holder.get(&from).is_some_and(has_ended) {
            self.end_grant(env, from);
        }
        let grants = &mut self.read_permits.grants;
        if let Some(requested_at) = request.renewal {
            grants.renew(&env.context, from, request.epoch, requested_at);
        }
        if let Some(grant) = grants.by_holder.get_mut(&from).filter(|it| it.epoch == request.epoch)
        {
            grant.measure_round_trip(&request.returned, env.context.now.moment);
            request.wanted.iter().for_each(|slot| self.on_permit_wanted(&env.context, from, *slot));
        }
    }

    /// Revokes a slot's permits at once, for a client that waits until they have ended.
    pub(crate) fn revoke_permits(&mut self, now: Moment, slot_index: usize) {
        let Some(group) = &mut self.local_slots[slot_index].group else { return };
        for grant in self.read_permits.grants.by_holder.values_mut() {
            if grant.covers(group.slot())
                && let Some(permit) = group.revoke_permit(grant.holder)
            {
                grant.unsent.revoked.push(permit);
                grant.awaited_returns.push_back((now, permit));
                grant.waits.extend(grant.round_trip_min.map(|time| (now + time, permit)));
                self.read_permits.deadline = now;
            }
        }
    }

    /// Ends expired grants, and issues and revokes permits. Returns when that is due again.
    pub(super) fn update_grants(&mut self, env: &mut ShardEnv, outgoing: &mut Outgoing) -> Moment {
        let now = env.context.now.moment;
        let grants = self.read_permits.grants.by_holder.iter();
        let expired = grants.filter(|(_, it)| it.expires_at <= now).map(|(holder, _)| *holder);
        for holder in expired.collect::<Vec<_>>() {
            self.end_grant(env, holder);
        }
        while let Some(slot) = self.read_permits.grants.slots_to_check.pop() {
            self.check_permits_of(&env.context, slot);
        }
        let Grants { by_holder, stalls, .. } = &mut self.read_permits.grants;
        for (holder, grant) in &mut *by_holder {
            grant.check_waits(self.partition, &mut self.local_slots, now);
            if grant.stalled_count > 0 {
                stalls.entry(holder.node).or_default();
            }
            let message = grant.unsent.take(grant.epoch).map(ShardMessage::PermitGrant);
            outgoing.extend(message.map(|it| (*holder, it)));
        }
        self.read_permits.grants.record_stalls(&mut env.context);
        let grants = self.read_permits.grants.by_holder.values();
        grants.map(Grant::deadline).min().unwrap_or(Moment::NEVER)
    }

    /// Frees the slots from the permits of a lease that has ended.
    fn end_grant(&mut self, env: &mut ShardEnv, holder: ShardAddress) {
        let Some(grant) = self.read_permits.grants.by_holder.remove(&holder) else { return };
        for slot in self.partition.slots().filter(|slot| grant.covers(*slot)) {
            if self.group(slot).is_some_and(|it| it.permit_of(holder.node).is_some()) {
                self.with_group_then_run_effects(env, self.slot_index(slot), |group, _, out| {
                    group.on_permit_expired(holder.node, out);
                });
            }
        }
    }

    /// Issues a permit even if the holder should have it, and begins to issue those of its range.
    fn on_permit_wanted(&mut self, context: &Context, holder: ShardAddress, slot: Slot) {
        let Some(slot_index) = self.own_slot_index(slot) else { return };
        let is_readable = self.is_readable_at_once(context, slot_index);
        let Grants { by_holder, slots_to_check, .. } = &mut self.read_permits.grants;
        let Some(grant) = by_holder.get_mut(&holder) else { return };
        if grant.ranges & range_bit(slot) == 0 {
            grant.ranges |= range_bit(slot);
            let first = slot.number() / SLOTS_PER_RANGE * SLOTS_PER_RANGE;
            let range = (first..first + SLOTS_PER_RANGE).map(Slot::of_hash);
            slots_to_check
                .extend(range.filter(|it| self.partition.sibling_shard_of(*it).is_none()));
        }
        if is_readable && let Some(group) = &mut self.local_slots[slot_index].group {
            grant.issue(group);
        }
    }

    /// Notes the permits that a slot waits for, and issues those that it lacks.
    fn check_permits_of(&mut self, context: &Context, slot: Slot) {
        let slot_index = self.slot_index(slot);
        let is_readable = self.is_readable_at_once(context, slot_index);
        let Some(group) = &mut self.local_slots[slot_index].group else { return };
        let grants = &mut self.read_permits.grants;
        for (holder, permit, wait) in group.awaited_permits().collect::<SmallVec<[_; 2]>>() {
            let Some(grant) = grants.covering(holder, slot) else { continue };
            if wait == PermitWait::Return {
                grant.awaited_returns.push_back((context.now.moment, permit));
                grant.unsent.revoked.extend(group.revoke_permit(holder));
            } else {
                grant.waits.push_back((context.now.moment, permit));
            }
        }
        if is_readable {
            for voter in SmallVec::<[_; 3]>::from_slice(&group.config().voters) {
                if group.permit_of(voter).is_none()
                    && let Some(grant) = grants.covering(voter, slot)
                {
                    grant.issue(group);
                }
            }
        }
    }

    /// Whether this leader would answer a read of any key without waiting. In particular, the slot
    /// has no lock or intent of a transaction.
    fn is_readable_at_once(&mut self, context: &Context, slot_index: usize) -> bool {
        self.local_slots[slot_index].has_nothing_pending()
            // A permit could outlast the lease of a cache.
            && !context.is_cache()
            && self.may_serve(context, slot_index)
            && self.feed.allows_fast_path(self.slot_at(slot_index), false)
    }
}

impl Grants {
    pub(super) fn pause(&mut self, now: Moment) {
        self.paused_until = now + PAUSE_TIME;
        self.by_holder.values_mut().for_each(Grant::close);
    }

    /// Begins or renews a grant, or refuses that.
    fn renew(&mut self, context: &Context, from: ShardAddress, epoch: u64, requested_at: Moment) {
        let Some(node) = context.members.node(from.node).filter(|it| from.shard < it.shards) else {
            return;
        };
        let (now, partition) = (context.now.moment, SlotPartition::new(from.shard, node.shards));
        let expires_at = now + LEASE_GRANT;
        let new = || Grant { holder: node.id, partition, epoch, expires_at, ..Grant::default() };
        let grant = self.by_holder.entry(from).or_insert_with(new);
        if grant.epoch != epoch {
            return;
        }
        let is_suspended = self.stalls.get(&node.id).is_some_and(|it| it.is_suspended(now));
        // With `--acks leader`, replies do not wait for commits.
        let is_allowed = allows_leases(context) && context.settings.acks == Acks::Majority;
        if grant.is_closed || is_suspended || !is_allowed || now < self.paused_until {
            grant.close();
        } else {
            grant.expires_at = expires_at;
            grant.unsent.renewal = Some(requested_at);
        }
    }

    /// The grant under which `node` gets the permits of `slot`.
    fn covering(&mut self, node: NodeId, slot: Slot) -> Option<&mut Grant> {
        let shards = ShardAddress { node, shard: 0 }..=ShardAddress { node, shard: u16::MAX };
        self.by_holder.range_mut(shards).map(|(_, grant)| grant).find(|it| it.covers(slot))
    }

    fn record_stalls(&mut self, context: &mut Context) {
        let (now, grants) = (context.now.moment, self.by_holder.values());
        let stalling: Vec<_> =
            grants.filter(|it| it.stalled_count > 0).map(|it| it.holder).collect();
        self.stalls.retain(|node, stalls| {
            let stalled = stalls.observe(now, stalling.contains(node));
            context.counters.permit_stall_micros += stalled.as_micros() as u64;
            if let Some(suspension) = stalls.suspend_if_excessive(now)
                && let Some(node) = context.members.node(*node)
            {
                let (name, seconds) = (node.name.clone(), suspension.as_secs());
                context.counters.permit_suspensions += 1;
                context.warn(format!(
                    "{name} keeps delaying writes, and gets no read permits for {seconds} s: \
                     check its CPU, disk and network"
                ));
            }
            !stalls.are_forgotten(now)
        });
    }
}

impl Grant {
    fn covers(&self, slot: Slot) -> bool {
        self.ranges & range_bit(slot) != 0 && self.partition.sibling_shard_of(slot).is_none()
    }

    fn issue(&mut self, group: &mut Group) {
        if !self.is_closed && self.covers(group.slot()) {
            self.unsent.issued.extend(group.issue_permit(self.holder));
        }
    }

    fn close(&mut self) {
        (self.is_closed, self.unsent.ends) = (true, true);
    }

    fn measure_round_trip(&mut self, returned: &[Permit], now: Moment) {
        if let Some((since, _)) = self.awaited_returns.front().filter(|it| returned.contains(&it.1))
        {
            let time = now.since(*since);
            self.round_trip_min = Some(self.round_trip_min.map_or(time, |min| min.min(time)));
        }
    }

    /// Forgets the waits that are over, and acts on those that last too long.
    fn check_waits(&mut self, own: SlotPartition, slots: &mut [LocalSlot], now: Moment) {
        let holder = self.holder;
        let mut is_over = |&mut (_, permit): &mut (Moment, Permit)| {
            group_bound_by(&mut slots[own.slot_index(permit.slot)], holder, permit).is_none()
        };
        while self.awaited_returns.pop_front_if(&mut is_over).is_some() {}
        while self.waits.pop_front_if(&mut is_over).is_some() {
            self.stalled_count = self.stalled_count.saturating_sub(1);
        }
        while let Some(&(since, permit)) = self.waits.get(self.stalled_count)
            && now >= since + STALL_AFTER
        {
            let group = group_bound_by(&mut slots[own.slot_index(permit.slot)], holder, permit);
            self.unsent.revoked.extend(group.and_then(|it| it.revoke_permit(holder)));
            self.stalled_count += 1;
        }
        if self.closes_at().is_some_and(|at| at <= now) {
            self.close();
        }
    }

    fn closes_at(&self) -> Option<Moment> {
        let oldest = self.waits.front().into_iter().chain(self.awaited_returns.front()).min();
        oldest.filter(|_| !self.is_closed).map(|(since, _)| *since + CLOSE_AFTER)
    }

    fn deadline(&self) -> Moment {
        let stalls_at = self.waits.get(self.stalled_count).map(|(since, _)| *since + STALL_AFTER);
        stalls_at.into_iter().chain(self.closes_at()).fold(self.expires_at, Moment::min)
    }
}

fn range_bit(slot: Slot) -> u64 {
    1 << (slot.number() / SLOTS_PER_RANGE)
}

fn group_bound_by(slot: &mut LocalSlot, holder: NodeId, permit: Permit) -> Option<&mut Group> {
    slot.group.as_deref_mut().filter(|group| group.permit_of(holder) == Some(permit))
}
