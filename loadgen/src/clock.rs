//! The only place of loadgen that reads a clock.

use rustix::time::{ClockId, clock_gettime};

/// Monotonic time in nanoseconds.
pub(crate) fn monotonic_nanos() -> u64 {
    read_nanos(ClockId::Monotonic)
}

/// Nanoseconds of CPU that the calling thread has used so far.
pub(crate) fn thread_cpu_nanos() -> u64 {
    read_nanos(ClockId::ThreadCPUTime)
}

/// Nanoseconds of CPU that the process has used so far.
pub(crate) fn process_cpu_nanos() -> u64 {
    read_nanos(ClockId::ProcessCPUTime)
}

/// Unix time in nanoseconds, for names and seeds that are unique to a run.
pub(crate) fn unix_nanos() -> u64 {
    read_nanos(ClockId::Realtime)
}

fn read_nanos(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    time.tv_sec as u64 * SECOND + time.tv_nsec as u64
}

/// Nanoseconds of a second.
pub(crate) const SECOND: u64 = 1_000_000_000;
/// Nanoseconds of a millisecond.
pub(crate) const MILLISECOND: u64 = 1_000_000;
