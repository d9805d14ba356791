//! Values for INFO other than the counters: client ids, ports, per-second rates and process usage.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::errors::ErrorCounts;
use super::gauge::Gauge;

/// Values that a shard publishes for INFO, apart from its counters.
/// One per shard. Client ids and rejected connections are counted in the first shard's only.
#[derive(Debug, Default)]
pub(crate) struct InfoGauges {
    /// The number of client ids allocated so far.
    client_ids_allocated: AtomicU64,
    /// Rejected connections.
    pub(crate) rejected_connections: Gauge,
    /// Hash fields that have expired in slots led here.
    pub(crate) expired_fields: Arc<Gauge>,
    pub(crate) process: ProcessGauges,
    /// Clients whose commands wait for the end of CLIENT PAUSE.
    pub(crate) paused_clients: Gauge,
    /// The shard's counts of error replies, by error code.
    pub(crate) errors: Arc<ErrorCounts>,
    /// The peak size of the whole node's entries, as seen by this shard.
    pub(crate) peak_entry_memory_bytes: Gauge,
    /// The recent per-second rates from the [`RateMeter`].
    pub(crate) command_and_byte_rates: [Gauge; PER_SECOND_METRIC_COUNT],
}

impl InfoGauges {
    /// Counts a new client, and returns the previous count.
    pub(super) fn allocate_client_id(&self) -> u64 {
        self.client_ids_allocated.fetch_add(1, Relaxed)
    }
}

/// The process id and resource usage, from the operating system.
#[derive(Debug, Default)]
pub(crate) struct ProcessGauges {
    pub(crate) pid: Gauge,
    pub(crate) resident_bytes: Gauge,
    /// The CPU time of the process in user mode.
    pub(crate) user_micros: Gauge,
    /// The CPU time of the process in the kernel.
    pub(crate) system_micros: Gauge,
}

/// The number of per-second rates in INFO: commands, bytes received and bytes sent.
pub(crate) const PER_SECOND_METRIC_COUNT: usize = 3;

/// The time between two samples for the per-second rates of INFO.
const RATE_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Enough samples for the mean of the last 1.6 s (source: redis, `STATS_METRIC_SAMPLES`).
const RATE_SAMPLES_KEPT: usize = 17;

/// Computes per-second rates from a shard's recent counter samples.
#[derive(Debug, Default)]
pub(crate) struct RateMeter(VecDeque<(Moment, [u64; PER_SECOND_METRIC_COUNT])>);

impl RateMeter {
    /// Takes a sample and returns the mean per-second rates over the kept samples; `None` if no
    /// sample is due yet.
    pub(crate) fn sample(
        &mut self,
        now: Moment,
        counts: [u64; PER_SECOND_METRIC_COUNT],
    ) -> Option<[u64; PER_SECOND_METRIC_COUNT]> {
        if self.0.back().is_some_and(|(at, _)| now.since(*at) < RATE_SAMPLE_INTERVAL) {
            return None;
        }
        self.0.push_back((now, counts));
        if self.0.len() > RATE_SAMPLES_KEPT {
            self.0.pop_front();
        }
        let (since, before) = self.0.front()?;
        let micros = now.since(*since).as_micros() as u64;
        let mut rates = [0; PER_SECOND_METRIC_COUNT];
        for (rate, (count, before)) in rates.iter_mut().zip(counts.iter().zip(before)) {
            *rate = (count.saturating_sub(*before) * 1_000_000).checked_div(micros).unwrap_or(0);
        }
        Some(rates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_the_mean_of_the_last_seconds() {
        let (mut meter, mut rates) = (RateMeter::default(), Vec::new());
        for tenth in 0..60_u64 {
            // 100 commands per tenth of a second for three seconds, then none.
            let (now, count) = (Moment(tenth * 100_000), tenth.min(30) * 100);
            rates.extend(meter.sample(now, [count, 2 * count, 0]));
            assert_eq!(
                meter.sample(now + RATE_SAMPLE_INTERVAL / 2, [count; PER_SECOND_METRIC_COUNT]),
                None,
                "too soon"
            );
        }
        assert_eq!((rates[0], rates[1], rates[30]), ([0; 3], [1000, 2000, 0], [1000, 2000, 0]));
        assert_eq!((rates[38][0], rates[59]), (500, [0; 3]));
    }
}
