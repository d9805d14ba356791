//! Redis commands through the blocking client.

use std::time::Duration;

use piccolo_client::command::Value;
use piccolo_client::{Client, Database, Error};

use crate::harness::{Node, Reply};
use crate::native_async::wait_for_blocked_clients;
use crate::native_security::patient;

fn start(test: &str) -> (Node, Client) {
    let node = Node::start_single(test, &[]);
    let client = Client::connect(&[node.client.to_string()], patient("")).unwrap();
    (node, client)
}

#[test]
fn commands_follow_the_selected_database_across_connections() {
    let (node, mut client) = start("commands-database");
    client.command(&[&b"SET"[..], b"k", b"\xff\r\n"]).unwrap();
    client.select(Database::new(3).unwrap());
    assert_eq!(client.command(&["RPUSH", "k", "a"]), Ok(Value::Integer(1)));
    node.connect().call(&["CLIENT", "KILL", "TYPE", "normal"]);
    // The node may close the connection only after its reply to CLIENT KILL.
    drop(client.command(&["PING"]));
    assert_eq!(client.command(&["RPUSH", "k", "b"]), Ok(Value::Integer(2)));
    assert_eq!(client.connection().unwrap().command(&["LLEN", "k"]), Ok(Value::Integer(2)));
    client.select(Database::FIRST);
    assert_eq!(client.command(&["GET", "k"]), Ok(Value::Bytes(b"\xff\r\n".into())));
}

#[test]
fn a_long_pipeline_keeps_its_order_around_an_error() {
    let (_node, mut client) = start("commands-pipeline");
    let mut commands = vec![["INCR", "n"]; 2501];
    commands[1500] = ["LLEN", "n"];
    let mut replies = client.pipeline(&commands).unwrap();
    let error = replies.remove(1500).unwrap_err();
    assert!(matches!(error, Error::Reply { message } if message.starts_with("WRONGTYPE")));
    assert!(replies.into_iter().eq((1..=2500).map(|count| Ok(Value::Integer(count)))));
}

#[test]
fn commands_with_state_run_only_on_a_separate_connection() {
    let (_node, mut client) = start("commands-state");
    for command in ["", "select 1", "MULTI", "MONITOR", "BLPOP k 0", "XREAD BLOCK 0 STREAMS k $"] {
        let result = client.pipeline(&[vec!["INCR", "n"], command.split_whitespace().collect()]);
        assert!(matches!(result, Err(Error::Usage { .. })), "{command}: {result:?}");
    }
    let mut own = client.connection().unwrap();
    for command in [&["SUBSCRIBE", "a", "b"][..], &["CLIENT", "reply", "off"], &["HELLO", "3"]] {
        assert!(matches!(own.command(command), Err(Error::Usage { .. })), "{command:?}");
    }
    own.pipeline(&[vec!["WATCH", "n"], vec!["MULTI"], vec!["INCR", "n"]]).unwrap();
    assert_eq!(client.command(&["INCR", "n"]), Ok(Value::Integer(1)));
    assert_eq!(own.command(&["EXEC"]), Ok(Value::Null));
    own.send(&["SUBSCRIBE", "a"]).unwrap();
    assert!(matches!(own.command(&["PING"]), Err(Error::Usage { .. })));
    assert_eq!(own.receive().unwrap().unwrap().as_array().unwrap()[0].as_str(), Some("subscribe"));
    own.set_timeout(Duration::ZERO);
    assert_eq!(own.receive(), Ok(None));
}

#[test]
fn a_command_that_times_out_is_unknown_and_closes_its_connection() {
    let (node, mut client) = start("commands-timeout");
    let mut own = client.connection().unwrap();
    own.set_timeout(Duration::MAX);
    own.command(&["PING"]).unwrap();
    own.set_timeout(Duration::from_millis(50));
    assert!(matches!(own.command(&["BLPOP", "jobs", "0"]), Err(Error::Unknown { .. })));
    wait_for_blocked_clients(&node, 0);
    assert!(matches!(own.command(&["INCR", "n"]), Err(Error::Unreachable { .. })));
    assert_eq!(node.connect().call(&["EXISTS", "n"]), Reply::Integer(0));
}
