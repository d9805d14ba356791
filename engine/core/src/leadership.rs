//! Which of a slot's replicas should lead: the one with the best [`Rank`].
//!
//! The ring decides where data lives, and its order breaks ties here. A node sorts each slot's
//! owners by this rank, which gives the order of campaigns. A leader applies the same rank to the
//! voters that can take over now. Everything else only observes, and fills in a [`Leadership`].

pub(crate) mod listing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use piccolo_admin_api::leaders::HandoverReason;
use piccolo_schema::ids::{NodeId, Slot};

/// A fault that a node finds in itself, from the mildest to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum NodeFault {
    Recovering,
    /// Such a node serves well, since it uses cluster time.
    Clock,
    Slow,
    /// The report gives no cause that this release knows.
    Unnamed,
    Disk,
}

/// The inputs to the choice of leaders. All nodes derive them from the same reports.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Leadership {
    pub(crate) faults: BTreeMap<NodeId, NodeFault>,
    pub(crate) down_links: BTreeSet<Link>,
    /// The links that are down or recently were, and so may fail again.
    pub(crate) unreliable_links: BTreeSet<Link>,
    /// The nodes that have a fault or a link down or are the home node, now or a moment ago.
    pub(crate) affected_nodes: BTreeSet<NodeId>,
    /// The node that has claimed each hot slot; `NodeId::NONE` if the claim has just ended.
    pub(crate) claims: BTreeMap<Slot, NodeId>,
    /// The node on which leaders gather.
    pub(crate) home: Option<NodeId>,
}

/// The two ends of a link, in no direction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Link([NodeId; 2]);

impl Link {
    pub(crate) fn between(one: NodeId, other: NodeId) -> Self {
        Self([one.min(other), one.max(other)])
    }

    pub(crate) fn ends(self) -> [NodeId; 2] {
        self.0
    }
}

/// How well a replica would lead. Less is better, and an earlier field outranks a later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Rank {
    pub(crate) health: HealthRank,
    lacks_claim: bool,
    is_not_home: bool,
}

/// The part of a [`Rank`] that faults decide.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct HealthRank {
    /// Its own disk is bad, or it reaches no majority of working disks.
    cannot_write: bool,
    /// Replicas at their other ends would fall behind, and the clients there would need a relay.
    unreliable_links: usize,
    fault: Option<NodeFault>,
}

/// The replica that should lead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Choice {
    pub(crate) leader: NodeId,
    /// Why the first candidate should not lead; `None` if it should.
    pub(crate) reason: Option<HandoverReason>,
}

impl Leadership {
    /// Chooses among the candidates in `replicas`. Of equal ranks, the earlier one wins.
    pub(crate) fn choose(
        &self,
        slot: Slot,
        replicas: &[NodeId],
        is_candidate: impl Fn(NodeId) -> bool,
    ) -> Option<Choice> {
        let candidates = replicas.iter().copied().filter(|node| is_candidate(*node));
        let mut ranked = candidates.map(|node| (self.rank(slot, replicas, node), node)).peekable();
        let (first, _) = *ranked.peek()?;
        let (best, leader) = ranked.min_by_key(|(rank, _)| *rank)?;
        let reason = (best < first).then(|| match first.health.fault {
            _ if first.health == best.health && best.lacks_claim => HandoverReason::Home,
            _ if first.health == best.health => HandoverReason::Load,
            Some(NodeFault::Disk) => HandoverReason::Disk,
            fault if fault <= best.health.fault => HandoverReason::Link,
            Some(NodeFault::Slow) => HandoverReason::Slow,
            Some(NodeFault::Clock) => HandoverReason::Clock,
            Some(NodeFault::Recovering) => HandoverReason::Recovering,
            Some(NodeFault::Unnamed) | None => HandoverReason::Unhealthy,
        });
        Some(Choice { leader, reason })
    }

    /// The rank of `node` as the leader of these replicas.
    pub(crate) fn rank(&self, slot: Slot, replicas: &[NodeId], node: NodeId) -> Rank {
        let has_disk = |node: &&NodeId| !self.has_bad_disk(**node);
        let is_unreliable =
            |to: &&NodeId| self.unreliable_links.contains(&Link::between(node, **to));
        let reachable = replicas.iter().filter(|other| self.are_linked(node, **other));
        let health = HealthRank {
            cannot_write: !has_disk(&&node)
                || reachable.filter(has_disk).count() <= replicas.len() / 2,
            unreliable_links: replicas.iter().filter(is_unreliable).count(),
            fault: self.faults.get(&node).copied(),
        };
        let lacks_claim = self.claims.get(&slot) != Some(&node);
        Rank { health, lacks_claim, is_not_home: self.home != Some(node) }
    }

    /// Whether `node` has the best rank in every slot that it holds.
    pub(crate) fn always_prefers(&self, node: NodeId) -> bool {
        self.home == Some(node)
            && self.faults.is_empty()
            && self.unreliable_links.is_empty()
            && self.claims.is_empty()
    }

    pub(crate) fn has_bad_disk(&self, node: NodeId) -> bool {
        self.faults.get(&node) == Some(&NodeFault::Disk)
    }

    pub(crate) fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        !self.down_links.contains(&Link::between(one, other))
    }

    /// Whether health or load has a part in choosing this slot's leader. A transfer is then a
    /// *handover*, and otherwise a step of rebalancing.
    pub(crate) fn affects(&self, slot: Slot, replicas: &[NodeId]) -> bool {
        self.claims.contains_key(&slot)
            || replicas.iter().any(|node| self.affected_nodes.contains(node))
    }

    pub(crate) fn affects_no_slot(&self) -> bool {
        self.claims.is_empty() && self.affected_nodes.is_empty()
    }
}
