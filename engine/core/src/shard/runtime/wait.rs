//! How a task waits for anything but a slot: for a time, for the answers of particular shards, or
//! until another part of the shard wakes it.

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
/// A lost request has the answer `None`.
pub(crate) async fn call_shards(
    shards: &[ShardAddress],
    body: &[u8],
    mut on_answer: impl FnMut(Option<&[u8]>),
) {
    let inbox = with_shard(|shard| {
        let inbox = Inbox::of_task(shard.tasks().running);
        for to in shards {
            shard.send(&inbox, 0, Target::Once(*to), body);
        }
        inbox
    });
    let mut unanswered_count = shards.len();
    while unanswered_count > 0 {
        until_woken(Moment::NEVER).await;
        for answer in inbox.take() {
            on_answer(answer.reply.as_deref());
            unanswered_count -= 1;
        }
    }
}

/// Sends a direct request to one shard, and returns its answer; `None` if the request was lost.
pub(crate) async fn call_shard(shard: ShardAddress, body: &[u8]) -> Option<Vec<u8>> {
    let mut answer = None;
    call_shards(&[shard], body, |it| answer = it.map(<[u8]>::to_vec)).await;
    answer
}
