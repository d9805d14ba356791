//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use std::sync::Arc;
use std::time::Duration;

use piccolo_gossip::Member;
use piccolo_schema::ids::{ClusterId, NodeId, Slot};
use piccolo_schema::time::Moment;
use piccolo_wal::{DiskSettings, DiskStatus};

use crate::lease_grants::{PeerLease, PeerLeases};
use crate::node::{MigrationTotals, Node, PendingMigrations, Progress};
use crate::shard::{
    CallResult, ChangeListener, ConnectionId, ListenerSettings, MeshBatch, MigrationBudget, Path,
    Probe, ProcessStats, Proto, Shard, ShardConfig, SharedCounters, Siblings, TargetPlacement,
};

impl CallResult {
    #[deprecated = "renamed to `label`"]
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.label()
    }
}

impl Proto {
    #[deprecated = "renamed to `label`"]
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.label()
    }
}

impl SharedCounters {
    #[deprecated = "renamed to `checkpoint_bytes`"]
    #[doc(hidden)]
    pub fn logged_bytes(all: &[Self]) -> Option<u64> {
        Self::checkpoint_bytes(all)
    }

    #[deprecated = "renamed to `publish_rejected`"]
    #[doc(hidden)]
    pub fn tell_rejected(shared: &[Self], rejected: u64) {
        Self::publish_rejected(shared, rejected);
    }
}

impl Path {
    #[deprecated = "renamed to `label`"]
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.label()
    }
}

impl Node {
    #[deprecated = "renamed to `leave_without_draining`"]
    #[doc(hidden)]
    pub fn abandon(&mut self, now: Moment) {
        self.leave_without_draining(now);
    }

    #[deprecated = "renamed to `leases`"]
    #[doc(hidden)]
    pub fn bonds(&self) -> &PeerLeases {
        self.leases()
    }

    #[deprecated = "renamed to `lease_grant_count`"]
    #[doc(hidden)]
    pub fn supporters(&self, now: Moment) -> usize {
        self.lease_grant_count(now)
    }

    #[deprecated = "renamed to `target`"]
    #[doc(hidden)]
    pub fn wish(&self) -> &Arc<TargetPlacement> {
        self.target()
    }

    #[deprecated = "renamed to `has_grace_expired_without_data`"]
    #[doc(hidden)]
    pub fn has_lapsed(&self, member: &Member) -> bool {
        self.has_grace_expired_without_data(member)
    }

    #[deprecated = "renamed to `bootstrap_nodes`"]
    #[doc(hidden)]
    pub fn founders(&self) -> Option<(u16, Vec<String>)> {
        self.bootstrap_nodes()
    }

    #[deprecated = "renamed to `are_others_migrating`"]
    #[doc(hidden)]
    pub fn others_move(&self) -> bool {
        self.are_others_migrating()
    }

    #[deprecated = "renamed to `is_rebalancing_paused`"]
    #[doc(hidden)]
    pub fn moves_paused(&self) -> bool {
        self.is_rebalancing_paused()
    }

    #[deprecated = "renamed to `pause_rebalancing`"]
    #[doc(hidden)]
    pub fn pause_moves(&mut self, paused: bool) {
        self.pause_rebalancing(paused);
    }
}

impl Progress {
    #[deprecated = "renamed to `update`"]
    #[doc(hidden)]
    pub fn look(
        &mut self,
        now: Moment,
        left: PendingMigrations,
        moved: MigrationTotals,
    ) -> (MigrationTotals, Option<Duration>) {
        self.update(now, left, moved)
    }
}

impl ShardConfig {
    #[deprecated = "renamed to `single_shard`"]
    #[doc(hidden)]
    pub fn alone(me: NodeId) -> Self {
        Self::single_shard(me)
    }
}

impl MigrationBudget {
    #[deprecated = "renamed to `SLOTS_PER_SHARD`"]
    #[doc(hidden)]
    pub const SLOTS_EACH: u32 = Self::SLOTS_PER_SHARD;
}

impl Shard {
    #[deprecated = "renamed to `record_turn_duration`"]
    #[doc(hidden)]
    pub fn turn_took(&mut self, took: Duration) {
        self.record_turn_duration(took);
    }

    #[deprecated = "renamed to `set_change_listener`"]
    #[doc(hidden)]
    pub fn listen(&mut self, listener: Box<dyn ChangeListener>) {
        self.set_change_listener(listener);
    }

    #[deprecated = "renamed to `set_listener_settings`"]
    #[doc(hidden)]
    pub fn set_doors(&mut self, listener_settings: ListenerSettings) {
        self.set_listener_settings(listener_settings);
    }

    #[deprecated = "renamed to `set_migration_budget`"]
    #[doc(hidden)]
    pub fn set_move_budget(&mut self, budget: MigrationBudget) {
        self.set_migration_budget(budget);
    }

    #[deprecated = "renamed to `set_process_stats`"]
    #[doc(hidden)]
    pub fn tell_process(&mut self, [id, resident_bytes, user, system]: [u64; 4]) {
        let (user_micros, system_micros) = (user, system);
        self.set_process_stats(ProcessStats { id, resident_bytes, user_micros, system_micros });
    }

    #[deprecated = "renamed to `next_with_output`"]
    #[doc(hidden)]
    pub fn dirty(&mut self) -> Option<ConnectionId> {
        self.next_with_output()
    }

    #[deprecated = "renamed to `enable_wal`"]
    #[doc(hidden)]
    pub fn keep_on_disk(
        &mut self,
        settings: &DiskSettings,
        cluster: ClusterId,
        unsynced_bytes_max: usize,
    ) {
        self.enable_wal(settings, cluster, unsynced_bytes_max);
    }

    #[deprecated = "renamed to `on_disk_status`"]
    #[doc(hidden)]
    pub fn hear_disk(&mut self, status: DiskStatus) {
        self.on_disk_status(status);
    }

    #[deprecated = "renamed to `read_capacity`"]
    #[doc(hidden)]
    pub fn wants(&mut self, connection_id: ConnectionId) -> usize {
        self.read_capacity(connection_id)
    }

    #[deprecated = "renamed to `received_eof`"]
    #[doc(hidden)]
    pub fn ended(&mut self, connection_id: ConnectionId) -> bool {
        self.received_eof(connection_id)
    }

    #[deprecated = "renamed to `receive_batch`"]
    #[doc(hidden)]
    pub fn take_batch(&mut self, from: u16, batch: MeshBatch) {
        self.receive_batch(from, batch);
    }

    #[deprecated = "renamed to `turn_with_siblings`"]
    #[doc(hidden)]
    pub fn turn_beside(&mut self, siblings: &mut dyn Siblings) {
        self.turn_with_siblings(siblings);
    }
}

impl Probe<'_> {
    #[deprecated = "renamed to `migrations`"]
    #[doc(hidden)]
    pub fn moves(&self) -> usize {
        self.migrations()
    }

    #[deprecated = "renamed to `overdue_held_bytes`"]
    #[doc(hidden)]
    pub fn held_in_vain(&self) -> usize {
        self.overdue_held_bytes()
    }

    #[deprecated = "renamed to `is_tally_correct`"]
    #[doc(hidden)]
    pub fn is_tally_right(&self) -> bool {
        self.is_tally_correct()
    }

    #[deprecated = "renamed to `is_count_correct`"]
    #[doc(hidden)]
    pub fn is_count_right(&self, slot: Slot) -> bool {
        self.is_count_correct(slot)
    }
}

impl PeerLease {
    #[deprecated = "renamed to `is_held`"]
    #[doc(hidden)]
    pub fn is_supported(&self, now: Moment) -> bool {
        self.is_held(now)
    }

    #[deprecated = "renamed to `valid_until`"]
    #[doc(hidden)]
    pub fn counts_until(&self, epoch: u64) -> Moment {
        self.valid_until(epoch)
    }
}

impl PeerLeases {
    #[deprecated = "renamed to `valid_until`"]
    #[doc(hidden)]
    pub fn counts_until(&self, voter: NodeId, epoch: u64) -> Moment {
        self.valid_until(voter, epoch)
    }
}
