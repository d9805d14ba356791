//! The hosts by which RESP replies name the members. Clients check certificates against them.

use super::Context;
use super::members::NodeView;
use crate::shard::protocol::announcement::Endpoints;

impl Context {
    /// `None` until the node has sent an announcement.
    pub(crate) fn endpoints(&self, node: &NodeView) -> Option<&Endpoints> {
        if node.id == self.me {
            return Some(&self.settings.endpoints);
        }
        Some(&self.announcements.get(&node.id)?.endpoints)
    }

    /// The host name of a node's client port, or else its IP address.
    pub(crate) fn client_host(&self, node: &NodeView) -> String {
        let name = self.endpoints(node).and_then(|it| it.client_host.clone());
        name.unwrap_or_else(|| node.client.ip().to_string())
    }

    pub(crate) fn cluster_host_name(&self, node: &NodeView) -> Option<&str> {
        self.endpoints(node)?.cluster_host.as_deref()
    }

    /// The host name of a node's cluster port, or else its IP address.
    pub(crate) fn cluster_host(&self, node: &NodeView) -> String {
        let name = self.cluster_host_name(node);
        name.map_or_else(|| node.cluster_client.ip().to_string(), str::to_owned)
    }

    /// Formats the address of a node's cluster port as Redis does. Clients split it at the last
    /// colon and use the first part verbatim as the host, so IPv6 has no brackets.
    pub(crate) fn cluster_address(&self, node: &NodeView) -> String {
        format!("{}:{}", self.cluster_host(node), node.cluster_client.port())
    }
}
