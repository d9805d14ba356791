//! Samples the process's id, memory and CPU time for INFO, and detects when the process nears
//! the memory limit of its container.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use piccolo_core::shard::ProcessStats;
use piccolo_os::ResourceUsage;
use piccolo_program::proc_stat::StatField;
use piccolo_schema::time::Moment;
use rustix::param::{clock_ticks_per_second, page_size};

/// Interval between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The same in a container, whose spare memory writes can fill in less than a second.
const CONTAINER_SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The same above the target: writes can fill a small container's last eighth within 50 ms.
const SHORTAGE_SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
/// How long a shortage outlasts a sample above the target: large values cross it often.
const SHORTAGE_TIME_MIN: Duration = Duration::from_secs(1);
/// Releasing memory costs far more than a sample.
const RELEASE_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The growth after which memory is released again, so that a full but idle node does no work.
const RELEASE_GROWTH_BYTES_MIN: u64 = 2 << 20;

/// Samples the process statistics periodically. Each shard has a clone.
#[derive(Clone, Debug, Default)]
pub(in crate::io) struct ProcessSampler {
    /// The last sample of any shard, and until when others use it. For each sample, the kernel
    /// visits every thread.
    latest: Arc<Mutex<Option<(ProcessStats, Moment)>>>,
    next_sample_at: Moment,
    next_release_at: Moment,
    short_until: Moment,
    /// The resident size above which memory is short, if the node has limits from a container.
    resident_bytes_target: Option<u64>,
    /// The lowest resident size since memory was last released.
    resident_bytes_lowest: u64,
}

impl ProcessSampler {
    pub(in crate::io) fn new(resident_bytes_target: Option<u64>) -> Self {
        Self { resident_bytes_target, ..Self::default() }
    }

    /// Returns a sample for [`Shard::set_process_stats`], if one is due.
    ///
    /// [`Shard::set_process_stats`]: piccolo_core::shard::Shard::set_process_stats
    #[inline]
    pub(super) fn sample_if_due(&mut self, now: Moment) -> Option<ProcessStats> {
        if now < self.next_sample_at {
            return None;
        }
        let latest = self.latest.try_lock().ok().and_then(|latest| *latest);
        let recent = latest.filter(|(_, until)| now < *until).map(|(sample, _)| sample);
        let sample = recent.or_else(read);
        let resident_bytes = sample.as_ref().map_or(0, |it| it.resident_bytes);
        if let Some(target) = self.resident_bytes_target {
            if resident_bytes > target {
                self.short_until = now + SHORTAGE_TIME_MIN;
            }
            piccolo_store::allocator::set_memory_short(now < self.short_until);
        }
        let interval = match self.resident_bytes_target {
            None => SAMPLE_INTERVAL,
            Some(_) if now < self.short_until => SHORTAGE_SAMPLE_INTERVAL,
            Some(_) => CONTAINER_SAMPLE_INTERVAL,
        };
        self.next_sample_at = now + interval;
        if recent.is_none()
            && let Ok(mut latest) = self.latest.try_lock()
        {
            *latest = sample.map(|sample| (sample, now + interval / 4));
        }
        sample
    }

    /// Whether the process is above its target, and has grown since this last returned true.
    pub(super) fn is_release_due(&mut self, resident_bytes: u64, now: Moment) -> bool {
        let is_due = self.resident_bytes_target.is_some_and(|target| resident_bytes > target)
            && resident_bytes >= self.resident_bytes_lowest + RELEASE_GROWTH_BYTES_MIN
            && now >= self.next_release_at;
        if is_due {
            self.next_release_at = now + RELEASE_INTERVAL_MIN;
        }
        if is_due || resident_bytes < self.resident_bytes_lowest {
            self.resident_bytes_lowest = resident_bytes;
        }
        is_due
    }
}

/// Reads the process's id, resident memory and CPU time.
#[cold]
fn read() -> Option<ProcessStats> {
    if piccolo_os::IS_PORTABLE {
        return ResourceUsage::read().map(|usage| ProcessStats {
            id: std::process::id().into(),
            resident_bytes: usage.resident_bytes,
            user_micros: usage.user_time.as_micros() as u64,
            system_micros: usage.system_time.as_micros() as u64,
        });
    }
    let stat = piccolo_os::read_proc("self/stat").ok()?;
    parse_stat(&stat, clock_ticks_per_second(), page_size() as u64)
}

/// Parses `/proc/self/stat`, which counts in ticks and pages (source: proc(5)).
fn parse_stat(stat: &str, ticks_per_second: u64, page_bytes: u64) -> Option<ProcessStats> {
    let field = |field: StatField| field.of::<u64>(stat);
    let micros = |ticks: u64| ticks * 1_000_000 / ticks_per_second.max(1);
    Some(ProcessStats {
        id: field(StatField::Id)?,
        resident_bytes: field(StatField::ResidentPages)? * page_bytes,
        user_micros: micros(field(StatField::UserTicks)?),
        system_micros: micros(field(StatField::SystemTicks)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_released_only_while_the_process_grows_above_its_target() {
        let mut sampler = ProcessSampler::new(Some(100 << 20));
        let mut now = Moment(0);
        let is_due = [90, 110, 111, 104, 107].map(|mib| {
            now = now + RELEASE_INTERVAL_MIN;
            sampler.is_release_due(mib << 20, now)
        });
        assert_eq!(is_due, [false, true, false, false, true]);
        assert!(!sampler.is_release_due(1 << 40, now), "it has just been released");
        assert!(!ProcessSampler::new(None).is_release_due(1 << 40, now));
    }

    #[test]
    fn proc_stat_is_parsed() {
        let stat = "77 (a) b) S 1 7 7 0 -1 4194560 5 0 0 0 150 50 0 0 20 0 3 0 1234 9 25 18446 1\n";
        let expected = ProcessStats {
            id: 77,
            resident_bytes: 25 * 4096,
            user_micros: 1_500_000,
            system_micros: 500_000,
        };
        assert_eq!(parse_stat(stat, 100, 4096), Some(expected));
        assert_eq!(parse_stat("", 100, 4096), None);
    }

    #[test]
    fn the_process_is_sampled_once_a_second() {
        let mut sampler = ProcessSampler::new(None);
        let found = sampler.sample_if_due(Moment(5)).unwrap();
        assert_eq!(found.id, u64::from(std::process::id()));
        assert!(found.resident_bytes > 1 << 20, "{found:?}");
        assert_eq!(sampler.sample_if_due(Moment(5) + SAMPLE_INTERVAL / 2), None);
        assert!(sampler.sample_if_due(Moment(5) + SAMPLE_INTERVAL).is_some());
    }
}
