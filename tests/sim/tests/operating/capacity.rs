//! Repair and rebalancing when memory is short. `sim capacity` runs random sequences of changes.

mod rebalancing;

use piccolo_sim::capacity::{FullCluster, LIMIT_BYTES, run_seed};
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;
use piccolo_store::Policy;

use crate::{SECOND, SEEDS, status_at};

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn repair_stops_at_90_percent_and_resumes_when_the_limit_is_raised() {
    for_seeds("repair_stops_at_90_percent_and_resumes_when_the_limit_is_raised", SEEDS, |seed| {
        // No key has a TTL, so a volatile policy makes no room.
        let policy = [Policy::Refuse, Policy::VolatileLru][seed as usize % 2];
        let mut cluster = FullCluster::new(seed, &["a", "b", "c", "c"], 4, policy, false);
        (0..2).for_each(|host| set_limit(&mut cluster, host, 4 * LIMIT_BYTES));
        cluster.fill(70);
        cluster.lose(&[3]);
        assert!(matches!(cluster.percent_used(2), 89 | 90));
        let (_, status) = status_at(&mut cluster.world, 0);
        assert!(status.contains("node-2 has no room for"), "{status}");
        assert!(status.contains("add a node in zone c"), "{status}");
        assert!(!status.contains("after --down-grace"), "{status}");
        set_limit(&mut cluster, 2, 4 * LIMIT_BYTES);
        cluster.world.settle(10 * SECOND);
        cluster.world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_returning_node_gets_its_replicas_back_above_90_percent() {
    for_seeds("a_returning_node_gets_its_replicas_back_above_90_percent", SEEDS, |seed| {
        let mut cluster = FullCluster::new(seed, &[""; 3], 3, Policy::Refuse, seed % 2 == 1);
        cluster.fill(96);
        for (host, seconds_down) in [(1, 1), (2, 25)] {
            cluster.world.kill(host);
            cluster.world.run(seconds_down * SECOND);
            cluster.start(host);
            cluster.world.run(2 * SECOND);
            cluster.world.settle(30 * SECOND);
            assert!(cluster.percent_used(host) >= 95);
        }
    });
}

/// The ring assigns every slot to the only node of a second zone.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_only_node_with_a_zone_takes_what_fits_also_after_a_restart() {
    for_seeds("the_only_node_with_a_zone_takes_what_fits_also_after_a_restart", SEEDS, |seed| {
        let mut cluster = FullCluster::new(seed, &["", "", "", "", "a"], 4, Policy::Refuse, false);
        cluster.fill(85);
        for _ in 0..2 {
            cluster.world.kill(4);
            cluster.start(4);
            cluster.settle();
            assert!(matches!(cluster.percent_used(4), 89 | 90));
            assert_eq!(cluster.short_slots(), []);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_oom_error_names_the_full_node() {
    let mut cluster = FullCluster::new(0, &[""; 3], 3, Policy::Refuse, false);
    cluster.fill(10);
    set_limit(&mut cluster, 2, LIMIT_BYTES / 20);
    cluster.world.run(2 * SECOND);
    for (host, line) in [(0, "SET a 1"), (1, "SET b 1"), (2, "SET c 1"), (0, "MSET a 1 b 2 c 3")] {
        let Value::Error(text) = cluster.call(host, &[line]) else { panic!("{line} succeeds") };
        assert!(text.starts_with("OOM ") && text.ends_with("The full node is node-2"), "{text}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn new_zones_without_room_cost_no_replica() {
    for_seeds("new_zones_without_room_cost_no_replica", SEEDS, |seed| {
        let zones = ["a", "a", "a", "b", "c"];
        let mut cluster = FullCluster::new(seed, &zones, 3, Policy::Refuse, seed % 2 == 1);
        cluster.fill(70);
        for host in [3, 4] {
            cluster.world.hosts[host].memory.0 /= 4;
            cluster.start(host);
        }
        cluster.settle();
        assert_eq!(cluster.short_slots(), []);
        cluster.world.audit();
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_stopping_node_hands_its_last_replicas_to_a_full_one() {
    for is_leaving in [false, true] {
        let mut cluster = with_last_replicas_on_host_0(is_leaving);
        cluster.world.terminate(0);
        cluster.world.drain(&[0]);
        cluster.world.run(2 * SECOND);
        cluster.world.audit();
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_refused_slot_that_loses_its_second_voter_is_admitted_up_to_98_percent() {
    let mut cluster = FullCluster::new(0, &["a", "b", "b", "c", "c"], 5, Policy::Refuse, false);
    set_limit(&mut cluster, 0, 4 * LIMIT_BYTES);
    cluster.fill(80);
    cluster.lose(&[4]);
    assert!(matches!(cluster.percent_used(3), 89 | 90));
    set_limit(&mut cluster, 1, LIMIT_BYTES / 2);
    cluster.world.terminate(2);
    cluster.world.drain(&[2]);
    cluster.world.run(20 * SECOND);
    let percent = cluster.percent_used(3);
    assert!((96..=98).contains(&percent), "{percent} %");
}

/// In this seed, a leader retries its refused slots before it learns of the stop.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_stopping_node_keeps_the_room_of_the_replicas_that_will_return() {
    for_seeds("a_stopping_node_keeps_the_room_of_the_replicas_that_will_return", 89..90, |seed| {
        run_seed(seed, false);
    });
}

/// `--drain 1` leaves half a second, which may begin at any time between two retries. Few slots
/// must take only half of that.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_drain_of_one_second_saves_the_last_replicas() {
    for tenths in 0..10 {
        let mut cluster = with_last_replicas_on_host_0(tenths >= 5);
        cluster.world.run(tenths * SECOND / 10);
        cluster.world.terminate(0);
        cluster.world.run(SECOND / 4);
        expire_drain(&mut cluster);
        cluster.world.run(2 * SECOND);
        cluster.world.audit();
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_expired_drain_warns_if_the_other_replicas_are_down() {
    let mut cluster = FullCluster::new(0, &[""; 4], 4, Policy::Refuse, false);
    cluster.world.kill(1);
    cluster.world.kill(2);
    cluster.world.terminate(0);
    cluster.world.run(SECOND / 2);
    expire_drain(&mut cluster);
    let warnings = &cluster.world.warnings;
    assert!(warnings.iter().any(|(_, it)| it.contains("keys are lost unless")), "{warnings:?}");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_limit_that_is_lowered_on_one_node_evicts_only_the_excess() {
    for_seeds("a_limit_that_is_lowered_on_one_node_evicts_only_the_excess", 0..8, |seed| {
        let mut cluster = FullCluster::new(seed, &[""; 3], 3, Policy::AllLru, false);
        cluster.fill(90);
        // The node's reports lag behind the evictions of one leader.
        cluster.world.network.tcp_cuts.extend([(1, 2)]);
        set_limit(&mut cluster, 2, LIMIT_BYTES / 3);
        cluster.world.run(SECOND / 5);
        cluster.world.network.tcp_cuts.clear();
        cluster.world.run(5 * SECOND);
        let percent = cluster.percent_used(2);
        assert!((90..=100).contains(&percent), "{percent} %");
    });
}

/// Two nodes without disks, of which the second has no room for all slots.
fn with_last_replicas_on_host_0(is_leaving: bool) -> FullCluster {
    let mut cluster = FullCluster::new(0, &[""; 2], 1, Policy::Refuse, false);
    cluster.fill(60);
    cluster.world.hosts[1].memory.0 /= 2;
    cluster.start(1);
    cluster.world.run(10 * SECOND);
    if is_leaving {
        cluster.world.leave(0);
        cluster.world.run(10 * SECOND);
    }
    assert!(cluster.percent_used(1) < 100);
    cluster
}

fn expire_drain(cluster: &mut FullCluster) {
    let now = cluster.world.time.now;
    let instance = cluster.world.instance(0);
    instance.node.leave_without_draining(instance.clock(now).moment);
    cluster.world.drain(&[0]);
}

fn set_limit(cluster: &mut FullCluster, host: usize, bytes: usize) {
    cluster.world.hosts[host].memory.0 = bytes;
    let reply = cluster.call(host, &[&format!("CONFIG SET maxmemory {bytes}")]);
    assert_eq!(reply, Value::Status("OK".into()));
}
