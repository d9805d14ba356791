//! Routes scripts (EVAL, EVALSHA) to their slots, and implements the SCRIPT command.
//!
//! The client's shard resolves script names and always sends the text to the leader. So even a new
//! leader never lacks a script, and no second attempt is needed, which a later command could
//! overtake.

use std::sync::Arc;
use std::task::Poll;

use piccolo_command::databases::CROSS_SLOT_ERROR;
use piccolo_command::script::cache::ScriptSha;
use piccolo_command::script::gauges::ScriptKind;
use piccolo_command::script::{Caller, Locality, ScriptLimits, ScriptReads, declared_keys};
use piccolo_command::sweep::check_flush_mode;
use piccolo_command::{Executor, ScriptCommand, ScriptGivenBy};
use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::key_slot::hashtag;

use super::texts::{ScriptSourceOperation, fetch_script_task, flush_task};
use crate::shard::clients::Clients;
use crate::shard::clients::dispatch::moved::CROSS_SLOT;
use crate::shard::clients::dispatch::{DispatchResult, Invocation};
use crate::shard::clients::reply_order::ReplyState;
use crate::shard::clients::session::{ListenerKind, Session};
use crate::shard::context::Context;
use crate::shard::context::settings::PipelineOrder;
use crate::shard::env::ShardEnv;
use crate::shard::features::pubsub::leader::ReplyTarget;
use crate::shard::features::transactions::dispatch as transactions;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::protocol::step::Step;
use crate::shard::protocol::{SlotRequest, write_reply};
use crate::shard::runtime::task::Task;
use crate::shard::runtime::task_runner::begin_task;
use crate::shard::slots::Slots;

const NO_SCRIPT_ERROR: &str = "NOSCRIPT No matching script. Please use EVAL.";

impl Clients {
    /// Dispatches EVAL, EVALSHA, FCALL and their read-only variants.
    pub(crate) fn dispatch_script(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        given: ScriptGivenBy,
    ) -> DispatchResult {
        slots.scripts.now = env.context.now.moment;
        if self.try_fast_script(slots, env, call, given).is_some() {
            return DispatchResult::Accepted;
        }
        if self.messaging.is_publishing(call.connection_id) {
            self.connections.session(call.connection_id).map(Session::pause_until_answered);
            return DispatchResult::MustWait;
        }
        let call = &Invocation { slot: None, ..*call };
        ScriptDispatch { clients: self, slots, env, call }.route(given)
    }

    /// Runs a cached script at once and replies, if its slot allows writes on the fast path. A
    /// function also needs the shard's lease on the libraries. `None` if the script was not run.
    fn try_fast_script(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        call: &Invocation<'_>,
        given: ScriptGivenBy,
    ) -> Option<()> {
        let context = &env.context;
        let session = self
            .connections
            .session(call.connection_id)
            .filter(|session| session.allows_fast_path())?;
        let slot = call.slot.filter(|_| !context.is_full() && !slots.is_turn_budget_exhausted())?;
        let (database, word, texts) = (session.database, call.args.get(1), &slots.scripts.cache);
        let cached = match given {
            ScriptGivenBy::Function => None,
            ScriptGivenBy::Text => Some(texts.get_by_source(word)?.clone()),
            ScriptGivenBy::Name => Some(texts.get(&ScriptSha::parse(word)?)?.clone()),
        };
        let text = cached.as_deref().unwrap_or(word);
        let slot_index = slots.slot_index_if_fast_path(context, slot, database, true)?;
        if cached.is_none() && slots.scripts.libraries.lock().current(slots.scripts.now).is_err() {
            return None;
        }
        session.has_looked_up_script = false;
        slots.scripts.local_caller = Some(session.script_caller());
        if may_span_slots(context, slots, session.listener_kind, database, text, &call.args) {
            slots.scripts.allow_restart();
        }
        let terms = ScriptLimits {
            slot: Some(slot),
            only_reads: !call.command.is_write(),
            oom_error: None,
        };
        env.context.sample_command(database, call.command, &call.args);
        let (mut held_reply, mut must_restart, mut awaited) = (None, false, None);
        self.connections.lend_and_reply(env, call.connection_id, |env, reply| {
            let start = reply.written();
            awaited = slots.run_fast_path_script(env, slot_index, text, &call.args, terms, reply);
            must_restart = slots.scripts.must_restart();
            let is_held = must_restart || !slots.scripts.published.is_empty();
            held_reply = is_held.then(|| reply.split_off(start));
        });
        if must_restart {
            if !slots.scripts.subscribers.cancel_lookup() {
                slots.scripts.on_left_slot(&env.context.hasher, text, &call.args);
            }
            return None;
        }
        if let Some(reply) = held_reply {
            let (client, state) = (call.connection_id, ReplyState::Waiting);
            let reply_seq = self.connections.reserve_reply(&mut env.context, client, state, None);
            let target = ReplyTarget::Client(client, reply_seq);
            slots.publish_before_reply(env, slot_index, awaited, target, reply);
        }
        Some(())
    }
}

/// A command about scripts or functions, and the parts of the shard that it borrows.
pub(crate) struct ScriptDispatch<'a> {
    pub(crate) clients: &'a mut Clients,
    pub(crate) slots: &'a mut Slots,
    pub(crate) env: &'a mut ShardEnv,
    pub(crate) call: &'a Invocation<'a>,
}

impl ScriptDispatch<'_> {
    /// Routes a script or a function call that cannot take the fast path.
    fn route(&mut self, given: ScriptGivenBy) -> DispatchResult {
        let word = self.call.args.get(1);
        let taken = match given {
            ScriptGivenBy::Function => self.route_function_call(),
            ScriptGivenBy::Text => self.cache_script(word).and_then(|()| self.route_as_eval(word)),
            ScriptGivenBy::Name => match self.look_up_script(word) {
                Poll::Ready(Some(text)) => self.route_as_eval(&text),
                Poll::Ready(None) => Err(NO_SCRIPT_ERROR.to_owned()),
                Poll::Pending => Ok(DispatchResult::MustWait),
            },
        };
        taken.unwrap_or_else(|text| self.reply_or_queue(|reply| reply.error(&text)))
    }

    /// The source of the script with this SHA-1. On a cache miss the command waits while a task
    /// fetches the text from the cluster; a second miss is final.
    fn look_up_script(&mut self, sha: &[u8]) -> Poll<Option<Arc<[u8]>>> {
        let Some((name, session)) =
            ScriptSha::parse(sha).zip(self.clients.connections.session(self.call.connection_id))
        else {
            return Poll::Ready(None);
        };
        let was_looked_up = std::mem::take(&mut session.has_looked_up_script);
        let text = self.slots.scripts.cache.get(&name).cloned();
        if text.is_some() || was_looked_up {
            return Poll::Ready(text);
        }
        // The command is counted when it is parsed again.
        (session.running_command, session.has_looked_up_script) =
            (None, session.replies.is_empty());
        self.begin_task(|| fetch_script_task(name));
        Poll::Pending
    }

    /// Routes a script as an EVAL that has its text and its caller. A queued script gets its caller
    /// at EXEC, with the permissions of that time.
    pub(super) fn route_as_eval(&mut self, text: &[u8]) -> Result<DispatchResult, String> {
        let session = self.clients.connections.session(self.call.connection_id);
        let session = session.filter(|it| it.login.user.is_some() && it.transaction.is_none());
        if session.is_none()
            && !matches!(self.call.command.executor, Executor::Script(ScriptGivenBy::Name))
        {
            return self.route_script(text, self.call.resp_bytes);
        }
        // EXEC adds the caller to a queued script.
        let caller = session.map_or(Caller::UNRESTRICTED, |it| it.script_caller());
        self.route_script(text, &caller.encode_eval(self.call.command, text, &self.call.args))
    }

    /// Finds the slot of a script whose text is in its body, and sends it there or queues it. A
    /// script without declared keys first runs here until it uses a key; if it uses none, that run
    /// gives the reply.
    fn route_script(&mut self, text: &[u8], resp_bytes: &[u8]) -> Result<DispatchResult, String> {
        let Self { clients, slots, env, call } = self;
        let Some(session) = clients.connections.session(call.connection_id) else {
            return Ok(DispatchResult::Accepted);
        };
        let (mut listener_kind, database) =
            (session.listener_kind, session.database_for_next_command());
        let keys = declared_keys(call.args.get(2), call.args.len())?;
        let (mut slot, mut answer) = (env.context.locator.database_slot(database), Vec::new());
        let may_span_slots =
            may_span_slots(&env.context, slots, listener_kind, database, text, &call.args);
        if !keys.is_empty() {
            slot = call.slot_of(&env.context.locator, keys, database);
            if slot.is_none() && !may_span_slots {
                let is_cluster_port = listener_kind == ListenerKind::Cluster;
                return Err(if is_cluster_port { CROSS_SLOT } else { CROSS_SLOT_ERROR }.to_owned());
            }
        } else if may_span_slots && session.transaction.is_some() && call.command.calls_function() {
            // The function may be replaced before EXEC, so a coordinator finds its keys then.
        } else if slot.is_none() && slots.is_turn_budget_exhausted() {
            clients.connections.mark_ready(call.connection_id);
            return Ok(DispatchResult::MustWait);
        } else if slot.is_none() {
            let (only_reads, reply) =
                (!call.command.is_write(), &mut Reply::new(&mut answer, session.resp3));
            if may_span_slots {
                slots.scripts.allow_restart();
            }
            slots.scripts.local_caller = Some(session.script_caller());
            slot = clients.connections.lend(env, |env| {
                let mode = (database, only_reads);
                slots.run_script_until_first_key(&mut env.context, text, &call.args, mode, reply)
            });
            if slots.scripts.must_restart() || slot.is_some() {
                answer.clear();
            }
            // The client named no key, so it cannot follow a MOVED error: forward the script
            // instead.
            listener_kind = ListenerKind::Client;
        }
        let Some(session) = clients.connections.session(call.connection_id) else {
            return Ok(DispatchResult::Accepted);
        };
        let has_unknown_reads = session.tracks_reads()
            && slots.scripts.reads(&env.context.hasher, text, &call.args) == ScriptReads::AnyKeys
            && transactions::are_available(session.listener_kind);
        let call = &Invocation { slot, resp_bytes, ..**call };
        Ok(if session.transaction.is_some() {
            clients.queue(slots, env, call, answer)
        } else if !answer.is_empty() {
            clients.connections.send_script_reply(call.connection_id, |reply| reply.raw(&answer));
            DispatchResult::Accepted
        } else if has_unknown_reads {
            // Only a coordinator sees which keys to track.
            let call = &Invocation { slot: None, ..*call };
            transactions::begin(&mut clients.io(slots, env), call)
        } else if session.batch.is_some() {
            transactions::begin_script(&mut clients.io(slots, env), call)
        } else if may_span_slots {
            self.route_script_that_may_span_slots(call, text, database)
        } else {
            clients.route(slots, env, call, listener_kind, database)
        })
    }

    /// Later commands wait for a script that may have to start again as a transaction, or they
    /// could overtake it. That would slow down the pipelines of applications that use hashtags, so
    /// their scripts are trusted until one leaves its slot. Only commands of the same slot gain by
    /// that, since the others wait for any script.
    fn route_script_that_may_span_slots(
        &mut self,
        call: &Invocation<'_>,
        text: &[u8],
        database: Database,
    ) -> DispatchResult {
        let Invocation { connection_id, command, args, resp_bytes, .. } = *call;
        let Self { clients, slots, env, .. } = self;
        let Clients { connections, .. } = clients;
        let Some(session) = connections.session(connection_id) else {
            return DispatchResult::Accepted;
        };
        let resp3 = session.resp3;
        let gains_by_trust = |slot| match session.pipeline_order {
            PipelineOrder::Slot => !call.following_input.is_empty() || !session.replies.is_empty(),
            _ => {
                session.replies.has_recent_command_in(slot)
                    || next_command_has_hashtag(call.following_input, hashtag(args.get(3)))
            }
        };
        let has_hashtags = || {
            let keys = declared_keys(args.get(2), args.len()).unwrap_or_default();
            !keys.is_empty()
                && keys.map(|at| args.get(at)).all(|key| hashtag(key).len() < key.len())
        };
        match (call.slot, slots.scripts.locality(&env.context.hasher, text, &args)) {
            (Some(_), Locality::DeclaredKeysOnly) => {
                clients.route(slots, env, call, ListenerKind::Client, database)
            }
            (Some(slot), Locality::Unknown) if has_hashtags() && gains_by_trust(slot) => {
                let script =
                    SlotRequest::command(slot, database, command.is_write(), resp_bytes.into());
                let request = Step::try_in_slot(&script, resp3);
                DispatchResult::accepted_if(clients.io(slots, env).forward_command(call, request))
            }
            _ => transactions::begin_script(&mut clients.io(slots, env), call),
        }
    }

    /// SCRIPT. Inside a transaction no slot is queried, because that would break its atomicity.
    pub(crate) fn script_command(&mut self, which: ScriptCommand) -> DispatchResult {
        let args = self.call.args;
        let operation = match which {
            ScriptCommand::Flush => return self.flush_scripts(),
            ScriptCommand::Kill => return self.kill_scripts(ScriptKind::Eval),
            ScriptCommand::Load => self.cache_script(args.get(2)).map(|()| {
                ScriptSourceOperation::Load(ScriptSha::of(args.get(2)), args.get(2).into())
            }),
            ScriptCommand::Exists => {
                let known = args.iter().skip(2).map(|word| match ScriptSha::parse(word) {
                    Some(name) if self.slots.scripts.cache.get(&name).is_some() => (true, None),
                    name => (false, name),
                });
                Ok(ScriptSourceOperation::Exists(known.collect()))
            }
        };
        match operation {
            Err(text) => self.reply_or_queue(|reply| reply.error(&text)),
            Ok(operation) if self.is_queued() => {
                self.reply_or_queue(|reply| operation.write(reply))
            }
            Ok(operation) => DispatchResult::accepted_if(self.begin_task(|| operation.into_task())),
        }
    }

    /// SCRIPT SHOW.
    pub(crate) fn show_script(&mut self) -> DispatchResult {
        let Poll::Ready(text) = self.look_up_script(self.call.args.get(2)) else {
            return DispatchResult::MustWait;
        };
        self.reply_or_queue(|reply| match text {
            Some(text) => reply.bulk(&text),
            None => reply.error("NOSCRIPT No matching script."),
        })
    }

    /// SCRIPT FLUSH. The shards of other nodes clear their caches when they empty a slot.
    fn flush_scripts(&mut self) -> DispatchResult {
        if check_flush_mode(&self.call.args, 2).is_err() {
            return self.refuse("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
        }
        self.slots.scripts.flush_cache();
        self.env.mesh.broadcast(&ShardRequest::ClearScripts);
        let is_begun = self.begin_task(flush_task);
        if let Some(session) =
            self.clients.connections.session(self.call.connection_id).filter(|_| is_begun)
        {
            self.env.context.users.shared.audit.record("script-flush", session.actor(), b"");
        }
        DispatchResult::accepted_if(is_begun)
    }

    /// Caches a script on all shards of this node, if it compiles.
    fn cache_script(&mut self, text: &[u8]) -> Result<(), String> {
        if self.slots.scripts.cache.get_by_source(text).is_none() {
            self.slots.scripts.check_compiles(text)?;
            let (name, text) = (ScriptSha::of(text), Arc::from(text));
            self.slots.scripts.cache_script(name, &text);
            self.env.mesh.broadcast(&ShardRequest::CacheScript(name, text));
        }
        Ok(())
    }

    pub(super) fn session(&mut self) -> Option<&mut Session> {
        self.clients.connections.session(self.call.connection_id)
    }

    pub(super) fn is_queued(&mut self) -> bool {
        self.session().is_some_and(|session| session.transaction.is_some())
    }

    /// Sends a reply that is known locally: now, or with EXEC inside a transaction.
    pub(super) fn reply_or_queue(&mut self, write: impl FnOnce(&mut Reply<'_>)) -> DispatchResult {
        let Some(session) = self.session().filter(|session| session.transaction.is_some()) else {
            self.clients.connections.send_reply(self.call.connection_id, write);
            return DispatchResult::Accepted;
        };
        let reply = write_reply(session.resp3, write);
        self.clients.queue(self.slots, self.env, self.call, reply)
    }

    pub(super) fn refuse(&mut self, text: &str) -> DispatchResult {
        self.clients.connections.refuse(self.call.connection_id, text)
    }

    pub(super) fn begin_task(&mut self, make: impl FnOnce() -> Task) -> bool {
        let client = self.call.connection_id;
        begin_task(&mut self.clients.connections, &mut self.env.context, client, make)
    }
}

/// Whether a script that needs several slots becomes a transaction, rather than failing.
#[inline]
fn may_span_slots(
    context: &Context,
    slots: &mut Slots,
    listener_kind: ListenerKind,
    database: Database,
    text: &[u8],
    args: &Args<'_>,
) -> bool {
    transactions::may_reach_other_slots(context, &mut slots.scripts, database, text, args)
        && transactions::are_available(listener_kind)
}

/// Whether `input` starts with a complete command that has an argument with this hashtag.
fn next_command_has_hashtag(input: &[u8], tag: &[u8]) -> bool {
    let mut spans = Vec::new();
    matches!(Parser::new(Limits::default()).next(input, 0, &mut spans), Ok(Parsed::Command { .. }))
        && Args::new(input, &spans).iter().any(|word| hashtag(word) == tag)
}
