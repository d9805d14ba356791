//! Commits without a voter that is slow or down, by the fsyncs of the others.
//!
//! A voter is *late* once a commit has waited for it for [`ACKNOWLEDGEMENT_WAIT`]. Changes in all
//! of its slots then request their fsyncs at once, until it acknowledges one before its commit.
//! Each time that a voter becomes late, all writes stall. So a hold-down limits how often that is.

use std::collections::VecDeque;
use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot, Version};
use piccolo_schema::time::Moment;

use super::Slots;
use crate::shard::env::ShardEnv;

/// How long a change waits for an applied quorum after its first acknowledgement.
const ACKNOWLEDGEMENT_WAIT: Duration = Duration::from_millis(2);

/// Added for each waiting change: a healthy voter applies a whole batch before it acknowledges.
const WAIT_PER_CHANGE: Duration = Duration::from_micros(10);

const WAIT_MAX: Duration = Duration::from_millis(8);

/// If a voter becomes late this soon after a pause, it stays late this long.
const HOLD_DOWN: Duration = Duration::from_millis(200);

/// A voter that was late for this long has paused. A busy voter is often late for a moment.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// With more waiting changes, needless fsyncs cost more than the stalls that a hold-down saves.
const HOLD_DOWN_CHANGES_MAX: usize = 100;

/// The voters that are late in the slots led by a shard.
#[derive(Debug, Default)]
pub(crate) struct LateVoters {
    pub(super) nodes: Vec<NodeId>,
    /// Since when each of these changes has waited for an applied quorum, oldest first.
    waiting_changes: VecDeque<(Moment, Slot, Version)>,
    /// When a voter last became late.
    late_since: Moment,
    /// When a voter was last on time again after a pause.
    resumed_at: Option<Moment>,
    /// The late voters stay late until then.
    hold_down_until: Moment,
}

impl LateVoters {
    /// When [`Slots::check_late_voters`] may find one.
    #[inline]
    pub(crate) fn deadline(&self) -> Moment {
        self.waiting_changes.front().map_or(Moment::NEVER, |(since, ..)| {
            let batch = WAIT_PER_CHANGE * self.waiting_changes.len() as u32;
            *since + (ACKNOWLEDGEMENT_WAIT + batch).min(WAIT_MAX)
        })
    }

    fn on_late(&mut self, now: Moment, node: NodeId) {
        if !self.nodes.contains(&node) {
            self.nodes.push(node);
            self.late_since = now;
            if self.resumed_at.is_some_and(|at| now.since(at) < HOLD_DOWN)
                && self.waiting_changes.len() <= HOLD_DOWN_CHANGES_MAX
            {
                self.hold_down_until = now + HOLD_DOWN;
            }
        }
    }

    #[inline]
    fn on_timely(&mut self, now: Moment, node: NodeId) {
        if self.nodes.contains(&node) && now >= self.hold_down_until {
            self.nodes.retain(|late| *late != node);
            self.resumed_at = (now.since(self.late_since) >= PAUSE_MIN).then_some(now);
        }
    }
}

impl Slots {
    /// Call after a replica has handled the acknowledgement of an uncommitted `version`.
    #[inline]
    pub(super) fn on_timely_ack(
        &mut self,
        now: Moment,
        from: NodeId,
        slot: Slot,
        version: Version,
    ) {
        self.late_voters.on_timely(now, from);
        if self.group(slot).is_some_and(|group| group.awaits_applied_quorum(version)) {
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
                    self.late_voters.on_late(env.context.now.moment, node);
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

    /// A voter is late twice for `late_millis`, `gap_millis` apart. Returns whether it stays late.
    fn stays_late(late_millis: u64, gap_millis: u64, waiting: usize) -> bool {
        let (mut voters, node) = (LateVoters::default(), NodeId(1));
        voters.waiting_changes.resize(waiting, (Moment(0), Slot::default(), Version::ZERO));
        for millis in [0, late_millis + gap_millis] {
            voters.on_late(Moment(1000 * millis), node);
            voters.on_timely(Moment(1000 * (millis + late_millis)), node);
        }
        voters.nodes.contains(&node)
    }

    #[test]
    fn only_a_voter_that_pauses_again_soon_under_a_light_load_stays_late() {
        assert!(stays_late(20, 5, 50));
        assert!(!stays_late(3, 5, 50) && !stays_late(20, 500, 50) && !stays_late(20, 5, 800));
    }
}
