//! Lifeguard's Local Health Multiplier (LHM): a node that may itself be slow probes more patiently.

use std::time::Duration;

use crate::gossip::Gossip;

/// A count of recent signs that this node, not its peers, is slow (source: Lifeguard, LHA-Probe).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LocalHealth {
    /// 0 is healthy. At most [`Config::health_max`](crate::Config::health_max).
    score: u32,
}

impl LocalHealth {
    pub(crate) const fn score(self) -> u32 {
        self.score
    }
}

impl Gossip {
    /// Records signs that this node is slow: a failed probe without indirect probes, a missed nack,
    /// a suspicion of this node that it had to refute, or a pause.
    pub(crate) fn degrade_local_health(&mut self, signs: u32) {
        self.health.score = (self.health.score + signs).min(self.config.health_max);
    }

    /// Records a successful probe.
    pub(crate) fn improve_local_health(&mut self) {
        self.health.score = self.health.score.saturating_sub(1);
    }

    /// Scales the probe interval or timeout: the higher the score, the longer.
    pub(crate) fn scale_by_local_health(&self, time: Duration) -> Duration {
        time * (1 + self.health.score)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::single_node_cluster;

    #[test]
    fn probe_times_grow_up_to_the_limit_and_shrink_with_each_ack() {
        let mut gossip = single_node_cluster("me");
        let second = Duration::from_secs(1);
        assert_eq!(gossip.scale_by_local_health(second), second);
        gossip.degrade_local_health(3);
        assert_eq!(gossip.scale_by_local_health(second), 4 * second);
        gossip.degrade_local_health(100);
        assert_eq!(gossip.scale_by_local_health(second), 9 * second);
        for _ in 0..20 {
            gossip.improve_local_health();
        }
        assert_eq!(gossip.scale_by_local_health(second), second);
    }
}
