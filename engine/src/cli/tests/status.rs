use piccolo_admin_api::Status;
use piccolo_admin_api::cache::CacheStatus;
use piccolo_admin_api::changes::{Changes, MemberDetails};
use piccolo_admin_api::health::{ClusterReply, HeldReplicas};
use piccolo_admin_api::status::{
    BootstrapStatus, DiskState, DiskStatus, LinkDown, MemberState, MemberStatus, MovesHealth,
    NodeHealth, WholeDatabase,
};
use piccolo_cli::Output;
use piccolo_cli::status::{StatusFlags, run};
use piccolo_schema::locator::{KeyGroups, Locator, SingleSlotDatabases};

use super::{changing_node, healthy, node, query_flags, shown, unreplicated};
use crate::admin::Diagnostics;
use crate::admin::forecast::tests::cluster;

fn status_flags(admin: &str, output: Output, check: bool) -> StatusFlags {
    StatusFlags { ask: query_flags(admin, output), check, all: false, wait: None, serving: false }
}

/// The exit code and the text.
fn run_status(status: Status, output: Output, check: bool, colored: bool) -> (u8, String) {
    let (address, _handle, _requests) = node(status);
    let mut out = Vec::new();
    let code = run(&status_flags(&address, output, check), colored, &mut out);
    (code.unwrap(), String::from_utf8(out).unwrap().replace(&address, "ADDR"))
}

fn status_text(status: Status) -> String {
    let (code, text) = run_status(status, Output::Table, false, false);
    assert_eq!(code, 0, "without --check");
    text
}

#[test]
fn each_state_has_its_word_and_its_exit_code() {
    let check = |change: fn(&mut Status), code, beginning: &str| {
        let mut status = unreplicated();
        change(&mut status);
        let (got, text) = run_status(status, Output::Table, true, false);
        assert!(got == code && text.starts_with(beginning), "{got} {text}");
    };
    check(|s| s.moves_paused = true, 0, "OK: every key is served\n* rebalancing is paused");
    check(|s| s.nodes[1].memory_limit_bytes = 3 << 20, 3, "DEGRADED: ben uses 100 %");
    let cache =
        |s: &mut Status| (s.nodes[1].memory_limit_bytes, s.nodes[1].evicts) = (3 << 20, true);
    check(cache, 0, "OK: all is well\n\n");
    let crowded = |s: &mut Status| {
        let full = WholeDatabase { number: 16, keys: 1, bytes: 80, room_bytes: Some(0) };
        (s.nodes[1].databases, s.nodes[1].evicts) = (vec![full], true);
    };
    check(crowded, 3, "DEGRADED: database 16 uses 100 %");
    let alone = |s: &mut Status| {
        s.members.remove(0);
        s.nodes[1].slots_short_of_copies = 16384;
    };
    check(alone, 0, "OK: every key is served\n* a single node without --data-dir");
    let last = |s: &mut Status| {
        s.members.remove(0);
        s.nodes.remove(0);
        (s.copies, s.nodes[0].slots_short_of_copies) = (2, 16384);
        s.founding = Some(BootstrapStatus { expected: 3, found: Vec::new() });
    };
    check(
        last,
        3,
        "DEGRADED: 16384 slots have fewer live replicas than the 2 configured: only 1 node",
    );
    check(|s| s.nodes[1].disk_trouble = Some(DiskState::Full), 3, "DEGRADED: the disk of ben is f");
    check(|s| s.nodes[1].loading = true, 3, "DEGRADED: ben is replaying its WAL");
    check(|s| (s.nodes[0].loading, s.slots[0].leader) = (true, None), 4, "DOWN: keys are still");
    check(|s| s.slots[0].leader = None, 4, "DOWN: 16384 slots have no leader");
    check(|s| s.cluster = None, 4, "DOWN: anna has found no cluster: start");
    check(|s| (s.cluster, s.members) = (None, Vec::new()), 3, "DEGRADED: anna is starting");
    let founding = |s: &mut Status| {
        (s.cluster, s.founding) =
            (None, Some(BootstrapStatus { expected: 3, found: vec!["ben".into()] }));
    };
    check(
        founding,
        4,
        "DOWN: anna has found no cluster: bootstrap needs 3 nodes (--expect), and it sees ben;",
    );
}

#[test]
fn the_first_line_names_the_risks_that_the_state_does_not_show() {
    let first_line = |zones, change: fn(&mut Status, &mut Diagnostics)| {
        let mut status = Status { ready: true, ..cluster(zones, 10) };
        (status.slots[0].leader, status.slots[1].leader) = (Some("n0".into()), Some("n1".into()));
        let mut diagnostics = Diagnostics { changes: Some(CURRENT), ..Diagnostics::default() };
        change(&mut status, &mut diagnostics);
        let (address, _handle, _requests, view) = changing_node(status);
        view.publish_diagnostics(diagnostics);
        let flags = status_flags(&address, Output::Table, true);
        let mut out = Vec::new();
        let code = run(&flags, false, &mut out).unwrap();
        format!("{code} {}", String::from_utf8(out).unwrap().lines().next().unwrap())
    };
    for zones in ["---", "aaa", "abc"] {
        assert_eq!(first_line(zones, |_, _| {}), "0 OK: all is well");
    }
    assert_eq!(
        first_line("aab", |_, _| {}),
        "0 OK: every key is served, but the cluster would not survive a zone's loss"
    );
    assert_eq!(
        first_line("abc", |_, it| it.warnings = vec!["any host can join".into()]),
        "0 OK: every key is served, but any host can join"
    );
    assert_eq!(
        first_line("abc-", |_, _| {}),
        "0 OK: every key is served, but n3 has no --zone, while other nodes have one"
    );
    assert_eq!(
        first_line("---", |it, _| {
            (it.nodes[0].slots_short_of_copies, it.nodes[0].moves.slots_left) = (3, 3);
        }),
        "0 OK: every key is served, but 3 slots lack replicas"
    );
    assert_eq!(
        first_line("---", |_, it| it.service.lost_writes = vec!["n1".into()]),
        "0 OK: acknowledged writes may have been lost"
    );
    assert_eq!(
        first_line("---", |status, it| {
            (status.nodes[1].loading, it.service.lost_writes) = (true, vec!["n1".into()]);
        }),
        "3 DEGRADED: n1 is replaying its WAL; also, acknowledged writes may have been lost"
    );
}

#[test]
fn a_few_migrating_slots_are_not_degraded() {
    for (short, left, beginning) in [(3, 5000, "OK"), (3, 0, "DEGRADED"), (5000, 5000, "DEGRADED")]
    {
        let mut status = healthy();
        (status.nodes[0].slots_short_of_copies, status.nodes[0].moves.slots_left) = (short, left);
        assert!(status_text(status).starts_with(beginning), "{short} short, {left} left");
    }
}

#[test]
fn on_a_terminal_the_state_has_a_color() {
    let (_, text) = run_status(unreplicated(), Output::Table, false, true);
    assert!(text.starts_with("\x1b[1;32mOK\x1b[0m: all is well\n"), "{text}");
}

#[test]
fn a_cluster_that_is_well_fits_on_one_screen() {
    assert_eq!(
        status_text(healthy()),
        "OK: every key is served, but two replicas have no failover: after a crash, slots fail \
         until that node returns or is removed; use 3 replicas, or --cache for a cache\n\n\
         cluster  c1, as anna sees it\n\
         members  2 alive\n\
         slots    16384 of 16384 led\n\
         replicas 2 configured\n\
         survives a node's loss: no, slots would have no majority without anna\n\
         moves    none in progress\n\n\
         NODE  STATE  READY  SLOTS LED  SLOTS HELD  KEYS LED  KEYS HELD  MEMORY   LIMIT\n\
         anna  alive  yes    8192       -           10        -          3.0 MiB  -\n\
         ben   alive  yes    8192       -           10        -          3.0 MiB  -\n"
    );
    let (_, json) = run_status(healthy(), Output::Json, false, true);
    assert!(json.contains(r#""state": "OK""#), "{json}");
    let reply: ClusterReply = serde_json::from_str(&json).unwrap();
    assert_eq!(
        ClusterReply { survival: None, growth: None, ..reply },
        ClusterReply::of(&healthy())
    );
}

#[test]
fn a_lost_majority_comes_first_and_says_what_to_do() {
    let mut lost = healthy();
    lost.members[1].state = MemberState::Dead;
    lost.nodes.truncate(1);
    let anna = &mut lost.nodes[0];
    (anna.slots_led, anna.slots_without_majority, anna.ready) = (0, 16384, false);
    (lost.ready, lost.not_ready_because) = (false, Some("members have changed".into()));
    let text = status_text(lost);
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("DOWN: 16384 slots have no quorum"), "{text}");
    assert!(lines[0].contains(": start ben again under its name; only if"), "{text}");
    assert!(lines[0].contains("see `piccolo recover --admin ADDR`; without --data-dir"), "{text}");
    assert!(lines[0].ends_with("the latest writes may be lost either way"), "{text}");
    assert_eq!(lines[1], "", "that nobody is ready is no news");
    assert!(text.contains("\nmembers  1 alive, 1 dead\nslots    0 of 16384 led\n"), "{text}");
    assert!(
        text.ends_with(
            "\nben   dead   -      -          -           -         -          -        -\n"
        ),
        "{text}"
    );
}

#[test]
fn the_command_that_removes_a_retired_node_can_be_pasted() {
    let details = MemberDetails { retired: true, ..MemberDetails::default() };
    let text = text_with(MemberState::Dead, details, CURRENT, |_, _| {});
    assert!(text.contains("the smaller cluster with `piccolo remove ben --admin ADDR`"), "{text}");
}

#[test]
fn after_an_outage_slots_wait_for_members_by_name_or_only_for_a_moment() {
    let mut back = healthy();
    let state = DiskState::Well;
    back.disk = Some(DiskStatus { directory: "d".into(), state, log_bytes: 1, free_bytes: 1 });
    (back.nodes[0].slots_without_majority, back.nodes[0].keys_without_majority) = (16384, 1);
    let text = status_text(back.clone());
    assert!(text.starts_with("DOWN: 16384 slots are not served yet: all members are up"), "{text}");
    back.members[1].state = MemberState::Dead;
    let text = status_text(back);
    let waits =
        "DOWN: 16384 slots wait for ben, which may have later writes than the 1 key on live";
    assert!(text.starts_with(waits), "{text}");
}

#[test]
fn a_dead_node_with_the_only_replicas_has_one_remedy() {
    let mut cache = Status { copies: 1, ..healthy() };
    cache.members[1].state = MemberState::Dead;
    cache.nodes.truncate(1);
    let text = status_text(cache);
    assert!(text.contains("`piccolo recover") && !text.contains("piccolo remove"), "{text}");
}

#[test]
fn a_node_that_misses_most_others_may_be_the_one_that_is_cut_off() {
    let mut cut = healthy();
    cut.members[1].state = MemberState::Suspect;
    cut.members.push(cut.members[1].clone());
    cut.members[2].name = "cleo".into();
    cut.nodes[0].slots_without_majority = 16384;
    let text = status_text(cut);
    let advice = "their names (if they are running, this node is partitioned: query them instead)";
    assert!(text.contains(advice), "{text}");
}

#[test]
fn slots_whose_nodes_are_back_come_by_themselves() {
    let mut back = healthy();
    (back.nodes[0].slots_led, back.nodes[0].slots_without_majority) = (0, 8192);
    let text = status_text(back);
    assert!(text.contains("keys fail: service resumes within about 15 s if all nodes"), "{text}");
    assert!(!text.contains("recover"), "{text}");
}

#[test]
fn a_stopped_member_is_expected_back() {
    let mut restarting = healthy();
    restarting.members[1].state = MemberState::Stopped;
    restarting.nodes.truncate(1);
    restarting.slots[0].leader = Some("anna".into());
    restarting.nodes[0].slots_led = 16384;
    let before_the_count = status_text(restarting.clone());
    assert!(before_the_count.starts_with("DEGRADED: ben is stopped"), "{before_the_count}");
    restarting.nodes[0].slots_short_of_copies = 16384;
    let text = status_text(restarting);
    let first_line = "DEGRADED: ben is stopped, and expected to restart within --down-grace; \
                      also, 16384 slots lack replicas\n";
    assert!(text.starts_with(first_line), "{text}");
    let awaited = "than the 2 configured: more are created once ben is back, or others join\n";
    assert!(text.contains(awaited), "{text}");
    assert!(text.contains("\nmembers  1 alive, 1 stopped\n"), "{text}");
    let row = "\nben   stopped  -      -          -           -         -          -        -\n";
    assert!(text.ends_with(row), "{text}");
}

#[test]
fn missing_replicas_name_the_members_that_may_come_back() {
    for (state, advice) in [
        (MemberState::Stopped, "more are created once cleo is back, or after"),
        (MemberState::Left, "a node has just come or gone"),
    ] {
        let mut status = healthy();
        let mut third = status.members[1].clone();
        (third.name, third.state) = ("cleo".into(), state);
        status.members.push(third);
        status.nodes[0].slots_short_of_copies = 5000;
        let text = status_text(status);
        assert!(text.contains(advice), "{text}");
    }
}

#[test]
fn a_node_without_a_cluster_shows_no_replica_count() {
    let text = status_text(Status { cluster: None, ..healthy() });
    assert!(!text.contains("configured"), "{text}");
}

/// Its last report is stale, since its slots may have failed over: no slot may count twice.
#[test]
fn the_report_of_an_unresponsive_node_is_not_counted() {
    let mut silent = healthy();
    silent.members[1].state = MemberState::Suspect;
    silent.nodes[0].slots_led = 16384;
    let text = status_text(silent);
    assert!(text.starts_with("DEGRADED: ben does not answer: the failover is done"), "{text}");
    assert!(text.contains("\nslots    16384 of 16384 led\n"), "{text}");
    let row = "\nben   suspect  -      -          -           -         -          -        -\n";
    assert!(text.ends_with(row), "{text}");
}

#[test]
fn migrations_replicas_and_memory_are_shown_in_numbers() {
    let mut busy = healthy();
    (busy.copies, busy.moves_paused) = (3, true);
    let ben = &mut busy.nodes[1];
    ben.moves =
        MovesHealth { slots_left: 30, slots_done: 10, bytes_done: 5 << 20, seconds_left: Some(61) };
    (ben.memory_limit_bytes, ben.slots_short_of_copies) = (3 << 20, 1);
    let text = status_text(busy.clone());
    for line in [
        "* 1 slot has fewer live replicas than the 3 configured: only 2 nodes are available; \
         add a node, or lower --replicas",
        "* rebalancing is paused until `piccolo moves resume --admin ADDR`",
        "DEGRADED: ben uses 100 % of its --max-memory, and refuses writes at 100: raise it, add \
         nodes if \"capacity\" advises it, delete keys, or set --evict; also, 1 slot lacks a \
         replica",
        "moves    10 of 40 slots moved, 5.0 MiB sent; paused (`piccolo moves resume`)",
    ] {
        assert!(text.lines().any(|other| other == line), "no {line:?} in {text}");
    }
    let text = status_text(Status { moves_paused: false, ..busy });
    assert!(text.contains("5.0 MiB sent, about 1 min 1 s left\n"), "{text}");
}

#[test]
fn one_replica_that_is_still_being_copied_is_degraded() {
    let mut status = healthy();
    let anna = &mut status.nodes[0];
    (anna.slots_short_of_copies, anna.slots_under_replicated, anna.moves.slots_left) = (1, 1, 1);
    let text = status_text(status);
    assert!(text.starts_with("DEGRADED: 1 slot has fewer live replicas"), "{text}");
}

/// Most slots had their only replica on the dead node, and no live node counts those.
#[test]
fn all_slots_that_are_not_served_are_counted() {
    for state in [MemberState::Suspect, MemberState::Dead] {
        let mut status = healthy();
        status.members[1].state = state;
        status.slots[0].last = 12_999;
        (status.nodes[0].slots_led, status.nodes[0].slots_without_majority) = (2600, 41);
        let text = status_text(status);
        assert!(text.starts_with("DOWN: 13784 slots have no quorum"), "{text}");
        assert!(text.contains("\nslots    2600 of 16384 led\n"), "{text}");
    }
}

#[test]
fn a_link_that_is_down_is_named_and_no_restart_is_advised() {
    let mut status = healthy();
    status.unreachable = vec!["ben".into()];
    let text = status_text(status.clone());
    assert!(text.starts_with("DOWN: 8192 slots have no leader"), "{text}");
    status.links_down =
        vec![LinkDown { from: "anna".into(), to: "ben".into(), tcp: true, udp: false }];
    let text = status_text(status);
    assert!(text.starts_with("DOWN: anna cannot serve 8192 slots until the links"), "{text}");
    assert!(text.contains("a link is down between running nodes: anna to ben (TCP);"), "{text}");
    assert!(!text.contains("start ") && !text.contains("wait"), "{text}");
}

#[test]
fn keys_that_two_nodes_count_are_not_added() {
    let mut status = healthy();
    let state = DiskState::Well;
    status.disk = Some(DiskStatus { directory: "d".into(), state, log_bytes: 1, free_bytes: 1 });
    status.members.push(status.members[1].clone());
    (status.members[2].name, status.members[2].state) = ("cleo".into(), MemberState::Dead);
    for node in &mut status.nodes {
        (node.slots_led, node.slots_without_majority, node.keys_without_majority) = (0, 16384, 7);
    }
    let text = status_text(status);
    assert!(text.contains("later writes than the keys on live nodes"), "{text}");
}

#[test]
fn a_hundred_nodes_fit_on_one_screen_with_problems_first() {
    let mut status = healthy();
    for number in 2..100 {
        let (mut member, mut node) = (status.members[0].clone(), status.nodes[0].clone());
        (member.name, node.name) = (format!("db{number}"), format!("db{number}"));
        member.state = if number < 92 { MemberState::Alive } else { MemberState::Dead };
        (node.ready, node.stalled, node.memory_limit_bytes) = (false, number == 50, 3 << 20);
        status.members.push(member);
        status.nodes.push(node);
    }
    let text = status_text(status);
    assert!(text.lines().count() < 36 && text.lines().all(|line| line.len() < 170), "{text}");
    for part in ["db96 and 3 more are dead", "88 more nodes are low on memory", "\nand 90 more"] {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
    let rows: Vec<_> = text.lines().skip_while(|line| !line.starts_with("NODE")).collect();
    assert!(rows[1].starts_with("db92 ") && rows[9].starts_with("db50 "), "{text}");
}

fn cache_text(status: Status, active_nodes: usize, awaited: &[&str]) -> String {
    let (address, _handle, _requests, view) = changing_node(status);
    let awaited = awaited.iter().map(ToString::to_string).collect();
    let active = CacheStatus { is_active: true, has_lease: true, ..CacheStatus::default() };
    let cache = Some(CacheStatus { active_nodes, awaited, ..active });
    view.publish_diagnostics(Diagnostics { cache, ..Diagnostics::default() });
    let flags = status_flags(&address, Output::Table, false);
    shown(|out| run(&flags, false, out).map(drop))
}

#[test]
fn a_cache_is_well_with_three_nodes_and_memory_limits() {
    let mut status = unreplicated();
    let text = cache_text(status.clone(), 2, &[]);
    assert!(text.contains("\n* failover needs three nodes, and this cache has 2"), "{text}");
    assert!(text.contains("\n* anna and ben have no memory limit"), "{text}");
    for node in &mut status.nodes {
        (node.memory_limit_bytes, node.evicts) = (node.memory_used_bytes, true);
    }
    let text = cache_text(status, 3, &[]);
    assert!(text.starts_with("OK: all is well\n"), "{text}");
    assert!(text.contains("\ncache    3 active nodes, with one replica"), "{text}");
}

#[test]
fn the_advice_about_a_dead_node_of_a_cache_depends_on_whether_it_is_awaited() {
    let mut status = unreplicated();
    status.members[1].state = MemberState::Dead;
    for (leader, awaited, first_line) in [
        (
            "ben",
            &["ben"][..],
            "DOWN: 16384 slots are not served: no slot can fail over without ben",
        ),
        ("ben", &[], "DOWN: 16384 slots are not served: the cache recreates"),
        ("anna", &[], "DEGRADED: ben is dead, so the cache has less memory"),
    ] {
        status.slots[0].leader = Some(leader.into());
        let text = cache_text(status.clone(), 3, awaited);
        assert!(text.starts_with(first_line) && !text.contains("recover"), "{text}");
    }
}

/// The status of three nodes with three replicas, of which ben has this state and these details.
fn text_with(
    state: MemberState,
    details: MemberDetails,
    changes: Changes,
    change: impl FnOnce(&mut Status, &mut Diagnostics),
) -> String {
    let mut status = Status { copies: 3, ..healthy() };
    status.members.push(MemberStatus { name: "cleo".into(), ..status.members[0].clone() });
    status.nodes.push(NodeHealth { name: "cleo".into(), ..status.nodes[0].clone() });
    (status.members[1].state, status.slots[0].leader) = (state, Some("anna".into()));
    status.nodes.retain(|node| node.name != "ben" || !state.is_silent());
    let mut diagnostics = Diagnostics {
        changes: Some(changes),
        member_details: [("ben".into(), details)].into(),
        held: [("anna".into(), HeldReplicas { slots: 16384, keys: 20 })].into(),
        ..Diagnostics::default()
    };
    change(&mut status, &mut diagnostics);
    let (address, _handle, _requests, view) = changing_node(status);
    view.publish_diagnostics(diagnostics);
    let flags = status_flags(&address, Output::Table, false);
    shown(|out| run(&flags, false, out).map(drop)).replace(&address, "ADDR")
}

const CURRENT: Changes = Changes {
    is_starting: false,
    has_outage_lasted: false,
    is_only_rebalancing: false,
    can_retire: true,
};

#[test]
fn a_failover_is_degraded_until_its_commands_have_waited_too_long() {
    let text = |slots_unreadable| {
        text_with(MemberState::Suspect, MemberDetails::default(), CURRENT, |status, it| {
            (status.slots[0].leader, status.nodes[0].slots_led) = (Some("ben".into()), 8000);
            it.service.slots_unreadable = slots_unreadable;
        })
    };
    let failover = "DEGRADED: failover in progress: ben does not answer, and 192 slots still \
                        wait for a new leader\n\n";
    assert!(text(0).starts_with(failover), "{}", text(0));
    assert!(text(192).starts_with("DOWN: ") && !text(192).contains("recover"), "{}", text(192));
}

#[test]
fn a_dead_member_gets_advice_only_once_waiting_does_not_help() {
    let text = |in_grace_period, copies| {
        let details = MemberDetails { in_grace_period, ..MemberDetails::default() };
        let text = text_with(MemberState::Dead, details, CURRENT, |it, _| it.copies = copies);
        text.lines().next().unwrap().to_owned()
    };
    for (text, has_advice) in
        [(text(true, 3), false), (text(false, 1), false), (text(false, 3), true)]
    {
        assert!(text.starts_with("DEGRADED: ben is dead") && !text.contains("remove"), "{text}");
        assert!(text.contains("retires by itself"), "{text}");
        assert_eq!(text.contains("add a node"), has_advice, "{text}");
    }
}

#[test]
fn a_member_that_has_not_reported_yet_is_no_reason_to_add_a_node() {
    let details = MemberDetails { restarted: true, ..MemberDetails::default() };
    let text = text_with(MemberState::Joining, details, CURRENT, |status, _| {
        status.nodes.remove(1);
        status.nodes[0].slots_short_of_copies = 8192;
    });
    let first = "DEGRADED: ben has restarted, and is catching up; also, 8192 slots lack replicas\n";
    assert!(text.starts_with(first), "{text}");
    assert!(!text.contains("--replicas"), "{text}");
}

#[test]
fn the_creator_of_a_cluster_is_starting_and_not_joining() {
    let details = MemberDetails { joining: true, ..MemberDetails::default() };
    let joined = text_with(MemberState::Alive, details, CURRENT, |_, _| {});
    assert!(joined.contains("* ben is joining\n"), "{joined}");
    let created = text_with(MemberState::Alive, details, CURRENT, |status, _| {
        status.members.retain(|member| member.name == "ben");
    });
    assert!(created.contains("* ben is starting\n"), "{created}");
}

#[test]
fn a_restart_is_degraded_until_the_reports_count_every_slot() {
    let details = MemberDetails { restarted: true, ..MemberDetails::default() };
    for (led, beginning) in [(16384, "OK: "), (16000, "DEGRADED: ben has restarted")] {
        let text = text_with(MemberState::Alive, details, CURRENT, |status, _| {
            for node in &mut status.nodes {
                node.slots_led = 0;
            }
            status.nodes[0].slots_led = led;
        });
        assert!(text.starts_with(beginning), "{text}");
    }
}

#[test]
fn stale_counts_are_excused_in_a_leave_but_not_after_an_absence() {
    let rebalancing = Changes { is_only_rebalancing: true, ..CURRENT };
    for (changes, short, beginning) in [
        (rebalancing, 400, "OK: every key is served\n* ben is leaving: 1 of 4 slots moved\n"),
        (rebalancing, 8192, "DEGRADED: 8192 slots have fewer live replicas"),
        (CURRENT, 400, "DEGRADED: 400 slots have fewer live replicas"),
    ] {
        let text = text_with(MemberState::Leaving, MemberDetails::default(), changes, |it, _| {
            let anna = &mut it.nodes[0];
            (anna.slots_short_of_copies, anna.slots_under_replicated) = (short, short);
            (anna.moves.slots_done, anna.moves.slots_left) = (1, 3);
        });
        assert!(text.starts_with(beginning), "{text}");
    }
}

#[test]
fn a_node_that_only_stops_is_not_called_leaving() {
    let details = MemberDetails { stopping: true, ..MemberDetails::default() };
    let text = text_with(MemberState::Leaving, details, CURRENT, |_, _| {});
    assert!(text.starts_with("DEGRADED: ben is stopping for a restart\n"), "{text}");
    assert!(text.contains("members  2 alive, 1 stopping\n") && !text.contains("leaving"), "{text}");
}

#[test]
fn a_retired_member_is_a_warning_until_it_is_replaced_and_is_listed_until_it_is_hidden() {
    let text = |replaced, hidden| {
        let details = MemberDetails { retired: true, replaced, hidden, ..MemberDetails::default() };
        text_with(MemberState::Dead, details, CURRENT, |_, _| {})
    };
    let (warned, replaced, hidden) = (text(false, false), text(true, false), text(false, true));
    assert!(warned.starts_with("DEGRADED: ben has retired without a replacement"), "{warned}");
    assert!(replaced.starts_with("OK: all is well\n"), "{replaced}");
    assert!(replaced.contains("members  2 alive, 1 retired\n"), "{replaced}");
    assert!(replaced.contains("\nben   retired  ") && !replaced.contains("dead"), "{replaced}");
    assert!(hidden.starts_with("OK: all is well\n") && !hidden.contains("ben"), "{hidden}");
}

#[test]
fn a_cache_warns_even_of_a_hidden_member_that_it_would_await() {
    let details =
        MemberDetails { retired: true, replaced: true, hidden: true, ..MemberDetails::default() };
    let text = text_with(MemberState::Dead, details, CURRENT, |status, it| {
        let awaited_after_loss = vec!["ben".into()];
        status.copies = 1;
        it.cache = Some(CacheStatus { awaited_after_loss, ..CacheStatus::default() });
    });
    let beginning = "OK: every key is served\n* ben has retired, but after a loss of most nodes \
                     the cache would wait for it: use `piccolo remove ben --admin ADDR`, or give \
                     every node a --members-dir\n";
    assert!(text.starts_with(beginning), "{text}");
}

#[test]
fn capacity_and_key_groups_are_shown_once_they_matter() {
    let text = |limit: u64, key_groups: KeyGroups| {
        text_with(MemberState::Alive, MemberDetails::default(), CURRENT, |status, it| {
            status.nodes.iter_mut().for_each(|node| node.memory_limit_bytes = limit << 20);
            it.locator = Some(Locator::new(key_groups, SingleSlotDatabases::default()));
        })
    };
    let plain = text(5, KeyGroups::for_job_queues());
    assert!(!plain.contains("\ncapacity ") && !plain.contains("--key-groups"), "{plain}");
    let special = text(4, KeyGroups::NONE);
    assert!(special.contains("\ncapacity ") && special.contains("--key-groups none"), "{special}");
}
