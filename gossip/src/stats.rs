//! Gossip counters, for metrics.

use std::time::Duration;

use crate::protocol::auth::AuthFault;
use crate::protocol::reject::Reject;

/// This node's gossip counters since its start. They only increase, except for `local_health`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// Datagrams received, including rejected ones.
    pub datagrams_in: u64,
    /// The total bytes of the datagrams received.
    pub bytes_in: u64,
    /// Datagrams queued for sending.
    pub datagrams_out: u64,
    /// The total bytes of the datagrams queued for sending.
    pub bytes_out: u64,
    /// Datagrams dropped because the action queue was full.
    pub datagrams_dropped: u64,
    /// Rejected: too long or not of this protocol. A rise means a stray or hostile sender.
    pub rejects_malformed: u64,
    /// Rejected: of another cluster. A rise means two clusters share addresses.
    pub rejects_foreign: u64,
    /// Rejected: meant for another id. A rise means that others hold a stale address.
    pub rejects_not_for_us: u64,
    /// Rejected: an ack or nack that came too late. A rise means a slow network or a slow node.
    pub rejects_unsolicited: u64,
    /// Rejected: no room in the table.
    pub rejects_full: u64,
    /// Rejected: possibly a replay, so the sender was challenged. With keys, each join and restart
    /// causes a few; a steady rise suggests a replay attack.
    pub rejects_undated: u64,
    /// Rejected for another reason.
    pub rejects_other: u64,
    /// Probes started.
    pub probes: u64,
    /// Probes that got no ack, directly or indirectly.
    pub probes_failed: u64,
    /// Suspicions that this node raised.
    pub suspicions_raised: u64,
    /// Independent confirmations of suspicions.
    pub suspicions_confirmed: u64,
    /// Suspicions or deaths, raised by any node, that were refuted.
    pub suspicions_refuted: u64,
    /// Times that this node refuted a suspicion or its own death.
    pub refutations: u64,
    /// Members that this node declared dead: they did not refute, failed a name conflict check, or
    /// were restarted into another cluster.
    pub deaths: u64,
    /// Times that `advance` came so late that the node itself must have been paused.
    pub pauses: u64,
    /// Updates ignored because the table was full, or because they were a non-member's leave
    /// message.
    pub claims_ignored: u64,
    /// Rejected: an invalid MAC, or a replay. A rise means a node without the cluster key, or an
    /// attack.
    pub rejects_unauthentic: u64,
    /// Lifeguard's Local Health Multiplier: 0 (healthy) to
    /// [`Config::health_max`](crate::Config::health_max). A gauge, not a counter.
    pub local_health: u32,
    /// Round-trip times from a ping to its direct ack.
    pub probe_times: ProbeTimes,
}

/// A histogram of round-trip times from a ping to its direct ack.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ProbeTimes {
    /// One bucket per upper bound in [`ProbeTimes::BOUNDS_MICROS`], not cumulative. The last bucket
    /// counts the times above all bounds.
    pub counts: [u64; Self::BOUNDS_MICROS.len() + 1],
    /// The sum of all times, in microseconds.
    pub micros: u64,
}

impl ProbeTimes {
    /// Upper bounds in microseconds: from a loopback to the default timeout, and beyond.
    pub const BOUNDS_MICROS: [u64; 10] =
        [100, 250, 500, 1000, 2500, 5000, 10_000, 50_000, 200_000, 1_000_000];

    pub(crate) fn record(&mut self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let bucket = Self::BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        self.counts[bucket] += 1;
        self.micros = self.micros.saturating_add(micros);
    }
}

impl Stats {
    pub(crate) fn count_reject(&mut self, reject: &Reject) {
        *match reject {
            Reject::TooLong { .. } | Reject::Malformed(_) => &mut self.rejects_malformed,
            Reject::ForeignCluster { .. } | Reject::Mismatch(_) => &mut self.rejects_foreign,
            Reject::NotForUs { .. } | Reject::Nameless => &mut self.rejects_not_for_us,
            Reject::Unsolicited { .. } => &mut self.rejects_unsolicited,
            Reject::Full { .. } => &mut self.rejects_full,
            Reject::Unauthentic(AuthFault::Undated) => &mut self.rejects_undated,
            Reject::Unauthentic(_) => &mut self.rejects_unauthentic,
            Reject::FromOurselves
            | Reject::NoCluster
            | Reject::Version { .. }
            | Reject::Stopped => &mut self.rejects_other,
        } += 1;
    }
}
