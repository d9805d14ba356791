//! The last good backup is neither pruned nor passed over.

use std::fs;

use super::{Recorder, number};
use crate::backup::{assert_filled, backup, call, fill, restore};
use crate::harness::process::{folder, run, run_ok};
use crate::harness::{HANG_TIMEOUT, Node};

fn restart(node: &mut Node) {
    node.kill();
    node.start();
    node.wait_ready();
}

/// The time or name of the candidate with these contents.
#[track_caller]
fn candidate<'a>(refusal: &'a str, contents: &str) -> &'a str {
    let (before, _) = refusal.split_once(&format!(" ({contents}")).expect(refusal);
    before.rsplit(' ').next().unwrap()
}

#[test]
#[ignore = "needs an optimized build"]
fn the_recording_of_a_lost_cluster_stays_and_is_offered() {
    let mut node = Node::start_single("lost-recording", &["--shards", "1"]);
    let (folder, flags) = (folder("lost-recording"), ["--full-every=2s", "--keep=1"]);
    let mut recorder = Recorder::start(&folder, &node.client.to_string(), &flags);
    fill(&mut node.connect(), 100);
    recorder.next_cut(&mut node.connect());
    restart(&mut node);
    assert_eq!(recorder.process.wait(HANG_TIMEOUT).code(), Some(1));
    recorder.process.wait_for_output("belongs to another cluster");
    // A service manager starts it again.
    let mut recorder = Recorder::start(&folder, &node.client.to_string(), &flags);
    recorder.process.wait_for_output("warning: keeping");
    recorder.stop();

    assert!(recorder.list().contains("LAST      100 keys of cluster"), "{}", recorder.list());
    let (status, refusal) = run(&mut recorder.restore(&node, "latest"));
    assert_eq!(status.code(), Some(1), "{refusal}");
    run_ok(&mut recorder.restore(&node, candidate(&refusal, "100 keys")));
    assert_filled(&mut node.connect(), 100);
}

#[test]
#[ignore = "needs an optimized build"]
fn the_last_backup_of_a_lost_cluster_stays_even_if_the_new_cluster_is_larger() {
    let mut node = Node::start_single("lost-backup", &["--shards", "1"]);
    let store = folder("lost-backup").join("store/");
    for _ in 0..2 {
        call(&mut node.connect(), "INCR k");
        run_ok(&mut backup(&store, node.client));
    }
    restart(&mut node);
    fill(&mut node.connect(), 10);
    // A read that fails once must not cost the backup.
    let last = fs::read_dir(&store).unwrap().map(|it| it.unwrap().path()).max().unwrap();
    let intact = fs::read(&last).unwrap();
    for bytes in [&intact[1..], &intact] {
        fs::write(&last, bytes).unwrap();
        run_ok(backup(&store, node.client).arg("--keep=1"));
        assert!(last.exists());
    }
    assert_eq!(fs::read_dir(&store).unwrap().count(), 2);
    let (status, refusal) = run(restore(&store, node.client).arg("--replace"));
    assert_eq!(status.code(), Some(1), "{refusal}");
    run_ok(restore(&store.join(candidate(&refusal, "1 key")), node.client).arg("--replace"));
    assert_eq!(number(&mut node.connect(), "k"), 2);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_restart_from_disk_raises_no_doubt_but_a_date_in_the_future_does() {
    let folder = folder("restarted-backup-files");
    let (store, data) = (folder.join("store/"), folder.join("data"));
    let flags = ["--shards=1", "--sync=always", "--data-dir", data.to_str().unwrap()];
    let mut node = Node::start_single("restarted-backup", &flags);
    call(&mut node.connect(), "SET k 1");
    run_ok(&mut backup(&store, node.client));
    restart(&mut node);
    run_ok(&mut backup(&store, node.client));
    let check = || run(restore(&store, node.client).arg("--check"));
    let (status, output) = check();
    assert!(status.success() && !output.contains("warning"), "{output}");
    assert!(run_ok(backup(&store, node.client).arg("--keep=1")).contains("deleted 2 older"));

    let last = fs::read_dir(&store).unwrap().next().unwrap().unwrap().path();
    fs::copy(last, store.join("piccolo-29990101T000000.000Z-00000000.backup")).unwrap();
    let (status, output) = check();
    assert!(status.code() == Some(1) && output.contains("dated in the future"), "{output}");
}
