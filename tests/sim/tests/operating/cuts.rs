//! Partitions that cut only TCP or only UDP.

use piccolo_sim::for_seeds;

use super::*;

const ALL: usize = Slot::COUNT as usize;

/// Partitions node 0 from the other two with `cut`, with or without clients.
fn others_take_over(seed: u64, protocol: &str, cut: fn(&mut World, usize)) {
    let mut world = cluster(seed, 3, 3, seed.is_multiple_of(2));
    world.add_busy_clients(3 * (seed % 2) as usize, &[0, 1, 2], 10);
    world.run(SECOND);
    for other in [1, 2] {
        cut(&mut world, other);
    }
    world.run_until("the others serve all", 8 * SECOND, |world| leased_by(world, &[1, 2]) == ALL);
    world.run(6 * SECOND);
    assert_eq!((leased_by(&mut world, &[0]), leased_by(&mut world, &[1, 2])), (0, ALL));
    for (host, expected) in [(0, Grade::Down), (1, Grade::Degraded), (2, Grade::Degraded)] {
        let (grade, text) = status_at(&mut world, host);
        let names_link = text.contains("node-0") && text.contains(&format!(" ({protocol})"));
        assert!(grade == expected && names_link, "host {host}: {grade:?}: {text}");
        assert!(!text.contains("wait") && !text.contains("start "), "host {host}: {text}");
        let not_ready = world.instance(host).node.not_ready_because();
        assert_eq!(not_ready.is_some(), host == 0, "host {host}: {not_ready:?}");
    }
    let warning = format!("is down for {protocol}, though");
    assert!((0..3).any(|host| has_warned(&world, host, &warning)), "{:?}", world.warnings);
    assert!(world.has_logged(1, "failover: "), "{:?}", world.log_lines);
    world.network.heal();
    settle_and_assert_ok(&mut world);
    assert!((0..3).any(|host| world.has_logged(host, "is up again")));
    world.drain_clients();
    world.audit();
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn others_take_over_when_tcp_is_cut() {
    let name = "others_take_over_when_tcp_is_cut";
    for_seeds(name, SEEDS, |seed| {
        others_take_over(seed, "TCP", |world, other| {
            world.network.tcp_cuts.extend([(0, other), (other, 0)]);
        });
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn others_take_over_when_a_node_accepts_no_connection() {
    let name = "others_take_over_when_a_node_accepts_no_connection";
    for_seeds(name, SEEDS, |seed| {
        others_take_over(seed, "TCP", |world, other| world.network.tcp_cuts.extend([(other, 0)]));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn others_take_over_when_a_node_can_open_no_connection() {
    let name = "others_take_over_when_a_node_can_open_no_connection";
    for_seeds(name, SEEDS, |seed| {
        others_take_over(seed, "TCP", |world, other| world.network.tcp_cuts.extend([(0, other)]));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn others_take_over_when_udp_is_cut() {
    let name = "others_take_over_when_udp_is_cut";
    for_seeds(name, SEEDS, |seed| {
        others_take_over(seed, "UDP", |world, other| {
            world.network.udp_cuts.extend([(0, other), (other, 0)]);
        });
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_cut_between_two_nodes_is_reported_by_all_and_costs_no_lease() {
    let name = "a_cut_between_two_nodes_is_reported_by_all_and_costs_no_lease";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, 3, false);
        world.add_busy_clients(3, &[2], 10);
        world.network.tcp_cuts.extend([(0, 1), (1, 0)]);
        world.run(12 * SECOND);
        assert_eq!(leased_by(&mut world, &[2]), ALL);
        for host in 0..3 {
            let (grade, text) = status_at(&mut world, host);
            assert!(grade != Grade::Ok && text.contains("node-0 to node-1 (TCP)"), "{text}");
        }
        assert!(world.history.errors.is_empty(), "{}", world.describe());
        world.network.heal();
        settle_and_assert_ok(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_stalls_for_15_seconds_keeps_its_leases() {
    let name = "a_node_that_stalls_for_15_seconds_keeps_its_leases";
    for_seeds(name, SEEDS, |seed| {
        let mut world = cluster(seed, 3, 3, false);
        let before = leased_by(&mut world, &[0]);
        world.stall_shards(0, 15 * SECOND);
        // Links to a shard that reads nothing time out, and cannot be opened again.
        for link in world.network.links() {
            world.network.reset(&mut world.time, link);
        }
        for second in 1..=25 {
            world.run(SECOND);
            if (3..15).contains(&second) {
                let (grade, text) = status_at(&mut world, 1);
                assert!(grade != Grade::Ok && text.contains("a shard of node-0"), "{text}");
                let is_outage = text.contains("slots fail: check the stalled shard of node-0");
                assert!(second < 4 || grade == Grade::Down && is_outage, "{text}");
            }
            assert_eq!(leased_by(&mut world, &[0]), before, "{}", world.describe());
        }
        assert_eq!(world.warnings, []);
        settle_and_assert_ok(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_slots_of_a_stalled_shard_count_as_unreadable_at_every_node() {
    for shards in [1, 4] {
        let mut world = World::with_replicas(0, &[shards; 3], 3);
        world.allow_gathering();
        start_all(&mut world, 3);
        world.settle(60 * SECOND);
        world.gather_leaders(0);
        world.run(2 * SECOND);
        world.stall_shard(0, 0, 12 * SECOND);
        world.run(2 * SECOND);
        for second in 3..12 {
            world.run(SECOND);
            for host in 0..3 {
                let (grade, text) = status_at(&mut world, host);
                let instance = world.instance(host);
                let count = instance.cluster_reply().slots_unreadable();
                let context = format!("{shards} shards, second {second}, host {host}: {text}");
                assert_eq!(grade, Grade::Down, "{context}");
                assert_eq!(count, u32::from(Slot::COUNT / shards), "{context}");
                // `/servez` tolerates a minority of the slots, and any number for 2 s.
                let serves = instance.node.unavailable_because().is_none();
                assert!(second < 6 || serves == (host > 0 && shards > 1), "{context}");
            }
        }
        settle_and_assert_ok(&mut world);
    }
}
