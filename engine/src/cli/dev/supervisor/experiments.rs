//! The typed commands that change the network, the members or the load. An error is a line for
//! the user.

use std::time::Duration;

use piccolo_cli::deadline::Deadline;
use piccolo_text::plural::{count_phrase, join_names};

use super::Supervisor;
use crate::cli::dev::input::TargetProcess;
use crate::cli::dev::load::{CLIENTS, KEY_PREFIX, KEYS, Load, RATE_DEFAULT};
use crate::cli::dev::node::{self, Node};
use crate::cli::dev::process::Child;

impl Supervisor<'_> {
    /// Cuts the node off from `other`, or from all nodes.
    pub(super) fn cut(&mut self, index: usize, other: Option<usize>) -> Result<(), String> {
        if self.cluster.proxy.is_none() {
            return Err("`cut` needs the proxy: start dev without --tls and --no-proxy".into());
        }
        for end in other.into_iter().chain([index]) {
            self.running_child(end)?;
        }
        let members = self.cluster.fetch_members().unwrap_or_default();
        let is_child = |name: &str| {
            self.cluster.nodes.iter().any(|node| node.pid().is_some() && node.name() == name)
        };
        let mut live = members.iter().filter(|member| !member.state.is_silent());
        if let Some(member) = live.find(|it| !is_child(&it.name) && !self.is_down(&it.name)) {
            let name = &member.name;
            return Err(format!("{name} was started outside dev, so no link can be cut: stop it"));
        }
        let name = node::name(index);
        if self.cluster.nodes.iter().filter(|node| node.is_up()).count() == 1 {
            return Err(format!("{name} is the only node: type `add` first"));
        }
        if !self.cluster.change_cuts(|cuts| cuts.cut(index, other)) {
            return Err("that cut exists already: `heal` ends it".into());
        }
        if let Some(other) = other {
            self.announce(&format!("{name} and {} cannot reach each other.", node::name(other)));
        } else {
            self.announce(&format!(
                "{name} is cut off from the other nodes, but not from clients."
            ));
            self.begin_outage(Some(index));
        }
        Ok(())
    }

    /// Stops the node's process until `heal`, or for `duration`.
    pub(super) fn pause(&mut self, index: usize, duration: Option<Duration>) -> Result<(), String> {
        let (name, is_stopping) =
            (node::name(index), self.stopping.contains(&TargetProcess::Node(index)));
        let child = self.running_child(index)?;
        if is_stopping {
            return Err(format!("{name} is stopping: wait until it has exited"));
        }
        if child.is_paused() {
            return Err(format!("{name} is paused already: `heal` resumes it"));
        }
        child.pause();
        self.resume_at.remove(&index);
        self.resume_at.extend(duration.map(|duration| (index, Deadline::after(duration))));
        let end =
            duration.map_or("until `heal`".into(), |it| format!("for {} s", it.as_secs_f64()));
        self.announce(&format!("{name} is paused (SIGSTOP) {end}."));
        self.begin_outage(Some(index));
        Ok(())
    }

    /// Ends the cuts and the pause of one node, or of all nodes.
    pub(super) fn heal(&mut self, only: Option<usize>) -> Result<(), String> {
        if let Some(index) = only {
            self.child(TargetProcess::Node(index))?;
        }
        let mut is_healed = self.cluster.change_cuts(|cuts| cuts.heal(only));
        if is_healed {
            self.announce(&only.map_or("All links work again.".into(), |index| {
                format!("The cuts of {} have ended.", node::name(index))
            }));
        }
        for index in only.map_or(0..self.cluster.nodes.len(), |index| index..index + 1) {
            is_healed |= self.resume(index);
        }
        if is_healed {
            self.spread_load();
            return Ok(());
        }
        Err("nothing to heal: `heal` ends `cut` and `pause`, and `restart N` starts a node".into())
    }

    /// Resumes the nodes whose pauses have ended.
    pub(super) fn end_due_pauses(&mut self) {
        for (index, deadline) in std::mem::take(&mut self.resume_at) {
            if deadline.remaining().is_some() {
                self.resume_at.insert(index, deadline);
            } else {
                self.resume(index);
            }
        }
    }

    /// Asks the node to migrate its slots away and exit.
    pub(super) fn leave(&mut self, index: usize) -> Result<(), String> {
        let (name, number, node) = (node::name(index), index + 1, self.node(index)?);
        if !node.is_up() {
            return Err(format!("{name} is down: type `restart {number}`, or `remove {number}`"));
        }
        if !self.cluster.is_reachable(node) {
            return Err(format!("{name} cannot hand its slots over: type `heal` first"));
        }
        let stays = |node: &Node| node.is_up() && !self.leaving.contains(&node.index);
        let others = self.cluster.node_names_where(|node| node.index != index && stays(node));
        if others.is_empty() {
            return Err("no node would be left to take the slots: type `add` first".into());
        }
        let asked = self.cluster.probe().start_leave(node.ports.admin());
        asked.map_err(|why| format!("{name} cannot leave: {why}"))?;
        self.leaving.insert(index);
        self.spread_load();
        self.announce(&format!("{name} hands its slots over, and then exits."));
        if others.len() < 3 {
            let others = join_names(&others);
            self.print(&format!("A failover needs three nodes, and only {others} will be left."));
        }
        Ok(())
    }

    /// Asks the other nodes to forget a dead member.
    pub(super) fn remove(&mut self, index: usize) -> Result<(), String> {
        let name = node::name(index);
        if self.cluster.is_reachable(self.node(index)?) {
            return Err(format!("{name} is running: type `leave {}`", index + 1));
        }
        let admins = self.cluster.admin_addresses();
        let admin = admins.first().ok_or("no node is reachable: type `heal` first")?;
        let asked = self.cluster.probe().remove_member(*admin, &name);
        asked.map_err(|why| format!("cannot remove {name}: {why}"))?;
        self.announce(&format!("The other nodes remove {name}."));
        Ok(())
    }

    /// Sets the rate of the load, where 0 stops it. Without a rate, starts or stops it.
    pub(super) fn set_load(&mut self, rate: Option<u32>) -> Result<(), String> {
        let old_rate = self.load.as_ref().map_or(0, Load::rate);
        let rate = rate.unwrap_or(if old_rate == 0 { RATE_DEFAULT } else { 0 });
        if rate == 0 && old_rate == 0 {
            return Err("no load is running: `load` starts it".into());
        }
        if self.load.is_none() {
            let tls = self.cluster.planner.transport.client_config();
            let load = tls.and_then(|tls| Load::start(tls.as_ref()));
            self.load = Some(load.map_err(|error| format!("cannot start the load: {error}"))?);
        }
        self.load.iter().for_each(|load| load.set_rate(rate));
        self.spread_load();
        if rate == 0 {
            self.print("The load has stopped.");
            self.request_client_report();
        } else {
            let requests = count_phrase(rate as usize, "request", "requests");
            self.print(&format!(
                "{CLIENTS} clients send {requests} a second, to the keys {KEY_PREFIX}0 to \
                 {KEY_PREFIX}{}. `load off` stops them.",
                KEYS - 1
            ));
        }
        Ok(())
    }

    /// Spreads the clients over the nodes that run. As with a load balancer, the clients avoid a
    /// node that starts, stops or leaves, but learn of a pause or a cut only by a failed request.
    pub(super) fn spread_load(&self) {
        let Some(load) = &self.load else { return };
        let is_serving = |node: &&Node| {
            node.is_up()
                && !self.leaving.contains(&node.index)
                && !self.stopping.contains(&TargetProcess::Node(node.index))
                && !self.starting.contains_key(&TargetProcess::Node(node.index))
        };
        let nodes = self.cluster.nodes.iter().filter(is_serving);
        load.spread_over(nodes.map(|node| (node.index, node.ports.client())).collect());
    }

    /// Returns whether the node was paused.
    fn resume(&mut self, index: usize) -> bool {
        let was_paused = self.cluster.nodes[index].child_mut().is_some_and(Child::resume);
        if was_paused {
            self.announce(&format!("{} runs again.", node::name(index)));
            self.spread_load();
        }
        was_paused
    }

    /// Whether that is the name of a node whose process has exited.
    fn is_down(&self, name: &str) -> bool {
        self.cluster.nodes.iter().any(|node| !node.is_up() && node.name() == name)
    }

    fn running_child(&mut self, index: usize) -> Result<&mut Child, String> {
        let down = || format!("{} is down: type `restart {}`", node::name(index), index + 1);
        self.child(TargetProcess::Node(index))?.ok_or_else(down)
    }
}
