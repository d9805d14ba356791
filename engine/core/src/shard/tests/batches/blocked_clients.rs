//! Blocked clients that pop between the members of a batch.

use super::hot_slot::{counts, run_all, submit_all};
use super::scripts::{aborted_script, script};
use super::{begin, cluster, gauges, results, run, settle, wait_millis};
use crate::shard::replicas::system_keys::for_each_system_entry;
use crate::shard::tests::cluster::{A, B, C, Cluster, Connection, replies, requests};

const JOB: &str = "*2 $1 k $3 job";

/// A cluster in which a client of `B` is blocked.
fn with_waiter(line: &str) -> (Cluster, Connection) {
    let mut cluster = cluster();
    let waiter = begin(&mut cluster, B, line);
    settle(&mut cluster);
    (cluster, waiter)
}

/// Starts a batch that pushes to `k`, and whose second member waits for `C`.
fn stall_after_pop(cluster: &mut Cluster) -> Connection {
    cluster.pause(requests(A, C));
    let [_, last] = submit_all(cluster, [&script("RPUSH k job"), &script("LLEN k, INCR a")]);
    settle(cluster);
    last
}

#[test]
fn blocked_clients_pop_in_their_order_within_one_batch() {
    let mut cluster = cluster();
    let waiters = [
        (B, "BLPOP k 0"),
        (A, "BLMPOP 0 1 k RIGHT COUNT 2"),
        (C, "BRPOP k 0"),
        (C, "BZPOPMIN d 0"),
    ]
    .map(|(node, line)| {
        let waiter = begin(&mut cluster, node, line);
        wait_millis(&mut cluster, 50);
        waiter
    });
    let members = ["RPUSH k 1 2 3", "RPUSH k 4 5, ZADD d 7 m", "LPOP k, ZCARD d"].map(script);
    let replies = run_all(&mut cluster, members.each_ref().map(String::as_str));
    assert_eq!(replies, ["*1 :3", "*2 :2 :1", "*2 $1 4 :0"]);
    assert_eq!(
        waiters.map(|it| results(&mut cluster, it)),
        ["*2 $1 k $1 1", "*2 $1 k *2 $1 3 $1 2", "*2 $1 k $1 5", "*3 $1 d $1 m $1 7"]
    );
    assert_eq!((&run(&mut cluster, A, "EXISTS k d")[..], counts(&mut cluster)), (":0", (1, 3)));
}

#[test]
fn a_pop_in_a_batch_is_answered_after_the_commit() {
    let (mut cluster, waiter) = with_waiter("BLPOP k 0");
    let last = stall_after_pop(&mut cluster);
    assert_eq!(results(&mut cluster, waiter), "");
    cluster.unpause(requests(A, C));
    settle(&mut cluster);
    assert_eq!([waiter, last].map(|it| results(&mut cluster, it)), [JOB, "*2 :0 :1"]);
}

#[test]
fn a_pop_in_a_batch_is_undone_if_its_client_has_gone() {
    let (mut cluster, waiter) = with_waiter("BLPOP k 0");
    let last = stall_after_pop(&mut cluster);
    cluster.disconnect(waiter);
    cluster.unpause(requests(A, C));
    wait_millis(&mut cluster, 200);
    assert_eq!(results(&mut cluster, last), "*2 :0 :1");
    assert_eq!(run(&mut cluster, A, "LRANGE k 0 -1"), "*1 $3 job");
}

#[test]
fn a_client_keeps_its_turn_if_the_batch_of_its_pop_aborts() {
    let (mut cluster, waiter) = with_waiter("BLPOP {k}l 0");
    let [push, pop] = ["RPUSH {k}l job", "LPOP {k}l"].map(script);
    let [push, pop, _] = run_all(&mut cluster, [&push, &pop, &aborted_script()]);
    assert_eq!(
        [push, pop, results(&mut cluster, waiter)],
        ["*1 :1", "*1 $-1", "*2 $4 {k}l $3 job"]
    );
}

#[test]
fn a_batch_ends_for_a_client_that_cannot_pop_in_it() {
    let long = "'..string.rep('x',70000)..'job";
    for (line, job) in [("BLPOP k {k}2 0", "job"), ("BRPOPLPUSH k k 0", "job"), ("BLPOP k 0", long)]
    {
        let (mut cluster, waiter) = with_waiter(line);
        run_all(&mut cluster, [&script(&format!("RPUSH k {job}")), &script("DEL k")]);
        assert!(results(&mut cluster, waiter).ends_with("job"), "{line}");
        assert_eq!(counts(&mut cluster), (0, 0), "{line}");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_pop_in_a_batch_happens_once_whenever_its_leader_or_link_changes() {
    for (rounds, changes_leader) in (0..24).flat_map(|it| [(it, false), (it, true)]) {
        let (mut cluster, waiter) = with_waiter("BLPOP k 0");
        let members = ["RPUSH k job, INCR b", "RPUSH k job, INCR a"].map(script);
        submit_all(&mut cluster, [&members[0], &members[1]]);
        for _ in 0..rounds {
            cluster.run_round();
        }
        if changes_leader {
            cluster.transfer(A, B);
        } else {
            cluster.break_link(B, A);
        }
        wait_millis(&mut cluster, 1500);
        let outcome = [results(&mut cluster, waiter), run(&mut cluster, C, "LLEN k; MGET a b")];
        assert_eq!(outcome, [JOB, ":1 *2 $1 1 $1 1"], "{rounds} rounds, {changes_leader}");
    }
}

#[test]
fn a_client_keeps_its_turn_if_the_batch_of_its_pop_aborts_late() {
    let (mut cluster, waiter) = with_waiter("BLPOP k 0");
    cluster.pause(requests(A, C));
    let [push, pop] = ["RPUSH k job", "LPOP k"].map(script);
    submit_all(&mut cluster, [&push, &pop, &aborted_script()]);
    wait_millis(&mut cluster, 400);
    cluster.pause(requests(B, A));
    cluster.unpause(requests(A, C));
    settle(&mut cluster);
    cluster.unpause(requests(B, A));
    settle(&mut cluster);
    assert_eq!(results(&mut cluster, waiter), JOB);
}

#[test]
fn the_receipt_of_a_pop_in_a_batch_is_freed_soon() {
    let (mut cluster, waiter) = with_waiter("BLPOP k 0");
    run_all(&mut cluster, [&script("RPUSH k job"), &script("INCR a")]);
    assert_eq!(results(&mut cluster, waiter), JOB);
    for expected in [1, 0] {
        let (shard, mut count) = (cluster.shard(A), 0);
        for slot in &shard.slots.local_slots {
            for_each_system_entry(&slot.table, &shard.env.context.hasher, |entry| {
                count += usize::from(entry.value.ends_with(b"job\r\n"));
            });
        }
        assert_eq!(count, expected);
        wait_millis(&mut cluster, 2500);
    }
}

#[test]
fn a_batch_does_not_conflict_with_a_client_that_has_popped_in_it() {
    let (mut cluster, _) = with_waiter("BLPOP d 0");
    run_all(&mut cluster, [&script("RPUSH d job"), &script("EXISTS d {d}2")]);
    assert_eq!((gauges(&mut cluster, A).conflict_retries.get(), counts(&mut cluster)), (0, (1, 2)));
}

#[test]
fn a_batch_does_not_wait_for_a_woken_client_that_has_gone() {
    let (mut cluster, waiter) = with_waiter("BLPOP k 0");
    cluster.pause(replies(A, B));
    let [_, pop] = submit_all(&mut cluster, [&script("RPUSH k job"), &script("LPOP k")]);
    settle(&mut cluster);
    cluster.disconnect(waiter);
    settle(&mut cluster);
    cluster.unpause(replies(A, B));
    settle(&mut cluster);
    assert_eq!(results(&mut cluster, pop), "*1 $3 job");
}
