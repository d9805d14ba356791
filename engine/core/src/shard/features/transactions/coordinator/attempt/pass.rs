//! What each member has called and was told, and whether the current pass is exact. No I/O.
//!
//! A pass is *exact* as long as each call has got its slot's true reply, after exactly the earlier
//! calls of that pass. A member that ends in an exact pass has run as in a serial execution. All
//! else here only decides how soon that happens.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use piccolo_command::script::ScriptCall;
use piccolo_command::script::repetition::{Certainty, Repetition};
use piccolo_resp::value;
use piccolo_schema::ids::Slot;

use super::budget::{self, Budget, Cost, NeededCall, Route};
use super::guesses::{CallSite, ScriptId, ScriptKeys};
use super::history::{Entry, History};
use super::slot_calls::{Call, SharedReply, SlotCalls, UnsentCall};
use crate::simulation::Path;

/// The most bytes of the calls and replies that a pass remembers.
pub(super) const BYTES_MAX: usize = 32 << 20;
/// What a call counts in addition to its bytes.
pub(super) const CALL_OVERHEAD_BYTES: usize = 128;
/// A guess looks so many calls back for the previous turn of a loop.
const LOOP_CALLS_MAX: usize = 16;
/// A loop is assumed to go on for this many calls, and this many more for each needed call. With
/// only the budget as its limit, a short loop would use up what a long one has saved.
const LOOP_GUESSES_MIN: usize = 128;
const LOOP_GUESSES_PER_NEEDED_CALL: usize = 8;

/// How a member gets the replies that are not known yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Mode {
    #[default]
    Guesses,
    /// It waits for each, and so starts only in an exact pass. It runs again only if a slot
    /// refuses a call.
    Waits,
    /// The same with `Run` steps, which are not remembered, and may have any size.
    Steps,
}

/// A call in a member's run.
#[derive(Debug)]
struct MadeCall {
    slot: Slot,
    position: usize,
    call: Arc<Call>,
    /// What the run was told; after a round, what the slot has replied.
    reply: Option<SharedReply>,
    site: Option<CallSite>,
    route: Route,
    /// What the budget has paid for its reply, until the round has shown the true length.
    prepaid_reply_bytes: Option<usize>,
}

/// A member's last run.
#[derive(Debug, Default)]
pub(crate) struct MemberRun {
    pub(crate) mode: Mode,
    pub(crate) repetition: Repetition,
    /// Every round since the run has given the replies that the run was told.
    pub(crate) is_consistent: bool,
    /// Its calls depend on no reply.
    pub(crate) is_simple: bool,
    pub(crate) budget: Budget,
    /// The CPU time of the run, which the budget pays if the run is repeated.
    pub(crate) cpu_time: Duration,
    /// Its first script. Without one, it cannot loop, and its budget limits nothing.
    pub(super) script: Option<ScriptId>,
    calls: Vec<MadeCall>,
    /// So many calls have added to its budget.
    pub(crate) needed_count: usize,
    pub(crate) history: History,
}

/// The state of the member that is running.
#[derive(Debug, Default)]
struct Running {
    /// The rest of its previous run, as long as it repeats that.
    calls: VecDeque<MadeCall>,
    /// From then on, the replies to that rest.
    replies: BTreeMap<Arc<Call>, VecDeque<SharedReply>>,
    script: Option<ScriptKeys>,
    /// A run call by call would not wait for the script's current call.
    is_deferrable: bool,
    /// How long its scripts had computed at its last exact call.
    exact_time: Duration,
    /// The estimated CPU time of its calls since then.
    guessed_call_time: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Pass {
    pub(super) slots: BTreeMap<Slot, SlotCalls>,
    pub(crate) members: Vec<MemberRun>,
    /// The members from this one on are left to a later attempt.
    pub(crate) end: usize,
    /// The member that is running.
    pub(super) current: usize,
    running: Running,
    pub(crate) is_exact: bool,
    /// A budget has ended it early.
    pub(crate) is_cut_short: bool,
    bytes: usize,
    confirmed_bytes: usize,
}

impl Pass {
    /// The state for members of which each is simple or not.
    pub(crate) fn new(are_simple: impl Iterator<Item = bool>, mode: Mode) -> Self {
        let new = |is_simple| MemberRun { mode, is_simple, ..MemberRun::default() };
        let members: Vec<_> = are_simple.map(new).collect();
        Self { end: members.len(), members, is_exact: true, ..Self::default() }
    }

    pub(crate) fn member(&mut self) -> &mut MemberRun {
        &mut self.members[self.current]
    }

    /// Outside of passes, all commands are steps.
    pub(crate) fn mode(&self) -> Mode {
        self.members.get(self.current).map_or(Mode::Steps, |run| run.mode)
    }

    pub(crate) fn certainty(&self) -> Certainty {
        match self.mode() {
            Mode::Guesses if self.is_exact => Certainty::Exact,
            Mode::Guesses => Certainty::Guessed,
            Mode::Waits | Mode::Steps => Certainty::Final,
        }
    }

    /// A member that waits for its replies runs only after true replies.
    pub(crate) fn can_run(&self, member: usize) -> bool {
        self.is_exact || self.members[member].mode == Mode::Guesses
    }

    /// Ends the running member's guessing.
    pub(crate) fn stop_guessing(&mut self) {
        self.member().mode = self.mode().max(Mode::Waits);
    }

    /// Starts the next pass after the confirmed members, and gives the others their true replies.
    pub(crate) fn rewind(&mut self) {
        for member in &mut self.members {
            let (mut prepaid_bytes, mut reply_bytes) = (0, 0);
            for made in &mut member.calls {
                let executed =
                    self.slots.get(&made.slot).and_then(|calls| calls.executed.get(made.position));
                let reply = executed
                    .filter(|executed| executed.call == made.call)
                    .map(|executed| executed.reply.clone());
                member.is_consistent &= reply.is_some() && reply == made.reply;
                made.reply = reply;
                if let Some(bytes) = made.prepaid_reply_bytes.take() {
                    prepaid_bytes += bytes;
                    reply_bytes += made.reply_bytes();
                }
            }
            member.budget.end_round(prepaid_bytes, reply_bytes);
        }
        self.slots.values_mut().for_each(SlotCalls::rewind);
        (self.is_exact, self.is_cut_short, self.bytes) = (true, false, self.confirmed_bytes);
    }

    pub(crate) fn begin_run(&mut self, member: usize) {
        self.current = member;
        let MemberRun { calls, history, is_consistent, budget, cpu_time, .. } = self.member();
        *is_consistent = true;
        history.begin_run();
        budget.spend_time(std::mem::take(cpu_time));
        self.running = Running { calls: std::mem::take(calls).into(), ..Running::default() };
    }

    /// Says which script makes the next calls, and what its last call has left of its budget.
    pub(crate) fn begin_script(&mut self, keys: ScriptKeys, credit: Cost) {
        if let Some(member) = self.members.get_mut(self.current)
            && *member.script.get_or_insert(keys.script) == keys.script
        {
            member.budget.raise_credit(credit);
        }
        self.running.script = Some(keys);
    }

    pub(crate) fn end_script(&mut self) {
        (self.running.script, self.running.is_deferrable) = (None, false);
    }

    /// Says whether a run call by call would defer the script's next call.
    pub(crate) fn set_deferrable(&mut self, is_deferrable: bool) {
        self.running.is_deferrable = is_deferrable;
    }

    /// Whether the running member must wait for its new calls, which then add to its budget.
    pub(super) fn must_wait(&mut self) -> bool {
        let is_exhausted = self.is_exact && self.member().is_exhausted();
        // Such a call would not earn its own step.
        if is_exhausted && self.running.is_deferrable {
            self.stop_guessing();
        }
        is_exhausted || self.mode() == Mode::Waits
    }

    /// By how much the replies of the next round may exceed their expected bytes.
    pub(super) fn spare_reply_bytes(&self) -> usize {
        let members = self.members[..=self.current].iter();
        let guessing = members.filter(|run| !run.calls.is_empty() && !run.is_simple);
        let spare =
            |run: &MemberRun| run.script.map_or(usize::MAX, |_| run.budget.spare_reply_bytes());
        guessing.map(spare).fold(0, usize::saturating_add)
    }

    /// Adds the calls of a member's last run to the pass, without running it.
    pub(crate) fn repeat_run(&mut self, member: usize) {
        self.current = member;
        let run = &mut self.members[member];
        for number in 0..run.calls.len() {
            let (made, is_certain) = (&mut run.calls[number], self.is_exact || run.is_simple);
            let (slot, reply_bytes) =
                (self.slots.entry(made.slot).or_default(), made.reply_bytes());
            made.add_to(slot, member, is_certain, reply_bytes, &mut run.budget);
            self.is_exact &=
                slot.reply(made.position).is_some_and(|reply| Some(reply) == made.reply.as_ref());
            self.bytes += made.bytes();
            if self.is_exact {
                run.on_needed_call(number, member, slot);
            }
        }
    }

    /// Whether the pass can remember so many more calls and bytes.
    pub(super) fn has_room(&self, count: usize, bytes: usize) -> bool {
        self.bytes + count * CALL_OVERHEAD_BYTES + bytes <= BYTES_MAX
    }

    pub(super) fn call_count(&self) -> usize {
        self.members[self.current].calls.len()
    }

    /// Adds a call of the running member. Returns false if it follows a guess, and the budget does
    /// not cover it.
    pub(super) fn add(&mut self, slot: Slot, mut call: Call, is_in_own_shard: bool) -> bool {
        let (member, calls) = (self.current, self.slots.entry(slot).or_default());
        let (run, running) = (&mut self.members[member], &mut self.running);
        call.options.begins_member &= calls.last_member != Some(member);
        let mut made = running.recall(slot, call, is_in_own_shard);
        run.budget.has_replaced_calls |= !running.replies.is_empty();
        let reply = made.reply.as_ref().or_else(|| similar_reply(&run.calls, &made.call));
        let reply_bytes = reply.map_or(0, |reply| reply.len());
        if self.is_exact {
            running.exact_time = run.repetition.duration;
        } else if running.script.is_some() {
            running.guessed_call_time += budget::call_time(made.call.body.len() + reply_bytes);
            let time = run.repetition.duration + running.guessed_call_time;
            if run.budget.guessing_time_max().is_none_or(|max| time > running.exact_time + max)
                || made
                    .round_bytes(calls, reply_bytes)
                    .is_some_and(|bytes| !run.budget.can_send(bytes))
            {
                self.is_cut_short = true;
                return false;
            }
        }
        made.add_to(calls, member, self.is_exact || run.is_simple, reply_bytes, &mut run.budget);
        run.calls.push(made);
        true
    }

    /// The reply to the running member's call with this number: the true one, or else that of the
    /// last round, or else a guess.
    pub(super) fn reply(
        &mut self,
        number: usize,
        guess: impl FnOnce(Option<CallSite>, &Call, Option<SharedReply>) -> SharedReply,
    ) -> Vec<u8> {
        let run = &mut self.members[self.current];
        let (earlier, later) = run.calls.split_at_mut(number);
        let made = &mut later[0];
        let slot = self.slots.entry(made.slot).or_default();
        let exact = slot.reply(made.position);
        self.is_exact &= exact.is_some();
        if made.reply.is_none() {
            run.repetition.on_new_call(exact.is_some());
        }
        let reply = if let Some(reply) = exact.or(made.reply.as_ref()) {
            reply.clone()
        } else {
            made.site = self.running.script.as_ref().and_then(|script| script.site_of(&made.call));
            let loop_end = LOOP_GUESSES_MIN + LOOP_GUESSES_PER_NEEDED_CALL * run.needed_count;
            match reply_in_loop(earlier, &made.call).filter(|_| number < loop_end) {
                Some(reply) => guess(None, &made.call, Some(reply.clone())),
                None => guess(made.site, &made.call, similar_reply(earlier, &made.call).cloned()),
            }
        };
        let reply = made.reply.insert(reply).to_vec();
        self.bytes += made.bytes();
        if self.is_exact {
            run.on_needed_call(number, self.current, slot);
        }
        reply
    }

    /// Adds to the history what the running member has begun at once while guessing. If that has
    /// needed steps, the whole history becomes final, and the member guesses again.
    pub(crate) fn record_and_resume_guessing<'a>(
        &mut self,
        entries: impl IntoIterator<Item = (Entry<ScriptCall>, &'a [u8])>,
    ) {
        let (run, mut is_kept, mut bytes) = (&mut self.members[self.current], false, 0);
        for (entry, reply) in entries {
            is_kept = run.history.add(entry, reply);
            bytes += reply.len();
        }
        if is_kept && run.mode == Mode::Steps {
            Path::GuessesAfterSteps.count();
            run.history.make_final();
            (run.mode, run.needed_count) = (Mode::Guesses, 0);
            // A listing of many keys thus pays for the calls on them.
            let route = Route::OwnStep;
            run.budget.earn(&NeededCall { route, bytes, locks_slot: false, is_first_write: false });
        }
    }

    /// Confirms the running member's calls so far. `visit` gets each one's slot, whether it has
    /// written, and what to guess next time.
    pub(super) fn confirm(
        &mut self,
        mut visit: impl FnMut(Slot, bool, Option<(CallSite, SharedReply)>),
    ) {
        debug_assert!(self.is_exact, "only an exact pass confirms calls");
        self.confirmed_bytes = self.bytes;
        for made in std::mem::take(&mut self.member().calls) {
            let slot = self.slots.entry(made.slot).or_default();
            slot.confirm();
            visit(made.slot, slot.executed[made.position].has_written, made.site.zip(made.reply));
        }
    }

    /// Forgets all executed calls, which must be confirmed.
    pub(super) fn clear(&mut self) {
        debug_assert!(
            self.slots.values().all(|calls| calls.stale_count() == 0),
            "no guess stays in a slot"
        );
        self.slots.clear();
        (self.bytes, self.confirmed_bytes) = (0, 0);
    }

    /// The slots in which a member's watched key has changed.
    pub(crate) fn slots_with_changed_watch(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter().filter_map(|(slot, calls)| {
            let mut units = calls.executed.iter().filter(|executed| executed.call.options.is_unit);
            units.any(|unit| value::array_items(&unit.reply).is_none()).then_some(*slot)
        })
    }
}

impl MemberRun {
    /// Whether its budget allows no further guess.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.script.is_some() && self.budget.is_exhausted()
    }

    /// Adds to the budget for a call of an exact pass, unless an earlier pass has done so.
    fn on_needed_call(&mut self, number: usize, member: usize, slot: &mut SlotCalls) {
        if number < self.needed_count {
            return;
        }
        self.needed_count = number + 1;
        let made = &self.calls[number];
        self.budget.earn(&NeededCall {
            route: made.route,
            bytes: made.call.body.len() + made.reply_bytes(),
            locks_slot: made.call.options.begins_member,
            is_first_write: slot.executed[made.position].has_written
                && slot.last_writer.replace(member) != Some(member),
        });
    }
}

impl MadeCall {
    fn bytes(&self) -> usize {
        CALL_OVERHEAD_BYTES + self.call.body.len() + self.reply_bytes()
    }

    fn reply_bytes(&self) -> usize {
        self.reply.as_ref().map_or(0, |reply| reply.len())
    }

    /// The bytes that it would add to the next round. `None` if it need not be sent.
    fn round_bytes(&self, slot: &SlotCalls, reply_bytes: usize) -> Option<usize> {
        (self.route != Route::OwnShard && !slot.has_executed_next(&self.call)).then(|| {
            let (bytes, begins_step) = (self.call.body.len() + reply_bytes, slot.unsent.is_empty());
            budget::round_bytes(bytes, begins_step, begins_step && slot.executed.is_empty())
        })
    }

    /// Adds it to the calls of its slot, and pays for it.
    fn add_to(
        &mut self,
        slot: &mut SlotCalls,
        member: usize,
        is_certain: bool,
        expected_reply_bytes: usize,
        budget: &mut Budget,
    ) {
        if let Some(bytes) = self.round_bytes(slot, expected_reply_bytes) {
            budget.spend_bytes(bytes);
            self.prepaid_reply_bytes = Some(expected_reply_bytes);
        }
        let call = self.call.clone();
        self.position = slot.add(UnsentCall { call, member, is_certain, expected_reply_bytes });
    }
}

impl Running {
    /// A call, with the reply that the member's equal call has got in the last round.
    fn recall(&mut self, slot: Slot, call: Call, is_in_own_shard: bool) -> MadeCall {
        if let Some(same) = self.calls.pop_front_if(|made| made.slot == slot && *made.call == call)
        {
            return same;
        }
        for MadeCall { call, reply, .. } in self.calls.drain(..) {
            self.replies.entry(call).or_default().extend(reply);
        }
        let reply = self.replies.get_mut(&call).and_then(VecDeque::pop_front);
        let site = reply.as_ref().and_then(|_| self.script.as_ref()?.site_of(&call));
        let route = match (is_in_own_shard, self.is_deferrable) {
            (true, _) => Route::OwnShard,
            (false, true) => Route::Deferred,
            (false, false) => Route::OwnStep,
        };
        let call = call.into();
        MadeCall { slot, position: 0, call, reply, site, route, prepaid_reply_bytes: None }
    }
}

/// The last reply to a call that its run is making for the third time. What its site has learned
/// is the reply that ends such a loop, such as the nil after the last element.
fn reply_in_loop<'a>(earlier: &'a [MadeCall], call: &Call) -> Option<&'a SharedReply> {
    let recent = earlier.iter().rev().take(2 * LOOP_CALLS_MAX);
    let mut equal = recent.filter(|made| made.call.body == call.body);
    equal.next().filter(|_| equal.next().is_some())?.reply.as_ref()
}

/// The reply to the same command in the previous turn of a loop.
fn similar_reply<'a>(earlier: &'a [MadeCall], call: &Call) -> Option<&'a SharedReply> {
    let (form, mut recent) = (call.form(), earlier.iter().rev().take(LOOP_CALLS_MAX));
    recent.find(|made| made.call.body.starts_with(form))?.reply.as_ref()
}
