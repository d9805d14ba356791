//! The work that remains of a shard's migrations, for the progress of rebalancing.
//!
//! A slot may be blocked and queued again many times, and its next leader may take the last step.
//! It still counts once in the whole cluster.

use std::collections::BTreeMap;

use piccolo_ring::group::{Presence, Step};
use piccolo_schema::ids::Slot;

use crate::interface::report::MigrationWork;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::replicas::durable_voter::is_kept_at_stop;

/// The led slots that differ from their target, except those that wait for an unavailable node.
#[derive(Debug, Default)]
pub(crate) struct RemainingWork {
    by_slot: BTreeMap<Slot, Missing>,
    totals: MigrationWork,
}

/// The replicas that a slot lacks on available nodes, and their total size.
#[derive(Clone, Copy, Debug, Default)]
struct Missing {
    replicas: u64,
    bytes: u64,
}

impl RemainingWork {
    pub(crate) fn totals(&self) -> MigrationWork {
        MigrationWork { slots: self.by_slot.len() as u64, ..self.totals }
    }

    /// Takes a slot's next step, which is `None` if another node leads the slot. Counts its
    /// migration as completed if nothing remains.
    pub(super) fn update(
        &mut self,
        slots: &Replicas,
        env: &ShardEnv,
        slot: Slot,
        step: Option<Step>,
    ) {
        let is_cache = env.context.is_cache();
        let is_completed = match step {
            // In a cache, the receiver takes the last step of every migration, but sends nothing.
            Some(_) if is_cache && stays_here(slots, env, slot) => {
                self.replace(slot, None);
                false
            }
            Some(Step::Wait) => false,
            Some(Step::Settled) => self.replace(slot, None).is_some(),
            None => {
                self.replace(slot, None).is_some_and(|it| it.replicas == 0)
                    && (is_cache || stays_here(slots, env, slot))
            }
            Some(Step::Learn(node) | Step::Resync(node) | Step::Transfer(node))
                if slots.presence_for_migration(env, slot, node) == Presence::Away =>
            {
                self.replace(slot, None).is_some_and(|it| it.replicas == 0)
            }
            Some(step) => {
                self.replace(slot, Some(missing_after(slots, env, slot, step)));
                false
            }
        };
        self.totals.finished_slots += u64::from(is_completed);
    }

    /// Forgets all slots, because the target has changed.
    pub(super) fn clear(&mut self) {
        self.by_slot.clear();
        (self.totals.replicas, self.totals.bytes) = (0, 0);
    }

    fn replace(&mut self, slot: Slot, missing: Option<Missing>) -> Option<Missing> {
        let replaced = match missing {
            Some(missing) => self.by_slot.insert(slot, missing),
            None => self.by_slot.remove(&slot),
        };
        let (old, new) = (replaced.unwrap_or_default(), missing.unwrap_or_default());
        self.totals.replicas = self.totals.replicas + new.replicas - old.replicas;
        self.totals.bytes = self.totals.bytes + new.bytes - old.bytes;
        if new.replicas < old.replicas {
            self.totals.finished_bytes += old.bytes.saturating_sub(new.bytes);
        }
        replaced
    }
}

fn missing_after(slots: &Replicas, env: &ShardEnv, slot: Slot, step: Step) -> Missing {
    let Some(group) = slots.group(slot) else { return Missing::default() };
    let is_incomplete = |node| {
        !group.config().has_voter(node) && step != Step::Promote(node)
            || group.followers_needing_snapshot().any(|it| it == node)
            || group.snapshots().any(|(to, ..)| to == node)
    };
    let target = slots.target_replica_nodes(env, slot);
    let missing = target.iter().filter(|it| is_incomplete(**it) && env.peers.is_reachable(**it));
    let replicas = missing.count() as u64;
    let slot_bytes = slots.local_slots[slots.slot_index(slot)].table.uncompressed_bytes();
    Missing { replicas, bytes: replicas * slot_bytes as u64 }
}

/// Whether this node keeps its replica. If not, the next leader completes the migration.
fn stays_here(slots: &Replicas, env: &ShardEnv, slot: Slot) -> bool {
    slots.target_replica_nodes(env, slot).contains(&env.context.me)
        || slots.group(slot).is_some_and(|group| is_kept_at_stop(&env.context, group))
}
