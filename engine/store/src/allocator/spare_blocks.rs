//! A cache of recently freed blocks of mimalloc's 4 MiB pages.
//!
//! One live block keeps such a page resident, and mimalloc cannot tell which of them are sparse. So
//! each block's memory is returned to the kernel before mimalloc gets the block back. This cache
//! spares a sequence of such blocks the page faults. Nothing here allocates.

use super::size_class::mimalloc_block_bytes;

/// Blocks above 80 KiB and up to 512 KiB are in pages of 4 MiB (source: mimalloc 3, `types.h`).
pub(super) const BLOCK_BYTES_MIN: usize = (80 << 10) + 1;
const BLOCK_BYTES_MAX: usize = 512 << 10;
const SMALLEST_BLOCK_BYTES: usize = mimalloc_block_bytes(BLOCK_BYTES_MIN);

/// A class is a block size divided by this. Not every multiple is a block size.
const CLASS_STEP_BYTES: usize = 16 << 10;
const CLASS_COUNT: usize = (BLOCK_BYTES_MAX - SMALLEST_BLOCK_BYTES) / CLASS_STEP_BYTES + 1;

/// The limit on the total size of the blocks that are kept for reuse.
const TOTAL_BYTES_MAX: usize = 64 << 20;
const BLOCKS_MAX: usize = TOTAL_BYTES_MAX / SMALLEST_BLOCK_BYTES;
/// A block is old once it was not needed during this many calls of [`SpareBlocks::age`].
const PERIOD_TICKS: u8 = 5;

/// The size of the block for an allocation of `bytes`, if blocks of that size are cached.
pub(super) fn cached_block_bytes(bytes: usize) -> Option<usize> {
    (BLOCK_BYTES_MIN..=BLOCK_BYTES_MAX).contains(&bytes).then(|| mimalloc_block_bytes(bytes))
}

/// The freed blocks of one size, as a stack.
#[derive(Debug)]
struct Class {
    addresses: [usize; BLOCKS_MAX],
    count: usize,
    /// The lowest `count` of this period.
    unneeded_count: usize,
    /// How many blocks are to be freed.
    old_count: usize,
}

/// The freed blocks that are kept for reuse. Sizes are those of [`cached_block_bytes`].
#[derive(Debug)]
pub(super) struct SpareBlocks {
    classes: [Class; CLASS_COUNT],
    total_bytes: usize,
    ticks: u8,
}

impl SpareBlocks {
    #[expect(clippy::large_stack_arrays, reason = "it initializes a static")]
    pub(super) const fn new() -> Self {
        const EMPTY: Class =
            Class { addresses: [0; BLOCKS_MAX], count: 0, unneeded_count: 0, old_count: 0 };
        Self { classes: [EMPTY; CLASS_COUNT], total_bytes: 0, ticks: 0 }
    }

    /// Adds a block. Returns false if the cache is full.
    pub(super) fn try_insert(&mut self, address: usize, bytes: usize) -> bool {
        if self.total_bytes + bytes > TOTAL_BYTES_MAX {
            return false;
        }
        self.total_bytes += bytes;
        let class = self.class_mut(bytes);
        class.addresses[class.count] = address;
        class.count += 1;
        true
    }

    /// Removes the block of this size that was freed last, and returns its address.
    pub(super) fn take(&mut self, bytes: usize) -> Option<usize> {
        let class = self.class_mut(bytes);
        class.count = class.count.checked_sub(1)?;
        class.unneeded_count = class.unneeded_count.min(class.count);
        class.old_count = class.old_count.saturating_sub(1);
        let address = class.addresses[class.count];
        self.total_bytes -= bytes;
        Some(address)
    }

    /// Removes an old block, and returns its address and size.
    pub(super) fn take_old(&mut self) -> Option<(usize, usize)> {
        let index = self.classes.iter().position(|class| class.old_count > 0)?;
        let bytes = SMALLEST_BLOCK_BYTES + index * CLASS_STEP_BYTES;
        Some((self.take(bytes)?, bytes))
    }

    /// Counts a tick. At the end of a period, the blocks that it did not need become old.
    pub(super) fn age(&mut self) {
        self.ticks = (self.ticks + 1) % PERIOD_TICKS;
        if self.ticks == 0 {
            for class in &mut self.classes {
                let unneeded_count = std::mem::replace(&mut class.unneeded_count, class.count);
                // Another thread may still be freeing the blocks that it has made old.
                class.old_count = class.old_count.max(unneeded_count);
            }
        }
    }

    pub(super) fn make_all_old(&mut self) {
        for class in &mut self.classes {
            class.old_count = class.count;
        }
    }

    fn class_mut(&mut self, bytes: usize) -> &mut Class {
        &mut self.classes[(bytes - SMALLEST_BLOCK_BYTES) / CLASS_STEP_BYTES]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::allocator::mi_good_size;

    #[test]
    fn each_block_size_of_mimalloc_fills_the_cache_to_its_limit() {
        for bytes in (BLOCK_BYTES_MIN..BLOCK_BYTES_MAX).step_by(9000).chain([BLOCK_BYTES_MAX]) {
            let (mut spares, block) = (SpareBlocks::new(), cached_block_bytes(bytes).unwrap());
            assert_eq!(block, mi_good_size(bytes));
            let count = (0..10_000).take_while(|it| spares.try_insert(*it, block)).count();
            assert_eq!(count, TOTAL_BYTES_MAX / block);
            spares.make_all_old();
            let expected = (0..count).rev().map(|address| (address, block));
            assert!(std::iter::from_fn(|| spares.take_old()).eq(expected));
        }
    }

    #[test]
    fn only_as_many_blocks_stay_as_are_needed() {
        let (mut spares, mut old_count) = (SpareBlocks::new(), 0);
        assert!((0..10).all(|address| spares.try_insert(address, BLOCK_BYTES_MAX)));
        for _ in 0..4 * PERIOD_TICKS {
            for address in [(); 3].map(|()| spares.take(BLOCK_BYTES_MAX).unwrap()) {
                assert!(spares.try_insert(address, BLOCK_BYTES_MAX));
            }
            spares.age();
            old_count += std::iter::from_fn(|| spares.take_old()).count();
        }
        assert_eq!(old_count, 7);
    }

    #[test]
    fn the_end_of_a_period_keeps_no_block_that_is_already_old() {
        let mut spares = SpareBlocks::new();
        assert!((0..10).all(|address| spares.try_insert(address, BLOCK_BYTES_MAX)));
        spares.make_all_old();
        (0..PERIOD_TICKS).for_each(|_| spares.age());
        assert_eq!(std::iter::from_fn(|| spares.take_old()).count(), 10);
    }
}
