//! Removes the entries of former nodes from the
//! [subscription directory](piccolo_command::pubsub::directory). A node that has crashed cannot
//! remove its own.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_command::pubsub::directory;
use piccolo_schema::database::Database;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;

/// The entries that one tick visits.
const ENTRIES_PER_TICK: usize = 256;
/// The pause after each pass over all directory slots.
const PASS_INTERVAL: Duration = Duration::from_secs(30);
/// How long a node must be no member before its entries are removed. It may have just joined.
const UNKNOWN_NODE_TIME: Duration = Duration::from_mins(1);

/// The position of a shard's sweep that removes former nodes from the subscription directory.
#[derive(Debug, Default)]
pub(super) struct DirectorySweep {
    /// The number of slots that this pass has finished.
    finished_slot_count: usize,
    /// The key hash at which the sweep of the current slot continues.
    next_hash: u64,
    /// When the next pass over the directory slots may start.
    paused_until: Moment,
    /// When each node that is no member was first found.
    unknown_since: BTreeMap<NodeId, Moment>,
}

impl DirectorySweep {
    /// Sweeps a part of one directory slot, if this shard serves it.
    pub(super) fn tick(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        if env.context.now.moment < self.paused_until {
            return;
        }
        let slot = directory::slots().nth(self.finished_slot_count);
        if slot.is_none() {
            (self.finished_slot_count, self.paused_until) =
                (0, env.context.now.moment + PASS_INTERVAL);
            return;
        }
        let slot = slot.filter(|slot| slots.shard_of(*slot) == env.context.index);
        let slot_index = slot.map(|slot| slots.slot_index(slot)).filter(|index| {
            slots.local_slots[*index].table.first_database_from(Database::SYSTEM.number()).is_some()
                && slots.may_serve(&env.context, *index)
        });
        let mut next = None;
        if let Some(slot_index) = slot_index {
            let (me, now) = (env.context.me, env.context.now.moment);
            let members = env.context.members.clone();
            self.unknown_since.retain(|node, _| members.node(*node).is_none());
            let is_gone = |node: NodeId| {
                members.over.contains(&node)
                    || node != me
                        && members.node(node).is_none()
                        && now.since(*self.unknown_since.entry(node).or_insert(now))
                            > UNKNOWN_NODE_TIME
            };
            slots.mutate_and_replicate(env, slot_index, |keyspace, _| {
                keyspace.select(Database::SYSTEM);
                next = directory::remove_gone_nodes(
                    keyspace,
                    self.next_hash,
                    ENTRIES_PER_TICK,
                    is_gone,
                );
            });
        }
        self.finished_slot_count += usize::from(next.is_none());
        self.next_hash = next.unwrap_or(0);
    }
}
