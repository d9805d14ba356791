//! The part of a node's report by which nodes decide whether leaders gather, and where.

use piccolo_schema::gossip_capnp::report;

/// A node's work in the last second, and its claim to lead all slots that it holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct HomeReport {
    /// The commands on keys that its clients have sent.
    pub commands: u32,
    /// The share of them from clients that route by slot.
    pub routed_percent: u8,
    /// Its clients' transactions and scripts across slots.
    pub transactions: u32,
    /// The share of the time in which its busiest shard has worked.
    pub busy_percent: u8,
    /// The generation of its claim, of which the highest wins; 0 without a claim.
    pub generation: u16,
    /// The reason for its claim: 1 clients, 2 transactions, 3 conflicts.
    pub reason: u8,
    /// Whether its settings or its ring forbid any node to claim.
    pub vetoes: bool,
    /// Whether an import follows the slots that it leads, and would copy any that moved again.
    pub is_followed: bool,
}

impl HomeReport {
    pub(crate) fn write(&self, mut to: report::Builder<'_>) {
        to.set_key_commands(self.commands);
        to.set_routed_percent(self.routed_percent);
        to.set_transactions(self.transactions);
        to.set_busy_percent(self.busy_percent);
        to.set_home_generation(self.generation);
        to.set_home_reason(self.reason);
        to.set_vetoes_home(self.vetoes);
        to.set_followed(self.is_followed);
    }

    pub(crate) fn read(from: report::Reader<'_>) -> Self {
        Self {
            commands: from.get_key_commands(),
            routed_percent: from.get_routed_percent(),
            transactions: from.get_transactions(),
            busy_percent: from.get_busy_percent(),
            generation: from.get_home_generation(),
            reason: from.get_home_reason(),
            vetoes: from.get_vetoes_home(),
            is_followed: from.get_followed(),
        }
    }
}
