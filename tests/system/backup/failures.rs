//! Interruptions, refusals and faults.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::UnixMillis;
use piccolo_wal::cluster_backup::file::{Extent, Manifest};
use piccolo_wal::cluster_backup::message::Operation;

use super::relay::{self, Fate};
use super::{LIBRARY, assert_filled, backup, call, fill, restore};
use crate::harness::dataset::run_lines;
use crate::harness::process::{folder, piccolo, run, run_ok, unpack_fixture};
use crate::harness::tls::Certificates;
use crate::harness::{Cluster, Node, Reply};

#[track_caller]
fn assert_fails(command: &mut Command, code: i32, phrases: [&str; 2]) {
    let (status, output) = run(command);
    let error = output.lines().last().unwrap_or_default();
    assert!(status.code() == Some(code) && phrases.iter().all(|it| error.contains(it)), "{output}");
}

/// A node with this many keys, and a path in an empty folder.
fn source(case: &str, keys: usize) -> (Node, PathBuf) {
    let node = Node::start_single(case, &["--shards", "2"]);
    fill(&mut node.connect(), keys);
    (node, folder(case).join("file"))
}

#[test]
#[ignore = "needs an optimized build"]
fn a_backup_that_is_killed_or_loses_its_disk_or_node_leaves_no_file_and_nothing_paused() {
    let (mut node, file) = source("backup-killed", 100);
    let (code, _) = relay::run(
        |it| backup(&file, it),
        node.client,
        |request| {
            if request.operation == Operation::Cut { Fate::Killed } else { Fate::Delivered }
        },
    );
    assert_eq!(code, None);
    let script = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";
    assert_eq!(node.connect().call(&["EVAL", script, "2", "a", "b"]), Reply::Integer(1));

    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 8 && exec \"$@\"", "sh"]).arg(piccolo());
    limited.args(backup(&file, node.client).get_args());
    assert_fails(&mut limited, 1, ["cannot write", "no backup was written"]);
    assert_eq!(node.admin.metric("piccolo_backup_timestamp_seconds"), Ok(0));

    let impatient = |address| {
        let mut command = backup(&file, address);
        command.arg("--wait=0");
        command
    };
    let (code, output) = relay::run(impatient, node.client, |_| {
        node.kill();
        Fate::Delivered
    });
    assert!(code == Some(1) && output.contains("waiting for the source"), "{output}");
    assert!(!file.exists());
}

#[test]
#[cfg_attr(target_os = "macos", ignore = "needs `ulimit -v`")]
fn a_huge_manifest_or_block_is_refused_under_a_memory_limit() {
    let path = folder("backup-huge").join("file");
    for (bytes, cause) in [(3 << 30, "is damaged"), (1 << 30, "needs more memory")] {
        let mut huge = Extent::of(10, b"");
        huge.bytes = bytes;
        let (time, blocks) = (UnixMillis(1), [(Slot::default(), vec![huge])].into());
        let mut manifest = Manifest { time, key_count: 1, libraries: Vec::new(), blocks }.encode();
        manifest.extend(Extent::of(10 + bytes, &manifest).to_trailer());
        for end in [huge.to_trailer(), manifest] {
            let sparse = fs::File::create(&path).unwrap();
            sparse.write_all_at(b"PICOBACK\x01\0", 0).unwrap();
            sparse.write_all_at(&end, 10 + bytes).unwrap();
            let mut limited = Command::new("sh");
            limited.args(["-c", "ulimit -v 1000000 && exec \"$@\"", "sh"]).arg(piccolo());
            limited.args(["restore", "--check"]).arg(&path);
            assert_fails(&mut limited, 1, [cause, "nothing was restored"]);
        }
    }
    fs::remove_file(path).unwrap();
}

#[test]
fn a_backup_with_changes_is_restored_without_room_for_a_temporary_file() {
    let (node, file) = source("backup-no-room", 0);
    let (code, output) = relay::run(
        |it| backup(&file, it),
        node.client,
        |request| {
            if request.operation == Operation::Hold {
                fill(&mut node.connect(), 100);
            }
            Fate::Delivered
        },
    );
    assert_eq!(code, Some(0), "{output}");
    call(&mut node.connect(), "FLUSHALL");
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 4 && exec \"$@\"", "sh"]).arg(piccolo());
    let (status, output) = run(limited.args(restore(&file, node.client).get_args()));
    assert!(status.success() && output.contains("warning: cannot write"), "{output}");
    assert_filled(&mut node.connect(), 100);
}

#[test]
fn a_failed_copy_of_a_data_directory_leaves_no_file() {
    let (data, copy) = (unpack_fixture("format-6"), folder("backup-partial").join("copy"));
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 1 && exec \"$@\"", "sh"]).arg(piccolo());
    limited.arg("backup").arg(&copy).arg("--data-dir").arg(data.join("data"));
    assert_fails(&mut limited, 1, ["copy", "too large"]);
    assert_eq!(fs::read_dir(&copy).unwrap().count(), 0);
}

#[test]
#[ignore = "needs an optimized build"]
fn ctrl_c_says_what_was_done_and_leaves_no_slot_locked() {
    let (node, file) = source("backup-interrupted", 0);
    let mut client = node.connect();
    call(&mut client, "SETRANGE k 3000000 v");
    let interrupt_at = |operation, command: &dyn Fn(_) -> Command, text| {
        let mut fate = Some(Fate::Interrupted);
        let (code, output) = relay::run(command, node.client, |request| {
            fate.take_if(|_| request.operation == operation).unwrap_or(Fate::Delivered)
        });
        assert!(code == Some(1) && output.contains(&format!("interrupted; {text}")), "{output}");
    };
    // A node allows four backups at a time.
    for _ in 0..4 {
        interrupt_at(Operation::Read, &|it| backup(&file, it), "no backup was written");
    }
    run_ok(backup(&file, node.client).arg("--wait=0"));
    call(&mut client, "FLUSHALL");
    interrupt_at(Operation::Check, &|it| restore(&file, it), "nothing was restored");
    interrupt_at(Operation::Part, &|it| restore(&file, it), "the target has only a part");
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
}

#[test]
#[ignore = "needs an optimized build"]
fn a_slot_may_be_larger_than_the_longest_value_of_the_target() {
    let node = Node::start_single("backup-limit", &["--value-bytes-max", "64k"]);
    let (mut client, file) = (node.connect(), folder("backup-limit").join("file"));
    call(&mut client, "SELECT 16");
    fill(&mut client, 200);
    run_ok(&mut backup(&file, node.client));
    call(&mut client, "FLUSHALL");
    run_ok(&mut restore(&file, node.client));
    assert_filled(&mut client, 200);

    for name in ["a", "b", "c"] {
        let padding: String = (0..6000).map(|it: u32| it.to_string()).collect();
        let function = format!("redis.register_function('{name}', function() end)");
        client.call_retrying(&[
            "FUNCTION",
            "LOAD",
            &format!("#!lua name={name}\n{function}--{padding}"),
        ]);
    }
    fs::remove_file(&file).unwrap();
    run_ok(&mut backup(&file, node.client));
    run_lines(&mut client, "FLUSHALL; FUNCTION FLUSH");
    assert_fails(&mut restore(&file, node.client), 1, ["--value-bytes-max", "nothing was"]);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_node_that_restarts_empty_fails_a_backup_and_a_restore() {
    let (mut node, file) = source("backup-restart", 100);
    assert_eq!(node.connect().call_retrying(&["FUNCTION", "LOAD", LIBRARY]).text(), "shop");
    run_ok(&mut backup(&file, node.client));
    let mut restart_at = |operation, command: &dyn Fn(_) -> Command| {
        let mut count = 0;
        relay::run(command, node.client, |request| {
            count += usize::from(request.operation == operation);
            if request.operation == operation && count == 2 {
                node.kill();
                node.start();
                node.wait_ready();
            }
            Fate::Delivered
        })
    };
    let (code, output) = restart_at(Operation::Read, &|it| backup(&file.with_extension("2"), it));
    assert!(code == Some(1) && output.contains("belongs to another cluster"), "{output}");
    let (code, output) = restart_at(Operation::LastPart, &|it| restore(&file, it));
    assert!(code == Some(1) && output.contains("belongs to another cluster"), "{output}");
    assert!(!output.contains("FLUSHALL"), "{output}");
    run_ok(&mut restore(&file, node.client));
    assert_filled(&mut node.connect(), 100);
    assert_eq!(call(&mut node.connect(), "FCALL f 0"), Reply::Integer(7));
}

#[test]
#[ignore = "needs an optimized build"]
fn a_bad_file_or_an_occupied_target_is_refused_before_anything_is_written() {
    let (node, file) = source("backup-refused", 100);
    run_ok(&mut backup(&file, node.client));
    assert_fails(&mut backup(&file, node.client), 2, ["already exists", "no backup"]);
    assert_fails(&mut backup("redis://a".as_ref(), node.client), 2, ["--from", "no backup"]);
    assert_fails(backup(&file, node.client).arg("--data-dir=x"), 2, ["either", "--help"]);
    assert!(run_ok(restore(&file, node.client).arg("--check")).contains("verified 100 keys"));
    let (mut client, untouched) = (node.connect(), "nothing was restored");
    let pipe = file.with_file_name("pipe");
    run_ok(Command::new("mkfifo").arg(&pipe));
    assert_fails(&mut restore(&pipe, node.client), 1, ["not a regular file", untouched]);
    run_lines(&mut client, "FLUSHALL; SELECT 31; SET k v; SELECT 0");
    assert_fails(&mut restore(&file, node.client), 1, ["it has keys", untouched]);
    assert_eq!(client.call_retrying(&["FUNCTION", "LOAD", LIBRARY]).text(), "shop");
    run_lines(&mut client, "SELECT 31; DEL k; SELECT 0");
    assert_fails(&mut restore(&file, node.client), 1, ["other function libraries", untouched]);
    call(&mut client, "FUNCTION FLUSH");

    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    for (bytes, cause) in [
        (&bytes[..], "is damaged in the block at byte"),
        (&bytes[..middle], "is truncated"),
        (b"REDIS0011", "piccolo import"),
        (b"some other file", "is not a backup"),
    ] {
        fs::write(&file, bytes).unwrap();
        assert_fails(&mut restore(&file, node.client), 1, [cause, untouched]);
    }
    assert_eq!(call(&mut client, "DBSIZE"), Reply::Integer(0));
}

#[test]
#[ignore = "needs an optimized build"]
fn a_target_that_lacks_memory_fails_the_restore_even_if_it_evicts() {
    let (node, file) = source("backup-memory", 8000);
    run_ok(&mut backup(&file, node.client));
    for policy in ["noeviction", "allkeys-lru"] {
        let lines = format!("FLUSHALL; CONFIG SET maxmemory 4mb maxmemory-policy {policy}");
        run_lines(&mut node.connect(), &lines);
        let wait = format!("--wait={}", u8::from(policy != "noeviction"));
        assert_fails(restore(&file, node.client).arg(wait), 1, ["--max-memory", "only a part"]);
    }
    run_lines(&mut node.connect(), "FLUSHALL; CONFIG SET maxmemory 100mb");
    run_ok(&mut restore(&file, node.client));
    assert_filled(&mut node.connect(), 8000);
}

#[test]
#[ignore = "needs an optimized build"]
fn over_tls_only_a_user_with_all_keys_may_back_up_or_restore_and_is_audited() {
    let certificates = Certificates::new();
    let cluster = Cluster::start_with("backup-users", 1, &[], |node| certificates.secure(node));
    let (node, file) = (&cluster.nodes[0], cluster.folder.join("file"));
    run_lines(
        &mut node.connect(),
        "SET k v; ACL SETUSER app on >p ~* +@all -@admin; \
         ACL SETUSER tenant on >p ~k* +@all; ACL SETUSER writer on >p %W~* +piccolo.restore \
         +function; ACL SETUSER reader on >p %R~* +piccolo.backup +function|dump",
    );
    let as_user = |user: &str| {
        let url = format!("rediss://{user}:p@{}", node.client);
        [backup(&file, &url), restore(&file, &url)].map(|mut command| {
            command.arg("--tls-ca").arg(certificates.files.ca.as_ref().unwrap());
            command
        })
    };
    for (at, [allowed, other]) in [["reader", "writer"], ["writer", "reader"]].iter().enumerate() {
        for user in ["app", "tenant", other] {
            assert_fails(&mut as_user(user)[at], 1, ["NOPERM", "the user needs"]);
        }
        run_ok(&mut as_user(allowed)[at]);
        assert_eq!(call(&mut node.connect(), "GETDEL k").text(), "v");
    }
    let log = node.complete_log();
    for words in [["backup", "reader", "id "], ["restore", "writer", "id "]] {
        let count = log.lines().filter(|line| words.iter().all(|it| line.contains(it))).count();
        assert_eq!(count, 1, "{log}");
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn a_lost_reply_and_a_crash_of_a_leader_delay_a_backup_and_a_restore() {
    let mut cluster = Cluster::start("backup-failover", 3, &[]);
    let file = cluster.folder.join("file");
    // The slot of database 16.
    let leader = cluster.settle().swap_remove(512);
    let leader = cluster.nodes.iter().position(|node| node.name == leader).unwrap();
    let other = &cluster.nodes[(leader + 1) % 3];
    let (address, mut client) = (other.client, other.connect());
    for database in [0, 16] {
        call(&mut client, &format!("SELECT {database}"));
        fill(&mut client, 5000);
    }
    let (mut count, mut victim) = (0, Some(&mut cluster.nodes[leader]));
    let (code, output) = relay::run(
        |it| backup(&file, it),
        address,
        |request| {
            victim.take_if(|_| request.operation == Operation::Cut).map(Node::kill);
            count += 1;
            if count == 2 { Fate::Unanswered } else { Fate::Delivered }
        },
    );
    assert!(code == Some(0) && victim.is_none(), "{output}");

    call(&mut client, "FLUSHALL");
    cluster.rejoin(leader);
    cluster.nodes[leader].wait_ready();
    cluster.settle();
    let (mut victim, mut lost) = (Some(&mut cluster.nodes[leader]), Some(Fate::Unanswered));
    let (code, output) = relay::run(
        |it| restore(&file, it),
        address,
        |request| {
            victim.take_if(|_| request.number == 20).map(Node::kill);
            lost.take_if(|_| request.number == 3).unwrap_or(Fate::Delivered)
        },
    );
    assert!(code == Some(0) && victim.is_none(), "{output}");
    for database in [0, 16] {
        call(&mut client, &format!("SELECT {database}"));
        assert_filled(&mut client, 5000);
    }
}
