//! Which nodes count as voters.

use super::cluster::GRACE;
use super::{Cluster, SECOND, set_user};
use crate::register::{MemberView, Presence};
use crate::users::Users;

/// A cluster that has the user `u`.
fn with_user(count: usize, edit: impl Fn(&mut MemberView)) -> Cluster {
    let mut cluster = Cluster::with(count, 0, edit);
    add(&mut cluster, 0, "u");
    cluster
}

#[track_caller]
fn add(cluster: &mut Cluster, at: usize, name: &str) {
    assert_eq!(cluster.change(at, set_user(name, "on")), Ok(None));
}

#[track_caller]
fn assert_refuses(cluster: &mut Cluster, at: usize) {
    assert!(cluster.change(at, set_user("refused", "on")).unwrap_err().starts_with("CLUSTERDOWN"));
}

/// The names of the voters on a node's disk.
fn voters(cluster: &Cluster, at: usize) -> String {
    cluster.disks[at].config.iter().flat_map(|it| it.current.keys().cloned()).collect()
}

#[test]
fn one_node_of_three_does_not_suffice_while_another_restarts() {
    for has_disk in [true, false] {
        let mut cluster = with_user(3, |it| it.has_disk = has_disk);
        cluster.end(2, Presence::Stopped);
        cluster.run(3 * SECOND);
        cluster.cut.insert(0);
        // Without a directory, node 2 votes only because its side leads the slots.
        cluster.leaders = vec![1];
        cluster.restart(2);
        assert_refuses(&mut cluster, 0);
        add(&mut cluster, 1, "v");
        assert!(!cluster.serves(0, "u"));
    }
}

#[test]
fn a_node_that_has_lost_its_table_forms_no_majority_with_a_stale_one() {
    for keeps_vote in [false, true] {
        let mut cluster = with_user(3, |_| {});
        cluster.cut = [2].into();
        add(&mut cluster, 0, "v");
        cluster.cut = [0].into();
        cluster.disks[1] = cluster.disks[2].clone();
        cluster.votes[1].take_if(|_| !keeps_vote);
        cluster.restart(1);
        assert_refuses(&mut cluster, 2);
        assert!((0..3).all(|at| !cluster.serves(at, "u")));
        cluster.cut.clear();
        cluster.run(3 * SECOND);
        cluster.end(0, Presence::Dead);
        add(&mut cluster, 1, "w");
        assert!(cluster.serves(2, "v"));
    }
}

#[test]
fn a_node_without_a_directory_votes_once_it_has_the_table_of_all_leaders() {
    let mut cluster = with_user(3, |it| it.has_disk = false);
    cluster.cut = [2].into();
    add(&mut cluster, 0, "v");
    cluster.cut = [0].into();
    cluster.restart(1);
    for leaders in [vec![], vec![0, 2]] {
        cluster.leaders = leaders;
        assert_refuses(&mut cluster, 2);
        assert!((0..3).all(|at| !cluster.serves(at, "u")));
    }
    cluster.leaders = vec![2];
    add(&mut cluster, 2, "w");
}

#[test]
fn a_promise_that_is_not_stored_does_not_count() {
    let mut cluster = with_user(3, |_| {});
    cluster.stalled_disks = [0, 1].into();
    assert_refuses(&mut cluster, 2);
    assert!((0..3).all(|at| cluster.serves(at, "u")));
}

#[test]
fn a_promise_survives_a_restart() {
    let mut cluster = with_user(3, |_| {});
    cluster.cut = [0].into();
    cluster.propose(2, set_user("unknown", "on"));
    while !cluster.serves(2, "unknown") {
        cluster.step();
    }
    cluster.cut = [2].into();
    cluster.restart(1);
    add(&mut cluster, 0, "v");
    cluster.cut.clear();
    cluster.run(SECOND);
    assert!((0..3).all(|at| cluster.serves(at, "v")));
}

#[test]
fn no_change_is_acknowledged_while_a_member_could_serve_without_a_table() {
    let mut cluster = Cluster::new(3, 0);
    cluster.end(2, Presence::Stopped);
    assert_refuses(&mut cluster, 0);
    cluster.restart(2);
    cluster.propose(0, set_user("u", "on"));
    while !cluster.serves(0, "u") {
        cluster.step();
    }
    cluster.cut.insert(2);
    assert_refuses(&mut cluster, 1);
    assert!(cluster.serves(1, "u"));
    cluster.cut.clear();
    add(&mut cluster, 1, "v");
}

#[test]
fn absent_members_are_dropped_down_to_three_voters_and_added_when_they_return() {
    let mut cluster = with_user(5, |_| {});
    for (at, expected) in [(0, "1234"), (1, "234"), (2, "234")] {
        cluster.end(at, if at == 1 { Presence::Stopped } else { Presence::Dead });
        cluster.run(GRACE + 2 * SECOND);
        assert_eq!(voters(&cluster, 4), expected);
    }
    cluster.cut = [3, 4].into();
    (0..3).for_each(|at| cluster.restart(at));
    assert_refuses(&mut cluster, 0);
    cluster.cut.clear();
    cluster.run(3 * SECOND);
    assert_eq!(voters(&cluster, 0), "01234");
}

#[test]
fn all_remaining_members_replace_a_majority_that_is_lost() {
    let losses: [fn(&mut Cluster, usize); 2] =
        [Cluster::wipe, |it, at| it.end(at, Presence::Departed)];
    for lose in losses {
        let mut cluster = with_user(3, |_| {});
        (0..2).for_each(|at| lose(&mut cluster, at));
        add(&mut cluster, 2, "v");
        assert!(cluster.serves(2, "u"));
    }
}

#[test]
fn either_of_two_members_decides_while_the_other_is_stopped() {
    for (stopped, other) in [(0, 1), (1, 0)] {
        let mut cluster = with_user(2, |_| {});
        cluster.end(stopped, Presence::Stopped);
        cluster.run(2 * GRACE);
        add(&mut cluster, other, "v");
        cluster.end(other, Presence::Dead);
        cluster.restart(stopped);
        assert_refuses(&mut cluster, stopped);
        assert!(!cluster.serves(stopped, "u"));
        cluster.restart(other);
        cluster.run(SECOND);
        assert!(cluster.serves(stopped, "v"));
        cluster.cut.insert(1);
        add(&mut cluster, 0, "w");
        assert_refuses(&mut cluster, 1);
    }
}

#[test]
fn after_an_outage_a_table_without_voters_waits_for_every_member() {
    let mut cluster = with_user(5, |_| {});
    cluster.run(SECOND);
    for at in 0..5 {
        cluster.end(at, Presence::Dead);
        let stored = &cluster.disks[at];
        cluster.disks[at] = stored.with_value(Users::clone(stored)).into();
    }
    (0..3).for_each(|at| cluster.restart(at));
    assert_refuses(&mut cluster, 0);
    (3..5).for_each(|at| cluster.restart(at));
    cluster.run(SECOND);
    assert!(cluster.serves(0, "u"));
}

#[test]
fn a_majority_of_the_new_voters_does_not_suffice_until_the_old_ones_have_accepted_them() {
    let mut cluster = with_user(3, |_| {});
    cluster.join(|_| {});
    assert!((0..500).any(|_| {
        cluster.step();
        cluster.replicas[0].table.config.as_ref().is_some_and(|it| it.current.len() == 4)
    }));
    cluster.cut = [0, 3].into();
    add(&mut cluster, 1, "v");
    assert_refuses(&mut cluster, 0);
    assert!(!cluster.serves(0, "u") && !cluster.serves(3, "u"));
}
