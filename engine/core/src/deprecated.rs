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
    piccolo_schema::aliases! { fn word(self) -> &'static str = Self::label; }
}

impl Proto {
    piccolo_schema::aliases! { fn word(self) -> &'static str = Self::label; }
}

impl SharedCounters {
    piccolo_schema::aliases! {
        fn logged_bytes(all: &[Self]) -> Option<u64> = Self::checkpoint_bytes;
        fn tell_rejected(shared: &[Self], rejected: u64) = Self::publish_rejected;
    }
}

impl Path {
    piccolo_schema::aliases! { fn word(self) -> &'static str = Self::label; }
}

impl Node {
    piccolo_schema::aliases! {
        fn abandon(&mut self, now: Moment) = Self::leave_without_draining;
        fn bonds(&self) -> &PeerLeases = Self::leases;
        fn supporters(&self, now: Moment) -> usize = Self::lease_grant_count;
        fn wish(&self) -> &Arc<TargetPlacement> = Self::target;
        fn has_lapsed(&self, member: &Member) -> bool = Self::has_grace_expired_without_data;
        fn founders(&self) -> Option<(u16, Vec<String>)> = Self::bootstrap_nodes;
        fn others_move(&self) -> bool = Self::are_others_migrating;
        fn moves_paused(&self) -> bool = Self::is_rebalancing_paused;
        fn pause_moves(&mut self, paused: bool) = Self::pause_rebalancing;
    }
}

impl Progress {
    piccolo_schema::aliases! {
        fn look(
            &mut self,
            now: Moment,
            left: PendingMigrations,
            moved: MigrationTotals,
        ) -> (MigrationTotals, Option<Duration>) = Self::update;
    }
}

impl ShardConfig {
    piccolo_schema::aliases! { fn alone(me: NodeId) -> Self = Self::single_shard; }
}

impl MigrationBudget {
    piccolo_schema::aliases! { const SLOTS_EACH: u32 = Self::SLOTS_PER_SHARD; }
}

impl Shard {
    piccolo_schema::aliases! {
        fn turn_took(&mut self, took: Duration) = Self::record_turn_duration;
        fn listen(&mut self, listener: Box<dyn ChangeListener>) = Self::set_change_listener;
        fn set_doors(&mut self, listener_settings: ListenerSettings) = Self::set_listener_settings;
        fn set_move_budget(&mut self, budget: MigrationBudget) = Self::set_migration_budget;
        fn dirty(&mut self) -> Option<ConnectionId> = Self::next_with_output;
        fn keep_on_disk(
            &mut self,
            settings: &DiskSettings,
            cluster: ClusterId,
            unsynced_bytes_max: usize,
        ) = Self::enable_wal;
        fn hear_disk(&mut self, status: DiskStatus) = Self::on_disk_status;
        fn wants(&mut self, connection_id: ConnectionId) -> usize = Self::read_capacity;
        fn ended(&mut self, connection_id: ConnectionId) -> bool = Self::received_eof;
        fn take_batch(&mut self, from: u16, batch: MeshBatch) = Self::receive_batch;
        fn turn_beside(&mut self, siblings: &mut dyn Siblings) = Self::turn_with_siblings;
    }

    #[deprecated = "renamed to `set_process_stats`"]
    #[doc(hidden)]
    pub fn tell_process(&mut self, [id, resident_bytes, user, system]: [u64; 4]) {
        let (user_micros, system_micros) = (user, system);
        self.set_process_stats(ProcessStats { id, resident_bytes, user_micros, system_micros });
    }
}

impl Probe<'_> {
    piccolo_schema::aliases! {
        fn moves(&self) -> usize = Self::migrations;
        fn held_in_vain(&self) -> usize = Self::overdue_held_bytes;
        fn is_tally_right(&self) -> bool = Self::is_tally_correct;
        fn is_count_right(&self, slot: Slot) -> bool = Self::is_count_correct;
    }
}

impl PeerLease {
    piccolo_schema::aliases! {
        fn is_supported(&self, now: Moment) -> bool = Self::is_held;
        fn counts_until(&self, epoch: u64) -> Moment = Self::valid_until;
    }
}

impl PeerLeases {
    piccolo_schema::aliases! {
        fn counts_until(&self, voter: NodeId, epoch: u64) -> Moment = Self::valid_until;
    }
}
