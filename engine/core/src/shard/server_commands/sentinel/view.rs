//! Which nodes this node recommends to clients.

use piccolo_gossip::State;

use crate::quorum::{Tie, is_quorum};
use crate::shard::context::Context;
use crate::shard::context::members::{Members, NodeView};
use crate::shard::env::ShardEnv;

/// The members, as a Sentinel reports them.
pub(super) struct SentinelView<'a> {
    pub(super) context: &'a Context,
    /// The members that are reachable and not leaving, sorted by name.
    available: Vec<&'a NodeView>,
    /// This node reaches a quorum, and some node is available.
    pub(super) is_usable: bool,
    /// The node that clients should use. `None` without a quorum.
    pub(super) master: Option<&'a NodeView>,
    /// The master may be gone, although it has no successor yet.
    pub(super) is_master_disconnected: bool,
    /// The size of a majority of the members.
    pub(super) quorum: usize,
    pub(super) is_at_sentinel_port: bool,
}

impl<'a> SentinelView<'a> {
    pub(super) fn new(env: &'a ShardEnv, is_at_sentinel_port: bool) -> Self {
        let (me, members) = (env.context.me, &*env.context.members);
        let available: Vec<_> = members.nodes.iter().filter(|it| is_available(env, it)).collect();
        let is_usable = !available.is_empty() && reaches_quorum(env);
        let chosen = env.context.announcements.get(&me).and_then(|it| members.node(it.master.node));
        // Clients would take a change from the IP address to the host name for a failover.
        let chosen = chosen.filter(|node| env.context.endpoints(node).is_some());
        let only_node = members.nodes.first().filter(|_| members.nodes.len() == 1);
        let master = chosen.or(only_node).filter(|_| is_usable);
        // A crash closes the links at once, a second before the lease expires.
        let is_linked = |node: &NodeView| node.id == me || env.peers.is_linked(node.id);
        Self {
            context: &env.context,
            available,
            is_usable,
            master,
            is_master_disconnected: !master
                .is_some_and(|it| is_linked(it) && is_available(env, it)),
            quorum: members.nodes.len() / 2 + 1,
            is_at_sentinel_port,
        }
    }

    /// The other available nodes that have the client's kind of port, each with that port.
    pub(super) fn other_nodes(&self) -> impl Iterator<Item = (&'a NodeView, u16)> {
        let others = self.available.iter().copied().filter(|node| node.id != self.context.me);
        others.filter_map(|node| {
            if self.is_at_sentinel_port {
                Some((node, self.context.endpoints(node)?.sentinel_port?.get()))
            } else {
                Some((node, node.client.port()))
            }
        })
    }
}

/// A lease expires seconds before gossip declares a node dead.
pub(super) fn is_reachable(env: &ShardEnv, node: &NodeView) -> bool {
    node.state.is_live() && !env.peers.liveness.is_silent(node.id)
}

pub(super) fn is_available(env: &ShardEnv, node: &NodeView) -> bool {
    is_reachable(env, node) && node.state != State::Leaving
}

/// Whether this node may serve clients. For a cache node, its lease suffices.
pub(super) fn reaches_quorum(env: &ShardEnv) -> bool {
    env.context.has_cache_lease()
        || has_quorum(&env.context.members, |node| is_reachable(env, node))
}

/// Whether this node reaches a quorum now. [`Members::majority`] alone is too slow for clients: it
/// waits for gossip when a quorum is lost, and for another 10 s when it returns.
pub(super) fn has_quorum(members: &Members, is_reachable: impl Fn(&NodeView) -> bool) -> bool {
    // Only a majority may stop counting the nodes that are gone, or win a tie.
    let is_counted = |node: &&NodeView| !members.majority || !members.gone.contains(&node.id);
    let tie = if members.majority { Tie::WonByLowestName } else { Tie::Lost };
    is_quorum(members.nodes.iter().filter(is_counted).map(is_reachable), tie)
}
