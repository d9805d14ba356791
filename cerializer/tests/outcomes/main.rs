//! Tests of the real program against a fake node: the responses that clients get on rare faults.

#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]

mod fake;
mod http;
mod representations;
mod running;

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;

use running::{Running, read_response, text, wait_until};

/// Seconds of a timeout that outlasts its test.
const NEVER: &str = "3600";

#[test]
fn a_write_without_an_answer_is_unknown_and_a_read_is_not() {
    let running = Running::start(fake::start(), &["--node-timeout", "6"]);
    let write = |method: &str, key: &str, bytes: usize| {
        let (status, _, body) =
            running.request(method, &format!("/v1/kv/{key}"), "", &vec![b'x'; bytes]);
        assert_eq!(status, 504, "{method} {key}");
        let message = text(&body);
        assert!(message.contains("\"outcome\":\"unknown\""), "{method} {key}: {message}");
        let reporter = if key == fake::UNKNOWN { "node" } else { "gateway" };
        assert!(message.contains(&format!("\"reported_by\":\"{reporter}\"")), "{key}: {message}");
    };
    let put = |key: &str, bytes: usize| write("PUT", key, bytes);
    for key in [fake::CLOSES, fake::UNKNOWN] {
        put(key, 1);
        put(key, 100_000);
        write("DELETE", key, 0);
    }
    let get = |key: &str| running.request("GET", &format!("/v1/kv/{key}"), "", b"");
    assert_eq!(get(fake::HELD).0, 503);
    // Concurrently, since each waits for the node timeout.
    thread::scope(|scope| {
        scope.spawn(|| put(fake::SILENT, 1));
        scope.spawn(|| put(fake::SILENT, 100_000));
        scope.spawn(|| write("DELETE", fake::SILENT, 0));
        scope.spawn(|| assert_eq!(get(fake::HELD).0, 504));
        let (status, _, body) = get(fake::SILENT);
        assert_eq!(status, 504);
        assert!(!text(&body).contains("outcome"), "{}", text(&body));
    });
    // Other requests still work afterwards.
    assert_eq!(running.request("PUT", "/v1/kv/after", "", b"x").0, 201);
}

/// Requests `silent_key`, which the node never answers. Once the metrics contain `metric_line`, a
/// request for another key must succeed.
#[track_caller]
fn assert_other_keys_are_served(running: &Running, silent_key: &str, metric_line: &str) {
    let mut waiting = running.connect();
    let head = format!("GET /v1/kv/{silent_key} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    waiting.write_all(head.as_bytes()).unwrap();
    wait_until(metric_line, || {
        text(&running.request("GET", "/metrics", "", b"").2).contains(metric_line)
    });
    let (status, _, body) = running.request("PUT", "/v1/kv/other", "", b"x");
    assert_eq!(status, 201, "{}", text(&body));
    waiting.set_nonblocking(true).unwrap();
    let answered = waiting.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(answered, Err(ErrorKind::WouldBlock), "the first request still waits");
}

#[test]
fn an_unserved_slot_blocks_no_other_request() {
    let running = Running::start(fake::start(), &["--node-timeout", NEVER]);
    assert_eq!(running.request("GET", &format!("/v1/kv/{}", fake::HELD), "", b"").0, 503);
    // The waiting request, and the request for the metrics.
    assert_other_keys_are_served(&running, fake::HELD, "cerializer_inflight_requests 2\n");
}

#[test]
fn requests_after_a_stalled_request_use_a_new_connection() {
    let running = Running::start(fake::start(), &["--node-timeout", NEVER]);
    assert_other_keys_are_served(&running, fake::SILENT, "cerializer_upstream_connections 2\n");
}

#[test]
fn each_refusal_of_a_node_has_its_own_status() {
    let running = Running::start(fake::start(), &[]);
    for (key, status) in [(fake::FULL, 507), (fake::NOT_SERVED, 503)] {
        for bytes in [1, 100_000] {
            let path = format!("/v1/kv/{key}");
            let (found, head, body) = running.request("PUT", &path, "", &vec![b'x'; bytes]);
            assert_eq!(found, status, "{}", text(&body));
            assert_eq!(head.contains("\r\nretry-after: "), status == 503);
        }
    }
}

#[test]
fn a_failure_to_connect_for_a_long_value_is_counted_once() {
    for (method, bytes) in [("PUT", 100_000), ("GET", 0)] {
        let running = Running::start(fake::start_limited(1), &[]);
        let path = format!("/v1/kv/{}", fake::STALLS);
        assert_eq!(running.request(method, &path, "", &vec![b'x'; bytes]).0, 503);
        let metrics = text(&running.request("GET", "/metrics", "", b"").2);
        let errors = metrics.lines().filter(|line| line.starts_with("cerializer_upstream_errors"));
        let counts = errors.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
        assert_eq!(counts.sum::<u64>(), 1, "{method}: {metrics}");
    }
}

#[test]
fn a_stalled_request_body_gets_408_and_is_not_stored() {
    let running = Running::start(fake::start(), &["--body-timeout", "1"]);
    for length in [10, 100_000] {
        let mut stream = running.connect();
        let head = format!(
            "PUT /v1/kv/half HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\nfive."
        );
        stream.write_all(head.as_bytes()).unwrap();
        let (status, _, body) = read_response(&mut stream);
        assert_eq!(status, 408, "{}", text(&body));
    }
    assert_eq!(running.request("GET", "/v1/kv/half", "", b"").0, 404);
}

/// Asks for a value of which the node sends only the first half.
fn request_stalling_value(running: &Running) -> TcpStream {
    let mut stream = running.connect();
    let head = format!("GET /v1/kv/{} HTTP/1.1\r\nHost: localhost\r\n\r\n", fake::STALLS);
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

#[test]
fn a_value_is_streamed_before_it_is_complete() {
    let running = Running::start(fake::start(), &["--body-timeout", NEVER]);
    let mut start = vec![0; 50_001];
    request_stalling_value(&running).read_exact(&mut start).unwrap();
    assert!(start.starts_with(b"HTTP/1.1 200 ") && start.ends_with(b"xxx"));
}

#[test]
fn a_stalled_value_is_cut_off_after_the_body_timeout() {
    let running = Running::start(fake::start(), &["--body-timeout", "1", "--idle-timeout", NEVER]);
    let mut all = Vec::new();
    // Without the cutoff, this read would hit the test's own timeout.
    let ended = request_stalling_value(&running).read_to_end(&mut all);
    assert!(ended.is_ok() && all.len() < 100_000, "{ended:?}, {} bytes", all.len());
    assert!(text(&all).contains("content-length: 100000\r\n"));
}

/// Clients may rely on the 200, although a shorter `put` gets 201 or 204.
#[test]
fn a_batch_put_above_1_mib_of_json_gets_200() {
    let running = Running::start(fake::start(), &[]);
    for (bytes, status) in [(1, 201), (1, 204), (1 << 20, 200)] {
        let value = "x".repeat(bytes);
        let batch = format!(r#"{{"ops":[{{"op":"put","key":"k","value":"{value}"}}]}}"#);
        let body = text(&running.request("POST", "/v1/batch", "", batch.as_bytes()).2);
        assert!(body.contains(&format!("[{{\"status\":{status},")), "{body}");
    }
}

#[test]
fn a_page_of_long_keys_is_short() {
    let running = Running::start(fake::start(), &[]);
    for at in 0..60 {
        let key = format!("/v1/kv/{at}{}", "k".repeat(20_000));
        assert_eq!(running.request("PUT", &key, "", b"x").0, 201);
    }
    let (mut cursor, mut found) = ("0".to_owned(), 0);
    while cursor != "null" {
        let (_, _, body) =
            running.request("GET", &format!("/v1/keys?limit=1000&cursor={cursor}"), "", b"");
        assert!(body.len() < 600_000, "{} bytes", body.len());
        let page = text(&body);
        found += page.matches("kkk\"").count();
        cursor =
            page.split("\"cursor\":").nth(1).unwrap().trim_matches(['"', '}', '\n']).to_owned();
    }
    assert_eq!(found, 60);
}

#[test]
fn silent_connections_are_closed() {
    let timeouts = [
        ("--first-byte-timeout", ""),
        ("--head-timeout", "GET /livez HT"),
        ("--idle-timeout", "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"),
    ];
    for (short, sent) in timeouts {
        // Only the timeout under test can close the connection.
        let flags = timeouts.map(|(flag, _)| [flag, if flag == short { "1" } else { NEVER }]);
        let running = Running::start(fake::start(), flags.as_flattened());
        let mut stream = running.connect();
        stream.write_all(sent.as_bytes()).unwrap();
        let mut all = Vec::new();
        stream.read_to_end(&mut all).unwrap_or_else(|error| panic!("{sent:?}: {error}"));
        assert_eq!(text(&all).contains("200 OK"), sent.ends_with("\r\n\r\n"), "{sent:?}");
    }
}

#[test]
fn too_many_connections_are_refused() {
    let running = Running::start(fake::start(), &["--connections-max", "1"]);
    let _first = running.admitted("/livez");
    let mut second = running.connect();
    assert_eq!(read_response(&mut second).0, 503);
}

#[test]
fn without_a_token_a_foreign_host_is_forbidden() {
    let running = Running::start(fake::start(), &[]);
    let mut stream = running.connect();
    stream
        .write_all(b"GET /v1/kv/x HTTP/1.1\r\nHost: evil.example\r\nConnection: close\r\n\r\n")
        .unwrap();
    assert_eq!(read_response(&mut stream).0, 403);
}

#[test]
fn values_of_every_length_round_trip() {
    let running = Running::start(fake::start(), &[]);
    for bytes in [0, 1, 65_536, 65_537, 1 << 20, 5_000_000] {
        let value: Vec<u8> = (0..bytes).map(|at: usize| (at * 31 % 251) as u8).collect();
        let (status, head, _) =
            running.request("PUT", "/v1/kv/long", "Content-Type: image/x\r\n", &value);
        assert!(status == 201 || status == 204, "{bytes}: {status}");
        let (status, got, body) = running.request("GET", "/v1/kv/long", "", b"");
        assert_eq!((status, body.len()), (200, bytes));
        assert!(body == value, "{bytes} bytes came back changed");
        assert!(got.contains("\r\ncontent-type: image/x\r\n"), "{got}");
        let tag = |head: &str| head.split("\r\netag: ").nth(1).unwrap()[..18].to_owned();
        assert_eq!(tag(&head), tag(&got));
    }
    let (status, _, body) =
        running.request("GET", "/v1/kv/long", "Accept: application/json\r\n", b"");
    assert_eq!(status, 406, "{}", text(&body));
}
