//! The log of a real node: its JSON format, and a standard error that is not read.

use std::io::{BufRead, BufReader, PipeReader};

use serde_json::Value;

use crate::harness::process::{folder, run};
use crate::harness::{HANG_TIMEOUT, Node, Process, Reply};

/// Logs 100 KB, the most that one script may log.
const NOISY_SCRIPT: &str =
    "for i = 1, 100 do redis.log(redis.LOG_WARNING, string.rep('x', 1000)) end return 1";

/// A node that has logged more than the unread pipe of its standard error and its queue hold.
fn node_with_blocked_log(test: &str) -> (Node, PipeReader) {
    let folder = folder(test);
    let mut node = Node::new("a", &folder).flags(["--create"]);
    let (process, stderr) = Process::start_piped("a", node.command(), &folder);
    node.process = Some(process);
    node.wait_ready();
    let mut client = node.connect();
    for _ in 0..30 {
        assert_eq!(client.call_retrying(&["EVAL", NOISY_SCRIPT, "1", "k"]).error(), None);
    }
    (node, stderr)
}

#[test]
fn a_node_serves_and_stops_while_its_log_is_not_read() {
    let (mut node, _stderr) = node_with_blocked_log("log-blocked");
    // The reactor logs the signal, and must still accept the connection.
    node.running().signal("HUP");
    let mut client = node.connect();
    assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
    assert_eq!(client.call(&["GET", "k"]), Reply::bulk(b"v"));
    node.admin.ready().unwrap();
    node.stop();
}

#[test]
fn a_node_reports_dropped_lines_once_its_log_is_read() {
    let (mut node, stderr) = node_with_blocked_log("log-resumed");
    let log = std::thread::spawn(|| {
        BufReader::new(stderr)
            .lines()
            .map(Result::unwrap)
            .any(|line| line.contains("lines dropped"))
    });
    node.stop();
    assert!(log.join().unwrap());
}

#[test]
fn every_line_of_a_json_log_is_a_record() {
    let mut node = Node::start_single("log-json", &["--log-format", "json"]);
    // A second node fails to bind the same ports.
    let (status, failure) = run(&mut node.command());
    assert!(!status.success(), "{failure}");
    let mut process = node.process.take().unwrap();
    process.signal("TERM");
    process.wait(HANG_TIMEOUT);
    let log = process.printed() + &failure;
    let records: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for field in ["time", "level", "target", "message"] {
        assert!(records.iter().all(|record| record[field].is_string()), "{field}: {log}");
    }
    assert!(log.contains("stopping"), "{log}");
    assert_eq!(records.last().unwrap()["level"], "ERROR");
}
