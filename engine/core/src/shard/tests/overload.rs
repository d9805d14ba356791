//! Many scripts across slots that all need one key.

use std::time::Duration;

use super::cluster::{A, B, C, Cluster, Connection, replies};
use super::messaging::{call_at, read, submit};
use super::transactions::cluster;
use crate::simulation::Switches;

/// With this time for a message, a script holds its locks for 8 ms.
const SLOW: Duration = Duration::from_millis(2);
const FAST: Duration = Duration::from_micros(20);

/// Has each of `count` new clients of `C` increment `k`, and a key of its own in another slot.
fn start_scripts(cluster: &mut Cluster, count: usize) -> Vec<Connection> {
    // In a batch, they would not enter the lock queue.
    cluster.set_switches(Switches::NO_BATCHES);
    let script = "return{redis.call('incr',KEYS[1]),redis.call('incr',KEYS[2])}";
    let start = |number| {
        let client = cluster.client(C);
        submit(cluster, client, &format!("EVAL {script} 2 k {{a}}{number}"));
        client
    };
    (0..count).map(start).collect()
}

fn run_rounds(cluster: &mut Cluster, count: usize, delay: Duration) {
    for _ in 0..count {
        cluster.advance_clock(delay);
        cluster.run_round();
    }
}

/// The client's next reply, and the rounds until it has come.
fn await_reply(cluster: &mut Cluster, client: Connection, delay: Duration) -> (String, usize) {
    for rounds in 0..2000 {
        let reply = read(cluster, client);
        if !reply.is_empty() {
            return (reply, rounds);
        }
        run_rounds(cluster, 1, delay);
    }
    panic!("no reply");
}

/// How many of the scripts commit. The others must get `BUSY`, and change nothing.
fn count_commits(cluster: &mut Cluster, clients: &[Connection], delay: Duration) -> usize {
    let mut commits = 0;
    for client in clients {
        let (reply, _) = await_reply(cluster, *client, delay);
        assert!(reply.starts_with("*2") || reply.starts_with("-BUSY"), "{reply}");
        commits += usize::from(reply.starts_with("*2"));
    }
    assert_eq!(call_at(cluster, C, "INCRBY k 0"), format!(":{commits}"));
    commits
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn sixty_four_clients_are_not_refused_by_a_slow_lock_queue() {
    let mut cluster = cluster();
    let clients = start_scripts(&mut cluster, 64);
    assert_eq!(count_commits(&mut cluster, &clients, 2 * SLOW), 64);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_long_lock_queue_refuses_attempts_only_if_it_is_slow() {
    for (delay, expected) in [(FAST, 150..=150), (SLOW, 65..=135)] {
        let mut cluster = cluster();
        let clients = start_scripts(&mut cluster, 150);
        let commits = count_commits(&mut cluster, &clients, delay);
        assert!(expected.contains(&commits), "{commits} with a delay of {delay:?}");
    }
}

#[test]
fn a_full_lock_queue_refuses_the_first_step_of_a_transaction() {
    let mut cluster = cluster();
    start_scripts(&mut cluster, 80);
    run_rounds(&mut cluster, 20, FAST);
    cluster.pause(replies(A, C));
    run_rounds(&mut cluster, 200, SLOW);
    let client = cluster.client(B);
    submit(&mut cluster, client, "EVAL return(redis.call('incr',KEYS[1])) 2 k b");
    let (reply, rounds) = await_reply(&mut cluster, client, SLOW);
    // `Replace` is refused, and `Run` gets the error. An abort and a `Lock` would make it seven.
    assert!(reply.starts_with("-BUSY") && rounds <= 5, "{reply} after {rounds} rounds");
}

#[test]
fn a_plain_command_waits_for_at_most_two_attempts_of_the_lock_queue() {
    let mut cluster = cluster();
    start_scripts(&mut cluster, 40);
    run_rounds(&mut cluster, 20, FAST);
    let client = cluster.client(A);
    let [before, after] = [(); 2].map(|()| {
        submit(&mut cluster, client, "INCRBY k 0");
        await_reply(&mut cluster, client, FAST).0[1..].parse::<u32>().unwrap()
    });
    assert!(before < 10 && after <= before + 2, "{before}, {after}");
}

#[test]
fn the_queued_transactions_of_closed_clients_are_executed() {
    let mut cluster = cluster();
    let clients = start_scripts(&mut cluster, 20);
    run_rounds(&mut cluster, 20, FAST);
    for client in clients {
        cluster.disconnect(client);
    }
    run_rounds(&mut cluster, 400, FAST);
    assert_eq!(call_at(&mut cluster, C, "GET k"), "$2 20");
}

#[test]
fn the_lock_queue_follows_a_leader_transfer() {
    let mut cluster = cluster();
    let clients = start_scripts(&mut cluster, 20);
    run_rounds(&mut cluster, 20, FAST);
    cluster.pause(replies(A, C));
    cluster.pause(replies(B, C));
    cluster.transfer(A, B);
    assert!(cluster.shard(A).slots.local_slots.iter().all(|slot| !slot.has_held_requests()));
    cluster.resume(replies(A, C));
    cluster.unpause(replies(B, C));
    assert_eq!(count_commits(&mut cluster, &clients, SLOW), 20);
}

/// The lost link aborts all attempts. A lock that one of them got afterwards would stay for 3 s.
#[test]
fn aborted_attempts_leave_the_lock_queue() {
    let mut cluster = cluster();
    let holder = cluster.client(B);
    cluster.pause(replies(A, B));
    submit(&mut cluster, holder, "EVAL return(redis.call('get',KEYS[1])) 2 k b");
    cluster.run();
    let clients = start_scripts(&mut cluster, 5);
    cluster.run();
    cluster.break_link(C, A);
    cluster.unpause(replies(A, B));
    assert_eq!(count_commits(&mut cluster, &clients, FAST), 5);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_blocking_move_that_finds_the_lock_queue_full_keeps_waiting() {
    let mut cluster = cluster();
    let workers: Vec<_> = (0..150).map(|_| cluster.client(C)).collect();
    for worker in &workers {
        submit(&mut cluster, *worker, "BRPOPLPUSH k a 0");
    }
    run_rounds(&mut cluster, 200, SLOW);
    let producer = cluster.client(B);
    submit(&mut cluster, producer, &format!("RPUSH k{}", " job".repeat(workers.len())));
    for worker in workers {
        assert_eq!(await_reply(&mut cluster, worker, SLOW).0, "$3 job");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_blocking_move_never_times_out_on_a_filled_list() {
    let mut cluster = cluster();
    let producer = cluster.client(B);
    submit(&mut cluster, producer, &format!("RPUSH k{}", " job".repeat(1000)));
    await_reply(&mut cluster, producer, SLOW);
    let workers: Vec<_> = (0..300).map(|_| cluster.client(C)).collect();
    for (millis, worker) in workers.iter().rev().enumerate().rev() {
        submit(&mut cluster, *worker, &format!("BRPOPLPUSH k a 0.{:03}", 2 * millis + 1));
    }
    for worker in workers {
        let reply = await_reply(&mut cluster, worker, SLOW).0;
        assert!(reply == "$3 job" || reply.starts_with("-BUSY"), "{reply}");
    }
}
