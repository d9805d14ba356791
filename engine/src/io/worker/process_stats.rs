//! Samples the process's id, memory and CPU time from `/proc`, for INFO.

use std::time::Duration;

use piccolo_core::shard::ProcessStats;
use piccolo_program::proc_stat::StatField;
use piccolo_schema::time::Moment;
use rustix::param::{clock_ticks_per_second, page_size};

/// Interval between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Samples the process statistics periodically.
#[derive(Debug, Default)]
pub(super) struct ProcessSampler {
    /// When the last sample was taken.
    last_sample: Option<Moment>,
}

impl ProcessSampler {
    /// Returns a sample for [`Shard::set_process_stats`], if one is due.
    ///
    /// [`Shard::set_process_stats`]: piccolo_core::shard::Shard::set_process_stats
    #[inline]
    pub(super) fn sample_if_due(&mut self, now: Moment) -> Option<ProcessStats> {
        if self.last_sample.is_some_and(|last_sample| now.since(last_sample) < SAMPLE_INTERVAL) {
            return None;
        }
        self.last_sample = Some(now);
        read()
    }
}

/// Reads the process's id, resident memory and CPU time; `None` without /proc.
#[cold]
fn read() -> Option<ProcessStats> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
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
        let mut sampler = ProcessSampler::default();
        let found = sampler.sample_if_due(Moment(5)).unwrap();
        assert_eq!(found.id, u64::from(std::process::id()));
        assert!(found.resident_bytes > 1 << 20, "{found:?}");
        assert_eq!(sampler.sample_if_due(Moment(5) + SAMPLE_INTERVAL / 2), None);
        assert!(sampler.sample_if_due(Moment(5) + SAMPLE_INTERVAL).is_some());
    }
}
