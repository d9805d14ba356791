//! The setting `read-only` under crashes and partitions: a positive reply to its query means that
//! the data is final.

use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;

use super::*;

const QUERY: &str = "PICCOLO.BACKUP GET READ-ONLY";
const HOLDERS_QUERY: &str = "PICCOLO.BACKUP GET POP-HOLDERS";
const KEYS: usize = 12;

fn begin(world: &mut World, host: usize, commands: &str) -> usize {
    let client = world.add_scripted_client(host);
    let commands = commands.split("; ").map(|it| (it.to_owned(), Expected::Recorded));
    world.send_pipeline_now(client, commands.collect());
    client
}

pub(super) fn call(world: &mut World, host: usize, command: &str) -> Value {
    let client = begin(world, host, command);
    world.finish_script(client);
    world.close_pipeline(client).pop().unwrap_or(Value::Error("closed".into()))
}

/// Repeats a command until its reply `is_wanted`.
pub(super) fn call_until(
    world: &mut World,
    host: usize,
    command: &str,
    is_wanted: impl Fn(&Value) -> bool,
) -> Value {
    let mut replies = Vec::new();
    for _ in 0..100 {
        world.run(SECOND / 20);
        match call(world, host, command) {
            reply if is_wanted(&reply) => return reply,
            reply => replies.push(reply),
        }
    }
    replies.dedup();
    panic!("{command} at host {host}: {replies:?}")
}

fn set(world: &mut World, host: usize, value: &str) {
    let command = format!("CONFIG SET read-only {value}");
    call_until(world, host, &command, |reply| matches!(reply, Value::Status(_)));
}

fn confirm(world: &mut World, host: usize) -> Value {
    call_until(world, host, QUERY, |reply| matches!(reply, Value::Integer(1..)))
}

/// Repeats the query until it is positive, or names the members that it waits for.
fn is_waiting_for(world: &mut World, host: usize, victim: usize) -> bool {
    for _ in 0..100 {
        world.run(SECOND / 20);
        if matches!(call(world, host, QUERY), Value::Integer(1..)) {
            return false;
        }
        if let Value::Array(Some(names)) = call(world, host, HOLDERS_QUERY)
            && !names.is_empty()
        {
            assert_eq!(names, [Value::Bulk(Some(format!("node-{victim}").into()))]);
            return true;
        }
    }
    panic!("the query at host {host} waits without naming a member")
}

/// Starts writes of many kinds at every running host, over some milliseconds.
fn begin_writes(world: &mut World) -> Vec<usize> {
    let mut clients = Vec::new();
    for host in world.running().repeat(4) {
        let [a, b] = [(); 2].map(|()| world.time.random_below(KEYS));
        let commands = match world.time.random_below(6) {
            0 => format!("INCR n{a}; INCR n{b}"),
            1 => format!("MULTI; INCR n{a}; INCR n{b}; EXEC"),
            2 => format!("RPUSH l{a} x; LMOVE l{a} l{b} LEFT LEFT"),
            3 => format!("RPUSH l{a} x x; BLPOP l{b} l{a} 1"),
            4 => format!("BLPOP l{a} 1; BRPOP l{a} 1; BLPOP l{b} 1"),
            _ => format!("EVAL redis.call('incr',KEYS[1])redis.call('incr',KEYS[2]) 2 n{a} n{b}"),
        };
        clients.push(begin(world, host, &commands));
        let pause = world.time.random_micros(0..=500);
        world.run(pause);
    }
    clients
}

fn contents(world: &mut World, host: usize) -> Vec<Value> {
    let reads = (0..KEYS).flat_map(|key| [format!("GET n{key}"), format!("LLEN l{key}")]);
    reads.map(|it| call_until(world, host, &it, |it| !matches!(it, Value::Error(_)))).collect()
}

/// Crashes `victim` or cuts it off.
fn fail(world: &mut World, victim: usize) {
    if world.time.random_below(2) == 0 {
        world.kill(victim);
    } else {
        cut_off(world, victim);
    }
}

fn cut_off(world: &mut World, victim: usize) {
    let others = (0..4).filter(|host| *host != victim);
    world.network.cuts.extend(others.flat_map(|it| [(victim, it), (it, victim)]));
}

fn repair(world: &mut World, victim: usize) {
    world.network.heal();
    if !world.running().contains(&victim) {
        world.start(victim, &StartMode::Join(world.running()));
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_write_follows_a_positive_reply_under_random_faults() {
    for_seeds("no_write_follows_a_positive_reply_under_random_faults", 0..8, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1 + (seed % 2) as u16, 1], 3);
        let world = &mut world;
        for host in (0..4).filter(|_| seed % 4 < 2) {
            world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
        }
        world.checkers.allow_slow_replies = true;
        start_all(world, 3);
        world.settle(60 * SECOND);
        let mut numbers = Vec::new();
        for phase in 0..2 {
            let victim = world.time.random_below(3);
            let (host, second_victim) = ((victim + 1) % 3, (victim + 2) % 3);
            let mut clients = begin_writes(world);
            // The victim misses the change, or fails while it spreads.
            if world.time.random_below(2) == 0 {
                clients.push(begin(world, host, "CONFIG SET read-only yes"));
                clients.extend(begin_writes(world));
            }
            fail(world, victim);
            clients.extend(begin_writes(world));
            set(world, host, "yes");
            if is_waiting_for(world, host, victim) {
                repair(world, victim);
            }
            let number = confirm(world, host);
            let confirmed = contents(world, host);

            repair(world, victim);
            if phase == 0 {
                world.start(3, &StartMode::Join(vec![host]));
            }
            for step in 0..16 {
                if step == 8 {
                    world.settle(120 * SECOND);
                    fail(world, second_victim);
                }
                clients.extend(begin_writes(world));
                let pause = world.time.random_micros(0..=600_000);
                world.run(pause);
            }
            repair(world, second_victim);
            world.run(3 * SECOND);
            world.settle(120 * SECOND);
            assert_eq!(contents(world, victim), confirmed);
            assert!(!numbers.contains(&number));
            assert!(status_at(world, victim).1.contains("the cluster is read-only"));
            // The reply would be 0 if a node had returned with a popped element.
            assert_eq!(call(world, victim, QUERY), number);
            numbers.push(number);

            for client in clients {
                drop(world.close_pipeline(client));
            }
            set(world, victim, "no");
            assert_eq!(call(world, host, QUERY), Value::Integer(0));
            for key in 0..KEYS {
                call_until(world, host, &format!("INCR n{key}"), |it| it.number().is_some());
            }
            settle_and_assert_ok(world);
        }
    });
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Ending {
    Healed,
    Removed,
    /// The workers have had their jobs for a while when their node is cut off.
    Idle,
    /// Another node takes its place, before the partition heals.
    Retired,
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_query_waits_for_a_node_that_was_cut_off_during_pops() {
    const JOBS_PER_LIST: usize = 3;
    for_seeds("the_query_waits_for_a_node_that_was_cut_off_during_pops", 0..8, |seed| {
        let endings = [Ending::Healed, Ending::Removed, Ending::Idle, Ending::Retired];
        let ending = endings[seed as usize % 4];
        let world = &mut World::with_replicas(seed, &[1, 2, 1, 1], 3);
        world.checkers.allow_slow_replies = true;
        start_all(world, 3);
        world.settle(60 * SECOND);
        for key in 0..KEYS {
            call(world, 0, &format!("RPUSH l{key}{}", " x".repeat(JOBS_PER_LIST)));
        }
        // The replies are lost first.
        world.network.cuts.extend([(0, 2), (1, 2)].iter().filter(|_| ending != Ending::Idle));
        let workers: Vec<_> =
            (0..KEYS).map(|key| begin(world, 2, &format!("BLPOP l{key} 0"))).collect();
        world.run(if ending == Ending::Idle { 3 * SECOND } else { SECOND / 10 });
        cut_off(world, 2);
        set(world, 0, "yes");
        assert_eq!(is_waiting_for(world, 0, 2), ending != Ending::Idle);
        if ending == Ending::Retired {
            world.start(3, &StartMode::Join(vec![0]));
            world.run_until("retired", 120 * SECOND, |it| it.has_logged(1, "node-2 is retired"));
            assert!(is_waiting_for(world, 0, 2));
        }
        world.run(15 * SECOND);
        let is_positive = matches!(call(world, 1, QUERY), Value::Integer(1..));
        assert_eq!(is_positive, ending == Ending::Idle);
        let replies = workers.into_iter().flat_map(|it| world.close_pipeline(it));
        let delivered_count = replies.filter(|it| matches!(it, Value::Array(Some(_)))).count();
        match ending {
            Ending::Healed | Ending::Retired => repair(world, 2),
            Ending::Removed => {
                world.kill(2);
                world.remove(0, 2).expect("the member is dead");
            }
            Ending::Idle => {}
        }
        confirm(world, 0);
        let left_count: i64 = contents(world, 0).iter().filter_map(Value::number).sum();
        let is_complete = left_count as usize + delivered_count == KEYS * JOBS_PER_LIST;
        assert_eq!(is_complete, ending != Ending::Removed, "{left_count} + {delivered_count}");
    });
}
