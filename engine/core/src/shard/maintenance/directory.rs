//! Removes the entries of former nodes from the
//! [subscription directory](piccolo_command::pubsub::directory), and lets their
//! [receipts](piccolo_command::blocking::take) expire. A node that has crashed can do neither.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_command::blocking::take::expire_receipts_of_gone_nodes;
use piccolo_command::pubsub::directory;
use piccolo_schema::database::Database;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

/// The entries of a slot that one tick visits.
const ENTRIES_PER_TICK: usize = 256;
/// The most slots that one tick checks for a system database, and the most that it sweeps.
const CHECKED_SLOTS_PER_TICK: usize = 256;
const SWEPT_SLOTS_PER_TICK: usize = 16;
/// The pause after each pass over all slots.
const PASS_INTERVAL: Duration = Duration::from_secs(30);
/// How long a node must be no member before its entries are removed. It may have just joined.
const UNKNOWN_NODE_TIME: Duration = Duration::from_mins(1);

/// The position of a shard's sweep that removes former nodes from the system database.
#[derive(Debug, Default)]
pub(super) struct DirectorySweep {
    /// The number of slots that this pass has finished.
    finished_slot_count: usize,
    /// The key hash at which the sweep of the current slot continues.
    next_hash: u64,
    /// When the next pass may start.
    paused_until: Moment,
    /// When each node that is no member was first found.
    unknown_since: BTreeMap<NodeId, Moment>,
}

impl DirectorySweep {
    /// Sweeps the next few slots that this shard serves, or a part of a large one.
    pub(super) fn tick(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let now = env.context.now.moment;
        if now < self.paused_until {
            return;
        }
        let mut swept_count = 0;
        for index in
            (self.finished_slot_count..slots.local_slots.len()).take(CHECKED_SLOTS_PER_TICK)
        {
            let system =
                slots.local_slots[index].table.first_database_from(Database::SYSTEM.number());
            let is_swept = system.is_some()
                && slots.may_serve(&env.context, index)
                && slots.has_disks_for_change(env, slots.slot_at(index));
            let next = is_swept.then(|| self.sweep(slots, env, index)).flatten();
            self.finished_slot_count += usize::from(next.is_none());
            self.next_hash = next.unwrap_or(0);
            swept_count += usize::from(is_swept);
            if next.is_some() || swept_count == SWEPT_SLOTS_PER_TICK {
                break;
            }
        }
        if self.finished_slot_count >= slots.local_slots.len() {
            (self.finished_slot_count, self.paused_until) = (0, now + PASS_INTERVAL);
        }
    }

    /// Sweeps a part of one slot. Returns the hash to resume from.
    fn sweep(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        slot_index: usize,
    ) -> Option<u64> {
        let (me, now) = (env.context.me, env.context.now.moment);
        let members = env.context.members.clone();
        self.unknown_since.retain(|node, _| members.node(*node).is_none());
        let mut is_gone = |node: NodeId| {
            members.over.contains(&node)
                || node != me
                    && members.node(node).is_none()
                    && now.since(*self.unknown_since.entry(node).or_insert(now)) > UNKNOWN_NODE_TIME
        };
        let is_directory = directory::slots().any(|slot| slot == slots.slot_at(slot_index));
        let (from, mut next) = (self.next_hash, None);
        slots.mutate_and_replicate(env, slot_index, |keyspace| {
            keyspace.select(Database::SYSTEM);
            next = expire_receipts_of_gone_nodes(keyspace, from, ENTRIES_PER_TICK, &mut is_gone);
            if is_directory {
                directory::remove_gone_nodes(keyspace, from, ENTRIES_PER_TICK, is_gone);
            }
        });
        next
    }
}
