//! Locks keys for an attempt, and runs its commands. Their writes are kept as records, and rolled
//! back in the tables, which snapshots, checkpoints and other commands go on reading.

use std::time::Duration;

use piccolo_command::Command;
use piccolo_command::footprint::Footprint;
use piccolo_command::run::{Execution, READ_ONLY_SETTING_ERROR, any_command};
use piccolo_command::script::ScriptingState;
use piccolo_resp::Span;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::limits::BODY_BYTES_MAX;
use piccolo_schema::time::{Moment, UnixMillis};
use piccolo_store::hot_keys::HotKeys;
use piccolo_store::keyspace::settings::CommandSettings;
use piccolo_store::keyspace::{Changes, Keyspace, Lookups, TentativeChange, UndoLog};
use piccolo_store::{KeyHasher, Tables};
use piccolo_text::log_limiter::LogLimiter;

use super::Participant;
use super::locks::{LockHolder, Locks, PendingLookups, locks_mut};
use super::pending_writes::{MergedKeys, Originals, PendingWrites, Place, Reads};
use crate::shard::context::Context;
use crate::shard::context::memory::MemoryLimit;
use crate::shard::features::blocking::leader::holds::is_held;
use crate::shard::features::messaging::leader::wake_waiters;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::too_long;
use crate::shard::protocol::Kind;
use crate::shard::protocol::step::{AttemptId, Commands, Run, RunMode, StepAnswer, TimeReport};
use crate::shard::replicas::local_slot::LocalSlot;
use crate::shard::replicas::read_only::changes_data;
use crate::simulation::Path;

const SCRIPT_WRITES_ERROR: &[u8] = b"-LIMIT a script across slots may write at most \
    script-memory-max to each slot. Nothing was changed; raise that setting.\r\n";
const STEP_WRITES_ERROR: &[u8] = b"-LIMIT a transaction across slots may write at most 3.9 GiB \
    to a slot at once. Nothing was changed.\r\n";
/// The most bytes of all attempts' records in one shard, after a call of a script. A lower memory
/// limit lowers it, and `script-memory-max` can raise it. For other commands, a higher memory limit
/// raises it.
pub(super) const SHARD_RECORD_BYTES_MAX: usize = 512 << 20;
const SHARD_FULL_FOR_SCRIPT_ERROR: &[u8] = b"-LIMIT scripts across slots have too many \
    uncommitted writes in this shard. Nothing was changed; retry, or raise script-memory-max.\r\n";
const SHARD_FULL_ERROR: &[u8] = b"-LIMIT the uncommitted writes of transactions across slots \
    exceed both maxmemory and 512 MiB. Nothing was changed.\r\n";

/// The number of a `Run` that the coordinator has not sent as a step of its own.
pub(super) const UNCOUNTED_STEP: u32 = u32::MAX;

/// This many conflicts over one key within a second are logged.
const HOT_KEY_CONFLICTS: usize = 100;
const LOGGED_KEY_BYTES_MAX: usize = 128;

/// Finds a key over which many attempts conflict, by the majority vote of Boyer and Moore.
#[derive(Debug, Default)]
pub(super) struct HotKeyWarning {
    /// The start of the current candidate for the key with the most conflicts.
    key: Vec<u8>,
    /// The lead of `key` over all other keys in the majority vote.
    count: usize,
    counted_since: Moment,
    limiter: LogLimiter,
}

impl HotKeyWarning {
    /// Counts a lock conflict over `key`, and logs a warning if that key has become hot.
    fn count_conflict(&mut self, context: &mut Context, key: &[u8]) {
        let (now, key) = (context.now.moment, &key[..key.len().min(LOGGED_KEY_BYTES_MAX)]);
        if self.count == 0 || now.since(self.counted_since) > Duration::from_secs(1) {
            (self.key, self.count, self.counted_since) = (key.to_vec(), 0, now);
        }
        self.count = if self.key == key { self.count + 1 } else { self.count - 1 };
        if self.count == HOT_KEY_CONFLICTS && self.limiter.allow(now) {
            context.warn(format!(
                "transactions or scripts across slots wait for each other at the key \"{}\": give \
                 their keys the same {{hashtag}}, use a single-slot database (16 to 31), or see \
                 --key-groups",
                key.escape_ascii()
            ));
        }
    }
}

impl Participant<'_> {
    /// Locks a slot in which no other attempt holds locks.
    pub(super) fn lock_whole_slot(&mut self, id: AttemptId) -> StepAnswer {
        self.lock(id, 0, &Footprint::WholeSlot).err().unwrap_or(StepAnswer::Done)
    }

    /// Takes the locks of the step with this number, or returns the answer that refuses the step.
    fn lock(
        &mut self,
        id: AttemptId,
        number: u32,
        footprint: &Footprint<'_>,
    ) -> Result<(), StepAnswer> {
        wake_waiters(self.replicas, self.env);
        let is_awaited = is_held(self.replicas, self.slot, footprint);
        let has_waiters = self.local_slot().has_held_requests() || is_awaited;
        // An attempt's later steps overtake the queue, in which they would await a woken client.
        let takes_element = is_awaited
            && self
                .locks()
                .holder(id)
                .map(|holder| holder.unlocked_part(footprint))
                .is_some_and(|part| is_held(self.replicas, self.slot, &part));
        let locks = locks_mut(self.replicas, self.slot_index);
        // New locks must not keep a request waiting that needs the whole slot, as a script does.
        let jumps_queue = has_waiters && !locks.holders.is_empty() && locks.holder(id).is_none();
        if jumps_queue || takes_element || locks.conflicts(footprint, Some(id)) {
            return Err(StepAnswer::Conflict);
        }
        let now = self.env.context.now;
        if locks.holder(id).is_none() {
            // A holder is large, and a slot rarely has a second.
            locks.holders.reserve_exact(1);
            let mut holder = LockHolder::new(id, now.wall, now.moment);
            holder.lookups = PendingLookups::after(self.env.context.counters.key_hits_and_misses);
            locks.holders.push(holder);
        }
        let holder = locks
            .holder(id)
            .filter(|holder| holder.decision_slot.is_none())
            .ok_or(StepAnswer::Lost)?;
        // No step runs twice.
        if !holder.steps.insert(number) {
            return Err(StepAnswer::Lost);
        }
        holder.active_at = now.moment;
        holder.lock(footprint);
        Ok(())
    }

    /// Shows commands that depend on no guess to the slow log, and their conflict to the warning.
    pub(super) fn report_step(&mut self, Run { id, commands, .. }: &Run<'_>, answer: &[u8]) {
        if id.node() != self.env.context.me {
            self.env.context.slowlog.served(commands.body);
        }
        if StepAnswer::Conflict.is_prefix_of(answer)
            && let Footprint::Keys(keys) = commands.footprint()
            && let locks = self.locks()
            && let Some(key) =
                keys.iter().find(|key| locks.conflicts(&Footprint::Keys(vec![key]), Some(*id)))
        {
            self.participants.hot_key_warning.count_conflict(&mut self.env.context, key);
        }
    }

    /// Executes a `Run` that has the number [`UNCOUNTED_STEP`].
    pub(super) fn run_uncounted_step(&mut self, database: Database, run: &Run<'_>) -> Vec<u8> {
        let answer = self.run_step(database, run, false);
        self.locks().holder(run.id).map(|holder| holder.steps.remove(&UNCOUNTED_STEP));
        answer
    }

    /// The error for a step that writes while the cluster is read-only, or the node is full. A
    /// refusal only at the commit would also fail the reads of the same batch.
    fn refusal_of_step(&mut self, database: Database, run: &Run<'_>) -> Option<&'static str> {
        let Commands { kind, body, .. } = run.commands;
        if self.env.context.read_only.is_on && changes_data(kind, body) {
            return Some(READ_ONLY_SETTING_ERROR);
        }
        self.replicas
            .oom_error_for_slot(self.env, self.slot_index, database, body.len())
            .filter(|_| !run.ignores_memory && any_command(kind, body, Command::needs_memory))
    }

    /// Executes a `Run` step, and returns its answer.
    pub(super) fn run_step(
        &mut self,
        database: Database,
        run @ &Run { id, number, mode, time, commands, .. }: &Run<'_>,
        is_remote: bool,
    ) -> Vec<u8> {
        let Commands { kind, format, body, .. } = commands;
        if let Some(text) = self.refusal_of_step(database, run) {
            return format!("-{text}\r\n").into_bytes();
        }

        // A `Run` does not wait here for a lock, so attempts cannot deadlock. After a conflict, its
        // coordinator submits the transaction to this leader, or else waits for the slot with
        // `Lock`.
        let footprint = Footprint::of(kind, body);
        if mode != RunMode::Unlocked
            && let Err(answer) = self.lock(id, number, &footprint)
        {
            // Spares the coordinator an abort and a `Lock` step, which would be refused.
            let is_busy = answer == StepAnswer::Conflict && self.local_slot().is_lock_queue_full();
            return if is_busy { ClusterError::Busy.reply() } else { answer.encode().into() };
        }
        let report = time.map(|time| self.time_report(&footprint, time));
        let locks = Locks::of_mut(&mut self.local_slot().transition_state);
        let lookups = locks.and_then(|locks| Some(locks.holder(id)?.lookups.current));

        // The commands run, but their change is returned instead of applied.
        let mut reply = std::mem::take(&mut self.replicas.scratch.reply);
        self.scripts.allow_restart();
        self.scripts.now = self.env.context.now.moment;
        self.replicas.scratch.changes.is_tentative = true;
        let change = self.run_tentatively(database, run, &footprint, &mut reply);
        self.replicas.scratch.changes.is_tentative = false;
        let spans = std::mem::take(&mut self.replicas.scratch.argument_spans);
        self.replicas.scratch.recycle_spans(spans);
        let script_time = self.scripts.end_execution(&mut self.env.context.now.wall);
        self.replicas.held_requests.budget.spend_time(script_time);
        self.replicas.charge_turn(reply.len());
        // Only the coordinator can publish after the commit, so it runs such a script too.
        let must_restart = self.scripts.must_restart() | !self.scripts.published.take().is_empty();
        self.scripts.subscribers.cancel_lookup();
        let is_aborted = self.scripts.end_tentative_execution();
        // A long reply travels in chunks, so it may have any length that a script can read.
        let script_bytes_max = self.script_bytes_max(run).unwrap_or(0);
        if reply.len() > BODY_BYTES_MAX.max(script_bytes_max) && is_remote {
            reply = too_long::fit_into_frame(Kind::of(kind, body), &reply, format.resp3);
        }

        // The attempt keeps that change until its commit. The prefix of the answer tells the
        // coordinator whether the slot has writes.
        let prefix = match change {
            None => Err(StepAnswer::Lost.encode()),
            Some(_) if must_restart => {
                if let Some((holder, lookups)) = self.locks().holder(id).zip(lookups) {
                    holder.lookups.current = lookups;
                }
                reply = StepAnswer::NeedsOtherSlots.encode().to_vec();
                Ok(StepAnswer::Read)
            }
            Some(_) if is_aborted => return reply,
            // The step has only deleted expired keys, and a commit of that would be refused.
            Some(_) if self.env.context.read_only.is_on => {
                self.locks().holder(id).into_iter().for_each(|holder| holder.writes.drop_copies());
                Ok(StepAnswer::Read)
            }
            Some(change) if mode == RunMode::Keep => self.keep(run, change),
            Some(_) => Ok(StepAnswer::Read),
        };
        match prefix {
            Ok(prefix) => {
                reply.splice(..0, prefix.encode().iter().copied());
                report.inspect(|report| report.append_to(&mut reply));
            }
            Err(error) => {
                if let Some(holder) = self.locks().holder(id) {
                    holder.writes.drop_copies();
                }
                reply = error.to_vec();
            }
        }
        reply
    }

    /// The limit on the reply and on the attempt's records, if a script has called the commands.
    fn script_bytes_max(&self, run: &Run<'_>) -> Option<usize> {
        run.commands.format.is_for_script.then(|| self.scripts.memory_limit.bytes())
    }

    /// The report for a step at `time`. For whole slots and for hash fields, it has only bounds.
    fn time_report(&self, footprint: &Footprint<'_>, time: UnixMillis) -> TimeReport {
        let context = &self.env.context;
        let (mut last_expiry, mut next_expiry) = (UnixMillis(0), TimeReport::NO_EXPIRY);
        let mut add = |expiries: &[UnixMillis]| {
            for &at in expiries {
                if at > time {
                    next_expiry = next_expiry.min(at);
                } else {
                    last_expiry = last_expiry.max(at);
                }
            }
        };
        let tables = self.replicas.local_slots[self.slot_index].table.iter();
        for (_, table) in tables.filter(|(database, _)| *database != Database::SYSTEM) {
            let Some(first) = table.first_expiry() else { continue };
            let bounds = [time, UnixMillis(time.0.saturating_add(1))].map(|at| at.max(first));
            let Footprint::Keys(keys) = footprint else {
                add(&bounds);
                continue;
            };
            for key in keys {
                let hash = context.hasher.hash(key);
                match table.collection(hash, key) {
                    Ok(Some(fields)) if fields.has_expiring_fields() => add(&bounds),
                    _ => add(table.get(hash, key).and_then(|entry| entry.expires).as_slice()),
                }
            }
        }
        TimeReport { clock: context.now.wall, next_expiry, last_expiry }
    }

    /// Adds a change to an attempt's writes. Returns the prefix of the answer, or a whole error.
    fn keep(
        &mut self,
        run @ &Run { id, .. }: &Run<'_>,
        change: TentativeChange,
    ) -> Result<StepAnswer, &'static [u8]> {
        let records = change.records.ok_or(STEP_WRITES_ERROR)?;
        let (bytes, script_bytes_max) = (records.len(), self.script_bytes_max(run));
        if bytes > 0 {
            let memory = &self.env.context.memory;
            check_shard_limit(memory, self.participants.record_bytes, bytes, script_bytes_max)?;
        }
        self.participants.record_bytes += bytes;
        let holder = self.locks().holder(id).ok_or(StepAnswer::Lost.encode())?;
        if bytes > 0
            && script_bytes_max.is_some_and(|max| holder.writes.records.len() + bytes > max)
        {
            return Err(SCRIPT_WRITES_ERROR);
        }
        holder.events.get_or_insert_default().extend(change.events);
        holder.writes.append(records);
        Ok(if bytes == 0 { StepAnswer::Read } else { StepAnswer::Wrote })
    }

    /// Runs commands after the attempt's earlier writes, and leaves the slot's tables as they were.
    fn run_tentatively(
        &mut self,
        database: Database,
        run: &Run<'_>,
        footprint: &Footprint<'_>,
        reply: &mut Vec<u8>,
    ) -> Option<TentativeChange> {
        let (slot, Commands { kind, format, body, .. }) = (self.slot, run.commands);
        let script_bytes_max = self.script_bytes_max(run);
        let LocalSlot { table, group, transition_state, .. } =
            &mut self.replicas.local_slots[self.slot_index];
        let Context { hasher, command_settings, counters, now, .. } = &mut self.env.context;
        let holder = Locks::of_mut(transition_state).and_then(|locks| locks.holder(run.id));

        // An unlocked step may have no holder, and so no earlier writes.
        let mut no_writes = PendingWrites::default();
        let (writes, wall, lookups) = match holder {
            Some(LockHolder { writes, wall, lookups, .. }) => (writes, *wall, &mut lookups.current),
            None => (&mut no_writes, now.wall, &mut counters.key_hits_and_misses),
        };
        let version = group.as_ref()?.next_version();
        let hot_keys = &counters.key_sampler.hot_keys;
        let view = KeyspaceSettings {
            hasher: *hasher,
            commands: command_settings,
            wall: run.time.unwrap_or(wall),
            version,
            step_count: writes.step_count,
            database,
            hot_keys,
        };

        let spans = &mut self.replicas.scratch.argument_spans;
        let mut execution = execution(slot, body, spans, self.scripts);
        let step = TentativeStep {
            run,
            reads: Reads::of(run, footprint),
            view,
            writes,
            changes: &mut self.replicas.scratch.changes,
            lookups,
            spare: &mut self.participants.spare_undo_log,
        };
        let execute = |keyspace: &mut Keyspace<'_>, reply: &mut Vec<u8>| {
            let mut writer = format.writer(reply);
            if let Some(bytes) = script_bytes_max {
                writer = writer.for_script_with_limit(bytes);
            }
            execution.run(kind, keyspace, &mut writer);
        };
        let totals = &mut counters.entry_and_byte_totals;
        let (change, applied_bytes) = table
            .modify_and_update_totals(totals, slot, |table| step.run(table, reply, execute))?;
        self.replicas.held_requests.budget.spend(applied_bytes);
        Some(change)
    }
}

/// Chooses the tables on which a step sees its attempt's earlier writes: the slot's, or copies.
struct TentativeStep<'a> {
    run: &'a Run<'a>,
    reads: Reads<'a>,
    view: KeyspaceSettings<'a>,
    writes: &'a mut PendingWrites,
    changes: &'a mut Changes,
    lookups: &'a mut Lookups,
    spare: &'a mut Option<Box<UndoLog>>,
}

impl TentativeStep<'_> {
    /// Returns the step's change, and how many bytes of earlier writes had to be applied for it.
    fn run(
        self,
        table: &mut Tables,
        reply: &mut Vec<u8>,
        execute: impl FnOnce(&mut Keyspace<'_>, &mut Vec<u8>),
    ) -> Option<(TentativeChange, usize)> {
        Path::TentativeStep.count();
        let Self { run, reads, view, writes, changes, lookups, spare } = self;
        let KeyspaceSettings { hasher, version, .. } = view;
        table.select(view.database);
        let mut originals = Originals { tables: table, hasher, version, applied_bytes: 0 };
        match writes.place(&reads, originals.tables, hasher) {
            Place::Slot(records) => {
                let mut keyspace = view.open(table, changes, lookups);
                let change =
                    keyspace.run_tentatively(&records, spare, |keyspace| execute(keyspace, reply));
                return Some((change.ok()?, records.len()));
            }
            Place::CopiesOfAllWrites => _ = writes.copy_all_writes(&mut originals)?,
            Place::CopyOfSlot(keys) => writes.copy_slot(&keys, &mut originals)?,
            Place::CopiesOfItsKeys => {}
        }
        let copies = writes.copy_keys(&reads, &mut originals)?;
        let applied_bytes = originals.applied_bytes;
        let change = if let Reads::Listing(listing) = reads {
            let keys = MergedKeys { slot: table, copies, hasher, now: view.wall };
            keys.answer(listing, &mut run.commands.format.writer(reply));
            TentativeChange { records: Some(Vec::new()), events: Vec::new() }
        } else if run.mode != RunMode::Keep || matches!(reads, Reads::AnyKeys) {
            // The undo log saves only entries that are older than the execution.
            let view = KeyspaceSettings { version: version.next(), ..view };
            let mut keyspace = view.open(&mut copies.tables, changes, lookups);
            keyspace.run_tentatively(&[], spare, |keyspace| execute(keyspace, reply)).ok()?
        } else {
            let mut keyspace = view.open(&mut copies.tables, changes, lookups);
            execute(&mut keyspace, reply);
            keyspace.take_change()
        };
        Some((change, applied_bytes))
    }
}

/// The execution of a transaction's commands, whose memory check has been made.
pub(crate) fn execution<'a>(
    slot: Slot,
    body: &'a [u8],
    argument_spans: &'a mut Vec<Span>,
    scripts: &'a mut ScriptingState,
) -> Execution<'a> {
    Execution { slot, body, oom_error: None, argument_spans, scripts }
}

/// Checks that a shard with `kept_bytes` of records may keep `bytes` more. A commit copies
/// the records several times, so records beyond the memory limit could end the process.
fn check_shard_limit(
    memory: &MemoryLimit,
    kept_bytes: usize,
    bytes: usize,
    script_bytes_max: Option<usize>,
) -> Result<(), &'static [u8]> {
    let (bytes_max, error) = match script_bytes_max {
        Some(of_slot) => (
            memory.limit().min(SHARD_RECORD_BYTES_MAX).max(2 * of_slot),
            SHARD_FULL_FOR_SCRIPT_ERROR,
        ),
        None => (memory.limit().max(SHARD_RECORD_BYTES_MAX), SHARD_FULL_ERROR),
    };
    if kept_bytes + bytes > bytes_max { Err(error) } else { Ok(()) }
}

/// What a step's commands need to open a keyspace on some tables.
struct KeyspaceSettings<'a> {
    hasher: KeyHasher,
    commands: &'a CommandSettings,
    wall: UnixMillis,
    version: Version,
    /// How many steps of the attempt have written in the slot.
    step_count: u32,
    database: Database,
    hot_keys: &'a HotKeys,
}

impl KeyspaceSettings<'_> {
    /// A keyspace on `tables` with these settings, with the step's database selected.
    fn open<'k>(
        &'k self,
        tables: &'k mut Tables,
        changes: &'k mut Changes,
        lookups: &'k mut Lookups,
    ) -> Keyspace<'k> {
        tables.select(self.database);
        self.commands
            .open(tables, self.hasher, self.wall, self.version, Some(changes))
            .with_lookups(Some(lookups))
            .with_hot_keys(self.hot_keys)
            .after_steps(self.step_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_step_cannot_keep_more_records_than_the_memory_limit() {
        let mut memory = MemoryLimit::default();
        assert_eq!(check_shard_limit(&memory, 0, 2 << 30, None), Ok(()));
        memory.node_bytes_max = 1 << 30;
        assert_eq!(check_shard_limit(&memory, 0, 1 << 30, None), Ok(()));
        assert_eq!(check_shard_limit(&memory, 0, (1 << 30) + 1, None), Err(SHARD_FULL_ERROR));
    }
}
