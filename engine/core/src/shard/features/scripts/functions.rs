//! Dispatches FCALL and FUNCTION. FCALL is routed like a script, but carries only the function's
//! name: the shard that runs it looks it up in its own copy of the libraries.

use piccolo_command::function::{
    self, Change, FUNCTION_NOT_FOUND_ERROR, FunctionCommand, NO_LEASE_ERROR, NoLease,
};
use piccolo_command::script::Caller;
use piccolo_command::script::gauges::ScriptKind;

use super::libraries;
use crate::shard::clients::Clients;
use crate::shard::clients::dispatch::{DispatchResult, Invocation, refuse_and_fail_transaction};
use crate::shard::clients::session::ListenerKind;
use crate::shard::env::ShardEnv;
use crate::shard::features::transactions::multi::{queue, reply_or_queue};
use crate::shard::runtime::task_runner::begin_task;
use crate::shard::slots::Slots;

impl Clients {
    /// Routes an FCALL that cannot take the fast path.
    pub(super) fn route_function_call(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
    ) -> Result<DispatchResult, String> {
        let (name, now) = (call.args.get(1), env.context.now.moment);
        let exists =
            slots.scripts.libraries.lock().current(now).map(|it| it.function(name).is_some());
        let is_queued =
            self.connections.session(call.connection_id).is_some_and(|it| it.transaction.is_some());
        match exists {
            Err(why) => Ok(self.wait_for_library_lease(slots, env, call, why)),
            // A queued function may be loaded before EXEC.
            Ok(false) if !is_queued => Err(FUNCTION_NOT_FOUND_ERROR.into()),
            Ok(_) => {
                function::check_key_count(&call.args)?;
                self.route_as_eval(slots, env, call, name)
            }
        }
    }

    /// FUNCTION. Inside MULTI, a subcommand that reads is answered when it is queued.
    pub(crate) fn dispatch_function_command(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        which: FunctionCommand,
    ) -> DispatchResult {
        if call.command.is_write() {
            return self.change_libraries(slots, env, call, which);
        }
        let running = match which {
            FunctionCommand::Kill => {
                return self.kill_scripts(&env.context, call, ScriptKind::Function);
            }
            FunctionCommand::Stats => {
                env.context.shared.iter().find_map(|it| it.scripts.running_function().clone())
            }
            _ => None,
        };
        let no_lease = slots.scripts.libraries.lock().current(env.context.now.moment).err();
        // The running function may be blocking the shard that grants leases.
        if let Some(why) = no_lease.filter(|_| running.is_none()) {
            return self.wait_for_library_lease(slots, env, call, why);
        }
        let libraries = slots.scripts.libraries.lock();
        let catalog = libraries.last_known();
        reply_or_queue(&mut self.connections, slots, &env.context, call, |reply| {
            function::write_query(which, catalog, running.as_ref(), &call.args, reply);
        })
    }

    /// Queues a change, or starts its task once the client's earlier commands are answered.
    fn change_libraries(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        which: FunctionCommand,
    ) -> DispatchResult {
        let (client, context) = (call.connection_id, &mut env.context);
        let Some(session) = self.connections.session(client) else {
            return DispatchResult::Accepted;
        };
        if session.transaction.is_some() {
            return queue(&mut self.connections, slots, context, call, Vec::new());
        }
        if !session.replies.is_empty() {
            session.pause_until_answered();
            return DispatchResult::MustWait;
        }
        let is_from_cluster_port = session.listener_kind == ListenerKind::Cluster;
        let change = match Change::parse(which, &call.args, is_from_cluster_port) {
            Ok(change) => change,
            Err(text) => return refuse_and_fail_transaction(&mut self.connections, client, &text),
        };
        if which == FunctionCommand::Flush {
            context.users.shared.audit.record("function-flush", session.actor(), b"");
        }
        context.start_using_functions();
        let value_bytes_max = context.memory.value_bytes_max;
        let scripts =
            slots.scripts.for_transaction(Caller::default(), context.hasher, value_bytes_max);
        begin_task(&mut self.connections, context, client, || libraries::change(change, scripts));
        self.connections.add_partial_result_bytes(client, call.resp_bytes.len());
        DispatchResult::Accepted
    }

    /// Pauses a client until the shard has a lease, or refuses its command after too long a wait.
    #[cold]
    fn wait_for_library_lease(
        &mut self,
        slots: &Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        why: NoLease,
    ) -> DispatchResult {
        let (connections, client) = (&mut self.connections, call.connection_id);
        if why == NoLease::TimedOut {
            return refuse_and_fail_transaction(connections, client, NO_LEASE_ERROR);
        }
        if let Some(session) = connections.session(client) {
            // The command is counted when it is parsed again.
            session.running_command = None;
        }
        env.context.start_using_functions();
        let wait = || libraries::await_lease(slots.scripts.libraries.clone());
        begin_task(connections, &mut env.context, client, wait);
        DispatchResult::MustWait
    }
}
