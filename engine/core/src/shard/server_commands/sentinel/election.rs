//! Chooses the master that all nodes name.
//!
//! Each node adopts the greatest choice that any node has announced. A node makes a new choice only
//! if it is the master and leaves, or if a quorum reports the master as down. So a node that joins,
//! returns, or alone cannot reach the master changes nothing.
//!
//! Two nodes may choose at once, and disagree until their announcements arrive. That is safe,
//! because any node serves any key.

use std::cmp::Reverse;

use piccolo_gossip::State;

use super::view::{has_quorum, is_available, is_reachable, reaches_quorum};
use crate::shard::context::members::{Members, NodeView};
use crate::shard::env::ShardEnv;
use crate::shard::protocol::announcement::{Announcements, MasterChoice};

/// How long a node must reach a quorum but not the master to report it as down: 1 s. After a
/// partition the peers return one by one. Ticks do not count a stall of this process.
const DOWN_AFTER_TICKS: u64 = 20;

/// One node's part in choosing the master.
#[derive(Debug, Default)]
pub(crate) struct Election {
    master: MasterChoice,
    /// For how long this node has reached a quorum, but not the master.
    unreachable_ticks: u64,
}

impl Election {
    /// Advances the time. [`Self::advance`] must follow.
    pub(crate) fn tick(&mut self) {
        self.unreachable_ticks += 1;
    }

    /// Returns this node's choice, and whether this node reports that master as down.
    pub(crate) fn advance(&mut self, env: &ShardEnv, all: &Announcements) -> (MasterChoice, bool) {
        let members = &env.context.members;
        self.adopt(all.values().map(|it| it.master).max().unwrap_or_default());
        let reaches_quorum = reaches_quorum(env);
        let master = members.node(self.master.node);
        if !reaches_quorum || master.is_some_and(|node| is_reachable(env, node)) {
            self.unreachable_ticks = 0;
        }
        if reaches_quorum && self.needs_new_master(env, all) {
            // A node without an announcement may not be ready for clients.
            let is_unannounced =
                |node: &NodeView| node.id != env.context.me && !all.contains_key(&node.id);
            let available = members.nodes.iter().filter(|node| is_available(env, node));
            if let Some(node) =
                available.min_by_key(|it| (is_unannounced(it), it.state != State::Alive))
            {
                let epoch = self.master.epoch.saturating_add(1);
                let chosen_at_millis = Reverse(env.context.now.wall.0);
                self.adopt(MasterChoice { epoch, chosen_at_millis, node: node.id });
            }
        }
        (self.master, self.is_master_down(members))
    }

    fn adopt(&mut self, master: MasterChoice) {
        if master > self.master {
            *self = Self { master, unreachable_ticks: 0 };
        }
    }

    fn is_master_down(&self, members: &Members) -> bool {
        self.unreachable_ticks >= DOWN_AFTER_TICKS
            || members.is_leaving(self.master.node)
            || members.over.contains(&self.master.node)
    }

    fn needs_new_master(&self, env: &ShardEnv, all: &Announcements) -> bool {
        let (me, members) = (env.context.me, &env.context.members);
        if self.master.epoch == 0 {
            // Any peer may know a master, including one that a joining node has yet to find.
            let mut peers = members.nodes.iter().filter(|it| it.id != me && is_reachable(env, it));
            let has_joined = members.node(me).is_some_and(|it| it.state != State::Joining);
            return (has_joined || peers.clone().next().is_some())
                && peers.all(|node| all.contains_key(&node.id));
        }
        let agrees = |node: &NodeView| {
            let vote = all.get(&node.id).filter(|it| it.master == self.master && it.is_master_down);
            node.id == me || is_reachable(env, node) && vote.is_some()
        };
        // The nodes that serve a cache need not be a majority of its members.
        let is_unanimous = env.context.is_cache()
            && members.nodes.iter().filter(|it| is_reachable(env, it)).all(agrees);
        self.is_master_down(members)
            && (self.master.node == me || is_unanimous || has_quorum(members, agrees))
    }
}
