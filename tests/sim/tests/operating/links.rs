//! Links that fail beside another event, or that lose only large packets.

use piccolo_schema::key_slot::slot_of;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;

use super::*;
use crate::clocks::request;
use crate::relays::{assert_a_message_arrives, assert_pipelines_and_transactions_work, send};

const ALL: usize = Slot::COUNT as usize;

fn cut(world: &mut World, one: usize, other: usize) {
    world.network.drop_packets(one, other);
    world.network.drop_packets(other, one);
}

fn large_writes() -> Vec<String> {
    (0..32).map(|key| format!("SET large{key} {}", "x".repeat(2000))).collect()
}

fn start_large_writes(world: &mut World, host: usize) {
    for command in large_writes() {
        send(world, host, &command);
    }
}

fn key_led_by(world: &mut World, host: usize) -> String {
    let servers = world.served_by();
    let mut keys = (0..64).map(|key| format!("led{key}"));
    keys.find(|key| servers[slot_of(key.as_bytes()).index()] == Some(host)).expect("a key")
}

/// The memory limit of the host `of`, if the host `at` has its report.
fn reported_limit(world: &mut World, at: usize, of: usize) -> Option<u64> {
    let id = world.instance(of).node.me();
    let mut reports = world.instance(at).node.reports();
    reports.find(|(node, _)| *node == id).map(|(_, report)| report.memory_max)
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_restarts_beside_a_dead_link_gets_a_relay() {
    for_seeds("a_node_that_restarts_beside_a_dead_link_gets_a_relay", 0..4, |seed| {
        let mut world = cluster(seed, [3, 5][seed as usize % 2], 3, seed % 4 < 2);
        cut(&mut world, 0, 1);
        world.run(6 * SECOND);
        world.kill(0);
        world.start(0, &StartMode::Join(vec![1, 2]));
        world.run(8 * SECOND);
        for (from, to) in [(0, 1), (1, 0)] {
            assert_pipelines_and_transactions_work(&mut world, from);
            assert_a_message_arrives(&mut world, from, to);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_joins_beside_a_dead_link_gets_a_relay() {
    for_seeds("a_node_that_joins_beside_a_dead_link_gets_a_relay", SEEDS, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1, 2], 3);
        world.checkers.allow_slow_replies = true;
        start_all(&mut world, 3);
        world.settle(60 * SECOND);
        cut(&mut world, 3, 1);
        world.start(3, &StartMode::Join(vec![1, 2]));
        world.run(8 * SECOND);
        for (from, to) in [(3, 1), (1, 3)] {
            assert_pipelines_and_transactions_work(&mut world, from);
            assert_a_message_arrives(&mut world, from, to);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn others_lead_for_as_long_as_a_node_loses_large_packets() {
    for_seeds("others_lead_for_as_long_as_a_node_loses_large_packets", 0..4, |seed| {
        let mut world = cluster(seed, 3, 3, seed.is_multiple_of(2));
        let links = if seed % 4 < 2 { [(1, 0), (2, 0)] } else { [(0, 1), (0, 2)] };
        world.network.large_packet_cuts.extend(links);
        start_large_writes(&mut world, 1);
        world.run(9 * SECOND);
        for _ in 0..40 {
            assert_eq!(leased_by(&mut world, &[1, 2]), ALL);
            world.run(SECOND / 2);
        }
        request(&mut world, 1, &large_writes());
        let names_fault = |(host, text): &(usize, String)| {
            (*host == 0 || text.contains("the link to node-0")) && text.contains("MTU")
        };
        assert!(world.warnings.iter().any(names_fault), "{:?}", world.warnings);
        assert!((0..3).all(|host| !world.has_logged(host, "is up again")));
        world.network.heal();
        world.run(3 * SECOND);
        settle_and_assert_ok(&mut world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn requests_go_around_a_link_that_loses_large_packets() {
    for_seeds("requests_go_around_a_link_that_loses_large_packets", SEEDS, |seed| {
        let mut world = cluster(seed, 3, 1, false);
        world.network.large_packet_cuts.insert((1, 0));
        start_large_writes(&mut world, 1);
        world.run(9 * SECOND);
        for host in 0..3 {
            request(&mut world, host, &large_writes());
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_relay_with_idle_links_notices_that_it_loses_large_packets_too() {
    for_seeds("a_relay_with_idle_links_notices_that_it_loses_large_packets_too", SEEDS, |seed| {
        let mut world = cluster(seed, 3, 1, false);
        world.network.large_packet_cuts.insert((2, 0));
        cut(&mut world, 1, 0);
        world.run_until("it warns", 9 * SECOND, |world| has_warned(world, 2, "MTU"));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_paused_or_overloaded_node_is_not_taken_for_a_bad_link() {
    for_seeds("a_paused_or_overloaded_node_is_not_taken_for_a_bad_link", SEEDS, |seed| {
        let mut world = cluster(seed, 3, 3, false);
        for delay in [World::pause, World::stall_shards] {
            for millis in [1900, 1900, 1900, 2500, 6000] {
                let time = Duration::from_millis(millis);
                delay(&mut world, 0, time);
                for link in world.network.links() {
                    world.network.reset(&mut world.time, link);
                }
                world.run(time + Duration::from_micros(20));
            }
            world.run(5 * SECOND);
        }
        assert!((0..3).all(|host| !has_warned(&world, host, "MTU")), "{:?}", world.warnings);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_report_crosses_a_dead_link() {
    let mut world = World::with_replicas(0, &[1; 3], 3);
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    cut(&mut world, 0, 1);
    world.run(6 * SECOND);
    request(&mut world, 1, &["CONFIG SET maxmemory 1gb".into()]);
    world.run(2 * SECOND);
    assert_eq!(reported_limit(&mut world, 0, 1), Some(1 << 30));
    assert_pipelines_and_transactions_work(&mut world, 0);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_report_of_a_paused_node_expires_until_it_resumes() {
    for_seeds("the_report_of_a_paused_node_expires_until_it_resumes", SEEDS, |seed| {
        let mut world = cluster(seed, 4, 3, false);
        world.pause(0, 5 * SECOND);
        world.run(9 * SECOND / 2);
        assert!((1..4).all(|host| reported_limit(&mut world, host, 0).is_none()));
        world.run(SECOND);
        assert!((1..4).all(|host| reported_limit(&mut world, host, 0).is_some()));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_dead_link_adds_little_idle_traffic() {
    for_seeds("a_dead_link_adds_little_idle_traffic", 0..4, |seed| {
        let mut world = cluster(seed, [3, 5][seed as usize % 2], 3, seed % 4 < 2);
        let traffic = |world: &mut World| {
            world.run(12 * SECOND);
            let before = world.network.peer_bytes;
            world.run(6 * SECOND);
            world.network.peer_bytes - before
        };
        let healthy = traffic(&mut world);
        cut(&mut world, 0, 1);
        let faulty = traffic(&mut world);
        assert!(faulty < 3 * healthy, "{faulty} bytes instead of {healthy}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_relay_reads_no_faster_than_the_receiver() {
    let mut world = cluster(0, 3, 1, false);
    world.network.conditions.window_bytes = 256 << 10;
    let write = format!("SET {} {}", key_led_by(&mut world, 1), "L".repeat(1 << 20));
    cut(&mut world, 0, 1);
    world.run(4 * SECOND);
    world.stall_shards(1, SECOND);
    for _ in 0..8 {
        send(&mut world, 0, &write);
    }
    world.run(SECOND / 2);
    let accepted = world.network.large_value_bytes(0, 2);
    assert!(accepted < 2 << 20, "{accepted} bytes");
    world.run(SECOND);
    assert!(world.network.large_value_bytes(2, 1) >= 8 << 20);
}
