//! The three ways to mutate a slot's entries: a leader executes a command, a follower applies
//! records, or the whole table is replaced. Each publishes to the [feed](super::change_feed).

use std::ops::Range;

use piccolo_command::script::Scripts;
use piccolo_schema::ids::{Era, Version};
use piccolo_schema::slot_message::Records;
use piccolo_store::apply::apply;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::record::NotARecord;
use piccolo_store::{LONG_VALUE_BYTES_MIN, Tables};
use piccolo_wal::position::SlotPosition;

use super::Slots;
use super::acknowledgement::awaited_version;
use super::change_feed::{Delta, SlotChange};
use super::local_slot::LocalSlot;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

impl Slots {
    /// Calls `run` on a slot that this shard leads, then versions and replicates its changes.
    /// Returns the version that the reply must wait for, if any.
    #[inline]
    pub(crate) fn change(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        run: impl FnOnce(&mut Keyspace<'_>, &mut Scripts),
    ) -> Option<Version> {
        let slot = self.slot_at(slot_index);
        let LocalSlot { table, group: Some(group), .. } = &mut self.local_slots[slot_index] else {
            return None;
        };
        let Context { hasher, now, memory, counters, members, .. } = &mut env.context;
        let (version, alone) = (group.next_version(), group.is_alone());
        let changes = (!alone || self.feed.has_consumers()).then_some(&mut self.scratch.changes);
        let dirty = table.change(&mut counters.tally, slot, |table| {
            let mut keyspace = Keyspace::new(table, *hasher, now.wall, version, changes)
                .with_value_bytes_max(memory.value_bytes_max)
                .with_policy(memory.policy)
                .with_collections(members.all_support_collections())
                .with_lender(&env.lender)
                .with_lookups(Some(&mut counters.lookups));
            run(&mut keyspace, &mut self.scripts);
            counters.expired += u64::from(keyspace.expired());
            self.dropped_tables.extend(keyspace.take_cleared());
            keyspace.dirty()
        });
        if dirty && alone {
            group.advance_alone(version);
            self.finish_unreplicated_change(slot_index, version);
        } else if dirty {
            group.set_slot_bytes(table.bytes());
            self.publish_recorded(slot_index, version);
            self.replicate(env, slot_index);
        }
        let group = self.local_slots[slot_index].group.as_ref()?;
        awaited_version(group, env.context.settings.acks, self.feed.disk.as_deref())
    }

    /// Finishes a change in a slot without followers: only the change feed needs it.
    #[inline]
    pub(super) fn finish_unreplicated_change(&mut self, slot_index: usize, version: Version) {
        if self.feed.has_consumers() {
            self.publish_recorded(slot_index, version);
            self.scratch.changes.clear();
            self.release_to_watchers(slot_index);
        }
    }

    fn publish_recorded(&mut self, slot_index: usize, version: Version) {
        let (slot, local_slot) = (self.slot_at(slot_index), &self.local_slots[slot_index]);
        let changes = &self.scratch.changes;
        if changes.has_rename {
            return self.feed.publish_rename(
                slot,
                position(local_slot, version),
                &changes.records,
                local_slot,
            );
        }
        let delta = if changes.too_long {
            whole_delta(local_slot)
        } else {
            Delta::Records(&changes.records)
        };
        self.feed.publish(&SlotChange { slot, version, delta }, local_slot);
    }

    /// Sends the recorded change to the followers.
    fn replicate(&mut self, env: &mut ShardEnv, slot_index: usize) {
        let mut changes = std::mem::take(&mut self.scratch.changes);
        if changes.too_long {
            self.with_group(env, slot_index, |group, _, out| group.append_unsent(out));
            self.marks.may_migrate.insert(self.slot_at(slot_index));
        } else if changes.has_rename {
            self.replicate_rename(env, slot_index, &changes.records);
        } else {
            // Long records are moved without a copy; short records share an arena.
            let mut long = Records::new();
            if changes.records.len() >= LONG_VALUE_BYTES_MIN {
                long = std::mem::take(&mut changes.records).into();
            }
            let (records, all) = match &long[..] {
                [] => {
                    (self.scratch.replicated_records.keep(&changes.records), &changes.records[..])
                }
                all => (long.clone(), all),
            };
            self.with_group(env, slot_index, |group, _, out| {
                group.append(
                    records,
                    &mut |cursor| records_before_cursor(all, &changes.spans, cursor),
                    out,
                );
            });
        }
        changes.clear();
        self.scratch.changes = changes;
    }

    /// Applies a change from the leader to the slot at `slot_index`.
    pub(super) fn apply(
        &mut self,
        context: &mut Context,
        slot_index: usize,
        version: Version,
        records: &Records,
    ) -> Result<(), NotARecord> {
        let (slot, local_slot) = (self.slot_at(slot_index), &mut self.local_slots[slot_index]);
        if let Some(history) = &mut self.feed.history {
            history.fill_values(slot, &local_slot.table);
        }
        let has_rename = local_slot.table.change(&mut context.counters.tally, slot, |table| {
            apply(table, context.hasher, records, &mut self.dropped_tables)
        })?;
        local_slot.update_group_size();
        if let Some(disk) = &mut self.feed.disk {
            disk.on_follower_change(slot, &local_slot.table, records);
        }
        if has_rename {
            self.feed.publish_rename(slot, position(local_slot, version), records, local_slot);
        } else {
            self.feed
                .publish(&SlotChange { slot, version, delta: Delta::Records(records) }, local_slot);
        }
        Ok(())
    }

    /// Replaces the entries of the slot at `slot_index` with a table that is at `version`.
    pub(super) fn replace_table(
        &mut self,
        context: &mut Context,
        slot_index: usize,
        version: Version,
        with: Tables,
    ) {
        let (slot, local_slot) = (self.slot_at(slot_index), &mut self.local_slots[slot_index]);
        self.dropped_tables.push(local_slot.table.replace(&mut context.counters.tally, slot, with));
        let delta = whole_delta(local_slot);
        self.feed.publish(&SlotChange { slot, version, delta }, local_slot);
    }
}

fn whole_delta(local_slot: &LocalSlot) -> Delta<'_> {
    Delta::Whole(era(local_slot), &local_slot.table)
}

fn position(local_slot: &LocalSlot, last: Version) -> SlotPosition {
    SlotPosition { era: era(local_slot), last }
}

fn era(local_slot: &LocalSlot) -> Era {
    local_slot.group.as_ref().map_or(Era(0), |group| group.era())
}

/// The records of a change whose keys a snapshot's cursor has already passed.
fn records_before_cursor(
    records: &[u8],
    spans: &[(u64, Range<usize>)],
    cursor: u64,
) -> Option<Records> {
    let spans = spans.iter().filter(|(hash, _)| *hash < cursor);
    let bytes: Vec<u8> =
        spans.flat_map(|(_, span)| records[span.clone()].iter().copied()).collect();
    (!bytes.is_empty()).then(|| Records::from(bytes))
}
