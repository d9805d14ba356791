//! Dispatches each command that cannot take the fast path to its executor.

use std::ops::ControlFlow;

use piccolo_command::acl::ignores_type;
use piccolo_command::spec::Flags;
use piccolo_command::{Executor, SessionCommand, Sweep};

use crate::shard::clients::Clients;
use crate::shard::clients::dispatch::{Admitted, DispatchResult, Invocation};
use crate::shard::env::ShardEnv;
use crate::shard::features::scripts::dispatch::ScriptDispatch;
use crate::shard::features::transactions::pipeline;
use crate::shard::features::transactions::plan::joins_pipeline;
use crate::shard::server_commands::ServerCommands;
use crate::shard::server_commands::dispatch::ServerCommandCall;
use crate::shard::slots::Slots;

/// Admits a command, and then queues it for EXEC or hands it to its executor.
pub(super) fn dispatch(
    server_commands: &mut ServerCommands,
    clients: &mut Clients,
    slots: &mut Slots,
    env: &mut ShardEnv,
    call: &Invocation<'_>,
) -> DispatchResult {
    use Executor as E;
    let Admitted { slot, listener_kind, database, is_queued } =
        match clients.admit(slots, env, call) {
            ControlFlow::Continue(admitted) => admitted,
            ControlFlow::Break(result) => return result,
        };
    let call = &Invocation { slot, ..*call };
    let Invocation { connection_id, command, ref args, resp_bytes, .. } = *call;
    let mut server = ServerCommandCall { connection_id, server_commands, clients, slots, env };
    let accepted_if = DispatchResult::accepted_if;
    match command.executor {
        _ if is_queued && command.is_refused_in_multi() => {
            clients.queue(slots, env, call, Vec::new())
        }
        // These queue themselves, since some are answered when they are queued.
        E::Script(given) => clients.dispatch_script(slots, env, call, given),
        E::ScriptCache(which) => ScriptDispatch { clients, slots, env, call }.script_command(which),
        E::ScriptShow => ScriptDispatch { clients, slots, env, call }.show_script(),
        E::Function(which) => ScriptDispatch { clients, slots, env, call }.function_command(which),
        _ if is_queued => clients.queue(slots, env, call, Vec::new()),
        E::Messaging(which) => {
            let (messaging, mut io) = clients.messaging_with_io(slots, env);
            messaging.run_command(&mut io, call, which)
        }
        E::Session(SessionCommand::Exec)
            if joins_pipeline(&server.clients.connections, server.slots, server.env, call) =>
        {
            pipeline::add_transaction(&mut clients.io(slots, env), call);
            DispatchResult::Accepted
        }
        E::Session(which) => accepted_if(server.answer(which, args, resp_bytes.len())),
        E::Container(_) => {
            accepted_if(server.answer(SessionCommand::Command, args, resp_bytes.len()))
        }
        E::Server(which) => accepted_if(server.server(which, args)),
        E::Acl(which) => accepted_if(server.acl(which, args)),
        E::Sentinel(which) => {
            server.sentinel(which, args);
            DispatchResult::Accepted
        }
        E::Sweep(Sweep::FlushAll | Sweep::FlushDb) => {
            clients.route_flush(slots, env, call, listener_kind, database)
        }
        // The remaining commands run at the leaders of their slots.
        _ if command.flags.contains(Flags::BLOCKING) => {
            clients.route_blocking(slots, env, call, listener_kind, database)
        }
        _ if ignores_type(command) => {
            clients.route_restricted(slots, env, call, listener_kind, database)
        }
        _ => clients.route(slots, env, call, listener_kind, database),
    }
}
