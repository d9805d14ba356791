//! A newcomer's choice of cluster. It chooses before it requests admission, so that no cluster
//! admits a node that is joining another one.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::action::{Event, Fatal};
use crate::gossip::{Gossip, Phase};
use crate::member::{Member, State};
use crate::protocol::message::Body;
use crate::timers::Timer;

/// `create_wait` divided by this is the time in which other seeds may advertise another cluster.
const CHOICE_WAIT_DIVISOR: u32 = 10;

/// The cluster that this node wants to join.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterChoice {
    cluster: ClusterId,
    /// The member that last advertised it, and when.
    pub(crate) by: SocketAddr,
    pub(crate) id: NodeId,
    seen_at: Moment,
    /// When it was chosen.
    since: Moment,
    rank: Rank,
    /// Another cluster of the same rank that is also among the seeds.
    rival: Option<Rival>,
}

/// The preference between clusters: first whether a seed is in the cluster, then whether it has a
/// quorum. Next to a cluster with a quorum, one without is the remnant of a former cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Rank {
    is_seed: bool,
    has_quorum: bool,
}

/// A second cluster among the seeds. There is no telling which is newer: while all nodes restart
/// into a new cluster, both send messages. If the first replies again later, the seed list is
/// wrong.
#[derive(Clone, Copy, Debug)]
struct Rival {
    cluster: ClusterId,
    by: SocketAddr,
    seen_at: Moment,
}

impl Gossip {
    /// The cluster to request in a join. [`ClusterId::NONE`] if none is known, if two are, or if
    /// the chosen one has no quorum and another one may still reply.
    pub(crate) fn wanted_cluster(&self, now: Moment) -> ClusterId {
        if let Some(resumption) = &self.rejoin {
            return resumption.roster.cluster;
        }
        let choice = self.chosen(now).filter(|choice| {
            let has_waited =
                choice.rank.has_quorum || now.since(choice.since) >= self.config.create_wait;
            choice.rival.is_none() && has_waited
        });
        choice.map_or(ClusterId::NONE, |choice| choice.cluster)
    }

    /// The chosen cluster, unless it has been silent for too long.
    pub(crate) fn chosen(&self, now: Moment) -> Option<ClusterChoice> {
        let silence = self.config.founder_silence;
        self.choice.filter(|choice| now.since(choice.seen_at) < silence)
    }

    /// Whether there is a cluster to join, in which case this node must not bootstrap one.
    pub(crate) fn has_chosen(&self, now: Moment) -> bool {
        self.chosen(now).is_some()
    }

    /// Whether a cluster's datagram concerns this node: it is addressed to this instance, or is
    /// about a previous one. Pings to a previous node at our address do not, nor do updates about a
    /// node elsewhere with our name.
    pub(crate) fn concerns_us(&self, to: NodeId, updates: &[Member]) -> bool {
        to == self.id
            || updates.iter().any(|update| self.is_us(&update.name) && update.peer == self.peer)
    }

    /// Handles a message that reveals a cluster while this node is in none. Delays the join
    /// briefly, so that the other contacted nodes can advertise their clusters.
    pub(crate) fn discover_cluster(
        &mut self,
        now: Moment,
        by: (SocketAddr, NodeId),
        cluster: ClusterId,
        has_quorum: bool,
    ) {
        match self.phase {
            Phase::Creating { .. } => self.stop(Event::CreateRefused { by: by.0 }),
            Phase::Seeking { .. } => {
                let known = self.chosen(now).is_some_and(|choice| choice.cluster == cluster);
                if self.choose_cluster(now, by, cluster, has_quorum) && !known {
                    self.timers.set_at_latest(Timer::Join, now + self.choice_wait());
                }
            }
            Phase::Member | Phase::Stopped => {}
        }
    }

    pub(crate) fn choice_wait(&self) -> Duration {
        self.config.create_wait / CHOICE_WAIT_DIVISOR
    }

    /// Considers a cluster, and returns whether this node wants to join it. The first cluster of
    /// the highest rank wins. Two clusters among the seeds are fatal if the first replies again
    /// later.
    pub(crate) fn choose_cluster(
        &mut self,
        now: Moment,
        (by, id): (SocketAddr, NodeId),
        cluster: ClusterId,
        has_quorum: bool,
    ) -> bool {
        if self.rejects_cluster(cluster, by) {
            return false;
        }
        let rank = Rank { is_seed: self.seeds.contains(&by), has_quorum };
        let chosen = self.chosen(now);
        match chosen.filter(|choice| choice.cluster != cluster) {
            // The same address now advertises another cluster, so the first one is gone.
            Some(other) if other.by == by => {}
            Some(other) if other.rank < rank => self.withdraw_join(other),
            Some(other) => {
                if other.rank == rank && rank.is_seed && other.rival.is_none() {
                    let rival = Some(Rival { cluster, by, seen_at: now });
                    self.choice = Some(ClusterChoice { rival, ..other });
                    self.timers.set_at_latest(Timer::Join, now + self.choice_wait());
                }
                return false;
            }
            None => {}
        }
        let same = chosen.filter(|choice| choice.cluster == cluster);
        if let Some(choice) = same
            && let Some(rival) = choice.rival
            && choice.rank >= rank
        {
            self.stop_if_seeds_conflict(now, choice, rival);
            return false;
        }
        let (since, rank) =
            same.map_or((now, rank), |choice| (choice.since, choice.rank.max(rank)));
        self.choice =
            Some(ClusterChoice { cluster, by, id, seen_at: now, since, rank, rival: None });
        true
    }

    /// Handles a message from the chosen cluster after a rival has sent one. Ignores messages that
    /// may already have been in flight at that time.
    fn stop_if_seeds_conflict(&mut self, now: Moment, choice: ClusterChoice, rival: Rival) {
        if now.since(rival.seen_at) >= self.choice_wait() {
            self.withdraw_join(choice);
            let clusters = [choice.cluster, rival.cluster];
            self.fatal(Fatal::TwoClusters { clusters, by: [choice.by, rival.by] });
        }
    }

    /// Sends a leave message to a cluster that may have admitted this node already, or may be
    /// running a name conflict check for it.
    pub(crate) fn withdraw_join(&mut self, choice: ClusterChoice) {
        let me = self.me();
        let incarnation = me.incarnation.saturating_add(1);
        let left = Member { incarnation, said: State::Left, state: State::Left, ..me.clone() };
        self.cluster = choice.cluster;
        self.send(choice.by, choice.id, Body::Gossip, vec![left.clone()]);
        for seed in self.seeds.clone() {
            if seed != choice.by {
                self.send(seed, NodeId::NONE, Body::Gossip, vec![left.clone()]);
            }
        }
        self.cluster = ClusterId::NONE;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::bootstrap_node;

    const BY: ([u8; 4], u16) = ([10, 0, 0, 9], 7380);

    /// A node that has found a cluster waits to be admitted, and does not bootstrap another one in
    /// the meantime. It does not wait forever, though.
    #[test]
    fn no_bootstrap_happens_while_a_cluster_is_known() {
        let mut gossip = bootstrap_node("me");
        gossip.expect = 1;
        let by = (SocketAddr::from(BY), NodeId(9));
        gossip.discover_cluster(Moment(1), by, ClusterId(7), true);
        let end = Moment(1) + gossip.config.founder_silence;
        let mut now = Moment(1);
        while now < end {
            gossip.advance(now);
            assert!(!gossip.cluster().is_some(), "after {now:?}");
            now = now + Duration::from_millis(100);
        }
        gossip.advance(now + gossip.config.join_retry * 2);
        assert!(gossip.cluster().is_some(), "it waits for ever");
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
            assert_eq!(gossip.wanted_cluster(Moment(1)), ClusterId(9));
        }
        let mut gossip = bootstrap_node("me");
        gossip.set_seeds(&[seed.0, stray.0]);
        let wait = gossip.choice_wait();
        let at = |tenths: u32| Moment(1) + wait * tenths / 10;
        for (time, by, wanted_cluster) in
            [(0, seed, 9), (1, stray, 0), (2, stray, 0), (10, seed, 0)]
        {
            gossip.choose_cluster(at(time), by, ClusterId(by.1.0), true);
            assert_eq!(gossip.wanted_cluster(at(time)), ClusterId(wanted_cluster));
            assert_ne!(gossip.phase, Phase::Stopped, "the first was not heard again");
        }
        gossip.choose_cluster(at(11), seed, ClusterId(9), true);
        assert_eq!(gossip.phase, Phase::Stopped, "both are named, and both are there");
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
        assert!(gossip.has_chosen(Moment(2)), "it may found a third one");
        assert!(gossip.choose_cluster(end, new, ClusterId(8), true));
        assert_eq!(gossip.wanted_cluster(end), ClusterId(8));
    }

    /// When all nodes restart into a new cluster, an address advertises it soon after the old one.
    #[test]
    fn the_choice_follows_an_address_that_changes_its_cluster() {
        let by = (SocketAddr::from(BY), NodeId(9));
        let mut gossip = bootstrap_node("me");
        gossip.set_seeds(&[by.0]);
        for (cluster, id) in [(7, 9), (8, 10)] {
            assert!(gossip.choose_cluster(Moment(1), (by.0, NodeId(id)), ClusterId(cluster), true));
            assert_eq!(gossip.wanted_cluster(Moment(1)), ClusterId(cluster));
        }
    }
}
