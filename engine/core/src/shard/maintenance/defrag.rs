//! Active defragmentation, which returns the memory between entries to the operating system.
//!
//! While the process uses much more memory than its data, each shard scans its tables and moves
//! entries out of sparsely used pages. It does a little every millisecond, so that clients do not
//! notice.

use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_store::{Defragmenter, allocator};

use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;
use crate::stats::counters::SharedCounters;

/// The memory that a process needs besides its data: code, buffers and stacks.
const PROCESS_OVERHEAD_BYTES: u64 = 32 << 20;

/// Fragmentation up to the data size divided by this is tolerated.
const FRAGMENTATION_DIVISOR: u64 = 10;

/// The work of one step, in bytes moved: about 100 us.
const STEP_BYTES: usize = 128 << 10;

/// The work of one step if the process uses about twice its data size or more, and so risks an OOM
/// kill.
const STEP_BYTES_MAX: usize = 8 * STEP_BYTES;

/// Time between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(1);

/// Skipping this many empty tables takes as long as moving [`STEP_BYTES`].
const EMPTY_TABLES_PER_STEP_MAX: usize = 512;

/// A round has moved little if it moved less than the data size divided by this.
const LOW_YIELD_ROUND_DIVISOR: usize = 64;

/// The pause after a round that moved little, since the unused memory is elsewhere. It ends early
/// if the process grows.
const PAUSE_AFTER_LOW_YIELD_ROUND: Duration = Duration::from_secs(30);

/// That pause is at least this multiple of the round's duration, so that repeated scans of many
/// entries do not occupy a CPU.
const PAUSE_TO_ROUND_TIME_RATIO_MIN: u32 = 10;

/// The pause after any other round, so that the freed memory is returned first.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// The pause after a replica was dropped. Every slot has entries in the same pages, so a round in
/// the middle of rebalancing would fill pages that soon become sparse again.
const PAUSE_AFTER_DROPPED_REPLICA: Duration = Duration::from_secs(3);

/// The progress of a shard's defragmentation.
#[derive(Debug, Default)]
pub(crate) struct Defrag {
    defragmenter: Defragmenter,
    /// The index of the slot that is being defragmented.
    slot_index: usize,
    /// The lowest database in that slot that is not finished.
    database: u8,
    /// When the next step is due; never if no round is in progress.
    pub(crate) next_step_at: Moment,
    round_began_at: Moment,
    /// The work of each step, in bytes.
    step_bytes: usize,
    /// No round starts before this time, unless the process grows.
    paused_until: Moment,
    /// The resident size of the process when the last pause began.
    last_resident_bytes: u64,
    /// The shard's active and inactive replicas at the last check.
    replica_count: u64,
}

impl Defrag {
    /// Creates the state with no round in progress.
    pub(crate) fn new() -> Self {
        Self { next_step_at: Moment::NEVER, ..Self::default() }
    }

    /// Sets the work per step from the current fragmentation. Starts a round over all tables if
    /// that may return memory, unless one is running or paused.
    #[cold]
    pub(crate) fn start_if_fragmented(&mut self, context: &Context) {
        let resident = resident_bytes(context);
        self.step_bytes = step_bytes(context.shared.iter().map(in_use_bytes).sum(), resident);
        let replica_count = context.report.replicas + context.report.inactive_replicas;
        if replica_count < std::mem::replace(&mut self.replica_count, replica_count) {
            if self.paused_until <= context.now.moment {
                self.last_resident_bytes = resident;
            }
            self.paused_until = context.now.moment + PAUSE_AFTER_DROPPED_REPLICA;
        }
        let grows =
            resident > self.last_resident_bytes + self.last_resident_bytes / FRAGMENTATION_DIVISOR;
        let is_paused = context.now.moment < self.paused_until && !grows;
        if self.next_step_at == Moment::NEVER && self.step_bytes > 0 && !is_paused {
            (self.round_began_at, self.next_step_at) = (context.now.moment, context.now.moment);
        }
    }

    /// Moves the next entries of a round. After the last slot, returns free memory to the OS and
    /// sets the pause before the next round.
    #[cold]
    pub(crate) fn step(&mut self, slots: &mut Replicas, context: &Context) {
        let (mut work, mut empty) = (self.step_bytes.max(STEP_BYTES), 0);
        while work > 0 && empty < EMPTY_TABLES_PER_STEP_MAX {
            let Some(local_slot) = slots.local_slots.get_mut(self.slot_index) else {
                return self.end_round(context);
            };
            if let Some(next) = local_slot.table.first_database_from(self.database) {
                let passed = local_slot.table.modify_without_totals(next, |table| {
                    self.defragmenter.advance(table, &mut work)
                });
                self.database = next.number() + u8::from(passed);
            } else {
                empty += usize::from(self.database == 0);
                (self.slot_index, self.database) = (self.slot_index + 1, 0);
            }
        }
        self.next_step_at = context.now.moment + STEP_INTERVAL;
    }

    /// Returns the freed memory to the system, and pauses: for long if the round has moved little.
    fn end_round(&mut self, context: &Context) {
        allocator::release_free_memory();
        let (now, held) = (context.now.moment, context.counters.entry_and_byte_totals.bytes());
        let moved_little =
            std::mem::take(&mut self.defragmenter.moved) < held / LOW_YIELD_ROUND_DIVISOR;
        let long_pause = PAUSE_AFTER_LOW_YIELD_ROUND
            .max(now.since(self.round_began_at) * PAUSE_TO_ROUND_TIME_RATIO_MIN);
        self.paused_until = now + if moved_little { long_pause } else { SHORT_PAUSE };
        (self.slot_index, self.next_step_at) = (0, Moment::NEVER);
        self.last_resident_bytes = resident_bytes(context);
    }
}

/// The bytes that each step moves, for `held` bytes of data in a process of `resident` bytes. It
/// is zero unless much of the memory is unused.
fn step_bytes(held: u64, resident: u64) -> usize {
    let unused = resident.saturating_sub(PROCESS_OVERHEAD_BYTES + held);
    let shares = (unused * FRAGMENTATION_DIVISOR).checked_div(held).unwrap_or(0) as usize;
    shares.saturating_mul(STEP_BYTES).min(STEP_BYTES_MAX)
}

/// A shard's bytes that defragmentation cannot return. WAL blocks count twice, because their
/// buffers grow by doubling.
fn in_use_bytes(shared: &SharedCounters) -> u64 {
    shared.bytes.get()
        + shared.state.memory.inactive_bytes.get()
        + shared.clients_bytes.get()
        + 2 * shared.wal.recent_peak_unsynced_bytes.get()
}

/// The last reported resident size of the process.
fn resident_bytes(context: &Context) -> u64 {
    context.own_shared_counters().info().process.resident_bytes.get()
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::{Now, UnixMillis};

    use super::*;
    use crate::shard::context::TICK_INTERVAL;
    use crate::shard::testing::{connect, leader};
    use crate::shard::{ProcessStats, Shard, protocol};

    /// Reports this resident size and advances 50 ms. Returns whether a round is in progress.
    fn wait(shard: &mut Shard, resident: u64) -> bool {
        shard.set_process_stats(ProcessStats {
            resident_bytes: resident,
            ..ProcessStats::default()
        });
        let Now { moment, wall } = shard.env.context.now;
        shard.set_now(Now { moment: moment + TICK_INTERVAL, wall });
        shard.turn();
        shard.maintenance.defrag.next_step_at != Moment::NEVER
    }

    #[test]
    fn no_round_starts_while_replicas_are_dropped_unless_the_process_grows() {
        for growth in [0, PROCESS_OVERHEAD_BYTES] {
            let mut shard = leader(Now::default());
            let (mut defrag, context) = (Defrag::new(), &mut shard.env.context);
            context.own_shared_counters().bytes.set(1 << 20);
            let mut starts = |replicas, resident| {
                context.now.moment = context.now.moment + 2 * SHORT_PAUSE;
                context.report.replicas = replicas;
                context.own_shared_counters().info().process.resident_bytes.set(resident);
                defrag.start_if_fragmented(context);
                defrag.next_step_at != Moment::NEVER
            };
            let resident = 2 * PROCESS_OVERHEAD_BYTES;
            assert!(!starts(9, 0) && !starts(8, resident) && !starts(7, resident));
            assert_eq!(starts(7, resident + growth), growth > 0);
            assert!(starts(7, resident));
        }
    }

    #[test]
    fn a_round_starts_when_memory_is_fragmented_and_ends() {
        let mut shard = leader(Now { moment: Moment(1), wall: UnixMillis(1) });
        let client = connect(&mut shard);
        for number in 0..5000_u32 {
            let words = [&b"SET"[..], &number.to_be_bytes(), &[b'v'; 1000]];
            shard.received(client, &protocol::encode_command(&words));
            shard.turn();
            shard.sent(client, 5);
        }
        wait(&mut shard, 0);
        assert!(!wait(&mut shard, PROCESS_OVERHEAD_BYTES + 5_000_000), "it holds as much");
        shard.env.context.own_shared_counters().wal.recent_peak_unsynced_bytes.set(1_000_000);
        assert!(
            !wait(&mut shard, PROCESS_OVERHEAD_BYTES + 7_000_000),
            "the rest waits for the disk"
        );
        shard.env.context.own_shared_counters().wal.recent_peak_unsynced_bytes.set(0);
        assert!(wait(&mut shard, PROCESS_OVERHEAD_BYTES + 7_000_000), "a million bytes are unused");
        assert!(shard.deadline() <= shard.env.context.now.moment + STEP_INTERVAL);
        let steps = (0..10_000)
            .take_while(|_| wait(&mut shard, PROCESS_OVERHEAD_BYTES + 7_000_000))
            .count();
        assert!((20..2000).contains(&steps), "{steps} steps");
        assert!(!wait(&mut shard, PROCESS_OVERHEAD_BYTES + 7_000_000), "the next one begins later");
    }
}
