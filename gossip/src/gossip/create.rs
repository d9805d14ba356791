//! Creating a cluster: alone with `--create`, or with other nodes by the
//! [bootstrap](crate::bootstrap).

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::Locator;
use piccolo_schema::time::Moment;

use super::join::ATTEMPTS_PER_CREATE_WAIT;
use super::merge::UpdateSource;
use super::unsigned::CLAIM_DELAY_MAX;
use super::{Gossip, LifecyclePhase};
use crate::member::{Member, common_versions};
use crate::protocol::message::{Body, Join};
use crate::protocol::reject::Reject;
use crate::timers::Timer;

impl Gossip {
    /// `--create`: pings the seeds to check for an existing cluster, and creates one after the
    /// wait, or at once if there are no seeds.
    pub(super) fn try_create_cluster(&mut self, now: Moment) {
        let LifecyclePhase::Creating { until } = self.phase else { return };
        let until = until.unwrap_or(now + self.config.create_wait);
        if self.seeds.is_empty() || now >= until {
            let locator = self.locator_request.with_defaults();
            self.conflicts.checks_claimants_until = now + CLAIM_DELAY_MAX;
            return self.enter_cluster(now, self.own_proposed_cluster, locator);
        }
        self.phase = LifecyclePhase::Creating { until: Some(until) };
        for seed in self.seeds.clone() {
            self.ping(now, seed, NodeId::NONE);
        }
        let next = now + self.config.create_wait / ATTEMPTS_PER_CREATE_WAIT;
        self.timers.set(Timer::Create, next.min(until));
    }

    /// Handles a join from another node without a cluster, while this node has none either. Records
    /// the sender, acts as Paxos acceptor, contacts the nodes that it lists, advances the
    /// bootstrap, and replies or broadcasts our state if needed.
    pub(super) fn handle_bootstrap_join(
        &mut self,
        now: Moment,
        from: SocketAddr,
        member: Member,
        others: &[Member],
        join: Join,
    ) -> Result<(), Reject> {
        if self.is_own_name(&member.name) {
            return Err(Reject::NoCluster);
        }
        let (theirs, ours) = (member.protocol, self.me().protocol);
        if common_versions(theirs, ours).is_none() {
            return Err(Reject::Version { theirs, ours });
        }
        self.bootstrap.drop_silent_nodes(now, self.config.founder_silence);
        if !self.bootstrap.can_record_node(&member) {
            return Err(Reject::NoCluster);
        }
        if join.expected_nodes > 0 {
            // If a member at this address refused our name, it has lost its data too.
            self.takeovers.received.forget_address(from);
        }
        let (to, is_reply) = (member.id, join.is_reply);
        let backoff =
            self.random_duration_up_to(self.config.founder_silence) + self.config.join_retry;
        let takes_part = self.bootstrap.expected_nodes > 0
            && join.expected_nodes > 0
            && !self.knows_cluster(now);
        let changed = takes_part && self.bootstrap.promise_and_accept(now, to, &join, backoff);
        self.bootstrap.record_node_and_join(now, member, join);
        self.contact_new_nodes(others);
        let broadcast = self.advance_bootstrap(now);
        if !matches!(self.phase, LifecyclePhase::Seeking { .. }) {
            return Ok(());
        }
        if broadcast {
            self.send_joins(now);
        } else if changed || !is_reply {
            let wanted = self.pending_join.wanted_cluster(now, &self.config);
            let reply =
                Body::Join(self.bootstrap.build_join_message(true, wanted, &self.locator_request));
            let updates = self.updates_for_join_message();
            self.send(from, to, reply, updates);
        }
        Ok(())
    }

    /// Whether there is a cluster to join. One that has refused this node its name has data on
    /// disk, so it counts even while it is silent. One that refuses its cluster name or passwords
    /// counts too, since a mistyped setting must not create a second cluster.
    fn knows_cluster(&self, now: Moment) -> bool {
        self.has_chosen_cluster(now)
            || !self.takeovers.received.is_empty()
            || self.pending_join.refusals.has_recent(now)
    }

    /// Sends joins to the nodes that another node has found and this node has not.
    fn contact_new_nodes(&mut self, others: &[Member]) {
        for other in others {
            let known = self.is_own_name(&other.name)
                || other.peer == self.own_peer_address
                || self.seeds.contains(&other.peer);
            if !known && self.bootstrap.record_listed_node(other) {
                self.send_join(other.peer, NodeId::NONE, ClusterId::NONE);
            }
        }
    }

    /// Opens a ballot, proposes, and enters the decided cluster, as far as possible. Does nothing
    /// before `create_wait`, or if a cluster may exist. Returns whether to broadcast our state.
    pub(super) fn advance_bootstrap(&mut self, now: Moment) -> bool {
        let LifecyclePhase::Seeking { since } = self.phase else { return false };
        // Give an existing cluster time to reply before creating a new one.
        let has_waited = now.since(since) >= self.config.create_wait;
        let may_have_cluster = self.knows_cluster(now) || self.bootstrap.knows_rejoining_node();
        if self.bootstrap.expected_nodes == 0 || !has_waited || may_have_cluster {
            return false;
        }
        let me = self.me().clone();
        let opened = self.bootstrap.open_ballot(now, &me);
        let proposed =
            self.bootstrap.propose(&me, self.own_proposed_cluster, &self.locator_request);
        let locator = self.bootstrap.accepted_locator().clone();
        if proposed && !self.accept_locator(&locator) {
            return false;
        }
        if let Some(cluster) = self.bootstrap.decided_cluster(&me) {
            self.enter_bootstrapped_cluster(now, cluster, locator);
        }
        opened || proposed
    }

    /// Enters the decided cluster, and admits the other bootstrap nodes at once.
    pub(super) fn enter_bootstrapped_cluster(
        &mut self,
        now: Moment,
        cluster: ClusterId,
        locator: Locator,
    ) {
        let mut nodes = self.bootstrap.nodes_willing_to_join(cluster, &locator);
        self.enter_cluster(now, cluster, locator);
        nodes.retain(|node| {
            !self.refuse_rollback((node.peer, node.id), &node.name)
                && !self.refuse_if_old((node.peer, node.id), node.features)
                && self.grant_or_refuse_name(now, node.peer, node.clone()).is_some()
        });
        self.merge(now, self.id, nodes.clone(), UpdateSource::Gossip);
        for node in nodes {
            self.send_table((node.peer, node.id), &Body::Welcome(self.locator.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::Action;
    use crate::bootstrap::BOOTSTRAP_NODES_MAX;
    use crate::gossip::tests::bootstrap_node;
    use crate::member::tests::member;
    use crate::protocol::message::Ballot;

    #[test]
    fn bootstrap_nodes_are_bounded() {
        let mut gossip = bootstrap_node("me");
        let mut refused = 0;
        for id in 1..=BOOTSTRAP_NODES_MAX as u128 + 10 {
            let update = member(&format!("n{id}"), id);
            let from = update.peer;
            refused += usize::from(
                gossip
                    .handle_bootstrap_join(Moment(1), from, update, &[], Join::default())
                    .is_err(),
            );
        }
        assert_eq!((gossip.bootstrap.members().count(), refused), (BOOTSTRAP_NODES_MAX, 10));
    }

    /// Bootstrap nodes all list each other. Without this limit, 150 nodes that start at once send
    /// 900 datagrams each in the first second.
    #[test]
    fn a_node_listed_in_many_joins_is_contacted_once() {
        let mut gossip = bootstrap_node("me");
        let listed = member("listed", 99);
        for id in 1..=20 {
            let update = member(&format!("n{id}"), id);
            let (from, others) = (update.peer, [listed.clone()]);
            assert_eq!(
                gossip.handle_bootstrap_join(Moment(1), from, update, &others, Join::default()),
                Ok(())
            );
        }
        let sent = std::iter::from_fn(|| gossip.next_action());
        let is_to_listed =
            |action: &Action| matches!(action, Action::Send { to, .. } if *to == listed.peer);
        assert_eq!(sent.filter(is_to_listed).count(), 1);
    }

    /// A bootstrap node's proposal is ignored unless the ballot is its own.
    #[test]
    fn a_proposal_in_the_ballot_of_another_node_is_ignored() {
        let mut gossip = bootstrap_node("me");
        let update = member("a", 1);
        let foreign = Ballot { round: 7, node: NodeId(2) };
        let join = Join {
            expected_nodes: 3,
            promised: foreign,
            proposed: Some(ClusterId(9)),
            ..Join::default()
        };
        let from = update.peer;
        assert_eq!(gossip.handle_bootstrap_join(Moment(1), from, update, &[], join), Ok(()));
        assert_eq!(
            gossip
                .bootstrap
                .build_join_message(false, ClusterId::NONE, &gossip.locator_request)
                .accepted,
            None
        );
    }
}
