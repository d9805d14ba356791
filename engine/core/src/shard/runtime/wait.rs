//! How a task waits: for an event, for a time, or until another part of the shard wakes it.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::task::{Event, Mailbox, now, with_mailbox};
use super::task_runner::with_shard;
use crate::shard::context::TICK_INTERVAL;

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Takes the oldest wanted answer or turn; `None` if there is none, and none was asked for.
pub(crate) async fn for_event(is_wanted: impl Fn(&Event) -> bool) -> Option<Event> {
    let take = |it: &mut Mailbox| {
        let event = it.events.iter().position(&is_wanted).and_then(|at| it.events.remove(at));
        match event {
            Some(Event::Turn) => it.awaits_turn = false,
            Some(_) => it.awaited_answer_count -= 1,
            None if it.awaited_answer_count > 0 || it.awaits_turn => return Poll::Pending,
            None => {}
        }
        Poll::Ready(event)
    };
    poll_fn(|_| with_mailbox(take)).await
}

/// Asks for [`Event::Turn`], unless that is done already.
pub(crate) fn request_turn() {
    with_mailbox(|it| it.progress.needs_next_turn |= !std::mem::replace(&mut it.awaits_turn, true));
}

/// Lets the shard serve other clients, and read its clock.
pub(crate) async fn for_next_turn() {
    request_turn();
    for_event(|it| matches!(it, Event::Turn)).await;
}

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

/// Waits until `moment`, even if the task is woken earlier.
pub(crate) async fn until(moment: Moment) {
    while now().moment < moment {
        until_woken(moment).await;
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
    until(retry_time(now().moment)).await;
}

/// Pauses between two looks at the work of another thread, for longer as the wait goes on.
pub(crate) async fn until_next_poll(waiting_since: Moment) {
    let now = now().moment;
    until(now + (now.since(waiting_since) / 8).clamp(POLL_INTERVAL_MIN, TICK_INTERVAL)).await;
}
