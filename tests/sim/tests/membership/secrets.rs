//! A password closes the peer port, and one rolling restart gives a cluster a new secret.

use std::time::Duration;

use piccolo_gossip::{Event, Fatal, Gossip, Keys, Mismatch, Secret, Start};
use piccolo_schema::features::{RELEASE_0_8, SUPPORTED};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, address, is_death, is_stop, seconds};
use rand::RngExt;
use rand::seq::SliceRandom;

use crate::keys_and_versions::{ONE, keys};

/// What a node is started with. A byte stands for a password.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Flags {
    Plain,
    /// Release 0.7.0, which derives no key.
    Released(u8),
    /// With `--compatible-with 0.7.0`.
    Compatible(u8),
    Password(u8),
    KeyFile,
}
use Flags::{Compatible, KeyFile, Password, Plain, Released};

const MEMBERS: usize = 4;

fn configure(world: &mut World, index: usize, flags: Flags) {
    let node = &mut world.nodes[index];
    node.passwords = Some(match flags {
        Plain | KeyFile => Vec::new(),
        Released(byte) | Compatible(byte) | Password(byte) => vec![[byte; 32]],
    });
    node.keys = match flags {
        Plain | Released(_) => None,
        Compatible(byte) | Password(byte) => Some(Keys::from_bytes([byte; 16])),
        KeyFile => Some(keys(ONE)),
    };
    let hidden = if matches!(flags, Released(_) | Compatible(_)) { RELEASE_0_8 } else { 0 };
    node.features = SUPPORTED & !hidden;
}

/// Starts a node with a new name, whose seeds are the first nodes.
fn start(world: &mut World, flags: Flags, how: Start) -> usize {
    let seeds: Vec<_> = (1..=MEMBERS as u16).map(address).collect();
    let index = world.add(&format!("n{}", world.nodes.len()), &seeds);
    configure(world, index, flags);
    world.start(index, how);
    index
}

fn form(seed: u64, flags: Flags) -> World {
    let mut world = World::new(seed, 0.05);
    for index in 0..MEMBERS {
        start(&mut world, flags, if index == 0 { Start::Create(ClusterId(1)) } else { JOIN_ONLY });
        converge(&mut world);
    }
    world.run(seconds(5));
    world.clear_events();
    world
}

/// Restarts a node on its directory, or on an empty one.
fn restart(world: &mut World, index: usize, flags: Flags, keeps_directory: bool) {
    let (roster, id) = (world.gossip(index).roster(), NodeId(world.rng.random()));
    world.crash(index);
    configure(world, index, flags);
    if keeps_directory {
        world.resume(index, (id, world.now.0), roster);
        assert!(world.run_until(seconds(20), |it| it.gossip(index).cluster().is_some()));
        world.with_gossip(index, Gossip::ready);
    } else {
        world.start(index, JOIN_ONLY);
    }
}

#[track_caller]
fn converge(world: &mut World) {
    assert!(world.run_until(seconds(60), World::has_converged), "they do not agree");
}

fn changing_count(world: &World) -> usize {
    world.running().into_iter().filter(|it| world.gossip(*it).keyring().is_changing()).count()
}

#[track_caller]
fn assert_stays_out(world: &mut World, flags: Flags) -> Option<Mismatch> {
    let stranger = start(world, flags, JOIN_ONLY);
    world.run(seconds(20));
    assert!(!world.gossip(stranger).cluster().is_some(), "{flags:?} has joined");
    let name = &world.nodes[stranger].name;
    assert!((0..MEMBERS).all(|by| world.member_seen_by(by, name).is_none()));
    let refused = world.gossip(stranger).refused().map(|it| it.mismatch.clone());
    world.crash(stranger);
    refused
}

/// Meanwhile the members pause, and the changed ones restart again, also on empty directories.
#[test]
fn one_rolling_restart_changes_the_secret_and_loses_no_member() {
    for_seeds("one_rolling_restart_changes_the_secret_and_loses_no_member", 0..32, |seed| {
        for (old, new) in [
            (Released(1), Password(1)),
            (Compatible(1), Password(1)),
            (Plain, Password(1)),
            (Plain, KeyFile),
            (Password(1), Password(2)),
            (Password(1), KeyFile),
        ] {
            let mut world = form(seed, old);
            let mut order: Vec<_> = (0..MEMBERS).collect();
            order.shuffle(&mut world.rng);
            for (count, &index) in order.iter().enumerate() {
                let mut crashed = vec![world.gossip(index).me().id];
                let is_password_kept = matches!(old, Released(_) | Compatible(_));
                let can_join = is_password_kept || count > 0;
                let keeps_directory = !can_join || world.rng.random_bool(0.5);
                restart(&mut world, index, new, keeps_directory);
                converge(&mut world);
                if world.rng.random_bool(0.3) {
                    crashed.push(world.gossip(index).me().id);
                    restart(&mut world, index, new, true);
                    converge(&mut world);
                }
                let (paused, millis) =
                    (world.rng.random_range(0..MEMBERS), world.rng.random_range(0..400));
                world.pause(paused, Duration::from_millis(millis));
                world.run(seconds(10));
                let is_last = count + 1 == MEMBERS;
                let is_changing = world.gossip(index).keyring().is_changing();
                assert_eq!(is_changing, !is_last, "{old:?} to {new:?}, after {count}");
                // A crashed instance can be declared dead before its successor has joined.
                let is_loss = |event: &Event| match event {
                    Event::Changed { member, .. } => {
                        is_death(event) && !crashed.contains(&member.id)
                    }
                    _ => is_stop(event),
                };
                assert_eq!(world.count(is_loss), 0, "{old:?} to {new:?}, after {count}");
                world.clear_events();
            }
            assert_eq!(changing_count(&world), 0, "{old:?} to {new:?}");
            assert_stays_out(&mut world, if old == Compatible(1) { Plain } else { old });
        }
    });
}

#[test]
fn a_released_member_that_is_cut_off_keeps_the_cluster_open_until_it_is_removed() {
    let test = "a_released_member_that_is_cut_off_keeps_the_cluster_open_until_it_is_removed";
    for_seeds(test, 0..16, |seed| {
        let mut world = form(seed, Released(1));
        world.nodes[0].side = 1;
        (1..MEMBERS).for_each(|index| restart(&mut world, index, Password(1), true));
        world.run(seconds(40));
        let delaying: Vec<_> =
            world.gossip(1).members_delaying_secret().map(|it| &it.name).collect();
        assert_eq!((changing_count(&world), delaying), (MEMBERS - 1, vec![&"n0".to_owned()]));
        world.crash(0);
        world.with_gossip(1, |gossip, now| gossip.remove(now, "n0").unwrap());
        assert!(world.run_until(seconds(20), |it| changing_count(it) == 0));
    });
}

/// It has crashed before it could store that, and cannot hear from all members now.
#[test]
fn a_node_that_resumes_open_closes_beside_a_closed_member() {
    for_seeds("a_node_that_resumes_open_closes_beside_a_closed_member", 0..16, |seed| {
        let mut world = form(seed, Password(1));
        let mut roster = world.gossip(0).roster();
        roster.secret = Some(Secret::Nothing);
        world.crash(0);
        world.crash(1);
        let id = NodeId(world.rng.random());
        world.resume(0, (id, world.now.0), roster);
        assert_eq!(changing_count(&world), 1, "the case shows nothing");
        world.run(seconds(10));
        assert_eq!((changing_count(&world), world.gossip(0).refused()), (0, None));
        assert!(world.gossip(2).member(id).is_some());
    });
}

#[test]
fn nodes_that_share_no_password_stay_apart_in_both_directions() {
    for_seeds("nodes_that_share_no_password_stay_apart_in_both_directions", 0..16, |seed| {
        for (members, newcomer) in [
            (Password(1), Plain),
            (Password(1), Password(2)),
            (Password(1), Released(2)),
            (Plain, Password(1)),
            (Plain, Compatible(1)),
            (Released(2), Password(1)),
        ] {
            let mismatch = assert_stays_out(&mut form(seed, members), newcomer);
            assert_eq!(mismatch, Some(Mismatch::Password), "{newcomer:?} to {members:?}");
        }
    });
}

#[test]
fn a_bootstrap_node_creates_no_cluster_beside_one_that_it_cannot_join_at_once() {
    let test = "a_bootstrap_node_creates_no_cluster_beside_one_that_it_cannot_join_at_once";
    for_seeds(test, 0..16, |seed| {
        for members in [Password(2), Plain, Released(1)] {
            let mut world = form(seed, members);
            let how = world.bootstrap_start(1);
            start(&mut world, Password(1), how);
            world.run(seconds(20));
            assert_eq!(world.clusters(), [ClusterId(1)], "{members:?}");
        }
    });
}

/// Restarts a member of 0.7.0 with `--create` on an empty directory, and without seeds.
fn upgrade_with_create(seed: u64, flags: Flags) -> World {
    let mut world = form(seed, Released(1));
    if seed.is_multiple_of(2) {
        // It is stopped for a restart, as by SIGTERM.
        world.with_gossip(0, |gossip, now| gossip.leave(now, true));
        world.run(seconds(1));
        world.with_gossip(0, Gossip::finish_leave);
        world.run(seconds(1));
    }
    world.crash(0);
    let downtime = seconds(world.rng.random_range(0..60));
    world.run(downtime);
    configure(&mut world, 0, flags);
    world.nodes[0].seeds.clear();
    world.start(0, Start::Create(ClusterId(2)));
    world
}

#[test]
fn only_released_members_with_its_password_stop_a_node_that_was_upgraded_with_create() {
    let test = "only_released_members_with_its_password_stop_a_node_that_was_upgraded_with_create";
    for_seeds(test, 0..32, |seed| {
        for (flags, stops) in [(Password(1), true), (Password(2), false)] {
            let mut world = upgrade_with_create(seed, flags);
            world.run(seconds(60));
            let is_claimed = |it: &Event| matches!(it, Event::Fatal(Fatal::ForeignCluster { .. }));
            assert_eq!(world.nodes[0].events.iter().any(is_claimed), stops, "{flags:?}");
            assert!(!world.nodes[1..].iter().flat_map(|it| &it.events).any(is_stop));
        }
    });
}

#[test]
fn a_member_that_restarts_without_the_password_is_refused() {
    for_seeds("a_member_that_restarts_without_the_password_is_refused", 0..16, |seed| {
        let mut world = form(seed, Password(1));
        let (roster, id) = (world.gossip(0).roster(), NodeId(world.rng.random()));
        world.crash(0);
        configure(&mut world, 0, Plain);
        world.resume(0, (id, world.now.0), roster);
        world.run(seconds(10));
        assert!(world.gossip(0).refused().is_some() && world.gossip(1).member(id).is_none());
    });
}
