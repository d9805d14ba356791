//! Tests of the policy. `tests/suites/pods` runs it in real nodes.

use std::time::Duration;

use piccolo_admin_api::service::Unavailable;
use piccolo_admin_api::status::MemberState::{self, Alive, Dead, Leaving, Left, Stopped, Suspect};
use piccolo_admin_api::status::{MemberStatus, NodeHealth, RangeStatus, Status};
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::policy::{
    DENIED_TIME_MIN, Identity, Intent, PodState, SAFE_TIME_MIN, Step, TURN_TIME, Termination,
    UNAVAILABLE_TIME_MIN, UNREPLACED_TIME_MIN, may_remove_absent_members,
};

/// Members `db-0` and up, of which the first leads every slot, and `short` slots lack a replica.
fn cluster(states: &[MemberState], short: u32) -> Status {
    let mut status = Status { copies: 3, majority: true, ..Status::default() };
    for (ordinal, &state) in states.iter().enumerate() {
        let name = format!("db-{ordinal}");
        let member = serde_json::json!({
            "name": name, "state": state, "id": "", "peer": "", "client": "", "cluster_client": "",
            "admin": "", "zone": "", "weight": 1, "shards": 1,
        });
        status.members.push(serde_json::from_value::<MemberStatus>(member).unwrap());
        let health = NodeHealth { name, ready: true, has_data_dir: true, ..NodeHealth::default() };
        status.nodes.extend((!state.is_silent()).then_some(health));
    }
    (status.nodes[0].slots_led, status.nodes[0].slots_short_of_copies) =
        (Slot::COUNT.into(), short);
    status
}

fn restart(replicas: u32, deleted: &[u32]) -> Intent {
    let is_terminating = (0..replicas).map(|it| (it, deleted.contains(&it))).collect();
    Intent::Restart { ordinals: 0..replicas, is_terminating }
}

fn pod(ordinal: u32) -> Identity {
    Identity { set: "db".into(), ordinal, is_cache: false }
}

/// After how long the serving pod stops; `None` if it does not.
fn delay(ordinal: u32, intent: &Intent, status: &Status) -> Option<Duration> {
    match pod(ordinal).next_step(intent, status, None, false) {
        Step::Stop(delay, _) => Some(delay),
        _ => None,
    }
}

#[test]
fn only_the_names_of_the_sets_pods_have_ordinals() {
    assert_eq!(pod(0).ordinal_of("db-12"), Some(12));
    for name in ["db", "db-", "db1", "db-01", "db-+1", "db-1-0", "db-rest-0", "cache-1"] {
        assert_eq!(pod(0).ordinal_of(name), None, "{name}");
    }
}

#[test]
fn a_pod_stops_only_while_no_replica_is_missing_or_about_to_be() {
    let delay = |states: &[_], short| delay(1, &restart(4, &[1]), &cluster(states, short));
    assert_eq!(delay(&[Alive; 4], 0), Some(SAFE_TIME_MIN));
    assert_eq!(delay(&[Alive, Alive, Alive, Dead], 0), Some(SAFE_TIME_MIN));
    for (state, short) in [(Alive, 1), (Dead, 1), (Leaving, 0), (Suspect, 0)] {
        assert_eq!(delay(&[Alive, Alive, Alive, state], short), None, "{state:?}");
    }
}

#[test]
fn a_pod_of_a_cache_waits_until_the_previous_one_is_back() {
    let pod = Identity { is_cache: true, ..pod(1) };
    for (previous, stops) in [(Stopped, false), (Alive, true)] {
        let status = Status { copies: 1, ..cluster(&[Alive, Alive, previous], 0) };
        let step = pod.next_step(&restart(3, &[0, 1]), &status, None, false);
        assert_eq!(matches!(step, Step::Stop(..)), stops, "{step}");
    }
}

#[test]
fn deleted_pods_take_turns() {
    let delays = |intent| [0, 1].map(|it| delay(it, &intent, &cluster(&[Alive; 3], 0)));
    assert_eq!(delays(restart(3, &[0, 1])), [None, Some(SAFE_TIME_MIN)]);
    assert_eq!(delays(restart(3, &[0, 1, 2])), [None; 2]);
    assert_eq!(delay(2, &restart(3, &[0, 1, 2]), &cluster(&[Alive; 3], 0)), Some(SAFE_TIME_MIN));
    assert_eq!(delays(restart(2, &[0, 1])), [None; 2], "db-2 has to hand over first");
    let turns = [2, 1].map(|ahead| Some(UNAVAILABLE_TIME_MIN + TURN_TIME * ahead));
    assert_eq!(delays(Intent::Unknown), turns);
}

#[test]
fn denied_access_stops_a_pod_only_if_it_lasts_and_follows_a_signal() {
    assert!(!pod(0).must_end(&Intent::Denied));
    assert_eq!(delay(0, &Intent::Denied, &cluster(&[Alive; 3], 1)), Some(DENIED_TIME_MIN));
}

#[test]
fn a_terminating_pod_on_a_lost_machine_has_no_turn() {
    let status = cluster(&[Alive, Alive, Alive, Dead], 0);
    assert_eq!(delay(0, &restart(4, &[0, 3]), &status), Some(SAFE_TIME_MIN));
}

#[test]
fn an_unready_pod_stops_only_if_it_serves_no_slots() {
    let stops = |ordinal, reason| {
        let status = Status { name: format!("db-{ordinal}"), ..cluster(&[Alive, Alive, Dead], 1) };
        let step = pod(ordinal).next_step(&restart(3, &[ordinal]), &status, Some(reason), false);
        matches!(step, Step::Stop(UNAVAILABLE_TIME_MIN, _))
    };
    assert!(stops(1, Unavailable::Slots));
    assert!(!stops(0, Unavailable::Slots) && !stops(1, Unavailable::Users));
}

#[test]
fn an_unready_pod_that_votes_for_the_home_node_waits() {
    let owners = ["db-0", "db-1", "db-2"].map(String::from).into();
    let ring = vec![RangeStatus { first: 0, last: Slot::COUNT - 1, owners }];
    let status = Status { name: "db-1".into(), ring, ..cluster(&[Alive, Alive, Dead], 1) };
    let step = pod(1).next_step(&restart(3, &[1]), &status, Some(Unavailable::Slots), false);
    assert!(matches!(step, Step::Wait(_)));
}

#[test]
fn one_of_two_pods_waits_only_for_the_other() {
    let delay = |other| delay(0, &restart(2, &[0]), &cluster(&[Alive, other], 1));
    assert_eq!([Alive, Stopped].map(delay), [Some(SAFE_TIME_MIN), None]);
}

#[test]
fn a_leave_starts_after_the_replay_and_ends_only_if_the_pod_is_wanted_again() {
    let mut status = cluster(&[Alive; 4], 0);
    let step = |unavailable| pod(3).next_step(&Intent::ScaleAway, &status, unavailable, false);
    assert!(matches!(step(Some(Unavailable::Replaying)), Step::Wait(_)));
    assert_eq!(step(None), Step::Leave);
    status.leaving = true;
    let step = |intent| pod(3).next_step(&intent, &status, Some(Unavailable::Leaving), false);
    assert_eq!([Intent::Unknown, restart(4, &[3])].map(step), [Step::Leave, Step::CancelLeave]);
}

#[test]
fn an_unsafe_moment_restarts_the_delay() {
    let (mut termination, stop) = (Termination::new(Moment(0)), Step::Stop(SAFE_TIME_MIN, ""));
    let steps = [(0, stop), (1, Step::Wait("")), (2, stop), (3, stop), (4, stop)];
    let due = steps.map(|(second, step)| {
        let now = Moment(0) + Duration::from_secs(second);
        termination.record(step, now);
        termination.is_stop_due(now)
    });
    assert_eq!(due, [false, false, false, false, true]);
}

#[test]
fn no_member_is_removed_whose_data_a_slot_may_need() {
    let mut status = cluster(&[Alive, Dead, Stopped, Left], 1);
    assert_eq!(pod(0).absent_members(&status).collect::<Vec<_>>(), [(1, "db-1"), (2, "db-2")]);
    let may = |status: &Status| [true, false].map(|runs| may_remove_absent_members(status, runs));
    assert_eq!(may(&status), [true, true]);
    status.nodes[0].slots_led -= 1;
    assert_eq!(may(&status), [false, false]);
    status.nodes[0].has_data_dir = false;
    assert_eq!(may(&status), [false, true]);
}

#[test]
fn deleting_all_pods_restarts_a_cluster_that_is_down() {
    let mut status = cluster(&[Alive; 3], 1);
    status.nodes[0].slots_led -= 1;
    assert_eq!(delay(0, &restart(3, &[0, 1, 2]), &status), Some(UNAVAILABLE_TIME_MIN));
}

#[test]
fn the_pods_of_a_deleted_namespace_wait_for_no_replacement() {
    let status = cluster(&[Alive, Alive, Stopped], 1);
    let intent = Intent::Restart { ordinals: 0..3, is_terminating: [(0, true), (1, true)].into() };
    assert_eq!(delay(0, &intent, &status), Some(UNREPLACED_TIME_MIN));
    assert_eq!(delay(1, &restart(3, &[0, 1]), &status), None);
}

#[test]
fn a_pod_that_a_quota_keeps_out_does_not_end_the_turns() {
    let is_terminating = (0..3).map(|it| (it, true)).collect();
    let intent = Intent::Restart { ordinals: 0..4, is_terminating };
    assert_eq!(delay(2, &intent, &cluster(&[Alive; 3], 0)), Some(SAFE_TIME_MIN));
}

#[test]
fn a_handover_without_room_lets_a_safe_restart_go_first() {
    let stops = |(second, short, lacks_room)| {
        let status = cluster(&[Alive, second, Alive, Leaving], short);
        matches!(pod(2).next_step(&restart(3, &[2]), &status, None, lacks_room), Step::Stop(..))
    };
    let cases = [(Alive, 0, true), (Alive, 0, false), (Alive, 1, true), (Leaving, 0, true)];
    assert_eq!(cases.map(stops), [true, false, false, false]);
}

#[test]
fn deleted_pods_divide_their_grace_period_even_if_the_api_fails() {
    let grace_period = Some(Duration::from_mins(2));
    let state = PodState { is_terminating: true, grace_period, ..PodState::default() };
    let (pods, wait) = ((0..3).map(|it| (it, state)).collect(), Step::Wait(""));
    let stop_second = |ordinal| {
        let mut termination = Termination::new(Moment(0));
        termination.limit(wait, pod(ordinal).wait_max(&restart(3, &[0, 1, 2]), &pods), Moment(0));
        (0..120).find(|it| termination.limit(wait, None, Moment(it * 1_000_000)) != wait)
    };
    assert_eq!([2, 1, 0].map(stop_second), [32, 64, 96].map(Some));
}
