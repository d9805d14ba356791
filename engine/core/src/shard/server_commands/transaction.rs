//! MULTI, EXEC, DISCARD and WATCH.

use std::collections::BTreeMap;

use piccolo_command::run::execabort_error;
use piccolo_command::spec::Flags;
use piccolo_command::{Executor, SessionCommand};
use piccolo_resp::{Args, Reply};
use piccolo_schema::features::SUPPORTED;
use piccolo_schema::ids::Version;
use piccolo_schema::key_slot::slot_of;

use super::dispatch::ServerCommandCall;
use super::info;
use crate::shard::clients::backpressure::budget::MULTI_QUEUE_OOM_ERROR;
use crate::shard::clients::dispatch::moved::{CROSS_SLOT, routing_error};
use crate::shard::clients::session::{ListenerKind, Pause};
use crate::shard::features::keyspace::sweep::Sweep;
use crate::shard::features::keyspace::sweep::dispatch::{sweep_settings, swept_slots};
use crate::shard::features::transactions::dispatch as transactions;
use crate::shard::features::transactions::exec::{Exec, QueueIndexAndReply, multi_key_task};
use crate::shard::features::transactions::plan::{
    ExecPlan, changes_libraries, is_cross_slot, plan_exec,
};
use crate::shard::features::transactions::queue::{
    QueuedCommand, Transaction, WATCHED_KEY_OVERHEAD_BYTES, WatchList, WatchedKey, watch_task,
};
use crate::shard::runtime::task::Task;
use crate::stats::client_limits::ClientLimit;

/// The reply to EXEC after a command could not be queued.
const EXEC_ABORT_ERROR: &str = "EXECABORT Transaction discarded because of previous errors.";

impl ServerCommandCall<'_> {
    pub(super) fn multi(&mut self) {
        let Some(session) = self.session_mut() else { return };
        if session.transaction.is_some() {
            return self.send_error("ERR MULTI calls can not be nested");
        }
        session.transaction = Some(Transaction::default());
        self.send_ok();
    }

    /// Drops the queued commands and unwatches all keys. Outside MULTI it only replies with an
    /// error.
    pub(super) fn discard(&mut self) {
        let Some(session) = self.session_mut() else { return };
        if session.transaction.take().is_none() {
            // The watched keys stay watched.
            return self.send_error("ERR DISCARD without MULTI");
        }
        session.watched = WatchList::default();
        self.send_ok();
    }

    /// Runs the queued commands as their [plan](ExecPlan) says, or refuses the whole transaction.
    /// Returns false, and pauses the connection, while earlier commands are unanswered.
    pub(super) fn exec(&mut self) -> bool {
        let Some(session) = self.session_mut() else { return true };
        let (resp3, listener_kind) = (session.resp3, session.listener_kind);
        let Some(transaction) = &session.transaction else {
            return self.refuse("ERR EXEC without MULTI");
        };
        if transaction.has_queueing_error {
            return self.refuse_exec(EXEC_ABORT_ERROR);
        }
        if !session.replies.is_empty() {
            session.pause = Pause::UntilAnswered;
            return false;
        }
        let (watched, has_pushes) =
            (std::mem::take(&mut session.watched), session.pushes.is_some());
        let transaction = session.transaction.take().unwrap_or_default();
        let bytes = transaction.memory_bytes() + watched.memory_bytes();
        let mut queue = transaction.commands;
        if let Some(error) = self.execabort_error_for(&queue) {
            return self.refuse_exec(&error);
        }
        let (watched, selected) = (watched.into_keys(), transaction.selected_database);
        if listener_kind == ListenerKind::Cluster && is_cross_slot(&queue, &watched) {
            return self.refuse(CROSS_SLOT);
        }
        if !changes_libraries(&queue) {
            self.attribute_to_caller(&mut queue);
        }
        let known = self.replies_to_slotless_commands(&queue);
        let needs_task = selected.is_some() || has_pushes;
        let plan =
            plan_exec(self.slots, self.env, &queue, &watched, &known, listener_kind, needs_task);
        let task = match plan {
            ExecPlan::Libraries => match self.library_transaction(queue, &watched, known) {
                Ok(transaction) => transaction.into_task(selected),
                Err(text) => return self.refuse_exec(&execabort_error(text)),
            },
            ExecPlan::AtOnce => {
                let shard = &mut self.clients.io(self.slots, self.env);
                let reply = transactions::exec_at_once(shard, &queue, &watched, &known, resp3);
                self.send_reply(|out| out.raw(&reply));
                return true;
            }
            ExecPlan::Coordinator => {
                let info = self.info_tasks(&queue, &known);
                let shard = &mut self.clients.io(self.slots, self.env);
                transactions::coordinator(shard, self.connection_id)
                    .run_exec(queue, watched, known, info, selected)
            }
            ExecPlan::PerSlot => {
                let info = self.info_tasks(&queue, &known);
                let multi_slot_task = |queued: &_| self.multi_slot_task(queued);
                Exec::new(queue, watched, known, info, multi_slot_task).into_task(selected)
            }
        };
        let begun = self.begin_task(|| task);
        self.clients.connections.add_partial_result_bytes(self.connection_id, bytes);
        begun
    }

    /// The error if one of the queued commands cannot run now, or needs a newer member.
    fn execabort_error_for(&mut self, queue: &[QueuedCommand]) -> Option<String> {
        let commands = queue.iter().map(|it| (it.command, it.slot, &it.encoded_resp[..]));
        if let Some(text) = self.slots.predicted_refusal_of_any(&self.env.context, commands) {
            return Some(execabort_error(text));
        }
        let lacking = self.env.context.members.lacking(SUPPORTED);
        let needs_upgrade = queue.iter().any(|queued| queued.command.needs_upgrade(lacking));
        needs_upgrade.then(|| {
            execabort_error(piccolo_command::MEMBER_TOO_OLD_ERROR.trim_start_matches("ERR "))
        })
    }

    /// Adds the caller's permissions to the queued scripts, and records the queued flushes.
    fn attribute_to_caller(&self, queue: &mut [QueuedCommand]) {
        let Some(session) = self.session() else { return };
        for queued in queue {
            match queued.command.executor {
                Executor::Script(_) if session.login.user.is_some() => {
                    queued.encoded_resp = queued.with_args(|args| {
                        session.script_caller().encode_eval(queued.command, args.get(1), args)
                    });
                }
                Executor::Sweep(_) => {
                    let audit = &self.env.context.users.shared.audit;
                    audit.record_if_flush(queued.command, queued.database, session.actor());
                }
                _ => {}
            }
        }
    }

    /// The tasks of the queued INFO commands that count keys, by their position.
    fn info_tasks(
        &self,
        queue: &[QueuedCommand],
        known: &[QueueIndexAndReply],
    ) -> BTreeMap<usize, Task> {
        let mut tasks = BTreeMap::new();
        for (position, queued) in queue.iter().enumerate() {
            if matches!(queued.command.executor, Executor::Session(SessionCommand::Info))
                && transactions::known_reply(known, position).is_none()
            {
                let info = queued.with_args(|args| self.keyspace_info(args));
                tasks.insert(position, info.into_task());
            }
        }
        tasks
    }

    /// The task of a queued command that covers several slots.
    fn multi_slot_task(&self, queued: &QueuedCommand) -> Option<Task> {
        let context = &self.env.context;
        let Executor::Sweep(sweep) = queued.command.executor else {
            let bytes_max = self.clients.connections.budget.bytes_max();
            return multi_key_task(context.locator.clone(), queued, bytes_max);
        };
        let kind = queued.with_args(|args| sweep_settings(context).kind(sweep, args)).ok()?;
        let only_slots = swept_slots(self.slots, context, self.listener_kind());
        let sweep = Sweep::new(kind, &context.locator, queued.database, only_slots);
        Some(sweep.counted_in(&context.running_flushes).into_task())
    }

    /// Discards the transaction and the watched keys, and replies with an error. Always returns
    /// true: EXEC need not wait.
    pub(super) fn refuse_exec(&mut self, text: &str) -> bool {
        if let Some(session) = self.session_mut() {
            (session.transaction, session.watched) = (None, WatchList::default());
        }
        self.refuse(text)
    }

    /// The replies to the queued commands that need no slot.
    fn replies_to_slotless_commands(&self, queue: &[QueuedCommand]) -> Vec<QueueIndexAndReply> {
        let mut local = Vec::new();
        for (position, queued) in queue.iter().enumerate() {
            // Spares most commands from being parsed.
            if matches!(queued.command.executor, Executor::Slot(_) | Executor::Split(..))
                && queued.slot.is_some()
                && queued.precomputed_reply.is_empty()
            {
                continue;
            }
            let mut bytes = Vec::new();
            let reply = &mut Reply::new(&mut bytes, self.resp3());
            queued.with_args(|args| match queued.command.executor {
                _ if queued.command.flags.contains(Flags::PUBSUB) => {}
                Executor::Session(SessionCommand::Info)
                    if info::requests_keyspace_section(args) => {}
                Executor::Session(which) => {
                    self.stateless_answer(which, args, reply);
                }
                Executor::Acl(which) => self.answer_acl_query(which, args, reply),
                Executor::Server(which) => self.immediate_answer(which, args, reply),
                Executor::Container(_) => {
                    self.stateless_answer(SessionCommand::Command, args, reply);
                }
                Executor::Sweep(sweep) => {
                    if let Err(text) = sweep_settings(&self.env.context).kind(sweep, args) {
                        reply.error(text);
                    }
                }
                _ => reply.raw(&queued.precomputed_reply),
            });
            if !bytes.is_empty() {
                local.push((position, bytes));
            }
        }
        local
    }

    /// Starts a task that fetches the keys' versions, or replies with an error, as inside MULTI.
    /// Returns false if it must wait for earlier commands.
    pub(super) fn watch(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.session_mut() else { return true };
        if session.transaction.is_some() {
            return self.refuse("ERR WATCH inside MULTI is not allowed");
        }
        let (listener_kind, database, before) =
            (session.listener_kind, session.database, session.watched.memory_bytes());
        let bytes = args.iter().skip(1).map(|key| key.len() + WATCHED_KEY_OVERHEAD_BYTES).sum();
        if !self.clients.connections.budget.can_queue_in_transaction(before, bytes) {
            let (context, client) = (&self.env.context, self.connection_id);
            self.clients.connections.report_limit(context, client, ClientLimit::Transactions);
            return self.refuse(MULTI_QUEUE_OOM_ERROR);
        }
        let key_slots = args.iter().skip(1).map(slot_of);
        if let Some(text) = routing_error(self.slots, &self.env.context, listener_kind, key_slots) {
            return self.refuse(&text);
        }
        let locator = self.env.context.locator.clone();
        let watched = |key: &[u8]| WatchedKey {
            key: key.to_vec(),
            database,
            slot: locator.slot(database, key),
            version: Version::ZERO,
        };
        let watch = || watch_task(args.iter().skip(1).map(watched).collect());
        let begun = self.begin_task(watch);
        if begun {
            self.clients.connections.add_partial_result_bytes(self.connection_id, bytes);
        }
        begun
    }
}
