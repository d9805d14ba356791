//! An autoscaler replaces the machines of a cluster, and old machines return, during partitions,
//! pauses and power cuts. Nobody removes a member.
//!
//! | part | what it does |
//! |---|---|
//! | `group` | runs the machines and their clients, and keeps faults in force |
//! | `steps` | what the autoscaler and the cloud do, within what each kind of cluster survives |
//! | `team_stop` | ends all machines of a team together |
//! | `slot_keys` | a key in each slot, to fill the memory and to check that all slots are served |
//! | `load` | the clients of keys |
//! | `administrator` | changes users and a setting, and checks that no change is undone |

mod administrator;
mod group;
mod load;
mod slot_keys;
mod steps;
mod team_stop;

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
    "seeds with users",
    "seeds with zones",
    "stores at 80 % of their memory",
    "seeds with a node above its limit",
    "ends of a team: Stop",
    "ends of a team: ShortDrain",
    "second crashes before a retirement",
    "changes tried at isolated nodes",
];

const SECOND: Duration = Duration::from_secs(1);

/// What a seed chooses before its cluster starts.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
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
    /// The step in which a whole team ends, if any.
    team_stop_step: Option<usize>,
    /// The machines are spread over three zones.
    has_zones: bool,
    /// The keys take 80 % of the memory of `size` nodes.
    is_nearly_full: bool,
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
        let has_teams = !is_cache && seed % 2 == 1;
        let stops_team = !is_cache && pick(&[0, 1, has_teams.into(), has_teams.into()]) == 1;
        let is_nearly_full = !is_cache && pick(&[0, 0, 1, stops_team.into()]) == 1;
        // Only both together take a node above its limit, which few random choices would reach.
        let needs_both = has_teams && seed % EVENT_SEEDS_MIN == 9;
        let (stops_team, is_nearly_full) = (stops_team || needs_both, is_nearly_full || needs_both);
        // At these sizes, all nodes have equal shares, also with zones.
        let size = match (is_nearly_full, stops_team) {
            (true, true) => 6,
            (true, false) => pick(&[3, 3, 6]),
            (false, true) => pick(&[3, 3, 3, 4]),
            (false, false) => pick(&[2, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 6]),
        };
        let mut setup = Self {
            is_cache,
            persistence,
            sync: [SyncPolicy::Always, SyncPolicy::EverySecond][pick(&[0, 0, 1])],
            size,
            // A large cluster costs more for each second and each step.
            down_grace: SECOND * pick(if size == 6 { &[1, 2] } else { &[1, 2, 2, 4] }) as u32,
            steps: if size == 6 { 3 } else { pick(&[5, 6, 7]) },
            first_user_step: (seed % 4 < 2).then_some(pick(&[0, 0, 0, 2])),
            has_settings: pick(&[0, 1, 1]) == 1,
            first_team_step: has_teams.then_some(seed as usize / 2 % 3),
            team_stop_step: stops_team.then_some(if size == 6 { 2 } else { pick(&[2, 3]) }),
            has_zones: size >= 3 && pick(&[0, 0, 1]) == 1,
            is_nearly_full,
            usual_departure: Departure::ALL[pick(&[0, 0, 1, 2, 4, 4])],
            absent_count_min: pick(&[1, 2, 3, 3, 4]),
        };
        if needs_both {
            // A later step may have added a node, which would have room.
            (setup.first_team_step, setup.team_stop_step) = (Some(0), Some(0));
        }
        setup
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
