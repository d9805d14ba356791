//! What a shard reports to its node.

use std::collections::BTreeMap;
use std::sync::Arc;

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::{Moment, UnixMillis};

use crate::stats::counters::SharedCounters;
use crate::stats::slot_load::LeaderLoad;
use crate::stats::work::WorkTotals;

/// A shard's state, published on each tick and when its slots have been counted.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShardReport {
    pub(crate) ticked_at: Option<Moment>,
    /// Active replicas, as leader or not.
    pub(crate) replicas: u64,
    /// The keys in them.
    pub(crate) held_keys: u64,
    /// The largest of them and its bytes, while memory is short.
    pub(crate) largest_slot: Option<(Slot, u64)>,
    /// `replicas`, without those that a stopping node keeps for its next start.
    pub(crate) replicas_to_hand_over: u64,
    /// Replicas that are the only ones of their slots.
    pub(crate) sole_replicas: u64,
    /// Replicas of slots whose other voters are all stopping, or not alive.
    pub(crate) last_replicas: u64,
    pub(crate) inactive_replicas: u64,
    /// Slots that the shard should lead or hold, and does not yet.
    pub(crate) missing_slots: u64,
    /// Slots with no known leader.
    pub(crate) unrouted_slots: u64,
    /// The slots that the ring assigns to this node, and that it has refused.
    pub(crate) refused_slots: u64,
    /// Their size when they were refused.
    pub(crate) refused_bytes: u64,
    pub(crate) migrations: MigrationWork,
    pub(crate) census: CensusCounts,
    pub(crate) service: Arc<SlotService>,
    /// Nodes whose replica of a slot led here is incomplete or out of reach.
    pub(crate) followers_behind: Vec<NodeId>,
    /// In a large cluster, the nodes that hold or should hold a slot of which it has a replica.
    pub(crate) slot_sharers: Vec<NodeId>,
    pub(crate) links: Vec<LinkState>,
    pub(crate) load: LeaderLoad,
    pub(crate) work: WorkTotals,
    /// Its settings keep leaders spread.
    pub(crate) vetoes_home: bool,
    /// An import reads its changes.
    pub(crate) is_followed: bool,
    /// The number of the disk fault; 0 if there is none.
    pub(crate) disk_fault_code: u64,
    /// The disk is too full even for votes and configs.
    pub(crate) lacks_vote_space: bool,
    /// The node's memory limit; 0 if it has none.
    pub(crate) memory_bytes_max: u64,
    pub(crate) evicts: bool,
    /// Some node is full, and this shard cannot evict for it.
    pub(crate) is_out_of_memory: bool,
    /// The `OOM` errors that its clients have received.
    pub(crate) oom_errors: u64,
    /// Pops are paused, and every popped element is delivered or back in its key.
    pub(crate) have_pops_ended: bool,
}

/// What remains of the migrations of led slots, whether they run, are queued or are blocked.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MigrationWork {
    pub(crate) slots: u64,
    /// The replicas that those slots lack.
    pub(crate) replicas: u64,
    /// The size of those replicas.
    pub(crate) bytes: u64,
    /// The migrations that have ended since the node started. It is reported together with `slots`,
    /// or a slot could count as both moved and waiting.
    pub(crate) finished_slots: u64,
    /// The size of the replicas that are no longer missing, since the node started.
    pub(crate) finished_bytes: u64,
}

/// The results of one census: a scan that counts a shard's slots by the health of their replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct CensusCounts {
    pub(crate) led_slots_with_quorum: u64,
    /// Slots led here whose writes wait for a second voter.
    pub(crate) slots_lacking_second_voter: u64,
    /// Those of them for which no node is available.
    pub(crate) read_only_slots: u64,
    /// Slots led here with fewer up-to-date voters than the replication factor.
    pub(crate) slots_lacking_up_to_date_voters: u64,
    /// Slots led here with too few voters that are not behind. An unconfirmed voter still counts.
    pub(crate) under_replicated_slots: u64,
    /// Slots that this node should hold, with a reachable quorum but no reachable, current leader.
    pub(crate) leaderless_slots: u64,
    /// Slots whose count can change without a mark: a follower is catching up.
    pub(crate) slots_with_follower_catching_up: u64,
    /// Slots without a reachable majority, counted only by the node that would recover them.
    pub(crate) slots_without_quorum: u64,
    pub(crate) keys_in_slots_without_quorum: u64,
}

/// The service that a shard's slots give to the clients of this node, by the latest census.
#[derive(Debug, Default)]
pub(crate) struct SlotService {
    /// How many routes name each leader, or `NodeId::NONE`.
    pub(crate) slots_by_leader: BTreeMap<NodeId, u64>,
    /// In how many of those slots no request has been able to go to that leader for seconds.
    pub(crate) unreached_by_leader: BTreeMap<NodeId, u64>,
    /// Slots whose routes name this node, and that it has not served for seconds.
    pub(crate) unreadable_here: u64,
    /// Readable slots led here whose writes are refused because of disk faults.
    pub(crate) lacking_disks: u64,
}

/// The TCP links between one shard and a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LinkState {
    pub(crate) node: NodeId,
    /// The shard keeps failing to open a link to the peer.
    pub(crate) is_down: bool,
    /// Since when TCP connects, but the handshakes get no answer.
    pub(crate) unanswered_since: Option<Moment>,
    /// The shard's requests reach the peer through a third node.
    pub(crate) is_relayed: bool,
    /// When the peer's periodic route digests last arrived.
    pub(crate) route_digest_received_at: Moment,
}

/// The latest reports of a node's shards.
pub(crate) struct ShardReports {
    reports: Vec<Arc<ShardReport>>,
    pub(crate) memory_bytes: u64,
    /// How often a slot has lost acknowledged writes, or may have.
    pub(crate) slots_lost: u64,
    /// The time of the last block that the WAL replay has read.
    pub(crate) wal_time: UnixMillis,
}

impl ShardReports {
    pub(crate) fn read(shared: &[SharedCounters]) -> Self {
        let (mut reports, mut memory_bytes) = (Vec::new(), 0);
        for shard in shared {
            let (mut report, mut bytes) =
                (shard.state.report.lock().clone(), &shard.state.memory.bytes);
            // A program may drive a node without shards, and set the public gauges itself.
            if report.ticked_at.is_none() {
                shard.fill_report(Arc::make_mut(&mut report));
                bytes = &shard.bytes;
            }
            reports.push(report);
            memory_bytes += bytes.get();
        }
        Self {
            reports,
            memory_bytes,
            slots_lost: shared.iter().map(|it| it.slots_lost.get()).sum(),
            wal_time: UnixMillis(shared.first().map_or(0, |it| it.clock().wal_unix_millis.get())),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ShardReport> {
        self.reports.iter().map(Arc::as_ref)
    }

    pub(crate) fn sum(&self, count: fn(&ShardReport) -> u64) -> u64 {
        self.iter().map(count).fold(0, u64::saturating_add)
    }

    pub(crate) fn migrations(&self) -> MigrationWork {
        MigrationWork {
            slots: self.sum(|it| it.migrations.slots),
            replicas: self.sum(|it| it.migrations.replicas),
            bytes: self.sum(|it| it.migrations.bytes),
            finished_slots: self.sum(|it| it.migrations.finished_slots),
            finished_bytes: self.sum(|it| it.migrations.finished_bytes),
        }
    }

    pub(crate) fn memory_bytes_max(&self) -> u64 {
        self.reports.first().map_or(0, |it| it.memory_bytes_max)
    }

    /// The worst fault that any shard reports.
    pub(crate) fn disk_fault_code(&self) -> u64 {
        self.iter().map(|it| it.disk_fault_code).max().unwrap_or(0)
    }

    pub(crate) fn leader_load(&self) -> LeaderLoad {
        let mut load = LeaderLoad::default();
        self.iter().for_each(|it| load.add(&it.load));
        load
    }
}
