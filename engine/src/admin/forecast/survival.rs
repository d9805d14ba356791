//! Whether the cluster would survive the loss of a node, a worker or a zone.
//!
//! A placement for each possible loss would take too long at 100 nodes. Repair uses any node with
//! room, so it suffices to find such a node for each lost replica.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use piccolo_admin_api::forecast::{Loss, Survival};
use piccolo_admin_api::status::MemberState::{Dead, Leaving, Left, Stopped, Suspect};
use piccolo_ring::zones::zone_limit;

use super::{Forecast, Node, Range};

const NO_USER_QUORUM: &str = "no, the voters on users would have no quorum without";

/// What a loss costs. The order of the fields makes the worst outcome the greatest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Outcome {
    loses_majority: bool,
    loses_user_quorum: bool,
    loses_member_quorum: bool,
    repair: Repair,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Repair {
    Complete,
    TooFewNodesOrZones,
    NoRoom,
}

/// The nodes that stay, in the form that the search for room needs.
struct Topology<'a> {
    forecast: &'a Forecast<'a>,
    /// The nodes of each zone, by the zone's name.
    zones: BTreeMap<&'a str, Vec<usize>>,
    /// The ranges that each node owns, as indexes into [`Forecast::ranges`].
    ranges_by_node: Vec<Vec<usize>>,
    /// The number of voters of a slot, whether or not they run.
    voters: usize,
    /// The most replicas of a slot in one zone. It stays in force while a zone is down.
    zone_limit: Option<usize>,
}

impl Forecast<'_> {
    /// `None` while the node has no cluster, or the ring is empty.
    pub(in crate::admin) fn survival(&self) -> Option<Survival> {
        self.status.cluster.as_ref()?;
        if self.is_cache {
            return self.cache_survival();
        }
        let topology = Topology::of(self)?;
        let nodes = topology.zones.values().flatten();
        let (outcome, name) =
            nodes.map(|&node| (topology.outcome(&[node]), &self.nodes[node].member.name)).max()?;
        let zones = topology.zones.iter().filter(|(name, _)| !name.is_empty());
        let worst = zones.map(|(name, nodes)| (topology.outcome(nodes), name)).max();
        Some(Survival {
            node: outcome.describe(name),
            zone: worst.map(|(outcome, name)| outcome.describe(&format!("zone {name}"))),
            worker: self.worker_loss(&topology),
        })
    }

    /// A cache survives while more than half of its active nodes, which are those on the ring, run.
    fn cache_survival(&self) -> Option<Survival> {
        let active: BTreeSet<_> = self.status.ring.iter().flat_map(|it| &it.owners).collect();
        let is_running =
            |it: &&Node<'_>| active.contains(&it.member.name) && it.member.state != Suspect;
        let running = || self.nodes.iter().filter(is_running);
        let worst = |kind: &str, domain: for<'n> fn(&'n Node<'_>) -> Option<&'n String>| {
            let names: BTreeSet<_> = running().filter_map(domain).collect();
            let outcome = |name| {
                let is_lost = |node: &Node<'_>| domain(node) == Some(name);
                let lost = running().filter(|it| is_lost(it)).count();
                let is_minority = 2 * (running().count() - lost) <= active.len();
                (is_minority, self.loses_user_quorum(|it| is_lost(&self.nodes[it])), lost, name)
            };
            let (is_minority, loses_user_quorum, _, name) =
                names.into_iter().filter(|name| !name.is_empty()).map(outcome).max()?;
            let text = if is_minority {
                format!("no, the active nodes would have no majority without {kind}{name}")
            } else if loses_user_quorum {
                format!("{NO_USER_QUORUM} {kind}{name}")
            } else {
                "yes, and its keys become misses".into()
            };
            Some(Loss {
                keeps_member_quorum: !is_minority,
                loses_user_quorum,
                text,
                ..Loss::default()
            })
        };
        Some(Survival {
            node: worst("", |it| Some(&it.member.name))?,
            zone: worst("zone ", |it| Some(&it.member.zone)),
            worker: worst("worker ", |it| it.worker.as_ref()),
        })
    }

    /// Whether too few voters of the user table would remain. In a cache, any half wins a tie.
    fn loses_user_quorum(&self, is_lost: impl Fn(usize) -> bool) -> bool {
        let survives = |voter: &Option<usize>| {
            voter.is_some_and(|it| !is_lost(it) && self.nodes[it].member.state != Suspect)
        };
        let Some(first) = self.user_voters.first() else { return false };
        let survivors = self.user_voters.iter().filter(|it| survives(it)).count();
        !is_quorum(survivors, self.user_voters.len(), self.is_cache || survives(first))
    }

    /// `None` unless every node's worker is known.
    fn worker_loss(&self, topology: &Topology<'_>) -> Option<Loss> {
        let mut workers = BTreeMap::<_, Vec<_>>::new();
        for (index, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.stays()) {
            workers.entry(node.worker.as_ref()?).or_default().push(index);
        }
        let outcomes = workers.iter().map(|(name, nodes)| (topology.outcome(nodes), name));
        let (outcome, name) = outcomes.max()?;
        let mut loss = outcome.describe(&format!("worker {name}"));
        if outcome.loses_majority {
            if self.are_workers_vetoed {
                loss.text += ": run equally many nodes on each worker, or raise --max-memory";
            }
        } else if self.has_misplaced_replicas
            && !outcome.loses_user_quorum
            && topology.zone_limit.is_none()
            && let Some((name, _)) = workers.iter().find(|(_, it)| 2 * it.len() >= topology.voters)
        {
            (loss.keeps_majorities, loss.repairs) = (false, false);
            loss.text = format!("not yet, replicas may share worker {name} until all have moved");
        }
        Some(loss)
    }
}

impl<'a> Topology<'a> {
    fn of(forecast: &'a Forecast<'a>) -> Option<Self> {
        let mut zones = BTreeMap::<_, Vec<_>>::new();
        for (index, node) in forecast.nodes.iter().enumerate().filter(|(_, node)| node.stays()) {
            zones.entry(node.member.zone.as_str()).or_default().push(index);
        }
        let mut ranges_by_node = vec![Vec::new(); forecast.nodes.len()];
        for (index, range) in forecast.ranges.iter().enumerate() {
            for &owner in &range.owners {
                ranges_by_node[owner].push(index);
            }
        }
        let owners = forecast.status.ring.iter().map(|range| range.owners.len()).max()?;
        let members = forecast.counted_members();
        let absent = members.filter(|it| matches!(it.state, Stopped | Dead)).count();
        let voters = forecast.replicas().min(owners + absent);
        let members = forecast.counted_members().filter(|it| it.weight > 0);
        let holders = members.filter(|it| !matches!(it.state, Leaving | Left));
        let zone_limit = zone_limit(holders.map(|it| it.zone.as_str()), forecast.replicas());
        (owners > 0).then_some(Self { forecast, zones, ranges_by_node, voters, zone_limit })
    }

    /// The outcome if these nodes, in ascending order, fail together.
    fn outcome(&self, lost: &[usize]) -> Outcome {
        let Forecast { nodes, ranges, .. } = self.forecast;
        let survives = |node: &usize| lost.binary_search(node).is_err();
        let affected: BTreeSet<_> = lost.iter().flat_map(|&it| &self.ranges_by_node[it]).collect();
        let without_lost = |&index: &usize| {
            let Range { size, owners } = &ranges[index];
            Range { size: *size, owners: owners.iter().copied().filter(survives).collect() }
        };
        let affected: Vec<_> = affected.into_iter().map(without_lost).collect();
        // The target placement does not show the replicas that are missing now; their leader does.
        let lacks_one = !self.forecast.is_only_rebalancing
            && lost.iter().any(|&node| nodes[node].health.slots_under_replicated > 0);
        let fewest = lacks_one.then(|| self.voters.saturating_sub(2));
        let mut remaining = affected.iter().map(|range| self.usable(&range.owners)).chain(fewest);
        let loses_majority = remaining.any(|count| 2 * count <= self.voters);

        let members = self.zones.values().flatten();
        let has_first = members.clone().min().is_some_and(survives);
        let count = members.count();
        let loses_member_quorum = !is_quorum(count - lost.len(), count, has_first);

        let can_receive = |node: &usize| survives(node) && nodes[*node].member.weight > 0;
        let zones = self.zones.values().map(|it| it.iter().copied().filter(can_receive).collect());
        let receivers: Vec<Vec<_>> = zones.filter(|zone: &Vec<_>| !zone.is_empty()).collect();
        let loses_user_quorum = self.forecast.loses_user_quorum(|node| !survives(&node));
        let repair = self.repair(affected, &receivers);
        Outcome { loses_majority, loses_user_quorum, loses_member_quorum, repair }
    }

    /// The most of these replicas that one leader can use: those whose node, disk and link work.
    fn usable(&self, owners: &[usize]) -> usize {
        let Forecast { nodes, status, .. } = self.forecast;
        let names = || {
            owners
                .iter()
                .map(|it| &nodes[*it])
                .filter(|it| it.health.disk_trouble.is_none() && it.member.state != Suspect)
                .map(|it| &it.member.name)
        };
        let is_down =
            |from, to| status.links_down.iter().any(|it| (&it.from, &it.to) == (from, to));
        let linked =
            |leader| names().filter(|it| !is_down(leader, *it) && !is_down(*it, leader)).count();
        names().map(linked).max().unwrap_or(0)
    }

    /// Gives each missing replica, the largest first, to the allowed node with the most room.
    /// `zones` has the nodes of each zone that can receive replicas, in ascending order.
    fn repair(&self, mut ranges: Vec<Range>, zones: &[Vec<usize>]) -> Repair {
        let (nodes, replicas) = (&self.forecast.nodes, self.forecast.replicas());
        let per_zone_max = self.zone_limit.unwrap_or(replicas);
        if zones.iter().map(|zone| zone.len().min(per_zone_max)).sum::<usize>() < replicas {
            return Repair::TooFewNodesOrZones;
        }
        if nodes.iter().all(|node| node.health.memory_limit_bytes == 0) {
            return Repair::Complete;
        }
        let mut held: Vec<_> = nodes.iter().map(|node| node.assigned).collect();
        ranges.sort_by_key(|range| Reverse(range.size.bytes));
        for Range { size, mut owners } in ranges {
            while owners.len() < replicas {
                let allowed = zones.iter().filter(|zone| {
                    owners.iter().filter(|it| zone.binary_search(it).is_ok()).count() < per_zone_max
                });
                let with_room = |&node: &usize| {
                    let mut after = held[node];
                    after += size;
                    Some((nodes[node].room_with(after)?, node))
                };
                let others = allowed.flatten().filter(|node| !owners.contains(node));
                let Some((_, node)) = others.filter_map(with_room).max() else {
                    return Repair::NoRoom;
                };
                held[node] += size;
                owners.push(node);
            }
        }
        Repair::Complete
    }
}

impl Outcome {
    fn describe(self, lost: &str) -> Loss {
        let text = match self.repair {
            _ if self.loses_majority => format!("no, slots would have no majority without {lost}"),
            _ if self.loses_user_quorum => format!("{NO_USER_QUORUM} {lost}"),
            _ if self.loses_member_quorum => {
                format!("yes, but the members would have no quorum without {lost}")
            }
            Repair::NoRoom => format!("yes, but with no room to recreate the replicas of {lost}"),
            Repair::TooFewNodesOrZones => "yes, but with nowhere to recreate its replicas".into(),
            Repair::Complete => "yes, with room to recreate its replicas".into(),
        };
        Loss {
            keeps_majorities: !self.loses_majority,
            keeps_member_quorum: !self.loses_member_quorum,
            loses_user_quorum: self.loses_user_quorum,
            repairs: !self.loses_majority && self.repair == Repair::Complete,
            text,
            ..Loss::default()
        }
    }
}

/// Whether `survivors` of `all` are a quorum. Half of them are if they win the tie, as the half
/// with the first by name does.
fn is_quorum(survivors: usize, all: usize, wins_tie: bool) -> bool {
    2 * survivors + usize::from(wins_tie) > all
}
