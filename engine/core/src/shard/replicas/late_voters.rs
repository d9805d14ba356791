//! Commits without a voter that is slow or down, by the fsyncs of the others.
//!
//! A voter is *late* once a commit has waited too long for it. Changes in all of its slots then
//! request their fsyncs at once, until it acknowledges one before its commit.

use std::collections::VecDeque;
use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot, Version};
use piccolo_schema::time::Moment;

use super::Replicas;
use super::observer::Observer;
use crate::shard::env::ShardEnv;

const WAIT_MIN: Duration = Duration::from_millis(2);
const WAIT_MAX: Duration = Duration::from_millis(8);

/// The wait for each uncommitted write: a healthy voter executes a whole batch, with the writes of
/// its own clients, before it acknowledges.
const WAIT_PER_WRITE: Duration = Duration::from_micros(40);

/// How long the wait stays at its peak. Writes arrive in bursts, and a voter is busiest with a
/// burst before this shard gets its part of it.
const PEAK_LIFETIME: Duration = Duration::from_millis(100);

/// The voters that are late in the slots led by a shard.
#[derive(Debug, Default)]
pub(crate) struct LateVoters {
    pub(super) nodes: Vec<NodeId>,
    /// Since when each of these changes has waited for an applied quorum, oldest first.
    waiting_changes: VecDeque<(Moment, Slot, Version)>,
    /// How long a change waits for an applied quorum after its first acknowledgement.
    wait: Duration,
    wait_set_at: Moment,
}

impl LateVoters {
    /// When [`Replicas::check_late_voters`] may find one.
    #[inline]
    pub(crate) fn deadline(&self) -> Moment {
        self.waiting_changes.front().map_or(Moment::NEVER, |(since, ..)| *since + self.wait)
    }

    /// Sets the wait by the most `uncommitted_writes` that this shard has had recently.
    #[inline]
    fn adapt_wait(&mut self, now: Moment, uncommitted_writes: usize) {
        let wait = (WAIT_PER_WRITE * uncommitted_writes as u32).clamp(WAIT_MIN, WAIT_MAX);
        if wait >= self.wait || now.since(self.wait_set_at) > PEAK_LIFETIME {
            (self.wait, self.wait_set_at) = (wait, now);
        }
    }
}

impl<O: Observer> Replicas<O> {
    /// Call after a replica has handled the acknowledgement of an uncommitted `version`.
    #[inline]
    pub(super) fn on_timely_ack(
        &mut self,
        now: Moment,
        from: NodeId,
        slot: Slot,
        version: Version,
    ) {
        self.late_voters.nodes.retain(|node| *node != from);
        if self.group(slot).is_some_and(|group| group.awaits_applied_quorum(version)) {
            self.late_voters.adapt_wait(now, self.pending_replies.len());
            self.late_voters.waiting_changes.push_back((now, slot, version));
        }
    }

    /// Requests fsyncs for the changes that have waited too long.
    #[inline]
    pub(crate) fn check_late_voters(&mut self, env: &mut ShardEnv) {
        if !self.late_voters.waiting_changes.is_empty() {
            self.check_waiting_changes(env);
        }
    }

    #[inline(never)]
    fn check_waiting_changes(&mut self, env: &mut ShardEnv) {
        while let Some(&(_, slot, version)) = self.late_voters.waiting_changes.front() {
            let slot_index = self.slot_index(slot);
            let group = self.local_slots[slot_index].group.as_ref();
            if let Some(group) = group.filter(|it| it.awaits_applied_quorum(version)) {
                if env.context.now.moment < self.late_voters.deadline() {
                    return;
                }
                for node in group.voters_lacking(version) {
                    if !self.late_voters.nodes.contains(&node) {
                        self.late_voters.nodes.push(node);
                    }
                }
                self.with_group_then_run_effects(env, slot_index, |group, _, out| {
                    group.request_fsyncs(out);
                });
            }
            self.late_voters.waiting_changes.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_stays_long_between_bursts_of_writes() {
        let (mut voters, start) = (LateVoters::default(), Moment(1_000_000));
        let mut wait_after = |millis, writes| {
            voters.adapt_wait(start + Duration::from_millis(millis), writes);
            voters.wait.as_millis()
        };
        assert_eq!(wait_after(0, 50), 2);
        assert_eq!([wait_after(1, 800), wait_after(10, 1), wait_after(100, 100)], [8; 3]);
        assert_eq!([wait_after(102, 100), wait_after(203, 1)], [4, 2]);
    }
}
