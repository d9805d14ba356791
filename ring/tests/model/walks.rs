//! Seeded random walks through models with disks that are too large to search.
//!
//! `PICCOLO_SEEDS` sets their number, and `PICCOLO_SEED` replays one.

use std::ops::Range;

use piccolo_ring::group::DiskMode::{Always, Periodic};
use piccolo_schema::ids::NodeId;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::bounds::Bounds;
use crate::budget::Budget;
use crate::durable_voters::{DURABLE, MIXED_DISKS};
use crate::read_leases::{PermitAction, PermitBounds};
use crate::replica::{Event, Interner};
use crate::script::{A, B, C, D, E};
use crate::world::{Action, World};
use crate::{IDS, NODES, bound};

/// The length of a walk. Liveness is checked at its end, which short walks reach with budget left.
const STEPS: Range<usize> = 37..600;

/// The mean number of steps for which the same nodes are slow.
const PHASE_STEPS: u32 = 40;

const IN_FLIGHT_MAX: usize = 24;

const BUDGET: Budget = Budget {
    writes: 6,
    restarts: 8,
    crashes: 1,
    stalls: 2,
    discards: 0,
    new_eras: 0,
    reservations: 0,
    successions: 0,
    ..Budget::each(24)
};

/// One bit for each node whose links or disk are slow. Equal chances would seldom leave one behind.
#[derive(Clone, Copy, Default)]
struct SlowNodes {
    links: u8,
    disks: u8,
}

impl SlowNodes {
    /// The relative frequency of an action.
    fn weight(self, world: &World, action: Action) -> u32 {
        match action {
            Action::Deliver { at, .. } => {
                let flight = world.net[usize::from(at)];
                let overtakes = world.net[..at.into()].iter().any(|it| it.link() == flight.link());
                let is_slow = (self.links >> flight.from ^ self.links >> flight.sent.to) & 1 == 1;
                if is_slow {
                    1
                } else if overtakes {
                    10
                } else {
                    400
                }
            }
            Action::Event { node, event, .. } => match event {
                Event::Fsync if self.disks >> node & 1 == 1 => 20,
                Event::Fsync | Event::OpenSnapshot(_) | Event::SendChunk => 600,
                Event::Rebind { .. } | Event::Rebalance(_) => 300,
                Event::Write(_) | Event::PassVote | Event::Reserve { .. } => 100,
                Event::Tick | Event::RepairDisk | Event::CampaignWithoutMoreVoters => 30,
                Event::Campaign | Event::ContinueWithout(_) | Event::RequestFsyncs => 20,
                Event::Restart(_) => 6,
                _ => 3,
            },
            Action::Permit(action) => match action {
                PermitAction::Grant { .. }
                | PermitAction::ReceiveGrant { .. }
                | PermitAction::Issue { .. } => 200,
                PermitAction::Deliver { .. } | PermitAction::Install { .. } => 100,
                PermitAction::RequestLease { holder } if !world.has_read_lease(holder) => 200,
                PermitAction::Revoke { .. } | PermitAction::Prepare { .. } => 10,
                PermitAction::Expire { .. } | PermitAction::RequestLease { .. } => 2,
            },
            Action::Lose { .. } | Action::Reconnect(_) => 3,
            Action::Crash(_) => u32::from(world.budget.restarts < BUDGET.restarts / 2),
        }
    }
}

/// Takes one walk, in which the target placement changes among `placements`. Returns in how many of
/// its states a follower serves a new write.
fn walk(
    mut world: World,
    mut bounds: Bounds,
    placements: &[&'static [NodeId]],
    interner: &Interner,
    seed: u64,
) -> usize {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let (mut slow, mut actions, mut path) = (SlowNodes::default(), Vec::new(), Vec::new());
    for step in 0..rng.random_range(STEPS) {
        if step == 0 || rng.random_ratio(1, PHASE_STEPS) {
            let mut some_nodes = || rng.random::<u8>() & rng.random::<u8>();
            slow = SlowNodes { links: some_nodes(), disks: some_nodes() };
            bounds.desired = placements[rng.random_range(0..placements.len())];
        }
        actions.clear();
        actions.extend(world.losses().filter(|_| world.net.len() > IN_FLIGHT_MAX));
        if actions.is_empty() {
            world.actions(&bounds, &mut actions);
        }
        let mut total = 0;
        let ends = actions.iter().map(|action| {
            total += slow.weight(&world, *action);
            total
        });
        let ends: Vec<u32> = ends.collect();
        if total == 0 || world.violation.is_some() {
            break;
        }
        let drawn = rng.random_range(0..total);
        let action = actions[ends.partition_point(|end| *end <= drawn)];
        if let Some(next) = world.after(interner, action) {
            path.push((std::mem::replace(&mut world, next), action));
        }
    }
    world.check_liveness(interner);
    let Some(violation) = world.violation else {
        return path.iter().filter(|(it, _)| it.serves_new_write_locally()).count();
    };
    for (world, action) in &path {
        match *action {
            Action::Deliver { at, .. } => {
                println!("{:?}", world.net[usize::from(at)].sent.envelope);
            }
            _ => println!("{action:?}"),
        }
    }
    panic!("{violation:?} after {} steps: replay with PICCOLO_SEED={seed}", path.len());
}

fn check_walks(bounds: Bounds, placements: &[&'static [NodeId]]) {
    let interner = Interner::new(&bounds);
    let world = bounds.initial_state(&interner);
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    // Interned values are never freed, so each walk keeps about 350 KB.
    let all = 0..number("PICCOLO_SEEDS").unwrap_or(bound(100, 500));
    let mut local_reads = 0;
    for seed in number("PICCOLO_SEED").map_or(all, |seed| seed..seed + 1) {
        local_reads += walk(world.clone(), bounds, placements, &interner, seed);
    }
    if bounds.permits.is_some() && number("PICCOLO_SEED").is_none() {
        println!("a follower serves a new write in {local_reads} states");
        assert!(local_reads > 0);
    }
}

const WALK: Bounds = Bounds { candidates: &IDS, budget: BUDGET, ..DURABLE };

#[test]
fn three_voters() {
    check_walks(Bounds { has_diffs: true, ..WALK }, &[&[A, B, C], &[B, C, A]]);
}

#[test]
fn five_voters() {
    let bounds = Bounds { voters: &IDS, members: &IDS, has_large_slots: true, ..WALK };
    check_walks(bounds, &[&IDS, &IDS, &[B, A, C, D, E], &[A, B, C, D]]);
}

#[test]
fn migrations() {
    check_walks(Bounds { desired: &IDS, ..WALK }, &[&[A, B, C], &[C, D, E], &[A, B, D]]);
}

#[test]
fn small_groups() {
    check_walks(WALK, &[&[A], &[A, B], &[B, C], &[A, B, C]]);
}

#[test]
fn always() {
    let bounds = Bounds { disks: [Some(Always); NODES], desired: &[D], ..WALK };
    check_walks(bounds, &[&[A, B, C], &[B, C, D]]);
}

#[test]
fn mixed_policies() {
    let disks = [None, Some(Periodic), Some(Periodic), Some(Always), None];
    check_walks(Bounds { disks, desired: &[D], ..WALK }, &[&[A, B, C], &[B, A, D]]);
}

#[test]
fn placeholder() {
    let budget = Budget { reservations: 1, successions: 4, steps: 0, ..BUDGET };
    check_walks(Bounds { disks: MIXED_DISKS, desired: &[D], budget, ..WALK }, &[&[A, B, D]]);
}

/// The transaction takes the keys of two writes.
const PERMITS: Bounds = Bounds {
    permits: Some(PermitBounds::each(48)),
    script: |it| _ = it.permit(B).permit(C),
    budget: Budget { writes: 4, ..BUDGET },
    ..WALK
};

#[test]
fn read_permits_in_small_groups() {
    check_walks(PERMITS, &[&[A, B, C], &[B, C, A], &[C, A], &[A]]);
}

#[test]
fn read_permits_in_migrations() {
    check_walks(Bounds { desired: &IDS, ..PERMITS }, &[&[A, B, C], &[C, D, E], &[A, B, D], &IDS]);
}

#[test]
fn read_permits_with_a_placeholder() {
    let budget = Budget { reservations: 1, successions: 4, steps: 0, ..PERMITS.budget };
    check_walks(Bounds { disks: MIXED_DISKS, desired: &[D], budget, ..PERMITS }, &[&[A, B, D]]);
}
