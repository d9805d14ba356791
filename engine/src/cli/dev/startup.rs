//! The startup of `piccolo dev`, from the port checks to the greeting. A process that exits before
//! the greeting is an error.

use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_cli::CliError;
use piccolo_cli::deadline::Deadline;
use piccolo_text::plural::count_phrase;

use super::cargo::GatewayBuildCommand;
use super::events::Event;
use super::node::{self, Node, State};
use super::plan::REST_GATEWAY_PROGRAM;
use super::ports::{Ports, check_free};
use super::probe::Probe;
use super::process::Child;
use super::{Cluster, NODES_MAX, text};

/// How long a process may stay not ready for the same reason.
const READY_TIMEOUT: Duration = Duration::from_mins(1);

/// How often a process is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Minimum interval between two "waiting for" lines.
const PROGRESS_LINE_INTERVAL: Duration = Duration::from_secs(1);

/// Why startup did not finish.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interruption {
    /// SIGINT, SIGTERM or SIGHUP arrived, which ends `dev` without an error.
    #[error("interrupted")]
    Signal,
    #[error(transparent)]
    Failed(#[from] CliError),
}

/// Starts the nodes and the REST gateway, waits until they are ready, and prints the greeting.
pub(super) fn run(cluster: &mut Cluster, out: &mut dyn Write) -> Result<(), Interruption> {
    Startup { cluster, out, next_progress_line_at: Deadline::after(PROGRESS_LINE_INTERVAL) }.run()
}

/// Brings up the local cluster, and reports what it is still waiting for.
struct Startup<'a> {
    cluster: &'a mut Cluster,
    out: &'a mut dyn Write,
    /// No "waiting for" line is printed before this deadline.
    next_progress_line_at: Deadline,
}

impl Startup<'_> {
    /// Checks the ports, starts the nodes and the REST gateway, and prints the greeting. If the
    /// gateway cannot be built or its port is taken, that is only reported.
    fn run(&mut self) -> Result<(), Interruption> {
        let ports = self.check_ports_free()?;
        // The web page and the client ports work while the gateway is being built.
        self.start_nodes(&ports)?;
        if let Some(listen) = self.cluster.planner.rest_address() {
            let is_port_free = check_free(listen, "rest-port").is_ok();
            let build_failure = if is_port_free { self.build_rest_gateway()? } else { None };
            // The nodes are useful even without REST.
            let failure = if build_failure.is_some() {
                build_failure
            } else {
                self.start_rest_gateway(listen)?
            };
            if let Some(failure) = failure {
                self.print(&format!("no REST: {failure}"))?;
            }
        }
        self.print(&text::greeting(self.cluster))
    }

    /// Returns the ports of each node to start, after checking that they are free. These are more
    /// than `--nodes` if more nodes have a directory in `--data-dir`.
    fn check_ports_free(&self) -> Result<Vec<Ports>, CliError> {
        let planner = &self.cluster.planner;
        // The other nodes would wait for one that has a data directory and is left out.
        let has_run =
            |index: &usize| planner.node_data_directory(*index).is_some_and(|path| path.is_dir());
        let known = (0..NODES_MAX as usize).take_while(has_run).count() as u16;
        let ports = Ports::of_nodes(planner.flags.base_port, planner.flags.nodes.max(known))?;
        ports.iter().try_for_each(|ports| ports.check_free())?;
        Ok(ports)
    }

    /// Under `cargo run`, builds cerializer or brings it up to date. Returns why that failed.
    fn build_rest_gateway(&mut self) -> Result<Option<String>, Interruption> {
        let Some(build) =
            GatewayBuildCommand::if_started_by_cargo_run(&self.cluster.planner.program)
        else {
            return Ok(None);
        };
        self.print("Building cerializer, which serves REST (--rest-port 0 skips this)")?;
        let failure = |why: String| {
            let line = build.shell_command_line();
            Ok(Some(format!("cerializer was not built ({why}): fix `{line}`, then `restart rest`")))
        };
        let mut cargo = match self.cluster.process_group.spawn(&mut build.command()) {
            Ok(cargo) => cargo,
            Err(error) => return failure(format!("cannot run cargo: {error}")),
        };
        loop {
            match cargo.try_wait() {
                Ok(Some(status)) if status.success() => return Ok(None),
                Ok(Some(status)) => return failure(status.to_string()),
                Err(error) => return failure(error.to_string()),
                Ok(None) => {}
            }
            if let Err(interruption) = self.sleep_unless_interrupted() {
                // Its compilers are killed with the process group.
                drop(cargo.kill().and_then(|()| cargo.wait()));
                return Err(interruption);
            }
        }
    }

    /// Starts the nodes, of which the first creates the cluster, and waits until all are ready.
    fn start_nodes(&mut self, all: &[Ports]) -> Result<(), Interruption> {
        let first = all[0];
        for (index, &ports) in all.iter().enumerate() {
            let seeds = if index == 0 { &[][..] } else { &[first.peer()] };
            let child = self.cluster.spawn_node(index, ports, seeds)?;
            self.cluster.nodes.push(Node { index, ports, state: State::Child(child) });
        }
        let page = self.cluster.planner.transport.url(first.admin());
        self.print(&format!("Watch the cluster at {page}\n"))?;
        self.print(&count_phrase(all.len(), "node is starting", "nodes are starting"))?;
        self.next_progress_line_at = Deadline::after(PROGRESS_LINE_INTERVAL);
        for (index, ports) in all.iter().enumerate() {
            // Otherwise `piccolo status` would contradict the greeting.
            let is_behind = |probe: Probe<'_>| {
                index + 1 == all.len() && probe.sees_cluster_as_not_ready(first.admin(), all.len())
            };
            self.wait_for(&node::name(index), |probe| {
                probe
                    .not_ready_reason(ports.admin())
                    .or_else(|| is_behind(probe).then(|| "replicas are being counted".to_owned()))
            })?;
        }
        Ok(())
    }

    /// Starts cerializer and waits for it. Returns why it cannot be started.
    fn start_rest_gateway(&mut self, listen: SocketAddr) -> Result<Option<String>, Interruption> {
        let plan = check_free(listen, "rest-port")
            .map_err(|taken| taken.to_string())
            .and_then(|()| self.cluster.planner.rest_gateway_plan(listen, &self.cluster.nodes));
        match plan {
            Ok(plan) => self.cluster.rest_gateway = Some(self.cluster.spawn(plan)?),
            Err(failure) => return Ok(Some(failure)),
        }
        self.next_progress_line_at = Deadline::after(PROGRESS_LINE_INTERVAL);
        self.wait_for(REST_GATEWAY_PROGRAM, |probe| probe.not_ready_reason(listen))?;
        Ok(None)
    }

    /// Waits until `not_ready` gives no reason, and shows the reason now and then. Fails if the
    /// reason stays the same for `READY_TIMEOUT`; progress changes it, so a long WAL is no error.
    fn wait_for(
        &mut self,
        name: &str,
        not_ready: impl Fn(Probe<'_>) -> Option<String>,
    ) -> Result<(), Interruption> {
        let mut deadline = Deadline::after(READY_TIMEOUT);
        let mut last_reason = None;
        while let Some(reason) = not_ready(self.cluster.probe()) {
            if self.next_progress_line_at.remaining().is_none()
                && last_reason.as_ref() != Some(&reason)
            {
                self.print(&format!("  waiting for {name}: {reason}"))?;
                self.next_progress_line_at = Deadline::after(PROGRESS_LINE_INTERVAL);
                (last_reason, deadline) = (Some(reason), Deadline::after(READY_TIMEOUT));
            } else if deadline.remaining().is_none() {
                let (node, seconds) = (name.to_owned(), READY_TIMEOUT.as_secs());
                return Err(CliError::NotReady { node, seconds, reason }.into());
            }
            self.sleep_unless_interrupted()?;
        }
        Ok(())
    }

    /// Waits a moment, unless a signal arrives or a child exits.
    fn sleep_unless_interrupted(&mut self) -> Result<(), Interruption> {
        let cluster = &mut *self.cluster;
        match cluster.events.next(POLL_INTERVAL) {
            None | Some(Event::Line(_)) => Ok(()),
            Some(Event::Signal) => Err(Interruption::Signal),
            Some(Event::Exited { pid, had_output }) => {
                let (node, child) = match cluster.node_index_of_pid(pid) {
                    Some(index) => (node::name(index), cluster.nodes[index].child_mut()),
                    None => (REST_GATEWAY_PROGRAM.to_owned(), cluster.rest_gateway.as_mut()),
                };
                let status = child.map(Child::wait).and_then(Result::err);
                let status = status.unwrap_or_else(|| "exit status: 0".to_owned());
                Err(CliError::NodeEnded { node, status, spoke: had_output }.into())
            }
        }
    }

    fn print(&mut self, line: &str) -> Result<(), Interruption> {
        let written = writeln!(self.out, "{line}").and_then(|()| self.out.flush());
        Ok(written.map_err(CliError::Output)?)
    }
}
