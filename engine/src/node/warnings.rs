//! What the operator was warned of, so that a trouble that lasts does not fill the log.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::Gossip;
use piccolo_schema::time::Moment;

use super::advice;
use crate::seldom::Seldom;

/// Time without a cluster after which the operator is told, and between two such lines.
const NO_CLUSTER_TOLD_AFTER: Duration = Duration::from_secs(10);
const NO_CLUSTER_TOLD_EVERY: Duration = Duration::from_mins(1);

/// How long it counts that a seed was heard in another cluster. One is asked every 10 s or so.
const FOREIGN_SEED_MEMORY: Duration = Duration::from_mins(1);

/// Which warnings are due. Whoever is answered that one is has to give it.
#[derive(Debug)]
pub(super) struct Warnings {
    /// When the operator is to be told next that no cluster is found.
    no_cluster_at: Moment,
    /// Who said that a cluster has no room for this node, and how many members it takes.
    full: Option<(SocketAddr, u32)>,
    /// Whether the operator was told that a majority is lacking.
    minority: bool,
    /// The seed that was last heard in another cluster, and when.
    foreign_seed: Option<(SocketAddr, Moment)>,
    two_clusters: Seldom,
    unheard: Seldom,
    blocked_leave: Seldom,
}

impl Warnings {
    /// Those of a node that starts now.
    pub(super) fn new(now: Moment) -> Self {
        Self {
            no_cluster_at: now + NO_CLUSTER_TOLD_AFTER,
            full: None,
            minority: false,
            foreign_seed: None,
            two_clusters: Seldom::default(),
            unheard: Seldom::default(),
            blocked_leave: Seldom::default(),
        }
    }

    /// The search for a cluster begins now at the earliest.
    pub(super) fn begin_search(&mut self, now: Moment) {
        self.no_cluster_at = now + NO_CLUSTER_TOLD_AFTER;
    }

    /// Notes that a cluster has no room, as the reason for the next [`Self::no_cluster`].
    pub(super) fn note_full(&mut self, by: SocketAddr, members_max: u32) {
        self.full = Some((by, members_max));
    }

    pub(super) fn note_foreign_seed(&mut self, now: Moment, seed: SocketAddr) {
        self.foreign_seed = Some((seed, now));
    }

    /// A seed that was heard in another cluster lately.
    pub(super) fn foreign_seed(&self, now: Moment) -> Option<SocketAddr> {
        let (seed, heard) = self.foreign_seed?;
        (now < heard + FOREIGN_SEED_MEMORY).then_some(seed)
    }

    /// Why this node is in no cluster, if it is in none and it is time to say so.
    pub(super) fn no_cluster(&mut self, now: Moment, gossip: &Gossip) -> Option<String> {
        if now < self.no_cluster_at || gossip.cluster().is_some() {
            return None;
        }
        self.no_cluster_at = now + NO_CLUSTER_TOLD_EVERY;
        Some(match self.full.take() {
            Some((by, members_max)) => advice::full(by, members_max),
            None => advice::no_cluster(gossip),
        })
    }

    /// Whether to say that a majority is `lacking`: once each time that it is lost.
    pub(super) fn minority_is_due(&mut self, lacking: bool) -> bool {
        let told = std::mem::replace(&mut self.minority, lacking);
        lacking && !told
    }

    /// Whether to say that another cluster has a member or a seed of this one.
    pub(super) fn two_clusters_are_due(&mut self, now: Moment) -> bool {
        self.two_clusters.may(now)
    }

    /// Whether to say that a leave makes no progress.
    pub(super) fn blocked_leave_is_due(&mut self, now: Moment) -> bool {
        self.blocked_leave.may(now)
    }

    /// Whether to say that no member answers.
    pub(super) fn unheard_is_due(&mut self, now: Moment) -> bool {
        self.unheard.may(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_is_told_once_each_time() {
        let mut warnings = Warnings::new(Moment(0));
        let due = [false, true, true, false, true].map(|lacking| warnings.minority_is_due(lacking));
        assert_eq!(due, [false, true, false, false, true]);
    }
}
