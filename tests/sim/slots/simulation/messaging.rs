//! Runs one seed of `sim messaging`: the same clusters and faults, with other clients.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Scenario, Simulation};
use crate::messaging::Findings;

/// The longest step of a fault. Longer ones cost CPU, and `sim slots` has them.
const STEP_MILLIS_MAX: u64 = 8000;

/// The clients send at a high rate for this long before and after each step of a fault.
const BURST_TIME: Duration = Duration::from_millis(4);

/// A transaction may wait for several fsyncs, and a fault must be able to hit each of its phases.
const TRANSACTION_BURST_MICROS: RangeInclusive<u64> = 4000..=60_000;

/// Runs one seed to its end.
///
/// # Panics
///
/// If an invariant of replication is violated, or the cluster does not heal.
pub fn run_seed(seed: u64, forces_local_reads: bool) -> Findings {
    let mut simulation = Simulation::new(seed, Scenario::Messaging, forces_local_reads);
    simulation.world.add_workers();
    simulation.world.prepare_messaging();
    simulation.world.resume_messaging();
    simulation.inject_round();
    if simulation.must_settle() {
        simulation.settle();
        simulation.world.audit_messaging();
        simulation.world.resume_messaging();
    }
    simulation.inject_round();
    simulation.world.stop_local_reads();
    simulation.settle();
    simulation.world.audit_messaging();
    simulation.world.check_priorities();
    simulation.world.finish_messaging();
    simulation.into_findings()
}

impl Simulation {
    /// The findings of the clients, with the faults, and with the log if there is a violation.
    pub(super) fn into_findings(mut self) -> Findings {
        let leftover = self.world.find_leftover();
        let Self { world, outcome, .. } = self;
        let mut findings = Findings { reads: world.read_counts(), ..world.messaging.findings };
        findings.violations.extend(world.local_reads.registers.violation());
        findings.violations.extend(leftover);
        for (fault, count) in outcome.faults {
            findings.count(&format!("fault: {fault:?}"), count as u64);
        }
        findings.count("fault: link reset", outcome.link_resets as u64);
        findings.count("simulated seconds", world.time.now.0 / 1_000_000);
        if !findings.violations.is_empty() {
            let lines = world.log_lines.iter().map(|(host, text)| format!("host {host}: {text}"));
            findings.log = lines.collect();
        }
        findings
    }

    /// Like [`Self::run`], and ends in the middle of a burst, where the fault's next step happens.
    pub(super) fn run_with_bursts(&mut self, least: u64, most: u64) {
        let span = self.world.time.random_micros(least * 1000..=most.min(STEP_MILLIS_MAX) * 1000);
        self.world.run(span);
        let lead_time = match self.scenario {
            Scenario::Transactions => self.world.time.random_micros(TRANSACTION_BURST_MICROS),
            _ => BURST_TIME,
        };
        self.world.begin_messaging_burst(lead_time + BURST_TIME);
        self.world.run(lead_time);
        // Few of the links have a request in flight, so several are reset at once.
        for _ in 0..if self.resets_links { 8 } else { 0 } {
            let is_aimed = self.scenario == Scenario::Transactions && self.world.time.chance(0.4);
            if !is_aimed || !self.world.reset_busy_link() {
                self.world.reset_random_link();
            }
            self.outcome.link_resets += 1;
        }
    }
}
