use piccolo_admin_api::cache::CacheStatus;
use piccolo_admin_api::forecast::{Growth, LeaveForecast};
use piccolo_admin_api::locator::SharedSlot;
use piccolo_admin_api::status::{DiskState, LinkDown, RangeStatus, WholeDatabase};
use piccolo_ring::placement::{Candidate, Placement};
use piccolo_ring::teams::{TeamRules, Teams};
use piccolo_ring::workers::Workers;
use piccolo_schema::ids::NodeId;
use piccolo_schema::locator::KeyGroups;

use super::*;

/// One percent of each node's limit: a byte in every slot.
const PERCENT: u64 = Slot::COUNT as u64;

/// A cluster at rest with three replicas, as n0 sees it. Each character of `zones` is the zone of a
/// node, with `-` for none. The data set is `percent` of one node's limit.
pub(crate) fn cluster(zones: &str, percent: u64) -> Status {
    let mut status = crate::admin::tests::status();
    let member = |(index, zone): (usize, char)| MemberStatus {
        name: format!("n{index}"),
        zone: zone.to_string().replace('-', ""),
        ..status.members[0].clone()
    };
    status.members = zones.chars().enumerate().map(member).collect();
    status.name = "n0".into();
    place(status, percent)
}

/// Computes the ring and the nodes' reports for the members.
fn place(status: Status, percent: u64) -> Status {
    place_by(status, percent, false)
}

/// As [`place`]. With teams, the members join in their order.
fn place_by(mut status: Status, percent: u64, has_teams: bool) -> Status {
    let candidate = |(MemberStatus { name, zone, weight, .. }, index)| Candidate {
        name,
        id: NodeId(index),
        zone,
        weight,
    };
    let candidates: Vec<_> = status.members.iter().cloned().zip(0..).map(candidate).collect();
    let health = |it: &Candidate| NodeHealth {
        name: it.name.clone(),
        ready: true,
        memory_limit_bytes: 100 * PERCENT,
        ..NodeHealth::default()
    };
    (status.nodes, status.ring) = (candidates.iter().map(health).collect(), Vec::new());
    let (replicas, workers, mut teams) = (status.copies as usize, Workers::new(), Teams::new());
    for count in (1..=candidates.len()).filter(|_| has_teams) {
        let present = &candidates[..count];
        let zones = present.iter().map(|it| &it.zone).collect::<BTreeSet<_>>().len();
        let rules = TeamRules::new(present, replicas, zones, &workers);
        teams = rules.assign(&Vec::from_iter(present), &[], &teams);
    }
    for (slots, owners) in Placement::with_teams(&candidates, replicas, &workers, &teams).ranges() {
        let (first, last) = (slots.start().number(), slots.end().number());
        for owner in owners {
            status.nodes[owner.0 as usize].memory_used_bytes +=
                u64::from(last - first + 1) * percent;
        }
        let owners = owners.iter().map(|it| candidates[it.0 as usize].name.clone()).collect();
        status.ring.push(RangeStatus { first, last, owners });
    }
    status
}

/// Adds `bytes` to each owner of a slot, and returns the first owner.
fn fill_slot(status: &mut Status, slot: Slot, bytes: u64) -> String {
    let range = status.ring.iter().find(|it| slot.number() <= it.last).unwrap();
    for node in status.nodes.iter_mut().filter(|it| range.owners.contains(&it.name)) {
        node.memory_used_bytes += bytes;
    }
    range.owners[0].clone()
}

fn evicting(mut status: Status) -> Status {
    for node in &mut status.nodes {
        node.evicts = true;
    }
    status
}

fn after_leave(status: &Status, names: &str) -> LeaveForecast {
    let names: Vec<_> = names.split(' ').map(String::from).collect();
    Forecast::of(status, &Diagnostics::default()).after_leave(&names)
}

fn is_refused(status: &Status, names: &str) -> bool {
    after_leave(status, names).refused_because.is_some()
}

#[test]
fn a_leave_is_refused_only_beyond_90_percent() {
    assert!(!is_refused(&cluster("----", 90), "n0"));
    assert_eq!(
        after_leave(&cluster("----", 91), "n0").refused_because.unwrap(),
        "with 1 node fewer, 3 nodes would exceed 90 % of --max-memory (n3 would reach 91 %): add a \
         node, raise the limit or delete keys"
    );
}

#[test]
fn a_refusal_names_the_zones_that_lack_room() {
    for (names, advice) in [("n2", "add a node in zone b,"), ("n0 n4", "nodes in zones a and c,")] {
        let reason = after_leave(&cluster("aabbcc", 140), names).refused_because.unwrap();
        assert!(reason.contains(advice), "{reason}");
    }
}

#[test]
fn the_forecast_equals_the_memory_after_the_leave_with_any_zones_and_weights() {
    for zones in ["------", "aabbcc", "aaabb", "abcdabcd"] {
        let mut status = cluster(zones, 0);
        status.members[2].weight = 3;
        let forecast = after_leave(&place(status.clone(), 70), "n0").nodes;
        status.members.remove(0);
        let actual = place(status, 70).nodes.into_iter().map(|it| it.memory_used_bytes);
        assert!(forecast.iter().map(|it| it.memory_after_bytes).eq(actual), "{zones}");
    }
}

#[test]
fn a_switch_to_teams_copies_nothing_on_three_nodes_and_most_replicas_on_twelve() {
    let copied = |zones, has_teams| {
        let status = cluster(zones, 100);
        let forecast = Forecast::of(&status, &Diagnostics::default()).after_change(&[], has_teams);
        (forecast.copied_percent, forecast.copied_bytes.div_ceil(3 * PERCENT))
    };
    assert_eq!([copied("---", true), copied("------------", false)], [(0, 0); 2]);
    let (percent, bytes) = copied("------------", true);
    assert!((70..80).contains(&percent) && bytes == u64::from(percent), "{percent} {bytes}");
}

#[test]
fn the_forecast_of_a_leave_keeps_the_teams() {
    let (status, mut diagnostics) = (cluster("---------", 10), Diagnostics::default());
    for (member, team) in status.members.iter().zip([1, 2, 3].into_iter().cycle()) {
        diagnostics.member_details.entry(member.name.clone()).or_default().team = Some(team);
    }
    let names = ["n2", "n5", "n8"].map(String::from);
    let nodes = Forecast::of(&status, &diagnostics).after_leave(&names).nodes;
    let bytes: Vec<_> = nodes.iter().map(|it| it.memory_after_bytes).collect();
    assert!(bytes[0] != bytes[1] && bytes[..4] == bytes[2..], "{bytes:?}");
}

#[test]
fn nodes_that_are_leaving_or_dead_offer_no_room() {
    let mut status = cluster("-----", 100);
    assert!(!is_refused(&status, "n0") && is_refused(&status, "n0 n1"));
    status.members[1].state = MemberState::Leaving;
    assert!(is_refused(&status, "n0"));
    status.members[1].state = MemberState::Dead;
    status.nodes[0].slots_under_replicated =
        (status.nodes.remove(1).memory_used_bytes / 100) as u32;
    assert!(is_refused(&status, "n0"));
}

#[test]
fn a_database_that_is_never_evicted_must_fit_even_into_a_cache() {
    let mut status = evicting(cluster("--------", 10));
    let bytes = 91 * PERCENT;
    let owner = fill_slot(&mut status, Database::new(16).unwrap().slot().unwrap(), bytes);
    assert!(!is_refused(&status, &owner));
    status.nodes[0].databases =
        vec![WholeDatabase { number: 16, keys: 1, bytes, room_bytes: None }];
    assert!(is_refused(&status, &owner));
}

#[test]
fn the_slot_of_the_single_slot_databases_moves_as_a_whole() {
    let (mut status, shared_slot_bytes) = (cluster("--------", 40), 80 * PERCENT);
    let locator = Locator::new(KeyGroups::NONE, "0,1".parse().unwrap());
    let slot = locator.database_slot(Database::FIRST).unwrap();
    let owner = fill_slot(&mut status, slot, shared_slot_bytes);
    let shared_slot = Some(SharedSlot::new(owner.clone(), 1, shared_slot_bytes, None));
    let known = Diagnostics { locator: Some(locator), shared_slot, ..Diagnostics::default() };
    let nodes = Forecast::of(&status, &known).after_leave(&[owner]).nodes;
    assert_eq!(nodes.iter().filter(|it| it.memory_after_bytes > shared_slot_bytes).count(), 3);
}

#[test]
fn a_leave_that_costs_redundancy_or_cached_keys_only_warns() {
    for (status, names, warning) in [
        (cluster("---", 95), "n0", "only 2 nodes would remain"),
        (cluster("aabbcc", 10), "n0 n1", "only 2 zones would remain"),
        (evicting(cluster("----", 120)), "n0", "3 nodes would evict keys"),
    ] {
        let forecast = after_leave(&status, names);
        assert_eq!((forecast.refused_because, forecast.warnings.len()), (None, 1));
        assert!(forecast.warnings[0].starts_with(warning), "{:?}", forecast.warnings);
    }
    assert!(is_refused(&cluster("--", 0), "n0 n1"), "no node would remain");
}

/// The texts for the loss of a node, and of a zone.
fn survival(status: &Status) -> (String, String) {
    let survival = Forecast::of(status, &Diagnostics::default()).survival().unwrap();
    (survival.node.text, survival.zone.map_or("no zones".into(), |zone| zone.text))
}

#[test]
fn survival_counts_the_voters_of_the_user_table() {
    for (zones, voters, node, zone) in [
        ("abca", "n0 n1 n2", true, true),
        ("abca", "n0 n1 n2 n3", true, false),
        ("abc", "dead n0 n1 n2", false, false),
    ] {
        let (status, mut diagnostics) = (cluster(zones, 10), Diagnostics::default());
        diagnostics.service.user_voters = voters.split(' ').map(String::from).collect();
        let survival = Forecast::of(&status, &diagnostics).survival().unwrap();
        let survives = [survival.node, survival.zone.unwrap()].map(|it| it.text.starts_with("yes"));
        assert_eq!(survives, [node, zone], "{zones} with the voters {voters}");
    }
}

#[test]
fn survival_needs_majorities_and_repair_needs_room_in_an_allowed_zone() {
    let (repairs, no_room, no_majority) = ("yes, with room", "with no room", "no majority");
    for (zones, percent, node, zone) in [
        ("--", 10, no_majority, "no zones"),
        ("abc", 10, "nowhere", "nowhere"),
        ("----", 90, repairs, "no zones"),
        ("----", 91, no_room, "no zones"),
        ("------", 140, repairs, "no zones"),
        ("aabbcc", 140, no_room, "nowhere"),
        ("aabbcc", 80, repairs, "nowhere"),
        ("aabbccdd", 80, repairs, repairs),
        ("aabb", 10, repairs, no_majority),
        ("abcccc", 10, "nowhere", "no quorum without zone c"),
        (&"abcd".repeat(25), 2500, repairs, no_room),
    ] {
        let texts = survival(&cluster(zones, percent));
        assert!(texts.0.contains(node) && texts.1.contains(zone), "{zones} {percent}: {texts:?}");
    }
    assert!(survival(&evicting(cluster("----", 120))).0.contains(repairs));
}

#[test]
fn a_cluster_that_lacks_a_replica_survives_no_further_loss() {
    let (mut with_dead, mut unrepaired) = (cluster("-----", 10), cluster("-----", 10));
    with_dead.members[1].state = MemberState::Dead;
    assert!(survival(&with_dead).0.contains("no majority"));
    unrepaired.nodes[2].slots_under_replicated = 1;
    assert_eq!(survival(&unrepaired).0, "no, slots would have no majority without n2");
}

#[test]
fn a_cluster_with_a_bad_node_disk_or_link_survives_no_further_loss() {
    let (mut bad_disk, mut bad_link) = (cluster("---", 10), cluster("---", 10));
    bad_disk.nodes[0].disk_trouble = Some(DiskState::Failing);
    bad_link.links_down.push(LinkDown { from: "n1".into(), to: "n0".into(), tcp: true, udp: true });
    let mut bad_node = cluster("---", 10);
    bad_node.members[0].state = MemberState::Suspect;
    for status in [bad_node, bad_disk, bad_link] {
        assert_eq!(survival(&status).0, "no, slots would have no majority without n2");
    }
}

#[test]
fn a_worker_that_may_hold_a_majority_is_named() {
    let text = |status: &Status, workers: &str| {
        let names = status.members.iter().map(|it| it.name.clone());
        let workers = names.zip(workers.chars().map(String::from)).collect();
        let diagnostics = Diagnostics { workers, ..Diagnostics::default() };
        Forecast::of(status, &diagnostics).survival().unwrap().worker.map(|it| it.text)
    };
    let shared = cluster("-----", 10);
    assert_eq!(text(&shared, ""), None);
    assert_eq!(text(&shared, "ab"), None, "the other nodes may share these workers");
    assert_eq!(
        text(&shared, "abcdb").unwrap(),
        "no, slots would have no majority without worker b"
    );
    let mut apart = Status { members: shared.members, ..cluster("abcab", 10) };
    assert_eq!(text(&apart, "abcab").unwrap(), "yes, with room to recreate its replicas");
    apart.nodes[0].moves.slots_left = 1;
    assert!(text(&apart, "abcab").unwrap().starts_with("not yet"));
}

fn growth(status: &Status) -> Growth {
    Forecast::of(status, &Diagnostics::default()).growth().unwrap()
}

#[test]
fn the_advice_names_the_nodes_to_add_and_the_joins_that_do_not_help() {
    for (zones, advice) in [
        ("-", "3 more nodes would raise it by about 21 %; up to 3 nodes add no room"),
        ("---", "1 more node would raise it by about 21 %"),
        ("abc", "3 more nodes (1 in zone a, 1 in zone b and 1 in zone c) would"),
        ("abc", "%; each zone holds every key"),
        ("aabc", "2 more nodes (1 in zone b and 1 in zone c) would"),
        ("aabbc", "1 more node (1 in zone c) would raise it by about 82 %;"),
    ] {
        let text = growth(&cluster(zones, 50)).text;
        assert!(text.contains(advice), "{zones}: {text}");
    }
}

#[test]
fn following_the_advice_gains_what_it_has_promised() {
    let fullest = |it: &Status| it.nodes.iter().map(|it| it.memory_used_bytes).max().unwrap();
    for zones in ["--", "---", "------", "abc", "aabbcc", "aaab", "abcd", &"abc".repeat(20)] {
        let before = cluster(zones, 1000);
        let Growth { nodes, zones: added, gain_percent, .. } = growth(&before);
        let added: String = added.iter().map(|(zone, count)| zone.repeat(*count)).collect();
        let after = cluster(&format!("{zones}{added:-<nodes$}"), 1000);
        let gain = (100 * fullest(&before) / fullest(&after) - 100) as u32;
        assert!(gain_percent >= 10, "{zones}: {gain_percent}");
        assert!(
            (gain_percent - 2..gain_percent + 15).contains(&gain),
            "{zones}: {gain} {gain_percent}"
        );
    }
}

#[test]
fn the_advice_holds_with_complete_and_incomplete_teams() {
    let fullest = |it: &Status| it.nodes.iter().map(|it| it.memory_used_bytes).max().unwrap();
    let teams = |zones: &str| place_by(cluster(zones, 0), 1000, true);
    let plain = (2..=13).map(|nodes| "-".repeat(nodes));
    let zoned = ["abc", "abca", "abcabc", "aaab", "abcd", "abcabcabcabc"].map(String::from);
    for zones in plain.chain(zoned) {
        let before = teams(&zones);
        let Growth { nodes, zones: added, gain_percent, .. } = growth(&before);
        let added: String = added.iter().map(|(zone, count)| zone.repeat(*count)).collect();
        let after = teams(&format!("{zones}{added:-<nodes$}"));
        let gain = (100 * fullest(&before) / fullest(&after) - 100) as u32;
        assert!(
            gain_percent >= 10 && (gain_percent - 2..gain_percent + 15).contains(&gain),
            "{zones}: {gain} {gain_percent}"
        );
    }
}

#[test]
fn no_node_is_advised_for_data_in_one_slot() {
    let slot = Database::new(16).unwrap().slot().unwrap();
    for (mut status, bytes, is_database) in [
        (cluster("------", 10), 1 << 30, false),
        (cluster("---", 10), 1 << 30, true),
        (cluster("---", 0), 1000, true),
    ] {
        if is_database {
            status.nodes[0].databases =
                vec![WholeDatabase { number: 16, keys: 1, bytes, room_bytes: None }];
        }
        fill_slot(&mut status, slot, bytes);
        let Growth { nodes, text, .. } = growth(&status);
        assert!(nodes == 0 && text.starts_with("more nodes do not help, since 100 %"), "{text}");
    }
}

/// With three nodes, each holds every slot, and all use the same memory.
#[test]
fn a_key_group_that_fills_its_nodes_gets_the_advice_to_spread_it() {
    for zones in ["---", "------"] {
        let (mut status, slot, bytes) = (cluster(zones, 2), Slot::default(), 95 * PERCENT);
        let full = fill_slot(&mut status, slot, bytes);
        let mut known = Diagnostics { largest_slot: Some((slot, bytes)), ..Diagnostics::default() };
        known.service.out_of_memory = vec![full];
        let growth = Forecast::of(&status, &known).growth().unwrap();
        assert!(growth.nodes == 0 && growth.text.contains("spreading.md"), "{}", growth.text);
        let mut findings = known.into_verdict(&status, Some(growth)).0.findings;
        findings.retain(|it| it.text.contains("--max-memory"));
        assert_eq!(findings.len(), 4, "{findings:?}");
        for text in findings.into_iter().map(|it| it.text) {
            assert!(text.contains("more nodes will not help") && text.contains("spreading.md"));
            assert!(!text.contains("add nodes"), "{text}");
        }
    }
}

/// A cluster as [`cluster`], with one replica and eviction.
fn cache(zones: &str) -> Status {
    evicting(place(Status { copies: 1, ..cluster(zones, 0) }, 100))
}

#[test]
fn each_node_of_a_cache_adds_all_its_memory() {
    assert_eq!(growth(&cache("-")).text, "1 more node would raise it by about 100 %");
    assert_eq!(
        growth(&cache("aab")).text,
        "1 more node (1 in zone b) would raise it by about 33 %"
    );
}

#[test]
fn a_cache_survives_while_most_of_its_nodes_run() {
    let diagnostics = Diagnostics { cache: Some(CacheStatus::default()), ..Diagnostics::default() };
    for (zones, node, zone) in [("ab", false, false), ("abc", true, true), ("aabc", true, false)] {
        let survival = Forecast::of(&cache(zones), &diagnostics).survival().unwrap();
        let answers = [survival.node, survival.zone.unwrap()].map(|it| it.text.starts_with("yes"));
        assert_eq!(answers, [node, zone], "{zones}");
    }
}
