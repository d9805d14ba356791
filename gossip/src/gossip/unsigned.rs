//! The few unsigned datagrams of a node that is closed with a password.
//!
//! A member tells a newcomer without the password why it gets no answer. A new node joins a cluster
//! that signs nothing, such as one of release 0.7.0, once a seed has passed a
//! [check](crate::seed_checks). A node that has just created a cluster stops if a member of such a
//! cluster lists it, and passes the same check.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use super::{Gossip, LifecyclePhase};
use crate::action::Fatal;
use crate::member::{Member, State};
use crate::mismatch::{Mismatch, Refused};
use crate::protocol::auth::AuthFault;
use crate::protocol::credentials::Credentials;
use crate::protocol::keyring::Signature;
use crate::protocol::message::{Body, Join, Message, Refusal};
use crate::protocol::reject::Reject;
use crate::protocol::wire::decode;
use crate::seed_checks::CheckOutcome;

/// The sender's name in the joins of a check. A seed compares no passwords for a member's name.
const CHECK_NAME: &str = "(password-check)";

/// A cluster contacts each of its absent members several times within this time.
pub(super) const CLAIM_DELAY_MAX: Duration = Duration::from_mins(1);

impl Gossip {
    /// Handles a datagram that none of this node's keys opens.
    pub(super) fn receive_unsigned(
        &mut self,
        now: Moment,
        from: SocketAddr,
        datagram: &[u8],
    ) -> Result<(), Reject> {
        let message = decode(datagram).map_err(|_| AuthFault::Key)?;
        let is_seeking = matches!(self.phase, LifecyclePhase::Seeking { .. }) && self.is_new();
        if !message.cluster.is_some() {
            self.refuse_unsigned_newcomer(from, &message)
        } else if is_seeking && message.cluster == self.pending_join.seed_checks.passed {
            // The seed's remaining answers to the check are addressed to other ids.
            self.dispatch_unless_mismatched(now, from, message)
        } else if is_seeking && self.seeds.contains(&from) {
            self.handle_unsigned_seed(now, from, &message)
        } else {
            if self.is_from_other_cluster(&message) {
                self.handle_unsigned_claimant(now, from, &message);
            }
            Err(AuthFault::Key.into())
        }
    }

    /// Handles a member of another cluster as for any [conflict](crate::cluster_conflicts), except
    /// that its claim counts only once it has passed a check. Only release 0.7.0 sends this.
    fn handle_unsigned_claimant(&mut self, now: Moment, by: SocketAddr, message: &Message) {
        let is_listed = self.is_listed_by_sender(message.to, &message.updates);
        if is_listed {
            self.conflicts.unsigned_claim = Some((by, now));
        }
        if !self.may_check_claimants(now) || self.conflicting_names(message).is_some() {
            return;
        }
        let accepts = match message.body {
            // A cluster without a quorum may be what is left of a discarded one.
            Body::MembershipClaim(0) => return,
            Body::MembershipClaim(_) if message.to == self.id => {
                return self.start_check(now, by, message.cluster);
            }
            Body::MembershipClaim(_) => true,
            Body::Refuse(Refusal::Password { .. }) => false,
            _ if is_listed => {
                let ping = self.bare_message(message.from, Body::Ping(0));
                return self
                    .send_unsigned(by, Message { updates: vec![self.me().clone()], ..ping });
            }
            _ => return,
        };
        if self.pending_join.seed_checks.record(by, message.to, accepts) == CheckOutcome::Passed {
            self.stop_with_fatal(Fatal::ForeignCluster { cluster: message.cluster, by });
        }
    }

    /// The proofs of a check allow guessing the password, so few nodes offer them to a sender that
    /// is no seed, and only briefly.
    fn may_check_claimants(&self, now: Moment) -> bool {
        now < self.conflicts.checks_claimants_until && self.table.iter().len() == 1
    }

    /// A member of another cluster that signs nothing, and has lately taken this node for one of
    /// its own. Any host can say so.
    pub fn unsigned_claimant(&self, now: Moment) -> Option<SocketAddr> {
        let (by, at) = self.conflicts.unsigned_claim?;
        (now.since(at) < CLAIM_DELAY_MAX).then_some(by)
    }

    /// Runs with the join attempts of a new node that no seed has answered: asks for seeds that
    /// sign nothing, and checks those that have replied.
    pub(super) fn contact_unsigned_seeds(&mut self, now: Moment) {
        if !self.has_password_keys() || !self.is_new() || self.has_chosen_cluster(now) {
            return;
        }
        for seed in self.seeds.clone() {
            self.send_unsigned(seed, self.bare_message(NodeId::NONE, Body::Ping(0)));
        }
        self.send_check_joins(now);
    }

    /// Sends the unanswered joins of all checks.
    pub(super) fn send_check_joins(&mut self, now: Moment) {
        for (seed, id, is_right) in self.pending_join.seed_checks.due_joins(now) {
            let proofs = self.proofs_for_check(id, is_right);
            let message = Message {
                cluster: ClusterId::NONE,
                from: id,
                from_name: CHECK_NAME.to_owned(),
                updates: vec![Member { id, name: CHECK_NAME.to_owned(), ..self.me().clone() }],
                credentials: Credentials { proofs, ..Credentials::default() },
                ..self.bare_message(NodeId::NONE, Body::Join(Join::default()))
            };
            self.send_unsigned(seed, message);
        }
    }

    fn refuse_unsigned_newcomer(
        &mut self,
        from: SocketAddr,
        message: &Message,
    ) -> Result<(), Reject> {
        let reject = match message.body {
            Body::Join(_) => Reject::Mismatch(Mismatch::Password),
            // Its sender may have the password, and is no reason for a warning.
            Body::Ping(_) => Reject::NoCluster,
            _ => return Err(AuthFault::Key.into()),
        };
        if self.phase == LifecyclePhase::Member {
            let refusal = Refusal::Password { is_serving: self.me().said != State::Joining };
            self.send_unsigned(from, self.bare_message(message.from, Body::Refuse(refusal)));
        }
        Err(reject)
    }

    fn handle_unsigned_seed(
        &mut self,
        now: Moment,
        seed: SocketAddr,
        message: &Message,
    ) -> Result<(), Reject> {
        let refused = Refused { by: seed, mismatch: Mismatch::Password };
        let (accepts, is_serving) = match message.body {
            Body::Ack { .. } if message.to == self.id => {
                // Until it has passed, the seed counts as refusing this node, which so creates no
                // cluster.
                let ttl = self.config.founder_silence;
                self.pending_join.refusals.record(now, &refused, message.cluster, false, ttl);
                self.start_check(now, seed, message.cluster);
                return Ok(());
            }
            Body::Refuse(Refusal::Password { is_serving }) if message.to == self.id => {
                return self.handle_refused_join(now, message, refused, is_serving);
            }
            Body::Refuse(Refusal::Password { is_serving }) => (false, is_serving),
            Body::MembershipClaim(_) => (true, true),
            // The cluster may still contact a previous node at this address.
            _ => return Err(Reject::NoCluster),
        };
        match self.pending_join.seed_checks.record(seed, message.to, accepts) {
            CheckOutcome::Passed => self.send_join(seed, NodeId::NONE, ClusterId::NONE),
            CheckOutcome::Failed => {
                return self.handle_refused_join(now, message, refused, is_serving);
            }
            CheckOutcome::Undecided => {}
        }
        Ok(())
    }

    fn start_check(&mut self, now: Moment, address: SocketAddr, cluster: ClusterId) {
        let Some(keys) = &self.authenticator.keyring().own else { return };
        let expires_at = now + self.config.founder_silence;
        self.pending_join.seed_checks.start((address, cluster), (self.id, keys), expires_at);
    }

    fn bare_message(&self, to: NodeId, body: Body) -> Message {
        Message {
            cluster: self.cluster,
            from: self.id,
            from_name: self.name.clone(),
            to,
            updates: Vec::new(),
            body,
            credentials: Credentials::default(),
        }
    }

    fn send_unsigned(&mut self, to: SocketAddr, mut message: Message) {
        self.queue_datagram(to, &mut message, Signature::Missing);
    }
}
