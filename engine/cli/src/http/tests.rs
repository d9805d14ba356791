use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::thread::JoinHandle;

use piccolo_admin_api::Token;

use super::*;
use crate::{Output, QueryFlags, members};

const SHORT: Duration = Duration::from_millis(50);

/// Only guards against a hang.
const HANG_GUARD: Duration = Duration::from_mins(1);

/// A server that replies to the first connection with `bytes`, and closes it. Its thread returns
/// the request.
fn fake_server(bytes: Vec<u8>) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let answer = move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = [0; 4096];
        let length = stream.read(&mut request).unwrap();
        assert_ne!(length, 0);
        // The client may close before it has read everything.
        stream.write_all(&bytes).unwrap_or_default();
        String::from_utf8_lossy(&request[..length]).into_owned()
    };
    (address, std::thread::spawn(answer))
}

fn endless(start: &str) -> Vec<u8> {
    [start.as_bytes(), &vec![b'x'; 17 << 20]].concat()
}

#[test]
fn a_silent_node_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let error = exchange("GET", &address, "/", SHORT).unwrap_err();
    assert!(error.to_string().contains("timed out"), "{error}");
}

#[test]
fn a_request_that_is_too_long_is_not_blamed_on_the_node() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let path = format!("/{}", percent_encoded(&b"/".repeat(22_000)));
    for nodes in [Nodes::at(&address), Nodes::any_of(&[&address, &address])] {
        let error = get::<IgnoredAny>(&nodes, &path, HANG_GUARD).unwrap_err();
        assert_eq!(error.to_string(), "cannot query the node: the request is too long");
        assert_eq!(error.exit_code(), 1);
    }
}

#[test]
fn another_server_is_not_taken_for_a_node() {
    for answer in [
        "",
        "-ERR unknown command\r\n",
        "HTTP/1.1 200 OK\r\n\r\nno length",
        "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nshort",
        "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nhtml",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\n[]\r\n",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nno size\r\n",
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
    let (address, thread) = fake_server(endless("HTTP/1.1 200 OK\r\n\r\n"));
    let error = exchange("GET", &address, "/", HANG_GUARD).unwrap_err();
    assert!(error.to_string().contains("more than 16777216 bytes"), "{error}");
    thread.join().unwrap();
}

#[test]
fn a_head_without_end_is_cut_off() {
    for start in ["", "HTTP/1.1 200 OK\r\nserver: "] {
        let (address, thread) = fake_server(endless(start));
        let error = exchange("GET", &address, "/", HANG_GUARD).unwrap_err();
        assert!(matches!(error, CliError::NotANode { .. }), "{start:?}: {error}");
        thread.join().unwrap();
    }
}

#[test]
fn a_chunked_reply_is_read() {
    let reply =
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\n[1,\r\n2\r\n2]\r\n0\r\n\r\n";
    let (address, thread) = fake_server(reply.into());
    assert_eq!(get::<Vec<u8>>(&Nodes::at(&address), "/", HANG_GUARD).unwrap(), [1, 2]);
    thread.join().unwrap();
}

#[test]
fn a_request_has_the_token_an_ip_address_as_host_and_no_chunked_body() {
    let token = Token::parse(b"0123456789abcdef").unwrap().authorization_header_value();
    for method in ["GET", "POST", "DELETE"] {
        let (address, thread) = fake_server("HTTP/1.1 204 No Content\r\n\r\n".into());
        let (to, deadline) = (address.parse().unwrap(), Deadline::after(HANG_GUARD));
        send(Some(&token), None, method, to, "/a?b=%FF", deadline).unwrap();
        let request = thread.join().unwrap();
        assert!(request.starts_with(&format!("{method} /a?b=%FF HTTP/1.1\r\n")), "{request}");
        assert!(request.contains(&format!("host: {address}\r\n")), "{request}");
        assert!(request.contains("authorization: Bearer 0123456789abcdef\r\n"), "{request}");
        assert!(!request.contains("transfer-encoding"), "{request}");
    }
}

#[test]
fn a_redirect_is_not_followed() {
    let (elsewhere, _) = fake_server("HTTP/1.1 204 No Content\r\n\r\n".into());
    let reply =
        format!("HTTP/1.1 302 Found\r\nlocation: http://{elsewhere}/\r\ncontent-length: 0\r\n\r\n");
    let (address, thread) = fake_server(reply.into());
    assert_eq!(exchange("GET", &address, "/", HANG_GUARD).unwrap().status, 302);
    thread.join().unwrap();
}

/// Runs another test in a new process, since the environment is shared by all threads.
#[test]
fn proxy_variables_have_no_effect() {
    let (proxy, _) = fake_server("HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n".into());
    let variables = ["ALL_PROXY", "all_proxy", "HTTP_PROXY", "http_proxy", "HTTPS_PROXY"];
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "http::tests::a_chunked_reply_is_read"])
        .envs(variables.map(|name| (name, format!("http://{proxy}"))))
        .env_remove("NO_PROXY")
        .env_remove("no_proxy")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains(" 1 passed"), "{text}");
}
