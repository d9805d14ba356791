//! Clock jumps, which come on top of the other faults.

use rand::RngExt;

use super::{Scenario, Simulation};

const DAY_MILLIS: i64 = 86_400_000;

/// The errors of a wrong clock. One that is behind by less than an outage lasts cannot be told from
/// a right one by two nodes, so there is no small negative error.
const ERRORS_MILLIS: [i64; 6] =
    [5000, 90_000, DAY_MILLIS, 3650 * DAY_MILLIS, -DAY_MILLIS, -3650 * DAY_MILLIS];

/// A node whose clock is wrong knows cluster time only to within a round trip.
const CLUSTER_TIME_ERROR_MILLIS: u64 = 20;

impl Simulation {
    /// In some rounds, corrects the wrong clock, or else makes one clock wrong.
    pub(super) fn maybe_set_clock(&mut self) {
        if self.scenario == Scenario::Messaging || !self.clock_rng.random_bool(0.25) {
            return;
        }
        let hosts = &self.world.hosts;
        let (host, ahead_millis) = match hosts.iter().position(|it| it.clock_ahead_millis != 0) {
            Some(wrong) => (wrong, 0),
            None => (
                self.clock_rng.random_range(0..hosts.len()),
                ERRORS_MILLIS[self.clock_rng.random_range(0..ERRORS_MILLIS.len())],
            ),
        };
        self.outcome.clock_jumps += usize::from(ahead_millis != 0);
        self.log(host, &format!("the clock is set {ahead_millis} ms ahead"));
        self.world.set_system_clock(host, ahead_millis);
        self.world.expects_true_time = true;
        self.world.shared_keys.clock_error_millis = CLUSTER_TIME_ERROR_MILLIS;
    }
}
