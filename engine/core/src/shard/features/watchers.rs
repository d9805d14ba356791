//! The change history that a shard keeps for watchers: the latest steps of its replicas, each
//! visible once it is known to be committed. Followers keep steps too, so that they survive a
//! failover.
//!
//! Any of it may be dropped at any time: a watcher detects the gap between its steps.

mod edits;
pub(crate) mod polls;
mod recent;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::Moment;
use piccolo_schema::watch::Poll;
use piccolo_schema::watch::reply::{PollReply, Step};
use piccolo_store::{KeyHasher, Tables};
use piccolo_wal::position::SlotPosition;

use crate::shard::context::Context;
use crate::shard::replicas::change_feed::{Delta, SlotChange};
use crate::shard::replicas::local_slot::LocalSlot;
use crate::shard::replicas::partition::SlotPartition;
use polls::WaitingPolls;
use recent::RecentCommittedChanges;

/// Limit on the bytes of committed steps in all shards of a node. Uncommitted steps have the same
/// limit.
const NODE_BYTES_MAX: usize = 32 << 20;

/// Each shard may keep at least this much, because a whole database may be in one shard.
const SHARD_BYTES_MIN: usize = 4 << 20;

/// The recent changes of one shard's slots, as the steps that watchers poll for.
#[derive(Debug)]
pub(crate) struct WatcherHistory {
    partition: SlotPartition,
    hasher: KeyHasher,
    /// By slot index; `None` for a slot that holds nothing.
    change_chain_by_slot_index: Vec<Option<ReplicaChangeChain>>,
    /// The size of the uncommitted steps of all slots together.
    uncommitted_bytes: usize,
    /// The limit on this shard's committed steps, and separately on its uncommitted ones.
    bytes_max: usize,
    recent_committed_changes: RecentCommittedChanges,
    pub(super) last_polled_at: Moment,
    waiting_polls: WaitingPolls,
}

/// The gapless sequence of one replica's steps.
#[derive(Debug)]
struct ReplicaChangeChain {
    /// The position at which the next released step starts.
    position: SlotPosition,
    /// Whether that position is committed and released to watchers.
    is_visible_to_watchers: bool,
    /// The steps after that position, which are not yet known to be committed.
    uncommitted: VecDeque<Step>,
    /// The last step has keys but no values yet. A follower learns of a commit only with the next
    /// change, which may never come, and cannot afford a second copy of a value in every slot.
    lacks_values: bool,
}

impl ReplicaChangeChain {
    fn new(position: SlotPosition) -> Self {
        Self {
            position,
            is_visible_to_watchers: false,
            uncommitted: VecDeque::new(),
            lacks_values: false,
        }
    }

    /// A step that changes no key.
    fn step_without_key_edits(&self, slot: Slot, to: Version) -> Step {
        Step { slot, era: self.position.era, from: self.position.last, to, edits: Vec::new() }
    }
}

impl WatcherHistory {
    pub(super) fn new(partition: SlotPartition, context: &Context) -> Self {
        let bytes_max = (NODE_BYTES_MAX / usize::from(context.shards)).max(SHARD_BYTES_MIN);
        Self {
            partition,
            hasher: context.hasher,
            change_chain_by_slot_index: partition.slots().map(|_| None).collect(),
            uncommitted_bytes: 0,
            bytes_max,
            recent_committed_changes: RecentCommittedChanges::new(bytes_max, context.now.moment),
            last_polled_at: context.now.moment,
            waiting_polls: WaitingPolls::default(),
        }
    }

    /// Whether a poll waits for this shard's next step.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.waiting_polls.tasks.is_empty()
    }

    /// Records the change that was just applied to `local_slot` as an uncommitted step. Without
    /// records, in a new era or over capacity, it restarts the slot's chain: watchers see a gap.
    #[inline(never)]
    pub(super) fn record_change(&mut self, change: &SlotChange<'_>, local_slot: &LocalSlot) {
        let SlotChange { slot, version: to, delta } = *change;
        let records = if let Delta::Records(records) = delta { Some(records) } else { None };
        let slot_index = self.partition.slot_index(slot);
        let Some(group) = local_slot.group.as_ref().filter(|_| to > Version::ZERO) else {
            return self.restart_chain(slot_index, None);
        };
        let key_edits = records
            .and_then(|records| edits::key_edits_from_records(records, self.step_bytes_max()));
        let lacks_values = key_edits.is_some();
        let edits = key_edits.or_else(|| edits::database_edits_from_records(records?));
        let era = group.era();
        let chain = self.change_chain_by_slot_index[slot_index]
            .as_mut()
            .filter(|chain| chain.position.era == era);
        let (Some(chain), Some(edits)) = (chain, edits) else {
            return self.restart_chain(slot_index, Some(SlotPosition { era, last: to }));
        };
        let from = chain.uncommitted.back().map_or(chain.position.last, |step| step.to);
        let step = Step { slot, era, from, to, edits };
        self.uncommitted_bytes += step.bytes();
        chain.uncommitted.push_back(step);
        chain.lacks_values = lacks_values;
        if group.is_leader() {
            self.fill_values(slot, &local_slot.table);
        }
        // Followers leave half of the capacity to leaders.
        let capacity = if group.is_leader() { self.bytes_max } else { self.bytes_max / 2 };
        if self.uncommitted_bytes > capacity {
            self.restart_chain(slot_index, Some(SlotPosition { era, last: to }));
        }
    }

    /// Fills in the values of a replica's last step. `tables` must be unchanged since that step.
    #[inline(never)]
    pub(super) fn fill_values(&mut self, slot: Slot, tables: &Tables) {
        let capacity = self.step_bytes_max();
        if let Some(chain) = &mut self.change_chain_by_slot_index[self.partition.slot_index(slot)]
            && std::mem::take(&mut chain.lacks_values)
            && let Some(step) = chain.uncommitted.back_mut()
        {
            self.uncommitted_bytes -= step.bytes();
            edits::fill_values(&mut step.edits, tables, self.hasher, capacity);
            self.uncommitted_bytes += step.bytes();
        }
    }

    /// The most bytes of edits in one step. A larger step names only its databases.
    fn step_bytes_max(&self) -> usize {
        self.bytes_max / 4
    }

    /// Releases a replica's steps up to `committed`. All changes up to `held` must be recorded.
    pub(super) fn release_committed_steps(
        &mut self,
        slot: Slot,
        held: SlotPosition,
        committed: Version,
        local_slot: &LocalSlot,
    ) {
        let (slot_index, committed) = (self.partition.slot_index(slot), committed.min(held.last));
        if self.change_chain_by_slot_index[slot_index]
            .as_ref()
            .is_none_or(|chain| chain.position.era != held.era)
        {
            self.restart_chain(slot_index, Some(held));
        }
        let last = self.change_chain_by_slot_index[slot_index]
            .as_ref()
            .and_then(|chain| chain.uncommitted.back());
        // A new leader changes its tables without first filling in the values.
        let is_leader = local_slot.group.as_ref().is_some_and(|group| group.is_leader());
        if last.is_some_and(|step| is_leader || step.to <= committed) {
            self.fill_values(slot, &local_slot.table);
        }
        let chain = self.change_chain_by_slot_index[slot_index].as_mut();
        let Some(chain) = chain.filter(|chain| chain.position.last <= committed) else { return };
        while let Some(step) = chain.uncommitted.pop_front_if(|step| step.to <= committed) {
            self.uncommitted_bytes -= step.bytes();
            (chain.position.last, chain.is_visible_to_watchers) = (step.to, true);
            self.recent_committed_changes.push(step);
        }
        chain.uncommitted.shrink_to(2 * chain.uncommitted.len() + 4);
        // Elections and config changes use versions too, and another replica's steps may start at
        // one.
        if chain.position.last < committed || !chain.is_visible_to_watchers {
            self.recent_committed_changes.push(chain.step_without_key_edits(slot, committed));
            (chain.position.last, chain.is_visible_to_watchers) = (committed, true);
        }
    }

    /// Drops a slot's uncommitted steps, and starts a new chain at `position`, if there is one.
    fn restart_chain(&mut self, slot_index: usize, position: Option<SlotPosition>) {
        if let Some(broken) = std::mem::replace(
            &mut self.change_chain_by_slot_index[slot_index],
            position.map(ReplicaChangeChain::new),
        ) {
            self.uncommitted_bytes -= broken.uncommitted.iter().map(Step::bytes).sum::<usize>();
        }
    }

    /// Fills in the steps that `poll` requests. A watcher that is new or has missed steps also gets
    /// the position of every slot; otherwise it would notice a gap only at that slot's next change.
    pub(super) fn read(&self, poll: &Poll, response: &mut PollReply) {
        let default_cursor = if poll.from_now { u64::MAX } else { 0 };
        let cursor =
            poll.cursors.get(usize::from(response.shard)).copied().unwrap_or(default_cursor);
        self.recent_committed_changes.read(cursor, poll, response);
        if !self.recent_committed_changes.has_all_changes_from(cursor) {
            let positions =
                self.partition.slots().zip(&self.change_chain_by_slot_index).filter_map(
                    |(slot, chain)| {
                        let chain = chain.as_ref().filter(|chain| chain.is_visible_to_watchers)?;
                        poll.select_edits(&chain.step_without_key_edits(slot, chain.position.last))
                    },
                );
            response.steps.extend(positions);
        }
    }
}
