//! The commands of `piccolo_cli` against a real admin server.

mod leave;
mod recover;
mod status;
mod top;

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use piccolo_admin_api::status::{
    MemberState, MemberStatus, NodeHealth, RangeStatus, ShardStatus, SlotRangeStatus,
};
use piccolo_cli::http::{self, percent_encoded};
use piccolo_cli::leave::LeaveFlags;
use piccolo_cli::nodes::Nodes;
use piccolo_cli::{CliError, Output, QueryFlags, locate, members, remove, ring};
use piccolo_core::shard::SharedCounters;

use super::CommandLine;
use crate::admin::{
    Access, AdminHandle, AdminSocket, Limits, Metrics, Request, Requests, Status, View, start,
};
use clap::CommandFactory;

const SHORT: Duration = Duration::from_millis(50);

/// Only guards against a hang.
const HANG_GUARD: Duration = Duration::from_mins(1);

fn query_flags(admin: &str, output: Output) -> QueryFlags {
    QueryFlags { admin: Nodes::at(admin), output }
}

fn leave_flags(ask: QueryFlags, wait: u64) -> LeaveFlags {
    let (force, urgent, dry_run, cancel) = Default::default();
    LeaveFlags { ask, wait, yes: true, nodes: Vec::new(), force, urgent, dry_run, cancel }
}

fn status() -> Status {
    let member = |name: &str, client: &str| MemberStatus {
        name: name.into(),
        id: format!("id of {name}"),
        state: MemberState::Alive,
        lapsed: false,
        peer: "p".into(),
        client: client.into(),
        cluster_client: "127.0.0.1:1".into(),
        admin: "127.0.0.1:1".into(),
        zone: String::new(),
        weight: 1,
        shards: 2,
    };
    Status {
        cluster: Some("c1".into()),
        majority: true,
        uptime_seconds: 60,
        name: "anna".into(),
        id: "id of anna".into(),
        members: vec![member("anna", "c1"), member("ben", "c2")],
        ring: vec![RangeStatus { first: 0, last: 16383, owners: vec!["anna".into()] }],
        ring_digest: "d".into(),
        slots: vec![SlotRangeStatus { first: 0, last: 16383, leader: Some("ben".into()) }],
        shards: vec![ShardStatus { slots_led: 3, ..ShardStatus::default() }],
        ..Status::default()
    }
}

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

/// As [`healthy`], without the warning of two replicas.
fn unreplicated() -> Status {
    Status { copies: 1, ..healthy() }
}

/// A node's admin listener that shows `status` and does nothing else.
fn node(status: Status) -> (String, AdminHandle, Arc<Requests>) {
    let (address, handle, requests, _) = changing_node(status);
    (address, handle, requests)
}

/// An admin listener that shows `status`, and the view through which a test can change it.
fn changing_node(status: Status) -> (String, AdminHandle, Arc<Requests>, Arc<View>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let requests = Arc::new(Requests::new(|| {}));
    let view = Arc::new(View::new(status));
    let metrics =
        Metrics::new(Arc::clone(&view), [SharedCounters::default()].into(), Arc::default());
    let (socket, limits) = (AdminSocket { listener, access: Access::default() }, Limits::default());
    let handle =
        start(socket, Arc::clone(&view), Arc::clone(&requests), metrics, limits, Arc::default());
    (address, handle.unwrap(), requests, view)
}

/// An address on which nothing listens.
fn closed_address() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

fn shown(run: impl FnOnce(&mut dyn Write) -> Result<(), CliError>) -> String {
    let mut out = Vec::new();
    run(&mut out).unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn an_unreachable_node_is_reported_with_advice() {
    let address = closed_address();
    let error = members::run(&query_flags(&address, Output::Table), &mut Vec::new()).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "cannot reach a node at {address}: connection refused (is it running? use --admin \
             ADDR)"
        )
    );
    assert_eq!(error.exit_code(), 1);
    let error = http::exchange("GET", "no address", "/", SHORT).unwrap_err();
    assert!(matches!(error, CliError::Unreachable { closed: false, .. }), "{error}");
}

#[test]
fn of_several_nodes_one_that_answers_is_asked_but_none_is_picked_to_leave() {
    let (address, _handle, requests) = node(status());
    let after_closed_address = |second: &str| QueryFlags {
        admin: Nodes::any_of(&[&closed_address(), second]),
        output: Output::Table,
    };
    assert!(shown(|out| members::run(&after_closed_address(&address), out)).contains("anna"));
    let flags = leave_flags(after_closed_address(&address), 0);
    assert_eq!(piccolo_cli::leave::run(&flags, &mut Vec::new()).unwrap_err().exit_code(), 2);
    http::post(&flags.ask.admin, "/v1/cluster/moves/pause", http::REQUEST_TIMEOUT).unwrap();
    assert_eq!([requests.pop(), requests.pop()], [Some(Request::PauseMoves(true)), None]);
    let error =
        members::run(&after_closed_address(&closed_address()), &mut Vec::new()).unwrap_err();
    assert_eq!(error.to_string().matches("connection refused").count(), 2, "{error}");
}

#[test]
fn a_silent_node_is_not_waited_for_while_another_answers() {
    let (address, _handle, _requests) = node(status());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let nodes = Nodes::any_of(&[&silent.local_addr().unwrap().to_string(), &address]);
    let silent = std::thread::spawn(move || {
        let (mut stream, _) = silent.accept().unwrap();
        // A second attempt is refused and cannot wait out the hour.
        drop(silent);
        stream.set_read_timeout(Some(HANG_GUARD)).unwrap();
        stream.read_to_end(&mut Vec::new())
    });
    http::get::<serde_json::Value>(&nodes, "/version", Duration::from_hours(1)).unwrap();
    silent.join().unwrap().expect("the client closes the connection to the silent node");
}

#[test]
fn a_refusal_shows_the_message_of_the_node() {
    let (address, _handle, _requests) = node(status());
    let error =
        http::get::<Status>(&Nodes::at(&address), "/nowhere", http::REQUEST_TIMEOUT).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("{address} refused with status 404: no such path: /nowhere")
    );
}

#[test]
fn members_are_listed() {
    let (address, _handle, _requests) = node(status());
    let table = shown(|out| members::run(&query_flags(&address, Output::Table), out));
    assert_eq!(
        table,
        "NAME  STATE  CLIENT  PEER  ADMIN        SHARDS  WEIGHT  ZONE  ID\n\
         anna  alive  c1      p     127.0.0.1:1  2       1       -     id of anna\n\
         ben   alive  c2      p     127.0.0.1:1  2       1       -     id of ben\n"
    );
    let json = shown(|out| members::run(&query_flags(&address, Output::Json), out));
    assert_eq!(serde_json::from_str::<Vec<MemberStatus>>(&json).unwrap(), status().members);
}

#[test]
fn the_ring_is_shown_for_people_and_programs() {
    let (address, _handle, _requests) = node(status());
    let table = shown(|out| ring::run(&query_flags(&address, Output::Table), out));
    assert!(table.ends_with(
        "   NODE  STATE  SHARE     SLOTS LED  KEYS\n\
         A  anna  alive  100.00 %  0          -\n\
         B  ben   alive  0.00 %    16384      -\n"
    ));
    let json = shown(|out| ring::run(&query_flags(&address, Output::Json), out));
    let view: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(view["nodes"][1]["slots_led"], 16384);
    assert_eq!(view["ranges"][0]["owners"][0], "anna");
}

#[test]
fn locate_says_why_a_slot_is_not_served() {
    let check = |change: fn(&mut Status), warning: &str| {
        let mut status = healthy();
        change(&mut status);
        let (address, _handle, _requests) = node(status);
        let flags =
            locate::LocateFlags { key: "foo".into(), ask: query_flags(&address, Output::Table) };
        let text = shown(|out| locate::run(flags, out));
        assert!(text.ends_with(&format!("{warning}: see `piccolo status`\n")), "{text}");
    };
    check(|it| it.slots[0].leader = None, "not served, because it has no known leader");
    check(|it| it.members[1].state = MemberState::Dead, "its leader is dead or has left");
    check(|it| it.unreachable.push("ben".into()), "anna cannot reach ben");
    check(
        |it| (it.nodes[1].slots_led, it.nodes[1].slots_without_majority) = (0, 8192),
        "ben reaches no majority of its replicas",
    );
    check(|it| it.nodes[1].slots_without_majority = 5, "5 slots fail, which may include this one");
}

#[test]
fn a_key_of_any_bytes_is_located() {
    let (address, _handle, _requests) = node(status());
    let locate = |key: &[u8], output| {
        use std::os::unix::ffi::OsStringExt;
        let key = std::ffi::OsString::from_vec(key.to_vec());
        let flags = locate::LocateFlags { key, ask: query_flags(&address, output) };
        shown(|out| locate::run(flags, out))
    };
    assert_eq!(
        locate(b"foo", Output::Table),
        "KEY  SLOT   LEADER  CLIENT  SHOULD BE\nfoo  12182  ben     c2      anna\n"
    );
    let json = locate(b"{foo}&key=\xff %\n", Output::Json);
    let located: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!((&located["slot"], &located["client"]), (&12182.into(), &"c2".into()));
    assert_eq!(percent_encoded(b"a-z &\xff"), "a-z%20%26%FF");
}

#[test]
fn removing_is_watched_until_the_node_says_so() {
    let mut with_dead = status();
    with_dead.members[1].state = MemberState::Dead;
    let (address, _handle, requests) = node(with_dead);
    let remove = |name: &str, output| {
        let query_flags = query_flags(&address, output);
        let flags = remove::RemoveFlags { name: name.into(), force: false, ask: query_flags };
        let mut out = Vec::new();
        remove::run(&flags, &mut out).map(|()| String::from_utf8(out).unwrap())
    };
    let refused = remove("anna", Output::Table).unwrap_err().to_string();
    assert!(refused.contains("anna is not dead"), "{refused}");
    assert_eq!(requests.pop(), None);
    // No reactor handles the request here.
    let error = remove("ben", Output::Table).unwrap_err().to_string();
    assert_eq!(error, "ben is still not removed after 5 seconds: see the node's log");
    assert_eq!(requests.pop(), Some(Request::Remove("ben".into())));
}

/// The member that was to be removed responds after all, or a new instance of it joins.
#[test]
fn a_member_that_comes_back_is_not_called_removed() {
    for (id, expected) in [
        ("id of ben", Err("ben was not removed: it is responding again")),
        ("another", Ok("ben is removed\n")),
    ] {
        let mut shown = status();
        shown.members[1].id = "id of ben".into();
        shown.members[1].state = MemberState::Dead;
        (shown.majority, shown.slots[0].leader) = (false, Some("anna".into()));
        let (address, _handle, requests, view) = changing_node(shown.clone());
        let reactor = std::thread::spawn(move || {
            while requests.pop().is_none() {
                std::thread::yield_now();
            }
            shown.members[1].id = id.into();
            shown.members[1].state = MemberState::Alive;
            view.publish(shown);
        });
        let query_flags = query_flags(&address, Output::Table);
        let flags = remove::RemoveFlags { name: "ben".into(), force: true, ask: query_flags };
        let mut out = Vec::new();
        let result = remove::run(&flags, &mut out).map_err(|error| error.to_string());
        let text = String::from_utf8(out).unwrap();
        assert_eq!(result.map(|()| text), expected.map(Into::into).map_err(Into::into));
        reactor.join().unwrap();
    }
}

/// The output of removing Ben, who is dead, while `leader` leads every slot.
fn removal_output(copies: u32, leader: &str, output: Output) -> String {
    let mut shown = status();
    (shown.copies, shown.members[1].state) = (copies, MemberState::Dead);
    shown.slots[0].leader = Some(leader.into());
    let (address, _handle, requests, view) = changing_node(shown.clone());
    let reactor = std::thread::spawn(move || {
        while requests.pop().is_none() {
            std::thread::yield_now();
        }
        shown.members.remove(1);
        view.publish(shown);
    });
    let ask = query_flags(&address, output);
    let mut out = Vec::new();
    remove::run(&remove::RemoveFlags { name: "ben".into(), force: true, ask }, &mut out).unwrap();
    reactor.join().unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn removing_one_of_two_replicas_warns_of_lost_writes() {
    let text = removal_output(2, "anna", Output::Table);
    assert!(text.contains("ben may have acknowledged writes alone"), "{text}");
}

#[test]
fn removing_a_member_that_slots_wait_for_warns_of_lost_writes() {
    for (leader, warns) in [("ben", true), ("anna", false)] {
        let text = removal_output(3, leader, Output::Table);
        assert_eq!(text.contains("acknowledged writes may be lost"), warns, "{text}");
        let json = removal_output(3, leader, Output::Json);
        assert!(json.contains(&format!(r#""may_lose_writes": {warns}"#)), "{json}");
    }
}

#[test]
fn leaving_is_watched_until_the_node_has_gone() {
    let lost = "anna has exited, and 3 slots were not handed over: keys without a replica on \
                another node are lost (see its log for the cause)";
    for (shards, expected) in [(Vec::new(), Ok(())), (status().shards, Err(lost.to_owned()))] {
        let (address, handle, requests) = node(Status { shards, ..status() });
        // Plays the reactor: takes the request, and exits.
        let reactor = std::thread::spawn(move || {
            while requests.pop().is_none() {
                std::thread::yield_now();
            }
            handle.stop();
        });
        let flags = leave_flags(query_flags(&address, Output::Table), 60);
        let mut out = Vec::new();
        let result = piccolo_cli::leave::run(&flags, &mut out).map_err(|error| error.to_string());
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text.ends_with("anna has left\n"), result.is_ok(), "{text}");
        assert_eq!(result, expected);
        reactor.join().unwrap();
    }
}

#[test]
fn leaving_that_takes_longer_says_how_far_it_is() {
    let (address, _handle, _requests) = node(status());
    let flags = leave_flags(query_flags(&address, Output::Json), 0);
    let error = piccolo_cli::leave::run(&flags, &mut Vec::new()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "anna still has 3 slots to hand over after 0 seconds; it continues to leave (see `piccolo \
         members`)"
    );
}

/// An operator should know beforehand when a removal is refused, and what is lost.
#[test]
fn the_help_of_remove_says_what_is_lost() {
    let mut cli = CommandLine::command();
    let help = cli.find_subcommand_mut("remove").unwrap().render_long_help().to_string();
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in [
        "Refused until `piccolo members` shows the member as dead",
        "has a data directory and slots are unavailable",
        "that have no other replica are recreated empty",
        "First make sure that the member is not running",
        "all its keys are lost, even if",
    ] {
        assert!(help.contains(text), "{text}: {help}");
    }
}

#[test]
fn the_help_of_leave_says_that_the_node_in_admin_may_leave() {
    let mut cli = CommandLine::command();
    for (command, may_leave) in [("leave", true), ("remove", false)] {
        let help = cli.find_subcommand_mut(command).unwrap().render_long_help().to_string();
        assert_eq!(help.contains("of the node that should leave"), may_leave, "{help}");
    }
}
