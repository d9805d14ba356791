//! A small cache of recently freed mappings.
//!
//! Without it, a sequence of long values would spend a quarter of the CPU time in the kernel,
//! zeroing new mappings. Nothing here allocates, because the allocator calls it.

/// The limit on the total size of the freed mappings that are kept for reuse.
const SPARE_MAPPINGS_TOTAL_BYTES_MAX: usize = 64 << 20;
const SPARE_MAPPINGS_MAX: usize = SPARE_MAPPINGS_TOTAL_BYTES_MAX / super::MMAP_THRESHOLD_BYTES;
/// The number of [`SpareMappings::age`] calls that a spare survives.
const SPARE_AGE_TICKS_MAX: u8 = 5;

/// Mapped memory that is not in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Mapping {
    pub(super) address: usize,
    pub(super) bytes: usize,
}

/// The freed memory mappings that are kept for reuse, each with its age in ticks.
#[derive(Debug)]
pub(super) struct SpareMappings([Option<(Mapping, u8)>; SPARE_MAPPINGS_MAX]);

impl SpareMappings {
    pub(super) const NONE: Self = Self([None; SPARE_MAPPINGS_MAX]);

    /// Adds a mapping. Returns false if the cache is full.
    pub(super) fn try_insert(&mut self, mapping: Mapping) -> bool {
        let kept: usize = self.0.iter().flatten().map(|(spare, _)| spare.bytes).sum();
        let fits = kept + mapping.bytes <= SPARE_MAPPINGS_TOTAL_BYTES_MAX;
        let Some(free) = self.0.iter_mut().find(|cell| fits && cell.is_none()) else {
            return false;
        };
        *free = Some((mapping, 0));
        true
    }

    /// Removes and returns the smallest mapping of at least `bytes`.
    pub(super) fn take_best_fit(&mut self, bytes: usize) -> Option<Mapping> {
        let length = |cell: &&mut Option<(Mapping, u8)>| cell.map(|(spare, _)| spare.bytes);
        let best = self.0.iter_mut().filter(|cell| length(cell) >= Some(bytes)).min_by_key(length);
        best?.take().map(|(spare, _)| spare)
    }

    /// Ages all mappings, and removes and returns those that are too old.
    pub(super) fn age(&mut self) -> [Option<Mapping>; SPARE_MAPPINGS_MAX] {
        self.0.iter_mut().flatten().for_each(|(_, age)| *age += 1);
        self.0.each_mut().map(|cell| Some(cell.take_if(|(_, age)| *age > SPARE_AGE_TICKS_MAX)?.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spares_are_bounded_and_each_is_returned_once() {
        let (mut spares, mapping_of) =
            (SpareMappings::NONE, |mib| Mapping { address: mib, bytes: mib << 20 });
        assert_eq!(
            [30, 10, 20, 8].map(|mib| spares.try_insert(mapping_of(mib))),
            [true, true, true, false]
        );
        assert_eq!(
            [11; 3].map(|mib| spares.take_best_fit(mib << 20)),
            [Some(mapping_of(20)), Some(mapping_of(30)), None]
        );
        assert_eq!((0..SPARE_AGE_TICKS_MAX).flat_map(|_| spares.age()).flatten().count(), 0);
        assert!(spares.age().into_iter().flatten().eq([mapping_of(10)]));
        assert_eq!(spares.take_best_fit(1), None);
    }
}
