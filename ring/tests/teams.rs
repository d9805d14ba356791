//! Placement by teams: partners, double crashes, and what a change of the members copies.
//! `--nocapture` prints the figures.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_ring::placement::{Candidate, Placement};
use piccolo_ring::teams::{TeamRules, Teams};
use piccolo_ring::workers::Workers;
use piccolo_schema::ids::{NodeId, Slot};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

const REPLICAS: usize = 3;

/// Members that store their teams after each change.
#[derive(Clone, Default)]
struct Cluster {
    members: Vec<Candidate>,
    workers: Workers,
    teams: Teams,
    joins: u128,
}

impl Cluster {
    /// The members join one at a time. They take the characters of `zones` in turn.
    fn of(count: usize, zones: &str) -> Self {
        let mut cluster = Self::default();
        zones.chars().cycle().take(count).for_each(|zone| cluster.join(zone, 1));
        cluster
    }

    fn join(&mut self, zone: char, weight: u16) {
        self.joins += 1;
        let (name, id) = (format!("node-{}", self.joins), NodeId(self.joins));
        self.members.push(Candidate { name, id, zone: zone.into(), weight });
        self.members.sort_by(|a, b| a.name.cmp(&b.name));
        self.assign();
    }

    fn leave(&mut self, index: usize) -> Candidate {
        let member = self.members.remove(index);
        self.assign();
        member
    }

    fn rules(&self) -> TeamRules<'_> {
        let zones: BTreeSet<_> = self.members.iter().map(|it| &it.zone).collect();
        TeamRules::new(&self.members, REPLICAS, zones.len(), &self.workers)
    }

    fn all(&self) -> Vec<&Candidate> {
        self.members.iter().collect()
    }

    fn assign(&mut self) {
        self.teams = self.rules().assign(&self.all(), &[], &self.teams);
    }

    /// Returns the number of steps.
    fn merge(&mut self) -> usize {
        let mut steps = 0;
        while let Some((member, team)) = self.rules().next_merge(&self.all(), &self.teams) {
            self.teams.insert(member.name.clone(), team);
            steps += 1;
            assert!(steps <= self.members.len(), "merging does not end");
        }
        steps
    }

    fn placement(&self) -> Placement {
        Placement::with_teams(&self.members, REPLICAS, &self.workers, &self.teams)
    }

    /// The number of members of each team.
    fn sizes(&self) -> Vec<usize> {
        let mut sizes = BTreeMap::new();
        self.teams.values().for_each(|team| *sizes.entry(team).or_default() += 1);
        sizes.into_values().collect()
    }

    /// For each member, the others with which it shares a slot.
    fn partners(&self) -> Vec<usize> {
        let placement = self.placement();
        let count = |member: &Candidate| {
            let sets = placement.ranges().map(|it| it.1).filter(|it| it.contains(&member.id));
            sets.flatten().collect::<BTreeSet<_>>().len() - 1
        };
        self.members.iter().map(count).collect()
    }
}

fn held(placement: &Placement, node: NodeId) -> usize {
    Slot::all().filter(|slot| placement.owners(*slot).contains(&node)).count()
}

#[test]
fn equal_nodes_in_threes_have_two_partners() {
    for (count, zones) in [6, 12, 24].into_iter().flat_map(|it| [(it, "a"), (it, "abc")]) {
        assert_eq!(Cluster::of(count, zones).partners(), vec![2; count], "{count} in {zones}");
    }
}

#[test]
fn twelve_pairs_of_twelve_nodes_share_a_slot() {
    let pairs = |placement: Placement| {
        let sets = placement.ranges().map(|it| it.1);
        let pairs = sets.flat_map(|it| [[it[0], it[1]], [it[0], it[2]], [it[1], it[2]]]);
        pairs.map(BTreeSet::from).collect::<BTreeSet<_>>().len()
    };
    let cluster = Cluster::of(12, "a");
    assert_eq!(pairs(Placement::new(&cluster.members, REPLICAS)), 66);
    assert_eq!(pairs(cluster.placement()), 12);
}

#[test]
fn zones_and_workers_are_spread_whatever_the_order_of_joins() {
    assert_eq!(Cluster::of(9, "aaabbbccc").partners(), [2; 9]);
    let mut cluster = Cluster::default();
    for (worker, id) in "aaabbbccc".chars().zip(1..) {
        cluster.workers.insert(NodeId(id), worker.into());
        cluster.join('a', 1);
    }
    assert_eq!(cluster.partners(), [2; 9]);
}

#[test]
fn only_equal_weights_share_a_team() {
    let mut cluster = Cluster::default();
    for weight in [1, 2, 0, 1, 2, 2, 1] {
        cluster.join('a', weight);
    }
    assert!(cluster.teams.values().eq(&[1, 2, 1, 2, 2, 1]));
}

#[test]
fn only_the_member_whose_weight_changes_leaves_its_team() {
    let mut cluster = Cluster::of(6, "a");
    cluster.members[0].weight = 2;
    cluster.assign();
    assert!(cluster.teams.values().eq(&[3, 1, 1, 2, 2, 2]));
}

#[test]
fn teams_that_lack_a_weight_or_a_zone_do_not_merge() {
    for (zones, joiners) in
        [("a", [('a', 1), ('a', 1), ('a', 2)]), ("abc", [('a', 1), ('c', 1), ('a', 1)])]
    {
        let mut cluster = Cluster::of(3, zones);
        for (zone, weight) in joiners {
            cluster.join(zone, weight);
        }
        cluster.teams.insert("node-5".into(), 9);
        assert_eq!(cluster.merge(), 0, "{:?}", cluster.teams);
    }
}

#[test]
fn a_newcomer_takes_the_place_and_the_slots_of_an_absent_member() {
    let before = Cluster::of(6, "a");
    let mut cluster = before.clone();
    let dead = cluster.members.remove(1);
    assert_eq!(cluster.rules().assign(&cluster.all(), &[&dead], &before.teams), before.teams);

    cluster.join('a', 1);
    cluster.teams = cluster.rules().assign(&cluster.all(), &[&dead], &before.teams);
    assert_eq!((cluster.teams["node-7"], cluster.teams.get(&dead.name)), (1, None));
    cluster.members.insert(1, dead.clone());
    let (before, after) = (before.placement(), cluster.placement());
    assert_eq!(held(&after, dead.id), 0);
    assert!(before.replicas_moved(&after) * 100 <= held(&before, dead.id) * 105);
}

#[test]
fn claims_that_race_for_one_vacancy_are_honored_by_name() {
    let mut cluster = Cluster::of(4, "a");
    cluster.teams.insert("node-4".into(), 1);
    cluster.assign();
    assert!(cluster.teams.values().eq(&[1, 1, 1, 2]));
}

#[test]
fn teams_merge_only_if_that_can_complete_another() {
    for (count, leavers, sizes) in [
        (6, &[0, 2][..], &[2, 2][..]),
        (7, &[0], &[3, 3]),
        (9, &[0, 2], &[3, 1, 3]),
        (9, &[0, 0, 1, 1], &[1, 1, 3]),
    ] {
        let mut cluster = Cluster::of(count, "a");
        for index in leavers {
            cluster.leave(*index);
        }
        cluster.merge();
        assert_eq!(cluster.sizes(), sizes, "{count} without {leavers:?}");
    }
}

#[test]
fn random_changes_move_nobody_else_and_merging_completes_the_teams() {
    for seed in 0..100 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut cluster = Cluster::of(24, "a");
        for _ in 0..30 {
            let before = cluster.teams.clone();
            if rng.random_bool(0.4) || cluster.members.len() <= 6 {
                cluster.join('a', 1);
            } else {
                cluster.leave(rng.random_range(0..cluster.members.len()));
            }
            let stays = |(name, team)| before.get(name).is_none_or(|it| it == team);
            assert!(cluster.teams.iter().all(stays), "seed {seed}");
        }
        cluster.merge();
        let complete = cluster.sizes().into_iter().filter(|it| *it == REPLICAS).count();
        assert_eq!(complete, cluster.members.len() / REPLICAS, "seed {seed}");
    }
}

/// The least that a change can copy is what the joining or the leaving node holds.
#[test]
fn joins_and_leaves_copy_little_more_than_the_minimum() {
    let is_wide = std::env::var("PICCOLO_WIDE").is_ok_and(|wide| wide == "1");
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut cluster = Cluster::of(3, "a");
    let (mut joins, mut leaves) = (Vec::new(), Vec::new());
    while cluster.members.len() < if is_wide { 99 } else { 15 } {
        let before = cluster.placement();
        cluster.join('a', 1);
        let after = cluster.placement();
        let fair = (usize::from(Slot::COUNT) * REPLICAS / cluster.members.len()) as f64;
        let fullest = cluster.members.iter().map(|it| held(&after, it.id)).max();
        assert!(fullest.unwrap() as f64 <= 1.11 * fair, "{} nodes", cluster.members.len());
        let ratio = |copied, node| copied as f64 / held(&after, node) as f64;
        joins.push(ratio(before.replicas_moved(&after), NodeId(cluster.joins)));

        let mut smaller = cluster.clone();
        let leaver = smaller.leave(rng.random_range(0..cluster.members.len()));
        leaves.push(ratio(after.replicas_moved(&smaller.placement()), leaver.id));
    }
    for (change, ratios) in [("join", joins), ("leave", leaves)] {
        let mean = ratios.iter().sum::<f64>() / ratios.len() as f64;
        let most = ratios.into_iter().fold(0.0, f64::max);
        eprintln!("a {change} copies {mean:.2} times the minimum, and at most {most:.2} times");
        assert!(mean <= 1.25);
    }
}
