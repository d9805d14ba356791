//! Executes `Replace` steps. Their calls may depend on wrong guesses, so each has a savepoint, and
//! shows in no statistic until it is final. `docs/internals/passes.md` has the rules.

use std::time::Duration;

use piccolo_command::footprint::Footprint;
use piccolo_schema::database::Database;
use piccolo_schema::shard_message::batch_step::{Call, Obstacle, Replace, Replaced};
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Lookups;

use super::Participant;
use super::blocked_clients::{Demand, Unserved};
use super::delayed_answers::has_issued_permits;
use super::execution::UNCOUNTED_STEP;
use super::locks::LockHolder;
use crate::shard::context::Context;
use crate::shard::features::messaging::leader::wake_waiters;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::Kind;
use crate::shard::protocol::step::{AttemptId, Commands, Run, RunMode, StepAnswer, TimeReport};
use crate::simulation::Path;

/// Longer replies need steps of their own, whose answers travel in chunks.
const REPLY_BYTES_MAX: usize = 16 << 20;
/// After this CPU time, a step refuses the calls that follow a guess, since it blocks its shard.
const CPU_TIME_MAX: Duration = Duration::from_millis(100);
/// The coordinator's budget covers this much CPU time of each call.
const CHEAP_CALL_TIME: Duration = Duration::from_micros(25);
/// What the calls that follow a guess may take beyond that, before any has proved to be needed.
const GUESSED_TIME_MIN: Duration = Duration::from_millis(5);

/// The CPU time of an attempt's calls that have followed a guess, beyond [`CHEAP_CALL_TIME`].
#[derive(Debug, Default)]
pub(super) struct GuessedTime {
    total: Duration,
    /// Of those that were not rolled back.
    kept: Duration,
    /// Of those that precede a certain call.
    needed: Duration,
}

impl GuessedTime {
    fn add(&mut self, call: &Call<'_>, time: Duration) {
        if call.is_certain {
            self.needed = self.kept;
        } else {
            self.total += time.saturating_sub(CHEAP_CALL_TIME);
            self.kept += time.saturating_sub(CHEAP_CALL_TIME);
        }
    }

    fn is_exhausted(&self) -> bool {
        self.total > GUESSED_TIME_MIN + 2 * self.needed
    }
}

/// A call, and the state of its attempt before it.
#[derive(Debug)]
pub(super) struct Savepoint {
    call: (Database, Kind, Vec<u8>),
    state: State,
    /// The call's keys, each with its use count for eviction.
    use_counts: Vec<(Vec<u8>, u8)>,
}

#[derive(Debug, Default)]
struct State {
    record_bytes: usize,
    write_count: u32,
    event_count: usize,
    pop_count: usize,
    lookups: Lookups,
    kept_time: Duration,
}

/// The length of a step's replies so far.
#[derive(Default)]
struct ReplyBytes {
    total: usize,
    /// Of the calls that follow a guess.
    guessed: usize,
}

/// Shows calls that are final to the sampler of hot keys.
pub(super) fn sample_calls(context: &mut Context, savepoints: Vec<Savepoint>) {
    for Savepoint { call: (database, kind, body), .. } in savepoints {
        context.sample_request(database, kind, &body);
    }
}

impl Participant<'_> {
    pub(super) fn answer_replace(&mut self, step: &Replace<'_>, requester: Requester) {
        let Some((mut answer, demand)) = self.replace(step) else {
            return self.env.reply(requester, StepAnswer::Lost.encode());
        };
        let id = AttemptId(step.attempt);
        if demand.is_some_and(|demand| !self.wake_clients(id, &demand)) {
            answer.obstacle = Some(Obstacle::BlockedClient);
        }
        self.send_replaced(id, requester, answer);
    }

    /// Executes a step for a coordinator in this shard, unless it might have to wait. It wakes no
    /// client, so that one later step can wake those of all members together.
    pub(crate) fn replace_at_once(&mut self, step: &Replace<'_>) -> Option<Replaced> {
        if !self.replicas.may_serve(&self.env.context, self.slot_index)
            || has_issued_permits(self.replicas, self.slot)
        {
            return None;
        }
        wake_waiters(self.replicas, self.env);
        let slot = self.local_slot();
        if step.number == 0 && (slot.has_held_requests() || slot.may_have_held_keys()) {
            return None;
        }
        self.replicas.checkpoint_if_unlogged(self.slot_index);
        self.replace(step).map(|(answer, _)| answer)
    }

    /// Also returns the blocked clients that it needs. `None` if the slot has lost a step.
    fn replace(&mut self, step: &Replace<'_>) -> Option<(Replaced, Option<Demand>)> {
        let id = AttemptId(step.attempt);
        Path::UndoneCalls.count_if(step.undone_count > 0);
        // Rule 3: after a gap in the numbers, the slot has lost locks or calls, and must not go on.
        let is_next = match self.locks().holder(id) {
            Some(holder) => {
                holder.steps.len() == step.number as usize && holder.decision_slot.is_none()
            }
            None => step.number == 0,
        };
        let is_undone = is_next && (0..step.undone_count).all(|_| self.undo_call(id));
        let mut executed = is_undone.then(|| self.run_calls(step));
        let now = self.env.context.now.moment;
        if let (Some((answer, _)), Some(holder)) = (&mut executed, self.locks().holder(id)) {
            holder.steps.insert(step.number);
            (holder.active_at, answer.step_count) = (now, step.number + 1);
        }
        self.local_slot().free_idle_transition();
        executed
    }

    fn run_calls(&mut self, step: &Replace<'_>) -> (Replaced, Option<Demand>) {
        let times = [self.env.context.now.wall, TimeReport::NO_EXPIRY, UnixMillis(0)];
        let (id, mut answer) = (AttemptId(step.attempt), Replaced { times, ..Replaced::default() });
        let (mut demand, mut reply_bytes) = (None::<Demand>, ReplyBytes::default());
        // Reading the CPU time is a system call.
        let has_guesses = step.calls.iter().any(|call| !call.is_certain);
        let clock = self.scripts.timer.time_limit.clock.filter(|_| has_guesses);
        let read_clock = || clock.map_or(Duration::ZERO, |read| read());
        let (started_at, mut step_time) = (read_clock(), Duration::ZERO);
        for call in &step.calls {
            // "The budget": the coordinator cannot know how slow a needless call is.
            let is_exhausted = |holder: &mut LockHolder| holder.guessed_time.is_exhausted();
            if !call.is_certain
                && (step_time > CPU_TIME_MAX || self.locks().holder(id).is_some_and(is_exhausted))
            {
                answer.obstacle.get_or_insert(Obstacle::Refusal);
                break;
            }

            // Rule 3: a later step can roll back to here. Rule 8: between two members, the clients
            // that are blocked on these keys get their turn.
            let savepoint = self.savepoint(id, call);
            let unserved = call.options.begins_member.then(|| self.serve_blocked_clients(id));
            let result = match unserved.flatten() {
                Some(Unserved::UntilCommit) => Err(Obstacle::BlockedClient),
                Some(Unserved::UntilWoken(key)) => {
                    answer.obstacle = Some(Obstacle::WokenClient);
                    demand = Some(Demand::with(demand, key));
                    Ok(())
                }
                None => Ok(()),
            };
            let result =
                result.and_then(|()| self.run_call(step, call, &mut reply_bytes, &mut answer));
            let time = read_clock().saturating_sub(started_at + step_time);
            step_time += time;
            if let Some(holder) = self.locks().holder(id) {
                holder.guessed_time.add(call, time);
                holder.savepoints.push(savepoint);
            }
            // Later calls may depend on this one, so the step ends.
            if let Err(obstacle) = result {
                self.undo_call(id);
                answer.obstacle.get_or_insert(obstacle);
                break;
            }
            answer.valid_count += u32::from(demand.is_none());
        }
        (answer, demand)
    }

    /// Adds the reply to `answer`.
    fn run_call(
        &mut self,
        &Replace { attempt, time, reply_bytes_max, .. }: &Replace<'_>,
        call: &Call<'_>,
        reply_bytes: &mut ReplyBytes,
        answer: &mut Replaced,
    ) -> Result<(), Obstacle> {
        let run = Run {
            id: AttemptId(attempt),
            number: UNCOUNTED_STEP,
            mode: RunMode::Keep,
            ignores_memory: call.options.ignores_memory,
            time,
            commands: Commands::of_call(call),
        };
        let bytes = self.run_uncounted_step(call.options.database, &run);
        if call.is_certain {
            self.report_step(&run, &bytes);
        }
        let (has_written, mut reply) = match StepAnswer::decode(Ok(bytes)) {
            Ok((StepAnswer::Read, reply)) => (false, reply),
            Ok((StepAnswer::Wrote, reply)) => (true, reply),
            Ok((StepAnswer::Conflict, _)) => return Err(Obstacle::Conflict),
            _ => return Err(Obstacle::Refusal),
        };
        reply_bytes.total += reply.len();
        reply_bytes.guessed += if call.is_certain { 0 } else { reply.len() };
        if reply_bytes.total > REPLY_BYTES_MAX || reply_bytes.guessed > reply_bytes_max as usize {
            return Err(Obstacle::Refusal);
        }
        if let Some(report) = time.and_then(|_| TimeReport::take_from(&mut reply)) {
            let [_, next, last] = answer.times;
            answer.times =
                [report.clock, report.next_expiry.min(next), report.last_expiry.max(last)];
        }
        answer.replies.push((reply.clone(), has_written));
        self.replicas.scratch.recycle_reply(reply);
        Ok(())
    }

    fn savepoint(&mut self, id: AttemptId, call: &Call<'_>) -> Savepoint {
        let (Commands { kind, body, .. }, use_counts) =
            (Commands::of_call(call), self.use_counts(call));
        let call = (call.options.database, Kind::of(kind, body), body.to_vec());
        let mut state =
            State { lookups: self.env.context.counters.key_hits_and_misses, ..State::default() };
        if let Some(holder) = self.locks().holder(id) {
            holder.writes.has_savepoints = true;
            state = State {
                record_bytes: holder.writes.records.len(),
                write_count: holder.writes.step_count,
                event_count: holder.events.as_ref().map_or(0, Vec::len),
                pop_count: holder.woken_clients.pop_count(),
                lookups: holder.lookups.current,
                kept_time: holder.guessed_time.kept,
            };
        }
        Savepoint { call, state, use_counts }
    }

    /// The use counts of a call's keys, if it may be needless and the eviction policy has any.
    fn use_counts(&mut self, call: &Call<'_>) -> Vec<(Vec<u8>, u8)> {
        if call.is_certain || !self.env.context.memory.policy.counts_uses() {
            return Vec::new();
        }
        let Footprint::Keys(keys) = Commands::of_call(call).footprint() else { return Vec::new() };
        let hasher = self.env.context.hasher;
        self.local_slot().table.modify_without_totals(call.options.database, |table| {
            let count_of =
                |key: &[u8]| Some((key.to_vec(), table.use_count(hasher.hash(key), key)?));
            keys.into_iter().filter_map(count_of).collect()
        })
    }

    /// Takes back the uses of keys by calls that have turned out to be needless.
    pub(super) fn undo_uses(&mut self, savepoints: &[Savepoint]) {
        let hasher = self.env.context.hasher;
        for Savepoint { call: (database, ..), use_counts, .. } in savepoints.iter().rev() {
            for (key, count) in use_counts {
                self.local_slot().table.modify_without_totals(*database, |table| {
                    table.set_use_count(hasher.hash(key), key, *count);
                });
            }
        }
    }

    /// Rolls an attempt back to its last savepoint. Returns false if it has none.
    fn undo_call(&mut self, id: AttemptId) -> bool {
        let Some(holder) = self.locks().holder(id) else { return false };
        let Some(savepoint) = holder.savepoints.pop() else { return false };
        let state = &savepoint.state;
        holder.events.get_or_insert_default().truncate(state.event_count);
        holder.woken_clients.undo_pops_after(state.pop_count);
        holder.lookups.current = state.lookups;
        (holder.guessed_time.kept, holder.writes.step_count) = (state.kept_time, state.write_count);
        let bytes = holder.writes.truncate(state.record_bytes);
        self.participants.record_bytes = self.participants.record_bytes.saturating_sub(bytes);
        self.undo_uses(&[savepoint]);
        true
    }

    /// Makes an attempt's calls so far final.
    pub(super) fn release_savepoints(&mut self, id: AttemptId) {
        let Some(holder) = self.locks().holder(id) else { return };
        let bytes = holder.writes.release_savepoints();
        let savepoints = std::mem::take(&mut holder.savepoints);
        self.participants.record_bytes = self.participants.record_bytes.saturating_sub(bytes);
        sample_calls(&mut self.env.context, savepoints);
    }
}
