//! The complete status report of a node.

use std::ops::{Deref, DerefMut};

use piccolo_schema::gossip_capnp::report;

use super::home::HomeReport;
use super::hot_slots::HotSlotReport;
use super::report::Report;
use super::worker::WorkerName;

/// A node's status: a [`Report`], to which it dereferences, and the fields that only Piccolo's
/// own nodes use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct NodeReport {
    /// What heartbeat events carry.
    pub base: Report,
    /// How slow it is, from 0 to 100.
    pub slow_score: u8,
    /// Why it is slow: 1 network, 2 pauses, 3 stalls, 4 recovering, 5 disk; otherwise 0.
    pub slow_cause: u8,
    /// How long its recent fsyncs took; 0 if unknown.
    pub fsync_millis: u16,
    /// Whether its disk is too full even for votes and configs.
    pub lacks_vote_space: bool,
    /// Whether it ails because of its disk.
    pub has_unhealthy_disk: bool,
    /// Whether it ails because of its clock.
    pub has_wrong_clock: bool,
    /// The node's version, packed as `gossip.capnp` describes.
    pub version: u64,
    /// A code for the value of each setting that should be equal on all nodes; 0 if it is absent.
    pub settings: [u8; 8],
    /// Led slots whose writes need a second voter that no node can provide.
    pub read_only: u16,
    /// Slots whose routes name the node, and that it has not served for seconds.
    pub unreadable: u16,
    /// Readable led slots whose writes it refuses because of disk faults.
    pub lacking_disks: u16,
    /// Whether its clients can read every slot.
    pub serves_all: bool,
    /// Whether it refuses writes because some node is full.
    pub is_out_of_memory: bool,
    /// Keys and bytes of the single-slot databases below 16, if it leads the slot that they share.
    pub shared_slot: (u64, u64),
    /// The slots that the ring assigns to the node, and for which it has no room.
    pub refused_slots: u16,
    /// Their size when the node refused them.
    pub refused_bytes: u64,
    /// Its load as leader, and the hot slots that it takes and gives away.
    pub hot_slots: HotSlotReport,
    /// Its clients' work, and its claim to be the home node.
    pub home: HomeReport,
    /// The machine that runs it, if it knows.
    pub worker: Option<WorkerName>,
    /// Whether it finds that some node lacks the memory to keep replicas on different workers.
    pub vetoes_workers: bool,
    /// Whether one of its shards runs so rarely that it answers handshakes late.
    pub is_lagging: bool,
    /// Slots of which it has a replica, as leader or follower.
    pub held_slots: u16,
    /// The keys in those replicas.
    pub held_keys: u64,
    /// The replicas of its led slots that it still has to copy to other nodes.
    pub missing_replicas: u32,
    /// The size of those replicas.
    pub missing_kibibytes: u32,
    /// The pace of rebalancing that its clients tolerate, as `gossip.capnp` numbers it.
    pub rebalancing_pace: u8,
    /// Whether its drain is half over, it stops during a leave, or it leaves urgently.
    pub is_stopping: bool,
    /// Whether it has recently found that acknowledged writes may have been lost.
    pub has_lost_writes: bool,
}

impl NodeReport {
    /// Encodes the report into its Cap'n Proto struct.
    pub(crate) fn write(&self, mut to: report::Builder<'_>) {
        self.base.write(to.reborrow());
        to.set_slow_score(self.slow_score);
        to.set_slow_cause(self.slow_cause);
        to.set_unhealthy_disk(self.has_unhealthy_disk);
        to.set_wrong_clock(self.has_wrong_clock);
        to.set_fsync_millis(self.fsync_millis);
        to.set_lacks_vote_space(self.lacks_vote_space);
        to.set_version(self.version);
        to.set_settings(u64::from_le_bytes(self.settings));
        to.set_read_only(self.read_only);
        to.set_unreadable(self.unreadable);
        to.set_lacking_disks(self.lacking_disks);
        to.set_serves_all(self.serves_all);
        to.set_out_of_memory(self.is_out_of_memory);
        to.set_shared_slot_keys(self.shared_slot.0);
        to.set_shared_slot_bytes(self.shared_slot.1);
        to.set_refused_slots(self.refused_slots);
        to.set_refused_bytes(self.refused_bytes);
        self.hot_slots.write(to.reborrow());
        self.home.write(to.reborrow());
        to.set_lagging(self.is_lagging);
        to.set_held_slots(self.held_slots);
        to.set_held_keys(self.held_keys);
        to.set_missing_replicas(self.missing_replicas);
        to.set_missing_kibibytes(self.missing_kibibytes);
        to.set_rebalancing_pace(self.rebalancing_pace);
        to.set_stopping(self.is_stopping);
        to.set_lost_writes(self.has_lost_writes);
        to.set_vetoes_workers(self.vetoes_workers);
        if let Some(worker) = &self.worker {
            to.set_worker(worker.as_str());
        }
    }

    pub(crate) fn read(from: report::Reader<'_>) -> Self {
        Self {
            base: Report::read(from),
            slow_score: from.get_slow_score(),
            slow_cause: from.get_slow_cause(),
            has_unhealthy_disk: from.get_unhealthy_disk(),
            has_wrong_clock: from.get_wrong_clock(),
            fsync_millis: from.get_fsync_millis(),
            lacks_vote_space: from.get_lacks_vote_space(),
            version: from.get_version(),
            settings: from.get_settings().to_le_bytes(),
            read_only: from.get_read_only(),
            unreadable: from.get_unreadable(),
            lacking_disks: from.get_lacking_disks(),
            serves_all: from.get_serves_all(),
            is_out_of_memory: from.get_out_of_memory(),
            shared_slot: (from.get_shared_slot_keys(), from.get_shared_slot_bytes()),
            refused_slots: from.get_refused_slots(),
            refused_bytes: from.get_refused_bytes(),
            hot_slots: HotSlotReport::read(from),
            home: HomeReport::read(from),
            worker: from.get_worker().ok().and_then(|it| WorkerName::new(it.to_str().ok()?).ok()),
            vetoes_workers: from.get_vetoes_workers(),
            is_lagging: from.get_lagging(),
            held_slots: from.get_held_slots(),
            held_keys: from.get_held_keys(),
            missing_replicas: from.get_missing_replicas(),
            missing_kibibytes: from.get_missing_kibibytes(),
            rebalancing_pace: from.get_rebalancing_pace(),
            is_stopping: from.get_stopping(),
            has_lost_writes: from.get_lost_writes(),
        }
    }
}

impl From<Report> for NodeReport {
    fn from(base: Report) -> Self {
        Self { base, ..Self::default() }
    }
}

impl Deref for NodeReport {
    type Target = Report;

    fn deref(&self) -> &Report {
        &self.base
    }
}

impl DerefMut for NodeReport {
    fn deref_mut(&mut self) -> &mut Report {
        &mut self.base
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::protocol::hot_slots::tests::full_hot_slot_report;
    use crate::protocol::report::tests::full_report;

    /// A report with the largest possible encoding.
    pub(crate) fn full_node_report() -> NodeReport {
        NodeReport {
            base: full_report(),
            slow_score: 100,
            slow_cause: 4,
            fsync_millis: u16::MAX,
            lacks_vote_space: true,
            version: u64::MAX,
            settings: [u8::MAX; 8],
            read_only: u16::MAX,
            unreadable: u16::MAX,
            lacking_disks: u16::MAX - 1,
            serves_all: true,
            is_out_of_memory: true,
            shared_slot: (u64::MAX, u64::MAX - 1),
            refused_slots: u16::MAX,
            refused_bytes: u64::MAX,
            hot_slots: full_hot_slot_report(),
            home: HomeReport {
                commands: u32::MAX,
                routed_percent: 99,
                transactions: u32::MAX - 1,
                busy_percent: 100,
                generation: u16::MAX,
                reason: 3,
                vetoes: true,
                is_followed: true,
            },
            worker: Some(WorkerName::new(&"w".repeat(64)).unwrap()),
            has_unhealthy_disk: true,
            has_wrong_clock: true,
            vetoes_workers: true,
            is_lagging: true,
            held_slots: u16::MAX,
            held_keys: u64::MAX,
            missing_replicas: u32::MAX,
            missing_kibibytes: u32::MAX - 1,
            rebalancing_pace: 5,
            is_stopping: true,
            has_lost_writes: true,
        }
    }
}
