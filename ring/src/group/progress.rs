//! The leader's record of each follower's replication progress.

use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::limits::VOTERS_MAX;
use piccolo_schema::slot_message::DiskInfo;
use smallvec::SmallVec;

use super::Lane;

/// The replication state of a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Stage {
    /// Probing: the follower was asked for its position, and gets no changes until it replies.
    Asked,
    /// The follower needs a snapshot. The caller starts one when it has capacity.
    Lacks,
    /// A snapshot is in progress.
    Snapshot {
        /// The id of this snapshot attempt.
        snapshot: u64,
        /// How much of the slot this snapshot has sent so far.
        cursor: Cursor,
    },
    /// Replicating: the follower gets every change as it is made.
    Follows,
}

/// How much of a slot has been sent to a follower.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Cursor {
    /// Entries with a lower hash have been sent, and so has every later change to them.
    pub below: u64,
    /// If not 0, the last of those entries is only partly sent, and continues at this offset. Only
    /// the store interprets it.
    pub place: u64,
}

impl Cursor {
    /// Nothing has been sent.
    pub const START: Self = Self { below: 0, place: 0 };
}

impl From<u64> for Cursor {
    fn from(below: u64) -> Self {
        Self { below, place: 0 }
    }
}

/// The position that a follower reports in an acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FollowerPosition {
    /// Its last change.
    pub(super) last_version: Version,
    /// The epoch of its node's lease grant to the leader's node.
    pub(super) lease_epoch: u64,
    /// Version of the config that it knows.
    pub(super) config_version: u32,
    pub(super) disk: DiskInfo,
}

/// The replication progress of one follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Progress {
    pub(super) node: NodeId,
    /// Whether it is being probed, needs a snapshot, is receiving one, or is replicating.
    pub(super) stage: Stage,
    /// The last version that it acknowledged.
    pub(super) acked: Version,
    /// The state of its disk in its latest acknowledgement.
    pub(super) disk: DiskInfo,
    /// The last change sent to it.
    pub(super) sent: Version,
    /// The version of the snapshot that it was sent, until it acknowledges that version; otherwise
    /// zero. Meanwhile it may still report its older position.
    pub(super) unacked_snapshot: Version,
    /// The version of the config that added this follower. Acknowledgements with an older config
    /// come from a replica that may have been dropped since.
    pub(super) added_in_config: u32,
    /// The link on which changes and probes are sent to it. After a snapshot, changes stay on the
    /// bulk link until everything sent is acknowledged. On the ordinary link they could overtake
    /// the snapshot.
    pub(super) lane: Lane,
    /// The epoch of its node's lease grant when it acknowledged a change of this term.
    pub(super) acked_lease_epoch: Option<u64>,
    /// It has made progress since the last [`super::Group::tick`].
    pub(super) has_advanced_since_tick: bool,
    /// See [`super::Group::suspend_replication_to`].
    pub(super) is_suspended: bool,
}

impl Progress {
    /// A follower whose position is unknown, and which gets no changes until it has reported it.
    pub(super) fn probing(node: NodeId) -> Self {
        Self {
            node,
            stage: Stage::Asked,
            acked: Version::ZERO,
            sent: Version::ZERO,
            unacked_snapshot: Version::ZERO,
            added_in_config: 0,
            lane: Lane::Ordinary,
            acked_lease_epoch: None,
            has_advanced_since_tick: true,
            disk: DiskInfo::None,
            is_suspended: false,
        }
    }

    /// A follower that counts as having acknowledged `last`, and gets every later change.
    pub(super) fn replicating_from(node: NodeId, last: Version) -> Self {
        Self { stage: Stage::Follows, acked: last, sent: last, ..Self::probing(node) }
    }

    #[inline]
    pub(super) fn has_disk(&self) -> bool {
        matches!(self.disk, DiskInfo::Position { .. })
    }

    #[inline]
    pub(super) fn applied_counts(&self) -> bool {
        !matches!(self.disk, DiskInfo::Position { applied_counts: false, .. })
    }

    /// The last change that it has in every election in which it votes.
    #[inline]
    pub(super) fn durable(&self) -> Version {
        match self.disk {
            DiskInfo::Position { durable, .. } => durable.min(self.acked),
            _ => self.acked,
        }
    }

    /// The last change for which it counts toward an applied quorum.
    #[inline]
    pub(super) fn applied(&self) -> Version {
        if self.applied_counts() { self.acked } else { self.durable() }
    }
}

/// The `count`th highest value, or the default if there are fewer.
pub(super) fn nth_highest<T: Copy + Ord + Default>(
    count: usize,
    values: &(impl Iterator<Item = T> + Clone),
) -> T {
    let mut values: SmallVec<[T; VOTERS_MAX + 1]> = values.clone().collect();
    values.sort_unstable();
    values.iter().nth_back(count.saturating_sub(1)).copied().unwrap_or_default()
}
