//! Keeps the releases before [`Release::OLDEST`] out: a member admits no node of such a release,
//! and a newcomer enters no cluster in which one runs.
//!
//! A node that is already in the cluster never stops for an old member. Release 0.7.0 still admits
//! one, and one can resume from its directory without admission.

use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::release::Release;

use super::Gossip;
use crate::action::Fatal;
use crate::member::Member;
use crate::protocol::message::{Body, Message, Refusal};
use crate::protocol::versions::{self, VERSION_IN_REFUSALS};

impl Gossip {
    /// Sets whether this node refuses the nodes whose feature bits are those of a release before
    /// 0.7.0. It is off at first, since another program need not set any bit.
    pub fn refuse_old_members(&mut self, are_refused: bool) {
        self.refuses_old_members = are_refused;
    }

    /// The value of [`Self::refuse_old_members`].
    pub const fn refuses_old_members(&self) -> bool {
        self.refuses_old_members
    }

    /// Refuses a newcomer that is too old, and returns whether it has.
    pub(super) fn refuse_if_old(&mut self, (to, id): (SocketAddr, NodeId), features: u64) -> bool {
        let is_refused = self.refuses_old_members && Release::is_too_old(features);
        if is_refused {
            let version = (VERSION_IN_REFUSALS, VERSION_IN_REFUSALS);
            self.refuse(to, id, Refusal::Version(versions::advertised(version, features)));
        }
        is_refused
    }

    /// Asks the roster's old members for their entries, so that this node can stop before it
    /// changes its directory. Every release answers a ping for a wrong id with its own entry.
    pub(super) fn probe_old_members(&mut self) {
        let Some(rejoin) = &self.pending_join.rejoin else { return };
        let cluster = rejoin.roster.cluster;
        let addresses: Vec<_> = rejoin.roster.old_members().map(|listed| listed.peer).collect();
        let wrong_id = self.id;
        for address in addresses {
            self.send_as_member_of(cluster, address, wrong_id, Body::Ping(0), Vec::new());
        }
    }

    /// Stops this node if the sender is an old member of its roster's cluster.
    pub(super) fn stop_for_old_sender(&mut self, message: &Message) {
        let rejoin = self.pending_join.rejoin.as_ref();
        if rejoin.is_some_and(|rejoin| rejoin.roster.cluster == message.cluster)
            && let Some(fatal) = self.old_member_among(message.sender_update().as_slice())
        {
            self.stop_with_fatal(fatal);
        }
    }

    /// Why this node must not join a cluster whose welcome lists these members, if it must not.
    pub(super) fn old_member_among(&self, members: &[Member]) -> Option<Fatal> {
        let is_old = |it: &&Member| {
            it.state.is_live() && Release::is_too_old(it.features) && !self.is_own_name(&it.name)
        };
        let old = members.iter().find(is_old).filter(|_| self.refuses_old_members)?;
        Some(Fatal::OldMember { name: old.name.clone() })
    }
}
