//! How a task calls the leaders of slots, and particular shards.

use std::collections::BTreeMap;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::time::Moment;
use smallvec::SmallVec;

use super::forwarding::direct::Target;
use super::inbox::{DirectAnswer, Recipient};
use super::task::{Event, with_mailbox};
use super::task_runner::with_shard;
use super::{task, wait};
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, ReplyResult};

/// The most requests that [`slots`] has in flight, so that the slots' other clients are served in
/// between.
pub(crate) const REQUESTS_IN_FLIGHT_MAX: usize = 2048;

/// Sends a request to the leader of its slot, and returns the answer.
pub(crate) async fn slot(request: SlotRequest<'static>) -> ReplyResult {
    send([request]);
    next_answer().await.expect("each request is answered").1
}

/// Sends requests to the leaders of their slots, and returns the answers in the same order.
pub(crate) async fn slots(requests: Vec<SlotRequest<'static>>) -> Vec<ReplyResult> {
    let mut answers = vec![Ok(Vec::new()); requests.len()];
    let mut requests = requests.into_iter();
    for batch in answers.chunks_mut(REQUESTS_IN_FLIGHT_MAX) {
        let numbered = (0..).zip(requests.by_ref().take(batch.len()));
        send(numbered.map(|(task_part_id, it)| SlotRequest { task_part_id, ..it }));
        while let Some((part, answer)) = next_answer().await {
            batch[part as usize] = answer;
        }
    }
    answers
}

/// Sends requests without waiting. The task must take all their answers before it calls a slot.
/// The iterator must not use the task's mailbox.
pub(crate) fn send(requests: impl IntoIterator<Item = SlotRequest<'static>>) {
    with_mailbox(|it| {
        it.progress.requests.extend(requests.into_iter().inspect(|_| it.awaited_answer_count += 1));
    });
}

/// The next answer to arrive, with its request's `task_part_id`; `None` after the last.
pub(crate) async fn next_answer() -> Option<(u32, ReplyResult)> {
    match wait::for_event(|it| matches!(it, Event::Answer(..))).await {
        Some(Event::Answer(part, answer)) => Some((part, answer)),
        _ => None,
    }
}

/// The number of requests whose answers the task has not taken yet.
pub(crate) fn awaited_answer_count() -> usize {
    with_mailbox(|mailbox| mailbox.awaited_answer_count)
}

/// Waits for `count` answers that other parts of this node queue for the task.
pub(crate) async fn queued_answers(count: usize) -> Vec<Vec<u8>> {
    with_mailbox(|mailbox| mailbox.awaited_answer_count += count);
    let mut answers = Vec::new();
    while let Some((_, answer)) = next_answer().await {
        answers.extend(answer);
    }
    answers
}

/// Sets when the task's next requests time out at the latest. No leader executes them later.
pub(crate) fn set_deadline(deadline: Option<Moment>) {
    with_mailbox(|mailbox| mailbox.progress.deadline = deadline);
}

pub(crate) fn deadline() -> Option<Moment> {
    with_mailbox(|mailbox| mailbox.progress.deadline)
}

/// Whether a deadline of the task has passed, even with its extension.
pub(crate) fn has_passed(deadline: Moment) -> bool {
    task::now().moment >= extended(deadline)
}

/// A deadline of the task, with its extension so far.
pub(crate) fn extended(deadline: Moment) -> Moment {
    deadline + with_mailbox(|mailbox| mailbox.deadline_extension)
}

/// Sends a direct request without waiting, and returns its id. Each answer has `tag`, and wakes the
/// task.
pub(crate) fn send_direct(tag: u64, target: Target, body: &[u8]) -> u64 {
    with_shard(|shard| {
        let recipient = Recipient::Task(shard.tasks().running);
        shard.send_for(recipient, tag, target, body)
    })
}

/// Takes the answers that have arrived for the direct requests with the wanted ids.
pub(crate) fn take_direct_answers(is_wanted: impl Fn(u64) -> bool) -> Vec<DirectAnswer> {
    with_mailbox(|it| it.direct_answers.extract_if(.., |it| is_wanted(it.request)).collect())
}

/// Sends a direct request to each of `shards`, and passes each answer to `on_answer` as it arrives.
/// A request that is lost, or unanswered at `deadline`, has an unknown outcome.
pub(crate) async fn shards(
    shards: &[ShardAddress],
    body: &[u8],
    deadline: Moment,
    on_answer: impl FnMut(ShardAddress, ReplyResult),
) {
    let send = |to: &ShardAddress| (send_direct(0, Target::Once(*to), body), *to);
    answers_of_shards(shards.iter().map(send).collect(), deadline, on_answer).await;
}

/// As [`shards`], for the requests with these ids, which have been sent.
pub(crate) async fn answers_of_shards(
    mut open: BTreeMap<u64, ShardAddress>,
    deadline: Moment,
    mut on_answer: impl FnMut(ShardAddress, ReplyResult),
) {
    while !open.is_empty() {
        // Only a shard that uses messaging reports the requests to a silent node as lost.
        wait::until_woken(wait::retry_time(task::now().moment)).await;
        for answer in take_direct_answers(|request| open.contains_key(&request)) {
            open.remove(&answer.request)
                .inspect(|to| on_answer(*to, result_of(answer.reply.map(SmallVec::into_vec))));
        }
        let is_over = |node| with_shard(|shard| shard.now() >= deadline || !shard.can_reach(node));
        for (request, to) in open.extract_if(.., |_, to| is_over(to.node)) {
            with_shard(|shard| shard.forwarder.direct.forget(request));
            on_answer(to, result_of(None));
        }
    }
}

/// Sends a direct request to one shard, and returns its answer.
pub(crate) async fn shard(shard: ShardAddress, body: &[u8]) -> ReplyResult {
    let mut answer = Ok(Vec::new());
    shards(&[shard], body, Moment::NEVER, |_, it| answer = it).await;
    answer
}

/// Lets `pass_on` give a request to another part of this shard, which must answer it.
pub(crate) async fn own_shard(pass_on: impl FnOnce(Requester)) -> ReplyResult {
    let requester = with_shard(|shard| {
        let recipient = Recipient::Task(shard.tasks().running);
        shard.forwarder.direct.open_here(&shard.env.context, recipient)
    });
    pass_on(requester);
    loop {
        wait::until_woken(Moment::NEVER).await;
        if let Some(answer) = take_direct_answers(|id| id == requester.address.request_id()).pop() {
            return result_of(answer.reply.map(SmallVec::into_vec));
        }
    }
}

/// A direct request without a reply is lost.
fn result_of(reply: Option<Vec<u8>>) -> ReplyResult {
    let reply = reply.ok_or(ClusterError::OutcomeUnknown)?;
    Cause::decode(&reply).result(reply)
}
