//! The CPU time of processes and threads, from Linux' `/proc`.

use piccolo_os::read_proc;
use piccolo_program::proc_stat::StatField;

use crate::clock::{self, SECOND};

/// How much of the wall time a thread ran, and ran or waited for a core.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ThreadLoad {
    pub(crate) cpu_percent: f64,
    pub(crate) runnable_percent: f64,
}

impl ThreadLoad {
    /// Runs `work`, and measures the calling thread meanwhile.
    pub(crate) fn during<T>(work: impl FnOnce() -> T) -> (T, Self) {
        let sample =
            || [clock::monotonic_nanos(), clock::thread_cpu_nanos(), thread_run_queue_nanos()];
        let (before, outcome, after) = (sample(), work(), sample());
        let [wall, cpu, queued] = [0, 1, 2].map(|at| after[at].saturating_sub(before[at]));
        let percent = |nanos| 100.0 * nanos as f64 / wall.max(1) as f64;
        (outcome, Self { cpu_percent: percent(cpu), runnable_percent: percent(cpu + queued) })
    }

    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            cpu_percent: self.cpu_percent.max(other.cpu_percent),
            runnable_percent: self.runnable_percent.max(other.runnable_percent),
        }
    }
}

/// Nanoseconds of CPU (user and system) that all `pids` together have used so far.
///
/// # Errors
///
/// Names the process that does not exist, or whose statistics cannot be read.
pub(crate) fn total_cpu_nanos(pids: &[u32]) -> Result<u64, String> {
    let mut sum = 0;
    for pid in pids {
        let path = format!("{pid}/stat");
        let text = read_proc(&path)
            .map_err(|error| format!("process {pid} of --pid: /proc/{path}: {error}"))?;
        let ticks = parse_cpu_ticks(&text).ok_or_else(|| format!("cannot parse /proc/{path}"))?;
        sum += ticks * (SECOND / TICKS_PER_SECOND);
    }
    Ok(sum)
}

/// Nanoseconds that the calling thread has waited for a core; 0 if the kernel does not count them.
fn thread_run_queue_nanos() -> u64 {
    let text = read_proc("thread-self/schedstat").unwrap_or_default();
    text.split(' ').nth(1).and_then(|nanos| nanos.parse().ok()).unwrap_or(0)
}

/// The user and system CPU time in `/proc/PID/stat`.
fn parse_cpu_ticks(stat: &str) -> Option<u64> {
    Some(StatField::UserTicks.of::<u64>(stat)? + StatField::SystemTicks.of::<u64>(stat)?)
}

/// USER_HZ, which is 100 on every Linux that Rust's std runs on.
const TICKS_PER_SECOND: u64 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_time_are_found_after_any_name() {
        let stat = "42 (a) b ) R 1 2 3 4 5 6 7 8 9 10 250 50 0 0 20 0 1 0 99";
        assert_eq!(parse_cpu_ticks(stat), Some(300));
        assert_eq!(parse_cpu_ticks("42 (a) R 1"), None);
    }

    #[test]
    fn this_process_has_numbers_and_an_absent_one_is_named() {
        assert_eq!(total_cpu_nanos(&[std::process::id()]).is_err(), piccolo_os::IS_PORTABLE);
        assert!(total_cpu_nanos(&[u32::MAX]).unwrap_err().contains("4294967295"));
    }
}
