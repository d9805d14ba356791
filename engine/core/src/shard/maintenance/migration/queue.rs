//! The queue of slots that wait to migrate, with its limits on concurrency and steps.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use super::budget::{MigrationBudget, Priority, Throttle};
use super::first_replicas::FirstReplicas;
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
    /// The slots that may start, by [`Priority`].
    waiting: [SlotSet; Priority::ALL.len()],
    /// An operator has paused the migrations that are not urgent.
    pub(crate) is_paused: bool,
    pub(super) leave_order: LeaveOrder,
    pub(super) first_replicas: FirstReplicas,
    pub(crate) remaining: RemainingWork,
    /// The limit on concurrent migrations, for each priority.
    pub(super) concurrent_slots_max: usize,
    /// The rate limit on all started migrations, and on new replicas.
    step_throttle: Throttle,
    /// The same for the migrations that yield to clients.
    pace_throttle: Throttle,
}

impl Default for MigrationQueue {
    fn default() -> Self {
        Self {
            slots_awaiting_unreachable_node: Vec::new(),
            recent_leader_transfers: BTreeMap::new(),
            waiting: Default::default(),
            is_paused: false,
            leave_order: LeaveOrder::default(),
            first_replicas: FirstReplicas::default(),
            remaining: RemainingWork::default(),
            concurrent_slots_max: MigrationBudget::SLOTS_PER_SHARD as usize,
            step_throttle: Throttle::with_rate(MigrationBudget::STEPS_PER_SECOND),
            pace_throttle: Throttle::default(),
        }
    }
}

impl MigrationQueue {
    /// Sets the steps per second of all migrations, and of those that yield; 0 for no limit.
    pub(super) fn set_step_rates(&mut self, all: u64, yielding: u64) {
        self.step_throttle.set_rate(all);
        self.pace_throttle.set_rate(yielding);
    }

    /// Forgets the steps that have been taken.
    pub(super) fn refill_steps(&mut self) {
        self.step_throttle.refill();
    }

    /// Queues a slot. One that is queued already keeps a higher priority.
    pub(super) fn insert(&mut self, slot: Slot, priority: Priority) {
        let queued = Priority::ALL.into_iter().find(|it| self.waiting[*it as usize].contains(slot));
        self.remove(slot);
        self.waiting[queued.map_or(priority, |it| it.max(priority)) as usize].insert(slot);
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        for slots in &mut self.waiting {
            slots.remove(slot);
        }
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
        let [balance, urgent @ ..] = &self.waiting;
        (urgent.iter().any(|it| !it.is_empty()) || !balance.is_empty() && !self.is_paused)
            && !self.leave_order.is_waiting
    }

    /// When the rate limits let the next queued slot start.
    pub(super) fn next_start_at(&self) -> Moment {
        let has_repair = !self.waiting[Priority::Repair as usize].is_empty();
        let limited_until = self.step_throttle.deadline();
        if has_repair { limited_until } else { limited_until.max(self.pace_throttle.deadline()) }
    }

    /// Moves the slots that may start now into `migrations`, by priority. `in_progress` has the
    /// number of migrations of each.
    pub(super) fn start_queued_migrations(
        &mut self,
        in_progress: [usize; Priority::ALL.len()],
        now: Moment,
        migrations: &mut Vec<Slot>,
    ) {
        for priority in Priority::ALL {
            let awaits_first_replicas = priority < Priority::Repair
                && !self.waiting[Priority::FirstReplica as usize].is_empty();
            if awaits_first_replicas || self.is_paused && !priority.is_urgent() {
                return;
            }
            for _ in in_progress[priority as usize]..self.concurrent_slots_max {
                if !self.step_throttle.allows(now)
                    || priority.yields() && !self.pace_throttle.allows(now)
                {
                    break;
                }
                let Some(slot) = self.waiting[priority as usize].pop() else { break };
                self.spend_steps(1, priority, now);
                migrations.push(slot);
            }
        }
    }

    /// Charges the rate limits for one new replica.
    pub(super) fn charge_new_replica(&mut self, priority: Priority, now: Moment) {
        self.spend_steps(NEW_REPLICA_COST_STEPS, priority, now);
    }

    fn spend_steps(&mut self, count: u64, priority: Priority, now: Moment) {
        self.step_throttle.spend(count, now);
        if priority.yields() {
            self.pace_throttle.spend(count, now);
        }
    }

    /// The number of queued slots, urgent or not. Blocked slots do not count.
    pub(crate) fn waiting_count(&self) -> usize {
        self.waiting.iter().map(SlotSet::len).sum()
    }

    /// Marks the slots that wait for no repair for a new check, because nodes with replicas may
    /// have died.
    pub(crate) fn recheck_priorities(&self, may_migrate: &mut SlotSet) {
        for priority in [Priority::Balance, Priority::Leave] {
            may_migrate.extend(self.waiting[priority as usize].iter());
        }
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
        self.first_replicas = FirstReplicas::default();
        self.waiting.iter_mut().for_each(SlotSet::clear);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues 1000 slots for each priority, and returns how many of each start within 100 ms.
    fn started(priorities: &[Priority], yielding_rate: u64) -> Vec<usize> {
        let (mut queue, mut began) = (MigrationQueue::default(), Vec::new());
        queue.set_step_rates(4000, yielding_rate);
        for (slot, priority) in Slot::all().zip(priorities.repeat(1000)) {
            queue.insert(slot, priority);
        }
        for millis in 0..100 {
            // Each migration finishes immediately.
            let now = Moment(0) + Duration::from_millis(millis);
            queue.start_queued_migrations([0; 4], now, &mut began);
            assert!(queue.next_start_at() > now);
        }
        let count = |at| began.iter().filter(|it| it.index() % priorities.len() == at).count();
        (0..priorities.len()).map(count).collect()
    }

    #[test]
    fn migrations_start_at_the_rate_and_by_priority() {
        assert_eq!(started(&[Priority::Balance, Priority::Leave], 0), [0, 437]);
        assert_eq!(started(&Priority::ALL[1..], 0), [437, 0, 0]);
        assert_eq!(started(&Priority::ALL, 0), [437, 0, 0, 0]);
    }

    #[test]
    fn only_repairs_ignore_the_pace() {
        assert_eq!(Priority::ALL.map(|it| started(&[it], 500)[0]), [55, 437, 55, 55]);
    }
}
