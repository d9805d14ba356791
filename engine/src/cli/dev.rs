//! `piccolo dev`: runs a local development cluster, one process per node.
//!
//! `startup` brings the cluster up, `supervisor` keeps the user informed and runs typed commands,
//! and [`Cluster::stop`] takes it down. The nodes reach each other through `proxy`, which can cut
//! their links. `load` runs clients, and `narrator` says what the cluster does.

mod cargo;
mod cuts;
mod events;
mod input;
mod load;
mod narrator;
mod node;
mod plan;
mod ports;
mod probe;
mod process;
mod proxy;
mod scratch;
mod startup;
mod stopwatch;
mod supervisor;
mod text;
mod transport;

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use log::LevelFilter;
use piccolo_admin_api::status::MemberStatus;
use piccolo_cli::CliError;
use piccolo_cli::deadline::Deadline;
use piccolo_program::value::level;
use piccolo_schema::ids::NodeId;
use piccolo_text::plural::names_phrase;

use self::cuts::Cuts;
use self::events::{Event, Events};
use self::node::{Node, State};
use self::plan::{CommandLineBuilder, ProcessPlan};
use self::ports::Ports;
use self::probe::Probe;
use self::process::{Child, ProcessGroup};
use self::proxy::Proxy;
use self::startup::Interruption;
use self::supervisor::Supervisor;
use crate::config::Pin;

/// Maximum number of nodes: more would show nothing new, and each takes four ports.
const NODES_MAX: i64 = 32;

/// How long the nodes get after SIGTERM, before they are killed. Short: all stop at once, so no
/// node has a peer to hand its slots to.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum of `--shards`, as the type that clap's range needs.
const SHARDS_MAX: i64 = crate::config::ServeConfig::SHARDS_MAX as i64;

/// The flags of `piccolo dev`.
#[derive(Args, Debug, Clone)]
pub(crate) struct DevFlags {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3,
          value_parser = clap::value_parser!(u16).range(1..=NODES_MAX))]
    pub(crate) nodes: u16,
    /// Persist the keys in this directory, with a subdirectory for each node
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Client port of the first node; its other ports follow, and each further node adds 10
    #[arg(long, value_name = "PORT", default_value_t = 7379,
          value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) base_port: u16,
    /// Port of the REST gateway; 0 disables it
    #[arg(long, value_name = "PORT", default_value_t = 8080)]
    pub(crate) rest_port: u16,
    /// Shards per node
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u16).range(1..=SHARDS_MAX))]
    pub(crate) shards: u16,
    /// Pin shards to cores: auto or off; nodes on one machine would share the same cores
    #[arg(long, value_name = "auto|off", default_value = "off")]
    pub(crate) pin: Pin,
    /// Log level of the nodes: off, error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", default_value = "warn", value_parser = level)]
    pub(crate) log_level: LevelFilter,
    /// Serve only TLS, with a certificate from a throwaway authority; implies --no-proxy
    #[arg(long)]
    pub(crate) tls: bool,
    /// Run a cache: one replica of each key, and a crash costs only misses
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) cache: bool,
    /// Let the leaders gather on one node if that saves round trips, as `serve` does
    #[arg(long)]
    pub(crate) gather_leaders: bool,
    /// Connect the nodes directly, for benchmarks; `cut` needs the proxy between them
    #[arg(long)]
    pub(crate) no_proxy: bool,
}

/// The processes of a cluster. Call [`Cluster::stop`] after reporting the outcome of
/// [`Cluster::run`]: stopping takes time.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// Holds the flags of `dev`, and builds the command lines of the nodes and the gateway.
    planner: CommandLineBuilder,
    /// The queue of signals, exits of children and typed lines.
    events: Events,
    process_group: ProcessGroup,
    /// The nodes, in the order of their ports.
    nodes: Vec<Node>,
    /// The REST gateway, while it runs.
    rest_gateway: Option<Child>,
    /// Carries the traffic between the nodes, unless they are connected directly.
    proxy: Option<Proxy>,
    cuts: Cuts,
}

impl Cluster {
    /// Creates a cluster with no running node. From now on, a signal makes [`Cluster::run`] return.
    ///
    /// # Errors
    ///
    /// If signal handlers cannot be installed, this program's file cannot be found, or the
    /// temporary directory cannot be written.
    pub(crate) fn of(flags: DevFlags) -> Result<Self, CliError> {
        let (planner, events) = (CommandLineBuilder::new(flags)?, Events::new()?);
        Ok(Self {
            planner,
            events,
            process_group: ProcessGroup::new(),
            nodes: Vec::new(),
            rest_gateway: None,
            proxy: None,
            cuts: Cuts::default(),
        })
    }

    /// Starts the nodes and supervises them until a signal arrives or no node is left. Nodes may
    /// still run when this returns.
    ///
    /// # Errors
    ///
    /// Before anything is started: a node's port is taken. During startup: a process exits or does
    /// not become ready. Later: all nodes are gone, and at least one of them crashed.
    pub(crate) fn run(&mut self, out: &mut dyn Write) -> Result<(), CliError> {
        if self.planner.has_proxy() {
            let failed = |error| CliError::System { what: "start the proxy", error };
            self.proxy = Some(Proxy::start().map_err(failed)?);
        }
        match startup::run(self, out) {
            Ok(()) => {}
            Err(Interruption::Signal) => return Ok(()),
            Err(Interruption::Failed(error)) => return Err(error),
        }
        input::spawn_stdin_reader(self.events.sender.clone())?;
        Supervisor::new(self, out).run()
    }

    /// Sends every child SIGTERM and waits for it; kills the rest after `STOP_TIMEOUT` or at
    /// another signal. Nodes that were started outside `dev` keep running.
    pub(crate) fn stop(mut self, out: &mut dyn Write) {
        let external = self.node_names_where(|node| matches!(node.state, State::External));
        let runs_on = |node: &Node| {
            matches!(node.state, State::External) && !self.probe().has_exited(node.ports.admin())
        };
        self.planner.scratch.is_kept = self.nodes.iter().any(runs_on);
        let nodes = self.nodes.iter_mut().filter_map(Node::child_mut);
        let mut children: Vec<&mut Child> = nodes.chain(&mut self.rest_gateway).collect();
        // Each node would warn that the others stop, and that the keys are lost.
        for child in &children {
            child.mute_warnings();
        }
        let mut running = Vec::new();
        for child in &mut children {
            if child.is_running() {
                child.terminate();
                running.push(child.pid());
            }
        }
        // A closed terminal must not keep the nodes alive, so errors are ignored.
        if !running.is_empty() {
            writeln!(out, "processes to stop: {} (Ctrl-C again kills them)", running.len())
                .unwrap_or_default();
        }
        if !external.is_empty() {
            let nodes = names_phrase(&external, "keeps", "keep");
            writeln!(out, "{nodes} running: dev stops only what it started").unwrap_or_default();
        }
        let deadline = Deadline::after(STOP_TIMEOUT);
        while !running.is_empty() {
            match deadline.remaining().and_then(|left| self.events.next(left)) {
                Some(Event::Exited { pid, .. }) => running.retain(|&other| other != pid),
                Some(Event::Line(_)) => {}
                Some(Event::Signal) | None => break,
            }
        }
        for child in children {
            child.kill();
            child.wait().unwrap_or_default();
        }
    }

    fn probe(&self) -> Probe<'_> {
        Probe(&self.planner.transport)
    }

    fn spawn(&self, plan: ProcessPlan) -> Result<Child, CliError> {
        Child::start(plan, &self.process_group, self.events.sender.clone())
    }

    /// Starts the node of that index, behind the proxy if there is one.
    fn spawn_node(
        &mut self,
        index: usize,
        ports: Ports,
        seeds: &[SocketAddr],
    ) -> Result<Child, CliError> {
        let mut peer = ports.peer();
        if let Some(proxy) = &mut self.proxy {
            let failed = |error| CliError::System { what: "listen for peers", error };
            peer = proxy.open(index, peer).map_err(failed)?;
        }
        let child = self.spawn(self.planner.node_process_plan(index, ports, peer, seeds));
        if let (Err(_), Some(proxy)) = (&child, &mut self.proxy) {
            proxy.close(index);
        }
        child
    }

    /// Records that the node's process has exited.
    fn set_down(&mut self, index: usize, is_clean: bool) {
        self.nodes[index].state = State::Down { is_clean };
        if let Some(proxy) = &mut self.proxy {
            proxy.close(index);
        }
    }

    /// Applies `change`, and returns its result.
    fn change_cuts(&mut self, change: impl FnOnce(&mut Cuts) -> bool) -> bool {
        let is_changed = change(&mut self.cuts);
        if let Some(proxy) = &self.proxy {
            proxy.set_cuts(&self.cuts);
        }
        is_changed
    }

    /// Whether the node runs, and is neither paused nor cut off from the largest group of nodes.
    fn is_reachable(&self, node: &Node) -> bool {
        let runs = |node: &Node| node.is_up() && !node.is_paused();
        let running: Vec<_> = self.nodes.iter().filter(|it| runs(it)).map(|it| it.index).collect();
        runs(node)
            && !self.cuts.isolates(node.index)
            && !self.cuts.leaves_in_minority(node.index, &running)
    }

    /// The members according to a reachable node. The proxy learns their ids.
    fn fetch_members(&self) -> Option<Vec<MemberStatus>> {
        let members = self.probe().fetch_members(&self.admin_addresses())?;
        for member in &members {
            if let Some(proxy) = &self.proxy
                && let Some(index) = self.nodes.iter().position(|node| node.name() == member.name)
                && let Ok(id) = u128::from_str_radix(&member.id, 16)
            {
                proxy.identify(NodeId(id), index);
            }
        }
        Some(members)
    }

    /// Names of the nodes that satisfy `predicate`.
    fn node_names_where(&self, predicate: impl Fn(&Node) -> bool) -> Vec<String> {
        self.nodes.iter().filter(|node| predicate(node)).map(Node::name).collect()
    }

    /// Admin addresses of the reachable nodes.
    fn admin_addresses(&self) -> Vec<SocketAddr> {
        let reachable = self.nodes.iter().filter(|node| self.is_reachable(node));
        reachable.map(|node| node.ports.admin()).collect()
    }

    /// Peer addresses through which the node of that index joins: those of all other nodes, since
    /// a printed command may be pasted when any of them is down.
    fn seeds(&self, index: usize) -> Vec<SocketAddr> {
        let others = self.nodes.iter().filter(|node| node.index != index);
        others.map(|node| node.ports.peer()).collect()
    }

    /// The index of the node whose process has that id.
    fn node_index_of_pid(&self, pid: u32) -> Option<usize> {
        self.nodes.iter().position(|node| node.pid() == Some(pid))
    }
}
