//! Answers to `Run` steps that wait until the slot's read permits have ended.
//!
//! A transaction takes effect while it holds all its locks. But followers know of no lock, so one
//! could go on serving an older value than the step has written or read. Once the coordinator has
//! its answers, it may unlock any other slot. The locks keep the slot from issuing new permits.

use piccolo_ring::group::Group;
use piccolo_schema::ids::Slot;

use super::Participant;
use super::locks::Locks;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::step::{AttemptId, Run, RunMode, StepAnswer, TimeReport};

/// At most one answer for each request in flight. None waits much longer than a lease.
#[derive(Debug, Default)]
pub(crate) struct DelayedAnswers(Vec<DelayedAnswer>);

#[derive(Debug)]
struct DelayedAnswer {
    slot: Slot,
    id: AttemptId,
    requester: Requester,
    answer: Vec<u8>,
    time_report: Option<TimeReport>,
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
        let Self { ref mut participants, ref mut replicas, ref env, slot, slot_index, .. } = *self;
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
        if !(is_ahead && awaits_permits(replicas, slot, id)) {
            return Some(answer);
        }
        replicas.revoke_permits(env.context.now.moment, slot_index);
        let time_report = time.and_then(|_| TimeReport::take_from(&mut answer));
        let delayed = DelayedAnswer { slot, id, requester, answer, time_report };
        participants.delayed_answers.0.push(delayed);
        None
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
        for mut due in self.0.extract_if(.., |it| !awaits_permits(replicas, it.slot, it.id)) {
            if let Some(report) = due.time_report {
                // The attempt cannot take effect earlier, so its keys must be alive until now.
                let clock = report.clock.max(env.context.now.wall);
                TimeReport { clock, ..report }.append_to(&mut due.answer);
            }
            env.reply_long(due.requester, due.answer);
        }
    }
}

/// An attempt that has lost its locks cannot commit, and so awaits nothing.
fn awaits_permits(replicas: &Replicas, slot: Slot, id: AttemptId) -> bool {
    replicas.group(slot).is_some_and(Group::has_issued_permits)
        && Locks::of(&replicas.local_slots[replicas.slot_index(slot)])
            .is_some_and(|locks| locks.holders.iter().any(|holder| holder.id == id))
}
