//! Reads the blocks of a WAL in order and verifies their checksums.
//!
//! Only the last segment can have a torn tail, because a segment is started only when all earlier
//! blocks are durable. A bad block anywhere else is damage, and so is a bad block that a later
//! block or the `node` file records as durable. An unreadable block is always damage: it may have
//! been complete. Preallocated zeros after the last block end the WAL as a torn tail does.

use std::io::{self, ErrorKind};

use piccolo_schema::time::UnixMillis;

use super::directory::{Directory, is_unreadable};
use super::error::DiskError;
use super::message::ReplayBatch;
use super::node_file::NodeFile;
use super::segment::{
    ALIGNMENT, BLOCK_HEADER_BYTES, BlockHeader, SEGMENT_HEADER_BYTES, SegmentHeader,
    has_valid_checksum, segment_name,
};

/// Bytes of items per batch for the shards: a few milliseconds of work.
pub(crate) const BATCH_BYTES: usize = 1 << 20;
/// Size of the read-ahead buffer, unless a block is larger.
const READ_AHEAD_BYTES: u64 = 1 << 20;

/// The header and size of a segment found on disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentInfo {
    pub(super) header: SegmentHeader,
    pub(super) file_bytes: u64,
}

/// Reads a WAL, starting at its oldest segment.
#[derive(Debug, Default)]
pub struct Reader {
    /// The segments before the first one that is missing or has a bad header.
    pub(super) segments: Vec<SegmentInfo>,
    /// The error for that first bad segment.
    segment_error: Option<DiskError>,
    /// The number of the first segment of an unfinished WAL rewrite, if there is one.
    rewrite_first_segment: Option<u64>,
    /// From the `node` file: a WAL that ends before this block is damaged, not merely torn.
    last_durable_block: u64,
    /// The index of the current segment in `segments`.
    pub(super) segment_index: usize,
    /// The offset of the next block in the current segment.
    pub(super) offset_in_segment: u64,
    pub(super) next_block_number: u64,
    /// The seed of the block checksums in the current segment, derived from its header.
    checksum_seed: u64,
    /// Buffered bytes of the current segment.
    read_buffer: Vec<u8>,
    /// The offset in the segment at which `read_buffer` starts.
    read_buffer_offset: u64,
    /// Read-ahead is off below this offset, because a read-ahead has hit an unreadable sector.
    no_read_ahead_until: u64,
    last_block_time: UnixMillis,
    torn_bytes: u64,
}

impl Reader {
    /// Opens the live segments up to the first missing or damaged one, whose error is kept for when
    /// reading gets there. Later writes and deletions are not seen.
    pub(crate) fn open(directory: &mut impl Directory, node: &NodeFile) -> Result<Self, DiskError> {
        let mut reader = Self {
            rewrite_first_segment: node.unfinished_rewrite_segment(),
            last_durable_block: node.last_durable_block,
            offset_in_segment: SEGMENT_HEADER_BYTES as u64,
            next_block_number: 1,
            ..Self::default()
        };
        for number in node.live_segment_numbers.clone() {
            match open_segment(directory, node, number) {
                Ok(segment) => reader.segments.push(segment),
                Err(error) if error.is_damage() => {
                    reader.segment_error = Some(error);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(first) = reader.segments.first() {
            reader.next_block_number = first.header.first_block;
            reader.checksum_seed = first.header.block_checksum_seed();
        }
        Ok(reader)
    }

    /// Fails early if a segment is known to be bad, instead of after reading up to it.
    pub(crate) fn require_all_segments(mut self) -> Result<Self, DiskError> {
        self.segment_error.take().map_or(Ok(self), Err)
    }

    /// The total size of all segments.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.file_bytes).sum()
    }

    /// When the last block that was read was written; zero if there is none.
    pub fn last_block_time(&self) -> UnixMillis {
        self.last_block_time
    }

    /// At the end of the WAL: the size of the torn tail, without the zeros at its end.
    pub fn torn_bytes(&self) -> u64 {
        self.torn_bytes
    }

    /// Bytes not yet read. At the end of the WAL, these are the torn tail and preallocated zeros.
    pub fn bytes_left(&self) -> u64 {
        let left: u64 =
            self.segments[self.segment_index..].iter().map(|segment| segment.file_bytes).sum();
        left.saturating_sub(self.offset_in_segment)
    }

    /// The name of the current segment, and how many of its bytes have been read.
    pub fn position(&self) -> Option<(String, u64)> {
        let segment = self.segments.get(self.segment_index)?;
        Some((segment_name(segment.header.number), self.offset_in_segment))
    }

    /// The items of the next blocks of one segment; `None` at the end of the WAL.
    pub(crate) fn next_batch(
        &mut self,
        directory: &mut impl Directory,
    ) -> Result<Option<ReplayBatch>, DiskError> {
        let of_rewrite = self.is_next_block_of_rewrite();
        let Some(first) = self.read_next_block_items(directory)? else { return Ok(None) };
        let mut items = Vec::with_capacity(BATCH_BYTES + BATCH_BYTES / 2);
        items.extend_from_slice(first);
        while items.len() < BATCH_BYTES
            && self.next_segment().is_none()
            && let Some(more) = self.read_next_block_items(directory)?
        {
            items.extend_from_slice(more);
        }
        Ok(Some(ReplayBatch { items: items.into(), of_rewrite }))
    }

    /// Whether the next block belongs to an unfinished rewrite.
    pub(crate) fn is_next_block_of_rewrite(&mut self) -> bool {
        self.enter_segment_of_next_block();
        let both = self.rewrite_first_segment.zip(self.segments.get(self.segment_index));
        both.is_some_and(|(first, segment)| first <= segment.header.number)
    }

    fn enter_segment_of_next_block(&mut self) {
        while let Some(next) = self.next_segment() {
            self.segment_index += 1;
            self.offset_in_segment = SEGMENT_HEADER_BYTES as u64;
            self.checksum_seed = next.header.block_checksum_seed();
            self.read_buffer.clear();
            self.no_read_ahead_until = 0;
        }
    }

    /// The next segment, if the next block is its first.
    fn next_segment(&self) -> Option<SegmentInfo> {
        self.segments
            .get(self.segment_index + 1)
            .copied()
            .filter(|next| next.header.first_block == self.next_block_number)
    }

    /// Verifies the next block and returns its items; `None` at the end of the WAL or at a torn
    /// tail. A bad block that is known to have been durable is an error.
    pub(crate) fn read_next_block_items(
        &mut self,
        directory: &mut impl Directory,
    ) -> Result<Option<&[u8]>, DiskError> {
        self.enter_segment_of_next_block();
        let (at, wanted) = (self.offset_in_segment, self.next_block_number);
        let number =
            self.segments.get(self.segment_index).map_or(0, |segment| segment.header.number);
        let failed = |error| DiskError::from_read_error(error, segment_name(number), at);
        let is_next = |header: &BlockHeader| header.number == wanted;
        let is_last = self.segment_index + 1 >= self.segments.len();
        let mut block = self.block_at(directory, at, is_next).map_err(failed)?;
        let is_known_durable = block.is_none()
            && is_last
            && self.is_next_block_known_durable(directory).map_err(failed)?;
        if is_known_durable {
            // A running node may have written both blocks over its zeros since the first read.
            self.read_buffer.clear();
            block = self.block_at(directory, at, is_next).map_err(failed)?;
        }
        if let Some(header) = block {
            self.last_block_time = header.wall_time;
            (self.offset_in_segment, self.next_block_number) =
                (at + header.block_bytes() as u64, wanted + 1);
            let items =
                self.read_bytes(directory, at + BLOCK_HEADER_BYTES as u64, header.item_bytes);
            return items.map_err(failed);
        }
        let is_truncated = wanted <= self.last_durable_block
            && self.segment_error.is_none()
            && !self.segments.is_empty();
        if is_truncated || !is_last || is_known_durable {
            return Err(DiskError::Damaged { file: segment_name(number), at });
        }
        self.torn_bytes = self.bytes_left_before_zeros(directory).map_err(failed)?;
        self.segment_error.take().map_or(Ok(None), Err)
    }

    /// [`Self::bytes_left`] in the last segment, without the zeros at its end.
    fn bytes_left_before_zeros(&mut self, directory: &mut impl Directory) -> io::Result<u64> {
        let (start, mut left) = (self.offset_in_segment, self.bytes_left());
        while left > 0 {
            let skipped = left.saturating_sub(READ_AHEAD_BYTES);
            let bytes = self.read_bytes(directory, start + skipped, (left - skipped) as usize)?;
            match bytes.unwrap_or_default().iter().rposition(|byte| *byte != 0) {
                Some(last) => return Ok(skipped + last as u64 + 1),
                None => left = skipped,
            }
        }
        Ok(0)
    }

    /// Whether a later block records that the next block was durable.
    fn is_next_block_known_durable(&mut self, directory: &mut impl Directory) -> io::Result<bool> {
        let (bad, left) = (self.next_block_number, self.bytes_left());
        let proves_durable = |header: &BlockHeader| {
            header.last_durable_block >= bad
                && header.number - bad <= left / BLOCK_HEADER_BYTES as u64
        };
        for at in (self.offset_in_segment..self.offset_in_segment + left).step_by(ALIGNMENT) {
            if self.block_at(directory, at, proves_durable)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The header of the block at offset `at`, if it satisfies `wanted` and its checksum is valid.
    fn block_at(
        &mut self,
        directory: &mut impl Directory,
        at: u64,
        wanted: impl FnOnce(&BlockHeader) -> bool,
    ) -> io::Result<Option<BlockHeader>> {
        let header =
            self.read_bytes(directory, at, BLOCK_HEADER_BYTES)?.and_then(BlockHeader::read);
        let Some(header) = header.filter(wanted) else { return Ok(None) };
        let checksum_seed = self.checksum_seed;
        let block = self.read_bytes(directory, at, header.block_bytes())?;
        Ok(block.is_some_and(|block| has_valid_checksum(block, checksum_seed)).then_some(header))
    }

    /// Reads `bytes` bytes at offset `at` of the current segment; `None` if it is too short.
    fn read_bytes(
        &mut self,
        directory: &mut impl Directory,
        at: u64,
        bytes: usize,
    ) -> io::Result<Option<&[u8]>> {
        let end = at + bytes as u64;
        let Some(segment) =
            self.segments.get(self.segment_index).filter(|segment| end <= segment.file_bytes)
        else {
            return Ok(None);
        };
        if at < self.read_buffer_offset
            || end > self.read_buffer_offset + self.read_buffer.len() as u64
        {
            let name = segment_name(segment.header.number);
            let ahead = if at < self.no_read_ahead_until {
                0
            } else {
                READ_AHEAD_BYTES.min(segment.file_bytes - at)
            };
            match self.fill_read_buffer(directory, &name, at, bytes.max(ahead as usize)) {
                // The bad sector may lie after valid blocks.
                Err(error) if is_unreadable(&error) && ahead as usize > bytes => {
                    self.no_read_ahead_until = at + ahead;
                    self.fill_read_buffer(directory, &name, at, bytes)?;
                }
                result => result?,
            }
        }
        Ok(Some(&self.read_buffer[(at - self.read_buffer_offset) as usize..][..bytes]))
    }

    /// Replaces the buffer's contents with `bytes` bytes at offset `at`; empties it on an error.
    fn fill_read_buffer(
        &mut self,
        directory: &mut impl Directory,
        name: &str,
        at: u64,
        bytes: usize,
    ) -> io::Result<()> {
        self.read_buffer.resize(bytes, 0);
        self.read_buffer_offset = at;
        directory.read(name, at, &mut self.read_buffer).inspect_err(|_| self.read_buffer.clear())
    }
}

/// Opens a segment and reads its header, which must have this number and the node's cluster id.
fn open_segment(
    directory: &mut impl Directory,
    node: &NodeFile,
    number: u64,
) -> Result<SegmentInfo, DiskError> {
    let file = segment_name(number);
    let failed = |error| DiskError::from_read_error(error, segment_name(number), 0);
    let file_bytes = match directory.open(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(DiskError::Missing(file)),
        bytes => bytes.map_err(failed)?,
    };
    let mut header = vec![0; SEGMENT_HEADER_BYTES.min(file_bytes as usize)];
    directory.read(&file, 0, &mut header).map_err(failed)?;
    match SegmentHeader::read(&header) {
        Some(header) if (header.cluster, header.number) == (node.roster.cluster, number) => {
            Ok(SegmentInfo { header, file_bytes })
        }
        Some(_) => Err(DiskError::Foreign(file)),
        None => Err(DiskError::Damaged { file, at: 0 }),
    }
}
