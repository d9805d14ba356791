//! The takes of one round.
//!
//! Under a hold, all members pop at once. But a take can fail, or reach a new leader after a push.
//! So a member replies only once each key that it skips is found empty. If one is not, that member
//! and all later ones put their elements back, which the hold hides, and try again. A take that
//! finds its hold lost pops nothing, and is sent again once the skipped keys are found empty.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use piccolo_command::blocking::take::TakeAnswer;
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::{GroupId, Member, let_search_alone};
use crate::shard::features::blocking::call::BlockingCall;
use crate::shard::features::blocking::leader::rounds::{HOLD_TIME, LOCK_TIME};
use crate::shard::features::blocking::protocol::{
    Condition, end_forwarded, forward, may_take, pop_or_read,
};
use crate::shard::features::blocking::returns::Popped;
use crate::shard::features::messaging::with_messaging;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, Reason, cause_of};
use crate::shard::protocol::fields::TakeMode;
use crate::shard::protocol::internal::Internal;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};
use crate::simulation::Path;

/// One member's take, which its task shares with that of the round.
#[derive(Debug)]
pub(super) struct Assignment {
    /// The argument index of the key.
    pub(super) argument: usize,
    slot: Slot,
    /// The id of the request that holds the slot.
    hold: Option<u64>,
    waiter: usize,
    client_task: TaskId,
    round_task: TaskId,
    /// Under a hold: whether the keys that it skips were found empty.
    may_reply: OnceLock<bool>,
    /// Set once its elements are delivered or queued for their return, or it has none.
    has_ended: OnceLock<()>,
}

impl Assignment {
    /// Runs in the member's task.
    pub(super) async fn pop(&self, call: &mut BlockingCall, run: usize) {
        match self.hold {
            _ if !may_take(call) => {}
            Some(hold) => self.pop_under(hold, call, run).await,
            None => pop_or_read(call, run, 0, None).await,
        }
        self.has_ended.get_or_init(|| ());
        with_shard(|shard| shard.tasks().wake(self.round_task));
        if self.may_reply.get() == Some(&false) {
            // Its next attempt must find the elements that are put back.
            until_returned().await;
        }
    }

    async fn pop_under(&self, hold: u64, call: &mut BlockingCall, run: usize) {
        let mut answer = forward(call, run, hold, Condition::WhileHeld).await;
        // Even if the client has gone: later pops of its key may have to be undone first.
        while self.may_reply.get().is_none() {
            wait::until_woken(Moment::NEVER).await;
        }
        let may_reply = self.may_reply.get() == Some(&true);
        match answer.as_ref().and_then(|answer| answer.as_deref().ok()).map(TakeAnswer::parse) {
            Some(TakeAnswer::Found { expiry, reply }) if !may_reply => {
                Path::RoundUndoesPop.count();
                let popped = Popped::new(&call.blocking, self.slot, call.database, expiry, reply);
                with_messaging(|messaging, shard| {
                    messaging.blocked.returns.queue(shard.tasks(), popped);
                });
                answer = None;
            }
            Some(TakeAnswer::Empty(_)) if may_reply && may_take(call) => {
                answer = forward(call, run, hold, Condition::Always).await;
            }
            _ => {}
        }
        end_forwarded(call, run, answer).await;
    }

    fn has_ended(&self) -> bool {
        self.has_ended.get().is_some()
    }

    fn is_undecided(&self) -> bool {
        self.hold.is_some() && self.may_reply.get().is_none() && !self.has_ended()
    }

    fn has_lost_client(&self) -> bool {
        self.is_undecided()
            && with_messaging(|messaging, _| {
                messaging.blocked.waiters[self.waiter].client.is_none()
            })
    }

    fn set_may_reply(&self, may_reply: bool) {
        if self.may_reply.set(may_reply).is_ok() {
            with_shard(|shard| shard.tasks().wake(self.client_task));
        }
    }
}

/// A key that some takes must empty, because a later member skips it.
pub(super) struct SkippedKey {
    /// The index of the first member that skips it.
    member: usize,
    peek: SlotRequest<'static>,
}

impl SkippedKey {
    pub(super) fn new(
        database: Database,
        member: usize,
        slot: Slot,
        key: &[u8],
        hold: u64,
    ) -> Self {
        let (mode, command) = (TakeMode::Peek, [b"BLPOP", key, b"0"].into_iter().collect());
        let peek = Internal::Read { receipt: b"", number: 0, mode, wait: hold, command };
        Self { member, peek: peek.to(slot, database) }
    }
}

/// The takes of a round, in the order of its plan.
pub(super) struct Takes {
    group: GroupId,
    started_at: Moment,
    /// Each with the index of its member.
    all: Vec<(usize, Arc<Assignment>)>,
}

impl Takes {
    pub(super) fn new(group: GroupId) -> Self {
        Self { group, started_at: task::now().moment, all: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Adds the take from a member's key at `position`.
    pub(super) fn add(
        &mut self,
        index: usize,
        member: &Member,
        position: usize,
        hold: Option<u64>,
    ) -> Arc<Assignment> {
        let (argument, slot) = member.keys[position];
        let (client_task, round_task) = with_messaging(|messaging, shard| {
            (messaging.blocked.waiters[member.waiter].task, shard.tasks().running)
        });
        let (may_reply, has_ended) = Default::default();
        let take = Arc::new(Assignment {
            argument,
            slot,
            hold,
            waiter: member.waiter,
            client_task,
            round_task,
            may_reply,
            has_ended,
        });
        self.all.push((index, Arc::clone(&take)));
        take
    }

    /// Lets the members reply in turn, as the keys that they skip are found empty. Returns when the
    /// hold may end.
    pub(super) async fn confirm(&self, skipped: Vec<SkippedKey>) {
        Path::RoundWithHold.count();
        let answers = send_peeks(&skipped);
        let mut peeks = skipped.iter().zip(&*answers).peekable();
        let mut ended_count = 0;
        for (at, (member, take)) in self.all.iter().enumerate() {
            while let Some((key, may_skip)) = peeks.next_if(|(key, _)| key.member == *member) {
                if self.is_confirmed(may_skip).await {
                    continue;
                }
                // The peek may have overtaken a take that was sent again.
                self.until_all_ended(&self.all[ended_count..at], HOLD_TIME).await;
                ended_count = at;
                let again = send_peeks(std::slice::from_ref(key));
                if !self.is_confirmed(&again[0]).await {
                    return self.undo_undecided().await;
                }
            }
            // Put back in the order of their pops, the elements of a list would be reversed.
            if !take.has_lost_client() {
                take.set_may_reply(true);
            }
        }
        if self.all.iter().any(|(_, take)| take.is_undecided()) {
            self.undo_undecided().await;
        }
        self.until_ended(LOCK_TIME).await;
    }

    async fn is_confirmed(&self, may_skip: &OnceLock<bool>) -> bool {
        self.until(Moment::NEVER, || may_skip.get().is_some() || self.must_give_up()).await;
        may_skip.get() == Some(&true)
    }

    /// A stopping node must put the elements back before it exits.
    fn must_give_up(&self) -> bool {
        self.is_slow() && with_shard(|shard| shard.env.context.pops_paused_at.is_some())
    }

    fn is_slow(&self) -> bool {
        task::now().moment.since(self.started_at) >= LOCK_TIME
    }

    pub(super) async fn until_ended(&self, timeout: Duration) {
        self.until_all_ended(&self.all, timeout).await;
    }

    /// Within a slot, the latest pop is undone first, so that a list regains its order. No slot
    /// waits for another, since its hold could end meanwhile.
    async fn undo_undecided(&self) {
        let mut by_slot = BTreeMap::<_, Vec<_>>::new();
        for (_, take) in self.all.iter().filter(|(_, take)| take.is_undecided()) {
            by_slot.entry(take.slot).or_default().push(take);
        }
        let undo_latest = || {
            by_slot.retain(|_, takes| {
                while takes.pop_if(|take| take.has_ended()).is_some() {}
                takes.last().inspect(|take| take.set_may_reply(false)).is_some()
            });
            by_slot.is_empty()
        };
        self.until(task::now().moment + HOLD_TIME, undo_latest).await;
        self.all.iter().rev().for_each(|(_, take)| take.set_may_reply(false));
        until_returned().await;
    }

    async fn until_all_ended(&self, takes: &[(usize, Arc<Assignment>)], timeout: Duration) {
        let deadline = task::now().moment + timeout;
        for (_, take) in takes.iter().filter(|(_, take)| !take.is_undecided()) {
            self.until(deadline, || take.has_ended() || self.must_give_up()).await;
        }
    }

    async fn until(&self, deadline: Moment, mut is_done: impl FnMut() -> bool) {
        while !is_done() && task::now().moment < deadline {
            if self.is_slow() {
                let_search_alone(self.group);
            }
            wait::until_woken(deadline.min(wait::retry_time(task::now().moment))).await;
        }
    }
}

/// Asks whether each key may be skipped: it is empty, or its leader is unreachable. Peeks follow
/// the takes on their links and share their commits. Each answer wakes the running task.
fn send_peeks(keys: &[SkippedKey]) -> Arc<[OnceLock<bool>]> {
    let answers: Arc<[_]> = keys.iter().map(|_| OnceLock::new()).collect();
    let numbered = (0..).zip(keys).map(|(task_part_id, SkippedKey { peek, .. })| SlotRequest {
        task_part_id,
        body: peek.body.clone(),
        ..*peek
    });
    let requests: Vec<_> = numbered.collect();
    with_shard(|shard| {
        let (round, answers) = (shard.tasks().running, Arc::clone(&answers));
        shard.tasks().spawn(move || async move {
            call::send(requests);
            while let Some((part, answer)) = call::next_answer().await {
                answers[part as usize].get_or_init(|| {
                    answer.as_deref().ok().and_then(value::integer) == Some(0)
                        || cause_of(&answer) == Some(Cause::Refused(Reason::Unreachable))
                });
                with_shard(|shard| shard.tasks().wake(round));
            }
        });
    });
    answers
}

/// Waits until this shard has put back all elements, but not for an unreachable slot.
async fn until_returned() {
    let deadline = task::now().moment + HOLD_TIME;
    loop {
        wait::until_retry().await;
        if with_messaging(|messaging, _| messaging.blocked.returns.count()) == 0
            || task::now().moment >= deadline
        {
            return;
        }
    }
}
