//! Which nodes this node recommends to clients.

use piccolo_gossip::State;
use piccolo_schema::ids::NodeId;

use crate::quorum::{Tie, is_quorum};
use crate::shard::context::members::{Members, NodeView};
use crate::shard::env::ShardEnv;

/// The members, as a Sentinel reports them.
pub(super) struct SentinelView<'a> {
    me: NodeId,
    /// The members that are reachable and not leaving, sorted by name.
    pub(super) available: Vec<&'a NodeView>,
    /// The node that clients should use. `None` without a quorum.
    pub(super) master: Option<&'a NodeView>,
    /// The size of a majority of the members.
    pub(super) quorum: usize,
}

impl<'a> SentinelView<'a> {
    pub(super) fn new(env: &'a ShardEnv) -> Self {
        let (me, members) = (env.context.me, &*env.context.members);
        // A lease expires seconds before gossip declares a node dead.
        let is_reachable =
            |node: &NodeView| node.state.is_live() && !env.peers.liveness.is_silent(node.id);
        let is_available = |node: &&NodeView| is_reachable(node) && node.state != State::Leaving;
        let available: Vec<_> = members.nodes.iter().filter(is_available).collect();
        let master = available.iter().copied().find(|node| node.id == me);
        let master = master.or_else(|| replacement(members.node(me), &available));
        let master = master.filter(|_| has_quorum(members, is_reachable));
        Self { me, available, master, quorum: members.nodes.len() / 2 + 1 }
    }

    /// The available nodes except this one.
    pub(super) fn other_nodes(&self) -> impl Iterator<Item = &'a NodeView> {
        self.available.iter().copied().filter(|node| node.id != self.me)
    }
}

/// The node for the clients of a leaving node: the next by name, so that the choice is stable and
/// differs between leaving nodes. A joining or suspect node is the last resort.
fn replacement<'a>(leaving: Option<&NodeView>, available: &[&'a NodeView]) -> Option<&'a NodeView> {
    let comes_before = |node: &NodeView| leaving.is_some_and(|leaving| node.name < leaving.name);
    available.iter().copied().min_by_key(|node| (node.state != State::Alive, comes_before(node)))
}

/// Whether this node reaches a quorum now. [`Members::majority`] alone is too slow for clients: it
/// waits for gossip when a quorum is lost, and for another 10 s when it returns.
fn has_quorum(members: &Members, is_reachable: impl Fn(&NodeView) -> bool) -> bool {
    // Only a majority may stop counting the nodes that are gone, or win a tie.
    let is_counted = |node: &&NodeView| !members.majority || !members.gone.contains(&node.id);
    let tie = if members.majority { Tie::WonByLowestName } else { Tie::Lost };
    is_quorum(members.nodes.iter().filter(is_counted).map(is_reachable), tie)
}
