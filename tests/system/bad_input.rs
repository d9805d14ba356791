//! Malformed requests, invalid flags and misbehaving clients get a clear error, and the node keeps
//! serving.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::harness::process::{MARKER_VARIABLE, folder, piccolo};
use crate::harness::resp::command;
use crate::harness::tools::RedisServer;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Process, Reply, until};

/// The maximum size of a value, as documented.
const VALUE_BYTES_MAX: usize = 64 << 20;
/// Attempts to store a value while the reply is `UNKNOWN`.
const STORE_ATTEMPTS: usize = 5;
/// The memory that a client which never reads its replies may cost.
const SLOW_READER_BYTES_MAX: u64 = 512 << 20;

/// The length of an inline command that is too long for any server. Redis accepts 64 KiB.
const INLINE_BYTES: usize = 70 << 10;

/// Protocol violations: the bytes, and the start of Redis' error reply.
const PROTOCOL_ERRORS: &[(&[u8], &str)] = &[
    (b"*x\r\n", "ERR Protocol error: invalid multibulk length"),
    (b"*3000000000\r\n", "ERR Protocol error: invalid multibulk length"),
    (b"*99999999999999999999\r\n", "ERR Protocol error: invalid multibulk length"),
    (b"*1\r\n+PING\r\n", "ERR Protocol error: expected '$', got '+'"),
    (b"*1\r\n:4\r\n", "ERR Protocol error: expected '$', got ':'"),
    (b"*1\r\n$x\r\n", "ERR Protocol error: invalid bulk length"),
    (b"*1\r\n$-1\r\n", "ERR Protocol error: invalid bulk length"),
    (b"*1\r\n$99999999999999999999\r\n", "ERR Protocol error: invalid bulk length"),
    (b"*2\r\n$3\r\nGET\r\n$1000000000\r\n", "ERR Protocol error: invalid bulk length"),
    (b"SET \"k v\r\n", "ERR Protocol error: unbalanced quotes in request"),
    (b"GET 'k'v\r\n", "ERR Protocol error: unbalanced quotes in request"),
];

/// Invalid commands that leave the connection open: the command, and the start of the error reply.
const COMMAND_ERRORS: &[(&[&str], &str)] = &[
    (&["NOSUCH"], "ERR unknown command 'NOSUCH', with args beginning with: "),
    (&["NOSUCH", "a", "b"], "ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b' "),
    (&["GET"], "ERR wrong number of arguments for 'get' command"),
    (&["GET", "a", "b"], "ERR wrong number of arguments for 'get' command"),
    (&["MSET", "a"], "ERR wrong number of arguments for 'mset' command"),
    (&["MSET", "a", "b", "c"], "ERR wrong number of arguments for 'mset' command"),
    (&["SET", "a", "b", "EX"], "ERR syntax error"),
    (&["SET", "a", "b", "EX", "x"], "ERR value is not an integer or out of range"),
    (&["SET", "a", "b", "EX", "0"], "ERR invalid expire time in 'set' command"),
    (&["SET", "a", "b", "NX", "XX"], "ERR syntax error"),
    (&["SETEX", "a", "-1", "b"], "ERR invalid expire time in 'setex' command"),
    (&["INCRBY", "a", "1.5"], "ERR value is not an integer or out of range"),
    (&["INCRBYFLOAT", "a", "x"], "ERR value is not a valid float"),
    (&["SETRANGE", "a", "-1", "b"], "ERR offset is out of range"),
    (&["SELECT", "x"], "ERR value is not an integer or out of range"),
    (&["SCAN", "x"], "ERR invalid cursor"),
    (&["EXEC"], "ERR EXEC without MULTI"),
    (&["DISCARD"], "ERR DISCARD without MULTI"),
    (&["HELLO", "9"], "NOPROTO unsupported protocol version"),
];

#[test]
#[ignore = "needs redis-server"]
fn protocol_errors_get_the_same_replies_as_from_redis() {
    let reference = RedisServer::start("");
    assert_protocol_errors(reference.address);
    let cluster = Cluster::start("broken", 1, &[]);
    assert_protocol_errors(cluster.nodes[0].client);
    assert_still_serves(&cluster.nodes[0]);
}

#[test]
#[ignore = "needs redis-server"]
fn invalid_commands_leave_the_connection_open() {
    let reference = RedisServer::start("");
    assert_command_errors(reference.address);
    let cluster = Cluster::start("wrong", 1, &[]);
    assert_command_errors(cluster.nodes[0].client);
}

#[test]
fn a_node_survives_random_bytes_on_every_port() {
    let cluster = Cluster::start("random", 1, &[]);
    let node = &cluster.nodes[0];
    // Drawn from a fixed seed: the same bytes in every run.
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    for address in [node.client, node.peer, node.admin.0] {
        for bytes in [1, 7, 64, 4096, 65_536] {
            for _ in 0..20 {
                let noise: Vec<u8> = (0..bytes).map(|_| random_byte(&mut state)).collect();
                let mut client = Client::connect(address);
                // The node may close the connection in the middle of the write.
                drop(client.stream().write_all(&noise));
                drop(client.stream().shutdown(std::net::Shutdown::Write));
                assert!(client.closes_within(HANG_TIMEOUT), "{address} keeps a broken connection");
            }
        }
    }
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    for bytes in 0..1400 {
        let noise: Vec<u8> = (0..bytes).map(|_| random_byte(&mut state)).collect();
        socket.send_to(&noise, node.peer).unwrap();
    }
    assert_still_serves(node);
    node.admin.ready().unwrap();
}

#[test]
fn the_client_port_rejects_http_requests() {
    let cluster = Cluster::start("web", 1, &[]);
    for head in ["POST / HTTP/1.1\r\n", "Host: 127.0.0.1\r\n"] {
        let mut client = cluster.nodes[0].connect();
        client.send(head.as_bytes()).unwrap();
        drop(client.send(b"\r\nSET stolen 1\r\n"));
        assert!(client.closes_within(HANG_TIMEOUT), "{head:?} was not closed");
    }
    assert_eq!(cluster.nodes[0].connect().call(&["EXISTS", "stolen"]), Reply::Integer(0));
}

#[test]
#[ignore = "needs an optimized build"]
fn the_largest_value_passes_and_a_larger_one_is_refused() {
    let cluster = Cluster::start("largest", 3, &[]);
    let mut value = vec![b'v'; VALUE_BYTES_MAX];
    value[12_345_678] = b'!';
    // Keys in three slots, so that some of the values are forwarded between nodes.
    for name in ["large:1", "large:2", "large:3"] {
        store(&cluster.nodes[0], name, &value);
        let found = cluster.nodes[1].connect().call_retrying(&["GET", name]);
        assert_eq!(found.error(), None, "{name}");
        assert!(found == Reply::Bulk(value.clone()), "{name} came back changed");
    }
    value.push(b'v');
    let mut client = cluster.nodes[0].connect();
    // The node may reject the length alone, and close while the value is still being sent.
    drop(client.send(&command(&[b"SET", &b"larger"[..], &value])));
    let reply = client.receive().unwrap();
    assert!(reply.error().is_some_and(|text| text.starts_with("ERR ")), "{}", reply.text());
    assert_eq!(cluster.nodes[1].connect().call(&["EXISTS", "larger"]), Reply::Integer(0));
    let long = "k".repeat((64 << 10) + 1);
    assert!(cluster.nodes[0].connect().call(&["SET", &long, "x"]).error().is_some());
    assert_still_serves(&cluster.nodes[0]);
}

/// Retries a SET whose outcome is `UNKNOWN`, as a client would. That can happen on an overloaded
/// machine, where a node stalls for seconds and its peers time it out.
#[track_caller]
fn store(node: &Node, name: &str, value: &[u8]) {
    let reply = (0..STORE_ATTEMPTS)
        .map(|_| node.connect().call(&[b"SET", name.as_bytes(), value]))
        .find(|reply| !reply.error().is_some_and(|text| text.starts_with("UNKNOWN ")));
    assert_eq!(reply, Some(Reply::ok()), "{name}");
}

#[test]
fn a_full_node_refuses_writes_and_keeps_serving() {
    let cluster = Cluster::start("full", 1, &["--max-memory", "67108864"]);
    let mut client = cluster.nodes[0].connect();
    let value = vec![b'v'; 1 << 20];
    let refused = (0..200).find_map(|at| {
        let reply = client.call(&[b"SET", format!("full:{at}").as_bytes(), &value]);
        if reply == Reply::ok() { None } else { Some((at, reply)) }
    });
    let (stored, refusal) = refused.expect("200 MiB do not fit into 64 MiB");
    let text = refusal.error().unwrap_or_default();
    assert!(text.starts_with("OOM command not allowed when used memory > 'maxmemory'"), "{text}");
    // Each of the two shards may take one value before it learns that the node is full.
    assert!((32..=65).contains(&stored), "{stored} MiB were stored under a limit of 64 MiB");
    // Reads and deletions still work, and the deletions make room for writes again.
    assert_eq!(client.call(&["GET", "full:0"]), Reply::Bulk(value.clone()));
    for at in 0..stored {
        assert_eq!(client.call(&["DEL", &format!("full:{at}")]), Reply::Integer(1));
    }
    assert_eq!(client.call(&[b"SET", &b"again"[..], &value]), Reply::ok());
}

#[test]
#[ignore = "needs minutes"]
fn a_client_that_never_reads_is_disconnected() {
    let cluster = Cluster::start("rude", 1, &[]);
    let node = &cluster.nodes[0];
    let mut observer = node.connect();
    observer.call(&[b"SET", &b"large"[..], &vec![b'v'; 1 << 20]]);
    let before = node.running().resident_bytes();

    let mut slow_reader = node.connect();
    slow_reader.call(&["CLIENT", "SETNAME", "rude"]);
    assert!(observer.call(&["CLIENT", "LIST"]).text().contains("name=rude"));
    slow_reader.stream().set_write_timeout(Some(Duration::from_millis(200))).unwrap();
    let requests = command(&["GET", "large"]).repeat(10_000);
    // This requests 10 GB of replies. The node stops reading, so the write may time out halfway.
    drop(slow_reader.stream().write_all(&requests));
    until(HANG_TIMEOUT, "the client that never reads is gone", || {
        let grown = node.running().resident_bytes().saturating_sub(before);
        assert!(grown < SLOW_READER_BYTES_MAX, "it costs {} MiB", grown >> 20);
        let clients = observer.call(&["CLIENT", "LIST"]).text();
        if clients.contains("name=rude") { Err(format!("clients:\n{clients}")) } else { Ok(()) }
    });
    assert_still_serves(node);
}

#[test]
fn wrong_command_lines_say_what_to_do_in_one_line() {
    let folder = folder("flags");
    let data = folder.display().to_string();
    let lines: &[(&[&str], &str)] = &[
        (&["--create", "--no-such-flag"], "no-such-flag"),
        (&[], "--create"),
        (&["--create", "--join", "127.0.0.1:1"], "--join"),
        (&["--join", "nonsense"], "nonsense"),
        (&["--create", "--shards", "0"], "shards"),
        (&["--create", "--shards", "many"], "shards"),
        (&["--create", "--pin", "sometimes"], "pin"),
        (&["--create", "--max-memory", "lots"], "max-memory"),
        (&["--join", "127.0.0.1:1", "--data-dir", &data, "--members-dir", &data], "data-dir"),
        (&["--create", "--replicas", "6"], "replicas"),
        (&["--create", "--name", ""], "name"),
    ];
    for (flags, named) in lines {
        let node = Node::new("flags", &folder).flags(flags.iter().copied());
        assert_refused(node.command(), named);
    }
    let mut no_verb = Command::new(piccolo());
    no_verb.arg("no-such-command");
    assert_refused(no_verb, "no-such-command");
    let mut no_core = Command::new(piccolo());
    no_core.args(["serve", "--create", "--pin", "100000"]).current_dir(&folder);
    assert_refused(no_core, "core 100000");
}

/// As in `piccolo members 2>&1 | head -0`: no panic, and the command's usual exit code.
#[test]
fn a_command_exits_quietly_on_a_closed_pipe() {
    let unreachable_admin = ["--admin", "127.0.0.1:1"];
    for (arguments, code) in [
        (&["--help"][..], 0),
        (&["serve", "--create", "--print-config"], 0),
        (&[], 2),
        (&["serve"], 2),
        (&["members", "--no-such-flag"], 2),
        (&["members", unreachable_admin[0], unreachable_admin[1]], 1),
    ] {
        let (reader, writer) = std::io::pipe().expect("the system has pipes");
        drop(reader);
        let mut command = Command::new(piccolo());
        command.args(arguments).stdout(writer.try_clone().unwrap()).stderr(writer);
        let status = command.stdin(Stdio::null()).status().unwrap();
        assert_eq!(status.code(), Some(code), "piccolo {arguments:?} ended with {status}");
    }
}

#[test]
fn a_non_loopback_address_needs_a_password() {
    let folder = folder("wide");
    let wide = SocketAddr::from(([0, 0, 0, 0], crate::harness::ports::free()));
    let node = Node::new("wide", &folder);
    for [client, cluster] in [[wide, node.cluster_client], [node.client, wide]] {
        let addresses = [client, cluster, node.peer, node.admin.0];
        let node = Node::at("wide", addresses, &folder).flags(["--create"]);
        assert_refused(node.command(), "--requirepass");
    }
}

#[test]
fn the_error_names_a_port_that_is_in_use() {
    let folder = folder("taken");
    for port_index in 0..4 {
        let node = Node::new("taken", &folder).flags(["--create"]);
        let taken = [node.client, node.cluster_client, node.peer, node.admin.0][port_index];
        let _holder = TcpListener::bind(taken).unwrap();
        // Exit code 1: another process may release the port soon, so a supervisor should retry.
        assert_exits_with(node.command(), 1, &taken.port().to_string());
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn a_second_node_under_a_live_name_is_refused() {
    let cluster = Cluster::start("twice", 2, &[]);
    let seeds = cluster.seeds();
    let duplicate = Node::new("b", &cluster.folder).flags(["--join", &seeds]);
    assert_refused(duplicate.command(), "choose another with --name");
    // The existing node b is unaffected.
    cluster.settle();
    assert_still_serves(&cluster.nodes[1]);
}

#[test]
fn creating_beside_a_live_cluster_is_refused() {
    let cluster = Cluster::start("created-twice", 1, &[]);
    // A second run of the same command line finds the ports in use.
    assert_exits_with(cluster.nodes[0].command(), 1, "address in use");
    assert_still_serves(&cluster.nodes[0]);
}

/// Each input of [`PROTOCOL_ERRORS`] gets its error after the earlier replies, and then the
/// connection is closed.
#[track_caller]
fn assert_protocol_errors(node: SocketAddr) {
    for (bytes, wanted) in PROTOCOL_ERRORS {
        let mut client = Client::connect(node);
        client.send(&[b"PING\r\n", *bytes].concat()).unwrap();
        assert_eq!(client.receive().unwrap(), Reply::Simple("PONG".to_owned()));
        let shown = String::from_utf8_lossy(bytes);
        let reply = client.receive().unwrap_or_else(|error| panic!("{shown:?}: {error}"));
        let text = reply.error().unwrap_or_default();
        assert!(text.starts_with(wanted), "{shown:?} gave {reply:?}, not {wanted}");
        assert!(client.closes_within(HANG_TIMEOUT), "{shown:?} was not closed");
    }
    let mut client = Client::connect(node);
    drop(client.send(&vec![b'x'; INLINE_BYTES]));
    let text = client.receive().unwrap().text();
    assert!(text.starts_with("ERR Protocol error: too big inline request"), "{text}");
}

#[track_caller]
fn assert_command_errors(node: SocketAddr) {
    let mut client = Client::connect(node);
    for (args, wanted) in COMMAND_ERRORS {
        let reply = client.call(args);
        let text = reply.error().unwrap_or_default();
        assert!(text.starts_with(wanted), "{args:?} gave {reply:?}, not {wanted}");
    }
    // Empty lines and an empty array are no commands at all.
    client.send(b"\r\n*0\r\n\r\n").unwrap();
    assert_eq!(client.call(&["ECHO", "still here"]), Reply::bulk(b"still here"));
}

/// Asserts that the command exits with code 2 and prints one line, which contains `named`. INFO
/// lines of a node that had already started do not count.
#[track_caller]
fn assert_refused(command: Command, named: &str) {
    assert_exits_with(command, 2, named);
}

/// As [`assert_refused`], with any exit code.
#[track_caller]
fn assert_exits_with(mut command: Command, code: i32, named: &str) {
    let folder = folder("refused");
    command.env(MARKER_VARIABLE, &folder);
    let shown = format!("{command:?}");
    let mut process = Process::start("refused", command, &folder);
    let status = process.wait(HANG_TIMEOUT);
    let output = process.printed();
    let is_counted = |line: &&str| !line.trim().is_empty() && !line.contains("Z INFO  ");
    let lines = output.lines().filter(is_counted).count();
    assert_eq!(status.code(), Some(code), "{shown}\nended with {status}: {output}");
    assert!(lines == 1 && output.contains(named), "{shown}\nnot one line with {named:?}: {output}");
}

#[track_caller]
fn assert_still_serves(node: &Node) {
    let mut client = node.connect();
    assert_eq!(client.call(&["SET", "still", "serves"]), Reply::ok());
    assert_eq!(client.call(&["GET", "still"]), Reply::bulk(b"serves"));
}

/// One byte of a xorshift sequence.
fn random_byte(state: &mut u64) -> u8 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state as u8
}
