//! Decides which datagrams are encrypted, and detects the nodes that cannot decrypt.

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use super::{Gossip, LifecyclePhase};
use crate::member::State;
use crate::protocol::auth::Protection;
use crate::protocol::envelope;
use crate::protocol::message::Message;

impl Gossip {
    /// How to protect a datagram for the node `to_id`, or for any node, at the address `to`.
    pub(super) fn protection_for(&self, to: SocketAddr, to_id: NodeId) -> Protection {
        if !self.authenticator.can_encrypt() || self.table.has_live_member_without_encryption() {
            return Protection::Signed;
        }
        match self.table.with_id(to_id) {
            Some(member) if member.state < State::Suspect => Protection::Encrypted,
            // A silent member may have restarted with another version.
            _ => match self.older_nodes.tag(to) {
                tag if self.older_nodes.contains(tag) => Protection::Signed,
                tag => Protection::Envelope { tag },
            },
        }
    }

    /// Records what an authentic message reveals about the version of its sender.
    pub(super) fn detect_older_node(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
        was_encrypted: bool,
    ) {
        if was_encrypted || !self.authenticator.can_encrypt() {
            self.older_nodes.remove(from);
        } else if let Some(tag) = envelope::tag_of(message.to) {
            self.older_nodes.insert(now, tag);
        } else if self.table.with_id(message.from).is_none_or(|member| !member.can_decrypt()) {
            self.older_nodes.insert(now, self.older_nodes.tag(from));
        }
    }

    /// Handles an older node's challenge to an envelope. A starting node resends at once, because
    /// it waits only `create_wait` for an existing cluster.
    pub(super) fn repeat_first_contact(&mut self, now: Moment, tag: u64, id: NodeId) {
        let mut addresses = self.join_addresses().into_iter();
        let Some(to) = addresses.find(|to| self.older_nodes.tag(*to) == tag) else { return };
        match self.phase {
            LifecyclePhase::Creating { .. } => self.ping(now, to, id),
            LifecyclePhase::Seeking { .. } => self.send_join(to, id, ClusterId::NONE),
            LifecyclePhase::Member | LifecyclePhase::Stopped => {}
        }
    }
}
