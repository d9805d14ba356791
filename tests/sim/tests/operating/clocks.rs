//! Wrong system clocks: no key or lock expires early, and no stream id jumps.

use std::time::Duration;

use piccolo_admin_api::verdict::Grade;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};
use piccolo_sim::world::World;

use crate::{SECOND, SEEDS, cluster, has_warned, leased_by, settle_and_assert_ok, status_at};

const DAY_MILLIS: i64 = 86_400_000;
const TTL_MILLIS: i64 = 3_600_000;

/// How far a time may be off: a node learns the time of its peers within a round trip.
const ERROR_MILLIS_MAX: i64 = 100;

/// Enough keys of each kind that every node leads some.
const KEYS: usize = 12;

/// Writes keys with TTLs and stream entries, and checks their times.
#[derive(Default)]
struct Application {
    /// The commands that read each expiry time, and their first replies.
    expiries: Vec<(String, i64)>,
}

impl Application {
    fn write(&mut self, world: &mut World, host: usize) {
        let (mut writes, mut reads) = (Vec::new(), Vec::new());
        for key in 0..KEYS {
            let name = self.expiries.len() + key;
            writes.extend([
                format!("XADD stream{key} * f v"),
                format!("SET lock{name} v NX PX {TTL_MILLIS}"),
                format!("HSETEX hash{name} PX {TTL_MILLIS} FIELDS 1 f v"),
                // Across slots, the client's node computes the time.
                format!("MSETEX 2 a{name} v b{name} v NX PX {TTL_MILLIS}"),
            ]);
            reads.extend([
                format!("PEXPIRETIME lock{name}"),
                format!("HPEXPIRETIME hash{name} FIELDS 1 f"),
                format!("PEXPIRETIME a{name}"),
            ]);
        }
        let earliest = true_millis(world) - ERROR_MILLIS_MAX;
        let replies = request(world, host, &writes);
        let span = earliest..=true_millis(world) + ERROR_MILLIS_MAX;
        for id in replies.iter().step_by(4).map(|id| id.text().expect("an id")) {
            let time = id.split('-').next().and_then(|it| it.parse().ok()).expect("a time");
            assert!(span.contains(&time), "stream id {id} is not in {span:?}");
        }
        for (time, read) in request(world, host, &reads).iter().map(first_number).zip(reads) {
            assert!(span.contains(&(time - TTL_MILLIS)), "{read} is {time}, set in {span:?}");
            self.expiries.push((read, time));
        }
    }

    /// Writes through every node for `span`, and checks that nothing written so far has expired.
    fn run(&mut self, world: &mut World, span: Duration) {
        let (until, hosts) = (world.time.now + span, world.running());
        while world.time.now < until {
            for host in &hosts {
                self.write(world, *host);
            }
            world.run(SECOND / 2);
        }
        let reads: Vec<String> = self.expiries.iter().map(|(read, _)| read.clone()).collect();
        for (reply, (read, time)) in request(world, hosts[0], &reads).iter().zip(&self.expiries) {
            assert_eq!(first_number(reply), *time, "{read}");
        }
    }
}

pub(super) fn request(world: &mut World, host: usize, lines: &[String]) -> Vec<Value> {
    let client = world.add_scripted_client(host);
    world.clients[client].script.extend(lines.iter().map(|it| (line(it), Expected::Recorded)));
    world.schedule_client(client, 0);
    world.run_until("all is answered", 20 * SECOND, |world| {
        world.clients[client].replies.len() == lines.len()
    });
    let replies = std::mem::take(&mut world.clients[client].replies);
    assert!(!replies.iter().any(|reply| matches!(reply, Value::Error(_))), "{replies:?}");
    replies
}

fn first_number(reply: &Value) -> i64 {
    match reply {
        Value::Array(Some(items)) => first_number(&items[0]),
        _ => reply.number().expect("a number"),
    }
}

fn true_millis(world: &World) -> i64 {
    world.true_time().0.cast_signed()
}

/// Whether the time of every node is this far ahead of the true time.
fn is_ahead_by(world: &mut World, millis: i64) -> bool {
    let (now, expected) = (world.time.now, true_millis(world) + millis);
    world.running().into_iter().all(|host| {
        (world.instance(host).clock(now).wall.0.cast_signed() - expected).abs() <= ERROR_MILLIS_MAX
    })
}

fn for_both_directions(name: &str, case: impl Fn(u64, i64)) {
    for_seeds(name, SEEDS, |seed| {
        case(seed, DAY_MILLIS);
        case(seed, -DAY_MILLIS);
    });
}

/// A cluster with disks, and an application that has written to it.
fn with_keys(seed: u64, nodes: usize, replicas: usize) -> (World, Application) {
    let (mut world, mut application) =
        (cluster(seed, nodes, replicas, true), Application::default());
    application.write(&mut world, 0);
    world.run(2 * SECOND);
    (world, application)
}

fn assert_reported(world: &mut World, wrong: usize, error: i64) {
    let side = if error > 0 { "ahead of" } else { "behind" };
    let finding = format!("the clock of node-{wrong} is 86400.0 s {side} cluster time");
    for host in world.running() {
        let (grade, text) = status_at(world, host);
        assert!(grade == Grade::Degraded && text.contains(&finding), "{grade:?}: {text}");
    }
    assert!(has_warned(world, wrong, &finding));
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_clock_that_jumps_under_load_changes_no_time() {
    for_both_directions("a_clock_that_jumps_under_load_changes_no_time", |seed, error| {
        let (mut world, mut application) = with_keys(seed, 3, 3);
        let wrong = seed as usize % 3;
        world.add_busy_clients(2, &[0, 1, 2], 10);
        world.set_system_clock(wrong, error);
        application.run(&mut world, 4 * SECOND);
        world.drain_clients();
        assert!(world.history.errors.is_empty(), "{}", world.describe());
        world.settle(60 * SECOND);
        assert_eq!(leased_by(&mut world, &[wrong]), 0);
        assert_reported(&mut world, wrong, error);
        world.set_system_clock(wrong, 0);
        world.run_until("it leads again", 15 * SECOND, |world| leased_by(world, &[wrong]) > 0);
        settle_and_assert_ok(&mut world);
        application.run(&mut world, SECOND);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_clock_that_is_wrong_at_a_restart_changes_no_time() {
    for_both_directions("a_clock_that_is_wrong_at_a_restart_changes_no_time", |seed, error| {
        for (replicas, restarted) in [(3, 1), (3, 3), (1, 1), (1, 3)] {
            let (mut world, mut application) = with_keys(seed, 3, replicas);
            (0..restarted).for_each(|host| world.cut_power(host));
            world.set_system_clock(0, error);
            (0..restarted).for_each(|host| world.start(host, &StartMode::Join(vec![0, 1, 2])));
            world.run(3 * SECOND);
            world.settle(60 * SECOND);
            application.run(&mut world, SECOND);
            assert_reported(&mut world, 0, error);
            assert_eq!(leased_by(&mut world, &[0]) > 0, replicas == 1);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_clock_that_is_wrong_at_the_bootstrap_changes_no_time() {
    for_both_directions("a_clock_that_is_wrong_at_the_bootstrap_changes_no_time", |seed, error| {
        let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
        world.set_system_clock(0, error);
        (0..3).for_each(|host| world.start(host, &StartMode::Bootstrap(vec![0, 1, 2])));
        world.settle(60 * SECOND);
        Application::default().run(&mut world, SECOND);
        assert_reported(&mut world, 0, error);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn two_of_three_nodes_return_and_choose_the_right_clock() {
    for_both_directions("two_of_three_nodes_return_and_choose_the_right_clock", |seed, error| {
        let (mut world, mut application) = with_keys(seed, 3, 3);
        let seeds = StartMode::Join(vec![0, 1, 2]);
        (0..3).for_each(|host| world.cut_power(host));
        world.set_system_clock(seed as usize % 2, error);
        (0..2).for_each(|host| world.start(host, &seeds));
        world.run(10 * SECOND);
        assert!(is_ahead_by(&mut world, 0), "{}", world.describe());
        application.run(&mut world, SECOND);
        world.start(2, &seeds);
        world.settle(60 * SECOND);
        application.run(&mut world, SECOND);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_sole_replica_with_a_wrong_clock_serves_and_expires_on_time() {
    for_both_directions(
        "a_sole_replica_with_a_wrong_clock_serves_and_expires_on_time",
        |seed, error| {
            let (mut world, mut application) = with_keys(seed, 3, 1);
            world.set_system_clock(1, error);
            application.run(&mut world, 5 * SECOND);
            let size = |world: &mut World| first_number(&request(world, 1, &["DBSIZE".into()])[0]);
            let before = size(&mut world);
            let writes: Vec<String> = (0..30).map(|key| format!("SET brief{key} v EX 2")).collect();
            request(&mut world, 1, &writes);
            world.run(SECOND);
            assert_eq!(size(&mut world), before + 30);
            world.run(2 * SECOND);
            assert_eq!(size(&mut world), before);
        },
    );
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_only_voter_that_starts_first_waits_for_the_time_of_a_peer() {
    for_seeds("an_only_voter_that_starts_first_waits_for_the_time_of_a_peer", SEEDS, |seed| {
        let (mut world, _) = with_keys(seed, 3, 1);
        world.status_check = None;
        (0..3).for_each(|host| world.cut_power(host));
        world.start(0, &StartMode::Join(vec![0, 1, 2]));
        world.run(14 * SECOND);
        assert_eq!(leased_by(&mut world, &[0]), 0);
        world.run(10 * SECOND);
        assert!(leased_by(&mut world, &[0]) > 0, "{}", world.describe());
        assert!(has_warned(&world, 0, "by its own clock"));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn one_of_two_clocks_jumps_and_then_the_other_node_stops() {
    for_both_directions("one_of_two_clocks_jumps_and_then_the_other_node_stops", |seed, error| {
        let (mut world, mut application) = with_keys(seed, 2, 2);
        world.set_system_clock(0, error);
        application.run(&mut world, 6 * SECOND);
        assert_reported(&mut world, 0, error);
        world.terminate(1);
        world.drain(&[1]);
        world.run(40 * SECOND);
        application.run(&mut world, SECOND);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_correction_of_all_clocks_is_followed() {
    for_both_directions("a_correction_of_all_clocks_is_followed", |seed, error| {
        for nodes in 1..=3 {
            let mut world = cluster(seed, nodes, nodes, false);
            (0..nodes).for_each(|host| world.set_system_clock(host, error));
            world.run_until("all follow", 4 * SECOND, |world| is_ahead_by(world, error));
            settle_and_assert_ok(&mut world);
            assert!((0..nodes).all(|host| leased_by(&mut world, &[host]) > 0));
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_single_node_ignores_a_brief_jump_of_its_clock() {
    for_both_directions("a_single_node_ignores_a_brief_jump_of_its_clock", |seed, error| {
        let (mut world, mut application) = with_keys(seed, 1, 1);
        world.set_system_clock(0, error);
        application.run(&mut world, 2 * SECOND);
        world.set_system_clock(0, 0);
        application.run(&mut world, 4 * SECOND);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_suspended_machine_has_the_time_of_its_clock() {
    for_seeds("a_suspended_machine_has_the_time_of_its_clock", SEEDS, |seed| {
        for (nodes, does_monotonic_clock_stop) in [(1, false), (1, true), (3, false), (3, true)] {
            let (mut world, mut application) = with_keys(seed, nodes, nodes);
            world.status_check = None;
            (0..nodes).for_each(|host| world.pause(host, 600 * SECOND));
            world.run((600 * SECOND).saturating_sub(Duration::from_micros(1)));
            if does_monotonic_clock_stop {
                (0..nodes).for_each(|host| world.instance(host).set_clock_back(599 * SECOND));
                world.run(4 * SECOND);
            }
            assert!(is_ahead_by(&mut world, 0));
            settle_and_assert_ok(&mut world);
            application.run(&mut world, SECOND);
        }
    });
}

/// Host 0's clock is 0.3 s ahead, and it gets a transaction on a key of host 1 that expires in
/// 0.25 s. Returns the transaction's replies after 0.1 s, in which a read of the key is answered.
fn replies_with_a_small_skew(seed: u64, nodes: usize) -> Vec<Value> {
    let mut world = cluster(seed, nodes, nodes, false);
    world.network.conditions.delay_micros = (30, 500);
    world.set_system_clock(0, 300);
    world.run(2 * SECOND);
    let [own, key] = [0, 1].map(|host| {
        let mut keys = (0..1000).map(|it| format!("key{it}"));
        keys.find(|it| world.server_of(slot_of(it.as_bytes())) == Some(host)).expect("it leads")
    });
    let [writer, reader] = [0, 1].map(|host| world.add_scripted_client(host));
    for (client, lines) in [
        (reader, format!("SET {key} 5 PX 300")),
        (writer, format!("MULTI;INCR {key};INCR {own};EXEC")),
        (reader, format!("GET {key}")),
    ] {
        let commands = lines.split(';').map(|it| (line(it), Expected::Recorded));
        world.clients[client].script.extend(commands);
        world.schedule_client(client, 0);
        world.run(SECOND / 20);
    }
    assert_eq!(world.clients[reader].replies.len(), 2, "the key is locked");
    let replies = world.clients[writer].replies.clone();
    world.run(SECOND / 4);
    assert!(matches!(world.clients[writer].replies[3], Value::Array(Some(_))));
    settle_and_assert_ok(&mut world);
    replies
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_small_skew_delays_no_transaction() {
    for_seeds("a_small_skew_delays_no_transaction", SEEDS, |seed| {
        assert_eq!(replies_with_a_small_skew(seed, 3).get(3).map(first_number), Some(6));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_transaction_waits_out_an_uncorrected_skew_without_locks() {
    for_seeds("a_transaction_waits_out_an_uncorrected_skew_without_locks", SEEDS, |seed| {
        assert_eq!(replies_with_a_small_skew(seed, 2).len(), 3);
    });
}
