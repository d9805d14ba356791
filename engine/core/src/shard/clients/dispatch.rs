//! Admits the commands that cannot take the fast path, and sends them to the MULTI queue, one slot
//! or several slots. `shard/turn/dispatch.rs` chooses among these by the command's executor.

pub(crate) mod moved;
pub(crate) mod select;

use std::ops::ControlFlow;

use piccolo_command::databases::CROSS_SLOT_ERROR;
use piccolo_command::number::OTHER;
use piccolo_command::spec::Flags;
use piccolo_command::{Command, Executor, Merge, Pipelining, Sweep};
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::features::SUPPORTED;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;

use super::Clients;
use super::batch::{ParsedCommand, Rejection};
use super::connection::{Connection, Connections};
use super::draining::only_replies;
use super::monitors::Shown;
use super::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::keyspace::cross_slot::pop_task;
use crate::shard::features::keyspace::slot_query::list_keys;
use crate::shard::features::keyspace::sweep;
use crate::shard::features::keyspace::sweep::dispatch::{sweep_settings, swept_slots};
use crate::shard::features::transactions::command_plan::{CommandPlan, TaskPlan, plan_command};
use crate::shard::features::transactions::dispatch as transactions;
use crate::shard::features::transactions::queue::{QueuedCommand, Transaction};
use crate::shard::features::users::checks::{Obstacle, check_command, restricted_command};
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::{SlotRequest, with_args};
use crate::shard::runtime::task_runner::begin_task;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;
use crate::stats::calls::CallResult;
use moved::command_routing_error;

/// A command that cannot take the fast path.
#[derive(Clone, Copy)]
pub(crate) struct Invocation<'a> {
    pub(crate) connection_id: ConnectionId,
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    /// The slot of all its keys, if they are known to share one.
    pub(crate) slot: Option<Slot>,
    /// How it is pipelined, if that is known already.
    pub(crate) pipelining: Option<Pipelining>,
    /// The whole command in RESP.
    pub(crate) resp_bytes: &'a [u8],
    /// The input of the same client that is buffered behind this command.
    pub(crate) following_input: &'a [u8],
}

/// The circumstances of a command that has passed [`Clients::admit`].
pub(crate) struct Admitted {
    /// The single slot that answers it in `database`, if there is one.
    pub(crate) slot: Option<Slot>,
    pub(crate) listener_kind: ListenerKind,
    pub(crate) database: Database,
    /// It belongs to an open transaction.
    pub(crate) is_queued: bool,
}

/// The result of dispatching a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DispatchResult {
    /// It is answered, or has a position in the reply order.
    Accepted,
    /// It must wait for earlier commands, and is parsed again later.
    MustWait,
    /// It has keys in several slots, each of which executes its own part.
    Split(Merge),
}

impl DispatchResult {
    /// `Accepted` if the command was taken, or else `MustWait`.
    pub(crate) fn accepted_if(is_taken: bool) -> Self {
        if is_taken { Self::Accepted } else { Self::MustWait }
    }
}

impl Invocation<'_> {
    /// The single slot that answers the command in `database`, if there is one.
    fn slot_in(&self, locator: &Locator, database: Database, port: ListenerKind) -> Option<Slot> {
        match self.command.executor {
            Executor::Slot(_) | Executor::Split(..) | Executor::Across(_) => self
                .slot_of(locator, self.command.keys(&self.args), database)
                .or_else(|| self.command.swap_slot(locator, database, &self.args)),
            // On the cluster port, a sweep covers only the slots of this node.
            Executor::Sweep(sweep) if sweep != Sweep::FlushAll && port != ListenerKind::Cluster => {
                locator.database_slot(database)
            }
            _ => None,
        }
    }

    /// The slot that the keys at these indices share.
    pub(crate) fn slot_of(
        &self,
        locator: &Locator,
        keys: impl Iterator<Item = usize>,
        database: Database,
    ) -> Option<Slot> {
        super::batch::slot_of_all(locator, keys, database, &self.args).map(|(slot, _)| slot)
    }

    /// A copy that runs later, in `database`.
    pub(crate) fn to_queued(self, database: Database) -> QueuedCommand {
        let (Self { command, slot, .. }, encoded_resp) = (self, self.resp_bytes.to_vec());
        QueuedCommand { command, slot, encoded_resp, database, precomputed_reply: Vec::new() }
    }
}

impl Clients {
    /// Starts a command that cannot take the fast path. Continues with the command and its inbox,
    /// which is taken out until [`Self::end_command`]. Breaks with true if the command is rejected,
    /// and with false if it must wait.
    pub(crate) fn begin_command(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        item: &ParsedCommand,
    ) -> ControlFlow<bool, (&'static Command, Inbox)> {
        let Some(Connection { inbox, outbox, session, eof_received, .. }) =
            self.connections.get_mut(connection_id)
        else {
            return ControlFlow::Break(true);
        };
        if outbox.is_full() {
            // The command is parsed again once the client has read some replies.
            return ControlFlow::Break(false);
        }
        session.info.last_active_at = context.now.moment;
        session.read_ahead_commands = session.read_ahead_commands.saturating_mul(2);
        match &item.command {
            Ok(command)
                if *eof_received
                    && self.draining.contains(&connection_id)
                    && session.transaction.is_none()
                    && only_replies(command) =>
            {
                ControlFlow::Break(true)
            }
            Ok(command) => {
                session.info.last_command = command.name;
                (session.running_command, session.last_result) =
                    (Some(command.number), CallResult::Ok);
                ControlFlow::Continue((command, std::mem::take(inbox)))
            }
            Err(rejection) => {
                self.reject(context, connection_id, rejection);
                ControlFlow::Break(true)
            }
        }
    }

    /// Replies with the rejection's error, counts it, and fails an open transaction. A protocol
    /// error also closes the connection; a blank line is ignored.
    fn reject(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        rejection: &Rejection,
    ) {
        let session = self.connections.session(connection_id);
        let Some(session) = session.filter(|_| !matches!(rejection, Rejection::Blank)) else {
            return;
        };
        if let Rejection::Command(error) = rejection {
            context.users.shared.audit.refused.count(error, session.authenticated);
        }
        let text = session.reject_malformed_command(rejection);
        self.connections.send_error(connection_id, &text);
        context.counters.calls.count(OTHER, CallResult::Error);
        if let Some(session) = self.connections.session(connection_id) {
            session.advance_reply_skip();
        }
        if matches!(rejection, Rejection::Protocol { .. }) {
            self.connections.close_after_replies(connection_id);
        }
    }

    /// Puts the inbox back. Counts a command that was `taken`; its result is counted later if the
    /// answer is still pending.
    pub(crate) fn end_command(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        inbox: Inbox,
        taken: bool,
    ) {
        context.counters.commands += u64::from(taken);
        let Some(connection) = self.connections.get_mut(connection_id) else { return };
        connection.inbox = inbox;
        if taken {
            if let Some(number) = connection.session.running_command.take() {
                context.counters.calls.count(number, connection.session.last_result);
            }
            connection.session.advance_reply_skip();
            connection.session.end_client_caching();
        } else if connection.session.shown == Shown::Yes {
            connection.session.shown = Shown::AndWaiting;
        }
    }

    /// Checks permissions, WAL replay, backpressure and the members' features. Breaks if the
    /// command does not run now. A refusal is answered here, and counts as `Accepted`.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
    ) -> ControlFlow<DispatchResult, Admitted> {
        use ControlFlow::{Break, Continue};
        let Invocation { connection_id, command, .. } = *call;
        let Connection { outbox, session, .. } = match self.connections.get_mut(connection_id) {
            Some(connection)
                if connection.session.is_unrestricted()
                    && connection.session.failure.is_none()
                    && env.context.skips_checks =>
            {
                connection
            }
            _ => match (
                self.check_and_show(slots, env, call),
                self.connections.get_mut(connection_id),
            ) {
                (None, Some(connection)) => connection,
                (result, _) => return Break(result.unwrap_or(DispatchResult::Accepted)),
            },
        };
        if env.context.is_loading_from_disk() && !command.flags.contains(Flags::LOADING) {
            let error = "LOADING this node is replaying its WAL or looking for its cluster";
            return Break(self.connections.refuse(connection_id, error));
        }
        if !session.admit_or_pause(outbox.unsent_bytes(), self.forwarder.is_full()) {
            return Break(DispatchResult::MustWait);
        }
        let (listener_kind, database) =
            (session.listener_kind, session.database_for_next_command());
        let is_queued = session.queues(command);
        if session.batch.as_ref().is_some_and(|batch| !batch.admits(call, is_queued)) {
            session.pause_until_answered();
            return Break(DispatchResult::MustWait);
        }
        if command.needs_upgrade(env.context.members.lacking(SUPPORTED)) {
            let error = ClusterError::MemberLacksFeature.to_string();
            return Break(self.connections.refuse(connection_id, &error));
        }
        let slot = call
            .slot
            .filter(|_| database == session.database)
            .or_else(|| call.slot_in(&env.context.locator, database, listener_kind));
        if session.pushes.is_some() {
            let (messaging, mut io) = self.messaging_with_io(slots, env);
            if let Some(result) = messaging.before_command(&mut io, &Invocation { slot, ..*call }) {
                return Break(result);
            }
        }
        Continue(Admitted { slot, listener_kind, database, is_queued })
    }

    /// Checks the lease on the users, the permissions and earlier failures, and shows the command
    /// to MONITOR. Returns a result if the command does not run now.
    #[inline(never)]
    fn check_and_show(
        &mut self,
        slots: &Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
    ) -> Option<DispatchResult> {
        let session = self.connections.session(call.connection_id)?;
        match check_command(&env.context, session, call) {
            Ok(()) => {
                if session.failure.is_some()
                    && let Some(error) =
                        session.refuse_after_failure(&env.context, &slots.scripts, call)
                {
                    session.shown = Shown::No;
                    self.connections.send_reply(call.connection_id, |reply| reply.raw(&error));
                    return Some(DispatchResult::Accepted);
                }
                if env.context.is_monitored {
                    self.show_to_monitors(slots, env, call);
                }
                None
            }
            Err(Obstacle::MustWait) => {
                // `Yes` refers to the previous command.
                if session.shown == Shown::Yes {
                    session.shown = Shown::No;
                }
                Some(DispatchResult::MustWait)
            }
            Err(Obstacle::Refused(text)) => {
                session.shown = Shown::No;
                env.context.own_shared_counters().calls.count_rejected(call.command.number);
                Some(self.connections.refuse(call.connection_id, &text))
            }
        }
    }

    /// Routes FLUSHALL or FLUSHDB, and records it in the audit log once it has started.
    #[cold]
    pub(crate) fn route_flush(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        listener_kind: ListenerKind,
        database: Database,
    ) -> DispatchResult {
        let result = self.route(slots, env, call, listener_kind, database);
        if let (DispatchResult::Accepted, Some(session)) =
            (result, self.connections.session(call.connection_id))
            && session.last_result == CallResult::Ok
        {
            env.context.users.shared.audit.record_if_flush(call.command, database, session.actor());
        }
        result
    }

    /// Routes a command whose leader may have to finish the check of the permissions.
    #[inline(never)]
    pub(crate) fn route_restricted(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        listener_kind: ListenerKind,
        database: Database,
    ) -> DispatchResult {
        let session = self.connections.session(call.connection_id);
        let Some(body) = session.and_then(|it| restricted_command(it, call)) else {
            return self.route(slots, env, call, listener_kind, database);
        };
        let routed = with_args(&body, |args| {
            let call = Invocation { args: *args, resp_bytes: &body, ..*call };
            self.route(slots, env, &call, listener_kind, database)
        });
        routed.unwrap_or_else(|| {
            self.connections.refuse(call.connection_id, "ERR the command is too long")
        })
    }

    /// Starts the wait of a blocking command, or routes it like any other if it does not wait.
    pub(crate) fn route_blocking(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        listener_kind: ListenerKind,
        database: Database,
    ) -> DispatchResult {
        let Invocation { command, ref args, .. } = *call;
        if command_routing_error(slots, &env.context, listener_kind, command, args).is_none() {
            let (messaging, mut io) = self.messaging_with_io(slots, env);
            if let Some(result) = messaging.run_blocking(&mut io, call) {
                return result;
            }
        }
        self.route(slots, env, call, listener_kind, database)
    }

    /// Forwards a command to its slot, or starts a task for it. On the cluster port it may reply
    /// with MOVED or CROSSSLOT instead.
    pub(crate) fn route(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        listener_kind: ListenerKind,
        database: Database,
    ) -> DispatchResult {
        let (Invocation { connection_id, command, ref args, slot, resp_bytes, .. }, context) =
            (*call, &env.context);
        let connections = &mut self.connections;
        if let Some(text) = command_routing_error(slots, context, listener_kind, command, args) {
            return connections.refuse(connection_id, &text);
        }
        match plan_command(context, command, args, database, slot, listener_kind) {
            CommandPlan::Coordinator => transactions::begin(&mut self.io(slots, env), call),
            // Fetch the keys in pages: the slot may be large.
            CommandPlan::InSlot(slot)
                if matches!(command.executor, Executor::Sweep(Sweep::Keys)) =>
            {
                let task = || list_keys(slot, database, args.get(1).to_vec(), usize::MAX);
                let is_begun = begin_task(connections, &mut env.context, connection_id, task);
                DispatchResult::accepted_if(is_begun)
            }
            CommandPlan::InSlot(slot) => {
                let request =
                    SlotRequest::command(slot, database, command.is_write(), resp_bytes.into());
                DispatchResult::accepted_if(self.io(slots, env).forward_command(call, request))
            }
            CommandPlan::Task(plan) => {
                self.begin_multi_slot_task(slots, env, (call, plan), listener_kind, database)
            }
        }
    }

    /// Starts the task for a command that covers several slots and needs no coordinator.
    fn begin_multi_slot_task(
        &mut self,
        slots: &Slots,
        env: &mut ShardEnv,
        (call, plan): (&Invocation<'_>, TaskPlan),
        listener_kind: ListenerKind,
        database: Database,
    ) -> DispatchResult {
        let Invocation { connection_id, command, ref args, .. } = *call;
        let (connections, context) = (&mut self.connections, &mut env.context);
        let is_begun = match plan {
            // A flush skips the empty slots, so no leader might refuse it.
            TaskPlan::Sweep(_) if let Some(text) = context.read_only_error_for(command) => {
                Err(text)
            }
            TaskPlan::Sweep(sweep) => sweep_settings(context).kind(sweep, args).map(|kind| {
                let swept = swept_slots(slots, context, listener_kind);
                let sweep = sweep::Sweep::new(kind, &context.locator, database, swept)
                    .counted_in(&context.running_flushes);
                begin_task(connections, context, connection_id, || sweep.into_task())
            }),
            TaskPlan::Split(merge) => {
                match slots.predicted_leader_refusal(context, command, None, args) {
                    Some(text) => Err(text),
                    None => return DispatchResult::Split(merge),
                }
            }
            TaskPlan::Gather => {
                let locator = context.locator.clone();
                let task = || transactions::gather_task(command, locator, database, args);
                Ok(begin_task(connections, context, connection_id, task))
            }
            TaskPlan::KeyByKey => {
                let locator = context.locator.clone();
                let task = || pop_task(command, locator, database, args);
                Ok(begin_task(connections, context, connection_id, task))
            }
            TaskPlan::Refuse => Err(CROSS_SLOT_ERROR),
        };
        match is_begun {
            Ok(is_begun) => DispatchResult::accepted_if(is_begun),
            Err(text) => connections.refuse(connection_id, text),
        }
    }
}

impl Connections {
    /// Refuses a command with an error, and makes the open transaction fail, if any.
    pub(crate) fn refuse(&mut self, connection_id: ConnectionId, text: &str) -> DispatchResult {
        if let Some(session) = self.session(connection_id) {
            session.transaction.iter_mut().for_each(Transaction::fail);
        }
        self.send_error(connection_id, text);
        DispatchResult::Accepted
    }
}
