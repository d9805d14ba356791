//! Encryption of gossip, also beside nodes that cannot decrypt.

use piccolo_gossip::{Event, Start};
use piccolo_schema::features::{ENCRYPTED_GOSSIP, SUPPORTED};
use piccolo_schema::ids::ClusterId;
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, address, seconds};

use super::keys_and_versions::{ONE, keys};

const OLDER: u64 = SUPPORTED & !ENCRYPTED_GOSSIP;
/// The start of each node's name. It fills one word, so packing leaves it in one piece.
const NAME: &str = "readable";

/// A cluster with a key and one node for each of `features`. Records all datagrams.
fn bootstrap(seed: u64, features: [u64; 3]) -> World {
    let mut world = World::new(seed, 0.05);
    (world.keys, world.recorded) = (Some(keys(ONE)), Some(Vec::new()));
    for features in features {
        let start = world.bootstrap_start(3);
        add(&mut world, features, start);
    }
    converge(&mut world);
    world
}

fn add(world: &mut World, features: u64, start: Start) {
    let index = world.add(&format!("{NAME}{}", world.nodes.len()), &[1, 2, 3].map(address));
    world.nodes[index].features = features;
    world.start(index, start);
}

fn restart(world: &mut World, index: usize, features: u64) {
    world.crash(index);
    world.run(seconds(1));
    world.nodes[index].features = features;
    world.start(index, JOIN_ONLY);
    converge(world);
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
        let mut world = bootstrap(seed, [SUPPORTED; 3]);
        world.crash(0);
        add(&mut world, SUPPORTED, JOIN_ONLY);
        world.run(seconds(20));
        world.start(0, JOIN_ONLY);
        converge(&mut world);
        assert!(!showed_a_name(&mut world));
    });
}

#[test]
fn gossip_is_encrypted_after_an_upgrade_and_an_older_node_can_return() {
    for_seeds("gossip_is_encrypted_after_an_upgrade_and_an_older_node_can_return", 0..16, |seed| {
        let mut world = bootstrap(seed, [OLDER; 3]);
        for index in 0..3 {
            restart(&mut world, index, SUPPORTED);
            assert!(showed_a_name(&mut world));
        }
        world.run(seconds(10));
        assert!(!showed_a_name(&mut world));
        restart(&mut world, 1, OLDER);
    });
}

#[test]
fn nodes_with_and_without_encryption_bootstrap_one_cluster() {
    for_seeds("nodes_with_and_without_encryption_bootstrap_one_cluster", 0..16, |seed| {
        let features = [1, 2, 4].map(|bit| if seed & bit == 0 { OLDER } else { SUPPORTED });
        assert_eq!(bootstrap(seed, features).clusters().len(), 1);
    });
}

#[test]
fn create_is_refused_by_a_cluster_of_another_version() {
    for_seeds("create_is_refused_by_a_cluster_of_another_version", 0..16, |seed| {
        let features = if seed % 2 == 0 { OLDER } else { SUPPORTED };
        let mut world = bootstrap(seed, [features; 3]);
        add(&mut world, features ^ ENCRYPTED_GOSSIP, Start::Create(ClusterId(5)));
        world.run(seconds(2));
        assert!(matches!(world.nodes[3].events[..], [Event::CreateRefused { .. }]));
    });
}
