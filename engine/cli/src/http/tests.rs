use std::net::TcpListener;
use std::thread::JoinHandle;

use super::*;
use crate::{Output, QueryFlags, members};

const SHORT: Duration = Duration::from_millis(50);

/// Only guards against a hang.
const HANG_GUARD: Duration = Duration::from_mins(1);

/// A server that replies to the first connection with `bytes`, and closes it.
fn fake_server(bytes: Vec<u8>) -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let answer = move || {
        let (mut stream, _) = listener.accept().unwrap();
        assert_ne!(stream.read(&mut [0; 4096]).unwrap(), 0);
        // The client may close before it has read everything.
        stream.write_all(&bytes).unwrap_or_default();
    };
    (address, std::thread::spawn(answer))
}

#[test]
fn a_silent_node_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let error = exchange("GET", &address, "/", SHORT).unwrap_err();
    assert!(error.to_string().contains("timed out"), "{error}");
}

#[test]
fn another_server_is_not_taken_for_a_node() {
    for answer in [
        "",
        "-ERR unknown command\r\n",
        "HTTP/1.1 200 OK\r\n\r\nno length",
        "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nshort",
        "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nhtml",
        "HTTP/1.1 404 Not Found\r\ncontent-length: 4\r\n\r\nhtml",
    ] {
        let (address, thread) = fake_server(answer.into());
        let flags = QueryFlags { admin: Nodes::at(&address), output: Output::Table };
        let error = members::run(&flags, &mut Vec::new()).unwrap_err();
        assert!(matches!(error, CliError::NotANode { .. }), "{answer:?}: {error}");
        thread.join().unwrap();
    }
}

#[test]
fn an_answer_without_end_is_cut_off() {
    let (address, thread) = fake_server(vec![b'x'; 17 << 20]);
    let error = exchange("GET", &address, "/", HANG_GUARD).unwrap_err();
    assert!(error.to_string().contains("more than 16777216 bytes"), "{error}");
    thread.join().unwrap();
}
