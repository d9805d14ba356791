//! The newcomer's side of a join: it looks for a cluster, chooses one, and is welcomed or refused.
//! The member's side is in `admission.rs`.

use std::iter;
use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::Locator;
use piccolo_schema::time::Moment;
use rand::seq::SliceRandom;

use super::merge::UpdateSource;
use super::{Gossip, LifecyclePhase};
use crate::action::{Event, Fatal};
use crate::member::{Member, State};
use crate::pending_join::{ClusterChoice, ClusterRank, JoinDecision, choice_wait};
use crate::protocol::message::{Body, Refusal};
use crate::succession::Succession;
use crate::timers::Timer;

/// Maximum number of seeds and bootstrap nodes contacted in one join attempt.
const JOINS_PER_ATTEMPT_MAX: usize = 24;

/// Maximum number of other bootstrap nodes listed in a join. They are listed so that nodes that
/// share only one seed find each other.
const NODES_LISTED_PER_JOIN_MAX: usize = 8;

/// How many attempts a starting node makes within `create_wait`.
pub(super) const ATTEMPTS_PER_CREATE_WAIT: u32 = 5;

impl Gossip {
    /// One join attempt: has the seeds resolved, and advances the bootstrap or the rejoin. If this
    /// node is still in no cluster, sends joins and schedules the next attempt, forever.
    pub(super) fn try_join(&mut self, now: Moment) {
        let LifecyclePhase::Seeking { since } = self.phase else { return };
        if self.takeovers.is_rolled_back() {
            self.timers.set(Timer::Join, now + self.config.join_retry);
            return self.confirm_rollback();
        }
        self.request_seed_resolution();
        self.bootstrap.drop_silent_nodes(now, self.config.founder_silence);
        self.advance_bootstrap(now);
        self.advance_rejoin(now);
        if !matches!(self.phase, LifecyclePhase::Seeking { .. }) {
            return;
        }
        self.bootstrap.forget_contacted();
        self.send_joins(now);
        let is_starting = now.since(since) < self.config.create_wait;
        let wait = self.config.create_wait / ATTEMPTS_PER_CREATE_WAIT;
        // Seeds that sign have usually answered the first attempt by now.
        if now.since(since) >= wait / 2 {
            self.contact_unsigned_seeds(now);
        }
        let next = if is_starting { wait } else { self.config.join_retry };
        let next = self.with_jitter(next);
        self.timers.set(Timer::Join, now + next);
    }

    /// The addresses of all nodes that may know of a cluster.
    pub(super) fn join_addresses(&self) -> Vec<SocketAddr> {
        let mut addresses: Vec<_> = self.seeds.clone();
        addresses.extend(self.bootstrap.addresses().chain(self.roster_addresses()));
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }

    /// Sends joins to the chosen cluster and to a random sample of the other known addresses.
    pub(super) fn send_joins(&mut self, now: Moment) {
        let mut addresses = self.join_addresses();
        let wanted = self.pending_join.wanted_cluster(now, &self.config);
        if let Some(choice) = self.pending_join.current_choice(now, &self.config) {
            addresses.retain(|address| *address != choice.advertised_by);
            self.send_join(choice.advertised_by, choice.advertiser_id, wanted);
        }
        let (drawn, _) = addresses.partial_shuffle(&mut self.rng, JOINS_PER_ATTEMPT_MAX);
        for to in drawn.iter().copied() {
            self.send_join(to, NodeId::NONE, wanted);
        }
    }

    /// Requests to join the cluster `wanted`. If that is none, queries the receiver for its
    /// cluster.
    pub(super) fn send_join(&mut self, to: SocketAddr, to_id: NodeId, wanted: ClusterId) {
        let join = self.bootstrap.build_join_message(false, wanted, &self.locator_request);
        let updates = self.updates_for_join_message();
        self.send(to, to_id, Body::Join(join), updates);
    }

    /// The updates for a join: this node, and a few of the bootstrap nodes that it has found.
    pub(super) fn updates_for_join_message(&mut self) -> Vec<Member> {
        let mut bootstrap_nodes: Vec<Member> = self.bootstrap.members().collect();
        let (drawn, _) = bootstrap_nodes.partial_shuffle(&mut self.rng, NODES_LISTED_PER_JOIN_MAX);
        let mut updates = vec![self.me().clone()];
        updates.extend(drawn.iter().cloned());
        updates
    }

    /// Whether a cluster's datagram concerns this node: it is addressed to this instance, or is
    /// about a previous one. Pings to a previous node at our address do not, nor do updates about a
    /// node elsewhere with our name.
    pub(super) fn is_about_this_node(&self, to: NodeId, updates: &[Member]) -> bool {
        to == self.id
            || updates.iter().any(|update| {
                self.is_own_name(&update.name) && update.peer == self.own_peer_address
            })
    }

    /// Handles a message that reveals a cluster while this node is in none. Delays the join
    /// briefly, so that the other contacted nodes can advertise their clusters. Under `--create`,
    /// stops this node instead.
    pub(super) fn on_cluster_discovered(
        &mut self,
        now: Moment,
        by: (SocketAddr, NodeId),
        cluster: ClusterId,
        has_quorum: bool,
    ) {
        match self.phase {
            LifecyclePhase::Creating { .. } => self.stop(Event::CreateRefused { by: by.0 }),
            LifecyclePhase::Seeking { .. } => {
                let known = self
                    .pending_join
                    .current_choice(now, &self.config)
                    .is_some_and(|choice| choice.cluster == cluster);
                if self.choose_cluster(now, by, cluster, has_quorum) && !known {
                    self.schedule_join(now);
                }
            }
            LifecyclePhase::Member | LifecyclePhase::Stopped => {}
        }
    }

    /// Considers a cluster, and returns whether this node wants to join it. Withdraws the join to a
    /// cluster that it replaces, and stops this node if the seeds turn out to be in two live
    /// clusters.
    pub(super) fn choose_cluster(
        &mut self,
        now: Moment,
        by: (SocketAddr, NodeId),
        cluster: ClusterId,
        has_quorum: bool,
    ) -> bool {
        if self.check_differs_from_roster(cluster, by.0) {
            return false;
        }
        let rank = ClusterRank { is_seed: self.seeds.contains(&by.0), has_quorum };
        match self.pending_join.consider_cluster(now, by, cluster, rank, &self.config) {
            JoinDecision::Chosen => return true,
            JoinDecision::Replaces(earlier) => {
                self.withdraw_join(earlier);
                return true;
            }
            JoinDecision::TiesWithChoice => self.schedule_join(now),
            JoinDecision::SeedsConflict(choice, fatal) => {
                self.withdraw_join(choice);
                self.stop_with_fatal(fatal);
            }
            JoinDecision::Ignored => {}
        }
        false
    }

    /// Whether there is a cluster to join, in which case this node must not bootstrap one.
    pub(super) fn has_chosen_cluster(&self, now: Moment) -> bool {
        self.pending_join.current_choice(now, &self.config).is_some()
    }

    /// Schedules a join attempt for as soon as other seeds have had time to reply.
    fn schedule_join(&mut self, now: Moment) {
        self.timers.set_at_latest(Timer::Join, now + choice_wait(&self.config));
    }

    /// Sends a leave message to a cluster that may have admitted this node already, or may be
    /// running a name conflict check for it.
    pub(super) fn withdraw_join(&mut self, choice: ClusterChoice) {
        let me = self.me();
        let incarnation = me.incarnation.saturating_add(1);
        let left = Member { incarnation, said: State::Left, state: State::Left, ..me.clone() };
        let seeds = self.seeds.iter().filter(|seed| **seed != choice.advertised_by);
        let seeds: Vec<_> = seeds.map(|seed| (*seed, NodeId::NONE)).collect();
        for (to, id) in iter::once((choice.advertised_by, choice.advertiser_id)).chain(seeds) {
            self.send_as_member_of(choice.cluster, to, id, Body::Gossip, vec![left.clone()]);
        }
    }

    /// Handles one part of the table from the member that admits this node. This node enters the
    /// cluster only once it has that member's own entry. Otherwise newcomers that know only each
    /// other could take themselves for the whole cluster.
    pub(super) fn handle_welcome(
        &mut self,
        now: Moment,
        by: NodeId,
        (cluster, locator): (ClusterId, Locator),
        members: Vec<Member>,
    ) {
        if !self.accept_locator(&locator) {
            return;
        }
        let Some(members) = self.pending_join.collect_welcome(by, members, self.config.members_max)
        else {
            return self.schedule_join(now);
        };
        if let Some(fatal) = self.old_member_among(&members) {
            // A withdrawal is a permanent leave, which would void the replicas in a directory.
            let choice = self.pending_join.current_choice(now, &self.config);
            if let Some(choice) = choice.filter(|_| self.pending_join.rejoin.is_none()) {
                self.withdraw_join(choice);
            }
            return self.stop_with_fatal(fatal);
        }
        self.enter_cluster(now, cluster, locator);
        // Our roster may show that the sender has no right to its own name.
        let sender = members.iter().find(|member| member.id == by);
        let succession = sender.and_then(|it| Some(Succession::of(it, self.table.get(&it.name)?)));
        if !matches!(succession, Some(Succession::Reserved | Succession::Conflicting)) {
            self.merge(now, by, members, UpdateSource::Table);
        }
        self.requeue_own_update(now);
    }

    /// Handles a refused join. One for name, version or locator is fatal only from an address
    /// that this node was asked to contact or has found during the bootstrap. Missing from the
    /// roster is always fatal. A stale generation is raised and retried at once; a full cluster is
    /// only reported.
    pub(super) fn handle_refusal(
        &mut self,
        now: Moment,
        (from, id): (SocketAddr, NodeId),
        why: Refusal,
    ) {
        let is_join_address = self.join_addresses().contains(&from);
        match why {
            Refusal::NameTaken(_) | Refusal::Version(_) | Refusal::Locator(_)
                if !is_join_address =>
            {
                self.pending_join.take_choice();
            }
            Refusal::NameTaken(by) => self.stop_with_fatal(Fatal::NameTaken { by }),
            Refusal::Version(theirs) => {
                let ours = self.me().protocol;
                self.stop_with_fatal(Fatal::Version { theirs, ours });
            }
            Refusal::Locator(locator) => {
                self.accept_locator(&locator);
            }
            Refusal::NotInRoster => self.stop_with_fatal(Fatal::Unlisted { by: from }),
            Refusal::StaleGeneration(generation) => {
                let mut update = self.me().clone();
                update.generation = update.generation.max(generation.saturating_add(1));
                self.apply_update(now, update);
                self.send_join(from, id, self.pending_join.wanted_cluster(now, &self.config));
            }
            // Keep retrying: removing dead members makes room.
            Refusal::Full(members_max) => {
                self.emit(Event::Full { by: from, members_max });
            }
            // These are handled before the dispatch.
            Refusal::ClusterName { .. } | Refusal::Password { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::tests::bootstrap_node;
    use crate::member::tests::member;
    use std::time::Duration;

    const BY: ([u8; 4], u16) = ([10, 0, 0, 9], 7380);

    /// A node that has found a cluster waits to be admitted, and does not bootstrap another one in
    /// the meantime. It does not wait forever, though.
    #[test]
    fn no_bootstrap_happens_while_a_cluster_is_known() {
        let mut gossip = bootstrap_node("me");
        gossip.bootstrap.expected_nodes = 1;
        let by = (SocketAddr::from(BY), NodeId(9));
        gossip.on_cluster_discovered(Moment(1), by, ClusterId(7), true);
        let end = Moment(1) + gossip.config.founder_silence;
        let mut now = Moment(1);
        while now < end {
            gossip.advance(now);
            assert!(!gossip.cluster().is_some(), "after {now:?}");
            now = now + Duration::from_millis(100);
        }
        gossip.advance(now + gossip.config.join_retry * 2);
        assert!(gossip.cluster().is_some(), "the node waits forever");
    }

    /// A seed's cluster is preferred over one learned from a stray message, in either order.
    #[test]
    fn the_cluster_of_a_seed_is_preferred() {
        let (seed, stray) = ((SocketAddr::from(BY), NodeId(9)), ([10, 0, 0, 8], 7380));
        let stray = (SocketAddr::from(stray), NodeId(8));
        for first in [seed, stray] {
            let mut gossip = bootstrap_node("me");
            gossip.set_seeds(&[seed.0]);
            for by in [first, seed, stray] {
                gossip.choose_cluster(Moment(1), by, ClusterId(by.1.0), true);
            }
            assert_eq!(gossip.pending_join.wanted_cluster(Moment(1), &gossip.config), ClusterId(9));
        }
        let mut gossip = bootstrap_node("me");
        gossip.set_seeds(&[seed.0, stray.0]);
        let wait = choice_wait(&gossip.config);
        let at = |tenths: u32| Moment(1) + wait * tenths / 10;
        for (time, by, wanted_cluster) in
            [(0, seed, 9), (1, stray, 0), (2, stray, 0), (10, seed, 0)]
        {
            gossip.choose_cluster(at(time), by, ClusterId(by.1.0), true);
            assert_eq!(
                gossip.pending_join.wanted_cluster(at(time), &gossip.config),
                ClusterId(wanted_cluster)
            );
            assert_ne!(
                gossip.phase,
                LifecyclePhase::Stopped,
                "the first cluster has not replied again"
            );
        }
        gossip.choose_cluster(at(11), seed, ClusterId(9), true);
        assert_eq!(gossip.phase, LifecyclePhase::Stopped, "the seeds are in two live clusters");
    }

    /// The first cluster goes silent, so it is defunct and the second one is chosen.
    #[test]
    fn the_second_cluster_is_chosen_once_the_first_is_silent() {
        let (old, new) = ((SocketAddr::from(BY), NodeId(9)), ([10, 0, 0, 8], 7380));
        let new = (SocketAddr::from(new), NodeId(8));
        let mut gossip = bootstrap_node("me");
        gossip.set_seeds(&[old.0, new.0]);
        assert!(gossip.choose_cluster(Moment(1), old, ClusterId(7), true));
        let end = Moment(1) + gossip.config.founder_silence;
        assert!(!gossip.choose_cluster(Moment(2), new, ClusterId(8), true));
        assert!(
            gossip.has_chosen_cluster(Moment(2)),
            "the node must not bootstrap a third cluster"
        );
        assert!(gossip.choose_cluster(end, new, ClusterId(8), true));
        assert_eq!(gossip.pending_join.wanted_cluster(end, &gossip.config), ClusterId(8));
    }

    /// When all nodes restart into a new cluster, an address advertises it soon after the old one.
    #[test]
    fn the_choice_follows_an_address_that_changes_its_cluster() {
        let by = (SocketAddr::from(BY), NodeId(9));
        let mut gossip = bootstrap_node("me");
        gossip.set_seeds(&[by.0]);
        for (cluster, id) in [(7, 9), (8, 10)] {
            assert!(gossip.choose_cluster(Moment(1), (by.0, NodeId(id)), ClusterId(cluster), true));
            assert_eq!(
                gossip.pending_join.wanted_cluster(Moment(1), &gossip.config),
                ClusterId(cluster)
            );
        }
    }

    /// Otherwise a newcomer can recreate slots empty that the creator serves (3 of 2000 simulated
    /// clusters).
    #[test]
    fn a_node_enters_only_once_it_knows_the_admitting_member() {
        let mut gossip = bootstrap_node("c");
        gossip.handle_welcome(
            Moment(0),
            NodeId(1),
            (ClusterId(7), Locator::default()),
            vec![member("b", 2)],
        );
        assert_eq!(gossip.cluster(), ClusterId::NONE);
        gossip.handle_welcome(
            Moment(0),
            NodeId(1),
            (ClusterId(7), Locator::default()),
            vec![member("a", 1)],
        );
        assert_eq!((gossip.cluster(), gossip.members().count()), (ClusterId(7), 3));
    }
}
