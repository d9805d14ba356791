//! How a task waits for anything but a slot: for a time, for the answers of particular shards, or
//! until another part of the shard wakes it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::time::Moment;

use super::forwarding::direct::Target;
use super::inbox::Inbox;
use super::task_runner::with_shard;
use crate::shard::context::TICK_INTERVAL;

/// Waits until the task is woken, or at most until `deadline`. It may also end for no reason, so
/// the caller checks its condition again.
pub(crate) async fn until_woken(deadline: Moment) {
    let timer = (deadline, with_shard(|shard| shard.tasks().running));
    let has_timer = deadline != Moment::NEVER && with_shard(|it| it.tasks().timers.insert(timer));
    let mut has_waited = false;
    poll_fn(
        |_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending },
    )
    .await;
    if has_timer {
        with_shard(|shard| shard.tasks().timers.remove(&timer));
    }
}

/// Lets the tasks that were spawned so far send their first requests, within this turn.
pub(crate) async fn for_spawned_tasks() {
    with_shard(|shard| {
        let running = shard.tasks().running;
        shard.tasks().wake(running);
    });
    until_woken(Moment::NEVER).await;
}

/// When a request that has failed at `now` is sent again. Requests that fail at about the same time
/// get the same moment, and so share a turn and a packet.
pub(crate) fn retry_time(now: Moment) -> Moment {
    Moment((now.0 + 1).next_multiple_of(TICK_INTERVAL.as_micros() as u64))
}

/// Waits until a failed request may be sent again.
pub(crate) async fn until_retry() {
    let now = || with_shard(|shard| shard.now());
    let retry_at = retry_time(now());
    while now() < retry_at {
        until_woken(retry_at).await;
    }
}

/// Sends a direct request to each of `shards`, and passes each answer to `on_answer` as it arrives.
/// A request that is lost, or unanswered at `deadline`, has the answer `None`.
pub(crate) async fn call_shards(
    shards: &[ShardAddress],
    body: &[u8],
    deadline: Moment,
    mut on_answer: impl FnMut(ShardAddress, Option<&[u8]>),
) {
    let inbox = with_shard(|shard| Inbox::of_task(shard.tasks().running));
    let send = |to| with_shard(|shard| shard.send(&inbox, 0, Target::Once(to), body));
    let mut open: BTreeMap<_, _> = shards.iter().map(|to| (send(*to), *to)).collect();
    while !open.is_empty() {
        // Only a shard that uses messaging reports the requests to a silent node as lost.
        until_woken(with_shard(|shard| retry_time(shard.now()))).await;
        for answer in inbox.take() {
            open.remove(&answer.request).inspect(|to| on_answer(*to, answer.reply.as_deref()));
        }
        let is_over = |node| with_shard(|shard| shard.now() >= deadline || !shard.can_reach(node));
        for (request, to) in open.extract_if(.., |_, to| is_over(to.node)) {
            with_shard(|shard| shard.forwarder.direct.forget(request));
            on_answer(to, None);
        }
    }
}

/// Sends a direct request to one shard, and returns its answer; `None` if the request was lost.
pub(crate) async fn call_shard(shard: ShardAddress, body: &[u8]) -> Option<Vec<u8>> {
    let mut answer = None;
    call_shards(&[shard], body, Moment::NEVER, |_, it| answer = it.map(<[u8]>::to_vec)).await;
    answer
}
