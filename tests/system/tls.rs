//! TLS on the ports of one node.

mod capture;
mod changes;
mod links;
mod load;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use piccolo_tls::authority::LOOPBACK_NAMES;
use piccolo_tls::blocking::Stream;
use piccolo_tls::rustls::{ClientConnection, StreamOwned};

use crate::harness::process::{folder, piccolo, run, run_ok};
use crate::harness::resp::command;
use crate::harness::tls::{Certificates, connect_with, wrap};
use crate::harness::tools::run_with_input;
use crate::harness::{Client, HANG_TIMEOUT, Node, Reply, until};

#[test]
fn long_values_and_pipelines_arrive_whole_on_both_client_ports() {
    let (node, _) = start(&[]);
    for mut client in [node.client, node.cluster_client].map(Client::connect) {
        for bytes in [0, 16_373, 16_384, 70_000, 1_100_000] {
            let value: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8).collect();
            let gets = command(&["GET", "k"]).repeat(6);
            client.send(&[command(&[b"SET", &b"k"[..], &value]), gets].concat()).unwrap();
            assert_eq!(client.receive().unwrap(), Reply::ok());
            assert!((0..6).all(|_| client.receive().unwrap() == Reply::bulk(&value)), "{bytes}");
        }
    }
}

#[test]
fn input_that_waited_under_backpressure_is_executed() {
    let (node, _) = start(&[]);
    let mut client = node.connect();
    let appends = command(&["APPEND", "k", &"v".repeat(1000)]).repeat(2000);
    client.send(&[command(&["BLPOP", "empty", "0.2"]), appends].concat()).unwrap();
    let last = (0..=2000).map(|_| client.receive().unwrap()).collect::<Vec<_>>().pop();
    assert_eq!(last, Some(Reply::Integer(2_000_000)));
}

#[test]
fn close_notify_ends_a_blocking_pop_and_is_answered() {
    let (node, _) = start(&[]);
    let mut stream = rustls_stream(&node);
    stream.conn.writer().write_all(b"PING\r\nBLPOP jobs 0\r\n").unwrap();
    stream.conn.send_close_notify();
    // Without the node's own `close_notify`, this read fails.
    assert_eq!(std::io::read_to_string(stream).unwrap(), "+PONG\r\n");
    let mut client = node.connect();
    client.call(&["RPUSH", "jobs", "1"]);
    assert_eq!(client.call(&["LPOP", "jobs"]), Reply::bulk(b"1"));
}

#[test]
fn a_connection_survives_key_updates() {
    let (node, _) = start(&[]);
    let (mut stream, mut reply) = (rustls_stream(&node), [0; 7]);
    for _ in 0..50 {
        stream.conn.refresh_traffic_keys().unwrap();
        stream.write_all(b"PING\r\n").unwrap();
        stream.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"+PONG\r\n");
    }
}

#[test]
fn clear_text_gets_an_error_and_one_log_line_per_port() {
    let (node, _) = start(&[]);
    for address in [node.client, node.cluster_client] {
        assert!(in_clear_text(address, "PING\r\n").starts_with("-ERR this port requires TLS"));
    }
    let reply = in_clear_text(node.admin.0, "GET /livez HTTP/1.0\r\n\r\n");
    assert!(reply.starts_with("HTTP/1.1 400") && reply.contains("use https://"), "{reply}");
    assert_eq!(in_clear_text(node.peer, "\0\0\0\0"), "");
    assert_eq!(node.admin.metric("piccolo_tls_failures_total"), Ok(4));
    assert_eq!(node.complete_log().matches("the peer sent clear text").count(), 3);
}

#[test]
fn tls_at_a_node_without_a_certificate_is_explained_on_both_sides() {
    let mut node = Node::new("a", &folder("tls-off")).flags(["--create", "--shards=1"]);
    start_serving(&mut node);
    connect_with(&node, &Certificates::new().client(None));
    let refused = Client::try_connect(node.client).unwrap_err().to_string();
    for error in [refused, node.admin.ready().unwrap_err()] {
        assert!(error.contains("clear text, not TLS"), "{error}");
    }
    node.running().wait_for_output("this node has no --tls-cert");
}

#[test]
fn a_port_that_takes_both_counts_its_clear_text_clients() {
    let (node, _) = start(&["--tls-mode=allow"]);
    let (mut secure, mut clear) = (node.connect(), TcpStream::connect(node.client).unwrap());
    clear.write_all(b"RPUSH k v\r\n").unwrap();
    assert!(matches!(secure.call(&["BLPOP", "k", "0"]), Reply::Array(_)));
    wait_for_metric(&node, "piccolo_clear_text_connections{port=\"client\"}", 1);
    drop(clear);
    wait_for_metric(&node, "piccolo_clear_text_connections", 0);
    wait_for_metric(&node, "piccolo_clear_text_connections_opened_total", 1);
}

#[test]
fn only_probes_are_served_without_a_required_certificate() {
    let (mut node, certificates) = start(&["--tls-auth-clients=yes"]);
    node.wait_ready();
    let paths = ["/livez", "/readyz", "/metrics", "/v1/cluster"];
    let statuses = || paths.map(|path| node.admin.get(path).unwrap().0);
    let error = node.connect().try_call(&["SET", "k", "v"]).unwrap_err().to_string();
    assert!(error.contains("requires a client certificate"), "{error}");
    assert_eq!(statuses(), [200, 200, 403, 403]);
    connect_with(&node, &certificates.client(Some("alice")));
    assert_eq!(node.connect().call(&["GET", "k"]), Reply::Null);
    assert_eq!(statuses(), [200; 4]);
}

#[test]
fn a_certificate_names_its_user_only_with_the_flag() {
    for (field, alice) in [("CN", "alice"), ("off", "NOAUTH")] {
        let (node, certificates) = start(&[
            "--requirepass=secret",
            "--tls-auth-clients=optional",
            "--tls-auth-clients-user",
            field,
        ]);
        let mut operator = node.connect();
        assert_eq!(operator.call(&["AUTH", "secret"]), Reply::ok());
        for (user, state) in [("alice", "on"), ("bob", "off")] {
            assert_eq!(
                operator.call_retrying(&["ACL", "SETUSER", user, state, "+acl"]),
                Reply::ok()
            );
        }
        for name in [Some("alice"), Some("bob"), Some("unknown"), None] {
            connect_with(&node, &certificates.client(name));
            let reply = node.connect().call(&["ACL", "WHOAMI"]).text();
            let expected = if name == Some("alice") { alice } else { "NOAUTH" };
            assert!(reply.starts_with(expected), "{field}, {name:?}: {reply}");
        }
    }
}

#[test]
fn a_renewal_from_an_untrusted_authority_is_refused_and_shown_by_status() {
    let (node, certificates) = start(&[]);
    let (ours, other) = (&certificates.files, Certificates::new().issued);
    std::fs::write(ours.cert.as_ref().unwrap(), other.cert).unwrap();
    std::fs::write(ours.key.as_ref().unwrap(), other.key).unwrap();
    node.running().wait_for_output("would refuse --tls-cert");
    let mut status = Command::new(piccolo());
    status.args(["status", "--admin", &node.admin.0.to_string(), "--tls-ca"]).args(&ours.ca);
    until(HANG_TIMEOUT, "status warns", || {
        let (_, printed) = run(&mut status);
        printed.contains("a cannot reload its TLS files").then_some(()).ok_or(printed)
    });
}

#[test]
fn service_discovery_has_the_scheme_of_its_request() {
    let ((node, _), path) = (start(&["--tls-mode=prefer"]), "/v1/cluster/prometheus-sd");
    wait_for_metric(&node, "piccolo_cluster_members", 1);
    assert!(node.admin.get(path).unwrap().1.contains(r#""__scheme__":"https""#));
    let reply = in_clear_text(node.admin.0, &format!("GET {path} HTTP/1.0\r\n\r\n"));
    assert!(reply.contains("targets") && !reply.contains("__scheme__"), "{reply}");
}

#[test]
fn an_unfinished_handshake_counts_as_a_client_and_the_next_is_told_over_tls() {
    let (node, _) = start(&["--clients-max=1"]);
    // Either connection may time out on a slow machine.
    until(HANG_TIMEOUT, "the second client is refused", || {
        let _first = TcpStream::connect(node.client).unwrap();
        match Client::try_connect(node.client).and_then(|mut client| client.try_call(&["PING"])) {
            Ok(reply) if reply.error() == Some("ERR max number of clients reached") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
#[ignore = "needs ten seconds"]
fn slow_handshakes_time_out_but_idle_clients_do_not() {
    let (node, _) = start(&[]);
    let mut idle = node.connect();
    let mut silent = TcpStream::connect(node.client).unwrap();
    let mut slow = Vec::from([node.client, node.peer, node.admin.0].map(|address| {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.write_all(&[22, 3, 1, 0x40, 0]).unwrap();
        socket
    }));
    until(HANG_TIMEOUT, "the node closes the handshakes", || {
        slow.retain_mut(|socket| socket.write_all(&[1]).is_ok());
        slow.is_empty().then_some(()).ok_or(format!("{slow:?}"))
    });
    wait_for_metric(&node, r#"piccolo_tls_failures_total{port="client",reason="timeout"}"#, 2);
    assert_eq!(silent.read(&mut [0]).unwrap(), 0);
    assert_eq!(idle.call(&["PING"]).text(), "PONG");
}

#[test]
#[ignore = "needs openssl"]
fn openssl_is_served_in_both_versions_of_tls() {
    let (node, certificates) = start(&[]);
    let input = certificates.folder.join("input");
    std::fs::write(&input, "PING\r\nQUIT\r\n").unwrap();
    for version in ["-tls1_2", "-tls1_3"] {
        let mut client = Command::new("openssl");
        client.args(["s_client", "-quiet", "-verify_return_error", "-CAfile", "ca.crt", version]);
        client.arg(node.client.to_string()).current_dir(&certificates.folder);
        let output = run_with_input(&mut client, &input);
        assert!(output.status.success() && output.stdout == b"+PONG\r\n+OK\r\n", "{output:?}");
    }
}

#[test]
fn unusable_settings_stop_the_node_with_one_line() {
    let certificates = Certificates::new();
    certificates.client(Some("alice"));
    let expired = certificates.authority.issue_for_days("old", LOOPBACK_NAMES, -9..-1).unwrap();
    expired.write(&certificates.folder, "old").unwrap();
    for (flags, cause) in [
        ("--tls-cert=none", "--tls-cert \"none\": cannot read"),
        ("--tls-cert=node.crt", "no private key"),
        ("--tls-cert=node.crt --tls-key=alice.key", "does not match"),
        ("--tls-cert=old.crt --tls-key=old.key", "expired on"),
        ("--tls-cert=alice.crt --tls-key=alice.key", "not for servers"),
        ("--tls-mode=require", "--tls-mode needs --tls-cert"),
        ("--tls-mode=on", "allow, prefer, require"),
        ("--tls-cert=node.crt --tls-auth-clients=yes", "needs --tls-ca"),
        ("--tls-cert=node.crt --tls-auth-clients-user=CN", "needs --tls-auth-clients"),
        ("--tls-cert=node.crt --tls-peer-name=a:1", "write a DNS name"),
    ] {
        let node = Node::new("a", &certificates.folder).flags(["--create"]).flags(flags.split(' '));
        let (status, printed) = run(node.command().current_dir(&certificates.folder));
        assert_eq!((status.code(), printed.lines().count()), (Some(2), 1), "{printed}");
        assert!(printed.contains(cause), "{printed}");
    }
}

#[test]
fn the_printed_configuration_reads_back() {
    let certificates = Certificates::new();
    let print = || {
        let mut command = Command::new(piccolo());
        command.args(["serve", "--create", "--print-config"]).current_dir(&certificates.folder);
        command
    };
    let flags = "--tls-cert=node.crt --tls-ca=ca.crt --tls-mode=prefer --tls-auth-clients=yes \
                 --tls-auth-clients-user=cn --tls-peer-name=*.a,::1";
    let printed = run_ok(print().args(flags.split(' ')).env("PICCOLO_TLS_KEY", "node.key"));
    assert_eq!(printed.matches("\ntls-").count(), 7, "{printed}");
    let file = folder("tls-config").join("piccolo.toml");
    std::fs::write(&file, &printed).unwrap();
    assert_eq!(run_ok(print().arg("--config").arg(file)), printed);
}

fn start(flags: &[&str]) -> (Node, Certificates) {
    let certificates = Certificates::new();
    let mut node = Node::new("a", &folder("tls")).flags(["--create", "--shards=1"]);
    node.add_flags(flags.iter().copied());
    certificates.secure(&mut node);
    start_serving(&mut node);
    (node, certificates)
}

/// Starts a node with `--create`. It serves two seconds before `/readyz` says so.
fn start_serving(node: &mut Node) {
    node.start();
    node.running().wait_for_output("is alive");
}

fn rustls_stream(node: &Node) -> StreamOwned<ClientConnection, TcpStream> {
    let socket = TcpStream::connect(node.client).unwrap();
    socket.set_nodelay(true).and(socket.set_read_timeout(Some(HANG_TIMEOUT))).unwrap();
    let Ok(Stream::Tls(stream)) = wrap(socket, node.client) else { panic!("no TLS") };
    *stream
}

/// Everything that the node sends in reply to `request`, until it closes the connection.
fn in_clear_text(address: SocketAddr, request: &str) -> String {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    socket.write_all(request.as_bytes()).unwrap();
    std::io::read_to_string(socket).unwrap()
}

#[track_caller]
fn wait_for_metric(node: &Node, series: &str, wanted: u64) {
    until(HANG_TIMEOUT, &format!("{series} is {wanted}"), || {
        let value = node.admin.metric(series)?;
        (value == wanted).then_some(()).ok_or(value.to_string())
    });
}
