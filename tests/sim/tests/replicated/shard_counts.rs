//! Nodes with many shards, and with unequal numbers of them.

use piccolo_sim::network::End;

use super::*;

fn cluster(seed: u64, shards: [u16; 3]) -> World {
    let mut world = World::with_replicas(seed, &shards, 3);
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    world
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn links_connect_the_shards_that_have_slots_in_common() {
    // Only the even seed has a cluster key.
    for (seed, shards, divisor) in [(0, [16; 3], 16), (1, [4, 16, 8], 4)] {
        let mut world = cluster(seed, shards);
        let links = world.network.links();
        assert_eq!(links.len(), 4 * usize::from(shards.iter().sum::<u16>()));
        for link in links {
            let ends = world.network.get_mut(link).unwrap().ends;
            let [End::Shard(_, from, _), End::Shard(_, to, _)] = ends else { panic!("{ends:?}") };
            assert_eq!(from % divisor, to % divisor, "{shards:?}: {ends:?}");
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_crashes_and_returns_with_another_shard_count() {
    for_seeds("a_node_crashes_and_returns_with_another_shard_count", 0..3, |seed| {
        let shards = [[16; 3], [1, 4, 16], [16, 7, 6]][seed as usize % 3];
        let mut world = cluster(seed, shards);
        world.add_busy_clients(4, &[0, 1, 2], 10);
        world.run(SECOND);
        assert_no_errors(&world);
        world.checkers.allow_slow_replies = true;
        let victim = world.time.random_below(3);
        world.kill(victim);
        world.run_until("every slot is served", 2 * SECOND, |world| {
            world.served_by().iter().all(Option::is_some)
        });
        world.hosts[victim].shards = 12;
        rejoin(&mut world, victim);
        world.drain_clients();
        world.audit();
        assert_only_failover_errors(&world);
    });
}
