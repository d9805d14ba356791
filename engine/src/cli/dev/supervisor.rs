//! Supervises a running `piccolo dev`: reports exits, failovers and joins, and runs typed commands.
//!
//! Nothing is restarted automatically: the user is meant to see the cluster without the node.

mod experiments;
mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::status::{MemberState, MemberStatus, SlotRangeStatus};
use piccolo_cli::CliError;
use piccolo_cli::deadline::Deadline;
use piccolo_schema::ids::Slot;
use piccolo_text::plural::join_names;

use self::reports::ClientReport;
use super::events::Event;
use super::input::{Command, TargetProcess};
use super::load::Load;
use super::narrator::Narrator;
use super::node::{self, Node, State};
use super::plan::REST_GATEWAY_PROGRAM;
use super::ports::{Ports, check_free};
use super::probe::are_all_slots_served;
use super::process::Child;
use super::stopwatch::Stopwatch;
use super::{Cluster, NODES_MAX, text};

/// How often the nodes are polled until the cluster has settled.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often they are polled otherwise, to notice nodes that were started outside `dev`.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// After how long the user is told that a failover or a join is still not complete.
const SLOW_FAILOVER_OR_JOIN_AFTER: Duration = Duration::from_secs(10);

/// The main loop of `piccolo dev` once the cluster is up.
pub(super) struct Supervisor<'a> {
    cluster: &'a mut Cluster,
    out: &'a mut dyn Write,
    /// The node whose web page URL was printed last.
    printed_web_url_node_index: usize,
    /// Processes that were signalled and have not exited yet.
    stopping: BTreeSet<TargetProcess>,
    /// The stopping processes that are to be restarted when they exit.
    restarting: BTreeSet<TargetProcess>,
    /// Processes that are not ready yet.
    starting: BTreeMap<TargetProcess, OverdueTimer>,
    /// The nodes that were told to `leave` and have not exited yet, by index.
    leaving: BTreeSet<usize>,
    /// When each timed pause ends, by the node's index.
    resume_at: BTreeMap<usize, Deadline>,
    /// Set from the loss of a node until all slots are served again.
    outage: Option<Outage>,
    clock: Stopwatch,
    narrator: Narrator,
    /// The slots' leaders when the cluster last settled.
    leaders: Vec<SlotRangeStatus>,
    /// Present from the first `load` on.
    load: Option<Load>,
    client_report: ClientReport,
}

/// The time from the exit, pause or isolation of a node until all slots are served.
struct Outage {
    /// The node that was lost last, unless it handed its slots over.
    crashed_node_index: Option<usize>,
    /// Times the outage, from the node's loss.
    wait: OverdueTimer,
}

/// Measures how long a failover or a start takes, to tell the user once if it is slow.
struct OverdueTimer {
    since: Stopwatch,
    was_reported_overdue: bool,
}

impl OverdueTimer {
    fn begin() -> Self {
        Self { since: Stopwatch::start(), was_reported_overdue: false }
    }

    /// True once, when the wait has become long.
    fn becomes_overdue(&mut self) -> bool {
        let is_newly_overdue =
            !self.was_reported_overdue && self.since.elapsed() > SLOW_FAILOVER_OR_JOIN_AFTER;
        self.was_reported_overdue |= is_newly_overdue;
        is_newly_overdue
    }
}

impl<'a> Supervisor<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, out: &'a mut dyn Write) -> Self {
        let (stopping, restarting) = (BTreeSet::new(), BTreeSet::new());
        let starting = BTreeMap::new();
        Self {
            cluster,
            out,
            printed_web_url_node_index: 0,
            stopping,
            restarting,
            starting,
            leaving: BTreeSet::new(),
            resume_at: BTreeMap::new(),
            outage: None,
            clock: Stopwatch::start(),
            narrator: Narrator::default(),
            leaders: Vec::new(),
            load: None,
            client_report: ClientReport::default(),
        }
    }

    /// Handles exits and typed commands until a signal, `quit`, or the exit of the last node. The
    /// latter is an error unless all nodes exited cleanly.
    pub(super) fn run(mut self) -> Result<(), CliError> {
        self.observe_first();
        let mut next_poll = Deadline::after(IDLE_POLL_INTERVAL);
        while self.cluster.nodes.iter().any(Node::is_up) {
            match next_poll.remaining().and_then(|left| self.cluster.events.next(left)) {
                Some(Event::Signal) => return Ok(()),
                Some(Event::Exited { pid, .. }) => self.on_child_exited(pid),
                Some(Event::Line(line)) => match Command::parse(&line) {
                    Ok(Some(Command::Quit)) => return Ok(()),
                    Ok(Some(command)) => self.execute(command),
                    Ok(None) => {}
                    Err(wrong) => self.print(&wrong),
                },
                None => {
                    self.poll();
                    next_poll = Deadline::after(IDLE_POLL_INTERVAL);
                }
            }
            let is_busy = self.outage.is_some()
                || !self.starting.is_empty()
                || !self.resume_at.is_empty()
                || self.narrator.expects_news()
                || self.client_report.is_pending();
            if is_busy && next_poll.remaining() > Some(BUSY_POLL_INTERVAL) {
                next_poll = Deadline::after(BUSY_POLL_INTERVAL);
            }
        }
        let is_clean = |node: &Node| matches!(node.state, State::Down { is_clean: true });
        if self.cluster.nodes.iter().all(is_clean) {
            return Ok(());
        }
        Err(CliError::NoNodeLeft { data_dir: self.cluster.planner.flags.data_dir.clone() })
    }

    /// Runs a typed command, and prints why if it is refused. The caller handles `Quit`.
    fn execute(&mut self, command: Command) {
        // The user may have pasted a `piccolo serve` command a moment ago.
        self.detect_manually_run_nodes();
        let outcome = match command {
            Command::Kill(target) => self.signal(target, Child::kill),
            Command::Stop(target) => self.terminate(target),
            Command::Restart(target) => self.restart(target),
            Command::Add => self.start(TargetProcess::Node(self.cluster.nodes.len())),
            Command::Leave(index) => self.leave(index),
            Command::Remove(index) => self.remove(index),
            Command::Pause(index, duration) => self.pause(index, duration),
            Command::Cut(index, other) => self.cut(index, other),
            Command::Heal(index) => self.heal(index),
            Command::Load(rate) => self.set_load(rate),
            Command::Help => {
                self.print(&text::help(self.cluster));
                Ok(())
            }
            Command::Quit => Ok(()),
        };
        if let Err(refusal) = outcome {
            self.print(&refusal);
        }
    }

    fn node(&self, index: usize) -> Result<&Node, String> {
        let missing = || format!("there is no {}: `help` lists the nodes", node::name(index));
        self.cluster.nodes.get(index).ok_or_else(missing)
    }

    /// The process of `target`, or `None` if it is down. Fails for a node that does not exist or
    /// was started outside `dev`.
    fn child(&mut self, target: TargetProcess) -> Result<Option<&mut Child>, String> {
        let TargetProcess::Node(index) = target else {
            return Ok(self.cluster.rest_gateway.as_mut());
        };
        if matches!(self.node(index)?.state, State::External) {
            let name = node::name(index);
            return Err(format!("{name} was started outside dev: stop it in its own terminal"));
        }
        Ok(self.cluster.nodes[index].child_mut())
    }

    /// Signals the process of `target` with `send`, and marks it as stopping. Fails if it is down.
    fn signal(&mut self, target: TargetProcess, send: fn(&mut Child)) -> Result<(), String> {
        send(self.child(target)?.ok_or_else(|| format!("{} is already down", name(target)))?);
        self.stopping.insert(target);
        if target != TargetProcess::Cerializer {
            self.narrator.begin(self.clock.elapsed());
        }
        Ok(())
    }

    /// Starts `target` if it is down; otherwise sends it SIGTERM, and starts it when it has exited.
    /// Refused if no other node stays up.
    fn restart(&mut self, target: TargetProcess) -> Result<(), String> {
        if self.child(target)?.is_none() {
            return self.start(target);
        }
        let stays = |node: &Node| {
            let other = TargetProcess::Node(node.index);
            node.is_up() && other != target && !self.stopping.contains(&other)
        };
        if !self.cluster.nodes.iter().any(stays) {
            return Err(format!(
                "{} is the last node: it would have no cluster to rejoin",
                name(target)
            ));
        }
        self.restarting.insert(target);
        // A second SIGTERM would cut the leader transfer short.
        if self.stopping.contains(&target) { Ok(()) } else { self.terminate(target) }
    }

    /// Stops `target` gracefully, and moves the clients away from it.
    fn terminate(&mut self, target: TargetProcess) -> Result<(), String> {
        self.signal(target, Child::terminate).map(|()| self.spread_load())
    }

    /// Spawns `target` without waiting for it: `poll` reports when it is ready.
    fn start(&mut self, target: TargetProcess) -> Result<(), String> {
        let started = match target {
            TargetProcess::Node(index) => self.start_node(index),
            TargetProcess::Cerializer => self.start_rest_gateway(),
        };
        let pid = started.map_err(|why| format!("cannot start {}: {why}", name(target)))?;
        self.starting.insert(target, OverdueTimer::begin());
        let line = format!("{} is starting (pid {pid})", name(target));
        match target {
            TargetProcess::Node(index) if self.cluster.cuts.isolates(index) => {
                self.announce(&format!("{line}, but it is cut off until `heal`"));
            }
            TargetProcess::Node(_) => self.announce(&line),
            TargetProcess::Cerializer => self.print(&line),
        }
        Ok(())
    }

    /// Spawns the node of that index, and returns its pid. It joins through the other nodes: only
    /// startup creates a cluster.
    fn start_node(&mut self, index: usize) -> Result<u32, String> {
        let cluster = &mut *self.cluster;
        if index >= NODES_MAX as usize {
            return Err(format!("dev runs {NODES_MAX} nodes at most"));
        }
        let ports = Ports::of_node(cluster.planner.flags.base_port, index)
            .and_then(|ports| ports.check_free().map(|()| ports))
            .map_err(|error| error.to_string())?;
        let seeds = cluster.seeds(index);
        let child = cluster.spawn_node(index, ports, &seeds).map_err(|error| error.to_string())?;
        let pid = child.pid();
        self.set_node(Node { index, ports, state: State::Child(child) });
        Ok(pid)
    }

    /// Spawns cerializer, and returns its pid.
    fn start_rest_gateway(&mut self) -> Result<u32, String> {
        let cluster = &mut *self.cluster;
        let listen = cluster.planner.rest_address().ok_or("--rest-port 0 turns REST off")?;
        check_free(listen, "rest-port").map_err(|error| error.to_string())?;
        let plan = cluster.planner.rest_gateway_plan(listen, &cluster.nodes)?;
        let child = cluster.spawn(plan).map_err(|error| error.to_string())?;
        Ok(cluster.rest_gateway.insert(child).pid())
    }

    /// Replaces the node of that index, or appends the next one.
    fn set_node(&mut self, node: Node) {
        match self.cluster.nodes.get_mut(node.index) {
            Some(old) => *old = node,
            None => self.cluster.nodes.push(node),
        }
    }

    /// Reaps the child and reports its exit. Starts it again if `restart` asked for that and some
    /// node is up.
    fn on_child_exited(&mut self, pid: u32) {
        let target = self
            .cluster
            .node_index_of_pid(pid)
            .map_or(TargetProcess::Cerializer, TargetProcess::Node);
        let Ok(Some(child)) = self.child(target) else { return };
        let exit = child.wait();
        let was_signaled = self.stopping.remove(&target);
        self.starting.remove(&target);
        let was_leaving = matches!(target, TargetProcess::Node(it) if self.leaving.contains(&it));
        match &exit {
            Ok(()) if was_leaving && !was_signaled => {
                self.print(&format!("{} has left, and has exited.", name(target)));
            }
            Ok(()) => self.print(&format!("\n{} has stopped.", name(target))),
            Err(status) => self.print(&format!("\n{} has exited ({status}).", name(target))),
        }
        match target {
            TargetProcess::Node(index) => self.on_node_exited(index, Some(exit.is_ok())),
            TargetProcess::Cerializer => self.cluster.rest_gateway = None,
        }
        if self.restarting.remove(&target) && self.cluster.nodes.iter().any(Node::is_up) {
            self.start(target).unwrap_or_else(|refusal| self.print(&refusal));
        } else if target == TargetProcess::Cerializer {
            self.print(
                "REST is down; the nodes are not affected. Type `restart rest` to start it.",
            );
        }
    }

    /// Marks the node as down. If another is up, starts timing the outage, and prints what the exit
    /// means and how to restart. `is_clean` is unknown for a node that was started outside `dev`.
    fn on_node_exited(&mut self, index: usize, is_clean: Option<bool>) {
        let was_reachable = self.cluster.is_reachable(&self.cluster.nodes[index]);
        self.cluster.set_down(index, is_clean == Some(true));
        let was_leaving = self.leaving.remove(&index);
        self.spread_load();
        let Some(survivor) = self.cluster.nodes.iter().position(Node::is_up) else { return };
        let members = self.cluster.fetch_members();
        let is_crash = !is_clean.unwrap_or_else(|| {
            member_state_of_node(members.as_deref(), index).is_some_and(MemberState::has_gone)
        });
        // A node that has left, or never joined, holds no replicas.
        let is_member = |node: &Node| {
            let state = member_state_of_node(members.as_deref(), node.index);
            members.is_none() || state.is_some_and(|state| state != MemberState::Left)
        };
        let has_left = was_leaving && !is_crash && !is_member(&self.cluster.nodes[index]);
        // The slots of a node that was paused or cut off have failed over already.
        if was_reachable && !has_left && (is_member(&self.cluster.nodes[index]) || !is_crash) {
            let cluster = &*self.cluster;
            let up = cluster.node_names_where(|node| cluster.is_reachable(node));
            let down = cluster.node_names_where(|it| !cluster.is_reachable(it) && is_member(it));
            if is_crash && !up.is_empty() {
                self.print(&text::describe_crash_effect(&up, &down, cluster.planner.flags.cache));
            }
            self.begin_outage(is_crash.then_some(index));
        }
        if self.printed_web_url_node_index == index {
            self.printed_web_url_node_index = survivor;
            let admin = self.cluster.nodes[survivor].ports.admin();
            self.print(&format!("Its web page is gone. Watch the cluster at http://{admin}/"));
        }
        if !has_left && !self.restarting.contains(&TargetProcess::Node(index)) {
            self.print(&text::how_to_restart(self.cluster, &self.cluster.nodes[index]));
        }
    }

    fn begin_outage(&mut self, crashed_node_index: Option<usize>) {
        self.outage = Some(Outage { crashed_node_index, wait: OverdueTimer::begin() });
    }

    /// Queries the nodes, and prints what has changed.
    fn poll(&mut self) {
        self.end_due_pauses();
        let members = self.detect_manually_run_nodes().unwrap_or_default();
        let views = self.cluster.probe().fetch_views(&self.cluster.admin_addresses());
        self.poll_outage(views.as_deref());
        self.narrate(&members, views.as_deref());
        self.poll_starting();
        self.poll_client_report();
    }

    /// Reports which starting processes have become ready or are overdue.
    fn poll_starting(&mut self) {
        let starting = self.starting.len();
        for (target, mut wait) in std::mem::take(&mut self.starting) {
            let (health, addresses) = match (target, self.cluster.planner.rest_address()) {
                (TargetProcess::Node(index), _) if self.cluster.nodes[index].is_paused() => {
                    self.starting.insert(target, wait);
                    continue;
                }
                (TargetProcess::Node(index), _) => {
                    let ports = self.cluster.nodes[index].ports;
                    (ports.admin(), text::format_node_addresses(ports))
                }
                (TargetProcess::Cerializer, Some(listen)) => {
                    (listen, self.cluster.planner.transport.url(listen))
                }
                (TargetProcess::Cerializer, None) => continue,
            };
            let Some(reason) = self.cluster.probe().not_ready_reason(health) else {
                self.print(&format!("{} is ready: {addresses}", name(target)));
                continue;
            };
            if wait.becomes_overdue() {
                self.print(&format!("  waiting for {}: {reason}", name(target)));
            }
            self.starting.insert(target, wait);
        }
        if self.starting.len() < starting {
            self.spread_load();
        }
    }

    /// Ends the outage, with a message, once all slots are served; says once if that takes long.
    fn poll_outage(&mut self, views: Option<&[ClusterReply]>) {
        let Some(mut outage) = self.outage.take() else { return };
        let admins = self.cluster.admin_addresses();
        if views.is_some_and(are_all_slots_served) {
            let cluster = &*self.cluster;
            let up = join_names(&cluster.node_names_where(|node| cluster.is_reachable(node)));
            let served = format!("{} slots are served by {up}.", Slot::COUNT);
            let seconds = outage.wait.since.elapsed().as_secs_f64();
            let is_absent = |index: usize| !cluster.is_reachable(&cluster.nodes[index]);
            if outage.crashed_node_index.is_some_and(is_absent) {
                self.print(&format!("Failover complete after {seconds:.1} s: all {served}"));
            } else {
                self.print(&format!("All {served}"));
            }
            return;
        }
        if let Some(admin) = admins.first()
            && outage.wait.becomes_overdue()
        {
            let status = self.cluster.planner.admin_command_line("status", *admin);
            self.print(&format!("Still waiting for all slots to be served. Details: {status}"));
        }
        self.outage = Some(outage);
    }

    /// Notices nodes that the user starts by the printed `piccolo serve` commands, and their exits.
    /// Returns the members.
    fn detect_manually_run_nodes(&mut self) -> Option<Vec<MemberStatus>> {
        for index in 0..self.cluster.nodes.len() {
            let node = &self.cluster.nodes[index];
            if matches!(node.state, State::External)
                && self.cluster.probe().has_exited(node.ports.admin())
            {
                self.starting.remove(&TargetProcess::Node(index));
                self.print(&format!("\n{} has exited.", node::name(index)));
                self.on_node_exited(index, None);
            }
        }
        let members = self.cluster.fetch_members();
        for index in 0..NODES_MAX as usize {
            let nodes = &self.cluster.nodes;
            let is_vacant = nodes.get(index).map_or(index == nodes.len(), |node| !node.is_up());
            // Only a member's port is probed: any other may belong to an unrelated program.
            let is_listed =
                member_state_of_node(members.as_deref(), index).is_some_and(|it| !it.is_silent());
            if is_vacant
                && is_listed
                && let Ok(ports) = Ports::of_node(self.cluster.planner.flags.base_port, index)
                && self.cluster.probe().is_node_with_name(ports.admin(), &node::name(index))
            {
                self.set_node(Node { index, ports, state: State::External });
                self.starting.insert(TargetProcess::Node(index), OverdueTimer::begin());
                let name = node::name(index);
                self.print(&format!(
                    "{name} was started outside dev: Ctrl-C here will not stop it"
                ));
            }
        }
        members
    }

    /// Prints a line and ignores errors: a closed output, as in `piccolo dev | head -50`, is no
    /// reason to stop the cluster.
    fn print(&mut self, line: &str) {
        writeln!(self.out, "{line}").and_then(|()| self.out.flush()).unwrap_or_default();
    }
}

fn name(target: TargetProcess) -> String {
    match target {
        TargetProcess::Node(index) => node::name(index),
        TargetProcess::Cerializer => REST_GATEWAY_PROGRAM.to_owned(),
    }
}

/// The state of the node of that index, if the cluster lists it.
fn member_state_of_node(members: Option<&[MemberStatus]>, index: usize) -> Option<MemberState> {
    let name = node::name(index);
    members?.iter().find(|member| member.name == name).map(|member| member.state)
}
