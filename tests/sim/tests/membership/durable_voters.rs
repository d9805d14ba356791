//! The names of durable voters: restarts, takeovers by other data directories, and rollbacks.

use piccolo_gossip::{Config, Event, Fatal, Gossip, NameFault, Roster};
use piccolo_schema::features::{DATA_DIRECTORY, STORES_VOTES, SUPPORTED};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, is_stop, seconds};
use rand::RngExt;

const VOTER: u64 = SUPPORTED | DATA_DIRECTORY | STORES_VOTES;

/// What a crashed node has on its disk.
struct Directory {
    last_instance: NodeId,
    roster: Roster,
}

fn voters(seed: u64, count: usize) -> World {
    let mut world = World::cluster(seed, count, 0.02);
    for index in 0..count {
        become_voter(&mut world, index);
    }
    world
}

fn become_voter(world: &mut World, index: usize) {
    world.with_gossip(index, |gossip, now| gossip.add_features(now, VOTER));
    world.run(seconds(2));
}

fn crash(world: &mut World, index: usize) -> Directory {
    let gossip = world.gossip(index);
    let directory = Directory { last_instance: gossip.me().id, roster: gossip.roster() };
    world.crash(index);
    directory
}

/// Half of the restarts have a clock that went back.
fn restart(world: &mut World, index: usize, directory: &Directory) {
    let id = NodeId(world.rng.random()).resuming(directory.last_instance);
    let generation = if world.rng.random() { world.now.0 } else { 1 };
    world.nodes[index].features = VOTER;
    world.resume(index, (id, generation), directory.roster.clone());
}

/// Starts on a copy as `piccolo backup` makes it.
fn start_on_copy(world: &mut World, index: usize, directory: &Directory) {
    let mut roster = directory.roster.clone();
    for listed in &mut roster.members {
        listed.features &= !STORES_VOTES;
    }
    let instance = (NodeId(world.rng.random()), world.now.0);
    world.nodes[index].features = SUPPORTED;
    world.resume(index, instance, roster);
}

fn start_empty(world: &mut World, index: usize) {
    let start = world.bootstrap_start(2);
    world.nodes[index].features = SUPPORTED;
    world.start(index, start);
}

/// The node itself, or for half of the calls a machine with its name at another address.
fn any_machine(world: &mut World, index: usize) -> usize {
    let (name, seeds) = (world.nodes[index].name.clone(), world.nodes[index].seeds.clone());
    if world.rng.random() { index } else { world.add(&name, &seeds) }
}

/// For half of the calls, makes a resuming node enter the cluster by itself instead of joining.
fn maybe_isolate_briefly(world: &mut World, index: usize) {
    if world.rng.random() {
        world.nodes[index].side = 9;
        world.run(seconds(4));
        world.nodes[index].side = 0;
    }
}

fn allow_takeover(world: &mut World, by: usize, holder: NodeId) {
    world.with_gossip(by, |gossip, _| gossip.allow_takeovers(vec![holder], Moment::NEVER));
}

/// Asserts that all running nodes list each other as live within `limit` seconds.
#[track_caller]
fn assert_all_meet(world: &mut World, limit: u64) {
    let have_met = |world: &World| {
        let all = || world.running().into_iter().map(|index| world.gossip(index));
        all().map(Gossip::me).all(|me| {
            let instance = (me.id, me.generation);
            all().all(|by| {
                by.members().any(|it| (it.id, it.generation) == instance && it.state.is_live())
            })
        })
    };
    assert!(world.run_until(seconds(limit), have_met));
    assert_eq!(world.count(is_stop), 0);
}

/// Asserts that both sides know of the refusal, and that `by` has never listed the node.
#[track_caller]
fn assert_refused(world: &World, index: usize, by: usize, fault: NameFault) {
    let id = world.gossip(index).me().id;
    let is_listed =
        |event: &Event| matches!(event, Event::Changed { member, .. } if member.id == id);
    assert!(!world.nodes[by].events.iter().any(is_listed));
    assert_eq!(world.gossip(index).own_refusal(world.now).map(|it| it.fault), Some(fault));
    let members = world.running().into_iter().map(|index| world.gossip(index));
    let mut refused = members.flat_map(|member| member.refused_nodes(world.now));
    assert!(refused.any(|it| (it.id, it.fault) == (id, fault)));
    assert_eq!(world.count(is_stop), 0);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn two_empty_nodes_wait_until_the_voters_are_removed() {
    for_seeds("two_empty_nodes_wait_until_the_voters_are_removed", 0..64, |seed| {
        let mut world = voters(seed, 3);
        if seed % 4 < 2 {
            let directory = crash(&mut world, 2);
            restart(&mut world, 2, &directory);
        }
        for index in [0, 1] {
            world.crash(index);
            start_empty(&mut world, index);
        }
        world.run(seconds(30));
        let directory = crash(&mut world, 2);
        world.run(seconds(30));
        assert_eq!(world.clusters(), [], "they must not bootstrap while the voter is down");
        restart(&mut world, 2, &directory);
        world.run(seconds(30));
        for (index, name) in [(0, "n0"), (1, "n1")] {
            assert_refused(&world, index, 2, NameFault::Reserved);
            world.with_gossip(2, |gossip, now| gossip.remove(now, name).unwrap());
        }
        assert_all_meet(&mut world, 6);
    });
}

#[test]
fn waiting_nodes_bootstrap_once_the_last_voter_is_empty_too() {
    for_seeds("waiting_nodes_bootstrap_once_the_last_voter_is_empty_too", 0..16, |seed| {
        let mut world = voters(seed, 3);
        for index in 0..3 {
            world.run(seconds(5));
            start_empty(&mut world, index);
        }
        assert_all_meet(&mut world, 30);
    });
}

#[test]
fn a_new_cluster_of_empty_namesakes_does_not_stop_a_voter() {
    for_seeds("a_new_cluster_of_empty_namesakes_does_not_stop_a_voter", 0..16, |seed| {
        let mut world = voters(seed, 3);
        world.nodes[2].side = 1;
        start_empty(&mut world, 0);
        start_empty(&mut world, 1);
        world.run(seconds(15));
        world.nodes[2].side = 0;
        world.run(seconds(90));
        assert!(!world.nodes[2].events.iter().any(is_stop));
    });
}

#[test]
fn namesakes_beside_a_minority_do_not_replace_the_majority() {
    for_seeds("namesakes_beside_a_minority_do_not_replace_the_majority", 0..64, |seed| {
        let mut world = voters(seed, 3);
        (world.nodes[0].side, world.nodes[1].side) = (1, 1);
        let seeds = world.nodes[2].seeds.clone();
        let [empty, copy] = ["n0", "n1"].map(|name| world.add(name, &seeds));
        start_empty(&mut world, empty);
        let roster = world.gossip(1).roster();
        start_on_copy(&mut world, copy, &Directory { last_instance: NodeId::NONE, roster });
        maybe_isolate_briefly(&mut world, copy);
        world.run(seconds(40));
        assert_refused(&world, empty, 2, NameFault::Reserved);
        assert_refused(&world, copy, 2, NameFault::Reserved);
        (world.nodes[0].side, world.nodes[1].side) = (0, 0);
        world.run(seconds(40));
        for index in [empty, copy] {
            world.crash(index);
            world.nodes[index].events.clear();
        }
        assert_all_meet(&mut world, 10);
    });
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn copies_that_resumed_first_wait_for_a_voter_that_returns() {
    for_seeds("copies_that_resumed_first_wait_for_a_voter_that_returns", 0..64, |seed| {
        let mut world = voters(seed, 3);
        let directories = [0, 1, 2].map(|index| crash(&mut world, index));
        start_on_copy(&mut world, 0, &directories[0]);
        start_on_copy(&mut world, 1, &directories[1]);
        assert_all_meet(&mut world, 6);
        restart(&mut world, 2, &directories[2]);
        world.run(seconds(40));
        for (index, name) in [(0, "n0"), (1, "n1")] {
            assert_refused(&world, index, 2, NameFault::Reserved);
            world.with_gossip(2, |gossip, now| gossip.remove(now, name).unwrap());
        }
        assert_all_meet(&mut world, 15);
    });
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_takeover_reaches_absent_members_and_outranks_the_old_directory() {
    for_seeds("a_takeover_reaches_absent_members_and_outranks_the_old_directory", 0..64, |seed| {
        let mut world = voters(seed, 5);
        let [old, absent] = [0, 4].map(|index| crash(&mut world, index));
        let new = any_machine(&mut world, 0);
        if seed % 4 < 2 {
            start_empty(&mut world, new);
        } else {
            start_on_copy(&mut world, new, &old);
            maybe_isolate_briefly(&mut world, new);
        }
        world.run(seconds(20));
        assert_refused(&world, new, 1, NameFault::Reserved);
        (1..4).for_each(|by| allow_takeover(&mut world, by, old.last_instance));
        assert_all_meet(&mut world, 6);
        become_voter(&mut world, new);
        restart(&mut world, 4, &absent);
        maybe_isolate_briefly(&mut world, 4);
        assert_all_meet(&mut world, 8);

        let directory = crash(&mut world, new);
        restart(&mut world, new, &directory);
        assert_all_meet(&mut world, 6);
        let directory = crash(&mut world, new);
        world.run(seconds(25));
        restart(&mut world, 0, &old);
        world.run(seconds(20));
        assert_refused(&world, 0, 4, NameFault::Reserved);
        (1..5).for_each(|by| allow_takeover(&mut world, by, directory.last_instance));
        assert_all_meet(&mut world, 8);
    });
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn only_a_member_that_was_retired_drops_its_reservation_for_a_forgotten_voter() {
    let name = "only_a_member_that_was_retired_drops_its_reservation_for_a_forgotten_voter";
    for_seeds(name, 0..16, |seed| {
        let config = Config { left_memory: seconds(30), ..Config::default() };
        let mut world = World::cluster_with(seed, 5, 0.02, config);
        (0..5).for_each(|index| become_voter(&mut world, index));
        let absent = crash(&mut world, 4);
        world.run(seconds(20));
        world.with_gossip(1, |gossip, now| {
            gossip.leave(now, false);
            gossip.finish_leave(now);
        });
        let has_forgotten =
            |it: &World| [0, 2, 3].map(|by| it.member_seen_by(by, "n1")) == [None; 3];
        world.crash(1);
        assert!(world.run_until(seconds(120), has_forgotten));
        let seeds = [world.gossip(2).me().peer];
        let new = world.add("n1", &seeds);
        start_empty(&mut world, new);
        world.run(seconds(5));
        become_voter(&mut world, new);
        restart(&mut world, 4, &absent);
        world.run(seconds(40));
        assert_refused(&world, new, 4, NameFault::Reserved);
        let generation = world.gossip(new).me().generation;
        for is_retired in [true, false] {
            world.with_gossip(4, |gossip, now| gossip.set_own_retirement(now, is_retired));
        }
        assert_all_meet(&mut world, 30);
        assert_eq!(world.gossip(new).me().generation, generation, "a takeover");
    });
}

#[test]
fn a_partitioned_voter_that_was_replaced_stops() {
    for_seeds("a_partitioned_voter_that_was_replaced_stops", 0..32, |seed| {
        let mut world = voters(seed, 3);
        world.nodes[0].side = 1;
        let (old, seeds) = (world.gossip(0).me().id, world.nodes[0].seeds.clone());
        let new = world.add("n0", &seeds);
        allow_takeover(&mut world, 1, old);
        world.start_in_generation(new, JOIN_ONLY, 1);
        world.run(seconds(20));
        become_voter(&mut world, new);
        world.nodes[0].side = 0;
        world.run(seconds(40));
        let by = world.nodes[new].address;
        assert!(world.nodes[0].events.contains(&Event::Fatal(Fatal::Superseded { by })));
        assert_eq!(world.count(is_stop), 1);
    });
}

#[test]
fn copies_of_all_directories_resume_after_a_takeover() {
    for_seeds("copies_of_all_directories_resume_after_a_takeover", 0..64, |seed| {
        let mut world = voters(seed, 3);
        let old = crash(&mut world, 0);
        allow_takeover(&mut world, 1, old.last_instance);
        start_empty(&mut world, 0);
        assert_all_meet(&mut world, 6);
        become_voter(&mut world, 0);
        let directories = [0, 1, 2].map(|index| crash(&mut world, index));
        world.run(seconds(1));
        for (index, directory) in directories.iter().enumerate() {
            let machine = if index == 0 { any_machine(&mut world, 0) } else { index };
            start_on_copy(&mut world, machine, directory);
            maybe_isolate_briefly(&mut world, machine);
        }
        assert_all_meet(&mut world, 10);
    });
}

#[test]
fn two_of_three_voters_find_each_other_with_stale_rosters() {
    for_seeds("two_of_three_voters_find_each_other_with_stale_rosters", 0..64, |seed| {
        let mut world = voters(seed, 3);
        let stale = crash(&mut world, 0);
        let directory = crash(&mut world, 1);
        restart(&mut world, 1, &directory);
        assert_all_meet(&mut world, 4);
        let [directory, _] = [1, 2].map(|index| crash(&mut world, index));
        let second = any_machine(&mut world, 1);
        for (index, directory) in [(0, &stale), (second, &directory)] {
            world.nodes[index].seeds.clear();
            restart(&mut world, index, directory);
        }
        maybe_isolate_briefly(&mut world, second);
        assert_all_meet(&mut world, 4);
    });
}

#[test]
fn a_voter_is_admitted_by_a_member_that_missed_its_join() {
    for_seeds("a_voter_is_admitted_by_a_member_that_missed_its_join", 0..32, |seed| {
        let mut world = voters(seed, 3);
        let [mut stale, directory, _] = [0, 1, 2].map(|index| crash(&mut world, index));
        stale.roster.members.retain(|listed| listed.name != "n1");
        world.run(seconds(1));
        restart(&mut world, 0, &stale);
        world.run(seconds(4));
        world.with_gossip(0, Gossip::ready);
        restart(&mut world, 1, &directory);
        maybe_isolate_briefly(&mut world, 1);
        assert_all_meet(&mut world, 4);
    });
}

#[test]
fn a_rolled_back_directory_is_refused_however_often_it_restarts() {
    for_seeds("a_rolled_back_directory_is_refused_however_often_it_restarts", 0..64, |seed| {
        let mut world = voters(seed, 2);
        let mut snapshot = crash(&mut world, 0);
        restart(&mut world, 0, &snapshot);
        assert_all_meet(&mut world, 4);
        let current = crash(&mut world, 0);
        for _ in 0..4 {
            restart(&mut world, 0, &snapshot);
            maybe_isolate_briefly(&mut world, 0);
            world.run(seconds(15));
            assert_refused(&world, 0, 1, NameFault::RolledBack);
            snapshot.last_instance = crash(&mut world, 0).last_instance;
        }
        restart(&mut world, 0, &current);
        assert_all_meet(&mut world, 4);
    });
}

#[test]
fn delayed_datagrams_of_an_earlier_instance_raise_no_alarm() {
    for_seeds("delayed_datagrams_of_an_earlier_instance_raise_no_alarm", 0..32, |seed| {
        let mut world = voters(seed, 3);
        world.recorded = Some(Vec::new());
        for _ in 0..3 {
            let directory = crash(&mut world, 0);
            restart(&mut world, 0, &directory);
            assert_all_meet(&mut world, 4);
        }
        let from = world.nodes[0].address;
        for datagram in world.recorded.take().unwrap() {
            world.with_gossip(1, |gossip, now| drop(gossip.receive(now, from, &datagram)));
            world.run(seconds(1) / 10);
            assert_eq!(world.gossip(1).refused_nodes(world.now).count(), 0);
        }
        assert_eq!(world.gossip(0).own_refusal(world.now), None);
        assert_all_meet(&mut world, 4);
    });
}
