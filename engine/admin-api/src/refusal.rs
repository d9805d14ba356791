//! Nodes that are refused their names because of their data directories.

use serde::{Deserialize, Serialize};

use crate::verdict::{Finding, Grade, Verdict, first_few};

/// A node that does not get the name of a durable voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedNode {
    /// The name that it asks for.
    pub name: String,
    /// Its peer address; `None` if it is the node that replies.
    pub peer: Option<String>,
    /// Why it is refused, and what to do.
    pub text: String,
}

impl RefusedNode {
    /// A refusal with these fields.
    pub const fn new(name: String, peer: Option<String>, text: String) -> Self {
        Self { name, peer, text }
    }
}

impl Verdict {
    /// Adds a finding for each refused node. If that is the graded node and it serves nothing, the
    /// other findings are dropped: their advice is meant for a member.
    #[must_use]
    pub fn with_refused_nodes(mut self, nodes: &[RefusedNode]) -> Self {
        let finding = |state, node: &RefusedNode| Finding { state, text: node.text.clone() };
        if self.state == Grade::Down
            && let Some(own) = nodes.iter().find(|node| node.peer.is_none())
        {
            self.findings = vec![finding(Grade::Down, own)];
        } else if !nodes.is_empty() {
            let at = self.findings.partition_point(|finding| finding.state == Grade::Down);
            let findings = nodes.iter().map(|node| finding(Grade::Degraded, node));
            self.findings.splice(at..at, first_few(findings, "are refused their names"));
            self.state = self.state.max(Grade::Degraded);
        }
        self
    }
}
