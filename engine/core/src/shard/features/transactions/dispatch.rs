//! Starts transactions across slots: with a coordinator, or at once.

use piccolo_command::Command;
use piccolo_command::script::{Caller, ScriptingState};
use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::lender::Lender;
use piccolo_schema::locator::Locator;

use super::coordinator::{Coordinator, is_single_slot_command};
use super::exec::QueueIndexAndReply;
use super::pipeline;
use super::queue::{QueuedCommand, WatchedKey};
use crate::shard::clients::dispatch::{DispatchResult, Invocation};
use crate::shard::clients::session::{ListenerKind, Session};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::keyspace::gather;
use crate::shard::features::keyspace::sweep::dispatch::sweep_settings;
use crate::shard::features::transactions::local::{
    can_run_at_once, has_watched_key_changed, run_at_once,
};
use crate::shard::protocol::encode_command;
use crate::shard::protocol::failure::{Cause, Reason, cause_of};
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::{begin_task, with_shard};
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;

/// Whether a client of this port can have transactions across slots. The cluster port keeps the
/// rules of Redis Cluster.
#[inline]
pub(crate) fn are_available(listener_kind: ListenerKind) -> bool {
    listener_kind == ListenerKind::Client
}

/// Whether a script's database lets it use other slots. In one of `--single-slot-databases`, only
/// FLUSHALL does so, and pipelines must not wait for the scripts without it.
#[inline]
pub(crate) fn may_reach_other_slots(
    context: &Context,
    scripts: &mut ScriptingState,
    database: Database,
    text: &[u8],
    args: &Args<'_>,
) -> bool {
    context.locator.database_slot(database).is_none()
        || database.is_cache() && scripts.names_flush_all(&context.hasher, text, args)
}

/// Whether all slots of a transaction allow the fast path. `known` has the replies that need no
/// slot, in the order of the queue.
pub(crate) fn can_exec_at_once(
    slots: &mut Slots,
    env: &ShardEnv,
    queue: &[QueuedCommand],
    watched: &[WatchedKey],
    known: &[QueueIndexAndReply],
) -> bool {
    if env.context.target.placement.replicas() > 1 && !env.context.members.peers.is_empty() {
        return false;
    }
    let mut commands = commands_for_slots(queue, known);
    let used = commands.clone().map(|queued| (queued.slot.unwrap_or_default(), queued.database));
    let used = used.chain(watched.iter().map(|key| (key.slot, key.database)));
    commands.all(|queued| is_single_slot_command(&env.context.locator, queued))
        && can_run_at_once(slots, env, used)
}

/// Executes a transaction that [can run at once](can_exec_at_once), and returns the reply to EXEC.
pub(crate) fn exec_at_once(
    ShardIo { connections, slots, env, .. }: &mut ShardIo<'_>,
    queue: &[QueuedCommand],
    watched: &[WatchedKey],
    known: &[QueueIndexAndReply],
    resp3: bool,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    if !watched.is_empty() && has_watched_key_changed(slots, env, watched) {
        env.context.own_shared_counters().transactions.aborted.add(1);
        Reply::new(&mut bytes, resp3).null_array();
        return bytes;
    }
    let mut commands = Vec::with_capacity(queue.len());
    commands.extend(commands_for_slots(queue, known));
    let (replies, ranges) =
        run_at_once(slots, env, &commands, resp3, connections.budget.bytes_max());
    let mut executed = ranges.into_iter().map(|range| &replies[range]);
    let mut reply = Reply::new(&mut bytes, resp3);
    reply.array(queue.len());
    for position in 0..queue.len() {
        reply.raw(known_reply(known, position).or_else(|| executed.next()).unwrap_or_default());
    }
    env.context.own_shared_counters().transactions.committed.add(1);
    bytes
}

/// The queued commands whose replies are not `known`.
fn commands_for_slots<'a>(
    queue: &'a [QueuedCommand],
    known: &[QueueIndexAndReply],
) -> impl Iterator<Item = &'a QueuedCommand> + Clone {
    (0..queue.len()).filter(|at| known_reply(known, *at).is_none()).map(|at| &queue[at])
}

/// The reply to the command at `position` in the queue, if it is among the `known` ones.
pub(crate) fn known_reply(known: &[QueueIndexAndReply], position: usize) -> Option<&[u8]> {
    Some(&known[known.binary_search_by_key(&position, |(at, _)| *at).ok()?].1)
}

/// Builds the coordinator for one transaction of `client`, without starting it.
pub(crate) fn coordinator(io: &mut ShardIo<'_>, client: ConnectionId) -> Coordinator {
    let session = io.connections.session(client);
    let caller = session.as_ref().map(|session| session.script_caller()).unwrap_or_default();
    let authority = session.filter(|session| !session.login.is_loader).map(Session::authority);
    Coordinator { authority, ..coordinator_as(io, client, caller) }
}

/// As [`coordinator`], with scripts that have the permissions of `caller`.
pub(super) fn coordinator_as(
    io: &mut ShardIo<'_>,
    client: ConnectionId,
    caller: Caller,
) -> Coordinator {
    let ShardIo { connections, slots, env: ShardEnv { context, .. }, .. } = io;
    let session = connections.get(client).map(|connection| &connection.session);
    Coordinator {
        ids: context.attempt_ids.clone(),
        gauges: context.own_shared_counters().transactions.clone(),
        scripts: slots
            .scripts
            .for_transaction(caller, context.hasher, context.memory.value_bytes_max)
            .with_settings(context.command_settings.clone()),
        sweeps: sweep_settings(context),
        hasher: context.hasher,
        locator: context.locator.clone(),
        reply_bytes_max: connections.budget.bytes_max(),
        command_settings: context.command_settings.clone(),
        event_classes: context.settings.event_classes,
        resp3: session.is_some_and(|session| session.resp3),
        tracks_reads: session.is_some_and(|session| session.tracks_reads()),
        awaits_apply: session.is_some_and(|session| session.pushes.is_some()),
        client,
        authority: None,
        has_restarted: false,
        forwarded: None,
    }
}

/// Adds a script to its connection's batch, or else [begins](begin) it alone.
pub(crate) fn begin_script(io: &mut ShardIo<'_>, call: &Invocation<'_>) -> DispatchResult {
    if pipeline::add_script(io, call) {
        return DispatchResult::Accepted;
    }
    begin(io, call)
}

/// Starts a transaction for one command, once the client's earlier commands are answered.
#[inline(never)]
pub(crate) fn begin(io: &mut ShardIo<'_>, call: &Invocation<'_>) -> DispatchResult {
    let client = call.connection_id;
    let Some(session) = io.connections.session(client) else { return DispatchResult::Accepted };
    if !session.pause_until_answered() {
        return DispatchResult::MustWait;
    }
    let queued = call.to_queued(session.database);
    let task = coordinator(io, client).run_command(queued);
    DispatchResult::accepted_if(begin_task(io.connections, &mut io.env.context, client, || task))
}

/// The task that gathers a command's sources, and starts a coordinator if they are too large. Only
/// under locks can a value be read in several parts.
pub(crate) fn gather_task(
    command: &'static Command,
    locator: Locator,
    database: Database,
    args: &Args<'_>,
) -> Task {
    let kept = args.owned(&Lender::default());
    // Even a read may come to hold locks.
    Task::new(OnDisconnect::Continue, async move {
        let result = gather::run(command, &locator, database, kept.args()).await;
        if cause_of(&result) != Some(Cause::Refused(Reason::NeedsPages)) {
            return result;
        }
        let encoded_resp = encode_command(&kept.args().iter().collect::<Vec<_>>());
        let precomputed_reply = Vec::new();
        let queued =
            QueuedCommand { command, slot: None, encoded_resp, database, precomputed_reply };
        let coordinator = with_shard(|shard| {
            let client = shard.tasks().running.0;
            // The client's permissions may have changed since the command has begun.
            Box::new(Coordinator { authority: None, ..coordinator(shard, client) })
        });
        Box::pin(coordinator.execute_command(queued)).await
    })
}
