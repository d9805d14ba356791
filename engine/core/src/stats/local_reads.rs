//! Where reads execute, and what read permits cost.

use super::counters::Counters;
use super::gauge::Gauge;

/// One shard's counters of local reads.
#[derive(Debug, Default)]
pub struct LocalReadGauges {
    /// The plain reads of this shard's clients, outside transactions.
    pub reads: Gauge,
    /// Reads executed here under a read permit.
    pub follower_reads: Gauge,
    /// Clients' plain reads that were sent to another node.
    pub forwarded_reads: Gauge,
    /// The time for which late holders of permits have delayed writes.
    pub stall_micros: Gauge,
    /// How often a holder has lost its permits for that.
    pub suspensions: Gauge,
    /// The bytes sent on links to nodes in other zones.
    pub cross_zone_sent_bytes: Gauge,
}

impl LocalReadGauges {
    pub(super) fn publish(&self, counters: &Counters) {
        self.reads.set(counters.calls.plain_reads());
        self.cross_zone_sent_bytes.set(counters.cross_zone_sent_bytes);
        self.follower_reads.set(counters.follower_reads);
        self.forwarded_reads.set(counters.forwarded_reads);
        self.stall_micros.set(counters.permit_stall_micros);
        self.suspensions.set(counters.permit_suspensions);
    }
}
