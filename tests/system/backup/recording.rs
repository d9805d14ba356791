//! `piccolo backup --follow`, and `piccolo restore --until` and `--list`.

mod faults;
mod home;
mod lost_cluster;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;

use piccolo_schema::ids::Slot;
use piccolo_wal::cluster_backup::coordinated_cut::CutPlan;
use piccolo_wal::cluster_backup::message::{HOLD_LEASE, Operation, Request};

use super::{LIBRARY, assert_filled, backup, call, fill, restore};
use crate::harness::process::{folder, piccolo, run, run_ok, show, unpack_fixture};
use crate::harness::resp::command;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Process, Reply, cpu, until};

const ACCOUNTS: u64 = 50;
const TRANSFER: &str = "redis.call('decrby', KEYS[1], 7) redis.call('incrby', KEYS[2], 7) \
    return redis.call('incr', KEYS[3])";

struct Recorder {
    process: Process,
    store: PathBuf,
}

impl Recorder {
    fn start(folder: &Path, from: &str, flags: &[&str]) -> Self {
        let store = folder.join("store/");
        fs::create_dir_all(&store).unwrap();
        let mut command = backup(&store, from);
        command.arg("--follow").args(flags);
        let process = Process::start("recorder", command, folder);
        process.wait_for_output("recording the changes");
        Self { process, store }
    }

    fn stop(&mut self) {
        self.process.signal("TERM");
        assert!(self.process.wait(HANG_TIMEOUT).success(), "{}", self.process.printed());
    }

    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let paths = fs::read_dir(&self.store).unwrap().map(|it| it.unwrap().path());
        let mut paths: Vec<_> =
            paths.filter(|it| it.extension() == Some(extension.as_ref())).collect();
        paths.sort();
        paths
    }

    /// The files that are not idle, and thus never replaced.
    fn files_with_changes(&self) -> Vec<PathBuf> {
        let has_changes = |it: &PathBuf| fs::metadata(it).is_ok_and(|it| it.len() > 0);
        self.files("changes").into_iter().filter(has_changes).collect()
    }

    fn wait_for_recordings(&self, count: usize) {
        until(HANG_TIMEOUT, "a new recording begins", || {
            let printed = self.process.printed();
            (printed.matches("recording the changes").count() >= count).then_some(()).ok_or(printed)
        });
    }

    /// The Unix milliseconds at which the segments end.
    fn cuts(&self) -> Vec<u64> {
        let end = |it: &PathBuf| it.to_str().unwrap().rsplit('-').nth(1).unwrap().parse().unwrap();
        self.files("changes").iter().map(end).collect()
    }

    /// Waits for a cut that has begun after this call, and returns its time.
    fn next_cut(&self, client: &mut Client) -> u64 {
        let after = |time| {
            until(HANG_TIMEOUT, "a cut is stored", || {
                self.cuts().into_iter().find(|it| *it > time).ok_or_else(|| self.process.printed())
            })
        };
        after(after(now(client)))
    }

    fn list(&self) -> String {
        run_ok(Command::new(piccolo()).arg("restore").arg(&self.store).arg("--list"))
    }

    fn restore(&self, target: &Node, time: &str) -> Command {
        call(&mut target.connect(), "FLUSHALL");
        let mut command = restore(&self.store, target.client);
        command.args(["--until", time]);
        command
    }

    #[track_caller]
    fn assert_refuses(&self, target: &Node, time: &str, phrase: &str) {
        let (status, output) = run(&mut self.restore(target, time));
        assert!(status.code() == Some(1) && output.contains(phrase), "{output}");
        assert_eq!(call(&mut target.connect(), "DBSIZE"), Reply::Integer(0));
    }
}

fn now(client: &mut Client) -> u64 {
    let script = "local t = redis.call('time') return t[1] .. string.format('%06d', t[2])";
    client.call_retrying(&["EVAL", script, "0"]).text().parse::<u64>().unwrap() / 1000
}

fn time(millis: u64) -> String {
    let date = format!("--date=@{}.{:03}", millis / 1000, millis % 1000);
    run_ok(Command::new("date").args(["-u", &date, "+%FT%T.%3NZ"])).trim().into()
}

fn number(client: &mut Client, key: &str) -> i64 {
    client.call_retrying(&["GET", key]).text().parse().unwrap_or(0)
}

/// Makes transfers and counts them in a key, until the last acknowledged count is dropped.
fn transfer(mut client: Client, writer: usize, acknowledged: &Weak<AtomicU64>) {
    let mut step = 11 * writer as u64;
    while let Some(acknowledged) = acknowledged.upgrade() {
        step += 1;
        let [from, to] = [step, step * step + 1].map(|it| format!("account:{}", it % ACCOUNTS));
        let reply = client.call(&["EVAL", TRANSFER, "3", &from, &to, &format!("count:{writer}")]);
        if let Reply::Integer(count) = reply {
            acknowledged.store(count as u64, Ordering::SeqCst);
        }
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn the_fixture_with_joined_segments_restores_each_of_its_states() {
    let store = unpack_fixture("recording-2").join("recording/");
    let node = Node::start_single("recording-fixture", &["--shards", "1"]);
    let mut client = node.connect();
    for (time, value) in ["1798773310", "1798773317.733", "1798773323", "latest"].iter().zip(0..) {
        run_ok(restore(&store, node.client).args(["--replace", "--users", "--until", time]));
        assert_eq!(number(&mut client, "k"), value);
        assert_eq!(node.connect().call(&["AUTH", "shop", "x"]) == Reply::ok(), value >= 2);
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn transfers_are_restored_to_just_before_a_flush_after_a_kill_and_a_join() {
    let (_cpu, flags) = (cpu::reserve(), ["--shards", "1"]);
    let mut source = Cluster::start("recording-transfers", 3, &flags);
    let mut client = source.nodes[0].connect();
    fill(&mut client, 1000);
    let from = format!("{},{}", source.nodes[2].client, source.nodes[1].client);
    let mut recorder = Recorder::start(&source.folder, &from, &[]);
    let mut samples = Vec::new();
    thread::scope(|scope| {
        let counts = [(); 4].map(|()| Arc::new(AtomicU64::new(0)));
        for (writer, count) in counts.iter().map(Arc::downgrade).enumerate() {
            let client = source.nodes[writer % 2].connect();
            scope.spawn(move || transfer(client, writer, &count));
        }
        let mut sample = || {
            let acknowledged = counts.each_ref().map(|it| it.load(Ordering::SeqCst));
            samples.push((recorder.next_cut(&mut client), acknowledged));
        };
        source.nodes[2].kill();
        sample();
        source.add(&flags);
        source.settle();
        sample();
        call(&mut client, "FLUSHALL");
    });
    recorder.next_cut(&mut client);
    recorder.stop();
    drop(source.nodes.drain(..));

    let list = recorder.list();
    show(&list);
    assert_eq!(recorder.files("backup").len(), 1, "{}", recorder.process.printed());
    let before_flush = list.lines().find_map(|it| it.split_once("to undo: --until ")).unwrap().1;
    let target = Node::start_single("recording-target", &flags);
    let mut client = target.connect();
    for (time, acknowledged) in [(&*time(samples[0].0), samples[0].1), (before_flush, samples[1].1)]
    {
        run_ok(&mut recorder.restore(&target, time));
        let balances = (0..ACCOUNTS).map(|it| number(&mut client, &format!("account:{it}")));
        assert_eq!(balances.sum::<i64>(), 0, "{time}");
        for (writer, count) in acknowledged.into_iter().enumerate() {
            assert!(number(&mut client, &format!("count:{writer}")) >= count.max(1) as i64);
        }
        assert_filled(&mut client, 1000);
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn a_restore_has_nothing_after_its_time_and_refuses_every_gap() {
    let node = Node::start_single("recording-gaps", &["--shards", "2"]);
    let mut client = node.connect();
    let mut recorder = Recorder::start(&folder("recording-gaps"), &node.client.to_string(), &[]);
    call(&mut client, "SET k 1");
    client.call_retrying(&["FUNCTION", "LOAD", LIBRARY]);
    recorder.next_cut(&mut client);
    let before = now(&mut client);
    call(&mut client, "SET k 2");
    recorder.next_cut(&mut client);
    call(&mut client, "SET later 1");
    recorder.next_cut(&mut client);
    recorder.stop();

    call(&mut client, "FUNCTION FLUSH");
    let last_before = recorder.cuts().into_iter().rfind(|it| *it <= before).unwrap();
    for (time, value) in [(&*time(last_before + 1), 1), ("latest", 2)] {
        run_ok(&mut recorder.restore(&node, time));
        assert_eq!(number(&mut client, "k"), value);
        assert_eq!(call(&mut client, "FCALL f 0"), Reply::Integer(7));
    }
    for time in ["2001-01-01T00:00:00Z", &time(now(&mut client))] {
        recorder.assert_refuses(&node, time, "nothing was recorded");
    }
    let segments = recorder.files_with_changes();
    assert!(run(&mut restore(&segments[1], node.client)).1.contains("has only changes"));
    let other = fs::read(&segments[0]).unwrap();
    for (bytes, phrase) in [(&other[..], "is not what its name says"), (&other[..20], "truncated")]
    {
        fs::write(&segments[1], bytes).unwrap();
        recorder.assert_refuses(&node, "latest", phrase);
    }
    fs::remove_file(&segments[1]).unwrap();
    recorder.assert_refuses(&node, "latest", "is missing");
    assert!(recorder.list().contains("GAP"));
}

#[test]
#[ignore = "needs an optimized build"]
fn the_recorder_outlasts_the_loss_of_its_store_and_a_crash_of_its_cluster() {
    let data = folder("recording-unattended-data").join("data");
    let flags = ["--shards=1", "--sync=always", "--data-dir", data.to_str().unwrap()];
    let mut node = Node::start_single("recording-unattended", &flags);
    let (folder, flags) = (folder("recording-unattended"), ["--full-every=1", "--keep=1"]);
    let mut recorder = Recorder::start(&folder, &node.client.to_string(), &flags);
    fs::rename(folder.join("store"), folder.join("away")).unwrap();
    fs::write(folder.join("store"), "").unwrap();
    recorder.process.wait_for_output("warning: ");
    recorder.process.signal("STOP");
    fs::remove_file(folder.join("store")).unwrap();
    fs::rename(folder.join("away"), folder.join("store")).unwrap();
    node.kill();
    node.start();
    node.wait_ready();
    let mut client = node.connect();
    call(&mut client, "SET k 3");
    recorder.process.signal("CONT");
    recorder.next_cut(&mut client);
    recorder.stop();
    run_ok(&mut recorder.restore(&node, &time(recorder.cuts().into_iter().max().unwrap())));
    assert_eq!(number(&mut client, "k"), 3);
}

#[test]
#[ignore = "needs an optimized build"]
fn the_recorder_starts_again_when_one_of_its_files_is_deleted() {
    let node = Node::start_single("recording-deleted", &["--shards", "1"]);
    let mut client = node.connect();
    let mut recorder = Recorder::start(&folder("recording-deleted"), &node.client.to_string(), &[]);
    call(&mut client, "SET k 1");
    recorder.next_cut(&mut client);
    fs::remove_file(recorder.files_with_changes().last().unwrap()).unwrap();
    recorder.wait_for_recordings(2);
    fs::remove_file(recorder.files("backup").last().unwrap()).unwrap();
    recorder.wait_for_recordings(3);
    recorder.stop();
    assert_eq!(recorder.process.printed().matches("has been deleted").count(), 2);
    run_ok(&mut recorder.restore(&node, "latest"));
    assert_eq!(number(&mut client, "k"), 1);
}

#[test]
#[ignore = "needs an optimized build"]
fn the_recorder_prunes_no_backup_that_was_taken_without_follow() {
    let node = Node::start_single("recording-plain", &["--shards", "1"]);
    let (folder, from) = (folder("recording-plain"), node.client.to_string());
    let output = run_ok(&mut backup(&folder.join("store/"), &from));
    let plain = Path::new(output.trim().rsplit_once(" to ").unwrap().1);
    assert!(plain.exists(), "{output}");
    let mut recorder = Recorder::start(&folder, &from, &["--full-every=1", "--keep=1"]);
    let first = recorder.files("backup").remove(1);
    until(HANG_TIMEOUT, "the first recording is pruned", || {
        let mut files = ["backup", "changes"].into_iter().flat_map(|it| recorder.files(it));
        let is_kept = files.any(|it| it.to_str().unwrap().starts_with(first.to_str().unwrap()));
        (!is_kept).then_some(()).ok_or_else(|| recorder.process.printed())
    });
    recorder.stop();
    assert!(plain.exists(), "the recorder has deleted {}", plain.display());
}

#[test]
#[ignore = "needs an optimized build"]
fn no_cut_counts_while_a_flush_has_reached_only_some_slots() {
    let node = Node::start_single("recording-flush", &["--shards", "1"]);
    let (mut client, mut flusher) = (node.connect(), node.connect());
    call(&mut flusher, "SET b 1");
    let mut send = |name: &str, slot: &str, operation, number, payload: &[u8]| {
        let request = Request { operation, id: 7, number, payload }.encode();
        client.send(&command(&[name.as_bytes(), slot.as_bytes(), &request])).unwrap();
        client.receive().unwrap()
    };
    let plan = CutPlan::new(HOLD_LEASE, vec![Slot::default()]).encode();
    let counts = |it| matches!(it, Reply::Array(items) if items[0] == Reply::Integer(1));
    // An unfinished restore locks the last slot, so the flush waits there.
    let last = (Slot::COUNT - 1).to_string();
    send("PICCOLO.RESTORE", &last, Operation::Part, 0, &[]);
    send("PICCOLO.BACKUP", "0", Operation::Read, 0, &[]);
    flusher.send(&command(&["FLUSHALL"])).unwrap();
    until(HANG_TIMEOUT, "the flush has begun", || {
        (number(&mut node.connect(), "b") == 0).then_some(()).ok_or_else(String::new)
    });
    assert!(!counts(send("PICCOLO.BACKUP", "CUT", Operation::Hold, 1, &plan)));
    send("PICCOLO.RESTORE", &last, Operation::Abort, 0, &[]);
    assert_eq!(flusher.receive().unwrap(), Reply::ok());
    assert!(counts(send("PICCOLO.BACKUP", "CUT", Operation::Hold, 2, &plan)));
}
