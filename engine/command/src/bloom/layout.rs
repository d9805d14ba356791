//! How a filter is stored as the fields of a hash. WALs and backups have this format.
//!
//! | name | value |
//! |---|---|
//! | one zero byte | the encoded [`Header`], as of the command that added the last layer |
//! | two zero bytes | how many items that layer has got since: a little-endian `u64`, or absent |
//! | N, as a big-endian `u32` | block N: 128 bytes of the bitmap, from the offset 128 * N |
//!
//! A block is stored without its trailing zero bytes, and not at all if it has no others. Bit 0 is
//! the least significant of its byte. So an empty filter of any size is one field, and adding an
//! item changes a counter and at most one block for each hash.

use std::ops::Range;

use piccolo_rdb::bloom::Header;
use piccolo_store::collection::{Collection, Editor, Element};
use smallvec::SmallVec;

const HEADER_NAME: &[u8] = &[0];
const ADDED_ITEMS_NAME: &[u8] = &[0, 0];

/// Larger blocks copy more bytes for each bit. Smaller ones spend more memory on their names.
pub(super) const BLOCK_BYTES: usize = 128;

/// A smaller filter is likely to be in the CPU's cache, where a prefetch only repeats a search.
const PREFETCHED_FILTER_BYTES_MIN: usize = if cfg!(test) { 1 } else { 8 << 20 };

pub(super) type Block = [u8; BLOCK_BYTES];

/// Decodes the elements of a stored Bloom filter one at a time. In the order of their names, the
/// header is complete before the first block, and the offsets of the blocks ascend.
#[derive(Debug, Default)]
pub struct BloomDecoder {
    header: Vec<u8>,
    added_items: u64,
}

impl BloomDecoder {
    /// If the element is a block, returns its offset in the bitmap and its bytes, which may span
    /// layers. All bytes between blocks are zero.
    pub fn push<'a>(&mut self, element: Element<'a>) -> Option<(u64, &'a [u8])> {
        match element.name {
            HEADER_NAME => self.header = element.value.to_vec(),
            ADDED_ITEMS_NAME => self.added_items = decode_count(element.value),
            _ => {}
        }
        decode_block(element)
    }

    /// The validated header; `None` if it is missing or corrupt.
    pub fn header(&self) -> Option<Header> {
        decode_header(&self.header, self.added_items)
    }
}

/// The validated header; `None` if it is missing or corrupt.
pub(crate) fn read_header(stored: Collection<'_>) -> Option<Header> {
    decode_header(stored.get(HEADER_NAME)?, read_added_items(stored))
}

pub(crate) fn write_header(editor: &mut Editor<'_>, header: &Header) {
    editor.set(HEADER_NAME, &header.encode());
    editor.remove(ADDED_ITEMS_NAME);
}

/// Counts new items of the last layer without writing the header, which grows with the layers.
pub(super) fn count_added_items(editor: &mut Editor<'_>, count: u64) {
    let sum = read_added_items(editor.read()) + count;
    editor.set(ADDED_ITEMS_NAME, &sum.to_le_bytes());
}

/// Appends a range of the bitmap. The caller must bound it: the memory of a filter does not.
pub(crate) fn read_bitmap(stored: Collection<'_>, range: Range<u64>, to: &mut Vec<u8>) {
    to.reserve((range.end - range.start) as usize);
    for (number, part) in block_parts(range) {
        to.extend_from_slice(&padded(read_block(stored, number))[part]);
    }
}

/// Overwrites the bitmap from `offset` on.
pub(crate) fn write_bitmap(editor: &mut Editor<'_>, offset: u64, mut bytes: &[u8]) {
    for (number, part) in block_parts(offset..offset + bytes.len() as u64) {
        let (new, rest) = bytes.split_at(part.len());
        let mut block = padded(read_block(editor.read(), number));
        if block[part.clone()] != *new {
            block[part].copy_from_slice(new);
            write_block(editor, number, &block);
        }
        bytes = rest;
    }
}

/// Overlaps the cache misses of reading these blocks.
#[inline]
pub(super) fn prefetch_blocks(stored: Collection<'_>, numbers: impl Iterator<Item = u32>) {
    if stored.bytes() >= PREFETCHED_FILTER_BYTES_MIN {
        let names: SmallVec<[_; 32]> = numbers.take(32).map(u32::to_be_bytes).collect();
        Collection::prefetch_all(names.iter().map(|name| (stored, Some(&name[..]))));
    }
}

fn decode_header(encoded: &[u8], added_items: u64) -> Option<Header> {
    let mut header = Header::decode(encoded).filter(|it| it.validate().is_ok())?;
    header.items += i64::try_from(added_items).ok()? as u64;
    header.layers.last_mut()?.items += added_items;
    Some(header)
}

fn read_added_items(stored: Collection<'_>) -> u64 {
    stored.get(ADDED_ITEMS_NAME).map_or(0, decode_count)
}

fn decode_count(value: &[u8]) -> u64 {
    value.try_into().map_or(0, u64::from_le_bytes)
}

fn decode_block(element: Element<'_>) -> Option<(u64, &[u8])> {
    let number = u32::from_be_bytes(element.name.try_into().ok()?);
    Some((u64::from(number) * BLOCK_BYTES as u64, element.value))
}

/// The number of the block with the byte at `offset`, and the byte's index in it.
pub(super) fn locate(offset: u64) -> (u32, usize) {
    ((offset / BLOCK_BYTES as u64) as u32, offset as usize % BLOCK_BYTES)
}

pub(super) fn mask(bit: u64) -> u8 {
    1 << (bit % 8)
}

/// Splits a range of the bitmap into the numbers of blocks, each with a range within the block.
fn block_parts(mut range: Range<u64>) -> impl Iterator<Item = (u32, Range<usize>)> {
    std::iter::from_fn(move || {
        let (number, index) = locate(range.start);
        let length = (BLOCK_BYTES - index).min((range.end - range.start) as usize);
        range.start += length as u64;
        (length > 0).then_some((number, index..index + length))
    })
}

pub(super) fn read_block(stored: Collection<'_>, number: u32) -> &[u8] {
    stored.get(&number.to_be_bytes()).unwrap_or_default()
}

pub(super) fn write_block(editor: &mut Editor<'_>, number: u32, block: &Block) {
    match block.iter().rposition(|byte| *byte != 0) {
        Some(last) => editor.set(&number.to_be_bytes(), &block[..=last]),
        None => editor.remove(&number.to_be_bytes()),
    };
}

pub(super) fn padded(bytes: &[u8]) -> Block {
    let (mut block, length) = ([0; BLOCK_BYTES], bytes.len().min(BLOCK_BYTES));
    block[..length].copy_from_slice(&bytes[..length]);
    block
}
