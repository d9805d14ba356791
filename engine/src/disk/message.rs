//! What shards and the writer of the log tell each other.

use bytes::Bytes;
use piccolo_schema::time::UnixMillis;

use super::segment::BLOCK_HEAD_BYTES;

/// What one shard did in a moment, on its way to the disk.
#[derive(Debug)]
pub struct Block {
    /// Room for its head, then its items.
    pub(super) bytes: Vec<u8>,
    pub(super) item_bytes: usize,
    /// Those of them that are images.
    pub(super) image_bytes: usize,
    pub(super) wall: UnixMillis,
    pub(super) shard: u16,
    /// The shard's own number for it, from 1.
    pub(super) ticket: u64,
    /// With it the shard has written an image of each of its slots, in the present rewrite.
    pub(super) ends_rewrite: bool,
    /// Somebody waits until it is on disk.
    pub(super) is_urgent: bool,
    /// It or a later block may have the record of a rename.
    pub(super) has_rename: bool,
}

impl Block {
    /// One without items, and with memory for so many bytes of them.
    pub(super) fn new(shard: u16, ticket: u64, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(BLOCK_HEAD_BYTES + capacity);
        bytes.resize(BLOCK_HEAD_BYTES, 0);
        Self {
            bytes,
            item_bytes: 0,
            image_bytes: 0,
            wall: UnixMillis(0),
            shard,
            ticket,
            ends_rewrite: false,
            is_urgent: false,
            has_rename: false,
        }
    }
}

/// Items of the log, on their way to the shards at the start.
#[derive(Clone, Debug)]
pub struct Lot {
    /// One behind the other.
    pub items: Bytes,
    /// They belong to a rewrite that has not ended: its images need not be written again.
    pub of_rewrite: bool,
}

/// How far the disk is, for one shard. The latest says all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskNews {
    /// The ticket of its last block that is on disk.
    pub(crate) synced: u64,
    /// How many rewrites have begun: for each one it is to write an image of every slot.
    pub(crate) rewrites: u64,
    pub(crate) trouble: Option<DiskTrouble>,
}

impl DiskNews {
    /// Those of a sound disk that has all up to this block, and has never asked for images.
    pub fn has_synced(block: &Block) -> Self {
        Self { synced: block.ticket, ..Self::default() }
    }
}

/// Why writes are refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DiskTrouble {
    Late,
    /// What is left is needed to make room.
    Full,
    /// Nothing is left.
    Exhausted,
    Failed,
}

impl DiskTrouble {
    /// What a client is told.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Late => {
                "MISCONF the disk of a node has not answered for seconds. Nothing was changed."
            }
            Self::Full | Self::Exhausted => {
                "MISCONF the disk of a node is full: free some room. Nothing was changed."
            }
            Self::Failed => {
                "MISCONF the disk of a node fails: its log says how. Nothing was changed."
            }
        }
    }

    /// Its number in the metrics; 0 is none.
    pub(crate) fn state(self) -> u64 {
        match self {
            Self::Late => 1,
            Self::Full | Self::Exhausted => 2,
            Self::Failed => 3,
        }
    }
}
