//! The node's clocks and entropy: the only place that reads the time or the OS random source.

use std::cell::Cell;
use std::sync::atomic::{AtomicI64, Ordering::Acquire, Ordering::Release};
use std::time::Duration;

use piccolo_core::cluster_time::Offset;
use piccolo_os::BOOT_CLOCK;
use piccolo_schema::time::{Moment, Now, UnixMillis};
use rand::TryRng as _;
use rand::rngs::SysRng;
use rustix::time::{ClockId, clock_gettime};

/// How long a reading of the thread's CPU time is extrapolated before that clock is read again.
const CACHED_CPU_TIME_AGE_MAX: Duration = Duration::from_micros(250);

/// Readings of two clocks count as simultaneous if they took at most this long.
const READ_TIME_MAX: Duration = Duration::from_millis(1);

/// How often the clocks are read at most to get simultaneous readings.
const READ_ATTEMPTS_MAX: usize = 8;

/// The value of [`CLUSTER_TIME_OFFSET_MILLIS`] until the node has chosen a time.
const NO_OFFSET: i64 = i64::MIN;

/// Cluster time minus [`BOOT_CLOCK`]. It is global because TIME reads a plain function.
static CLUSTER_TIME_OFFSET_MILLIS: AtomicI64 = AtomicI64::new(NO_OFFSET);

/// Reads monotonic and wall-clock time. The monotonic time keeps running while the machine is
/// suspended ([`BOOT_CLOCK`]): a lease must expire even if its holder was suspended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    /// The [`BOOT_CLOCK`] reading that counts as moment 0: one second before the clock's start.
    start: Duration,
}

impl Clock {
    /// The monotonic time at the start: not zero, so that no timer is due before it is set.
    const FIRST_READING: Duration = Duration::from_secs(1);

    pub(super) fn start() -> Self {
        Self { start: read(BOOT_CLOCK).saturating_sub(Self::FIRST_READING) }
    }

    /// The time from a clock's start to its reading `now`.
    pub(super) fn uptime(now: Moment) -> Duration {
        now.since(Moment(0) + Self::FIRST_READING)
    }

    /// The current monotonic time and cluster time.
    pub(super) fn now(self) -> Now {
        let boot = read(BOOT_CLOCK);
        Now { moment: self.moment(boot), wall: cluster_time(boot, read(ClockId::Realtime)) }
    }

    /// The current monotonic time and the uncorrected system clock.
    pub(super) fn system_now(self) -> Now {
        let mut attempts = 1..READ_ATTEMPTS_MAX;
        loop {
            let [before, system, after] = [BOOT_CLOCK, ClockId::Realtime, BOOT_CLOCK].map(read);
            // A pause between the readings would look like a jump.
            if after.saturating_sub(before) <= READ_TIME_MAX || attempts.next().is_none() {
                return Now { moment: self.moment(after), wall: unix_millis(system) };
            }
        }
    }

    /// Sets cluster time for all threads, as an offset from this clock's monotonic time.
    pub(super) fn set_offset(self, offset: Offset) {
        let millis = offset.as_millis() - self.start.as_millis() as i64;
        // A store would take the cache line from the shards.
        if CLUSTER_TIME_OFFSET_MILLIS.load(Acquire) != millis {
            CLUSTER_TIME_OFFSET_MILLIS.store(millis, Release);
        }
    }

    fn moment(self, boot: Duration) -> Moment {
        Moment(boot.saturating_sub(self.start).as_micros() as u64)
    }
}

/// Cluster time since the Unix epoch, at the full resolution.
pub(super) fn wall_time() -> Duration {
    let (boot, system) = (read(BOOT_CLOCK), read(ClockId::Realtime));
    match cluster_time(boot, system) {
        time if time == unix_millis(system) => system,
        time => Duration::from_micros(time.0 * 1000 + u64::from(boot.subsec_micros() % 1000)),
    }
}

/// Cluster time at these readings of [`BOOT_CLOCK`] and the system clock.
fn cluster_time(boot: Duration, system: Duration) -> UnixMillis {
    let now = Now { moment: Moment(boot.as_micros() as u64), wall: unix_millis(system) };
    match CLUSTER_TIME_OFFSET_MILLIS.load(Acquire) {
        NO_OFFSET => now.wall,
        millis => Offset::from_millis(millis).correct(now).wall,
    }
}

fn unix_millis(since_epoch: Duration) -> UnixMillis {
    UnixMillis(since_epoch.as_millis() as u64)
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
pub(crate) fn random_u128() -> u128 {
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
        let before = read(BOOT_CLOCK);
        let uptime = Clock::uptime(Clock::start().now().moment);
        assert!(uptime <= read(BOOT_CLOCK).saturating_sub(before), "{uptime:?}");
    }
}
