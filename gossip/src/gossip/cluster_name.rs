//! Cluster names: nodes with different names refuse each other.
//!
//! A node without a name uses that of a live member, so that it does not connect two names. It
//! passes the name on together with that member's id. So the name ends with the last process that
//! was started with it, and the cluster can then get another.

use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;

use super::Gossip;
use crate::member::{Member, State};
use crate::protocol::credentials::ClusterName;
use crate::protocol::message::{Body, Message};

impl Gossip {
    /// Sets this node's cluster name, which must pass [`check_name`](crate::check_name). Call this
    /// before any input.
    pub fn set_cluster_name(&mut self, name: &str) {
        self.cluster_names.own = Some(name.to_owned());
    }

    /// This node's cluster name, or else that of a live member.
    pub fn cluster_name(&self) -> Option<&str> {
        self.named_members().next().map(|(_, name)| name)
    }

    /// This node if it has a cluster name, and then the live members that are known to have another
    /// one. Before this node has a cluster, the bootstrap nodes count as its members.
    pub fn named_members(&self) -> impl Iterator<Item = (&Member, &str)> {
        let own = self.cluster_names.own.iter().map(|name| (self.me(), name.as_str()));
        let others = self.cluster_names.others.iter();
        own.chain(others.filter_map(|(id, name)| Some((self.live_peer(*id)?, name.as_str()))))
    }

    pub(super) fn cluster_name_to_send(&self) -> Option<ClusterName> {
        let (member, name) = self.named_members().next()?;
        Some(ClusterName { text: name.to_owned(), named_by: member.id })
    }

    /// The sender's cluster name and this node's, if the message must be refused for them.
    pub(super) fn conflicting_names(&self, message: &Message) -> Option<(String, String)> {
        let theirs = message.credentials.name.as_ref()?;
        // A node without a name of its own matches any, unless it already has another cluster.
        if theirs.named_by != message.from && !self.is_from_other_cluster(message) {
            return None;
        }
        if self.cluster_names.own.is_none() && !self.cluster.is_some() && message.cluster.is_some()
        {
            return None;
        }
        // It was admitted in a race, and may have the only replica of a slot.
        let serves = |member: &Member| member.said != State::Joining;
        if message.cluster == self.cluster && self.live_peer(message.from).is_some_and(serves) {
            return None;
        }
        // The sender's own earlier instance does not count.
        let is_other = |it: &Member| it.id == self.id || it.name != message.from_name;
        let (_, ours) = self.named_members().find(|(member, _)| is_other(member))?;
        (ours != theirs.text).then(|| (theirs.text.clone(), ours.to_owned()))
    }

    /// Records the cluster name in an accepted message.
    pub(super) fn learn_cluster_name(&mut self, ClusterName { text, named_by }: ClusterName) {
        let is_known = self.cluster_names.own.as_ref() == Some(&text)
            || self.cluster_names.others.contains_key(&named_by);
        if !is_known && named_by != self.id && self.live_peer(named_by).is_some() {
            let mut others = std::mem::take(&mut self.cluster_names.others);
            others.retain(|id, _| self.live_peer(*id).is_some());
            others.insert(named_by, text);
            self.cluster_names.others = others;
        }
    }

    /// A member that has not learned the name yet admits any. So its newcomer contacts a few other
    /// members at once, which refuse a wrong name before the newcomer serves.
    pub(super) fn members_to_show_name(&self, message: &Message) -> Vec<(SocketAddr, NodeId)> {
        let is_unchecked =
            matches!(message.body, Body::Welcome(_)) && message.credentials.name.is_none();
        if !is_unchecked || self.cluster_names.own.is_none() {
            return Vec::new();
        }
        let others = message.updates.iter().filter(|it| it.id != self.id && it.id != message.from);
        let live = others.filter(|it| it.state.is_live());
        live.take(self.config.gossip_fanout).map(|it| (it.peer, it.id)).collect()
    }

    fn live_peer(&self, id: NodeId) -> Option<&Member> {
        if self.cluster.is_some() {
            self.table.with_id(id).filter(|member| member.state.is_live())
        } else {
            self.bootstrap.member(id)
        }
    }
}
