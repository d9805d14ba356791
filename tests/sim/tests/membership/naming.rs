//! Node names: restarts, name conflicts, and the member limit.

use piccolo_gossip::{Event, Fatal, Gossip, State};
use piccolo_schema::ids::NodeId;
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, address, is_death, is_stop, seconds};
use rand::RngExt;

/// A node that restarts with the same name and address replaces its old instance at once, long
/// before failure detection would. No other node is declared dead.
#[test]
fn a_restart_replaces_the_old_id() {
    for_seeds("a_restart_replaces_the_old_id", 0..64, |seed| {
        let mut world = World::cluster(seed, 4, 0.05);
        let index = world.rng.random_range(0..4);
        let old = world.gossip(index).me().id;
        world.crash(index);
        // Even if the machine's clock went back in between.
        let generation = if seed % 2 == 0 { world.now.0 } else { 1 };
        let start = world.bootstrap_start(3);
        world.start_in_generation(index, start, generation);
        assert!(world.run_until(seconds(8), World::has_converged), "did not come back");
        assert_eq!(world.clusters().len(), 1);
        world.run(seconds(20));
        let deaths = world.nodes.iter().flat_map(|node| &node.events).filter(|e| is_death(e));
        let dead: Vec<NodeId> = deaths
            .filter_map(|event| match event {
                Event::Changed { member, .. } => Some(member.id),
                _ => None,
            })
            .collect();
        assert_eq!(dead, vec![old; 3], "each of the others buries the old life, and only that");
        // Packet loss may have made a node suspect for a moment.
        assert!(world.run_until(seconds(5), World::has_converged), "the old life came back");
    });
}

/// A node leaves and rejoins with a clock that went back, at the same or another address. Its seed
/// joined after the leave and never knew it. The other members take the old instance for the newer
/// one, but that instance has left and must not stop the node.
#[test]
fn a_node_that_left_rejoins_with_an_earlier_clock() {
    for_seeds("a_node_that_left_rejoins_with_an_earlier_clock", 0..64, |seed| {
        let mut world = World::cluster(seed, 4, 0.05);
        world.with_gossip(3, Gossip::finish_leave);
        world.crash(3);
        world.run(seconds(2));
        let late = world.add("late", &[address(1)]);
        world.start(late, JOIN_ONLY);
        assert!(world.run_until(seconds(30), World::has_converged));
        let back = if seed % 4 < 2 { 3 } else { world.add("n3", &[]) };
        world.nodes[back].seeds = vec![world.nodes[late].address];
        world.start_in_generation(back, JOIN_ONLY, 1);
        world.run(seconds(30));
        assert_eq!(world.count(is_stop), 0, "it was ended by its own former life");
        assert!(world.run_until(seconds(10), World::has_converged));
    });
}

/// A second node with a live member's name is refused, and the member is unaffected.
#[test]
fn a_name_in_use_is_refused_to_the_newcomer() {
    for_seeds("a_name_in_use_is_refused_to_the_newcomer", 0..64, |seed| {
        let mut world = World::cluster(seed, 3, 0.1);
        let incumbent = world.gossip(1).me().clone();
        let seeds = [address(1 + (seed % 3) as u16)];
        let second = world.add("n1", &seeds);
        world.start(second, JOIN_ONLY);
        let refused = |world: &World| !world.nodes[second].events.is_empty();
        assert!(world.run_until(seconds(30), refused), "not refused");
        let expected = [Event::Fatal(Fatal::NameTaken { by: incumbent.peer })];
        assert_eq!(world.nodes[second].events, expected);
        world.crash(second);
        world.run(seconds(10));
        assert!(world.run_until(seconds(10), World::has_converged));
        assert_eq!(world.gossip(1).me().id, incumbent.id);
        assert_eq!(world.count(is_death), 0);
    });
}

/// A node that moved to another address rejoins under its name once its old instance is dead.
#[test]
fn a_name_moves_once_its_holder_is_dead() {
    for_seeds("a_name_moves_once_its_holder_is_dead", 0..64, |seed| {
        let mut world = World::cluster(seed, 4, 0.05);
        // Slow enough that replies from the dead instance still arrive.
        world.conditions.delay_micros = (10_000, 80_000);
        world.run(seconds(2));
        world.crash(2);
        let moved = world.add("n2", &[address(1), address(2)]);
        world.start(moved, JOIN_ONLY);
        assert!(world.run_until(seconds(20), World::has_converged), "did not come in");
        world.run(seconds(20));
        assert!(world.run_until(seconds(10), World::has_converged));
    });
}

/// A node whose name was taken over during a partition learns of it and stops. The new holder
/// stays.
#[test]
fn a_superseded_node_stops_and_never_comes_back() {
    for_seeds("a_superseded_node_stops_and_never_comes_back", 0..64, |seed| {
        let mut world = World::cluster(seed, 4, 0.05);
        world.nodes[3].side = 1;
        world.run(seconds(20));
        let new_holder = world.add("n3", &[address(1)]);
        world.start(new_holder, JOIN_ONLY);
        let has_joined = |world: &World| world.gossip(new_holder).cluster().is_some();
        assert!(world.run_until(seconds(10), has_joined), "the heir did not come in");
        let id = world.gossip(new_holder).me().id;
        world.nodes[3].side = 0;
        let stopped = Event::Fatal(Fatal::Superseded { by: address(5) });
        let was_notified = |world: &World| world.nodes[3].events.contains(&stopped);
        assert!(world.run_until(seconds(60), was_notified), "the old holder goes on");
        world.crash(3);
        world.run(seconds(20));
        assert!(world.has_converged());
        for by in 0..3 {
            let entry = world.member_seen_by(by, "n3").map(|member| (member.id, member.state));
            assert_eq!(entry, Some((id, State::Alive)));
        }
    });
}

/// A full cluster keeps refusing a new node and says why. The node joins once there is capacity.
#[test]
fn a_full_cluster_refuses_a_join_until_it_has_capacity() {
    for_seeds("a_full_cluster_refuses_a_join_until_it_has_capacity", 0..64, |seed| {
        let mut world = World::cluster(seed, 3, 0.05);
        world.config.members_max = 3;
        for index in 0..3 {
            world.crash(index);
            world.start(index, JOIN_ONLY);
            assert!(world.run_until(seconds(30), World::has_converged));
        }
        let newcomer = world.add("new", &[1, 2, 3].map(address));
        world.start(newcomer, JOIN_ONLY);
        let is_full = |event: &Event| matches!(event, Event::Full { members_max: 3, .. });
        let was_notified = |world: &World| world.nodes[newcomer].events.iter().any(is_full);
        assert!(world.run_until(seconds(10), was_notified), "not told");
        assert!((0..3).map(|by| world.gossip(by).stats().rejects_full).sum::<u64>() > 0);
        world.crash(2);
        let dead =
            |world: &World| world.member_seen_by(0, "n2").is_some_and(|m| m.state == State::Dead);
        assert!(world.run_until(seconds(30), dead));
        world.with_gossip(0, |gossip, now| assert_eq!(gossip.remove(now, "n2"), Ok(())));
        assert!(world.run_until(seconds(30), World::has_converged), "does not come in");
    });
}
