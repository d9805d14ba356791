//! The replica census: counts slots that are under-replicated, unserved or without a quorum.
//! Scanning every replica takes many milliseconds, so it runs in parts, and only after a change.

mod followers;
mod service;
pub(super) mod slot_count;

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::ids::{NodeId, Slot, Version};
use piccolo_schema::slot_message::Config;
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use crate::interface::report::CensusCounts;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use followers::LaggingFollowers;
use service::ServiceCount;

/// The number of parts in which a shard's slots are scanned, each about a millisecond.
const PARTS_PER_SCAN: usize = 16;

/// Time between two parts.
const SCAN_PART_INTERVAL: Duration = Duration::from_millis(5);

/// The minimum time between the starts of two censuses. During rebalancing one is always due, and
/// they may take 7 % of the shard's time.
const CENSUS_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// The same in a large cluster, where every route that changes anywhere makes a census due.
const LARGE_CLUSTER_INTERVAL_MIN: Duration = Duration::from_millis(1500);

/// The time between two censuses during a fault whose effects set no mark.
const FAULT_INTERVAL: Duration = Duration::from_millis(500);

/// The progress of the scan that counts a shard's slots by the health of their replicas.
#[derive(Debug, Default)]
pub(crate) struct Census {
    /// The index of the next slot to scan.
    next_slot_index: usize,
    /// The counts so far of the scan in progress.
    counts: CensusCounts,
    followers: LaggingFollowers,
    service: ServiceCount,
    /// The members and target owners of the replicas that were scanned so far.
    slot_sharers: BTreeSet<NodeId>,
    /// The nodes that were reachable at the last check, including this node, sorted.
    reachable_nodes: Vec<NodeId>,
    /// How many peers granted this node a lease at the last check.
    lease_grantor_count: usize,
    /// Something has changed since the current census began.
    is_stale: bool,
    /// When the current census began.
    began_at: Moment,
    /// When its next part is due.
    next_part_at: Moment,
}

impl Census {
    /// Requests a new census, because slots or their leaders have changed.
    pub(super) fn invalidate(&mut self) {
        self.is_stale = true;
    }

    /// Requests a new census if this node leads the slot and a reachable voter is not in sync, or a
    /// commit is overdue. Neither sets a mark by itself.
    pub(super) fn check_for_lag(&mut self, slots: &Replicas, env: &ShardEnv, slot: Slot) {
        let lags = |group: &Group, node: NodeId| {
            node != env.context.me && !group.is_synced(node) && env.peers.is_reachable(node)
        };
        let Some(group) = slots.group(slot).filter(|group| group.is_leader()) else { return };
        self.service.check_commit(group, env.context.now.moment);
        self.is_stale = self.is_stale || group.config().voters.iter().any(|it| lags(group, *it));
    }

    /// Starts no census within the next hour.
    #[cfg(test)]
    pub(super) fn postpone(&mut self) {
        self.began_at = self.began_at + Duration::from_hours(1);
    }

    /// When the census in progress continues.
    pub(crate) fn deadline(&self) -> Moment {
        if self.next_slot_index > 0 { self.next_part_at } else { Moment::NEVER }
    }

    /// Scans the next part of the slots if the published counts may be out of date, and publishes
    /// after the last. `stranded_inactive` are the slots that would be recovered from an inactive
    /// replica here.
    pub(crate) fn scan_next_part(
        &mut self,
        slots: &Replicas,
        env: &mut ShardEnv,
        stranded_inactive: &SlotSet,
        has_migrations: bool,
    ) {
        let mut reachable_nodes = std::mem::take(&mut self.reachable_nodes);
        if !env.peers.are_stable() {
            let peers = env.peers.ids().filter(|node| env.peers.is_reachable(*node));
            let mut nodes: Vec<NodeId> = peers.chain([env.context.me]).collect();
            nodes.sort_unstable();
            self.is_stale |= nodes != reachable_nodes;
            reachable_nodes = nodes;
        }
        let grantors = env.peers.liveness.lease_grantors.len();
        self.is_stale |= std::mem::replace(&mut self.lease_grantor_count, grantors) > grantors;
        self.is_stale |= has_migrations;
        let now = env.context.now.moment;
        let has_fault = self.service.needs_rescan
            || slots.knows_of_disk_trouble(&env.context)
            || !env.peers.are_all_reachable();
        self.is_stale |= has_fault && now >= self.began_at + FAULT_INTERVAL;
        let interval =
            if env.peers.are_many() { LARGE_CLUSTER_INTERVAL_MIN } else { CENSUS_INTERVAL_MIN };
        let begins = self.is_stale && now >= self.began_at + interval;
        if self.next_slot_index > 0 || begins {
            let begin = self.next_slot_index;
            if begin == 0 {
                (self.is_stale, self.began_at) = (false, now);
                self.service.needs_rescan = false;
            }
            self.next_part_at = now + SCAN_PART_INTERVAL;
            let end = end_of_part(slots, env, begin);
            for slot_index in begin..end {
                slots.prefetch_for_scan(slot_index);
                self.count_replicas(slots, env, slot_index, &reachable_nodes);
                let slot = slots.slot_at(slot_index);
                self.service.count(slots, env, slot);
                if let Some(group) = slots.group(slot).filter(|_| env.peers.are_many()) {
                    let Config { voters, learners, .. } = group.config();
                    let owners = env.context.target.placement.owners(slot);
                    self.slot_sharers.extend(voters.iter().chain(learners).chain(owners));
                }
                if let Some(inactive) =
                    slots.inactive_replica(slot).filter(|_| stranded_inactive.contains(slot))
                {
                    self.counts.slots_without_quorum += 1;
                    self.counts.keys_in_slots_without_quorum += inactive.table.len() as u64;
                }
            }
            self.next_slot_index = end;
            if end == slots.local_slots.len() {
                self.publish(&mut env.context);
            }
        }
        self.reachable_nodes = reachable_nodes;
    }

    /// Publishes and resets the counts of a finished census. Requests another if a follower is
    /// catching up, or a slot is leaderless.
    fn publish(&mut self, context: &mut Context) {
        let counts = std::mem::take(&mut self.counts);
        self.next_slot_index = 0;
        let is_peer = |node: &NodeId| context.members.peers.iter().any(|peer| peer.id == *node);
        context.report.followers_behind = self.followers.behind().filter(is_peer).collect();
        context.report.slot_sharers = std::mem::take(&mut self.slot_sharers).into_iter().collect();
        // A replica that catches up or finds its leader sets no mark.
        self.is_stale |= counts.slots_with_follower_catching_up + counts.leaderless_slots > 0;
        // Nor does a member that becomes available as a voter.
        self.is_stale |= counts.slots_lacking_second_voter > 0;
        context.report.census = counts;
        context.report.service = self.service.take_counts().into();
        context.publish_report();
    }

    /// Adds the slot at `slot_index` to the census: by its replicas if it is led here, as
    /// leaderless, or as without a quorum if this node would recover it.
    fn count_replicas(
        &mut self,
        slots: &Replicas,
        env: &ShardEnv,
        slot_index: usize,
        reachable_nodes: &[NodeId],
    ) {
        let context = &env.context;
        let (slot, group) =
            (slots.slot_at(slot_index), slots.local_slots[slot_index].group.as_deref());
        let is_reachable = |node: NodeId| reachable_nodes.binary_search(&node).is_ok();
        let has_quorum = group.is_some_and(|group| has_majority(group, &is_reachable));
        let (counts, placement) = (&mut self.counts, &context.target.placement);
        if let Some(group) = group.filter(|group| has_quorum && group.is_leader()) {
            let replicas = self.followers.count_replicas(group, &is_reachable);
            counts.led_slots_with_quorum += 1;
            if !group.takes_writes() {
                counts.slots_lacking_second_voter += 1;
                counts.read_only_slots += u64::from(!slots.may_get_second_voter(env, slot));
            }
            counts.slots_lacking_up_to_date_voters +=
                u64::from(replicas.up_to_date_voter_count < placement.replicas());
            counts.under_replicated_slots +=
                u64::from(replicas.non_lagging_voter_count < placement.replicas());
            counts.slots_with_follower_catching_up += u64::from(replicas.is_catching_up);
            return;
        }
        self.followers.forget(slot);
        let Some(group) = group else { return };
        if has_quorum {
            let is_owner = placement.owners(slot).contains(&context.me);
            // A new leader that cannot reach this replica is known only from the routes.
            let follows = !slots.is_behind_route(group) && is_reachable(group.leader());
            counts.leaderless_slots += u64::from(is_owner && !follows);
        } else if node_that_would_recover_slot(group, &is_reachable) == Some(context.me) {
            counts.slots_without_quorum += 1;
            counts.keys_in_slots_without_quorum += slots.local_slots[slot_index].table.len() as u64;
        }
    }
}

/// The end of the part that starts at index `begin`. In a large cluster only replicas count, since
/// most slots have none here, and each part wakes the shard.
fn end_of_part(slots: &Replicas, env: &ShardEnv, begin: usize) -> usize {
    let count = slots.local_slots.len();
    let counts = |index: &usize| !env.peers.are_many() || slots.local_slots[*index].group.is_some();
    (begin..count).filter(counts).nth(count.div_ceil(PARTS_PER_SCAN)).unwrap_or(count)
}

/// Whether a majority of the group's voters is reachable.
fn has_majority(group: &Group, is_reachable: &dyn Fn(NodeId) -> bool) -> bool {
    let live = group.config().voters.iter().filter(|voter| is_reachable(**voter)).count();
    live > 0 && live >= group.config().majority()
}

/// The node that would recover the slot if all unreachable nodes were removed: the first reachable
/// one. If the replicas differ, the most recent one recovers it instead.
fn node_that_would_recover_slot(
    group: &Group,
    is_reachable: &dyn Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let Config { voters, learners, .. } = group.config();
    let first = voters.iter().chain(learners).copied().find(|node| is_reachable(*node));
    first.filter(|_| group.last() > Version::ZERO)
}
