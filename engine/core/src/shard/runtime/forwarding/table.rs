//! The table in which an answer finds its request.

use slab::Slab;

/// The capacity, in requests or task events, that a shard keeps however few are in use.
pub(crate) const RETAINED_CAPACITY_ITEMS: usize = 16 << 10;

/// Unanswered requests by id. The lower half of an id is an index plus `MARK`. The upper half is a
/// generation, so that a late answer does not find a later request at the same index.
#[derive(Debug)]
pub(super) struct PendingTable<T, const MARK: u64 = 0> {
    slab: Slab<(u32, T)>,
    pub(super) last_generation: u32,
}

impl<T, const MARK: u64> Default for PendingTable<T, MARK> {
    fn default() -> Self {
        Self { slab: Slab::new(), last_generation: 0 }
    }
}

impl<T, const MARK: u64> PendingTable<T, MARK> {
    fn id(generation: u32, index: usize) -> u64 {
        u64::from(generation) << 32 | MARK | index as u64
    }

    fn index(id: u64) -> usize {
        (id ^ MARK) as u32 as usize
    }

    #[inline]
    pub(super) fn insert(&mut self, request: T) -> u64 {
        self.last_generation = self.last_generation.wrapping_add(1);
        Self::id(self.last_generation, self.slab.insert((self.last_generation, request)))
    }

    #[inline]
    pub(super) fn get(&self, id: u64) -> Option<&T> {
        let (generation, request) = self.slab.get(Self::index(id))?;
        (u64::from(*generation) == id >> 32).then_some(request)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut T> {
        let (generation, request) = self.slab.get_mut(Self::index(id))?;
        (u64::from(*generation) == id >> 32).then_some(request)
    }

    #[inline]
    pub(super) fn remove(&mut self, id: u64) -> Option<T> {
        self.get(id)?;
        Some(self.slab.remove(Self::index(id)).1)
    }

    /// The requests with their ids, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.slab.iter().map(|(index, (generation, value))| (Self::id(*generation, index), value))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slab.iter_mut().map(|(_, (_, request))| request)
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.slab.len()
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.slab.capacity()
    }

    /// Frees the capacity that a burst of requests left behind. Ids are indexes, so the table keeps
    /// its capacity up to the last unanswered request.
    pub(super) fn shrink(&mut self) {
        if self.slab.capacity() > RETAINED_CAPACITY_ITEMS.max(4 * self.slab.len()) {
            self.slab.shrink_to_fit();
        }
    }
}
