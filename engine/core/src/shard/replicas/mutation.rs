//! The three ways to mutate a slot's entries: a leader executes a command, a follower applies
//! records, or the whole table is replaced. Each publishes to the [feed](super::change_feed).

use std::ops::Range;

use piccolo_ring::group::Group;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::FRAME_BYTES_TARGET;
use piccolo_schema::slot_message::Records;
use piccolo_store::apply::apply;
use piccolo_store::collection::Kind;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::records::{NotARecord, Record};
use piccolo_store::{LONG_VALUE_BYTES_MIN, Tables, records};

use super::Replicas;
use super::acknowledgement::version_required_for_reply;
use super::change_feed::{Delta, SlotChange};
use super::disk_quorum::needs_own_disk;
use super::local_slot::LocalSlot;
use super::observer::Observer;
use super::system_keys::is_exported;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::simulation::{self, Path};

impl<O: Observer> Replicas<O> {
    /// Calls `run` on a slot that this shard leads, then versions and replicates its changes.
    /// Returns the version that the reply must wait for, if any. Does nothing if the slot has no
    /// replica.
    #[inline]
    pub(crate) fn mutate_and_replicate(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        run: impl FnOnce(&mut Keyspace<'_>),
    ) -> Option<Version> {
        let slot = self.slot_at(slot_index);
        let LocalSlot { table, group: Some(group), .. } = &mut self.local_slots[slot_index] else {
            return None;
        };
        let Context { hasher, command_settings, now, counters, .. } = &mut env.context;
        let (version, alone) = (group.next_version(), group.is_alone());
        let changes = (!alone || self.feed.has_consumers()).then_some(&mut self.scratch.changes);
        let mut has_expired_keys = false;
        let dirty =
            table.modify_and_update_totals(&mut counters.entry_and_byte_totals, slot, |table| {
                let mut keyspace = command_settings
                    .open(table, *hasher, now.wall, version, changes)
                    .with_lender(&env.shared_command_buffers)
                    .with_hot_keys(&counters.key_sampler.hot_keys)
                    .with_lookups(Some(&mut counters.key_hits_and_misses));
                run(&mut keyspace);
                counters.expired.add(&keyspace);
                has_expired_keys = keyspace.has_deleted_expired();
                self.lazy_free.tables.extend(keyspace.take_cleared());
                keyspace.dirty()
            });
        let is_awaited = dirty
            && self.feed.disk.as_ref().is_some_and(|disk| {
                group.config().voters.len() == 1 && !disk.is_only_expiry(has_expired_keys)
            });
        if dirty && alone {
            counters.unreplicated_changes += u64::from(is_exported(&self.scratch.changes.records));
            group.advance_alone(version);
            self.finish_unreplicated_change(&env.context, slot_index, version, is_awaited);
        } else if dirty {
            group.set_slot_bytes(table.bytes());
            self.record_pending_keys(&env.context, slot, version);
            self.publish_recorded_change(slot_index, version, is_awaited);
            self.replicate(env, slot_index);
        }
        let group = self.local_slots[slot_index].group.as_ref()?;
        let awaited =
            version_required_for_reply(group, env.context.settings.acks, self.feed.disk.as_deref());
        if self.scratch.changes.events.has_reports() {
            O::on_key_events(self, env, slot, awaited);
        }
        awaited
    }

    /// Finishes a change in a slot without followers: only the change feed needs it.
    #[inline]
    pub(super) fn finish_unreplicated_change(
        &mut self,
        context: &Context,
        slot_index: usize,
        version: Version,
        is_awaited: bool,
    ) {
        if self.feed.has_consumers() {
            self.record_pending_keys(context, self.slot_at(slot_index), version);
            self.publish_recorded_change(slot_index, version, is_awaited);
            self.scratch.changes.clear();
            O::on_commit(self, slot_index);
        }
    }

    /// Passes the change in the scratch buffer to the feed; as the slot's whole state if it was too
    /// long to record. If it `is_awaited`, replies wait until the kernel has it.
    fn publish_recorded_change(&mut self, slot_index: usize, version: Version, is_awaited: bool) {
        let (slot, local_slot) = (self.slot_at(slot_index), &self.local_slots[slot_index]);
        let (changes, records) = (&self.scratch.changes, &self.scratch.changes.records);
        if changes.has_rename {
            self.feed.publish_rename(&mut self.observers, slot, version, records, local_slot);
        } else {
            let delta = if changes.too_long {
                Delta::Whole(local_slot.era(), &local_slot.table)
            } else {
                Delta::Records(records)
            };
            let change = SlotChange { slot, version, delta };
            self.feed.publish(&mut self.observers, &change, local_slot);
        }
        if is_awaited && let Some(disk) = &mut self.feed.disk {
            disk.wal.await_write(slot, version);
        }
    }

    /// Sends the recorded change to the followers, and clears it. After a change that was too long
    /// to record, they need a snapshot instead.
    fn replicate(&mut self, env: &mut ShardEnv, slot_index: usize) {
        let mut changes = std::mem::take(&mut self.scratch.changes);
        if changes.too_long {
            self.with_group_then_run_effects(env, slot_index, |group, _, out| {
                group.append_unsent(out);
            });
            self.pending_checks.slots_to_check_for_migration.insert(self.slot_at(slot_index));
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
            let late = std::mem::take(&mut self.late_voters.nodes);
            self.with_group_then_run_effects(env, slot_index, |group, _, out| {
                group.append(
                    records,
                    &mut |cursor| records_behind_snapshot_cursor(all, &changes.spans, cursor),
                    out,
                );
                if !late.is_empty() {
                    group.commit_without(&late);
                }
            });
            self.late_voters.nodes = late;
        }
        changes.clear();
        self.scratch.changes = changes;
    }

    /// Applies a change from the leader to the slot at `slot_index`, and publishes it to the feed.
    /// Fails on an undecodable record, possibly with part of the change applied.
    pub(super) fn apply_leader_change(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        version: Version,
        records: &Records,
    ) -> Result<(), NotARecord> {
        let (slot, local_slot) = (self.slot_at(slot_index), &mut self.local_slots[slot_index]);
        self.observers.before_follower_change(slot, &local_slot.table);
        let context = &mut env.context;
        let has_rename = local_slot.table.modify_and_update_totals(
            &mut context.counters.entry_and_byte_totals,
            slot,
            |table| match self.large_changes.ready.take() {
                Some(staged) => staged.apply(table, context.hasher, &mut self.lazy_free.tables),
                None => apply(table, context.hasher, records, &mut self.lazy_free.tables),
            },
        )?;
        local_slot.update_group_size();
        if simulation::IS_ENABLED {
            count_patches_and_ranges(records);
        }
        if let Some(disk) = &mut self.feed.disk {
            let is_needed = || local_slot.group.as_ref().is_some_and(|it| needs_own_disk(env, it));
            disk.on_follower_change(slot, &local_slot.table, records, is_needed);
        }
        if local_slot.table.database() == Database::SYSTEM {
            let change = SlotChange { slot, version, delta: Delta::Records(records) };
            self.observers.on_followed_system_change(&change, env.context.now.moment);
            if local_slot.table.selected.is_empty() {
                // Each expiry sweep would otherwise follow two pointers to the slot's only table.
                let database = local_slot.table.first_database_from(0).unwrap_or_default();
                local_slot.table.select(database);
            }
        }
        if has_rename {
            self.feed.publish_rename(&mut self.observers, slot, version, records, local_slot);
        } else {
            self.feed.publish(
                &mut self.observers,
                &SlotChange { slot, version, delta: Delta::Records(records) },
                local_slot,
            );
        }
        Ok(())
    }

    /// Replaces the entries of the slot at `slot_index` with a table that is at `version`, and
    /// publishes that to the feed. The old table is freed lazily.
    pub(super) fn replace_table(
        &mut self,
        context: &mut Context,
        slot_index: usize,
        version: Version,
        with: Tables,
    ) {
        let (slot, local_slot) = (self.slot_at(slot_index), &mut self.local_slots[slot_index]);
        self.lazy_free.push(local_slot.table.replace(
            &mut context.counters.entry_and_byte_totals,
            slot,
            with,
        ));
        let delta = Delta::Whole(local_slot.era(), &local_slot.table);
        self.feed.publish(&mut self.observers, &SlotChange { slot, version, delta }, local_slot);
    }
}

/// Changes with a rename record. Snapshots in progress need different records.
impl<O: Observer> Replicas<O> {
    /// Sends a change with a rename to the followers. Each snapshot in progress gets the change's
    /// effect behind its cursor as extra chunks, or is aborted if that is not possible.
    #[cold]
    pub(super) fn replicate_rename(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        records: &[u8],
    ) {
        let (local_slot, hasher) = (&self.local_slots[slot_index], &env.context.hasher);
        let snapshots = local_slot.group.as_deref().into_iter().flat_map(Group::snapshots);
        let chunks: Vec<_> = snapshots
            .map(|(node, _, at)| {
                (node, at, local_slot.table.records_behind_cursor(hasher, records, at))
            })
            .collect();
        if chunks.iter().any(|(.., passed_records)| passed_records.is_none()) {
            self.pending_checks.slots_to_check_for_migration.insert(self.slot_at(slot_index));
        }
        let records = Records::copy_from_slice(records);
        self.with_group_then_run_effects(env, slot_index, |group, _, out| {
            for (node, cursor, passed_records) in chunks {
                let Some(mut passed_records) = passed_records.map(Records::from) else {
                    group.abort_snapshot(node);
                    continue;
                };
                while let Some(bytes) = records::split_offset(&passed_records, FRAME_BYTES_TARGET) {
                    group.send_snapshot_chunk(
                        node,
                        passed_records.split_to(bytes),
                        Some(cursor),
                        out,
                    );
                }
                group.send_snapshot_chunk(node, passed_records, Some(cursor), out);
            }
            group.append(records, &mut |_| None, out);
        });
    }
}

fn count_patches_and_ranges(mut records: &[u8]) {
    while let Ok(Some((_, record))) = records::take_next(&mut records) {
        let is_sorted_set = matches!(record, Record::Alter(it) if it.kind == Kind::SortedSet);
        Path::PatchedElement.count_if(record.has_module_type() && record.has_patch_or_range());
        Path::RemovedMemberRange.count_if(is_sorted_set && record.has_patch_or_range());
    }
}

/// The records of a change whose keys a snapshot's cursor has already passed.
fn records_behind_snapshot_cursor(
    records: &[u8],
    spans: &[(u64, Range<usize>)],
    cursor: u64,
) -> Option<Records> {
    let spans = spans.iter().filter(|(hash, _)| *hash < cursor);
    let bytes: Vec<u8> =
        spans.flat_map(|(_, span)| records[span.clone()].iter().copied()).collect();
    (!bytes.is_empty()).then(|| Records::from(bytes))
}
