//! Commits without a voter that is slow or down, by the fsyncs of the others.
//!
//! A voter is *late* once a commit has waited for it for [`ACKNOWLEDGEMENT_WAIT`]. Changes in all
//! of its slots then request their fsyncs at once, until it acknowledges one before its commit.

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

/// The voters that are late in the slots led by a shard.
#[derive(Debug, Default)]
pub(crate) struct LateVoters {
    pub(super) nodes: Vec<NodeId>,
    /// Since when each of these changes has waited for an applied quorum, oldest first.
    waiting_changes: VecDeque<(Moment, Slot, Version)>,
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
        self.late_voters.nodes.retain(|node| *node != from);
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
