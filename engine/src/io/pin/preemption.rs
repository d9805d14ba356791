//! Keeps a cache's busy shards from preempting other threads while cores are scarce.
//!
//! Such a shard waits for a core anyway. Under `SCHED_BATCH`, it then finds several requests for
//! each context switch. A shard with little work must preempt, or a request could wait for another
//! thread's whole time slice. A replicated write would wait in that way at each of its hops.

use std::time::Duration;

use piccolo_schema::time::Moment;
use rustix::process::Pid;

use super::policy::SchedTimes;
use super::sched_times;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Chooses the scheduling policy of each shard's thread.
#[derive(Debug, Default)]
pub(in crate::io) struct Preemption {
    threads: Vec<ShardThread>,
    last_check: Moment,
}

#[derive(Debug)]
struct ShardThread {
    id: Pid,
    /// The totals at the last check.
    times: SchedTimes,
    is_batch: bool,
}

impl Preemption {
    pub(in crate::io) fn new(threads: &[Pid]) -> Self {
        let thread = |&id| ShardThread { id, times: SchedTimes::default(), is_batch: false };
        Self { threads: threads.iter().map(thread).collect(), ..Self::default() }
    }

    /// Stops managing a thread whose policy it cannot change.
    pub(in crate::io) fn tick(&mut self, now: Moment) {
        let elapsed = now.since(self.last_check);
        if elapsed < CHECK_INTERVAL {
            return;
        }
        self.last_check = now;
        self.threads.retain_mut(|it| {
            let times = sched_times(it.id).unwrap_or(it.times);
            let spent = times.since(std::mem::replace(&mut it.times, times));
            let is_batch = is_busy_and_contended(spent, elapsed);
            std::mem::replace(&mut it.is_batch, is_batch) == is_batch
                || piccolo_os::set_batch_scheduling(it.id, is_batch).is_ok()
        });
    }
}

fn is_busy_and_contended(spent: SchedTimes, elapsed: Duration) -> bool {
    spent.run_time >= elapsed / 10 && spent.wait_time >= spent.run_time / 2
}

#[cfg(test)]
mod tests {
    use piccolo_os::{set_batch_scheduling, thread_id};

    use super::*;

    #[test]
    fn only_a_busy_shard_that_waits_for_its_core_stops_preempting() {
        for (run, wait, expected) in [(20, 30, true), (95, 2, false), (3, 30, false)] {
            let [run_time, wait_time] = [run, wait].map(Duration::from_millis);
            let spent = SchedTimes { run_time, wait_time };
            assert_eq!(is_busy_and_contended(spent, CHECK_INTERVAL), expected, "{spent:?}");
        }
    }

    #[test]
    fn an_idle_shard_gets_the_default_policy_back() {
        // The tests may run under another policy, or on a system without one.
        let Some(id) = thread_id().filter(|it| set_batch_scheduling(*it, true).is_ok()) else {
            return;
        };
        assert!(set_batch_scheduling(id, true).is_err());
        let mut preemption = Preemption::new(&[id]);
        preemption.threads[0].is_batch = true;
        preemption.tick(Moment::default() + Duration::from_hours(1));
        assert!(set_batch_scheduling(id, false).is_err());
    }
}
