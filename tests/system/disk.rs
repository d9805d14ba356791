//! Persistence on a single node: restarts, backups, disk faults and older disk formats.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::collections::models::{assert_matches_models, call_line, plan_collections};
use crate::harness::process::{folder, piccolo, run, run_ok, unpack_fixture};
use crate::harness::{Client, HANG_TIMEOUT, Node, Reply, until};

fn node_on(data: &Path, sync: &str) -> Node {
    Node::new("a", data.parent().unwrap()).flags([
        "--create",
        "--data-dir",
        data.to_str().unwrap(),
        "--sync",
        sync,
    ])
}

/// Starts the node, and returns a client once the node has replayed its WAL.
fn start(node: &mut Node) -> Client {
    node.start();
    until(HANG_TIMEOUT, "the node answers", || {
        let mut client = Client::try_connect(node.client).map_err(|_| node.running().printed())?;
        match client.call(&["DBSIZE"]).error() {
            Some(text) if text.starts_with("LOADING") => Err(text.to_owned()),
            Some(text) => panic!("{text}"),
            None => Ok(client),
        }
    })
}

/// Deletes the files of a directory that have `part` in their names.
fn delete_files(directory: &Path, part: &str) {
    // Listed first: the node creates files as soon as one is missing.
    let files: Vec<_> = fs::read_dir(directory).unwrap().map(Result::unwrap).collect();
    for file in files.iter().filter(|file| file.file_name().to_string_lossy().contains(part)) {
        if let Err(error) = fs::remove_file(file.path()) {
            assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        }
    }
}

/// The value and expiry time of every key.
fn contents(client: &mut Client) -> BTreeMap<String, [Reply; 2]> {
    let Reply::Array(keys) = client.call(&["KEYS", "*"]) else { panic!("KEYS is refused") };
    let entry =
        |key: String| (key.clone(), ["GET", "PEXPIRETIME"].map(|name| client.call(&[name, &key])));
    keys.iter().map(Reply::text).map(entry).collect()
}

#[test]
fn a_restart_and_a_backup_both_restore_every_key() {
    let case = folder("disk-stop");
    let (data, copy) = (case.join("new data"), case.join("copy"));
    let mut node = node_on(&data, "never");
    let mut client = start(&mut node);
    let lines = [
        "SET flushed 1",
        "FLUSHALL",
        "MSET a 1 b 2 {c} 3",
        "DEL b",
        "RENAME {c} {c}d",
        "EXPIRE a 999",
        "SETRANGE long 900000 x",
        "APPEND long y",
        "MULTI",
        "SETRANGE {t}1 40000000 x",
        "SETRANGE {t}2 40000000 y",
        "EXEC",
        "DEL {t}1",
    ];
    for line in lines {
        // After 80 MB, writes are refused until a slow disk has caught up.
        let reply = client.call_retrying(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(reply.error(), None, "{line}");
    }
    let before = contents(&mut client);
    assert_eq!(before.keys().collect::<Vec<_>>(), ["a", "long", "{c}d", "{t}2"]);
    client.call(&["SET", "ends", "1", "PX", "1"]);
    node.stop();
    assert!(contents(&mut start(&mut node)) == before);
    run_ok(Command::new(piccolo()).arg("backup").arg(&copy).arg("--data-dir").arg(&data));
    assert!(contents(&mut start(&mut node_on(&copy, "always"))) == before);
}

#[test]
fn bgrewriteaof_shrinks_the_wal_while_info_reports_it() {
    let mut node = node_on(&folder("disk-bgrewriteaof").join("data"), "everysec");
    let mut client = start(&mut node);
    for line in ["SETRANGE long 5000000 x", "DEL long", "SET k v", "BGREWRITEAOF"] {
        assert_eq!(client.call_retrying(&line.split(' ').collect::<Vec<_>>()).error(), None);
    }
    let mut info = || client.call(&["INFO", "persistence"]).text();
    until(HANG_TIMEOUT, "the rewrite ends", || {
        info().contains("aof_rewrite_in_progress:0").then_some(()).ok_or_else(&mut info)
    });
    let info = info();
    let size = info.lines().find_map(|line| line.strip_prefix("aof_current_size:")).unwrap();
    assert!(size.parse::<u64>().unwrap() < 5_000_000 && info.contains("aof_rewrites:1"), "{info}");
    node.kill();
    assert_eq!(contents(&mut start(&mut node)).keys().collect::<Vec<_>>(), ["k"]);
}

#[test]
fn a_limit_on_the_size_of_files_fails_a_write_and_kills_no_process() {
    let case = folder("disk-file-size");
    let data = case.join("data");
    let mut node = node_on(&data, "always");
    assert_eq!(start(&mut node).call(&["SETRANGE", "k", "100000", "x"]).error(), None);
    node.stop();
    let mut backup = Command::new("sh");
    backup.args(["-c", "ulimit -f 8 && exec \"$@\"", "sh"]).arg(piccolo());
    let (status, printed) =
        run(backup.arg("backup").arg(case.join("copy")).arg("--data-dir").arg(&data));
    assert!(status.code() == Some(1) && printed.contains("`ulimit -f`"), "{status}: {printed}");
}

#[test]
fn control_characters_in_the_path_are_printed_as_escapes() {
    let case = folder("disk-control");
    let (data, shown) = (case.join("a\u{1b}[2J\nb"), r"a\u{1b}[2J\nb");
    let mut node = node_on(&data, "always");
    start(&mut node);
    node.running().wait_for_output(shown);
    let output = |words: &[&str]| run(Command::new(piccolo()).args(words)).1;
    let (path, copy) = (data.to_str().unwrap(), data.join("copy"));
    let copy = copy.to_str().unwrap();
    for printed in [
        node.complete_log(),
        output(&["status", "--admin", &node.admin.0.to_string()]),
        output(&["backup", copy, "--data-dir", path]),
        output(&["backup", copy, "--data-dir", path]),
    ] {
        assert!(printed.contains(shown) && !printed.contains('\u{1b}'), "{printed:?}");
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn an_unusable_data_directory_is_refused_with_the_reason() {
    let case = folder("disk-refused");
    let data = case.join("data");
    let mut node = node_on(&data, "always");
    assert_eq!(start(&mut node).call(&["SET", "k", "precious"]), Reply::ok());
    let refused = |node: Node, code, words: &str| {
        let (status, printed) = run(&mut node.command());
        assert!(status.code() == Some(code) && printed.contains(words), "{status}: {printed}");
    };
    let mut foreign_node = node_on(&case.join("other"), "always");
    foreign_node.name = "b".into();
    start(&mut foreign_node).call(&["SET", "k", "own"]);
    foreign_node.stop();
    let mut foreign_node = Node::new("b", &case).flags([
        "--join",
        &node.peer.to_string(),
        "--data-dir",
        case.join("other").to_str().unwrap(),
    ]);
    assert_eq!(start(&mut foreign_node).call(&["GET", "k"]), Reply::bulk(b"own"));
    refused(node_on(&data, "always"), 1, &format!("in use by process {}", node.running().pid()));
    foreign_node.running().wait_for_output("directory ties it to this cluster");
    node.stop();
    refused(
        Node::new("a", &case).flags(["--create", "--members-dir", data.to_str().unwrap()]),
        2,
        "holds keys",
    );
    let mut other = node_on(&data, "always");
    other.name = "b".into();
    refused(other, 2, "belongs to the node a");
    let segment = data.join("0000000000000001.segment");
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(8).position(|word| word == b"precious").unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, bytes).unwrap();
    refused(node, 2, "0000000000000001.segment is damaged at byte");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn files_that_are_deleted_under_a_node_are_written_again() {
    let data = folder("disk-deleted").join("data");
    let mut node = node_on(&data, "always");
    assert_eq!(start(&mut node).call(&["SET", "k", "precious"]), Reply::ok());
    for part in ["01.segment", "node", ""] {
        node.kill();
        let mut client = start(&mut node);
        assert_eq!(client.call(&["INCR", "lives"]).error(), None);
        let count = |printed: &str| printed.matches("disk accepts writes again").count();
        let (before, recoveries) = (contents(&mut client), count(&node.complete_log()));
        delete_files(&data, part);
        until(HANG_TIMEOUT, "the log is whole again", || {
            let printed = node.running().printed();
            (count(&printed) > recoveries).then_some(()).ok_or(printed)
        });
        node.kill();
        assert!(before.len() == 2 && contents(&mut start(&mut node)) == before, "{part:?}");
    }
}

#[test]
fn a_file_that_is_replaced_under_a_node_stops_writes_and_is_left_as_it_is() {
    let data = folder("disk-replaced").join("data");
    let (segment, copy) = (data.join("0000000000000001.segment"), data.join("copy"));
    let mut node = node_on(&data, "always");
    let mut client = start(&mut node);
    assert_eq!(client.call(&["SET", "k", "precious"]), Reply::ok());
    fs::copy(&segment, &copy).unwrap();
    fs::rename(copy, segment).unwrap();
    until(HANG_TIMEOUT, "writes are refused", || {
        client.call(&["INCR", "count"]).error().map(drop).ok_or("one is taken".to_owned())
    });
    node.kill();
    assert_eq!(start(&mut node).call(&["GET", "k"]), Reply::bulk(b"precious"));
}

/// A small tmpfs, unmounted on drop. Needs root.
pub(crate) struct SmallDisk(pub(crate) PathBuf);

impl SmallDisk {
    pub(crate) fn mount(path: PathBuf, bytes: usize) -> Self {
        fs::create_dir(&path).unwrap();
        let size = format!("size={bytes}");
        run_ok(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&path));
        Self(path)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        run(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

#[test]
#[ignore = "needs root"]
fn a_small_disk_is_written_over_many_times_and_refuses_only_while_it_is_full() {
    let disk = SmallDisk::mount(folder("disk-full").join("data"), 48 << 20);
    let mut node = node_on(&disk.0, "everysec");
    let mut client = start(&mut node);
    for number in 0..20_000 {
        let (key, value) = ((number % 500).to_string(), format!("{number:010000}"));
        assert_eq!(client.call(&["SET", &key, &value]), Reply::ok(), "{number}");
    }
    fs::write(disk.0.join("filler"), vec![1; 48 << 20]).unwrap_err();
    let mut fillers = 0..;
    until(HANG_TIMEOUT, "writes are refused", || {
        // A WAL rewrite that was just finishing may have freed space.
        drop(fs::write(disk.0.join(format!("filler{:?}", fillers.next())), vec![1; 48 << 20]));
        let reply = client.call(&["INCR", "count"]);
        let is_full =
            reply.error().is_some_and(|text| text.starts_with("MISCONF") && text.contains("full"));
        is_full.then_some(()).ok_or(format!("{reply:?}"))
    });
    assert_eq!(client.call(&["STRLEN", "7"]), Reply::Integer(10_000));
    delete_files(&disk.0, "filler");
    until(HANG_TIMEOUT, "writes are taken", || {
        client.call(&["INCR", "count"]).error().map_or(Ok(()), |text| Err(text.to_owned()))
    });
    let before = contents(&mut client);
    node.stop();
    assert!(contents(&mut start(&mut node)) == before);
}

/// The fixture was written with three shards, was rewritten under load, and has a torn tail. It
/// never changes: every later version must load all of it.
#[test]
#[ignore = "needs tar"]
fn format_1_loads_completely() {
    let case = unpack_fixture("format-1");
    let mut node = node_on(&case.join("data"), "everysec");
    let entry = |value: String, expiry| [Reply::bulk(value.as_bytes()), Reply::Integer(expiry)];
    let numbered = (1..300).map(|number| {
        (format!("{{{}}}{number}", number % 3), entry(format!("{number:02000}"), -1))
    });
    let mut wanted: BTreeMap<_, _> = numbered.collect();
    wanted.insert("ends".into(), entry("late".into(), 32_503_680_000_000));
    wanted.insert("patched".into(), entry("\0".repeat(300_000) + "xy", -1));
    wanted.insert("typed".into(), entry("{}".into(), -1));
    assert!(contents(&mut start(&mut node)) == wanted);
}

/// This fixture never changes either.
#[test]
#[ignore = "needs tar"]
fn a_stream_in_format_3_loads_with_its_consumer_group() {
    let mut node = node_on(&unpack_fixture("format-3-stream").join("data"), "everysec");
    let mut client = start(&mut node);
    assert_eq!(call_line(&mut client, "XLEN jobs"), Reply::Integer(299));
    for (after_id, id, field) in [("0", "2-0", "2"), (">", "4-0", "4")] {
        let read = call_line(
            &mut client,
            &format!("XREADGROUP GROUP g c COUNT 1 STREAMS jobs {after_id}"),
        );
        let named = |name: &str, rest| Reply::Array(vec![Reply::bulk(name.as_bytes()), rest]);
        let entry = named(id, named("n", Reply::bulk(field.as_bytes())));
        assert_eq!(read, Reply::Array(vec![named("jobs", Reply::Array(vec![entry]))]));
    }
    assert!(call_line(&mut client, "XADD jobs 300-0 n again").text().contains("equal or smaller"));
}

/// The fixture's entries have ids in the far future, so its idempotent ids have not expired.
#[test]
#[ignore = "needs tar"]
fn a_stream_in_format_3_loads_with_its_idempotent_ids_and_released_entry() {
    let mut node = node_on(&unpack_fixture("format-3-producers").join("data"), "everysec");
    let mut client = start(&mut node);
    let id = |sequence: u32| Reply::bulk(format!("9000000000000-{sequence}").as_bytes());
    // The stream keeps 200 ids per producer, so the third command evicts 101.
    for (rest, sequence) in [
        ("IDMPAUTO q * b 2 a 1", 301),
        ("IDMP p 101 * n x", 101),
        ("IDMP p 100 * n x", 302),
        ("IDMP p 101 * n x", 303),
    ] {
        assert_eq!(call_line(&mut client, &format!("XADD jobs {rest}")), id(sequence), "{rest}");
    }
    let released = vec![id(1), Reply::bulk(b""), Reply::Integer(-1), Reply::Integer(1)];
    let pending = call_line(&mut client, "XPENDING jobs g 9000000000000-1 + 9");
    assert_eq!(pending, Reply::Array(vec![Reply::Array(released)]));
    assert!(call_line(&mut client, "DUMP jobs").text().contains("an earlier version"));
}

#[test]
#[ignore = "needs tar"]
fn a_stream_in_format_3_with_the_names_of_its_idempotent_ids_can_be_dumped() {
    let mut node = node_on(&unpack_fixture("format-3-producer-names").join("data"), "everysec");
    let mut client = start(&mut node);
    let Reply::Bulk(payload) = call_line(&mut client, "DUMP jobs") else { panic!("no payload") };
    assert_eq!(client.call(&[&b"RESTORE"[..], b"copy", b"0", &payload]), Reply::ok());
    let ids = ["XADD copy IDMP p 1 * f v", "XADD copy IDMPAUTO q * a 1"];
    assert_eq!(
        ids.map(|it| call_line(&mut client, it).text()),
        ["9000000000000-1", "9000000000000-2"]
    );
}

/// The fixture has collections of each kind and encoding, in checkpoints and in later changes. It
/// never changes: every later version must load all of it.
#[test]
#[ignore = "needs tar"]
fn format_3_loads_completely() {
    let mut node = node_on(&unpack_fixture("format-3").join("data"), "everysec");
    let mut client = start(&mut node);
    assert_matches_models(&mut client, &plan_collections(&[3, 7000]).0);
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(8));
    assert_eq!(client.call(&["SELECT", "1"]), Reply::ok());
    let mut expiring = plan_collections(&[3, 200]).0;
    for model in &mut expiring {
        model.set_far_expiry();
    }
    assert_matches_models(&mut client, &expiring);
    let scores = ["low", "-inf", "", "-0.25", "high", "1234567.875"];
    assert_eq!(
        call_line(&mut client, "ZRANGE scores 0 -1 WITHSCORES"),
        Reply::Array(scores.map(|word| Reply::bulk(word.as_bytes())).to_vec())
    );
    assert_eq!(call_line(&mut client, "HGET values long"), Reply::bulk(&vec![b'x'; 300_000]));
    assert_eq!(call_line(&mut client, "HGET values empty"), Reply::bulk(b""));
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(10));
}

/// The fixture's lists were renamed across the cursor of its only checkpoint, and its other values
/// after that. It never changes.
#[test]
#[ignore = "needs tar"]
fn format_4_loads_completely() {
    let mut node = node_on(&unpack_fixture("format-4").join("data"), "everysec");
    let mut client = start(&mut node);
    for number in 0..8 {
        let list = vec![Reply::bulk(number.to_string().repeat(500).as_bytes()); 400];
        assert!(
            call_line(&mut client, &format!("LRANGE {{r}}list{number} 0 -1")) == Reply::Array(list)
        );
    }
    for (command, number) in [
        ("DBSIZE", 10),
        ("ZCARD {r}scores", 1000),
        ("ZRANK {r}scores m777", 777),
        ("PEXPIRETIME {r}scores", 32_503_680_000_000),
        ("STRLEN {r}long", 300_002),
    ] {
        assert_eq!(call_line(&mut client, command), Reply::Integer(number), "{command}");
    }
    for (database, command) in [("1", "HLEN moved"), ("16", "XLEN jobs")] {
        assert_eq!(client.call(&["SELECT", database]), Reply::ok());
        assert_eq!(call_line(&mut client, command), Reply::Integer(1000), "{command}");
        assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(1));
    }
}

/// The fixture's node was killed while 20 transactions each incremented `aN` and `bN`. Five of them
/// were decided, and applied to only one key. It never changes.
#[test]
#[ignore = "needs tar"]
fn format_4_finishes_the_transactions_in_its_intents_and_decisions() {
    let mut node = node_on(&unpack_fixture("format-4-intents").join("data"), "everysec");
    let mut client = start(&mut node);
    let counts =
        [68, 68, 67, 68, 67, 66, 68, 69, 67, 65, 58, 110, 117, 58, 58, 108, 118, 57, 57, 110];
    for (pair, count) in counts.into_iter().enumerate() {
        for key in [format!("a{pair}"), format!("b{pair}")] {
            assert_eq!(client.call_retrying(&["INCR", &key]), Reply::Integer(count + 1), "{key}");
        }
    }
}

/// The fixture's node had two shards and slow fsyncs. It was killed after it had answered 20
/// transactions, each of which set `aN` and `bN` to N and read `cN`. It never changes.
#[test]
#[ignore = "needs tar"]
fn format_9_finishes_its_staged_transactions() {
    let mut node = node_on(&unpack_fixture("format-9").join("data"), "everysec");
    let mut client = start(&mut node);
    for pair in 0..20 {
        for key in [format!("a{pair}"), format!("b{pair}")] {
            assert_eq!(client.call_retrying(&["INCR", &key]), Reply::Integer(pair + 1), "{key}");
        }
    }
}

/// The fixture's stream got the ids 1 to 300. The consumer of all but the last two was deleted, and
/// the stream was trimmed to three entries. It never changes.
#[test]
#[ignore = "needs tar"]
fn format_9_replays_its_range_removals() {
    let mut node = node_on(&unpack_fixture("format-9-ranges").join("data"), "everysec");
    let mut client = start(&mut node);
    for (line, count) in [("XLEN s", 3), ("XDEL s 297 298", 1), ("XACK s g 1 298 299 300", 2)] {
        assert_eq!(call_line(&mut client, line), Reply::Integer(count), "{line}");
    }
}

/// Each document of the fixture had the numbers from 0 as `a`, and then lost the second. Each
/// filter got those numbers, and the large one has several layers. It never changes.
#[test]
#[ignore = "needs tar"]
fn format_9_loads_with_its_documents_and_bloom_filters() {
    let mut node = node_on(&unpack_fixture("format-9-modules").join("data"), "everysec");
    let mut client = start(&mut node);
    for (size, count) in [("small", 4), ("large", 20_000)] {
        for (line, number) in [
            (format!("JSON.ARRINDEX {size}-document .a {}", count - 1), count - 2),
            (format!("JSON.ARRAPPEND {size}-document .a null"), count),
            (format!("BF.EXISTS {size}-filter 0"), 1),
            (format!("BF.EXISTS {size}-filter {}", count - 1), 1),
            (format!("BF.ADD {size}-filter new"), 1),
        ] {
            assert_eq!(call_line(&mut client, &line), Reply::Integer(number), "{line}");
        }
    }
}

/// Each document of the fixture had the numbers from 0 as `a`. Every ninth was incremented, the
/// second removed, and -1 appended. The filter got 500 numbers, and the sorted set lost all but
/// five members at each end. The recording has the same edits as changes. Neither ever changes.
#[test]
#[ignore = "needs tar"]
fn format_10_replays_and_restores_its_patches_and_ranges_of_members() {
    let case = unpack_fixture("format-10");
    let mut node = node_on(&case.join("data"), "everysec");
    let mut client = start(&mut node);
    assert_has_edits_of_format_10(&mut client);
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    run_ok(
        crate::backup::restore(&case.join("recording/"), node.client).args(["--until", "latest"]),
    );
    assert_has_edits_of_format_10(&mut client);
}

fn assert_has_edits_of_format_10(client: &mut Client) {
    for (key, count) in [("small", 20), ("large", 20_000)] {
        let numbers = (0..count).filter(|it| *it != 1).map(|it| it + i32::from(it % 9 == 0));
        let numbers: Vec<_> = numbers.chain([-1]).map(|it| it.to_string()).collect();
        let text = format!("[{}]", numbers.join(","));
        assert!(client.call(&["JSON.GET", key, ".a"]) == Reply::bulk(text.as_bytes()), "{key}");
    }
    for number in 0..=500 {
        let exists = call_line(client, &format!("BF.EXISTS filter {number}"));
        assert_eq!(exists, Reply::Integer((number < 500).into()), "{number}");
    }
    assert_eq!(client.call(&["BF.CARD", "filter"]), Reply::Integer(500));
    let members = (0..5).chain(295..300).map(|it| Reply::bulk(format!("{it:050}").as_bytes()));
    assert_eq!(call_line(client, "ZRANGE scores 0 -1"), Reply::Array(members.collect()));
}

/// In both hashes of the fixture, field `gone` expired after the node had stopped, and field 0 lost
/// its expiry time. It never changes.
#[test]
#[ignore = "needs tar"]
fn format_5_loads_with_the_expiry_times_of_fields() {
    let mut node = node_on(&unpack_fixture("format-5").join("data"), "everysec");
    let mut client = start(&mut node);
    for (key, count) in [("small", 4), ("large", 1000)] {
        assert_eq!(client.call(&["HLEN", key]), Reply::Integer(count));
        let times = [-2, -1, 4_102_444_800_001, 32_503_680_000_000, 4_102_444_800_003];
        let read = call_line(&mut client, &format!("HPEXPIRETIME {key} FIELDS 5 gone 0 1 2 3"));
        assert_eq!(read, Reply::Array(times.map(Reply::Integer).into()));
        assert_eq!(client.call(&["HGET", key, "2"]), Reply::bulk(b"v2"));
    }
}

/// The fixture's node missed the new values of keys 0 to 299 and the deletion of key 499, and got
/// them as a diff of several parts. It never changes.
#[test]
#[ignore = "needs tar"]
fn format_6_loads_with_all_parts_of_a_diff() {
    let mut node = node_on(&unpack_fixture("format-6").join("data"), "everysec");
    let mut client = start(&mut node);
    assert_eq!(client.call(&["SELECT", "16"]), Reply::ok());
    for key in 0..499 {
        let value = [if key < 300 { b'n' } else { b'o' }; 10_000];
        assert_eq!(client.call_retrying(&["GET", &key.to_string()]), Reply::bulk(&value));
    }
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(499));
}

#[test]
#[ignore = "needs tar"]
fn an_old_directory_gets_format_10_at_the_start() {
    let data = unpack_fixture("format-3").join("data");
    let mut node = node_on(&data, "everysec");
    start(&mut node);
    for name in ["node", "node.copy"] {
        assert_eq!(fs::read(data.join(name)).unwrap()[b"PICONODE".len()], 10, "{name}");
    }
}
