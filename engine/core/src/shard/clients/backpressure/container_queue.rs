//! Admits long commands as far as the node's container has memory for them.
//!
//! Each shard's [limit](super::input_limiter) allows one command of any size, and a write takes
//! several times its size on every replica. So the shards queue for such commands, by tickets in
//! their shared state. A command only waits here, and never for long.

use std::time::Duration;

use piccolo_schema::time::Moment;

use crate::shard::context::Context;

/// The commands of all shards together, unless there is only one, take at most the container's
/// memory divided by this.
const ADMITTED_BYTES_DIVISOR: u64 = 32;

/// A write exists as a command, a change and a WAL block, and other nodes' writes arrive meanwhile.
const RESIDENT_BYTES_PER_COMMAND_BYTE: u64 = 6;

/// How long a command waits for the process to shrink, which it may never do.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long an admitted command keeps those of other shards waiting. Its client may be slow.
const ADMITTED_TIME_MAX: Duration = Duration::from_secs(3);

/// How long a command waits for all other shards together. Each may have a slow client, or run a
/// script that keeps it from leaving the queue.
const QUEUE_WAIT_MAX: Duration = MEMORY_WAIT_MAX.saturating_add(ADMITTED_TIME_MAX);

/// A command that is longer than its shard's limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct OversizedCommand {
    /// Identifies it within its shard.
    pub(super) arrival_seq: u64,
    pub(super) bytes: u64,
}

/// A shard's position in the queue.
#[derive(Debug, Default)]
pub(super) struct ContainerQueue(Option<(OversizedCommand, Stage)>);

/// How far a command is, and since when.
#[derive(Clone, Copy, Debug)]
enum Stage {
    BehindOtherShards(Moment),
    AwaitsMemory(Moment),
    Admitted(Moment),
}

impl ContainerQueue {
    /// Whether a command may be read. A new one replaces the shard's last, at the end of the queue.
    pub(super) fn admits(&mut self, context: &Context, command: OversizedCommand) -> bool {
        let known = self.0.filter(|(known, _)| known.arrival_seq == command.arrival_seq);
        if known.is_none() {
            let last = context.shard_states().map(|it| it.memory.long_command_ticket.get()).max();
            context.own_state().memory.long_command_ticket.set(last.unwrap_or(0) + 1);
        }
        let stage = known.map_or(Stage::BehindOtherShards(context.now.moment), |(_, stage)| stage);
        self.0 = Some((command, stage));
        self.advance(context);
        !self.is_waiting()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !matches!(self.0, None | Some((_, Stage::Admitted(_))))
    }

    /// Leaves the queue unless the command with this `arrival_seq` still takes memory.
    pub(super) fn tick(&mut self, context: &Context, takes_memory: impl FnOnce(u64) -> bool) {
        if self.0.take_if(|(command, _)| !takes_memory(command.arrival_seq)).is_some() {
            context.own_state().memory.long_command_bytes.set(0);
        }
        self.advance(context);
    }

    fn advance(&mut self, context: &Context) {
        let Some((OversizedCommand { bytes, .. }, stage)) = &mut self.0 else { return };
        let (now, container) =
            (context.now.moment, context.memory.container_bytes.unwrap_or(u64::MAX));
        if let Stage::BehindOtherShards(since) = *stage {
            let ahead = bytes_ahead(context);
            let fits = ahead == 0 || ahead + *bytes <= container / ADMITTED_BYTES_DIVISOR;
            if fits || now.since(since) >= QUEUE_WAIT_MAX {
                *stage = Stage::AwaitsMemory(now);
            }
        }
        if let Stage::AwaitsMemory(since) = *stage {
            // The process keeps unused pages until a third of the container is left.
            let needed = (*bytes * RESIDENT_BYTES_PER_COMMAND_BYTE).min(container / 3);
            let resident = context.own_shared_counters().info().process.resident_bytes.get();
            if resident + needed <= container || now.since(since) >= MEMORY_WAIT_MAX {
                *stage = Stage::Admitted(now);
            }
        }
        let is_overdue =
            matches!(*stage, Stage::Admitted(at) if now.since(at) >= ADMITTED_TIME_MAX);
        context.own_state().memory.long_command_bytes.set(if is_overdue { 0 } else { *bytes });
    }
}

/// The size of the commands that other shards have queued earlier. Tickets can be equal.
fn bytes_ahead(context: &Context) -> u64 {
    let own = (context.own_state().memory.long_command_ticket.get(), context.index);
    let all = context.shard_states().map(|it| &it.memory).zip(0..);
    let ahead = all.filter(|(memory, index)| (memory.long_command_ticket.get(), *index) < own);
    ahead.map(|(memory, _)| memory.long_command_bytes.get()).sum()
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::context::TICK_INTERVAL;
    use crate::shard::testing::{connect, pair_with, wait};
    use crate::shard::transport::ConnectionId;
    use crate::shard::{DerivedLimits, ProcessStats, Shard};

    const MIB: usize = 1 << 20;

    /// Two shards in a container of 256 MiB.
    fn pair() -> [Shard; 2] {
        pair_with(Now::default(), |config| {
            config.container_bytes = Some(256 << 20);
            config.derived_limits =
                Some(DerivedLimits { client_bytes: 32 * MIB, command_bytes: 4 * MIB });
        })
    }

    /// Sends the start of a command of 8 MB.
    fn start_upload(shard: &mut Shard) -> ConnectionId {
        let client = connect(shard);
        shard.received(client, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$8000000\r\n");
        shard.received(client, &vec![0; 2 * MIB]);
        shard.turn();
        client
    }

    #[test]
    fn shards_take_turns_with_commands_that_are_large_for_their_container() {
        let [mut first, mut second] = pair();
        let (early, late) = (start_upload(&mut first), start_upload(&mut second));
        assert!(first.read_capacity(early) > 0);
        assert_eq!(second.read_capacity(late), 0);
        first.closed(early);
        let next = start_upload(&mut first);
        assert_eq!(first.read_capacity(next), 0, "the other shard has waited longer");
        assert!(second.read_capacity(late) > 0);
        second.closed(late);
        wait(&mut second, 2 * TICK_INTERVAL);
        assert!(first.read_capacity(next) > 0);
    }

    #[test]
    fn a_stalled_client_delays_other_shards_for_a_limited_time() {
        let [mut first, mut second] = pair();
        let (stalled, other) = (start_upload(&mut first), start_upload(&mut second));
        assert!(first.read_capacity(stalled) > 0 && second.read_capacity(other) == 0);
        wait(&mut first, ADMITTED_TIME_MAX + 2 * TICK_INTERVAL);
        assert!(first.read_capacity(stalled) > 0 && second.read_capacity(other) > 0);
    }

    #[test]
    fn a_shard_that_stays_in_the_queue_delays_others_for_a_limited_time() {
        let [mut blocked, mut second] = pair();
        let (early, late) = (start_upload(&mut blocked), start_upload(&mut second));
        assert!(blocked.read_capacity(early) > 0 && second.read_capacity(late) == 0);
        wait(&mut second, ADMITTED_TIME_MAX);
        assert_eq!(second.read_capacity(late), 0);
        wait(&mut second, MEMORY_WAIT_MAX);
        assert!(second.read_capacity(late) > 0);
    }

    #[test]
    fn a_large_command_waits_for_free_memory_but_not_forever() {
        let [mut shard, _] = pair();
        let resident_bytes = 240 << 20;
        shard.set_process_stats(ProcessStats {
            id: 1,
            resident_bytes,
            user_micros: 0,
            system_micros: 0,
        });
        let client = start_upload(&mut shard);
        assert_eq!(shard.read_capacity(client), 0);
        wait(&mut shard, MEMORY_WAIT_MAX);
        assert!(shard.read_capacity(client) > 0);
    }
}
