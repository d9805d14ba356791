use piccolo_ring::placement::Candidate;
use piccolo_ring::teams::{TeamRules, Teams};
use piccolo_ring::workers::Workers;

use super::*;
use crate::quorum::{Tie, is_quorum};
use crate::register::VoterId;

const NAMES: [&str; 9] = ["0", "1", "2", "3", "4", "5", "6", "7", "8"];

/// One node for each letter, which is its zone. A capital letter is a node with a high weight.
fn placement(zones: &str, replicas: usize, has_teams: bool) -> Placement {
    let candidate = |(index, zone): (usize, char)| Candidate {
        name: NAMES[index].into(),
        id: NodeId(index as u128 + 1),
        zone: zone.to_ascii_lowercase().into(),
        weight: if zone.is_uppercase() { 20 } else { 1 },
    };
    let nodes: Vec<_> = zones.chars().enumerate().map(candidate).collect();
    let (workers, zones) =
        (Workers::new(), nodes.iter().map(|it| &it.zone).collect::<BTreeSet<_>>());
    let rules = TeamRules::new(&nodes, replicas, zones.len(), &workers);
    let teams = rules.assign(&Vec::from_iter(&nodes), &[], &Teams::new());
    Placement::with_teams(&nodes, replicas, &workers, &if has_teams { teams } else { Teams::new() })
}

/// The voters after `listed`. Nodes are given as digits, and only `holders` have slots yet.
fn voters(placement: &Placement, listed: &str, holders: &str, dead: &str) -> String {
    let member = |name: &&'static str| {
        let is_dead = dead.contains(name);
        let member = MemberView {
            id: NodeId::NONE,
            presence: if is_dead { Presence::Dead } else { Presence::Live },
            is_overdue: false,
            is_retired: false,
            has_disk: true,
            holds_slots: holders.contains(name),
        };
        (!is_dead || listed.contains(name)).then_some((*name, member))
    };
    let candidates = NAMES[..placement.candidates().len()].iter().filter_map(member).collect();
    let listed = listed.chars().map(|it| (it.into(), VoterId::IN_MEMORY)).collect();
    let cliques = Cliques::of_placement(placement, |name| !dead.contains(name));
    cliques.choose_voters(&listed, &candidates).into_iter().collect()
}

fn without(placement: &Placement, stopping: &[u128]) -> Placement {
    placement.without(&stopping.iter().map(|it| NodeId(it + 1)).collect())
}

#[test]
fn the_voters_keep_a_majority_after_each_failure_that_all_slots_survive() {
    let layouts = ["aaaa", "aaaaaaa", "aabc", "aabbc", "aaaaabc", "aaaabbcc", "AAaaa", "abcabcabc"];
    for (zones, replicas, has_teams) in
        layouts.into_iter().flat_map(|it| [(it, 3, false), (it, 3, true), (it, 5, false)])
    {
        let placement = placement(zones, replicas, has_teams);
        let all_owners: BTreeSet<_> = placement.ranges().map(|(_, owners)| owners).collect();
        let voters = voters(&placement, "", &NAMES.concat(), "");
        for running in 0..1_u32 << zones.len() {
            let has_majority = |nodes: &mut dyn Iterator<Item = u32>| {
                is_quorum(nodes.map(|index| running >> index & 1 == 1), Tie::Lost)
            };
            let do_slots_serve =
                all_owners.iter().all(|it| has_majority(&mut it.iter().map(|id| id.0 as u32 - 1)));
            assert!(
                !do_slots_serve
                    || has_majority(&mut voters.chars().filter_map(|it| it.to_digit(10))),
                "{zones}, {replicas} replicas: voters {voters}, running {running:b}"
            );
        }
    }
}

#[test]
fn every_node_votes_unless_that_would_weaken_the_majority() {
    for (zones, expected) in [
        ("aaaaa", "01234"),
        ("abcab", "01234"),
        ("abcabc", "012345"),
        ("aabc", "023"),
        ("aaaaabc", "056"),
    ] {
        assert_eq!(voters(&placement(zones, 3, false), "", &NAMES.concat(), ""), expected);
    }
}

#[test]
fn a_dead_voter_gives_way_to_a_live_node_of_its_zone() {
    assert_eq!(voters(&placement("aabc", 3, false), "023", "123", "0"), "123");
}

#[test]
fn a_new_node_votes_once_it_holds_a_slot() {
    let replaced = without(&placement("aaaa", 3, false), &[0]);
    assert_eq!(voters(&replaced, "012", "12", "0"), "012");
    assert_eq!(voters(&replaced, "012", "123", "0"), "123");
}

#[test]
fn stopping_nodes_keep_only_the_votes_that_a_majority_may_need() {
    let teams = placement("abcabc", 3, true);
    for (stopping, expected) in [
        (&[0, 1, 2][..], "345"),
        (&[0, 1], "345"),
        (&[0], "12345"),
        (&[0, 3], "01245"),
        (&[0, 1, 2, 3, 4], "012345"),
    ] {
        assert_eq!(voters(&without(&teams, stopping), "012345", "012345", ""), expected);
    }
}
