//! A voter that was only cut off returns beside its own placeholder.

use super::world::{World, id};
use crate::group::{Presence, Safeguards, placeholder_for};

/// Lets node 0 lead the slot towards the `desired` nodes while the `cut` nodes get no message.
fn converge(world: &mut World, desired: &[usize], cut: &[usize]) {
    let desired: Vec<_> = desired.iter().copied().map(id).collect();
    let presence = |node| {
        if cut.iter().any(|cut| id(*cut) == node) { Presence::Away } else { Presence::Here }
    };
    for _ in 0..100 {
        let (leader, mut out) = (world.group(0), Vec::new());
        let step = leader.next_step(&desired, &presence);
        leader.take_step(step, &mut out);
        world.run(0, out);
        world.walk();
        world.resume();
        deliver_past(world, cut);
    }
}

fn deliver_past(world: &mut World, cut: &[usize]) {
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

/// Node 1 takes every commit to need it or the successor, and would be elected without the write.
#[test]
fn a_replaced_voter_that_returns_does_not_acknowledge_for_its_placeholder() {
    let mut world = World::new(0);
    world.group(0).set_safeguards(Safeguards { needs_two_voters: true, reserves_votes: true });
    converge(&mut world, &[0, 1, 2], &[]);
    converge(&mut world, &[0, 1], &[2]);
    assert_eq!(world.group(1).placeholder(), Some(placeholder_for(id(2))));

    converge(&mut world, &[0, 1, 2], &[1]);
    world.write();
    deliver_past(&mut world, &[1]);
    assert!(world.acknowledged.is_empty(), "{:?}", world.group(0).config());

    converge(&mut world, &[0, 1, 2], &[]);
    assert_eq!(world.acknowledged.len(), 1);
    assert_eq!(world.group(0).placeholder(), None);
    assert!(world.group(0).config().has_voter(id(2)));
}
