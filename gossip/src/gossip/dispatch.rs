//! Incoming datagrams: authentication, replay protection, and dispatch, first by the sender's and
//! the receiver's cluster, then by type.
//!
//! An authentic datagram may be a recording, from before this instance started or from another
//! cluster with the same key. A node id is random and used by one instance only, so a datagram
//! addressed to our id is fresh. An unknown sender that does not address our id is challenged: it
//! is sent the id, and its next datagram is accepted.

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use super::merge::UpdateSource;
use super::{Gossip, LifecyclePhase};
use crate::member::State;
use crate::protocol::auth::{AuthFault, Opened};
use crate::protocol::keyring::Signature;
use crate::protocol::message::{
    Body, HeartbeatMessage, HeartbeatQuery, HeartbeatReply, Message, Refusal,
};
use crate::protocol::reject::{Malformed, Reject};
use crate::protocol::wire::decode;

/// A message that has the signature which this node demands, if any.
pub(super) struct Verified {
    pub(super) message: Message,
    signature: Signature,
    /// Its number for the sender's replay window.
    sequence: u64,
}

impl Gossip {
    /// Authenticates and decodes a datagram.
    pub(super) fn verify_and_decode(&mut self, datagram: &[u8]) -> Result<Verified, Reject> {
        let (bytes, bytes_max) = (datagram.len(), self.config.datagram_bytes_max);
        if bytes > bytes_max {
            return Err(Reject::TooLong { bytes, bytes_max });
        }
        let Opened { payload, sequence, signature, has_signing_key } =
            self.authenticator.open(datagram)?;
        let message = self.resolve_short_heartbeat(decode(&payload).map_err(Reject::Malformed)?)?;
        if has_signing_key {
            self.authenticator.add_key_holder(message.from);
        }
        Ok(Verified { message, signature, sequence })
    }

    /// Dispatches a message that is no replay, and then follows what it says about the secrets.
    pub(super) fn receive_verified(
        &mut self,
        now: Moment,
        from: SocketAddr,
        Verified { mut message, signature, sequence }: Verified,
    ) -> Result<(), Reject> {
        if message.from == self.id {
            return Err(Reject::FromOurselves);
        }
        if signature != Signature::Missing {
            self.check_replay(now, from, &message, sequence)?;
        }
        let accepted = message.credentials.accepted.take().filter(|_| signature == Signature::Own);
        let (sender, cluster) = (message.from, message.cluster);
        let was_new = !self.cluster.is_some() && self.is_new();
        let is_answer = matches!(message.body, Body::Ack { .. } | Body::Welcome(_));
        let result = self.dispatch_unless_mismatched(now, from, message);
        if is_answer {
            self.record_seed_alias(now, from, sender);
        }
        if let Some(accepted) = accepted
            && cluster.is_some()
            && cluster == self.own_or_roster_cluster()
        {
            self.follow_secret(sender, &accepted, was_new);
        }
        result
    }

    /// Checks a message's sequence number against the sender's replay window.
    ///
    /// # Errors
    ///
    /// The message is a replay, or may be one. In the latter case its sender is challenged, which
    /// costs one datagram.
    fn check_replay(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
        sequence: u64,
    ) -> Result<(), Reject> {
        let is_known = |id| id == message.from || self.table.with_id(id).is_some();
        self.authenticator.drop_stale_windows(self.config.members_max, is_known);
        let fault = self.authenticator.check_replay(message.from, sequence, message.to == self.id);
        if fault == Err(AuthFault::Undated) {
            self.challenge_unknown_sender(now, from, message);
        }
        Ok(fault?)
    }

    /// Sends an unknown sender a message that it will reply to, addressed to our id: a node without
    /// a cluster sends another join, and a member sends an ack.
    fn challenge_unknown_sender(&mut self, now: Moment, from: SocketAddr, message: &Message) {
        let is_member = message.cluster.is_some();
        match self.phase {
            LifecyclePhase::Stopped => {}
            // Meant for the previous node at our address. A reply would draw us into that cluster.
            LifecyclePhase::Seeking { .. } | LifecyclePhase::Creating { .. }
                if is_member && !self.is_about_this_node(message.to, &message.updates) => {}
            LifecyclePhase::Seeking { .. } => self.send_join(from, message.from, ClusterId::NONE),
            // By the time the sender replies it may be in a cluster, which would make `--create`
            // fail.
            LifecyclePhase::Creating { .. } if !is_member => {}
            LifecyclePhase::Member if !is_member => self.advertise_cluster(now, from, message.from),
            // A sender that still addresses our previous instance learns of this one.
            LifecyclePhase::Creating { .. } | LifecyclePhase::Member => {
                self.send_introduction(from, message.from);
            }
        }
    }

    /// Routes a message by whether sender and receiver are in a cluster, and in the same one.
    /// Once this node has stopped, rejects all but leave requests and their answers.
    pub(super) fn dispatch(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: Message,
    ) -> Result<(), Reject> {
        if let Body::Leave(leave) = &message.body {
            return self.receive_leave_message(&message, leave);
        }
        if self.phase == LifecyclePhase::Stopped {
            return Err(Reject::Stopped);
        }
        match message.body {
            Body::RefuseName(_) | Body::ConfirmRollback if message.to != self.id => {
                return Err(Reject::NotForUs { to: message.to });
            }
            Body::RefuseName(fault) if message.cluster.is_some() => {
                return self.handle_name_refusal(now, from, &message, fault);
            }
            _ if self.takeovers.is_rolled_back() => return Err(Reject::NoCluster),
            _ => {}
        }
        match (self.cluster.is_some(), message.cluster.is_some()) {
            (false, false) => self.handle_bootstrap_message(now, from, &message),
            (false, true) => self.handle_message_while_seeking(now, from, message),
            (true, false) => self.handle_newcomer_message(now, from, &message),
            (true, true) if message.cluster == self.cluster => {
                self.handle_member_message(now, from, message)
            }
            (true, true) => self.handle_foreign_message(now, from, &message),
        }
    }

    /// Handles a message when neither node is in a cluster.
    fn handle_bootstrap_message(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
    ) -> Result<(), Reject> {
        let (Body::Join(join), LifecyclePhase::Seeking { .. }) = (&message.body, self.phase) else {
            return Err(Reject::NoCluster);
        };
        self.check_addressee(message.to)?;
        let update = message.sender_update().ok_or(Reject::Malformed(Malformed::Update))?;
        let others = message.updates.get(1..).unwrap_or(&[]);
        self.handle_bootstrap_join(now, from, update, others, join.clone())
    }

    /// Handles a message from a member of a cluster while this node is in none. Acts on a welcome
    /// or a refusal. Some other messages about this node only reveal the cluster.
    fn handle_message_while_seeking(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: Message,
    ) -> Result<(), Reject> {
        let seeking = matches!(self.phase, LifecyclePhase::Seeking { .. });
        let (sender, cluster) = ((from, message.from), message.cluster);
        match message.body {
            Body::Welcome(_) | Body::Refuse(_) if !seeking || message.to != self.id => {
                Err(Reject::NoCluster)
            }
            Body::Welcome(locator) => {
                if self.choose_cluster(now, sender, cluster, false) {
                    self.handle_welcome(now, message.from, (cluster, locator), message.updates);
                }
                Ok(())
            }
            Body::Refuse(why) => {
                if self.choose_cluster(now, sender, cluster, false) {
                    self.handle_refusal(now, sender, why);
                }
                Ok(())
            }
            Body::Ping(_) | Body::Ack { .. } | Body::Gossip | Body::Digest(_)
                if self.is_about_this_node(message.to, &message.updates) =>
            {
                self.on_cluster_discovered(now, sender, cluster, false);
                Err(Reject::NoCluster)
            }
            Body::MembershipClaim(reachable) if message.to == self.id => {
                self.on_cluster_discovered(now, sender, cluster, reachable > 0);
                Ok(())
            }
            _ => Err(Reject::NoCluster),
        }
    }

    /// Handles a message from a node without a cluster while this node is in one. A join for our
    /// cluster goes to admission, any other join gets an advertisement, a ping an ack.
    fn handle_newcomer_message(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
    ) -> Result<(), Reject> {
        match message.body {
            Body::Join(ref join) => {
                let update = message.sender_update().ok_or(Reject::Malformed(Malformed::Update))?;
                if join.wanted_cluster == self.cluster {
                    if join.locator_request.check(&self.locator).is_err() {
                        self.refuse(from, update.id, Refusal::Locator(self.locator.clone()));
                        return Ok(());
                    }
                    return self.admit(now, from, update);
                }
                // The newcomer sends another join if it chooses this cluster.
                self.advertise_cluster(now, from, message.from);
                Ok(())
            }
            // A node with `--create` is checking whether a cluster already exists.
            Body::Ping(sequence) => {
                self.send(from, message.from, Body::Ack { sequence, by: self.id }, Vec::new());
                Ok(())
            }
            _ => Err(Reject::NoCluster),
        }
    }

    /// Handles a message from a member of our own cluster: validates it, merges its updates, then
    /// acts on its body. A ping for another id is merged too, and answered with `WrongId`.
    fn handle_member_message(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: Message,
    ) -> Result<(), Reject> {
        self.check_cache_mode(from, &message)?;
        if message.body == Body::ConfirmRollback {
            self.record_rollback(now, from, &message);
            return Ok(());
        }
        if self.intercept_namesake(now, from, &message) || self.prevent_stale_merge(from, &message)
        {
            return Ok(());
        }
        if let Err(reject) = self.check_addressee(message.to) {
            if !matches!(message.body, Body::Ping(_)) {
                return Err(reject);
            }
            self.merge(now, message.from, message.updates, UpdateSource::Gossip);
            let me = self.me().clone();
            self.send(from, message.from, Body::WrongId, vec![me]);
            return Ok(());
        }
        // Validate before merging the updates: a rejected message must change nothing.
        match message.body {
            Body::Ack { sequence, by } if !self.detector.expects_ack(sequence, by) => {
                return Err(Reject::Unsolicited { from });
            }
            Body::Nack(sequence) if !self.detector.probes.expects_nack(sequence) => {
                return Err(Reject::Unsolicited { from });
            }
            Body::Join(_) | Body::Refuse(_) | Body::MembershipClaim(_) => {
                return Err(Reject::NoCluster);
            }
            _ => {}
        }
        // This node has entered on the first part of the welcome.
        if matches!(message.body, Body::Welcome(_))
            && self.me().said == State::Joining
            && let Some(fatal) = self.old_member_among(&message.updates)
        {
            self.stop_with_fatal(fatal);
            return Ok(());
        }
        self.detect_replay_announcement(&message);
        let source = match message.body {
            Body::Table | Body::Welcome(_) => UpdateSource::Table,
            _ => UpdateSource::Gossip,
        };
        let sender = (from, message.from);
        let was_dead = self.is_considered_dead(&message.from_name, message.from);
        self.merge(now, message.from, message.updates, source);
        if self.phase == LifecyclePhase::Stopped {
            return Ok(());
        }
        self.handle_body(now, sender, &message.body);
        self.reconcile_sender(sender, &message.from_name, was_dead, &message.body);
        Ok(())
    }

    /// Acts on a member's ping, ack, nack, ping-req, digests or heartbeat. Ignores other bodies.
    fn handle_body(&mut self, now: Moment, (from, id): (SocketAddr, NodeId), body: &Body) {
        match *body {
            Body::Ping(sequence) => {
                self.send_piggybacked(from, id, Body::Ack { sequence, by: self.id });
            }
            Body::Ack { sequence, by } => self.handle_ack(now, from, sequence, by),
            Body::Nack(_) => self.detector.probes.count_nack(),
            Body::PingRequest { sequence, target, address } => {
                self.relay_ping(now, (from, id, sequence), target, address);
            }
            Body::Digest(digest) => self.handle_digest((from, id), digest),
            Body::RangeDigests { ref digests, is_reply } => {
                self.handle_range_digests(now, (from, id), digests, is_reply);
            }
            Body::LongHeartbeat { sent, requests_lease, ref report } => {
                self.last_request_report = Some((id, **report));
                let question =
                    Some(HeartbeatQuery { sent, asks: requests_lease, has_report: true });
                self.handle_heartbeat((from, id), HeartbeatMessage { question, answer: None });
            }
            Body::LongHeartbeatReply { sent, epoch, clock, is_grant_long } => {
                self.last_long_grant = is_grant_long.then_some(id);
                self.last_reply_clock = clock.map(|clock| (id, clock));
                let answer = Some(HeartbeatReply { sent, epoch });
                self.handle_heartbeat((from, id), HeartbeatMessage { question: None, answer });
            }
            Body::ShortHeartbeat { ref beat, clock, ref report, is_grant_long, .. } => {
                self.last_long_grant = is_grant_long.then_some(id);
                self.last_request_report = report.as_ref().map(|report| (id, **report));
                self.last_reply_clock = clock.map(|clock| (id, clock));
                self.handle_heartbeat((from, id), **beat);
            }
            Body::ReportRequest(member) => self.last_report_request = Some((id, member)),
            Body::RelayedReport { member, ref report } => {
                self.last_relayed_report = Some((member, report.clone()));
            }
            Body::Welcome(_)
            | Body::Gossip
            | Body::WrongId
            | Body::Table
            | Body::Join(_)
            | Body::Refuse(_)
            | Body::RefuseName(_)
            | Body::ConfirmRollback
            | Body::Leave(_)
            | Body::MembershipClaim(_) => {}
        }
    }

    /// Checks the sender's name and id against the table. Notifies a sender that has left or was
    /// superseded by a newer instance. Starts anti-entropy with a sender that is unknown or was
    /// considered dead until now.
    fn reconcile_sender(
        &mut self,
        (from, id): (SocketAddr, NodeId),
        name: &str,
        was_dead: bool,
        body: &Body,
    ) {
        let known = self.table.get(name).cloned();
        match known {
            Some(known) if known.id == id => {
                if was_dead && known.state.is_live() {
                    self.send_digest(from, id);
                }
                if known.state == State::Left && matches!(body, Body::Ping(_)) {
                    self.send(from, id, Body::Gossip, vec![known]);
                }
            }
            Some(known) if matches!(body, Body::Ping(_)) => {
                self.send(from, id, Body::Gossip, vec![known]);
            }
            None if matches!(body, Body::Ping(_) | Body::Ack { .. }) => {
                self.send_digest(from, id);
            }
            Some(_) | None => {}
        }
    }

    fn is_considered_dead(&self, name: &str, id: NodeId) -> bool {
        self.table.get(name).is_some_and(|known| known.id == id && known.state == State::Dead)
    }

    /// Checks that a datagram is addressed to our id, or to any node at our address.
    fn check_addressee(&self, to: NodeId) -> Result<(), Reject> {
        if to == self.id || !to.is_some() { Ok(()) } else { Err(Reject::NotForUs { to }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::tests::{bootstrap_node, single_node_cluster};
    use crate::member::Member;
    use crate::member::tests::member;
    use crate::protocol::credentials::Credentials;
    use crate::protocol::message::{Join, Refusal};
    use crate::protocol::wire::encode_fitting;

    /// Such a message carries updates too, and the updates of a rejected message must not apply.
    #[test]
    fn a_join_or_refusal_between_members_changes_nothing() {
        for body in [Body::Join(Join::default()), Body::Refuse(Refusal::StaleGeneration(1))] {
            let mut gossip = single_node_cluster("me");
            let message = Message {
                cluster: gossip.cluster(),
                from: NodeId(9),
                from_name: "x".into(),
                to: NodeId(0),
                updates: vec![member("x", 9)],
                body,
                credentials: Credentials::default(),
            };
            let address = ([10, 0, 0, 9], 7380).into();
            assert_eq!(gossip.dispatch(Moment(1), address, message), Err(Reject::NoCluster));
            assert_eq!(gossip.members().count(), 1);
        }
    }

    /// A member introduces itself from another cluster, so its instance in our cluster is dead.
    #[test]
    fn an_introduction_that_marks_a_member_dead_is_not_rejected() {
        let mut gossip = single_node_cluster("me");
        let (listed, now) = (member("x", 9), Moment(1));
        gossip.merge(now, listed.id, vec![listed.clone()], UpdateSource::Gossip);
        let message = Message {
            cluster: ClusterId(7),
            from: NodeId(10),
            from_name: "x".into(),
            to: gossip.id,
            updates: vec![Member { id: NodeId(10), generation: 2, ..listed.clone() }],
            body: Body::Ping(1),
            credentials: Credentials::default(),
        };
        assert_eq!(gossip.dispatch(now, listed.peer, message), Ok(()));
        assert_eq!(gossip.table.get("x").map(|x| x.state), Some(State::Dead));
    }

    /// A node that listens on `[::]` sees IPv4-mapped addresses, and must still recognize its
    /// seeds.
    #[test]
    fn a_seed_is_known_by_its_mapped_address() {
        let mut gossip = bootstrap_node("me");
        let seed = member("x", 9).peer;
        gossip.set_seeds(&[seed]);
        let message = Message {
            cluster: ClusterId(7),
            from: NodeId(9),
            from_name: "x".into(),
            to: gossip.id,
            updates: Vec::new(),
            body: Body::Refuse(Refusal::NameTaken(seed)),
            credentials: Credentials::default(),
        };
        let (datagram, _) = encode_fitting(&message, 1400);
        let mapped = "[::ffff:10.0.0.9]:7380".parse().unwrap();
        assert_eq!(gossip.receive(Moment(1), mapped, &datagram), Ok(()));
        assert_eq!(gossip.phase, LifecyclePhase::Stopped, "the seed's refusal is fatal");
    }
}
