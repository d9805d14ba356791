//! The rules of a parallel commit, with disks that finish an fsync only when a test says so.
//!
//! `B` coordinates. `C` leads the decision slot, that of `b`, and `A` leads the slot of `c`.

use std::time::Duration;

use piccolo_gossip::State::Alive;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::key_slot::slot_of;
use piccolo_wal::SyncPolicy;
use piccolo_wal::cluster_backup::message::Operation::{Cut, Hold, Read, Release};
use piccolo_wal::message::DiskStatus;

use super::backup;
use super::cluster::{A, B, C, Cluster, Connection, Pipe, replies, requests};
use super::messaging::{call, call_at, read, submit};
use crate::shard::replicas::system_keys::{for_each_system_entry, is_transaction_key};
use crate::shard::testing::add_wal;
use crate::simulation::Switches;

const ALL: &[NodeId] = &[A, B, C];
const INCREMENTS: &[&str] = &["INCR b", "INCR c"];
const COMMITTED: &str = "*2 :1 :1";
const BOTH_ONCE: &str = "*2 $1 1 $1 1";

const TICK: Duration = Duration::from_millis(50);
/// Slots try to finish a transaction themselves, but locks do not expire yet.
const UNTIL_RECOVERY: Duration = Duration::from_millis(700);
/// Locks expire and a recovery notices, but requests do not time out yet.
const UNTIL_LOCKS_EXPIRE: Duration = Duration::from_secs(4);
const UNTIL_REQUESTS_TIME_OUT: Duration = Duration::from_secs(7);

fn cluster(disks: &[NodeId], sync: SyncPolicy) -> Cluster {
    let mut cluster = super::transactions::cluster();
    cluster.create_slot(A, slot_of(b"c"));
    for &node in disks {
        cluster.set_states(node, [Alive; 3]);
        let shard = cluster.shard(node);
        add_wal(shard, sync, ClusterId(7), 64 << 20);
        shard.slots.feed.disk.as_mut().unwrap().replay = None;
    }
    for key in ["a", "b", "c", "k"] {
        call_at(&mut cluster, C, &format!("SET {key} 0"));
    }
    wait(&mut cluster, TICK * 2, disks);
    cluster
}

fn everysec() -> Cluster {
    cluster(ALL, SyncPolicy::EverySecond)
}

/// Finishes one fsync at each of the nodes.
fn fsync(cluster: &mut Cluster, nodes: &[NodeId]) {
    for &node in nodes {
        while let Some(block) = cluster.shard(node).take_block(false) {
            cluster.shard(node).on_disk_status(DiskStatus::synced_through(&block));
        }
    }
    settle(cluster);
}

/// A node can take a few turns before it sends anything.
fn settle(cluster: &mut Cluster) {
    (0..3).for_each(|_| cluster.run());
}

/// Lets time pass, in which only the `disks` of these nodes work.
fn wait(cluster: &mut Cluster, time: Duration, disks: &[NodeId]) {
    for _ in 0..time.as_millis() / TICK.as_millis() {
        cluster.wait(TICK);
        fsync(cluster, disks);
    }
}

fn exec(cluster: &mut Cluster, node: NodeId, lines: &[&str]) -> Connection {
    let client = cluster.client(node);
    for line in [&["MULTI"], lines].concat() {
        call(cluster, client, line);
    }
    submit(cluster, client, "EXEC");
    settle(cluster);
    client
}

/// Runs a transaction, and pauses a pipe just before `Stage` is sent.
fn exec_and_pause(cluster: &mut Cluster, lines: &[&str], pipe: Pipe) -> Connection {
    let answers = [replies(A, B), replies(C, B)];
    for pipe in answers {
        cluster.pause(pipe);
    }
    let client = exec(cluster, B, lines);
    for pipe in answers {
        cluster.deliver_one(pipe);
        cluster.unpause(pipe);
    }
    cluster.pause(pipe);
    settle(cluster);
    client
}

/// The kinds of records that a node stores for transactions.
fn stored(cluster: &mut Cluster, node: NodeId) -> String {
    let (shard, mut kinds) = (cluster.shard(node), Vec::new());
    for slot in &shard.slots.local_slots {
        for_each_system_entry(&slot.table, &shard.env.context.hasher, |entry| {
            if is_transaction_key(entry.key) {
                kinds.extend(entry.key.split(|it| *it == b':').next().map(<[u8]>::to_vec));
            }
        });
    }
    kinds.sort();
    kinds.dedup();
    String::from_utf8(kinds.join(&b' ')).unwrap()
}

/// What readers of `b` and `c` get at their leaders: nothing while the key is locked.
fn visible(cluster: &mut Cluster) -> [String; 2] {
    [call_at(cluster, C, "GET b"), call_at(cluster, A, "GET c")]
}

/// Lets the transaction end, and returns the values of `b` and `c`.
fn outcome(cluster: &mut Cluster) -> String {
    wait(cluster, UNTIL_RECOVERY * 2, ALL);
    assert_eq!([A, B, C].map(|node| stored(cluster, node)), [""; 3]);
    call_at(cluster, C, "MGET b c")
}

#[test]
fn the_reply_waits_until_every_intent_is_committed() {
    // The slot of `k` decides only with `a`.
    for other in ["INCR a", "INCR b"] {
        let cluster = &mut cluster(&[A, C], SyncPolicy::EverySecond);
        cluster.pause(requests(A, B));
        let client = exec(cluster, C, &["INCR k", other]);
        assert_eq!(read(cluster, client), "");
        cluster.resume(requests(A, B));
        assert_eq!(read(cluster, client), COMMITTED);
    }
}

#[test]
fn with_sync_always_the_reply_waits_for_one_fsync_in_each_slot() {
    for disks in [[A, C], [C, A]] {
        let cluster = &mut cluster(ALL, SyncPolicy::Always);
        let client = exec(cluster, B, INCREMENTS);
        for disk in disks {
            assert_eq!(read(cluster, client), "");
            fsync(cluster, &[disk]);
        }
        assert_eq!(read(cluster, client), COMMITTED);
    }
}

#[test]
fn the_decision_waits_until_the_other_intents_are_durable() {
    let cluster = &mut everysec();
    let client = exec(cluster, B, INCREMENTS);
    assert_eq!(read(cluster, client), COMMITTED);
    wait(cluster, UNTIL_RECOVERY, &[C]);
    assert_eq!(stored(cluster, C), "intent staged");
    assert_eq!(visible(cluster), ["", ""]);
    assert_eq!(outcome(cluster), BOTH_ONCE);
}

#[test]
fn recovery_commits_only_once_the_values_that_were_read_are_durable() {
    let cluster = &mut everysec();
    assert_eq!(call_at(cluster, A, "SET c 7"), "+OK");
    exec_and_pause(cluster, &["INCR b", "INCR a", "GET c"], replies(A, B));
    wait(cluster, UNTIL_RECOVERY, &[C]);
    assert_eq!(visible(cluster), ["", "$1 7"]);
    assert_eq!(outcome(cluster), "*2 $1 1 $1 7");
}

#[test]
fn a_new_leader_of_a_slot_that_was_only_read_knows_its_vote() {
    let cluster = &mut cluster(&[C], SyncPolicy::EverySecond);
    let client = exec(cluster, C, &["INCR b", "INCR c", "GET k"]);
    assert_eq!(read(cluster, client), "*3 :1 :1 $1 0");
    cluster.transfer(A, B);
    wait(cluster, UNTIL_RECOVERY, &[]);
    assert_eq!(outcome(cluster), BOTH_ONCE);
}

#[test]
fn a_stage_that_arrives_after_recovery_has_aborted_is_refused() {
    let cluster = &mut everysec();
    let client = exec_and_pause(cluster, INCREMENTS, requests(B, A));
    wait(cluster, UNTIL_LOCKS_EXPIRE, ALL);
    assert_eq!(visible(cluster), ["$1 0", "$1 0"]);
    cluster.resume(requests(B, A));
    assert_eq!(outcome(cluster), BOTH_ONCE);
    assert_eq!(read(cluster, client), COMMITTED);
}

#[test]
fn recovery_waits_for_a_slot_that_has_locks_but_no_intent_yet() {
    let cluster = &mut everysec();
    let client = exec_and_pause(cluster, INCREMENTS, requests(B, A));
    wait(cluster, UNTIL_RECOVERY, ALL);
    assert_eq!(visible(cluster), ["", ""]);
    cluster.resume(requests(B, A));
    assert_eq!(read(cluster, client), COMMITTED);
    assert_eq!(outcome(cluster), BOTH_ONCE);
}

#[test]
fn nobody_aborts_an_answered_transaction_while_a_slot_is_unreachable() {
    let cluster = &mut everysec();
    let client = exec(cluster, B, INCREMENTS);
    assert_eq!(read(cluster, client), COMMITTED);
    cluster.pause(replies(A, B));
    cluster.pause(replies(A, C));
    wait(cluster, UNTIL_REQUESTS_TIME_OUT, ALL);
    assert_eq!(stored(cluster, C), "intent staged");
    cluster.finish(client);
    assert_eq!(outcome(cluster), BOTH_ONCE);
}

#[test]
fn an_abort_is_durable_in_the_decision_slot_before_any_other_intent_is_deleted() {
    let cluster = &mut everysec();
    let client = exec_and_pause(cluster, INCREMENTS, replies(A, B));
    cluster.break_link(B, A);
    wait(cluster, UNTIL_RECOVERY, &[A]);
    assert_eq!([C, A].map(|node| stored(cluster, node)), ["", "intent"]);
    assert_eq!(read(cluster, client), "");
    assert_eq!(outcome(cluster), BOTH_ONCE);
    assert_eq!(read(cluster, client), COMMITTED);
}

#[test]
fn a_transaction_that_recovery_has_committed_and_forgotten_does_not_run_again() {
    for node in [A, C] {
        let cluster = &mut everysec();
        let client = exec_and_pause(cluster, INCREMENTS, replies(node, B));
        assert_eq!(outcome(cluster), BOTH_ONCE);
        cluster.break_link(B, node);
        assert_eq!(outcome(cluster), BOTH_ONCE);
        let reply = read(cluster, client);
        assert!(reply.starts_with("-UNKNOWN"), "{reply}");
    }
}

#[test]
fn a_coordinator_that_cancels_too_late_reports_the_commit() {
    let cluster = &mut everysec();
    let client = exec_and_pause(cluster, INCREMENTS, replies(A, B));
    wait(cluster, UNTIL_RECOVERY, &[A]);
    cluster.break_link(B, A);
    assert_eq!(read(cluster, client), "", "the decision is not durable");
    assert_eq!(outcome(cluster), BOTH_ONCE);
    assert_eq!(read(cluster, client), COMMITTED);
}

#[test]
fn a_hold_waits_for_a_staged_transaction_and_lets_it_finish() {
    let cluster = &mut everysec();
    backup::request(cluster, "b", Read);
    let client = exec(cluster, B, INCREMENTS);
    assert_eq!(read(cluster, client), COMMITTED);
    assert_eq!(backup::request(cluster, "b", Hold).pending, 1);
    wait(cluster, TICK * 6, ALL);
    assert_eq!(backup::request(cluster, "b", Hold).pending, 0);
    assert!(!backup::request(cluster, "b", Cut).bytes.is_empty());
}

#[test]
fn a_hold_waits_only_for_fsyncs_and_for_no_postponed_step() {
    let cluster = &mut everysec();
    let at_both_leaders = |cluster: &mut Cluster, operation| {
        ["b", "k"].map(|key| backup::request(cluster, key, operation).pending)
    };
    at_both_leaders(cluster, Read);
    exec(cluster, A, &["INCR k", "INCR a"]);
    fsync(cluster, ALL);
    assert_eq!(at_both_leaders(cluster, Hold), [0, 1]);
    (0..3).for_each(|_| fsync(cluster, ALL));
    assert_eq!(at_both_leaders(cluster, Hold), [0, 0]);
}

#[test]
fn a_hold_delays_staging_and_so_the_reply() {
    let cluster = &mut everysec();
    for operation in [Read, Hold] {
        backup::request(cluster, "b", operation);
    }
    let client = exec(cluster, B, INCREMENTS);
    assert_eq!([read(cluster, client), stored(cluster, C)], ["", ""]);
    backup::request(cluster, "b", Release);
    settle(cluster);
    assert_eq!(read(cluster, client), COMMITTED);
}

#[test]
fn the_keys_are_unlocked_after_one_fsync_in_each_slot_and_no_sooner() {
    let cluster = &mut everysec();
    exec(cluster, B, INCREMENTS);
    for disk in [A, C] {
        assert_eq!(visible(cluster), ["", ""]);
        fsync(cluster, &[disk]);
    }
    assert_eq!(visible(cluster), ["$1 1", "$1 1"]);
}

#[test]
fn recovery_commits_a_transaction_that_one_slot_has_installed() {
    let cluster = &mut everysec();
    exec(cluster, B, INCREMENTS);
    cluster.pause(requests(B, C));
    fsync(cluster, ALL);
    assert_eq!(visible(cluster), ["", "$1 1"]);
    assert_eq!(call_at(cluster, A, "INCR c"), ":2");
    assert_eq!(outcome(cluster), "*2 $1 1 $1 2");
}

/// Until the decision is durable, a power cut would let the coordinator's `Cancel` succeed.
#[test]
fn recovery_installs_nothing() {
    let cluster = &mut everysec();
    exec_and_pause(cluster, INCREMENTS, replies(A, B));
    wait(cluster, TICK * 4, ALL);
    wait(cluster, UNTIL_RECOVERY, &[A]);
    assert_eq!(stored(cluster, C), "decision");
    assert_eq!(visible(cluster), ["$1 1", ""]);
    assert_eq!(outcome(cluster), BOTH_ONCE);
}

#[test]
fn a_transaction_waits_for_an_answered_one_without_a_conflict() {
    let cluster = &mut everysec();
    let clients = [(); 2].map(|()| exec(cluster, B, INCREMENTS));
    fsync(cluster, ALL);
    assert_eq!(clients.map(|client| read(cluster, client)), [COMMITTED, "*2 :2 :2"]);
    let gauges = &cluster.shard(B).env.context.own_shared_counters().transactions;
    assert_eq!(gauges.conflict_retries.get(), 0);
}

#[test]
fn a_stopping_node_finishes_the_transactions_that_it_has_answered() {
    let cluster = &mut everysec();
    let client = exec(cluster, B, INCREMENTS);
    assert_eq!(read(cluster, client), COMMITTED);
    cluster.disconnect(client);
    settle(cluster);
    assert!(!cluster.may_exit(B));
    wait(cluster, TICK * 6, ALL);
    assert!(cluster.may_exit(B));
}

/// Expects the fsync of the intent and then that of the decision, both before the reply.
fn commit_serially(cluster: &mut Cluster, lines: &[&str]) -> String {
    let client = exec(cluster, B, lines);
    for (disk, records) in [(A, ["intent", ""]), (C, ["intent", "decision"])] {
        assert_eq!([A, C].map(|node| stored(cluster, node)), records);
        assert_eq!(read(cluster, client), "");
        fsync(cluster, &[disk]);
    }
    read(cluster, client)
}

#[test]
fn a_serial_commit_waits_for_the_intent_and_then_for_the_decision() {
    let cluster = &mut everysec();
    cluster.set_switches(Switches::NO_PARALLEL_COMMIT);
    assert_eq!(commit_serially(cluster, INCREMENTS), COMMITTED);
    assert_eq!(outcome(cluster), BOTH_ONCE);
}

/// A power cut would restore the intent, which counts as aborted if there is no decision.
#[test]
fn a_decision_stays_until_the_applied_intents_are_durable() {
    let cluster = &mut everysec();
    cluster.set_switches(Switches::NO_PARALLEL_COMMIT);
    assert_eq!(commit_serially(cluster, INCREMENTS), COMMITTED);
    wait(cluster, UNTIL_REQUESTS_TIME_OUT, &[C]);
    assert_eq!(stored(cluster, C), "decision");
    assert_eq!(outcome(cluster), BOTH_ONCE);
}

#[test]
fn a_commit_is_serial_if_the_decision_slot_declines_a_large_intent() {
    let cluster = &mut everysec();
    let set = format!("SET {{b}}large {}", "v".repeat(1 << 20));
    let lines = [&set, "INCR b", "INCR c", "EXISTS d"];
    cluster.create_slot(A, slot_of(b"d"));
    assert_eq!(commit_serially(cluster, &lines), "*4 +OK :1 :1 :0");
    assert_eq!(outcome(cluster), BOTH_ONCE);
}

#[test]
fn a_decision_shares_the_fsync_of_the_next_transaction() {
    let cluster = &mut everysec();
    exec(cluster, A, &["INCR k", "INCR a"]);
    fsync(cluster, ALL);
    assert_eq!(stored(cluster, A), "decision");
    for node in ALL {
        let mut blocks = std::iter::from_fn(|| cluster.shard(*node).take_block(false));
        assert!(blocks.all(|block| !block.is_urgent()));
    }
    exec(cluster, A, &["INCR k", "INCR c"]);
    fsync(cluster, ALL);
    cluster.wait(TICK);
    assert_eq!(stored(cluster, C), "");
}

#[test]
fn the_other_intents_stay_until_a_postponed_decision_is_durable() {
    let cluster = &mut everysec();
    exec(cluster, A, &["INCR k", "INCR a"]);
    fsync(cluster, ALL);
    wait(cluster, TICK * 4, &[]);
    assert_eq!([A, C].map(|node| stored(cluster, node)), ["decision", "intent"]);
}

#[test]
fn a_handover_does_not_confirm_a_decision_whose_fsync_was_postponed() {
    let mut cluster = everysec();
    let client = exec(&mut cluster, A, &["INCR k", "INCR a"]);
    fsync(&mut cluster, ALL);
    assert_eq!(read(&mut cluster, client), COMMITTED);
    assert_eq!(stored(&mut cluster, A), "decision");
    cluster.step(A, piccolo_ring::group::Step::Transfer(B));
    assert!(!cluster.group(A).serves());
    // An `Apply` that the answer caused would be postponed too.
    wait(&mut cluster, TICK * 3, &[A]);
    assert_eq!(stored(&mut cluster, C), "intent");
    outcome(&mut cluster);
    assert_eq!(call_at(&mut cluster, C, "MGET k a"), BOTH_ONCE);
}
