//! The REST API: `cerializer` in front of real nodes, with curl as the client.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use crate::harness::process::{run, run_ok};
use crate::harness::{Cluster, HANG_TIMEOUT, Process, Reply, rest, until};

/// The memory that a body of 10 MiB may cost.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

const BODY_BYTES: usize = 10 << 20;

/// A running cerializer.
struct Gateway {
    address: SocketAddr,
    folder: PathBuf,
    process: Process,
}

impl Gateway {
    /// Starts a cerializer for the running nodes of `cluster`, and waits until it is ready.
    #[track_caller]
    fn start(cluster: &Cluster, flags: &[&str]) -> Self {
        let (address, process) = rest::start(cluster, flags);
        Self { address, folder: cluster.folder.clone(), process }
    }

    /// A `curl` command. The first of `args` is the URL's path, the rest are flags.
    fn curl(&self, args: &[&str]) -> Command {
        let (path, flags) = args.split_first().expect("a path");
        let mut command = Command::new("curl");
        command.args(["--silent", "--show-error", "--max-time", "120"]).args(flags);
        command.arg(format!("http://{}{path}", self.address));
        command
    }

    /// Runs curl and returns its output.
    #[track_caller]
    fn get(&self, args: &[&str]) -> String {
        run_ok(&mut self.curl(args))
    }

    /// Returns only the status code, or 0 if there is no response.
    fn status(&self, args: &[&str]) -> u16 {
        let mut command = self.curl(args);
        command.args(["--output", "/dev/null", "--write-out", "%{http_code}"]);
        let (_, text) = run(&mut command);
        text.get(..3).and_then(|status| status.parse().ok()).unwrap_or(0)
    }

    /// Returns one header of the response.
    #[track_caller]
    fn header(&self, name: &str, args: &[&str]) -> Option<String> {
        let mut command = self.curl(args);
        let text = run_ok(command.args(["--output", "/dev/null", "--dump-header", "-"]));
        let prefix = format!("{name}: ");
        text.lines()
            .find_map(|line| line.strip_prefix(&prefix).map(|value| value.trim().to_owned()))
    }

    /// Opens a connection and sends the head of a request.
    fn send(&self, head: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        stream.write_all(head.as_bytes()).unwrap();
        stream
    }

    /// Writes a file of 10 MiB whose contents never repeat.
    fn body(&self) -> PathBuf {
        let path = self.folder.join("body");
        let bytes: Vec<u8> = (0..BODY_BYTES as u32 / 4).flat_map(u32::to_be_bytes).collect();
        fs::write(&path, bytes).unwrap();
        path
    }
}

#[test]
#[ignore = "needs curl"]
fn a_write_to_a_read_only_cluster_gets_503_and_the_remedy() {
    let cluster = Cluster::start("rest-read-only", 1, &[]);
    let gateway = Gateway::start(&cluster, &[]);
    let change = ["CONFIG", "SET", "read-only", "yes"];
    assert_eq!(cluster.nodes[0].connect().call(&change), Reply::ok());
    for path in ["/v1/kv/k", "/v1/hash/h", "/v1/json/j"] {
        let put = [path, "-X", "PUT", "-H", "content-type: application/json", "-d", r#"{"a":"b"}"#];
        assert_eq!(gateway.status(&put), 503, "{path}");
        assert!(gateway.get(&put).contains("piccolo config set read-only no"), "{path}");
    }
    assert_eq!(gateway.status(&["/v1/kv/k"]), 404);
}

#[test]
#[ignore = "needs curl"]
fn conditions_and_times_to_live_hold_beside_redis_clients() {
    let cluster = Cluster::start("rest-conditions", 1, &[]);
    let gateway = Gateway::start(&cluster, &[]);
    let mut redis = cluster.nodes[0].connect();
    let put =
        |args: &[&str]| gateway.status(&[&["/v1/kv/k", "-X", "PUT", "-d", "v"], args].concat());
    assert_eq!(put(&["-H", "If-Match: *"]), 412);
    assert_eq!(put(&["-H", "If-None-Match: *"]), 201);
    let tag = gateway.header("etag", &["/v1/kv/k"]).unwrap();
    // Another client writes, which changes the version.
    assert_eq!(redis.call(&["SET", "k", "theirs"]), Reply::ok());
    assert_eq!(put(&["-H", &format!("If-Match: {tag}")]), 412);
    assert_eq!(gateway.get(&["/v1/kv/k"]), "theirs");
    let tag = gateway.header("etag", &["/v1/kv/k"]).unwrap();
    assert_eq!(gateway.status(&["/v1/kv/k", "-H", &format!("If-None-Match: {tag}")]), 304);
    let both = format!("If-Match: \"0000000000000001\", {tag}");
    assert_eq!(put(&["-H", &both]), 204);
    assert_eq!(put(&["-H", &format!("If-None-Match: {tag}")]), 204);
    assert_eq!(gateway.status(&["/v1/kv/k", "-X", "DELETE", "-H", &both]), 412);
    assert_eq!(redis.call(&["GET", "k"]), Reply::bulk(b"v"));

    assert_eq!(gateway.status(&["/v1/kv/brief?ttl=1h", "-X", "PUT", "-d", "v"]), 201);
    assert_eq!(redis.call(&["PEXPIRE", "brief", "200"]), Reply::Integer(1));
    until(HANG_TIMEOUT, "the key has expired", || match gateway.status(&["/v1/kv/brief"]) {
        404 => Ok(()),
        status => Err(format!("{status}")),
    });
}

#[test]
#[ignore = "needs curl"]
fn invalid_requests_get_the_right_error_status() {
    // A password that no header could carry.
    let password = "a long one, f\u{fc}r Knoten";
    let cluster = Cluster::start("rest-wrong", 1, &["--requirepass", password]);
    let flags = ["--token", "secret", "--body-bytes-max", "1m", "--node-password", password];
    let gateway = Gateway::start(&cluster, &flags);
    let token = ["-H", "Authorization: Bearer secret"];
    let status = |args: &[&str]| gateway.status(&[args, &token].concat());
    assert_eq!(gateway.status(&["/v1/kv/k"]), 401);
    assert_eq!(gateway.status(&["/v1/kv/k", "-H", "Authorization: Bearer secre"]), 401);
    assert_eq!(gateway.header("www-authenticate", &["/v1/kv/k"]).as_deref(), Some("Bearer"));
    assert_eq!(gateway.status(&["/livez"]), 200);
    for (path, wanted) in [
        ("/v1/kv/%zz", 400),
        ("/v1/kv/", 400),
        ("/v1/kv/k?x=1", 400),
        ("/v1/keys?limit=0", 400),
        ("/v1/keys?cursor=x", 400),
        ("/v2", 404),
        ("/v1/kv/none", 404),
    ] {
        assert_eq!(status(&[path]), wanted, "{path}");
    }
    assert_eq!(status(&["/v1/kv/k?ttl=soon", "-X", "PUT", "-d", "v"]), 400);
    assert_eq!(status(&["/v1/kv/k", "-X", "PATCH", "-d", "v"]), 405);
    let allowed = gateway.header("allow", &["/v1/kv/k", "-X", "PATCH", token[0], token[1]]);
    assert_eq!(allowed.as_deref(), Some("GET, HEAD, PUT, DELETE, POST"));
    let body = gateway.body();
    assert_eq!(status(&["/v1/kv/k", "-T", body.to_str().unwrap()]), 413);
    let chunked = ["-H", "Transfer-Encoding: chunked", "-T", body.to_str().unwrap()];
    assert_eq!(status(&[&["/v1/kv/k"][..], &chunked].concat()), 411);
    assert_eq!(status(&["/v1/kv/k"]), 404);
}

/// A client that sends its whole body before it reads must still get the error response, although
/// the server does not need the body. Closing the socket while the client is sending would reset
/// the connection and discard the response.
#[test]
fn a_client_that_sends_its_whole_body_first_still_gets_the_error() {
    let cluster = Cluster::start("rest-refused", 1, &[]);
    let gateway = Gateway::start(&cluster, &["--body-bytes-max", "1m"]);
    let path = "/".repeat(100_000);
    let length = format!("Content-Length: {BODY_BYTES}");
    for (path, header, wanted) in [
        ("/v1/kv/k", length.as_str(), "413"),
        ("/v1/kv/k", "Transfer-Encoding: chunked", "411"),
        ("/v1/keys", length.as_str(), "405"),
        (path.as_str(), length.as_str(), "431"),
    ] {
        let head = format!("PUT {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n\r\n");
        let mut stream = gateway.send(&head);
        let chunk = [b"10000\r\n", &vec![b'v'; 1 << 16][..], b"\r\n"].concat();
        for _ in 0..BODY_BYTES >> 16 {
            stream.write_all(&chunk).unwrap_or_else(|error| panic!("{wanted}: {error}"));
        }
        stream.shutdown(Shutdown::Write).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap_or_else(|error| panic!("{wanted}: {error}"));
        assert_eq!(answer.get(9..12), Some(wanted), "{answer}");
    }
}

#[test]
#[ignore = "needs curl"]
fn a_long_body_is_sent_in_chunks_and_blocks_no_other_request() {
    let cluster = Cluster::start("rest-long", 2, &[]);
    let gateway = Gateway::start(&cluster, &[]);
    let body = gateway.body();
    let copy = gateway.folder.join("copy");
    let copy_name = copy.to_str().unwrap();
    // Keys in several slots, so that some of the values are forwarded between nodes.
    for name in ["one", "two", "three"] {
        let path = format!("/v1/kv/{name}");
        assert_eq!(gateway.status(&[&path, "-T", body.to_str().unwrap()]), 201);
        gateway.get(&[&path, "-o", copy_name]);
        assert!(fs::read(&copy).unwrap() == fs::read(&body).unwrap(), "{name} came back changed");
    }
    // A reader stalls in the middle of the body, and small requests are still served.
    let mut stalled = gateway.send("GET /v1/kv/one HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert_eq!(status_of(&mut stalled), "200");
    for at in 0..20 {
        assert_eq!(gateway.status(&[&format!("/v1/kv/small{at}"), "-X", "PUT", "-d", "v"]), 201);
    }
    drop(stalled);
    let peak = gateway.process.resident_bytes_peak();
    assert!(peak < MEMORY_BYTES_MAX, "it took {} MiB", peak >> 20);
}

#[test]
#[ignore = "needs curl"]
fn cerializer_returns_503_without_nodes_and_recovers() {
    let mut cluster = Cluster::start("rest-gone", 1, &[]);
    let gateway = Gateway::start(&cluster, &[]);
    assert_eq!(gateway.status(&["/v1/kv/k", "-X", "PUT", "-d", "v"]), 201);
    cluster.nodes[0].kill();
    assert_eq!(gateway.status(&["/v1/kv/k"]), 503);
    assert_eq!(gateway.header("retry-after", &["/v1/kv/k"]).as_deref(), Some("1"));
    assert_eq!(gateway.status(&["/v1/kv/k", "-X", "PUT", "-d", "v"]), 503);
    until(HANG_TIMEOUT, "it is not ready", || match gateway.status(&["/readyz"]) {
        503 => Ok(()),
        status => Err(format!("{status}")),
    });
    assert_eq!(gateway.status(&["/livez"]), 200);
    cluster.nodes[0].start();
    until(HANG_TIMEOUT, "keys are served again", || match gateway.status(&["/v1/kv/k"]) {
        404 => Ok(()),
        status => Err(format!("{status}")),
    });
}

#[test]
#[ignore = "needs curl"]
fn shutdown_drains_requests_in_flight() {
    let cluster = Cluster::start("rest-drain", 1, &[]);
    let mut gateway = Gateway::start(&cluster, &[]);
    let head = format!("PUT /v1/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: {BODY_BYTES}");
    let (mut upload, half) = (gateway.send(&(head + "\r\n\r\n")), vec![b'v'; BODY_BYTES / 2]);
    upload.write_all(&half).unwrap();
    until(HANG_TIMEOUT, "the body is under way", || {
        let metrics = gateway.get(&["/metrics"]);
        // This request and the upload.
        let found = metrics.contains("cerializer_inflight_requests 2");
        if found { Ok(()) } else { Err("only this request".to_owned()) }
    });
    gateway.process.signal("TERM");
    until(HANG_TIMEOUT, "nobody is let in any more", || match gateway.status(&["/livez"]) {
        0 => Ok(()),
        status => Err(format!("{status}")),
    });
    upload.write_all(&half).unwrap();
    assert_eq!(status_of(&mut upload), "201");
    drop(upload);
    assert!(gateway.process.wait(HANG_TIMEOUT).success());
    assert_eq!(cluster.nodes[0].connect().call(&["STRLEN", "k"]), Reply::Integer(10 << 20));
}

/// Reads a response up to its status code.
fn status_of(stream: &mut TcpStream) -> String {
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).unwrap();
    String::from_utf8_lossy(&start[9..]).into_owned()
}
