//! What INFO tells of a node beside the counts themselves: since when they count, how fast they
//! grow, and how the process is.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::gauge::Gauge;

/// One for each shard. Numbers of clients and those turned away stand in that of the first.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    /// Clients numbered so far.
    clients: AtomicU64,
    /// Connections turned away.
    pub(crate) rejected: Gauge,
    pub(crate) process: Process,
    /// Of the node, as clients of each door have it.
    pub(crate) ports: [Gauge; 2],
    /// Clients whose commands wait for the end of CLIENT PAUSE.
    pub(crate) blocked: Gauge,
    /// The most bytes that entries of the whole node took, as far as this shard saw.
    pub(crate) bytes_peak: Gauge,
    /// How much there was of each [`Pace`] in a second of late.
    pub(crate) pace: [Gauge; PACES],
}

impl Pulse {
    /// Counts one more, and returns how many were numbered before it.
    pub(super) fn count_client(&self) -> u64 {
        self.clients.fetch_add(1, Relaxed)
    }
}

/// What the system knows of the process.
#[derive(Debug, Default)]
pub(crate) struct Process {
    pub(crate) id: Gauge,
    pub(crate) resident_bytes: Gauge,
    pub(crate) user_micros: Gauge,
    pub(crate) system_micros: Gauge,
}

/// Of what INFO tells how much there was in a second: commands, bytes received and sent.
pub(crate) const PACES: usize = 3;

/// Time between two samples, and how many are kept: INFO tells the mean of the last 1.6 s (source:
/// redis, `STATS_METRIC_SAMPLES`).
const SAMPLE: Duration = Duration::from_millis(100);
const SAMPLES: usize = 17;

/// The last samples of a shard.
#[derive(Debug, Default)]
pub(crate) struct Pace(VecDeque<(Moment, [u64; PACES])>);

impl Pace {
    /// Takes a sample if the last is old enough, and returns how much there was in a second.
    pub(crate) fn sample(&mut self, now: Moment, counts: [u64; PACES]) -> Option<[u64; PACES]> {
        if self.0.back().is_some_and(|(at, _)| now.since(*at) < SAMPLE) {
            return None;
        }
        self.0.push_back((now, counts));
        if self.0.len() > SAMPLES {
            self.0.pop_front();
        }
        let (since, before) = self.0.front()?;
        let micros = now.since(*since).as_micros() as u64;
        let mut paces = [0; PACES];
        for (pace, (count, before)) in paces.iter_mut().zip(counts.iter().zip(before)) {
            *pace = (count.saturating_sub(*before) * 1_000_000).checked_div(micros).unwrap_or(0);
        }
        Some(paces)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_is_that_of_the_last_seconds() {
        let (mut pace, mut told) = (Pace::default(), Vec::new());
        for tenth in 0..60_u64 {
            // 100 commands in a tenth of a second, and from the fourth second on none.
            let (now, count) = (Moment(tenth * 100_000), tenth.min(30) * 100);
            told.extend(pace.sample(now, [count, 2 * count, 0]));
            assert_eq!(pace.sample(now + SAMPLE / 2, [count; PACES]), None, "too soon");
        }
        assert_eq!((told[0], told[1], told[30]), ([0; 3], [1000, 2000, 0], [1000, 2000, 0]));
        assert_eq!((told[38][0], told[59]), (500, [0; 3]));
    }
}
