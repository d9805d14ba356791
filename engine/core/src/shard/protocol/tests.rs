//! Pins the encoding of each request, and generates the tables of `docs/internals/protocol.md`.

use std::cmp::Reverse;
use std::fmt::Write as _;

use piccolo_command::blocking::Awaited;
use piccolo_command::find_internal;
use piccolo_command::pubsub::TopicKind::{Channel, Pattern};
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, NodeId, Slot, Term};
use piccolo_schema::link::{Outcome, ReplySource, RequestKind};
use piccolo_store::keyspace::EventClasses;
use smallvec::smallvec as list;

use super::Kind;
use super::announcement::{Announcement, Endpoints, MasterChoice};
use super::answer::Answer;
use super::codec::Repeat;
use super::direct::Direct;
use super::fields::{Encoded, Leadership, Sources, SweepAccess, TakeMode};
use super::internal::Internal;
use crate::shard::protocol::encode_command;

/// What a row of `requests!` says about its request.
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) fields: &'static [&'static str],
    pub(super) about: &'static str,
    pub(super) sender: &'static str,
    pub(super) kind: Kind,
    pub(super) repeat: Repeat,
}

const SHARD: ShardAddress =
    ShardAddress { node: NodeId(u128::from_le_bytes(*b"0123456789abcdef")), shard: 0x7978 };

/// The command of these words.
fn encoded(line: &str) -> Vec<u8> {
    encode_command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

#[test]
fn direct_requests_have_the_encoding_of_release_0_3_0() {
    use Direct as D;
    let (key, kind, channel, payload) = (&b"k"[..], Channel, &b"c"[..], &b"p"[..]);
    let leaderships = list![Leadership { slot: Slot::new(1).unwrap(), term: (Era(2), Term(3)) }];
    let keys = list![(key, &b""[..]), (channel, payload)];
    let (one, classes) = (Encoded { count: 1, items: b"$1\r\nx\r\n" }, EventClasses::parse(b"lK"));
    let master = MasterChoice { epoch: 2, chosen_at_millis: Reverse(5), node: SHARD.node };
    let endpoints = Endpoints {
        client_host: None,
        cluster_host: Some("h".into()),
        sentinel_port: 9.try_into().ok(),
    };
    let announcement = Announcement { seq: 7, master, is_master_down: true, endpoints };
    let all = [
        (
            D::Wait { waited_micros: 7, awaited: Awaited::Entries, count: 3, keys },
            "WAIT 7 2 3 k  c p",
        ),
        (D::Track { key }, "TRACK k"),
        (D::Prefix { prefix: b"" }, "PREFIX "),
        (D::Cancel { id: u64::MAX }, "CANCEL 18446744073709551615"),
        (D::Ping, "PING"),
        (D::Fsync, "FSYNC"),
        (D::Deliver { seq: 9, kind, channel, payload, leaderships: list![] }, "DELIVER 9 c: c p "),
        (
            D::Deliver { seq: 9, kind, channel, payload, leaderships },
            "DELIVER 9 c: c p \x01\0\x02\0\0\0\0\0\0\0\x03\0\0\0",
        ),
        (D::Missed, "MISSED"),
        (D::RelayMissed { shard: SHARD }, "MISSED 0123456789abcdefxy"),
        (D::MissedEvents, "MISSED-EVENTS"),
        (D::Names { kind: Pattern, pattern: b"*" }, "NAMES p: *"),
        (D::CountSubscribers { kind, channels: list![] }, "NUMSUB c:"),
        (D::Unblock { client: -1, reason: None }, "UNBLOCK -1"),
        (D::Unblock { client: 5, reason: Some(b"ERROR") }, "UNBLOCK 5 ERROR"),
        (D::Locate { client: 5 }, "LOCATE 5"),
        (D::Invalidate { client: 5, keys: key }, "INVALIDATE 5 k"),
        (D::SetEvents { version: (1, 2), classes: classes.unwrap() }, "EVENTS 1 2 lK"),
        (D::SetEvents { version: (1, 2), classes: EventClasses::default() }, "EVENTS 1 2 "),
        (D::Users { report: list![key, channel] }, "USERS k c"),
        (D::Settings { report: list![key, channel] }, "SETTINGS k c"),
        (D::Libraries { message: one }, "LIBRARIES x"),
        (D::Announce { announcement }, "ANNOUNCE 7 2 5 0123456789abcdef 1  h 9"),
        (D::ListClients { filter: list![] }, "CLIENTS.LIST"),
        (D::KillClients { filter: list![key, channel] }, "CLIENTS.KILL k c"),
        (D::ActivityQuery, "ACTIVITY"),
        (D::ActivityReport { report: one }, "ACTIVITY x"),
    ];
    for (request, line) in &all {
        assert_eq!(request.encode(), encoded(line), "{request:?}");
        assert_eq!(D::decode(encoded(line).leak()).as_ref(), Some(request));
    }
    assert_each_row_is_pinned(D::ROWS, &all.map(|it| it.1));
}

#[test]
fn internal_requests_have_the_encoding_of_release_0_3_0() {
    use Internal as I;
    let (key, receipt, dump, event) = (&b"k"[..], &b"r"[..], &b"d"[..], &b"e"[..]);
    let (shard, kind, mode) = (SHARD, Channel, TakeMode::Fence);
    let sources = Sources(Encoded { count: 2, items: b"$1\r\na\r\n$1\r\nb\r\n" });
    let words = || list![key, dump];
    let all = [
        (I::Version { key }, "VERSION k"),
        (I::Expect { key, version: 4 }, "EXPECT k 4"),
        (I::Select { database: Database::new(17).unwrap() }, "IN 17"),
        (I::Count, "SLOT.COUNT"),
        (I::Scan { from_hash: 1, count: 2, options: words() }, "SLOT.SCAN 1 2 k d"),
        (I::Keys { pattern: key }, "SLOT.KEYS k"),
        (I::RandomKey { seed: 4 }, "SLOT.RANDOM 4"),
        (I::FlushDatabase, "SLOT.CLEAR"),
        (I::FlushAll, "SLOT.CLEARALL"),
        (I::CountKeys { slots: dump }, "SHARD.KEYSPACE d"),
        (I::FindEmptySlots { access: SweepAccess::Read }, "SHARD.EMPTY READ"),
        (I::FindEmptySlots { access: SweepAccess::FlushDatabase }, "SHARD.EMPTY FLUSHDB"),
        (I::FindEmptySlots { access: SweepAccess::FlushAll }, "SHARD.EMPTY FLUSHALL"),
        (I::GetSources { elements_max: 1, bytes_max: 2, keys: words() }, "GATHER.GET 1 2 k d"),
        (I::ReadWithSources { sources, command: words() }, "GATHER.READ 1 a b k d"),
        (I::StoreWithSources { sources, command: words() }, "GATHER.STORE 1 a b k d"),
        (I::PutResult { key, parcel: dump }, "GATHER.PUT k d"),
        (I::GetValues { keys: words() }, "VALUE.GET k d"),
        (I::PutValue { key, dump, event }, "VALUE.PUT k d e"),
        (I::MoveValue { key, dump, event }, "VALUE.MOVE k d e"),
        (I::Notify { events: list![(key, event)] }, "VALUE.NOTIFY k e"),
        (
            I::Take { receipt, number: 5, mode, wait: 0, command: words() },
            "BLOCKED.TAKE r 5 2 0 k d",
        ),
        (
            I::Read { receipt, number: 5, mode, wait: 0, command: words() },
            "BLOCKED.READ r 5 2 0 k d",
        ),
        (
            I::Return { receipt, place: b"head", expiry: 3, reply: dump },
            "BLOCKED.RETURN r head 3 d",
        ),
        (I::Forget { receipt, number: 5 }, "BLOCKED.FORGET r 5"),
        (
            I::Subscribe { shard, serial: 1, kind, names: words() },
            "DIRECTORY.ADD 0123456789abcdefxy 1 c: k d",
        ),
        (
            I::Unsubscribe { shard, serial: 1, kind, names: words() },
            "DIRECTORY.REMOVE 0123456789abcdefxy 1 c: k d",
        ),
        (I::FindSubscribers { channels: list![(kind, key)] }, "DIRECTORY.FIND c: k"),
        (I::ReadToMigrate { key, bytes_max: -1, format: Some(dump) }, "MIGRATE.READ k -1 d"),
        (I::DeleteMigrated { key, version: 4 }, "MIGRATE.DELETE k 4"),
    ];
    for (request, line) in &all {
        assert_eq!(request.encode(), encoded(line), "{request:?}");
        assert_eq!(I::decode(encoded(line).leak()).as_ref(), Some(request));
    }
    assert_each_row_is_pinned(I::ROWS, &all.map(|it| it.1));
}

fn assert_each_row_is_pinned(rows: &[Row], lines: &[&str]) {
    for Row { name, .. } in rows {
        assert!(lines.iter().any(|line| line.split(' ').next() == Some(name)), "pin {name}");
    }
}

#[test]
fn a_malformed_request_is_not_decoded() {
    for line in ["TRACK", "TRACK a b", "CANCEL x", "WAIT 0 9 1 k ", "WAIT 0 0 1 k", "track k"] {
        assert_eq!(Direct::decode(&encoded(line)), None, "{line}");
    }
    let whole = encoded("GATHER.READ 1 a b k");
    assert!((0..whole.len()).all(|end| Internal::decode(&whole[..end]).is_none()));
    assert_eq!(Internal::decode(&encoded("GATHER.READ 18446744073709551615 a b")), None);
    assert_eq!(Direct::decode(b"*4294967295\r\n$8\r\nACTIVITY\r\n"), None);
}

#[test]
fn a_request_prints_in_one_line() {
    let request = Internal::PutValue { key: b"a\r\nb", dump: &[b'x'; 1000], event: b"" };
    let line = format!(r#"VALUE.PUT key="a\r\nb" dump="{}..." event="""#, "x".repeat(48));
    assert_eq!(format!("{request:?}"), line);
}

#[test]
fn a_client_cannot_send_an_internal_request() {
    let body = encoded("SHARD.EMPTY READ");
    assert_eq!(Kind::of(RequestKind::Sweep, &body), Kind::ShardQuery);
    assert_eq!(Kind::of(RequestKind::Command, &body), Kind::Command);
}

#[test]
fn an_error_is_classified_by_its_source_and_not_by_its_text() {
    let is_failure = |error: &[u8], source| {
        matches!(Answer::from_link(Outcome::Done(error), source), Answer::Failure(_))
    };
    assert!(!is_failure(b"-UNKNOWN product\r\n", ReplySource::Command));
    assert!(is_failure(b"-ERR anything\r\n", ReplySource::Cluster));
}

#[test]
fn the_command_table_agrees_with_each_internal_request() {
    for row in Internal::ROWS.iter().filter(|row| row.kind != Kind::ShardQuery) {
        let command = find_internal(row.name.as_bytes()).expect(row.name);
        assert!(!command.is_write() || row.repeat != Repeat::Read, "{} writes", row.name);
    }
}

fn table(rows: &[Row]) -> String {
    let mut table = "| request | sender | repeated | effect |\n".to_owned();
    table += "|---|---|---|---|\n";
    for Row { name, fields, about, sender, repeat, .. } in rows {
        let words = [&[*name], *fields].concat().join(" ");
        let repeat = match repeat {
            Repeat::Read => "as a read",
            Repeat::Idempotent => "safely",
            Repeat::Never => "never",
        };
        writeln!(table, "| `{words}` | {sender} | {repeat} |{about} |").unwrap();
    }
    table
}

#[test]
fn the_manual_lists_each_request() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/internals/protocol.md");
    let page = std::fs::read_to_string(page).unwrap();
    for table in [table(Internal::ROWS), table(Direct::ROWS)] {
        assert!(page.contains(&format!("\n{table}\n")), "protocol.md must have:\n\n{table}");
    }
}
