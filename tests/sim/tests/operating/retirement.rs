//! Members retire and return without an operator. `sim autoscaler` mixes the same with faults.

use piccolo_core::node::Retirement;

use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;

use super::read_only::{call, call_until};
use super::*;

const HOSTS: usize = 8;
const GRACE: Duration = Duration::from_secs(2);
/// Far longer than any step of a retirement takes.
const LONG: Duration = Duration::from_secs(40);
const KEYS: usize = 20;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Store,
    SingleReplicas,
    Cache,
}

/// A settled cluster on the first hosts.
fn cluster(seed: u64, kind: Kind, keeps: Persistence, nodes: usize) -> World {
    let replicas = if kind == Kind::Store { 3 } else { 1 };
    let mut world = World::with_replicas(seed, &[1; HOSTS], replicas);
    for host in 0..HOSTS {
        (world.hosts[host].is_cache, world.hosts[host].down_grace) = (kind == Kind::Cache, GRACE);
        if keeps != Persistence::Nothing {
            world.give_drive(host, keeps, SyncPolicy::Always);
        }
    }
    world.checkers.allow_slow_replies = true;
    start_all(&mut world, nodes);
    world.settle(LONG);
    world.run(2 * SECOND);
    world
}

fn join(world: &mut World, host: usize) {
    world.start(host, &StartMode::Join(world.running()));
}

/// What the node at `host` knows of the retirement of `member`.
fn retirement(world: &mut World, host: usize, member: usize) -> Option<Retirement> {
    let (name, node) = (format!("node-{member}"), &world.instance(host).node);
    node.retirement_of(node.members().find(|it| it.name == name)?)
}

fn await_retirement(world: &mut World, hosts: &[usize], member: usize) {
    world.run_until("the member is retired", LONG, |world| {
        hosts.iter().all(|host| retirement(world, *host, member).is_some())
    });
}

/// Crashes a node, and lets a new name take its place.
fn replace(world: &mut World, old: usize, new: usize) {
    world.kill(old);
    join(world, new);
    await_retirement(world, &world.running(), old);
    world.settle(LONG);
    world.run(2 * SECOND);
}

fn partition(world: &mut World, side: &[usize]) {
    for (a, b) in side.iter().flat_map(|a| (0..HOSTS).map(move |b| (*a, b))) {
        world.network.cuts.extend([(a, b), (b, a)].iter().filter(|_| !side.contains(&b)));
    }
}

/// Crashes nodes together, and starts them again.
fn crash_and_restart(world: &mut World, hosts: &[usize]) {
    for host in hosts {
        world.kill(*host);
    }
    world.checkers.forget_leaders();
    for host in hosts {
        world.start(*host, &StartMode::Join((0..HOSTS).collect()));
    }
}

fn is_ok(reply: &Value) -> bool {
    matches!(reply, Value::Status(_))
}

fn write_keys(world: &mut World, host: usize) {
    (0..KEYS).for_each(|key| _ = call_until(world, host, &format!("SET k{key} {key}"), is_ok));
}

fn assert_keys(world: &mut World, host: usize) {
    for key in 0..KEYS {
        assert_eq!(call(world, host, &format!("GET k{key}")).text(), Some(&*key.to_string()));
    }
}

fn has_slots(world: &mut World, host: usize) -> bool {
    let instance = world.instance(host);
    let me = instance.node.me();
    Slot::all().filter_map(|slot| instance.probe(slot)).any(|it| it.config.has_voter(me))
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn after_three_replacements_each_node_restarts_and_changes_settings() {
    for_seeds("after_three_replacements_each_node_restarts_and_changes_settings", 0..4, |seed| {
        let (kind, keeps) = [
            (Kind::Store, Persistence::Keys),
            (Kind::Store, Persistence::Nothing),
            (Kind::Cache, Persistence::Members),
            (Kind::Cache, Persistence::Nothing),
        ][seed as usize % 4];
        let world = &mut cluster(seed, kind, keeps, 3);
        (0..3).for_each(|old| replace(world, old, old + 3));
        write_keys(world, 3);
        for host in 3..6 {
            world.terminate(host);
            world.drain(&[host]);
            join(world, host);
            world.settle(LONG);
            assert_eq!(world.instance(host).node.not_ready_because(), None);
            assert!(world.instance(host).status().majority);
            call_until(world, host, &format!("CONFIG SET bf-initial-size 100{host}"), is_ok);
        }
        assert_keys(world, 4);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn only_one_side_of_a_partition_retires_the_other() {
    for_seeds("only_one_side_of_a_partition_retires_the_other", 0..3, |seed| {
        let kind = [Kind::Store, Kind::SingleReplicas, Kind::Cache][seed as usize % 3];
        let world = &mut cluster(seed, kind, Persistence::Members, 4);
        // The majority recreates the slots whose only replica is cut off.
        world.checkers.allow_split_brain = kind == Kind::SingleReplicas;
        partition(world, &[3]);
        await_retirement(world, &[0, 1, 2], 3);
        world.run(LONG);
        assert!((0..3).all(|member| retirement(world, 3, member).is_none()));
        assert!(!world.instance(3).status().majority);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_majority_without_some_slots_retires_nobody() {
    for_seeds("a_majority_without_some_slots_retires_nobody", SEEDS, |seed| {
        let world = &mut cluster(seed, Kind::Store, Persistence::Keys, 5);
        // These two keep serving the slots of which both have a replica.
        partition(world, &[3, 4]);
        world.run(LONG);
        assert_eq!([3, 4].map(|member| retirement(world, 0, member)), [None; 2]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn halves_that_both_serve_retire_nobody() {
    for_seeds("halves_that_both_serve_retire_nobody", SEEDS, |seed| {
        let kind = [Kind::Cache, Kind::Store][seed as usize % 2];
        let world = &mut cluster(seed, kind, Persistence::Members, 4);
        partition(world, &[0, 1]);
        world.run(LONG);
        for (host, member) in [(0, 2), (1, 3), (2, 0), (3, 1)] {
            assert_eq!(retirement(world, host, member), None);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_member_is_not_retired_while_slots_lack_its_replica() {
    for_seeds("a_member_is_not_retired_while_slots_lack_its_replica", SEEDS, |seed| {
        let world = &mut cluster(seed, Kind::Store, Persistence::Keys, 3);
        world.kill(0);
        world.run(LONG);
        assert_eq!([1, 2].map(|host| retirement(world, host, 0)), [None; 2]);
        join(world, 3);
        await_retirement(world, &[1, 2, 3], 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_member_is_not_retired_within_the_grace_period() {
    for_seeds("a_member_is_not_retired_within_the_grace_period", SEEDS, |seed| {
        let mut world = World::cache(seed, &[1; 3], true);
        world.hosts.iter_mut().for_each(|host| host.down_grace = LONG);
        start_all(&mut world, 3);
        world.settle(LONG);
        world.kill(2);
        world.run(LONG);
        assert_eq!(retirement(&mut world, 0, 2), None);
        await_retirement(&mut world, &[0, 1], 2);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_outage_does_not_wait_for_a_retired_member() {
    for_seeds("an_outage_does_not_wait_for_a_retired_member", 0..3, |seed| {
        let (kind, keeps) = [
            (Kind::Store, Persistence::Members),
            (Kind::Cache, Persistence::Members),
            (Kind::Store, Persistence::Keys),
        ][seed as usize % 3];
        let world = &mut cluster(seed, kind, keeps, 3);
        write_keys(world, 0);
        replace(world, 0, 3);
        crash_and_restart(world, &[1, 2, 3]);
        world.settle(LONG);
        if keeps == Persistence::Keys {
            assert_keys(world, 3);
        }
        write_keys(world, 1);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_upgrade_by_replacing_machines_retires_all_old_ones() {
    for_seeds("an_upgrade_by_replacing_machines_retires_all_old_ones", SEEDS, |seed| {
        let kind = [Kind::Store, Kind::Cache][seed as usize % 2];
        let world = &mut cluster(seed, kind, Persistence::Members, 2);
        world.hosts[2].compatible_with = Some("0.7.0".parse().unwrap());
        (2..6).for_each(|host| join(world, host));
        world.settle(LONG);
        for host in 0..3 {
            world.kill(host);
            world.run(LONG / 2);
        }
        (0..3).for_each(|member| await_retirement(world, &[3, 4, 5], member));
        world.settle(LONG);
        call_until(world, 3, "CONFIG SET hide-retired-after 5", is_ok);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_name_that_has_left_replaces_a_member_when_it_joins_again() {
    for_seeds("a_name_that_has_left_replaces_a_member_when_it_joins_again", SEEDS, |seed| {
        let world = &mut cluster(seed, Kind::Store, Persistence::Nothing, 5);
        world.leave(4);
        world.run_until("it has left", LONG, |world| !world.running().contains(&4));
        world.kill(0);
        await_retirement(world, &[1, 2, 3], 0);
        join(world, 4);
        world.run_until("the member is replaced", LONG, |world| {
            retirement(world, 1, 0).is_some_and(|it| it.is_replaced)
        });
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_member_that_has_run_since_its_retirement_is_retired_anew() {
    for_seeds("a_member_that_has_run_since_its_retirement_is_retired_anew", SEEDS, |seed| {
        let world = &mut cluster(seed, Kind::Store, Persistence::Members, 3);
        replace(world, 0, 3);
        // As under an older release, its return is not stored.
        (2..4).for_each(|host| world.drive(host).set_failing(true));
        join(world, 0);
        world.run(5 * SECOND);
        world.kill(0);
        crash_and_restart(world, &[1]);
        world.run(5 * SECOND);
        assert_eq!(retirement(world, 1, 0), None);
        (2..4).for_each(|host| world.drive(host).set_failing(false));
        await_retirement(world, &[1, 2, 3], 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_minority_with_all_slots_retires_nobody() {
    for_seeds("a_minority_with_all_slots_retires_nobody", SEEDS, |seed| {
        let world = &mut cluster(seed, Kind::Store, Persistence::Keys, 3);
        world.pause_rebalancing(0, true);
        world.run(2 * SECOND);
        (3..7).for_each(|host| join(world, host));
        world.run(10 * SECOND);
        assert!((3..7).all(|host| !has_slots(world, host)));
        partition(world, &[0, 1, 2]);
        world.run(LONG);
        assert!((3..7).all(|member| retirement(world, 0, member).is_none()));
        assert!(!is_ok(&call(world, 0, "CONFIG SET bf-initial-size 7")));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_cache_that_loses_most_nodes_waits_only_if_it_may_have_forgotten_a_return() {
    let name = "a_cache_that_loses_most_nodes_waits_only_if_it_may_have_forgotten_a_return";
    for_seeds(name, SEEDS, |seed| {
        let has_directories = seed % 2 == 0;
        let keeps = if has_directories { Persistence::Members } else { Persistence::Nothing };
        let world = &mut cluster(seed, Kind::Cache, keeps, 3);
        replace(world, 0, 3);
        let awaited = world.instance(1).node.retired_members_awaited_after_loss().count();
        assert_eq!(awaited, usize::from(!has_directories));
        crash_and_restart(world, &[2, 3]);
        world.run(LONG);
        assert_eq!(is_ok(&call(world, 1, "SET k v")), has_directories);
        if !has_directories {
            join(world, 0);
            world.settle(LONG);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_returning_member_gets_slots_only_once_a_majority_has_stored_its_return() {
    let name = "a_returning_member_gets_slots_only_once_a_majority_has_stored_its_return";
    for_seeds(name, 0..4, |seed| {
        let kind = [Kind::Store, Kind::Cache][seed as usize % 2];
        let world = &mut cluster(seed, kind, Persistence::Members, 3);
        replace(world, 0, 3);
        write_keys(world, 1);
        if seed % 4 >= 2 {
            world.give_drive(0, Persistence::Members, SyncPolicy::Always);
        }
        (2..4).for_each(|host| world.drive(host).set_failing(true));
        join(world, 0);
        world.run(LONG);
        assert!(!has_slots(world, 0));
        assert_eq!(leased_by(world, &[1, 2, 3]), usize::from(Slot::COUNT));
        let why = world.instance(0).node.not_ready_because().expect("it is not ready");
        assert!(why.contains("stored its return"), "{why}");
        let is_active = |world: &mut World| {
            world.instance(0).node.cache_status().is_some_and(|it| it.is_active)
        };
        assert!(!is_active(world));

        world.drive(2).set_failing(false);
        world.settle(LONG);
        assert!(has_slots(world, 0) && world.has_logged(1, "node-0 has returned"));
        assert_eq!(is_active(world), kind == Kind::Cache);
        assert_keys(world, 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leader_returns_after_all_its_followers_were_replaced() {
    for_seeds("a_leader_returns_after_all_its_followers_were_replaced", SEEDS, |seed| {
        let keeps = [Persistence::Nothing, Persistence::Keys][seed as usize % 2];
        let world = &mut cluster(seed, Kind::Store, keeps, 3);
        partition(world, &[0]);
        for (old, new) in [(0, 3), (1, 4), (2, 5)] {
            if old > 0 {
                world.kill(old);
            }
            join(world, new);
            await_retirement(world, &[old + 1, old + 2, new], old);
        }
        write_keys(world, 3);
        world.network.heal();
        world.run(LONG);
        world.settle(LONG);
        assert_keys(world, 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_retired_node_does_not_refuse_a_later_member_that_restarts() {
    for_seeds("a_retired_node_does_not_refuse_a_later_member_that_restarts", SEEDS, |seed| {
        let world = &mut cluster(seed, Kind::Store, Persistence::Keys, 3);
        partition(world, &[0]);
        join(world, 3);
        await_retirement(world, &[1, 2, 3], 0);
        // Node 1 tells node 0 of its retirement.
        world.network.heal();
        partition(world, &[0, 1]);
        join(world, 4);
        await_retirement(world, &[2, 3, 4], 1);
        world.run_until("it knows", LONG, |world| world.has_logged(0, "node-0 is retired"));
        write_keys(world, 4);
        (1..5).for_each(|host| world.kill(host));
        world.checkers.forget_leaders();
        world.network.heal();
        for host in [4, 3, 2] {
            world.start(host, &StartMode::Join((0..5).collect()));
            world.run(2 * SECOND);
        }
        assert_eq!(world.running(), [0, 2, 3, 4]);
        world.settle(2 * LONG);
        assert_keys(world, 4);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn all_retired_members_together_are_no_quorum() {
    for_seeds("all_retired_members_together_are_no_quorum", SEEDS, |seed| {
        let kind = [Kind::Store, Kind::Cache][seed as usize % 2];
        let keeps = if kind == Kind::Store { Persistence::Keys } else { Persistence::Members };
        let world = &mut cluster(seed, kind, keeps, 3);
        (0..4).for_each(|old| replace(world, old, old + 3));
        write_keys(world, 4);
        partition(world, &[0, 1, 2, 3]);
        (0..4).for_each(|host| join(world, host));
        world.run(LONG);
        for host in 0..4 {
            for command in ["CONFIG SET bf-initial-size 7", "ACL SETUSER other on", "SET k1 old"] {
                assert!(!is_ok(&call(world, host, command)), "{command} at host {host}");
            }
        }
        world.network.heal();
        world.settle(2 * LONG);
        assert!((0..4).all(|host| has_slots(world, host)));
        assert_keys(world, 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn each_join_replaces_one_member_and_the_setting_hides_all() {
    for_seeds("each_join_replaces_one_member_and_the_setting_hides_all", SEEDS, |seed| {
        let kind = [Kind::Store, Kind::Cache][seed as usize % 2];
        let world = &mut cluster(seed, kind, Persistence::Members, 5);
        for host in [0, 1] {
            world.kill(host);
            await_retirement(world, &[2, 3, 4], host);
        }
        let both = |world: &mut World, host, of: fn(Retirement) -> bool| {
            [0, 1].map(|member| retirement(world, host, member).map(of))
        };
        for (joiner, expected) in [(5, [Some(false), Some(true)]), (6, [Some(true); 2])] {
            join(world, joiner);
            world.settle(LONG);
            world.run(10 * SECOND);
            assert_eq!([2, joiner].map(|it| both(world, it, |it| it.is_replaced)), [expected; 2]);
        }
        assert_eq!(both(world, 6, |it| it.is_hidden), [Some(false); 2]);
        call_until(world, 2, "CONFIG SET hide-retired-after 5", is_ok);
        world.run(SECOND);
        assert_eq!(both(world, 6, |it| it.is_hidden), [Some(true); 2]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_retired_member_recovers_the_cluster_once_all_others_are_removed() {
    for_seeds("a_retired_member_recovers_the_cluster_once_all_others_are_removed", SEEDS, |seed| {
        let world = &mut cluster(seed, Kind::Store, Persistence::Keys, 3);
        write_keys(world, 0);
        partition(world, &[0]);
        join(world, 3);
        await_retirement(world, &[1, 2, 3], 0);
        // It learns of its retirement, but the others cannot store its return.
        (1..4).for_each(|host| world.drive(host).set_failing(true));
        world.network.heal();
        world.run_until("it knows", LONG, |world| {
            let node = &world.instance(0).node;
            node.not_ready_because().is_some_and(|why| why.contains("stored its return"))
        });
        (1..4).for_each(|host| world.kill(host));
        world.checkers.forget_leaders();
        world.run_until("the others are dead", 4 * LONG, |world| {
            world.instance(0).node.members().filter(|it| it.state.is_live()).count() == 1
        });
        (1..4).for_each(|member| world.remove(0, member).expect("the member is dead"));
        world.settle(LONG);
        write_keys(world, 0);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_new_machine_gives_a_cut_off_member_no_majority_for_settings() {
    for kind in [Kind::Store, Kind::Cache] {
        let world = &mut cluster(0, kind, Persistence::Members, 3);
        // Two of four members would suffice, since the first name breaks the tie.
        partition(world, &[0, 3]);
        world.start(3, &StartMode::Join(vec![0]));
        world.run(15 * SECOND);
        assert_eq!(world.instance(0).node.members().count(), 4);
        for host in [0, 3] {
            let reply = call(world, host, "CONFIG SET bf-initial-size 7");
            assert!(!is_ok(&reply), "{kind:?}, host {host}");
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_empty_namesake_and_a_cut_off_node_cannot_bring_back_a_deleted_user() {
    let name = "an_empty_namesake_and_a_cut_off_node_cannot_bring_back_a_deleted_user";
    for_seeds(name, SEEDS, |seed| {
        let kind = [Kind::Store, Kind::Cache][seed as usize % 2];
        let world = &mut cluster(seed, kind, Persistence::Nothing, 3);
        call_until(world, 0, "ACL SETUSER app on >secret", is_ok);
        partition(world, &[0]);
        join(world, 3);
        await_retirement(world, &[1, 2, 3], 0);
        assert_eq!(call(world, 1, "ACL DELUSER app"), Value::Integer(1));
        world.kill(1);
        join(world, 4);
        await_retirement(world, &[2, 3, 4], 1);
        world.network.heal();
        partition(world, &[0, 1]);
        join(world, 1);
        world.run(10 * SECOND);
        assert!(!is_ok(&call(world, 0, "ACL SETUSER other on")));
        world.network.heal();
        world.settle(LONG);
        world.run(2 * SECOND);
        assert!((0..5).all(|host| !is_ok(&call(world, host, "AUTH app secret"))));
        call_until(world, 1, "ACL SETUSER other on", is_ok);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn users_change_after_a_restart_without_a_directory_beside_a_dead_member() {
    let name = "users_change_after_a_restart_without_a_directory_beside_a_dead_member";
    for_seeds(name, 0..3, |seed| {
        let kind = [Kind::Store, Kind::Cache, Kind::SingleReplicas][seed as usize % 3];
        let world = &mut cluster(seed, kind, Persistence::Nothing, 3);
        call_until(world, 0, "ACL SETUSER app on >secret", is_ok);
        world.kill(0);
        world.run(10 * SECOND);
        world.terminate(1);
        world.run_until("it has stopped", LONG, |world| !world.running().contains(&1));
        join(world, 1);
        world.run(10 * SECOND);
        for host in [1, 2] {
            assert!(is_ok(&call(world, host, "AUTH app secret")));
            assert!(is_ok(&call(world, host, "SET k v")));
            assert!(is_ok(&call(world, host, &format!("ACL SETUSER user{host} on"))));
        }
    });
}
