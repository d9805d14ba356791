//! The format of a WAL segment file: a header, then blocks, each a batch of items from one shard.

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::UnixMillis;

use super::bytes::{FieldReader, checksum};

/// The format of the segment header. The `node` file determines which items may follow.
const FORMAT: u16 = 1;
const MAGIC: &[u8] = b"PICOSLOG";
/// Not `.log`, which people and their tools delete when a disk is full.
const EXTENSION: &str = ".segment";
pub(super) const SEGMENT_HEADER_BYTES: usize = 72;
pub(super) const BLOCK_HEADER_BYTES: usize = 40;
/// Blocks start at multiples of this, so that a scan can find the next block after damage.
pub(super) const ALIGNMENT: usize = 8;

/// The file name of a segment.
pub(super) fn segment_name(number: u64) -> String {
    format!("{number:016x}{EXTENSION}")
}

/// The segment number in a file name; `None` if the file is not a segment.
pub(super) fn parse_segment_number(name: &str) -> Option<u64> {
    let number = u64::from_str_radix(name.strip_suffix(EXTENSION)?, 16).ok()?;
    (segment_name(number) == name).then_some(number)
}

/// The header of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentHeader {
    pub(super) cluster: ClusterId,
    /// The node id of the instance that wrote the segment.
    pub(super) instance: NodeId,
    /// The segment's number, which is also in its file name.
    pub(super) number: u64,
    /// The number of the segment's first block.
    /// All earlier blocks were durable when the segment was started. Blocks in the previous segment
    /// with this or a higher number are ignored.
    pub(super) first_block: u64,
}

impl SegmentHeader {
    /// The encoded header without its checksum.
    fn checksummed_bytes(&self) -> Vec<u8> {
        let ids = [self.cluster.0, self.instance.0].map(u128::to_le_bytes);
        let numbers = [self.number, self.first_block].map(u64::to_le_bytes);
        [MAGIC, &FORMAT.to_le_bytes(), &[0; 6], ids.as_flattened(), numbers.as_flattened()].concat()
    }

    /// The header's checksum. It seeds the block checksums, so no block of another file is
    /// accepted.
    pub(super) fn block_checksum_seed(&self) -> u64 {
        checksum(&self.checksummed_bytes(), 0)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        [&self.checksummed_bytes()[..], &self.block_checksum_seed().to_le_bytes()].concat()
    }

    /// Decodes a header; `None` unless its length, magic, format and checksum are all valid.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes.get(16..)?);
        let (cluster, instance) = (ClusterId(fields.u128()?), NodeId(fields.u128()?));
        let header = Self { cluster, instance, number: fields.u64()?, first_block: fields.u64()? };
        (header.encode() == bytes).then_some(header)
    }
}

/// The header of a block, which follows its checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BlockHeader {
    /// The total size of the block's items, without header and padding.
    pub(super) item_bytes: usize,
    pub(super) shard: u16,
    /// The block's number in the WAL. Counts from 1, across all segments and shards.
    pub(super) number: u64,
    /// The number of the last block that was durable when this one was written.
    pub(super) last_durable_block: u64,
    /// When the block was sealed.
    pub(super) wall_time: UnixMillis,
}

impl BlockHeader {
    /// The size of the whole block, including header and padding.
    pub(super) fn block_bytes(&self) -> usize {
        (BLOCK_HEADER_BYTES + self.item_bytes).next_multiple_of(ALIGNMENT)
    }

    /// Pads `block`, and writes the header and checksum into the space in front of its items.
    pub(super) fn pad_and_write_header(&self, block: &mut Vec<u8>, seed: u64) {
        block.resize(self.block_bytes(), 0);
        let sizes = self.item_bytes as u64 | u64::from(self.shard) << 32;
        let words =
            [sizes, self.number, self.last_durable_block, self.wall_time.0].map(u64::to_le_bytes);
        block[8..BLOCK_HEADER_BYTES].copy_from_slice(words.as_flattened());
        let checksum = checksum(&block[8..], seed);
        block[..8].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Decodes a header if it is plausible. Only [`has_valid_checksum`] verifies the block.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes.get(8..)?);
        let (item_bytes, shard, zeros) = (fields.u32()? as usize, fields.u16()?, fields.u16()?);
        let (number, last_durable_block, wall_time) =
            (fields.u64()?, fields.u64()?, UnixMillis(fields.u64()?));
        (zeros == 0 && last_durable_block < number).then_some(Self {
            item_bytes,
            shard,
            number,
            last_durable_block,
            wall_time,
        })
    }
}

/// Whether `block` is intact and was written to the segment with this seed.
pub(super) fn has_valid_checksum(block: &[u8], seed: u64) -> bool {
    let mut fields = FieldReader(block);
    fields.u64() == Some(checksum(fields.0, seed))
}
