//! Large values on their way to another slot, with a fault at every step.
//!
//! `C` has the source `a`. `A` leads the destination `k`, with the follower `B`.

use std::time::Duration;

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;
use piccolo_schema::ids::NodeId;
use piccolo_store::Tables;
use piccolo_store::apply::apply;
use piccolo_store::records::{Record, Rename};
use piccolo_wal::cluster_backup::message::Operation::Read;
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use super::backup;
use super::cluster::{A, B, C, Cluster, Connection, replies, requests, slot};
use super::messaging::{read, submit};
use super::transactions::{BOTH_COMMITS, cluster};
use crate::shard::context::settings::Setting;
use crate::shard::features::transactions::leader::locks::Locks;
use crate::shard::replicas::system_keys::{VALUE_PREFIX, for_each_system_entry};
use crate::shard::testing::configure;
use crate::stats::counters::Proto;

const TICK: Duration = Duration::from_millis(50);
const ELEMENT_BYTES: usize = 100_000;
/// So many elements exceed one message.
const ELEMENTS: usize = 22;
/// More rounds than any transaction here takes.
const ROUNDS_MAX: usize = 5000;

/// The commands that add an element to `a`, a last command, and the reads of the key `@`.
type Fixture = (&'static str, &'static str, &'static str);

const HASH: Fixture = (
    "HSET a # ~",
    "HPEXPIREAT a 99999999999999 FIELDS 1 7",
    "HGETALL @; HPEXPIRETIME @ FIELDS 2 7 8",
);
const LIST: Fixture = ("RPUSH a ~", "LPUSH a first", "LRANGE @ 0 -1");
const SET: Fixture = ("SADD a ~", "SADD a short", "SMEMBERS @");
const SORTED_SET: Fixture = ("ZADD a # ~", "ZADD a -1 short", "ZRANGE @ 0 -1 WITHSCORES");
const STRING: Fixture = ("APPEND a ~", "SETRANGE a 2900000 end", "GET @");
const FIXTURES: [Fixture; 8] = [
    HASH,
    LIST,
    SET,
    SORTED_SET,
    STRING,
    ("XADD a #-1 f ~", "XGROUP CREATE a g 3", "XRANGE @ - +; XINFO GROUPS @"),
    ("JSON.MERGE a $ {\"#\":\"~\"}", "JSON.SET a $.last 1", "JSON.GET @"),
    // A filter stores only the blocks that have items.
    (
        "EVAL for\ti=1,300\tdo\tredis.call('BF.INSERT','a','CAPACITY',9e6,'ITEMS',i..':#')end 1 a",
        "BF.ADD a last",
        "BF.MEXISTS @ 1:1 300:22 last no; BF.INFO @",
    ),
];

/// Runs until a client has the replies to all its commands, and calls `observe` after each round.
fn await_replies(
    cluster: &mut Cluster,
    client: Connection,
    mut observe: impl FnMut(&mut Cluster),
) -> String {
    submit(cluster, client, "ECHO done");
    let mut output = Vec::new();
    for _ in 0..ROUNDS_MAX {
        if !cluster.run_round() {
            cluster.advance_clock(Duration::from_millis(5));
        }
        observe(cluster);
        output.extend(cluster.take_output(client));
        if let Some(replies) = output.strip_suffix(b"$4\r\ndone\r\n") {
            return String::from_utf8_lossy(replies).trim_end().replace("\r\n", " ");
        }
    }
    panic!("no reply")
}

/// Submits commands that are separated by `; `.
fn begin(cluster: &mut Cluster, node: NodeId, lines: &str) -> Connection {
    let client = cluster.client(node);
    lines.split("; ").for_each(|line| submit(cluster, client, line));
    client
}

fn run(cluster: &mut Cluster, lines: &str) -> String {
    let client = begin(cluster, C, lines);
    await_replies(cluster, client, |_| {})
}

fn fill(cluster: &mut Cluster, (add, last, _): Fixture) {
    for number in 1..=ELEMENTS {
        let element = format!("{number:03}").repeat(ELEMENT_BYTES / 3);
        run(cluster, &add.replace('#', &number.to_string()).replace('~', &element));
    }
    let replies = run(cluster, &format!("{last}; PEXPIREAT a 88888888888888"));
    assert!(!replies.starts_with('-') && replies.ends_with(":1"), "{last}: {replies}");
}

fn filled(fixture: Fixture) -> Cluster {
    let mut cluster = cluster();
    fill(&mut cluster, fixture);
    cluster
}

fn contents(cluster: &mut Cluster, (.., reads): Fixture, key: &str) -> String {
    run(cluster, &format!("{reads}; PEXPIRETIME @").replace('@', key))
}

fn tables(cluster: &mut Cluster, node: NodeId) -> &Tables {
    let slots = &cluster.shard(node).slots;
    &slots.local_slots[slots.slot_index(slot())].table
}

fn hidden_keys(cluster: &mut Cluster, node: NodeId) -> Vec<Vec<u8>> {
    let (shard, mut names) = (cluster.shard(node), Vec::new());
    for slot in shard.slots.local_slots.iter().filter(|it| !it.table.is_empty()) {
        for_each_system_entry(&slot.table, &shard.env.context.hasher, |entry| {
            names.extend(entry.key.starts_with(VALUE_PREFIX).then(|| entry.key.to_vec()));
        });
    }
    names
}

/// The uncommitted records in the destination's slot.
fn buffered_bytes(cluster: &mut Cluster) -> usize {
    let slots = &cluster.shard(A).slots;
    let locks = Locks::of(&slots.local_slots[slots.slot_index(slot())]);
    locks.iter().flat_map(|it| &it.holders).map(|it| it.writes.records.len()).sum()
}

/// Returns the replies, and the most bytes that the destination's leader has buffered.
fn run_and_measure(cluster: &mut Cluster, lines: &str) -> (String, usize) {
    let (client, mut bytes) = (begin(cluster, B, lines), 0);
    let replies = await_replies(cluster, client, |it| bytes = bytes.max(buffered_bytes(it)));
    (replies, bytes)
}

fn run_until_page_is_replicated(cluster: &mut Cluster) {
    assert!((0..ROUNDS_MAX).any(|_| {
        cluster.run_round();
        tables(cluster, B).first_database_from(Database::SYSTEM.number()).is_some()
    }));
}

#[track_caller]
fn assert_nothing_is_left(cluster: &mut Cluster) {
    for _ in 0..30 {
        cluster.advance_clock(TICK);
        (0..4).for_each(|_| _ = cluster.run_round());
    }
    for node in [A, B, C] {
        assert_eq!(cluster.shard(node).probe().transient_state(), [""; 0]);
        assert!(cluster.shard(node).probe().is_tally_correct());
    }
    let [leader, follower] = [A, B].map(|node| cluster.shard(node).probe().contents(slot()));
    assert_eq!(leader, follower);
}

#[test]
fn a_value_of_any_type_is_replicated_before_its_commit_and_never_buffered() {
    let mut cluster = cluster();
    for fixture in FIXTURES {
        fill(&mut cluster, fixture);
        let expected = contents(&mut cluster, fixture, "a");
        let (replies, bytes) = run_and_measure(&mut cluster, "RENAME a k; EXISTS a");
        assert_eq!(replies, "+OK :0");
        assert!((1..200).contains(&bytes), "{fixture:?}: {bytes} bytes");
        assert!(contents(&mut cluster, fixture, "k") == expected, "{fixture:?}");
        assert_nothing_is_left(&mut cluster);
    }
    assert_eq!(cluster.shard(A).env.context.counters.snapshot_bytes_sent, 0);
}

#[test]
fn other_commands_that_write_a_value_in_pages_do_not_buffer_it() {
    for (fixture, lines) in [
        (LIST, "RENAMENX a k"),
        (LIST, "COPY a k"),
        (LIST, "MULTI; SORT a BY nosort GET # GET {b}* STORE k; EXEC"),
        (LIST, "EVAL return(redis.call('RENAME','a','k')) 0"),
        (SET, "MULTI; SUNIONSTORE k a b; EXEC"),
        (SORTED_SET, "MULTI; ZUNIONSTORE k 2 a b; EXEC"),
        (STRING, "BITOP NOT k a"),
    ] {
        let mut cluster = filled(fixture);
        let (replies, bytes) = run_and_measure(&mut cluster, lines);
        assert!(bytes < 200, "{lines}: {bytes} bytes");
        assert_nothing_is_left(&mut cluster);
        assert!(tables(&mut cluster, B).bytes() > 2_000_000, "{lines}: {replies}");
    }
}

#[test]
fn later_commands_of_the_transaction_see_and_edit_the_value() {
    let mut cluster = filled(LIST);
    let script = "EVAL return(redis.call('LLEN','{k}2')) 1 {k}2";
    let replies = run(
        &mut cluster,
        &format!(
            "MULTI; COPY a k; RPUSH k x; COPY a {{k}}2; LPOP {{k}}2; {script}; RENAME k {{k}}3; \
             RENAME {{k}}3 b; LINDEX b -1; EXISTS k; EXEC; LLEN a; LLEN b; LLEN {{k}}2"
        ),
    );
    assert!(replies.ends_with(":1 :24 :1 $5 first :22 +OK +OK $1 x :0 :23 :24 :22"), "{replies}");
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_value_that_the_transaction_replaces_is_freed_before_the_next_one_arrives() {
    let mut cluster = filled(STRING);
    let lines = "MULTI; RENAME a k; RENAME k a; RENAME a k; RENAME k a; RENAME a k; DEL b; EXEC";
    let (expected, mut names) = (contents(&mut cluster, STRING, "a"), Vec::new());
    let client = begin(&mut cluster, B, lines);
    await_replies(&mut cluster, client, |it| {
        let current = hidden_keys(it, A);
        assert!(current.len() <= 1);
        names.extend(current);
    });
    names.dedup();
    assert_eq!(names.len(), 3);
    assert!(contents(&mut cluster, STRING, "k") == expected);
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn only_a_short_difference_is_replicated_as_such() {
    for (fixture, short, long) in [
        (SET, "SADD a new; SREM a short", "SPOP a 1; SADD a ~1 ~2 ~3 ~4 ~5"),
        (SORTED_SET, "ZINCRBY a 1 short; ZPOPMAX a", "ZADD a 1 ~1 2 ~2 3 ~3 4 ~4 5 ~5"),
        (LIST, "LPOP a; RPUSH a last", "LPUSH a ~1 ~2 ~3 ~4 ~5"),
        (STRING, "SETRANGE a 2500000 x; APPEND a y", "BITOP NOT {a}2 a; RENAME {a}2 a"),
    ] {
        let mut cluster = filled(fixture);
        run(&mut cluster, "COPY a k");
        for edit in [short, long] {
            run(&mut cluster, &edit.replace('~', &"x".repeat(ELEMENT_BYTES)));
            let received = |it: &mut Cluster| {
                it.shard(B).env.context.counters.received_bytes[Proto::Peer as usize]
            };
            let before = received(&mut cluster);
            assert_eq!(run(&mut cluster, "COPY a k REPLACE"), ":1");
            assert_nothing_is_left(&mut cluster);
            assert_eq!(received(&mut cluster) - before > 500_000, edit == long, "{edit}");
            assert!(contents(&mut cluster, fixture, "k") == contents(&mut cluster, fixture, "a"));
        }
    }
}

/// Calls `fault` after each number of rounds of a rename at `C`.
fn with_a_fault_at_every_step(fault: impl Fn(&mut Cluster)) {
    for switches in BOTH_COMMITS {
        for rounds in 1.. {
            let mut cluster = filled(STRING);
            cluster.set_switches(switches);
            let expected = contents(&mut cluster, STRING, "a");
            run(&mut cluster, "SET k old");
            let client = begin(&mut cluster, C, "RENAME a k");
            (0..rounds).for_each(|_| _ = cluster.run_round());
            let mut reply = read(&mut cluster, client);
            let is_over =
                !reply.is_empty() && cluster.shard(C).probe().transient_state().is_empty();
            fault(&mut cluster);
            reply += &await_replies(&mut cluster, client, |_| {});
            (0..3).for_each(|_| cluster.wait(Duration::from_secs(1)));
            assert_nothing_is_left(&mut cluster);
            let is_renamed = run(&mut cluster, "EXISTS a") == ":0";
            assert!(reply.starts_with("-UNKNOWN") || is_renamed == (reply == "+OK"), "{reply}");
            assert!(is_renamed || run(&mut cluster, "GET k") == "$3 old", "{rounds} rounds");
            let key = if is_renamed { "k" } else { "a" };
            assert!(contents(&mut cluster, STRING, key) == expected, "{rounds} rounds");
            if is_over {
                break;
            }
        }
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_large_rename_is_atomic_and_leaks_nothing_if_the_leader_changes_at_any_step() {
    with_a_fault_at_every_step(|cluster| cluster.transfer(A, B));
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_large_rename_is_atomic_and_leaks_nothing_if_a_link_breaks_at_any_step() {
    with_a_fault_at_every_step(|cluster| {
        cluster.close_link(C, A);
        // No node grants leases here, so `A` would demote `B` if time passed before its answer.
        cluster.run();
        cluster.break_link(C, A);
    });
}

#[test]
fn a_new_leader_commits_the_value_of_an_intent() {
    let mut cluster = filled(LIST);
    let expected = contents(&mut cluster, LIST, "a");
    // The slot of `b` decides.
    let client = begin(&mut cluster, C, "MULTI; SET b 1; RENAME a k; EXEC");
    assert!((0..ROUNDS_MAX).any(|_| {
        cluster.run_round();
        let mut system = tables(&mut cluster, B).iter().filter(|it| it.0 == Database::SYSTEM);
        system.any(|(_, table)| table.len() > 1)
    }));
    let pipes = [requests(C, A), requests(C, B)];
    for pipe in pipes {
        cluster.pause(pipe);
    }
    cluster.run();
    cluster.transfer(A, B);
    cluster.wait(TICK);
    assert_eq!(hidden_keys(&mut cluster, B).len(), 1);
    for pipe in pipes {
        cluster.unpause(pipe);
    }
    assert!(await_replies(&mut cluster, client, |_| {}).ends_with("*2 +OK +OK"));
    assert_nothing_is_left(&mut cluster);
    assert!(contents(&mut cluster, LIST, "k") == expected);
}

#[test]
fn an_abandoned_value_is_not_counted_and_is_deleted_by_any_leader() {
    for changes_leader in [false, true] {
        let mut cluster = filled(LIST);
        begin(&mut cluster, C, "RENAME a k");
        run_until_page_is_replicated(&mut cluster);
        for pipe in [A, B].into_iter().flat_map(|it| [requests(C, it), replies(it, C)]) {
            cluster.pause(pipe);
            cluster.pause(pipe.bulk());
        }
        cluster.run();
        if changes_leader {
            cluster.transfer(A, B);
        } else {
            assert_eq!((hidden_keys(&mut cluster, B).len(), tables(&mut cluster, B).len()), (1, 0));
            cluster.wait(Duration::from_secs(3));
        }
        (0..2).for_each(|_| cluster.wait(TICK));
        assert!(tables(&mut cluster, A).is_empty() && tables(&mut cluster, B).is_empty());
    }
}

#[test]
fn a_snapshot_at_any_cursor_needs_only_the_rename() {
    let mut cluster = filled(STRING);
    let hasher = cluster.shard(A).env.context.hasher;
    for number in 0..8 {
        let target = format!("{{k}}{number}");
        let client = begin(&mut cluster, C, &format!("COPY a {target}"));
        run_until_page_is_replicated(&mut cluster);
        let name = hidden_keys(&mut cluster, B).remove(0);
        await_replies(&mut cluster, client, |_| {});
        assert_nothing_is_left(&mut cluster);
        let (target, mut records) = (target.as_bytes(), Vec::new());
        let (database, version) = (Database::FIRST, cluster.group(A).last());
        Record::Rename(Rename { key: &name, database, target, expires: None, version })
            .write_in(Database::SYSTEM, &mut records);
        for (key, place) in [(&name[..], 0), (&name, 1), (target, 0), (target, 1)] {
            let cursor = Cursor { below: hasher.hash(key) + 1, place };
            let passed = tables(&mut cluster, A).records_behind_cursor(&hasher, &records, cursor);
            assert!(passed.is_some_and(|it| it.len() <= records.len()));
        }
    }
}

#[test]
fn a_backup_gets_the_value_with_its_commit_or_scans_the_slot_again() {
    for (last_byte, scan_count) in [(2_900_000, 1), (17_000_000, 2)] {
        let mut cluster = filled(STRING);
        run(&mut cluster, &format!("SETRANGE a {last_byte} x; SET {{k}}other 1"));
        let mut stream = backup::request(&mut cluster, "k", Read).bytes;
        let client = begin(&mut cluster, C, "RENAME a k");
        run_until_page_is_replicated(&mut cluster);
        assert!(backup::request(&mut cluster, "k", Read).bytes.is_empty());
        assert_eq!(await_replies(&mut cluster, client, |_| {}), "+OK");
        assert_nothing_is_left(&mut cluster);
        (0..8).for_each(|_| stream.extend(backup::request(&mut cluster, "k", Read).bytes));
        let (mut rest, mut restored, mut starts) = (&stream[..], Tables::new(), 0);
        let hasher = cluster.shard(A).env.context.hasher;
        while let Some(Piece { kind, records, .. }) = Piece::take_next(&mut rest).unwrap() {
            if kind == PieceKind::Start {
                (restored, starts) = (Tables::new(), starts + 1);
            } else {
                apply(&mut restored, hasher, &records.to_vec().into(), &mut Vec::new()).unwrap();
            }
        }
        let expected = tables(&mut cluster, A).digest(&hasher);
        assert_eq!((restored.digest(&hasher), starts), (expected, scan_count));
    }
}

#[test]
fn a_value_that_would_overfill_the_node_is_refused_before_its_first_page() {
    let mut cluster = cluster();
    for _ in 0..33 {
        run(&mut cluster, &format!("RPUSH a {}", "x".repeat(2 << 20)));
    }
    run(&mut cluster, "SET k old");
    configure(cluster.shard(A), &Setting::MemoryMax(60 << 20));
    let client = begin(&mut cluster, C, "RENAME a k; GET k; LLEN a");
    let replies = await_replies(&mut cluster, client, |it| assert!(tables(it, A).bytes() < 1000));
    assert!(replies.starts_with("-OOM") && replies.ends_with("$3 old :33"), "{replies}");
}

#[test]
fn the_pages_of_a_transaction_do_not_make_its_later_writes_fail() {
    let mut cluster = filled(LIST);
    configure(cluster.shard(A), &Setting::MemoryMax(1 << 20));
    let replies = run(&mut cluster, "MULTI; RENAME a k; SET {k}version 2; EXEC");
    assert!(replies.ends_with("*2 +OK +OK"), "{replies}");
}
