//! `piccolo status` tells a routine change from an outage.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::harness::process::{piccolo, run, run_ok};
use crate::harness::wait::sleep_for;
use crate::harness::{Admin, Cluster, HANG_TIMEOUT, until};

/// Words by which a finding tells the operator to do something.
const ADVICE: [&str; 8] =
    ["`piccolo ", "start it", "start each", " again", "add a node", "lower --", "check ", "see "];

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The exit code of `status --check`, and its output.
fn status(admin: Admin) -> (i32, String) {
    let admin = format!("--admin={}", admin.0);
    let (exit_status, output) = run(Command::new(piccolo()).args(["status", "--check", &admin]));
    (exit_status.code().unwrap(), output)
}

fn await_status(admin: Admin, code: i32, part: &str) -> String {
    until(HANG_TIMEOUT, part, || match status(admin) {
        (got, output) if got == code && output.contains(part) => Ok(output),
        (_, output) => Err(output),
    })
}

/// Sets its flag when it is dropped, so that a failed change ends the polling too.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Polls the first node during `change` and until the cluster has settled. No answer may have a
/// higher exit code, or give advice, and `OK` after another state is final. Returns the answers.
fn watch(cluster: &mut Cluster, code_max: i32, change: impl FnOnce(&mut Cluster)) -> Vec<String> {
    let (admin, is_done) = (cluster.nodes[0].admin, AtomicBool::new(false));
    let answers = std::thread::scope(|scope| {
        let poller = scope.spawn(|| {
            let mut answers = Vec::new();
            while !is_done.load(Relaxed) {
                answers.push(status(admin));
                sleep_for(POLL_INTERVAL);
            }
            answers
        });
        let done = Done(&is_done);
        change(cluster);
        cluster.settle();
        await_status(admin, 0, "OK: all is well");
        drop(done);
        poller.join().unwrap()
    });
    for (code, output) in &answers {
        let findings = output.split("\n\n").next().unwrap();
        assert!([0, code_max].contains(code), "exit code {code}: {output}");
        assert!(!ADVICE.iter().any(|words| findings.contains(words)), "advice: {output}");
    }
    let mut codes: Vec<_> = answers.iter().map(|(code, _)| *code).collect();
    codes.dedup();
    let alarms = codes.iter().filter(|code| **code != 0).count();
    assert!(alarms <= 1, "OK before the change was over: {answers:#?}");
    answers.into_iter().map(|(_, output)| output).collect()
}

/// Five rounds of a failover, a restart, a join and a leave.
#[expect(clippy::print_stdout, reason = "the number of answers depends on the machine")]
fn poll_through_changes(case: &str, flags: &[&str]) {
    let mut cluster = Cluster::start(case, 3, flags);
    let (admin, mut answers) = (cluster.nodes[0].admin, Vec::new());
    for round in 0..5 {
        let victim = 1 + round % 2;
        answers.extend(watch(&mut cluster, 3, |cluster| {
            cluster.nodes[victim].kill();
            await_status(admin, 3, if round < 2 { " is dead" } else { " does not answer" });
            cluster.rejoin(victim);
        }));
        let restart = watch(&mut cluster, 3, |cluster| {
            cluster.nodes[victim].stop();
            cluster.rejoin(victim);
        });
        assert!(restart.iter().all(|it| !it.contains("leaving")), "{restart:?}");
        answers.extend(restart);
        answers.extend(watch(&mut cluster, 0, |cluster| {
            cluster.add(flags);
        }));
        answers.extend(watch(&mut cluster, 0, |cluster| {
            let node = cluster.nodes.last_mut().unwrap();
            let admin = format!("--admin={}", node.admin.0);
            run_ok(Command::new(piccolo()).args(["leave", "--wait=120", &admin]));
            node.process.take().unwrap().wait(HANG_TIMEOUT);
        }));
    }
    for part in
        ["failover in progress", " is stopping", " has restarted", " is joining", " is leaving"]
    {
        assert!(answers.iter().any(|it| it.contains(part)), "no answer has {part:?}");
    }
    println!("{case}: {} answers", answers.len());
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    await_status(admin, 4, "DOWN: ");
}

#[test]
#[ignore = "needs an optimized build"]
fn twenty_routine_changes_of_a_store_are_never_down_and_get_no_advice() {
    poll_through_changes("status-store", &[]);
}

#[test]
#[ignore = "needs an optimized build"]
fn twenty_routine_changes_of_a_cache_are_never_down_and_get_no_advice() {
    poll_through_changes("status-cache", &["--cache", "--max-memory=64m"]);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_retired_member_is_a_warning_until_it_is_replaced_and_is_listed_until_it_is_hidden() {
    let flags = ["--cache", "--max-memory=64m", "--down-grace=1"];
    let mut cluster = Cluster::start("status-retired", 3, &flags);
    let admin = cluster.nodes[0].admin;
    let ask = |words: &[&str]| {
        run_ok(Command::new(piccolo()).args(words).arg(format!("--admin={}", admin.0)))
    };
    let counts = || {
        let count = |kind| admin.metric(&format!("piccolo_cluster_{kind}{{state=\"dead\""));
        ["members", "retired_members", "replaced_members"].map(|kind| count(kind).unwrap())
    };
    cluster.nodes[2].kill();
    await_status(admin, 3, "DEGRADED: c has retired without a replacement");
    assert_eq!(counts(), [1, 1, 0]);

    cluster.add(&flags);
    await_status(admin, 0, "members  3 alive, 1 retired");
    assert_eq!(counts(), [1, 1, 1]);
    let member = &admin.json("/v1/cluster/members").unwrap()[2];
    assert_eq!(member["state"], "dead");
    assert!(member["retired"] == true && member["replaced"] == true, "{member}");
    for command in ["members", "ring"] {
        let table = ask(&[command]);
        assert!(table.contains(" retired ") && !table.contains("dead"), "{table}");
    }

    ask(&["config", "set", "hide-retired-after", "0"]);
    let text = await_status(admin, 0, "members  3 alive\n");
    // The nodes' directories record the retirement, so nothing would wait for c after a restart.
    assert!(text.starts_with("OK: all is well"), "{text}");
    assert_eq!(counts(), [0; 3]);
    assert!(!admin.members().unwrap().contains_key("c"));
    assert_eq!(admin.json("/v1/cluster/members?all=true").unwrap()[2]["hidden"], true);
    ask(&["remove", "c"]);
    await_status(admin, 0, "OK: all is well");
}
