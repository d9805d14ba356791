//! The fast path: a command is executed immediately, and its reply is written directly to its
//! client. It applies if this node leads the slot, nothing has to wait, and no other node needs the
//! result.

use piccolo_command::Command;
use piccolo_command::run::run_fast_path;
use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::lender::Lender;
use piccolo_schema::time::Now;
use piccolo_store::Tables;

use super::Replicas;
use super::local_slot::LocalSlot;
use super::observer::Observer;
use crate::shard::context::Context;

/// A single-slot command, as parsed by its client's shard.
pub(crate) struct FastPathCommand<'a> {
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    pub(crate) slot: Slot,
    pub(crate) database: Database,
    /// Lends the client's input buffer, so that a long value is stored without a copy.
    pub(crate) shared_command_buffers: &'a Lender,
}

impl<O: Observer> Replicas<O> {
    /// Executes a command at time `now` in the slot at `slot_index`, which this shard leads, if the
    /// fast path applies. Returns whether it was executed.
    #[expect(clippy::inline_always, reason = "a call costs every command 30 instructions")]
    #[inline(always)]
    pub(crate) fn run_fast_path(
        &mut self,
        context: &mut Context,
        slot_index: usize,
        now: Now,
        call: &FastPathCommand<'_>,
        reply: &mut Reply<'_>,
    ) -> bool {
        let (local_slot, writes) = (&mut self.local_slots[slot_index], call.command.is_write());
        local_slot.table.select(call.database);
        if !local_slot.allows_fast_path((&self.feed, call.slot), writes, now, &context.members) {
            return false;
        }
        let changes = match self.feed.has_consumers() {
            false => None,
            true if self.feed.may_notify(writes, || has_expired_keys(&local_slot.table, now)) => {
                return false;
            }
            true => Some(&mut self.scratch.changes),
        };
        let LocalSlot { table, group: Some(group), .. } = local_slot else { return false };
        let version = group.next_version();
        let full = context.may_be_full() && call.command.needs_memory() && context.is_full();
        let Context { hasher, command_settings, counters, members, .. } = context;
        let lacking = command_settings.lacking_features;
        if full || lacking != 0 && members.lacking_for(call.command) != 0 {
            // Only the slow path can evict or refuse the command.
            return false;
        }
        if counters.key_sampler.is_due() {
            counters.key_sampler.sample_command(*hasher, call.database, call.command, &call.args);
        }
        let dirty = table.run_fast_path(
            &mut counters.entry_and_byte_totals,
            call.slot,
            #[inline(always)]
            |table| {
                let mut keyspace = command_settings
                    .open(table, *hasher, now.wall, version, changes)
                    .with_lender(call.shared_command_buffers)
                    .with_hot_keys(&counters.key_sampler.hot_keys)
                    .with_lookups((!writes).then_some(&mut counters.key_hits_and_misses));
                run_fast_path(call.command, &call.args, &mut keyspace, reply);
                let dirty = keyspace.dirty();
                if dirty {
                    counters.expired.add(&keyspace);
                }
                keyspace.drop_inline();
                dirty
            },
        );
        if dirty {
            counters.unreplicated_changes += 1;
            group.advance_alone(version);
            self.finish_unreplicated_change(context, slot_index, version, writes);
        }
        true
    }

    /// The index of a slot, if it belongs to this shard and the fast path currently applies to it.
    /// Also selects `database` in the slot's table.
    pub(crate) fn slot_index_if_fast_path(
        &mut self,
        context: &Context,
        slot: Slot,
        database: Database,
        writes: bool,
    ) -> Option<usize> {
        let slot_index = (self.shard_of(slot) == context.index).then(|| self.slot_index(slot))?;
        let (local_slot, Context { now, members, .. }) =
            (&mut self.local_slots[slot_index], context);
        local_slot.table.select(database);
        local_slot.allows_fast_path((&self.feed, slot), writes, *now, members).then_some(slot_index)
    }
}

#[inline]
fn has_expired_keys(tables: &Tables, now: Now) -> bool {
    tables.selected.first_expiry().is_some_and(|at| at <= now.wall)
}
