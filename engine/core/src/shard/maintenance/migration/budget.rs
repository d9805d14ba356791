//! The limits on slot migration, and the token bucket that enforces a rate.

use std::time::Duration;

use piccolo_schema::time::Moment;

/// How far ahead of its rate a shard may send. Steps are at least two milliseconds apart, and a
/// snapshot chunk may be worth less time than that.
const BURST_DURATION: Duration = Duration::from_millis(10);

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

    /// The default step rate while clients send commands. A new replica of a small slot costs all
    /// nodes about 200 us, mostly for the steps rather than the keys. Without a limit, a cluster of
    /// small slots has no time for its clients until rebalancing ends.
    pub const STEPS_PER_SECOND: u64 = 4000;

    /// One shard's share of the budget.
    pub(super) fn shard_share(self, shards: u16) -> Self {
        let shards = u32::from(shards);
        Self {
            slots_max: self.slots_max.div_ceil(shards).max(1),
            bytes_per_second: self.bytes_per_second.div_ceil(shards.into()),
            ..self
        }
    }
}

/// The class of a migration, from the last to go to the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Priority {
    /// It only improves the balance.
    Balance,
    /// It replaces a replica on a leaving node.
    Leave,
    /// The slot has fewer replicas than there are nodes for.
    Repair,
    /// All voters of the slot are leaving, and it cannot do without them yet.
    FirstReplica,
}

impl Priority {
    /// From the first to go to the last.
    pub(super) const ALL: [Self; 4] =
        [Self::FirstReplica, Self::Repair, Self::Leave, Self::Balance];

    /// Whether it ignores a pause and the bandwidth limit.
    pub(super) fn is_urgent(self) -> bool {
        self != Self::Balance
    }

    /// Whether it obeys the [pace](crate::pace).
    pub(super) fn yields(self) -> bool {
        self != Self::Repair
    }
}

/// A token bucket, stored as the time at which it is full again.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// Bytes or steps per second; 0 for no limit.
    per_second: u64,
    /// When everything spent so far is paid off.
    bucket_full_at: Moment,
}

impl Throttle {
    /// Creates a full bucket with this rate.
    pub(super) fn with_rate(per_second: u64) -> Self {
        Self { per_second, ..Self::default() }
    }

    /// Changes the rate. What has been spent is still paid off, unless the limit ends.
    pub(super) fn set_rate(&mut self, per_second: u64) {
        self.per_second = per_second;
        if per_second == 0 {
            self.refill();
        }
    }

    /// Whether something may be sent now, of any size. Later sends wait until it is paid off.
    pub(super) fn allows(&self, now: Moment) -> bool {
        self.bucket_full_at <= now + BURST_DURATION
    }

    /// Forgets what has been spent.
    pub(super) fn refill(&mut self) {
        self.bucket_full_at = Moment(0);
    }

    /// Charges `count` bytes or steps.
    pub(super) fn spend(&mut self, count: u64, now: Moment) {
        let micros = count.saturating_mul(1_000_000).checked_div(self.per_second);
        if let Some(micros) = micros {
            self.bucket_full_at = self.bucket_full_at.max(now) + Duration::from_micros(micros);
        }
    }

    /// Called when urgent data is sent. Other data waits until it is out, but is not charged for it
    /// at the limited rate, since there may be a lot of it.
    pub(super) fn yield_to_urgent(&mut self, now: Moment) {
        if self.per_second > 0 {
            self.bucket_full_at = self.bucket_full_at.max(now + 2 * BURST_DURATION);
        }
    }

    /// When [`Self::allows`] next returns true.
    pub(super) fn deadline(&self) -> Moment {
        self.bucket_full_at - BURST_DURATION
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
            let mut byte_throttle = Throttle::with_rate(rate);
            let sent = sent_in_a_second(&mut byte_throttle, chunk) as u64;
            assert!(sent >= rate * 99 / 100, "{rate} bytes a second: {sent}");
            assert!(sent <= rate * 102 / 100 + chunk as u64, "{rate} bytes a second: {sent}");
        }
    }

    #[test]
    fn a_value_larger_than_the_rate_goes_out_and_is_waited_for() {
        let mut byte_throttle = Throttle::with_rate(1 << 20);
        let now = Moment(0);
        assert!(byte_throttle.allows(now));
        byte_throttle.spend(3 << 20, now);
        assert!(!byte_throttle.allows(now + Duration::from_millis(2900)));
        assert!(byte_throttle.allows(now + Duration::from_secs(3)));
        assert!(byte_throttle.allows(byte_throttle.deadline()));
    }

    #[test]
    fn urgent_data_delays_other_data_only_briefly() {
        let mut byte_throttle = Throttle::with_rate(1 << 20);
        for millis in 0..500 {
            byte_throttle.yield_to_urgent(Moment(0) + Duration::from_millis(millis));
            assert!(!byte_throttle.allows(Moment(0) + Duration::from_millis(millis)));
        }
        assert!(byte_throttle.allows(Moment(0) + Duration::from_millis(510)));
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
