//! Locks keys for an attempt, and runs its commands. Their writes are kept as records, and rolled back
//! in the tables, which snapshots, checkpoints and other commands go on reading.

use std::time::Duration;

use piccolo_command::Command;
use piccolo_command::footprint::Footprint;
use piccolo_command::run::{Execution, any_command};
use piccolo_schema::database::Database;
use piccolo_schema::limits::{BODY_BYTES_MAX, VALUE_BYTES_MAX};
use piccolo_schema::time::{Moment, UnixMillis};
use piccolo_store::keyspace::{Keyspace, TentativeChange};
use piccolo_text::log_limiter::LogLimiter;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::too_long;
use crate::shard::mesh::work::Requester;
use crate::shard::slots::Slots;
use crate::shard::slots::local_slot::LocalSlot;
use crate::shard::slots::local_slot::locks::LockHolder;
use crate::shard::task::step::{
    AttemptId, CONFLICT, Commands, DONE, LOST, READ_PREFIX, Run, RunMode, WROTE_PREFIX,
};

/// The most bytes of an attempt's records in one slot: an intent is one value.
const RECORD_BYTES_MAX: usize = VALUE_BYTES_MAX - size_of::<u16>();
const TOO_MANY_WRITES_ERROR: &[u8] = b"-LIMIT a transaction across slots may write at most 64 MiB \
    to each slot. Nothing was changed.\r\n";
/// The most bytes of all attempts' records in one shard. No memory limit counts them.
const SHARD_RECORD_BYTES_MAX: usize = 512 << 20;
const SHARD_FULL_ERROR: &[u8] = b"-LIMIT transactions across slots may have at most 512 MiB of \
    uncommitted writes in each shard. Nothing was changed.\r\n";

/// This many conflicts over one key within a second are logged.
const HOT_KEY_CONFLICTS: usize = 100;
const LOGGED_KEY_BYTES_MAX: usize = 128;

/// Finds a key over which many attempts conflict, by the majority vote of Boyer and Moore.
#[derive(Debug, Default)]
pub(super) struct HotKeyWarning {
    key: Vec<u8>,
    count: usize,
    counted_since: Moment,
    limiter: LogLimiter,
}

impl HotKeyWarning {
    fn count_conflict(&mut self, context: &mut Context, key: &[u8]) {
        let (now, key) = (context.now.moment, &key[..key.len().min(LOGGED_KEY_BYTES_MAX)]);
        if self.count == 0 || now.since(self.counted_since) > Duration::from_secs(1) {
            (self.key, self.count, self.counted_since) = (key.to_vec(), 0, now);
        }
        self.count = if self.key == key { self.count + 1 } else { self.count - 1 };
        if self.count == HOT_KEY_CONFLICTS && self.limiter.allow(now) {
            context.warn(format!(
                "transactions or scripts across slots wait for each other at the key \"{}\": give \
                 their keys the same {{hashtag}}, or use a single-slot database (16 to 31)",
                key.escape_ascii()
            ));
        }
    }
}

impl Slots {
    /// Locks a slot in which no other attempt holds locks.
    pub(super) fn lock_whole_slot(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        id: AttemptId,
    ) -> &'static [u8] {
        self.lock(env, slot_index, (id, 0), &Footprint::WholeSlot).err().unwrap_or(DONE)
    }

    /// Takes the locks of the step with this number, or returns the answer that refuses the step.
    fn lock(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        (id, number): (AttemptId, u32),
        footprint: &Footprint<'_>,
    ) -> Result<(), &'static [u8]> {
        let has_waiters = self.local_slots[slot_index].has_held_requests();
        let locks = self.locks_mut(slot_index);
        // New locks must not keep a request waiting that needs the whole slot.
        let jumps_queue = has_waiters && !locks.holders.is_empty() && locks.holder(id).is_none();
        if jumps_queue || locks.conflicts(footprint, Some(id)) {
            if let Footprint::Keys(keys) = footprint
                && let Some(key) =
                    keys.iter().find(|key| locks.conflicts(&Footprint::Keys(vec![key]), Some(id)))
            {
                self.participants.hot_key_warning.count_conflict(&mut env.context, key);
            }
            return Err(CONFLICT);
        }
        let now = env.context.now;
        if locks.holder(id).is_none() {
            locks.holders.push(LockHolder::new(id, now.wall, now.moment));
        }
        let holder =
            locks.holder(id).filter(|holder| holder.decision_slot.is_none()).ok_or(LOST)?;
        // The forwarder repeats a step whose answer was lost.
        holder.steps.insert(number).then_some(()).ok_or(LOST)?;
        holder.active_at = now.moment;
        holder.lock(footprint);
        Ok(())
    }

    /// Executes a `Run` step, and returns its answer.
    pub(super) fn run_step(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        database: Database,
        &Run { id, number, mode, ignores_memory, commands }: &Run<'_>,
        requester: Requester,
    ) -> Vec<u8> {
        let Commands { kind, format, body } = commands;
        if id.node() != env.context.me {
            env.context.slowlog.served(body);
        }
        if let Some(text) = self.oom_error_for_slot(env, slot_index, database, body.len())
            && !ignores_memory
            && any_command(kind, body, Command::needs_memory)
        {
            return format!("-{text}\r\n").into_bytes();
        }
        let footprint = Footprint::of(kind, body);
        if mode != RunMode::Unlocked
            && let Err(answer) = self.lock(env, slot_index, (id, number), &footprint)
        {
            return answer.into();
        }
        let transition = self.local_slots[slot_index].transition_state.as_mut();
        let holder = transition.and_then(|transition| transition.locks.holder(id));
        let (earlier, wall) = holder
            .map_or((Vec::new(), env.context.now.wall), |it| (it.records_for(&footprint), it.wall));
        let mut reply = Vec::new();
        let Some(change) =
            self.run_tentatively(env, slot_index, (database, wall, &earlier), commands, &mut reply)
        else {
            return LOST.into();
        };
        self.held_requests.budget.spend(reply.len() + earlier.len());
        if reply.len() > BODY_BYTES_MAX && requester.is_remote() {
            reply = too_long::fit_into_frame(kind, &reply, format.resp3);
        }
        if mode != RunMode::Keep {
            return [READ_PREFIX, &reply].concat();
        }
        let added_bytes = change.records.as_ref().map_or(0, Vec::len);
        if self.participants.record_bytes + added_bytes > SHARD_RECORD_BYTES_MAX {
            return SHARD_FULL_ERROR.into();
        }
        self.participants.record_bytes += added_bytes;
        let Some(holder) = self.locks_mut(slot_index).holder(id) else { return LOST.into() };
        let fits = |records: &Vec<u8>| holder.records.len() + records.len() <= RECORD_BYTES_MAX;
        let Some(records) = change.records.filter(fits) else {
            return TOO_MANY_WRITES_ERROR.into();
        };
        holder.events.get_or_insert_default().extend(change.events);
        holder.records.extend_from_slice(&records);
        [if records.is_empty() { READ_PREFIX } else { WROTE_PREFIX }, &reply].concat()
    }

    /// Runs commands at the time `wall`, after the records `earlier`, and rolls both back.
    fn run_tentatively(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        (database, wall, earlier): (Database, UnixMillis, &[u8]),
        Commands { kind, format, body }: Commands<'_>,
        reply: &mut Vec<u8>,
    ) -> Option<TentativeChange> {
        let slot = self.slot_at(slot_index);
        let LocalSlot { table, group, .. } = &mut self.local_slots[slot_index];
        let (version, changes) = (group.as_ref()?.next_version(), Some(&mut self.scratch.changes));
        let Context { hasher, memory, counters, .. } = &mut env.context;
        let mut execution = Execution {
            slot,
            body,
            oom_error: None,
            cluster_supports_databases: true,
            argument_spans: &mut Vec::new(),
            scripts: &mut self.scripts,
        };
        table.modify_and_update_totals(&mut counters.entry_and_byte_totals, slot, |table| {
            let mut keyspace = Keyspace::new(table, *hasher, wall, version, changes)
                .with_value_bytes_max(memory.value_bytes_max)
                .with_policy(memory.policy)
                .with_lookups(Some(&mut counters.key_hits_and_misses));
            keyspace.select(database);
            let run = |it: &mut Keyspace<'_>| execution.run(kind, it, &mut format.writer(reply));
            keyspace.run_tentatively(earlier, run).ok()
        })
    }
}
