//! Replication tests: one slot on three nodes, with random delivery order, broken links and a
//! changing target placement.

mod placeholder;
mod world;

use std::collections::VecDeque;

use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::DiskInfo;
use piccolo_schema::slot_message::{Body, Changes, SlotMessage};
use rand::RngExt;
use world::{NODES, ORIGIN, RING, World, always_reachable, id};

use super::{Effect, Group, NeverExpiringGrants, Step, progress};

/// Under any message loss or delay, no acknowledged write is lost and there is at most one leader.
/// Once the target and the links are stable, the slot is on its target node and nowhere else.
#[test]
fn a_slot_moves_without_losing_anything() {
    let seeds = match std::env::var("PICCOLO_SEED") {
        Ok(seed) => seed.parse().unwrap()..=seed.parse().unwrap(),
        Err(_) => 0..=511,
    };
    for seed in seeds {
        let line = format!(
            "replay: PICCOLO_SEED={seed} cargo test -p piccolo-ring \
             a_slot_moves_without_losing_anything"
        );
        let replay = Replay(line);
        let mut world = World::new(seed);
        let mut desired = 0;
        world.decode_failure_rate = 0.02;
        for _ in 0..3000 {
            if world.rng.random_bool(0.01) {
                desired = world.rng.random_range(0..NODES);
            }
            world.step(desired);
        }
        world.decode_failure_rate = 0.0;
        for _ in 0..200 {
            for _ in 0..50 {
                world.deliver();
                world.check();
            }
            world.advance_snapshots();
            world.rebalance(desired);
            world.tick();
        }
        for (node, replica) in world.replicas.iter().enumerate() {
            assert_eq!(replica.group.is_some(), node == desired, "node {node} of {desired}");
        }
        let group = world.replicas[desired].group.as_ref().unwrap();
        assert!(
            group.is_alone() && group.next_step(&[id(desired)], &always_reachable) == Step::Settled
        );
        let held = &world.replicas[desired].entries;
        for (key, (_, value)) in &world.acknowledged {
            assert_eq!(held.get(key), Some(value), "entry {key}");
        }
        drop(replay);
    }
}

/// An acknowledgement sent before a follower's removal may arrive after the follower was added
/// again, when it no longer holds that data.
#[test]
fn an_ack_from_before_a_removal_does_not_count_after_it() {
    let mut world = World::new(0);
    world.add_voter();
    world.write();
    let append = world.links.get_mut(&(0, 1, false)).and_then(VecDeque::pop_front).unwrap();
    world.receive(0, 1, append);
    let late = world.links.get_mut(&(1, 0, false)).and_then(VecDeque::pop_back).unwrap();
    assert!(matches!(late.body, Body::Ack { .. }));
    world.tick();
    world.deliver_all();
    // The follower is removed, drops its data, and is added again.
    world.rebalance(0);
    world.deliver_all();
    world.tick();
    world.deliver_all();
    world.rebalance(0);
    world.deliver_all();
    assert!(world.replicas[1].group.is_none(), "the follower has dropped its replica");
    world.rebalance(1);
    world.links.clear();
    for _ in 0..8 {
        world.advance_snapshots();
    }
    assert_eq!(
        world.group(0).next_step(&[id(1)], &always_reachable),
        Step::Resync(id(1)),
        "the snapshot is in progress"
    );
    world.receive(1, 0, late);
    assert_eq!(
        world.group(0).next_step(&[id(1)], &always_reachable),
        Step::Resync(id(1)),
        "the ack predates the removal"
    );
    assert_eq!(world.group(0).progress(id(1)).unwrap().acked, Version::ZERO);
}

/// After a lost change a follower still acknowledges every later one, so it never appears silent.
#[test]
fn a_change_lost_on_a_link_that_stays_open_is_sent_again_though_others_follow() {
    let mut world = World::new(0);
    world.add_voter();
    world.write();
    let lost = world.links.get_mut(&(0, 1, false)).and_then(VecDeque::pop_front);
    assert!(matches!(lost.unwrap().body, Body::Append { .. }));
    for _ in 0..5 {
        world.write();
        world.deliver_all();
        world.tick();
    }
    world.deliver_all();
    let last = world.group(0).last();
    assert_eq!((world.group(1).last(), world.group(0).committed()), (last, last));
    world.check();
}

#[test]
fn a_leader_of_two_continues_alone_while_a_new_learner_is_not_committed() {
    let mut world = World::new(0);
    world.add_voter();
    let (leader, out) = (world.group(0), &mut Vec::new());
    leader.take_step(Step::Learn(id(2)), out);
    assert!(leader.continue_without(&|node| node == id(1), out));
    assert!(leader.config_committed() && leader.config().voters == [id(0)]);
}

/// An incomplete snapshot must be freed, or its memory would leak.
#[test]
fn a_staged_snapshot_is_dropped_when_the_term_ends() {
    let mut follower = Group::new_learner(id(1), id(0), Slot::default(), Era::FIRST, Term(1));
    let (era, mut out) = (follower.era(), Vec::new());
    let message =
        |term: u32, body| SlotMessage { slot: Slot::default(), era, term: Term(term), body };
    follower.receive(
        id(0),
        message(1, Body::Open { snapshot: 1, ring: RING }),
        RING,
        &NeverExpiringGrants,
        &mut out,
    );
    assert!(out.contains(&Effect::BeginAside));
    out.clear();
    let (prev, committed, changes) = (Version::ZERO, Version::ZERO, Changes::new());
    follower.receive(
        id(2),
        message(2, Body::Append { prev, committed, changes }),
        RING,
        &NeverExpiringGrants,
        &mut out,
    );
    assert_eq!(out[0], Effect::DropAside);
}

/// What a follower acknowledged stays, and the snapshot that would undo it is freed.
#[test]
fn a_stale_snapshot_is_refused_and_dropped() {
    let mut world = World::new(0);
    world.add_voter();
    let follower = world.group(1);
    let (era, term, last) = (follower.era(), follower.term(), follower.last());
    assert!(last.term == term && last.seq > 0);
    let message = |body| SlotMessage { slot: Slot::default(), era, term, body };
    let mut out = Vec::new();
    follower.receive(
        id(0),
        message(Body::Open { snapshot: 9, ring: RING }),
        RING,
        &NeverExpiringGrants,
        &mut out,
    );
    out.clear();
    let config = follower.config().clone();
    let (early, snapshot) = (Version { term, seq: last.seq - 1 }, 9);
    let close = Body::Close { snapshot, last: early, committed: early, config };
    follower.receive(id(0), message(close), RING, &NeverExpiringGrants, &mut out);
    assert_eq!((&out[0], follower.last()), (&Effect::DropAside, last));
}

#[test]
fn only_a_later_term_dismisses_a_learner_with_an_earlier_config() {
    let mut world = World::new(0);
    while world.replicas[1].group.as_ref().is_none_or(|it| it.config().learners != [id(1)]) {
        world.rebalance(1);
        world.advance_snapshots();
        world.deliver_all();
    }
    let learner = world.group(1);
    let (slot, era, term) = (learner.slot(), learner.era(), learner.term());
    let body = Body::Dismiss(learner.config().version - 1);
    for (term, stays) in [(term, true), (term.next(), false)] {
        world.receive(2, 1, SlotMessage { slot, era, term, body: body.clone() });
        assert_eq!(world.replicas[1].group.is_some(), stays);
    }
}

/// A leader transfer holds commands, so it must not start before the target has caught up.
#[test]
fn leadership_is_transferred_only_to_a_synced_follower() {
    let mut world = World::new(0);
    world.add_voter();
    assert_eq!(world.group(0).next_step(&[id(1)], &always_reachable), Step::Transfer(id(1)));
    let mut out = Vec::new();
    world.group(0).link_renewed(id(1), &mut out);
    assert_eq!(world.group(0).next_step(&[id(1)], &always_reachable), Step::Resync(id(1)));
    world.run_effects(0, out);
    world.deliver_all();
    assert_eq!(world.group(0).next_step(&[id(1)], &always_reachable), Step::Transfer(id(1)));
}

/// No vote has been cast yet, so the old leader may serve again.
#[test]
fn a_transfer_whose_target_falls_silent_is_aborted() {
    let mut world = World::new(0);
    world.add_voter();
    world.write();
    world.links.clear();
    world.rebalance(1);
    assert!(!world.group(0).serves());
    for _ in 0..2 {
        world.tick();
        world.links.clear();
    }
    assert!(world.group(0).serves());
    assert_eq!(world.group(0).next_step(&[id(1)], &always_reachable), Step::Resync(id(1)));
}

/// It must not acknowledge changes that it does not hold, or continue with a gap.
#[test]
fn a_follower_that_discards_its_entries_needs_a_snapshot_to_campaign() {
    let mut world = World::new(0);
    world.add_voter();
    world.write();
    world.deliver_all();
    let mut out = Vec::new();
    let held = world.group(1).last();
    world.group(1).discard_entries(held, &mut out);
    world.run_effects(1, out);
    assert_eq!((world.group(1).last(), world.replicas[1].entries.len()), (Version::ZERO, 0));
    let mut out = Vec::new();
    world.group(1).campaign(&NeverExpiringGrants, &mut out);
    assert_eq!(out, [], "a replica without entries must not campaign");
    world.write();
    world.deliver_all();
    assert_eq!(world.replicas[1].entries.len(), 0, "no change applies before the snapshot");
    assert!(
        world.group(0).committed() < world.group(0).last(),
        "the follower acknowledged nothing"
    );
    for _ in 0..8 {
        world.advance_snapshots();
        world.deliver_all();
    }
    assert_eq!(world.group(0).committed(), world.group(0).last());
    world.check();
    assert_eq!(world.replicas[1].entries, world.replicas[0].entries);
}

/// Prints the line that replays a failure.
struct Replay(String);

impl Drop for Replay {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.0);
        }
    }
}

/// A replica that starts a new era keeps its data and continues above every version seen. Its first
/// message deposes a leader of a lower era.
#[test]
fn a_new_era_fences_the_previous_one() {
    let mut old = Group::create(id(0), Slot::default(), ORIGIN, None);
    let mut out = Vec::new();
    let highest_seen = (old.era(), old.term());
    let mut new = Group::create(id(1), Slot::default(), ORIGIN, Some(highest_seen));
    assert!(new.era() > old.era() && new.next_version() > old.next_version());
    new.report_position_to(id(0), &NeverExpiringGrants, &mut out);
    assert!(out.is_empty(), "a leader reports no position");
    let mut recovered = Group::create(id(2), Slot::default(), ORIGIN, None);
    let before = recovered.last();
    recovered.start_new_era((new.era(), new.term()), &mut out);
    assert!(recovered.era() > new.era() && recovered.last() > before && recovered.is_alone());
    let message = SlotMessage {
        slot: Slot::default(),
        era: recovered.era(),
        term: recovered.term(),
        body: Body::Ack { last: recovered.last(), member: true, epoch: 1, config: 0 },
    };
    out.clear();
    old.receive(id(2), message, RING, &NeverExpiringGrants, &mut out);
    assert_eq!(out, [Effect::Deposed, Effect::Void]);
    assert!(!old.serves() && !old.is_leader());
}

#[test]
fn a_follower_that_reports_its_old_position_after_a_snapshot_is_not_synced() {
    let (follower, out) = (NodeId(2), &mut Vec::new());
    let mut leader =
        Group::create(NodeId(1), Slot::default(), Version { term: Term(1), seq: 0 }, None);
    let old = leader.last();
    leader.take_step(Step::Learn(follower), out);
    leader.open_snapshot(follower, 1, RING, out);
    leader.send_snapshot_chunk(follower, Vec::new().into(), None, out);
    for (last_version, is_synced) in [(old, false), (leader.last(), true)] {
        let config_version = leader.config().version;
        let position = progress::FollowerPosition {
            last_version,
            lease_epoch: 0,
            config_version,
            disk: DiskInfo::None,
        };
        leader.receive_ack(follower, Some(position), out);
        assert_eq!(leader.is_synced(follower), is_synced);
    }
}
