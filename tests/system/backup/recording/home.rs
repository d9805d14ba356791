//! Backups and recordings while all leaders move. The simulator cannot run these tools.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread;

use piccolo_schema::ids::Slot;

use super::{Recorder, number, transfer};
use crate::backup::{assert_filled, backup, call, fill};
use crate::harness::process::{piccolo, run_ok, show};
use crate::harness::{Cluster, HANG_TIMEOUT, Node, cpu, until};

#[test]
#[ignore = "needs an optimized build"]
fn backups_finish_and_a_recording_continues_while_leaders_gather_and_spread() {
    let (_cpu, flags) = (cpu::reserve(), ["--shards", "1"]);
    let source = Cluster::start("recording-home", 3, &flags);
    let (home, other) = (&source.nodes[0], &source.nodes[1]);
    let mut client = other.connect();
    fill(&mut client, 1000);
    let mut recorder = Recorder::start(&source.folder, &other.client.to_string(), &[]);
    let await_leaders = |what, is_done: fn(u64) -> bool| {
        until(HANG_TIMEOUT, what, || {
            let led = home.admin.metric("piccolo_slots_led")?;
            is_done(led).then_some(()).ok_or(format!("the home node leads {led} slots"))
        });
    };
    thread::scope(|scope| {
        // Leaders gather only while the nodes have CPU time to spare, so the load is light.
        let mut reader = home.connect();
        until(HANG_TIMEOUT, "the node claims the slots", || {
            for _ in 0..20 {
                reader.call(&["GET", "absent"]);
            }
            home.admin.has_home()?.then_some(()).ok_or("there is no home node".to_owned())
        });
        let count = Arc::new(AtomicU64::new(0));
        let (writer, weak_count) = (home.connect(), Arc::downgrade(&count));
        scope.spawn(move || transfer(writer, 0, &weak_count));
        await_leaders("leaders start to gather", |led| 2 * led > Slot::COUNT.into());
        run_ok(&mut backup(&source.folder.join("gathering"), other.client));
        await_leaders("leaders have gathered", |led| led == u64::from(Slot::COUNT));
        for words in [&["status"][..], &["ring"], &["locate", "k"]] {
            let admin = format!("--admin={}", other.admin.0);
            let output = run_ok(Command::new(piccolo()).args(words).arg(admin));
            assert!(output.contains(&format!("gathered on {}, because", home.name)), "{output}");
        }
        let ring = other.admin.json("/v1/cluster/ring").unwrap();
        assert!(
            ring["ring_leaders"].as_array().unwrap().iter().any(|it| it["leader"] == *other.name)
        );
        let events = other.admin.json("/v1/cluster/events").unwrap().to_string();
        assert!(events.contains("leaders gathered on"), "{events}");
        call(&mut client, "CONFIG SET leader-placement spread");
        await_leaders("leaders start to spread", |led| led < Slot::COUNT.into());
        run_ok(&mut backup(&source.folder.join("spreading"), other.client));
        await_leaders("leaders have spread", |led| 2 * led < Slot::COUNT.into());
    });
    recorder.next_cut(&mut client);
    recorder.stop();
    show(&recorder.list());
    assert_eq!(recorder.files("backup").len(), 1, "{}", recorder.process.printed());

    let target = Node::start_single("recording-home-target", &flags);
    run_ok(&mut recorder.restore(&target, "latest"));
    assert_filled(&mut target.connect(), 1000);
    assert_eq!(number(&mut target.connect(), "count:0"), number(&mut client, "count:0"));
}
