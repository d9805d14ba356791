//! Chooses voters that keep their majority whenever every slot does.
//!
//! A *clique* is a set of nodes of which any two share a slot. If two of them fail, that slot has
//! lost two of its three replicas. So a failure that all slots survive takes at most one node from
//! each clique. With five replicas, any three nodes of a clique share a slot, and two may fail.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use piccolo_ring::placement::Placement;
use piccolo_schema::ids::NodeId;

use super::voter_config::VoterList;
use super::voters::{MemberView, Presence};

/// With fewer voters, one of them would suffice, or none could fail.
const VOTERS_MIN: usize = 3;

/// The names of the nodes that should hold slots, in disjoint cliques.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Cliques {
    names: Vec<Vec<String>>,
    /// How many nodes of one clique can fail while every slot keeps its majority.
    failures_max: usize,
}

impl Cliques {
    /// Makes all these members vote.
    pub(crate) fn of_all(names: impl Iterator<Item = String>) -> Self {
        Self { names: vec![names.collect()], failures_max: 0 }
    }

    /// Partitions the owners greedily. Nodes that are not live come last, so that they are the
    /// ones to be left over.
    pub(crate) fn of_placement(placement: &Placement, is_live: impl Fn(&str) -> bool) -> Self {
        let mut owners_by_node = BTreeMap::<NodeId, BTreeSet<&[NodeId]>>::new();
        for (_, owners) in placement.ranges() {
            for owner in owners {
                owners_by_node.entry(*owner).or_default().insert(owners);
            }
        }
        let mut nodes = Vec::from_iter(placement.candidates());
        nodes.sort_by_key(|it| (!is_live(&it.name), &it.name));
        let replicas = placement.replicas().min(nodes.iter().filter(|it| it.weight > 0).count());
        let failures_max = replicas.saturating_sub(1) / 2;
        let mut cliques: Vec<(Vec<NodeId>, Vec<String>)> = Vec::new();
        for node in nodes {
            let Some(owners) = owners_by_node.remove(&node.id) else { continue };
            let owners = Vec::from_iter(owners);
            let fits = |ids: &[NodeId]| shares_with_any(&owners, ids, failures_max);
            let index = cliques.iter().position(|(ids, _)| fits(ids)).unwrap_or(cliques.len());
            cliques.resize(cliques.len().max(index + 1), Default::default());
            cliques[index].0.push(node.id);
            cliques[index].1.push(node.name.clone());
        }
        Self { names: cliques.into_iter().map(|(_, names)| names).collect(), failures_max }
    }

    /// The voters that should follow `listed`, among the `candidates`.
    pub(super) fn choose_voters<'a>(
        &'a self,
        listed: &VoterList,
        candidates: &BTreeMap<&'a str, MemberView>,
    ) -> BTreeSet<&'a str> {
        let is_listed = |name: &&str| listed.contains_key(*name);
        let holds_slots =
            |name: &&str| candidates.get(name).is_some_and(|it| it.holds_slots || is_listed(name));
        let holders =
            |names: &'a Vec<String>| names.iter().map(String::as_str).filter(holds_slots).collect();
        let mut cliques: Vec<Vec<&str>> = self.names.iter().map(holders).collect();
        cliques.sort_by_key(|it| Reverse(it.len()));
        // At least half of a large clique survives, so it never weakens a majority.
        let is_large = |it: &Vec<&str>| it.len() >= (2 * self.failures_max).max(1);
        let (large, small) = cliques.split_at(cliques.partition_point(is_large));
        let mut voters: BTreeSet<&str> = large.iter().flatten().copied().collect();
        if voters.is_empty() {
            // The slots have nowhere to go, so they stay with their replicas.
            voters
                .extend(candidates.keys().copied().filter(|it| is_listed(it) || listed.is_empty()));
        }
        let failures = large.len() * self.failures_max;
        let count_min = VOTERS_MIN.max(2 * failures + 1);
        let survivors = large.iter().map(Vec::len).sum::<usize>() - failures;
        let count_max = count_min.max((2 * survivors).saturating_sub(1));

        // A slot with too few owners reserves a vote for an absent member, and so do the voters.
        let is_owner = |name: &&str| small.iter().any(|it| it.contains(name));
        let mut reserved: Vec<&str> = candidates.keys().copied().filter(is_listed).collect();
        reserved.retain(|name| !is_owner(name) && !candidates[name].is_retired);
        reserved.sort_by_key(|name| candidates[name].presence != Presence::Live);
        let mut others: Vec<&str> = candidates.keys().copied().collect();
        others.sort_by_key(|name| (candidates[name].is_retired, !is_listed(name)));
        for (names, count) in
            [(reserved, count_min), (small.concat(), count_max), (others, VOTERS_MIN)]
        {
            for name in names {
                voters.extend((voters.len() < count).then_some(name));
            }
        }
        voters
    }
}

/// Whether each choice of up to `count` of the `nodes` is part of one of these sets of `owners`.
fn shares_with_any(owners: &[&[NodeId]], nodes: &[NodeId], count: usize) -> bool {
    let shares = |(index, node): (usize, &NodeId)| {
        let mut with_node = owners.iter().copied().filter(|it| it.contains(node)).peekable();
        with_node.peek().is_some()
            && (count == 1
                || shares_with_any(&with_node.collect::<Vec<_>>(), &nodes[index + 1..], count - 1))
    };
    count == 0 || nodes.iter().enumerate().all(shares)
}

#[cfg(test)]
mod tests;
