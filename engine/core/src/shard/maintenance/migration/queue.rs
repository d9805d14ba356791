//! The queue of slots that wait to migrate, with its concurrency and rate limits.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

/// How long leadership is not transferred back to the node that it came from. That node may be
/// about to stop, and gossip reports this more slowly than the transfer takes.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(2);

/// A node's limits on slot migration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MigrationBudget {
    /// The limit on concurrent migrations. It is divided among the shards, each getting at least
    /// one.
    pub slots_max: u32,
    /// The limit on bytes of entries sent per second, by all shards together; 0 for no limit.
    pub bytes_per_second: u64,
    /// Each shard's limit on steps per second; 0 for no limit. Starting a migration costs one step,
    /// and each new replica one more.
    pub steps_per_second: u64,
}

impl Default for MigrationBudget {
    /// The budget of a node with one shard.
    fn default() -> Self {
        Self {
            slots_max: Self::SLOTS_PER_SHARD,
            bytes_per_second: 0,
            steps_per_second: Self::STEPS_PER_SECOND,
        }
    }
}

impl MigrationBudget {
    /// The default for concurrent migrations in each shard. It is enough to keep a link busy while
    /// steps wait for round trips, and few enough that each migration takes only milliseconds.
    pub const SLOTS_PER_SHARD: u32 = 64;

    /// The default step rate. A new replica of a small slot costs all nodes about 200 us, mostly
    /// for the steps rather than the keys. Without a limit, a cluster of small slots has no time
    /// for its clients until rebalancing ends.
    pub const STEPS_PER_SECOND: u64 = 4000;

    /// One shard's share of the budget.
    fn shard_share(self, shards: u16) -> Self {
        let shards = u32::from(shards);
        Self {
            slots_max: self.slots_max.div_ceil(shards).max(1),
            bytes_per_second: self.bytes_per_second.div_ceil(shards.into()),
            ..self
        }
    }
}

/// The slots of a shard that wait to migrate.
#[derive(Debug)]
pub(crate) struct MigrationQueue {
    /// Slots whose next step needs an unreachable node. They are retried periodically.
    pub(crate) blocked: Vec<Slot>,
    /// For each migrating slot, the receiver and start time of its latest snapshot.
    pub(crate) snapshot_starts: BTreeMap<Slot, (NodeId, Moment)>,
    /// For each slot whose leadership was recently transferred here, the previous leader and the
    /// time.
    pub(crate) recent_transfers: BTreeMap<Slot, (NodeId, Moment)>,
    /// Migrations that cannot wait, because keys are at risk.
    pub(crate) urgent: SlotSet,
    /// Migrations that only improve the balance.
    pub(crate) non_urgent: SlotSet,
    /// An operator has paused the migrations that are not urgent.
    pub(crate) paused: bool,
    /// The limit on concurrent migrations, for each of the two kinds.
    pub(crate) slots_max: usize,
    /// The rate limit on started migrations of either kind, and on new replicas.
    pub(crate) step_throttle: Throttle,
    /// The rate limit on bytes of entries sent.
    pub(crate) byte_throttle: Throttle,
    /// The last steps sent data for an urgent migration.
    pub(crate) sent_urgent: bool,
    /// When the migrating slots take their next steps.
    pub(crate) due: Moment,
    /// The shard has had a turn since the last steps, so input may have arrived that enables more.
    pub(crate) woken: bool,
}

impl Default for MigrationQueue {
    fn default() -> Self {
        let mut queue = Self {
            blocked: Vec::new(),
            snapshot_starts: BTreeMap::new(),
            recent_transfers: BTreeMap::new(),
            urgent: SlotSet::default(),
            non_urgent: SlotSet::default(),
            paused: false,
            slots_max: 0,
            step_throttle: Throttle::default(),
            byte_throttle: Throttle::default(),
            sent_urgent: false,
            due: Moment(0),
            woken: false,
        };
        queue.set_budget(MigrationBudget::default(), 1);
        queue
    }
}

impl MigrationQueue {
    /// Applies this shard's share of the node's budget.
    pub(crate) fn set_budget(&mut self, budget: MigrationBudget, shards: u16) {
        let MigrationBudget { slots_max, bytes_per_second, steps_per_second } =
            budget.shard_share(shards);
        self.step_throttle.per_second = steps_per_second;
        self.slots_max = slots_max as usize;
        // Start a new bucket: the debt under the previous limit could take minutes to pay off.
        self.byte_throttle = Throttle::of(bytes_per_second);
    }

    /// Whether `node` recently transferred the slot's leadership to this node.
    pub(crate) fn was_transferred_from(&self, slot: Slot, node: NodeId) -> bool {
        self.recent_transfers.get(&slot).is_some_and(|(from, _)| *from == node)
    }

    /// Whether a queued slot may start as soon as the limits allow.
    pub(crate) fn has_next(&self) -> bool {
        !self.urgent.is_empty() || !self.non_urgent.is_empty() && !self.paused
    }

    /// Moves the slots that may start now into `migrations`, urgent ones first. `urgent` and
    /// `non_urgent` are the numbers of migrations in progress.
    pub(crate) fn start_next(
        &mut self,
        urgent: usize,
        non_urgent: usize,
        now: Moment,
        migrations: &mut Vec<Slot>,
    ) {
        let non_urgent_max = if self.paused { 0 } else { self.slots_max };
        let kinds = [
            (&mut self.urgent, self.slots_max.saturating_sub(urgent)),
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
    pub(crate) fn charge_new_replica(&mut self, now: Moment) {
        self.step_throttle.spend(NEW_REPLICA_STEPS, now);
    }

    /// The number of slots that wait to migrate.
    pub(crate) fn waiting(&self) -> usize {
        self.urgent.len() + self.non_urgent.len()
    }

    /// Marks the non-urgent slots for a new check, because nodes with replicas may have died.
    pub(crate) fn recheck_non_urgent(&self, may_migrate: &mut SlotSet) {
        may_migrate.extend(self.non_urgent.iter());
    }

    /// Marks the slots that were blocked, by a node or by a recent leader transfer, for a new
    /// check.
    pub(crate) fn retry_blocked(&mut self, may_migrate: &mut SlotSet, now: Moment) {
        self.recent_transfers.retain(|_, (_, at)| now.since(*at) < TRANSFER_COOLDOWN);
        may_migrate.extend(self.blocked.drain(..));
    }

    /// Empties the queue, because all slots are checked again.
    pub(crate) fn clear(&mut self) {
        self.blocked.clear();
        self.urgent.clear();
        self.non_urgent.clear();
    }
}

/// The steps that a new replica costs beyond a mere leader transfer. A transfer is cheap, and a
/// stopping node has to wait for it.
const NEW_REPLICA_STEPS: u64 = 1;

/// How far ahead of its rate a shard may send. Steps are at least two milliseconds apart, and a
/// snapshot chunk may be worth less time than that.
const BURST: Duration = Duration::from_millis(10);

/// A token bucket, stored as the time at which it is full again.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// Bytes or steps per second; 0 for no limit.
    per_second: u64,
    /// When everything spent so far is paid off.
    full_at: Moment,
}

impl Throttle {
    /// Creates a full bucket with this rate.
    fn of(per_second: u64) -> Self {
        Self { per_second, ..Self::default() }
    }

    /// Whether something may be sent now, of any size. Later sends wait until it is paid off.
    pub(crate) fn allows(&self, now: Moment) -> bool {
        self.full_at <= now + BURST
    }

    /// Charges `count` bytes or steps.
    pub(crate) fn spend(&mut self, count: u64, now: Moment) {
        let micros = count.saturating_mul(1_000_000).checked_div(self.per_second);
        if let Some(micros) = micros {
            self.full_at = self.full_at.max(now) + Duration::from_micros(micros);
        }
    }

    /// Called when urgent data is sent. Other data waits until it is out, but is not charged for it
    /// at the limited rate, since there may be a lot of it.
    pub(crate) fn yield_to_urgent(&mut self, now: Moment) {
        if self.per_second > 0 {
            self.full_at = self.full_at.max(now + 2 * BURST);
        }
    }

    /// When [`Self::allows`] next returns true.
    pub(crate) fn deadline(&self) -> Moment {
        self.full_at - BURST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends chunks whenever the throttle allows, in turns of a millisecond, for a second.
    fn sent_in_a_second(byte_throttle: &mut Throttle, chunk: usize) -> usize {
        let turns = (0..1000).map(|turn| Moment(7) + Duration::from_millis(turn));
        turns.fold(0, |sent, now| {
            let mut sent = sent;
            while byte_throttle.allows(now) {
                byte_throttle.spend(chunk as u64, now);
                sent += chunk;
            }
            sent
        })
    }

    #[test]
    fn bytes_go_out_at_the_rate_whatever_the_chunk_size() {
        for (rate, chunk) in [(100 << 20, 64 << 10), (1 << 20, 64 << 10), (1 << 20, 128)] {
            let mut byte_throttle = Throttle::of(rate);
            let sent = sent_in_a_second(&mut byte_throttle, chunk) as u64;
            assert!(sent >= rate * 99 / 100, "{rate} bytes a second: {sent}");
            assert!(sent <= rate * 102 / 100 + chunk as u64, "{rate} bytes a second: {sent}");
        }
    }

    #[test]
    fn a_value_larger_than_the_rate_goes_out_and_is_waited_for() {
        let mut byte_throttle = Throttle::of(1 << 20);
        let now = Moment(0);
        assert!(byte_throttle.allows(now));
        byte_throttle.spend(3 << 20, now);
        assert!(!byte_throttle.allows(now + Duration::from_millis(2900)));
        assert!(byte_throttle.allows(now + Duration::from_secs(3)));
        assert!(byte_throttle.allows(byte_throttle.deadline()));
    }

    #[test]
    fn urgent_data_delays_other_data_only_briefly() {
        let mut byte_throttle = Throttle::of(1 << 20);
        for millis in 0..500 {
            byte_throttle.yield_to_urgent(Moment(0) + Duration::from_millis(millis));
            assert!(!byte_throttle.allows(Moment(0) + Duration::from_millis(millis)));
        }
        assert!(byte_throttle.allows(Moment(0) + Duration::from_millis(510)));
    }

    #[test]
    fn migrations_start_at_the_rate_and_urgent_ones_first() {
        let mut queue = MigrationQueue::default();
        queue.non_urgent.extend(Slot::all().take(1000));
        queue.urgent.extend(Slot::all().skip(1000).take(1000));
        let (mut migrations, mut began) = (Vec::new(), Vec::new());
        for millis in 0..100 {
            // Each migration finishes immediately.
            queue.start_next(0, 0, Moment(0) + Duration::from_millis(millis), &mut migrations);
            began.append(&mut migrations);
        }
        let most = MigrationBudget::STEPS_PER_SECOND as usize * 11 / 100;
        assert!((most - 10..=most + 1).contains(&began.len()), "{} slots began", began.len());
        assert!(began.iter().all(|slot| slot.number() >= 1000));
        assert!(queue.step_throttle.deadline() > Moment(0) + Duration::from_millis(99));
    }

    #[test]
    fn every_shard_may_migrate_at_least_one_slot() {
        let budget = |slots_max, bytes_per_second| MigrationBudget {
            slots_max,
            bytes_per_second,
            steps_per_second: 7,
        };
        assert_eq!(budget(2, 10).shard_share(4), budget(1, 3));
        assert_eq!(budget(256, 0).shard_share(4), budget(64, 0));
    }
}
