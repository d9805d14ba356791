//! The fast path of GET, SET and other commands on one slot.
//!
//! The command executes at once and writes its reply straight into the outbox, without a request
//! or a pending reply. [`slots::fast_path`](crate::shard::slots::fast_path) decides whether the
//! slot allows it. Any other command is [dispatched](super::dispatch).

use piccolo_command::Place;
use piccolo_command::number::CommandNumber;
use piccolo_resp::{Args, Span};

use super::batch::ParsedCommand;
use super::connection::{Connection, Connections};
use super::users::checks;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::slots::fast_path::{FastPathCommand, Siblings, run_at_sibling};
use crate::shard::transport::ConnectionId;

/// Executes commands as long as each can take the fast path, in this shard or in an idle
/// sibling. Returns how many were executed.
#[inline]
pub(crate) fn run_fast_path(
    connections: &mut Connections,
    slots: &mut Slots,
    env: &mut ShardEnv,
    connection_id: ConnectionId,
    items: &[ParsedCommand],
    spans: &[Span],
    siblings: &mut dyn Siblings,
) -> usize {
    let Some(connection) = connections.get_mut(connection_id) else { return items.len() };
    let Connection { inbox, outbox, session, turn_output_limit, .. } = connection;
    if !session.allows_fast_path() {
        return 0;
    }
    let (unread, mut last) = (inbox.unread(), None);
    let (ShardEnv { context, shared_command_buffers, .. }, mut done) = (env, 0);
    for item in items {
        let (Some(key_location), Ok(command)) = (item.key_location, &item.command) else {
            break;
        };
        if outbox.is_longer_than_or_full(*turn_output_limit)
            || matches!(command.place, Place::Script(_))
        {
            break;
        }
        let spans = item.spans_of(spans);
        if context.users.has_restrictions
            && !(context.users.is_confirmed && checks::allows(session, command, unread, spans))
        {
            break;
        }
        let args =
            Args::new(unread, spans).with_hash(u16::from(command.keys.first), key_location.hash);
        let call = FastPathCommand {
            command,
            args,
            slot: key_location.slot,
            database: session.database,
            shared_command_buffers,
        };
        let start = outbox.bytes.len();
        let mut reply = outbox.reply_writer(session.resp3);
        let is_executed = if let Some(slot_index) = key_location.slot_index {
            slots.run_fast_path(context, slot_index as usize, context.now, &call, &mut reply)
        } else {
            let sibling = slots.partition.sibling_shard_of(key_location.slot);
            sibling.is_some_and(|at| run_at_sibling(siblings, at, context, &call, &mut reply))
        };
        if !is_executed {
            break;
        }
        match outbox.bytes.get(start) {
            Some(b'-') => {
                count_error(context, command.number, &outbox.bytes[start..]);
            }
            _ => context.counters.calls.count_ok(command.number),
        }
        (done, last) = (done + 1, Some(*command));
    }
    if let Some(command) = last {
        context.counters.commands += done as u64;
        session.info.last_command = command.name;
        session.info.last_active_at = context.now.moment;
        session.grow_read_ahead();
    }
    done
}

#[cold]
fn count_error(context: &mut Context, command: CommandNumber, reply: &[u8]) {
    let result = context.own_shared_counters().info().errors.record_reply(reply);
    context.counters.calls.count(command, result);
}
