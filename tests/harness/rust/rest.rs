//! Starts `cerializer`, the REST gateway, in front of a cluster.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use super::process::{MARKER_VARIABLE, cerializer};
use super::{Admin, Cluster, HANG_TIMEOUT, Process, ports, until};

/// Starts a cerializer for the running nodes of `cluster`, and waits until it is ready.
#[track_caller]
pub(crate) fn start(cluster: &Cluster, flags: &[&str]) -> (SocketAddr, Process) {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free()));
    let nodes: Vec<String> = cluster.live().map(|node| node.client.to_string()).collect();
    let mut command = Command::new(cerializer());
    command.args(["--listen", &address.to_string(), "--nodes", &nodes.join(",")]);
    command.args(flags).env(MARKER_VARIABLE, &cluster.folder);
    let process = Process::start("cerializer", command, &cluster.folder);
    until(HANG_TIMEOUT, "cerializer is ready", || Admin(address).ready());
    (address, process)
}
