//! The size classes of slabs, which lie between those of mimalloc.

use std::num::NonZeroU16;

/// The size and alignment of a slab. Each class that a thread uses has a partly filled slab, so
/// larger slabs, or more classes, would cost a small node more than they save.
pub(super) const SLAB_BYTES: usize = 64 << 10;

/// An upper bound on the number of classes. With one partly filled slab per class, a thread has at
/// most 9 MiB of such slabs. An empty slab can be reused by any thread, for any class.
pub(super) const CLASSES_MAX: usize = 144;

/// Block sizes are multiples of this.
const STEP_BYTES: usize = 4;

/// The class for a value of 16 KiB with its key, which mimalloc would round up to 20 KiB. Three
/// blocks fill 52 KiB, and the rest of their slab is not resident.
const LARGEST_BLOCK_BYTES: usize = (52 << 10) / 3 / 16 * 16;

/// From here on, a slab holds too few blocks to fit them better than mimalloc.
const BLOCK_BYTES_LIMIT: usize = LARGEST_BLOCK_BYTES + STEP_BYTES;

/// By size in steps, rounded up.
static CLASSES: [Option<SizeClass>; BLOCK_BYTES_LIMIT / STEP_BYTES] = classes();

/// The blocks of one size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SizeClass {
    pub(super) index: u8,
    pub(super) block_bytes: NonZeroU16,
}

impl SizeClass {
    /// The class for an allocation, unless mimalloc's class for it is as small.
    #[inline]
    pub(super) fn of(bytes: usize) -> Option<Self> {
        *CLASSES.get(bytes.div_ceil(STEP_BYTES))?
    }

    /// The bytes at the end of a slab that no block uses.
    pub(super) fn unused_bytes(self) -> usize {
        SLAB_BYTES % usize::from(self.block_bytes.get())
    }
}

const fn classes<const STEPS: usize>() -> [Option<SizeClass>; STEPS] {
    let mut classes = [None; STEPS];
    let (mut steps, mut count, mut previous) = (1, 0, 0);
    while steps < STEPS {
        let block = slab_block_bytes(steps * STEP_BYTES);
        if block < mimalloc_block_bytes(steps * STEP_BYTES) {
            count += (block != previous) as usize;
            previous = block;
            let block_bytes = NonZeroU16::new(block as u16).expect("a block is not empty");
            classes[steps] = Some(SizeClass { index: (count - 1) as u8, block_bytes });
        }
        steps += 1;
    }
    assert!(count <= CLASSES_MAX);
    classes
}

/// Rounds up to a step, and then to the largest size of which a slab holds as many blocks.
const fn slab_block_bytes(bytes: usize) -> usize {
    let step = match bytes {
        ..=128 => STEP_BYTES,
        129..=256 => 8,
        _ => 16,
    };
    if bytes > SLAB_BYTES / 4 {
        return LARGEST_BLOCK_BYTES;
    }
    let blocks = SLAB_BYTES / bytes.next_multiple_of(step);
    SLAB_BYTES / blocks / step * step
}

/// mimalloc has four classes per doubling, at least 16 bytes apart.
pub(super) const fn mimalloc_block_bytes(bytes: usize) -> usize {
    bytes.next_multiple_of(match bytes {
        ..=8 => 8,
        9..=128 => 16,
        _ => bytes.next_power_of_two() / 8,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::allocator::mi_good_size;

    #[test]
    fn a_class_has_one_size_which_fits_and_is_below_that_of_mimalloc() {
        let mut sizes = [None; CLASSES_MAX];
        for bytes in 1..SLAB_BYTES {
            assert_eq!(mimalloc_block_bytes(bytes), mi_good_size(bytes), "{bytes}");
            if let Some(SizeClass { index, block_bytes }) = SizeClass::of(bytes) {
                assert!((bytes..mi_good_size(bytes)).contains(&block_bytes.get().into()));
                assert_eq!(*sizes[usize::from(index)].get_or_insert(block_bytes), block_bytes);
            }
        }
    }

    #[test]
    fn rounding_adds_less_than_a_fifth_just_above_16_kib() {
        for bytes in 16 << 10..20 << 10 {
            let block = SizeClass::of(bytes).map(|class| class.block_bytes.get().into());
            assert!(block.unwrap_or(mi_good_size(bytes)) < bytes + bytes / 5, "{bytes}");
        }
    }

    #[test]
    fn rounding_adds_at_most_a_fifteenth_up_to_4_kib() {
        for bytes in 48..=4096 {
            let block = SizeClass::of(bytes).map(|class| class.block_bytes.get().into());
            assert!(block.unwrap_or(mi_good_size(bytes)) <= bytes + bytes / 15, "{bytes}");
        }
    }
}
