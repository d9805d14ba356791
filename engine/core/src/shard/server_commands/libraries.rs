//! Starts the EXEC of a transaction that changes the function libraries.

use piccolo_command::function::FunctionCommand;
use piccolo_command::run::execabort_error;
use piccolo_command::script::Caller;
use piccolo_schema::database::Database;

use super::dispatch::ServerCommandCall;
use crate::shard::clients::session::ListenerKind;
use crate::shard::task::QueuedCommand;
use crate::shard::task::libraries::LibraryTransaction;

/// A change takes effect when leases end, which cannot be atomic with a commit of keys.
const MIXED_ERROR: &str = "a change of function libraries cannot be combined with FCALL, WATCH, \
    PUBLISH or commands on keys. Send the FUNCTION commands separately.";

impl ServerCommandCall<'_> {
    /// Starts the task for a queue of `bytes` bytes, or refuses the whole transaction.
    #[cold]
    pub(super) fn exec_library_changes(
        &mut self,
        mut queue: Vec<QueuedCommand>,
        has_watched_keys: bool,
        database_to_select: Option<Database>,
        bytes: usize,
    ) -> bool {
        let Some(session) = self.session() else { return true };
        let (resp3, listener_kind) = (session.resp3, session.listener_kind);
        for (at, reply) in self.replies_to_slotless_commands(&queue, resp3, listener_kind, true) {
            queue[at].precomputed_reply = reply;
        }
        let is_allowed = |it: &QueuedCommand| {
            it.command.function().is_some()
                || !it.precomputed_reply.is_empty() && !it.command.calls_function()
        };
        if has_watched_keys || !queue.iter().all(is_allowed) {
            return self.refuse_exec(&execabort_error(MIXED_ERROR));
        }
        if queue.iter().any(|it| it.command.function() == Some(FunctionCommand::Flush)) {
            self.audit("function-flush", b"");
        }
        let context = &mut self.env.context;
        context.start_using_functions();
        let (hasher, value_bytes_max) = (context.hasher, context.memory.value_bytes_max);
        let transaction = LibraryTransaction {
            queue,
            scripts: self.slots.scripts.for_transaction(Caller::default(), hasher, value_bytes_max),
            is_from_cluster_port: listener_kind == ListenerKind::Cluster,
            resp3,
            reply_bytes_max: self.clients.connections.budget.bytes_max(),
        };
        let is_begun = self.begin_task(|| transaction.into_task(database_to_select));
        self.clients.connections.add_partial_result_bytes(self.connection_id, bytes);
        is_begun
    }
}
