//! Answers the calls of a [pass](super::pass), and sends them to their slots in `Replace` steps.
//! The numbered rules are those of `docs/internals/passes.md`.

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;
use piccolo_schema::shard_message::batch_step::{CallOptions, Obstacle, Replace, Replaced};
use piccolo_schema::time::UnixMillis;

use super::pass::{MemberRun, Mode};
use super::slot_calls::{Call, SlotCalls};
use super::{Attempt, AttemptError, Renewal, RunOptions};
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, Reason, ReplyResult};
use crate::shard::protocol::step::{ReplyFormat, Step, TimeReport};
use crate::shard::replicas::routes::Destination;
use crate::shard::runtime::forwarding::direct::leader_of;
use crate::shard::runtime::task_runner::{with_clients, with_shard};
use crate::shard::runtime::{call, task};
use crate::simulation::{Path, Threshold};

/// A longer call is not worth sending twice.
const CALL_BYTES_MAX: usize = 1 << 20;
/// The slots of a round share this limit for the replies to calls that follow a guess.
const ROUND_REPLY_BYTES_MAX: Threshold = Threshold { normal: 128 << 20, low: 512 };
/// How long a round waits for a slot that only a wrong guess may have named.
const GUESSED_ROUND_TIME_MAX: Duration = Duration::from_secs(1);
/// Slow rounds leave a batch this long to commit before a member times out.
const COMMIT_TIME_MIN: Duration = Duration::from_secs(1);

impl Attempt {
    /// Whether requests can be calls of the pass.
    pub(super) fn can_call(&self, requests: &[SlotRequest<'_>]) -> bool {
        requests.iter().all(|request| {
            matches!(request.kind, RequestKind::Command | RequestKind::Unit)
                && request.body.len() <= CALL_BYTES_MAX
        }) && self
            .pass
            .has_room(requests.len(), requests.iter().map(|request| request.body.len()).sum())
    }

    /// Adds requests to the pass, and returns their replies, which may be guesses.
    pub(super) async fn call(
        &mut self,
        requests: Vec<SlotRequest<'_>>,
        RunOptions { format, ignores_memory, .. }: RunOptions,
    ) -> Result<Vec<Vec<u8>>, AttemptError> {
        self.steps_in_turn += requests.len();
        self.pause_if_due(false).await?;

        // Rule 1: a slot of this shard may answer at once. The other calls need a round, which is
        // put off while the member can guess.
        let (first, mut unanswered) = (self.pass.call_count(), Vec::new());
        let has_final_calls = self.pass.member().history.has_final_calls();
        let ReplyFormat { resp3, is_for_script } = format;
        let shared = CallOptions { resp3, is_for_script, ignores_memory, ..CallOptions::default() };
        for SlotRequest { slot, database, kind, body, .. } in requests {
            // No blocked client may pop between a member's final calls and its later ones.
            let begins_member = !(has_final_calls && self.used_slots.contains_key(&slot));
            let is_unit = kind == RequestKind::Unit;
            let options = CallOptions { database, is_unit, begins_member, ..shared };
            let is_here = is_in_own_shard(slot);
            if !self.pass.add(slot, Call { body: body.into_owned(), options }, is_here) {
                Path::ExhaustedBudget.count();
                return Err(AttemptError::Interrupted);
            }
            if !self.execute_in_own_shard(slot, is_here) && self.pass.is_exact {
                unanswered.push(slot);
            }
        }
        if self.renewal.is_none() {
            let slot_count = self.participants.len().max(self.pass.slots.len());
            self.renewal = Renewal::start(self.id, slot_count, format);
        }
        // Rule 5: only an exact call can tell whether a conflict matters.
        let has_conflict = |slot| self.pass.slots[slot].obstacle == Some(Obstacle::Conflict);
        if !unanswered.is_empty() && (unanswered.iter().any(has_conflict) || self.pass.must_wait())
        {
            unanswered.sort_unstable();
            unanswered.dedup();
            while !unanswered.is_empty() {
                self.replace_in(&unanswered).await?;
                if self.pass.mode() == Mode::Steps || self.pass.current >= self.pass.end {
                    return Err(AttemptError::Interrupted);
                }
                unanswered.retain(|slot| !self.pass.slots[slot].unsent.is_empty());
            }
        }

        // A call that is still unanswered gets a guess, so that the member can go on.
        let guess = |site, call: &Call, similar| {
            with_clients(|clients, _, env| clients.guesses.guess(&env.context, site, call, similar))
        };
        Ok((first..self.pass.call_count()).map(|number| self.pass.reply(number, guess)).collect())
    }

    /// Executes a slot's unsent calls if that needs no request. Returns whether none is left.
    fn execute_in_own_shard(&mut self, slot: Slot, is_here: bool) -> bool {
        let calls = &self.pass.slots[&slot];
        if calls.unsent.is_empty() || calls.needs_round {
            return calls.unsent.is_empty();
        }
        let answer = with_shard(|shard| {
            let step = || self.step_for(slot, usize::MAX);
            is_here.then(|| shard.slots.replace_at_once(shard.env, slot, &step()))?
        });
        let calls = match answer {
            Some(answer) => self.on_replaced(slot, answer, task::now().wall),
            None => self.pass.slots.entry(slot).or_default(),
        };
        calls.needs_round = !calls.unsent.is_empty();
        !calls.needs_round
    }

    /// Sends the calls of the pass. A slot that it has not used keeps its stale calls for now. So
    /// does one without new calls if the pass was cut short, since the next one may repeat them.
    pub(crate) async fn send_round(&mut self) -> Result<(), AttemptError> {
        let is_cut_short = self.pass.is_cut_short;
        self.replace_where(|slot, calls| match calls.unsent.first() {
            Some(call) => call.is_certain || has_reachable_leader(slot),
            None => calls.stale_count() > 0 && !calls.is_unused() && !is_cut_short,
        })
        .await
    }

    /// Lets the running member go on in [`Mode::Steps`].
    pub(crate) async fn switch_to_steps(&mut self) -> Result<(), AttemptError> {
        if self.pass.mode() == Mode::Steps && self.pass.slots.is_empty() {
            return Ok(());
        }
        if !self.pass.is_exact {
            return Err(AttemptError::Interrupted);
        }
        Path::StepsAfterCalls.count_if(!self.pass.slots.is_empty());
        self.confirm_calls();
        self.pass.member().mode = Mode::Steps;
        self.pass.member().repetition.on_new_call(true);
        self.make_calls_final().await
    }

    /// Confirms the running member's calls, and learns their replies.
    pub(crate) fn confirm_calls(&mut self) {
        with_clients(|clients, _, _| {
            self.pass.confirm(|slot, has_written, guess| {
                *self.used_slots.entry(slot).or_default() |= has_written;
                if let Some((site, reply)) = guess {
                    clients.guesses.learn(site, reply);
                }
            });
            if let MemberRun { script: Some(script), budget, .. } = self.pass.member() {
                clients.guesses.save_credit(*script, budget.remaining_credit());
            }
        });
    }

    /// After the last pass: leaves only the confirmed calls. The slots that only others have used
    /// take no part in the commit.
    pub(crate) async fn end_passes(&mut self) -> Result<(), AttemptError> {
        self.pass.rewind();
        let is_needless = |slot: &Slot, calls: &mut SlotCalls| {
            calls.is_unused()
                && self.participants.get(slot).is_some_and(|participant| !participant.is_needed)
        };
        let needless: Vec<_> =
            self.pass.slots.extract_if(.., is_needless).map(|(slot, _)| slot).collect();
        if !needless.is_empty() {
            Path::ReleasedSlot.count();
            let abort = |slot| {
                self.participants.remove(&slot);
                Step::Abort(self.id).to(slot, Database::FIRST)
            };
            super::send_in_background(needless.into_iter().map(abort).collect());
        }
        self.make_calls_final().await
    }

    async fn make_calls_final(&mut self) -> Result<(), AttemptError> {
        self.replace_where(|_, calls| calls.stale_count() > 0).await?;
        for (slot, calls) in &self.pass.slots {
            if let Some(participant) = self.participants.get_mut(slot) {
                participant.has_writes |= calls.has_writes();
                participant.is_needed = true;
            }
        }
        self.pass.clear();
        Ok(())
    }

    async fn replace_where(
        &mut self,
        is_wanted: impl Fn(Slot, &SlotCalls) -> bool,
    ) -> Result<(), AttemptError> {
        let wanted = self.pass.slots.iter().filter(|(slot, calls)| is_wanted(**slot, calls));
        let slots: Vec<_> = wanted.map(|(slot, _)| *slot).collect();
        if slots.is_empty() { Ok(()) } else { self.replace_in(&slots).await }
    }

    /// Runs one round.
    async fn replace_in(&mut self, slots: &[Slot]) -> Result<(), AttemptError> {
        self.begin_round().await?;
        super::count_round();
        let (mut conflicts, mut failure) = (Vec::new(), None);
        // A slot that has refused a call may have the only long reply, so it gets a larger share.
        let has_refused = |calls: &SlotCalls| calls.obstacle == Some(Obstacle::Refusal);
        let refusal_count = slots.iter().filter(|slot| has_refused(&self.pass.slots[slot])).count();
        let shares =
            [slots.len(), refusal_count].map(|count| self.pass.spare_reply_bytes() / count.max(1));
        for slots in slots.chunks(call::REQUESTS_IN_FLIGHT_MAX) {
            let request = |slot: &Slot| {
                let calls = &self.pass.slots[slot];
                let share = shares[usize::from(has_refused(calls))];
                let step =
                    self.step_for(*slot, calls.expected_reply_bytes_max().saturating_add(share));
                Step::Replace(step).to(*slot, Database::FIRST)
            };
            let (requests, sent_at) = (slots.iter().map(request).collect(), task::now());
            let answers = match self.pass.mode() {
                Mode::Guesses => self.send_guessed(requests).await,
                Mode::Waits | Mode::Steps => call::slots(requests).await,
            };
            for (&slot, answer) in slots.iter().zip(answers) {
                match self.on_answer(slot, answer, sent_at.wall) {
                    Err(AttemptError::Conflict(slots)) => conflicts.extend(slots),
                    result => failure = failure.or(result.err()),
                }
            }
            if let Some(failure) = failure {
                return Err(failure);
            }
        }
        if conflicts.is_empty() { Ok(()) } else { Err(AttemptError::Conflict(conflicts)) }
    }

    /// Such a round has its own time limit. It does not use up the time of a batch, because on slow
    /// nodes the members would take far longer one by one.
    async fn send_guessed(&mut self, steps: Vec<SlotRequest<'static>>) -> Vec<ReplyResult> {
        let (deadline, sent_at) = (call::deadline(), task::now().moment);
        let limit = sent_at + GUESSED_ROUND_TIME_MAX;
        call::set_deadline(Some(deadline.map_or(limit, |deadline| deadline.min(limit))));
        let answers = call::slots(steps).await;
        let wait = task::now().moment.since(sent_at);
        self.shared_wait += wait;
        call::set_deadline(deadline.map(|deadline| {
            let spare = self.commit_deadline.map(|limit| limit.since(deadline + COMMIT_TIME_MIN));
            deadline + wait.min(spare.unwrap_or_default())
        }));
        answers
    }

    fn step_for(&self, slot: Slot, reply_bytes_max: usize) -> Replace<'_> {
        let calls = &self.pass.slots[&slot];
        let share = ROUND_REPLY_BYTES_MAX.get() / self.pass.slots.len();
        Replace {
            attempt: self.id.0,
            number: self.participants.get(&slot).map_or(0, |participant| participant.step_count),
            undone_count: calls.stale_count() as u32,
            time: self.time.as_ref().map(|clock| clock.time),
            calls: calls.calls_to_send(),
            reply_bytes_max: reply_bytes_max.min(share) as u32,
        }
    }

    fn on_answer(
        &mut self,
        slot: Slot,
        answer: ReplyResult,
        sent_at: UnixMillis,
    ) -> Result<(), AttemptError> {
        let Some(replaced) = answer.as_deref().ok().and_then(Replaced::decode) else {
            self.participants.entry(slot).or_default();
            self.failed_slots.insert(slot);
            self.is_guessing_refused |= answer.is_err();
            let is_certain =
                self.pass.slots[&slot].unsent.first().is_some_and(|call| call.is_certain);
            return Err(answer.err().map_or(AttemptError::Lost, |failure| match failure.cause {
                Cause::Refused(Reason::Unreachable) => AttemptError::Unreachable,
                Cause::Refused(Reason::Busy) if is_certain => failure.into(),
                _ => AttemptError::Lost,
            }));
        };
        let (obstacle, calls) = (replaced.obstacle, self.on_replaced(slot, replaced, sent_at));
        calls.obstacle = obstacle;
        let Some((member, is_certain)) =
            calls.unsent.first().map(|call| (call.member, call.is_certain))
        else {
            return Ok(());
        };
        match obstacle.ok_or(AttemptError::Lost)? {
            Obstacle::Conflict if is_certain => return Err(AttemptError::Conflict(vec![slot])),
            Obstacle::Refusal if is_certain => self.pass.members[member].mode = Mode::Steps,
            Obstacle::BlockedClient if member == 0 => return Err(AttemptError::Lost),
            Obstacle::BlockedClient => self.pass.end = self.pass.end.min(member),
            _ => {}
        }
        Ok(())
    }

    fn on_replaced(&mut self, slot: Slot, answer: Replaced, sent_at: UnixMillis) -> &mut SlotCalls {
        if answer.step_count > 0 {
            self.participants.entry(slot).or_default().step_count = answer.step_count;
        }
        if let Some(time) = &mut self.time {
            let [clock, next_expiry, last_expiry] = answer.times;
            time.add(TimeReport { clock, next_expiry, last_expiry }, sent_at, task::now());
        }
        let calls = self.pass.slots.entry(slot).or_default();
        calls.on_replaced(answer);
        calls
    }
}

fn is_in_own_shard(slot: Slot) -> bool {
    with_shard(|shard| shard.slots.destination(&shard.env.context, slot, 0) == Destination::Here)
}

fn has_reachable_leader(slot: Slot) -> bool {
    with_shard(|shard| {
        let leader = leader_of(shard.slots, &shard.env.context, slot);
        leader == shard.env.context.me || shard.env.peers.is_linked(leader)
    })
}
