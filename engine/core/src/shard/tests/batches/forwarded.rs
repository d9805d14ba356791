//! Transactions that are sent whole to the node that leads all their slots.

use std::time::Duration;

use piccolo_command::script::gauges::ScriptKind;
use piccolo_schema::key_slot::slot_of;

use super::{begin, cluster, gauges, results, round_trips, run, send, settle, wait_millis};
use crate::shard::features::transactions::coordinator::submit::HOT_TIME;
use crate::shard::tests::cluster::{A, B, C, Cluster, Connection, replies, requests};
use crate::simulation::Switches;

const TEN_CALLS: &str = "EVAL for\ti=1,10\tdo\tredis.call('INCR',KEYS[1+i%2])end\treturn(1) 2 a b";
/// Waits for a slot without a leader.
const STALLED: &str = "EVAL redis.call('INCR','a')return(redis.call('INCR','x')) 2 a b";
/// Runs at `C`, and takes 30 round trips to `A`: a MULTI guesses no reply after a script in one
/// slot.
const LONG: &str = "<EVAL return(0) 1 a; \
    EVAL for\ti=1,30\tdo\tlocal\tn=redis.call('INCR','k')end\treturn(1) 2 a b>";

/// Sends [`LONG`] to `B`, whose requests time out after a second.
fn begin_long_script() -> (Cluster, Connection) {
    let mut cluster = cluster();
    cluster.shard(B).clients.forwarder.set_leader_wait(Duration::from_secs(1));
    cluster.pause(replies(A, C));
    let client = begin(&mut cluster, B, LONG);
    (cluster, client)
}

/// Lets `C` make round trips to `A`, of 100 ms each.
fn make_round_trips(cluster: &mut Cluster, count: usize) {
    for pipes in [[replies(A, C), requests(C, A)], [requests(C, A), replies(A, C)]].repeat(count) {
        wait_millis(cluster, 50);
        cluster.unpause(pipes[0]);
        cluster.pause(pipes[1]);
    }
}

#[test]
fn the_calls_of_a_forwarded_script_take_no_round_trips() {
    assert!(round_trips(&mut cluster(), &[B], |_| TEN_CALLS.into()) <= 4.0);
    let mut control = cluster();
    control.set_switches(Switches { no_guesses: true, ..Switches::NO_BATCHES });
    assert!(round_trips(&mut control, &[B], |_| TEN_CALLS.into()) >= 10.0);
}

#[test]
fn a_forwarded_transaction_keeps_its_replies_and_counts_once() {
    let mut cluster = cluster();
    let watcher = begin(&mut cluster, B, "WATCH a");
    settle(&mut cluster);
    assert!(run(&mut cluster, B, "HELLO 3; <INCR a; GET b>").ends_with("*2 :1 _"));
    assert_eq!(run(&mut cluster, B, "EVAL return{err='UNKNOWN'} 2 a b"), "-UNKNOWN");
    send(&mut cluster, watcher, "<INCR a; INCR b>");
    settle(&mut cluster);
    assert_eq!(results(&mut cluster, watcher), "*-1");
    let outcomes = [B, C].map(|node| {
        let it = gauges(&mut cluster, node);
        [it.committed.get(), it.aborted.get(), it.unknown.get()]
    });
    assert_eq!(outcomes, [[2, 1, 0], [0; 3]]);
}

#[test]
fn a_forwarded_transaction_whose_answer_is_lost_is_not_repeated() {
    let mut cluster = cluster();
    cluster.pause(replies(C, B));
    let client = begin(&mut cluster, B, "<INCR a; INCR b>");
    settle(&mut cluster);
    cluster.break_link(B, C);
    assert!(results(&mut cluster, client).starts_with("-UNKNOWN"));
    assert_eq!(run(&mut cluster, A, "MGET a b"), "*2 $1 1 $1 1");
}

#[test]
fn a_forwarded_script_goes_back_before_its_sender_times_out() {
    // A round of guesses has a time limit of its own. A MULTI guesses nothing after a script in one
    // slot.
    let without_guesses = format!("<EVAL return(0) 1 a; {STALLED}>");
    for (script, reply) in [(STALLED.into(), ":1"), (without_guesses, "*2 :0 :1")] {
        let mut cluster = cluster();
        cluster.shard(B).clients.forwarder.set_leader_wait(Duration::from_secs(1));
        let client = begin(&mut cluster, B, &script);
        settle(&mut cluster);
        assert!(!cluster.may_exit(C));
        wait_millis(&mut cluster, 1500);
        assert!(cluster.may_exit(C));
        cluster.create_slot(A, slot_of(b"x"));
        wait_millis(&mut cluster, 500);
        assert_eq!([results(&mut cluster, client), run(&mut cluster, A, "GET a")], [reply, "$1 1"]);
    }
}

#[test]
fn a_long_script_stays_forwarded_and_commits_after_its_client_disconnects() {
    let (mut cluster, client) = begin_long_script();
    make_round_trips(&mut cluster, 5);
    cluster.disconnect(client);
    make_round_trips(&mut cluster, 20);
    assert_eq!(gauges(&mut cluster, C).forwarded.get(), 1);
    make_round_trips(&mut cluster, 15);
    assert_eq!(run(&mut cluster, A, "GET k"), "$2 30");
}

#[test]
fn a_long_script_does_not_commit_after_its_sender_has_timed_out() {
    let (mut cluster, client) = begin_long_script();
    make_round_trips(&mut cluster, 12);
    cluster.pause(requests(C, B));
    cluster.pause(replies(C, B));
    make_round_trips(&mut cluster, 12);
    assert!(results(&mut cluster, client).starts_with("-UNKNOWN"));
    cluster.unpause(requests(C, B));
    make_round_trips(&mut cluster, 15);
    assert_eq!(run(&mut cluster, A, "GET k"), "$-1");
}

#[test]
fn a_forwarded_transaction_does_not_commit_after_its_link_has_broken() {
    for is_hot in [false, true] {
        let mut cluster = cluster();
        if is_hot {
            let (shard, slot) = (cluster.shard(C), slot_of(b"b"));
            let now = shard.env.context.now.moment;
            shard.clients.hot_slots.update(slot, &[slot], now, now + HOT_TIME);
        }
        cluster.pause(replies(A, C));
        // The guess is 1, so only the true reply makes the script lock `a`.
        let script = "EVAL return(redis.call('INCRBY','k',2)==2)and(redis.call('INCR','a')) 2 a b";
        let client = begin(&mut cluster, B, script);
        settle(&mut cluster);
        assert_eq!(gauges(&mut cluster, C).hot_slots.get(), u64::from(is_hot));
        cluster.break_link(B, C);
        assert!(results(&mut cluster, client).starts_with("-UNKNOWN"));
        assert_eq!(run(&mut cluster, A, "GET a"), "$-1");
        cluster.resume(replies(A, C));
        wait_millis(&mut cluster, 200);
        assert_eq!(run(&mut cluster, A, "MGET a k"), "*2 $-1 $-1");
    }
}

#[test]
fn a_forwarded_script_that_can_no_longer_commit_is_not_retried() {
    let mut cluster = cluster();
    cluster.pause(requests(C, A));
    begin(&mut cluster, B, LONG);
    settle(&mut cluster);
    cluster.break_link(B, C);
    // The script's first call then conflicts with another transaction.
    cluster.pause(replies(A, B));
    run(&mut cluster, B, "<INCR k; INCR c>");
    cluster.resume(requests(C, A));
    settle(&mut cluster);
    cluster.resume(replies(A, B));
    wait_millis(&mut cluster, 200);
    let gauges = gauges(&mut cluster, C);
    assert_eq!((gauges.conflict_retries.get(), gauges.forwarded.get()), (1, 0));
    assert_eq!(gauges.rounds.get(), 2, "one for each of its two scripts");
}

#[test]
fn a_node_that_is_about_to_stop_sends_a_long_script_back() {
    let (mut cluster, client) = begin_long_script();
    cluster.shard(C).slots.scripts.timer.time_limit.max = Duration::from_millis(400);
    cluster.pause_pops(C, true);
    make_round_trips(&mut cluster, 20);
    assert!(cluster.may_exit(C));
    assert_eq!(
        [results(&mut cluster, client), run(&mut cluster, A, "GET k")],
        ["*2 :0 :1", "$2 30"]
    );
}

#[test]
fn a_sibling_shard_can_kill_a_forwarded_script_that_makes_no_call() {
    let mut cluster = cluster();
    cluster.shard(C).slots.scripts.timer.time_limit.max = Duration::from_hours(24);
    let scripts = cluster.shard(C).env.context.own_shared_counters().scripts.clone();
    let reply = std::thread::scope(|scope| {
        let script = scope.spawn(|| run(&mut cluster, B, "EVAL while\t1\tdo\tend 2 a b"));
        while !scripts.kill_for(B, ScriptKind::Eval) && !script.is_finished() {
            std::thread::yield_now();
        }
        script.join().unwrap()
    });
    assert!(reply.contains("killed"), "{reply}");
}

#[test]
fn a_monitor_at_the_node_of_the_client_sees_the_calls_of_a_script() {
    let mut cluster = cluster();
    let monitor = begin(&mut cluster, B, "MONITOR");
    wait_millis(&mut cluster, 100);
    assert_eq!(run(&mut cluster, B, TEN_CALLS), ":1");
    wait_millis(&mut cluster, 100);
    let lines = results(&mut cluster, monitor);
    assert_eq!(lines.matches("lua]").count(), 10, "{lines}");
}

#[test]
fn a_node_that_has_disabled_scripts_forwards_none() {
    let mut cluster = cluster();
    assert_eq!(run(&mut cluster, B, TEN_CALLS), ":1");
    cluster.shard(B).slots.scripts.timer.time_limit.max = Duration::ZERO;
    let reply = run(&mut cluster, B, TEN_CALLS);
    assert!(reply.starts_with('-'), "{reply}");
}
