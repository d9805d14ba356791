//! The fast path: a command is executed immediately, and its reply is written directly to its
//! client. It applies if this node leads the slot, nothing has to wait, and no other node needs the
//! result.
//!
//! A client's keys are spread over all shards of its node. Forwarding to a sibling costs many times
//! as much as a fast-path command: the command is copied, numbered, answered and put back in order,
//! and a thread may have to be woken. So a shard briefly borrows an idle sibling and executes the
//! command there. It forwards the command if the sibling is busy or the fast path does not apply.

use piccolo_command::Command;
use piccolo_command::run::run_fast_path;
use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::lender::Lender;
use piccolo_schema::time::Now;
use piccolo_store::Tables;
use piccolo_store::keyspace::Keyspace;

use super::Slots;
use super::local_slot::LocalSlot;
use super::wal::WalState;
use crate::shard::context::Context;

/// Access to the other shards of a node. A borrowed shard must be released after one command, since
/// its own thread may be waiting for it.
pub trait Siblings {
    /// Borrows the shard with this index, which must not be the caller's own; `None` if it is in
    /// use. Releases the previously borrowed shard.
    fn take(&mut self, index: u16) -> Option<Sibling<'_>>;

    /// Releases the borrowed shard.
    fn release(&mut self);
}

/// No sibling can be borrowed.
#[derive(Clone, Copy, Debug)]
pub struct NoSiblings;

impl Siblings for NoSiblings {
    fn take(&mut self, _index: u16) -> Option<Sibling<'_>> {
        None
    }

    fn release(&mut self) {}
}

/// The parts of a shard that a sibling borrows: its slots and its context.
#[derive(Debug)]
pub struct Sibling<'a> {
    pub(crate) slots: &'a mut Slots,
    pub(crate) context: &'a mut Context,
}

/// A single-slot command, as parsed by its client's shard.
pub(crate) struct FastPathCommand<'a> {
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    pub(crate) slot: Slot,
    pub(crate) database: Database,
    /// Lends the client's input buffer, so that a long value is stored without a copy.
    pub(crate) shared_command_buffers: &'a Lender,
}

impl Slots {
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
        if !local_slot.allows_fast_path(writes, now, &context.members) {
            return false;
        }
        let LocalSlot { table, group: Some(group), .. } = local_slot else { return false };
        let version = group.next_version();
        let full = context.may_be_full() && call.command.needs_memory() && context.is_full();
        let Context { hasher, memory, counters, members, .. } = context;
        if full || members.lacks_feature_for(call.command, &call.args) {
            // Only the slow path can evict or refuse the command.
            return false;
        }
        let changes = match self.feed.has_consumers() {
            false => None,
            true if self.feed.allows_fast_path(call.slot, writes)
                && !self.feed.may_notify(writes, || has_expired_keys(table, now)) =>
            {
                Some(&mut self.scratch.changes)
            }
            true => return false,
        };
        if counters.key_sampler.is_due() {
            counters.key_sampler.sample_command(*hasher, call.database, call.command, &call.args);
        }
        let dirty = table.run_fast_path(
            &mut counters.entry_and_byte_totals,
            call.slot,
            #[inline(always)]
            |table| {
                let mut keyspace = Keyspace::new(table, *hasher, now.wall, version, changes)
                    .with_size_limits(memory.size_limits.get())
                    .with_policy(memory.policy)
                    .with_lender(call.shared_command_buffers)
                    .with_hot_keys(&counters.key_sampler.hot_keys)
                    .with_lookups((!writes).then_some(&mut counters.key_hits_and_misses));
                run_fast_path(call.command, &call.args, &mut keyspace, reply);
                let dirty = keyspace.dirty();
                if dirty {
                    counters.expired.add(&keyspace);
                }
                dirty
            },
        );
        if dirty {
            group.advance_alone(version);
            self.finish_unreplicated_change(slot_index, version);
        }
        true
    }

    /// As [`Self::run_fast_path`] if this shard leads the slot at `slot_index`, or else in the
    /// sibling that owns the command's slot.
    #[inline(never)]
    pub(crate) fn run_here_or_at_sibling(
        &mut self,
        context: &mut Context,
        siblings: &mut dyn Siblings,
        slot_index: Option<u32>,
        call: &FastPathCommand<'_>,
        reply: &mut Reply<'_>,
    ) -> bool {
        if let Some(slot_index) = slot_index {
            return self.run_fast_path(context, slot_index as usize, context.now, call, reply);
        }
        let sibling = self.partition.sibling_shard_of(call.slot);
        sibling.is_some_and(|at| run_at_sibling(siblings, at, context, call, reply))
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
        self.local_slots[slot_index].table.select(database);
        let allows_fast_path =
            self.local_slots[slot_index].allows_fast_path(writes, context.now, &context.members);
        (allows_fast_path && self.feed.allows_fast_path(slot, writes)).then_some(slot_index)
    }
}

#[inline]
fn has_expired_keys(tables: &Tables, now: Now) -> bool {
    tables.selected.first_expiry().is_some_and(|at| at <= now.wall)
}

/// Executes a command from `requester` in the shard `sibling_index`, if that shard can be borrowed
/// and the fast path applies there. Returns whether it was executed.
#[inline(never)]
pub(crate) fn run_at_sibling(
    siblings: &mut dyn Siblings,
    sibling_index: u16,
    requester: &Context,
    call: &FastPathCommand<'_>,
    reply: &mut Reply<'_>,
) -> bool {
    let executed = siblings.take(sibling_index).is_some_and(|Sibling { slots, context }| {
        // Key hashes depend on the cluster id, and one of the two shards may not have the new id
        // yet.
        let led = context.counters.entry_and_byte_totals.led_slots().contains(call.slot)
            && context.cluster == requester.cluster;
        // Either shard may have read the clock more recently.
        let now =
            if context.now.moment > requester.now.moment { context.now } else { requester.now };
        // A change must not sit in the WAL buffer for as long as its shard sleeps.
        let is_logged = |disk: &WalState| disk.wal.is_seal_scheduled() || !call.command.is_write();
        // Nor must an answer to a standing request.
        let wakes = call.command.is_write() && slots.feed.has_standing_requests_for(call.slot);
        let ran = led
            && !wakes
            && slots.feed.disk.as_deref().is_none_or(is_logged)
            && slots.run_fast_path(context, slots.slot_index(call.slot), now, call, reply);
        // The client may ask for the key count next, and the sibling may not run a turn for a
        // while. Even a read may have deleted an expired key.
        context.own_shared_counters().publish_keyspace_counters(&context.counters);
        ran
    });
    siblings.release();
    executed
}
