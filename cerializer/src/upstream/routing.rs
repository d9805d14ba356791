//! The routing table: the known nodes, and the leader of each slot in the last topology.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use piccolo_client::Ring;
use piccolo_schema::ids::Slot;
use piccolo_schema::kv::{self, Topology};

use super::channel::Endpoint;
use super::connector::Connector;
use super::node::Node;

/// The topology's state of a member that does not answer the other members.
const DEAD_STATE: &str = "dead";

/// Chooses the node for a request, from the last topology that the cluster reported.
#[derive(Debug)]
pub(super) struct RoutingTable {
    /// The configured addresses through which the cluster is first reached.
    seeds: Vec<String>,
    /// The settings for a new node, except for the address.
    endpoint_template: Endpoint,
    connector: Rc<Connector>,
    /// The members and the leader of each slot, from the last topology.
    ring: Ring,
    /// The connections to each of the ring's nodes, in its order; `None` for a dead node.
    live_nodes_by_ring_index: Vec<Option<Rc<Node>>>,
    /// Members and seeds, by address.
    nodes_by_address: BTreeMap<String, Rc<Node>>,
    /// Round-robin counter for requests without a known leader.
    round_robin_counter: Cell<usize>,
}

impl RoutingTable {
    /// A table that knows only the seeds.
    pub(super) fn new(
        seeds: Vec<String>,
        endpoint_template: Endpoint,
        connector: Rc<Connector>,
    ) -> Self {
        let mut table = Self {
            seeds,
            endpoint_template,
            connector,
            ring: Ring::default(),
            live_nodes_by_ring_index: Vec::new(),
            nodes_by_address: BTreeMap::new(),
            round_robin_counter: Cell::new(0),
        };
        table.apply_topology(&Topology::default());
        table
    }

    /// A table with the same seeds and settings, and connections of its own.
    pub(super) fn for_connector(&self, connector: Rc<Connector>) -> Self {
        Self::new(self.seeds.clone(), self.endpoint_template.clone(), connector)
    }

    /// Closes all connections, and knows only the seeds again.
    pub(super) fn reset(&mut self) {
        self.nodes().for_each(|node| node.disconnect());
        self.apply_topology(&Topology::default());
    }

    pub(super) fn has_topology(&self) -> bool {
        !self.ring.nodes().is_empty()
    }

    /// Members and seeds, ordered by address.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Rc<Node>> {
        self.nodes_by_address.values()
    }

    /// The members, each with the number of slots that it leads.
    pub(super) fn members(&self) -> Vec<(kv::Node, usize)> {
        let mut slots = vec![0; self.ring.nodes().len()];
        for slot in Slot::all() {
            if let Some(count) = self.ring.owner_at(slot).and_then(|index| slots.get_mut(index)) {
                *count += 1;
            }
        }
        self.ring.nodes().iter().cloned().zip(slots).collect()
    }

    /// Whether the cluster reports `node` as dead.
    pub(super) fn is_dead(&self, node: &Node) -> bool {
        let members = self.ring.nodes();
        members.iter().any(|member| member.client == node.address() && member.state == DEAD_STATE)
    }

    /// The leader of `slot`, unless the cluster reports it as dead.
    #[inline]
    pub(super) fn leader(&self, slot: Slot) -> Option<Rc<Node>> {
        self.live_nodes_by_ring_index.get(self.ring.owner_at(slot)?)?.clone()
    }

    /// The first seed, unless it is known to hang.
    pub(super) fn first_seed(&self) -> Option<Rc<Node>> {
        let node = self.nodes_by_address.get(self.seeds.first()?)?;
        (!node.has_stalled_connections() && !self.is_dead(node)).then(|| Rc::clone(node))
    }

    /// Picks an untried node round-robin, a connected one if possible. If all nodes were tried,
    /// returns the first of `tried`.
    pub(super) fn pick_untried_node(&self, tried: &[Rc<Node>]) -> Rc<Node> {
        let nodes = || self.nodes().filter(|node| !is_among(node, tried));
        let cursor = self.round_robin_counter.get();
        self.round_robin_counter.set(cursor.wrapping_add(1));
        let open = nodes().filter(|node| node.is_open()).count();
        let found = if open > 0 {
            nodes().filter(|node| node.is_open()).nth(cursor % open)
        } else {
            nodes().nth(cursor % nodes().count().max(1))
        };
        Rc::clone(found.or(tried.first()).expect("the configuration has at least one node"))
    }

    /// Applies a topology. Nodes that are no longer in it are retired, except seeds.
    pub(super) fn apply_topology(&mut self, topology: &Topology) {
        if self.ring.nodes() == topology.nodes && !self.live_nodes_by_ring_index.is_empty() {
            self.ring.learn(topology);
            return;
        }
        self.ring.learn(topology);
        let mut before = std::mem::take(&mut self.nodes_by_address);
        let addresses: Vec<&String> = topology.nodes.iter().map(|node| &node.client).collect();
        for address in addresses.iter().copied().chain(&self.seeds) {
            let node = before.remove(address);
            let node = node.or_else(|| self.nodes_by_address.get(address).cloned());
            let node = node.unwrap_or_else(|| {
                let endpoint =
                    Endpoint { address: address.clone(), ..self.endpoint_template.clone() };
                Node::new(endpoint, Rc::clone(&self.connector))
            });
            self.nodes_by_address.insert(address.clone(), node);
        }
        let leader = |node: &kv::Node| {
            self.nodes_by_address.get(&node.client).filter(|_| node.state != DEAD_STATE).cloned()
        };
        self.live_nodes_by_ring_index = topology.nodes.iter().map(leader).collect();
        for node in before.values() {
            if self.connector.session.is_none() {
                tracing::info!("{} is no longer a member", node.address());
            }
            node.retire();
        }
    }
}

pub(super) fn is_among(node: &Rc<Node>, nodes: &[Rc<Node>]) -> bool {
    nodes.iter().any(|other| Rc::ptr_eq(other, node))
}
