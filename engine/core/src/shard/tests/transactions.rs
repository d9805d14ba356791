//! Transactions across slots and nodes, with a fault at every step.

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::key_slot::slot_of;
use piccolo_wal::SyncPolicy;
use piccolo_wal::message::DiskStatus;

use super::cluster::{A, B, C, Cluster, Connection, replies, requests};
use super::messaging::{call, call_at, read, submit};
use crate::shard::features::transactions::leader::locks::Locks;
use crate::shard::testing::add_wal;
use crate::simulation::Switches;

/// More rounds than any transaction here takes.
const ROUNDS: usize = 24;
const TICK: Duration = Duration::from_millis(50);

/// The features to disable for the parallel commit, and for the serial one.
pub(super) const BOTH_COMMITS: [Switches; 2] = [Switches::NONE, Switches::NO_PARALLEL_COMMIT];

/// Keys whose slots are below and above that of `k`, so that `k` is once prepared and once decides.
const OTHER_KEYS: [&str; 2] = ["b", "a"];

/// `A` leads the slot of `k`, with the follower `B`. `C` alone has the slots of the other keys.
pub(super) fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    for node in [A, B, C] {
        cluster.shard(node).maintenance.postpone_census();
    }
    assert!(OTHER_KEYS.map(|key| slot_of(key.as_bytes()) < slot_of(b"k")) == [true, false]);
    for key in &OTHER_KEYS {
        cluster.create_slot(C, slot_of(key.as_bytes()));
    }
    cluster.run();
    cluster
}

/// A cluster for each kind of commit, each other key, and each number of rounds.
fn cases() -> impl Iterator<Item = (Cluster, &'static str, usize)> {
    let kinds = BOTH_COMMITS.into_iter().flat_map(|it| OTHER_KEYS.map(|other| (it, other)));
    kinds.flat_map(|(switches, other)| {
        (0..ROUNDS).map(move |rounds| {
            println!("{switches:?}, {other}, {rounds} rounds");
            let mut cluster = cluster();
            cluster.set_switches(switches);
            (cluster, other, rounds)
        })
    })
}

/// Submits an increment of both keys, and runs for some rounds.
pub(super) fn begin_increments(
    cluster: &mut Cluster,
    node: NodeId,
    other: &str,
    rounds: usize,
) -> Connection {
    let client = cluster.client(node);
    for line in ["MULTI", "INCR k", &format!("INCR {other}")] {
        call(cluster, client, line);
    }
    submit(cluster, client, "EXEC");
    (0..rounds).for_each(|_| _ = cluster.run_round());
    client
}

fn has_locks(cluster: &mut Cluster) -> bool {
    [A, B, C]
        .into_iter()
        .any(|node| cluster.shard(node).slots.local_slots.iter().any(|slot| slot.locks().is_some()))
}

/// Calls `fault` after each number of rounds of a transaction at `node`. Both keys must then have
/// been incremented once or not at all, as the reply says, and nothing may be left of the
/// transaction.
fn with_a_fault_at_every_step(node: NodeId, fault: impl Fn(&mut Cluster, Connection)) {
    println!("at {node:?}");
    for (mut cluster, other, rounds) in cases() {
        let client = begin_increments(&mut cluster, node, other, 0);
        let idle_rounds =
            (0..rounds).fold(0, |idle, _| if cluster.run_round() { 0 } else { idle + 1 });
        // An earlier case has had its fault after the end of the transaction.
        if idle_rounds > 1 && !has_locks(&mut cluster) {
            continue;
        }
        fault(&mut cluster, client);
        (0..80).for_each(|_| cluster.wait(TICK));
        let reply = read(&mut cluster, client);
        let values = [other, "k"].map(|key| call_at(&mut cluster, C, &format!("GET {key}")));
        assert_eq!(values[0], values[1]);
        match &reply[..reply.len().min(8)] {
            "*2 :1 :1" => assert_eq!(values[0], "$1 1"),
            "" | "-UNKNOWN" => assert!(["$1 1", "$-1"].contains(&&values[0][..]), "{values:?}"),
            _ => panic!("{reply}"),
        }
        assert!(!has_locks(&mut cluster));
        for node in [A, B, C] {
            let slots = &cluster.shard(node).slots.local_slots;
            let mut tables = slots.iter().flat_map(|slot| slot.table.iter());
            assert!(tables.all(|(database, _)| database != Database::SYSTEM));
        }
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_transaction_is_atomic_if_a_leader_changes_at_any_step() {
    for node in [A, C] {
        with_a_fault_at_every_step(node, |cluster, _| cluster.transfer(A, B));
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_transaction_is_atomic_if_a_link_breaks_at_any_step() {
    for (from, to) in [(B, A), (B, C), (C, A), (A, C)] {
        with_a_fault_at_every_step(from, |cluster, _| cluster.break_link(from, to));
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_transaction_is_atomic_if_an_answer_is_lost_and_another_node_leads() {
    with_a_fault_at_every_step(C, |cluster, _| {
        cluster.pause(replies(A, C));
        cluster.run();
        cluster.transfer(A, B);
        cluster.break_link(C, A);
    });
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_transaction_is_atomic_if_its_client_disconnects_at_any_step() {
    with_a_fault_at_every_step(B, Cluster::disconnect);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn the_slots_finish_a_transaction_whose_coordinator_stalls_at_any_step() {
    with_a_fault_at_every_step(B, |cluster, _| {
        let pipes = [requests(B, C), replies(C, B), replies(A, B)];
        for pipe in pipes {
            cluster.pause(pipe);
        }
        (0..80).for_each(|_| cluster.wait(TICK));
        assert!(cluster.shard(C).slots.local_slots.iter().all(|slot| slot.locks().is_none()));
        for pipe in pipes {
            cluster.resume(pipe);
        }
    });
}

/// The pause is long enough for a prepared slot to ask for the decision, and too short for locks to
/// time out.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_transaction_is_atomic_if_its_coordinator_pauses_briefly_at_any_step() {
    with_a_fault_at_every_step(B, |cluster, _| {
        let pipes = [replies(C, B), replies(A, B)];
        for pipe in pipes {
            cluster.pause(pipe);
        }
        (0..20).for_each(|_| cluster.wait(TICK));
        for pipe in pipes {
            cluster.resume(pipe);
        }
    });
}

#[test]
fn a_transaction_commits_if_its_intent_takes_longer_than_locks_and_requests_last() {
    for switches in BOTH_COMMITS {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        let client = cluster.client(C);
        for line in ["MULTI", "INCR b", "INCR k"] {
            call(&mut cluster, client, line);
        }
        add_wal(cluster.shard(A), SyncPolicy::Always, ClusterId(7), 64 << 20);
        cluster.shard(A).slots.feed.disk.as_mut().unwrap().replay = None;
        // Each write is a block, and the disk takes two blocks a second.
        (0..16).for_each(|_| _ = call_at(&mut cluster, A, "INCR {k}earlier"));
        submit(&mut cluster, client, "EXEC");
        for half_seconds in 0..20 {
            assert!(half_seconds > 16 || read(&mut cluster, client).is_empty());
            call_at(&mut cluster, A, "INCR {k}later");
            (0..10).for_each(|_| cluster.wait(TICK));
            if let Some(block) = cluster.shard(A).take_block(false) {
                cluster.shard(A).on_disk_status(DiskStatus::synced_through(&block));
            }
        }
        assert_eq!(read(&mut cluster, client), "*2 :1 :1");
    }
}

#[test]
fn a_transaction_waits_for_the_fsync_of_a_follower_and_a_plain_write_does_not() {
    for switches in BOTH_COMMITS {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        add_wal(cluster.shard(B), SyncPolicy::EverySecond, ClusterId(7), 64 << 20);
        cluster.shard(B).slots.feed.disk.as_mut().unwrap().replay = None;
        let fsync = |cluster: &mut Cluster| {
            while let Some(block) = cluster.shard(B).take_block(false) {
                cluster.shard(B).on_disk_status(DiskStatus::synced_through(&block));
                cluster.run();
            }
        };
        call_at(&mut cluster, A, "INCR k");
        fsync(&mut cluster);
        assert_eq!(call_at(&mut cluster, A, "INCR k"), ":2");
        let client = begin_increments(&mut cluster, C, "b", ROUNDS);
        assert_eq!(read(&mut cluster, client), "");
        fsync(&mut cluster);
        assert_eq!(read(&mut cluster, client), "*2 :3 :1");
    }
}

#[test]
fn a_late_copy_of_a_step_does_not_let_an_aborted_attempt_commit() {
    for switches in BOTH_COMMITS {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        cluster.pause(requests(B, C));
        let client = begin_increments(&mut cluster, B, "b", ROUNDS);
        cluster.pause(replies(A, B));
        let (old_link, late_step) = cluster.abandon_link(B, C);
        // The locks of `b` time out, and the slot of `k` deletes any intent.
        (0..80).for_each(|_| cluster.wait(TICK));
        cluster.receive(old_link, &late_step);
        cluster.run();
        cluster.resume(replies(A, B));
        (0..80).for_each(|_| cluster.wait(TICK));
        assert_eq!(read(&mut cluster, client), "*2 :1 :1");
        assert_eq!(
            ["b", "k"].map(|key| call_at(&mut cluster, C, &format!("GET {key}"))),
            ["$1 1"; 2]
        );
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn no_reader_sees_half_of_a_transaction() {
    for reads_k_first in [false, true] {
        for (mut cluster, other, rounds) in cases() {
            let (first, second) = if reads_k_first { ("k", other) } else { (other, "k") };
            begin_increments(&mut cluster, B, other, rounds);
            cluster.pause(replies(C, B));
            cluster.pause(replies(A, B));
            let reader = cluster.client(C);
            let first = call(&mut cluster, reader, &format!("GET {first}"));
            let second = call(&mut cluster, reader, &format!("GET {second}"));
            assert!(first != "$1 1" || second != "$-1", "{other}, {rounds} rounds");
        }
    }
}

#[test]
fn a_write_to_a_locked_key_is_not_lost() {
    for (mut cluster, other, rounds) in cases() {
        begin_increments(&mut cluster, B, other, rounds);
        let [rival, writer] = [begin_increments(&mut cluster, A, other, 0), cluster.client(C)];
        call(&mut cluster, writer, "INCR k");
        (0..4).for_each(|_| cluster.wait(TICK));
        assert!(read(&mut cluster, rival).starts_with("*2"));
        assert_eq!(call_at(&mut cluster, C, &format!("MGET k {other}")), "*2 $1 3 $1 2");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_transaction_waits_for_a_stalled_one_with_the_same_keys() {
    for (mut cluster, other, rounds) in cases() {
        let stalled = begin_increments(&mut cluster, B, other, rounds);
        let pipes = [replies(A, B), replies(C, B)];
        for pipe in pipes {
            cluster.pause(pipe);
        }
        let rival = begin_increments(&mut cluster, C, other, ROUNDS);
        for pipe in pipes {
            cluster.resume(pipe);
        }
        (0..4).for_each(|_| cluster.wait(TICK));
        let mut counts = [stalled, rival].map(|client| read(&mut cluster, client));
        counts.sort();
        assert_eq!(counts, ["*2 :1 :1", "*2 :2 :2"], "{other}, {rounds} rounds");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_locked_key_does_not_expire_under_its_transaction() {
    for rounds in 0..ROUNDS {
        let mut cluster = cluster();
        call_at(&mut cluster, A, "RPUSH k x");
        call_at(&mut cluster, A, "PEXPIRE k 100");
        let client = cluster.client(C);
        for line in ["MULTI", "RPUSH k y", "PERSIST k", "SET b 1"] {
            call(&mut cluster, client, line);
        }
        submit(&mut cluster, client, "EXEC");
        (0..rounds).for_each(|_| _ = cluster.run_round());
        cluster.pause(replies(A, C));
        cluster.advance_wall_clock(Duration::from_millis(200));
        (0..4).for_each(|_| cluster.wait(TICK));
        cluster.resume(replies(A, C));
        let length = read(&mut cluster, client)[3..5].to_owned();
        assert_eq!(call_at(&mut cluster, A, "LLEN k"), length, "{rounds} rounds");
    }
}

#[test]
fn the_waiting_transactions_of_a_node_that_has_left_lock_nothing() {
    let mut cluster = cluster();
    cluster.set_switches(Switches::NO_BATCHES);
    cluster.pause(replies(C, A));
    begin_increments(&mut cluster, A, "a", ROUNDS);
    for _ in 0..5 {
        begin_increments(&mut cluster, B, "a", ROUNDS);
    }
    cluster.pause(replies(C, B));
    cluster.remove_peer(C, B);
    cluster.resume(replies(C, A));
    let reader = cluster.client(C);
    assert_eq!(call(&mut cluster, reader, "GET a"), "$1 1");
}

#[test]
fn a_command_on_a_key_that_stays_locked_gets_busy_and_changes_nothing() {
    for switches in BOTH_COMMITS {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        let client = begin_increments(&mut cluster, B, "b", 0);
        let has_intent = |cluster: &mut Cluster| {
            let locks = cluster.shard(A).slots.local_slots.iter().filter_map(Locks::of);
            locks.flat_map(|locks| &locks.holders).any(|holder| holder.decision_slot.is_some())
        };
        assert!((0..ROUNDS).any(|_| cluster.run_round() && has_intent(&mut cluster)));
        let pipes = [requests(C, A), replies(C, A), replies(C, B)];
        for pipe in pipes {
            cluster.pause(pipe);
        }
        let writer = cluster.client(A);
        submit(&mut cluster, writer, "INCRBY k 10");
        (0..105).for_each(|_| cluster.wait(TICK));
        let reply = read(&mut cluster, writer);
        assert!(reply.starts_with("-BUSY"), "{reply}");
        for pipe in pipes {
            cluster.resume(pipe);
        }
        (0..20).for_each(|_| cluster.wait(TICK));
        // A parallel commit is canceled when its `Stage` times out.
        let (error, values) = if switches == Switches::NONE {
            ("-CLUSTERDOWN", "*2 $-1 $-1")
        } else {
            ("-UNKNOWN", "*2 $1 1 $1 1")
        };
        let reply = read(&mut cluster, client);
        assert!(reply.starts_with(error), "{reply}");
        assert_eq!(call_at(&mut cluster, C, "MGET k b"), values);
    }
}

#[test]
fn a_transaction_with_an_unreachable_slot_gets_clusterdown_and_changes_nothing() {
    let mut cluster = cluster();
    cluster.pause(requests(A, C));
    let client = begin_increments(&mut cluster, A, "a", 0);
    (0..110).for_each(|_| cluster.wait(TICK));
    let reply = read(&mut cluster, client);
    assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
    assert_eq!(call_at(&mut cluster, B, "MGET k a"), "*2 $-1 $-1");
}

#[test]
fn a_pipelined_script_with_a_hashtag_gets_tryagain_only_when_it_first_leaves_its_slot() {
    let mut cluster = cluster();
    let client = cluster.client(B);
    let eval = "EVAL return{redis.call('incr',KEYS[1]),redis.call('incr','a')} 1 {k}x";
    for expected in ["-TRYAGAIN", "*2 :1 :1"] {
        submit(&mut cluster, client, eval);
        let reply = call(&mut cluster, client, "GET {k}y");
        assert!(reply.starts_with(expected), "{reply}");
    }
}

#[test]
fn a_script_with_a_hashtag_may_leave_its_slot_if_its_pipeline_continues_in_another() {
    let mut cluster = cluster();
    let client = cluster.client(B);
    let eval = "EVAL redis.call('incr',KEYS[1])return(redis.call('incr','a')) 1";
    submit(&mut cluster, client, "SET b 1");
    submit(&mut cluster, client, &format!("{eval} {{k}}x"));
    submit(&mut cluster, client, &format!("{eval} {{b}}x"));
    assert_eq!(cluster.finish(client), b"+OK\r\n:1\r\n:2\r\n");
}

#[test]
fn many_copies_between_two_keys_take_as_few_rounds_as_one() {
    for classes in ["K", "KEA"] {
        let mut cluster = cluster();
        let client = cluster.client(B);
        let configure = format!("CONFIG SET notify-keyspace-events {classes}");
        assert_eq!(call(&mut cluster, client, &configure), "+OK");
        for line in
            [&["SET a v", "MULTI"][..], &["UNLINK k", "COPY a k", "APPEND k w"].repeat(50)].concat()
        {
            call(&mut cluster, client, line);
        }
        submit(&mut cluster, client, "EXEC");
        (0..ROUNDS).for_each(|_| _ = cluster.run_round());
        assert_eq!(read(&mut cluster, client), format!("*150 :0 :1 :2{}", " :1 :1 :2".repeat(49)));
        assert_eq!(call_at(&mut cluster, C, "GET k"), "$2 vw");
    }
}

#[test]
fn repeated_copies_may_name_the_current_database() {
    let mut cluster = cluster();
    let client = cluster.client(B);
    for line in [&["SET a v", "MULTI"][..], &["COPY a k DB 0 REPLACE"; 8]].concat() {
        call(&mut cluster, client, line);
    }
    assert_eq!(call(&mut cluster, client, "EXEC"), format!("*8{}", " :1".repeat(8)));
}

#[test]
fn commands_on_large_copies_take_a_turn_each() {
    let [small, large] = ["SET a v", "SETRANGE a 70000 v"].map(|set| {
        let mut cluster = cluster();
        let client = cluster.client(B);
        for line in [&[set, "MULTI"][..], &["COPY a k REPLACE"; 60]].concat() {
            call(&mut cluster, client, line);
        }
        submit(&mut cluster, client, "EXEC");
        let is_answered = |_: &usize| {
            cluster.run_round();
            !read(&mut cluster, client).is_empty()
        };
        (0..1000).find(is_answered).unwrap()
    });
    assert!(large >= small + 20, "{small} and {large} rounds");
}

#[test]
fn msetex_gives_the_keys_of_all_slots_one_expiry_time() {
    let mut cluster = cluster();
    let client = cluster.client(A);
    submit(&mut cluster, client, "MSETEX 2 k 1 a 2 EX 100");
    while cluster.run_round() {
        cluster.advance_wall_clock(TICK);
    }
    assert_eq!(read(&mut cluster, client), ":1");
    let [one, other] =
        ["k", "a"].map(|key| call_at(&mut cluster, A, &format!("PEXPIRETIME {key}")));
    assert_eq!(one, other);
}
