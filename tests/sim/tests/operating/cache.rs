//! Failovers and planned changes with `--cache`. Throughout, the testbed's clients check that no
//! read is stale, and that only the keys of faulty nodes are lost.

use piccolo_schema::key_slot::slot_of;
use piccolo_sim::cache::{Condition, Testbed};
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;
use piccolo_sim::world::World;

use crate::{SECOND, SEEDS};

const KEY_COUNT: usize = 200;

/// A cache with two spare hosts, and with keys that only the test uses.
fn cache(seed: u64, nodes: usize, has_directories: bool) -> Testbed {
    let shards: Vec<u16> = (0..nodes + 2).map(|host| 1 + u16::from(host == 1)).collect();
    let mut testbed = Testbed::new(World::cache(seed, &shards, has_directories), nodes);
    assert_eq!(ask(&mut testbed, 0, "INCR", &all_keys()), [const { Value::Integer(1) }; KEY_COUNT]);
    testbed
}

fn all_keys() -> Vec<String> {
    (0..KEY_COUNT).map(|number| format!("own{number}")).collect()
}

fn keys_at(testbed: &Testbed, host: usize) -> Vec<String> {
    let mut keys = all_keys();
    keys.retain(|key| testbed.world.server_of(slot_of(key.as_bytes())) == Some(host));
    assert!(!keys.is_empty());
    keys
}

/// Sends a command for each key in one pipeline.
fn ask(testbed: &mut Testbed, host: usize, command: &str, keys: &[String]) -> Vec<Value> {
    let client = testbed.world.add_scripted_client(host);
    let commands = keys.iter().map(|key| (format!("{command} {key}"), Expected::Recorded));
    testbed.world.send_pipeline_now(client, commands.collect());
    let until = testbed.world.time.now + SECOND;
    while testbed.world.clients[client].in_flight() > 0 && testbed.world.time.now < until {
        testbed.run(SECOND / 1000);
    }
    let replies = testbed.world.close_pipeline(client);
    if let Some(key) = keys.get(replies.len()) {
        let slot = slot_of(key.as_bytes());
        panic!("no reply for slot {slot}{}", testbed.world.describe_slot(slot));
    }
    replies
}

/// Panics unless all the keys answer.
fn hits(testbed: &mut Testbed, host: usize, keys: &[String]) -> usize {
    let replies = ask(testbed, host, "GET", keys);
    let error = replies.iter().find(|it| matches!(it, Value::Error(_)));
    assert_eq!(error, None, "at host {host}\n{}", testbed.world.describe());
    replies.iter().filter_map(Value::text).count()
}

fn finish(testbed: Testbed) {
    let findings = testbed.finish();
    assert!(
        findings.violations.is_empty(),
        "{}\n{}",
        findings.log.join("\n"),
        findings.violations[0]
    );
}

fn assert_failover(seed: u64, nodes: usize, condition: Condition) {
    let mut testbed = cache(seed, nodes, seed % 2 == 1);
    let victim = seed as usize % nodes;
    let kept = KEY_COUNT - keys_at(&testbed, victim).len();
    testbed.inject(condition, &[victim]);
    let began = testbed.world.time.now;
    testbed.run(SECOND * 17 / 10);
    for host in (0..nodes).filter(|host| *host != victim) {
        assert_eq!(hits(&mut testbed, host, &all_keys()), kept, "{condition:?}");
    }
    assert!(testbed.world.time.now.since(began) <= 2 * SECOND, "{condition:?}");
    testbed.run(6 * SECOND);
    assert!(testbed.longest_read() <= SECOND / 2, "{condition:?}: {:?}", testbed.longest_read());
    testbed.recover();
    assert_eq!(hits(&mut testbed, victim, &all_keys()), kept, "{condition:?}");
    finish(testbed);
}

#[test]
#[ignore = "needs seconds"]
fn all_keys_answer_two_seconds_after_a_crash_and_no_read_waits_long() {
    for_seeds("all_keys_answer_two_seconds_after_a_crash", SEEDS, |seed| {
        for nodes in [3, 6] {
            assert_failover(seed, nodes, Condition::Crash);
            assert_failover(seed, nodes, Condition::SilentCrash);
        }
    });
}

#[test]
#[ignore = "needs seconds"]
fn an_isolated_node_fails_reads_quickly_and_returns_without_its_keys() {
    for_seeds("an_isolated_node_fails_reads_quickly", SEEDS, |seed| {
        for nodes in [3, 6] {
            assert_failover(seed, nodes, Condition::Partition);
        }
    });
}

#[test]
#[ignore = "needs seconds"]
fn a_cache_of_twenty_nodes_fails_over() {
    let mut testbed = cache(0, 20, false);
    let mut hosts = testbed.members();
    // The node with the lowest id shares its lease with the others.
    hosts.sort_by_key(|host| testbed.world.instance(*host).node.me());
    let mut kept = all_keys();
    for victim in [hosts[10], hosts[0]] {
        let lost = keys_at(&testbed, victim);
        kept.retain(|key| !lost.contains(key));
        let mut unlocked = kept.clone();
        unlocked.retain(|key| !testbed.locked_slots().contains(&slot_of(key.as_bytes())));
        testbed.inject(Condition::SilentCrash, &[victim]);
        let began = testbed.world.time.now;
        while testbed.world.served_by().contains(&None) {
            // Most nodes learn of the crash only when gossip declares the node dead.
            assert!(
                testbed.world.time.now.since(began) < 10 * SECOND,
                "{}",
                testbed.world.describe()
            );
            assert_eq!(hits(&mut testbed, hosts[1], &unlocked), unlocked.len());
            testbed.run(SECOND / 10);
        }
        assert_eq!(hits(&mut testbed, hosts[1], &all_keys()), kept.len());
        testbed.recover();
    }
    finish(testbed);
}

#[test]
#[ignore = "needs seconds"]
fn either_of_two_nodes_keeps_serving_its_own_keys() {
    for condition in [Condition::Crash, Condition::Partition] {
        for survivor in 0..2 {
            let mut testbed = cache(0, 2, true);
            let keys = keys_at(&testbed, survivor);
            testbed.inject(condition, &[1 - survivor]);
            // This outlasts the grace period of a dead node.
            for _ in 0..45 {
                testbed.run(SECOND);
                assert_eq!(hits(&mut testbed, survivor, &keys), keys.len(), "{condition:?}");
            }
            finish(testbed);
        }
    }
}

#[test]
#[ignore = "needs seconds"]
fn a_node_that_joins_soon_after_a_crash_gets_its_slots_at_once() {
    let mut testbed = cache(0, 3, false);
    testbed.inject(Condition::Crash, &[2]);
    testbed.run(8 * SECOND);
    testbed.inject(Condition::Join, &[0]);
    testbed.run(5 * SECOND);
    assert!(keys_at(&testbed, 3).len() > KEY_COUNT / 5);
    finish(testbed);
}

fn assert_keeps_all_keys(testbed: &mut Testbed, condition: Condition, hosts: &[usize]) {
    assert!(testbed.inject(condition, hosts).len() >= hosts.len());
    testbed.run(5 * SECOND);
    testbed.recover();
    let hits = hits(testbed, testbed.members()[0], &all_keys());
    assert_eq!(hits, KEY_COUNT, "{condition:?} at {hosts:?}\n{}", testbed.world.describe());
}

#[test]
#[ignore = "needs seconds"]
fn a_pause_of_all_nodes_loses_no_key() {
    for_seeds("a_pause_of_all_nodes_loses_no_key", SEEDS, |seed| {
        for nodes in [3, 6] {
            let mut testbed = cache(seed, nodes, false);
            assert_keeps_all_keys(&mut testbed, Condition::PauseAll, &[]);
            finish(testbed);
        }
    });
}

#[test]
#[ignore = "needs seconds"]
fn joins_leaves_and_rolling_restarts_keep_all_keys() {
    for_seeds("joins_leaves_and_rolling_restarts_keep_all_keys", SEEDS, |seed| {
        let mut testbed = cache(seed, 3, seed.is_multiple_of(2));
        for (condition, hosts) in [
            (Condition::RollingRestart, &[][..]),
            (Condition::Join, &[0, 1]),
            (Condition::GracefulRestart, &[1, 2, 3]),
            (Condition::Leave, &[0, 1, 3]),
            (Condition::RollingRestart, &[]),
            (Condition::Join, &[2]),
            (Condition::Leave, &[2]),
        ] {
            assert_keeps_all_keys(&mut testbed, condition, hosts);
        }
        finish(testbed);
    });
}

#[test]
#[ignore = "needs seconds"]
fn a_cache_with_members_directories_serves_again_after_a_full_outage() {
    for condition in [Condition::Restart, Condition::GracefulRestart] {
        let mut testbed = cache(0, 3, true);
        testbed.inject(condition, &[0, 1, 2]);
        testbed.run(10 * SECOND);
        assert_eq!(hits(&mut testbed, 0, &all_keys()), 0, "{condition:?}");
        assert!(!(0..3).any(|host| testbed.world.has_logged(host, "discards its keys")));
        finish(testbed);
    }
}

/// Starts a process on the spare host `at`, under the name of the node on `host`.
fn start_under_name_of(testbed: &mut Testbed, host: usize, at: usize) {
    let world = &mut testbed.world;
    world.hosts[at].name = world.hosts[host].name.clone();
    world.start(at, &StartMode::Join((0..world.hosts.len()).collect()));
}

#[test]
#[ignore = "needs seconds"]
fn a_second_process_under_the_name_of_an_isolated_node_causes_no_stale_read() {
    for_seeds("a_second_process_under_the_name_of_an_isolated_node", SEEDS, |seed| {
        for (nodes, isolated) in [(2, &[1][..]), (4, &[1, 2]), (3, &[1, 2]), (3, &[1])] {
            let mut testbed = cache(seed, nodes, seed % 2 == 1);
            testbed.world.checkers.allow_split_brain = true;
            let key = &keys_at(&testbed, 1)[..1];
            testbed.inject(Condition::Partition, isolated);
            for (spare, host) in (nodes..).zip(isolated) {
                start_under_name_of(&mut testbed, *host, spare);
            }
            testbed.run(20 * SECOND);
            let is_deleted = matches!(ask(&mut testbed, 0, "DEL", key)[0], Value::Integer(_));
            let is_hit = ask(&mut testbed, 1, "GET", key)[0].text().is_some_and(|it| it == "1");
            assert!(!(is_deleted && is_hit), "stale read: {isolated:?} of {nodes}");
            let has_majority = 2 * isolated.len() < nodes;
            let is_ready = testbed.world.instance(nodes).node.not_ready_because().is_none();
            assert_eq!(
                [is_deleted, is_ready, !is_hit],
                [has_majority; 3],
                "{isolated:?} of {nodes}"
            );
        }
    });
}

#[test]
#[ignore = "needs seconds"]
fn a_removal_frees_the_name_for_which_a_second_process_waits() {
    for_seeds("a_removal_frees_the_name_for_which_a_second_process_waits", SEEDS, |seed| {
        let mut testbed = cache(seed, 2, seed % 2 == 1);
        let kept = keys_at(&testbed, 0).len();
        testbed.inject(Condition::SilentCrash, &[1]);
        start_under_name_of(&mut testbed, 1, 2);
        testbed.run(15 * SECOND);
        assert!([0, 2].iter().all(|it| testbed.world.has_logged(*it, "`remove node-1 --force`")));
        testbed.world.remove(0, 1).expect("the member is dead");
        testbed.run(10 * SECOND);
        assert_eq!(hits(&mut testbed, 2, &all_keys()), kept);

        // Later restarts need no operator.
        testbed.world.kill(2);
        if seed % 2 == 1 {
            testbed.inject(Condition::Restart, &[0]);
        }
        start_under_name_of(&mut testbed, 1, 2);
        testbed.run(10 * SECOND);
        hits(&mut testbed, 2, &all_keys());
    });
}

#[test]
#[ignore = "needs seconds"]
fn a_directory_keeps_its_name_at_a_new_address_even_after_an_unseen_start() {
    for_seeds("a_directory_keeps_its_name_at_a_new_address", SEEDS, |seed| {
        for crashed in [&[1][..], &[0, 1]] {
            let mut testbed = cache(seed, 2, true);
            testbed.inject(Condition::Partition, &[1]);
            testbed.inject(Condition::Restart, &[1]);
            testbed.run(SECOND);
            testbed.inject(Condition::Crash, crashed);
            for &host in crashed {
                testbed.world.hosts[host + 2].drive = testbed.world.hosts[host].drive.take();
                start_under_name_of(&mut testbed, host, host + 2);
            }
            testbed.run(15 * SECOND);
            hits(&mut testbed, 3, &all_keys());
        }
    });
}

#[test]
#[ignore = "needs seconds"]
fn a_stopped_node_without_a_directory_keeps_its_name_at_a_new_address() {
    let mut testbed = cache(0, 2, false);
    for (from, to) in [(1, 2), (2, 3)] {
        let world = &mut testbed.world;
        world.terminate(from);
        world.run_until("the exit", 30 * SECOND, |world| world.hosts[from].instance.is_none());
        start_under_name_of(&mut testbed, from, to);
        testbed.world.settle(30 * SECOND);
    }
}

#[test]
#[ignore = "needs seconds"]
fn a_moved_slot_counts_at_its_sender() {
    let mut testbed = cache(0, 3, false);
    let moved = |testbed: &Testbed, hosts: &[usize]| -> u64 {
        let instances = hosts.iter().flat_map(|it| &testbed.world.hosts[*it].instance);
        instances.flat_map(|it| it.shared.iter()).map(|it| it.slots_moved.get()).sum()
    };
    let before = moved(&testbed, &[0, 1, 2]);
    testbed.inject(Condition::Join, &[0]);
    testbed.recover();
    let received = testbed.world.served_by().iter().filter(|it| **it == Some(3)).count() as u64;
    assert_eq!([moved(&testbed, &[0, 1, 2]) - before, moved(&testbed, &[3])], [received, 0]);
}

/// The control for the checks of all other tests and seeds.
#[test]
#[ignore = "needs seconds"]
fn a_long_partition_causes_stale_reads_only_without_cache_mode() {
    for (mut world, is_stale) in
        [(World::new(0, &[1; 3]), true), (World::cache(0, &[1; 3], false), false)]
    {
        world.checkers.allow_split_brain = true;
        let mut testbed = Testbed::new(world, 3);
        testbed.inject(Condition::Partition, &[2]);
        testbed.run(60 * SECOND);
        let violations = testbed.finish().violations;
        assert_eq!(
            violations.iter().any(|it| it.starts_with("stale read")),
            is_stale,
            "{violations:?}"
        );
    }
}
