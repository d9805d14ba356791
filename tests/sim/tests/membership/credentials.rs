//! Cluster names and passwords keep a node out of a cluster that it was not meant for.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_gossip::{Event, Gossip, Mismatch, PasswordMatch, Start, State};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, address, is_stop, seconds};
use rand::RngExt;

/// What a node is started with.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Flags {
    Plain,
    Name(&'static str),
    /// Each byte stands for a password.
    Passwords(&'static [u8]),
}
use Flags::{Name, Passwords, Plain};

/// Pairs of flags that refuse each other.
const CONFLICTS: [(Flags, Flags); 2] =
    [(Name("a"), Name("b")), (Passwords(b"ab"), Passwords(b"cd"))];

/// Nodes with a cluster key admit any password.
fn world_for(flags: Flags, seed: u64, loss_max: f64) -> World {
    match flags {
        Name(_) => World::with_key_on_odd_seeds(seed, loss_max),
        _ => World::new(seed, loss_max),
    }
}

fn for_conflicts(test: &str, case: impl Fn(World, Flags, Flags)) {
    for_seeds(test, 0..16, |seed| {
        for (right, wrong) in CONFLICTS {
            case(world_for(right, seed, 0.05), right, wrong);
        }
    });
}

fn configure(world: &mut World, index: usize, flags: Flags) {
    let node = &mut world.nodes[index];
    (node.cluster_name, node.passwords) = (None, Some(Vec::new()));
    match flags {
        Plain => {}
        Name(name) => node.cluster_name = Some(name),
        Passwords(bytes) => node.passwords = Some(bytes.iter().map(|it| [*it; 32]).collect()),
    }
}

/// Starts a node with a new name. `seeds` are the numbers of nodes.
fn start(world: &mut World, flags: Flags, seeds: &[usize], how: Start) -> usize {
    let seeds: Vec<_> = seeds.iter().map(|index| address(*index as u16 + 1)).collect();
    let index = world.add(&format!("n{}", world.nodes.len()), &seeds);
    configure(world, index, flags);
    world.start(index, how);
    index
}

fn restart(world: &mut World, index: usize, flags: Flags) {
    world.crash(index);
    configure(world, index, flags);
    world.start(index, JOIN_ONLY);
}

/// Restarts a node on its directory.
fn resume(world: &mut World, index: usize, flags: Flags) {
    let (roster, id) = (world.gossip(index).roster(), NodeId(world.rng.random()));
    world.crash(index);
    configure(world, index, flags);
    world.resume(index, (id, world.now.0), roster);
}

/// Starts the first nodes of `world` as one cluster.
fn form(world: &mut World, members: &[Flags]) {
    let seeds: Vec<_> = (0..members.len()).collect();
    for (index, flags) in members.iter().enumerate() {
        let how = if index == 0 { Start::Create(ClusterId(1)) } else { JOIN_ONLY };
        start(world, *flags, &seeds, how);
        converge(world);
    }
    world.run(seconds(5));
}

fn converge(world: &mut World) {
    assert!(world.run_until(seconds(60), World::has_converged), "they do not agree");
}

fn refused(world: &World) -> Vec<usize> {
    world.running().into_iter().filter(|index| world.gossip(*index).refused().is_some()).collect()
}

/// Only this node stops, and no member lists it as live.
fn assert_refused(world: &mut World, index: usize) {
    world.run(seconds(20));
    assert_eq!((refused(world), world.count(is_stop)), (vec![index], 0));
    let id = world.gossip(index).me().id;
    world.crash(index);
    for by in world.running() {
        assert!(world.gossip(by).member(id).is_none_or(|it| it.state == State::Left));
    }
}

#[test]
fn a_newcomer_with_another_name_or_password_is_refused() {
    for_conflicts(
        "a_newcomer_with_another_name_or_password_is_refused",
        |mut world, right, wrong| {
            form(&mut world, &[right; 3]);
            let newcomer = start(&mut world, wrong, &[0, 1, 2], JOIN_ONLY);
            assert!(world.run_until(seconds(20), |world| !refused(world).is_empty()));
            let mismatch = &world.gossip(newcomer).refused().unwrap().mismatch;
            assert_eq!(*mismatch == Mismatch::Password, matches!(wrong, Passwords(_)));
            assert_refused(&mut world, newcomer);
        },
    );
}

#[test]
fn a_refused_node_creates_no_cluster() {
    for_conflicts("a_refused_node_creates_no_cluster", |mut world, right, wrong| {
        form(&mut world, &[right]);
        let how = world.bootstrap_start(1);
        let newcomer = start(&mut world, wrong, &[0], how);
        assert_refused(&mut world, newcomer);
    });
}

#[test]
fn a_side_without_a_name_or_password_matches_any() {
    for_conflicts("a_side_without_a_name_or_password_matches_any", |mut world, right, _| {
        let mut members = [right, Plain];
        members.rotate_left(world.rng.random_range(0..2));
        form(&mut world, &members);
        for flags in [right, Plain] {
            start(&mut world, flags, &[0], JOIN_ONLY);
        }
        converge(&mut world);
    });
}

#[test]
fn one_shared_password_or_a_cluster_key_admits_a_newcomer() {
    for_seeds("one_shared_password_or_a_cluster_key_admits_a_newcomer", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        let newcomer = if world.keys.is_some() { b"cd" } else { b"cb" };
        form(&mut world, &[Passwords(b"ab"), Passwords(newcomer)]);
    });
}

#[test]
fn a_member_without_a_name_does_not_connect_two_names() {
    for_seeds("a_member_without_a_name_does_not_connect_two_names", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        form(&mut world, &[Plain, Name("a"), Plain]);
        assert_eq!(world.gossip(2).cluster_name(), Some("a"));
        let newcomer = start(&mut world, Name("b"), &[2], JOIN_ONLY);
        assert_refused(&mut world, newcomer);
    });
}

#[test]
fn bootstrap_leaves_out_a_node_with_another_name_or_password() {
    let test = "bootstrap_leaves_out_a_node_with_another_name_or_password";
    for_conflicts(test, |mut world, right, wrong| {
        let odd = world.rng.random_range(0..3);
        for index in 0..3 {
            let how = world.bootstrap_start(2);
            start(&mut world, if index == odd { wrong } else { right }, &[0, 1, 2], how);
        }
        assert_refused(&mut world, odd);
        converge(&mut world);
    });
}

#[test]
fn bootstrap_nodes_without_a_name_follow_a_cluster_before_a_named_peer() {
    let test = "bootstrap_nodes_without_a_name_follow_a_cluster_before_a_named_peer";
    for_seeds(test, 0..16, |seed| {
        let mut world = World::new(seed, 0.0);
        form(&mut world, &[Name("a")]);
        world.pause(0, Duration::from_millis(300));
        for flags in [Name("b"), Plain, Plain] {
            let how = world.bootstrap_start(2);
            start(&mut world, flags, &[0, 1, 2, 3], how);
        }
        assert_refused(&mut world, 1);
        converge(&mut world);
    });
}

/// The other cluster has reused the address of a seed.
#[test]
fn a_newcomer_joins_its_own_cluster_although_a_seed_refuses_it() {
    let test = "a_newcomer_joins_its_own_cluster_although_a_seed_refuses_it";
    for_conflicts(test, |mut world, right, wrong| {
        form(&mut world, &[right]);
        let other = start(&mut world, wrong, &[], Start::Create(ClusterId(2)));
        world.pause(0, seconds(1));
        let newcomer = start(&mut world, right, &[0, other], JOIN_ONLY);
        world.run(seconds(20));
        assert_eq!((world.gossip(newcomer).cluster(), refused(&world)), (ClusterId(1), vec![]));
    });
}

#[test]
fn a_restart_with_another_cluster_name_is_refused() {
    for_seeds("a_restart_with_another_cluster_name_is_refused", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        form(&mut world, &[Name("a"); 3]);
        let start_again = if seed % 4 < 2 { resume } else { restart };
        start_again(&mut world, 1, Name("b"));
        assert_refused(&mut world, 1);
    });
}

/// After an outage, the node with the wrong name is the first to resume.
#[test]
fn only_a_serving_member_stops_a_node_that_resumes() {
    for_seeds("only_a_serving_member_stops_a_node_that_resumes", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        form(&mut world, &[Name("a"); 3]);
        (1..3).for_each(|index| world.nodes[index].side = 1);
        resume(&mut world, 0, Name("b"));
        world.run(seconds(2));
        for index in 1..3 {
            resume(&mut world, index, Name("a"));
            world.nodes[index].side = 0;
        }
        world.run(seconds(20));
        assert!(refused(&world).is_empty());
        (1..3).for_each(|index| world.with_gossip(index, Gossip::ready));
        assert_refused(&mut world, 0);
    });
}

#[test]
fn a_cluster_at_a_reused_address_does_not_stop_a_node_that_resumes() {
    for_seeds("a_cluster_at_a_reused_address_does_not_stop_a_node_that_resumes", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        form(&mut world, &[Name("a"); 2]);
        world.crash(1);
        configure(&mut world, 1, Name("b"));
        world.nodes[1].seeds.clear();
        world.start(1, Start::Create(ClusterId(2)));
        resume(&mut world, 0, Name("a"));
        world.run(seconds(30));
        assert_eq!((world.gossip(0).cluster(), refused(&world)), (ClusterId(1), vec![]));
    });
}

/// Copies of the directories of a cluster run under another name, and contact the originals.
#[test]
fn a_serving_member_is_never_stopped_for_its_cluster_name() {
    for_seeds("a_serving_member_is_never_stopped_for_its_cluster_name", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        form(&mut world, &[Name("a"); 3]);
        world.nodes[2].side = 1;
        resume(&mut world, 2, Name("b"));
        world.run(seconds(5));
        world.with_gossip(2, Gossip::ready);
        world.nodes[2].side = 0;
        world.run(seconds(60));
        assert_eq!((refused(&world), world.count(is_stop)), (vec![], 0));
        assert!(world.gossip(0).member(world.gossip(2).me().id).is_none());
        assert!(world.gossip(0).stats().rejects_foreign > 0, "the case shows nothing");
    });
}

/// A machine is reused for another cluster, with the same node name and address.
#[test]
fn a_cluster_with_another_name_claims_no_node() {
    for_seeds("a_cluster_with_another_name_claims_no_node", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        form(&mut world, &[Name("a"), Plain, Name("a")]);
        world.crash(2);
        configure(&mut world, 2, Name("b"));
        world.nodes[2].seeds.clear();
        world.start(2, Start::Create(ClusterId(2)));
        world.run(seconds(60));
        assert_eq!((refused(&world), world.count(is_stop)), (vec![], 0));
        assert_eq!(world.count(|event| matches!(event, Event::Disputed { .. })), 0);
    });
}

#[test]
fn members_without_a_name_of_their_own_claim_no_node_of_another_cluster() {
    for_seeds(
        "members_without_a_name_of_their_own_claim_no_node_of_another_cluster",
        0..16,
        |seed| {
            let mut world = World::with_key_on_odd_seeds(seed, 0.0);
            form(&mut world, &[Name("a"), Plain, Plain, Plain]);
            world.crash(3);
            let founder = start(&mut world, Name("b"), &[], Start::Create(ClusterId(2)));
            world.nodes[3].seeds = vec![address(founder as u16 + 1)];
            world.start(3, JOIN_ONLY);
            world.run(seconds(60));
            assert_eq!(world.gossip(3).cluster_name(), Some("b"));
            assert_eq!(world.count(|event| matches!(event, Event::Disputed { .. })), 0);
            assert_eq!((refused(&world), world.count(is_stop)), (vec![], 0));
        },
    );
}

#[test]
fn rolling_restarts_give_remove_and_change_a_cluster_name() {
    for_seeds("rolling_restarts_give_remove_and_change_a_cluster_name", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        form(&mut world, &[Plain; 3]);
        for (flags, name) in [(Name("a"), Some("a")), (Plain, None), (Name("b"), Some("b"))] {
            for index in 0..3 {
                restart(&mut world, index, flags);
                converge(&mut world);
            }
            assert!((0..3).all(|index| world.gossip(index).cluster_name() == name));
        }
    });
}

#[test]
fn two_names_that_both_serve_are_reported_and_stay_connected() {
    for_seeds("two_names_that_both_serve_are_reported_and_stay_connected", 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.0);
        form(&mut world, &[Plain; 2]);
        world.nodes[1].side = 1;
        for (side, name) in [(0, "a"), (1, "b")] {
            let newcomer = start(&mut world, Name(name), &[side], JOIN_ONLY);
            world.nodes[newcomer].side = side as u8;
        }
        world.run(seconds(2));
        world.nodes.iter_mut().for_each(|node| node.side = 0);
        world.run(seconds(60));
        assert!(world.has_converged() && refused(&world).is_empty());
        for by in 0..4 {
            let names: BTreeSet<_> = world.gossip(by).named_members().map(|it| it.1).collect();
            assert_eq!(names, ["a", "b"].into());
        }
    });
}

#[test]
fn a_member_that_restarts_with_another_password_is_admitted_and_reported() {
    let test = "a_member_that_restarts_with_another_password_is_admitted_and_reported";
    for_seeds(test, 0..16, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.05);
        form(&mut world, &[Passwords(b"a"), Passwords(b"a"), Plain]);
        restart(&mut world, 1, Passwords(b"b"));
        converge(&mut world);
        world.run(seconds(10));
        let matches: Vec<_> = world.gossip(0).password_matches().map(|it| it.1).collect();
        let expected =
            [PasswordMatch::Compatible, PasswordMatch::Different, PasswordMatch::Missing];
        assert_eq!(matches, expected);
    });
}

#[test]
fn the_address_of_a_dead_member_is_a_new_name() {
    for_seeds("the_address_of_a_dead_member_is_a_new_name", 0..16, |seed| {
        let mut world = World::new(seed, 0.05);
        form(&mut world, &[Passwords(b"a"); 2]);
        let index = world.add(&address(3).to_string(), &[address(1)]);
        configure(&mut world, index, Passwords(b"a"));
        world.start(index, JOIN_ONLY);
        converge(&mut world);
        world.crash(index);
        world.run(seconds(30));
        configure(&mut world, index, Passwords(b"b"));
        world.start(index, JOIN_ONLY);
        assert_refused(&mut world, index);
    });
}

#[test]
fn one_member_with_another_password_keeps_no_newcomer_out() {
    for_seeds("one_member_with_another_password_keeps_no_newcomer_out", 0..16, |seed| {
        let mut world = World::new(seed, 0.05);
        form(&mut world, &[Passwords(b"a"); 2]);
        restart(&mut world, 1, Passwords(b"b"));
        converge(&mut world);
        start(&mut world, Passwords(b"a"), &[0, 1], JOIN_ONLY);
        converge(&mut world);
    });
}

#[test]
fn no_datagram_has_the_hash_of_a_password() {
    let mut world = World::new(1, 0.0);
    world.recorded = Some(Vec::new());
    form(&mut world, &[Passwords(b"\xa7"); 3]);
    assert_eq!(world.gossip(0).password_matches().count(), 3, "the case shows nothing");
    let has_hash = |datagram: &Vec<u8>| datagram.windows(6).any(|bytes| bytes == [0xa7; 6]);
    assert!(!world.recorded.unwrap().iter().any(has_hash));
}

/// Members crash, restart, pause and are partitioned, while strangers keep trying to join through
/// any of them. Members with the same name and password as the rest never stop.
#[test]
fn random_faults_let_no_stranger_in_and_stop_no_member() {
    let test = "random_faults_let_no_stranger_in_and_stop_no_member";
    for_conflicts(test, |mut world, right, wrong| {
        form(&mut world, &[right; 4]);
        let strangers = [(); 2].map(|()| start(&mut world, wrong, &[0], JOIN_ONLY));
        for _ in 0..40 {
            let (member, stranger) = (world.rng.random_range(0..4), world.rng.random_range(4..6));
            let time = Duration::from_millis(world.rng.random_range(100..6000));
            let are_all_in = (0..4).all(|index| world.gossip(index).cluster().is_some());
            match world.rng.random_range(0..8) {
                0 if are_all_in => restart(&mut world, member, right),
                1 if are_all_in => {
                    resume(&mut world, member, right);
                    world.run(seconds(2));
                    world.with_gossip(member, Gossip::ready);
                }
                2 => world.pause(member, time),
                3 => world.nodes[member].side ^= 1,
                4 => {
                    world.nodes[stranger].seeds = vec![address(member as u16 + 1)];
                    restart(&mut world, stranger, wrong);
                }
                _ => world.run(time),
            }
            assert!(refused(&world).iter().all(|index| strangers.contains(index)));
            assert!(strangers.iter().all(|index| !world.gossip(*index).cluster().is_some()));
        }
        world.nodes.iter_mut().for_each(|node| node.side = 0);
        world.run(seconds(30));
        assert_eq!(refused(&world), strangers);
    });
}
