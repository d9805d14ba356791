//! What each member has called and was told, and whether the current pass is exact. No I/O.
//!
//! A pass is *exact* as long as each call has got its slot's true reply, after exactly the earlier
//! calls of that pass. A member that ends in an exact pass has run as in a serial execution. All
//! else here only decides how soon that happens.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use piccolo_command::script::repetition::{Certainty, Repetition};
use piccolo_resp::value;
use piccolo_schema::ids::Slot;

use super::guesses::{CallSite, ScriptKeys};
use super::slot_calls::{Call, SharedReply, SlotCalls, UnsentCall};

/// The most bytes of the calls and replies that a pass remembers.
const BYTES_MAX: usize = 32 << 20;
/// What a call counts in addition to its bytes.
const CALL_OVERHEAD_BYTES: usize = 128;
/// A wrong guess can make a script call forever. So after a guess, a run gets this many new calls,
/// and some more for each argument and each line of an earlier reply, over which it may loop.
const GUESSES_MIN: usize = 256;
const GUESSES_PER_LINE: usize = 4;
/// A guess looks so many calls back for the previous turn of a loop.
const LOOP_CALLS_MAX: usize = 16;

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
}

/// A command such as KEYS, which is sent only in an exact pass.
#[derive(Debug)]
struct Listing {
    /// The number of calls before it.
    position: usize,
    command: Vec<u8>,
    reply: Vec<u8>,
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
    calls: Vec<MadeCall>,
    listings: Vec<Listing>,
}

/// The state of the member that is running.
#[derive(Debug, Default)]
struct Running {
    /// The rest of its previous run, as long as it repeats that.
    calls: VecDeque<MadeCall>,
    listings: VecDeque<Listing>,
    /// From then on, the replies to that rest.
    replies: BTreeMap<Arc<Call>, VecDeque<SharedReply>>,
    guesses_left: usize,
    script: Option<ScriptKeys>,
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
        self.members.get(self.current).map_or(Mode::Steps, |it| it.mode)
    }

    pub(crate) fn certainty(&self) -> Certainty {
        match self.mode() {
            Mode::Guesses if self.is_exact => Certainty::Exact,
            Mode::Guesses => Certainty::Guessed,
            Mode::Waits | Mode::Steps => Certainty::Final,
        }
    }

    /// Ends the running member's guessing.
    pub(crate) fn stop_guessing(&mut self) {
        self.member().mode = self.mode().max(Mode::Waits);
    }

    /// Starts the next pass after the confirmed members, and gives the others their true replies.
    pub(crate) fn rewind(&mut self) {
        for member in &mut self.members {
            for made in &mut member.calls {
                let executed =
                    self.slots.get(&made.slot).and_then(|it| it.executed.get(made.position));
                let reply = executed.filter(|it| it.call == made.call).map(|it| it.reply.clone());
                member.is_consistent &= reply.is_some() && reply == made.reply;
                made.reply = reply;
            }
        }
        self.slots.values_mut().for_each(SlotCalls::rewind);
        (self.is_exact, self.bytes) = (true, self.confirmed_bytes);
    }

    pub(crate) fn begin_run(&mut self, member: usize) {
        self.current = member;
        let MemberRun { calls, listings, is_consistent, .. } = self.member();
        *is_consistent = true;
        self.running = Running {
            calls: std::mem::take(calls).into(),
            listings: std::mem::take(listings).into(),
            guesses_left: GUESSES_MIN,
            ..Running::default()
        };
    }

    /// Says which script makes the next calls, if any.
    pub(crate) fn set_script(&mut self, script: Option<ScriptKeys>, argument_count: usize) {
        self.running.script = script;
        self.running.guesses_left += GUESSES_PER_LINE * argument_count;
    }

    /// Adds the calls of a member's last run to the pass, without running it.
    pub(crate) fn repeat_run(&mut self, member: usize) {
        self.current = member;
        let MemberRun { calls, is_simple, .. } = &mut self.members[member];
        for made in calls {
            let (slot, is_certain) =
                (self.slots.entry(made.slot).or_default(), self.is_exact || *is_simple);
            made.position = slot.add(UnsentCall { call: made.call.clone(), member, is_certain });
            self.is_exact &=
                slot.reply(made.position).is_some_and(|it| Some(it) == made.reply.as_ref());
            self.bytes += made.bytes();
        }
    }

    /// Whether the pass can remember so many more calls and bytes.
    pub(super) fn has_room(&self, count: usize, bytes: usize) -> bool {
        self.bytes + count * CALL_OVERHEAD_BYTES + bytes <= BYTES_MAX
    }

    pub(super) fn call_count(&self) -> usize {
        self.members[self.current].calls.len()
    }

    /// Adds a call of the running member.
    pub(super) fn add(&mut self, slot: Slot, mut call: Call) {
        let (member, calls) = (self.current, self.slots.entry(slot).or_default());
        call.options.begins_member = calls.last_member != Some(member);
        let mut made = self.running.recall(slot, call);
        let is_certain = self.is_exact || self.members[member].is_simple;
        made.position = calls.add(UnsentCall { call: made.call.clone(), member, is_certain });
        self.member().calls.push(made);
    }

    /// The reply to the running member's call with this number: the true one, or else that of the
    /// last round, or else a guess. `None` if the run has had too many guesses.
    pub(super) fn reply(
        &mut self,
        number: usize,
        guess: impl FnOnce(Option<CallSite>, &Call, Option<SharedReply>) -> SharedReply,
    ) -> Option<Vec<u8>> {
        let MemberRun { calls, repetition, .. } = &mut self.members[self.current];
        let (earlier, later) = calls.split_at_mut(number);
        let (made, running) = (&mut later[0], &mut self.running);
        let exact = self.slots[&made.slot].reply(made.position);
        self.is_exact &= exact.is_some();
        if made.reply.is_none() {
            repetition.on_new_call(exact.is_some());
        }
        let is_free = self.is_exact || made.reply.is_some() || made.call.options.is_unit;
        running.guesses_left = running.guesses_left.checked_sub((!is_free).into())?;
        let reply = if let Some(reply) = exact.or(made.reply.as_ref()) {
            // A new call after a guess allows nothing, or a loop could allow itself.
            if is_free {
                running.allow_loop_over(reply);
            }
            reply.clone()
        } else {
            made.site = running.script.as_ref().and_then(|it| it.site_of(&made.call));
            let (form, mut recent) = (made.call.form(), earlier.iter().rev().take(LOOP_CALLS_MAX));
            let similar = recent.find(|it| it.call.body.starts_with(form));
            guess(made.site, &made.call, similar.and_then(|it| it.reply.clone()))
        };
        let reply = made.reply.insert(reply).to_vec();
        self.bytes += made.bytes();
        Some(reply)
    }

    /// The reply that a listing has got in the last run, after the same calls and replies.
    pub(crate) fn recall_listing(&mut self, command: &[u8]) -> Option<Vec<u8>> {
        let listing = self.running.listings.pop_front()?;
        let is_same = listing.position == self.call_count() && listing.command == command;
        (is_same && self.is_exact && self.mode() != Mode::Steps).then_some(listing.reply)
    }

    pub(crate) fn add_listing(&mut self, command: Vec<u8>, reply: &[u8]) {
        if self.mode() == Mode::Guesses && self.has_room(1, command.len() + reply.len()) {
            self.bytes += CALL_OVERHEAD_BYTES + command.len() + reply.len();
            self.running.allow_loop_over(reply);
            let listing = Listing { position: self.call_count(), command, reply: reply.to_vec() };
            self.member().listings.push(listing);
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
            self.slots.values().all(|it| it.stale_count() == 0),
            "no guess stays in a slot"
        );
        self.slots.clear();
        (self.bytes, self.confirmed_bytes) = (0, 0);
    }

    /// The slots in which a member's watched key has changed.
    pub(crate) fn slots_with_changed_watch(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter().filter_map(|(slot, calls)| {
            let mut units = calls.executed.iter().filter(|it| it.call.options.is_unit);
            units.any(|it| value::array_items(&it.reply).is_none()).then_some(*slot)
        })
    }
}

impl MadeCall {
    fn bytes(&self) -> usize {
        CALL_OVERHEAD_BYTES + self.call.body.len() + self.reply.as_ref().map_or(0, |it| it.len())
    }
}

impl Running {
    /// A call, with the reply that the member's equal call has got in the last round.
    fn recall(&mut self, slot: Slot, call: Call) -> MadeCall {
        if let Some(same) = self.calls.pop_front_if(|it| it.slot == slot && *it.call == call) {
            return same;
        }
        self.listings.clear();
        for MadeCall { call, reply, .. } in self.calls.drain(..) {
            self.replies.entry(call).or_default().extend(reply);
        }
        let reply = self.replies.get_mut(&call).and_then(VecDeque::pop_front);
        let site = reply.as_ref().and_then(|_| self.script.as_ref()?.site_of(&call));
        MadeCall { slot, position: 0, call: call.into(), reply, site }
    }

    fn allow_loop_over(&mut self, reply: &[u8]) {
        self.guesses_left += GUESSES_PER_LINE * reply.split(|byte| *byte == b'\n').skip(1).count();
    }
}
