//! What a packet capture of a cluster's ports reveals.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;

use super::load::{KEY, Load, VALUE};
use crate::harness::cluster::PASSWORD;
use crate::harness::process::{folder, show};
use crate::harness::tls::Certificates;
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Process, cpu, until};

const END_MARK: &str = "the end of the capture";

#[test]
#[ignore = "needs root and tcpdump"]
fn a_capture_of_a_cluster_with_tls_has_no_key_value_or_password() {
    let certificates = Certificates::new();
    assert_eq!(capture_join(3, |node| certificates.secure(node)), [[""; 0]; 2]);
}

/// The control: it shows that the capture sees the traffic of both clients and links.
#[test]
#[ignore = "needs root and tcpdump"]
fn a_capture_without_tls_has_them() {
    assert_eq!(capture_join(1, |_| {}), [vec![KEY, VALUE, PASSWORD], vec![KEY, VALUE]]);
}

/// Captures `count` nodes under load while one more joins. Returns the secrets that are in the
/// traffic of all ports, and in that of the peer ports.
fn capture_join(count: usize, prepare: impl Fn(&mut Node)) -> [Vec<&'static str>; 2] {
    let _cpu = cpu::reserve();
    let folder = folder("tls-capture");
    let (key_file, file) = (folder.join("cluster.key"), folder.join("packets"));
    std::fs::write(&key_file, "0123456789abcdef".repeat(2)).unwrap();
    let flags = ["--requirepass", PASSWORD, "--cluster-key", key_file.to_str().unwrap()];
    let mut cluster = Cluster::start_with("tls-captured", count, &flags, &prepare);
    let mut joining = Node::new("new", &folder).flags(flags).flags(["--join", &cluster.seeds()]);
    prepare(&mut joining);
    let nodes = || cluster.nodes.iter().chain([&joining]);
    let all = filter(nodes().flat_map(|it| [it.client, it.cluster_client, it.peer, it.admin.0]));
    let peers = filter(nodes().map(|node| node.peer));

    let mut command = Command::new("tcpdump");
    command.args(["-i", "lo", "-p", "-Z", "root", "-B", "65536", "-U", "-w"]).arg(&file).arg(&all);
    let mut tcpdump = Process::start("tcpdump", command, &folder);
    tcpdump.wait_for_output("listening on");
    let load = Load::start(&cluster);
    joining.start();
    cluster.nodes.push(joining);
    cluster.settle();
    assert_eq!(load.finish(), 0);

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    until(HANG_TIMEOUT, "tcpdump has written everything", || {
        socket.send_to(END_MARK.as_bytes(), cluster.nodes[0].peer).unwrap();
        contains(&file, "udp", END_MARK).then_some(()).ok_or_else(|| tcpdump.printed())
    });
    tcpdump.signal("TERM");
    tcpdump.wait(HANG_TIMEOUT);
    assert!(tcpdump.printed().contains("\n0 packets dropped by kernel"), "{}", tcpdump.printed());
    show(&format!("tls: captured {} bytes\n", file.metadata().unwrap().len()));
    [all, peers].map(|ports| {
        [KEY, VALUE, PASSWORD].into_iter().filter(|text| contains(&file, &ports, text)).collect()
    })
}

fn filter(addresses: impl Iterator<Item = SocketAddr>) -> String {
    addresses.map(|address| format!("port {}", address.port())).collect::<Vec<_>>().join(" or ")
}

/// Whether a packet of the capture that passes `filter` contains `text`.
fn contains(capture: &Path, filter: &str, text: &str) -> bool {
    let script = r#"tcpdump -Z root -r "$0" -w - "$1" | LC_ALL=C grep -qaF "$2""#;
    let output = Command::new("sh").args(["-c", script]).arg(capture).args([filter, text]).output();
    output.unwrap().status.success()
}
