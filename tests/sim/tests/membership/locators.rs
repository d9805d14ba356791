//! All members of a cluster have the same locator, whatever they were started with.

use std::time::Duration;

use piccolo_gossip::Start;
use piccolo_schema::ids::ClusterId;
use piccolo_schema::locator::{Locator, LocatorRequest};
use piccolo_sim::for_seeds;
use piccolo_sim::membership::{JOIN_ONLY, World, address, seconds};
use rand::RngExt;

const NO_REQUEST: Option<&str> = None;
const NO_FLAGS: Option<&str> = Some(" ");

/// Adds a node with this encoded request, and the first five nodes as its seeds.
fn add(world: &mut World, request: Option<&str>) -> usize {
    let name = format!("n{}-{}", world.rng.random::<u8>(), world.nodes.len());
    let node = world.add(&name, &(1..=5).map(address).collect::<Vec<_>>());
    world.nodes[node].locator_request =
        request.map(|it| LocatorRequest::decode(it.as_bytes()).expect("a valid request"));
    node
}

fn found(world: &mut World, request: Option<&str>, expect: u16) {
    let (node, start) = (add(world, request), world.bootstrap_start(expect));
    world.start(node, start);
}

/// The locator of all nodes that are in a cluster, which must satisfy each one's request.
fn agreed_locator(world: &World) -> Option<&Locator> {
    assert!(world.clusters().len() <= 1);
    let mut agreed = None;
    for node in &world.nodes {
        let Some(gossip) = node.gossip.as_ref().filter(|it| it.cluster().is_some()) else {
            continue;
        };
        assert_eq!(*agreed.get_or_insert(gossip.locator()), gossip.locator());
        match &node.locator_request {
            Some(request) => assert_eq!(request.check(gossip.locator()), Ok(())),
            None => assert!(gossip.locator().is_plain()),
        }
    }
    agreed
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn founders_that_race_never_differ_in_their_locators() {
    for_seeds("founders_that_race_never_differ_in_their_locators", 0..256, |seed| {
        let mut world = World::with_key_on_odd_seeds(seed, 0.3);
        let requests = [NO_FLAGS, NO_REQUEST, NO_FLAGS, Some("{a}: "), Some("{b}: "), Some(" 0")];
        let (count, may_conflict) = (world.rng.random_range(3..=5), world.rng.random_bool(0.5));
        for _ in 0..count {
            let request = requests[world.rng.random_range(0..if may_conflict { 6 } else { 3 })];
            found(&mut world, request, count / 2 + 1);
        }
        for _ in 0..40 {
            for node in &mut world.nodes {
                node.side = world.rng.random_range(0..2);
            }
            let millis_max = if world.rng.random_bool(0.2) { 5000 } else { 60 };
            let span = Duration::from_millis(world.rng.random_range(1..millis_max));
            world.run(span);
            agreed_locator(&world);
        }
        for node in &mut world.nodes {
            node.side = 0;
        }
        world.run(seconds(40));
        assert!(agreed_locator(&world).is_some() || may_conflict, "no cluster was founded");
    });
}

#[test]
fn founders_get_what_any_of_them_needs() {
    for_seeds("founders_get_what_any_of_them_needs", 0..16, |seed| {
        for (requests, expected) in [
            ([NO_FLAGS; 3], LocatorRequest::default().with_defaults().encode().as_str()),
            ([NO_FLAGS, Some("{a}: "), Some(" 0")], "{a}: 0"),
            ([NO_FLAGS, NO_FLAGS, NO_REQUEST], "none none"),
        ] {
            let mut world = World::with_key_on_odd_seeds(seed, 0.1);
            for request in requests {
                found(&mut world, request, 3);
            }
            assert!(world.run_until(seconds(60), World::has_converged));
            assert_eq!(world.running().len(), 3);
            assert_eq!(agreed_locator(&world).unwrap().encode(), expected);
        }
    });
}

/// Node 1 tries to join the cluster that node 0 has created.
fn after_join(creator: Option<&str>, newcomer: Option<&str>) -> World {
    let mut world = World::new(1, 0.0);
    for (request, start) in [(creator, Start::Create(ClusterId(1))), (newcomer, JOIN_ONLY)] {
        let node = add(&mut world, request);
        world.start(node, start);
        world.run(seconds(3));
    }
    world
}

#[test]
fn a_newcomer_without_flags_adopts_the_locator() {
    for (creator, expected) in [(Some("{a}: 0"), "{a}: 0"), (NO_REQUEST, "none none")] {
        let world = after_join(creator, NO_FLAGS);
        assert_eq!(world.gossip(1).cluster(), ClusterId(1));
        assert_eq!(agreed_locator(&world).unwrap().encode(), expected);
    }
}

#[test]
fn a_newcomer_with_another_setting_stops_without_becoming_a_member() {
    for request in [Some("none "), Some(" 0"), NO_REQUEST] {
        let world = after_join(NO_FLAGS, request);
        assert!(world.gossip(1).locator_conflict().is_some());
        assert_eq!(world.gossip(0).members().count(), 1);
    }
}
