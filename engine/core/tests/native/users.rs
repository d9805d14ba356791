//! The permissions of native clients.

use piccolo_core::shard::ListenerKind;
use piccolo_resp::parse::Limits;
use piccolo_schema::features::WATCHING;
use piccolo_schema::kv::{self, Condition, Expiry, GetKind, Hello, Op, PREFACE, PROTOCOL, Scan};
use piccolo_schema::watch::Poll;

use crate::client::{Client, client_before_hello};

/// A client of a new node, logged in as a user with these rules. The key `k` has the value 1.
pub(crate) fn user_with(rules: &str, features: u64) -> Client {
    let mut client = client_before_hello(None, Limits::default());
    let setup = format!("SET k 1\r\nACL SETUSER u on >p {rules}\r\n");
    assert_eq!(client.exchange(setup.as_bytes()), b"+OK\r\n+OK\r\n");
    reconnect(&mut client);
    let mut bytes = PREFACE.to_vec();
    let hello = Hello { protocol: PROTOCOL, features, password: b"p", name: "test" };
    kv::write_hello_as(b"u", &hello, &mut bytes);
    assert!(client.replies(&bytes).starts_with("welcome"));
    client
}

fn reconnect(client: &mut Client) {
    client.connection_id = client.shard.accept_client(([0; 4], 1).into(), ListenerKind::Client);
}

#[test]
fn each_operation_needs_its_command_and_its_access_to_the_key() {
    let (condition, expiry) = (Condition::Always, Expiry::InMs(1000));
    let set = kv::Set { value: kv::Value::Here(b"2"), condition, expiry, meta: b"" };
    let operations = [
        ("get", Op::Get(GetKind::Whole)),
        ("set", Op::Set(set)),
        ("increment", Op::Increment(1)),
        ("append", Op::Append(b"0")),
        ("expire", Op::Expire { expiry, condition }),
        ("delete", Op::Delete(condition)),
        ("scan", Op::Scan(Scan { cursor: 0, count: 1, prefix: b"", pattern: b"" })),
    ];
    for (rules, expected) in [
        ("~*", ""),
        ("+@all -scan ~other", ""),
        ("+@all %R~k", "get scan"),
        ("+@all -scan %W~k", "set append expire delete"),
        ("+incrby +del ~k", "increment delete"),
    ] {
        let mut client = user_with(rules, 0);
        let is_allowed =
            |it: &(&str, Op<'_>)| !client.request("k", it.1).starts_with("Unauthorised: NOPERM");
        let allowed: Vec<_> = operations.into_iter().filter(is_allowed).map(|it| it.0).collect();
        assert_eq!(allowed.join(" "), expected, "{rules}");
        reconnect(&mut client);
        let is_unchanged = client.exchange(b"GET k\r\nTTL k\r\n") == b"$1\r\n1\r\n:-1\r\n";
        assert_eq!(is_unchanged, !expected.contains("delete"), "{rules}");
    }
}

#[test]
fn a_frame_that_is_long_enough_to_be_prefetched_is_checked_too() {
    let reply = user_with("+get ~k", 0).get(&"x".repeat(1000));
    assert!(reply.starts_with("Unauthorised"), "{reply}");
}

#[test]
fn a_watcher_must_be_allowed_to_read_its_whole_prefix_in_its_database() {
    for (rules, database, is_allowed) in [
        ("+get %R~a*", 0, true),
        ("+get ~a:", 0, false),
        ("+set ~*", 0, false),
        ("+get +select|1 ~*", 1, true),
        ("+get +select|1 ~*", 2, false),
    ] {
        let (mut client, mut bytes) = (user_with(rules, WATCHING), Vec::new());
        let database = piccolo_schema::database::Database::new(database).unwrap();
        Poll { database, prefix: b"a:".to_vec(), ..Poll::default() }.write(&mut bytes);
        assert!(!client.exchange(&bytes).is_empty());
        assert_eq!(!client.closed, is_allowed, "{rules} in database {database}");
    }
}
