//! `status` and `/servez` agree with the outcome of real writes.
//!
//! After random faults, clients write through every node. If the status is OK, all writes must
//! succeed. If a write fails, the status must be DOWN or name failing writes first.

use std::collections::BTreeSet;

use piccolo_admin_api::service::Unavailable;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::drive::HANGING;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, command};

use super::*;

/// Writes through each node in one comparison.
const WRITES: usize = 24;

/// Longer than `--leader-wait`, so that every write ends.
const WRITE_TIME_MAX: Duration = Duration::from_secs(6);

/// How long the signals may lag behind a fault or a repair.
const LAG_MAX: Duration = Duration::from_secs(8);

/// What a node says about writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Signals {
    grade: Grade,
    names_failing_writes: bool,
    serves: bool,
}

impl Signals {
    fn at(world: &mut World, host: usize) -> Self {
        let (grade, text) = status_at(world, host);
        Self {
            grade,
            names_failing_writes: text.starts_with("writes "),
            serves: serves(world, host),
        }
    }

    /// `replies` has `None` for a closed connection.
    fn assert_agreement(self, replies: &[Option<&Value>], context: &str) {
        let is_ok = |it: &&&Value| matches!(it, Value::Status(_));
        let is_oom = |it: &&&Value| matches!(it, Value::Error(text) if text.starts_with("OOM"));
        let succeeded = replies.iter().flatten().filter(is_ok).count();
        let served = succeeded + replies.iter().flatten().filter(is_oom).count();
        let is_reported = self.grade == Grade::Down || self.names_failing_writes;
        let context = format!("{self:?}, {replies:?} at {context}");
        assert!(self.grade != Grade::Ok || succeeded == WRITES, "a false OK: {context}");
        assert!(is_reported || succeeded == WRITES, "unreported failures: {context}");
        assert!(!self.serves || served > WRITES / 8, "a false 200: {context}");
        assert!(self.serves || served < WRITES, "a false 503: {context}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn signals_agree_with_writes_under_random_faults() {
    for_seeds("signals_agree_with_writes_under_random_faults", 0..6, |seed| {
        let mut world = cluster(seed, 3 + seed as usize / 2 % 3, 3, seed % 2 == 1);
        // Slots may lose all their replicas.
        world.checkers.allow_split_brain = true;
        let mut comparisons = compare_with_writes(&mut world);
        for _ in 0..5 {
            inject_fault_or_repair(&mut world);
            let extra = world.time.random_micros(0..=8_000_000);
            world.run(LAG_MAX + extra);
            comparisons += compare_with_writes(&mut world);
        }
        assert!(comparisons > world.hosts.len(), "the signals were never stable");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_last_of_three_nodes_reports_that_writes_fail() {
    let mut world = cluster(0, 3, 3, false);
    world.kill(2);
    world.run(45 * SECOND);
    world.terminate(1);
    world.drain(&[1]);
    world.run(LAG_MAX);
    let (_, text) = status_at(&mut world, 0);
    assert!(text.starts_with(&format!("writes to {} slots fail", Slot::COUNT)), "{text}");
    assert_eq!(world.instance(0).node.unavailable_because(), Some(Unavailable::Slots));
    assert!(world.instance(0).node.not_ready_because().is_some());
    assert_error(&mut world, 0, "SENTINEL CKQUORUM mymaster", "NOQUORUM");
    assert_error(&mut world, 0, "SET k v", "has only one replica");
    world.start(1, &StartMode::Join(vec![0]));
    world.run_until("both serve", 20 * SECOND, |world| serves(world, 0) && serves(world, 1));
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_cache_with_nothing_to_evict_is_reported_until_it_has_room() {
    let mut world = cluster(0, 3, 3, false);
    world.fill_slot(Slot::default(), 1 << 20, 0);
    for host in 0..3 {
        send(&mut world, host, "CONFIG SET maxmemory 500k maxmemory-policy volatile-lru");
    }
    world.run(LAG_MAX);
    for host in 0..3 {
        let (_, text) = status_at(&mut world, host);
        assert!(text.starts_with("writes fail with OOM") && serves(&mut world, host), "{text}");
    }
    for host in 0..3 {
        send(&mut world, host, "CONFIG SET maxmemory 0");
    }
    settle_and_assert_ok(&mut world);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn only_the_node_that_restarts_or_is_cut_off_stops_serving() {
    // With one replica, the slots of that node are unavailable.
    for replicas in [1, 3] {
        let mut world = cluster(0, 3, replicas, true);
        let run_until = |world: &mut World, condition: fn(&mut World) -> bool| {
            world.run_until("node-2 changes", 30 * SECOND, |world| {
                assert!(serves(world, 0) && serves(world, 1), "{}", world.describe());
                condition(world)
            });
        };
        world.terminate(2);
        assert!(!serves(&mut world, 2));
        run_until(&mut world, |world| world.running().len() == 2);
        world.start(2, &StartMode::Join(vec![0, 1]));
        assert!(!serves(&mut world, 2));
        run_until(&mut world, |world| world.instance(2).node.not_ready_because().is_none());
        run_until(&mut world, |world| serves(world, 2));
        isolate(&mut world, 2);
        run_until(&mut world, |world| !serves(world, 2));
        world.network.heal();
        run_until(&mut world, |world| serves(world, 2));
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn after_an_outage_two_disks_need_no_third_and_a_lone_survivor_is_degraded() {
    let mut world = cluster(0, 3, 3, true);
    world.status_check = None;
    (0..3).for_each(|host| world.kill(host));
    (0..2).for_each(|host| world.start(host, &StartMode::Bootstrap(vec![0, 1, 2])));
    world.run_until("all slots are served", 30 * SECOND, |world| {
        let (grade, text) = status_at(world, 0);
        assert!(!text.contains("start node-2 again"), "{text}");
        grade != Grade::Down
    });
    world.kill(1);
    world.run(40 * SECOND);
    (1..3).for_each(|member| world.remove(0, member).unwrap());
    world.run_until("the slots recover", 30 * SECOND, |world| serves(world, 0));
    world.run(LAG_MAX);
    let (grade, text) = status_at(&mut world, 0);
    assert!(grade == Grade::Degraded && text.contains("only 1 node is available"), "{text}");
    assert!(world.instance(0).status().founding.is_some());
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_slots_that_two_hanging_disks_stop_are_counted_and_the_disks_named() {
    let mut world = cluster(0, 3, 3, true);
    (0..2).for_each(|host| world.set_fsync_time(host, HANGING));
    // Some of these writes can never commit.
    for key in 0..40 {
        send(&mut world, 2, &format!("SET pending{key} value"));
        world.run(SECOND / 4);
    }
    world.run(LAG_MAX);
    for host in 0..3 {
        assert_counts_agree(&mut world, host);
        let (_, text) = status_at(&mut world, host);
        let first = text.lines().next().unwrap();
        assert!(first.ends_with("fail: check the disk of node-0 and the disk of node-1"), "{text}");
    }
    (0..2).for_each(|host| world.set_fsync_time(host, Duration::ZERO));
    world.run(2 * LAG_MAX);
    settle_and_assert_ok(&mut world);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn full_disks_everywhere_fail_writes_but_no_probe() {
    let mut world = cluster(0, 3, 3, true);
    (0..3).for_each(|host| world.drive(host).disk.leave_free(Some(100_000)));
    send(&mut world, 0, "SET k v");
    world.run(LAG_MAX);
    for host in 0..3 {
        assert_counts_agree(&mut world, host);
        let (_, text) = status_at(&mut world, host);
        assert!(text.starts_with("writes to ") && serves(&mut world, host), "{text}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_misses_slots_fails_its_probe_only_while_another_serves_all() {
    let mut world = cluster(0, 4, 1, false);
    world.status_check = None;
    // In a chain, no single relay connects the ends.
    world.network.tcp_cuts.extend([(0, 2), (2, 0), (0, 3), (3, 0), (1, 3), (3, 1)]);
    world.run(3 * LAG_MAX);
    let reasons = [0, 1, 2, 3].map(|host| world.instance(host).node.unavailable_because());
    assert_eq!(reasons, [Some(Unavailable::Links), None, None, Some(Unavailable::Links)]);
    (0..4).for_each(|host| assert_counts_agree(&mut world, host));
    world.kill(3);
    world.run(LAG_MAX);
    assert!((0..3).all(|host| serves(&mut world, host)));
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_repair_that_does_not_move_is_not_reported_as_progress() {
    let mut world = cluster(0, 4, 3, true);
    world.drive(2).disk.leave_free(Some(0));
    failures_in_all_slots(&mut world, 0, "INCR");
    world.kill(3);
    world.run(75 * SECOND);
    let (_, text) = status_at(&mut world, 0);
    assert!(text.contains("repair makes no progress; check the disk of node-2"), "{text}");
    assert_eq!(world.instance(0).cluster_reply().moves.total.seconds_left, None);
    assert_counts_agree(&mut world, 0);
    world.drive(2).disk.leave_free(None);
    world.run_until("the repair continues", 30 * SECOND, |world| {
        !world.instance(0).node.service_status().are_moves_stalled
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leave_and_a_join_under_load_raise_no_alarm() {
    for_seeds("a_leave_and_a_join_under_load_raise_no_alarm", SEEDS, |seed| {
        let mut world = cluster(seed, 4, 3, seed % 2 == 0);
        world.add_busy_clients(2, &[0, 1], 10);
        let watch = |world: &mut World| {
            for host in (0..3).cycle().take(200) {
                world.run(SECOND / 10);
                let service = world.instance(host).node.service_status();
                let failing = service.slots_unreadable
                    + service.slots_read_only
                    + service.slots_lacking_disks;
                assert!(failing == 0 && serves(world, host), "{service:?}");
                assert!(
                    service.out_of_memory.is_empty() && !service.are_moves_stalled,
                    "{service:?}"
                );
            }
        };
        world.leave(3);
        watch(&mut world);
        world.start(3, &StartMode::Join(vec![0]));
        watch(&mut world);
    });
}

/// Checks a node's counts of failing slots against a read and a write of every slot.
fn assert_counts_agree(world: &mut World, host: usize) {
    let (reply, (grade, text)) = (world.instance(host).cluster_reply(), status_at(world, host));
    let failed = ["GET", "INCR"].map(|name| failures_in_all_slots(world, host, name));
    assert_eq!([reply.slots_unreadable(), reply.slots_unwritable()], failed, "{host}: {text}");
    assert_eq!(grade == Grade::Down, failed[0] > 0, "{text}");
}

/// Sends a command with one key to every slot, and returns how many fail.
fn failures_in_all_slots(world: &mut World, host: usize, name: &str) -> u32 {
    let mut seen = BTreeSet::new();
    let keys = (0..u32::MAX).map(|number| format!("count{number}"));
    let keys = keys.filter(|key| seen.insert(slot_of(key.as_bytes()))).take(Slot::COUNT.into());
    let clients: Vec<_> = keys.map(|key| send(world, host, &format!("{name} {key}"))).collect();
    world.run(WRITE_TIME_MAX);
    let replies = clients.iter().map(|it| world.clients[*it].replies.first());
    replies.filter(|it| matches!(it, None | Some(Value::Error(_)))).count() as u32
}

fn serves(world: &mut World, host: usize) -> bool {
    world.instance(host).node.unavailable_because().is_none()
}

/// Sends a command from a new client, which it returns.
fn send(world: &mut World, host: usize, line: &str) -> usize {
    let client = world.add_scripted_client(host);
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    world.clients[client].script.push_back((command(&words), Expected::Recorded));
    client
}

fn assert_error(world: &mut World, host: usize, line: &str, part: &str) {
    let client = send(world, host, line);
    world.finish_script(client);
    let replies = &world.clients[client].replies;
    assert!(matches!(&replies[..], [Value::Error(text)] if text.contains(part)), "{replies:?}");
}

fn isolate(world: &mut World, host: usize) {
    let others = (0..world.hosts.len()).filter(|other| *other != host);
    world.network.cuts.extend(others.flat_map(|other| [(host, other), (other, host)]));
}

fn inject_fault_or_repair(world: &mut World) {
    let (host, running) = (world.time.random_below(world.hosts.len()), world.running());
    match world.time.random_below(6) {
        _ if !running.contains(&host) => world.start(host, &StartMode::Join(running)),
        0 if running.len() > 1 => world.kill(host),
        1 if running.len() > 1 => {
            world.terminate(host);
            world.drain(&[host]);
        }
        2 => isolate(world, host),
        3 => world.network.tcp_cuts.extend([(host, (host + 1) % world.hosts.len())]),
        4 => {
            let policy = ["noeviction", "volatile-lru", "allkeys-lru"][world.time.random_below(3)];
            send(world, host, &format!("CONFIG SET maxmemory 2000 maxmemory-policy {policy}"));
        }
        _ => {
            world.network.heal();
            for host in running {
                send(world, host, "CONFIG SET maxmemory 0");
            }
        }
    }
}

/// Writes through every node, and checks the nodes whose signals have not changed meanwhile.
/// Returns their number.
fn compare_with_writes(world: &mut World) -> usize {
    let mut samples = Vec::new();
    for host in world.running() {
        let write = |_| {
            let line = format!("SET key-{} value", world.clients.len());
            send(world, host, &line)
        };
        let clients: Vec<usize> = (0..WRITES).map(write).collect();
        samples.push((host, Signals::at(world, host), clients));
    }
    for _ in 0..WRITE_TIME_MAX.as_secs() * 2 {
        world.run(SECOND / 2);
        let running = world.running();
        samples
            .retain(|(host, was, _)| running.contains(host) && Signals::at(world, *host) == *was);
    }
    for (host, signals, clients) in &samples {
        let context = format!("host {host}: {}\n{}", status_at(world, *host).1, world.describe());
        let replies: Vec<_> = clients.iter().map(|it| world.clients[*it].replies.first()).collect();
        signals.assert_agreement(&replies, &context);
    }
    samples.len()
}
