//! `piccolo serve --standalone`: one node that listens only for clients.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use crate::harness::process::{folder, piccolo, run, run_ok};
use crate::harness::{Client, HANG_TIMEOUT, Node, Process, Reply, ports, until};

/// The command line of a node on a new port, and its address.
fn command(flags: &[&str]) -> (Command, SocketAddr) {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free()));
    let mut command = Command::new(piccolo());
    command.args(["serve", "--standalone", "--shards=2", "--pin=off"]);
    command.arg(format!("--client={address}")).args(flags);
    (command, address)
}

/// Connects as soon as the port is open.
fn start(case: &Path, flags: &[&str]) -> (Process, Client) {
    let (mut command, address) = command(flags);
    command.current_dir(case);
    let node = Process::start("standalone", command, case);
    let connect = || Client::try_connect(address).map_err(|_| node.printed());
    let client = until(HANG_TIMEOUT, "the port is open", connect);
    (node, client)
}

fn stop(mut node: Process) -> String {
    node.signal("TERM");
    assert!(node.wait(HANG_TIMEOUT).success(), "{}", node.printed());
    node.printed()
}

/// The number of TCP and UDP sockets of a process.
#[cfg(target_os = "linux")]
fn internet_socket_count(pid: u32) -> usize {
    let read = |name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
    let tables = ["tcp", "tcp6", "udp", "udp6"].map(read).concat();
    let inodes = tables.lines().filter_map(|line| line.split_whitespace().nth(9));
    let sockets: Vec<_> = inodes.map(|inode| format!("socket:[{inode}]")).collect();
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    let targets = descriptors.filter_map(|it| fs::read_link(it.unwrap().path()).ok());
    targets.filter(|target| sockets.contains(&target.display().to_string())).count()
}

#[test]
fn it_serves_its_first_command_on_one_socket_and_logs_no_warning() {
    let (node, mut client) = start(&folder("standalone-socket"), &["--members-dir=members"]);
    assert_eq!(client.call(&["MSET", "a", "1", "b", "2", "c", "3"]), Reply::ok());
    // The kernel's table can skip an entry while other sockets close.
    #[cfg(target_os = "linux")]
    until(HANG_TIMEOUT, "it has a listener and a connection", || {
        let count = internet_socket_count(node.pid());
        if count == 2 { Ok(()) } else { Err(format!("{count} sockets")) }
    });
    node.wait_for_output("is ready for clients");
    let log = stop(node);
    assert!(!log.contains("WARN"), "{log}");
}

#[test]
fn it_keeps_its_keys_at_other_addresses_and_is_refused_once_it_has_a_peer() {
    let case = folder("standalone-restart");
    let data = format!("--data-dir={}", case.join("data").display());
    for flags in [&[&*data][..], &[&data, "--host=localhost"]] {
        let (node, mut client) = start(&case, flags);
        assert_eq!(client.call_retrying(&["APPEND", "starts", "x"]).error(), None);
        stop(node);
    }
    let mut first = Node::new("standalone", &case).flags(["--create", &data]);
    first.start();
    first.wait_ready();
    assert_eq!(Client::connect(first.client).call(&["GET", "starts"]), Reply::bulk(b"xx"));
    let other_data = format!("--data-dir={}", case.join("other").display());
    let join = format!("--join={}", first.peer);
    let mut second = Node::new("second", &case).flags([&*join, &other_data]);
    second.start();
    until(HANG_TIMEOUT, "the directory lists the second node", || {
        let file = fs::read(case.join("data/node")).unwrap();
        String::from_utf8_lossy(&file).contains("second").then_some(()).ok_or_else(String::new)
    });
    first.kill();
    let (status, message) = run(&mut command(&[&data]).0);
    assert_eq!(status.code(), Some(2), "{message}");
    assert!(message.contains("other members, such as second"), "{message}");
}

#[test]
fn its_printed_configuration_is_equivalent_and_can_be_overridden() {
    let file = folder("standalone-config").join("piccolo.toml");
    let printed = run_ok(&mut command(&["--print-config"]).0);
    fs::write(&file, &printed).unwrap();
    let reprint = |flags: &[&str]| {
        let mut command = Command::new(piccolo());
        run(command.args(["serve", "--print-config", "--config"]).arg(&file).args(flags)).1
    };
    assert!(printed.starts_with("standalone = true\n"), "{printed}");
    assert_eq!(reprint(&[]), printed);
    let member = reprint(&["--create"]);
    assert!(member.contains("\npeer = ") && !member.contains("standalone = "), "{member}");
    let refusal = reprint(&["--peer=127.0.0.1:1"]);
    assert!(refusal.contains("--standalone and --peer are mutually exclusive"), "{refusal}");
}
