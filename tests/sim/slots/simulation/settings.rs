//! The settings that a seed gives its cluster. Each of them chooses between paths in the core.

use piccolo_core::shard::{Atomicity, PipelineOrder};
use piccolo_core::simulation::Switches;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::Scenario;
use crate::cluster::{AS_0_7, Host};

/// They depend only on the seed, so a change to the core does not change which seed has which.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) has_local_reads: bool,
    /// The leaders gather on one node before the faults begin.
    pub(super) has_home: bool,
    /// One replica, and three shards in all, so that some transactions run at once in one shard.
    pub(super) has_few_shards: bool,
    /// A cluster that gets no disk faults has disks with `--sync never`, instead of none.
    pub(super) has_unsynced_disks: bool,
    /// The core treats a few slots as many, and short values as large.
    pub(super) has_low_thresholds: bool,
    /// Scripts across slots get only wrong guesses.
    pub(super) has_wrong_guesses: bool,
    /// The host that acts as release 0.7.0.
    older_member: Option<usize>,
    switches: Switches,
    event_classes: &'static str,
    atomicity: Atomicity,
    pipeline_order: PipelineOrder,
}

impl Settings {
    pub(super) fn of(seed: u64, scenario: Scenario, forces_local_reads: bool) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed.rotate_left(32) ^ 0x5e77);
        let mut one_in = |count: u32| rng.random_ratio(1, count);
        // Coprime periods give a few consecutive seeds the combinations that matter most.
        let has_local_reads = seed.is_multiple_of(3) || forces_local_reads;
        let has_few_shards =
            scenario == Scenario::Transactions && seed % 32 == 7 && !has_local_reads;
        // Some clients check guarantees that the weakest values give up.
        let atomicity = match (one_in(4), one_in(4)) {
            (true, _) => Atomicity::All,
            (_, true) if !has_local_reads && !has_few_shards => Atomicity::Watch,
            _ => Atomicity::Multi,
        };
        let pipeline_order = match (one_in(4), one_in(3)) {
            (true, _) => PipelineOrder::Strict,
            (_, true) if !has_local_reads && scenario == Scenario::SharedKeys => {
                PipelineOrder::Slot
            }
            _ => PipelineOrder::AcquireRelease,
        };
        Self {
            has_local_reads,
            has_few_shards,
            has_home: one_in(if scenario == Scenario::Transactions { 3 } else { 6 }),
            has_unsynced_disks: one_in(3),
            event_classes: ["Ex", "KEAnm", "", "", ""][(seed % 5) as usize],
            older_member: matches!(seed % 7, 2 | 3).then(|| rng.random_range(0..3)),
            switches: match seed % 7 {
                3 => Switches { no_batches: true, ..Switches::NO_PARALLEL_COMMIT },
                4 => Switches::NO_GUESSES,
                _ => Switches::NONE,
            },
            has_low_thresholds: !matches!(seed % 11, 7 | 9),
            has_wrong_guesses: seed % 3 == 1,
            atomicity,
            pipeline_order,
        }
    }

    /// Sets the flags of all later processes.
    pub(super) fn configure(&self, hosts: &mut [Host]) {
        if let Some(host) = self.older_member {
            hosts[host].unknown_features = AS_0_7;
        }
        for host in hosts {
            // Under faults, the older member may return after a sender has asked for a feature.
            host.sends_unreadable_requests = false;
            (host.event_classes, host.switches) = (self.event_classes, self.switches);
            (host.atomicity, host.pipeline_order) = (self.atomicity, self.pipeline_order);
        }
    }
}
