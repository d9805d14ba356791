//! Conflicts between clusters: if two clusters list the same node, the one with a quorum wins. Here
//! a cluster has a quorum if at least half of its members reply to heartbeats.
//!
//! A stray datagram never stops a node. A node that another cluster lists by name, or addresses by
//! a wrong id, introduces itself. The other side looks up the name, and replies whether it lists
//! that node (a claim) and how many of its own members it reaches. The node stops if, for some
//! time, it is claimed by a cluster that has a quorum and is no smaller than its own. If instead
//! most members of the other side now run in another cluster, the other side's cluster is defunct
//! and that side stops. Of two halves, the one that was paused loses.
//!
//! This file weighs the evidence. The protocol steps are in `gossip/cluster_conflict.rs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::action::Fatal;
use crate::member::{Member, State};
use crate::table::Table;

/// How long a member's sighting in another cluster counts. Long enough to ping each of a few dead
/// members several times.
const OTHER_CLUSTER_SIGHTING_TTL: Duration = Duration::from_mins(1);

/// A member that stays live this long after its name was seen in another cluster is a different
/// node that merely has the same name.
const NAMESAKE_CONFIRMATION_TIME: Duration = Duration::from_mins(1);

/// Maximum number of namesakes remembered per member; the newest are kept.
const SAME_NAME_NODES_PER_MEMBER_MAX: usize = 8;

/// The minimum time between two counted claims of another cluster that this node is its member.
/// Less than a second proves nothing: our own members may not have replied yet after a join or a
/// pause, and the other cluster may not have noticed its own pause.
const MEMBERSHIP_CLAIM_INTERVAL_MIN: Duration = Duration::from_millis(300);
/// This node exits once another cluster has claimed this many times that it is its member.
const FOREIGN_CLAIMS_BEFORE_EXIT: u32 = 6;

/// For how many consecutive probe intervals our cluster must look defunct. After a pause, a node
/// reaches no member for the 100 ms until its next heartbeat.
const DEFUNCT_PROBES_BEFORE_EXIT: u32 = 3;

/// After a pause this long, the other members may have abandoned this node and its cluster. With
/// the defaults, no shorter pause gets a node declared dead.
const LONG_PAUSE_MIN: Duration = Duration::from_secs(3);

/// Time after a long pause in which other nodes make contact and this node learns what it missed.
const STRICT_MAJORITY_PERIOD: Duration = Duration::from_secs(10);

/// A claim expires if it is not repeated for this long.
const FOREIGN_MEMBERSHIP_CLAIM_TTL: Duration = Duration::from_secs(5);

/// What this node knows about other clusters.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterConflicts {
    /// The sender and time of the last unsigned datagram for a member of another cluster.
    pub(crate) unsigned_claim: Option<(SocketAddr, Moment)>,
    /// Until then, the cluster that this node has created may be a mistake that such a sender can
    /// reveal.
    pub(crate) checks_claimants_until: Moment,
    /// Our members whose names now run in another cluster.
    members_in_other_clusters: BTreeMap<String, OtherClusterSighting>,
    /// By the name of a live member: the addresses of other clusters' nodes that have the same
    /// name, and when each was first seen.
    same_name_foreign_nodes: BTreeMap<String, Vec<(SocketAddr, Moment)>>,
    /// The current claim that this node is a member of another cluster, which outranks our own.
    outranking_claim: Option<OutrankingClaim>,
    /// While this node has no quorum: the cluster in which most of our members now run, a member of
    /// it, and for how many consecutive probes that has been so.
    own_cluster_defunct_evidence: Option<(ClusterId, SocketAddr, u32)>,
    /// For each other member, until when it is known to be reachable.
    pub(crate) members_reachable_until: Vec<Moment>,
    /// Until then, exactly half is no quorum: the other half may have restarted into a new cluster
    /// while this node was paused.
    strict_majority_until: Moment,
}

/// A node with the name of one of our dead members was seen in another cluster.
#[derive(Clone, Debug)]
struct OtherClusterSighting {
    cluster: ClusterId,
    seen_at: Moment,
    /// The id of the dead instance in our cluster.
    dead_instance_id: NodeId,
}

/// A claim by a cluster that lists this node, has a quorum, and reaches no fewer members than this
/// node does.
#[derive(Clone, Copy, Debug)]
struct OutrankingClaim {
    /// The other cluster, which claims this node as its member.
    cluster: ClusterId,
    /// The address and id of the other cluster's member that last made the claim.
    sender: (SocketAddr, NodeId),
    /// How many times the claim was made, counting only those at least
    /// [`MEMBERSHIP_CLAIM_INTERVAL_MIN`] apart.
    claim_count: u32,
    last_claimed_at: Moment,
}

impl OutrankingClaim {
    fn is_expired(&self, now: Moment) -> bool {
        now.since(self.last_claimed_at) > FOREIGN_MEMBERSHIP_CLAIM_TTL
    }
}

/// The outcome of [`ClusterConflicts::record_claim`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClaimOutcome {
    /// The other cluster has no quorum, or reaches fewer members than this node does.
    Disputed,
    /// The other cluster outranks ours, but not yet for long enough.
    Pending,
    /// This node is in the wrong cluster.
    WrongCluster,
}

impl ClusterConflicts {
    /// Records a pause of this node. After a long one, it loses ties for a while.
    pub(crate) fn record_pause(&mut self, now: Moment, pause: Duration) {
        if pause >= LONG_PAUSE_MIN {
            self.strict_majority_until = now + STRICT_MAJORITY_PERIOD;
        }
    }

    /// The number of reachable members, including this node; zero if they are not a quorum. Exactly
    /// half is a quorum, except shortly after a long pause of this node.
    pub(crate) fn quorum_size(&self, now: Moment) -> u32 {
        let reachable_until = &self.members_reachable_until;
        let quorum_size = 1 + reachable_until.iter().filter(|until| now < **until).count();
        let members = 1 + reachable_until.len();
        let tied = 2 * quorum_size == members && now >= self.strict_majority_until;
        if 2 * quorum_size > members || tied { quorum_size as u32 } else { 0 }
    }

    /// Records that a node of another cluster has the name of a live member at a different address.
    pub(crate) fn record_namesake(&mut self, now: Moment, table: &Table, update: &Member) {
        let namesakes = &mut self.same_name_foreign_nodes;
        namesakes.retain(|name, _| table.get(name).is_some());
        let Some(listed) = table.get(&update.name) else { return };
        let elsewhere =
            listed.state.is_live() && listed.id != update.id && listed.peer != update.peer;
        if elsewhere {
            let known = namesakes.entry(update.name.clone()).or_default();
            if !known.iter().any(|(peer, _)| *peer == update.peer) {
                known.truncate(SAME_NAME_NODES_PER_MEMBER_MAX - 1);
                known.insert(0, (update.peer, now));
            }
        }
    }

    /// Whether our member is, or was, the node with its name in the other cluster. That is so if it
    /// has the same id; or the same address, which makes it the newer instance whatever the clocks
    /// say; or if it is a newer instance elsewhere, unless the two run or ran side by side.
    pub(crate) fn is_same_node(&self, listed: &Member, update: &Member) -> bool {
        let moved = || {
            let later = (update.start_time(), update.id) > (listed.start_time(), listed.id);
            later && !listed.state.is_live() && !self.is_namesake(listed, update)
        };
        listed.is_name_reserved()
            && (listed.id == update.id || listed.peer == update.peer || moved())
    }

    /// Whether the update's node was seen in another cluster at least `NAMESAKE_CONFIRMATION_TIME`
    /// before our member entered its current state, so that the two ran side by side.
    fn is_namesake(&self, listed: &Member, update: &Member) -> bool {
        let known = self.same_name_foreign_nodes.get(&update.name);
        known.into_iter().flatten().any(|(peer, since)| {
            *peer == update.peer && listed.since.since(*since) >= NAMESAKE_CONFIRMATION_TIME
        })
    }

    /// Records that a member's name now runs in another cluster.
    pub(crate) fn record_member_in_other_cluster(
        &mut self,
        now: Moment,
        table: &Table,
        listed: &Member,
        cluster: ClusterId,
    ) {
        self.members_in_other_clusters.retain(|name, _| table.get(name).is_some());
        self.members_in_other_clusters.insert(
            listed.name.clone(),
            OtherClusterSighting { cluster, seen_at: now, dead_instance_id: listed.id },
        );
    }

    /// Returns how many members now run only in `cluster`, and how many members there are.
    fn count_members_moved_to(
        &self,
        now: Moment,
        table: &Table,
        cluster: ClusterId,
    ) -> (usize, usize) {
        let members =
            || table.iter().filter(|it| it.state != State::Left && !table.retired.contains(&it.id));
        let runs_there = |member: &&Member| {
            self.members_in_other_clusters.get(&member.name).is_some_and(|moved| {
                let fresh = now.since(moved.seen_at) < OTHER_CLUSTER_SIGHTING_TTL;
                moved.cluster == cluster && moved.dead_instance_id == member.id && fresh
            })
        };
        // A durable voter's directory stays in its cluster, whatever runs under its name.
        let dead = members().filter(|member| !member.state.is_live() && !member.stores_votes());
        (dead.filter(runs_there).count(), members().count())
    }

    /// Whether our cluster looks defunct: it has no quorum, and most members now run in `cluster`.
    /// A cluster with a quorum is not defunct, since it may lead slots recovered from those
    /// members.
    fn is_own_cluster_defunct(&self, now: Moment, table: &Table, cluster: ClusterId) -> bool {
        let (moved, members) = self.count_members_moved_to(now, table, cluster);
        let tied = 2 * moved == members && now < self.strict_majority_until;
        self.quorum_size(now) == 0 && (2 * moved > members || tied)
    }

    /// Whether our cluster looks defunct next to `cluster`, which has a member at `by`. If so,
    /// starts counting the probes for which it stays so.
    pub(crate) fn detect_defunct(
        &mut self,
        now: Moment,
        table: &Table,
        cluster: ClusterId,
        by: SocketAddr,
    ) -> bool {
        let is_defunct = self.is_own_cluster_defunct(now, table, cluster);
        if is_defunct
            && self.own_cluster_defunct_evidence.is_none_or(|(other, ..)| other != cluster)
        {
            self.own_cluster_defunct_evidence = Some((cluster, by, 0));
        }
        is_defunct
    }

    /// Runs with each probe. Returns the error that stops this node once its cluster has looked
    /// defunct for several consecutive probes.
    pub(crate) fn confirm_defunct(&mut self, now: Moment, table: &Table) -> Option<Fatal> {
        let (cluster, by, times) = self.own_cluster_defunct_evidence?;
        if !self.is_own_cluster_defunct(now, table, cluster) {
            self.own_cluster_defunct_evidence = None;
        } else if times + 1 < DEFUNCT_PROBES_BEFORE_EXIT {
            self.own_cluster_defunct_evidence = Some((cluster, by, times + 1));
        } else {
            let (moved, members) = self.count_members_moved_to(now, table, cluster);
            return Some(Fatal::Over { cluster, by, moved, members });
        }
        None
    }

    /// Records a claim on this node by a member of `cluster` that reaches `quorum_size` members.
    /// Only repeated claims that outrank our cluster add up; a weaker one resets that cluster's
    /// count.
    pub(crate) fn record_claim(
        &mut self,
        now: Moment,
        cluster: ClusterId,
        sender: (SocketAddr, NodeId),
        quorum_size: u32,
    ) -> ClaimOutcome {
        let before = self.outranking_claim.take_if(|claim| claim.cluster == cluster);
        if quorum_size == 0 || quorum_size < self.quorum_size(now) {
            return ClaimOutcome::Disputed;
        }
        let (claim_count, last_claimed_at) = match before.filter(|claim| !claim.is_expired(now)) {
            Some(before) if now.since(before.last_claimed_at) < MEMBERSHIP_CLAIM_INTERVAL_MIN => {
                (before.claim_count, before.last_claimed_at)
            }
            Some(before) => (before.claim_count + 1, now),
            None => (1, now),
        };
        self.outranking_claim =
            Some(OutrankingClaim { cluster, sender, claim_count, last_claimed_at });
        if claim_count >= FOREIGN_CLAIMS_BEFORE_EXIT {
            ClaimOutcome::WrongCluster
        } else {
            ClaimOutcome::Pending
        }
    }

    /// The sender of the claim that outranks our cluster. Drops the claim if it has expired.
    pub(crate) fn outranking_claim_sender(&mut self, now: Moment) -> Option<(SocketAddr, NodeId)> {
        self.outranking_claim.take_if(|claim| claim.is_expired(now));
        self.outranking_claim.map(|claim| claim.sender)
    }
}
