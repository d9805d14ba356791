//! The client's routing table: the leader of each slot.

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::kv::{Node, Topology};

/// Marks a slot without a known leader.
const NO_LEADER: u16 = u16::MAX;

/// The leader of each slot, as last reported by a node. A stale entry only costs a hop, because a
/// node forwards requests for slots that it does not lead.
///
/// ```
/// use piccolo_client::Ring;
/// use piccolo_schema::kv::{Node, Range, Topology};
///
/// let mut ring = Ring::default();
/// assert_eq!(ring.owner(b"key"), None);
/// let node = Node { client: "127.0.0.1:7379".into(), ..Node::default() };
/// let leaders = vec![Range { first: 0, last: 16383, node: 0 }];
/// ring.learn(&Topology { nodes: vec![node], leaders });
/// assert_eq!(ring.owner(b"key").unwrap().client, "127.0.0.1:7379");
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ring {
    nodes: Vec<Node>,
    /// For each slot, the index of its leader in `nodes`.
    leader_index_by_slot: Box<[u16]>,
}

impl Default for Ring {
    fn default() -> Self {
        Self {
            nodes: Vec::new(),
            leader_index_by_slot: vec![NO_LEADER; usize::from(Slot::COUNT)].into(),
        }
    }
}

impl Ring {
    /// Replaces the table with a topology from a node.
    pub fn learn(&mut self, topology: &Topology) {
        self.nodes.clone_from(&topology.nodes);
        self.leader_index_by_slot.fill(NO_LEADER);
        for range in &topology.leaders {
            let slots = self
                .leader_index_by_slot
                .get_mut(usize::from(range.first)..=usize::from(range.last));
            if let Some(slots) = slots.filter(|_| usize::from(range.node) < topology.nodes.len()) {
                slots.fill(range.node);
            }
        }
    }

    /// Every node known.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The node that leads the slot of `key` in databases 0 to 15.
    pub fn owner(&self, key: &[u8]) -> Option<&Node> {
        self.nodes.get(self.owner_at(slot_of(key))?)
    }

    /// The index of the leader of `slot` in [`Self::nodes`].
    pub fn owner_at(&self, slot: Slot) -> Option<usize> {
        let node_index = self.leader_index_by_slot[slot.index()];
        (node_index != NO_LEADER).then_some(usize::from(node_index))
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::kv::Range;

    use super::*;

    #[test]
    fn the_last_topology_determines_the_slot_leaders() {
        let node = |name: &str| Node { name: name.into(), ..Node::default() };
        let mut ring = Ring::default();
        let first = Range { first: 0, last: 9999, node: 0 };
        let rest = Range { first: 12_000, last: 16_383, node: 1 };
        ring.learn(&Topology { nodes: vec![node("a"), node("b")], leaders: vec![first, rest] });
        let name = |ring: &Ring, slot| {
            Some(ring.nodes()[ring.owner_at(Slot::new(slot).unwrap())?].name.clone())
        };
        assert_eq!(name(&ring, 9999).as_deref(), Some("a"));
        assert_eq!(name(&ring, 10_000), None);
        // From CLUSTER KEYSLOT of a Redis Cluster: 12182.
        assert_eq!(ring.owner(b"foo").unwrap().name, "b");
        ring.learn(&Topology { nodes: vec![node("c")], leaders: vec![rest] });
        assert_eq!(name(&ring, 12_182), None);
    }
}
