//! Refusals for another [cluster name](super::cluster_name) or other
//! [passwords](super::passwords). Every message passes here before it is dispatched.
//!
//! A refusal stops only a node that does not serve yet, and only if it comes from a member that
//! does. So of nodes that start together, none can stop the others by being the first.

use std::net::SocketAddr;

use piccolo_schema::features::KEPT_DIRECTORY;
use piccolo_schema::ids::ClusterId;
use piccolo_schema::time::Moment;

use super::{Gossip, LifecyclePhase};
use crate::action::Event;
use crate::member::State;
use crate::mismatch::{Mismatch, Refused};
use crate::protocol::credentials::Credentials;
use crate::protocol::message::{Body, Message, Refusal};
use crate::protocol::reject::Reject;

/// For how many `join_retry` a refused newcomer waits for its other seeds. The address that refuses
/// it may have passed to another cluster.
const REFUSED_JOIN_RETRIES: u32 = 3;

impl Gossip {
    /// Set if gossip has stopped because its cluster name or its passwords were refused. The
    /// process should exit with code 2.
    pub fn refused(&self) -> Option<&Refused> {
        self.refused.as_ref()
    }

    /// Dispatches a message, unless it is a refusal for a mismatch or must get one.
    pub(super) fn dispatch_unless_mismatched(
        &mut self,
        now: Moment,
        from: SocketAddr,
        mut message: Message,
    ) -> Result<(), Reject> {
        if self.phase == LifecyclePhase::Stopped {
            return self.dispatch(now, from, message);
        }
        if let Body::Refuse(
            Refusal::ClusterName { is_serving, .. } | Refusal::Password { is_serving },
        ) = message.body
        {
            return self.handle_mismatch_refusal(now, from, &message, is_serving);
        }
        self.refuse_mismatch(from, &message)?;
        self.check_not_excluded(now, &message)?;
        let follow_up = self.members_to_show_name(&message);
        let Credentials { name, proofs, .. } = std::mem::take(&mut message.credentials);
        let (sender, is_from_member) = (message.from, message.cluster == self.cluster);
        self.dispatch(now, from, message)?;
        if let Some(name) = name {
            self.learn_cluster_name(name);
        }
        if let Some(proofs) = proofs.filter(|_| is_from_member) {
            self.compare_passwords(sender, &proofs);
        }
        for (to, id) in follow_up {
            self.send_introduction(to, id);
        }
        Ok(())
    }

    /// Whether the sender and this node are both members, but of different clusters.
    pub(super) fn is_from_other_cluster(&self, message: &Message) -> bool {
        self.cluster.is_some() && message.cluster.is_some() && message.cluster != self.cluster
    }

    fn refuse_mismatch(&mut self, from: SocketAddr, message: &Message) -> Result<(), Reject> {
        let is_serving = self.cluster.is_some() && self.me().said != State::Joining;
        let (refusal, mismatch) = if let Some((theirs, ours)) = self.conflicting_names(message) {
            let refusal = Refusal::ClusterName { name: ours.clone(), is_serving };
            (refusal, Mismatch::ClusterName { theirs, ours })
        } else if self.is_join_with_other_passwords(message) {
            (Refusal::Password { is_serving }, Mismatch::Password)
        } else {
            return Ok(());
        };
        let cluster = self.own_or_roster_cluster();
        self.send_as_member_of(cluster, from, message.from, Body::Refuse(refusal), Vec::new());
        Err(self.reject_mismatch(from, message, mismatch))
    }

    /// The caller logs a mismatch, which is needless if another cluster has only reused an address.
    fn reject_mismatch(&mut self, by: SocketAddr, message: &Message, mismatch: Mismatch) -> Reject {
        let cluster = message.cluster;
        if self.is_from_other_cluster(message) {
            if self.seeds.contains(&by) {
                self.emit(Event::ForeignSeed { cluster, by });
            } else if self.table.get(&message.from_name).is_none()
                && !message.updates.iter().any(|update| self.is_own_name(&update.name))
            {
                return Reject::ForeignCluster { cluster };
            }
        }
        Reject::Mismatch(mismatch)
    }

    /// Keeps a newcomer out of a cluster that has refused it, although some member would admit it.
    /// Members may differ in their passwords, so one that has compared them overrules the others.
    fn check_not_excluded(&mut self, now: Moment, message: &Message) -> Result<(), Reject> {
        let (cluster, refusals) = (message.cluster, &mut self.pending_join.refusals);
        if !self.cluster.is_some() && matches!(message.body, Body::MembershipClaim(_)) {
            refusals.accepts_passwords = cluster;
        }
        if refusals.excludes(now, cluster) {
            Err(Reject::ForeignCluster { cluster })
        } else {
            Ok(())
        }
    }

    fn handle_mismatch_refusal(
        &mut self,
        now: Moment,
        by: SocketAddr,
        message: &Message,
        is_serving: bool,
    ) -> Result<(), Reject> {
        let mismatch = match (&message.body, self.cluster_name()) {
            _ if message.to != self.id => return Err(Reject::NotForUs { to: message.to }),
            (Body::Refuse(Refusal::ClusterName { name, .. }), Some(ours)) if name != ours => {
                Mismatch::ClusterName { theirs: name.clone(), ours: ours.to_owned() }
            }
            // A node that resumes with keys has also sent a signed join, which may be accepted.
            (Body::Refuse(Refusal::Password { .. }), _)
                if !self.cluster.is_some() && (self.is_new() || !self.authenticator.has_keys()) =>
            {
                Mismatch::Password
            }
            _ => return Err(Reject::Unsolicited { from: by }),
        };
        let (refused, cluster) = (Refused { by, mismatch }, message.cluster);
        let was_contacted =
            self.join_addresses().contains(&by) || self.table.iter().any(|it| it.peer == by);
        let own_cluster = self.own_or_roster_cluster();
        if was_contacted && cluster.is_some() {
            if !own_cluster.is_some() {
                return self.handle_refused_join(now, message, refused, is_serving);
            }
            if cluster == own_cluster && is_serving && self.me().said == State::Joining {
                self.stop_refused(now, refused);
                return Ok(());
            }
        }
        Err(self.reject_mismatch(by, message, refused.mismatch))
    }

    /// Handles the refusal of a node that has neither a cluster nor a roster.
    pub(super) fn handle_refused_join(
        &mut self,
        now: Moment,
        message: &Message,
        refused: Refused,
        is_serving: bool,
    ) -> Result<(), Reject> {
        if matches!(self.phase, LifecyclePhase::Creating { .. }) {
            self.stop(Event::CreateRefused { by: refused.by });
            return Ok(());
        }
        let (cluster, ttl) = (message.cluster, self.config.founder_silence);
        let duration = self.pending_join.refusals.record(now, &refused, cluster, is_serving, ttl);
        if !is_serving || !self.pending_join.refusals.excludes(now, cluster) {
            return Err(Reject::Mismatch(refused.mismatch));
        }
        match self.pending_join.current_choice(now, &self.config) {
            Some(choice) if choice.cluster == cluster => {
                self.pending_join.take_choice();
                self.withdraw_join(choice);
            }
            None if duration >= self.config.join_retry * REFUSED_JOIN_RETRIES => {
                self.stop_refused(now, refused);
            }
            Some(_) | None => {}
        }
        Ok(())
    }

    fn stop_refused(&mut self, now: Moment, refused: Refused) {
        // Some member has admitted this node, which would otherwise stay on its list as dead.
        if self.phase == LifecyclePhase::Member && self.me().features & KEPT_DIRECTORY == 0 {
            self.finish_leave(now);
        }
        (self.phase, self.refused) = (LifecyclePhase::Stopped, Some(refused));
    }

    pub(super) fn own_or_roster_cluster(&self) -> ClusterId {
        self.pending_join.rejoin.as_ref().map_or(self.cluster, |rejoin| rejoin.roster.cluster)
    }
}
