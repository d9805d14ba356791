//! Network namespaces on one bridge, for injecting partitions, latency and packet loss.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{self, Command};
use std::sync::atomic::{AtomicU32, Ordering};

use super::process::{run, run_ok};
use super::tools::script;
use super::{HANG_TIMEOUT, Process, until};

/// A MAC address that no interface has.
const UNUSED_MAC: &str = "02:00:00:00:00:01";

/// Namespaces joined by a bridge, which the host is attached to as well. Needs root.
#[derive(Debug)]
pub(crate) struct Network {
    bridge: String,
    namespaces: Vec<String>,
    /// The interface that attaches each namespace to the bridge.
    ports: Vec<String>,
    /// The `N` of the addresses `10.99.N.x`. It differs for each network of a test run.
    net: u8,
}

impl Network {
    #[track_caller]
    pub(crate) fn new(count: usize) -> Self {
        // The kernel deletes a namespace asynchronously, so a run never reuses a name.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let id = format!("{}x{number}", process::id() % 10_000);
        let net = ((process::id() + number) % 250) as u8;
        let mut network =
            Self { bridge: format!("pcb{id}"), namespaces: vec![], ports: vec![], net };
        let bridge = network.bridge.clone();
        ip(&["link", "add", &bridge, "type", "bridge"]);
        ip(&["addr", "add", &format!("10.99.{net}.254/24"), "dev", &bridge]);
        ip(&["link", "set", &bridge, "up"]);
        for at in 0..count {
            network.add(at, &format!("pc{id}n{at}"));
        }
        network
    }

    /// Address of the node in namespace `at`.
    pub(crate) fn address(&self, at: usize, port: u16) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::new(10, 99, self.net, at as u8 + 1), port))
    }

    /// Adds an IPv6 address to namespace `at`.
    pub(crate) fn add_ipv6(&self, at: usize) -> IpAddr {
        let (namespace, address) = (&self.namespaces[at], format!("fd99::{}", at + 1));
        let (subnet, guest) = (format!("{address}/64"), format!("{namespace}g"));
        ip(&["-n", namespace, "addr", "add", &subnet, "dev", &guest, "nodad"]);
        address.parse().unwrap()
    }

    /// The prefix that makes a command run in namespace `at`.
    pub(crate) fn exec_prefix(&self, at: usize) -> [&str; 4] {
        ["ip", "netns", "exec", &self.namespaces[at]]
    }

    /// Forwards `port` on the address of namespace `at` to the loopback port `inner` inside it,
    /// while the returned process runs.
    #[track_caller]
    pub(crate) fn relay(&self, at: usize, port: u16, inner: u16, folder: &Path) -> Process {
        let words = self.exec_prefix(at);
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).arg("python3").arg(script("relay.py"));
        command.args([self.address(at, port).to_string(), format!("127.0.0.1:{inner}")]);
        Process::start(&format!("relay-{at}"), command, folder)
    }

    /// Partitions namespace `at` from the rest: all its packets are silently dropped.
    pub(crate) fn cut(&self, at: usize) {
        ip(&["link", "set", &self.ports[at], "nomaster"]);
    }

    /// Undoes [`Self::cut`].
    pub(crate) fn heal(&self, at: usize) {
        ip(&["link", "set", &self.ports[at], "master", &self.bridge]);
    }

    /// Inserts a lossy link between namespace `at` and the bridge, which works while the returned
    /// process runs. In each direction frames take 2 to 6 ms, and 1 % are dropped.
    #[track_caller]
    pub(crate) fn add_lossy_link(&mut self, at: usize, folder: &Path) -> Process {
        let (host, near, far) = (
            self.ports[at].clone(),
            format!("{}a", self.namespaces[at]),
            format!("{}b", self.namespaces[at]),
        );
        ip(&["link", "set", &host, "nomaster"]);
        ip(&["link", "add", &near, "type", "veth", "peer", "name", &far]);
        ip(&["link", "set", &near, "up"]);
        ip(&["link", "set", &far, "master", &self.bridge, "up"]);
        self.ports[at] = far;
        let mut command = Command::new("python3");
        command.arg(script("cable.py")).args([&host, &near]);
        command.args(["--delay-ms", "2", "--jitter-ms", "4", "--loss-percent", "1"]);
        command.args(["--seed", &at.to_string()]);
        let mut emulator = Process::start(&format!("cable-{at}"), command, folder);
        until(HANG_TIMEOUT, "the cable carries", || match emulator.exit_status() {
            Some(status) => panic!("the cable ended ({status}): {}", emulator.printed()),
            None if emulator.printed().contains("carries") => Ok(()),
            None => Err(emulator.printed()),
        });
        emulator
    }

    /// Creates an asymmetric partition: drops every packet from namespace `from` to `to`, and none
    /// in the other direction. The sender addresses its frames to an unused MAC address. A
    /// blackhole route would report each loss to the sender, and with `rp_filter` it would cut the
    /// reverse direction too.
    pub(crate) fn cut_one_way(&self, from: usize, to: usize) {
        let (namespace, to) = (&self.namespaces[from], self.address(to, 0).ip().to_string());
        let guest = format!("{namespace}g");
        let neighbour = ["lladdr", UNUSED_MAC, "dev", &guest, "nud", "permanent"];
        ip(&[&["-n", namespace, "neigh", "replace", &to], neighbour.as_slice()].concat());
    }

    /// Undoes [`Self::cut_one_way`].
    pub(crate) fn heal_one_way(&self, from: usize, to: usize) {
        let (namespace, to) = (&self.namespaces[from], self.address(to, 0).ip().to_string());
        ip(&["-n", namespace, "neigh", "del", &to, "dev", &format!("{namespace}g")]);
    }

    fn add(&mut self, at: usize, namespace: &str) {
        let (host, guest) = (format!("{namespace}h"), format!("{namespace}g"));
        ip(&["netns", "add", namespace]);
        self.namespaces.push(namespace.to_owned());
        ip(&["link", "add", &host, "type", "veth", "peer", "name", &guest, "netns", namespace]);
        ip(&["link", "set", &host, "master", &self.bridge, "up"]);
        ip(&["-n", namespace, "link", "set", "lo", "up"]);
        let address = format!("{}/24", self.address(at, 0).ip());
        ip(&["-n", namespace, "addr", "add", &address, "dev", &guest]);
        ip(&["-n", namespace, "link", "set", &guest, "up"]);
        self.ports.push(host);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Deleting a namespace deletes its end of the veth pair, and with it the other end.
        for namespace in &self.namespaces {
            run(Command::new("ip").args(["netns", "del", namespace]));
        }
        for port in &self.ports {
            run(Command::new("ip").args(["link", "del", port]));
        }
        run(Command::new("ip").args(["link", "del", &self.bridge]));
    }
}

#[track_caller]
fn ip(args: &[&str]) {
    run_ok(Command::new("ip").args(args));
}

#[test]
#[ignore = "needs root and python"]
fn a_cut_namespace_is_unreachable_until_healed() {
    let network = Network::new(2);
    let target = network.address(1, 0).ip().to_string();
    let probe = |count: &str| {
        let words = network.exec_prefix(0);
        let mut command = Command::new(words[0]);
        // A neighbour that answers is in the table as REACHABLE, a lost one as FAILED.
        command.args(&words[1..]).args(["python3", "-c", PROBE_SCRIPT, &target, count]);
        run(&mut command)
    };
    assert!(probe("50").0.success(), "{}", probe("1").1);
    network.cut(1);
    assert!(!probe("3").0.success());
    network.heal(1);
    assert!(probe("100").0.success(), "{}", probe("1").1);
}

#[test]
#[ignore = "needs root and python"]
fn a_one_way_partition_drops_packets_in_one_direction_only() {
    let network = Network::new(2);
    let is_delivered = |from: usize, to: usize| {
        let target = network.address(to, 0).ip().to_string();
        let words = network.exec_prefix(to);
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).args(["python3", "-c", RECEIVE_SCRIPT, &target]);
        command.args(network.exec_prefix(from)).args(["python3", "-c", SEND_SCRIPT, &target]);
        let (status, printed) = run(&mut command);
        let lost = status.code() == Some(1) && printed.is_empty();
        assert!(status.success() || lost, "{status}: {printed}");
        status.success()
    };
    assert!(is_delivered(0, 1) && is_delivered(1, 0));
    network.cut_one_way(0, 1);
    assert!(!is_delivered(0, 1) && is_delivered(1, 0));
    network.heal_one_way(0, 1);
    assert!(is_delivered(0, 1) && is_delivered(1, 0));
}

/// Binds the address in its first argument and runs the remaining arguments as a command. Exits
/// with 0 if a datagram arrives, else with 1.
#[cfg(test)]
const RECEIVE_SCRIPT: &str = "
import socket, subprocess, sys
hears = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
hears.bind((sys.argv[1], 9))
hears.settimeout(0.5)
for _ in range(3):
    subprocess.run(sys.argv[2:], check=True)
    try:
        hears.recv(1)
        sys.exit(0)
    except TimeoutError:
        pass
sys.exit(1)
";

/// Sends a datagram to the address; an error is printed.
#[cfg(test)]
const SEND_SCRIPT: &str = "
import socket, sys
socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(b'x', (sys.argv[1], 9))
";

/// Exits with 0 once the host refuses a connection, which proves that it is reachable. Exits with 1
/// after the given number of attempts.
#[cfg(test)]
const PROBE_SCRIPT: &str = "
import socket, sys
for _ in range(int(sys.argv[2])):
    s = socket.socket()
    s.settimeout(0.2)
    try:
        s.connect((sys.argv[1], 9))
    except ConnectionRefusedError:
        sys.exit(0)
    except OSError:
        pass
sys.exit(1)
";
