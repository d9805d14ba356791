//! Runs one seed of `sim transactions`: the clusters and faults of `sim slots`, with other clients.

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::time::Moment;

use super::{Scenario, Simulation};
use crate::messaging::Findings;
use crate::transactions::{Kind, Options};

const FAULT_COUNT: usize = 3;

/// With `everysec` and a healthy disk, an acknowledged write is durable after this time.
const UNSYNCED_TIME_MAX: Duration = Duration::from_secs(2);

/// Runs one seed to its end.
///
/// # Panics
///
/// If an invariant of replication is violated, or the cluster does not heal.
pub fn run_seed(seed: u64, options: &Options, forces_local_reads: bool) -> Findings {
    let mut simulation = Simulation::new(seed, Scenario::Transactions, forces_local_reads);
    let mut options = options.clone();
    // Among slower operations, two transactions rarely wait for the same group commit.
    if seed % 8 == 7 && options.kinds.contains(&Kind::Multi) {
        options.kinds = vec![Kind::Multi];
    } else if seed % 8 == 1 && options.kinds.contains(&Kind::Script) {
        options.kinds = vec![Kind::Script];
    } else if seed % 8 == 3 && options.kinds.contains(&Kind::Values) {
        options.kinds = vec![Kind::Values];
    }
    if seed % 13 == 12 && options.database == Database::FIRST {
        options.database = Database::whole().next().expect("a single-slot database");
    }
    simulation.world.add_transaction_clients(&options);
    simulation.world.create_tokens();
    simulation.world.run(UNSYNCED_TIME_MAX);
    simulation.world.messaging.is_paused = false;
    for _ in 0..FAULT_COUNT {
        simulation.inject_round();
        if simulation.must_settle() {
            simulation.settle();
        }
    }
    simulation.world.messaging.is_paused = true;
    simulation.world.stop_local_reads();
    simulation.settle();
    simulation.world.audit_transactions();
    simulation.into_findings()
}

impl Simulation {
    /// Records a power cut now, with disks that were healthy until `healthy_until`.
    pub(super) fn allow_lost_transactions(&mut self, healthy_until: Moment) {
        if !self.syncs_always() {
            self.world.transactions.allow_losses(healthy_until - UNSYNCED_TIME_MAX);
        }
    }
}
