//! Sends the takes and WAIT requests of a blocking command.

use piccolo_command::Command;
use piccolo_command::blocking::Blocking;
use piccolo_command::blocking::take::Take;
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use smallvec::SmallVec;

use super::waiter::{OpenTake, WaitState, Waiter};
use crate::shard::features::messaging::owner::Purpose;
use crate::shard::features::transactions::dispatch as transactions;
use crate::shard::features::transactions::queue::QueuedCommand;
use crate::shard::protocol::direct::Direct;
use crate::shard::protocol::encode_command;
use crate::shard::protocol::fields::TakeMode;
use crate::shard::protocol::internal::Internal;
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::io::MessagingIo;

/// Executes a take at once if its slot allows the fast path. Its answer then cannot be lost, so it
/// needs no receipt.
pub(super) fn take_on_fast_path(
    io: &mut MessagingIo<'_>,
    slot: Slot,
    database: Database,
    (command, args, blocking, resp3): (&'static Command, Args<'_>, &Blocking, bool),
    wait: u64,
) -> Option<Vec<u8>> {
    let context = &io.env.context;
    if command.needs_memory() && context.is_full() {
        return None;
    }
    let slot_index =
        io.slots.slot_index_if_fast_path(context, slot, database, command.is_write())?;
    let wait = (wait != 0).then_some((context.me, context.index, wait));
    let take =
        Take { command, args, blocking, resp3, receipt: None, oom_error: None, yields: false };
    Some(io.slots.run_take(io.env, slot_index, database, &take, wait).0)
}

/// Starts one attempt of a BLMOVE as a transaction across slots.
pub(super) fn spawn_move(io: &mut MessagingIo<'_>, index: usize, waiter: &Waiter) {
    let Waiter { command, database, client: Some(client), .. } = *waiter else { return };
    let encoded_resp = encode_command(&waiter.args.args().iter().collect::<Vec<_>>());
    let queued = QueuedCommand {
        command,
        slot: None,
        encoded_resp,
        database,
        precomputed_reply: Vec::new(),
    };
    let coordinator =
        transactions::coordinator(io.connections, io.slots, &io.env.context, client.connection_id);
    let owner = Purpose::Move.of(index as u64);
    io.connections.task_queue.spawn(coordinator.run_command(queued), Some(owner));
}

/// Sends the waiter's open take to the leader.
pub(super) fn forward_take(io: &mut MessagingIo<'_>, index: usize, waiter: &Waiter) {
    let Some(OpenTake { run, number, is_repeat, wait, .. }) = waiter.take else { return };
    let receipt = &waiter.receipt(index).key(io);
    let mode = match waiter.client {
        None => TakeMode::Fence,
        Some(_) if is_repeat => TakeMode::Repeat,
        Some(_) => TakeMode::First,
    };
    let request = waiter.with_args_of_run(run, |args, _| {
        let command = args.iter().collect();
        let take = if waiter.command.is_write() {
            Internal::Take { receipt, number, mode, wait, command }
        } else {
            Internal::Read { receipt, number, mode, wait, command }
        };
        take.to(waiter.runs[run].slot, waiter.database)
    });
    io.forward(Purpose::Take.of(index as u64), request, waiter.resp3);
}

/// Sends a WAIT for each run that has none. It says how long the client has waited, so that the
/// client keeps its place in the queue at a new leader.
pub(super) fn send_waits(io: &mut MessagingIo<'_>, index: usize, waiter: &mut Waiter) {
    let (args, blocking) = (waiter.args.args(), &waiter.blocking);
    let Blocking { awaited, count, .. } = *blocking;
    let waited_micros = io.now().since(waiter.started_at).as_micros() as u64;
    let runs = waiter.runs.iter_mut().zip(0_u64..);
    for (run, number) in runs.filter(|(run, _)| run.wait == WaitState::NotSent) {
        let operands: SmallVec<[_; 2]> =
            run.keys.clone().map(|key| blocking.operand(&args, key)).collect();
        let keys = run.keys.clone().zip(&operands).map(|(key, it)| (args.get(key), &it[..]));
        let body = Direct::Wait { waited_micros, awaited, count, keys: keys.collect() }.encode();
        let (owner, to) = (number << 32 | index as u64, Target::Leader(run.slot, waiter.database));
        run.wait = WaitState::Sent(io.send(Purpose::Wait.of(owner), to, &body));
    }
}
