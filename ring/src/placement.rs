//! Slot placement by consistent hashing with bounded loads: a pure function of the members' names,
//! weights, zones, workers and teams.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use piccolo_schema::ids::{NodeId, Slot};

use crate::assignment::{self, Member};
use crate::stable_hash::StableHash;
use crate::teams::Teams;
use crate::token::{TEAM_TOKENS_PER_WEIGHT, TOKENS_PER_WEIGHT};
use crate::workers::Workers;

/// The version of the placement algorithm. A change to any of its parts (tokens, cap, walk, zones)
/// needs a new number: nodes that place differently must not agree on a digest.
pub const ALGORITHM: u16 = 1;

/// The version of the placement by [teams](crate::teams).
const TEAMS_ALGORITHM: u16 = 2;

/// The maximum weight of a node; higher weights are clamped. It limits a member to 6400 tokens,
/// which every node has to store and sort.
pub const WEIGHT_MAX: u16 = 100;

/// A cluster member on which slots may be placed: what placement needs to know of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// Its stable name, which determines its tokens. Names should be unique.
    pub name: String,
    /// Its current id. It appears in the table but does not affect the placement.
    pub id: NodeId,
    /// Its failure zone. Replicas of a slot prefer different zones. Nodes without a zone share the
    /// zone "".
    pub zone: String,
    /// Its relative share of the load, at most [`WEIGHT_MAX`]. Weight zero owns nothing.
    pub weight: u16,
}

/// The table slot -> ordered owners. Large: share it behind an `Arc`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placement {
    candidates: Vec<Candidate>,
    /// The workers by which replicas are placed.
    workers: Workers,
    /// Empty unless replicas are placed by teams.
    teams: Teams,
    /// The requested replication factor, even if there are fewer nodes.
    replicas: usize,
    /// The most replicas of a slot that one zone may hold.
    zone_limit: Option<usize>,
    /// The hash of the placement's inputs, by which nodes check that their rings agree.
    digest: u64,
    /// Which range each slot lies in.
    range_by_slot: Vec<u16>,
    /// The first slot of each range.
    range_starts: Vec<Slot>,
    /// The owners of each range, one range after the other.
    owners: Vec<NodeId>,
    /// For each range, the index in `owners` at which its owners end.
    owners_end_by_range: Vec<u32>,
    /// The slots that were given to [`Self::with_leaders_by_load`], sorted.
    led_by_load: Vec<Slot>,
}

impl Placement {
    /// Places `replicas` replicas of each slot on `candidates`, whose order is irrelevant.
    ///
    /// There are fewer replicas if there are fewer candidates of nonzero weight, and no owners if
    /// there are none. Among candidates with the same name, only the one with the lowest id counts.
    ///
    /// # Panics
    ///
    /// If there are more than 65535 candidates.
    pub fn new(candidates: &[Candidate], replicas: usize) -> Self {
        Self::on_workers(candidates, replicas, &Workers::new())
    }

    /// As [`Self::new`], and a slot's replicas are on as many different workers as possible.
    ///
    /// # Panics
    ///
    /// As [`Self::new`].
    pub fn on_workers(candidates: &[Candidate], replicas: usize, workers: &Workers) -> Self {
        Self::with_teams(candidates, replicas, workers, &Teams::new())
    }

    /// As [`Self::on_workers`], and teammates share their slots. A candidate without a team has
    /// lost its place to another, and is left out. Empty `teams` have no effect.
    ///
    /// # Panics
    ///
    /// As [`Self::new`].
    pub fn with_teams(
        candidates: &[Candidate],
        replicas: usize,
        workers: &Workers,
        teams: &Teams,
    ) -> Self {
        let mut candidates = candidates.to_vec();
        candidates.retain(|it| teams.is_empty() || it.weight == 0 || teams.contains_key(&it.name));
        candidates.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        candidates.dedup_by(|later, first| later.name == first.name);
        for candidate in &mut candidates {
            candidate.weight = candidate.weight.min(WEIGHT_MAX);
        }
        let weighted: Vec<&Candidate> = candidates.iter().filter(|of| of.weight > 0).collect();
        assert!(u16::try_from(weighted.len()).is_ok(), "{} members", weighted.len());
        let ids: Vec<NodeId> = weighted.iter().map(|of| of.id).collect();
        let replicas_per_slot = replicas.min(weighted.len());
        let members: Vec<Member<'_>> = weighted
            .into_iter()
            .map(|it| Member { team: teams.get(&it.name).copied(), ..Member::of(it, workers) })
            .collect();
        let table = match replicas_per_slot {
            0 => Vec::new(),
            _ if members.len() == 1 => vec![0; Slot::COUNT.into()],
            _ => assignment::assign_slot_owners(&members, replicas_per_slot),
        };
        let owners_of = |slot: Slot, owners: &mut Vec<NodeId>| {
            let nodes = &table[slot.index() * replicas_per_slot..][..replicas_per_slot];
            owners.extend(nodes.iter().map(|&node| ids[usize::from(node)]));
        };
        let digest = digest(&candidates, replicas, workers, teams);
        let table = Self::from_owners_merging_ranges(candidates, replicas, digest, owners_of);
        Self { workers: workers.clone(), teams: teams.clone(), ..table }
    }

    /// This placement with the nodes in `away` left out but not replaced, because they return soon.
    /// A slot that only they own goes to the nodes that would own it without them. The digest stays
    /// the same, since no node's position on the ring has changed.
    #[must_use]
    pub fn without(&self, away: &BTreeSet<NodeId>) -> Self {
        let is_here = |of: &&Candidate| !away.contains(&of.id);
        let others: Vec<Candidate> = self.candidates.iter().filter(is_here).cloned().collect();
        let fallback =
            LazyCell::new(|| Self::with_teams(&others, self.replicas, &self.workers, &self.teams));
        let owners_of = |slot: Slot, owners: &mut Vec<NodeId>| {
            owners.extend(self.owners(slot).iter().filter(|owner| !away.contains(owner)));
            if owners.is_empty() {
                owners.extend(fallback.owners(slot));
            }
        };
        self.with_owners(owners_of)
    }

    /// The same replicas, but a node in `avoided` leads a slot only if all of its owners are in
    /// `avoided`.
    #[must_use]
    pub fn avoiding_leaders(&self, avoided: &BTreeSet<NodeId>) -> Self {
        self.with_owners_sorted_by(&BTreeMap::new(), |_, owner| avoided.contains(&owner))
    }

    /// This placement with at most `limit` owners of a slot in one zone. A further owner is
    /// replaced by a node of another zone, or else left out. Nothing changes if the remaining
    /// owners would be no majority. The digest stays the same.
    #[must_use]
    pub fn with_zone_limit(&self, limit: usize) -> Self {
        let weighted = || self.candidates.iter().filter(|it| it.weight > 0);
        let zones: BTreeMap<NodeId, &str> = weighted().map(|it| (it.id, &*it.zone)).collect();
        let limit_range = |(index, (_, ring_owners)): (usize, (_, &[NodeId]))| {
            let others = weighted().cycle().skip(index % zones.len().max(1)).take(zones.len());
            let mut owners = Vec::new();
            let others = others.map(|it| it.id);
            let preferred =
                others.clone().filter(|it| self.count_on_worker_of(*it, ring_owners) == 0);
            for node in ring_owners.iter().copied().chain(preferred).chain(others) {
                if owners.len() == ring_owners.len() {
                    break;
                }
                let in_zone = owners.iter().filter(|it| zones.get(*it) == zones.get(&node));
                if in_zone.count() < limit && !owners.contains(&node) {
                    owners.push(node);
                }
            }
            owners
        };
        let by_range: Vec<Vec<NodeId>> = self.ranges().enumerate().map(limit_range).collect();
        if by_range.iter().any(|owners| owners.len() <= self.replicas / 2) {
            return self.clone();
        }
        let limited = self.with_owners(|slot, owners| {
            owners.extend(&by_range[usize::from(self.range_by_slot[slot.index()])]);
        });
        Self { zone_limit: Some(limit), ..limited }
    }

    /// The most replicas of a slot that one zone may hold, if there is a [limit](crate::zones).
    pub fn zone_limit(&self) -> Option<usize> {
        self.zone_limit
    }

    /// How many of `nodes` are known to be on the worker of `node`.
    pub fn count_on_worker_of(&self, node: NodeId, nodes: &[NodeId]) -> usize {
        let count = |worker| nodes.iter().filter(|it| self.workers.get(it) == Some(worker)).count();
        self.workers.get(&node).map_or(0, count)
    }

    /// The same ring with other owners. `owners_of` appends the owners of a slot to a list.
    fn with_owners(&self, owners_of: impl Fn(Slot, &mut Vec<NodeId>)) -> Self {
        let Self { replicas, digest, zone_limit, .. } = *self;
        let candidates = self.candidates.clone();
        let table = Self::from_owners_merging_ranges(candidates, replicas, digest, owners_of);
        Self { zone_limit, workers: self.workers.clone(), teams: self.teams.clone(), ..table }
    }

    /// The same replicas, but each of these slots is led by its node, if that is one of its owners.
    #[must_use]
    pub fn with_leaders_by_load(self, leaders: &BTreeMap<Slot, NodeId>) -> Self {
        if leaders.is_empty() {
            return self;
        }
        self.with_owners_sorted_by(leaders, |slot, owner| leaders.get(&slot) != Some(&owner))
    }

    /// The same replicas, sorted by `rank` and then in their present order. The slots in `claims`
    /// count as [led by load](Self::is_led_by_load).
    #[must_use]
    pub fn with_owners_sorted_by<Rank: Ord>(
        &self,
        claims: &BTreeMap<Slot, NodeId>,
        rank: impl Fn(Slot, NodeId) -> Rank,
    ) -> Self {
        let owners_of = |slot: Slot, owners: &mut Vec<NodeId>| {
            owners.extend(self.owners(slot));
            owners.sort_by_key(|owner| rank(slot, *owner));
        };
        Self { led_by_load: claims.keys().copied().collect(), ..self.with_owners(owners_of) }
    }

    /// Whether `slot` was given to [`Self::with_leaders_by_load`].
    pub fn is_led_by_load(&self, slot: Slot) -> bool {
        self.led_by_load.binary_search(&slot).is_ok()
    }

    /// Merges runs of slots with equal owners into ranges: a few hundred ranges fit in the CPU
    /// cache, 16384 lists of ids would not. `owners_of` appends the owners of a slot to a list.
    fn from_owners_merging_ranges(
        candidates: Vec<Candidate>,
        replicas: usize,
        digest: u64,
        owners_of: impl Fn(Slot, &mut Vec<NodeId>),
    ) -> Self {
        let (mut range_by_slot, mut range_starts) =
            (Vec::with_capacity(usize::from(Slot::COUNT)), Vec::new());
        let (mut owners, mut owners_end_by_range) = (Vec::new(), Vec::new());
        let (mut before, mut now) = (Vec::new(), Vec::new());
        for slot in Slot::all() {
            now.clear();
            owners_of(slot, &mut now);
            if range_starts.is_empty() || now != before {
                range_starts.push(slot);
                owners.extend(&now);
                owners_end_by_range.push(owners.len() as u32);
                before.clone_from(&now);
            }
            range_by_slot.push((range_starts.len() - 1) as u16);
        }
        Self {
            candidates,
            replicas,
            workers: Workers::new(),
            teams: Teams::new(),
            zone_limit: None,
            digest,
            range_by_slot,
            range_starts,
            owners,
            owners_end_by_range,
            led_by_load: Vec::new(),
        }
    }

    /// The `min(replicas, nodes)` distinct nodes that should hold `slot`. The first should lead it.
    #[inline]
    pub fn owners(&self, slot: Slot) -> &[NodeId] {
        self.owners_of_range(usize::from(self.range_by_slot[slot.index()]))
    }

    /// The node that should lead `slot`, if there is any node.
    #[inline]
    pub fn primary(&self, slot: Slot) -> Option<NodeId> {
        self.owners(slot).first().copied()
    }

    /// A hash of everything that the table depends on, and of the ids: two nodes whose digests
    /// are equal have equal tables, whatever their builds.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The candidates, sorted by name and with their weights clamped.
    pub fn candidates(&self) -> &[Candidate] {
        &self.candidates
    }

    /// The team of each candidate that takes slots; empty without teams.
    pub fn teams(&self) -> &Teams {
        &self.teams
    }

    /// The requested replication factor. Slots have fewer replicas if there are fewer nodes.
    pub fn replicas(&self) -> usize {
        self.replicas
    }

    /// The maximal ranges of consecutive slots with equal owners, in order.
    pub fn ranges(&self) -> impl ExactSizeIterator<Item = (RangeInclusive<Slot>, &[NodeId])> {
        self.range_starts.iter().enumerate().map(|(range, &first)| {
            let end = self.range_starts.get(range + 1).map_or(Slot::COUNT, |next| next.number());
            (first..=Slot::of_hash(end - 1), self.owners_of_range(range))
        })
    }

    /// How many replicas must be created to get from this placement to `to`: the (slot, node) pairs
    /// in `to` that are not in `self`.
    pub fn replicas_moved(&self, to: &Self) -> usize {
        let missing = |slot: Slot| {
            let held = self.owners(slot);
            to.owners(slot).iter().filter(|id| !held.contains(id)).count()
        };
        Slot::all().map(missing).sum()
    }

    fn owners_of_range(&self, range: usize) -> &[NodeId] {
        let start = if range == 0 { 0 } else { self.owners_end_by_range[range - 1] };
        &self.owners[start as usize..self.owners_end_by_range[range] as usize]
    }
}

impl<'a> Member<'a> {
    pub(crate) fn of(candidate: &'a Candidate, workers: &'a Workers) -> Self {
        let Candidate { name, id, zone, weight } = candidate;
        Self {
            name,
            zone,
            worker: workers.get(id).map(String::as_str),
            weight: WEIGHT_MAX.min(*weight),
            team: None,
        }
    }
}

/// The most slots that [`Placement::new`] gives each candidate, whatever their names. It is far
/// cheaper than a placement. No candidate may have weight zero.
pub fn slot_caps(candidates: &[Candidate], replicas: usize) -> Vec<u64> {
    let workers = Workers::new();
    let members: Vec<_> = candidates.iter().map(|it| Member::of(it, &workers)).collect();
    assignment::replica_caps(&members, replicas.min(members.len()))
}

/// Hashes the inputs of a placement: the algorithm, the replication factor and the candidates.
fn digest(candidates: &[Candidate], replicas: usize, workers: &Workers, teams: &Teams) -> u64 {
    let (algorithm, tokens) = if teams.is_empty() {
        (ALGORITHM, TOKENS_PER_WEIGHT)
    } else {
        (TEAMS_ALGORITHM, TEAM_TOKENS_PER_WEIGHT)
    };
    let begun = StableHash::new()
        .number(u64::from(algorithm))
        .number(u64::from(tokens))
        .number(replicas as u64)
        .number(candidates.len() as u64);
    candidates
        .iter()
        .fold(begun, |hash, candidate| {
            let hash = teams.get(&candidate.name).map_or(hash, |it| hash.number(u64::from(*it)));
            let worker = workers.get(&candidate.id).into_iter();
            worker
                .fold(hash, |hash, it| hash.field(it.as_bytes()))
                .field(candidate.name.as_bytes())
                .field(&candidate.id.0.to_le_bytes())
                .field(candidate.zone.as_bytes())
                .number(u64::from(candidate.weight))
        })
        .finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(name: &str, weight: u16) -> Candidate {
        let id = NodeId(name.bytes().map(u128::from).sum());
        Candidate { name: name.into(), id, zone: String::new(), weight }
    }

    fn trio() -> Vec<Candidate> {
        ["a", "b", "c"].map(|name| candidate(name, 1)).to_vec()
    }

    #[test]
    fn slots_have_no_owners_without_weighted_candidates_or_replicas() {
        for (candidates, replicas) in
            [(vec![], 3), (vec![candidate("a", 0)], 3), (trio(), 0), (vec![], 0)]
        {
            let placement = Placement::new(&candidates, replicas);
            assert!(Slot::all().all(|slot| placement.owners(slot).is_empty()));
            assert_eq!(placement.primary(Slot::of_hash(7)), None);
            assert_eq!(placement.ranges().len(), 1);
        }
    }

    #[test]
    fn fewer_nodes_than_replicas_hold_everything() {
        let placement = Placement::new(&trio()[..2], 3);
        assert!(Slot::all().all(|slot| placement.owners(slot).len() == 2));
        assert_eq!(placement.replicas(), 3);
    }

    #[test]
    fn weightless_and_repeated_candidates_do_not_count() {
        let mut more = trio();
        more.push(candidate("d", 0));
        let placed = Placement::new(&trio(), 2);
        assert_eq!(placed.replicas_moved(&Placement::new(&more, 2)), 0);
        let mut twice = trio();
        twice.insert(0, Candidate { id: NodeId(u128::MAX), ..candidate("b", 9) });
        assert_eq!(Placement::new(&twice, 2), placed);
    }

    #[test]
    fn weights_above_the_highest_count_as_the_highest() {
        let with = |weight| Placement::new(&[candidate("a", weight), candidate("b", 1)], 1);
        assert_eq!(with(WEIGHT_MAX), with(u16::MAX));
        assert_ne!(with(WEIGHT_MAX), with(WEIGHT_MAX - 1));
    }

    #[test]
    fn ranges_cover_every_slot_once_with_its_owners() {
        let placement = Placement::new(&trio(), 2);
        let mut next = 0;
        let mut previous: &[NodeId] = &[];
        for (range, owners) in placement.ranges() {
            assert_eq!(range.start().number(), next);
            assert_ne!(owners, previous, "two ranges at {next} should be one");
            for number in range.start().number()..=range.end().number() {
                assert_eq!(placement.owners(Slot::of_hash(number)), owners);
            }
            (next, previous) = (range.end().number() + 1, owners);
        }
        assert_eq!(next, Slot::COUNT);
    }

    /// A new id, as after a restart, changes the digest but not the placement.
    #[test]
    fn ids_appear_in_the_table_but_do_not_affect_it() {
        let placed = Placement::new(&trio(), 2);
        let mut restarted = trio();
        restarted[1].id = NodeId(0xdead);
        let again = Placement::new(&restarted, 2);
        assert_ne!(placed.digest(), again.digest());
        for slot in Slot::all() {
            let renamed = placed.owners(slot).iter().map(|&id| match id {
                id if id == trio()[1].id => NodeId(0xdead),
                id => id,
            });
            assert!(renamed.eq(again.owners(slot).iter().copied()));
        }
    }

    /// A node that stops for a restart is not replaced, and no other node's replicas migrate.
    #[test]
    fn an_absent_node_is_replaced_only_where_it_is_the_sole_owner() {
        let away: BTreeSet<NodeId> = [trio()[1].id].into();
        let rest = [trio()[0].clone(), trio()[2].clone()];
        for (replicas, owners) in [(3, 2), (2, 1), (1, 1)] {
            let placed = Placement::new(&trio(), replicas);
            let without = placed.without(&away);
            assert_eq!((without.digest(), without.candidates()), (placed.digest(), &trio()[..]));
            let fallback = Placement::new(&rest, replicas);
            for slot in Slot::all() {
                let stay = placed.owners(slot).iter().filter(|owner| !away.contains(owner));
                let stay: Vec<NodeId> = stay.copied().collect();
                let expected = if stay.is_empty() { fallback.owners(slot) } else { &stay };
                assert_eq!(without.owners(slot), expected, "{slot}");
                assert!(expected.len() >= owners);
            }
        }
        let nobody = Placement::new(&trio(), 2).without(&trio().iter().map(|c| c.id).collect());
        assert!(Slot::all().all(|slot| nobody.owners(slot).is_empty()));
    }

    #[test]
    fn digest_depends_on_every_part() {
        let of = |change: fn(&mut Candidate), replicas| {
            let mut candidates = trio();
            change(&mut candidates[2]);
            Placement::new(&candidates, replicas).digest()
        };
        let digests = [
            of(|_| (), 2),
            of(|_| (), 3),
            of(|c| c.name = "d".into(), 2),
            of(|c| c.id = NodeId(1), 2),
            of(|c| c.zone = "z".into(), 2),
            of(|c| c.weight = 2, 2),
        ];
        let mut distinct = digests.to_vec();
        distinct.sort_unstable();
        distinct.dedup();
        assert_eq!(distinct.len(), digests.len());
    }

    #[test]
    fn replicas_moved_counts_only_new_replicas() {
        let (two, three) = (Placement::new(&trio()[..2], 3), Placement::new(&trio(), 3));
        assert_eq!(two.replicas_moved(&three), usize::from(Slot::COUNT));
        assert_eq!(three.replicas_moved(&two), 0);
    }
}
