//! The blocks of a filter that a command changes, until it stores them.

use piccolo_store::collection::{Collection, Editor};

use super::layout::{self, BLOCK_BYTES, Block, locate, mask};

/// Enough for one item at the usual error rates.
const BUCKETS_MIN: usize = 32;
/// The blocks that are prefetched together.
const GROUP_BLOCKS: usize = 16;
/// While blocks are stored, their copies are freed in steps of a mebibyte.
const FREED_BLOCKS_MIN: usize = (1 << 20) / BLOCK_BYTES;

/// Copies of the blocks in which a command has set bits.
pub(super) struct ChangedBlocks {
    blocks: Vec<(u32, Block)>,
    /// A hash table by number, with linear probing. Each bucket is 0, or an index plus one.
    buckets: Vec<u32>,
    /// Clients can choose the numbers, but do not know this.
    seed: u64,
}

impl ChangedBlocks {
    pub(super) fn new(seed: u64) -> Self {
        Self { blocks: Vec::new(), buckets: Vec::new(), seed }
    }

    pub(super) fn has_bit(&self, stored: Collection<'_>, bit: u64) -> bool {
        let (number, index) = locate(bit / 8);
        let block = match self.find(number) {
            Ok(at) => &self.blocks[at].1,
            Err(_) => layout::read_block(stored, number),
        };
        block.get(index).is_some_and(|byte| byte & mask(bit) != 0)
    }

    pub(super) fn set_bit(&mut self, stored: Collection<'_>, bit: u64) {
        if 2 * self.blocks.len() >= self.buckets.len() {
            self.grow();
        }
        let (number, index) = locate(bit / 8);
        match self.find(number) {
            Ok(at) => self.blocks[at].1[index] |= mask(bit),
            Err(bucket) => {
                let mut block = layout::padded(layout::read_block(stored, number));
                if block[index] & mask(bit) == 0 {
                    block[index] |= mask(bit);
                    self.blocks.push((number, block));
                    self.buckets[bucket] = self.blocks.len() as u32;
                }
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES
    }

    pub(super) fn write(self, editor: &mut Editor<'_>) {
        let Self { mut blocks, buckets, .. } = self;
        drop(buckets);
        // The blocks of a few items are still in the cache.
        let prefetches = blocks.len() > 16 * GROUP_BLOCKS;
        while !blocks.is_empty() {
            let start = blocks.len().saturating_sub(GROUP_BLOCKS);
            if prefetches {
                layout::prefetch_blocks(editor.read(), blocks[start..].iter().map(|it| it.0));
            }
            for (number, block) in &blocks[start..] {
                layout::write_block(editor, *number, block);
            }
            blocks.truncate(start);
            if blocks.capacity() - start >= FREED_BLOCKS_MIN {
                blocks.shrink_to_fit();
            }
        }
    }

    /// The index of a block, or else the empty bucket for it.
    #[inline]
    fn find(&self, number: u32) -> Result<usize, usize> {
        let last = self.buckets.len().checked_sub(1).ok_or(0_usize)?;
        let product = u128::from(self.seed ^ u64::from(number)) * 0x9e37_79b9_7f4a_7c15;
        let mut bucket = (product ^ product >> u64::BITS) as usize & last;
        while let Some(index) = (self.buckets[bucket] as usize).checked_sub(1) {
            if self.blocks[index].0 == number {
                return Ok(index);
            }
            bucket = (bucket + 1) & last;
        }
        Err(bucket)
    }

    #[cold]
    fn grow(&mut self) {
        self.buckets = vec![0; BUCKETS_MIN.max(4 * self.buckets.len())];
        self.blocks.reserve(BUCKETS_MIN / 4);
        for index in 0..self.blocks.len() {
            if let Err(bucket) = self.find(self.blocks[index].0) {
                self.buckets[bucket] = index as u32 + 1;
            }
        }
    }
}

/// Which blocks a command would change. It takes a bit for each block of the bitmap: 4 MiB at most.
#[derive(Default)]
pub(super) struct BlockSet {
    words: Vec<u64>,
    len: usize,
}

impl BlockSet {
    /// Adds the block with this bit of the bitmap, unless it is present or `is_changed` says no.
    pub(super) fn add_if(&mut self, bit: u64, is_changed: impl FnOnce() -> bool) {
        let number = locate(bit / 8).0 as usize;
        let (index, mask) = (number / 64, 1 << (number % 64));
        if index >= self.words.len() {
            self.words.resize(index + 1, 0);
        }
        if self.words[index] & mask == 0 && is_changed() {
            self.words[index] |= mask;
            self.len += 1;
        }
    }

    /// The size of the blocks.
    pub(super) fn bytes(&self) -> usize {
        self.len * BLOCK_BYTES
    }
}
