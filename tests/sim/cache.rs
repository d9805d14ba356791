//! Clusters that run with `--cache`, under overlapping faults.
//!
//! | part | what it does |
//! |---|---|
//! | `testbed` | runs the cluster, keeps faults in force, and knows which slots they may lose |
//! | `load` | the clients at every node |
//! | `history` | decides whether a read is stale, or misses a key that must exist |

mod history;
pub(crate) mod load;
mod testbed;

use piccolo_core::simulation::LowThresholds;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
pub use testbed::Testbed;

pub use crate::faults::Condition;
use crate::messaging::Findings;
use crate::operator::has_user;
use crate::world::World;

/// The hosts for nodes that join later.
const SPARE_HOSTS: usize = 2;

/// A cache has no WAL, and no slot moves because of its load. The cuts cover one-way links.
const EXCLUDED: &[Condition] = &[
    Condition::OneWayLink,
    Condition::FullDisk,
    Condition::FailingDisk,
    Condition::SlowDisk,
    Condition::HangingDisk,
    Condition::ReplacedDisk,
    Condition::HotSlot,
];

/// These change the active nodes, so random seeds prefer them.
const COMMON: &[Condition] = &[
    Condition::Crash,
    Condition::Restart,
    Condition::Pause,
    Condition::Partition,
    Condition::Partition,
    Condition::Join,
];

/// Runs two to six random faults, each at one node or several.
pub fn run_seed(seed: u64) -> Findings {
    let _thresholds = seed.is_multiple_of(5).then(LowThresholds::enable);
    let mut testbed = random_cluster(seed, &[2, 3, 3, 3, 4, 4, 5, 5, 6, 7]);
    let mut hosts: Vec<usize> = Vec::new();
    let (all, mut migrating_host) = (Condition::all_except(EXCLUDED), None);
    for _ in 0..2 + testbed.world.time.random_below(5) {
        let world = &mut testbed.world;
        let is_common = world.time.chance(0.5);
        let condition = world.pick(if is_common { COMMON } else { &all });
        // Some faults are at the same nodes as the last, such as a restart behind a partition.
        if let Some(host) = migrating_host {
            hosts = vec![host];
        } else if hosts.is_empty() || world.time.chance(0.7) {
            hosts = testbed.members();
            let (world, count) = (&mut testbed.world, hosts.len());
            hosts.shuffle(&mut world.time.rng);
            hosts.truncate(world.pick(&[1, 1, 1, 1, 1, 2, count / 2, count / 2, count - 1, count]));
        }
        testbed.inject(condition, &hosts);
        migrating_host = wait(&mut testbed, condition.migrates());
        match testbed.world.time.random_below(8) {
            _ if migrating_host.is_some() => {}
            0 => testbed.recover(),
            // The next fault follows at once, so a partition can shift.
            1 | 2 => testbed.heal_one(),
            3 | 4 => {
                testbed.heal_one();
                migrating_host = wait(&mut testbed, true);
            }
            _ => {}
        }
    }
    testbed.finish()
}

/// The ordered pairs of conditions, each at the same node and at different nodes.
pub fn pair_count() -> usize {
    2 * Condition::all_except(EXCLUDED).len().pow(2)
}

/// Runs one pair. Seeds from [`pair_count`] on repeat the pairs with other clusters and timing.
pub fn run_pair(seed: u64) -> Findings {
    let (all, number) = (Condition::all_except(EXCLUDED), seed as usize);
    let [first, second] = [number / all.len(), number].map(|it| all[it % all.len()]);
    let mut testbed = random_cluster(seed, &[3, 3, 4, 5]);
    let mut hosts = testbed.members();
    hosts.shuffle(&mut testbed.world.time.rng);
    let affected = testbed.inject(first, &hosts[..1]);
    wait(&mut testbed, first.migrates());
    let is_same_node = number % pair_count() < pair_count() / 2;
    testbed.inject(second, if is_same_node { &affected[..1] } else { &hosts[1..2] });
    wait(&mut testbed, second.migrates());
    testbed.heal_one();
    wait(&mut testbed, false);
    testbed.finish()
}

fn random_cluster(seed: u64, sizes: &[usize]) -> Testbed {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(!seed);
    let nodes = sizes[rng.random_range(0..sizes.len())];
    let shards = (0..nodes + SPARE_HOSTS).map(|_| [1, 1, 1, 1, 2, 2, 3][rng.random_range(0..7)]);
    let shards: Vec<u16> = shards.collect();
    let mut world = World::cache(seed, &shards, rng.random::<bool>() || has_user(seed));
    // Slow links let the messages of different nodes overtake each other.
    if rng.random_bool(0.3) {
        world.network.conditions.delay_micros.1 = rng.random_range(1000..30_000);
    }
    let mut testbed = Testbed::new(world, nodes);
    if has_user(seed) {
        testbed.world.add_user();
    }
    testbed
}

/// Runs until a moment before, during or after a failover. If slots may migrate, it often stops
/// during a handover instead, and returns one of its hosts.
fn wait(testbed: &mut Testbed, may_migrate: bool) -> Option<usize> {
    if may_migrate && testbed.world.time.chance(0.7) {
        return testbed.await_handover();
    }
    let (early, during, after) = ((0, 900), (900, 1400), (1400, 3000));
    let (least, most) =
        testbed.world.pick(&[early, during, during, after, after, after, (3000, 10_000)]);
    let span = testbed.world.time.random_micros(least * 1000..=most * 1000);
    testbed.run(span);
    None
}
