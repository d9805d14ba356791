//! An autoscaler replaces the machines of a cluster, and old machines return, during partitions,
//! pauses and power cuts. Nobody removes a member.
//!
//! | part | what it does |
//! |---|---|
//! | `group` | runs the machines and their clients, and keeps faults in force |
//! | `steps` | what the autoscaler and the cloud do, within what each kind of cluster survives |
//! | `load` | the clients of keys |
//! | `administrator` | changes users and a setting, and checks that no change is undone |

mod administrator;
mod group;
mod load;
mod steps;

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_wal::SyncPolicy;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::messaging::Findings;
use group::Group;
use steps::Departure;

/// This many first seeds must have all [`REQUIRED_EVENTS`].
pub const EVENT_SEEDS_MIN: u64 = 20;

/// Names in [`Findings::counts`].
pub const REQUIRED_EVENTS: &[&str] = &[
    "departures: Crash",
    "departures: PowerLoss",
    "departures: Stop",
    "departures: Leave",
    "departures: Isolation",
    "launches at a reused address",
    "launches within the grace period",
    "seeds that replace most first members",
    "retirements",
    "returns with the directory",
    "returns without the directory",
    "returns from isolation",
    "returns of several nodes",
    "returns behind a partition",
    "isolated majorities of a former roster",
    "faults in a retirement: Partition",
    "faults in a retirement: Pause",
    "faults in a retirement: PowerCut",
    "faults in a return: Partition",
    "power cuts of all nodes",
    "logins of deleted users",
    "changes of the setting",
    "stores with teams",
    "changes tried at isolated nodes",
];

const SECOND: Duration = Duration::from_secs(1);

/// What a seed chooses before its cluster starts.
#[derive(Clone, Copy, Debug)]
struct Setup {
    is_cache: bool,
    persistence: Persistence,
    sync: SyncPolicy,
    /// The number of nodes that the autoscaler wants.
    size: usize,
    down_grace: Duration,
    steps: usize,
    /// The step before which the first user is created, if any.
    first_user_step: Option<usize>,
    has_settings: bool,
    /// The step before which the store switches to teams, if any.
    first_team_step: Option<usize>,
    /// Most machines depart in this way.
    usual_departure: Departure,
    /// Machines return once this many are absent.
    absent_count_min: usize,
}

impl Setup {
    fn of(seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(!seed);
        let mut pick = |choices: &[usize]| choices[rng.random_range(0..choices.len())];
        let (is_cache, persistence) = [
            (false, Persistence::Keys),
            (true, Persistence::Members),
            (false, Persistence::Members),
            (false, Persistence::Keys),
            (true, Persistence::Nothing),
            (false, Persistence::Nothing),
            (true, Persistence::Members),
        ][(seed % 7) as usize];
        let size = pick(&[2, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 6]);
        Self {
            is_cache,
            persistence,
            sync: [SyncPolicy::Always, SyncPolicy::EverySecond][pick(&[0, 0, 1])],
            size,
            down_grace: SECOND * pick(&[1, 2, 2, 4]) as u32,
            steps: pick(&[5, 6, 7]),
            first_user_step: [None, Some(0), Some(3)][pick(&[0, 0, 1, 1, 1, 2])],
            has_settings: pick(&[0, 1, 1]) == 1,
            first_team_step: (!is_cache && seed % 2 == 1).then_some(seed as usize / 2 % 3),
            usual_departure: Departure::ALL[pick(&[0, 0, 1, 2, 4, 4])],
            absent_count_min: pick(&[1, 2, 3, 3, 4]),
        }
    }

    fn has_directories(&self) -> bool {
        self.persistence != Persistence::Nothing
    }

    fn has_disks(&self) -> bool {
        self.persistence == Persistence::Keys
    }
}

/// Runs one seed.
///
/// # Panics
///
/// If an invariant of the simulator is violated.
pub fn run_seed(seed: u64) -> Findings {
    let mut group = Group::new(seed, Setup::of(seed));
    let result = group.run_steps().and_then(|()| group.run_last_checks());
    group.finish(result.err())
}
