//! Models of read permits. `tests/checks/mutants` removes the group's rules; a switch removes the
//! caller's.

use stateright::Checker;

use crate::bounds::{Bounds, FOUR, THREE};
use crate::budget::Budget;
use crate::durable_voters::DURABLE;
use crate::invariants::Violation::{StaleLocalRead, Unavailable};
use crate::read_leases::{PermitAction, PermitBounds, PermitRule};
use crate::replica::Event::{Campaign, PassVote, Rebalance, RequestFsyncs, Reserve, StepDown};
use crate::replica::Interner;
use crate::script::{A, B, C, CLEAN_RESTART, D, E, Script};
use crate::world::Action;
use crate::{
    IDS, SAFETY_PROPERTY, SETTLED, bound, check_exhaustively, check_invariants, checker_for,
};

const NONE: PermitBounds = PermitBounds { holders: &[C], ..PermitBounds::each(0) };
const ENDS: PermitBounds = PermitBounds { expiries: 1, revocations: 1, ..NONE };
const EXPIRES: PermitBounds = PermitBounds { expiries: 1, ..NONE };
const WRITE: Budget = Budget { writes: 1, ..Budget::NONE };
const ELECTION: Budget = Budget { campaigns: 1, ..WRITE };

/// The base model: A has issued a permit to C, and B may campaign.
const HELD: Bounds = Bounds {
    candidates: &[B],
    in_flight_max: 1,
    permits: Some(ENDS),
    script: |it| _ = it.permit(C),
    budget: ELECTION,
    ..SETTLED
};

const LEASES: Bounds = Bounds {
    name: "permits and leases",
    term_max: 1,
    in_flight_max: 2,
    permits: Some(PermitBounds { leases: 2, permits: 2, ..ENDS }),
    script: |_| {},
    budget: WRITE,
    ..HELD
};

const TRANSACTION: Bounds = Bounds {
    name: "permits and a transaction",
    term_max: 1,
    in_flight_max: 2,
    disks: DURABLE.disks,
    permits: Some(PermitBounds { permits: 1, has_transaction: true, ..EXPIRES }),
    budget: Budget { fsync_requests: 1, ..Budget::NONE },
    ..HELD
};

const RESTARTED_ISSUER: Bounds = Bounds {
    name: "permits of a restarted issuer",
    disks: DURABLE.disks,
    candidates: &[A, B],
    script: |it| _ = it.permit(C).at(A, CLEAN_RESTART).rebind(THREE),
    budget: Budget { fsync_requests: 1, ..ELECTION },
    ..HELD
};

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn leases_and_revocations() {
    let permits = PermitBounds { leases: 2, permits: bound(2, 3), revocations: 2, ..ENDS };
    let budget = Budget { writes: 2, ..Budget::NONE };
    check_exhaustively(Bounds { permits: Some(permits), budget, ..LEASES });
}

#[test]
fn two_holders() {
    check_exhaustively(Bounds {
        name: "permits of two holders",
        permits: Some(PermitBounds { permits: bound(1, 2), ..ENDS }),
        script: |it| _ = it.permit(B).permit(C),
        budget: Budget { writes: 2, ..Budget::NONE },
        ..LEASES
    });
}

#[test]
fn transaction() {
    check_exhaustively(Bounds { in_flight_max: bound(2, 3), ..TRANSACTION });
}

/// The next leader may inherit the intent, and issues permits too.
#[test]
fn election() {
    check_exhaustively(Bounds {
        name: "permits and an election",
        candidates: bound(THREE, &[B]),
        in_flight_max: bound(1, 2),
        permits: Some(PermitBounds { leases: 1, permits: 1, has_transaction: true, ..NONE }),
        budget: Budget { campaigns: 1, ..Budget::NONE },
        ..HELD
    });
}

#[test]
fn deposed_issuer() {
    check_exhaustively(Bounds {
        name: "permits of a deposed issuer",
        candidates: THREE,
        term_max: 3,
        in_flight_max: bound(2, 4),
        script: |it| _ = it.permit(C).at(A, StepDown),
        ..HELD
    });
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn transfer() {
    for desired in [&[B, A, C], &[C, A, B]] {
        check_exhaustively(Bounds {
            name: "permits and a transfer",
            desired,
            in_flight_max: 2,
            permits: Some(PermitBounds { leases: 1, permits: 1, ..ENDS }),
            budget: Budget { steps: 1, ticks: bound(0, 1), ..WRITE },
            ..HELD
        });
    }
}

#[test]
fn restarted_issuer() {
    check_exhaustively(Bounds { in_flight_max: bound(2, 3), ..RESTARTED_ISSUER });
}

#[test]
fn restart_in_a_write() {
    check_exhaustively(Bounds {
        name: "permits and a restart in a write",
        disks: DURABLE.disks,
        may_restart: &[A, C],
        term_max: bound(1, 2),
        permits: Some(PermitBounds { leases: bound(1, 0), permits: 1, ..EXPIRES }),
        script: |it| _ = it.permit(C).write(A).deliver(&[A, B]).at(A, RequestFsyncs),
        budget: Budget { restarts: 1, campaigns: bound(0, 1), ..Budget::NONE },
        ..HELD
    });
}

#[test]
fn discarded_entries() {
    check_exhaustively(Bounds {
        name: "permits and discarded entries",
        term_max: 1,
        in_flight_max: bound(2, 3),
        permits: Some(PermitBounds { revocations: 1, permits: 1, ..NONE }),
        budget: Budget { discards: 1, snapshots: 1, ..WRITE },
        ..HELD
    });
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn removal() {
    for desired in [&[A, B], &[A, C]] {
        check_exhaustively(Bounds {
            name: "permits and a removal",
            desired,
            in_flight_max: bound(1, 2),
            budget: Budget { steps: 1, silent_voters: 1, ..ELECTION },
            ..HELD
        });
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn promotion() {
    check_exhaustively(Bounds {
        name: "permits and a promotion",
        members: FOUR,
        desired: FOUR,
        permits: Some(bound(EXPIRES, ENDS)),
        script: |it| _ = it.permit(C).permit(D),
        budget: Budget { steps: 1, ..ELECTION },
        ..HELD
    });
}

/// The holder is only partitioned, while B and the holder's successor are a majority.
#[test]
fn placeholder() {
    check_exhaustively(Bounds {
        name: "permits and a placeholder",
        desired: &[A, B, D],
        permits: Some(bound(EXPIRES, ENDS)),
        budget: Budget { reservations: 1, successions: 1, snapshots: bound(0, 1), ..ELECTION },
        ..HELD
    });
}

#[test]
fn a_successor_does_not_outvote_the_holder() {
    let script = |it: &mut Script<'_>| {
        it.permit(C).at(A, Reserve { informs: false }).settle(&[A, B]);
        it.at(B, PassVote).elect(&[B, D]);
    };
    let name = "permits and a successor";
    check_invariants(Bounds { name, desired: &[A, B, D], script, budget: WRITE, ..HELD });
}

#[test]
fn two_voters() {
    check_exhaustively(Bounds {
        name: "permits with two voters",
        voters: &[A, B],
        members: &[A, B],
        desired: &[B, A],
        in_flight_max: 3,
        permits: Some(PermitBounds { permits: 1, ..ENDS }),
        script: |it| _ = it.permit(B),
        budget: Budget { silent_voters: 1, steps: 1, ..ELECTION },
        ..HELD
    });
}

/// Three of five voters elect without A and C, even before the promotion of the fifth is committed.
#[test]
fn four_and_five_voters() {
    for voters in [&IDS, FOUR] {
        check_exhaustively(Bounds {
            name: "permits with more voters",
            voters,
            members: &IDS,
            in_flight_max: 2,
            script: |it| {
                it.permit(C).at(A, Rebalance(&IDS)).settle(&[A, B, D, E]).elect(&[B, D, E]);
            },
            budget: WRITE,
            ..HELD
        });
    }
}

#[test]
fn a_write_needs_no_revocation_if_the_holders_acknowledge_it() {
    let script = |it: &mut Script<'_>| {
        it.permit(B).permit(C).write(A).deliver(&[A, B]);
        assert_eq!(it.world.local_reads().count(), 1);
        assert_eq!(it.world.replica(0).pending.len(), 1);
        assert_eq!(it.deliver(THREE).world.replica(0).pending, []);
    };
    let bounds = Bounds { script, ..HELD };
    assert_eq!(bounds.initial_state(&Interner::new(&bounds)).violation, None);
}

/// No read depends on this rule, since the permit would still delay the commits of the next term.
#[test]
fn the_issuer_campaigns_only_after_the_permit_has_ended() {
    let script = |it: &mut Script<'_>| {
        assert_eq!(it.permit(C).at(A, StepDown).lose_messages().at(A, Campaign).world.net, []);
        it.try_action(Action::Permit(PermitAction::Expire { epoch: 0 }));
        assert!(it.elect(&[A, B]).world.serves_in(3));
    };
    let bounds = Bounds { script, ..HELD };
    assert_eq!(bounds.initial_state(&Interner::new(&bounds)).violation, None);
}

/// Without B, there is no election until C has returned its permit.
const BLOCKED_ELECTION: Bounds = Bounds {
    name: "permits that block an election",
    script: |it| _ = it.permit(C).at(A, StepDown),
    budget: Budget::NONE,
    ..HELD
};

#[test]
fn the_caller_needs_each_of_its_rules() {
    let script = |it: &mut Script<'_>| {
        it.permit(C).at(A, StepDown).try_action(Action::Permit(PermitAction::Revoke { epoch: 0 }));
    };
    let lost_revocation = Bounds { script, ..BLOCKED_ELECTION };
    check_invariants(BLOCKED_ELECTION);
    check_invariants(lost_revocation);
    for (rule, expected, bounds) in [
        (PermitRule::NoPermitWithIntent, StaleLocalRead, TRANSACTION),
        (PermitRule::SameEpoch, StaleLocalRead, LEASES),
        (PermitRule::LeaseEndsBeforeGrant, StaleLocalRead, LEASES),
        (PermitRule::NewEpochEndsLease, StaleLocalRead, LEASES),
        (PermitRule::EndedLeaseStaysEnded, StaleLocalRead, LEASES),
        (PermitRule::NoPermitBeforeLease, StaleLocalRead, LEASES),
        (PermitRule::WaitAfterRestart, StaleLocalRead, RESTARTED_ISSUER),
        (PermitRule::RevokeAwaitedPermits, Unavailable, BLOCKED_ELECTION),
        (PermitRule::UnansweredRevocationEndsGrant, Unavailable, lost_revocation),
    ] {
        let permits = bounds.permits.map(|it| PermitBounds { broken_rule: Some(rule), ..it });
        let checker = checker_for(Bounds { permits, ..bounds }).spawn_bfs().join();
        let found = checker.discovery(SAFETY_PROPERTY).and_then(|path| path.last_state().violation);
        assert_eq!(found, Some(expected), "without {rule:?}");
    }
}
