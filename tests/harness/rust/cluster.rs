//! Starts, stops and waits for the nodes of a test cluster on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::network::Network;
use super::process::{MARKER_VARIABLE, folder, piccolo};
use super::wait::until_every;
use super::{Admin, Client, HANG_TIMEOUT, Process, Stopwatch, ports, until};

/// Timeout for a cluster to start, or to settle after a node joins or leaves.
pub(crate) const SETTLE_TIMEOUT: Duration = HANG_TIMEOUT;
/// A password, since nodes in namespaces listen beyond loopback.
pub(crate) const PASSWORD: &str = "a-password-of-the-cases";
/// The port of the relay that forwards to the admin port of a node in a network namespace.
const RELAY_PORT: u16 = 7391;
/// How long the slot leaders must stay unchanged once they match the target placement. The status
/// that a node reports may be half a second stale.
const STABLE_FOR: Duration = Duration::from_secs(1);
/// Time between two checks whether a cluster has settled. Each costs its nodes some CPU.
const SETTLE_INTERVAL: Duration = Duration::from_millis(200);

/// Two cores run up to five nodes and their clients: pinned threads would compete for one core.
const DEFAULT_FLAGS: [[&str; 2]; 2] = [["--shards", "2"], ["--pin", "off"]];
/// Rebalancing at full speed, as in `piccolo dev`.
const UNPACED_FLAGS: [[&str; 2]; 2] =
    [["--move-steps-per-second", "0"], ["--move-slots-max", "1024"]];

/// The flags that decide which directory a node has.
const DIRECTORY_FLAGS: [&str; 4] = ["--data-dir", "--members-dir", "--config", "--compatible-with"];

/// One node: its command line, and its process while it runs.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) client: SocketAddr,
    pub(crate) cluster_client: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) admin: Admin,
    /// The address that the admin port is bound to. `admin` may be a relay to it.
    admin_bind_address: SocketAddr,
    flags: Vec<String>,
    /// A prefix of the command line, such as `ip netns exec NAME`. May be empty.
    command_prefix: Vec<String>,
    folder: PathBuf,
    /// The executable to run, if it is not the `piccolo` under test.
    program: Option<PathBuf>,
    /// Whether it migrates slots at the default pace.
    is_paced: bool,
    pub(crate) process: Option<Process>,
}

impl Node {
    /// A node on free loopback ports, not started yet.
    pub(crate) fn new(name: &str, folder: &Path) -> Self {
        let address = || SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free()));
        Self::at(name, [address(), address(), address(), address()], folder)
    }

    /// Starts a single-node cluster and waits until it is ready.
    #[track_caller]
    pub(crate) fn start_single(test: &str, flags: &[&str]) -> Self {
        let mut node = Self::new("a", &folder(test)).flags(["--create"]).flags(flags.to_vec());
        node.start();
        node.wait_ready();
        node
    }

    /// A node on the given client, cluster client, peer and admin address.
    pub(crate) fn at(name: &str, addresses: [SocketAddr; 4], folder: &Path) -> Self {
        let [client, cluster_client, peer, admin] = addresses;
        Self {
            name: name.to_owned(),
            client,
            cluster_client,
            peer,
            admin: Admin(admin),
            admin_bind_address: admin,
            flags: Vec::new(),
            command_prefix: Vec::new(),
            folder: folder.to_path_buf(),
            program: None,
            is_paced: false,
            process: None,
        }
    }

    /// Runs this build of `piccolo` from its next start on, at the default pace: release 0.1.0 has
    /// no flag to change the pace.
    pub(crate) fn set_program(&mut self, program: &Path) {
        (self.program, self.is_paced) = (std::path::absolute(program).ok(), true);
    }

    /// Migrates slots at the default pace, as do the nodes that join it.
    #[must_use]
    pub(crate) fn paced(mut self) -> Self {
        self.is_paced = true;
        self
    }

    /// Adds flags for its next start.
    pub(crate) fn add_flags<'a>(&mut self, flags: impl IntoIterator<Item = &'a str>) {
        self.flags.extend(flags.into_iter().map(str::to_owned));
    }

    /// Adds a flag for its next start, or replaces the value from an earlier call.
    pub(crate) fn set_flag(&mut self, flag: &str, value: &str) {
        self.remove_flag(flag);
        self.flags.push(format!("{flag}={value}"));
    }

    /// Removes a flag that was given as `flag=value`.
    pub(crate) fn remove_flag(&mut self, flag: &str) {
        self.flags.retain(|given| !given.starts_with(&format!("{flag}=")));
    }

    #[must_use]
    pub(crate) fn flags<'a>(mut self, flags: impl IntoIterator<Item = &'a str>) -> Self {
        self.add_flags(flags);
        self
    }

    #[must_use]
    pub(crate) fn command_prefix(mut self, prefix: &[&str]) -> Self {
        self.command_prefix = prefix.iter().map(|&word| word.to_owned()).collect();
        self
    }

    /// The whole command line of this node. Unless a flag decides otherwise, the program under test
    /// keeps no keys on disk, and remembers nothing of an earlier start.
    pub(crate) fn command(&self) -> Command {
        let mut words = self.command_prefix.clone();
        words.push(self.program.clone().unwrap_or_else(piccolo).display().to_string());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).arg("serve");
        command.args(["--client", &self.client.to_string(), "--peer", &self.peer.to_string()]);
        command.args(["--admin", &self.admin_bind_address.to_string()]);
        command.args(["--cluster-client", &self.cluster_client.to_string()]);
        let pace = UNPACED_FLAGS.into_iter().filter(|_| !self.is_paced);
        let defaults = [["--name", &self.name]].into_iter().chain(DEFAULT_FLAGS).chain(pace);
        // The node rejects a repeated flag, whatever its value.
        let is_given = |flag| self.flags.iter().any(|given| given.split('=').next() == Some(flag));
        command.args(defaults.filter(|[flag, _]| !is_given(*flag)).flatten());
        if self.program.is_none() && !DIRECTORY_FLAGS.into_iter().any(is_given) {
            static NEXT: AtomicU32 = AtomicU32::new(0);
            let name = format!("members-{}", NEXT.fetch_add(1, Ordering::Relaxed));
            command.arg("--members-dir").arg(self.folder.join(name));
        }
        command.args(&self.flags).current_dir(&self.folder).env(MARKER_VARIABLE, &self.folder);
        command
    }

    #[track_caller]
    pub(crate) fn start(&mut self) {
        self.process = Some(Process::start(&self.name, self.command(), &self.folder));
    }

    /// Waits until `/readyz` returns 200.
    #[track_caller]
    pub(crate) fn wait_ready(&mut self) {
        let what = format!("{} is ready", self.name);
        let (admin, process) = (self.admin, self.process.as_mut().expect("the node was started"));
        until(SETTLE_TIMEOUT, &what, || match process.exit_status() {
            Some(status) => panic!("{} ended ({status}): {}", self.name, process.printed()),
            None => admin.ready(),
        });
    }

    /// Kills the node with SIGKILL and waits for it to exit.
    #[track_caller]
    pub(crate) fn kill(&mut self) {
        let mut process = self.process.take().expect("the node runs");
        process.signal("KILL");
        process.wait(HANG_TIMEOUT);
    }

    /// Stops the node with SIGTERM and asserts a clean exit.
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        let mut process = self.process.take().expect("the node runs");
        process.signal("TERM");
        let status = process.wait(SETTLE_TIMEOUT);
        assert!(status.success(), "{} ended with {status}: {}", self.name, process.printed());
    }

    #[track_caller]
    pub(crate) fn connect(&self) -> Client {
        Client::connect(self.client)
    }

    /// The node's process. Panics unless the node was started.
    pub(crate) fn running(&self) -> &Process {
        self.process.as_ref().expect("the node runs")
    }

    /// Sends SIGHUP, waits until the node logs `message` once more, and returns its log.
    #[track_caller]
    pub(crate) fn reload_key_file(&self, message: &str) -> String {
        let before = self.running().printed().matches(message).count();
        self.running().signal("HUP");
        until(HANG_TIMEOUT, &format!("{} logs {message:?}", self.name), || {
            let log = self.running().printed();
            if log.matches(message).count() > before { Ok(log) } else { Err(log) }
        })
    }

    /// Every line that a node without `--cluster-key` has logged so far. Its logger thread writes
    /// lines late but in order, so this provokes one more line and waits for it.
    #[track_caller]
    pub(crate) fn complete_log(&self) -> String {
        self.reload_key_file("SIGHUP: there is no --cluster-key")
    }
}

/// The nodes of one test cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) folder: PathBuf,
}

impl Cluster {
    /// A settled cluster of nodes `a`, `b`, `c` and so on. The first creates it, the others join.
    #[track_caller]
    pub(crate) fn start(case: &str, count: usize, flags: &[&str]) -> Self {
        Self::start_with(case, count, flags, |_| {})
    }

    /// As [`Self::start`], for tests of slot migration under load: at the default pace.
    #[track_caller]
    pub(crate) fn start_paced(case: &str, count: usize, flags: &[&str]) -> Self {
        Self::start_with(case, count, flags, |node| node.is_paced = true)
    }

    /// As [`Self::start`], with a change to each node before it starts.
    #[track_caller]
    pub(crate) fn start_with(
        case: &str,
        count: usize,
        flags: &[&str],
        prepare: impl Fn(&mut Node),
    ) -> Self {
        let folder = folder(case);
        let node = |at| Node::new(&name(at), &folder).flags(flags.iter().copied());
        let mut nodes: Vec<Node> = (0..count).map(node).collect();
        nodes.iter_mut().for_each(prepare);
        let peers: Vec<String> = nodes.iter().map(|node| node.peer.to_string()).collect();
        let seeds = peers.join(",");
        let mut nodes: Vec<Node> = nodes
            .into_iter()
            .enumerate()
            .map(|(at, node)| match at {
                0 => node.flags(["--create"]),
                _ => node.flags(["--join", &seeds]),
            })
            .collect();
        nodes.iter_mut().for_each(Node::start);
        nodes.iter_mut().for_each(Node::wait_ready);
        let cluster = Self { nodes, folder };
        cluster.settle();
        cluster
    }

    /// Starts one node in each network namespace, all with the same flags, as in containers. The
    /// admin port has no password, so it listens on loopback, and a relay in each namespace
    /// forwards the test's requests to it. Also returns the relays.
    #[track_caller]
    pub(crate) fn in_namespaces(
        case: &str,
        network: &Network,
        count: usize,
    ) -> (Self, Vec<Process>) {
        let folder = folder(case);
        let seeds: Vec<String> =
            (0..count).map(|at| network.address(at, 7380).to_string()).collect();
        let (seeds, expect) = (seeds.join(","), count.to_string());
        let node = |at: usize| {
            let admin = SocketAddr::from((Ipv4Addr::LOCALHOST, 7381));
            let [client, peer, cluster] = [7379, 7380, 7382].map(|port| network.address(at, port));
            let addresses = [client, cluster, peer, admin];
            let flags = ["--join", &seeds, "--expect", &expect, "--requirepass", PASSWORD];
            let node = Node::at(&name(at), addresses, &folder).flags(flags);
            let mut node = node.command_prefix(&network.exec_prefix(at)).paced();
            node.start();
            node.admin = Admin(network.address(at, RELAY_PORT));
            node
        };
        let relays = (0..count).map(|at| network.relay(at, RELAY_PORT, 7381, &folder)).collect();
        let mut cluster = Self { nodes: (0..count).map(node).collect(), folder: folder.clone() };
        cluster.nodes.iter_mut().for_each(Node::wait_ready);
        (cluster, relays)
    }

    /// Starts one more node and waits until it is ready. Returns its index in `nodes`.
    #[track_caller]
    pub(crate) fn add(&mut self, flags: &[&str]) -> usize {
        let at = self.start_joining(flags);
        self.nodes[at].wait_ready();
        at
    }

    /// Starts one more node, with the migration pace of the others. Returns its index in `nodes`.
    #[track_caller]
    pub(crate) fn start_joining(&mut self, flags: &[&str]) -> usize {
        let at = self.nodes.len();
        let node = Node::new(&name(at), &self.folder).flags(flags.iter().copied());
        let mut node = node.flags(["--join", &self.seeds()]);
        node.is_paced = self.nodes[0].is_paced;
        node.start();
        self.nodes.push(node);
        at
    }

    /// Starts a node again, with `--join` in place of its `--create` or of its former seeds.
    #[track_caller]
    pub(crate) fn rejoin(&mut self, at: usize) {
        let seeds: Vec<String> = self.nodes.iter().map(|node| node.peer.to_string()).collect();
        let node = &mut self.nodes[at];
        node.flags.retain(|flag| flag != "--create");
        if let Some(join) = node.flags.iter().position(|flag| flag == "--join") {
            node.flags.drain(join..join + 2);
        }
        node.add_flags(["--join", &seeds.join(",")]);
        node.start();
    }

    /// Kills all running nodes at once.
    #[track_caller]
    pub(crate) fn kill_all(&mut self) {
        self.live().for_each(|node| node.running().signal("KILL"));
        for mut process in self.nodes.iter_mut().filter_map(|node| node.process.take()) {
            process.wait(HANG_TIMEOUT);
        }
    }

    /// The peer addresses of the running nodes, formatted for `--join`.
    pub(crate) fn seeds(&self) -> String {
        let seeds: Vec<String> = self.live().map(|node| node.peer.to_string()).collect();
        seeds.join(",")
    }

    /// The running nodes.
    pub(crate) fn live(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.process.is_some())
    }

    /// Waits until the cluster has converged: every running node sees exactly the running nodes as
    /// alive, all agree on each slot's leader, each node leads some slots, and rebalancing has
    /// finished. Returns the leaders by slot.
    #[track_caller]
    pub(crate) fn settle(&self) -> Vec<String> {
        // A single node has nowhere to migrate slots to.
        let wait = if self.live().count() == 1 { Duration::ZERO } else { STABLE_FOR };
        let mut last: Option<(Stopwatch, Vec<String>)> = None;
        until_every(SETTLE_INTERVAL, SETTLE_TIMEOUT, "the cluster settles", || {
            let before = last.take();
            let leaders = self.agreed_leaders()?;
            let unchanged = before.filter(|(_, before)| *before == leaders);
            let (since, _) =
                last.insert(unchanged.unwrap_or((Stopwatch::start(), leaders.clone())));
            (since.elapsed() >= wait).then_some(leaders).ok_or("slots moved just now".to_owned())
        })
    }

    /// Checks once the condition that [`Self::settle`] waits for.
    fn agreed_leaders(&self) -> Result<Vec<String>, String> {
        let names: BTreeSet<&str> = self.live().map(|node| node.name.as_str()).collect();
        let mut agreed_leaders: Option<Vec<String>> = None;
        for node in self.live() {
            let name = &node.name;
            let with_node_name = |error| format!("{name}: {error}");
            node.admin.ready().map_err(with_node_name)?;
            node.admin.rebalanced().map_err(with_node_name)?;
            let members = node.admin.members().map_err(with_node_name)?;
            if alive(&members) != names {
                return Err(format!("{name} sees {members:?}, alive are {names:?}"));
            }
            let leaders = node.admin.leaders().map_err(with_node_name)?;
            let leading: BTreeSet<&str> = leaders.iter().map(String::as_str).collect();
            let has_home = || node.admin.has_home().map_err(with_node_name);
            if leading != names && !(leading.is_subset(&names) && has_home()?) {
                return Err(format!("{name} sees slots led by {leading:?}, not by {names:?}"));
            }
            if node.admin.target_leaders().map_err(with_node_name)? != leaders {
                return Err(format!("{name} sees other leaders than its ring has"));
            }
            if agreed_leaders.as_ref().is_some_and(|others| *others != leaders) {
                return Err(format!("{name} sees other leaders than the nodes before it"));
            }
            agreed_leaders = Some(leaders);
        }
        agreed_leaders.ok_or_else(|| "no node runs".to_owned())
    }
}

/// `a`, `b`, `c` and so on.
fn name(at: usize) -> String {
    char::from(b'a' + at as u8).to_string()
}

/// Names of the members whose state is `alive`.
pub(crate) fn alive(members: &BTreeMap<String, String>) -> BTreeSet<&str> {
    members.iter().filter(|(_, state)| *state == "alive").map(|(name, _)| name.as_str()).collect()
}

/// The percentage of slots whose leader differs between `before` and `after`.
pub(crate) fn moved_percent(before: &[String], after: &[String]) -> f64 {
    let moved = before.iter().zip(after).filter(|(before, after)| before != after).count();
    100.0 * moved as f64 / before.len() as f64
}

#[test]
fn moved_slots_are_counted_in_percent() {
    let names = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
    assert!((moved_percent(&names("aabb"), &names("aabc")) - 25.0).abs() < 1e-9);
}

#[test]
fn only_members_in_state_alive_are_alive() {
    let member = |name: &str, state: &str| (name.to_owned(), state.to_owned());
    let members = [member("a", "alive"), member("b", "suspect"), member("c", "left")];
    assert_eq!(alive(&members.into_iter().collect()), BTreeSet::from(["a"]));
}
