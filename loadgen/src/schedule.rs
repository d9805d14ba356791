//! The send schedule of an open loop, which depends only on the clock.

use crate::clock::SECOND;

/// When one worker sends its share of a constant request rate: every `worker_count`-th request.
#[derive(Clone, Debug)]
pub(crate) struct OpenLoopSchedule {
    /// When request 0 of the run is due, in monotonic nanoseconds.
    start: u64,
    /// The rate of all workers together.
    requests_per_second: u64,
    /// The number of this worker's next request, among the requests of all workers.
    next_request_index: u64,
    worker_count: u64,
}

impl OpenLoopSchedule {
    /// The share of `worker` in a total of `rate` requests per second, from `start` in nanoseconds.
    pub(crate) fn new(rate: u64, start: u64, worker: u64, worker_count: u64) -> Self {
        Self { start, requests_per_second: rate.max(1), next_request_index: worker, worker_count }
    }

    /// When the next send is due, in nanoseconds.
    pub(crate) fn next_send_at_nanos(&self) -> u64 {
        // Computed from the start each time, so that rounding errors do not accumulate.
        let after = u128::from(self.next_request_index) * u128::from(SECOND)
            / u128::from(self.requests_per_second);
        self.start + after as u64
    }

    /// How many of the remaining requests are due before `deadline`.
    pub(crate) fn count_scheduled_before(&self, deadline: u64) -> u64 {
        let nanos = u128::from(deadline.saturating_sub(self.start));
        let total_due =
            (nanos * u128::from(self.requests_per_second)).div_ceil(SECOND.into()) as u64;
        total_due.saturating_sub(self.next_request_index).div_ceil(self.worker_count)
    }

    /// Advances to this worker's next request.
    pub(crate) fn advance(&mut self) {
        self.next_request_index += self.worker_count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sends_before_a_moment_are_counted_without_going_through_them() {
        let schedule = OpenLoopSchedule::new(7, 100, 1, 3);
        for (count, due) in (0..).zip(dues(schedule.clone(), 20)) {
            assert_eq!(
                [due, due + 1].map(|at| schedule.count_scheduled_before(at)),
                [count, count + 1]
            );
        }
    }

    fn dues(mut schedule: OpenLoopSchedule, count: usize) -> Vec<u64> {
        let mut take = || {
            let due = schedule.next_send_at_nanos();
            schedule.advance();
            due
        };
        (0..count).map(|_| take()).collect()
    }

    #[test]
    fn a_rate_that_does_not_divide_a_second_is_kept_in_the_long_run() {
        let dues = dues(OpenLoopSchedule::new(3, 100, 0, 1), 3001);
        assert_eq!(&dues[..4], [100, 333_333_433, 666_666_766, SECOND + 100]);
        assert_eq!(dues[3000], 1000 * SECOND + 100);
    }

    proptest! {
        #[test]
        fn workers_together_send_what_one_would(rate in 1_u64..5_000_000, workers in 1_u64..9) {
            let alone = dues(OpenLoopSchedule::new(rate, 5, 0, 1), 72);
            let share = |worker| dues(OpenLoopSchedule::new(rate, 5, worker, workers), 72);
            let mut together: Vec<u64> = (0..workers).flat_map(share).collect();
            together.sort_unstable();
            prop_assert_eq!(&together[..72], &alone[..]);
        }
    }
}
