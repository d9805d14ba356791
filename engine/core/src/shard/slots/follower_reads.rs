//! Executes [plain reads](piccolo_command::plain_read) in the slots that this node follows, under
//! read permits.

use piccolo_command::plain_read::{FollowerTable, is_plain_read};
use piccolo_command::{Executor, find_internal, resolve};
use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::key::Key;
use piccolo_schema::time::{Now, UnixMillis};
use piccolo_store::Policy;

use super::Slots;
use super::siblings::{Sibling, Siblings};
use crate::cluster_time::SKEW_MILLIS_MAX;
use crate::leadership::NodeFault;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::{Requester, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::answer::Answer;
use crate::shard::replicas::fast_path::FastPathCommand;
use crate::simulation::Path;

impl Slots {
    /// Executes a plain read in this shard or an idle sibling. Returns whether it was executed.
    #[inline(never)]
    pub(crate) fn read_at_follower(
        &mut self,
        context: &mut Context,
        siblings: &mut dyn Siblings,
        call: &FastPathCommand<'_>,
        reply: &mut Reply<'_>,
    ) -> bool {
        if !is_plain_read(call.command.number) {
            return false;
        }
        let Some(index) = self.partition.sibling_shard_of(call.slot) else {
            return self.read_under_permit(context, context.now, call, reply);
        };
        let (cluster, now) = (context.cluster, context.now);
        let is_executed = siblings.take(index).is_some_and(|Sibling { slots, context }| {
            // Either shard may have read the clock more recently.
            let now = if context.now.moment > now.moment { context.now } else { now };
            let is_executed =
                context.cluster == cluster && slots.read_under_permit(context, now, call, reply);
            context.own_shared_counters().publish_keyspace_counters(&context.counters);
            is_executed
        });
        siblings.release();
        is_executed
    }

    /// Answers a forwarded plain read, or returns it with the slot's route. That raises no fence:
    /// the requester itself keeps the order. Past the turn's reply budget it returns every read,
    /// because only a leader can hold requests.
    #[inline(never)]
    pub(super) fn serve_follower_read(
        &mut self,
        env: &mut ShardEnv,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let SlotRequestHeader { slot, database, resp3, source, .. } = work.head;
        let mut spans = std::mem::take(&mut self.scratch.argument_spans);
        let mut reply = std::mem::take(&mut self.scratch.reply);
        let mut chunks = std::mem::take(&mut self.scratch.long_reply_value_chunks);
        let parsed = Parser::new(Limits::default()).next(work.body, 0, &mut spans);
        let may_run =
            matches!(parsed, Ok(Parsed::Command { .. })) && !self.is_turn_budget_exhausted();
        let is_executed = may_run && {
            let args = Args::new(work.body, &spans);
            let internal = find_internal(args.get(0)).filter(|it| it.arity_ok(args.len()));
            internal.or_else(|| resolve(&args).ok()).is_some_and(|command| {
                let ShardEnv { context, shared_command_buffers, .. } = env;
                let call =
                    FastPathCommand { command, args, slot, database, shared_command_buffers };
                let reply = &mut Reply::new(&mut reply, resp3).with_chunks(&mut chunks);
                self.read_under_permit(context, context.now, &call, reply)
            })
        };
        if is_executed {
            if source != env.request_source() {
                env.context.slowlog.served(work.body);
            }
            if let Some(chunk) = chunks.first() {
                // Only a reply of one value has a chunk.
                env.answer(requester, Answer::Value(&chunk.value));
            } else {
                let (slot_index, to) = (self.slot_index(slot), (&work.head, requester));
                self.send_or_queue_reply(env, slot_index, to, (None, None), &mut reply);
            }
        } else {
            env.answer(requester, Answer::Redirect(self.routes.get(slot)));
        }
        chunks.clear();
        self.scratch.long_reply_value_chunks = chunks;
        self.scratch.recycle_reply(reply);
        self.scratch.recycle_spans(spans);
    }

    /// The index of a slot that this shard follows, if the caller may look up a string in its
    /// selected table. Counts the read.
    #[inline(never)]
    pub(crate) fn begin_follower_lookup(
        &mut self,
        context: &mut Context,
        (slot, database): (Slot, Database),
        key: Key<'_>,
    ) -> Option<usize> {
        let slot_index = (self.shard_of(slot) == context.index).then(|| self.slot_index(slot))?;
        self.table_under_permit(context, context.now, slot_index, database)
            .filter(|table| table.can_read(key.hash, key.bytes))?;
        let entry = self.local_slots[slot_index].table.selected.get(key.hash, key.bytes);
        if entry.is_some_and(|it| it.is_collection) {
            return None;
        }
        if entry.is_some() && self.used_keys.is_needed() {
            self.used_keys.record(database, key.bytes);
        }
        context.counters.follower_reads += 1;
        Path::ReadAtFollower.count();
        Some(slot_index)
    }

    /// Prefetches the entries of those keys that are in this shard.
    #[inline(never)]
    pub(crate) fn prefetch_followed(
        &mut self,
        context: &Context,
        keys: impl Iterator<Item = (Slot, u64)>,
    ) {
        keys.for_each(|(slot, hash)| self.start_prefetch_for_key(context, slot, hash));
        self.finish_prefetch();
    }

    fn read_under_permit(
        &mut self,
        context: &mut Context,
        now: Now,
        &FastPathCommand { command, ref args, slot, database, .. }: &FastPathCommand<'_>,
        reply: &mut Reply<'_>,
    ) -> bool {
        let (Executor::Slot(handler) | Executor::Split(handler, _) | Executor::Across(handler)) =
            command.executor
        else {
            return false;
        };
        let slot_index = self.slot_index(slot);
        let table = self.table_under_permit(context, now, slot_index, database);
        if !table.is_some_and(|it| it.can_answer(command, args))
            || context.members.lacking_for(command) != 0
        {
            return false;
        }
        let Context { hasher, command_settings, counters, .. } = context;
        let tables = &mut self.replicas.local_slots[slot_index].table;
        tables.run_read(|tables| {
            let lookups = (!command.is_write()).then_some(&mut counters.key_hits_and_misses);
            // The leader counts the uses of keys.
            let mut keyspace = command_settings
                .open(tables, *hasher, now.wall, Version::ZERO, None)
                .with_policy(Policy::Refuse)
                .with_lookups(lookups);
            handler(args, &mut keyspace, reply);
            debug_assert!(!keyspace.dirty(), "{} has changed a follower", command.name);
            keyspace.drop_inline();
        });
        counters.follower_reads += 1;
        Path::ReadAtFollower.count();
        if counters.key_sampler.is_due() {
            counters.key_sampler.sample_command(*hasher, database, command, args);
        }
        if self.used_keys.is_needed() {
            // A miss must not count for the key that the client stores next.
            let keys = command.used_keys(args).map(|at| args.key(at, |it| hasher.hash(it)));
            keys.filter(|key| tables.selected.get(key.hash, key.bytes).is_some())
                .for_each(|key| self.used_keys.record(database, key.bytes));
        }
        true
    }

    /// Selects a database of a slot for which this shard holds a permit.
    #[inline]
    fn table_under_permit<'a>(
        &'a mut self,
        context: &'a Context,
        now: Now,
        slot_index: usize,
        database: Database,
    ) -> Option<FollowerTable<'a>> {
        if !self.has_read_permit(context, slot_index, now.moment) {
            return None;
        }
        let is_clock_in_doubt = context.conditions.is_time_unchecked
            || context.conditions.leadership.faults.get(&context.me) == Some(&NodeFault::Clock);
        let leader_time_max =
            UnixMillis(if is_clock_in_doubt { u64::MAX } else { now.wall.0 + SKEW_MILLIS_MAX });
        let reports_misses = self.feed.may_notify(false, || false);
        let tables = &mut self.local_slots[slot_index].table;
        tables.select(database);
        Some(FollowerTable::new(&tables.selected, &context.hasher, leader_time_max, reports_misses))
    }
}
