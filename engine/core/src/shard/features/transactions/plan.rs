//! Every way in which EXEC runs, and the choice between them.
//!
//! An EXEC that [joins its pipeline](joins_pipeline) gets a [`PipelinePlan`], and any other an
//! [`ExecPlan`]. If that is `Coordinator`, each attempt gets an [`AttemptPlan`].

use piccolo_command::Executor;
use piccolo_command::script::{Locality, ScriptingState};
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use super::coordinator::retries::EarlierAttempts;
use super::coordinator::{Coordinator, Program, is_publish, on_copies, only_slot, shared_slot};
use super::dispatch::{are_available, can_exec_at_once, may_reach_other_slots};
use super::exec::QueueIndexAndReply;
use super::member::{Member, can_be_submitted, qualifies};
use super::pipeline::{can_add, has_space};
use super::queue::{QueuedCommand, WatchedKey};
use crate::shard::clients::connection::{Connection, Connections};
use crate::shard::clients::dispatch::Invocation;
use crate::shard::clients::dispatch::moved::{differ, hash_slots};
use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::context::settings::Atomicity;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::simulation::Path;

/// One to run, one to store the intents, and one to replicate them.
const ROUNDS_ACROSS_SLOTS: usize = 3;

/// How an EXEC runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ExecPlan {
    /// As one change of the function libraries.
    Libraries,
    /// Without a task, since all its slots allow the fast path.
    AtOnce,
    /// Atomically across slots, with locks and a two-phase commit.
    Coordinator,
    /// As one atomic request to each of its slots, of which there is often just one.
    PerSlot,
}

/// How the first waiting transactions of a pipeline run.
pub(super) enum PipelinePlan {
    /// So many of them commit together, in one two-phase commit.
    Batch(usize),
    /// Those in this slot are sent at once, as separate requests without locks.
    Sequence(Slot),
    /// So many of them are submitted at once to one leader, and join its batches in their order.
    AtLeader(usize),
    /// The first one runs alone.
    Coordinator,
}

/// How a coordinator makes its next attempt.
pub(super) enum AttemptPlan<'a> {
    /// As one request without locks, which succeeds unless a script leaves this slot.
    InOneSlot(Slot),
    /// The leader of this slot commits it: the slot is hot, or that node leads all its slots.
    AtLeader(Slot),
    /// Under locks at the coordinator, which fetches each value only once.
    OnCopies(on_copies::Plan<'a>),
    /// Under locks at the leaders of its slots.
    InSlots,
}

/// Whether the transaction of this EXEC can run with the others that its client has pipelined.
#[inline(never)]
pub(crate) fn joins_pipeline(
    connections: &Connections,
    slots: &mut Slots,
    ShardEnv { context, .. }: &ShardEnv,
    call: &Invocation<'_>,
) -> bool {
    let Some(Connection { session, .. }) = connections.get(call.connection_id) else {
        return false;
    };
    let Some(transaction) = &session.transaction else { return false };
    let commands = transaction.commands.iter();
    let encoded =
        commands.clone().map(|queued| (queued.command, queued.slot, &queued.encoded_resp[..]));
    can_add(context, session, call, transaction.queued_bytes)
        && has_space(&connections.budget)
        && !transaction.has_queueing_error
        && session.watched.len() == 0
        && (qualifies(&context.locator, commands.clone(), &[])
            || can_join_at_leader(&transaction.commands))
        && (context.settings.atomicity != Atomicity::Watch
            || shared_slot(&context.locator, commands, &[]).is_some())
        && slots.predicted_refusal_of_any(context, encoded).is_none()
}

/// Whether a transaction that is not simple needs a coordinator, and only for its keys.
fn can_join_at_leader(commands: &[QueuedCommand]) -> bool {
    let with_keys = commands.iter().filter(|queued| !is_publish(queued));
    can_be_submitted(commands.iter(), &[])
        && with_keys.clone().all(|queued| {
            matches!(queued.command.executor, Executor::Slot(_) | Executor::Split(..))
        })
        && (with_keys.clone().any(|queued| queued.slot.is_none())
            || differ(with_keys.filter_map(|queued| queued.slot)))
}

/// `known` has the replies that need no slot. Only a task can change the client's database, or tell
/// tracking which client has written.
pub(crate) fn plan_exec(
    slots: &mut Slots,
    env: &ShardEnv,
    queue: &[QueuedCommand],
    watched: &[WatchedKey],
    known: &[QueueIndexAndReply],
    listener_kind: ListenerKind,
    needs_task: bool,
) -> ExecPlan {
    if changes_libraries(queue) {
        Path::ExecOfLibraries.count();
        return ExecPlan::Libraries;
    }
    let is_atomic = if listener_kind == ListenerKind::Cluster {
        // A cluster client expects the keys of one hash slot to change atomically.
        spans_slots(queue, watched)
    } else {
        are_available(listener_kind)
            && exec_needs_coordinator(&env.context, &mut slots.scripts, queue, watched)
    };
    if !is_atomic {
        Path::ExecPerSlot.count();
        ExecPlan::PerSlot
    } else if !needs_task && can_exec_at_once(slots, env, queue, watched, known) {
        Path::ExecAtOnce.count();
        ExecPlan::AtOnce
    } else {
        Path::ExecWithCoordinator.count();
        ExecPlan::Coordinator
    }
}

/// A batch must save rounds. A member on a slot that `is_contended` joins none: it then needs no
/// lock, or joins that slot's group commit.
pub(super) fn plan_pipeline<'a>(
    context: &Context,
    members: impl Iterator<Item = &'a Member> + Clone,
    is_contended: impl Fn(Slot) -> bool,
) -> PipelinePlan {
    let can_join =
        |member: &&Member| member.is_simple(&context.locator) && !member.slots().any(&is_contended);
    let (mut count, mut rounds, mut previous) = (0, 0, None);
    for slot in members.clone().take_while(can_join).map(Member::slot) {
        rounds += slot.map_or(ROUNDS_ACROSS_SLOTS, |_| usize::from(slot != previous));
        (count, previous) = (count + 1, slot);
    }
    if rounds > ROUNDS_ACROSS_SLOTS && context.settings.atomicity != Atomicity::Watch {
        return PipelinePlan::Batch(count);
    }
    if let Some(slot) = members.clone().next().and_then(Member::slot) {
        return PipelinePlan::Sequence(slot);
    }
    // A script in one slot may do what one across slots cannot, such as calling from a callback.
    match members.take_while(|member| member.script().is_none() || member.slot().is_none()).count()
    {
        count @ 2.. => PipelinePlan::AtLeader(count),
        _ => PipelinePlan::Coordinator,
    }
}

pub(super) fn plan_attempt<'a>(
    coordinator: &Coordinator,
    program: &'a Program<'_>,
    earlier: &EarlierAttempts,
) -> AttemptPlan<'a> {
    Path::ForwardedAttempt.count_if(coordinator.forwarded.is_some());
    let with_keys = program.commands.iter().copied().filter(|queued| !is_publish(queued));
    let untried_slot = shared_slot(&coordinator.locator, with_keys, program.watched)
        .filter(|_| !earlier.has_left_slot);
    // A script whose recent calls have competed for an undeclared key is submitted without a try in
    // its slot. It gets that try if it comes back, since only there can it call from a callback.
    if !earlier.must_run_alone
        && (untried_slot.is_none() || coordinator.hot_slot_of_script(program).is_some())
        && let Some(slot) = coordinator.slot_to_submit_to(program, &earlier.contended_slots)
    {
        Path::AttemptAtLeader.count();
        AttemptPlan::AtLeader(slot)
    } else if let Some(slot) = untried_slot {
        Path::AttemptInOneSlot.count();
        AttemptPlan::InOneSlot(slot)
    } else if let Some(copies) = on_copies::Plan::of(&program.commands) {
        Path::AttemptOnCopies.count();
        AttemptPlan::OnCopies(copies)
    } else {
        Path::AttemptInSlots.count();
        AttemptPlan::InSlots
    }
}

pub(crate) fn changes_libraries(queue: &[QueuedCommand]) -> bool {
    queue.iter().any(|queued| queued.command.changes_libraries())
}

/// Whether an EXEC needs a coordinator.
fn exec_needs_coordinator(
    context: &Context,
    scripts: &mut ScriptingState,
    queue: &[QueuedCommand],
    watched: &[WatchedKey],
) -> bool {
    let locator = &context.locator;
    let mut may_leave_slot = |script: &QueuedCommand| {
        script.database.is_cache()
            && script.with_args(|args| {
                may_reach_other_slots(context, scripts, script.database, args.get(1), args)
                    && scripts.locality(&context.hasher, args.get(1), args)
                        != Locality::DeclaredKeysOnly
            })
    };
    let mut with_keys = queue.iter().filter(|queued| {
        queued.precomputed_reply.is_empty()
            && matches!(
                queued.command.executor,
                Executor::Slot(_)
                    | Executor::Split(..)
                    | Executor::Across(_)
                    | Executor::Sweep(_)
                    | Executor::Script(_)
            )
    });
    let always_needs_coordinator = |queued: &QueuedCommand| match queued.command.executor {
        Executor::Script(_) => only_slot(locator, queued).is_none() || may_leave_slot(queued),
        _ => queued.command.is_atomic_across_slots() && only_slot(locator, queued).is_none(),
    };
    if with_keys.clone().any(always_needs_coordinator) {
        return true;
    }
    let has_several_slots = shared_slot(locator, with_keys.clone(), watched).is_none()
        && (with_keys.next().is_some() || !watched.is_empty());
    has_several_slots && (!watched.is_empty() || context.settings.atomicity != Atomicity::Watch)
}

/// Whether the cluster port refuses a transaction. A coordinator would let its scripts and sweeps
/// reach the keys of all nodes.
pub(crate) fn is_cross_slot(queue: &[QueuedCommand], watched: &[WatchedKey]) -> bool {
    let can_reach_any_key = |queued: &QueuedCommand| {
        matches!(queued.command.executor, Executor::Script(_) | Executor::Sweep(_))
    };
    let is_unconfined = queue.iter().any(can_reach_any_key) && spans_slots(queue, watched);
    differ(queue.iter().filter_map(hash_slot)) || is_unconfined
}

/// Whether commands of one hash slot, and the watched keys of that hash slot, need several slots.
fn spans_slots(queue: &[QueuedCommand], watched: &[WatchedKey]) -> bool {
    let shared = watched.first().and_then(|_| queue.iter().find_map(hash_slot));
    let watched = watched.iter().filter(|key| Some(slot_of(&key.key)) == shared);
    differ(queue.iter().filter_map(|queued| queued.slot).chain(watched.map(|key| key.slot)))
        || queue.iter().any(|queued| queued.slot.is_none() && hash_slot(queued).is_some())
}

/// The hash slot that cluster clients compute for a command, if it is to run on keys.
fn hash_slot(queued: &QueuedCommand) -> Option<Slot> {
    if !matches!(
        queued.command.executor,
        Executor::Slot(_) | Executor::Split(..) | Executor::Across(_)
    ) {
        queued.slot?;
    }
    queued.with_args(|args| hash_slots(queued.command, args).next())
}
