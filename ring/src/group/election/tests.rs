//! Election and lease tests: one slot on five nodes, with crashes, partitions and delays. A read
//! served under a lease is never stale.

mod faults;
mod grants;
mod scripted;
mod world;

use piccolo_schema::ids::{NodeId, Version};
use world::World;

use crate::group::Step;

/// Under any message loss, delay or crash, no acknowledged or read write is undone, and at most one
/// node serves. Once the faults stop, the target leader serves the slot.
#[test]
fn a_read_under_a_lease_is_never_stale() {
    let from_env = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let default_seeds = if from_env("PICCOLO_WIDE") == Some(1) { 256 } else { 32 };
    let seeds = match from_env("PICCOLO_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..from_env("PICCOLO_SEEDS").unwrap_or(default_seeds),
    };
    let mut reads = 0;
    for seed in seeds {
        let replay = Replay(seed);
        let mut world = World::new(seed);
        for _ in 0..10_000 {
            world.step();
        }
        world.run_without_faults();
        reads += world.reads;
        let first = world.desired[0];
        if !world.serves(first) {
            for n in &world.nodes {
                println!("{:?} {:#?}", n.id, n.group);
            }
            println!("desired {:?}", world.desired);
        }
        assert!(world.serves(first), "the slot is not served where it should be");
        let desired: Vec<NodeId> = world.desired.iter().map(|at| world.nodes[*at].id).collect();
        let group = world.nodes[first].group.as_ref().unwrap();
        assert_eq!(group.next_step(&desired, &world.presence()), Step::Settled);
        for (key, version) in &world.observed {
            let held = world.nodes[first].entries.get(key).copied().unwrap_or(Version::ZERO);
            assert!(held >= *version, "{key} as of {held:?}, but a client has seen {version:?}");
        }
        drop(replay);
    }
    assert!(reads > 0, "no read was served");
}

/// Prints the line that replays a failure.
struct Replay(u64);

impl Drop for Replay {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Self(seed) = self;
            println!(
                "replay: PICCOLO_SEED={seed} cargo test -p piccolo-ring \
                 a_read_under_a_lease_is_never_stale"
            );
        }
    }
}
