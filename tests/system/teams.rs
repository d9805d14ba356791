//! Placement by teams, as an operator sees it.

use std::process::Command;

use crate::harness::process::{piccolo, run, run_ok};
use crate::harness::{Cluster, HANG_TIMEOUT, until};
use crate::leave_by_name::{assert_keys, write_keys};

fn command(cluster: &Cluster, words: &str) -> Command {
    let mut command = Command::new(piccolo());
    command.args(words.split(' ')).arg(format!("--admin={}", cluster.nodes[0].admin.0));
    command
}

fn await_output(cluster: &Cluster, words: &str, part: &str) {
    until(HANG_TIMEOUT, part, || {
        let (_, printed) = run(&mut command(cluster, words));
        printed.contains(part).then_some(()).ok_or(printed)
    });
}

#[test]
#[ignore = "needs an optimized build"]
fn a_new_cluster_has_teams_and_serves_all_keys_after_a_crash_in_each() {
    let mut cluster = Cluster::start("teams-new", 6, &[]);
    write_keys(&cluster.nodes[0], "v");
    await_output(&cluster, "status --all", "teams    2 of 2 complete; to scale in, let ");
    assert!(run_ok(&mut command(&cluster, "ring")).contains(" team-2\n"));
    let members = run_ok(&mut command(&cluster, "members"));
    for team in ["team-1", "team-2"] {
        let mut teammates = members.lines().skip(1).enumerate().filter(|it| it.1.ends_with(team));
        cluster.nodes[teammates.nth(2).expect("a team has three nodes").0].kill();
    }
    assert_keys(&cluster.nodes[0], "v");
    write_keys(&cluster.nodes[0], "w");
}

#[test]
#[ignore = "needs an optimized build"]
fn a_switch_to_teams_shows_its_cost_and_keeps_the_keys() {
    let cluster = Cluster::start("teams-switch", 4, &["--placement", "ring"]);
    write_keys(&cluster.nodes[0], "v");
    assert!(!run_ok(&mut command(&cluster, "members")).contains("TEAM"));
    let (status, printed) = run(&mut command(&cluster, "config set placement teams"));
    assert!(status.success() && printed.contains("this placement copies 2"), "{printed}");
    let advice = "1 of 2 complete; 2 more nodes would complete team-2; to scale in, let ";
    await_output(&cluster, "status", advice);
    cluster.settle();
    assert_keys(&cluster.nodes[3], "v");
    let (status, printed) = run(&mut command(&cluster, "config unset placement"));
    assert!(status.code() == Some(2) && printed.contains("set it to ring or"), "{printed}");
}
