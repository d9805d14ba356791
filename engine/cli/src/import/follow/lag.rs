//! Tells a lag that keeps growing from one that a burst of writes or a stall has caused.

use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Less than this between two samples is noise.
const GROWTH_MIN: Duration = Duration::from_millis(100);
const GROWING_SAMPLES_MAX: u32 = 4;
const SAMPLES_PER_WARNING: u32 = 12;

#[derive(Default)]
pub(super) struct LagTrend {
    last_sample: Option<(Instant, Duration)>,
    /// The number of samples in a row at which the lag had grown.
    growing_count: u32,
}

impl LagTrend {
    /// Returns a warning when one is due.
    pub(super) fn observe(&mut self, now: Instant, lag: Duration) -> Option<String> {
        if self.last_sample.is_some_and(|(at, _)| now - at < SAMPLE_INTERVAL) {
            return None;
        }
        let (at, earlier) = self.last_sample.replace((now, lag))?;
        // Without any progress, a server is down, which has its own message.
        let is_slow = lag > earlier + GROWTH_MIN && lag + GROWTH_MIN < earlier + (now - at);
        self.growing_count = if is_slow { self.growing_count + 1 } else { 0 };
        (self.growing_count % SAMPLES_PER_WARNING == GROWING_SAMPLES_MAX).then(|| {
            format!(
                "warning: the lag is {} s and keeps growing, so the target will not catch up: \
                 slow or stop the source's writers until the lag is gone, or give the target more \
                 cores (writes across slots, such as RENAME, cost the most)",
                lag.as_secs()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which there is a warning.
    fn warnings(lag_millis: fn(u64) -> u64) -> Vec<u64> {
        let (mut trend, start) = (LagTrend::default(), crate::import::follow::now());
        let warns = |&second: &u64| {
            let lag = Duration::from_millis(lag_millis(second));
            trend.observe(start + Duration::from_secs(second), lag).is_some()
        };
        (0..100).filter(warns).collect()
    }

    #[test]
    fn only_a_target_that_stays_too_slow_causes_warnings() {
        assert_eq!(warnings(|second| 200 * second), [20, 80]);
        assert!(warnings(|second| 200 * (second % 15)).is_empty());
        assert!(warnings(|second| 90_000 - 200 * second).is_empty());
        assert!(warnings(|second| 1000 * second).is_empty());
    }
}
