"""The list of mutants."""

from dataclasses import dataclass

from .checks import Check, model, simulator, unit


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
SHARD = "engine/src/shard/"
STORE = "engine/src/store/"

GROUP_TESTS = unit("ring", "group::")
SIMULATOR = simulator(32)


def ordering(test: str) -> Check:
    return unit("engine", f"shard::tests::ordering::{test}")


CONSENSUS = [
    Mutant("vote twice in a term", GROUP + "election.rs",
           "let free = pre || !self.voted.is_some() || self.voted == from;", "let free = true;",
           model()),
    Mutant("vote for a candidate that is behind", GROUP + "election.rs",
           " || last < self.last {", " {",
           GROUP_TESTS),
    Mutant("start a term without a pre-vote", GROUP + "election.rs",
           "self.canvass(true, given_up, support, out);",
           "self.follow(self.term.next(), NodeId::NONE, out); self.voted = self.me; "
           "self.canvass(false, given_up, support, out);",
           GROUP_TESTS),
    Mutant("a voter does not raise the epoch", GROUP + "election.rs",
           "support.has_lapsed(leader, epoch) } else { support.withdraw(leader, epoch) }",
           "support.has_lapsed(leader, epoch) } else { support.has_lapsed(leader, epoch) }",
           model()),
    Mutant("a candidate does not raise the epoch", GROUP + "election.rs",
           "given_up.1, |leader, epoch| support.withdraw(leader, epoch)",
           "given_up.1, |leader, epoch| support.has_lapsed(leader, epoch)",
           model()),
    Mutant("a leader transfer voids the lease of every term", GROUP + "election.rs",
           "|| term == given_up ||", "|| given_up > NOT_GIVEN_UP ||",
           unit("ring", "group::release")),
    Mutant("a leader transfer counts as a vote in every term", GROUP + "election.rs",
           "votes.extend((self.term == given_up.1.next()).then_some(given_up.0));",
           "votes.push(given_up.0);",
           unit("ring", "a_leader_transfer_counts_as_a_vote_in_the_next_term_only")),
    Mutant("a vote does not wait for the lease", GROUP + "election.rs",
           "leader == candidate || term == given_up || lapsed(leader, epoch)",
           "{ let _ = (leader, term, candidate, given_up, lapsed(leader, epoch)); true }",
           unit("ring", "group::release")),
    Mutant("a higher term forgets the acknowledged leader", GROUP + "mod.rs",
           "if term > self.term {\n            self.voted = NodeId::NONE;",
           "if term > self.term { self.acknowledged = None; self.voted = NodeId::NONE;",
           unit("ring", "group::release")),
    Mutant("serve before a change of the own term is committed", GROUP + "mod.rs",
           "reign.transfer.is_none() && self.committed.term == self.term",
           "reign.transfer.is_none()",
           unit("ring", "a_new_leader_serves_once_a_change_of_its_term_is_committed")),
    Mutant("a new epoch counts without a confirmation per slot", GROUP + "lease.rs",
           "progress.epoch = None;\n            self.ask(voter, out);",
           "progress.epoch = Some(epoch);",
           unit("ring", "group::lease")),
    Mutant("an epoch that overtakes the first acknowledgement is not confirmed", GROUP + "lease.rs",
           "progress.epoch != Some(epoch)", "progress.epoch.is_some_and(|said| said != epoch)",
           unit("ring", "group::lease")),
    Mutant("an acknowledgement of an old term grants a lease", GROUP + "leader.rs",
           "if last.term == term {\n            // One", "if true {\n            // One",
           model()),
    Mutant("an acknowledgement of an old term commits", GROUP + "leader.rs",
           "majority.term == self.term && majority > self.committed", "majority > self.committed",
           unit("ring", "a_change_of_an_old_term_commits_only_with_one_of_the_current_term")),
    Mutant("half of the voters commit", GROUP + "leader.rs",
           "nth_highest(self.config.majority(), ", "nth_highest(self.config.majority() - 1, ",
           GROUP_TESTS),
    Mutant("drop data before the config is committed", GROUP + "config.rs",
           "if !self.config_committed() {\n            self.alone = false;\n            return;",
           "if false { return;",
           GROUP_TESTS),
    Mutant("an acknowledgement from before a removal counts", GROUP + "leader.rs",
           "if config < progress.admitted {", "if false && config < progress.admitted {",
           unit("ring", "an_answer_of_before_a_removal_does_not_count_after_it")),
    Mutant("swap a voter in one step", GROUP + "step.rs",
           "voters.push(node);", "voters.truncate(voters.len().max(3) - 1); voters.push(node);",
           GROUP_TESTS),
    Mutant("apply a change behind a gap", GROUP + "follower.rs",
           "if at == self.last && version > self.last && ", "if version > self.last && ",
           GROUP_TESTS),
    Mutant("a late snapshot goes backwards", GROUP + "follower.rs",
           "self.last.term < self.term || last >= self.last;", "true;",
           unit("ring", "a_snapshot_refused_because_it_is_late_is_given_back")),
    Mutant("transfer the leadership before all is committed", GROUP + "transfer.rs",
           "if !ready || self.committed != self.last || self.config_at > self.committed {",
           "if false && !ready {",
           unit("ring", "a_transfer_whose_target_falls_silent_is_called_off")),
    Mutant("transfer the leadership without a look at the config", GROUP + "transfer.rs",
           " || self.config_at > self.committed {", " {",
           GROUP_TESTS,
           survives="the config is committed when the last change is"),
    Mutant("any node releases a voter from any leader", GROUP + "release.rs",
           "acknowledged.leader == from && acknowledged.term <= term", "acknowledged.term <= term",
           unit("ring", "group::release")),
    Mutant("the model answers from uncommitted state", MODEL + "replica.rs",
           "then_some(self.entries & !waits)", "then_some(self.entries | waits)",
           model()),
]

DURABILITY = [
    Mutant("serve without a lease", SHARD + "slots/seat.rs",
           "group.is_leased(now, until)", "(group.is_leased(now, until) || true)",
           SIMULATOR),
    Mutant("answer a write before its commit", SHARD + "slots/changing.rs",
           "group.as_ref()?;", "group.as_ref().filter(|_| !dirty)?;",
           SIMULATOR),
    Mutant("answer a read before the commit of what it saw", SHARD + "slots/changing.rs",
           "group.as_ref()?;", "group.as_ref().filter(|_| dirty)?;",
           SIMULATOR),
    Mutant("a deposed leader acknowledges its writes", SHARD + "slots/effects.rs",
           "while let Some(asker) = self.gates.give_up(&mut self.seats[place].gated) {\n"
           "                    around.answer(asker, Answer::Outcome(Outcome::Unknown));",
           "let all = Version { term: piccolo_schema::ids::Term::MAX, seq: u64::MAX }; "
           "while let Some((asker, reply)) = self.gates.open(&mut self.seats[place].gated, all) { "
           "around.reply(asker, &reply);",
           SIMULATOR),
    Mutant("serve an expired entry", "engine/src/keyspace.rs",
           "entry.and_then(|entry| entry.expires).is_some_and(|at| at <= self.now)",
           "entry.and_then(|entry| entry.expires).is_some_and(|at| at.0 == 0)",
           unit("engine", "a_get_answered_here_says_what_the_command_says")),
    Mutant("retry a write whose outcome is unknown", SHARD + "clients/asking.rs",
           "last_reads.contains(&id) && !self", "!self",
           unit("engine", "a_read_is_not_retried_past_a_write")),
    Mutant("retry a read past a later write", SHARD + "clients/requests.rs",
           "asking.order > *last", "asking.order != *last",
           unit("engine", "a_read_is_not_retried_past_a_write")),
    Mutant("recover a slot before all members answer", SHARD + "maintenance/roll_call/mod.rs",
           "Verdict::GoOn if is_complete", "Verdict::GoOn",
           SIMULATOR),
    Mutant("recover a slot from any copy", SHARD + "maintenance/roll_call/verdict.rs",
           "(*held, lot(slot, *node))", "(held.place, lot(slot, *node))",
           unit("engine", "roll_call::")),
    Mutant("answer before the leader's fsync", SHARD + "slots/acknowledgement.rs",
           "(lacks_copies || lacks_disk)", "(lacks_copies || lacks_disk && false)",
           SIMULATOR),
]

ORDERING = [
    Mutant("ignore the fence of bounced requests", SHARD + "slots/serve.rs",
           "if seat.fenced(work) {", "if seat.fenced(work) && false {",
           ordering("the_fence_bounces_a_request_sent_behind_a_bounced_one")),
    Mutant("an idle slot drops its fences", SHARD + "slots/seat.rs",
           " && self.fences.is_empty()", "",
           ordering("the_fence_bounces_a_request_sent_behind_a_bounced_one")),
    Mutant("a fence expires before the requests behind it", SHARD + "slots/seat.rs",
           "< 4 * DEADLINE", "< 3 * DEADLINE",
           ordering("the_fence_outlives_every_request")),
    Mutant("any node lifts a fence", SHARD + "slots/seat.rs",
           "position(|fence| fence.source == source)", "position(|_| true)",
           ordering("another_node_does_not_lift_the_fence")),
    Mutant("either link lifts a fence", SHARD + "slots/seat.rs",
           "fence.links[link_of(work)] = false;", "fence.links = [false; 2];",
           ordering("a_request_on_the_other_link_does_not_lift_the_fence")),
    Mutant("serve a new request while older ones are held", SHARD + "slots/serve.rs",
           "let free = !seat.has_held() && ", "let free = ",
           ordering("a_new_leader_executes_held_requests_before_a_later_one")),
    Mutant("serve held requests in reverse order", SHARD + "slots/seat.rs",
           "moving.held.push_back(", "moving.held.push_front(",
           ordering("a_new_leader_executes_held_requests_before_a_later_one")),
    Mutant("a request that does not fit skips the held ones", SHARD + "slots/serve.rs",
           "while serves && self.take_up(around, place, true) {}\n"
           "            if !serves || awaits_copy || self.seats[place].has_held() {",
           "if !serves || awaits_copy {",
           ordering("a_full_queue_is_executed_before_the_request_that_does_not_fit")),
    Mutant("retry in the order of the bounces", SHARD + "clients/requests.rs",
           "partition_point(|(other, _)| *other < order)", "len()",
           ordering("requests_bounced_in_reverse_order_are_retried_in_the_order_sent")),
    Mutant("a retry overtakes a request at another node", SHARD + "clients/requests.rs",
           "*other != way && *first < order", "other.1 != way.1 && *first < order",
           ordering("a_retry_waits_for_an_earlier_request_at_another_node")),
    Mutant("a retry overtakes a request of an earlier round", SHARD + "clients/requests.rs",
           "*other != way && *first < order", "other.0 != way.0 && *first < order",
           ordering("a_retry_waits_for_an_earlier_request_of_an_earlier_round")),
    Mutant("a retry overtakes one of the same turn", SHARD + "clients/asking.rs",
           "ways.note(slot, order, (to, fence));", "",
           ordering("a_small_retry_waits_for_a_large_one")),
    Mutant("a small command overtakes a large one", SHARD + "clients/reply_order.rs",
           "return self.bulk_slots.contains(&asked.slot);", "return false;",
           ordering("a_small_command_waits_for_a_large_one")),
    Mutant("a command overtakes a parked one", SHARD + "clients/asking.rs",
           "self.requests.has_parked(slot)", "ways.is_some() && self.requests.has_parked(slot)",
           ordering("a_command_waits_behind_a_parked_one")),
    Mutant("a command overtakes one at the old leader", SHARD + "clients/reply_order.rs",
           "before.to != asked.to || pending.rerouted", "pending.rerouted",
           ordering("a_command_waits_for_an_earlier_one_at_the_old_leader")),
    Mutant("a command overtakes a rerouted one", SHARD + "clients/reply_order.rs",
           " || pending.rerouted", "",
           ordering("a_command_waits_for_an_earlier_one_that_was_parked_and_rerouted")),
    Mutant("a command overtakes one of an earlier round", SHARD + "clients/reply_order.rs",
           " || before.fence != asked.fence", "",
           ordering("a_command_waits_for_an_earlier_one_of_an_earlier_round")),
    Mutant("the order check misses the end of a round", SHARD + "clients/asking.rs",
           " + self.requests.rounds.ended", "",
           ordering("a_command_waits_for_an_earlier_one_of_an_earlier_round")),
    Mutant("the order check misses a local election", SHARD + "slots/routes.rs",
           "self.changes + self.here_changes", "self.changes",
           ordering("a_command_waits_for_an_earlier_one_that_a_local_candidate_held")),
    Mutant("the fast path overtakes a forwarded command", SHARD + "clients/session.rs",
           "\n            && self.replies.is_empty()", "",
           ordering("a_local_command_waits_for_a_forwarded_one")),
    Mutant("a multi-slot command overtakes a forwarded one", SHARD + "clients/tasking.rs",
           "if !session.drain() {", "if !session.drain() && false {",
           ordering("a_multi_slot_command_waits_for_a_forwarded_one")),
    Mutant("a transaction does not wait for a forwarded command", SHARD + "console/transaction.rs",
           "(FAILED);\n        }\n        if !session.replies.is_empty() {",
           "(FAILED); } if false {",
           ordering("a_transaction_waits_for_a_forwarded_command")),
    Mutant("a native write overtakes a forwarded one", SHARD + "clients/native/requests.rs",
           "if session.replies.is_empty()\n", "if true\n",
           ordering("a_native_write_waits_for_a_forwarded_one")),
    Mutant("a native read overtakes a forwarded write", SHARD + "clients/native/get.rs",
           ".filter(|session| session.replies.is_empty())", "",
           ordering("a_native_read_waits_for_a_forwarded_write")),
    Mutant("a run of native reads overtakes a forwarded write", SHARD + "clients/native/get.rs",
           " && stream.session.replies.is_empty()", "",
           ordering("a_native_read_waits_for_a_forwarded_write")),
]

COLLECTIONS = [
    Mutant("an element overtakes another in a large list", STORE + "collection/large.rs",
           "elements.spot(index), false,", "elements.spot(index - usize::from(index == 7)), false,",
           unit("engine", "store::collection::")),
    Mutant("a field of a large hash keeps its value", STORE + "collection/large.rs",
           "(replaces, Some(new)) =>",
           "(true, Some(_)) if self.kind == Kind::Hash => {} (replaces, Some(new)) =>",
           unit("engine", "store::collection::")),
]

MUTANTS = CONSENSUS + DURABILITY + ORDERING + COLLECTIONS
