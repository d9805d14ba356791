//! The standard `process_*` metrics of Prometheus clients, read from `/proc`.
//!
//! The prometheus crate's `process` feature does the same, but needs a second `rustix` and two more
//! crates, and reports CPU time in whole seconds.

use std::fs;

use piccolo_os::ResourceUsage;
use piccolo_program::proc_stat::StatField;
use rustix::param::clock_ticks_per_second;

use super::families::Families;

/// Adds only what the system reports, rather than wrong values.
pub(super) fn add_process_metrics(out: &mut Families) {
    if piccolo_os::IS_PORTABLE
        && let Some(usage) = ResourceUsage::read()
    {
        let cpu_time = usage.user_time + usage.system_time;
        return add_cpu_and_memory(out, cpu_time.as_secs_f64(), usage.resident_bytes);
    }
    let Some(sample) = Sample::read_from_proc() else { return };
    add_cpu_and_memory(out, sample.cpu_seconds, sample.resident_bytes);
    out.gauge("process_open_fds", "Number of open file descriptors.").set(sample.open_fd_count);
    out.gauge("process_max_fds", "Maximum number of open file descriptors.")
        .set(sample.descriptors_max);
    out.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.")
        .set(sample.virtual_bytes);
    let help = "Start time of the process since unix epoch in seconds.";
    out.gauge("process_start_time_seconds", help).set_f64(sample.start_time_unix_seconds);
    out.gauge("process_threads", "Number of OS threads in the process.").set(sample.threads);
}

fn add_cpu_and_memory(out: &mut Families, cpu_seconds: f64, resident_bytes: u64) {
    out.counter("process_cpu_seconds_total", "Total user and system CPU time spent in seconds.")
        .set_f64(cpu_seconds);
    out.gauge("process_resident_memory_bytes", "Resident memory size in bytes.")
        .set(resident_bytes);
}

/// One reading of the process's statistics.
#[derive(Debug, PartialEq)]
struct Sample {
    cpu_seconds: f64,
    start_time_unix_seconds: f64,
    threads: u64,
    virtual_bytes: u64,
    resident_bytes: u64,
    open_fd_count: u64,
    /// The soft limit on open file descriptors; `u64::MAX` if there is none.
    descriptors_max: u64,
}

impl Sample {
    fn read_from_proc() -> Option<Self> {
        let read = |path: &str| fs::read_to_string(path).ok();
        let descriptors = fs::read_dir("/proc/self/fd").ok()?.count() as u64;
        let ticks = clock_ticks_per_second() as f64;
        let mut sample = Self::parse(
            &read("/proc/self/stat")?,
            &read("/proc/self/status")?,
            &read("/proc/self/limits")?,
            &read("/proc/stat")?,
            ticks,
        )?;
        // Listing the directory took one descriptor itself.
        sample.open_fd_count = descriptors.saturating_sub(1);
        Some(sample)
    }

    /// Parses the `/proc` files (source: proc(5)); `system` is `/proc/stat`, and `ticks` is per
    /// second. Leaves `open_fd_count` at 0.
    fn parse(stat: &str, status: &str, limits: &str, system: &str, ticks: f64) -> Option<Self> {
        let field = |field: StatField| field.of::<u64>(stat);
        let boot = parse_number_after_label(system, "btime")?;
        Some(Self {
            cpu_seconds: (field(StatField::UserTicks)? + field(StatField::SystemTicks)?) as f64
                / ticks,
            start_time_unix_seconds: boot as f64 + field(StatField::StartTicks)? as f64 / ticks,
            threads: parse_number_after_label(status, "Threads:")?,
            virtual_bytes: parse_number_after_label(status, "VmSize:")? << 10,
            resident_bytes: parse_number_after_label(status, "VmRSS:")? << 10,
            open_fd_count: 0,
            // The limit may be "unlimited".
            descriptors_max: parse_number_after_label(limits, "Max open files").unwrap_or(u64::MAX),
        })
    }
}

/// The number that follows `word` on the first line that starts with it.
fn parse_number_after_label(text: &str, word: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(word))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        // Field 14 is 150, field 15 is 50, field 22 is 1234.
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 5 0 0 0 150 50 0 0 20 0 3 0 1234 9 9";
        let status = "Name:\ta\nVmSize:\t   100 kB\nVmRSS:\t    10 kB\nThreads:\t3\n";
        let limits = "Limit  Soft Limit  Hard Limit  Units\nMax open files   1024   4096   files\n";
        let sample =
            Sample::parse(stat, status, limits, "cpu 1\nbtime 1700000000\n", 100.0).unwrap();
        let wanted = Sample {
            cpu_seconds: 2.0,
            start_time_unix_seconds: 1_700_000_012.34,
            threads: 3,
            virtual_bytes: 100 << 10,
            resident_bytes: 10 << 10,
            open_fd_count: 0,
            descriptors_max: 1024,
        };
        assert_eq!(sample, wanted);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn this_process_has_memory_threads_and_a_start() {
        let sample = Sample::read_from_proc().unwrap();
        assert!(sample.resident_bytes > 1 << 20 && sample.virtual_bytes > sample.resident_bytes);
        assert!(sample.threads >= 1 && (1..sample.descriptors_max).contains(&sample.open_fd_count));
        assert!(sample.start_time_unix_seconds > 1.7e9, "{sample:?}");
    }
}
