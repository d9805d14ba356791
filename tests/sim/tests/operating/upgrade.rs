//! The states of an upgrade from release 0.7.0 that look like those of an older release.

use piccolo_core::node::Stop;
use piccolo_gossip::Fatal;
use piccolo_schema::features::RELEASE_0_7;
use piccolo_schema::locator::LocatorRequest;
use piccolo_sim::cluster::{AS_0_7, StartMode};
use piccolo_sim::reply::Value;

use super::read_only::{call, call_until};
use super::*;

const HOSTS: usize = 5;
const LONG: Duration = Duration::from_mins(1);
const KEYS: usize = 20;
/// Also 0.7.0 with `--compatible-with 0.6.0`.
const AS_0_6: u64 = AS_0_7 | RELEASE_0_7;

fn hosts(keeps: Persistence) -> World {
    let mut world = World::with_replicas(0, &[1; HOSTS], 3);
    for host in (0..HOSTS).filter(|_| keeps != Persistence::Nothing) {
        world.give_drive(host, keeps, SyncPolicy::Always);
    }
    world.checkers.allow_slow_replies = true;
    world
}

/// A settled cluster with keys, whose nodes act as these releases.
fn cluster_of(releases: &[u64], keeps: Persistence) -> World {
    let mut world = hosts(keeps);
    world.hosts.iter_mut().zip(releases).for_each(|(host, it)| host.unknown_features = *it);
    start_all(&mut world, releases.len());
    world.settle(LONG);
    for key in 0..KEYS {
        call_until(&mut world, 0, &format!("SET k{key} {key}"), |it| {
            matches!(it, Value::Status(_))
        });
    }
    world
}

fn start_as(world: &mut World, host: usize, release: u64) {
    world.hosts[host].unknown_features = release;
    world.start(host, &StartMode::Join((0..HOSTS).collect()));
}

fn restart_as(world: &mut World, host: usize, release: u64) {
    world.terminate(host);
    world.drain(&[host]);
    start_as(world, host, release);
}

fn stop_all(world: &mut World) {
    world.running().into_iter().for_each(|host| world.kill(host));
    world.checkers.forget_leaders();
}

fn refusals(world: &World) -> Vec<(usize, Fatal)> {
    let fatal = |(host, stop): &(usize, Stop)| match stop {
        Stop::Fatal(fatal) => Some((*host, fatal.clone())),
        _ => None,
    };
    world.stops.iter().filter_map(fatal).collect()
}

fn await_refusal(world: &mut World) -> (usize, Fatal) {
    world.run_until("a node is refused", LONG, |world| !refusals(world).is_empty());
    let refusal = refusals(world).remove(0);
    world.stops.clear();
    refusal
}

fn await_readiness(world: &mut World, host: usize) {
    world.run_until("the node is ready", LONG, |world| {
        assert_eq!(refusals(world), []);
        world.instance(host).node.not_ready_because().is_none()
    });
}

fn assert_keys(world: &mut World, host: usize) {
    for key in 0..KEYS {
        call_until(world, host, &format!("GET k{key}"), |it| it.text() == Some(&key.to_string()));
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_upgrade_switches_neither_the_ring_nor_the_key_groups() {
    let world = &mut cluster_of(&[AS_0_7; 4], Persistence::Keys);
    for host in 0..4 {
        // These are the defaults of a new cluster.
        world.hosts[host].creates_teams = true;
        world.hosts[host].locator_request = Some(LocatorRequest::default());
        restart_as(world, host, 0);
        world.settle(LONG);
    }
    world.run(10 * SECOND);
    for host in 0..4 {
        let node = &world.instance(host).node;
        assert!(node.target().placement.teams().is_empty() && node.locator().unwrap().is_plain());
    }
    assert_keys(world, 0);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn users_that_were_stored_without_voters_are_served_and_can_be_changed() {
    let world = &mut hosts(Persistence::Members);
    (0..3).for_each(|it| world.drive(it).put_users_file(include_bytes!("../../../data/users-1")));
    start_all(world, 3);
    world.settle(LONG);
    call_until(world, 1, "ACL USERS", |it| it.words().contains(&"shop"));
    call_until(world, 1, "ACL DELUSER shop", |it| matches!(it, Value::Integer(_)));
    assert_eq!(call(world, 2, "ACL USERS").words(), ["default"]);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn old_bits_in_a_stored_roster_refuse_no_node() {
    let world = &mut cluster_of(&[AS_0_6; 3], Persistence::Keys);
    stop_all(world);
    // The second node meets a member of 0.7.0, and only the rosters know the third.
    for (host, release) in [(0, AS_0_7), (1, 0), (2, 0)] {
        start_as(world, host, release);
        world.run(15 * SECOND);
    }
    assert_eq!(refusals(world), []);
    world.settle(LONG);
    assert_keys(world, 1);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_does_not_join_beside_a_live_old_member_and_can_go_back() {
    for releases in [[AS_0_6; 3], [AS_0_7, AS_0_7, AS_0_6]] {
        for keeps in [Persistence::Keys, Persistence::Nothing] {
            let world = &mut cluster_of(&releases, keeps);
            restart_as(world, 1, 0);
            let (1, Fatal::OldMember { name }) = await_refusal(world) else { panic!("{keeps:?}") };
            assert!(name == "node-2" || name == "node-0" && releases[0] == AS_0_6, "{name}");
            start_as(world, 1, AS_0_7);
            world.settle(LONG);
            assert_keys(world, 1);
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_absent_old_member_refuses_a_node_beside_0_7_until_it_is_removed() {
    let world = &mut cluster_of(&[AS_0_7, AS_0_7, AS_0_7, AS_0_6], Persistence::Keys);
    world.kill(3);
    world.run(10 * SECOND);
    start_as(world, 4, 0);
    assert_eq!(await_refusal(world), (4, Fatal::AbsentOldMember { name: "node-3".into() }));
    world.remove(0, 3).unwrap();
    start_as(world, 4, 0);
    await_readiness(world, 4);
    assert_keys(world, 4);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_retired_old_member_refuses_no_node() {
    let world = &mut cluster_of(&[AS_0_7, AS_0_7, AS_0_7, AS_0_6], Persistence::Nothing);
    world.kill(3);
    world.run_until("the member is retired", 2 * LONG, |world| {
        let node = &world.instance(0).node;
        node.members().any(|it| node.retirement_of(it).is_some())
    });
    world.settle(LONG);
    restart_as(world, 1, 0);
    await_readiness(world, 1);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_old_node_that_arrives_during_the_upgrade_is_reported_and_stops_no_node() {
    let world = &mut cluster_of(&[AS_0_7, 0, 0], Persistence::Keys);
    world.hosts[3].unknown_features = AS_0_6;
    world.start(3, &StartMode::Join(vec![0]));
    world.run(20 * SECOND);
    assert_eq!(refusals(world), []);
    let has_warned = |text| world.warnings.iter().any(|it| it.0 == 1 && it.1.contains(text));
    assert!(has_warned("node-3 runs a release before 0.7.0, so this node refuses its links"));
    assert!(has_warned("runs a release before 0.7.0: stop it"), "{:?}", world.warnings);
    let (grade, text) = status_at(world, 1);
    assert!(grade > Grade::Ok && text.contains("cannot migrate to or from node-3"), "{text}");
    assert_keys(world, 1);

    // Without a member of 0.7.0, an absent old member is no obstacle.
    world.kill(3);
    world.run(10 * SECOND);
    restart_as(world, 0, 0);
    await_readiness(world, 0);
    assert_keys(world, 0);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_upgraded_member_admits_no_old_node() {
    let world = &mut cluster_of(&[0; 3], Persistence::Nothing);
    start_as(world, 3, AS_0_6);
    assert!(matches!(await_refusal(world), (3, Fatal::Version { .. })));
    assert_eq!(world.instance(0).node.members().count(), 3);
}
