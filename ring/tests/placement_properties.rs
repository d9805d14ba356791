//! Property tests of placement over random memberships: balance, zones, and how much a membership
//! change migrates. `--nocapture` prints the figures.

use piccolo_ring::placement::{Candidate, Placement};
use piccolo_schema::ids::{NodeId, Slot};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

const SLOTS: usize = Slot::COUNT as usize;

/// Prints the command that replays a seed, if it is dropped during a panic.
struct Replay {
    name: &'static str,
    seed: u64,
}

impl Drop for Replay {
    #[expect(clippy::print_stderr, reason = "a failing random test prints its replay line")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Self { name, seed } = self;
            eprintln!("replay: PICCOLO_SEED={seed} cargo test -p piccolo-ring {name}");
        }
    }
}

/// Runs `case` for 32 seeds, for 256 with `PICCOLO_WIDE=1`, or for the one in `PICCOLO_SEED`.
/// Returns the result of each run.
fn for_seeds<T>(name: &'static str, mut case: impl FnMut(&mut Xoshiro256PlusPlus) -> T) -> Vec<T> {
    let pinned = std::env::var("PICCOLO_SEED").ok().map(|seed| seed.parse::<u64>());
    let seeds = match pinned {
        None if std::env::var("PICCOLO_WIDE").is_ok_and(|wide| wide == "1") => 0..256,
        None => 0..32,
        Some(Ok(seed)) => seed..seed + 1,
        Some(Err(error)) => panic!("PICCOLO_SEED: {error}"),
    };
    let run = |seed| {
        let _replay = Replay { name, seed };
        case(&mut Xoshiro256PlusPlus::seed_from_u64(seed))
    };
    seeds.map(run).collect()
}

/// A member with a name of one of the kinds that people use: words, addresses, numbered hosts.
fn candidate(kind: u32, index: usize, rng: &mut Xoshiro256PlusPlus) -> Candidate {
    let name = match kind {
        0 => format!("node-{index}"),
        1 => format!("10.0.{}.{}:7380", rng.random_range(0..256), index),
        2 => format!("piccolo-{index}.piccolo.default.svc.cluster.local:7380"),
        _ => {
            let letters = rng.random_range(1..20);
            let word: String = (0..letters).map(|_| rng.random_range('a'..='z')).collect();
            format!("{word}{index}")
        }
    };
    Candidate { name, id: NodeId(rng.random()), zone: String::new(), weight: 1 }
}

/// A random number of members within `range`, of equal weight and in one zone.
fn members(range: std::ops::RangeInclusive<usize>, rng: &mut Xoshiro256PlusPlus) -> Vec<Candidate> {
    let (kind, count) = (rng.random_range(0..4), rng.random_range(range));
    (0..count).map(|index| candidate(kind, index, rng)).collect()
}

/// How many slots each member is the primary of, and how many it has a replica of.
fn loads(placement: &Placement) -> BTreeMap<NodeId, (usize, usize)> {
    let mut loads = BTreeMap::new();
    for slot in Slot::all() {
        for (rank, &id) in placement.owners(slot).iter().enumerate() {
            let (primaries, held_replicas) = loads.entry(id).or_insert((0, 0));
            *primaries += usize::from(rank == 0);
            *held_replicas += 1;
        }
    }
    loads
}

/// ceil(1.10 x slots x part / whole).
fn cap(slots: usize, part: usize, whole: usize) -> usize {
    (slots * part * 11).div_ceil(whole * 10)
}

fn assert_distinct_owners(placement: &Placement, count: usize) {
    for slot in Slot::all() {
        let owners = placement.owners(slot);
        assert_eq!(owners.len(), count, "{slot:?}");
        assert!((1..count).all(|i| !owners[..i].contains(&owners[i])), "{slot:?}: {owners:?}");
    }
}

#[test]
fn no_node_holds_more_than_a_tenth_above_the_mean() {
    for_seeds("no_node_holds_more_than_a_tenth_above_the_mean", |rng| {
        let members = members(3..=24, rng);
        let nodes = members.len();
        for replicas in [1, 2, 3, 5] {
            let placement = Placement::new(&members, replicas);
            let replicas = replicas.min(nodes);
            assert_distinct_owners(&placement, replicas);
            for (id, (primaries, held_replicas)) in loads(&placement) {
                let cap = (cap(SLOTS, 1, nodes), cap(SLOTS * replicas, 1, nodes));
                assert!(primaries <= cap.0, "{id:?} of {nodes} leads {primaries} > {}", cap.0);
                assert!(
                    held_replicas <= cap.1,
                    "{id:?} of {nodes} has {held_replicas} > {} copies",
                    cap.1
                );
            }
        }
    });
}

/// Loads follow weights of 1 to 4. If the heaviest node would need a slot more than once, replicas
/// cannot follow the weights and have other caps (tested in `assignment`). Primaries still follow
/// them.
#[test]
fn loads_follow_weights() {
    for_seeds("loads_follow_weights", |rng| {
        let mut members = members(6..=24, rng);
        for member in &mut members {
            member.weight = rng.random_range(1..=4);
        }
        let weights = || members.iter().map(|member| usize::from(member.weight));
        let (whole, heaviest) = (weights().sum(), weights().max().unwrap());
        for replicas in [1, 2, 3] {
            let placement = Placement::new(&members, replicas);
            assert_distinct_owners(&placement, replicas);
            let loads = loads(&placement);
            for (member, weight) in members.iter().zip(weights()) {
                let (primaries, held_replicas) = loads[&member.id];
                let (name, cap_primaries) = (&member.name, cap(SLOTS, weight, whole));
                assert!(primaries <= cap_primaries, "{name} leads {primaries} > {cap_primaries}");
                let cap_replicas = cap(SLOTS * replicas, weight, whole);
                let possible = replicas * heaviest <= whole;
                assert!(
                    held_replicas <= cap_replicas || !possible,
                    "{name}: {held_replicas} > {cap_replicas}"
                );
            }
        }
    });
}

/// Replicas span as many zones as possible, even if unequal zone sizes then break the cap.
#[test]
fn replicas_are_in_distinct_zones() {
    for_seeds("replicas_are_in_distinct_zones", |rng| {
        let mut members = members(3..=24, rng);
        let zones = rng.random_range(1..=6);
        for member in &mut members {
            member.zone = format!("zone-{}", rng.random_range(0..zones));
        }
        let zone_of: BTreeMap<NodeId, &str> =
            members.iter().map(|member| (member.id, member.zone.as_str())).collect();
        let mut names: Vec<&str> = zone_of.values().copied().collect();
        names.sort_unstable();
        names.dedup();
        for replicas in [2, 3, 5] {
            let placement = Placement::new(&members, replicas);
            let replicas = replicas.min(members.len());
            assert_distinct_owners(&placement, replicas);
            for slot in Slot::all() {
                let mut used: Vec<_> =
                    placement.owners(slot).iter().map(|owner| zone_of[owner]).collect();
                used.sort_unstable();
                used.dedup();
                assert_eq!(used.len(), replicas.min(names.len()), "{slot:?}: {used:?}");
            }
        }
    });
}

/// With equally sized zones the cap holds as it does without zones.
#[test]
fn equal_zones_keep_the_cap() {
    for_seeds("equal_zones_keep_the_cap", |rng| {
        let (zones, each) = (rng.random_range(2..=5), rng.random_range(1..=5));
        let mut members = members(zones * each..=zones * each, rng);
        for (index, member) in members.iter_mut().enumerate() {
            member.zone = format!("zone-{}", index % zones);
        }
        for replicas in [2, 3] {
            let placement = Placement::new(&members, replicas);
            let replicas = replicas.min(members.len());
            for (id, (primaries, held_replicas)) in loads(&placement) {
                let nodes = members.len();
                assert!(primaries <= cap(SLOTS, 1, nodes), "{id:?} leads {primaries}");
                let cap = cap(SLOTS * replicas, 1, nodes);
                assert!(held_replicas <= cap, "{id:?} has {held_replicas} > {cap} replicas");
            }
        }
    });
}

#[test]
fn order_of_members_is_irrelevant() {
    for_seeds("order_of_members_is_irrelevant", |rng| {
        let mut members = members(3..=24, rng);
        for member in &mut members {
            member.zone = format!("zone-{}", rng.random_range(0..3));
            member.weight = rng.random_range(0..=3);
        }
        let placement = Placement::new(&members, 3);
        members.shuffle(rng);
        assert_eq!(Placement::new(&members, 3), placement);
    });
}

/// Checks the mean and the worst ratio of migrated replicas to the share of the node that joined or
/// left.
#[expect(clippy::print_stdout, reason = "the figures of the README come from here")]
fn assert_moves(what: &str, ratios: &[f64]) {
    let mean = ratios.iter().sum::<f64>() / ratios.len() as f64;
    let worst = ratios.iter().copied().fold(0.0, f64::max);
    println!("{what}: {mean:.2} x the ideal share on average, {worst:.2} x at worst");
    assert!(mean <= 1.25, "{what}: {mean} x the ideal share on average");
    assert!(worst <= 1.6, "{what}: {worst} x the ideal share at worst");
}

/// A node that joins takes its share and little else moves; the same when it leaves.
#[test]
fn a_change_of_one_node_moves_little_more_than_its_share() {
    const NAME: &str = "a_change_of_one_node_moves_little_more_than_its_share";
    for replicas in [1, 2, 3] {
        let ratios = for_seeds(NAME, |rng| {
            let with = members(4..=25, rng);
            let without: Vec<_> = {
                let gone = rng.random_range(0..with.len());
                with.iter()
                    .enumerate()
                    .filter(|&(i, _)| i != gone)
                    .map(|(_, m)| m.clone())
                    .collect()
            };
            let share = (SLOTS * replicas) as f64 / with.len() as f64;
            let (with, without) =
                (Placement::new(&with, replicas), Placement::new(&without, replicas));
            let added = without.replicas_moved(&with) as f64 / share;
            let removed = match without.candidates().len() {
                nodes if nodes > replicas => with.replicas_moved(&without) as f64 / share,
                // Every remaining node holds every slot, so no replica needs to migrate.
                _ => 1.0,
            };
            assert!(added <= 1.6 && removed <= 1.6, "{added} {removed}");
            (added, removed)
        });
        let (added, removed): (Vec<_>, Vec<_>) = ratios.into_iter().unzip();
        assert_moves(&format!("add, {replicas} replicas"), &added);
        assert_moves(&format!("remove, {replicas} replicas"), &removed);
    }
}

/// Neighboring slots share owners, so that `CLUSTER SLOTS` stays short: about 119, 308, 671 and
/// 1374 ranges. Hashing the slot number would give 16000.
#[test]
fn neighbouring_slots_share_owners() {
    for (nodes, ranges_mean_max) in [(3, 160), (6, 400), (12, 850), (24, 1750)] {
        let ranges = for_seeds("neighbouring_slots_share_owners", |rng| {
            let ranges = Placement::new(&members(nodes..=nodes, rng), 3).ranges().len();
            assert!(ranges <= 2 * ranges_mean_max, "{ranges} ranges for {nodes} nodes");
            ranges
        });
        let mean = ranges.iter().sum::<usize>() / ranges.len();
        println!("{nodes} nodes: {mean} ranges, {:?} at most", ranges.iter().max());
        assert!(mean <= ranges_mean_max, "{mean} ranges for {nodes} nodes");
    }
}
