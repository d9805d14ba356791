//! The queue of slots that wait to migrate, with its limits on concurrency and steps.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use super::budget::{MigrationBudget, Throttle};
use super::leave_order::LeaveOrder;
use super::remaining::RemainingWork;

/// How long leadership is not transferred back to the node that it came from. That node may be
/// about to stop, and gossip reports this more slowly than the transfer takes.
const LEADER_TRANSFER_COOLDOWN: Duration = Duration::from_secs(2);

/// The steps that a new replica costs beyond a mere leader transfer. A transfer is cheap, and a
/// stopping node has to wait for it.
const NEW_REPLICA_COST_STEPS: u64 = 1;

/// The slots of a shard that wait to migrate.
#[derive(Debug)]
pub(crate) struct MigrationQueue {
    /// Slots whose next step is blocked, usually by an unreachable node. Retried periodically.
    pub(super) slots_awaiting_unreachable_node: Vec<Slot>,
    /// For each slot whose leadership was recently transferred here, the previous leader and the
    /// time.
    recent_leader_transfers: BTreeMap<Slot, (NodeId, Moment)>,
    /// Migrations that cannot wait, because keys are at risk.
    pub(super) urgent: SlotSet,
    /// Migrations that only improve the balance.
    pub(super) non_urgent: SlotSet,
    /// An operator has paused the migrations that are not urgent.
    pub(crate) is_paused: bool,
    pub(super) leave_order: LeaveOrder,
    pub(crate) remaining: RemainingWork,
    /// The limit on concurrent migrations, for each of the two kinds.
    pub(super) concurrent_slots_max: usize,
    /// The rate limit on started migrations of either kind, and on new replicas.
    pub(super) step_throttle: Throttle,
}

impl Default for MigrationQueue {
    fn default() -> Self {
        let mut queue = Self {
            slots_awaiting_unreachable_node: Vec::new(),
            recent_leader_transfers: BTreeMap::new(),
            urgent: SlotSet::default(),
            non_urgent: SlotSet::default(),
            is_paused: false,
            leave_order: LeaveOrder::default(),
            remaining: RemainingWork::default(),
            concurrent_slots_max: 0,
            step_throttle: Throttle::default(),
        };
        queue.set_budget(MigrationBudget::default());
        queue
    }
}

impl MigrationQueue {
    /// Applies this shard's share of the node's budget.
    pub(super) fn set_budget(&mut self, share: MigrationBudget) {
        self.step_throttle.per_second = share.steps_per_second;
        self.concurrent_slots_max = share.slots_max as usize;
    }

    /// Records that `from` transfers the slot's leadership to this node.
    pub(crate) fn record_transfer(&mut self, slot: Slot, from: NodeId, now: Moment) {
        self.recent_leader_transfers.insert(slot, (from, now));
    }

    /// Whether `node` recently transferred the slot's leadership to this node.
    pub(super) fn was_transferred_from(&self, slot: Slot, node: NodeId) -> bool {
        self.recent_leader_transfers.get(&slot).is_some_and(|(from, _)| *from == node)
    }

    /// Whether a queued slot may start as soon as the limits allow.
    pub(super) fn has_startable_migration(&self) -> bool {
        (!self.urgent.is_empty() || !self.non_urgent.is_empty() && !self.is_paused)
            && !self.leave_order.is_waiting
    }

    /// Moves the slots that may start now into `migrations`, urgent ones first. `urgent` and
    /// `non_urgent` are the numbers of migrations in progress.
    pub(super) fn start_queued_migrations(
        &mut self,
        urgent: usize,
        non_urgent: usize,
        now: Moment,
        migrations: &mut Vec<Slot>,
    ) {
        let non_urgent_max = if self.is_paused { 0 } else { self.concurrent_slots_max };
        let kinds = [
            (&mut self.urgent, self.concurrent_slots_max.saturating_sub(urgent)),
            (&mut self.non_urgent, non_urgent_max.saturating_sub(non_urgent)),
        ];
        for (slots, capacity) in kinds {
            for _ in 0..capacity {
                if !self.step_throttle.allows(now) {
                    return;
                }
                let Some(slot) = slots.pop() else { break };
                self.step_throttle.spend(1, now);
                migrations.push(slot);
            }
        }
    }

    /// Charges the step rate limit for one new replica.
    pub(super) fn charge_new_replica(&mut self, now: Moment) {
        self.step_throttle.spend(NEW_REPLICA_COST_STEPS, now);
    }

    /// The number of queued slots, urgent or not. Blocked slots do not count.
    pub(crate) fn waiting_count(&self) -> usize {
        self.urgent.len() + self.non_urgent.len()
    }

    /// Marks the non-urgent slots for a new check, because nodes with replicas may have died.
    pub(crate) fn recheck_non_urgent(&self, may_migrate: &mut SlotSet) {
        may_migrate.extend(self.non_urgent.iter());
    }

    /// Marks the slots that were blocked, by a node or by a recent leader transfer, for a new
    /// check. Also forgets the transfers whose cooldown is over.
    pub(crate) fn retry_blocked(&mut self, may_migrate: &mut SlotSet, now: Moment) {
        self.recent_leader_transfers.retain(|_, (_, at)| now.since(*at) < LEADER_TRANSFER_COOLDOWN);
        may_migrate.extend(self.slots_awaiting_unreachable_node.drain(..));
    }

    /// Empties the queue, because all slots are checked again.
    pub(crate) fn clear(&mut self) {
        self.slots_awaiting_unreachable_node.clear();
        self.remaining.clear();
        self.urgent.clear();
        self.non_urgent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn migrations_start_at_the_rate_and_urgent_ones_first() {
        let mut queue = MigrationQueue::default();
        queue.non_urgent.extend(Slot::all().take(1000));
        queue.urgent.extend(Slot::all().skip(1000).take(1000));
        let (mut migrations, mut began) = (Vec::new(), Vec::new());
        for millis in 0..100 {
            // Each migration finishes immediately.
            queue.start_queued_migrations(
                0,
                0,
                Moment(0) + Duration::from_millis(millis),
                &mut migrations,
            );
            began.append(&mut migrations);
        }
        let most = MigrationBudget::STEPS_PER_SECOND as usize * 11 / 100;
        assert!((most - 10..=most + 1).contains(&began.len()), "{} slots began", began.len());
        assert!(began.iter().all(|slot| slot.number() >= 1000));
        assert!(queue.step_throttle.deadline() > Moment(0) + Duration::from_millis(99));
    }
}
