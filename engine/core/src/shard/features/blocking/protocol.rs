//! The task of a blocking command, at its client's shard. [`block`] is the whole protocol.
//!
//! A [take](piccolo_command::blocking::take) is one attempt to pop or read. A client has at most
//! one pop in flight, and its timeout, CLIENT UNBLOCK and its disconnect wait for its takes. So
//! this task alone decides whether the command returns elements.

use piccolo_command::Command;
use piccolo_command::blocking::Blocking;
use piccolo_command::blocking::take::{Take, TakeAnswer};
use piccolo_resp::{Args, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::call::{BlockingCall, EndOfWait, WaitState};
use super::claims::ClaimId;
use super::receipts::AnsweredReceipt;
use super::returns::{Popped, Returns};
use super::{several_slots, waits};
use crate::shard::features::blocking::leader::holds::slot_index_if_only_held;
use crate::shard::features::blocking::leader::{is_behind_another, run_take};
use crate::shard::features::messaging::with_messaging;
use crate::shard::features::transactions::dispatch::coordinator;
use crate::shard::features::users::checks::deny;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, Failure, Reason, ReplyResult, cause_of, into_reply};
use crate::shard::protocol::fields::TakeMode;
use crate::shard::protocol::step::StepAnswer;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::quiescence;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::{with_clients, with_shard};
use crate::shard::runtime::{call, task, wait};
use crate::shard::transport::ConnectionId;
use crate::simulation::Path;

/// The task of a command whose first `runs_tried` runs were found empty.
pub(super) fn task(mut call: BlockingCall, runs_tried: usize) -> Task {
    Task::new(OnDisconnect::Continue, async move {
        block(&mut call, runs_tried).await;
        waits::cancel_all(&mut call);
        with_messaging(|messaging, shard| messaging.blocked.remove(shard, call.index));
        Ok(Vec::new())
    })
}

/// Runs the command until its client has a reply or has gone. The futures of takes are boxed, so
/// that a client that only waits needs no memory for them.
async fn block(call: &mut BlockingCall, runs_tried: usize) {
    Box::pin(take_in_order(call, (runs_tried..call.runs.len()).collect())).await;
    // A `$` that is resolved later would skip the entries in between.
    call.resolve_last_ids();
    // All were empty. A WAIT at each slot's leader reports when a key has elements.
    loop {
        quiescence::end_command();
        until_user_is_confirmed(call).await;
        if reply_if_ended(call) {
            return;
        }
        // A WAIT is lost with its leader. After a failover it is sent to the new one.
        waits::read_answers(call);
        if let Some(runs) = call.runs_after_wake_up() {
            if is_client_paused(call) {
                Box::pin(until_unpaused(call)).await;
                continue;
            }
            quiescence::begin_command();
            // A take may still find nothing, and then its run needs a new WAIT.
            Box::pin(take_in_order(call, runs)).await;
        } else {
            send_waits(call);
            task::free_event_queue();
            wait::until_woken(call.next_deadline()).await;
        }
    }
}

/// Tries `runs`, until the command has ended.
async fn take_in_order(call: &mut BlockingCall, runs: Vec<usize>) {
    let moves = with_shard(|shard| call.moves_across_slots(&shard.env.context.locator));
    if runs.len() > 1 && call.blocking.reads_streams() {
        return Box::pin(several_slots::read_streams(call, runs)).await;
    }
    // A move peeks first, because its take locks two slots.
    if runs.len() > 1 || moves && call.has_valid_ends() {
        return Box::pin(several_slots::pop_by_priority(call)).await;
    }
    for run in runs {
        if !may_take(call) {
            break;
        }
        take(call, run, None).await;
    }
}

pub(super) fn may_take(call: &BlockingCall) -> bool {
    let Some(client) = client(call) else { return false };
    with_shard(|shard| {
        let user = shard
            .connections
            .get(client)
            .and_then(|connection| connection.session.login.user.as_ref());
        user.is_none_or(|user| user.allows(call.command, &call.args()))
            && !is_paused(shard, call)
            && shard.env.context.read_only_error_for(call.command).is_none()
    })
}

/// Tries to pop or read the keys of one run, and replies if that ends the command. Closes its
/// `claim`.
pub(super) async fn take(call: &mut BlockingCall, run: usize, claim: Option<ClaimId>) {
    let wait = waits::end_for_take(call, run);
    if with_shard(|shard| call.moves_across_slots(&shard.env.context.locator)) {
        move_across_slots(call, wait).await;
        close_claim(claim, false);
    } else {
        forget_wait(call, wait);
        pop_or_read(call, run, wait, claim).await;
    }
}

/// A take within one slot, under the WAIT or the hold with id `wait`.
pub(super) async fn pop_or_read(
    call: &mut BlockingCall,
    run: usize,
    wait: u64,
    claim: Option<ClaimId>,
) {
    if let Some(answer) = take_here(call, run, wait) {
        close_claim(claim, answer.is_ok());
        return on_take_answer(call, run, &answer);
    }
    let answer = forward(call, run, wait, Condition::Always).await;
    close_claim(claim, matches!(answer, Some(Ok(_))));
    end_forwarded(call, run, answer).await;
}

/// When a forwarded take may pop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    Always,
    /// Only while its round holds the slot.
    WhileHeld,
}

impl Condition {
    fn restrict(self, mode: TakeMode) -> TakeMode {
        if self == Self::WhileHeld { TakeMode::Fence } else { mode }
    }
}

/// Sends a take to its leader, and learns its outcome. [`end_forwarded`] must follow.
pub(super) async fn forward(
    call: &BlockingCall,
    run: usize,
    wait: u64,
    condition: Condition,
) -> Option<ReplyResult> {
    set_pops_in(call, call.pops().then_some(call.runs[run].slot));
    let (take, request) = ForwardedTake::new(call, run, wait, condition);
    learn_outcome(call, take, call::slot(request).await).await
}

pub(super) async fn end_forwarded(
    call: &mut BlockingCall,
    run: usize,
    answer: Option<ReplyResult>,
) {
    until_user_is_confirmed(call).await;
    set_pops_in(call, None);
    answer.inspect(|answer| on_take_answer(call, run, answer));
}

fn set_pops_in(call: &BlockingCall, slot: Option<Slot>) {
    with_messaging(|messaging, _| {
        let earlier = std::mem::replace(&mut messaging.blocked.waiters[call.index].pops_in, slot);
        debug_assert!(
            earlier.and(slot).is_none() || earlier == slot,
            "a client pops in one slot at a time"
        );
    });
}

pub(super) fn close_claim(claim: Option<ClaimId>, was_executed: bool) {
    if let Some(id) = claim {
        with_messaging(|messaging, shard| {
            messaging.blocked.claims.close(shard.tasks(), id, was_executed);
        });
    }
}

pub(super) async fn until_closed(call: &BlockingCall, claims: &[ClaimId]) {
    let is_open = |id| {
        with_messaging(|messaging, shard| {
            messaging.blocked.claims.wake_after(id, shard.tasks().running)
        })
    };
    for id in claims.iter().rev() {
        while may_take(call) && is_open(*id) {
            wait::until_woken(Moment::NEVER).await;
        }
    }
}

/// Reads the streams of several runs at once. Their slots must differ, since a client has one
/// receipt in each.
pub(super) async fn take_together(call: &mut BlockingCall, runs: Vec<usize>) {
    let (mut answers, mut forwarded) = (Vec::new(), (Vec::new(), Vec::new()));
    for run in runs {
        let wait = waits::end_for_take(call, run);
        forget_wait(call, wait);
        match take_here(call, run, wait) {
            Some(answer) => answers.push((run, answer)),
            None => forwarded.extend([ForwardedTake::new(call, run, wait, Condition::Always)]),
        }
    }
    for (take, first) in forwarded.0.into_iter().zip(call::slots(forwarded.1).await) {
        let run = take.run;
        answers.extend(learn_outcome(call, take, first).await.map(|answer| (run, answer)));
        until_user_is_confirmed(call).await;
    }
    // An error must not hide the entries that a group was given in a later stream.
    answers.sort_by_key(|(run, answer)| (answer.is_err(), *run));
    for (run, answer) in answers {
        on_take_answer(call, run, &answer);
    }
}

/// Precedes the take that ends the WAIT with id `wait`.
fn forget_wait(call: &mut BlockingCall, wait: u64) {
    if call.runs.len() == 1 && call.pops() {
        call.previous_wait = wait;
    } else {
        // The take removes the WAIT at the leader.
        with_shard(|shard| shard.forwarder.direct.forget(wait));
    }
}

/// Executes a take, unless it must be forwarded.
fn take_here(call: &BlockingCall, run: usize, wait: u64) -> Option<ReplyResult> {
    let answer = with_shard(|shard| {
        shard.slots.allow_early_replies();
        let answer = call.with_args_of_run(run, |args, blocking| {
            let take = &local_take(call.command, *args, blocking, call.resp3);
            take_on_fast_path(shard, call.runs[run].slot, call.database, take, wait)
        });
        let (client, _) = shard.connections.task_queue.running;
        shard.connections.hold_if_replied_early(shard.slots, client);
        answer
    });
    answer.map(|answer| Cause::Command.result(answer))
}

/// What is needed to repeat a take.
struct ForwardedTake {
    run: usize,
    wait: u64,
    condition: Condition,
    receipt: Vec<u8>,
    number: u64,
    first_sent_at: Moment,
}

impl ForwardedTake {
    /// Also returns its first request.
    fn new(
        call: &BlockingCall,
        run: usize,
        wait: u64,
        condition: Condition,
    ) -> (Self, SlotRequest<'static>) {
        let (receipt, number) = with_messaging(|messaging, shard| {
            messaging.blocked.last_take_number += 1;
            (call.receipt().key(shard), messaging.blocked.last_take_number)
        });
        let request =
            call.take_request(run, &receipt, number, condition.restrict(TakeMode::First), wait);
        (Self { run, wait, condition, receipt, number, first_sent_at: task::now().moment }, request)
    }
}

/// Repeats a take until an answer tells its outcome. The leader keeps a receipt with the answer, so
/// a repeat pops nothing twice. `None` if nobody needs the outcome any more. If the outcome stays
/// unknown for too long, the client gets `UNKNOWN`. The repeats go on, so that a popped element is
/// put back.
async fn learn_outcome(
    call: &BlockingCall,
    take: ForwardedTake,
    mut answer: ReplyResult,
) -> Option<ReplyResult> {
    let ForwardedTake { run, wait, condition, receipt, number, first_sent_at } = take;
    let (mut mode, mut was_repeated) = (TakeMode::First, false);
    loop {
        let cause = cause_of(&answer);
        // A refused repeat says nothing about the first attempt.
        let is_refused = mode != TakeMode::First
            && cause.is_some_and(|cause| {
                cause.is_temporary_refusal() || cause == Cause::Refused(Reason::TooLong)
            });
        // It has popped in a batch that may abort. Unlike a lost take, it cannot arrive late.
        let is_in_batch = StepAnswer::Running.is(&answer);
        if cause != Some(Cause::Unknown) && !is_refused && !is_in_batch {
            break;
        }
        was_repeated |= !is_in_batch;
        if task::now().moment.since(first_sent_at)
            >= if is_refused { DEADLINE } else { 2 * DEADLINE }
        {
            reply(call, &ClusterError::OutcomeUnknown.reply());
        }
        if is_refused {
            wait::until_retry().await;
        }
        if client(call).is_some() {
            mode = TakeMode::Repeat;
            Path::RepeatedTake.count_if(!is_in_batch);
        } else if !call.pops() {
            return None;
        } else if std::mem::replace(&mut mode, TakeMode::Fence) != TakeMode::Fence {
            // A fence pops nothing. It only learns whether elements must be put back.
            with_messaging(|messaging, _| messaging.blocked.pops_in_doubt += 1);
            Path::TakeWithoutClient.count();
        }
        answer =
            call::slot(call.take_request(run, &receipt, number, condition.restrict(mode), wait))
                .await;
    }

    // The outcome is known, so the leader may delete its receipt.
    with_messaging(|messaging, shard| {
        messaging.blocked.pops_in_doubt -= usize::from(mode == TakeMode::Fence);
        let answer = answer.as_deref().unwrap_or(&[]);
        let is_found = matches!(TakeAnswer::parse(answer), TakeAnswer::Found { .. });
        if call.command.is_write() && (is_found || condition.restrict(mode) != TakeMode::First) {
            let (slot, id, answer_bytes) = (call.runs[run].slot, call.receipt(), answer.len());
            let receipt = AnsweredReceipt { slot, id, number, answer_bytes, was_repeated };
            messaging.blocked.acknowledgments.schedule(receipt, shard.now());
        }
    });
    Some(answer)
}

/// A take for the fast path. Its answer cannot be lost, so it needs no receipt.
pub(super) fn local_take<'a>(
    command: &'static Command,
    args: Args<'a>,
    blocking: &'a Blocking,
    resp3: bool,
) -> Take<'a> {
    Take { command, args, blocking, resp3, receipt: None, oom_error: None, yields: false }
}

/// Executes a [`local_take`] at once if its slot allows the fast path.
pub(super) fn take_on_fast_path(
    io: &mut ShardIo<'_>,
    slot: Slot,
    database: Database,
    take: &Take<'_>,
    wait: u64,
) -> Option<Vec<u8>> {
    let command = take.command;
    let context = &io.env.context;
    if command.needs_memory() && context.is_full() {
        return None;
    }
    let slot_index = io.slots.slot_index_if_fast_path(context, slot, database, command.is_write());
    let slot_index = slot_index
        .or_else(|| slot_index_if_only_held(io.slots, context, slot).filter(|_| wait != 0))?;
    let wait = (wait != 0).then_some((context.me, context.index, wait));
    if wait.is_some_and(|wait| is_behind_another(io.slots, wait)) {
        return None;
    }
    Some(run_take(io.slots, io.env, slot_index, database, take, wait).0)
}

/// One attempt of a BLMOVE, as a transaction across slots. It has no receipt, so it is repeated
/// only if it was refused.
async fn move_across_slots(call: &mut BlockingCall, wait: u64) {
    Path::BlockingMove.count();
    let Some(client) = client(call) else { return };
    let coordinator = with_shard(|shard| coordinator(shard, client));
    let answer = Box::pin(coordinator.execute_command(call.as_queued_command())).await;
    // The workers of one list can fill its lock queue, and do not expect an error.
    let is_busy = cause_of(&answer) == Some(Cause::Refused(Reason::Busy));
    if is_busy {
        wait::until_retry().await;
    }
    with_shard(|shard| shard.cancel(wait));
    until_user_is_confirmed(call).await;
    if is_busy && task::now().moment < call.timeout_at() {
        // The list may have elements, so a WAIT could end in a wrong timeout.
        call.runs[0].wait = WaitState::Woken(wait);
    } else if !answer.as_deref().is_ok_and(|reply| value::bulk(reply).is_none()) {
        reply(call, &into_reply(answer));
    }
}

/// Handles the known outcome of a take, and replies if that ends the command.
pub(super) fn on_take_answer(call: &mut BlockingCall, run: usize, answer: &ReplyResult) {
    let slot = call.runs[run].slot;
    let (has_others, reads_streams) = (call.runs.len() > 1, call.blocking.reads_streams());
    let is_down = cause_of(answer) == Some(Cause::Refused(Reason::Unreachable));
    let (Ok(answer) | Err(Failure { reply: answer, .. })) = answer;
    match TakeAnswer::parse(answer) {
        TakeAnswer::Found { reply, .. } if has_others && reads_streams => call.add_streams(reply),
        TakeAnswer::Found { expiry, reply } => {
            let popped = Popped::new(&call.blocking, slot, call.database, expiry, reply);
            let (client, wait) = (client(call), std::mem::take(&mut call.previous_wait));
            with_shard(|shard| shard.forwarder.direct.forget(wait));
            with_messaging(|messaging, shard| match client {
                Some(client) => {
                    messaging.blocked.reply(shard, call, reply);
                    Returns::keep_until_sent(shard.connections, client, popped);
                }
                None => messaging.blocked.returns.queue(shard.tasks(), popped),
            });
        }
        TakeAnswer::Empty(ids) => call.record_last_ids(run, ids),
        // Entries that a group was given must reach the client. Its next read finds the error.
        TakeAnswer::Error(_) if call.has_streams() && call.command.is_write() => {}
        // The client reconnects after a close, but would pass an error on to its user.
        TakeAnswer::Error(_)
            if is_down && with_shard(|shard| shard.env.context.pops_paused_at.is_some()) =>
        {
            call.must_close = true;
        }
        // A slot without a leader does not stop the client's other queues.
        TakeAnswer::Error(_) if is_down && has_others && !reads_streams => {
            waits::on_unreachable(call, run);
        }
        TakeAnswer::Error(error) => reply(call, error),
    }
}

/// Sends a WAIT for each run that has none, and counts the client as blocked.
fn send_waits(call: &mut BlockingCall) {
    with_messaging(|messaging, _| {
        let has_waited = &mut messaging.blocked.waiters[call.index].has_waited;
        messaging.blocked.waiting_count += usize::from(!std::mem::replace(has_waited, true));
    });
    waits::check_routes(call);
    waits::send_due(call);
    with_shard(|shard| shard.cancel(std::mem::take(&mut call.previous_wait)));
}

/// Replies if the command has the entries of its streams, or must not wait any longer. Returns
/// whether the command has ended.
fn reply_if_ended(call: &BlockingCall) -> bool {
    let Some(client) = client(call) else { return true };
    with_messaging(|messaging, shard| {
        let waiter = &mut messaging.blocked.waiters[call.index];
        let unblocked = waiter.unblockers.first().map(|(_, end)| end.clone());
        let end = unblocked.or_else(|| end_of_wait(shard, call, client));
        let Some(reply) = call.final_reply(end) else { return false };
        waiter.answer_unblockers(shard, !call.has_streams());
        messaging.blocked.reply(shard, call, &reply);
        true
    })
}

/// Why the client must stop waiting, apart from CLIENT UNBLOCK.
fn end_of_wait(io: &ShardIo<'_>, call: &BlockingCall, client: ConnectionId) -> Option<EndOfWait> {
    let (context, session) = (&io.env.context, &io.connections.get(client)?.session);
    let user = session.login.user.as_ref();
    if call.must_close || context.shutdown_began_at.is_some() || is_paused(io, call) {
        Some(EndOfWait::Shutdown)
    } else if let Some(denial) = user.and_then(|user| user.check(call.command, &call.args()).err())
    {
        context.own_shared_counters().calls.count_rejected(call.command.number);
        Some(EndOfWait::Denied(deny(context, session, denial).into()))
    } else if let Some(error) = context.read_only_error_for(call.command) {
        Some(EndOfWait::Denied(error.into()))
    } else {
        (io.now() >= call.timeout_at()).then_some(EndOfWait::Timeout)
    }
}

/// A node that is about to stop starts no pop, because it may be unable to undo it.
fn is_paused(io: &ShardIo<'_>, call: &BlockingCall) -> bool {
    call.pops() && io.env.context.pops_paused_at.is_some()
}

/// Whether CLIENT PAUSE holds the command. Clients of other nodes may still push.
fn is_client_paused(call: &BlockingCall) -> bool {
    let pause = with_clients(|clients, _, _| clients.backpressure.requested_pause());
    pause.is_some_and(|pause| pause.covers(call.command.is_write()))
}

/// Waits for the end of CLIENT PAUSE without a WAIT, so that other clients get the elements.
async fn until_unpaused(call: &mut BlockingCall) {
    waits::cancel_all(call);
    while is_client_paused(call) && !reply_if_ended(call) {
        wait::until_woken(wait::retry_time(task::now().moment)).await;
    }
}

/// Waits while the node has no lease on its users, since the client's user may be deleted.
async fn until_user_is_confirmed(call: &BlockingCall) {
    while with_messaging(|messaging, _| messaging.pushes_held_until.is_some())
        && client(call).is_some()
    {
        wait::until_woken(Moment::NEVER).await;
    }
}

/// The command's client; `None` once it has its reply, or has gone.
fn client(call: &BlockingCall) -> Option<ConnectionId> {
    with_messaging(|messaging, _| Some(messaging.blocked.waiters[call.index].client?.connection_id))
}

fn reply(call: &BlockingCall, reply: &[u8]) {
    with_messaging(|messaging, shard| messaging.blocked.reply(shard, call, reply));
}
