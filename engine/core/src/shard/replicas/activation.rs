//! Activates and deactivates replicas, and creates slots. An inactive replica is slot data that a
//! node keeps while it is not in the slot's group. For each slot the WAL holds the state of the
//! active replica, or else of the inactive one.

use piccolo_ring::group::{Effect, Group};
use piccolo_schema::ids::{Era, Slot, Term, Version};
use piccolo_schema::slot_message::{Config, SlotMessage};
use piccolo_schema::time::UnixMillis;
use piccolo_store::Tables;
use piccolo_text::plural::count_phrase;
use piccolo_wal::StoredVotes;
use piccolo_wal::inactive_replicas::InactiveReplica;
use piccolo_wal::position::SlotPosition;

use super::Replicas;
use super::observer::Observer;
use crate::lease_grants::LEASE_GRANT;
use crate::shard::context::Context;
use crate::shard::context::losses::Loss;
use crate::shard::env::ShardEnv;

const DEFERRED_TTLS_WARNING: &str = "the data directory has TTLs that end in the years 5455 to \
    8941: if an `import --follow` wrote them and no longer runs, run `piccolo import \
    --restore-ttls --to HOST:PORT`";

impl<O: Observer> Replicas<O> {
    /// Turns the slots replayed from the WAL into inactive replicas, once the node has entered its
    /// cluster. Logs and counts as data loss each slot that lacks a complete checkpoint. A durable
    /// voter then resumes its replicas, unless it `is_only_member`.
    pub(crate) fn finish_wal_replay(&mut self, env: &mut ShardEnv, is_only_member: bool) {
        let Some(disk) = &mut self.feed.disk else { return };
        let Some(mut replay) = disk.replay.take() else { return };
        disk.wal.hasher = env.context.hasher;
        let (mut broken, mut has_deferred_ttls) = (0, false);
        let (is_durable_voter, mut configs) =
            (disk.replayed_votes != StoredVotes::None, Vec::new());
        for slot in self.partition.slots() {
            let Some(disk) = &mut self.feed.disk else { return };
            let read = replay.take(slot);
            disk.wal.rewritten_slots.set(slot, read.is_rewritten);
            if is_durable_voter {
                let era_and_term = read.era_and_term.max(read.position.era_and_term());
                disk.wal.log_term(slot, era_and_term);
                self.dropped_replicas.record_replayed(slot, era_and_term);
                let resumes = !is_only_member && era_and_term.0 == read.position.era;
                configs.extend(read.config.filter(|_| resumes).map(|config| (slot, config)));
            }
            match read.table {
                Some(table) => {
                    has_deferred_ttls = has_deferred_ttls
                        || table.iter().any(|(_, it)| it.is_expiry_deferred(&env.context.hasher));
                    disk.inactive_replicas
                        .put(slot, InactiveReplica { position: read.position, table });
                }
                None => broken += usize::from(read.position.last > Version::ZERO),
            }
            // One at a time, the slots take no memory as inactive replicas. A durable voter logs
            // its configs, and so has to resume its votes first.
            if is_only_member && !is_durable_voter {
                self.create_slot_as_only_member(env, slot);
            }
        }
        let context = &mut env.context;
        if broken > 0 {
            context.counters.slots_with_data_loss += broken as u64;
            let slots = count_phrase(broken, "slot", "slots");
            context.warn(format!("DATA LOST: the WAL has no complete checkpoint of {slots}"));
        }
        if has_deferred_ttls {
            context.warn(DEFERRED_TTLS_WARNING.into());
        }
        if is_durable_voter && let Some(disk) = &mut self.feed.disk {
            disk.wal.resume_votes();
            context.earlier_grants_end = context.started_at + LEASE_GRANT;
        }
        for (slot, config) in configs {
            self.resume_replica(env, slot, config);
        }
    }

    /// Makes the replayed, inactive replica of a slot a follower with its stored term and config.
    fn resume_replica(&mut self, env: &mut ShardEnv, slot: Slot, config: Config) {
        let (slot_index, context) = (self.slot_index(slot), &mut env.context);
        let Some(disk) = &mut self.feed.disk else { return };
        let Some(InactiveReplica { position, table }) = disk.inactive_replicas.take(slot) else {
            return;
        };
        disk.wal.set_config(slot, &config);
        let (term, has_crashed) =
            (disk.wal.logged_term(slot), disk.replayed_votes == StoredVotes::AfterCrash);
        let mut group =
            Group::from_disk(context.me, slot, term, position.last, config, has_crashed);
        group.set_safeguards(self.replication_safeguards);
        let local_slot = &mut self.local_slots[slot_index];
        local_slot.group = Some(Box::new(group));
        local_slot.table.replace(&mut context.counters.entry_and_byte_totals, slot, table);
        local_slot.update_group_size();
        self.mark_unverified(slot);
        self.pending_checks.needs_recount.insert(slot);
        self.update_replica_state(env, slot_index);
    }

    /// Creates the slots that this shard still lacks, when there is no other member.
    pub(crate) fn create_all_slots(&mut self, env: &mut ShardEnv) {
        for slot in self.partition.slots() {
            if !self.unreplicated.contains(slot) {
                self.create_slot_as_only_member(env, slot);
            }
        }
    }

    /// A slot with an inactive replica keeps its entries, in a new era.
    fn create_slot_as_only_member(&mut self, env: &mut ShardEnv, slot: Slot) {
        // Each slot gets a route, and a list that grew would leave its smaller copies resident.
        self.new_routes.reserve_exact(self.local_slots.len() - self.slot_index(slot));
        let era = self
            .inactive_replica(slot)
            .map(|inactive| raise_era_to_wall_clock(inactive.position.era, env.context.now.wall));
        self.create_slot(env, slot, era.map(|era| (era, Term(0))));
    }

    /// Creates a slot with this node as its only voter, from its inactive replica if there is one.
    /// `before` is the highest era and term that the slot is known to have had.
    pub(crate) fn create_slot(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        before: Option<(Era, Term)>,
    ) {
        let (slot_index, context) = (self.slot_index(slot), &mut env.context);
        let inactive = self.feed.disk.as_mut().and_then(|disk| disk.inactive_replicas.take(slot));
        let last_version =
            inactive.as_ref().map_or(Version::ZERO, |inactive| inactive.position.last);
        let origin = initial_version_after(last_version, context.now.wall);
        let logged = self.feed.disk.as_ref().map(|disk| disk.wal.logged_term(slot));
        let before = before.max(logged.filter(|(era, _)| *era >= Era::FIRST));
        let mut group = Group::create(context.me, slot, origin, before);
        if let Some(disk) = &mut self.feed.disk {
            disk.wal.set_config(slot, group.config());
        }
        group.set_safeguards(self.replication_safeguards);
        let position = SlotPosition { era: group.era(), last: group.last() };
        self.local_slots[slot_index].group = Some(Box::new(group));
        match (&mut self.feed.disk, inactive) {
            (Some(disk), Some(inactive)) => {
                // Not published as a change: the slot held these entries all along.
                self.local_slots[slot_index].table.replace(
                    &mut context.counters.entry_and_byte_totals,
                    slot,
                    inactive.table,
                );
                disk.wal.log_resumed_position(slot, position);
            }
            (Some(_), None) => {
                self.replace_table(context, slot_index, position.last, Tables::new());
            }
            (None, _) => {}
        }
        self.on_new_era(context, slot_index);
        self.update_wait_for_second_voter(slot_index);
        self.pending_checks.needs_recount.insert(slot);
        self.run_effect(env, slot_index, Effect::Leads);
        self.run_effect(env, slot_index, Effect::Serves);
        self.update_replica_state(env, slot_index);
        O::on_commit(self, slot_index);
    }

    /// Discards any local replica, creates the slot empty in an era after `era` and after that of
    /// its route, and records the loss.
    pub(crate) fn recreate_empty(&mut self, env: &mut ShardEnv, slot: Slot, era: Era) {
        if self.group(slot).is_some() {
            self.discard_replica(env, self.slot_index(slot));
        }
        let route = self.routes.get(slot);
        env.context.record_loss(Loss::Recreated, slot, 0);
        self.create_slot(env, slot, Some((era.max(route.era), route.term)));
    }

    /// Makes the replica at `slot_index` the leader and only voter of a new era, with its current
    /// entries. `highest` is the highest era and term that the slot is known to have had. Writes
    /// then wait for a second voter, if the cluster should have one.
    pub(crate) fn recover_in_new_era(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        highest: (Era, Term),
    ) {
        self.finish_diff(env, self.slot_at(slot_index));
        self.with_group_then_run_effects(env, slot_index, |group, _, out| {
            group.start_new_era(highest, out);
        });
        self.on_new_era(&env.context, slot_index);
    }

    /// The inactive replica of a slot, if any.
    pub(crate) fn inactive_replica(&self, slot: Slot) -> Option<&InactiveReplica> {
        self.feed.disk.as_ref()?.inactive_replicas.get(slot)
    }

    /// Whether the inactive replica is from a later era or term than a message. A leader that does
    /// not yet know that it was deposed must not overwrite it.
    pub(super) fn is_inactive_replica_newer(&self, message: &SlotMessage) -> bool {
        self.inactive_replica(message.slot)
            .is_some_and(|inactive| inactive.position.era_and_term() > (message.era, message.term))
    }

    /// Moves the slot's entries into an inactive replica, which is kept until another disk has the
    /// slot. Does nothing without a WAL.
    pub(super) fn deactivate(
        &mut self,
        context: &mut Context,
        slot_index: usize,
        position: SlotPosition,
    ) {
        let (slot, Some(disk)) = (self.slot_at(slot_index), &mut self.feed.disk) else { return };
        let table = self.local_slots[slot_index].table.replace(
            &mut context.counters.entry_and_byte_totals,
            slot,
            Tables::new(),
        );
        disk.inactive_replicas.put(slot, InactiveReplica { position, table });
        disk.wal.log_inactive(slot);
    }

    /// Drops a slot's inactive replica, and removes the slot from the WAL.
    pub(crate) fn drop_inactive_replica(&mut self, slot: Slot) {
        let Some(disk) = &mut self.feed.disk else { return };
        self.lazy_free
            .tables
            .extend(disk.inactive_replicas.take(slot).map(|inactive| inactive.table));
        disk.wal.log_dropped(slot);
    }

    /// Updates the inactive replica and the WAL after a call to the replica at `slot_index`, whose
    /// previous position was `held`. Returns a position to log once the changes are applied,
    /// because a new era or term starts with a change that has no records.
    pub(super) fn on_replica_position_change(
        &mut self,
        context: &mut Context,
        slot_index: usize,
        held: SlotPosition,
    ) -> Option<SlotPosition> {
        let local_slot = &self.local_slots[slot_index];
        match (local_slot.position(), local_slot.group.as_ref()?.era() > held.era) {
            (Some(position), _) => {
                return (position.era_and_term() != held.era_and_term()).then_some(position);
            }
            (None, true) => self.deactivate(context, slot_index, held),
            // It could not decode a change, and may have applied part of it.
            (None, false) => self.drop_inactive_replica(self.slot_at(slot_index)),
        }
        None
    }
}

/// The first version of a slot that has had versions up to `last`. Whatever the clock says, it is
/// also above the versions that clients have seen but that never became durable.
fn initial_version_after(last: Version, wall: UnixMillis) -> Version {
    let origin = Version::origin(wall);
    Version { term: origin.term.max(Term(last.term.0 + 1)), ..origin }
}

/// `known`, or a higher era derived from the wall clock. A recovered slot then also outranks an
/// earlier era started by a member that was removed since, and that may return with its disk.
pub(crate) fn raise_era_to_wall_clock(known: Era, wall: UnixMillis) -> Era {
    // The cap leaves half of all eras unused, whatever the clock says. It is reached in 2106.
    let ticks = (wall.0 / 2000).min(1 << 31);
    known.max(Era(ticks << 32)).max(Era::FIRST)
}
