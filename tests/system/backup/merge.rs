//! Restores into a cluster that has keys and clients.

use std::path::{Path, PathBuf};

use piccolo_schema::merge::{MergeRequest, MergeStep};
use piccolo_wal::cluster_backup::message::Operation;

use super::contents::{SMALL_KEYS, assert_same_keys};
use super::relay::{self, Fate};
use super::{LIBRARY, assert_filled, backup, call, fill, restore};
use crate::harness::dataset::{fill_stream, run_lines};
use crate::harness::process::{folder, run, run_ok};
use crate::harness::resp::command;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, until};

fn start(case: &str) -> (Node, Client, PathBuf) {
    let node = Node::start_single(case, &["--shards", "2"]);
    let client = node.connect();
    (node, client, folder(case).join("file"))
}

/// Restores with `--replace`, and calls `before` for each step.
fn replace_through_relay(
    file: &Path,
    node: std::net::SocketAddr,
    mut before: impl FnMut(MergeStep) -> Fate,
) -> (Option<i32>, String) {
    let replace = |address| {
        let mut command = restore(file, address);
        command.arg("--replace");
        command
    };
    relay::run_raw(replace, node, |request| before(MergeRequest::decode(request).unwrap().step))
}

#[test]
fn an_existing_key_or_library_is_kept_or_replaced_whole_and_others_stay() {
    let (node, mut client, file) = start("merge-conflicts");
    run_lines(&mut client, "SET lost old; SADD set a b; SET typed old");
    client.call_retrying(&["FUNCTION", "LOAD", LIBRARY]);
    run_ok(&mut backup(&file, node.client));
    run_lines(&mut client, "FLUSHALL; SADD set c; EXPIRE set 999; RPUSH typed x; SET other new");
    client.call_retrying(&["FUNCTION", "LOAD", "REPLACE", &LIBRARY.replace('7', "8")]);
    let (status, output) = run(restore(&file, node.client).arg("--prefix=lost"));
    assert!(status.code() == Some(1) && output.contains("--keep-existing"), "{output}");

    for (flag, counts, expected) in [
        ("--keep-existing", "(1 added, 0 replaced), skipped 2 existing", [1, 8, 3]),
        ("--replace", "(0 added, 3 replaced), skipped 0 existing", [2, 7, 3]),
    ] {
        let output = run_ok(restore(&file, node.client).arg(flag));
        assert!(output.contains(counts) && output.contains(": shop"), "{output}");
        let reads = ["SCARD set", "FCALL f 0", "EXISTS lost typed other"];
        assert_eq!(reads.map(|it| call(&mut client, it)), expected.map(Reply::Integer));
    }
    assert_eq!(call(&mut client, "TTL set"), Reply::Integer(-1));
    assert_eq!(call(&mut client, "GET typed").text(), "old");
}

#[test]
fn all_types_are_merged_under_another_locator() {
    let (source, mut client, file) = start("merge-types");
    for database in [0, 1, 16] {
        run_lines(&mut client, &format!("SELECT {database}; {SMALL_KEYS}; SETRANGE long 300000 x"));
        fill_stream(&mut client, "stream", 30);
    }
    let add = "RPUSH list #; HSET hash # v; SADD set #; ZADD zset 1 #";
    (0..200).for_each(|at| run_lines(&mut client, &add.replace('#', &format!("{at:x<2000}"))));
    run_ok(&mut backup(&file, source.client));
    let target = Node::start_single("merge-types", &["--single-slot-databases", "1"]);
    run_lines(&mut target.connect(), "HSET hash c 3; SET list x; XADD stream * f v");
    run_ok(restore(&file, target.client).arg("--replace"));
    assert_same_keys(&source, &target);
}

#[test]
fn a_backups_renames_flushes_and_expired_keys_touch_no_key_of_the_target() {
    let (node, mut client, file) = start("merge-history");
    run_lines(&mut client, "SET a:0 v; SELECT 16; SET a:flushed v");
    let mut changes = Some(
        "FLUSHDB; SETRANGE b:from 300000 x; RENAME b:from a:to; SETRANGE a:from 300000 x; \
         RENAME a:from b:to; SET a:deleted v; DEL a:deleted; SET a:expired v PX 1",
    );
    let (code, output) = relay::run(
        |it| backup(&file, it),
        node.client,
        |request| {
            if let Some(lines) = changes.take_if(|_| request.operation == Operation::Hold) {
                run_lines(&mut client, lines);
            }
            Fate::Delivered
        },
    );
    assert_eq!(code, Some(0), "{output}");
    let others = ["a:flushed", "a:from", "b:from", "a:deleted", "a:expired"];
    for (flags, count) in [(&[][..], 3), (&["--database=16", "--prefix=a:"], 1)] {
        run_lines(&mut client, &format!("FLUSHALL; MSET {} new", others.join(" new ")));
        let output = run_ok(restore(&file, node.client).arg("--replace").args(flags));
        assert!(output.contains(&format!("({count} added, 0 replaced)")), "{output}");
        assert_eq!(others.map(|it| client.call(&["GET", it]).text()), ["new"; 5]);
        assert_eq!(call(&mut client, "STRLEN a:to"), Reply::Integer(300_001));
    }
}

#[test]
fn watching_tracking_and_blocked_clients_notice_restored_keys() {
    let (node, mut client, file) = start("merge-clients");
    run_lines(&mut client, "SET k v; RPUSH jobs job");
    run_ok(&mut backup(&file, node.client));
    call(&mut client, "FLUSHALL");
    let [mut blocked, mut listener] = [(); 2].map(|()| node.connect());
    let Reply::Integer(id) = call(&mut listener, "CLIENT ID") else { panic!("no id") };
    call(&mut listener, "SUBSCRIBE __redis__:invalidate");
    run_lines(&mut client, &format!("CLIENT TRACKING ON REDIRECT {id}; GET k; WATCH k"));
    blocked.send(&command(&["BRPOPLPUSH", "jobs", "{jobs}:taken", "0"])).unwrap();
    until(HANG_TIMEOUT, "the client blocks", || {
        let info = call(&mut client, "INFO clients").text();
        info.contains("blocked_clients:1").then_some(()).ok_or(info)
    });

    run_ok(restore(&file, node.client).arg("--keep-existing"));
    assert_eq!(blocked.receive().unwrap().text(), "job");
    let Reply::Array(message) = listener.receive().unwrap() else { panic!("no message") };
    assert_eq!(message[2], Reply::Array(vec![Reply::bulk(b"k")]));
    run_lines(&mut client, "MULTI; SET k stale; EXEC");
    assert_eq!(call(&mut client, "GET k").text(), "v");
}

#[test]
fn an_interrupted_merge_leaves_no_part_of_a_collection_and_no_lock() {
    let (node, mut client, file) = start("merge-interrupted");
    (0..40).for_each(|_| run_lines(&mut client, &format!("RPUSH list {}", "x".repeat(100_000))));
    run_ok(&mut backup(&file, node.client));
    call(&mut client, "LTRIM list 0 0");
    for (fate, expected) in [(Fate::Interrupted, Some(1)), (Fate::Killed, None)] {
        let mut fate = Some(fate);
        let (code, output) = replace_through_relay(&file, node.client, |step| {
            let is_inside = matches!(step, MergeStep::Stage { offset: 1_500_000.., .. });
            fate.take_if(|_| is_inside).unwrap_or(Fate::Delivered)
        });
        assert_eq!(code, expected, "{output}");
        assert_eq!(client.call(&["LLEN", "list"]), Reply::Integer(1));
    }
}

#[test]
fn a_merge_that_lacks_memory_evicts_nothing() {
    let (node, mut client, file) = start("merge-memory");
    fill(&mut client, 2000);
    run_ok(&mut backup(&file, node.client));
    run_lines(&mut client, "FLUSHALL; SELECT 1");
    fill(&mut client, 2000);
    call(&mut client, "CONFIG SET maxmemory 4mb maxmemory-policy allkeys-lru");
    let (status, output) = run(restore(&file, node.client).args(["--replace", "--wait=0"]));
    assert!(status.code() == Some(1) && output.contains("--max-memory"), "{output}");
    assert_filled(&mut client, 2000);
}

#[test]
#[ignore = "needs an optimized build"]
fn lost_replies_and_a_failover_write_no_key_twice() {
    let mut cluster = Cluster::start("merge-failover", 3, &[]);
    let file = cluster.folder.join("file");
    // The slot of database 16.
    let leader = cluster.settle().swap_remove(512);
    let leader = cluster.nodes.iter().position(|node| node.name == leader).unwrap();
    let other = &cluster.nodes[(leader + 1) % 3];
    let (address, mut client) = (other.client, other.connect());
    call(&mut client, "SELECT 16");
    fill(&mut client, 3000);
    run_ok(&mut backup(&file, address));
    call(&mut client, "FLUSHDB");

    let (mut requests, mut applies, mut deleted) = (0, 0, 0);
    let (code, output) = replace_through_relay(&file, address, |step| {
        let is_apply = matches!(step, MergeStep::Apply { .. });
        (requests, applies) = (requests + 1, applies + usize::from(is_apply));
        if is_apply && applies == 3 {
            let Reply::Integer(count) = call(&mut client, "DBSIZE") else { panic!("no count") };
            deleted = count;
            run_lines(&mut client, "FLUSHDB; SET other v");
            cluster.nodes[leader].kill();
        }
        if requests == 5 || is_apply && applies == 6 { Fate::Unanswered } else { Fate::Delivered }
    });
    assert!(code == Some(0) && output.contains("(3000 added, 0 replaced)"), "{output}");
    assert!((1..3000).contains(&deleted), "{deleted}");
    assert_eq!(call(&mut client, "DBSIZE"), Reply::Integer(3000 - deleted + 1));
}
