//! Damaged replicas: those whose entries differ from the other replicas' at the same version. Such
//! a replica is no base for a diff, and keeps its entries until a snapshot replaces them.

use std::time::Duration;

use piccolo_ring::group::Step;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

/// How long a damaged leader requests no votes after it has resigned. If it deposed a slow
/// successor, that replica would need a snapshot from it. But it may be the only one that can win,
/// and after 5 s without a leader the slot can enter recovery.
const CAMPAIGN_PAUSE: Duration = Duration::from_secs(3);

impl<O: Observer> Replicas<O> {
    /// Counts and logs that the slot's replica here is damaged, unless that is known.
    pub(crate) fn mark_damaged(&mut self, context: &mut Context, slot: Slot) {
        if !self.damaged.contains(slot) {
            self.damaged.insert(slot);
            context.own_shared_counters().comparisons.damaged.add(1);
            context.warn(format!(
                "the replica of slot {slot} differs from the other replicas, and will be \
                 replaced: test this machine's memory"
            ));
        }
    }

    /// Makes each damaged follower request a snapshot, and each damaged leader become a follower.
    pub(crate) fn request_repairs(&mut self, env: &mut ShardEnv) {
        for slot in self.damaged.iter().collect::<Vec<_>>() {
            self.request_repair(env, slot);
        }
    }

    pub(crate) fn request_repair(&mut self, env: &mut ShardEnv, slot: Slot) {
        self.with_group_then_run_effects(env, self.slot_index(slot), |group, _, out| {
            let synced = group.config().voters.iter().find(|voter| group.is_synced(**voter));
            if let Some(&voter) = synced.filter(|_| group.serves()) {
                group.take_step(Step::Transfer(voter), out);
            } else if !group.is_leader() && group.is_quiet() {
                group.refuse_snapshot(out);
            }
        });
    }

    /// Called when the slot's leader here resigns.
    #[cold]
    pub(super) fn pause_campaigns_if_damaged(&mut self, slot: Slot, now: Moment) {
        if self.damaged.contains(slot) {
            self.withholds_campaign_until.insert(slot, now + CAMPAIGN_PAUSE);
        }
    }

    #[cold]
    pub(super) fn withholds_campaign(&self, slot: Slot, now: Moment) -> bool {
        self.withholds_campaign_until.get(&slot).is_some_and(|until| now < *until)
    }

    /// Has the scrub compare a slot soon, because one of its replicas was replayed from a WAL.
    pub(super) fn mark_unverified(&mut self, slot: Slot) {
        if !self.local_slots[self.slot_index(slot)].table.is_empty() {
            self.unverified.insert(slot);
        }
    }

    /// Counts a repair if the snapshot that was just installed has replaced a damaged replica.
    pub(super) fn on_entries_replaced(&mut self, context: &Context, slot: Slot) {
        if self.damaged.contains(slot) {
            self.damaged.remove(slot);
            self.withholds_campaign_until.remove(&slot);
            context.own_shared_counters().comparisons.repaired.add(1);
        }
    }
}
