//! A read-only view of a shard's slots, for tests and invariant checks.

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::Config;
use piccolo_schema::time::Moment;
use piccolo_store::Entry;

use crate::shard::clients::Clients;
use crate::shard::env::ShardEnv;
use crate::shard::features::pubsub::leader::markers::has_markers;
use crate::shard::features::transactions::leader::stored::load_locks;
use crate::shard::maintenance::Maintenance;
use crate::shard::replicas::local_slot::LocalSlot;
use crate::shard::replicas::locks::SlotLocks;
use crate::shard::slots::Slots;
use crate::stats::comparisons::ComparisonGauges;

/// The current state of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotProbe<'a> {
    /// Its era (recovery epoch), which is compared before the term.
    pub era: Era,
    /// Its term.
    pub term: Term,
    /// The version of its last change.
    pub last: Version,
    /// The last version that it knows to be committed.
    pub committed: Version,
    /// The latest config that it knows.
    pub config: &'a Config,
    /// The node that it believes to be the leader.
    pub leader: NodeId,
    /// Whether it is the leader, serving or not.
    pub leads: bool,
    /// Whether it executes commands, until `leased_until`.
    pub serves: bool,
    /// When its lease expires, in this node's time. No other node can lead before then.
    pub leased_until: Moment,
    /// The number of its entries.
    pub entries: usize,
}

/// A read-only view of a shard.
#[derive(Clone, Copy, Debug)]
pub struct Probe<'a> {
    pub(super) clients: &'a Clients,
    pub(super) maintenance: &'a Maintenance,
    pub(super) slots: &'a Slots,
    pub(super) env: &'a ShardEnv,
}

impl<'a> Probe<'a> {
    /// The replicas that are on the shard's disk, but in no group.
    pub fn inactive_replicas(&self) -> u64 {
        self.slots.inactive_replica_count()
    }

    /// The replica of a slot of this shard, if there is one.
    pub fn slot(&self, slot: Slot) -> Option<SlotProbe<'a>> {
        if self.slots.shard_of(slot) != self.env.context.index {
            return None;
        }
        let local_slot = &self.slots.local_slots[self.slots.slot_index(slot)];
        let group = local_slot.group.as_deref()?;
        Some(SlotProbe {
            era: group.era(),
            term: group.term(),
            last: group.last(),
            committed: group.committed(),
            config: group.config(),
            leader: group.leader(),
            leads: group.is_leader(),
            serves: group.serves(),
            leased_until: group
                .leased_until(|voter, epoch| {
                    self.env.context.members.bonds.valid_until(voter, epoch)
                })
                .min(
                    self.env
                        .context
                        .cache
                        .as_ref()
                        .map_or(Moment::NEVER, |it| it.shared.lease_end()),
                ),
            entries: local_slot.table.len(),
        })
    }

    /// The bytes of the entries in a slot of this shard.
    pub fn bytes(&self, slot: Slot) -> usize {
        self.slots.local_slots[self.slots.slot_index(slot)].table.bytes()
    }

    /// The entry of `key` in database 0, if it is in this slot of this shard.
    pub fn entry(&self, slot: Slot, key: &[u8]) -> Option<Entry<'a>> {
        let mut tables = self.slots.local_slots[self.slots.slot_index(slot)].table.iter();
        let (_, table) = tables.find(|(database, _)| *database == Database::FIRST)?;
        table.get(self.env.context.hasher.hash(key), key)
    }

    /// Whether a transaction has locked keys in a slot of this shard.
    pub fn has_locked_keys(&self, slot: Slot) -> bool {
        let locks = self.slots.local_slots[self.slots.slot_index(slot)].locks();
        locks.is_some_and(SlotLocks::has_locked_keys)
    }

    /// The term and the last change that the replica of a slot of this shard takes for durable.
    pub fn durable_state(&self, slot: Slot) -> Option<(Term, Version)> {
        self.slots.group(slot)?.durable_state()
    }

    /// A digest of all entries in a slot of this shard. Equal contents have equal digests, whatever
    /// the order of the writes.
    pub fn contents(&self, slot: Slot) -> u64 {
        self.slots.local_slots[self.slots.slot_index(slot)].table.digest(&self.env.context.hasher)
    }

    /// Whether a diff is being applied to a slot, whose entries then do not match its position.
    pub fn is_applying_diff(&self, slot: Slot) -> bool {
        self.slots.diff_applications.contains(slot)
    }

    /// The shard's counters of diffs and of the scrub.
    pub fn comparison_gauges(&self) -> &'a ComparisonGauges {
        &self.env.context.own_shared_counters().comparisons
    }

    /// Whether the cursor of a snapshot or checkpoint is inside the collection at `key`.
    pub fn is_half_sent(&self, key: &[u8]) -> bool {
        let (slot, hash) =
            (self.env.context.locator.spread_slot(key), self.env.context.hasher.hash(key));
        let group = self.slots.local_slots[self.slots.slot_index(slot)].group.iter();
        let snapshots = group.flat_map(|group| group.snapshots()).map(|(.., cursor)| cursor);
        let checkpoint =
            self.slots.feed.disk.as_ref().and_then(|disk| disk.wal.checkpoint_cursor(slot));
        snapshots.chain(checkpoint).any(|cursor| cursor.place > 0 && cursor.below - 1 == hash)
    }

    /// The number of slots that are migrating or waiting to migrate.
    pub fn migrations(&self) -> usize {
        let migrations = &self.maintenance.migrations;
        migrations.in_progress()
            + migrations.queue.waiting_count()
            + self.slots.pending_checks.slots_to_check_for_migration.len()
    }

    /// Bytes of requests that are still held in this shard's slots although their deadline has
    /// passed.
    pub fn overdue_held_bytes(&self) -> usize {
        self.slots
            .local_slots
            .iter()
            .map(|local_slot| local_slot.overdue_held_bytes(self.env.context.now.moment))
            .sum()
    }

    /// The kinds of state that the shard has, and that only a command in progress needs.
    pub fn transient_state(&self) -> Vec<&'static str> {
        let (context, standing) = (&self.env.context, self.slots.observers.standing.as_deref());
        let gauges = &context.own_shared_counters().transactions;
        let slots = || self.slots.local_slots.iter();
        let kinds = [
            ("a lock", slots().filter_map(LocalSlot::locks).any(|it| !it.is_empty())),
            ("an intent or a decision", slots().any(|it| load_locks(&it.table, context).is_some())),
            ("a message marker", slots().any(|it| has_markers(&it.table, context))),
            ("a held request", slots().any(LocalSlot::has_held_requests)),
            ("a slot marked as held", slots().any(LocalSlot::may_have_held_keys)),
            ("a hold", standing.is_some_and(|it| !it.waiters.held_keys.is_empty())),
            ("a waiter", standing.is_some_and(|it| !it.waiters.is_empty())),
            ("a request of a round", standing.is_some_and(|it| !it.rounds.is_empty())),
            ("a client that has gone", self.clients.connections.iter().any(|it| it.eof_received)),
            ("a group commit", gauges.hot_slots.get() > 0),
            ("a coordinator", gauges.forwarded.get() + gauges.unfinished.get() > 0),
        ];
        let kinds = kinds.into_iter().chain(self.clients.messaging.blocked.transient_state());
        kinds.filter_map(|(name, exists)| exists.then_some(name)).collect()
    }

    /// The leader of any slot, according to this shard's routes.
    pub fn route(&self, slot: Slot) -> NodeId {
        self.slots.routes.get(slot).leader
    }

    /// Whether the running totals match a recount of all tables.
    pub fn is_tally_correct(&self) -> bool {
        let tally = &self.env.context.counters.entry_and_byte_totals;
        let (mut led, mut followed, mut bytes) = (0, 0, 0);
        for (slot_index, local_slot) in self.slots.local_slots.iter().enumerate() {
            let leads = tally.led_slots().contains(self.slots.slot_at(slot_index));
            *if leads { &mut led } else { &mut followed } += local_slot.table.len();
            bytes += local_slot.table.bytes();
        }
        (led, followed, bytes) == (tally.led(), tally.followed(), tally.bytes())
    }

    /// Whether a slot of this shard is counted correctly, or is marked for a recount.
    pub fn is_count_correct(&self, slot: Slot) -> bool {
        self.maintenance.slot_counter.is_slot_counted_correctly(self.slots, &self.env.context, slot)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use piccolo_schema::time::{Now, UnixMillis};
    use proptest::prelude::*;

    use super::*;
    use crate::shard::context::TICK_INTERVAL;
    use crate::shard::testing::{connect, leader, wait};
    use crate::shard::{Shard, protocol};

    fn finish(shard: &mut Shard) {
        while shard.deadline() <= shard.env.context.now.moment {
            shard.turn();
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        /// Uses few slots, so that tables grow large, are swept in several steps, and become empty.
        #[test]
        #[ignore = "needs more time than `cargo test` has"]
        fn the_tally_matches_a_recount_and_is_zero_for_an_empty_shard(
            steps in prop::collection::vec((0..7_u8, 0..3_u8, 1..4000_usize), 1..12),
        ) {
            let mut shard = leader(Now { moment: Moment(1), wall: UnixMillis(1_700_000_000_000) });
            let client = connect(&mut shard);
            for (what, slot, count) in steps {
                let name = |number: usize| format!("{{{slot}}}{number}").into_bytes();
                let set_with_ttl = |number: usize| {
                    let millis = (number % 7 * 50 + 1).to_string();
                    let key = name(number);
                    protocol::encode_command(&[b"SET", &key, b"v", b"PX", millis.as_bytes()])
                };
                let commands: Vec<u8> = match what {
                    0..3 => (0..count).flat_map(set_with_ttl).collect(),
                    3 => protocol::encode_command(&[b"SET", &name(0), &vec![b'x'; count * 200]]),
                    4 => protocol::encode_command(&[b"DEL", &name(0), &name(count)]),
                    5 => protocol::encode_command(&[b"FLUSHALL"]),
                    _ => Vec::new(),
                };
                shard.received(client, &commands);
                wait(&mut shard, Duration::from_millis(count as u64 / 20));
                prop_assert!(shard.probe().is_tally_correct());
            }
            finish(&mut shard);
            for _ in 0..20 {
                wait(&mut shard, TICK_INTERVAL);
                finish(&mut shard);
            }
            shard.received(client, &protocol::encode_command(&[b"DEL", b"{0}0", b"{1}0", b"{2}0"]));
            finish(&mut shard);
            let tally = &shard.env.context.counters.entry_and_byte_totals;
            prop_assert_eq!((tally.led(), tally.bytes()), (0, 0));
        }
    }
}
