//! Tests of the choice of time. The simulator tests whole clusters with wrong clocks.

use super::*;

const RIGHT: i64 = 1_700_000_000_000;
const DAY: i64 = 86_400_000;
const PEERS: [NodeId; 2] = [NodeId(1), NodeId(2)];

fn at(millis: u64, ahead: i64) -> Now {
    let moment = Moment(millis * 1000);
    Now { moment, wall: Offset(RIGHT + ahead).time_at(moment) }
}

fn reading(now: Now) -> ClockReading {
    ClusterTime::new(now).reading(now.moment)
}

/// One of three nodes, whose clocks are right.
fn checked() -> ClusterTime {
    let mut time = ClusterTime::new(at(0, 0));
    step(&mut time, 0, 0, &[0, 0]);
    time
}

/// Reads clocks that are ahead by so much, and returns how far cluster time is ahead.
fn step(time: &mut ClusterTime, millis: u64, own: i64, peers: &[i64]) -> i64 {
    let now = at(millis, own);
    time.observe(now);
    for (peer, ahead) in PEERS.into_iter().zip(peers) {
        time.record(peer, reading(at(millis, *ahead)), now.moment, now.moment);
    }
    time.choose(now.moment, &PEERS.into(), false);
    time.offset().0 - RIGHT
}

#[test]
fn a_jump_is_corrected_before_the_node_has_observed_it() {
    let corrected = [DAY, -DAY, 1].map(|ahead| checked().offset().correct(at(7, ahead)));
    assert_eq!(corrected, [at(7, 0), at(7, 0), at(7, 1)]);
}

#[test]
fn a_drifting_clock_is_rejected_at_one_second_and_used_again_at_half() {
    let mut time = checked();
    let wrong = [600, 1000, 1100, 900, 400].map(|ahead| {
        step(&mut time, 1, ahead, &[0, 0]);
        time.is_system_wrong()
    });
    assert_eq!(wrong, [false, false, true, true, false]);
}

#[test]
fn clocks_that_are_wrong_one_after_the_other_are_no_majority() {
    let mut time = checked();
    step(&mut time, 100, 0, &[DAY, 0]);
    assert!((100..9000).all(|millis| step(&mut time, millis, DAY, &[]) == 0));
}

#[test]
fn a_restarted_peer_has_one_vote() {
    let mut time = checked();
    time.record(NodeId(9), reading(at(0, DAY)), Moment(0), Moment(0));
    assert_eq!(step(&mut time, 1, 0, &[DAY, 2 * DAY]), 0);
}

#[test]
fn a_delayed_reply_is_not_taken_for_skew() {
    for delay in [900, 2500] {
        let mut time = checked();
        time.record(PEERS[0], reading(at(0, -900)), Moment(0), at(delay, 0).moment);
        assert_eq!(time.peer_ahead_millis(PEERS[0]), None);
    }
}

#[test]
fn a_checked_time_lasts_when_the_peers_are_gone() {
    let mut time = ClusterTime::new(at(0, DAY));
    let ahead = step(&mut time, 0, DAY, &[0]);
    assert!(ahead.abs() <= 2);
    assert_eq!(step(&mut time, 60_000, DAY, &[]), ahead);
}
