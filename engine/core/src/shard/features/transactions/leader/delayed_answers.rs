//! Answers to steps that wait until the slot's read permits have ended, or until the clients that a
//! `Replace` has woken have sent their takes.
//!
//! A transaction takes effect while it holds all its locks. But followers know of no lock, so one
//! could go on serving an older value than the step has written or read. Once the coordinator has
//! its answers, it may unlock any other slot. The locks keep the slot from issuing new permits.

use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::batch_step::{Obstacle, Replaced};
use piccolo_schema::time::{Moment, UnixMillis};

use super::Participant;
use super::locks::Locks;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::step::{AttemptId, Run, RunMode, StepAnswer, TimeReport};

/// A batch ends rather than wait longer for a woken client.
const TAKE_WAIT_MAX: Duration = Duration::from_millis(25);

/// At most one answer for each request in flight. None waits much longer than a lease.
#[derive(Debug, Default)]
pub(crate) struct DelayedAnswers(Vec<DelayedAnswer>);

#[derive(Debug)]
struct DelayedAnswer {
    slot: Slot,
    id: AttemptId,
    requester: Requester,
    since: Moment,
    answer: Answer,
}

#[derive(Debug)]
enum Answer {
    Run(Vec<u8>, Option<TimeReport>),
    Replace(Replaced),
}

impl Participant<'_> {
    /// Delays the answer to a `Run` if a follower may serve older values. Otherwise returns it.
    #[inline(never)]
    pub(super) fn delay_for_permits(
        &mut self,
        &Run { id, mode, time, .. }: &Run<'_>,
        requester: Requester,
        mut answer: Vec<u8>,
    ) -> Option<Vec<u8>> {
        let Self { ref mut replicas, slot, slot_index, .. } = *self;
        let uncommitted = replicas.change_awaiting_holder(slot);
        // Without a lock, the slot may issue new permits as soon as the old ones have ended.
        if mode == RunMode::Unlocked
            && let Some(version) = uncommitted
        {
            replicas.reply_when_committed(slot_index, version, requester, &answer);
            return None;
        }
        let has_written = StepAnswer::Wrote.is_prefix_of(&answer);
        let has_read = StepAnswer::Read.is_prefix_of(&answer);
        let is_ahead = has_written || has_read && uncommitted.is_some();
        if !(is_ahead && has_issued_permits(replicas, slot)) {
            return Some(answer);
        }
        let time_report = time.and_then(|_| TimeReport::take_from(&mut answer));
        self.delay(id, requester, Answer::Run(answer, time_report));
        None
    }

    /// Answers a `Replace`, now or later.
    pub(super) fn send_replaced(&mut self, id: AttemptId, requester: Requester, answer: Replaced) {
        let has_written = answer.replies.iter().any(|(_, has_written)| *has_written);
        let outdates_permits = has_written && has_issued_permits(self.replicas, self.slot);
        let may_have_read_ahead = self.replicas.change_awaiting_holder(self.slot).is_some();
        if outdates_permits || may_have_read_ahead || answer.obstacle == Some(Obstacle::WokenClient)
        {
            self.delay(id, requester, Answer::Replace(answer));
        } else {
            self.env.reply_long(requester, answer.encode());
        }
    }

    fn delay(&mut self, id: AttemptId, requester: Requester, answer: Answer) {
        let (slot, since) = (self.slot, self.env.context.now.moment);
        if has_issued_permits(self.replicas, slot) {
            self.replicas.revoke_permits(since, self.slot_index);
        }
        let delayed = DelayedAnswer { slot, id, requester, since, answer };
        self.participants.delayed_answers.0.push(delayed);
    }
}

impl DelayedAnswers {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sends the answers that need not wait any more.
    #[inline(never)]
    pub(crate) fn send_due(&mut self, replicas: &Replicas, env: &mut ShardEnv) {
        let now = env.context.now;
        for due in self.0.extract_if(.., |delayed| !delayed.must_wait(replicas, now.moment)) {
            env.reply_long(due.requester, due.answer.encode_at(now.wall));
        }
    }
}

impl DelayedAnswer {
    /// An attempt that has lost its locks cannot commit, and so awaits nothing.
    fn must_wait(&self, replicas: &Replicas, now: Moment) -> bool {
        let locks = Locks::of(&replicas.local_slots[replicas.slot_index(self.slot)]);
        let holder =
            locks.and_then(|locks| locks.holders.iter().find(|holder| holder.id == self.id));
        holder.is_some_and(|holder| {
            has_issued_permits(replicas, self.slot)
                || now.since(self.since) < TAKE_WAIT_MAX && holder.woken_clients.lack_take(replicas)
        })
    }
}

impl Answer {
    /// The attempt cannot take effect before `now`, so its keys must be alive until then.
    fn encode_at(self, now: UnixMillis) -> Vec<u8> {
        match self {
            Self::Run(mut answer, report) => {
                if let Some(report) = report {
                    TimeReport { clock: report.clock.max(now), ..report }.append_to(&mut answer);
                }
                answer
            }
            Self::Replace(mut answer) => {
                answer.times[0] = answer.times[0].max(now);
                answer.encode()
            }
        }
    }
}

pub(super) fn has_issued_permits(replicas: &Replicas, slot: Slot) -> bool {
    replicas.group(slot).is_some_and(Group::has_issued_permits)
}
