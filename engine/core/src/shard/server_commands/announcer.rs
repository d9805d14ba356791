//! Exchanges [announcements](crate::shard::protocol::announcement) with the other nodes.
//!
//! The first shard sends its node's announcement when that changes, and again after a link was
//! lost. A cluster without changes sends none.

use std::collections::BTreeSet;
use std::sync::Arc;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::ids::NodeId;

use super::sentinel::Election;
use crate::shard::context::members::Members;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::protocol::announcement::{Announcement, Announcements};
use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::forwarding::direct::send_unanswered;
use crate::shard::slots::Slots;

/// The most announcements of nodes that are no members. A link can be faster than gossip.
const NON_MEMBERS_MAX: usize = 1024;

/// Does nothing except in a node's first shard.
#[derive(Debug, Default)]
pub(crate) struct Announcer {
    announcements: Announcements,
    election: Election,
    /// The peers to which this node's current announcement was sent.
    notified_nodes: BTreeSet<NodeId>,
}

impl Announcer {
    pub(super) fn receive(&mut self, from: NodeId, announcement: Announcement, members: &Members) {
        if self.announcements.len() >= members.nodes.len() + NON_MEMBERS_MAX {
            self.announcements.retain(|node, _| members.node(*node).is_some());
        }
        if self.announcements.get(&from).is_none_or(|known| known.seq < announcement.seq) {
            self.announcements.insert(from, announcement);
        }
    }

    pub(crate) fn on_link_lost(&mut self, node: NodeId) {
        self.notified_nodes.remove(&node);
    }

    /// Updates this node's announcement, and passes any changes to all of its shards.
    pub(super) fn update(&mut self, env: &mut ShardEnv) {
        let (me, members) = (env.context.me, &env.context.members);
        if env.context.index > 0 || members.node(me).is_none() {
            return;
        }
        let (master, is_master_down) = self.election.advance(env, &self.announcements);
        self.announcements.retain(|node, _| *node == me || !members.over.contains(node));
        let own = self.announcements.entry(me).or_insert_with(|| Announcement {
            endpoints: env.context.settings.endpoints.clone(),
            ..Announcement::default()
        });
        if (own.master, own.is_master_down) != (master, is_master_down) {
            (own.seq, own.master, own.is_master_down) = (own.seq + 1, master, is_master_down);
            self.notified_nodes.clear();
        }
        if *env.context.announcements != self.announcements {
            env.context.announcements = Arc::new(self.announcements.clone());
            env.mesh.broadcast(&ShardRequest::SetAnnouncements(env.context.announcements.clone()));
        }
    }

    /// Checks the master, and sends this node's announcement to the peers that lack it.
    pub(crate) fn tick(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        self.election.tick();
        self.update(env);
        let Some(own) = self.announcements.get(&env.context.me) else { return };
        let peers = &env.peers;
        self.notified_nodes.retain(|node| peers.contains(*node));
        let due = peers.ids().filter(|node| !self.notified_nodes.contains(node));
        let due = due.filter(|node| peers.is_linked(*node));
        for node in due.collect::<Vec<_>>() {
            let body = Direct::Announce { announcement: own.clone() }.encode();
            send_unanswered(slots, env, ShardAddress { node, shard: 0 }, &body);
            self.notified_nodes.insert(node);
        }
    }
}
