//! Lifeguard's Local Health Multiplier (LHM): a node that may itself be slow probes more patiently.

use std::time::Duration;

/// A count of recent signs that this node, not its peers, is slow (source: Lifeguard, LHA-Probe).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LocalHealth {
    /// The count of signs that this node is slow: 0 is healthy. Probe times scale by 1 + this.
    score: u32,
    score_max: u32,
}

impl LocalHealth {
    pub(super) const fn new(score_max: u32) -> Self {
        Self { score: 0, score_max }
    }

    pub(crate) const fn score(self) -> u32 {
        self.score
    }

    /// Records signs that this node is slow: a failed probe without indirect probes, a missed nack,
    /// a suspicion of this node that it had to refute, or a pause.
    pub(crate) fn degrade(&mut self, signs: u32) {
        self.score = (self.score + signs).min(self.score_max);
    }

    /// Records a successful probe.
    pub(super) fn improve(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    /// Scales the probe interval or timeout: the higher the score, the longer.
    pub(crate) fn scale(self, time: Duration) -> Duration {
        time * (1 + self.score)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn probe_times_grow_up_to_the_limit_and_shrink_with_each_ack() {
        let mut health = LocalHealth::new(Config::default().health_max);
        let second = Duration::from_secs(1);
        assert_eq!(health.scale(second), second);
        health.degrade(3);
        assert_eq!(health.scale(second), 4 * second);
        health.degrade(100);
        assert_eq!(health.scale(second), 9 * second);
        for _ in 0..20 {
            health.improve();
        }
        assert_eq!(health.scale(second), second);
    }
}
