//! A shard's view of the members' disks.

use std::time::Duration;

use piccolo_ring::group::is_placeholder;
use piccolo_schema::ids::NodeId;
use piccolo_wal::message::DiskFault;

/// What a node tells its shards about the disk of a member, which may be the node itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MemberDisk {
    pub(crate) node: NodeId,
    /// It is a durable voter that has not left, and is not leaving, permanently.
    pub(crate) keeps_votes: bool,
    /// It runs, or may return and is not retired.
    pub(crate) is_expected: bool,
    /// Why its disk makes no new writes durable.
    pub(crate) fault: Option<DiskFault>,
    /// Its disk has a fault, or is late and may soon have one.
    pub(crate) has_trouble: bool,
    /// Its disk is too full even for votes and configs.
    pub(crate) lacks_vote_space: bool,
    /// About how long its fsyncs take; zero if they are fast, or unknown.
    pub(crate) fsync_time: Duration,
}

/// The disks of the members.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct MemberDisks {
    /// Sorted by id.
    disks: Vec<MemberDisk>,
    has_durable_voter: bool,
    /// The disk of some other member has a fault.
    pub(crate) has_fault: bool,
    /// The disk of some other member has a fault, or is late.
    pub(crate) has_trouble: bool,
}

impl MemberDisks {
    pub(crate) fn new(mut disks: Vec<MemberDisk>) -> Self {
        disks.sort_unstable_by_key(|disk| disk.node);
        let has_durable_voter = disks.iter().any(|disk| disk.keeps_votes);
        let has_fault = disks.iter().any(|disk| disk.fault.is_some());
        let has_trouble = disks.iter().any(|disk| disk.has_trouble);
        Self { disks, has_durable_voter, has_fault, has_trouble }
    }

    /// Whether migrations and the majorities of slots depend on the disks.
    pub(crate) fn affect_slots(&self) -> bool {
        self.has_durable_voter || self.has_fault
    }

    /// Whether several members run or may return.
    pub(crate) fn allow_storing_votes(&self) -> bool {
        self.disks.iter().filter(|disk| disk.is_expected).count() > 1
    }

    /// Whether a voter may return with its vote, or else has been superseded in a cluster with
    /// durable voters. No placeholder may pass either vote to an empty directory.
    pub(crate) fn keeps_votes(&self, voter: NodeId) -> bool {
        self.has_durable_voter
            && !is_placeholder(voter)
            && self.of(voter).is_none_or(|it| it.keeps_votes)
    }

    /// Whether a node is listed as a member, in any state.
    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.of(node).is_some()
    }

    /// The fault of another member's disk.
    pub(crate) fn fault_of(&self, node: NodeId) -> Option<DiskFault> {
        self.of(node)?.fault
    }

    pub(crate) fn of(&self, node: NodeId) -> Option<&MemberDisk> {
        self.disks.binary_search_by_key(&node, |disk| disk.node).ok().map(|at| &self.disks[at])
    }
}
