"""The list of mutants."""

from dataclasses import dataclass

from .checks import Check, model, replicated, simulator, unit


@dataclass(frozen=True)
class Mutant:
    name: str
    file: str
    # Occurs exactly once in the file.
    old: str
    new: str
    # The cheapest check that kills the mutant.
    check: Check
    # For an equivalent mutant: why no test can kill it.
    survives: str = ""


GROUP = "ring/src/group/"
MODEL = "ring/tests/model/"
SHARD = "engine/core/src/shard/"
STORE = "engine/store/src/"

GROUP_TESTS = unit("ring", "group::")
SIMULATOR = simulator(32)


def ordering(test: str) -> Check:
    return unit("core", f"shard::tests::ordering::{test}")


CONSENSUS = [
    Mutant("vote twice in a term", GROUP + "election.rs",
           "pre_vote || !self.voted_for.is_some() || self.voted_for == from;", "true;",
           model()),
    Mutant("vote for a candidate that is behind", GROUP + "election.rs",
           " || last < self.last {", " {",
           GROUP_TESTS),
    Mutant("start a term without a pre-vote", GROUP + "election.rs",
           "self.request_vote(true, resignation, grants, out);",
           "self.become_follower(self.term.next(), NodeId::NONE, out); self.voted_for = self.me; "
           "self.request_vote(false, resignation, grants, out);",
           GROUP_TESTS),
    Mutant("a voter does not raise the epoch", GROUP + "election.rs",
           "grants.has_lapsed(leader, epoch) } else { grants.withdraw(leader, epoch) }",
           "grants.has_lapsed(leader, epoch) } else { grants.has_lapsed(leader, epoch) }",
           model()),
    Mutant("a candidate does not raise the epoch", GROUP + "election.rs",
           "resignation.1, |leader, epoch| {\n            grants.withdraw(leader, epoch)",
           "resignation.1, |leader, epoch| { grants.has_lapsed(leader, epoch)",
           model()),
    Mutant("a leader transfer voids the lease of every term", GROUP + "election.rs",
           "|| term == resigned_term ||", "|| resigned_term > NO_RESIGNED_TERM ||",
           unit("ring", "group::release")),
    Mutant("a leader transfer counts as a vote in every term", GROUP + "election.rs",
           "votes.extend((self.term == resignation.1.next()).then_some(resignation.0));",
           "votes.push(resignation.0);",
           unit("ring", "a_leader_transfer_counts_as_a_vote_in_the_next_term_only")),
    Mutant("a vote does not wait for the lease", GROUP + "election.rs",
           "leader == candidate || term == resigned_term || has_expired(leader, epoch)",
           "{ let _ = (leader, term, candidate, resigned_term, has_expired(leader, epoch)); true }",
           unit("ring", "group::release")),
    Mutant("a higher term forgets the acknowledged leader", "ring/src/group.rs",
           "if term > self.term {\n            self.voted_for = NodeId::NONE;",
           "if term > self.term { self.acknowledged = None; self.voted_for = NodeId::NONE;",
           unit("ring", "group::release")),
    Mutant("serve before a change of the current term is committed", "ring/src/group.rs",
           "leader_state.transfer.is_none() && self.committed.term == self.term",
           "leader_state.transfer.is_none()",
           unit("ring", "a_new_leader_serves_once_a_change_of_its_term_is_committed")),
    Mutant("a new epoch counts without a confirmation per slot", GROUP + "lease.rs",
           "progress.epoch = None;\n            self.probe(voter, out);",
           "progress.epoch = Some(epoch);",
           unit("ring", "group::lease")),
    Mutant("an epoch that overtakes the first ack is not confirmed", GROUP + "lease.rs",
           "progress.epoch != Some(epoch)", "progress.epoch.is_some_and(|acked| acked != epoch)",
           unit("ring", "group::lease")),
    Mutant("an ack of an old term grants a lease", GROUP + "leader.rs",
           "if last.term == term {\n            // One", "if true {\n            // One",
           model()),
    Mutant("an ack of an old term commits", GROUP + "leader.rs",
           "majority.term == self.term && majority > self.committed", "majority > self.committed",
           unit("ring", "a_change_of_an_old_term_commits_only_with_one_of_the_current_term")),
    Mutant("half of the voters commit", GROUP + "leader.rs",
           "nth_highest(self.config.majority(), ", "nth_highest(self.config.majority() - 1, ",
           GROUP_TESTS),
    Mutant("drop data before the config is committed", GROUP + "config.rs",
           "if !self.config_committed() {\n            self.alone = false;\n            return;",
           "if false { return;",
           GROUP_TESTS),
    Mutant("an ack from before a removal counts", GROUP + "leader.rs",
           "if config < progress.added_in_config {",
           "if false && config < progress.added_in_config {",
           unit("ring", "an_ack_from_before_a_removal_does_not_count_after_it")),
    Mutant("swap a voter in one step", GROUP + "step.rs",
           "voters.push(node);", "voters.truncate(voters.len().max(3) - 1); voters.push(node);",
           GROUP_TESTS),
    Mutant("apply a change after a gap", GROUP + "follower.rs",
           "if predecessor == self.last\n                && ", "if ",
           GROUP_TESTS),
    Mutant("install a stale snapshot", GROUP + "follower.rs",
           "self.last.term < self.term || last >= self.last;", "true;",
           unit("ring", "a_stale_snapshot_is_refused_and_dropped")),
    Mutant("transfer leadership with uncommitted changes", GROUP + "transfer.rs",
           "if !ready || self.committed != self.last || self.config_at > self.committed {",
           "if false && !ready {",
           unit("ring", "a_transfer_whose_target_falls_silent_is_aborted")),
    Mutant("transfer leadership without checking the config", GROUP + "transfer.rs",
           " || self.config_at > self.committed {", " {",
           GROUP_TESTS,
           survives="the config is committed when the last change is"),
    Mutant("any node releases a voter from any leader", GROUP + "release.rs",
           "acknowledged.leader == from && acknowledged.term <= term", "acknowledged.term <= term",
           unit("ring", "group::release")),
    Mutant("the only voter accepts writes", GROUP + "safeguards.rs",
           "self.config.voters.len() > 1", "!self.config.voters.is_empty()",
           model("last_")),
    Mutant("the last voter acknowledges the writes in flight", GROUP + "safeguards.rs",
           "out.push(Effect::Abandon);", "out.reserve(1);",
           model("last_")),
    Mutant("transfer a vote before its reservation is committed", GROUP + "placeholder.rs",
           "if !is_on_majority || ", "if !is_on_majority && false || ",
           model("restart")),
    Mutant("a replaced voter commits later changes", GROUP + "placeholder.rs",
           "progress.acked.min(self.config_at)", "progress.acked.min(self.last)",
           unit("ring", "group::tests::placeholder")),
    Mutant("a returning voter acknowledges for its placeholder", GROUP + "placeholder.rs",
           "if self.reservation != Reservation::Proposed {", "if false {",
           unit("ring", "group::tests::placeholder")),
    Mutant("a second successor takes the same vote", "engine/core/src/node/view.rs",
           "next.follows(*id) || !has_wal(*next)", "next.follows(*id) || has_wal(*next) || true",
           replicated("a_reserved_vote_is_not_used_again")),
    Mutant("the model answers from uncommitted state", MODEL + "replica.rs",
           "then_some(self.entries & !waits)", "then_some(self.entries | waits)",
           model()),
]

DURABILITY = [
    Mutant("serve without a lease", SHARD + "slots/local_slot.rs",
           "group.is_leased(now, until)", "(group.is_leased(now, until) || true)",
           SIMULATOR),
    Mutant("reply to a write before its commit", SHARD + "slots/mutation.rs",
           "group.as_ref()?;", "group.as_ref().filter(|_| !dirty)?;",
           SIMULATOR),
    Mutant("reply to a read of an uncommitted write", SHARD + "slots/mutation.rs",
           "group.as_ref()?;", "group.as_ref().filter(|_| dirty)?;",
           SIMULATOR),
    Mutant("a deposed leader acknowledges its writes", SHARD + "slots/effects.rs",
           "while let Some(requester) = self\n"
           "                    .pending_replies\n"
           "                    .abandon_next(&mut self.local_slots[slot_index].pending_replies)\n"
           "                {\n"
           "                    env.answer(requester, Answer::Outcome(Outcome::Unknown));",
           "let all = Version { term: piccolo_schema::ids::Term::MAX, seq: u64::MAX }; "
           "while let Some((requester, reply)) = self.pending_replies"
           ".pop_committed(&mut self.local_slots[slot_index].pending_replies, all) { "
           "env.reply(requester, &reply);",
           unit("core", "a_deposed_leader_does_not_acknowledge")),
    Mutant("a write does not wait for an absent second voter", SHARD + "slots/second_voter.rs",
           "let waits = self.safeguards.needs_two_voters", "let waits = false",
           replicated("a_founder_that_is_cut_off_acknowledges_no_write")),
    Mutant("serve an expired entry", "engine/store/src/keyspace.rs",
           "entry.and_then(|entry| entry.expires).is_some_and(|at| at <= self.now)",
           "entry.and_then(|entry| entry.expires).is_some_and(|at| at.0 == 0)",
           unit("core", "a_fast_path_get_matches_the_internal_command")),
    Mutant("retry a write whose outcome is unknown", SHARD + "clients/forwarding.rs",
           "last_reads.contains(&id) && !self", "!self",
           unit("core", "a_read_is_not_retried_past_a_write")),
    Mutant("retry a read past a later write", SHARD + "clients/requests.rs",
           "request.seq > *last", "request.seq != *last",
           unit("core", "a_read_is_not_retried_past_a_write")),
    Mutant("recover a slot before all members answer", SHARD + "maintenance/recovery/poll.rs",
           "Verdict::Recover if is_complete", "Verdict::Recover",
           SIMULATOR),
    Mutant("recover a slot from any replica", SHARD + "maintenance/recovery/poll/verdict.rs",
           "(*held, tie_breaker(slot, *node))", "(held.role, tie_breaker(slot, *node))",
           unit("core", "recovery::poll::")),
    Mutant("reply before the leader's fsync", SHARD + "slots/acknowledgement.rs",
           "(is_uncommitted || is_unsynced)", "(is_uncommitted || is_unsynced && false)",
           unit("core", "with_sync_always_no_client_sees")),
]

ORDERING = [
    Mutant("ignore the fence of redirected requests", SHARD + "slots/serve.rs",
           "if local_slot.check_fence(work) {", "if local_slot.check_fence(work) && false {",
           ordering("the_fence_redirects_a_request_sent_behind_a_redirected_one")),
    Mutant("an idle slot drops its fences", SHARD + "slots/local_slot.rs",
           " && self.fences.is_empty()", "",
           ordering("the_fence_redirects_a_request_sent_behind_a_redirected_one")),
    Mutant("a fence expires before the requests behind it", SHARD + "slots/local_slot.rs",
           "< 4 * DEADLINE", "< 3 * DEADLINE",
           ordering("the_fence_outlives_every_request")),
    Mutant("any node lifts a fence", SHARD + "slots/local_slot.rs",
           "position(|fence| fence.source == source)", "position(|_| true)",
           ordering("another_node_does_not_lift_the_fence")),
    Mutant("either link lifts a fence", SHARD + "slots/local_slot.rs",
           "fence.links[link_of(work)] = false;", "fence.links = [false; 2];",
           ordering("a_request_on_the_other_link_does_not_lift_the_fence")),
    Mutant("serve a new request while older ones are held", SHARD + "slots/serve.rs",
           "let can_run_now = !local_slot.has_held()", "let can_run_now = true",
           ordering("a_new_leader_executes_held_requests_before_a_later_one")),
    Mutant("serve held requests in reverse order", SHARD + "slots/local_slot.rs",
           "transition.held.push_back(", "transition.held.push_front(",
           ordering("a_new_leader_executes_held_requests_before_a_later_one")),
    Mutant("a request overtakes a full queue of held requests", SHARD + "slots/serve.rs",
           "while serves && self.resume_oldest(env, slot_index, true) {}\n"
           "            if !serves || awaits_voter || self.local_slots[slot_index].has_held() {",
           "if !serves || awaits_voter {",
           ordering("a_full_queue_is_executed_before_the_request_that_does_not_fit")),
    Mutant("retry in the order of the redirects", SHARD + "clients/requests.rs",
           "partition_point(|(other, _)| *other < seq)", "len()",
           ordering("requests_redirected_in_reverse_order_are_retried_in_the_order_sent")),
    Mutant("a retry overtakes a request at another node", SHARD + "clients/requests.rs",
           "*other != path && *first < seq", "other.1 != path.1 && *first < seq",
           ordering("a_retry_waits_for_an_earlier_request_at_another_node")),
    Mutant("a retry overtakes a request of an earlier round", SHARD + "clients/requests.rs",
           "*other != path && *first < seq", "other.0 != path.0 && *first < seq",
           ordering("a_retry_waits_for_an_earlier_request_of_an_earlier_round")),
    Mutant("a retry overtakes one of the same turn", SHARD + "clients/forwarding.rs",
           "paths.note(slot, seq, (to, fence));", "",
           ordering("a_small_retry_waits_for_a_large_one")),
    Mutant("a small command overtakes a large one", SHARD + "clients/reply_order.rs",
           "return self.bulk_slots.contains(&sent.slot);", "return false;",
           ordering("a_small_command_waits_for_a_large_one")),
    Mutant("a command overtakes a parked one", SHARD + "clients/forwarding.rs",
           "self.requests.has_parked(slot)", "paths.is_some() && self.requests.has_parked(slot)",
           ordering("a_command_waits_behind_a_parked_one")),
    Mutant("a command overtakes one at the old leader", SHARD + "clients/reply_order.rs",
           "before.to != sent.to || pending.rerouted", "pending.rerouted",
           ordering("a_command_waits_for_an_earlier_one_at_the_old_leader")),
    Mutant("a command overtakes a rerouted one", SHARD + "clients/reply_order.rs",
           " || pending.rerouted", "",
           ordering("a_command_waits_for_an_earlier_one_that_was_parked_and_rerouted")),
    Mutant("a command overtakes one of an earlier round", SHARD + "clients/reply_order.rs",
           " || before.fence != sent.fence", "",
           ordering("a_command_waits_for_an_earlier_one_of_an_earlier_round")),
    Mutant("the order check misses the end of a round", SHARD + "clients/forwarding.rs",
           " + self.requests.rounds.ended", "",
           ordering("a_command_waits_for_an_earlier_one_of_an_earlier_round")),
    Mutant("the order check misses a local election", SHARD + "slots/routes.rs",
           "self.changes + self.here_changes", "self.changes",
           ordering("a_command_waits_for_an_earlier_one_that_a_local_candidate_held")),
    Mutant("the fast path overtakes a forwarded command", SHARD + "clients/session.rs",
           "\n            && self.replies.is_empty()", "",
           ordering("a_local_command_waits_for_a_forwarded_one")),
    Mutant("a multi-slot command overtakes a forwarded one", SHARD + "clients/task_runner.rs",
           "if !session.pause_until_answered() {", "if !session.pause_until_answered() && false {",
           ordering("a_multi_slot_command_waits_for_a_forwarded_one")),
    Mutant("a transaction does not wait for a forwarded command",
           SHARD + "server_commands/transaction.rs",
           "(FAILED);\n        }\n        if !session.replies.is_empty() {",
           "(FAILED); } if false {",
           ordering("a_transaction_waits_for_a_forwarded_command")),
    Mutant("a native write overtakes a forwarded one", SHARD + "clients/native/requests.rs",
           "if session.replies.is_empty()\n", "if true\n",
           ordering("a_native_write_waits_for_a_forwarded_one")),
    Mutant("a native read overtakes a forwarded write", SHARD + "clients/native/get.rs",
           ".filter(|session| session.replies.is_empty())", "",
           ordering("a_native_read_waits_for_a_forwarded_write")),
    Mutant("a batch of native reads overtakes a forwarded write", SHARD + "clients/native/get.rs",
           " && connection.session.replies.is_empty()", "",
           ordering("a_native_read_waits_for_a_forwarded_write")),
]

COLLECTIONS = [
    Mutant("insert at the wrong index of a large list", STORE + "collection/large.rs",
           "elements.location(index), false,",
           "elements.location(index - usize::from(index == 7)), false,",
           unit("store", "collection::")),
    Mutant("a field of a large hash keeps its old value", STORE + "collection/large.rs",
           "(replaces, Some(new)) =>",
           "(true, Some(_)) if self.kind == Kind::Hash => {} (replaces, Some(new)) =>",
           unit("store", "collection::")),
]

MUTANTS = CONSENSUS + DURABILITY + ORDERING + COLLECTIONS
