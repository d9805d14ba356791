//! Tests of slots that have a placeholder among their voters.

use piccolo_schema::slot_message::{Body, SlotMessage};

use super::world::{World, id};
use crate::group::{ANY_RING, NeverExpiringGrants, Presence, Safeguards, Step, placeholder_for};

/// Lets node 0 migrate the slot toward the `desired` nodes while the `cut` nodes get no messages.
fn converge(world: &mut World, desired: &[usize], cut: &[usize]) {
    let desired: Vec<_> = desired.iter().copied().map(id).collect();
    let presence = |node| {
        if cut.iter().any(|cut| id(*cut) == node) { Presence::Away } else { Presence::Here }
    };
    for _ in 0..100 {
        let (leader, mut out) = (world.group(0), Vec::new());
        let step = leader.next_step(&desired, &presence);
        leader.take_step(step, &mut out);
        world.run_effects(0, out);
        world.advance_snapshots();
        world.tick();
        deliver_except_to(world, cut);
    }
}

fn deliver_except_to(world: &mut World, cut: &[usize]) {
    loop {
        let passes = |node| !cut.contains(&node);
        world
            .links
            .retain(|(from, to, _), queue| passes(*from) && passes(*to) && !queue.is_empty());
        if world.links.is_empty() {
            return;
        }
        world.deliver();
    }
}

/// Node 0 leads, node 1 follows, and a placeholder has the vote of node 2.
fn with_placeholder() -> World {
    let mut world = World::new(0);
    world.group(0).set_safeguards(Safeguards { needs_two_voters: true, reserves_votes: true });
    converge(&mut world, &[0, 1, 2], &[]);
    converge(&mut world, &[0, 1], &[2]);
    assert_eq!(world.group(1).placeholder(), Some(placeholder_for(id(2))));
    world
}

/// A successor without its data waits for the lease, and the lease waits for the lagging voter.
#[test]
fn a_lagging_voter_gets_its_snapshot_before_the_successor() {
    let mut world = with_placeholder();
    let leader = world.group(0);
    leader.open_snapshot(id(1), 99, ANY_RING, &mut Vec::new());
    leader.abort_snapshot(id(1));
    let step = leader.next_step(&[id(0), id(1), id(3)], &|_| Presence::Here);
    assert_eq!(step, Step::Resync(id(1)));
}

#[test]
fn only_a_committed_config_can_have_diverged() {
    let mut world = with_placeholder();
    world.write();
    deliver_except_to(&mut world, &[2]);
    let config = world.group(0).config().clone();
    let follower = world.group(1);
    assert!(!follower.has_diverged_from(&config));
    let mut other = config.clone();
    other.voters[2] = id(4);
    assert!(follower.has_diverged_from(&other));
    other.version += 1;
    assert!(!follower.has_diverged_from(&other));
    other.learners.push(other.voters.remove(1));
    assert!(follower.has_diverged_from(&other), "one change cannot make a voter a learner");

    assert!(follower.pass_vote_to(id(3), &mut Vec::new()));
    assert!(!follower.has_diverged_from(&config), "only this replica has passed the vote on");
}

/// Node 1 assumes that every commit needs it or the successor, and would be elected without the
/// write.
#[test]
fn a_replaced_voter_that_returns_does_not_acknowledge_for_its_placeholder() {
    let mut world = with_placeholder();
    converge(&mut world, &[0, 1, 2], &[1]);
    world.write();
    deliver_except_to(&mut world, &[1]);
    assert!(world.acknowledged.is_empty(), "{:?}", world.group(0).config());

    converge(&mut world, &[0, 1, 2], &[]);
    assert_eq!(world.acknowledged.len(), 1);
    assert_eq!(world.group(0).placeholder(), None);
    assert!(world.group(0).config().has_voter(id(2)));
}

/// Node 1 and the successor of node 2 form a majority, and neither would hold the write.
#[test]
fn a_replaced_voter_commits_its_replacement_and_no_later_write() {
    let mut world = World::new(0);
    world.group(0).set_safeguards(Safeguards { needs_two_voters: true, reserves_votes: true });
    converge(&mut world, &[0, 1, 2], &[]);
    let mut out = Vec::new();
    world.group(0).replace_voter_by_placeholder(id(2), true, &mut out);
    world.run_effects(0, out);
    world.write();
    // As if the acknowledgement of the replacement alone had been lost.
    let (leader, mut out) = (world.group(0), Vec::new());
    let (last, config) = (leader.last(), leader.config().version);
    let body = Body::Ack { last, member: true, epoch: 1, config };
    let ack = SlotMessage { slot: leader.slot(), era: leader.era(), term: leader.term(), body };
    leader.receive(id(2), ack, ANY_RING, &NeverExpiringGrants, &mut out);
    assert!(leader.config_committed());
    assert!(leader.committed() < last);
}
