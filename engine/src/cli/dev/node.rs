//! A node of `piccolo dev`, which keeps its name and ports across restarts.

use super::ports::Ports;
use super::process::Child;

/// One node of the local cluster, whether it runs or not.
#[derive(Debug)]
pub(super) struct Node {
    /// Its position among the nodes, from 0; names count from 1.
    pub(super) index: usize,
    pub(super) ports: Ports,
    pub(super) state: State,
}

/// Whether a node runs, and who started it.
#[derive(Debug)]
pub(super) enum State {
    /// It runs as a child of `dev`.
    Child(Child),
    /// It runs, started by a `piccolo serve` command that the user pasted elsewhere.
    External,
    /// Its process has exited.
    Down {
        /// Whether it is known to have exited with code 0.
        is_clean: bool,
    },
}

impl Node {
    pub(super) fn name(&self) -> String {
        name(self.index)
    }

    /// Whether its process runs, as a child or outside `dev`. It need not be ready.
    pub(super) fn is_up(&self) -> bool {
        !matches!(self.state, State::Down { .. })
    }

    pub(super) fn is_paused(&self) -> bool {
        matches!(&self.state, State::Child(child) if child.is_paused())
    }

    /// `None` if the node is down or was started outside `dev`.
    pub(super) fn pid(&self) -> Option<u32> {
        if let State::Child(child) = &self.state { Some(child.pid()) } else { None }
    }

    pub(super) fn child_mut(&mut self) -> Option<&mut Child> {
        if let State::Child(child) = &mut self.state { Some(child) } else { None }
    }
}

/// The name of the node of that index.
pub(super) fn name(index: usize) -> String {
    format!("node-{}", index + 1)
}
