//! Memory between entries, on its way back to the system.
//!
//! While the process takes much more than what it holds, each shard goes over its tables and moves
//! entries out of places that they share with few others: a little every millisecond, so that
//! clients do not notice.

use std::time::Duration;

use piccolo_schema::time::Moment;

use crate::allocator;
use crate::measures::counters::Shared;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::store::Mover;

/// Bytes that a process takes beside what it holds: the program, its buffers and its stacks.
const PROGRAM_BYTES: u64 = 32 << 20;

/// Part of what is held that may lie idle between entries.
const IDLE_SHARE: u64 = 10;

/// Work of one step, in bytes moved: some 100 us.
const STEP_BYTES: usize = 128 << 10;

/// Work of a step where the process takes twice of what it holds, or more: then it may soon be
/// ended for want of memory.
const STEP_BYTES_MAX: usize = 8 * STEP_BYTES;

/// Time between two steps.
const STEP: Duration = Duration::from_millis(1);

/// Tables without entries that take as long as moving [`STEP_BYTES`].
const EMPTY_MAX: usize = 512;

/// A round has moved little if it is less than this part of what there is.
const MOVED_SHARE: usize = 64;

/// Time until the next round after one that has moved little: what is idle lies elsewhere. It is
/// shorter if the process grows meanwhile.
const REST: Duration = Duration::from_secs(30);

/// That time at least, by how long the round took: looking again and again at many entries would
/// take a processor.
const REST_ROUNDS: u32 = 10;

/// Time until the next round after another one: what was freed is to be given back first.
const PAUSE: Duration = Duration::from_secs(1);

/// Where a shard is at it.
#[derive(Debug)]
pub(crate) struct Reclaim {
    mover: Mover,
    /// The seat that it is at, and the lowest database there that it has not passed.
    place: usize,
    database: u8,
    /// When the next step is due; never if no round is under way.
    pub(crate) due: Moment,
    began: Moment,
    /// Work of each step.
    step_bytes: usize,
    /// No round begins before, unless the process grows.
    rests_until: Moment,
    /// Bytes that it took when the last round ended.
    resident_then: u64,
}

impl Reclaim {
    /// Nothing is to be given back.
    pub(crate) fn new() -> Self {
        Self {
            mover: Mover::default(),
            place: 0,
            database: 0,
            due: Moment::NEVER,
            began: Moment(0),
            step_bytes: 0,
            rests_until: Moment(0),
            resident_then: 0,
        }
    }

    /// Begins a round over all tables if that may give memory back.
    #[cold]
    pub(crate) fn look(&mut self, context: &Context) {
        let resident = resident_bytes(context);
        self.step_bytes = step_bytes(context.shared.iter().map(held_bytes).sum(), resident);
        let grows = resident > self.resident_then + self.resident_then / IDLE_SHARE;
        let rests = context.now.moment < self.rests_until && !grows;
        if self.due == Moment::NEVER && self.step_bytes > 0 && !rests {
            (self.began, self.due) = (context.now.moment, context.now.moment);
        }
    }

    /// Does the next step of a round.
    #[cold]
    pub(crate) fn step(&mut self, slots: &mut Slots, context: &Context) {
        let resident = resident_bytes(context);
        let Self { mover, place, database, due, began, step_bytes, rests_until, resident_then } =
            self;
        let (mut work, mut empty) = ((*step_bytes).max(STEP_BYTES), 0);
        while work > 0 && empty < EMPTY_MAX {
            let Some(seat) = slots.seats.get_mut(*place) else {
                allocator::give_back();
                let little = mover.moved < context.counters.tally.bytes() / MOVED_SHARE;
                let rest = REST.max(context.now.moment.since(*began) * REST_ROUNDS);
                *rests_until = context.now.moment + if little { rest } else { PAUSE };
                (*place, *due, *resident_then, mover.moved) = (0, Moment::NEVER, resident, 0);
                return;
            };
            if let Some(next) = seat.table.next_from(*database) {
                let passed =
                    seat.table.change_uncounted(next, |table| mover.pass(table, &mut work));
                *database = next.number() + u8::from(passed);
            } else {
                empty += usize::from(*database == 0);
                (*place, *database) = (*place + 1, 0);
            }
        }
        *due = context.now.moment + STEP;
    }
}

/// How much is to be done at a time where the process takes so many bytes for what it holds:
/// nothing unless many of them are idle.
fn step_bytes(held: u64, resident: u64) -> usize {
    let idle = resident.saturating_sub(PROGRAM_BYTES + held);
    let shares = (idle * IDLE_SHARE).checked_div(held).unwrap_or(0) as usize;
    shares.saturating_mul(STEP_BYTES).min(STEP_BYTES_MAX)
}

/// Bytes of a shard that no moving of entries gives back. Blocks of the log grow by doubling.
fn held_bytes(shared: &Shared) -> u64 {
    shared.bytes.get() + shared.clients_bytes.get() + 2 * shared.journal.backlog_bytes.get()
}

/// Bytes that the process takes, as far as it is known.
fn resident_bytes(context: &Context) -> u64 {
    context.published().pulse().process.resident_bytes.get()
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::{Now, UnixMillis};

    use super::*;
    use crate::shard::testing::{connect, leader};
    use crate::shard::turn::TEND;
    use crate::shard::{Shard, task};

    /// The process takes so many bytes, and 50 ms pass. Returns whether a round is under way.
    fn wait(shard: &mut Shard, resident: u64) -> bool {
        shard.tell_process([1, resident, 0, 0]);
        let Now { moment, wall } = shard.around.context.now;
        shard.set_now(Now { moment: moment + TEND, wall });
        shard.turn();
        shard.maintenance.reclaim.due != Moment::NEVER
    }

    #[test]
    fn a_round_begins_where_much_is_idle_and_ends() {
        let mut shard = leader(Now { moment: Moment(1), wall: UnixMillis(1) });
        let client = connect(&mut shard);
        for number in 0..5000_u32 {
            let words = [&b"SET"[..], &number.to_be_bytes(), &[b'v'; 1000]];
            shard.received(client, &task::command(&words));
            shard.turn();
            shard.sent(client, 5);
        }
        wait(&mut shard, 0);
        assert!(!wait(&mut shard, PROGRAM_BYTES + 5_000_000), "it holds as much");
        shard.around.context.published().journal.backlog_bytes.set(1_000_000);
        assert!(!wait(&mut shard, PROGRAM_BYTES + 7_000_000), "the rest waits for the disk");
        shard.around.context.published().journal.backlog_bytes.set(0);
        assert!(wait(&mut shard, PROGRAM_BYTES + 7_000_000), "a million bytes are idle");
        assert!(shard.deadline() <= shard.around.context.now.moment + STEP);
        let steps = (0..10_000).take_while(|_| wait(&mut shard, PROGRAM_BYTES + 7_000_000)).count();
        assert!((20..2000).contains(&steps), "{steps} steps");
        assert!(!wait(&mut shard, PROGRAM_BYTES + 7_000_000), "the next one begins later");
    }
}
