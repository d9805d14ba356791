//! The fast path in the slots of sibling shards.
//!
//! A client's keys are spread over all shards of its node. Forwarding to a sibling costs many times
//! as much as a fast-path command: the command is copied, numbered, answered and put back in order,
//! and a thread may have to be woken. So a shard briefly borrows an idle sibling and executes the
//! command there. It forwards the command if the sibling is busy or the fast path does not apply.

use piccolo_resp::Reply;
use piccolo_schema::ids::Slot;

use super::Slots;
use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;
use crate::shard::replicas::fast_path::FastPathCommand;

/// Access to the other shards of a node. A borrowed shard must be released after one command, since
/// its own thread may be waiting for it.
pub trait Siblings {
    /// Borrows the shard with this index, which must not be the caller's own; `None` if it is in
    /// use. Releases the previously borrowed shard.
    fn take(&mut self, index: u16) -> Option<Sibling<'_>>;

    /// Releases the borrowed shard, after passing its sealed WAL blocks to the writer.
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

impl Slots {
    /// As `run_fast_path` if this shard leads the slot at `slot_index`, or else in the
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
        sibling.is_some_and(|at| run_at_sibling(siblings, at, (self, context), call, reply))
    }

    /// Prefetches the keys that siblings serve, in each sibling that can be borrowed: first the
    /// slots, then the buckets and replicas, then the entries.
    pub(crate) fn prefetch_at_siblings(
        &self,
        context: &Context,
        keys: &(impl Iterator<Item = (Slot, u64)> + Clone),
        siblings: &mut dyn Siblings,
    ) {
        let is_served =
            |slot| self.routes.get(slot).leader == context.me || context.settings.has_local_reads();
        // A bit for each shard of the largest node.
        let (mut visited, mut rest) = ([0_u64; 4], keys.clone());
        let mut unvisited_count = context.shards - 1;
        while unvisited_count > 0
            && let Some(first @ (slot, _)) = rest.next()
        {
            let Some(index) = self.partition.sibling_shard_of(slot) else { continue };
            let (word, bit) = (usize::from(index / 64) % visited.len(), 1 << (index % 64));
            if visited[word] & bit != 0 || !is_served(slot) {
                continue;
            }
            visited[word] |= bit;
            unvisited_count -= 1;
            let others =
                rest.clone().filter(|(slot, _)| self.shard_of(*slot) == index && is_served(*slot));
            let keys = std::iter::once(first).chain(others);
            let Some(Sibling { slots, .. }) = siblings.take(index) else { continue };
            for (slot, _) in keys.clone() {
                slots.local_slots[slots.slot_index(slot)].prefetch_self();
            }
            slots.prefetch(keys.map(|(slot, hash)| (slots.slot_index(slot), hash)));
        }
        siblings.release();
    }
}

/// Executes a command from `requester` in the shard `sibling_index`, if that shard can be borrowed
/// and the fast path applies there. Returns whether it was executed.
#[inline(never)]
pub(crate) fn run_at_sibling(
    siblings: &mut dyn Siblings,
    sibling_index: u16,
    (requester_slots, requester): (&Slots, &Context),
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
        // An answer to a standing request or a poll must not wait for as long as its shard sleeps.
        let wakes = call.command.is_write()
            && (slots.observers.has_standing_requests_for(call.slot)
                || slots.observers.history.as_ref().is_some_and(|history| history.is_awaited()));
        let slot_index = slots.slot_index(call.slot);
        let mut run = |replicas: &mut Replicas, context: &mut Context| {
            replicas.run_fast_path(context, slot_index, now, call, reply)
        };
        // An idle sibling has not checked the lease of a cache since the command arrived.
        let ran = led
            && !requester.lacks_cache_lease()
            && !wakes
            && match &requester_slots.feed.disk {
                Some(disk) => slots.replicas.run_for_sibling(context, disk, run),
                None => run(&mut slots.replicas, context),
            };
        // The client may ask for the key count next, and the sibling may not run a turn for a
        // while. Even a read may have deleted an expired key.
        context.own_shared_counters().publish_keyspace_counters(&context.counters);
        ran
    });
    siblings.release();
    executed
}
