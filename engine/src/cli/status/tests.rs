use super::*;
use crate::admin::Status;
use crate::admin::status::MovesHealth;
use crate::cli::tests::{ask, node, shown, status};

/// Anna and Ben lead half of the slots each, and all is well.
fn healthy() -> Status {
    let node = |name: &str| NodeHealth {
        name: name.into(),
        ready: true,
        slots_led: 8192,
        keys: 10,
        memory_used_bytes: 3 << 20,
        ..NodeHealth::default()
    };
    Status { ready: true, copies: 2, nodes: vec![node("anna"), node("ben")], ..status() }
}

fn told(status: Status) -> String {
    let (address, _handle, _requests) = node(status);
    shown(|out| run(&ask(&address, Output::Table), out))
}

#[test]
fn a_cluster_that_is_well_fits_on_one_screen() {
    assert_eq!(
        told(healthy()),
        "all is well\n\
         \n\
         cluster  c1, as anna sees it\n\
         members  2 alive\n\
         slots    16384 of 16384 led\n\
         copies   2 asked for\n\
         moves    none under way\n\
         \n\
         NODE  STATE  READY  SLOTS LED  KEYS  MEMORY   LIMIT\n\
         anna  alive  yes    8192       10    3.0 MiB  -\n\
         ben   alive  yes    8192       10    3.0 MiB  -\n"
    );
    let (address, _handle, _requests) = node(healthy());
    let json = shown(|out| run(&ask(&address, Output::Json), out));
    let reply: ClusterReply = serde_json::from_str(&json).unwrap();
    assert_eq!(reply, ClusterReply::of(&healthy()));
}

#[test]
fn a_lost_majority_comes_first_and_says_what_to_do() {
    let mut lost = healthy();
    lost.members[1].state = MemberState::Dead;
    lost.nodes.truncate(1);
    let anna = &mut lost.nodes[0];
    (anna.slots_led, anna.slots_without_majority, anna.ready) = (0, 16384, false);
    (lost.ready, lost.not_ready_because) = (false, Some("members have changed".into()));
    let text = told(lost);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[0], "2 things to know:");
    assert!(lines[1].starts_with("* 16384 slots have lost most copies"), "{text}");
    assert!(lines[1].contains(": start ben again under its name; only if"), "{text}");
    assert!(lines[1].ends_with("see `piccolo recover`"), "{text}");
    assert_eq!(lines[2], "* anna is not ready: members have changed");
    assert!(text.contains("\nmembers  1 alive, 1 dead\nslots    0 of 16384 led\n"), "{text}");
    assert!(text.ends_with("\nben   dead   -      -          -     -        -\n"), "{text}");
}

#[test]
fn slots_whose_nodes_are_back_come_by_themselves() {
    let mut back = healthy();
    (back.nodes[0].slots_led, back.nodes[0].slots_without_majority) = (0, 8192);
    let text = told(back);
    assert!(text.contains("keys fail: they go on within some 15 s once all nodes"), "{text}");
    assert!(!text.contains("recover"), "{text}");
}

#[test]
fn who_stopped_to_come_back_is_awaited() {
    let mut restarting = healthy();
    restarting.members[1].state = MemberState::Stopped;
    restarting.nodes.truncate(1);
    (restarting.nodes[0].slots_led, restarting.nodes[0].slots_short_of_copies) = (16384, 16384);
    let text = told(restarting);
    let awaited = "than the 2 asked for: more are made once ben is back\n";
    assert!(text.contains(awaited), "{text}");
    assert!(text.contains("\nmembers  1 alive, 1 stopped\n"), "{text}");
    assert!(text.ends_with("\nben   stopped  -      -          -     -        -\n"), "{text}");
}

/// What it said last may be another's by now: no slot counts twice.
#[test]
fn of_a_node_that_does_not_answer_nothing_is_counted() {
    let mut silent = healthy();
    silent.members[1].state = MemberState::Suspect;
    silent.nodes[0].slots_led = 16384;
    let text = told(silent);
    assert!(text.starts_with("1 thing to know:\n* ben does not answer: within"), "{text}");
    assert!(text.contains("\nslots    16384 of 16384 led\n"), "{text}");
    assert!(text.ends_with("\nben   suspect  -      -          -     -        -\n"), "{text}");
}

#[test]
fn moves_copies_and_memory_are_told_in_numbers() {
    let mut busy = healthy();
    (busy.copies, busy.moves_paused) = (3, true);
    let ben = &mut busy.nodes[1];
    ben.moves =
        MovesHealth { slots_left: 30, slots_done: 10, bytes_done: 5 << 20, seconds_left: Some(61) };
    (ben.memory_limit_bytes, ben.slots_short_of_copies) = (3 << 20, 1);
    let text = told(busy.clone());
    for line in [
        "* 1 slot has fewer live copies than the 3 asked for: only 2 nodes are there to hold them",
        "* moves are paused, until `piccolo moves resume`",
        "* ben uses 100 % of its --max-memory: at 100 it evicts keys or refuses writes",
        "moves    10 of 40 slots moved, 5.0 MiB sent; paused (`piccolo moves resume`)",
    ] {
        assert!(text.lines().any(|other| other == line), "no {line:?} in {text}");
    }
    let text = told(Status { moves_paused: false, ..busy });
    assert!(text.contains("5.0 MiB sent, about 1 min 1 s left\n"), "{text}");
}
