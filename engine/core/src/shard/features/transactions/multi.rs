//! Queues commands between MULTI and EXEC.

use piccolo_command::{Executor, SessionCommand};

use super::queue::{QueuedCommand, TRANSACTION_BYTES_MAX};
use crate::shard::clients::Clients;
use crate::shard::clients::backpressure::budget::MULTI_QUEUE_OOM_ERROR;
use crate::shard::clients::connection::Connections;
use crate::shard::clients::dispatch::moved::command_routing_error;
use crate::shard::clients::dispatch::select::selectable_database;
use crate::shard::clients::dispatch::{DispatchResult, Invocation};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::stats::client_limits::ClientLimit;

/// Maximum bytes of a transaction in a single-slot database. A change of twice this size forces a
/// new snapshot of the slot.
const SINGLE_SLOT_DB_MULTI_BYTES_MAX: usize = 32 << 20;

impl Clients {
    /// Queues a command for EXEC, with `precomputed_reply` if that is known, and replies QUEUED. If
    /// it cannot be queued, replies with the reason and makes EXEC fail.
    pub(crate) fn queue(
        &mut self,
        slots: &Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        precomputed_reply: Vec<u8>,
    ) -> DispatchResult {
        let (connections, context) = (&mut self.connections, &env.context);
        let Invocation { connection_id, command, ref args, resp_bytes, .. } = *call;
        if let Some(text) = refusal_to_queue(connections, slots, context, call) {
            return connections.refuse(connection_id, &text);
        }
        let Some(session) = connections.session(connection_id) else {
            return DispatchResult::Accepted;
        };
        let database = session.database_for_next_command();
        if let Some(queued) =
            session.transaction.as_mut().filter(|queued| !queued.has_queueing_error)
        {
            if matches!(command.executor, Executor::Session(SessionCommand::Select)) {
                queued.selected_database =
                    selectable_database(context, session.listener_kind, args.get(1))
                        .ok()
                        .or(queued.selected_database);
            }
            queued.queued_bytes += resp_bytes.len() + precomputed_reply.len();
            queued.commands.push(QueuedCommand { precomputed_reply, ..call.to_queued(database) });
            connections.update_charge(connection_id);
        }
        env.context.counters.calls.note_queued(command.number);
        connections.send_reply(connection_id, |reply| reply.status("QUEUED"));
        DispatchResult::Accepted
    }
}

/// The error if a command cannot be queued: the transaction is too large or over the budget, MULTI
/// forbids the command, its leader would refuse it, or it gets MOVED or CROSSSLOT.
fn refusal_to_queue(
    connections: &mut Connections,
    slots: &Slots,
    context: &Context,
    call: &Invocation<'_>,
) -> Option<String> {
    let Invocation { connection_id, command, ref args, slot, resp_bytes, .. } = *call;
    let session = connections.session(connection_id)?;
    let (listener_kind, bytes) =
        (session.listener_kind, session.transaction.as_ref()?.queued_bytes);
    let bytes_max = context
        .locator
        .database_slot(session.database_for_next_command())
        .map_or(TRANSACTION_BYTES_MAX, |_| SINGLE_SLOT_DB_MULTI_BYTES_MAX);
    if bytes + resp_bytes.len() > bytes_max {
        Some(format!("ERR transaction of more than {} MiB", bytes_max >> 20))
    } else if command.is_refused_in_multi() {
        Some("ERR Command not allowed inside a transaction".to_owned())
    } else if !connections.budget.can_queue_in_transaction(bytes, resp_bytes.len()) {
        connections.report_limit(context, connection_id, ClientLimit::Transactions);
        Some(MULTI_QUEUE_OOM_ERROR.to_owned())
    } else {
        let refusal =
            slots.predicted_leader_refusal(context, command, slot, args).map(str::to_owned);
        refusal.or_else(|| command_routing_error(slots, context, listener_kind, command, args))
    }
}
