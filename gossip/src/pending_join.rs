//! What a node knows only until it enters a cluster: its choice of cluster, its roster after a
//! restart, and a partial welcome. The protocol steps are in `gossip/join.rs` and
//! `gossip/rejoin.rs`.
//!
//! A newcomer chooses a cluster before it requests admission, so that no cluster admits a node that
//! is joining another one.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::action::Fatal;
use crate::config::Config;
use crate::member::Member;
use crate::mismatch::JoinRefusals;
use crate::roster::Roster;
use crate::seed_checks::SeedChecks;

/// `create_wait` divided by this is the time in which other seeds may advertise another cluster.
const CHOICE_WAIT_DIVISOR: u32 = 10;

/// What a node keeps until it enters a cluster: the cluster that it has chosen, a welcome that came
/// out of order, and the roster after a restart.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingJoin {
    choice: Option<ClusterChoice>,
    /// The sender and the members of welcome datagrams that overtook the first one.
    out_of_order_welcome: (NodeId, Vec<Member>),
    /// The previous instance's cluster, if this node restarted with a roster.
    pub(crate) rejoin: Option<Rejoin>,
    pub(crate) refusals: JoinRefusals,
    pub(crate) seed_checks: SeedChecks,
}

/// State of a restarted node that is rejoining the cluster of its roster.
#[derive(Clone, Debug)]
pub(crate) struct Rejoin {
    pub(crate) roster: Roster,
    /// When it first tried to contact the members.
    pub(crate) first_attempt_at: Option<Moment>,
}

/// The cluster that this node wants to join.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterChoice {
    pub(crate) cluster: ClusterId,
    /// The address of the member that last advertised the cluster.
    pub(crate) advertised_by: SocketAddr,
    pub(crate) advertiser_id: NodeId,
    /// When the cluster was last advertised.
    seen_at: Moment,
    /// When it was chosen.
    chosen_at: Moment,
    /// How much the cluster is preferred: whether a seed is in it, and whether it has a quorum.
    rank: ClusterRank,
    /// Another cluster of the same rank that is also among the seeds.
    rival: Option<RivalCluster>,
}

/// The preference between clusters: first whether a seed is in the cluster, then whether it has a
/// quorum. Next to a cluster with a quorum, one without is the remnant of a former cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ClusterRank {
    /// Whether one of this node's seeds is in the cluster.
    pub(crate) is_seed: bool,
    /// Whether the member that advertised the cluster reaches a quorum of its members.
    pub(crate) has_quorum: bool,
}

/// A second cluster among the seeds. There is no telling which is newer: while all nodes restart
/// into a new cluster, both send messages. If the first replies again later, the seed list is
/// wrong.
#[derive(Clone, Copy, Debug)]
struct RivalCluster {
    cluster: ClusterId,
    advertised_by: SocketAddr,
    seen_at: Moment,
}

/// The outcome of [`PendingJoin::consider_cluster`].
#[derive(Clone, Debug)]
pub(crate) enum JoinDecision {
    /// This node wants to join the cluster.
    Chosen,
    /// The cluster is chosen, and outranks this earlier choice, whose join must be withdrawn.
    Replaces(ClusterChoice),
    /// The cluster is a rival of the chosen one. This node joins neither for now.
    TiesWithChoice,
    /// The chosen cluster has replied again after a rival, so the seeds are in two live clusters.
    SeedsConflict(ClusterChoice, Fatal),
    /// Nothing changes.
    Ignored,
}

impl PendingJoin {
    /// The cluster to request in a join. [`ClusterId::NONE`] if none is known, if two are, or if
    /// the chosen one has no quorum and another one may still reply.
    pub(crate) fn wanted_cluster(&self, now: Moment, config: &Config) -> ClusterId {
        if let Some(rejoin) = &self.rejoin {
            return rejoin.roster.cluster;
        }
        let choice = self.current_choice(now, config).filter(|choice| {
            let has_waited =
                choice.rank.has_quorum || now.since(choice.chosen_at) >= config.create_wait;
            choice.rival.is_none() && has_waited
        });
        choice.map_or(ClusterId::NONE, |choice| choice.cluster)
    }

    /// The chosen cluster, unless it has been silent for too long.
    pub(crate) fn current_choice(&self, now: Moment, config: &Config) -> Option<ClusterChoice> {
        self.choice.filter(|choice| now.since(choice.seen_at) < config.founder_silence)
    }

    pub(crate) fn take_choice(&mut self) -> Option<ClusterChoice> {
        self.choice.take()
    }

    /// Considers the cluster that a member advertises. The first cluster of the highest rank wins.
    pub(crate) fn consider_cluster(
        &mut self,
        now: Moment,
        (advertised_by, advertiser_id): (SocketAddr, NodeId),
        cluster: ClusterId,
        rank: ClusterRank,
        config: &Config,
    ) -> JoinDecision {
        let new = ClusterChoice {
            cluster,
            advertised_by,
            advertiser_id,
            seen_at: now,
            chosen_at: now,
            rank,
            rival: None,
        };
        let (choice, decision) = match self.current_choice(now, config) {
            None => (new, JoinDecision::Chosen),
            Some(same) if same.cluster == cluster => {
                if let Some(rival) = same.rival.filter(|_| same.rank >= rank) {
                    // This message may already have been in flight when the rival sent its own.
                    if now.since(rival.seen_at) < choice_wait(config) {
                        return JoinDecision::Ignored;
                    }
                    let (clusters, by) =
                        ([cluster, rival.cluster], [same.advertised_by, rival.advertised_by]);
                    return JoinDecision::SeedsConflict(same, Fatal::TwoClusters { clusters, by });
                }
                let (chosen_at, rank) = (same.chosen_at, same.rank.max(rank));
                (ClusterChoice { chosen_at, rank, ..new }, JoinDecision::Chosen)
            }
            // The same address now advertises another cluster, so the first one is gone.
            Some(other) if other.advertised_by == advertised_by => (new, JoinDecision::Chosen),
            Some(other) if other.rank < rank => (new, JoinDecision::Replaces(other)),
            Some(other) if other.rank == rank && rank.is_seed && other.rival.is_none() => {
                let rival = Some(RivalCluster { cluster, advertised_by, seen_at: now });
                (ClusterChoice { rival, ..other }, JoinDecision::TiesWithChoice)
            }
            Some(_) => return JoinDecision::Ignored,
        };
        self.choice = Some(choice);
        decision
    }

    /// Collects the parts of a welcome from the member `by`, and returns them once they include
    /// that member's own entry.
    pub(crate) fn collect_welcome(
        &mut self,
        by: NodeId,
        mut members: Vec<Member>,
        members_max: usize,
    ) -> Option<Vec<Member>> {
        let (sender, early) = std::mem::take(&mut self.out_of_order_welcome);
        members.extend(early.into_iter().filter(|_| sender == by).take(members_max));
        if members.iter().any(|member| member.id == by) {
            return Some(members);
        }
        self.out_of_order_welcome = (by, members);
        None
    }
}

/// The time in which other seeds may advertise another cluster.
pub(crate) fn choice_wait(config: &Config) -> Duration {
    config.create_wait / CHOICE_WAIT_DIVISOR
}
