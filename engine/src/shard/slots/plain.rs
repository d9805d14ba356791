//! The short way of a command: executed at once, its reply written straight to its client. It is
//! *plain* where its slot is led, nothing is waited for, and no other node has to hear.
//!
//! A client's keys lie in all shards of its node. Asking another one costs many times what a plain
//! command does: it is copied, numbered, answered and sorted in again, and a thread may have to be
//! woken for it. Whoever can have the other shard for a moment executes it there; else, and for
//! whatever is not plain, the other shard is asked.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Now;

use super::Slots;
use super::durability::Durability;
use super::seat::Seat;
use crate::command::Command;
use crate::command::run::run_command;
use crate::keyspace::Keyspace;
use crate::lender::Lender;
use crate::resp::{Args, Reply};
use crate::shard::context::Context;

/// The other shards of a node, as far as they can be had now. Whoever takes one gives it back after
/// one command, since its own thread may wait for it.
pub trait Siblings {
    /// The shard of this number, which is not the one that asks; `None` while somebody else has it.
    /// Gives back the one before.
    fn take(&mut self, index: u16) -> Option<Sibling<'_>>;

    /// Gives back the last one taken.
    fn release(&mut self);
}

/// None of them can be had.
#[derive(Clone, Copy, Debug)]
pub struct NoSiblings;

impl Siblings for NoSiblings {
    fn take(&mut self, _index: u16) -> Option<Sibling<'_>> {
        None
    }

    fn release(&mut self) {}
}

/// What a shard lends to another one: its slots, and what is known and counted of them.
#[derive(Debug)]
pub struct Sibling<'a> {
    pub(crate) slots: &'a mut Slots,
    pub(crate) context: &'a mut Context,
}

/// A command on one slot, as the shard of its client has it.
pub(crate) struct Call<'a> {
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    pub(crate) slot: Slot,
    pub(crate) database: Database,
    pub(crate) lender: &'a Lender,
}

impl Slots {
    /// Executes a command at this time in the slot at `place`, which is led here, if it is plain.
    /// Returns whether it is.
    #[expect(clippy::inline_always, reason = "a call costs every command 30 instructions")]
    #[inline(always)]
    pub(crate) fn run_plain(
        &mut self,
        context: &mut Context,
        place: usize,
        now: Now,
        call: &Call<'_>,
        reply: &mut Reply<'_>,
    ) -> bool {
        let (seat, writes) = (&mut self.seats[place], call.command.is_write());
        seat.table.select(call.database);
        if !seat.is_plain(writes, now, &context.members) {
            return false;
        }
        let Seat { table, group: Some(group), .. } = seat else { return false };
        let version = group.next_version();
        let full = context.may_be_full() && call.command.needs_memory() && context.is_full();
        let Context { hasher, memory, counters, members, .. } = context;
        if full {
            // Room is made, or refused, by who has the whole shard.
            return false;
        }
        let changes = match self.feed.is_heard() {
            false => None,
            true if self.feed.is_plain(call.slot, writes) => Some(&mut self.scratch.changes),
            true => return false,
        };
        let dirty = table.run_led(&mut counters.tally, call.slot, |table| {
            let mut keyspace = Keyspace::new(table, *hasher, now.wall, version, changes)
                .with_value_bytes_max(memory.value_bytes_max)
                .with_policy(memory.policy)
                .with_collections(members.have_collections())
                .with_lender(call.lender)
                .with_lookups((!writes).then_some(&mut counters.lookups));
            run_command(call.command, &call.args, &mut keyspace, reply);
            let dirty = keyspace.dirty();
            if dirty {
                counters.expired += u64::from(keyspace.expired());
            }
            dirty
        });
        if dirty {
            group.advance_alone(version);
            self.conclude_alone(place, version);
        }
        true
    }

    /// The place of a slot, if it is one of this shard in which a command is plain now.
    pub(crate) fn plain_place(
        &mut self,
        context: &Context,
        slot: Slot,
        database: Database,
        writes: bool,
    ) -> Option<usize> {
        let place = (self.shard_of(slot) == context.index).then(|| self.place(slot))?;
        self.seats[place].table.select(database);
        let is_plain = self.seats[place].is_plain(writes, context.now, &context.members);
        (is_plain && self.feed.is_plain(slot, writes)).then_some(place)
    }
}

/// Executes a command of the shard `asker` in the shard `at`, if that can be had and the command is
/// plain there. Returns whether it was.
#[inline(never)]
pub(crate) fn run_at_sibling(
    siblings: &mut dyn Siblings,
    at: u16,
    asker: &Context,
    call: &Call<'_>,
    reply: &mut Reply<'_>,
) -> bool {
    let plain = siblings.take(at).is_some_and(|Sibling { slots, context }| {
        // Another cluster has other hashes: one of both has not heard yet of the change.
        let led =
            context.counters.tally.leads().contains(call.slot) && context.cluster == asker.cluster;
        // Either may have looked at the clock later.
        let now = if context.now.moment > asker.now.moment { context.now } else { asker.now };
        // A change must not lie in the journal for as long as its shard sleeps.
        let is_logged = |disk: &Durability| disk.journal.is_gathering() || !call.command.is_write();
        let ran = led
            && slots.feed.disk.as_deref().is_none_or(is_logged)
            && slots.run_plain(context, slots.place(call.slot), now, call, reply);
        // Who is answered may ask how many keys there are, and the shard may have no turn for a
        // while. A read may have met a key that had ended.
        context.published().publish_held(&context.counters);
        ran
    });
    siblings.release();
    plain
}
