//! Applies and logs a complete diff, one part in each turn.
//!
//! Meanwhile the replica is already at the diff's position, but its entries are not. So it
//! acknowledges nothing, queues appends and ignores all other messages: it cannot become leader.
//! Code that needs the entries anyway calls [`Replicas::finish_diff`] first.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_schema::comparison::ChecksumCursor;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::{Body, DiskInfo, Records, SlotMessage};
use piccolo_schema::time::Moment;
use piccolo_store::apply::apply;

use crate::shard::context::{Context, TICK_INTERVAL};
use crate::shard::env::ShardEnv;
use crate::shard::replicas::Replicas;
use crate::shard::replicas::observer::Observer;

/// The pause between two steps, in which clients are served.
const STEP_INTERVAL: Duration = Duration::from_millis(1);

/// Limit on a slot's queued appends. The leader resends those that are dropped.
const QUEUED_APPENDS_MAX: usize = 1 << 16;

/// Limit on the queued appends that one step delivers.
const APPENDS_PER_STEP_MAX: usize = 1024;

/// The diffs that a shard is applying.
#[derive(Debug)]
pub(crate) struct DiffApplications {
    by_slot: BTreeMap<Slot, Application>,
    /// When [`Replicas::continue_diffs`] is due.
    pub(crate) next_step_at: Moment,
}

/// What remains to be done for one diff.
#[derive(Debug)]
struct Application {
    parts: VecDeque<Vec<u8>>,
    expected_checksum: Option<u64>,
    queued_appends: VecDeque<(NodeId, SlotMessage)>,
}

impl Default for DiffApplications {
    fn default() -> Self {
        Self { by_slot: BTreeMap::new(), next_step_at: Moment::NEVER }
    }
}

impl DiffApplications {
    /// Whether a diff is being applied to the slot.
    #[inline]
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        !self.by_slot.is_empty() && self.by_slot.contains_key(&slot)
    }

    /// The lowest slot to which a diff is being applied.
    pub(crate) fn first(&self) -> Option<Slot> {
        self.by_slot.keys().next().copied()
    }

    /// Queues an append until the slot's diff is applied. Drops any other message.
    #[cold]
    pub(crate) fn defer(&mut self, from: NodeId, message: SlotMessage) {
        if let Some(Application { queued_appends, .. }) = self.by_slot.get_mut(&message.slot)
            && matches!(message.body, Body::Append { .. })
            && queued_appends.len() < QUEUED_APPENDS_MAX
        {
            queued_appends.push_back((from, message));
        }
    }
}

impl<O: Observer> Replicas<O> {
    /// If the slot's complete snapshot is a diff, activates its base and schedules its application.
    /// Returns whether it is a diff.
    pub(crate) fn begin_diff(&mut self, context: &mut Context, slot: Slot) -> bool {
        let Some(mut diff) = self.diffs.take_complete(slot) else { return false };
        let slot_index = self.slot_index(slot);
        let inactive = self.feed.disk.as_mut().and_then(|disk| {
            disk.wal.begin_diff(slot);
            disk.inactive_replicas.take(slot)
        });
        let (local_slot, totals) =
            (&mut self.local_slots[slot_index], &mut context.counters.entry_and_byte_totals);
        if let Some(inactive) = inactive {
            local_slot.table.replace(totals, slot, inactive.table);
        }
        local_slot.table.modify_and_update_totals(totals, slot, |tables| tables.watches = None);
        local_slot.free_idle_transition();
        self.feed.publish_without_wal(&mut self.observers, slot, None, local_slot);
        // The last part completes the diff, so an empty diff needs one too.
        diff.parts.resize(diff.parts.len().max(1), Vec::new());
        let application = Application {
            parts: diff.parts,
            expected_checksum: diff.expected_checksum,
            queued_appends: VecDeque::new(),
        };
        self.diff_applications.by_slot.insert(slot, application);
        self.diff_applications.next_step_at = context.now.moment;
        true
    }

    /// Takes the next step of one diff. Steps are slow while the disk is busy, unless the slot has
    /// lost its leader, and so may need this replica.
    #[cold]
    #[inline(never)]
    pub(crate) fn continue_diffs(&mut self, env: &mut ShardEnv) {
        let Some(slot) = self.diff_applications.first() else {
            self.diff_applications.next_step_at = Moment::NEVER;
            return;
        };
        self.continue_diff(env, slot);
        let is_disk_busy = self.feed.disk.as_ref().is_some_and(|it| !it.wal.has_spare_capacity());
        let has_leader = self.group(slot).is_some_and(|it| env.peers.can_send_to(it.leader()));
        self.diff_applications.next_step_at = env.context.now.moment
            + if is_disk_busy && has_leader { TICK_INTERVAL } else { STEP_INTERVAL };
    }

    /// Applies the next part of the slot's diff, if it has one. After the last part, delivers the
    /// queued appends, and then acknowledges.
    pub(crate) fn continue_diff(&mut self, env: &mut ShardEnv, slot: Slot) {
        if self.apply_next_part(env, slot) {
            return;
        }
        for _ in 0..APPENDS_PER_STEP_MAX {
            let Some(application) = self.diff_applications.by_slot.get_mut(&slot) else { return };
            let Some((from, mut append)) = application.queued_appends.pop_front() else {
                self.diff_applications.by_slot.remove(&slot);
                return self.acknowledge_diff(env, slot);
            };
            self.deliver_message(env, from, &mut append, DiskInfo::None);
        }
    }

    /// Applies the rest of the slot's diff at once, if it has one, and drops the queued appends.
    pub(crate) fn finish_diff(&mut self, env: &mut ShardEnv, slot: Slot) {
        while self.apply_next_part(env, slot) {}
        self.diff_applications.by_slot.remove(&slot);
    }

    fn acknowledge_diff(&mut self, env: &mut ShardEnv, slot: Slot) {
        self.with_group_then_run_effects(env, self.slot_index(slot), |group, grants, out| {
            if group.leader().is_some() {
                group.report_position_to(group.leader(), grants, out);
            }
        });
    }

    /// Applies and logs one part. Returns whether more parts remain.
    fn apply_next_part(&mut self, env: &mut ShardEnv, slot: Slot) -> bool {
        let slot_index = self.slot_index(slot);
        let Some(application) = self.diff_applications.by_slot.get_mut(&slot) else { return false };
        let Some(records) = application.parts.pop_front().map(Records::from) else { return false };
        let is_last = application.parts.is_empty();
        let (table, hasher) = (&mut self.local_slots[slot_index].table, env.context.hasher);
        let totals = &mut env.context.counters.entry_and_byte_totals;
        let applied = table.modify_and_update_totals(totals, slot, |tables| {
            apply(tables, hasher, &records, &mut self.lazy_free.tables)
        });
        if applied.is_err() {
            self.drop_mismatched_base(env, slot);
            return false;
        }
        let differs = |sum| table.checksum(&hasher, ChecksumCursor::default()).value != sum;
        if is_last && application.expected_checksum.is_some_and(differs) {
            // The leader may be the damaged replica, which only a third replica can tell.
            self.awaiting_scrub.insert(slot);
            env.context.warn(format!("the replica of slot {slot} differs from its leader's"));
        }
        let local_slot = &mut self.local_slots[slot_index];
        let end = local_slot.position().filter(|_| is_last);
        if let Some(disk) = &mut self.feed.disk {
            disk.log_diff(slot, &local_slot.table, &records, end);
        }
        if is_last {
            local_slot.update_group_size();
            self.feed.publish_without_wal(&mut self.observers, slot, end, local_slot);
            env.context.own_shared_counters().comparisons.applied_diffs.add(1);
            self.reservations.release(&env.context, slot);
        }
        !is_last
    }

    /// Drops a replica that its diff did not fit. The leader then sends all entries.
    fn drop_mismatched_base(&mut self, env: &mut ShardEnv, slot: Slot) {
        self.diff_applications.by_slot.remove(&slot);
        self.mark_damaged(&mut env.context, slot);
        self.discard_replica(env, self.slot_index(slot));
        self.drop_inactive_replica(slot);
    }
}
