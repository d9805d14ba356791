//! `piccolo import` into a target that already has some of the keys.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use super::*;
use crate::harness::dataset::fill_stream;

/// One key for each way in which the import writes.
const KEYS: [&str; 10] = [
    "string",
    "typed",
    "hash",
    "set",
    "long-list",
    "stream",
    "long-stream",
    "document",
    "long-document",
    "long-filter",
];

fn library(result: &str) -> String {
    format!("#!lua name=l\nredis.register_function('f', function() return '{result}' end)")
}

fn source_of_all_kinds() -> (Node, String) {
    let source = node(&[]);
    let mut client = source.connect();
    let (long_text, code) = (format!("\"{}\"", "x".repeat(600_000)), library("old"));
    for command in [
        &["SET", "string", "old", "EX", "9000"][..],
        &["PICCOLO.SETWITHMETA", "typed", "old", "text/plain"],
        &["HSETEX", "hash", "EX", "9000", "FIELDS", "2", "a", "1", "b", "2"],
        &["SADD", "set", "c", "b", "a"],
        &[vec!["RPUSH", "long-list"], vec!["e"; 1300]].concat(),
        &["JSON.SET", "document", "$", "[1]"],
        &["JSON.SET", "long-document", "$", &long_text],
        &["BF.RESERVE", "long-filter", "0.01", "1000000"],
        &["BF.ADD", "long-filter", "item"],
        &["FUNCTION", "LOAD", &code],
    ] {
        assert_eq!(client.call(command).error(), None);
    }
    fill_stream(&mut client, "stream", 9);
    fill_stream(&mut client, "long-stream", 3600);
    let url = format!("redis://{}", source.client);
    (source, url)
}

#[track_caller]
fn assert_is_copy(source: &Node, target: &Node) {
    let mut verify = import(&format!("redis://{}", source.client), target);
    assert_output(verify.arg("--verify"), 0, "0 differences");
}

#[test]
fn keys_of_every_kind_and_libraries_are_overwritten_only_with_replace() {
    let ((source, url), target) = (source_of_all_kinds(), node(&[]));
    let mut ours = target.connect();
    assert_output(&mut import(&url, &target), 0, "imported 10 keys");
    assert_is_copy(&source, &target);
    for key in KEYS {
        assert_eq!(ours.call(&["SET", key, "new"]), Reply::ok());
    }
    assert_eq!(ours.call(&["FUNCTION", "LOAD", "REPLACE", &library("new")]).text(), "l");
    assert_eq!(source.connect().call(&["SADD", "added", "a"]), Reply::Integer(1));
    let refusal = "already has 10 keys and 1 function library, which";
    assert_output(import(&url, &target).arg("--partial"), 1, refusal);
    assert_eq!(ours.call(&["DEL", "added"]), Reply::Integer(1));
    let output = assert_output(import(&url, &target).arg("--keep-existing"), 0, "skipped 10 keys");
    assert!(output.contains("imported 1 key ") && output.contains(" 0 with a TTL"), "{output}");
    // Without RESTORE, collections are written in a transaction that watches them.
    assert_eq!(ours.call(&["ACL", "SETUSER", "default", "-restore"]), Reply::ok());
    assert_output(&mut import(&url, &target), 1, "already has 9 keys");
    assert_eq!(ours.call(&["ACL", "SETUSER", "default", "+restore"]), Reply::ok());
    for key in KEYS {
        assert_eq!(ours.call(&["GET", key]).text(), "new", "{key}");
    }
    assert_eq!(ours.call(&["FCALL", "f", "0"]).text(), "new");
    assert_output(import(&url, &target).arg("--replace"), 0, "imported 11 keys");
    assert_is_copy(&source, &target);
    assert_eq!(ours.call(&["FCALL", "f", "0"]).text(), "old");
}

#[test]
fn an_equal_library_is_no_conflict_and_follow_replaces_no_other() {
    let (source, target) = (node(&[]), node(&[]));
    let url = format!("redis://{}", source.client);
    for node in [&source, &target] {
        assert_eq!(node.connect().call(&["FUNCTION", "LOAD", &library("old")]).text(), "l");
    }
    assert_output(&mut import(&url, &target), 0, "imported 1 function library");
    target.connect().call(&["FUNCTION", "LOAD", "REPLACE", &library("new")]);
    assert_output(import(&url, &target).arg("--follow"), 2, "FUNCTION DELETE");
    assert_output(import(&url, &target).args(["--follow", "--replace"]), 2, "a single copy");
}

#[test]
fn a_write_whose_reply_is_lost_does_not_conflict_with_itself() {
    let ((source, url), target) = (source_of_all_kinds(), node(&[]));
    let mut ours = target.connect();
    for key in KEYS {
        let (mut observer, is_lost) = (target.connect(), Arc::new(AtomicBool::new(false)));
        let was_lost = is_lost.clone();
        let proxy = proxy(target.client, move |_| {
            observer.call(&["EXISTS", key]) == Reply::Integer(1) && !is_lost.swap(true, SeqCst)
        });
        let other = if key == "string" { "set" } else { "string" };
        assert_eq!(ours.call(&["FLUSHALL"]), Reply::ok());
        assert_eq!(ours.call(&["SET", other, "new"]), Reply::ok());
        let mut command = Command::new(piccolo());
        command.args(["import", &url, "--to", &proxy.to_string()]);
        let output = assert_output(&mut command, 1, "already has 1 key,");
        assert!(was_lost.load(SeqCst) && output.contains("imported 9 keys"), "{key}: {output}");
        assert_eq!(ours.call(&["GETDEL", other]).text(), "new");
        assert_output(import(&url, &target).arg("--keep-existing"), 0, "imported 1 key ");
        assert_is_copy(&source, &target);
    }
}

#[test]
fn a_key_that_a_client_creates_after_the_check_stays() {
    let (source, target) = (node(&[]), node(&[]));
    let set = ["PICCOLO.SETWITHMETA", "k", "old", "text/plain"];
    assert_eq!(source.connect().call(&set), Reply::ok());
    let (mut client, mut replies) = (target.connect(), Vec::new());
    let proxy = proxy(target.client, move |bytes| {
        replies.extend_from_slice(bytes);
        // The replies to UNWATCH, WATCH and EXISTS.
        if replies.ends_with(b"+OK\r\n+OK\r\n:0\r\n") {
            client.call(&["SET", "k", "new", "NX"]);
        }
        false
    });
    let mut command = Command::new(piccolo());
    command.args(["import", &format!("redis://{}", source.client), "--to", &proxy.to_string()]);
    assert_output(&mut command, 1, "already has 1 key,");
    assert_eq!(target.connect().call(&["GET", "k"]).text(), "new");
}

/// Forwards one connection after another to `target`. It calls `closes` before it passes on
/// the bytes of replies, and closes the connection instead if that returns true.
fn proxy(target: SocketAddr, mut closes: impl FnMut(&[u8]) -> bool + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut server = TcpStream::connect(target).unwrap();
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || {
                drop(io::copy(&mut from, &mut to));
                drop(to.shutdown(Shutdown::Write));
            });
            let mut buffer = vec![0; 1 << 16];
            while let Ok(bytes @ 1..) = server.read(&mut buffer)
                && !closes(&buffer[..bytes])
                && client.write_all(&buffer[..bytes]).is_ok()
            {}
            drop(client.shutdown(Shutdown::Both));
        }
    });
    address
}
