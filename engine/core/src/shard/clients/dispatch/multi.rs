//! Queues commands between MULTI and EXEC.

use piccolo_command::{Place, SessionCommand};
use piccolo_resp::Reply;

use super::moved::command_routing_error;
use super::select::selectable_database;
use super::{DispatchResult, Invocation, deny};
use crate::shard::clients::backpressure::budget::QUEUE_OUT_OF_MEMORY;
use crate::shard::clients::connection::Connections;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::shard::task::{QueuedCommand, TRANSACTION_BYTES_MAX};

/// Maximum bytes of a transaction in a single-slot database. A change of twice this size forces a
/// new snapshot of the slot.
const SINGLE_SLOT_BYTES_MAX: usize = 32 << 20;

/// Queues a command for EXEC, with its `reply` if that is already known. If it cannot be
/// queued, replies with the reason and makes EXEC fail.
pub(super) fn queue(
    connections: &mut Connections,
    slots: &Slots,
    context: &Context,
    call: &Invocation<'_>,
    reply: Vec<u8>,
) -> DispatchResult {
    let Invocation { connection_id, command, ref args, slot, body } = *call;
    if let Some(text) = refusal_to_queue(connections, slots, context, call) {
        return deny(connections, connection_id, &text);
    }
    let Some(session) = connections.session(connection_id) else {
        return DispatchResult::Accepted;
    };
    let database = session.next_database();
    if let Some(queued) = session.transaction.as_mut().filter(|queued| !queued.failed) {
        if matches!(command.place, Place::Session(SessionCommand::Select)) {
            queued.selected_database =
                selectable_database(context, session.listener_kind, args.get(1))
                    .ok()
                    .or(queued.selected_database);
        }
        queued.bytes += body.len() + reply.len();
        queued.commands.push(QueuedCommand { command, slot, body: body.to_vec(), database, reply });
        connections.update_charge(connection_id);
    }
    connections.send_reply(connection_id, |reply| reply.status("QUEUED"));
    DispatchResult::Accepted
}

/// Sends a reply that is known locally: now, or with EXEC inside a transaction.
pub(super) fn reply_or_queue(
    connections: &mut Connections,
    slots: &Slots,
    context: &Context,
    call: &Invocation<'_>,
    write: impl FnOnce(&mut Reply<'_>),
) -> DispatchResult {
    let Some(session) =
        connections.session(call.connection_id).filter(|session| session.transaction.is_some())
    else {
        connections.send_reply(call.connection_id, write);
        return DispatchResult::Accepted;
    };
    let mut reply = Vec::new();
    write(&mut Reply::new(&mut reply, session.resp3));
    queue(connections, slots, context, call, reply)
}

fn refusal_to_queue(
    connections: &mut Connections,
    slots: &Slots,
    context: &Context,
    call: &Invocation<'_>,
) -> Option<String> {
    let Invocation { connection_id, command, ref args, slot, body } = *call;
    let session = connections.session(connection_id)?;
    let (listener_kind, bytes) = (session.listener_kind, session.transaction.as_ref()?.bytes);
    let bytes_max =
        session.next_database().slot().map_or(TRANSACTION_BYTES_MAX, |_| SINGLE_SLOT_BYTES_MAX);
    if bytes + body.len() > bytes_max {
        Some(format!("ERR transaction of more than {} MiB", bytes_max >> 20))
    } else if command.is_refused_in_multi() {
        Some("ERR Command not allowed inside a transaction".to_owned())
    } else if !connections.budget.can_queue(bytes, body.len()) {
        Some(QUEUE_OUT_OF_MEMORY.to_owned())
    } else {
        let refusal =
            slots.predicted_leader_refusal(context, command, slot, args).map(str::to_owned);
        refusal
            .or_else(|| command_routing_error(slots, context, listener_kind, slot, command, args))
    }
}
