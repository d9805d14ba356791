//! One counterexample for each rule of durable voters. A script leads up to it, and the checker
//! searches the rest. `tests/checks/mutants` removes the group's rules; a switch removes the
//! caller's.

use piccolo_ring::group::DiskMode::Always;
use stateright::Checker;

use crate::bounds::{Bounds, FOUR, THREE};
use crate::budget::Budget;
use crate::disk::{CallerRule, Stop};
use crate::durable_voters::{DURABLE, MIXED_DISKS};
use crate::invariants::Violation::{self, LostWrite, TwoLeaders, TwoServe};
use crate::replica::Event::{
    Campaign, Fsync, OpenSnapshot, PassVote, Rebalance, Reconnect, RepairDisk, RequestFsyncs,
    Reserve, Restart, Stall, Tick,
};
use crate::script::{A, B, C, CLEAN_RESTART, D, E, POWER_CUT, Script};
use crate::{IDS, NODES, SAFETY_PROPERTY, check_invariants, checker_for, node_of};

const THREE_VOTERS: Bounds = Bounds { name: "safety rule", term_max: 4, ..DURABLE };
const WITH_SUCCESSOR: Bounds = Bounds { disks: MIXED_DISKS, desired: &[A, B, D], ..THREE_VOTERS };

/// Checks that a model is correct with `rule`, and has the `expected` violation without it.
fn check_needs(rule: CallerRule, expected: Violation, bounds: Bounds) {
    check_invariants(bounds);
    let checker = checker_for(Bounds { broken_rule: Some(rule), ..bounds }).spawn_bfs().join();
    let found = checker.discovery(SAFETY_PROPERTY).and_then(|path| path.last_state().violation);
    assert_eq!(found, Some(expected));
}

/// A is the only voter, and B has dropped its replica. C does not know of its own removal.
fn shrink_without_telling_c(it: &mut Script<'_>) {
    it.write(A).at(A, Rebalance(&[A, B])).settle(&[A, B]);
    it.at(A, Rebalance(&[A])).settle(&[A, B]);
}

/// B is elected by C, which hears nothing more of that term.
fn elect_b_unknown_to_others(it: &mut Script<'_>) {
    it.at(B, Campaign).deliver(&[B, C]).at(C, Fsync).deliver(&[B, C]);
    it.at(B, Fsync).lose_messages();
}

#[test]
fn a_vote_waits_for_a_durable_term() {
    let script = |it: &mut Script<'_>| {
        it.at(B, Campaign).deliver(&[B, C]).at(B, Fsync).lose_messages();
        it.at(C, POWER_CUT).at(A, CLEAN_RESTART).rebind(&[A, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { candidates: &[C], script, budget, ..THREE_VOTERS });
}

#[test]
fn a_candidate_leads_only_in_a_durable_term() {
    let script = |it: &mut Script<'_>| {
        it.at(B, Campaign).deliver(&[B, C]).at(C, Fsync).deliver_from(C, B).lose_messages();
        it.at(B, POWER_CUT).at(A, CLEAN_RESTART).rebind(THREE);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { script, budget, ..THREE_VOTERS });
}

/// B's pre-vote for A is delayed until C has voted for B and restarted.
#[test]
fn a_resumed_replica_counts_as_having_voted() {
    let script = |it: &mut Script<'_>| {
        it.at(A, CLEAN_RESTART).rebind(THREE).at(A, Campaign).deliver_from(A, B);
        it.at(B, Campaign).deliver(&[B, C]).at(C, Fsync).deliver(&[B, C]).at(B, Fsync);
        it.at(C, CLEAN_RESTART).rebind(&[A, C]);
    };
    check_invariants(Bounds { script, ..THREE_VOTERS });
}

/// Otherwise A serves alone, while B forgets both changes and forms a second group with C.
#[test]
fn a_config_commits_only_when_durable() {
    let script = |it: &mut Script<'_>| {
        it.at(A, Rebalance(&[A, B])).deliver(&[A, B]).at(A, Rebalance(&[A])).lose_messages();
        it.at(B, POWER_CUT).rebind(&[B, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { script, budget, ..THREE_VOTERS });
}

/// Otherwise A serves its write of term 1 in term 3, and B, which led term 2, later outranks A.
#[test]
fn the_first_change_of_a_term_commits_only_when_durable() {
    let script = |it: &mut Script<'_>| {
        elect_b_unknown_to_others(it.write(A).lose_messages());
        it.at(A, Reconnect(node_of(C))).deliver(&[A, C]).at(A, Campaign).deliver(&[A, C]);
        it.deliver_and_fsync(&[A, B]).at(C, Fsync).deliver(THREE).send_snapshots(A, THREE);
        it.at(A, POWER_CUT).at(B, POWER_CUT).rebind(&[A, B]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { script, budget, ..THREE_VOTERS });
}

#[test]
fn an_unlogged_change_does_not_count() {
    let script = |it: &mut Script<'_>| {
        it.at(B, Stall).at(C, Stall).write(A).deliver(THREE);
        it.at(B, RepairDisk).at(B, CLEAN_RESTART).at(C, POWER_CUT).rebind(&[B, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { script, budget, ..THREE_VOTERS });
}

#[test]
fn an_unlogged_change_of_the_leader_does_not_count() {
    let script = |it: &mut Script<'_>| {
        it.at(A, Stall).write(A).deliver(THREE);
        it.at(A, RepairDisk).at(A, CLEAN_RESTART).at(B, POWER_CUT).rebind(THREE);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { script, budget, ..THREE_VOTERS });
}

#[test]
fn two_memories_do_not_commit() {
    let script = |it: &mut Script<'_>| {
        it.write(A).deliver(&[A, B]).lose_messages().at(B, POWER_CUT).rebind(&[B, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { script, budget, ..THREE_VOTERS });
}

#[test]
fn a_leader_counts_as_durable_only_after_its_fsync() {
    let script = |it: &mut Script<'_>| {
        it.write(A).at(A, RequestFsyncs).deliver(&[A, B]).at(B, Fsync).deliver(&[A, B]);
        it.lose_messages().at(A, POWER_CUT).rebind(&[A, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { candidates: &[C], script, budget, ..THREE_VOTERS });
}

#[test]
fn a_resumed_node_waits_for_its_earlier_grants() {
    let script = |it: &mut Script<'_>| {
        it.at(B, CLEAN_RESTART).rebind(&[B, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { candidates: &[B, C], script, budget, ..THREE_VOTERS });
}

#[test]
fn a_new_instance_does_not_revive_a_lease() {
    let script = |it: &mut Script<'_>| {
        it.at(B, CLEAN_RESTART).elect(&[C, B]);
    };
    check_invariants(Bounds { script, ..THREE_VOTERS });
}

#[test]
fn an_empty_replica_does_not_vote() {
    let script = |it: &mut Script<'_>| {
        shrink_without_telling_c(it);
        it.at(B, CLEAN_RESTART).rebind(THREE).at(A, Rebalance(&[A, B]));
        it.at(A, OpenSnapshot(1)).deliver(&[A, B]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { candidates: &[C], script, budget, ..THREE_VOTERS });
}

#[test]
fn timeout_now_is_not_the_vote_of_a_leader_with_a_disk() {
    let script = |it: &mut Script<'_>| {
        it.at(A, Rebalance(&[B, A, C])).deliver_from(A, B).at(B, Fsync).lose_messages();
        it.at(A, POWER_CUT).rebind(&[A, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { candidates: &[C], script, budget, ..THREE_VOTERS });
}

#[test]
fn a_learner_is_promoted_only_when_durable() {
    let script = |it: &mut Script<'_>| {
        it.at(A, Rebalance(FOUR)).deliver_and_fsync(THREE).send_snapshots(A, FOUR);
        it.at(A, Rebalance(FOUR)).settle(THREE);
    };
    let budget = Budget { restarts: 1, ..Budget::NONE };
    check_invariants(Bounds { desired: FOUR, may_restart: &[D], script, budget, ..THREE_VOTERS });
}

#[test]
fn an_fsync_from_before_a_drop_does_not_count() {
    let script = |it: &mut Script<'_>| {
        it.write(A).at(A, RequestFsyncs).deliver(THREE);
        it.at(A, Rebalance(&[A, B])).deliver_and_fsync(&[A, B]).deliver(THREE);
        it.at(A, Rebalance(THREE)).deliver_and_fsync(&[A, B]).send_snapshots(A, THREE);
        it.at(C, Fsync).deliver(THREE).at(A, Rebalance(THREE)).settle(&[A, B]);
    };
    let budget = Budget { restarts: 1, ..Budget::NONE };
    check_invariants(Bounds { may_restart: &[C], script, budget, ..THREE_VOTERS });
}

#[test]
fn two_crashed_voters_wait_for_the_third() {
    let script = |it: &mut Script<'_>| {
        it.write(A).deliver(THREE).at(B, POWER_CUT).at(C, POWER_CUT).rebind(&[B, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { script, budget, ..THREE_VOTERS });
}

/// Otherwise B forgets the term, and seems to catch up with the deposed leader A.
#[test]
fn an_applied_change_counts_only_in_a_durable_term() {
    let script = |it: &mut Script<'_>| {
        it.at(E, Campaign).deliver_and_fsync(&[C, D, E]).write(E).deliver(&[B, C, D, E]);
        it.lose_messages().at(B, POWER_CUT).at(C, POWER_CUT).rebind(&[A, B]).settle(&[A, B]);
        it.elect(&[C, A, B]).rebind(&IDS).lose_messages();
    };
    check_invariants(Bounds { voters: &IDS, members: &IDS, script, ..THREE_VOTERS });
}

/// Otherwise B, C and D elect no leader: D neither campaigns nor votes for a replica behind it.
#[test]
fn a_voter_is_not_sent_its_own_removal() {
    let script = |it: &mut Script<'_>| {
        it.at(A, Rebalance(THREE)).deliver(&[A, D]).at(A, Tick).at(A, Tick).settle(&[A, D]);
    };
    check_invariants(Bounds { voters: FOUR, members: FOUR, script, ..THREE_VOTERS });
}

/// Only B has the promotion of D. It needs the vote of D, and C needs the vote of B.
#[test]
fn a_learner_gets_no_uncommitted_first_change() {
    let script = |it: &mut Script<'_>| {
        it.at(A, Rebalance(FOUR)).deliver(&[A, B]).lose_messages().at(A, POWER_CUT).rebind(FOUR);
        it.at(A, Campaign).deliver(&[A, C]).at(C, Fsync).deliver(&[A, C]).settle(&[A, D]);
    };
    check_invariants(Bounds { members: FOUR, script, ..THREE_VOTERS });
}

#[test]
fn a_placeholder_is_sent_only_when_durable() {
    let script = |it: &mut Script<'_>| {
        it.at(A, Reserve { informs: false }).deliver(&[A, B]).at(A, Tick).deliver(&[A, B]);
        it.at(A, POWER_CUT).at(B, Fsync).at(B, PassVote).elect(&[B, D]).rebind(FOUR);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    check_invariants(Bounds { candidates: &[C], script, budget, ..WITH_SUCCESSOR });
}

#[test]
fn a_vote_is_passed_on_only_when_its_placeholder_is_durable() {
    let script = |it: &mut Script<'_>| {
        it.at(B, Stall).at(A, Reserve { informs: false }).settle(&[A, B]).at(B, RepairDisk);
        it.at(B, PassVote).elect(&[B, D]).at(B, POWER_CUT).elect(&[D, A]).elect(&[B, C]);
    };
    check_invariants(Bounds { script, ..WITH_SUCCESSOR });
}

#[test]
fn replayed_data_is_fsynced() {
    let script = |it: &mut Script<'_>| {
        it.write(A).deliver(&[A, B]).at(B, Restart(Stop::Crash { kept: 1 }));
        it.rebind(THREE).settle(&[A, B]).at(B, POWER_CUT).rebind(&[B, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    let bounds = Bounds { disks: [Some(Always); NODES], script, budget, ..THREE_VOTERS };
    check_needs(CallerRule::FsyncAfterReplay, LostWrite, bounds);
}

#[test]
fn nothing_is_acknowledged_after_the_final_fsync() {
    let script = |it: &mut Script<'_>| {
        it.write(A).deliver(THREE).at(B, CLEAN_RESTART).at(C, CLEAN_RESTART).rebind(&[B, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    let bounds = Bounds { script, budget, ..THREE_VOTERS };
    check_needs(CallerRule::NoAckAfterFinalFsync, LostWrite, bounds);
}

#[test]
fn the_term_of_a_dropped_replica_survives_a_restart() {
    let script = |it: &mut Script<'_>| {
        it.elect(&[C, B]).at(C, Rebalance(&[C, B])).settle(&[B, C]);
        it.at(C, Rebalance(&[C])).settle(&[B, C]).at(B, CLEAN_RESTART);
    };
    let budget = Budget { snapshots: 1, ..Budget::NONE };
    let bounds = Bounds { in_flight_max: 2, script, budget, ..THREE_VOTERS };
    check_needs(CallerRule::KeepDroppedTerm, TwoServe, bounds);
}

#[test]
fn a_resumed_node_without_a_replica_does_not_vote() {
    let script = |it: &mut Script<'_>| {
        shrink_without_telling_c(it);
        it.at(B, CLEAN_RESTART).rebind(THREE);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    let bounds = Bounds { candidates: &[C], script, budget, ..THREE_VOTERS };
    check_needs(CallerRule::NoVoteWithoutReplica, LostWrite, bounds);
}

#[test]
fn only_a_node_that_has_stored_its_terms_resumes() {
    let script = |it: &mut Script<'_>| {
        elect_b_unknown_to_others(it);
        it.at(C, CLEAN_RESTART).at(A, CLEAN_RESTART).rebind(&[A, C]);
    };
    let budget = Budget { campaigns: 1, ..Budget::NONE };
    let bounds = Bounds { candidates: &[C], script, budget, ..THREE_VOTERS };
    check_needs(CallerRule::ResumeOnlyWithTerms, TwoLeaders, bounds);
}

#[test]
fn an_empty_directory_does_not_inherit_a_vote() {
    let script = |it: &mut Script<'_>| {
        it.write(A).at(A, RequestFsyncs).settle(&[A, B]);
    };
    let budget = Budget { restarts: 1, campaigns: 1, ..Budget::NONE };
    let bounds = Bounds { candidates: &[C], may_restart: &[B], script, budget, ..THREE_VOTERS };
    check_needs(CallerRule::NewIdAfterWipe, LostWrite, bounds);
}
