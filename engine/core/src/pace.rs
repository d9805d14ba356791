//! The pace of rebalancing, and the controller by which a node finds the pace that its clients
//! tolerate.
//!
//! An overloaded node does not see its clients' queues, which grow in their connection pools. Its
//! own latency hardly rises. So the controller watches the spare time of the shards too.

use std::time::Duration;

/// A busier shard has no time to spare. Its waits for a core do not count as work, so a shard that
/// shares its core can be near its highest rate at 45 %.
const BUSY_PERCENT_MAX: u64 = 35;

/// How many times their usual latency commands may take.
const LATENCY_FACTOR_MAX: u64 = 2;

/// The usual latency is a moving average over about this many samples.
const USUAL_LATENCY_SAMPLES: u64 = 8;

/// How long clients must not have waited before the pace rises. The other nodes adopt a pace
/// within a heartbeat interval, so its effect has shown by then.
const RISE_AFTER: Duration = Duration::from_secs(1);

/// How fast slots may migrate, from the slowest to the fastest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Pace {
    Least = 1,
    Low = 2,
    Medium = 3,
    /// Only the flags limit it.
    #[default]
    Full = 4,
    /// No client sends commands, so the default of the step limit does not apply either.
    Idle = 5,
}

/// What a pace allows each shard per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Rates {
    pub(crate) steps: u64,
    pub(crate) bytes: u64,
}

impl Pace {
    /// The pace with this number in a node's report.
    pub(crate) fn from_number(number: u8) -> Self {
        let all = [Self::Least, Self::Low, Self::Medium, Self::Full, Self::Idle];
        all.into_iter().find(|it| *it as u8 == number).unwrap_or_default()
    }

    /// `None` unless the pace yields to clients.
    pub(crate) fn rates(self) -> Option<Rates> {
        match self {
            Self::Least => Some(Rates { steps: 500, bytes: 8 << 20 }),
            Self::Low => Some(Rates { steps: 1000, bytes: 32 << 20 }),
            Self::Medium => Some(Rates { steps: 2000, bytes: 128 << 20 }),
            Self::Full | Self::Idle => None,
        }
    }

    fn slower(self) -> Self {
        match self {
            Self::Least | Self::Low => Self::Least,
            Self::Medium => Self::Low,
            Self::Full | Self::Idle => Self::Medium,
        }
    }

    fn faster(self) -> Self {
        match self {
            Self::Least => Self::Low,
            Self::Low => Self::Medium,
            Self::Medium | Self::Full | Self::Idle => Self::Full,
        }
    }
}

/// A node's work during a fraction of a second.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) duration: Duration,
    /// Its clients have used keys or published messages.
    pub(crate) has_clients: bool,
    /// The share of the time in which its busiest shard has worked.
    pub(crate) busy_percent: u64,
    /// The number of commands that make up `latency_micros`.
    pub(crate) timed_commands: u64,
    pub(crate) latency_micros: u64,
    /// Some node has slots to migrate.
    pub(crate) is_rebalancing: bool,
}

/// Lowers the pace with each sample in which clients wait, and raises it slowly.
#[derive(Debug, Default)]
pub(crate) struct PaceController {
    pace: Pace,
    /// The time since clients have waited, or the pace has risen.
    calm_for: Duration,
    /// How much longer the node counts as having clients.
    idle_in: Duration,
    /// The mean latency that rebalancing does not cause.
    usual_latency_nanos: u64,
}

impl PaceController {
    /// Returns the pace after this sample.
    pub(crate) fn update(&mut self, sample: &Sample) -> Pace {
        let is_delayed = sample.is_rebalancing && self.is_latency_high(sample);
        self.learn_usual_latency(sample);
        self.calm_for += sample.duration;
        self.idle_in = if sample.has_clients {
            RISE_AFTER
        } else {
            self.idle_in.saturating_sub(sample.duration)
        };
        if self.idle_in.is_zero() {
            self.pace = Pace::Idle;
        } else if sample.has_clients && (is_delayed || sample.busy_percent > BUSY_PERCENT_MAX) {
            (self.pace, self.calm_for) = (self.pace.slower(), Duration::ZERO);
        } else if self.calm_for >= RISE_AFTER || self.pace == Pace::Idle {
            (self.pace, self.calm_for) = (self.pace.faster(), Duration::ZERO);
        }
        self.pace
    }

    /// The excess must add up to one client that waits all the time. Otherwise a few writes among
    /// fast reads would count.
    fn is_latency_high(&self, sample: &Sample) -> bool {
        let usual_micros = self.usual_latency_nanos.saturating_mul(sample.timed_commands) / 1000;
        let excess = sample.latency_micros.saturating_sub(LATENCY_FACTOR_MAX * usual_micros);
        Duration::from_micros(excess) > sample.duration
    }

    /// A latency that remains at the least pace has another cause, such as slower commands.
    fn learn_usual_latency(&mut self, sample: &Sample) {
        let nanos = sample.latency_micros.saturating_mul(1000);
        let Some(mean) = nanos.checked_div(sample.timed_commands) else { return };
        let usual = &mut self.usual_latency_nanos;
        if !sample.is_rebalancing || self.pace == Pace::Least || mean < *usual {
            *usual = *usual - *usual / USUAL_LATENCY_SAMPLES + mean / USUAL_LATENCY_SAMPLES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Pace::{Full, Idle, Least, Low, Medium};
    use super::*;

    /// A quarter of a second of rebalancing.
    fn sample(commands: u64, mean_micros: u64, busy_percent: u64) -> Sample {
        Sample {
            duration: Duration::from_millis(250),
            has_clients: commands > 0,
            busy_percent,
            timed_commands: commands,
            latency_micros: commands * mean_micros,
            is_rebalancing: true,
        }
    }

    fn used_to(mean_micros: u64) -> PaceController {
        let mut controller = PaceController::default();
        let calm = Sample { is_rebalancing: false, ..sample(1000, mean_micros, 10) };
        assert_eq!(paces(&mut controller, calm, 40), [Full]);
        controller
    }

    /// The paces that `count` equal samples lead to, without repetitions.
    fn paces(controller: &mut PaceController, sample: Sample, count: usize) -> Vec<Pace> {
        let mut paces: Vec<_> = (0..count).map(|_| controller.update(&sample)).collect();
        paces.dedup();
        paces
    }

    #[test]
    fn the_pace_falls_quickly_on_a_busy_node_and_rises_slowly() {
        let mut controller = used_to(200);
        assert_eq!(paces(&mut controller, sample(1000, 200, 80), 3), [Medium, Low, Least]);
        assert_eq!(paces(&mut controller, sample(1000, 200, 80), 100), [Least]);
        assert_eq!(paces(&mut controller, sample(1000, 200, 30), 4), [Least, Low]);
        assert_eq!(paces(&mut controller, sample(1000, 200, 30), 100), [Low, Medium, Full]);
    }

    #[test]
    fn only_a_node_without_clients_has_the_idle_pace() {
        let mut controller = used_to(200);
        assert_eq!(paces(&mut controller, sample(0, 0, 100), 100), [Full, Idle]);
        assert_eq!(paces(&mut controller, sample(1, 200, 10), 1), [Full]);
    }

    #[test]
    fn only_latency_above_the_usual_one_lowers_the_pace() {
        assert_eq!(paces(&mut used_to(5000), sample(1000, 9000, 10), 100), [Full]);
        assert_eq!(paces(&mut used_to(200), sample(1000, 9000, 10), 3), [Medium, Low, Least]);
    }

    #[test]
    fn a_few_slow_commands_do_not_lower_the_pace() {
        assert_eq!(paces(&mut used_to(50), sample(10, 5000, 10), 100), [Full]);
    }

    #[test]
    fn latency_that_remains_at_the_least_pace_becomes_the_usual_one() {
        let paces = paces(&mut used_to(200), sample(1000, 9000, 10), 100);
        assert_eq!(paces, [Medium, Low, Least, Low, Medium, Full]);
    }

    #[test]
    fn a_node_that_reports_no_pace_gets_the_full_one() {
        assert_eq!([0, 1, 5, 6].map(Pace::from_number), [Full, Least, Idle, Full]);
    }
}
