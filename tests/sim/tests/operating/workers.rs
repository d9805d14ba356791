//! Five nodes on three workers.

use std::collections::BTreeSet;

use piccolo_sim::cluster::StartMode;
use piccolo_sim::world::{World, start_all};

use crate::{SECOND, has_warned};

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_lost_worker_is_repaired_and_its_nodes_return_elsewhere() {
    let mut world = cluster();
    world.kill(1);
    world.kill(4);
    world.run(20 * SECOND);
    assert_eq!(fewest_workers(&mut world), 2);
    for (host, worker) in [(1, "c"), (4, "d")] {
        world.hosts[host].worker = Some(worker);
        restart(&mut world, host);
    }
    assert_eq!(fewest_workers(&mut world), 3);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn all_nodes_ignore_workers_beside_a_small_node() {
    let mut world = cluster();
    for (limit, expected) in [(1 << 20, 2), (1 << 30, 3)] {
        world.hosts[2].memory.0 = limit;
        restart(&mut world, 2);
        assert_eq!(fewest_workers(&mut world), expected, "limit {limit}");
    }
    assert!(has_warned(&world, 0, "replicas may share a worker"));
}

fn cluster() -> World {
    let mut world = World::with_replicas(0, &[1; 5], 3);
    for (host, worker) in world.hosts.iter_mut().zip(["a", "b", "c", "a", "b"]) {
        (host.worker, host.down_grace) = (Some(worker), 5 * SECOND);
    }
    start_all(&mut world, 5);
    assert_eq!(fewest_workers(&mut world), 3);
    world
}

fn restart(world: &mut World, host: usize) {
    world.kill(host);
    world.start(host, &StartMode::Join(world.running()));
}

/// The fewest workers of a slot, once all nodes agree and each slot has three replicas.
fn fewest_workers(world: &mut World) -> usize {
    world.run(5 * SECOND);
    world.settle(120 * SECOND);
    let nodes =
        || world.hosts.iter().filter_map(|it| Some((&it.instance.as_ref()?.node, it.worker)));
    let placement = &nodes().next().expect("a node runs").0.target().placement;
    assert!(nodes().all(|(node, _)| node.target().placement == *placement));
    let counts = placement.ranges().map(|(_, owners)| {
        assert_eq!(owners.len(), 3);
        let holders = nodes().filter(|(node, _)| owners.contains(&node.me()));
        holders.map(|(_, worker)| worker).collect::<BTreeSet<_>>().len()
    });
    counts.min().expect("the ring has ranges")
}
