//! Messages between the shards and the WAL writer.

use bytes::Bytes;
use piccolo_schema::time::UnixMillis;

use super::policy::SyncPolicy;
use super::segment::BLOCK_HEADER_BYTES;

/// A batch of WAL items from one shard, on its way to the disk.
#[derive(Debug)]
pub struct Block {
    /// Space for the block header, followed by the items.
    pub(super) bytes: Vec<u8>,
    /// The total size of the items, without the header. Zero until the block is sealed.
    pub(super) item_bytes: usize,
    /// How many of the item bytes belong to checkpoints.
    pub(super) checkpoint_bytes: usize,
    /// When the block was sealed.
    pub(super) wall_time: UnixMillis,
    /// The number of the shard that produced the block.
    pub(super) shard: u16,
    /// The block sequence number within the shard, starting at 1.
    #[expect(clippy::struct_field_names, reason = "a bare `seq` is the number of a change")]
    pub(super) block_seq: u64,
    /// With this block the shard has checkpointed all of its slots for the current rewrite.
    pub(super) ends_rewrite: bool,
    /// With this block the shard has logged the terms and configs of all its slots.
    pub(super) completes_votes: bool,
    /// The shard stops with replicas that have not caught up since an earlier crash.
    pub(super) has_incomplete_replicas: bool,
    /// Whether the shard's changes count toward a commit only once durable, if that changes here.
    pub(super) requires_fsyncs: Option<bool>,
    /// A caller is waiting for the block to become durable.
    pub(super) is_urgent: bool,
    /// The shard's fsync policy, once it has been changed at run time.
    pub(super) policy: Option<SyncPolicy>,
}

impl Block {
    /// Whether a caller waits for the block's fsync.
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// An empty block with capacity for this many bytes of items.
    pub(super) fn new(shard: u16, block_seq: u64, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(BLOCK_HEADER_BYTES + capacity);
        bytes.resize(BLOCK_HEADER_BYTES, 0);
        Self {
            bytes,
            item_bytes: 0,
            checkpoint_bytes: 0,
            wall_time: UnixMillis(0),
            shard,
            block_seq,
            ends_rewrite: false,
            completes_votes: false,
            has_incomplete_replicas: false,
            requires_fsyncs: None,
            is_urgent: false,
            policy: None,
        }
    }
}

/// A batch of WAL items, sent to the shards for replay at startup.
#[derive(Clone, Debug)]
pub struct ReplayBatch {
    /// The encoded items, concatenated.
    pub items: Bytes,
    /// Whether the items belong to an unfinished rewrite, whose checkpoints need not be repeated.
    pub of_rewrite: bool,
}

/// The WAL writer's status for one shard. Each status supersedes all earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskStatus {
    /// The sequence number of the shard's last durable block.
    pub synced: u64,
    /// The number of rewrites started so far. For each, the shard must checkpoint all its slots.
    pub rewrites: u64,
    /// Why writes are refused, if they are.
    pub fault: Option<DiskFault>,
}

impl DiskStatus {
    /// The status of a healthy disk that is durable through `block` and has started no rewrite.
    pub fn synced_through(block: &Block) -> Self {
        Self { synced: block.block_seq, ..Self::default() }
    }
}

/// A disk fault for which writes are refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// The disk has made no progress for seconds.
    Stalled,
    /// The remaining space is reserved for a rewrite.
    Full,
    /// No space is left.
    Exhausted,
    /// A write or an fsync returned an error.
    Failed,
}

impl DiskFault {
    /// The error reply to a client.
    pub fn text(self) -> &'static str {
        match self {
            Self::Stalled => {
                "MISCONF the disk of a node has not answered for seconds. Nothing was changed."
            }
            Self::Full | Self::Exhausted => {
                "MISCONF the disk of a node is full: free some space. Nothing was changed."
            }
            Self::Failed => {
                "MISCONF the disk of a node is failing: see that node's log. Nothing was changed."
            }
        }
    }

    /// The fault with this [value](Self::metric_value); of the two kinds of a full disk, `Full`.
    pub fn from_metric_value(value: u64) -> Option<Self> {
        [Self::Stalled, Self::Full, Self::Failed].into_iter().find(|it| it.metric_value() == value)
    }

    /// The fault's value in the metrics; 0 means no fault.
    pub fn metric_value(self) -> u64 {
        match self {
            Self::Stalled => 1,
            Self::Full | Self::Exhausted => 2,
            Self::Failed => 3,
        }
    }
}
