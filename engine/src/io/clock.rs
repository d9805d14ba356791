//! The node's clocks and entropy: the only place that reads the time or the OS random source.

use std::cell::Cell;
use std::time::Duration;

use piccolo_schema::time::{Moment, Now, UnixMillis};
use rand::TryRng as _;
use rand::rngs::SysRng;
use rustix::time::{ClockId, clock_gettime};

/// How long a reading of the thread's CPU time is extrapolated before that clock is read again.
const CACHED_CPU_TIME_AGE_MAX: Duration = Duration::from_micros(250);

/// Reads monotonic and wall-clock time. The monotonic time keeps running while the machine is
/// suspended (`CLOCK_BOOTTIME`): a lease must expire even if its holder was suspended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    /// The `CLOCK_BOOTTIME` reading that counts as moment 0: one second before the clock's start.
    start: Duration,
}

impl Clock {
    /// The monotonic time at the start: not zero, so that no timer is due before it is set.
    const FIRST_READING: Duration = Duration::from_secs(1);

    pub(super) fn start() -> Self {
        Self { start: read(ClockId::Boottime).saturating_sub(Self::FIRST_READING) }
    }

    /// The time from a clock's start to its reading `now`.
    pub(super) fn uptime(now: Moment) -> Duration {
        now.since(Moment(0) + Self::FIRST_READING)
    }

    /// The current monotonic and wall-clock time.
    pub(super) fn now(self) -> Now {
        let moment = read(ClockId::Boottime).saturating_sub(self.start).as_micros() as u64;
        let wall = read(ClockId::Realtime).as_millis() as u64;
        Now { moment: Moment(moment), wall: UnixMillis(wall) }
    }
}

/// The time since the Unix epoch.
pub(super) fn wall_time() -> Duration {
    read(ClockId::Realtime)
}

/// CPU time of the calling thread, for the script time limit: a stalled process uses none.
///
/// That clock needs a system call, and scripts check it every few steps. So it is read once per
/// [`CACHED_CPU_TIME_AGE_MAX`] and extrapolated in between, which may overstate it by that much.
pub(super) fn thread_cpu_time() -> Duration {
    thread_local! {
        /// The monotonic clock and the CPU clock at the last reading of the latter.
        static LAST_CPU_READING: Cell<[Duration; 2]> = const { Cell::new([Duration::ZERO; 2]) };
    }
    let (now, [read_at, cpu]) = (read(ClockId::Monotonic), LAST_CPU_READING.get());
    let age = now.saturating_sub(read_at);
    if age < CACHED_CPU_TIME_AGE_MAX {
        return cpu + age;
    }
    let cpu = read(ClockId::ThreadCPUTime);
    LAST_CPU_READING.set([now, cpu]);
    cpu
}

fn read(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec.max(0) as u64, time.tv_nsec as u32)
}

/// 128 unpredictable bits from the OS; never zero. Panics if the OS has none.
pub(super) fn random_u128() -> u128 {
    let mut bytes = [0; 16];
    if let Err(error) = SysRng.try_fill_bytes(&mut bytes) {
        panic!("cannot get random numbers from the OS: {error}");
    }
    u128::from_le_bytes(bytes).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_time_advances_only_while_the_thread_runs() {
        let (began, time) = (thread_cpu_time(), Duration::from_millis(20));
        let (_sender, receiver) = std::sync::mpsc::channel::<()>();
        assert!(receiver.recv_timeout(5 * time).is_err());
        assert!(thread_cpu_time() < began + time);
        while thread_cpu_time() < began + time {}
        assert!(read(ClockId::ThreadCPUTime) + CACHED_CPU_TIME_AGE_MAX >= began + time);
    }

    #[test]
    fn the_uptime_counts_from_the_start() {
        let before = read(ClockId::Boottime);
        let uptime = Clock::uptime(Clock::start().now().moment);
        assert!(uptime <= read(ClockId::Boottime).saturating_sub(before), "{uptime:?}");
    }
}
