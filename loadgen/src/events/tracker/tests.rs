use super::*;

const TICK: u64 = 100 * MILLISECOND;

/// Plays 20 s. From each of the `changes` on, in tenths of a second, the members are listed like
/// `a:alive:10 b:suspect:5`. Each tick has one request of 1 ms, and the `harm` of its time: the
/// milliseconds of another request, or 0 for an error.
fn play(changes: &[(u64, &str)], harm: &[(u64, u64)]) -> Vec<String> {
    let member = |text: &str| {
        let [name, state, slots] = text.split(':').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        Member { name: name.into(), state: state.to_owned().into(), slots: slots.parse().unwrap() }
    };
    let mut tracker = Tracker::default();
    for tenth in 0..200 {
        let (_, list) = changes.iter().rfind(|(from, _)| *from <= tenth).unwrap();
        tracker.observe(tenth * TICK, list.split(' ').map(member).collect());
        let mut tick = Interval::starting_at(tenth * TICK, 3);
        tick.end_nanos += TICK;
        tick.latency.record(1000).unwrap();
        match harm.iter().find(|(at, _)| *at == tenth) {
            Some((_, 0)) => tick.errors += 1,
            Some((_, millis)) => tick.latency.record(millis * 1000).unwrap(),
            None => {}
        }
        tracker.push(&tick);
    }
    let row = |event: &Event| {
        let [name, start, length, errors, _, longest] = event.cells();
        format!("{name} at {start} for {length}: {errors} errors, {longest}")
    };
    tracker.events().iter().map(row).collect()
}

#[test]
fn a_join_lasts_until_its_last_slot_and_has_the_replies_of_its_pauses() {
    let changes = [
        (0, "a:alive:10"),
        (10, "a:alive:10 b:joining:0"),
        (12, "a:alive:10 b:alive:0"),
        (80, "a:alive:8 b:alive:2"),
        (100, "a:alive:5 b:alive:5"),
    ];
    let rows = play(&changes, &[(5, 0), (50, 100), (90, 0), (103, 0), (120, 0), (190, 200)]);
    assert_eq!(rows, ["join of b at 1 s for 9 s: 1 errors, 100 ms"]);
}

#[test]
fn a_crash_dates_from_the_first_request_that_it_has_harmed() {
    let changes = [
        (0, "a:alive:5 b:alive:5"),
        (70, "a:alive:5 b:suspect:5"),
        (75, "a:alive:8 b:suspect:2"),
        (77, "a:alive:10 b:suspect:0"),
        (150, "a:alive:10 b:dead:0"),
    ];
    let failover = "failover of b at 7.4 s for 0.3 s: 0 errors";
    let by_error = ["crash of b at 5 s for 2.7 s: 1 errors, 1 ms", &format!("{failover}, 1 ms")];
    assert_eq!(play(&changes, &[(2, 0), (50, 0)]), by_error);
    let by_stall = play(&changes, &[(77, 2000)]);
    assert_eq!(by_stall[0], "crash of b at 5.8 s for 1.9 s: 0 errors, 2.01 s");
}

#[test]
fn a_failover_that_is_seen_before_its_crash_is_no_change_of_the_slot_map() {
    let mut changes = [
        (0, "a:alive:5 b:alive:5"),
        (27, "a:alive:8 b:alive:2"),
        (28, "a:alive:10 b:alive:0"),
        (30, "a:alive:10 b:suspect:0"),
    ];
    let rows = [
        "crash of b at 2 s for 0.8 s: 0 errors, 803 ms",
        "failover of b at 2.6 s for 0.2 s: 0 errors, 803 ms",
    ];
    assert_eq!(play(&changes, &[(27, 800)]), rows);
    (changes[1].1, changes[2].1) = ("a:alive:8 b:suspect:2", changes[3].1);
    assert_eq!(play(&changes, &[(27, 800)]), rows);
}

#[test]
fn the_ways_to_go_and_to_come_back_have_their_own_names() {
    let names = |states: &[&str]| {
        let lists: Vec<_> = states.iter().map(|b| format!("a:alive:1 {b}")).collect();
        let changes: Vec<_> = (0..).step_by(10).zip(lists.iter().map(|list| list.trim())).collect();
        let rows = play(&changes, &[]);
        rows.iter().map(|row| row.split(' ').next().unwrap()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names(&["b:alive:5", "b:leaving:5", "b:leaving:0", "b:left:0", ""]), "leave");
    assert_eq!(names(&["b:alive:5", ""]), "leave");
    assert_eq!(names(&["b:alive:5", "b:leaving:2", "b:dead:0", "b:alive:5"]), "stop return");
    assert_eq!(names(&["b:alive:5", "b:leaving:2", "b:suspect:2"]), "leave crash");
    assert_eq!(names(&["b:alive:5", "b:suspect:5", "b:alive:5"]), "suspicion");
    let restart = ["b:alive:5", "b:suspect:5", "b:suspect:0", "b:dead:0 b:alive:5"];
    assert_eq!(names(&restart), "crash failover return");
    assert_eq!(names(&["b:alive:5", "b:alive:6", "b:alive:7"]), "change");
    assert_eq!(names(&["b:dead:0", ""]), "");
}
