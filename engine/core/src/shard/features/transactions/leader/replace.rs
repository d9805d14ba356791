//! Executes `Replace` steps. Their calls may depend on wrong guesses, so each has a savepoint, and
//! shows in no statistic until it is final. `docs/internals/passes.md` has the rules.

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::shard_message::batch_step::{Call, Obstacle, Replace, Replaced};
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Lookups;

use super::Participant;
use super::blocked_clients::{Demand, Unserved};
use super::delayed_answers::has_issued_permits;
use super::execution::UNCOUNTED_STEP;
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
/// Reading the CPU time is a system call.
const CALLS_PER_TIME_CHECK: usize = 16;

/// A call, and the state of its attempt before it.
#[derive(Debug)]
pub(super) struct Savepoint {
    call: (Database, Kind, Vec<u8>),
    record_bytes: usize,
    event_count: usize,
    pop_count: usize,
    lookups: Lookups,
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
        if demand.is_some_and(|it| !self.wake_clients(id, &it)) {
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
        let is_next = match self.locks().holder(id) {
            Some(it) => it.steps.len() == step.number as usize && it.decision_slot.is_none(),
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
        let (mut demand, mut reply_bytes, mut started_at) = (None::<Demand>, 0, None);
        for (number, call) in (1_usize..).zip(&step.calls) {
            let is_due = !call.is_certain && number.is_multiple_of(CALLS_PER_TIME_CHECK);
            let now = self.scripts.timer.time_limit.clock.filter(|_| is_due).map(|read| read());
            if now.is_some_and(|now| now > *started_at.get_or_insert(now) + CPU_TIME_MAX) {
                answer.obstacle.get_or_insert(Obstacle::Refusal);
                break;
            }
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
            if let Some(holder) = self.locks().holder(id) {
                holder.savepoints.push(savepoint);
            }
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
        reply_bytes: &mut usize,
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
        *reply_bytes += reply.len();
        if *reply_bytes > REPLY_BYTES_MAX
            || !call.is_certain && *reply_bytes > reply_bytes_max as usize
        {
            return Err(Obstacle::Refusal);
        }
        if let Some(it) = time.and_then(|_| TimeReport::take_from(&mut reply)) {
            let [_, next, last] = answer.times;
            answer.times = [it.clock, it.next_expiry.min(next), it.last_expiry.max(last)];
        }
        answer.replies.push((reply.clone(), has_written));
        self.replicas.scratch.recycle_reply(reply);
        Ok(())
    }

    fn savepoint(&mut self, id: AttemptId, call: &Call<'_>) -> Savepoint {
        let Commands { kind, body, .. } = Commands::of_call(call);
        let call = (call.options.database, Kind::of(kind, body), body.to_vec());
        let lookups = self.env.context.counters.key_hits_and_misses;
        let Some(holder) = self.locks().holder(id) else {
            return Savepoint { call, record_bytes: 0, event_count: 0, pop_count: 0, lookups };
        };
        holder.writes.has_savepoints = true;
        Savepoint {
            call,
            record_bytes: holder.writes.records.len(),
            event_count: holder.events.as_ref().map_or(0, Vec::len),
            pop_count: holder.woken_clients.pop_count(),
            lookups: holder.lookups.current,
        }
    }

    /// Rolls an attempt back to its last savepoint. Returns false if it has none.
    fn undo_call(&mut self, id: AttemptId) -> bool {
        let Some(holder) = self.locks().holder(id) else { return false };
        let Some(savepoint) = holder.savepoints.pop() else { return false };
        holder.events.get_or_insert_default().truncate(savepoint.event_count);
        holder.woken_clients.undo_pops_after(savepoint.pop_count);
        holder.lookups.current = savepoint.lookups;
        let bytes = holder.writes.truncate(savepoint.record_bytes);
        self.participants.record_bytes = self.participants.record_bytes.saturating_sub(bytes);
        true
    }

    /// Makes an attempt's calls so far final.
    pub(super) fn release_savepoints(&mut self, id: AttemptId) {
        let Some(holder) = self.locks().holder(id) else { return };
        holder.writes.has_savepoints = false;
        let savepoints = std::mem::take(&mut holder.savepoints);
        sample_calls(&mut self.env.context, savepoints);
    }
}
