//! Encryption of gossip.

use piccolo_gossip::Start;
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, address, seconds};

use super::keys_and_versions::{ONE, keys};

/// The start of each node's name. It fills one word, so packing leaves it in one piece.
const NAME: &str = "readable";

/// A cluster of three nodes with a key. Records all datagrams.
fn bootstrap(seed: u64) -> World {
    let mut world = World::new(seed, 0.05);
    (world.keys, world.recorded) = (Some(keys(ONE)), Some(Vec::new()));
    for _ in 0..3 {
        let start = world.bootstrap_start(3);
        add(&mut world, start);
    }
    converge(&mut world);
    world
}

fn add(world: &mut World, start: Start) {
    let index = world.add(&format!("{NAME}{}", world.nodes.len()), &[1, 2, 3].map(address));
    world.start(index, start);
}

#[track_caller]
fn converge(world: &mut World) {
    assert!(world.run_until(seconds(30), World::has_converged));
}

/// Whether a datagram since the last call shows a name.
fn showed_a_name(world: &mut World) -> bool {
    let recorded = world.recorded.replace(Vec::new()).unwrap_or_default();
    assert!(!recorded.is_empty());
    recorded.iter().any(|bytes| bytes.windows(NAME.len()).any(|part| part == NAME.as_bytes()))
}

#[test]
fn bootstrap_joins_and_restarts_show_nothing_in_clear_text() {
    for_seeds("bootstrap_joins_and_restarts_show_nothing_in_clear_text", 0..16, |seed| {
        let mut world = bootstrap(seed);
        world.crash(0);
        add(&mut world, JOIN_ONLY);
        world.run(seconds(20));
        world.start(0, JOIN_ONLY);
        converge(&mut world);
        assert!(!showed_a_name(&mut world));
    });
}
