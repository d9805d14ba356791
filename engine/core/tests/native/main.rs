//! Tests of the native protocol on one shard, from bytes in to bytes out, through the real codec.

#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]

mod client;
mod users;
mod watch;

use client::{WALL, client, client_before_hello, for_each_item, text, version};
use piccolo_core::interface::ClusterView;
use piccolo_core::shard::{Control, ListenerKind, Members, NodeView};
use piccolo_gossip::State;
use piccolo_resp::parse::Limits;
use piccolo_schema::ids::NodeId;
use piccolo_schema::kv::{
    self, Answer, Condition, Expiry, Extent, GetKind, Hello, Item, Op, PREFACE, Reply, Request,
    RequestBatch, Scan, Set, Value,
};
use piccolo_schema::limits::{FRAME_BYTES_MAX, FRAME_BYTES_TARGET};
use piccolo_schema::time::{Moment, Now, UnixMillis};

#[test]
fn an_entry_is_set_read_appended_expired_and_deleted() {
    let mut client = client();
    assert_eq!(client.get("k"), "Absent");
    let v = version(&client.put("k", b"one"));
    assert_eq!(client.get("k"), format!("entry v{v} ends 0 text/plain 3 'one'"));
    let head = format!("entry v{v} ends 0 text/plain 3 head");
    assert_eq!(client.request("k", Op::Get(GetKind::Head)), head);
    assert_eq!(client.request("k", Op::Get(GetKind::UpTo(2))), head);
    let v2 = version(&client.request("k", Op::Append(b"!")));
    let expire = Op::Expire { expiry: Expiry::InMs(5000), condition: Condition::Version(v2) };
    let v3 = version(&client.request("k", expire));
    assert_eq!(client.request("k", expire), format!("unmet v{v3}"));
    assert_eq!(client.get("k"), format!("entry v{v3} ends 5000 text/plain 4 'one!'"));
    let deleted = client.request("k", Op::Delete(Condition::Present));
    assert_eq!(deleted, format!("written v{v3} new false"));
    assert_eq!(client.request("k", Op::Delete(Condition::Always)), "Absent");
}

#[test]
fn the_setting_read_only_refuses_each_write() {
    let mut client = client();
    let v = version(&client.put("k", b"1"));
    let admin = client.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
    let native = std::mem::replace(&mut client.connection_id, admin);
    let mut reply = client.exchange(b"CONFIG SET read-only yes\r\n");
    client.shard.set_now(Now { moment: Moment(10_000), wall: UnixMillis(WALL) });
    reply.extend(client.exchange(b""));
    assert_eq!(reply, b"+OK\r\n");
    client.connection_id = native;
    let expire = Op::Expire { expiry: Expiry::InMs(1), condition: Condition::Always };
    let others = [Op::Increment(1), Op::Append(b"0"), expire, Op::Delete(Condition::Always)];
    let replies = others.map(|op| client.request("k", op));
    for reply in replies.into_iter().chain([client.put("k", b"2")]) {
        assert!(reply.starts_with("Busy: READONLY"), "{reply}");
    }
    assert_eq!(client.get("k"), format!("entry v{v} ends 0 text/plain 1 '1'"));
}

#[test]
fn an_unmet_condition_returns_the_current_version() {
    let mut client = client();
    let never = Expiry::Never;
    assert_eq!(client.set("k", b"a", Condition::Present, never), "unmet v0");
    let v = version(&client.set("k", b"a", Condition::Absent, never));
    assert_eq!(client.set("k", b"b", Condition::Absent, never), format!("unmet v{v}"));
    assert_eq!(client.set("k", b"b", Condition::Version(v + 1), never), format!("unmet v{v}"));
    let v2 = version(&client.set("k", b"b", Condition::Version(v), Expiry::AtMs(WALL + 9)));
    assert!(v2 > v);
    let v3 = version(&client.set("k", b"c", Condition::Always, Expiry::Keep));
    assert_eq!(client.get("k"), format!("entry v{v3} ends 9 text/plain 1 'c'"));
}

#[test]
fn increment_adds_and_refuses_non_integers() {
    let mut client = client();
    assert!(client.request("n", Op::Increment(-3)).starts_with("number -3 v"));
    assert!(client.request("n", Op::Increment(10)).starts_with("number 7 v"));
    assert!(client.request("n", Op::Append(b"x")).starts_with("number 2 v"));
    let refused = client.request("n", Op::Increment(1));
    assert_eq!(refused, "WrongType: ERR value is not an integer or out of range");
    client.put("m", i64::MAX.to_string().as_bytes());
    assert!(client.request("m", Op::Increment(1)).starts_with("TooLarge: "));
    let far = Expiry::InMs(u64::MAX);
    assert!(client.set("m", b"", Condition::Always, far).starts_with("Malformed: "));
}

#[test]
fn a_scan_finds_every_key_of_a_prefix_and_nothing_else() {
    let mut client = client();
    for key in ["a*b:1", "a*b:2", "axb:3", "b"] {
        client.put(key, b"");
    }
    let mut scan = |prefix: &[u8], pattern: &[u8]| {
        let (mut cursor, mut found) = (0, Vec::new());
        loop {
            let page = client.request("", Op::Scan(Scan { cursor, count: 3, prefix, pattern }));
            let mut words = page.split_whitespace().map(str::to_owned).skip(1);
            cursor = words.next().unwrap().parse().unwrap();
            found.extend(words);
            if cursor == 0 {
                found.sort();
                found.dedup();
                return found.join(" ");
            }
        }
    };
    assert_eq!(scan(b"a*b:", b""), "a*b:1 a*b:2");
    assert_eq!(scan(b"", b"a*b:*"), "a*b:1 a*b:2 axb:3");
    assert_eq!(scan(b"", b""), "a*b:1 a*b:2 axb:3 b");
}

/// Clients reject a frame above the limit, and would get the same page on every retry.
#[test]
fn a_page_of_long_keys_stays_far_below_the_longest_frame() {
    let mut client = client();
    let long = "x".repeat(60_000);
    let keys: Vec<String> = (0..60)
        .map(|i| if i % 2 == 0 { format!("{{t}}{i:02}{long}") } else { format!("{i:02}{long}") })
        .collect();
    for key in &keys {
        client.put(key, b"");
    }
    let (mut cursor, mut found) = (0, Vec::new());
    loop {
        let scan = Scan { cursor, count: 10_000, prefix: b"", pattern: b"" };
        let mut bytes = Vec::new();
        kv::write_request(&Request { id: 1, key: b"", op: Op::Scan(scan) }, &mut bytes);
        let received = client.exchange(&bytes);
        assert!(received.len() < 3 * FRAME_BYTES_TARGET, "{} bytes", received.len());
        for_each_item(&received, |item, _| {
            let Item::Reply(Reply { answer: Answer::Page { cursor: next, keys }, .. }) = item
            else {
                panic!("no page")
            };
            cursor = next;
            found.extend(keys.iter().map(|key| String::from_utf8_lossy(key).into_owned()));
        });
        if cursor == 0 {
            break;
        }
    }
    found.sort();
    found.dedup();
    let mut keys = keys;
    keys.sort();
    assert!(found == keys, "{} of {} keys", found.len(), keys.len());
}

/// Otherwise the next write would get the version returned for this one, and be mistaken for it.
#[test]
fn a_set_with_a_past_expiry_gets_its_own_version() {
    let mut client = client();
    let past = Expiry::AtMs(1);
    let v = version(&client.set("k", b"a", Condition::Always, past));
    let v2 = version(&client.set("k", b"b", Condition::Always, past));
    let v3 = version(&client.put("k", b"c"));
    assert!(v < v2 && v2 < v3, "{v} {v2} {v3}");
    assert_eq!(client.set("k", b"d", Condition::Version(v), past), format!("unmet v{v3}"));
}

#[test]
fn a_long_value_is_sent_after_its_frame_in_both_directions() {
    let mut client = client();
    let value: Vec<u8> = (0..3_000_000_u32).map(|i| (i / 7) as u8).collect();
    assert!(client.put("long", &value).starts_with("written"));
    let mut bytes = Vec::new();
    kv::write_request(&Request { id: 9, key: b"long", op: Op::Get(GetKind::Whole) }, &mut bytes);
    let received = client.exchange(&bytes);
    let mut got = Vec::new();
    for_each_item(&received, |item, raw| {
        assert!(text_of(item).ends_with("text/plain 3000000 3000000 bytes behind"));
        got.extend_from_slice(raw);
    });
    assert!(got == value);
    let up_to = client.request("long", Op::Get(GetKind::UpTo(1000)));
    assert!(up_to.ends_with("3000000 head"), "{up_to}");
    assert!(client.request("long", Op::Append(&value)).starts_with("number 6000000 v"));
}

fn text_of(item: Item<'_>) -> String {
    let Item::Reply(reply) = item else { panic!("{item:?} is no reply") };
    text(reply)
}

/// Holds however the bytes are chunked, and with more requests than may be in flight at once.
#[test]
fn a_pipeline_is_answered_in_order() {
    for chunk_bytes in [1_usize, 777, 1 << 20] {
        let mut client = client();
        let (mut batch, mut bytes) = (RequestBatch::default(), Vec::new());
        let long = vec![b'v'; 70_000];
        let count: u64 = if chunk_bytes == 1 { 60 } else { 10_000 };
        for id in 0..count {
            let key = format!("key{}", id / 2);
            let value = Value::Here(if id.is_multiple_of(50) { &long } else { key.as_bytes() });
            let (condition, expiry) = (Condition::Always, Expiry::Never);
            let set = Op::Set(Set { value, condition, expiry, meta: b"" });
            let op = if id.is_multiple_of(2) { set } else { Op::Get(GetKind::UpTo(100)) };
            batch.push(&Request { id, key: key.as_bytes(), op }, &mut bytes);
        }
        batch.write(&mut bytes);
        let mut received = Vec::new();
        for part in bytes.chunks(chunk_bytes) {
            client.shard.received(client.connection_id, part);
            client.shard.turn();
            let output = client.shard.output(client.connection_id).to_vec();
            received.extend_from_slice(&output);
            client.shard.sent(client.connection_id, output.len());
        }
        received.extend(client.exchange(b""));
        let mut ids = 0..count;
        for_each_item(&received, |item, _| {
            let (id, text) = (ids.next().unwrap(), text_of(item));
            assert!(text.starts_with(&format!("{id} ")), "{text} where {id} was due");
            if !id.is_multiple_of(2) {
                let long = (id - 1).is_multiple_of(50);
                let end = if long { "70000 head".into() } else { format!("'key{}'", id / 2) };
                assert!(text.ends_with(&end), "{text}");
            }
        });
        assert_eq!(ids.next(), None);
    }
}

#[test]
fn replies_of_one_turn_share_a_frame() {
    let mut client = client();
    let (mut batch, mut bytes) = (RequestBatch::default(), Vec::new());
    for id in 0..500 {
        batch.push(&Request { id, key: b"k", op: Op::Increment(1) }, &mut bytes);
    }
    batch.write(&mut bytes);
    let received = client.exchange(&bytes);
    let extent = kv::extent(&received, FRAME_BYTES_MAX).unwrap().unwrap();
    assert_eq!(extent, Extent { frame: received.len(), behind: 0 });
}

#[test]
fn reply_bytes_per_turn_are_bounded() {
    let mut client = client();
    client.put("k", &vec![b'v'; 60_000]);
    let (mut batch, mut bytes) = (RequestBatch::default(), Vec::new());
    for id in 0..500 {
        batch.push(&Request { id, key: b"k", op: Op::Get(GetKind::Whole) }, &mut bytes);
    }
    batch.write(&mut bytes);
    client.shard.received(client.connection_id, &bytes);
    client.shard.turn();
    let first = client.shard.output(client.connection_id).len();
    assert!((1 << 20..3 << 20).contains(&first), "{first} bytes in one turn");
    let mut ids = 0..500;
    for_each_item(&client.exchange(b""), |item, _| {
        assert!(text_of(item).starts_with(&format!("{} entry", ids.next().unwrap())));
    });
    assert_eq!(ids.next(), None);
}

#[test]
fn the_topology_names_the_leaders_as_members_come_and_go() {
    let mut client = client();
    assert_eq!(client.request("", Op::Topology), "topology: nobody");
    let node = |id, name: &str| NodeView {
        id: NodeId(id),
        name: name.into(),
        client: ([127, 0, 0, 1], 7379).into(),
        cluster_client: ([127, 0, 0, 1], 7382).into(),
        peer: ([127, 0, 0, 1], 7380).into(),
        state: State::Alive,
        zone: "z".into(),
        weight: 100,
        shards: 1,
    };
    let nodes = vec![node(2, "a"), node(1 << 96, "b")];
    let members = Members { nodes, ..Members::default() };
    client.shard.set_view(ClusterView::of_members(members));
    let expected = "topology: a 127.0.0.1:7379 alive z, b 127.0.0.1:7379 alive z; 0 to 16383 at 1";
    assert_eq!(client.request("", Op::Topology), expected);
    assert_eq!(client.request("", Op::Topology), expected);
}

#[test]
fn client_pause_also_pauses_native_clients() {
    let mut client = client();
    assert!(client.put("a", b"1").starts_with("written"));
    let operator = client.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
    client.shard.received(operator, b"CLIENT PAUSE 1000 WRITE\r\n");
    client.shard.turn();
    assert!(client.get("a").contains("'1'"), "reads go on");
    let mut bytes = Vec::new();
    let request = Request { id: 100, key: b"a", op: Op::Delete(Condition::Always) };
    kv::write_request(&request, &mut bytes);
    assert_eq!(client.replies(&bytes), "");
    let later = Now { moment: Moment(2_000_000_001), wall: UnixMillis(WALL) };
    client.shard.set_now(later);
    assert!(client.replies(b"").starts_with("100 "));
}

#[test]
fn a_client_with_a_wrong_password_is_refused_and_disconnected() {
    let mut client = client_before_hello(Some("secret"), Limits::default());
    let replies = client.send_hello(b"secre");
    assert_eq!(replies, "Unauthorised: wrong or missing password; ");
    assert!(client.closed);
    let mut client = client_before_hello(Some("secret"), Limits::default());
    assert_eq!(client.send_hello(b"secret"), "welcome by 00000001; ");
    assert_eq!(client.get("k"), "Absent");
}

/// The native protocol shares the client port; at the cluster port its first byte is no command.
#[test]
fn the_cluster_port_does_not_speak_the_native_protocol() {
    let mut client = client_before_hello(None, Limits::default());
    let address = ([127, 0, 0, 1], 2).into();
    client.connection_id = client.shard.accept_client(address, ListenerKind::Cluster);
    let received = client.exchange(&[&PREFACE[..], b"\r\n"].concat());
    assert!(received.starts_with(b"-ERR unknown command"), "{}", received.escape_ascii());
}

#[test]
fn a_bad_handshake_is_refused_and_disconnected() {
    let mut other = client_before_hello(None, Limits::default());
    assert_eq!(
        other.replies(b"\0PICCOLA"),
        "Malformed: Protocol error: invalid preface for the native protocol; "
    );
    assert!(other.closed);
    let mut no_hello = client_before_hello(None, Limits::default());
    let mut bytes = PREFACE.to_vec();
    kv::write_request(&Request { id: 1, key: b"k", op: Op::Topology }, &mut bytes);
    assert_eq!(no_hello.replies(&bytes), "Malformed: a request before the hello; ");
    assert!(no_hello.closed);
    let mut long = client_before_hello(None, Limits::default());
    let mut bytes = PREFACE.to_vec();
    bytes.extend([0, 0, 0, 0, 0, 8, 0, 0]);
    let replies = long.replies(&bytes);
    assert!(replies.contains("limit of 4096"), "{replies}");
    let mut twice = client();
    let replies = twice.send_hello(b"");
    assert!(replies.starts_with("Malformed: ") && twice.closed, "{replies}");
    let mut future = client_before_hello(None, Limits::default());
    let mut bytes = PREFACE.to_vec();
    let hello = Hello { protocol: (7, 9), features: 0, password: b"", name: "" };
    kv::write_hello(&hello, &mut bytes);
    let replies = future.replies(&bytes);
    assert!(replies.contains("not 7 to 9") && future.closed, "{replies}");
}

/// Otherwise an unauthenticated client could make the node buffer a maximum-size value per
/// connection.
#[test]
fn a_value_announced_before_the_hello_is_refused_before_it_arrives() {
    let mut unauthenticated = client_before_hello(Some("secret"), Limits::default());
    let mut bytes = PREFACE.to_vec();
    let (value, condition, expiry) = (Value::Behind(60 << 20), Condition::Always, Expiry::Never);
    let op = Op::Set(Set { value, condition, expiry, meta: b"" });
    kv::write_request(&Request { id: 1, key: b"k", op }, &mut bytes);
    assert_eq!(unauthenticated.replies(&bytes), "Malformed: a request before the hello; ");
    assert!(unauthenticated.closed);
}

/// Requests before a protocol error are answered; bytes after it are not read.
#[test]
fn a_protocol_error_is_reported_after_the_earlier_replies() {
    let mut client = client();
    let mut bytes = Vec::new();
    kv::write_request(&Request { id: 1, key: b"k", op: Op::Increment(1) }, &mut bytes);
    bytes.extend([0xff; 8]);
    kv::write_request(&Request { id: 2, key: b"k", op: Op::Increment(1) }, &mut bytes);
    let replies = client.replies(&bytes);
    assert!(replies.starts_with("1 number 1 v"), "{replies}");
    assert!(replies.contains("Malformed: ") && !replies.contains("2 number"), "{replies}");
    assert!(client.closed);
}

#[test]
fn a_value_above_the_configured_limit_is_refused() {
    let limits = Limits { bulk_bytes_max: 100_000, ..Limits::default() };
    let mut client = client_before_hello(None, limits);
    client.send_hello(b"");
    assert!(client.put("k", &vec![0; 100_000]).starts_with("written"));
    assert!(client.request("k", Op::Append(b"1")).starts_with("TooLarge: "));
    let mut bytes = Vec::new();
    let set = Set {
        value: Value::Behind(100_001),
        condition: Condition::Always,
        expiry: Expiry::Never,
        meta: b"",
    };
    kv::write_request(&Request { id: 1, key: b"k", op: Op::Set(set) }, &mut bytes);
    let replies = client.replies(&bytes);
    assert_eq!(replies, "TooLarge: a value of 100001 bytes exceeds the limit of 100000; ");
    assert!(client.closed);
}

/// This lets the client at once resend to another node the requests that this node did not accept.
#[test]
fn a_leaving_node_notifies_its_client_after_the_pending_replies() {
    let mut client = client();
    let mut bytes = Vec::new();
    kv::write_request(&Request { id: 1, key: b"k", op: Op::Increment(1) }, &mut bytes);
    client.shard.received(client.connection_id, &bytes);
    client.shard.control(Control::EndClients);
    let mut late = Vec::new();
    kv::write_request(&Request { id: 2, key: b"k", op: Op::Increment(1) }, &mut late);
    let replies = client.replies(&late);
    assert!(replies.starts_with("1 number 1 v") && !replies.contains("2 number"), "{replies}");
    assert!(replies.ends_with("Leaving: this node is leaving; "), "{replies}");
    assert!(client.closed);
}

#[test]
fn monitor_shows_native_requests() {
    let mut client = client();
    let listener = client.shard.accept_client(([0; 4], 1).into(), ListenerKind::Client);
    client.shard.received(listener, b"MONITOR\r\n");
    client.shard.turn();
    client.put("k", b"v");
    client.get("k");
    // A second MONITOR delivers the lines without a tick.
    client.connection_id = listener;
    let output = String::from_utf8(client.exchange(b"MONITOR\r\n")).unwrap();
    let commands: Vec<_> = output.lines().filter_map(|it| Some(it.split_once("] ")?.1)).collect();
    assert_eq!(
        commands,
        [r#""n.set" "k" "v" "always" "never" "text/plain""#, r#""n.get" "k" "whole""#]
    );
}
