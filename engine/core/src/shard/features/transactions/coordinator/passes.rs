//! Runs the members of an attempt on guessed replies, sends all their calls in one round, and
//! repeats that until each has had only true replies. `docs/internals/passes.md` has the rules.
//!
//! A *member* is one transaction of a batch, or the only transaction of the attempt. A *pass* runs
//! all members once, and a *round* is one exchange with their slots.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::attempt::history::History;
use super::attempt::pass::{Mode, Pass};
use super::attempt::{Attempt, AttemptError};
use super::executed::Executed;
use super::{Coordinator, Program, is_publish, on_copies};
use crate::shard::features::transactions::member::is_simple;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{task, wait};
use crate::simulation::{Path, Threshold};

/// No member starts after this time, since the earlier ones and all commands on their keys wait.
const TIME_BUDGET: Duration = Duration::from_millis(25);
/// So many rounds are allowed even after that time. On a slow network, fewer would end every batch.
const ROUNDS_MIN: usize = 8;
const ROUNDS_MAX: Threshold = Threshold { normal: 16, low: 3 };
/// A round does not count if a budget has limited it, and the needed calls have grown by half and
/// by this many. A loop that is only long then never runs out of rounds.
const GROWTH_CALLS_MIN: usize = 8;
/// More scripts that depend on each other's guesses need more rounds.
const GUESSING_SCRIPTS_MAX: usize = 32;
/// The shard reads its clock once per turn. So a turn ends after this CPU time of scripts.
const SCRIPT_TIME_PER_TURN: Duration = Duration::from_millis(1);

/// The passes of one attempt.
pub(super) struct Passes<'a> {
    members: &'a [(&'a Coordinator, &'a Program<'a>)],
    /// The result of the last run of each member that has started, until it is confirmed.
    results: Vec<Result<Executed, AttemptError>>,
    confirmed_count: usize,
    /// The member whose own error has ended the attempt.
    pub(super) failed_member: Option<usize>,
    round_count: usize,
    guessing_script_count: usize,
    ends_at: Moment,
    script_time_in_turn: Duration,
}

impl<'a> Passes<'a> {
    /// Unless it `guesses`, the members run call by call, in one pass.
    pub(super) fn new(
        attempt: &mut Attempt,
        members: &'a [(&'a Coordinator, &'a Program<'a>)],
        guesses: bool,
    ) -> Self {
        let are_simple = members.iter().map(|(coordinator, program)| {
            program
                .commands
                .iter()
                .all(|queued| is_simple(&coordinator.locator, queued) || is_publish(queued))
        });
        attempt.pass = Pass::new(are_simple, if guesses { Mode::Guesses } else { Mode::Steps });
        members[0].0.gauges.passes.add(1);
        Self {
            members,
            results: Vec::new(),
            confirmed_count: 0,
            failed_member: None,
            round_count: 0,
            guessing_script_count: 0,
            ends_at: task::now().moment + TIME_BUDGET,
            script_time_in_turn: Duration::ZERO,
        }
    }

    /// Runs passes until the next member is confirmed. `None` if it is left to a later attempt,
    /// which the first one never is. [`Attempt::end_passes`] must follow the last call.
    pub(super) async fn next(
        &mut self,
        attempt: &mut Attempt,
    ) -> Result<Option<Executed>, AttemptError> {
        let (first, mut needed_count) = (self.confirmed_count, 0);
        while self.run(attempt, first).await? {
            // "Why the result is right": the member has had the replies of a serial run.
            if attempt.pass.is_exact && !self.is_interrupted(first) {
                return self.confirm(attempt).map(Some);
            }

            // Rule 7: after too many rounds, a member is left to the next batch, or else stops
            // guessing.
            let may_leave = first > 0 && !attempt.pass.member().history.has_final_calls();
            let is_late = self.round_count >= ROUNDS_MIN && task::now().moment >= self.ends_at;
            if self.round_count >= ROUNDS_MAX.get() || is_late && may_leave {
                Path::LastRound.count();
                if may_leave {
                    break;
                }
                attempt.pass.stop_guessing();
                attempt.pass.member().budget.forfeit();
                attempt.pass.end = first + 1;
            }

            // The later members run too, so that all their calls share the round.
            let before = std::mem::replace(&mut needed_count, attempt.pass.member().needed_count);
            let is_growing =
                attempt.pass.is_cut_short && needed_count >= before * 3 / 2 + GROWTH_CALLS_MIN;
            let mut last = first;
            while !self.is_interrupted(last) && self.run(attempt, last + 1).await? {
                last += 1;
            }
            if !attempt.pass.is_exact {
                attempt.send_round().await?;
            }
            attempt.pass.rewind();
            self.round_count += usize::from(!is_growing);
            self.members[0].0.gauges.passes.add(1);
        }
        if attempt.pass.members.get(first).is_some_and(|run| run.history.has_final_calls()) {
            // A blocked client must precede it, but its calls cannot be rolled back alone.
            self.failed_member = Some(first);
            return Err(AttemptError::BlockedClient);
        }
        Ok(None)
    }

    fn is_interrupted(&self, member: usize) -> bool {
        matches!(self.results[member], Err(AttemptError::Interrupted))
    }

    fn confirm(&mut self, attempt: &mut Attempt) -> Result<Executed, AttemptError> {
        let member = self.confirmed_count;
        let result = self.take_result(member);
        // Rule 5: only this run shows in the log and in MONITOR.
        if matches!(result, Ok(_) | Err(AttemptError::Refused(_))) {
            self.members[member].0.scripts.show_output(&mut attempt.pass.member().repetition);
        }
        self.confirmed_count += 1;
        attempt.pass.member().history = History::default();
        result.inspect(|_| attempt.confirm_calls())
    }

    fn take_result(&mut self, member: usize) -> Result<Executed, AttemptError> {
        let result = std::mem::replace(&mut self.results[member], Err(AttemptError::Interrupted));
        result.inspect_err(|_| self.failed_member = Some(member))
    }

    /// Adds a member to the pass. Returns false if the pass ends before it.
    async fn run(&mut self, attempt: &mut Attempt, member: usize) -> Result<bool, AttemptError> {
        let (pass, is_new) = (&mut attempt.pass, member == self.results.len());
        if is_new && member < pass.end && !self.may_start(pass, member) {
            pass.end = member;
        }
        if member >= pass.end || !pass.can_run(member) {
            return Ok(false);
        }
        if is_new {
            self.results.push(Err(AttemptError::Interrupted));
        }

        // Rule 4: if the last run has had only the replies that the slots then gave, another run
        // would make the same calls. So only those are added.
        let time =
            pass.members[..member].last().map_or(0, |earlier| earlier.repetition.latest_time);
        let run = &mut pass.members[member];
        if run.is_consistent
            && run.mode == Mode::Guesses
            && run.repetition.is_after(time)
            && !run.is_exhausted()
            && !self.is_interrupted(member)
        {
            run.repetition.latest_time = run.repetition.latest_time.max(time);
            pass.repeat_run(member);
            return Ok(true);
        }

        // Otherwise the member runs from its start. A killed script ends the attempt at once, even
        // on guessed replies.
        self.results[member] = self.execute(attempt, member, time).await;
        Path::InterruptedRun.count_if(self.is_interrupted(member));
        let (pass, is_last) = (&mut attempt.pass, member + 1 == self.members.len());
        if pass.member().repetition.is_killed {
            self.take_result(member)?;
        }
        // The keyspace events of a later member would precede its messages.
        if self.members[member].0.event_classes.publishes()
            && self.results[member].as_ref().is_ok_and(|executed| !executed.messages.is_empty())
        {
            pass.end = pass.end.min(member + 1);
        }
        self.guessing_script_count +=
            usize::from(is_new && !pass.is_exact && !pass.member().is_simple);
        self.script_time_in_turn += pass.member().repetition.duration;
        if !is_last
            && (self.script_time_in_turn >= SCRIPT_TIME_PER_TURN || pass.mode() == Mode::Steps)
        {
            self.script_time_in_turn = Duration::ZERO;
            wait::for_next_turn().await;
        }
        Ok(true)
    }

    fn may_start(&self, pass: &Pass, member: usize) -> bool {
        let is_cheap = pass.members[member].is_simple && pass.members[member].mode == Mode::Guesses;
        let has_room =
            task::now().moment < self.ends_at && self.guessing_script_count < GUESSING_SCRIPTS_MAX;
        member == 0 || is_cheap || has_room
    }

    /// Runs a member from its start, after members that have read the clock up to `time`.
    async fn execute(
        &self,
        attempt: &mut Attempt,
        member: usize,
        time: u64,
    ) -> Result<Executed, AttemptError> {
        let (coordinator, program) = self.members[member];
        // Rule 6: each run of a member gets the same random numbers and times.
        let seed = coordinator.hasher.hash(&attempt.id().0)
            ^ coordinator.hasher.hash(&member.to_le_bytes());
        attempt.pass.begin_run(member);
        attempt.pass.member().repetition.begin(seed, time);
        if attempt.pass.mode() == Mode::Steps {
            attempt.switch_to_steps().await?;
        }
        let (copies, guesses) =
            (on_copies::Plan::of(&program.commands), attempt.pass.mode() == Mode::Guesses);
        let clock = with_shard(|shard| shard.slots.scripts.timer.time_limit.clock)
            .filter(|_| guesses && program.script().is_some());
        let (result, cpu_time) =
            with_cpu_time(clock, pin!(coordinator.run_program(attempt, program, copies))).await;
        let run = attempt.pass.member();
        run.cpu_time = cpu_time.max(run.repetition.duration);
        result
    }
}

/// Also returns how long `future` has computed, without the tasks that have run in between.
async fn with_cpu_time<T>(
    clock: Option<fn() -> Duration>,
    mut future: Pin<&mut impl Future<Output = T>>,
) -> (T, Duration) {
    let (read, mut time) = (|| clock.map_or(Duration::ZERO, |read| read()), Duration::ZERO);
    poll_fn(|context| {
        let (started_at, poll) = (read(), future.as_mut().poll(context));
        time += read().saturating_sub(started_at);
        poll.map(|output| (output, time))
    })
    .await
}
