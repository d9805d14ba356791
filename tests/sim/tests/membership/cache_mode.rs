//! A node with `--cache` and one without are never in one cluster.

use piccolo_gossip::{Event, Fatal, Roster};
use piccolo_schema::features::CACHE;
use piccolo_schema::ids::NodeId;
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, address, seconds};

/// Three nodes, of which the first differs from the others. The others bootstrap a cluster.
fn mixed_world(seed: u64) -> World {
    let mut world = World::with_key_on_odd_seeds(seed, 0.1);
    for index in 0..3 {
        world.add(&format!("n{index}"), &[1, 2, 3].map(address));
        if (index == 0) == (seed % 4 < 2) {
            world.nodes[index].features |= CACHE;
        }
        if index > 0 {
            let start = world.bootstrap_start(2);
            world.start(index, start);
        }
    }
    world
}

fn assert_only_the_first_exits(world: &mut World) {
    world.run(seconds(120));
    let Some(Event::Fatal(fatal @ Fatal::Version { .. })) = world.nodes[0].events.last() else {
        panic!("{:?}", world.nodes[0].events);
    };
    let advice = if world.nodes[0].features & CACHE == 0 { "add that" } else { "remove that" };
    assert!(fatal.to_string().contains(advice), "{fatal}");
    assert_eq!(world.count(|event| matches!(event, Event::Fatal(_))), 1);
    assert_eq!([1, 2].map(|index| world.gossip(index).members().count()), [2, 2]);
}

#[test]
fn a_node_of_the_other_kind_neither_joins_nor_bootstraps() {
    for_seeds("a_node_of_the_other_kind_neither_joins_nor_bootstraps", 0..32, |seed| {
        let mut world = mixed_world(seed);
        let start = if seed % 8 < 4 { JOIN_ONLY } else { world.bootstrap_start(2) };
        world.start(0, start);
        assert_only_the_first_exits(&mut world);
    });
}

#[test]
fn a_node_of_the_other_kind_that_has_resumed_alone_exits() {
    for_seeds("a_node_of_the_other_kind_that_has_resumed_alone_exits", 0..32, |seed| {
        let mut world = mixed_world(seed);
        assert!(world.run_until(seconds(30), World::has_converged));
        let cluster = world.gossip(1).cluster();
        world.nodes[0].side = 1;
        world.resume(0, (NodeId(7), 1), Roster { cluster, ..Roster::default() });
        assert!(world.run_until(seconds(30), |world| world.gossip(0).cluster() == cluster));
        world.nodes[0].side = 0;
        assert_only_the_first_exits(&mut world);
    });
}
