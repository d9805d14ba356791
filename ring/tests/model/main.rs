//! Model checking of the slot group with `stateright`: every order of events in small clusters.
//!
//! `cargo test --test model -- --include-ignored --nocapture` prints each model's number of states.
//! With `PICCOLO_FULL=1` the models are larger, and take minutes.
#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]
#![expect(clippy::print_stdout, reason = "how large the worlds are, and the way to a fault")]

mod bounds;
mod budget;
mod diff;
mod disk;
mod durable_voters;
mod grants;
mod interned;
mod invariants;
mod liveness;
mod locks_and_permits;
mod parallel_commit;
mod read_leases;
mod read_permits;
mod replica;
mod safety_rules;
mod script;
mod walks;
mod world;

use bounds::{Bounds, FOUR, THREE};
use budget::Budget;
use piccolo_schema::ids::NodeId;
use replica::{Interner, model_term};
use stateright::{Checker, CheckerBuilder, HasDiscoveries, Model, Property};
use world::{Action, World};

/// The maximum number of nodes in a model. They are numbered from 0.
const NODES: usize = 5;
type Node = u8;

/// The first instance of each node.
const IDS: [NodeId; NODES] = [id(0), id(1), id(2), id(3), id(4)];

const fn id(node: Node) -> NodeId {
    instance_id(node, 0)
}

/// Each node has its own directory id. The ids differ in the bits that get printed.
const fn instance_id(node: Node, start_counter: u8) -> NodeId {
    NodeId((node as u128 + 1) << 112 | (start_counter as u128) << 96)
}

fn node_of(id: NodeId) -> Node {
    (id.0 >> 112) as Node - 1
}

/// A model to check.
struct SlotModel {
    bounds: Bounds,
    interner: Interner,
}

impl Model for SlotModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let mut world = self.bounds.initial_state(&self.interner);
        if self.bounds.checks_liveness() {
            world.check_liveness(&self.interner);
        }
        vec![world]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.violation.is_some() {
            return;
        }
        if world.net.len() > self.bounds.in_flight_max {
            actions.extend(world.losses());
        } else {
            world.actions(&self.bounds, actions);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.after(&self.interner, action)?;
        if self.bounds.checks_liveness() && next.is_liveness_sample() {
            next.check_liveness(&self.interner);
        }
        Some(next)
    }

    fn within_boundary(&self, world: &World) -> bool {
        world.violation.is_some()
            || world.replicas().all(|(_, _, group)| model_term(group).0 <= self.bounds.term_max)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFETY_PROPERTY, |_, world: &World| world.violation.is_none()),
            // Otherwise the bounds are too tight to show anything.
            Property::sometimes("all of it happens", |model: &Self, world: &World| {
                let mut diffs = world.slots[0].replicas.iter().filter_map(|it| it.diff.as_ref());
                world.budget.is_spent()
                    && world.serves_in(model.bounds.term_max)
                    && model.bounds.has_diffs == diffs.any(|diff| diff.has_changed_base)
            }),
            Property::sometimes("a follower serves a new write", |model: &Self, world: &World| {
                model.bounds.permits.is_none_or(|it| it.permits == 0)
                    || world.serves_new_write_locally()
            }),
        ]
    }
}

const SAFETY_PROPERTY: &str = "nothing wrong ever happens";

fn checker_for(bounds: Bounds) -> CheckerBuilder<SlotModel> {
    let model = SlotModel { bounds, interner: Interner::new(&bounds) };
    model.checker().finish_when(HasDiscoveries::AnyFailures)
}

/// Checks every state of a model, and that it reaches its bounds.
fn check_exhaustively(bounds: Bounds) {
    check_invariants(bounds).assert_properties();
}

/// Checks every state of a model.
fn check_invariants(bounds: Bounds) -> impl Checker<SlotModel> {
    let begin = || checker_for(bounds);
    // The budget makes every path finite, and depth-first search needs the least memory.
    let checker = begin().spawn_dfs().join();
    let (name, states) = (bounds.name, checker.unique_state_count());
    if let Some(path) = checker.discovery(SAFETY_PROPERTY) {
        println!("{name}: {:?} after {states} states", path.last_state().violation.unwrap());
        // Breadth-first search finds the shortest counterexample.
        print_counterexample(
            begin().spawn_bfs().join().discovery(SAFETY_PROPERTY).unwrap().into_vec(),
        );
        panic!("{name}: something wrong happens");
    }
    println!(
        "{name}: {states} states, {} steps, {} deep",
        checker.state_count(),
        checker.max_depth()
    );
    checker
}

fn print_counterexample(path: Vec<(World, Option<Action>)>) {
    for (world, action) in path {
        for flight in &world.net {
            println!("      {flight:?}");
        }
        let then = action.map_or(format!("{:?}", world.violation), |action| format!("{action:?}"));
        println!("{then}");
    }
}

/// The base model: one slot with three voters, and no budget for events.
const SETTLED: Bounds = Bounds {
    name: "",
    slots: 1,
    voters: THREE,
    members: THREE,
    desired: THREE,
    candidates: THREE,
    may_crash: &IDS,
    term_max: 2,
    in_flight_max: 4,
    has_large_slots: false,
    has_diffs: false,
    needs_two_voters: false,
    disks: [None; NODES],
    may_restart: &IDS,
    broken_rule: None,
    permits: None,
    script: |_| {},
    budget: Budget::NONE,
};

/// Picks the bound for the ordinary run or for `PICCOLO_FULL`.
fn bound<T>(ordinary: T, full: T) -> T {
    if std::env::var_os("PICCOLO_FULL").is_some() { full } else { ordinary }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn elections() {
    let budget = Budget { writes: 1, campaigns: 2, ..Budget::NONE };
    let (term_max, in_flight_max) = (bound(2, 3), bound(2, 4));
    check_exhaustively(Bounds { name: "elections", term_max, in_flight_max, budget, ..SETTLED });
}

/// A node dies with changes in flight, and a new leader sends from the backlog that it kept as a
/// follower.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn backlog_after_failover() {
    let budget = Budget { writes: 2, campaigns: 1, crashes: 1, ..Budget::NONE };
    let name = "backlog after failover";
    check_exhaustively(Bounds { name, in_flight_max: 2, has_large_slots: true, budget, ..SETTLED });
}

/// A follower with a backlog gets a snapshot and leads later: it must not send across the gap.
#[test]
fn backlog_after_snapshot() {
    let budget = Budget { writes: 2, campaigns: 1, snapshots: 1, discards: 1, ..Budget::NONE };
    check_exhaustively(Bounds {
        name: "backlog after snapshot",
        candidates: &IDS[2..3],
        in_flight_max: 1,
        has_large_slots: true,
        budget,
        ..SETTLED
    });
}

/// Three campaigns, two of them in the same term.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn disputed_term() {
    let budget = Budget { campaigns: 3, snapshots: 1, ..Budget::NONE };
    let candidates = bound(&IDS[1..3], THREE);
    let name = "disputed term";
    check_exhaustively(Bounds {
        name,
        candidates,
        term_max: 3,
        in_flight_max: 2,
        budget,
        ..SETTLED
    });
}

/// Slots share a node's lease epochs: a grant withdrawn for a vote in one slot is withdrawn in the
/// other too.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn two_slots() {
    let budget = Budget { campaigns: 2, probes: 1, ..Budget::NONE };
    let (candidates, in_flight_max) = (&IDS[1..2], bound(1, 2));
    check_exhaustively(Bounds {
        name: "two slots",
        slots: 2,
        candidates,
        in_flight_max,
        budget,
        ..SETTLED
    });
}

#[test]
fn transfer() {
    let budget = Budget { writes: 1, campaigns: 1, steps: 1, ..Budget::NONE };
    let desired = &[IDS[1], IDS[0], IDS[2]];
    check_exhaustively(Bounds {
        name: "transfer",
        desired,
        term_max: 3,
        in_flight_max: bound(2, 4),
        budget,
        ..SETTLED
    });
}

/// A departing leader transfers leadership among four voters, where two votes are no majority.
#[test]
fn departure() {
    let budget = Budget { campaigns: bound(1, 2), steps: 1, ..Budget::NONE };
    check_exhaustively(Bounds {
        name: "departure",
        voters: FOUR,
        members: FOUR,
        desired: &IDS[1..4],
        candidates: &IDS[1..3],
        term_max: 3,
        in_flight_max: 2,
        budget,
        ..SETTLED
    });
}

/// One of four voters is removed. With `PICCOLO_FULL` it campaigns meanwhile.
#[test]
fn removal() {
    let budget = Budget { writes: 1, steps: 1, campaigns: bound(0, 1), ..Budget::NONE };
    check_exhaustively(Bounds {
        name: "removal",
        voters: FOUR,
        members: FOUR,
        candidates: &IDS[3..4],
        term_max: bound(1, 2),
        in_flight_max: 2,
        budget,
        ..SETTLED
    });
}

/// A learner is promoted while another replica campaigns. With `PICCOLO_FULL` it replaces a voter.
#[test]
fn config_change() {
    let budget = Budget { writes: 1, campaigns: 1, steps: bound(1, 2), ..Budget::NONE };
    let (members, desired) = (FOUR, &[IDS[0], IDS[1], IDS[3]]);
    check_exhaustively(Bounds {
        name: "config change",
        members,
        desired,
        candidates: &IDS[2..3],
        in_flight_max: bound(1, 2),
        budget,
        ..SETTLED
    });
}

/// One node crashes and loses its state, and one reconnects with its state intact.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn crashes() {
    let budget =
        Budget { writes: 1, campaigns: 1, probes: 1, crashes: 1, reconnects: 1, ..Budget::NONE };
    check_exhaustively(Bounds { name: "crashes", in_flight_max: bound(2, 3), budget, ..SETTLED });
}

/// A follower discards its entries while another replica campaigns, and gets a snapshot.
#[test]
fn unreadable() {
    let budget = Budget { writes: 1, campaigns: 1, snapshots: 1, discards: 1, ..Budget::NONE };
    let candidates = bound(&IDS[2..3], THREE);
    let in_flight_max = bound(1, 2);
    check_exhaustively(Bounds { name: "unreadable", candidates, in_flight_max, budget, ..SETTLED });
}

/// A leader of two voters continues alone, whether the other is silent or not, during or right
/// after a leader transfer.
#[test]
fn one_of_two() {
    let budget = Budget {
        writes: bound(1, 2),
        silent_voters: 1,
        steps: bound(1, 2),
        campaigns: 1,
        ticks: 1,
        ..Budget::NONE
    };
    let (two, desired) = (&IDS[..2], &[IDS[1], IDS[0]]);
    check_exhaustively(Bounds {
        name: "one of two",
        voters: two,
        members: two,
        desired,
        candidates: two,
        term_max: bound(2, 3),
        in_flight_max: bound(3, 4),
        budget,
        ..SETTLED
    });
}

/// The removal of one of three voters is reverted, because a voter that must commit it is silent.
#[test]
fn reverted_config() {
    let budget = Budget { writes: 1, silent_voters: 1, steps: 1, campaigns: 1, ..Budget::NONE };
    let (desired, in_flight_max) = (&IDS[..2], bound(1, 2));
    check_exhaustively(Bounds { name: "taken back", desired, in_flight_max, budget, ..SETTLED });
}

/// The only replica of a slot migrates: a learner, two voters, a transfer, and one voter again.
#[test]
fn only_replica() {
    let budget = Budget {
        writes: 2,
        steps: 4,
        snapshots: 2,
        campaigns: bound(0, 1),
        ticks: 2,
        ..Budget::NONE
    };
    let (one, desired) = (&IDS[..1], &IDS[1..2]);
    let term_max = bound(2, 3);
    check_exhaustively(Bounds {
        name: "only copy",
        voters: one,
        members: one,
        desired,
        term_max,
        budget,
        ..SETTLED
    });
}

/// Two of four voters crash. One survivor starts a new era and adds the other, which may still lead
/// the old era and receive late acknowledgements.
#[test]
fn new_era() {
    let budget = Budget {
        writes: bound(1, 2),
        crashes: 2,
        new_eras: 1,
        steps: 1,
        snapshots: 1,
        ticks: bound(0, 1),
        ..Budget::NONE
    };
    let (desired, in_flight_max) = (&[IDS[1], IDS[0]], bound(2, 3));
    check_exhaustively(Bounds {
        name: "new era",
        voters: FOUR,
        members: FOUR,
        desired,
        in_flight_max,
        budget,
        ..SETTLED
    });
}

/// Where two replicas are required, a leader of two voters loses the other by removal or by
/// silence, and promotes it again.
#[test]
fn last_voter() {
    let budget =
        Budget { writes: 2, silent_voters: 1, steps: 1, ticks: bound(1, 2), ..Budget::NONE };
    let two = &IDS[..2];
    for desired in [two, &IDS[..1]] {
        // After the removal there is no silent voter left to continue without.
        let budget = Budget { silent_voters: u8::from(desired == two), ..budget };
        check_exhaustively(Bounds {
            name: "last voter",
            voters: two,
            members: two,
            desired,
            term_max: 1,
            needs_two_voters: true,
            budget,
            ..SETTLED
        });
    }
}

/// Where two replicas are required, both followers crash while a write is in flight. The leader
/// starts a new era.
#[test]
fn last_survivor() {
    let budget = Budget { writes: 1, crashes: 2, new_eras: 1, ..Budget::NONE };
    let may_crash = &IDS[1..3];
    check_exhaustively(Bounds {
        name: "last survivor",
        may_crash,
        needs_two_voters: true,
        budget,
        ..SETTLED
    });
}

/// A voter stops for a restart. Its successor votes with an empty state, for either of the others.
#[test]
fn restart() {
    let budget = Budget {
        writes: bound(0, 1),
        campaigns: 1,
        snapshots: 1,
        reservations: 1,
        successions: 2,
        ..Budget::NONE
    };
    check_exhaustively(Bounds {
        name: "restart",
        desired: &[IDS[0], IDS[1], IDS[3]],
        candidates: &IDS[1..3],
        in_flight_max: 2,
        needs_two_voters: true,
        budget,
        ..SETTLED
    });
}

/// A write races with the replacement of the stopped voter, and the successor elects the follower.
#[test]
fn restart_under_writes() {
    let budget =
        Budget { writes: 1, campaigns: 1, reservations: 1, successions: 1, ..Budget::NONE };
    let budget = Budget { silent_voters: bound(0, 1), ..budget };
    check_exhaustively(Bounds {
        name: "restart under writes",
        desired: &[IDS[0], IDS[1], IDS[3]],
        candidates: &IDS[1..2],
        in_flight_max: bound(1, 2),
        needs_two_voters: true,
        budget,
        ..SETTLED
    });
}

/// A deposed leader may hold a write that was never committed, which its diff must delete.
#[test]
fn diff_to_diverged_replica() {
    let budget = Budget { writes: bound(1, 2), campaigns: 1, snapshots: 1, ..Budget::NONE };
    check_exhaustively(Bounds {
        name: "diff to a diverged replica",
        candidates: &IDS[1..2],
        in_flight_max: 2,
        has_diffs: true,
        budget,
        ..SETTLED
    });
}

/// A successor's disk lacks writes from before or after its node stopped, so that the retained
/// backlog may or may not reach back to it.
#[test]
fn diff_to_inactive_replica() {
    let budget = Budget {
        writes: bound(1, 2),
        snapshots: 1,
        reservations: 1,
        successions: 1,
        ..Budget::NONE
    };
    check_exhaustively(Bounds {
        name: "diff to an inactive replica",
        desired: &[IDS[0], IDS[1], IDS[3]],
        term_max: 1,
        in_flight_max: 2,
        has_diffs: true,
        budget,
        ..SETTLED
    });
}
