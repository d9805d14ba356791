//! CPU pinning of shard threads: to the cores of `--pin`, or automatically while uncontended.

mod policy;
mod preemption;

use std::time::Duration;

use core_affinity::CoreId;
use piccolo_program::proc_stat::StatField;
use piccolo_schema::time::Moment;
use rustix::process::Pid;

use super::error::NodeError;
use crate::config::Pin;
use policy::{PinAction, PinPolicy, SchedTimes};
pub(super) use preemption::Preemption;

/// Interval between two checks of how long the shards waited for a core.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The core that `--pin` lists for each shard; empty for `auto` and `off`.
///
/// # Errors
///
/// The list has a core that this process may not use. If the OS does not report the allowed cores,
/// no core is rejected.
pub(super) fn listed_cores(pin: &Pin) -> Result<Vec<CoreId>, NodeError> {
    let Pin::Cores(list) = pin else { return Ok(Vec::new()) };
    let all = core_affinity::get_core_ids().unwrap_or_default();
    let absent = list.iter().find(|id| all.iter().all(|core| core.id != **id));
    if let (Some(core), false) = (absent, all.is_empty()) {
        let cores = all.iter().map(|core| core.id.to_string()).collect::<Vec<_>>();
        return Err(NodeError::NoSuchCore { core: *core, cores: cores.join(",") });
    }
    Ok(list.iter().map(|id| CoreId { id: *id }).collect())
}

/// Pins the calling thread to `core`, if one is given. A failure only logs a warning.
pub(super) fn pin(core: Option<CoreId>) {
    if let Some(core) = core
        && !core_affinity::set_for_current(core)
    {
        tracing::warn!("cannot pin a shard to core {}; it runs unpinned", core.id);
    }
}

/// `--pin auto`: pins the shards while their cores are uncontended, and unpins them otherwise.
#[derive(Debug, Default)]
pub(super) struct AutoPinning {
    /// The shards' thread ids; empty if automatic pinning is off.
    threads: Vec<Pid>,
    /// The cores that the process may use.
    allowed_cores: Vec<usize>,
    /// Decides from the shards' waiting time when to pin and unpin them.
    policy: PinPolicy,
    /// The shards' total scheduler times at the last check.
    sched_times: SchedTimes,
    last_check: Moment,
}

impl AutoPinning {
    /// Starts with the shards' `threads` unpinned. It stays inactive unless `pin` is `auto` and the
    /// process has at least two cores, one for each shard, and no CPU quota.
    pub(super) fn new(pin: &Pin, mut threads: Vec<Pid>) -> Self {
        let allowed_cores = piccolo_os::allowed_cores();
        let count = allowed_cores.len();
        // A CPU quota grants only part of each core's time, so no core is exclusive.
        let has_cpu_quota = std::thread::available_parallelism().is_ok_and(|own| own.get() < count);
        if *pin != Pin::Auto || count < 2 || count < threads.len() || has_cpu_quota {
            threads.clear();
        }
        Self { threads, allowed_cores, ..Self::default() }
    }

    /// Pins or unpins the shards according to their recent waiting time, if a check is due. Turns
    /// automatic pinning off permanently if the scheduler times cannot be read.
    pub(super) fn tick(&mut self, now: Moment) {
        if self.threads.is_empty() || now.since(self.last_check) < CHECK_INTERVAL {
            return;
        }
        self.last_check = now;
        let all = self.threads.iter().map(|thread| sched_times(*thread));
        let Some(sched_times) = all.sum::<Option<SchedTimes>>() else {
            // This kernel provides no `schedstat`.
            return self.threads.clear();
        };
        let delta = sched_times.since(self.sched_times);
        self.sched_times = sched_times;
        match self.policy.observe(delta) {
            Some(PinAction::Pin) => self.pin_all(),
            Some(PinAction::Unpin) => self.unpin_all(),
            None => {}
        }
    }

    /// Pins each shard to the core that the scheduler has chosen for it.
    fn pin_all(&mut self) {
        let running = self.threads.iter().map(|thread| core_of(*thread)).collect::<Vec<_>>();
        let cores = assign_cores(&running, &self.allowed_cores);
        tracing::debug!("pinning the shards, whose cores are uncontended: {cores:?}");
        for (thread, core) in self.threads.iter().zip(cores) {
            set_affinity(*thread, &[core]);
        }
    }

    /// Lets every shard's thread run on any allowed core again.
    fn unpin_all(&self) {
        tracing::debug!("unpinning the shards, whose cores are contended");
        for thread in &self.threads {
            set_affinity(*thread, &self.allowed_cores);
        }
    }
}

fn set_affinity(thread: Pid, cores: &[usize]) {
    if let Err(error) = piccolo_os::set_affinity(thread, cores) {
        tracing::debug!("cannot set a shard's CPU affinity: {error}");
    }
}

/// A distinct allowed core for each shard: the one it runs on if possible, else the lowest free
/// one.
fn assign_cores(running: &[Option<usize>], allowed: &[usize]) -> Vec<usize> {
    let mut taken = vec![None; running.len()];
    for (at, core) in running.iter().enumerate() {
        if core.is_some_and(|core| allowed.contains(&core)) && !taken.contains(core) {
            taken[at] = *core;
        }
    }
    for at in 0..taken.len() {
        if taken[at].is_none() {
            taken[at] = allowed.iter().copied().find(|core| !taken.contains(&Some(*core)));
        }
    }
    taken.into_iter().flatten().collect()
}

/// The scheduler times of a thread of this process, from `schedstat`, which counts nanoseconds.
fn sched_times(thread: Pid) -> Option<SchedTimes> {
    let text = read_task_file(thread, "schedstat")?;
    let mut numbers = text.split_whitespace().map(|number| number.parse().ok());
    let mut next = || numbers.next().flatten().map(Duration::from_nanos);
    Some(SchedTimes { run_time: next()?, wait_time: next()? })
}

/// The core on which a thread of this process ran last.
fn core_of(thread: Pid) -> Option<usize> {
    StatField::Core.of(&read_task_file(thread, "stat")?)
}

fn read_task_file(thread: Pid, file: &str) -> Option<String> {
    piccolo_os::read_proc(&format!("self/task/{thread}/{file}")).ok()
}

#[cfg(test)]
mod tests {
    use piccolo_os::{allowed_cores, thread_id};
    use rustix::process::getpid;

    use super::*;

    #[test]
    fn an_unavailable_core_is_refused_and_the_available_ones_are_listed() {
        let all = core_affinity::get_core_ids().unwrap_or_default();
        let own = Pin::Cores(all.iter().map(|core| core.id).collect());
        assert_eq!(listed_cores(&own).unwrap(), all);
        let text = listed_cores(&Pin::Cores(vec![100_000])).unwrap_err().to_string();
        assert!(text.contains("core 100000") && text.contains(&all[0].id.to_string()), "{text}");
    }

    #[test]
    fn each_shard_keeps_its_current_core_unless_it_is_taken() {
        let allowed = &[1, 2, 5];
        assert_eq!(assign_cores(&[Some(5), Some(2)], allowed), [5, 2]);
        assert_eq!(assign_cores(&[Some(5), Some(5), Some(1)], allowed), [5, 2, 1]);
        assert_eq!(assign_cores(&[None, Some(0), Some(1)], allowed), [2, 5, 1]);
    }

    #[test]
    fn proc_reports_the_core_and_run_time_of_a_thread() {
        let Some(thread) = thread_id() else { return assert_eq!(core_of(getpid()), None) };
        let core = allowed_cores().pop();
        set_affinity(thread, core.as_slice());
        assert_eq!(core_of(thread), core);
        let before = sched_times(thread).unwrap();
        while sched_times(thread).unwrap().run_time == before.run_time {}
    }

    #[test]
    fn nothing_is_pinned_with_pin_off_or_too_few_cores() {
        let threads = || vec![getpid()];
        assert!(AutoPinning::new(&Pin::Off, threads()).threads.is_empty());
        let cores = allowed_cores().len();
        assert!(AutoPinning::new(&Pin::Auto, vec![getpid(); cores + 1]).threads.is_empty());
    }
}
